//! Applies the patches of undo records to a long string or a large collection.

use super::Visit;
use crate::command::op::Encoding;
use crate::store::memory::entry::Head;

impl Visit<'_, '_> {
    /// Gives a long string its former encoding and length, and its former bytes at these positions.
    pub(in crate::store) fn revert_bytes(
        &mut self,
        encoding: Encoding,
        len: usize,
        parts: &[(usize, &[u8])],
    ) {
        let (at, place) = self.outside();
        if let Some(write) = self.begin_change() {
            let ranges = parts.iter().map(|(start, part)| *start..start + part.len());
            self.dict.save_bytes(
                write,
                at,
                len,
                ranges.chain(std::iter::once(len..usize::MAX)),
            );
        }
        self.dict.heap_mut().change_outside(place, |value| {
            value.resize(len, 0);
            for &(start, part) in parts {
                value[start..][..part.len()].copy_from_slice(part);
            }
        });
        let bytes = self.dict.bytes_mut(at);
        Head::read(bytes).write_encoding(bytes, encoding);
    }

    /// Reverts a change of a large collection, which had this encoding, for good.
    pub(in crate::store) fn revert_trees(&mut self, encoding: Encoding, patch: &[u8]) {
        let (at, place) = self.outside();
        let key = self.key;
        self.dict.change(self.place, |table, heap| {
            let mut elements = heap.take_large(place);
            elements.revert(patch);
            heap.give_large(place, elements);
            heap.list_if_long(place, encoding, key);
            table.update_hash(at, encoding, heap);
        });
    }

    /// The address of the entry and the place of its long value, which is about to be changed.
    fn outside(&mut self) -> (u32, usize) {
        let at = self.at.take().expect("a key with a patch exists");
        self.dict.preserve(self.place, Some(at));
        let place = Head::read(self.dict.heap().get(at)).outside();
        (at, place.expect("only long values have patches"))
    }
}
