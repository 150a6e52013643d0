//! The value files of one shard: immutable files with the values that its store keeps on disk only.
//!
//! ```text
//!   spill       ids 20..30 ─▶ values-…-3-20-30
//!   compaction  values-…-1-0-10, values-…-2-10-20 ─▶ values-…-4-0-20, without the dead ids
//! ```
//!
//! A value has an id, and each file covers a range of ids. Ids stay the same when files are replaced.
//!
//! Invariants: an id is never used for a second value, also not after a failed write or a restart; a file is added
//! only when it is durable; the ranges of the current files do not overlap.
//!
//! Not here: keys, and which ids are dead; see `directory::compaction`.

pub mod file;
pub mod name;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::encryption::KeyLookup;
use super::{Damage, Disk, FileInfo, history};
use crate::compact::CompactSort;
use file::ValueFile;
use name::{ValueFileName, ValueId};

/// The value files of one shard. Shared by threads.
pub struct ValueFiles {
    shard: u16,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By their first ids.
    current: BTreeMap<ValueId, Arc<ValueFile>>,
    /// Files that later ones have replaced, the latest first. Earlier snapshots may need them.
    superseded: Vec<Arc<ValueFile>>,
    /// Names of the files whose ids no snapshot and no key has had.
    unused: Vec<String>,
    /// The spills of all ids before this one have ended.
    end: ValueId,
    next_id: ValueId,
    next_number: u64,
    /// The numbers of the readers that have not ended.
    readers: BTreeSet<u64>,
    readers_begun: u64,
}

impl State {
    fn current_of(&self, id: ValueId) -> Option<&Arc<ValueFile>> {
        let (_, file) = self.current.range(..=id).next_back()?;
        file.name.ids.contains(&id).then_some(file)
    }

    fn overlaps(&self, ids: &Range<ValueId>) -> bool {
        let last = self.current.range(..ids.end).next_back();
        last.is_some_and(|(_, file)| ids.start < file.name.ids.end)
    }

    /// The files that cover an id, the latest first.
    fn files_of(&self, id: ValueId) -> impl Iterator<Item = &Arc<ValueFile>> {
        let superseded = self.superseded.iter();
        let superseded = superseded.filter(move |it| it.name.ids.contains(&id));
        self.current_of(id).into_iter().chain(superseded)
    }
}

/// The shard of a value file, also of one in the history.
pub fn shard_of(name: &str) -> Option<u16> {
    let name = history::parse(name).map_or(name, |(_, original)| original);
    Some(ValueFileName::parse(name)?.shard)
}

impl ValueFiles {
    /// A shard without value files.
    pub fn new(shard: u16) -> ValueFiles {
        let state = Mutex::default();
        ValueFiles { shard, state }
    }

