//! Filling a store from the blocks of a snapshot.

use super::database::Store;
use super::structures::dict::Dict;
use super::structures::large::Large;
use super::structures::table::Item;
use super::visit::Visit;
use super::{Entry, snapshot};
use crate::command::binary::Reader;
use crate::command::modules::Since;

/// Entries that are loaded together.
const LOAD_BATCH: usize = 32;

impl Store {
    /// Adds the entries of one block of a snapshot and returns their number. `at_ms` becomes their access time.
    ///
    /// # Errors
    /// The block is malformed, or has a key that exists already. The entries before that one are added.
    pub fn load(&mut self, block: &[u8], at_ms: u64) -> Result<usize, String> {
        let (mut reader, mut count) = (Reader::new(block), 0);
        let mut batch = Vec::with_capacity(LOAD_BATCH);
        while reader.left() > 0 {
            let mut malformed = None;
            let mut more = None;
            while batch.len() < LOAD_BATCH
                && reader.left() > 0
                && malformed.is_none()
                && more.is_none()
            {
                match snapshot::read_entry(&mut reader) {
                    Ok((key, entry)) if entry.continues => more = Some((key, entry)),
                    Ok((key, entry)) => batch.push((self.dict.seed().hash(key), key, entry)),
                    Err(why) => malformed = Some(why),
                }
            }
            self.load_batch(&mut batch, at_ms, &mut count)?;
            if let Some((key, entry)) = more {
                self.extend(key, &entry, at_ms)?;
            }
            if let Some(why) = malformed {
                return Err(format!("entry {count}: {why}"));
            }
        }
        Ok(count)
    }

    /// Adds elements to a large collection.
    fn extend(&mut self, key: &[u8], more: &Entry<'_>, at_ms: u64) -> Result<(), String> {
        let hash = self.hash(key).0;
        let usage = self.usage(false);
        let mut visit = Visit::new(&mut self.dict, key, hash, at_ms, usage);
        let encoding = visit.stored().map(|it| it.encoding);
        if encoding != Some(more.encoding) || !more.encoding.is_tree() {
            return Err("elements of a collection that does not exist".to_owned());
        }
        visit.edit_collection(more.encoding.value_type(), |all| {
            // Later changes in the log may concern fields that have expired by now.
            all.at_ms = 0;
            all.extend(more.value);
        });
        Ok(())
    }

    /// Adds some entries with their keys and the hashes of these.
    fn load_batch(
        &mut self,
        batch: &mut Vec<(u64, &[u8], Entry<'_>)>,
        at_ms: u64,
        count: &mut usize,
    ) -> Result<(), String> {
        let usage = self.usage(false);
        // Keys are spread over memory. Searching all of a batch first lets the processor overlap the cache misses.
        let exists = |&(hash, key, _): &(u64, &[u8], Entry<'_>)| {
            self.dict.find(self.dict.place_of_hash(hash), key).is_some()
        };
        let first_existing = batch.iter().position(exists);
        for (nth, (hash, key, entry)) in batch.drain(..).enumerate() {
            let place = self.dict.place_of_hash(hash);
            // The second search finds a key that is in the batch twice.
            if Some(nth) == first_existing || self.dict.find(place, key).is_some() {
                return Err(format!("entry {count}: its key exists already"));
            }
            if let Some(since) = Since::of_value(entry.encoding, entry.value) {
                self.note_format(since);
            }
            let large = Large::from_flat(entry.encoding, entry.value);
            let item = Item {
                key,
                value: entry.value,
                expire_at_ms: entry.expire_at_ms,
                encoding: entry.encoding,
                access: usage.next(|| None, at_ms),
                shared: None,
                large: large.as_ref(),
            };
            self.dict.insert(place, &item);
            *count += 1;
        }
        Ok(())
    }

    /// Prepares an empty store for about `keys` keys, so that [`Store::load`] splits tables at most once. Allocates
    /// seven bytes per key.
    ///
    /// # Panics
    /// The store is not empty.
    pub fn reserve(&mut self, keys: usize) {
        assert!(self.is_empty() && !self.is_snapshotting());
        self.dict = Dict::with_capacity(self.dict.seed(), keys);
    }
}
