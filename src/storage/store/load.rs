//! Filling a store from the blocks of a snapshot.

use super::cold::chunk::Chunk;
use super::cold::stub::Stub;
use super::database::Store;
use super::snapshot::{Form, Record};
use super::structures::dict::Dict;
use super::structures::large::Large;
use super::structures::sequence::Sequence;
use super::structures::table::Item;
use super::visit::Visit;
use super::{Entry, snapshot};
use crate::command::binary::Reader;
use crate::command::modules::ModuleType;
use crate::command::op::Encoding;

/// Entries that are loaded together.
const LOAD_BATCH: usize = 32;

impl Store {
    /// Adds the entries of one block of a snapshot and returns their number. `at_ms` becomes their access time.
    ///
    /// # Errors
    /// The block is malformed, or has a key that exists already, or a stub that no value file covers. The entries
    /// before that one are added.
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
                match snapshot::read_record(&mut reader) {
                    Ok(record) if record.entry.continues => more = Some(record),
                    Ok(
                        record @ Record {
                            key,
                            entry,
                            form: Form::Chunks,
                        },
                    ) => {
                        // Its chunks are added to an empty collection.
                        let (entry, form) = (
                            Entry {
                                value: &[],
                                ..entry
                            },
                            Form::Value,
                        );
                        batch.push((self.dict.seed().hash(key), Record { key, entry, form }));
                        more = Some(record);
                    }
                    Ok(record) => batch.push((self.dict.seed().hash(record.key), record)),
                    Err(why) => malformed = Some(why),
                }
            }
            self.load_batch(&mut batch, at_ms, &mut count)?;
            if let Some(record) = more {
                self.extend(record, at_ms)?;
            }
            if let Some(why) = malformed {
                return Err(format!("entry {count}: {why}"));
            }
        }
        Ok(count)
    }

    /// Adds elements or chunks to a large collection.
    fn extend(&mut self, record: Record<'_>, at_ms: u64) -> Result<(), String> {
        let (key, more) = (record.key, record.entry);
        let chunks = || Chunk::all_in(more.value, more.encoding);
        let mut cache = None;
        if let Form::Chunks = record.form {
            if let Some(missing) = chunks().find(|it| !self.covers(it.stub)) {
                return Err(format!("no value file has the chunk {}", missing.stub.id));
            }
            cache = Some(self.dict.cold_reader().cache().for_chunks());
        }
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
            match (&cache, &mut all.items) {
                (Some(cache), Sequence::Tree(tree)) => {
                    chunks().for_each(|it| {
                        tree.put_chunk(tree.len()..tree.len(), it, cache, more.encoding);
                    });
                }
                _ => all.extend(more.value),
            }
        });
        Ok(())
    }

    /// Whether a value file has the value of a stub.
    fn covers(&self, stub: Stub) -> bool {
        let reader = self.dict.cold.as_ref();
        reader.is_some_and(|it| it.files().covers(stub.id))
    }

    /// Adds some entries with their keys and the hashes of these.
    fn load_batch(
        &mut self,
        batch: &mut Vec<(u64, Record<'_>)>,
        at_ms: u64,
        count: &mut usize,
    ) -> Result<(), String> {
        let usage = self.usage(false);
        // Keys are spread over memory. Searching all of a batch first lets the processor overlap the cache misses.
        let exists = |(hash, record): &(u64, Record<'_>)| {
            let place = self.dict.place_of_hash(*hash);
            self.dict.find(place, record.key).is_some()
        };
        let first_existing = batch.iter().position(exists);
        for (nth, (hash, Record { key, entry, form })) in batch.drain(..).enumerate() {
            let stub = match form {
                Form::Stub(stub) => Some(stub),
                Form::Value | Form::HotPart | Form::Chunks => None,
            };
            let place = self.dict.place_of_hash(hash);
            // The second search finds a key that is in the batch twice.
            if Some(nth) == first_existing || self.dict.find(place, key).is_some() {
                return Err(format!("entry {count}: its key exists already"));
            }
            let (format, large) = match stub {
                None => (
                    ModuleType::format_of_value(entry.encoding, entry.value),
                    Large::from_flat(entry.encoding, entry.value),
                ),
                Some(stub) if self.covers(stub) => {
                    self.dict.cold_reader().cache().note_stub(entry.encoding);
                    let head = Stub::module_head(entry.value, entry.encoding);
                    (
                        head.and_then(|it| ModuleType::format_of_value(Encoding::ModuleBytes, it)),
                        None,
                    )
                }
                Some(stub) => {
                    return Err(format!(
                        "entry {count}: no value file has its value {}",
                        stub.id
                    ));
                }
            };
            if let Some(format) = format {
                self.note_format(format);
            }
            let item = Item {
                key,
                value: entry.value,
                expire_at_ms: entry.expire_at_ms,
                encoding: entry.encoding,
                access: usage.next(|| None, at_ms),
                shared: None,
                large: large.as_ref(),
                is_stub: stub.is_some(),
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
        assert!(self.is_empty() && !self.has_snapshots());
        self.dict = Dict::with_capacity(self.dict.seed(), keys);
    }
}
