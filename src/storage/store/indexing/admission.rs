//! Whether the indexes have the memory for the [long documents](long_documents) that a unit has written.
//!
//! Indexes follow the commit, which no replica can refuse. So the leader asks before it.

use std::collections::BTreeSet;

use marline_indexes::search::limits::LONG_BYTES;
use marline_indexes::search::long_documents;

use super::captured::Captured;
use crate::store::cold::detached::blocking;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::undo::undo_log::Mark;

/// Why an index cannot take a long document.
#[derive(Debug, Clone, Copy)]
pub enum Misfit {
    /// It lacks at least so many bytes.
    Memory(usize),
    /// The values of the document exceed a limit.
    Oversized,
}

impl Dict {
    /// The keys with a long value that writes with this mark have changed.
    fn long_keys(&self, mark: Mark) -> BTreeSet<Box<[u8]>> {
        let is_long = |&(hash, key): &(u64, &[u8])| {
            let at = self.find(self.place_of_hash(hash), key);
            at.is_some_and(|at| self.stored(at).image_bytes() > LONG_BYTES)
        };
        let changed = self.undo_log.values_changed_since(mark);
        changed.filter(is_long).map(|it| it.1.into()).collect()
    }
}

impl Databases {
    /// Whether a key may have an index.
    #[inline]
    pub fn may_index(&self, db: u8, key: &[u8]) -> bool {
        let indexing = self.get(db).and_then(|it| it.dict.indexing.as_ref());
        indexing.is_some_and(|it| {
            !it.is_current || it.prefixes.may_cover(key) || !it.replaced.is_empty()
        })
    }

    /// Whether the writes with this mark have changed a long value in a database with indexes.
    #[inline]
    pub fn has_long_writes(&self, mark: Mark) -> bool {
        self.iter()
            .any(|(_, it)| it.dict.indexing.is_some() && !it.dict.long_keys(mark).is_empty())
    }

    /// The bytes that indexes will take for the long documents of uncommitted writes.
    pub fn promised_bytes(&self) -> usize {
        let all = self.iter().filter_map(|(_, it)| it.dict.indexing.as_ref());
        all.flat_map(|it| &it.promised).map(|it| it.1).sum()
    }

    /// Deducts from `room` what the indexes will take for the long documents that the writes with this mark have
    /// changed. The last `counted` bytes are not spent on estimates, which are high.
    ///
    /// # Errors
    /// The reason for the first document that does not fit.
    pub fn promise_room(
        &mut self,
        mark: Mark,
        room: &mut usize,
        counted: usize,
    ) -> Result<(), Misfit> {
        for db in 0..self.stores.len() as u8 {
            let catalog = self.catalog(db).clone();
            let dict = &mut self.get_mut(db).dict;
            for key in dict.long_keys(mark) {
                let Some(captured) = Captured::of(dict, &key) else {
                    continue;
                };
                for definition in catalog.definitions().filter(|it| it.covers(&key)) {
                    let estimate_max = room.saturating_sub(counted);
                    let need = captured.for_index(definition).map(|it| {
                        blocking(|| {
                            long_documents::need(definition, &key, &*it, *room, estimate_max)
                        })
                    });
                    let need = need.unwrap_or_default();
                    if need.is_oversized {
                        return Err(Misfit::Oversized);
                    }
                    if need.total() > *room {
                        return Err(Misfit::Memory(need.total() - *room));
                    }
                    // Builds follow each other.
                    *room -= need.kept();
                    let indexing = dict.indexing.as_mut().expect("the database has an index");
                    indexing.promised.push_back((mark, need.kept()));
                }
            }
        }
        Ok(())
    }
}