    /// Opens the files of a shard among those that are `listed`, for a snapshot whose ids are below `end`.
    ///
    /// # Errors
    /// Those of [`ValueFile::open`].
    pub fn open(
        disk: &Arc<dyn Disk>,
        listed: &[FileInfo],
        shard: u16,
        end: ValueId,
        keys: KeyLookup<'_>,
    ) -> Result<ValueFiles, Damage> {
        let mut state = State {
            end,
            next_id: end,
            ..State::default()
        };
        let mut needed = Vec::new();
        for file in listed {
            let retired = history::parse(&file.name).map(|(_, original)| original);
            let name = ValueFileName::parse(retired.unwrap_or(&file.name));
            let Some(name) = name.filter(|it| it.shard == shard) else {
                continue;
            };
            state.next_id = state.next_id.max(name.ids.end);
            state.next_number = state.next_number.max(name.number.saturating_add(1));
            match retired {
                Some(_) => {}
                None if name.ids.start < end => needed.push((name, file.bytes)),
                None => state.unused.push(file.name.clone()),
            }
        }
        needed.compact_sort_by_key(|(name, _)| Reverse(name.number));
        for (name, bytes) in needed {
            let file = Arc::new(ValueFile::open(Arc::clone(disk), name, bytes, keys)?);
            match state.overlaps(&file.name.ids) {
                true => state.superseded.push(file),
                false => drop(state.current.insert(file.name.ids.start, file)),
            }
        }
        let state = Mutex::new(state);
        Ok(ValueFiles { shard, state })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The shard.
    pub fn shard(&self) -> u16 {
        self.shard
    }

    /// The id before which all spills have ended.
    pub fn end(&self) -> ValueId {
        self.state().end
    }

    /// The current files, in the order of their ids.
    pub fn current(&self) -> Vec<Arc<ValueFile>> {
        self.state().current.values().cloned().collect()
    }

    /// Whether a file covers an id.
    pub fn covers(&self, id: ValueId) -> bool {
        self.state().files_of(id).next().is_some()
    }

    /// The name for a spill of so many values, with new ids.
    pub fn name_for_spill(&self, count: usize) -> ValueFileName {
        let ids = {
            let mut state = self.state();
            let start = state.next_id;
            state.next_id += count as u64;
            start..state.next_id
        };
        self.name_for(ids)
    }

    /// The name for a file that replaces those with these ids.
    pub fn name_for(&self, ids: Range<ValueId>) -> ValueFileName {
        let mut state = self.state();
        let number = state.next_number;
        state.next_number += 1;
        let shard = self.shard;
        ValueFileName { shard, number, ids }
    }

    /// Adds the durable file of a spill. The store must get its stubs before a snapshot begins.
    pub fn add_spill(&self, file: ValueFile) {
        let mut state = self.state();
        assert!(state.end <= file.name.ids.start, "spills end in order");
        state.end = file.name.ids.end;
        state.current.insert(file.name.ids.start, Arc::new(file));
    }

    /// Replaces the files with these ids by a durable one, or by none. The caller removes them afterwards.
    pub fn replace(&self, ids: &Range<ValueId>, file: Option<ValueFile>) {
        let mut state = self.state();
        state.current.retain(|first, _| !ids.contains(first));
        if let Some(file) = file {
            assert!(file.name.ids == *ids && !state.overlaps(ids));
            state.current.insert(ids.start, Arc::new(file));
        }
    }

    /// Takes the names of the files that a running node does not need: a crash has left them.
    pub fn take_leftovers(&self) -> Vec<String> {
        let mut state = self.state();
        let mut names = std::mem::take(&mut state.unused);
        names.extend(state.superseded.drain(..).map(|it| it.name.text()));
        names
    }

    /// Passes the values of these ascending ids to `found`. Blocks on the disk.
    ///
    /// # Errors
    /// A file is corrupted or cannot be read, or none has one of the ids.
    pub fn read(
        &self,
        mut ids: &[ValueId],
        found: &mut dyn FnMut(ValueId, &[u8]),
    ) -> Result<(), Damage> {
        debug_assert!(ids.is_sorted());
        while !ids.is_empty() {
            ids = &ids[self.read_first(ids, found)?..];
        }
        Ok(())
    }

    /// Passes the values of some first ids, and returns their number. It is 0 if their file was just replaced.
    fn read_first(
        &self,
        ids: &[ValueId],
        found: &mut dyn FnMut(ValueId, &[u8]),
    ) -> Result<usize, Damage> {
        let files: Vec<_> = self.state().files_of(ids[0]).cloned().collect();
        for file in files {
            let is_listed = || (self.state().files_of(ids[0])).any(|it| Arc::ptr_eq(it, &file));
            match file.read(ids, found) {
                Ok(0) => {}
                Err(_) if !is_listed() => return Ok(0),
                result => return result,
            }
        }
        let name = format!("the value files of shard {}", self.shard);
        Err(Damage::new(
            &name,
            0,
            format!("value {} is missing", ids[0]),
        ))
    }

    /// Begins a reader, which may keep ids that the store no longer has.
    pub fn begin_reader(self: &Arc<Self>) -> ValueReader {
        let mut state = self.state();
        let number = state.readers_begun;
        state.readers_begun += 1;
        state.readers.insert(number);
        let files = Arc::clone(self);
        ValueReader { files, number }
    }

    /// How many readers have begun so far.
    pub fn readers_begun(&self) -> u64 {
        self.state().readers_begun
    }

    /// Whether one of the first `count` readers has not ended.
    pub fn has_reader_among_first(&self, count: u64) -> bool {
        self.state().readers.first().is_some_and(|&it| it < count)
    }
}

/// A reader of the values of a snapshot. Until it is dropped, no later snapshot makes an id dead.
pub struct ValueReader {
    /// The files.
    pub files: Arc<ValueFiles>,
    number: u64,
}

impl Drop for ValueReader {
    fn drop(&mut self) {
        self.files.state().readers.remove(&self.number);
    }
}
