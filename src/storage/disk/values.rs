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
//! Every failed read is [noted](ValueFiles::damages) here, on whichever thread it runs.
//!
//! Not here: keys, and which ids are dead; see `directory::compaction`.

pub mod file;
pub mod marker;
pub mod name;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::encryption::KeyLookup;
use super::{Damage, Disk, FileInfo, history, snapshot_file};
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
    /// So many first readers should end, because a full disk waits for them.
    readers_cancelled: u64,
    /// By the name of the file: its first corruption, or else its first failed read.
    damages: BTreeMap<String, Damage>,
    /// The directory that gets the [`marker`]. Only a running node has one.
    marker_disk: Option<Arc<dyn Disk>>,
    /// Whether an id without a file counts as covered, so that only its read fails.
    allows_gaps: bool,
    /// The files that have left such gaps, because they are too corrupted to be opened.
    unopened: Vec<ValueFileName>,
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

    fn has_file(&self, name: &ValueFileName) -> bool {
        self.files_of(name.ids.start).any(|it| it.name == *name)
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
        ValueFiles::open_with(disk, listed, shard, end, keys, false)
    }

    /// As [`open`](Self::open), for a tool that finds the damaged keys: the values of a file that is missing, or too
    /// corrupted to open, fail only when they are read.
    ///
    /// # Errors
    /// A file cannot be read, or `keys` does not have its key.
    pub fn open_with_gaps(
        disk: &Arc<dyn Disk>,
        listed: &[FileInfo],
        shard: u16,
        end: ValueId,
        keys: KeyLookup<'_>,
    ) -> Result<ValueFiles, Damage> {
        ValueFiles::open_with(disk, listed, shard, end, keys, true)
    }

    fn open_with(
        disk: &Arc<dyn Disk>,
        listed: &[FileInfo],
        shard: u16,
        end: ValueId,
        keys: KeyLookup<'_>,
        allows_gaps: bool,
    ) -> Result<ValueFiles, Damage> {
        let mut state = State {
            end,
            allows_gaps,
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
            let file = match ValueFile::open(Arc::clone(disk), name.clone(), bytes, keys) {
                Err(damage) if allows_gaps && damage.is_corruption => {
                    state.unopened.push(name);
                    continue;
                }
                opened => Arc::new(opened?),
            };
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

    /// The corrupted files that [`open_with_gaps`](Self::open_with_gaps) has skipped.
    pub fn unopened(&self) -> Vec<ValueFileName> {
        self.state().unopened.clone()
    }

    /// Whether a file covers an id.
    pub fn covers(&self, id: ValueId) -> bool {
        let state = self.state();
        state.allows_gaps || state.files_of(id).next().is_some()
    }

    /// Whether values are read from the file with this name.
    pub fn has_file(&self, name: &ValueFileName) -> bool {
        self.state().has_file(name)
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
    /// A file is corrupted or cannot be read, or none has one of the ids. The values before that id were passed.
    pub fn read(
        &self,
        mut ids: &[ValueId],
        found: &mut dyn FnMut(ValueId, &[u8]),
    ) -> Result<(), Damage> {
        debug_assert!(ids.is_sorted());
        while !ids.is_empty() {
            let count = self.read_first(ids, found);
            ids = &ids[count.inspect_err(|damage| self.note(damage))?..];
        }
        Ok(())
    }

    /// [Announces](Disk::announce_read) the read of a value.
    pub fn announce(&self, id: ValueId) {
        let file = self.state().current_of(id).cloned();
        file.inspect(|it| it.announce(id));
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
        Err(self.damage_of(ids[0], "is missing"))
    }

    /// The corruption of a value, in the file that covers its id.
    fn damage_of(&self, id: ValueId, predicate: &str) -> Damage {
        let name = self.state().files_of(id).next().map(|it| it.name.text());
        let name = name.unwrap_or_else(|| format!("the value files of shard {}", self.shard));
        Damage::new(&name, 0, format!("value {id} {predicate}"))
    }

    /// Notes and returns the damage of a value that was read, but is not the one that its key had.
    pub fn note_mismatch(&self, id: ValueId) -> Damage {
        let damage = self.damage_of(id, "differs from its checksum");
        self.note(&damage);
        damage
    }

    /// Notes a failed read of one of the files.
    pub fn note(&self, damage: &Damage) {
        let damages = &mut self.state().damages;
        let known = damages.get(&damage.file);
        if known.is_none_or(|it| damage.is_corruption && !it.is_corruption) {
            damages.insert(damage.file.clone(), damage.clone());
        }
    }

    /// One failed read for each file that has had any, corruptions first. It ends when its file is replaced.
    pub fn damages(&self) -> Vec<Damage> {
        let mut state = self.state();
        let mut damages = std::mem::take(&mut state.damages);
        damages.retain(|name, _| ValueFileName::parse(name).is_none_or(|it| state.has_file(&it)));
        let mut all = Vec::from_iter(damages.values().cloned());
        state.damages = damages;
        all.compact_sort_by_key(|it| !it.is_corruption);
        all
    }

    /// Verifies all checksums of a file, and notes the result: a file that has only failed a read is intact again.
    /// Blocks on the disk.
    pub fn verify(&self, disk: &Arc<dyn Disk>, name: &str) {
        match snapshot_file::read::verify(Arc::clone(disk), name, None) {
            Ok(_) => (self.state().damages).retain(|file, it| file != name || it.is_corruption),
            Err(damage) => self.note(&damage),
        }
    }

    /// Lets [`mark`](Self::mark) write to this directory.
    pub fn allow_marker(&self, disk: &Arc<dyn Disk>) {
        (self.state().marker_disk).get_or_insert_with(|| Arc::clone(disk));
    }

    /// Writes the [`marker`] of a corruption, if that is [allowed](Self::allow_marker). Returns whether it is.
    ///
    /// # Errors
    /// The disk's.
    pub fn mark(&self, damage: &Damage) -> io::Result<bool> {
        let disk = self.state().marker_disk.clone();
        disk.map_or(Ok(false), |disk| marker::write(disk, damage).map(|()| true))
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

    /// Whether a cancelled reader has not ended.
    pub fn has_cancelled_reader(&self) -> bool {
        let count = self.state().readers_cancelled;
        self.has_reader_among_first(count)
    }

    /// [Cancels](ValueReader::is_cancelled) the first `count` readers.
    pub fn cancel_readers(&self, count: u64) {
        let mut state = self.state();
        state.readers_cancelled = state.readers_cancelled.max(count);
    }
}

/// A reader of the values of a snapshot. Until it is dropped, no later snapshot makes an id dead.
pub struct ValueReader {
    /// The files.
    pub files: Arc<ValueFiles>,
    number: u64,
}

impl ValueReader {
    /// Whether its owner should give up. Its ids stay readable until it is dropped.
    pub fn is_cancelled(&self) -> bool {
        self.number < self.files.state().readers_cancelled
    }
}

impl Drop for ValueReader {
    fn drop(&mut self) {
        self.files.state().readers.remove(&self.number);
    }
}
