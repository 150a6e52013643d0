//! The cold parts of a tree: a [`Chunk`] takes the place of adjacent leaves.
//!
//! ```text
//!   leaves ── a spill ──▶ chunk ── a change between its first and its last record, or a second read ──▶ leaves
//!                           └─ a read: the tree retains its records
//! ```
//!
//! An insertion before or after a chunk begins a leaf, and the removal of all its records drops it: neither reads it.
//! So the undo of a change loads no chunk that was cold before the change.
//!
//! Invariants: chunks have the height of leaves; [`Chunks::size`] is the sum of all chunks; an inner node that
//! `is_cold` has no leaf below it.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{CHILDREN_MAX, Child, ChunkSource, Chunks, Node, Tree, child_with, end_edit, noted};
use crate::command::op::Encoding;
use crate::disk::values::name::ValueId;
use crate::store::cold::chunk::Chunk;
use crate::store::cold::retained::Retained;
use crate::store::cold::stub::ColdSize;
use crate::store::structures::cursor::Cursor;
use crate::store::structures::records::Parts;

impl Clone for Chunks {
    fn clone(&self) -> Chunks {
        Chunks {
            source: Arc::clone(&self.source),
            bypasses_cache: false,
            retained: Retained::default(),
            read_ids: Mutex::default(),
            ..*self
        }
    }
}

impl Chunks {
    fn read_ids(&self) -> MutexGuard<'_, Vec<ValueId>> {
        self.read_ids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fetch(&self, chunk: &Chunk) -> Tree {
        self.read_ids().push(chunk.stub.id);
        (self.source).fetch(chunk, self.encoding, self.bypasses_cache)
    }

    fn subtract(&mut self, chunk: &Chunk) {
        self.size.chunks -= 1;
        self.size.bytes -= chunk.stub.len;
        self.bytes -= chunk.bytes();
    }
}

/// The records of a leaf or a chunk.
pub(in crate::store) struct Span<'t> {
    /// The numbers of all its records.
    pub(in crate::store) positions: Range<usize>,
    /// `None` for a leaf.
    pub(in crate::store) chunk: Option<&'t Chunk>,
}

impl Tree {
    /// Whether some of its records are on disk only.
    #[inline]
    pub(in crate::store) fn has_chunks(&self) -> bool {
        self.chunks.is_some()
    }

    /// The number and the length of its chunks.
    #[inline]
    pub(in crate::store) fn cold(&self) -> ColdSize {
        self.chunks
            .as_ref()
            .map_or_else(ColdSize::default, |it| it.size)
    }

    /// Bytes of the records in its leaves.
    #[inline]
    pub(in crate::store) fn hot_bytes(&self) -> usize {
        self.bytes - self.chunks.as_ref().map_or(0, |it| it.bytes)
    }

    fn cold_part(&self) -> &Chunks {
        self.chunks.as_ref().expect("the tree has a chunk")
    }

    /// Lets it read chunks without their cache.
    pub(in crate::store) fn bypass_cache(&mut self) {
        self.chunks
            .iter_mut()
            .for_each(|it| it.bypasses_cache = true);
    }

    /// Frees the records of chunks that were borrowed.
    #[inline]
    pub(in crate::store) fn release(&mut self) {
        if let Some(chunks) = &mut self.chunks {
            chunks.retained.clear();
            chunks.read_ids = Mutex::default();
        }
    }

    /// The ids of the chunks that it has read since the last [`release`](Self::release).
    pub(in crate::store) fn read_ids(&self) -> Vec<ValueId> {
        self.chunks
            .as_ref()
            .map_or(Vec::new(), |it| it.read_ids().clone())
    }

    /// The source of its chunks, and the encoding of their values.
    pub(in crate::store) fn source(&self) -> (Arc<dyn ChunkSource>, Encoding) {
        let chunks = self.cold_part();
        (Arc::clone(&chunks.source), chunks.encoding)
    }

    /// The records of one of its chunks. Blocks on the disk unless they are cached.
    pub(in crate::store) fn fetch(&self, chunk: &Chunk) -> Tree {
        self.cold_part().fetch(chunk)
    }

    /// The records of one of its chunks, which stay in memory until [`release`](Self::release).
    #[cold]
    pub(super) fn retain(&self, chunk: &Chunk) -> &Tree {
        let chunks = self.cold_part();
        (chunks.retained).get(Some(chunk.stub.id), || chunks.fetch(chunk))
    }

