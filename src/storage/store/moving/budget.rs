//! The limits of one step of a move in one shard.

use crate::testing::buggify::{self, Size};

/// A bundle with larger values is copied in pieces.
const BUNDLE_BYTES_MAX: usize = 2 << 20;
/// Keys that a search passes over in the time in which a step moves one.
pub(super) const SKIPPED_PER_MOVED: usize = 4;

/// How much a shard reads for a step.
#[derive(Clone, Copy)]
pub struct Budget {
    /// Keys that it examines in each database. A tag with more is copied in pieces.
    pub keys: usize,
    /// Bytes of those that leave.
    pub bytes: usize,
}

/// Bytes of the largest bundle that one step hands over.
pub fn bundle_bytes_max() -> usize {
    buggify::size(Size::MovedKey, BUNDLE_BYTES_MAX)
}

/// Bytes of a piece if no rate limits the move. With the small bundles of a simulation it holds several of them.
pub(super) fn piece_bytes_max() -> usize {
    (8 * bundle_bytes_max()).min(BUNDLE_BYTES_MAX)
}
