//! Loads a [cold](crate::store::cold) value into its entry. That is no write: it has no undo record and no event.

use std::collections::BTreeSet;

use super::Visit;
use crate::disk::values::name::ValueId;
use crate::store::cold::stub::Stub;
use crate::store::memory::entry::Head;
use crate::store::stored_key::StoredKey;
use crate::store::structures::table::Item;

impl Visit<'_, '_> {
    /// Loads the value, if it is cold. Must precede a change of a part of it.
    #[inline]
    pub(in crate::store) fn load(&mut self) {
        if self.dict.cold.is_some() {
            self.load_if(true, |_| true);
        }
    }

    /// Loads the value if it was read lately. Precedes a read by a lookup, which cannot change the store.
    #[inline]
    pub(in crate::store) fn load_if_cached(&mut self) {
        let Some(reader) = &mut self.dict.cold else {
            return;
        };
        reader.release();
        let cache = self.dict.cold_reader().cache();
        let loads = self.stub().is_some_and(|it| cache.loads_at_read(it.id));
        self.load_if(false, |_| loads);
    }

    /// Ends an operation. If that has read a cold value for the second time, and `counts_as_use`, it loads the value.
    #[inline]
    pub(in crate::store) fn end_reads(&mut self, counts_as_use: bool) {
        let Some(reader) = &mut self.dict.cold else {
            return;
        };
        let chunks = reader.read_chunks();
        let reread = reader.release();
        if !counts_as_use {
            return;
        }
        if let Some(id) = reread {
            self.resume();
            self.load_if(false, |stub| stub.id == id);
        }
        if !chunks.is_empty() {
            self.resume();
            self.load_reread_chunks(&chunks);
        }
    }

    /// Loads those of the chunks with these ids that were read for the second time.
    #[inline(never)]
    fn load_reread_chunks(&mut self, ids: &BTreeSet<ValueId>) {
        let (Some(at), Some(large)) = (self.at, self.stored().and_then(StoredKey::chunked)) else {
            return;
        };
        let cache = self.dict.cold_reader().cache();
        // Two consumers of a long backlog would otherwise displace all other values.
        if !cache.can_hold(large.items.bytes()) {
            return;
        }
        let mut positions = Vec::new();
        for span in large.items.spans(0..large.items.len(), false) {
            if let Some(chunk) = span.chunk
                && ids.contains(&chunk.stub.id)
                && cache.note_chunk_read(chunk)
            {
                positions.push(span.positions.start);
            }
        }
        if positions.is_empty() {
            return;
        }
        self.dict.preserve(self.place, Some(at));
        let heap = self.dict.heap_mut();
        let place = Head::read(heap.get(at)).outside();
        let place = place.expect("a tree is outside of the pages");
        let mut large = heap.take_large(place);
        for position in positions {
            large.items.load(position, false);
        }
        heap.give_large(place, large);
        // Its middle is in use, so it is not spilled before other values.
        heap.unlist_long(place);
    }

    fn stub(&self) -> Option<Stub> {
        self.stored()?.stub()
    }

    #[inline(never)]
    fn load_if(&mut self, is_for_write: bool, is_wanted: impl FnOnce(Stub) -> bool) {
        let (Some(at), Some(stub)) = (self.at, self.stub()) else {
            return;
        };
        if !is_wanted(stub) {
            return;
        }
        let stored = self.dict.stored(at);
        let reader = self.dict.cold_reader();
        let value = reader.fetch(stub, stored.encoding);
        reader.cache().count_load(stub.len, is_for_write);
        let item = Item {
            key: self.key,
            value: &[],
            expire_at_ms: stored.expire_at_ms,
            encoding: stored.encoding,
            access: self.dict.access(at),
            shared: None,
            large: None,
            is_stub: false,
        };
        let (item, hash) = (item.with_value(&value), self.place.hash);
        self.dict.preserve(self.place, Some(at));
        self.dict.change(self.place, |table, heap| {
            table.replace(hash, at, &item, heap);
        });
        self.dict.note_relocation(self.key, item.encoding);
        self.resume();
    }
}
