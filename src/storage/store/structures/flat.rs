//! The value of a key as bytes: a large collection has those of a flat one with the same elements.

use std::borrow::Cow;

use super::collection::{View, push_item};
use super::sequence::Items;
use crate::store::Entry;

/// Elements in memory that [`Entry::write_flat`] copies at once.
const STEP_ELEMENTS: usize = 16;

impl<'a> Entry<'a> {
    /// The value as bytes; a large collection is copied.
    pub fn flat(&self) -> Cow<'a, [u8]> {
        match self.large {
            None => Cow::Borrowed(self.value),
            Some(large) => {
                let mut flat = Vec::new();
                View::of(*self).flatten(0..large.flat_len(self.encoding), &mut flat);
                Cow::Owned(flat)
            }
        }
    }

    /// Passes the same bytes to `write` in parts: a copy of a large collection may not fit the memory. Each part of a
    /// collection consists of whole records.
    pub fn write_flat(&self, write: &mut dyn FnMut(&[u8])) {
        let Some(large) = self.large else {
            return write(self.value);
        };
        let view = View::of(*self);
        let flat_len = large.flat_len(self.encoding);
        let mut part = Vec::new();
        if !large.items.has_chunks() {
            for begin in (0..flat_len).step_by(STEP_ELEMENTS) {
                view.flatten(begin..flat_len.min(begin + STEP_ELEMENTS), &mut part);
                write(&part);
                part.clear();
            }
            return;
        }
        // Steps would read each chunk several times.
        let len = large.items.len();
        view.flatten(0..flat_len - len, &mut part);
        Items::Tree(&large.items).for_each(0..len, false, |record| {
            push_item(&mut part, self.encoding, record);
            write(&part);
            part.clear();
        });
    }
}
