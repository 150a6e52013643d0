//! `marline import`: writes keys into a node or cluster.
//!
//! - `importer`: writes the keys of a `source`: a Redis dump, a backup, or a data directory.
//! - `migrate`: imports from a running server of Redis or Valkey through `replication`. `follow` applies its writes,
//!   and `expiries` delays the expiry of keys meanwhile.

mod expiries;
mod follow;
pub(super) mod importer;
pub(super) mod migrate;
mod replication;
mod source;
