//! The leaders of shards, and replicas that lag behind.
//!
//! - [`election`]: the ticks of Raft; [`leader_transfer`]: leaders move to where the map wants them.
//! - [`failover`]: an operator chooses the leaders; [`sentinel`]: the master for clients of Redis Sentinel.
//! - [`feeds`], [`snapshot_send`], [`snapshot_receive`]: old entries or snapshots for replicas that lag behind.
//! - [`catch_up`]: snapshots of the replicas of this node that have every acknowledged write.

pub mod catch_up;
pub mod commit_notices;
pub mod election;
pub mod failover;
pub mod feeds;
pub mod leader_transfer;
pub mod sentinel;
pub mod snapshot_receive;
pub mod snapshot_send;
