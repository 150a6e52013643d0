//! The work of a store for a move, besides its [departure](super::departure).
//!
//! - The `sender` on the leader of a shard that loses keys: `listing` orders the tagged keys by their tags, and
//!   `copier` sends a large [bundle](crate::command::layout::bundle) in pieces while it changes.
//! - On all replicas: `pieces` executes these in the target, and `hidden` keeps the keys that a shard does not own out
//!   of its keyspace.
//! - [`budget`]: the work of one step. `slices`: searches among all keys within that.

pub mod budget;
pub(super) mod copier;
pub(super) mod hidden;
pub(super) mod listing;
pub(super) mod pieces;
pub(super) mod sender;
pub(super) mod slices;
