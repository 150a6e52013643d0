//! Saving entries to the [undo log](super::undo_log) before they change.

use std::ops::Range;

use super::undo_log::{Kind, Mark};
use crate::command::binary::{Reader, put_number, put_string};
use crate::store::memory::entry::Head;
use crate::store::memory::long::Long;
use crate::store::structures::dict::Dict;
use crate::store::structures::large::Large;

/// A longer string that is replaced moves to the undo log. A shorter one is copied, so that its memory is reused.
pub(in crate::store) const COPIED_BYTES_MAX: usize = 4 << 10;

/// A write to one key.
#[derive(Clone, Copy)]
pub(in crate::store) struct Write<'k> {
    pub(in crate::store) key: &'k [u8],
    pub(in crate::store) hash: u64,
    pub(in crate::store) mark: Mark,
}

impl Dict {
    #[inline]
    fn has_image(&self, write: Write<'_>) -> bool {
        self.undo_log.has_image(write.hash, write.key, write.mark)
    }

    /// Saves the whole entry at `at`, or that there is none. If the caller replaces or removes it next (`is_replaced`),
    /// a long value is moved out of the entry.
    #[inline]
    pub(in crate::store) fn save_image(
        &mut self,
        write: Write<'_>,
        at: Option<u32>,
        is_replaced: bool,
    ) {
        if self.has_image(write) {
            return;
        }
        let (heap, log, id) = (&mut self.heap, &mut self.undo_log, (write.hash, write.mark));
        let Some(at) = at else {
            log.push(Kind::Absent, id, write.key, 0..write.key.len());
            return;
        };
        let head = Head::read(heap.get(at));
        let entry = &heap.get(at)[..head.end()];
        let Some(place) = head.outside() else {
            log.push(Kind::Value, id, entry, head.key_range());
            return;
        };
        let value = heap.outside(place);
        if value.large().is_some() || is_replaced && value.bytes().len() > COPIED_BYTES_MAX {
            debug_assert!(
                is_replaced,
                "large collections change in place with patches"
            );
            log.push(Kind::Long, id, entry, head.key_range());
            log.push_long(heap.take_outside(place));
        } else {
            let record = log.push(Kind::Value, id, entry, head.key_range());
            record.extend_from_slice(value.bytes());
        }
    }

    /// Saves the entry at `at` before its expiry changes.
    pub(in crate::store) fn save_expiry(&mut self, write: Write<'_>, at: u32) {
        let entry = self.heap.get(at);
        let head = Head::read(entry);
        if head.outside().is_none() {
            self.save_image(write, Some(at), false);
        } else if !self.has_image(write) {
            let id = (write.hash, write.mark);
            (self.undo_log).push(Kind::Expiry, id, &entry[..head.end()], head.key_range());
        }
    }

    /// Saves the entry at `at` before it is copied. Patches would not bring back the chunks that later writes load.
    pub(in crate::store) fn save_source(&mut self, write: Write<'_>, at: u32) {
        let Some(large) = self.stored(at).chunked().cloned() else {
            return self.save_expiry(write, at);
        };
        if !self.has_image(write) {
            let (entry, id) = (self.heap.get(at), (write.hash, write.mark));
            let head = Head::read(entry);
            (self.undo_log).push(Kind::Long, id, &entry[..head.end()], head.key_range());
            self.undo_log.push_long(Long::Large(Box::new(large)));
        }
    }

    /// Saves the string at `at` before these ranges are overwritten, and it grows to at least `len` bytes.
    pub(in crate::store) fn save_bytes(
        &mut self,
        write: Write<'_>,
        at: u32,
        len: usize,
        ranges: impl Iterator<Item = Range<usize>>,
    ) {
        let entry = self.heap.get(at);
        let head = Head::read(entry);
        let value = head.outside().map(|place| self.heap.outside(place).bytes());
        // A string that more than doubles is copied anyway.
        let Some(value) = value.filter(|value| len / 2 <= value.len()) else {
            return self.save_image(write, Some(at), false);
        };
        if self.has_image(write) {
            return;
        }
        let id = (write.hash, write.mark);
        let record = (self.undo_log).push(Kind::Bytes, id, &entry[..head.end()], head.key_range());
        put_number(value.len() as u64, record);
        for range in ranges.filter(|range| range.start < value.len()) {
            put_number(range.start as u64, record);
            put_string(&value[range.start..range.end.min(value.len())], record);
        }
    }

    /// Lets the trees of a large collection note their edits, until [`save_edits`](Self::save_edits).
    pub(in crate::store) fn note_edits(&mut self, elements: &mut Large) {
        let [items, names] = std::mem::take(&mut self.spare_edits);
        elements.items.note_edits(items.unwrap_or_default());
        elements.names.note_edits(names.unwrap_or_default());
    }

    /// Saves what was replaced in the large collection at `at`. Returns false if nothing was.
    pub(in crate::store) fn save_edits(
        &mut self,
        write: Write<'_>,
        at: u32,
        elements: &mut Large,
    ) -> bool {
        let (Some(mut items), Some(mut names)) =
            (elements.items.take_edits(), elements.names.take_edits())
        else {
            unreachable!("the trees note their edits");
        };
        let has_changed = !items.is_empty() || !names.is_empty();
        if has_changed && !self.has_image(write) {
            let (entry, id) = (self.heap.get(at), (write.hash, write.mark));
            let head = Head::read(entry);
            let (entry, key) = (&entry[..head.end()], head.key_range());
            if let (Some(items), Some(names)) = (items.patch(), names.patch()) {
                let record = self.undo_log.push(Kind::Trees, id, entry, key);
                put_string(items, record);
                record.extend_from_slice(names);
            } else {
                let before = Large {
                    items: items.tree_before(&elements.items),
                    names: names.tree_before(&elements.names),
                };
                self.undo_log.push(Kind::Long, id, entry, key);
                self.undo_log.push_long(Long::Large(Box::new(before)));
            }
        }
        items.clear();
        names.clear();
        self.spare_edits = [Some(items), Some(names)];
        has_changed
    }
}

impl Large {
    /// Reverts the edits in a patch of the kind [`Kind::Trees`].
    pub(in crate::store) fn revert(&mut self, patch: &[u8]) {
        let mut reader = Reader::new(patch);
        self.items.revert(reader.string().unwrap_or_default());
        self.names.revert(reader.rest());
    }
}