    /// The end of [`seek`](Self::seek) in a chunk. The position counts from its start.
    #[cold]
    pub(super) fn seek_in<'t>(
        &'t self,
        chunk: &'t Chunk,
        before: &dyn Fn(&[u8]) -> bool,
    ) -> (usize, Option<&'t [u8]>) {
        if before(&chunk.last) {
            return (chunk.len, None);
        } else if !before(&chunk.first) {
            return (0, Some(&chunk.first));
        }
        let (at, record) = self.retain(chunk).seek(None, &before);
        (at.index, record)
    }

    /// The position of the first record that is not `before` the goal, or the chunk that a search for it has to read.
    pub(in crate::store) fn seek_hot(
        &self,
        before: &dyn Fn(&[u8]) -> bool,
    ) -> Result<usize, Span<'_>> {
        let (mut next, mut begin) = (self.root.as_ref(), 0);
        while let Some(child) = next {
            match &*child.node {
                Node::Leaf(leaf) => return Ok(begin + leaf.seek(before).0.index),
                Node::Cold(chunk) if before(&chunk.last) => return Ok(begin + chunk.len),
                Node::Cold(chunk) if !before(&chunk.first) => break,
                Node::Cold(_) => return Err(self.span_at(begin)),
                Node::Inner { children, .. } => {
                    let after = children.partition_point(|it| before(it.first_record()));
                    let at = after.saturating_sub(1);
                    begin += children[..at].iter().map(|it| it.len).sum::<usize>();
                    next = Some(&children[at]);
                }
            }
        }
        Ok(begin)
    }

    /// The leaf or the chunk with record number `index`, which must exist.
    pub(in crate::store) fn span_at(&self, index: usize) -> Span<'_> {
        let (mut child, mut begin) = (self.root.as_ref().expect("the record exists"), 0);
        let chunk = loop {
            match &*child.node {
                Node::Leaf(_) => break None,
                Node::Cold(chunk) => break Some(&**chunk),
                Node::Inner { children, .. } => {
                    let (at, before) = child_with(children, child.len, index - begin);
                    (child, begin) = (&children[at], begin + before);
                }
            }
        };
        let positions = begin..begin + child.len;
        Span { positions, chunk }
    }

    /// The leaves and chunks that have records of this range, from its start or from its end.
    pub(in crate::store) fn spans(
        &self,
        mut range: Range<usize>,
        is_reversed: bool,
    ) -> impl Iterator<Item = Span<'_>> {
        std::iter::from_fn(move || {
            let index = match is_reversed {
                true => range.next_back()?,
                false => range.next()?,
            };
            let span = self.span_at(index);
            match is_reversed {
                true => range.end = span.positions.start,
                false => range.start = span.positions.end,
            }
            Some(span)
        })
    }

    /// The chunks that have records of this range.
    pub(in crate::store) fn chunks_in(&self, range: Range<usize>) -> impl Iterator<Item = &Chunk> {
        let range = if self.has_chunks() { range } else { 0..0 };
        self.spans(range, false).filter_map(|it| it.chunk)
    }

    /// Replaces the records in this range, which are whole leaves and chunks or none, by a chunk of a collection with
    /// this encoding. Without any, the chunk has further records.
    pub(in crate::store) fn put_chunk(
        &mut self,
        range: Range<usize>,
        chunk: Chunk,
        source: &Arc<dyn ChunkSource>,
        encoding: Encoding,
    ) {
        assert!(range.is_empty() || range.len() == chunk.len);
        let replaced = Vec::from_iter(self.chunks_in(range.clone()).cloned());
        let chunks = self.chunks.get_or_insert_with(|| {
            Box::new(Chunks {
                source: Arc::clone(source),
                encoding,
                size: ColdSize::default(),
                bytes: 0,
                bypasses_cache: false,
                retained: Retained::default(),
                read_ids: Mutex::default(),
            })
        });
        replaced.iter().for_each(|it| chunks.subtract(it));
        chunks.size.chunks += 1;
        chunks.size.bytes += chunk.stub.len;
        chunks.bytes += chunk.bytes();
        if range.is_empty() {
            self.bytes += chunk.bytes();
        }
        self.splice(range, vec![Child::new(Node::Cold(Box::new(chunk)))]);
    }

    /// Loads the chunk that has both the record with this number and the one before it, if there is one.
    fn load_around(&mut self, index: usize) {
        if index < self.len() && self.span_at(index).positions.start < index {
            self.load(index, true);
        }
    }

    /// Replaces the chunk with record number `index` by leaves, if that is cold.
    #[cold]
    pub(in crate::store) fn load(&mut self, index: usize, is_for_write: bool) {
        let span = self.span_at(index);
        let (positions, Some(chunk)) = (span.positions, span.chunk.cloned()) else {
            return;
        };
        let records = self.fetch(&chunk);
        assert_eq!((records.len(), records.bytes), (chunk.len, chunk.bytes()));
        self.cold_part().source.on_loaded(&chunk, is_for_write);
        let mut leaves = Vec::new();
        records
            .root
            .iter()
            .for_each(|it| it.add_leaves(&mut leaves));
        self.splice(positions, leaves);
        self.chunks.iter_mut().for_each(|it| it.subtract(&chunk));
        self.chunks.take_if(|it| it.size.chunks == 0);
    }

    /// Precedes an insertion into a tree with chunks. Returns true if it has inserted the record itself, beside one.
    #[cold]
    pub(super) fn insert_beside_chunk(&mut self, index: usize, record: Parts<'_>) -> bool {
        self.load_around(index);
        // A new record follows the one before it in the same leaf.
        if self.span_at(index.saturating_sub(1)).chunk.is_none() {
            return false;
        }
        let leaf = Child::end_leaf(record);
        self.bytes += leaf.bytes();
        self.splice(index..index, vec![leaf]);
        end_edit(noted(&mut self.edits), [0, index, 1]);
        true
    }

    /// Precedes a removal from a tree with chunks: loads those at its bounds, and counts the others as removed.
    #[cold]
    pub(super) fn remove_chunks(&mut self, range: &Range<usize>) {
        self.load_around(range.start);
        self.load_around(range.end);
        let mut left = self.chunks.clone();
        for chunk in self.chunks_in(range.clone()) {
            left.iter_mut().for_each(|it| it.subtract(chunk));
        }
        let Some(left) = left.filter(|it| it.size != self.cold()) else {
            return;
        };
        // An undo record cannot have their records.
        if noted(&mut self.edits).is_some() {
            self.keep_for_undo();
        }
        self.chunks = Some(left).filter(|it| it.size.chunks > 0);
    }

    /// Puts leaves or chunks in place of those that have exactly the records in this range.
    fn splice(&mut self, range: Range<usize>, mut new: Vec<Child>) {
        let mut level = match self.root.take() {
            Some(root) => root.splice(range, &mut new),
            None => new,
        };
        while level.len() > 1 {
            level = parents_of(&level);
        }
        self.root = level.pop();
        self.root.iter_mut().for_each(Child::skip_only_children);
    }
}

