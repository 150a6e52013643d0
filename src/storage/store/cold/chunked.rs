//! The lists and streams of which a [spill](super::spill) takes [chunks](super::chunk).
//!
//! A long one loses the elements between its ends first, even while it is written. Its ends follow when it is among the
//! least used values.

use std::io;

use super::chunk::{CHUNK_MEMORY_BYTES, Chunk, chunk_bytes, is_long, may_have_chunks};
use super::stub::Stub;
use crate::command::op::Encoding;
use crate::disk::values::file::{VALUE_BYTES_MAX, ValueWriter};
use crate::disk::values::name::ValueId;
use crate::disk::values::{ValueFiles, ValueReader};
use crate::store::database::Store;
use crate::store::memory::entry::Head;
use crate::store::structures::collection::push_item;
use crate::store::structures::dict::Dict;
use crate::store::structures::tree::Tree;
use crate::store::structures::tree::runs::{Run, RunLimits};
use crate::testing::buggify::{self, Size};

/// The runs of one key, as they were when they were chosen.
pub(super) struct ChosenRuns {
    pub(super) db: u8,
    pub(super) key: Box<[u8]>,
    encoding: Encoding,
    runs: Vec<Run>,
    /// One for each run, once they are written.
    chunks: Vec<Chunk>,
    /// Set if a run absorbs chunks.
    reader: Option<ValueReader>,
}

/// The elements of a collection that a spill may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// All but about a chunk at each end.
    Middle,
    All,
}

/// The longest leaf that a file can hold, with the rest of its run. The flat form of an entry is a few bytes longer.
fn leaf_bytes_max() -> usize {
    VALUE_BYTES_MAX - 2 * chunk_bytes() - 16
}

impl ChosenRuns {
    /// The first runs of the collection at `at`, with about so many bytes; `None` if it has none.
    pub(super) fn of(
        db: u8,
        dict: &Dict,
        at: u32,
        extent: Extent,
        bytes: usize,
    ) -> Option<ChosenRuns> {
        let (items, encoding) = (dict.chunkable(at)?, dict.stored(at).encoding);
        let kept = match extent {
            Extent::Middle => {
                (items.len() as u128 * chunk_bytes() as u128).div_ceil(items.bytes().max(1) as u128)
            }
            Extent::All => 0,
        };
        let kept = usize::try_from(kept).unwrap_or(usize::MAX);
        let limits = RunLimits {
            run: chunk_bytes(),
            leaf: leaf_bytes_max(),
            total: bytes,
        };
        let runs = items.runs(kept..items.len().saturating_sub(kept), limits);
        let absorbs = runs.iter().any(|it| it.all_bytes() > it.bytes);
        (!runs.is_empty()).then(|| ChosenRuns {
            reader: absorbs.then(|| dict.cold_reader().files().begin_reader()),
            db,
            key: dict.key(at).into(),
            encoding,
            runs,
            chunks: Vec::new(),
        })
    }

    /// Number of its runs.
    pub(super) fn count(&self) -> usize {
        self.runs.len()
    }

    /// Bytes of their records.
    pub(super) fn bytes(&self) -> usize {
        self.runs.iter().map(Run::all_bytes).sum()
    }

