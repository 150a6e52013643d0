//! The [indexes](marline_indexes::search) of a database. They belong to its dictionary, and so follow flushes and
//! SWAPDB.
//!
//! ```text
//!   a committed change ─▶ marked key ─ a slice in each turn ─▶ captured value ─▶ tail of each index with its prefix
//! ```
//!
//! Only the definitions are replicated and undone. Each replica derives the indexes from its committed keys.
//!
//! Invariant: each key that the first scan of an index has passed is marked, or the index has its committed value,
//! hot or [cold](super::cold) as in the store. So a spill or a load marks its key too.

pub mod admission;
mod captured;
mod cold;
mod definitions;
mod former;
mod graphs;
pub mod occupancy;
mod prefixes;
mod pressure;
mod purging;
pub mod report;
mod shards;
pub mod state;
pub mod upkeep;
