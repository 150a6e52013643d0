//! The values that are outside of the heap's pages, and the count of their bytes.

use super::Heap;
use crate::command::op::Encoding;
use crate::shared::{DEFERRED_FREE_BYTES_MIN, Shared};
use crate::store::cold::chunk::has_hot_middle;
use crate::store::memory::long::Long;
use crate::store::structures::large::Large;

impl Heap {
    /// Counts the outside value that a place has got.
    #[inline]
    fn count(&mut self, place: usize) {
        let value = &self.outside[place];
        self.bytes += value.allocated();
        if let Some(large) = value.large().filter(|it| it.items.has_chunks()) {
            self.cold.chunks += large.items.cold().chunks;
            self.cold.bytes += large.items.cold().bytes;
        }
    }

    /// Counts the outside value that a place is about to lose.
    #[inline]
    fn uncount(&mut self, place: usize) {
        let value = &self.outside[place];
        self.bytes -= value.allocated();
        if let Some(large) = value.large().filter(|it| it.items.has_chunks()) {
            self.cold.chunks -= large.items.cold().chunks;
            self.cold.bytes -= large.items.cold().bytes;
        }
    }

    /// Lists the key of an outside value, if that is a list or a stream with a [hot middle](has_hot_middle).
    #[inline]
    pub(in crate::store) fn list_if_long(&mut self, place: usize, encoding: Encoding, key: &[u8]) {
        let large = self.outside[place].large();
        if large.is_some_and(|it| has_hot_middle(encoding, it.items.hot_bytes())) {
            self.long_keys.entry(place).or_insert_with(|| key.into());
        }
    }

    /// Removes the key of an outside value from the list, until that has a hot middle again.
    pub(in crate::store) fn unlist_long(&mut self, place: usize) {
        self.long_keys.remove(&place);
    }

    /// Number of the listed keys.
    pub(in crate::store) fn long_keys(&self) -> usize {
        self.long_keys.len()
    }

    /// The first listed key from a place on, with its place.
    pub(in crate::store) fn next_long_key(&self, place: usize) -> Option<(usize, &[u8])> {
        let (&place, key) = self.long_keys.range(place..).next()?;
        Some((place, key))
    }

    /// The outside value in a slot of the slab.
    #[inline]
    pub(in crate::store) fn outside(&self, place: usize) -> &Long {
        &self.outside[place]
    }

    /// All outside values, for changes that keep their bytes and the memory that they take.
    pub(in crate::store) fn outside_values(&mut self) -> &mut slab::Slab<Long> {
        &mut self.outside
    }

    /// A reference to an outside value.
    pub(in crate::store) fn share_outside(&mut self, place: usize) -> Shared {
        self.outside[place].share()
    }

    /// Changes the vector of an outside value and returns its bytes.
    pub(in crate::store) fn change_outside(
        &mut self,
        place: usize,
        change: impl FnOnce(&mut Vec<u8>),
    ) -> &mut [u8] {
        let value = &mut self.outside[place];
        self.bytes -= value.allocated();
        change(value.to_mut());
        self.bytes += value.allocated();
        self.note_length(place);
        self.outside[place].to_mut()
    }

    /// Takes the elements of a large collection, which [`give_large`](Self::give_large) returns.
    pub(in crate::store) fn take_large(&mut self, place: usize) -> Large {
        self.uncount(place);
        let value = &mut self.outside[place];
        let elements = match value {
            Long::Large(large) => std::mem::take(&mut **large),
            _ => Large::default(),
        };
        self.bytes += value.allocated();
        elements
    }

    pub(in crate::store) fn give_large(&mut self, place: usize, mut elements: Large) {
        elements.items.release();
        self.bytes -= self.outside[place].allocated();
        if let Long::Large(large) = &mut self.outside[place] {
            **large = elements;
        }
        self.count(place);
    }

    pub(in crate::store) fn add_outside(&mut self, value: Long) -> usize {
        let place = self.outside.insert(value);
        self.count(place);
        self.note_length(place);
        place
    }

    pub(in crate::store) fn remove_outside(&mut self, place: usize) {
        let value = self.take_outside(place);
        self.outside.remove(place);
        self.free_value(value);
        if self.outside.is_empty() {
            self.outside = slab::Slab::new();
        }
    }

    /// Moves an outside value out of its slot, and leaves an empty string.
    pub(in crate::store) fn take_outside(&mut self, place: usize) -> Long {
        self.uncount(place);
        let value = std::mem::replace(&mut self.outside[place], Long::Owned(Vec::new()));
        if value.large().is_some() {
            self.long_keys.remove(&place);
        }
        value
    }

    /// An outside value without a copy of its bytes or elements.
    pub(in crate::store) fn duplicate_outside(&mut self, place: usize) -> Long {
        self.outside[place].duplicate()
    }

    /// Frees a value that was removed: later, if that takes long.
    pub(in crate::store) fn free_value(&mut self, value: Long) {
        if value.allocated() >= DEFERRED_FREE_BYTES_MIN && !value.is_shared() {
            self.freed.push(value);
        }
    }

    /// Frees the elements of a collection later, as those of removed values.
    pub(in crate::store) fn free_later(&mut self, elements: Large) {
        self.freed.push(Long::Large(Box::new(elements)));
    }

    /// Removed values whose memory the caller frees on another thread.
    pub(in crate::store) fn take_freed(&mut self) -> Vec<Long> {
        std::mem::take(&mut self.freed)
    }
}
