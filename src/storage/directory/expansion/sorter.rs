//! Sorts the stubs of a snapshot by their ids, in bounded memory.
//!
//! Stubs gather in a *run*. A full one is sorted and appended to a [`Spool`]. In the end
//! all runs are merged, with one block of each in memory.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;

use super::spool::{self, Place, Spool};
use crate::compact::CompactSort;
use crate::directory::files::Files;
use crate::disk::values::file::file_bytes_max;
use crate::disk::values::name::ValueId;
use crate::store::cold::blocks::ColdEntry;
use crate::store::cold::stub::Stub;

/// Blocks of a full run.
const RUN_BLOCKS: usize = 512;

/// A copy of an entry with a stub.
pub(super) struct Saved {
    db: u8,
    stub: Stub,
    bytes: Box<[u8]>,
}

impl Saved {
    fn of(entry: ColdEntry<'_>) -> Saved {
        Saved {
            db: entry.db,
            stub: entry.stub,
            bytes: entry.bytes.into(),
        }
    }

    pub(super) fn entry(&self) -> ColdEntry<'_> {
        ColdEntry {
            db: self.db,
            stub: self.stub,
            bytes: &self.bytes,
        }
    }
}

/// Stubs in the order of their ids.
#[derive(Default)]
struct Run {
    /// The first ones.
    loaded: VecDeque<Saved>,
    /// The blocks with the others.
    blocks: VecDeque<Place>,
}

/// Takes stubs in any order, and returns them by their ids.
pub(super) struct Sorter {
    gathered: Vec<Saved>,
    gathered_bytes: usize,
    spool: Spool,
    runs: Vec<Run>,
    /// During the merge: the next id of each run that has one, and the position of the run.
    heads: BinaryHeap<Reverse<(ValueId, usize)>>,
}

fn run_bytes_max() -> usize {
    file_bytes_max() / 8
}

impl Sorter {
    pub(super) fn new(files: Files) -> Sorter {
        Sorter {
            gathered: Vec::new(),
            gathered_bytes: 0,
            spool: Spool::new(files),
            runs: Vec::new(),
            heads: BinaryHeap::new(),
        }
    }

    pub(super) fn add(&mut self, entry: ColdEntry<'_>) {
        self.gathered_bytes += entry.bytes.len() + size_of::<Saved>();
        self.gathered.push(Saved::of(entry));
    }

    fn take_sorted(&mut self) -> Vec<Saved> {
        self.gathered_bytes = 0;
        self.gathered.compact_sort_by_key(|it| it.stub.id);
        std::mem::take(&mut self.gathered)
    }

    /// Appends the gathered stubs to the file, if they fill a run.
    pub(super) fn save_if_full(&mut self) -> io::Result<()> {
        if self.gathered_bytes < run_bytes_max() {
            return Ok(());
        }
        let sorted = self.take_sorted();
        let (mut run, mut block) = (Run::default(), Vec::new());
        for (nth, saved) in (1..).zip(&sorted) {
            spool::push(saved.db, &saved.bytes, &mut block);
            if block.len() >= run_bytes_max() / RUN_BLOCKS || nth == sorted.len() {
                run.blocks.push_back(self.spool.append(&block)?);
                block.clear();
            }
        }
        self.runs.push(run);
        Ok(())
    }

    /// No further stub is added.
    pub(super) fn begin_merge(&mut self) -> io::Result<()> {
        self.spool.end_input()?;
        let loaded = self.take_sorted().into();
        self.runs.push(Run {
            loaded,
            ..Run::default()
        });
        (0..self.runs.len()).try_for_each(|position| self.advance(position))
    }

    /// Lets the next stub of a run take part in the merge.
    fn advance(&mut self, position: usize) -> io::Result<()> {
        let run = &mut self.runs[position];
        if run.loaded.is_empty()
            && let Some(place) = run.blocks.pop_front()
        {
            let decode = |db, bytes: &[u8]| ColdEntry::decode(db, bytes).map(Saved::of);
            run.loaded = self.spool.read(place, decode)?;
        }
        let next = run.loaded.front().map(|it| Reverse((it.stub.id, position)));
        self.heads.extend(next);
        Ok(())
    }

    /// During the merge: whether all stubs were returned.
    pub(super) fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// During the merge: takes the stub with the least id.
    pub(super) fn pop(&mut self) -> io::Result<Option<Saved>> {
        let Some(Reverse((_, position))) = self.heads.pop() else {
            return Ok(None);
        };
        let saved = self.runs[position].loaded.pop_front();
        self.advance(position)?;
        Ok(saved)
    }
}
