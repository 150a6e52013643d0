//! Spills: the least used values of a shard are written to a value file, and then replaced by stubs.
//!
//! ```text
//!   search ─▶ Spill::write, on another thread ─▶ finish_spill: each value that is unchanged becomes a stub
//! ```

use std::io;
use std::sync::Arc;

use super::cache::ValueCache;
use super::chunked::ChosenRuns;
use super::reader::ColdReader;
use super::stub::{ColdSize, Stub};
use crate::disk::header::TIERING_FORMAT;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::{VALUE_BYTES_MAX, ValueWriter};
use crate::disk::values::name::ValueId;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::visit::Content;

/// A value as it was when it was chosen. A long one shares its memory with the store.
pub(super) struct Chosen {
    db: u8,
    pub(super) key: Box<[u8]>,
    pub(super) content: Content,
    /// Set when it is written.
    stub: Option<Stub>,
}

impl Chosen {
    /// The value at `at`, in the dictionary of a database.
    pub(super) fn of(db: u8, dict: &mut Dict, at: u32) -> Chosen {
        Chosen {
            db,
            key: dict.key(at).into(),
            content: Content::of(dict, at),
            stub: None,
        }
    }
}

/// The values for one value file.
#[derive(Default)]
pub struct Spill {
    pub(super) values: Vec<Chosen>,
    pub(super) runs: Vec<ChosenRuns>,
}

impl Spill {
    /// Number of its values and chunks.
    pub fn count(&self) -> usize {
        self.values.len() + self.runs.iter().map(ChosenRuns::count).sum::<usize>()
    }

    /// Adds the values to a file, with ids from `first` on.
    ///
    /// # Errors
    /// The disk's.
    pub fn write(&mut self, writer: &mut ValueWriter, first: ValueId) -> io::Result<()> {
        for (id, chosen) in (first..).zip(&mut self.values) {
            let entry = chosen.content.entry();
            let flat = entry.flat();
            // The choice has only estimated the length of a large collection.
            if flat.len() <= VALUE_BYTES_MAX {
                writer.add(id, &flat)?;
                chosen.stub = Some(Stub::of(id, entry, &flat));
            }
        }
        let mut id = first + self.values.len() as u64;
        for chosen in &mut self.runs {
            chosen.write(writer, id)?;
            id += chosen.count() as u64;
        }
        Ok(())
    }
}

impl Databases {
    /// The files of the cold values, from the first spill on.
    pub fn value_files(&self) -> Option<&Arc<ValueFiles>> {
        Some(self.stores[0].dict.cold.as_ref()?.files())
    }

    /// The cache of the cold values, from the first spill on.
    pub fn value_cache(&self) -> Option<&Arc<ValueCache>> {
        Some(self.stores[0].dict.cold.as_ref()?.cache())
    }

    /// The least id that a key may have although the committed state lacks it.
    pub fn first_uncommitted_id(&self) -> Option<ValueId> {
        let dicts = self.stores.iter().flat_map(|store| {
            let replaced = store.replaced.iter().map(|(_, dict)| dict);
            replaced.chain([&store.dict])
        });
        dicts
            .filter_map(|it| it.undo_log.first_uncommitted_id())
            .min()
    }

    /// The format of a snapshot that keeps its stubs and chunks.
    pub fn cold_format(&self) -> u16 {
        self.value_cache().map_or(TIERING_FORMAT, |it| it.format())
    }

    /// Sets the files from which the values of stubs are read.
    pub fn set_value_files(&mut self, files: Arc<ValueFiles>) {
        assert!(self.value_files().is_none(), "a store has one set of files");
        let reader = ColdReader::new(files);
        for store in &mut self.stores {
            let replaced = store.replaced.iter_mut().map(|(_, dict)| dict);
            for dict in replaced.chain([&mut store.dict]) {
                dict.cold = Some(reader.sibling());
            }
        }
    }

    /// The values and chunks that are cold.
    #[inline]
    pub fn cold(&self) -> ColdSize {
        self.stores.iter().map(|it| it.dict.heap().cold()).sum()
    }

    /// The bytes of the keys in memory, and of their cold values.
    pub fn data_bytes(&self) -> usize {
        self.memory_bytes() - self.free_bytes() + self.cold().bytes
    }

    /// Replaces the values of a spill by stubs, after its file was added to `files`. Returns the number of stubs and
    /// chunks.
    pub fn finish_spill(&mut self, spill: &Spill, files: &Arc<ValueFiles>) -> usize {
        match self.value_files() {
            Some(own) => assert!(Arc::ptr_eq(own, files), "a store has one set of files"),
            None => self.set_value_files(Arc::clone(files)),
        }
        let mut count = 0;
        for chosen in &spill.values {
            let store = self.stores.get_mut(usize::from(chosen.db));
            if let (Some(store), Some(stub)) = (store, chosen.stub) {
                count += usize::from(store.replace_by_stub(chosen, stub));
            }
        }
        for chosen in &spill.runs {
            let store = self.stores.get_mut(usize::from(chosen.db));
            count += store.map_or(0, |it| it.replace_by_chunks(chosen));
        }
        count
    }
}
