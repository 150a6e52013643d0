//! A survey finds the cold values and chunks that operations will read, before they run.
//!
//! Which chunk follows may depend on the records of another one. So a survey is repeated when its values are cached,
//! until it is no longer partial. A *pass* such as that of LREM may read more than fits the memory: only its beginning
//! is prefetched, and a blocking survey verifies the rest.
//!
//! Invariant: an operation reads no chunk that a complete survey of the same state lacks.

use std::ops::Range;

use super::chunk::Chunk;
use super::prefetch::{ColdValue, PinnedValues};
use crate::config::streams::StreamSettings;
use crate::store::structures::sequence::{Items, overlap};
use crate::store::structures::tree::Tree;
use crate::store::structures::tree::chunks::Span;
use crate::store::working;
use crate::testing::buggify::{self, Size};

/// Chunks of a pass that are kept in memory together.
const PASS_CHUNKS_MAX: usize = 256;
/// After a missing chunk, a pass requests so many times the chunks that it has examined.
const PASS_GROWTH: usize = 8;
/// Chunks that are read ahead at most.
const AHEAD_CHUNKS_MAX: usize = 64;
/// Chunks that are read ahead at least.
const AHEAD_CHUNKS_MIN: usize = 2;

/// The memory that a removal takes besides the element: its position, and its note in an undo record.
const REMOVAL_BYTES: usize = 64;
/// After so many chunks of one range, a survey checks whether the process has the memory for them.
const UNCHECKED_CHUNKS: usize = 1 << 10;

/// What a pass does with a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Verdict {
    Keep,
    Remove,
    /// The pass ends with it.
    Stop,
}

/// The cold values and chunks of one or more operations.
#[derive(Default)]
pub struct Survey {
    /// Those that they need. A blocking survey has read them instead.
    pub values: Vec<ColdValue>,
    /// The chunks that the next operations of a consumer will need.
    pub ahead: Vec<ColdValue>,
    /// Whether they may need further chunks.
    pub is_partial: bool,
    /// The memory that they take besides these values: for the chunks that passes load, and for a range that is too
    /// long to be listed.
    pub further_bytes: usize,
    /// The first value that a blocking survey could not read.
    pub unreadable: Option<ColdValue>,
    pub(in crate::store) streams: StreamSettings,
    /// Set in a blocking survey.
    pinned: Option<PinnedValues>,
    pass_chunks: usize,
}

impl Survey {
    /// A survey that reads no file. `streams` decides what approximate trimming examines.
    #[inline]
    pub fn new(streams: StreamSettings) -> Survey {
        Survey {
            streams,
            ..Survey::default()
        }
    }

    /// A survey that reads what is not cached, and so is never partial.
    pub fn blocking(streams: StreamSettings) -> Survey {
        Survey {
            pinned: Some(PinnedValues::default()),
            ..Survey::new(streams)
        }
    }

    /// The values that a blocking survey keeps in their caches.
    pub fn into_pinned(self) -> PinnedValues {
        self.pinned.unwrap_or_default()
    }