    /// Adds the runs to a file, with ids from `first` on.
    pub(super) fn write(&mut self, writer: &mut ValueWriter, first: ValueId) -> io::Result<()> {
        let (mut flat, encoding) = (Vec::new(), self.encoding);
        let id_of = |record: Option<&[u8]>| {
            let entry = record.filter(|_| encoding == Encoding::Stream);
            entry
                .and_then(<[u8]>::first_chunk)
                .copied()
                .unwrap_or_default()
        };
        let files = self.reader.as_ref().map(|it| &*it.files);
        for (id, run) in (first..).zip(&mut self.runs) {
            flat.clear();
            read_absorbed(&mut run.before, files)
                .iter()
                .rev()
                .for_each(|it| flat.extend_from_slice(it));
            let own = run
                .records()
                .map(|it| push_item(&mut flat, encoding, it))
                .count();
            read_absorbed(&mut run.after, files)
                .iter()
                .for_each(|it| flat.extend_from_slice(it));
            writer.add(id, &flat)?;
            self.chunks.push(Chunk {
                stub: Stub {
                    id,
                    len: flat.len(),
                    checksum: crc32c::crc32c(&flat),
                    tree_bytes: [run.all_bytes(), 0],
                },
                len: own
                    + run
                        .before
                        .iter()
                        .chain(&run.after)
                        .map(|it| it.len)
                        .sum::<usize>(),
                first: run
                    .before
                    .last()
                    .map_or_else(|| id_of(run.records().next()), |it| it.first),
                last: run
                    .after
                    .last()
                    .map_or_else(|| id_of(run.records().last()), |it| it.last),
            });
        }
        Ok(())
    }
}

/// The values of the chunks on one side of a run. One that cannot be read stays as it is, and so do those beyond it.
fn read_absorbed(chunks: &mut Vec<Chunk>, files: Option<&ValueFiles>) -> Vec<Vec<u8>> {
    let values = Vec::from_iter(chunks.iter().map_while(|it| it.stub.read(files?).ok()));
    chunks.truncate(values.len());
    values
}

impl Dict {
    /// The elements of the entry at `at`, if it is a list or a stream that is spilled in chunks and not whole.
    pub(super) fn chunkable(&self, at: u32) -> Option<&Tree> {
        let stored = self.stored(at);
        if !may_have_chunks(stored.encoding) || stored.is_cold() {
            return None;
        }
        let items = &self.heap().entry(at).large?.items;
        let is_chunkable = items.has_chunks()
            || is_long(stored.encoding, items.bytes())
            || !self.has_spillable_value(at);
        is_chunkable.then_some(items)
    }

    /// The bytes that a spill can take from the entry at `at`, if that [is spilled in chunks](Self::chunkable).
    pub(super) fn chunkable_bytes(&self, at: u32) -> Option<usize> {
        self.chunkable(at).map(spillable_bytes)
    }
}

/// About the bytes of the elements that spills can take from a list or a stream.
pub(super) fn spillable_bytes(items: &Tree) -> usize {
    let is_worthwhile = items.hot_bytes() >= buggify::size(Size::ColdValue, 2 * CHUNK_MEMORY_BYTES);
    match is_worthwhile && items.bytes() / items.len() <= leaf_bytes_max() {
        true => items.hot_bytes(),
        false => 0,
    }
}

impl Store {
    /// Replaces the runs that have not changed by their chunks. Returns their number.
    pub(super) fn replace_by_chunks(&mut self, chosen: &ChosenRuns) -> usize {
        let place = self.dict.place(&chosen.key);
        let found = self.dict.find(place, &chosen.key);
        let Some((at, items)) = found.and_then(|at| Some((at, self.dict.chunkable(at)?))) else {
            return 0;
        };
        let positions = items.find_runs(&chosen.runs);
        let Some(first) = positions.iter().position(Option::is_some) else {
            return 0;
        };
        if self.is_pending_at(at) {
            self.dict.undo_log.note_spill(chosen.chunks[first].stub.id);
        }
        self.dict.preserve(place, Some(at));
        let outside = Head::read(self.dict.heap().get(at)).outside();
        let outside = outside.expect("a tree is outside of the pages");
        let mut large = self.dict.heap_mut().take_large(outside);
        let (cache, mut count) = (self.dict.cold_reader().cache().for_chunks(), 0);
        for (positions, chunk) in positions.into_iter().zip(&chosen.chunks) {
            if let Some(positions) = positions {
                (large.items).put_chunk(positions, chunk.clone(), &cache, chosen.encoding);
                count += 1;
            }
        }
        self.dict.heap_mut().give_large(outside, large);
        count
    }
}