impl Cursor {
    /// The result of a search that has ended in a chunk. It has only a position, and serves no write.
    pub(super) fn in_chunk(index: usize) -> Cursor {
        Cursor {
            index,
            leaf_bytes: usize::MAX,
            ..Cursor::default()
        }
    }
}

/// As few inner nodes as hold these children, equally full.
fn parents_of(children: &[Child]) -> Vec<Child> {
    let parents = children.len().div_ceil(CHILDREN_MAX).max(1);
    let groups = children.chunks(children.len().div_ceil(parents).max(1));
    groups.map(|it| Child::inner(it.to_vec())).collect()
}

impl Child {
    /// See [`Tree::splice`]. Returns the nodes that take the place of this one; the first one to ask gets `new`.
    fn splice(self, range: Range<usize>, new: &mut Vec<Child>) -> Vec<Child> {
        let Node::Inner { children, .. } = &*self.node else {
            let mut nodes = std::mem::take(new);
            match (range.start, range.end) {
                (0, 0) => nodes.push(self),
                (0, end) if end == self.len => {}
                (start, _) if start == self.len => nodes.insert(0, self),
                _ => unreachable!("the range consists of whole nodes"),
            }
            return nodes;
        };
        let (mut at, mut begin) = child_with(children, self.len, range.start);
        let mut spliced = children[..at].to_vec();
        loop {
            let child = children[at].clone();
            let end = begin + child.len;
            let own = range.start.max(begin) - begin..range.end.min(end) - begin;
            spliced.extend(child.splice(own, new));
            (at, begin) = (at + 1, end);
            if begin >= range.end {
                break;
            }
        }
        spliced.extend_from_slice(&children[at..]);
        parents_of(&spliced)
    }

    fn add_leaves(&self, leaves: &mut Vec<Child>) {
        match &*self.node {
            Node::Inner { children, .. } => children.iter().for_each(|it| it.add_leaves(leaves)),
            _ => leaves.push(self.clone()),
        }
    }
}
