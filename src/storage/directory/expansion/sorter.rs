//! Sorts the stubs of a snapshot by their ids, in bounded memory.
//!
//! Stubs gather in a *run*. A full one is sorted and appended to the temporary file `stubs-<random number>`. In the end
//! all runs are merged, with one block of each in memory. A block is a list of `database u8 | entry string`.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::sync::Arc;

use crate::command::binary::{Reader, put_string};
use crate::compact::CompactSort;
use crate::directory::files::{self, Files};
use crate::disk::snapshot_file::BlockPlace;
use crate::disk::snapshot_file::random::BlockReader;
use crate::disk::snapshot_file::write::SnapshotWriter;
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
    /// The blocks with the others, and the offsets at which they end.
    blocks: VecDeque<(BlockPlace, u64)>,
}

/// The temporary file.
enum Spool {
    Absent,
    Writing(String, Box<SnapshotWriter>),
    /// The name of a file to remove, and its reader unless that could not be opened.
    Ended(String, Option<BlockReader>),
}

/// Takes stubs in any order, and returns them by their ids.
pub(super) struct Sorter {
    files: Files,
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
            files,
            gathered: Vec::new(),
            gathered_bytes: 0,
            spool: Spool::Absent,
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
        if matches!(self.spool, Spool::Absent) {
            self.spool = self.create_spool()?;
        }
        let sorted = self.take_sorted();
        let Spool::Writing(_, writer) = &mut self.spool else {
            unreachable!("no stub is added during the merge");
        };
        let (mut run, mut block) = (Run::default(), Vec::new());
        for (nth, saved) in (1..).zip(&sorted) {
            block.push(saved.db);
            put_string(&saved.bytes, &mut block);
            if block.len() >= run_bytes_max() / RUN_BLOCKS || nth == sorted.len() {
                let place = writer.next_place();
                writer.block(0, &block)?;
                run.blocks.push_back((place, writer.next_place().offset));
                block.clear();
            }
        }
        self.runs.push(run);
        Ok(())
    }

    fn create_spool(&self) -> io::Result<Spool> {
        let (mut entropy, mut number) = ((self.files.entropy)(), [0; 8]);
        entropy(&mut number);
        let name = files::stubs_name(u64::from_le_bytes(number));
        let (disk, key) = (Arc::clone(&self.files.disk), self.files.active_key());
        let writer = SnapshotWriter::create(disk, &name, key, &mut entropy, &[])?;
        Ok(Spool::Writing(name, Box::new(writer)))
    }

    /// No further stub is added.
    pub(super) fn begin_merge(&mut self) -> io::Result<()> {
        if let Spool::Writing(name, writer) = std::mem::replace(&mut self.spool, Spool::Absent) {
            self.spool = Spool::Ended(name.clone(), None);
            writer.finish_as_cache()?;
            let (disk, keys) = (Arc::clone(&self.files.disk), |id| self.files.secret(id));
            let (reader, _) = BlockReader::open(disk, &name, &keys).map_err(io::Error::other)?;
            self.spool = Spool::Ended(name, Some(reader));
        }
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
            && let Some((place, end)) = run.blocks.pop_front()
        {
            let Spool::Ended(_, Some(reader)) = &self.spool else {
                unreachable!("a run with blocks is in the file");
            };
            let mut block = Vec::new();
            let stored = reader.read_stored(place.offset..end);
            let decoded = stored.and_then(|stored| reader.decode(place, &stored, &mut block));
            decoded.map_err(io::Error::other)?;
            let malformed = || io::Error::other(reader.damage(place.offset, "malformed stubs"));
            run.loaded = read_stubs(&block).ok_or_else(malformed)?;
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

/// The stubs in a block of the file; `None` if it is malformed.
fn read_stubs(block: &[u8]) -> Option<VecDeque<Saved>> {
    let (mut reader, mut stubs) = (Reader::new(block), VecDeque::new());
    while reader.left() > 0 {
        let entry = ColdEntry::decode(reader.byte().ok()?, reader.string().ok()?)?;
        stubs.push_back(Saved::of(entry));
    }
    Some(stubs)
}

impl Drop for Sorter {
    fn drop(&mut self) {
        if let Spool::Ended(name, _) = &self.spool {
            // If it cannot be removed now, the next start removes it.
            let _ = self.files.disk.remove(name);
        }
    }
}
