//! Loads a [cold](crate::store::cold) value into its entry. That is no write: it has no undo record and no event.

use super::Visit;
use crate::store::cold::stub::Stub;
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
        if let Some(id) = reader.release()
            && counts_as_use
        {
            self.resume();
            self.load_if(false, |stub| stub.id == id);
        }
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
