//! The topology of a cluster: its nodes, and the replicas that each of them holds.
//!
//! - [`map`]: the cluster map, the value that the meta shard replicates, and its encoding as text.
//! - [`placement`]: the target placement: consistent hashing with bounded loads.
//! - [`growth`]: shards that were added, and their weights.
//! - [`lineage`]: the clusters that recoveries have replaced.
//! - [`zones`]: the members that may fail together.
//! - [`target`]: the target placement of a map, and the next safe step towards it.
//! - [`plan`]: changes of the map: bootstrap, joining, leaving, and single steps towards the target placement.
//!
//! Everything here is a function from a map to a map. The caller has the clock, the connections and the Raft groups: it
//! proposes a map to the meta shard, carries out the pending change in it, and [completes](plan::complete) that change.
//! A new leader of the meta shard can continue with nothing but the map.
//!
//! Deliberately absent: failure detection, whose result the caller passes in, and the time to start a step.

pub mod growth;
pub mod lineage;
pub mod map;
pub mod placement;
pub mod plan;
pub mod target;
pub mod zones;