    /// Whether its operations need nothing that is cold.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty() && !self.is_partial
    }

    pub(super) fn need(&mut self, value: ColdValue) {
        match &mut self.pinned {
            Some(_) if self.unreadable.is_some() => {}
            Some(pinned) => self.unreadable = (!pinned.add_blocking(&value)).then_some(value),
            None if self.values.last().is_some_and(|it| it.is_same(&value)) => {}
            None => self.values.push(value),
        }
    }

    /// Adds the chunks with the records in this range. Returns their number.
    pub(in crate::store) fn read(&mut self, tree: &Tree, range: Range<usize>) -> usize {
        let mut count = 0;
        let bytes = (tree.cold().bytes as u128 * range.len() as u128 / tree.len() as u128) as usize;
        for chunk in tree.chunks_in(range) {
            if count == UNCHECKED_CHUNKS && !working::is_available(bytes) {
                self.further_bytes += bytes;
                break;
            }
            self.need(ColdValue::of_chunk(tree, chunk));
            count += 1;
        }
        count
    }

    /// As [`read`](Self::read), for a consumer that will continue after the range, or before it.
    pub(in crate::store) fn consume(
        &mut self,
        tree: &Tree,
        range: Range<usize>,
        is_reversed: bool,
    ) {
        let count = self.read(tree, range.clone());
        if count == 0 {
            return;
        }
        let rest = match is_reversed {
            true => 0..tree.span_at(range.start).positions.start,
            false => tree.span_at(range.end - 1).positions.end..tree.len(),
        };
        let next = tree.spans(rest, is_reversed).map_while(|it| it.chunk);
        let next = next.take(count.clamp(AHEAD_CHUNKS_MIN, AHEAD_CHUNKS_MAX));
        self.ahead
            .extend(next.map(|it| ColdValue::of_chunk(tree, it)));
    }

    /// Adds the chunk that is loaded if a removal ends before record number `index`, or begins with it.
    pub(in crate::store) fn cut(&mut self, tree: &Tree, index: usize, is_reversed: bool) {
        if index < tree.len() && tree.span_at(index).positions.start < index {
            self.consume(tree, index..index + 1, is_reversed);
        }
    }

    /// Adds a chunk, and returns its records if they are in memory.
    pub(in crate::store) fn look(&mut self, tree: &Tree, chunk: &Chunk) -> Option<Tree> {
        let value = ColdValue::of_chunk(tree, chunk);
        self.need(value.clone());
        let cached = value.records();
        self.is_partial |= cached.is_none();
        cached
    }

    /// As [`look`](Self::look), in a pass.
    fn look_in_pass(&mut self, tree: &Tree, chunk: &Chunk) -> Option<Tree> {
        self.pass_chunks += 1;
        if self.pass_chunks <= buggify::size(Size::Job, PASS_CHUNKS_MAX) {
            return self.look(tree, chunk);
        }
        // The chunk is not pinned for longer than this look.
        let Some(pinned) = self.pinned.as_mut().map(std::mem::take) else {
            self.is_partial = true;
            return None;
        };
        let value = self.look(tree, chunk);
        self.pinned = Some(pinned);
        value
    }

    /// Adds the chunks of a pass over all records in this range.
    pub(in crate::store) fn pass_over(&mut self, tree: &Tree, range: Range<usize>) {
        for chunk in tree.chunks_in(range.clone()) {
            if self.look_in_pass(tree, chunk).is_none() && self.has_ended_pass() {
                return;
            }
        }
        self.cut(tree, range.end, false);
    }

    fn has_ended_pass(&self) -> bool {
        self.unreadable.is_some() || self.pass_chunks > buggify::size(Size::Job, PASS_CHUNKS_MAX)
    }

    /// Adds the chunks of a pass over the records in this range, until `examine` stops it.
    pub(in crate::store) fn pass(
        &mut self,
        tree: &Tree,
        range: Range<usize>,
        is_reversed: bool,
        examine: &mut dyn FnMut(&[u8]) -> Verdict,
    ) {
        let mut spans = tree.spans(range.clone(), is_reversed);
        for Span { positions, chunk } in spans.by_ref() {
            let value = chunk.map(|it| self.look_in_pass(tree, it));
            let (items, own) = match &value {
                None => (tree, overlap(&range, &positions, 0)),
                Some(Some(it)) => (it, overlap(&range, &positions, positions.start)),
                Some(None) => break,
            };
            let mut removed = 0;
            let continues = Items::Tree(items).visit(own, is_reversed, |record| {
                let verdict = examine(record);
                removed += usize::from(verdict == Verdict::Remove);
                verdict != Verdict::Stop
            });
            if let Some(chunk) = chunk.filter(|it| (1..it.len).contains(&removed)) {
                self.further_bytes += 2 * chunk.bytes() + removed * REMOVAL_BYTES;
            }
            if !continues {
                return;
            }
        }
        // The pass has met a missing chunk, or its end.
        for chunk in spans
            .take(PASS_GROWTH * self.pass_chunks)
            .filter_map(|it| it.chunk)
        {
            if !self.has_ended_pass() {
                self.look_in_pass(tree, chunk);
            }
        }
    }
}
