//! The value of a key as bytes: a large collection has those of a flat one with the same elements.

use std::borrow::Cow;

use super::collection::{View, push_item};
use super::sequence::Items;
use crate::store::Entry;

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

    /// Passes the same bytes to `write` in parts. A collection with chunks may not fit the memory.
    pub fn write_flat(&self, write: &mut dyn FnMut(&[u8])) {
        let Some(large) = self.large.filter(|it| it.items.has_chunks()) else {
            return write(&self.flat());
        };
        let (mut part, len) = (Vec::new(), large.items.len());
        View::of(*self).flatten(0..large.flat_len(self.encoding) - len, &mut part);
        Items::Tree(&large.items).for_each(0..len, false, |record| {
            push_item(&mut part, self.encoding, record);
            write(&part);
            part.clear();
        });
    }
}
