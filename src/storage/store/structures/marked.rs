//! The keys of a dictionary in the [marked](crate::command::layout::bundle::Marking) bundle, and their number.

use crate::command::layout::POSITIONS;
use crate::command::layout::bundle::Bundle;
use crate::store::KeyHash;

/// The marked bundle of one dictionary.
///
/// Invariant: `keys` is the number of its entries before the position `counted_to`, with expired ones. While it is
/// hidden, that is the last position.
pub(in crate::store) struct MarkedKeys {
    pub(in crate::store) bundle: Bundle,
    pub(in crate::store) is_hidden: bool,
    pub(in crate::store) counted_to: u64,
    pub(in crate::store) keys: usize,
}

impl MarkedKeys {
    /// The same marking for an empty dictionary.
    pub(in crate::store) fn without_keys(&self) -> Box<MarkedKeys> {
        Box::new(MarkedKeys {
            bundle: self.bundle.clone(),
            is_hidden: self.is_hidden,
            counted_to: POSITIONS,
            keys: 0,
        })
    }

    /// The keys have other positions, so an incomplete count begins again.
    pub(in crate::store) fn on_rehash(&mut self) {
        if self.counted_to < POSITIONS {
            (self.counted_to, self.keys) = (0, 0);
        }
    }

    /// Counts a key of the dictionary that is added (1) or removed (-1).
    #[cold]
    pub(in crate::store) fn count(&mut self, hash: u64, key: &[u8], change: isize) {
        if KeyHash(hash).position() < self.counted_to && self.bundle.contains(key) {
            debug_assert!(self.keys > 0 || change > 0, "a removed key was counted");
            self.keys = self.keys.saturating_add_signed(change);
        }
    }
}
