//! The positions of the elements that a pass removes afterwards.
//!
//! Adjacent ones are removed together. So a chunk that loses all its elements is neither loaded nor copied for an undo.

use std::ops::Range;

use super::collection::Collection;

/// Ranges of positions, all ascending or all descending.
#[derive(Default)]
pub(in crate::store) struct Removals(Vec<Range<usize>>);

impl Removals {
    /// Adds a position after all others, or before them.
    pub(in crate::store) fn add(&mut self, at: usize) {
        match self.0.last_mut() {
            Some(last) if last.end == at => last.end += 1,
            Some(last) if last.start == at + 1 => last.start = at,
            _ => self.0.push(at..at + 1),
        }
    }

    /// Removes the elements. Returns their number.
    pub(in crate::store) fn remove_from(mut self, collection: &mut Collection) -> usize {
        // From the last to the first, so that the positions of the others remain valid.
        if self.0.first().map(|it| it.start) < self.0.last().map(|it| it.start) {
            self.0.reverse();
        }
        let count = self.0.iter().map(Range::len).sum();
        self.0.into_iter().for_each(|it| collection.remove(it));
        count
    }
}
