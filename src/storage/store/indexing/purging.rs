//! Finds the documents that `FT.DROPINDEX … DD` deletes. That needs no index: it may not fit into the memory.

use marline_indexes::search::definition::Definition;
use marline_indexes::search::index;

use super::captured::Captured;
use super::state::Cause;
use crate::store::cold::detached::blocking;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::undo::undo_log::REWIND;
use crate::testing::buggify::{self, Size};

/// The keys that one scan examines.
const SLICE_KEYS: usize = 500;
/// The scans of one slice, if they find few keys with a prefix.
const SCANS_MAX: usize = 8;

impl Dict {
    /// Whether queries find a key that has not expired, if its index has its latest write.
    fn is_found(&self, definition: &Definition, key: &[u8]) -> Option<bool> {
        let indexing = self.indexing.as_ref()?;
        let is_written = indexing.marked.get(key) == Some(&Cause::Write)
            || self.undo_log.contains(self.seed().hash(key), key);
        indexing
            .scanned(definition)
            .filter(|_| !is_written)?
            .finds(key)
    }
}

impl Databases {
    /// An upper bound of the committed documents of an index, and whether its first scan is complete.
    pub fn documents_max(&self, db: u8, definition: &Definition) -> (usize, bool) {
        let Some(dict) = self.get(db).map(|it| &it.dict) else {
            return (0, true);
        };
        let count = dict.indexing.as_ref().and_then(|all| {
            let marked = if all.has_marked(definition) {
                all.marked.len()
            } else {
                0
            };
            Some(all.scanned(definition)?.documents_max() + marked)
        });
        (count.unwrap_or(dict.keys()), count.is_some())
    }

    /// Whether the queries of an index fail, because a document lacks memory or exceeds a limit.
    pub fn has_omitted(&self, db: u8, definition: &Definition) -> bool {
        let indexing = self.get(db).and_then(|it| it.dict.indexing.as_ref());
        let index = indexing.and_then(|it| it.scanned(definition));
        index.is_some_and(|it| it.omitted().next().is_some())
    }

    /// Whether an index may still have to build a long document, for which its queries could fail in the same way.
    pub fn may_build_long(&mut self, db: u8, definition: &Definition) -> bool {
        let Some(indexing) = self.get(db).map(|it| it.dict.indexing.as_ref()) else {
            return false;
        };
        if let Some(index) = indexing.and_then(|it| it.scanned(definition)) {
            return index.has_long_backlog();
        }
        let store = self.get_mut(db);
        let mut keys = Vec::<Box<[u8]>>::new();
        let cursor = store.scan(0, SLICE_KEYS, 0, &mut |key| {
            keys.extend(definition.covers(key).then(|| key.into()));
        });
        let is_long =
            |key: &[u8]| Captured::of(&mut store.dict, key).is_some_and(|it| it.is_long());
        // One slice may not reach all keys, even if they are few.
        cursor != 0 || keys.iter().map(AsRef::as_ref).any(is_long)
    }

    /// Whether a key of an index has a write that is not committed, or not captured.
    pub fn has_unseen_writes(&self, db: u8, definition: &Definition) -> bool {
        self.get(db).is_some_and(|store| {
            store
                .dict
                .undo_log
                .keys_until(REWIND)
                .any(|it| definition.covers(it))
                || store
                    .dict
                    .indexing
                    .as_ref()
                    .is_some_and(|it| it.has_marked(definition))
        })
    }

    /// The next keys whose latest values are documents of an index, and the cursor after them, or 0.
    pub fn next_documents(
        &mut self,
        at_ms: u64,
        (db, definition): (u8, &Definition),
        mut cursor: u64,
    ) -> (Vec<Box<[u8]>>, u64) {
        let (store, count) = (self.get_mut(db), buggify::size(Size::Job, SLICE_KEYS));
        let mut keys = Vec::<Box<[u8]>>::new();
        for _ in 0..SCANS_MAX {
            cursor = store.scan(cursor, count, at_ms, &mut |key| {
                keys.extend(definition.covers(key).then(|| key.into()));
            });
            if cursor == 0 || 2 * keys.len() >= count {
                break;
            }
        }
        let is_document = index::membership(definition, at_ms);
        keys.retain(|key| {
            let document =
                Captured::of(&mut store.dict, key).and_then(|it| it.for_index(definition));
            document.is_some_and(|it| {
                // The index saves the read of a cold value, but does not know what is left after an expiry.
                let is_whole = it.whole_until_ms() >= at_ms;
                if is_whole
                    && it.cold().is_some()
                    && let Some(is_found) = store.dict.is_found(definition, key)
                {
                    return is_found;
                }
                blocking(|| is_document(key, &*it))
            })
        });
        (keys, cursor)
    }
}
