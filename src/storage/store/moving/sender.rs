//! The state of a shard's leader while a move takes keys from it.

use super::copier::Copier;
use super::listing::TagListing;

/// The state that the leader keeps between steps. It can be dropped at any time, which only repeats work.
pub(in crate::store) struct Sender {
    /// The term in which it leads.
    pub(in crate::store) term: u64,
    pub(in crate::store) listing: Option<TagListing>,
    pub(in crate::store) copier: Option<Copier>,
}
