//! Where entries and values are in memory.

pub(super) mod entry;
pub(super) mod heap;
pub(super) mod index;
pub(super) mod long;
pub mod prefetch;
pub mod usage;
