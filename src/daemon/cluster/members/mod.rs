//! Which nodes belong to the cluster, and which replicas each one has.
//!
//! - [`bootstrap`]: from a list of addresses to a cluster; [`founding`]: from a standalone node to a cluster.
//! - [`joining`]: the address of a new node; [`apply_map`], [`membership`]: nodes join and leave; `absences`: when
//!   others take over from a member; `reconfiguration`: a shard changes its replicas.
//! - [`repair`]: a member with damaged files joins again.

pub(crate) mod absences;
pub mod apply_map;
pub mod bootstrap;
pub mod founding;
pub mod joining;
pub mod membership;
pub(super) mod reconfiguration;
pub mod repair;
