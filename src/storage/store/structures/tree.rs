//! A sequence of records of any length: the elements of a large collection.
//!
//! ```text
//! inner node: children, each with the number of its records and the first eight bytes of its first one
//! leaf: up to 2 KiB of records, or a single longer one; up to 16 KiB if the tree has only a few records
//! ```
//!
//! A B+ tree in which each child knows how many records it has, so that a position is found as fast as a sorted record
//! (order statistics; Knuth, The Art of Computer Programming, volume 3, 6.2.3). The order is up to the caller: a list
//! is in the order of its positions, everything else is sorted by the bytes of its records.
//!
//! Nodes are shared: a clone takes constant time, and the next change of either tree copies the nodes on its path only.
//! So a snapshot, COPY, or another thread can have all of a collection while it changes.
//!
//! In a list or a stream, [`chunks`] on disk may take the place of leaves.
//!
//! Invariants: no node is empty; a node that a removal has shrunk to a quarter is joined with a neighbour if they fill
//! half a node together.

use std::any::Any;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use prefetch_index::prefetch_index;

use super::cursor::{Cursor, LEVEL_BITS};
use super::leaf::Leaf;
use super::records::{self, LEAF_BYTES_MAX, Parts, Records};
use crate::command::op::Encoding;
use crate::disk::values::name::ValueId;
use crate::machine::account;
use crate::pulse;
use crate::store::cold::chunk::{CHUNK_MEMORY_BYTES, Chunk};
use crate::store::cold::retained::Retained;
use crate::store::cold::stub::ColdSize;

/// The work of reading a leaf, for [`pulse`].
const LEAF_UNITS: usize = 4;
/// Capacity of a new leaf at an end of the tree, where more records will follow.
const END_LEAF_BYTES: usize = LEAF_BYTES_MAX / 8;
/// See [`is_one_leaf`].
pub(super) const ONE_LEAF_RECORDS_MAX: usize = 8;
/// Each level takes 32 times as many splits as the one below, so no tree outgrows the ten levels of a cursor.
const CHILDREN_MAX: usize = 1 << LEVEL_BITS;
/// Bytes that each record takes besides its own, estimated: free capacity, and its share of the nodes.
const OVERHEAD_DIVISOR: usize = 6;

/// The bytes of the allocation of a node, with the two counters of its `Arc`.
const NODE_BYTES: usize = size_of::<(Node, [usize; 2])>();

/// Before more records are removed at once, the tree is cloned for an undo instead of their being copied.
const NOTED_RECORDS_MAX: usize = 256;
/// The same for more bytes of long records, if memory for their copies is lacking: a clone shares their leaves.
const NOTED_BYTES_MAX: usize = 1 << 20;
/// Capacity that the buffer of edits keeps, in bytes.
const NOTED_BYTES_KEPT: usize = 16 << 10;

/// Whether so many records with so many bytes stay in one leaf. For a hash with an embedding or a text, further nodes
/// would take 400 bytes.
pub(super) fn is_one_leaf(len: usize, bytes: usize) -> bool {
    len <= ONE_LEAF_RECORDS_MAX && bytes <= ONE_LEAF_RECORDS_MAX * LEAF_BYTES_MAX
}

/// A sequence of records in a B+ tree whose nodes are shared between clones.
#[derive(Default)]
pub(in crate::store) struct Tree {
    root: Option<Child>,
    bytes: usize,
    /// Where changes are noted, during an operation that may be undone.
    edits: Option<Box<Edits>>,
    /// Set while some records are on disk only.
    chunks: Option<Box<Chunks>>,
}

impl Clone for Tree {
    fn clone(&self) -> Tree {
        Tree {
            root: self.root.clone(),
            bytes: self.bytes,
            edits: None,
            chunks: self.chunks.clone(),
        }
    }
}

/// Reads the chunks of trees.
pub(in crate::store) trait ChunkSource: Any + Send + Sync {
    /// The records of a chunk of a collection with this encoding. Blocks on the disk unless they are cached.
    fn fetch(&self, chunk: &Chunk, encoding: Encoding, bypasses_cache: bool) -> Tree;

    /// A write has replaced a chunk by leaves.
    fn on_loaded(&self, chunk: &Chunk, is_for_write: bool);
}

/// What a tree with chunks has besides its nodes.
struct Chunks {
    source: Arc<dyn ChunkSource>,
    encoding: Encoding,
    size: ColdSize,
    /// Bytes of their records.
    bytes: usize,
    /// Whether the tree belongs to a pass over all keys, which displaces no cached values.
    bypasses_cache: bool,
    /// The chunks from which records are borrowed.
    retained: Retained<Tree>,
    /// The chunks that the present operation has read.
    read_ids: Mutex<Vec<ValueId>>,
}

/// What the changes of one operation have replaced in a tree.
#[derive(Default)]
pub(in crate::store) struct Edits {
    /// For each change: the removed records, then three numbers of eight bytes: their length in bytes, their position,
    /// and how many records took their place.
    bytes: Vec<u8>,
    /// The tree before the first removal of many records. Later changes are not noted.
    before: Option<Tree>,
}

impl Edits {
    pub(in crate::store) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.before.is_none()
    }

    #[inline]
    pub(in crate::store) fn clear(&mut self) {
        self.bytes.clear();
        if self.bytes.capacity() > NOTED_BYTES_KEPT || self.before.is_some() {
            *self = Edits::default();
        }
    }

    /// The argument of [`Tree::revert`], unless many records were removed.
    pub(in crate::store) fn patch(&self) -> Option<&[u8]> {
        self.before.is_none().then_some(&self.bytes)
    }

    /// The tree before the changes, given the tree after them.
    pub(in crate::store) fn tree_before(&self, after: &Tree) -> Tree {
        let mut tree = self.before.as_ref().unwrap_or(after).clone();
        tree.revert(&self.bytes);
        tree
    }
}

/// The buffer for removed records, if they are noted.
type Noted<'n> = Option<&'n mut Vec<u8>>;

fn noted(edits: &mut Option<Box<Edits>>) -> Noted<'_> {
    let edits = edits.as_deref_mut().filter(|edits| edits.before.is_none());
    edits.map(|edits| &mut edits.bytes)
}

fn note(noted: &mut Noted<'_>, records: &[u8]) {
    if let Some(bytes) = noted.as_mut().filter(|_| !records.is_empty()) {
        bytes.extend_from_slice(records);
    }
}

fn end_edit(noted: Noted<'_>, numbers: [usize; 3]) {
    if let Some(bytes) = noted {
        bytes.extend_from_slice(numbers.map(|it| (it as u64).to_le_bytes()).as_flattened());
    }
}

#[derive(Clone)]
struct Child {
    node: Arc<Node>,
    /// Number of records.
    len: usize,
    /// The first bytes of the first record, big-endian.
    first: u64,
}

#[derive(Clone)]
enum Node {
    Leaf(Leaf),
    Cold(Box<Chunk>),
    Inner {
        children: Vec<Child>,
        /// Lets the search for leaves skip it. It may be false although there is none below.
        is_cold: bool,
    },
}

/// The first eight bytes of a record, big-endian; `None` if it is shorter.
#[inline]
fn first_bytes(record: &[u8]) -> Option<u64> {
    let bytes = record.first_chunk();
    bytes.map(|bytes| u64::from_be_bytes(*bytes))
}

impl Tree {
    /// Number of records.
    pub(in crate::store) fn len(&self) -> usize {
        self.root.as_ref().map_or(0, |root| root.len)
    }

    /// Fetches the root into the cache.
    pub(in crate::store) fn prefetch_root(&self) {
        if let Some(root) = &self.root {
            prefetch_index(std::slice::from_ref(&*root.node), 0);
        }
    }

    /// Fetches the first and the last record into the cache, if the tree is a single leaf.
    pub(in crate::store) fn prefetch_ends(&self) {
        if let Some(Node::Leaf(leaf)) = self.root.as_ref().map(|root| &*root.node) {
            let bytes = leaf.bytes();
            prefetch_index(bytes, 0);
            prefetch_index(bytes, bytes.len() - 1);
        }
    }

    /// Bytes of all records.
    #[inline]
    pub(in crate::store) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of memory if no record is cold, estimated.
    pub(in crate::store) fn allocated(&self) -> usize {
        self.bytes + self.bytes / OVERHEAD_DIVISOR
    }

    /// The bytes of memory on this replica. Those of a single leaf are exact: a store may have millions of them.
    pub(in crate::store) fn memory_bytes(&self) -> usize {
        match self.root.as_ref().map(|root| &*root.node) {
            None => 0,
            Some(Node::Leaf(leaf)) => NODE_BYTES + leaf.capacity(),
            Some(_) => {
                let hot = self.hot_bytes();
                NODE_BYTES + hot + hot / OVERHEAD_DIVISOR + self.cold().chunks * CHUNK_MEMORY_BYTES
            }
        }
    }

    /// The records of one leaf from number `index` or an earlier one on, and the number of the first of them.
    pub(in crate::store) fn leaf(&self, index: usize) -> (usize, Records<'_>) {
        pulse::tick(LEAF_UNITS);
        let Some(mut child) = self.root.as_ref() else {
            return (0, Records(&[]));
        };
        let mut begin = 0;
        loop {
            match &*child.node {
                Node::Leaf(leaf) => {
                    let (first, records) = leaf.near(index - begin);
                    return (begin + first, records);
                }
                Node::Cold(chunk) => {
                    let (first, records) = self.retain(chunk).leaf(index - begin);
                    return (begin + first, records);
                }
                Node::Inner { children, .. } => {
                    let (at, before) = child_with(children, child.len, index - begin);
                    (child, begin) = (&children[at], begin + before);
                }
            }
        }
    }

    /// The first of the sorted records that is not `before` the goal. `first`: the first eight bytes of the goal, if
    /// they decide the order of records in which they differ. Of the first record of a chunk, only the id may be
    /// returned.
    pub(in crate::store) fn seek(
        &self,
        first: Option<u64>,
        before: &impl Fn(&[u8]) -> bool,
    ) -> (Cursor, Option<&[u8]>) {
        pulse::tick(1);
        let is_before = |child: &Child| match first {
            Some(first) if child.first != first => child.first < first,
            _ => before(child.first_record()),
        };
        let Some(mut child) = self.root.as_ref() else {
            return (Cursor::default(), None);
        };
        let (mut count, mut next, mut path, mut shift) = (0, None, 0, 0);
        loop {
            match &*child.node {
                Node::Leaf(leaf) => {
                    let (at, record) = leaf.seek(|record| match (first, first_bytes(record)) {
                        (Some(first), Some(own)) if own != first => own < first,
                        _ => before(record),
                    });
                    return (
                        at.below(path, count),
                        record.or_else(|| next.map(Child::first_record)),
                    );
                }
                Node::Cold(chunk) => {
                    let (at, record) = self.seek_in(chunk, before);
                    let record = record.or_else(|| next.map(Child::first_record));
                    return (Cursor::in_chunk(count + at), record);
                }
                Node::Inner { children, .. } => {
                    // Two children are shorter than a line of the cache.
                    (0..children.len().div_ceil(2)).for_each(|at| prefetch_index(children, 2 * at));
                    let at = children.partition_point(is_before).saturating_sub(1);
                    let len =
                        |children: &[Child]| children.iter().map(|child| child.len).sum::<usize>();
                    count += match at < children.len() / 2 {
                        true => len(&children[..at]),
                        false => child.len - len(&children[at..]),
                    };
                    (child, next) = (&children[at], children.get(at + 1).or(next));
                    (path, shift) = (path | (at as u64) << shift, shift + LEVEL_BITS);
                }
            }
        }
    }

    /// Notes all changes in `edits`, which is empty.
    pub(in crate::store) fn note_edits(&mut self, edits: Box<Edits>) {
        self.edits = Some(edits);
    }

    /// The changes since [`note_edits`](Self::note_edits).
    pub(in crate::store) fn take_edits(&mut self) -> Option<Box<Edits>> {
        self.edits.take()
    }

    /// Reverts the changes in a [patch](Edits::patch), the last one first.
    pub(in crate::store) fn revert(&mut self, mut patch: &[u8]) {
        while let Some((rest, numbers)) = patch.split_last_chunk::<24>() {
            let (numbers, _) = numbers.as_chunks();
            let [len, start, inserted] =
                [0, 1, 2].map(|at| u64::from_le_bytes(numbers[at]) as usize);
            let removed;
            (patch, removed) = rest.split_at(rest.len() - len);
            self.remove(start..start + inserted);
            for (index, record) in (start..).zip(Records(removed)) {
                self.insert(index, &[record]);
            }
        }
    }

    /// Whether other trees have the same root, so that dropping this one frees nothing.
    pub(in crate::store) fn is_shared(&self) -> bool {
        let is_shared = |root: &Child| Arc::strong_count(&root.node) > 1;
        self.root.as_ref().is_none_or(is_shared)
    }

    /// Whether one is a clone of the other, and neither has changed since.
    pub(in crate::store) fn is_same(&self, other: &Tree) -> bool {
        let root = |tree: &Tree| tree.root.as_ref().map(|it| Arc::as_ptr(&it.node));
        root(self) == root(other)
    }

    /// Removes records.
    pub(in crate::store) fn remove(&mut self, range: Range<usize>) {
        pulse::tick(1);
        if self.has_chunks() && !range.is_empty() {
            self.remove_chunks(&range);
        }
        let (len, bytes) = (self.len(), self.bytes);
        let is_much = |noted: &mut Vec<u8>| {
            let copied = || noted.len() + range.len() * (bytes / len);
            range.len() > NOTED_RECORDS_MAX
                || bytes > len * (LEAF_BYTES_MAX / 2)
                    && copied() > NOTED_BYTES_MAX
                    && !account::can_spare(4 * copied())
        };
        if noted(&mut self.edits).is_some_and(is_much) {
            self.keep_for_undo();
        }
        let (start, mut noted) = (range.start, noted(&mut self.edits));
        let Some(root) = self.root.as_mut().filter(|_| !range.is_empty()) else {
            return;
        };
        if range.len() == root.len {
            root.note(&mut noted);
            end_edit(noted, [self.bytes, start, 0]);
            (self.root, self.bytes) = (None, 0);
            return;
        }
        let removed = root.remove(range, &mut noted);
        end_edit(noted, [removed, start, 0]);
        self.bytes -= removed;
        root.skip_only_children();
    }

    /// Lets an undo return to a clone of the present tree. Later changes are not noted.
    fn keep_for_undo(&mut self) {
        let before = Some(self.clone());
        self.edits.get_or_insert_default().before = before;
    }
}

/// Builds a tree of records that arrive in their order, several times faster than insertions.
#[derive(Default)]
pub(in crate::store) struct TreeBuilder {
    leaves: Vec<Child>,
    /// The records of the next leaf.
    records: Vec<u8>,
    bytes: usize,
}

impl TreeBuilder {
    /// Appends a record.
    pub(in crate::store) fn push(&mut self, record: Parts<'_>) {
        let added = records::len(record);
        pulse::tick_bytes(added);
        if self.records.len() + added > LEAF_BYTES_MAX {
            self.end_leaf();
        }
        records::push(&mut self.records, record);
        self.bytes += added;
    }

    fn end_leaf(&mut self) {
        let bytes = match self.records.len() {
            0 => return,
            1..=LEAF_BYTES_MAX => self.records.clone(),
            _ => std::mem::take(&mut self.records),
        };
        self.leaves.push(Child::new(Node::Leaf(Leaf::new(bytes))));
        self.records.clear();
    }

    /// The tree with all records.
    pub(in crate::store) fn finish(mut self) -> Tree {
        self.end_leaf();
        let mut level = self.leaves;
        while level.len() > 1 {
            let parent = |children: &[Child]| Child::inner(children.to_vec());
            level = level.chunks(CHILDREN_MAX).map(parent).collect();
        }
        Tree {
            root: level.pop(),
            bytes: self.bytes,
            ..Tree::default()
        }
    }
}

/// The child that has record number `index` of `len`, or the last one, and the number of the records before it.
#[inline]
fn child_with(children: &[Child], len: usize, index: usize) -> (usize, usize) {
    if index < len / 2 {
        let (mut at, mut begin) = (0, 0);
        while index >= begin + children[at].len {
            begin += children[at].len;
            at += 1;
        }
        return (at, begin);
    }
    let (mut at, mut begin) = (children.len(), len);
    loop {
        at -= 1;
        begin -= children[at].len;
        if index >= begin {
            return (at, begin);
        }
    }
}

impl Child {
    fn new(mut node: Node) -> Child {
        let len = match &mut node {
            Node::Leaf(leaf) => {
                let len = records::count(leaf.bytes());
                leaf.spread(len);
                len
            }
            Node::Cold(chunk) => chunk.len,
            Node::Inner { children, .. } => children.iter().map(|child| child.len).sum(),
        };
        Child::with_len(node, len)
    }

    fn inner(children: Vec<Child>) -> Child {
        let is_cold = are_cold(&children);
        Child::new(Node::Inner { children, is_cold })
    }

    /// Becomes its first descendant that is not an only child.
    fn skip_only_children(&mut self) {
        while let Node::Inner { children, .. } = &*self.node
            && let [only] = &children[..]
        {
            *self = only.clone();
        }
    }

    fn with_len(node: Node, len: usize) -> Child {
        Child {
            first: node.first(),
            node: Arc::new(node),
            len,
        }
    }

    fn first_record(&self) -> &[u8] {
        match &*self.node {
            Node::Leaf(leaf) => Records(leaf.bytes()).next().unwrap_or_default(),
            Node::Cold(chunk) => &chunk.first,
            Node::Inner { children, .. } => children[0].first_record(),
        }
    }

    /// Removes records, but not all. Returns the number of their bytes.
    fn remove(&mut self, range: Range<usize>, noted: &mut Noted<'_>) -> usize {
        let (len, is_first) = (self.len, range.start == 0);
        self.len -= range.len();
        let node = Arc::make_mut(&mut self.node);
        let removed = match node {
            Node::Leaf(leaf) => {
                leaf.spread_if_far(range.start, len);
                let bytes = leaf.locate(range.clone(), len);
                note(noted, &leaf.bytes()[bytes.clone()]);
                leaf.remove(range, bytes.clone());
                bytes.len()
            }
            Node::Cold(_) => unreachable!("the chunks at the bounds of a removal are loaded"),
            Node::Inner { children, .. } => remove_from(children, len, range, noted),
        };
        if is_first {
            self.first = node.first();
        }
        removed
    }

    /// Notes all records as removed.
    fn note(&self, noted: &mut Noted<'_>) {
        match &*self.node {
            Node::Leaf(leaf) => note(noted, leaf.bytes()),
            Node::Inner { children, .. } if noted.is_some() => {
                children.iter().for_each(|child| child.note(noted));
            }
            Node::Cold(_) | Node::Inner { .. } => {
                assert!(noted.is_none(), "a chunk has no records to note");
            }
        }
    }

    /// Bytes of all records.
    fn bytes(&self) -> usize {
        match &*self.node {
            Node::Leaf(leaf) => leaf.bytes().len(),
            Node::Cold(chunk) => chunk.bytes(),
            Node::Inner { children, .. } => children.iter().map(Child::bytes).sum(),
        }
    }
}

/// Whether there is no leaf among or below these nodes.
fn are_cold(children: &[Child]) -> bool {
    let is_cold =
        |it: &Child| matches!(*it.node, Node::Cold(_) | Node::Inner { is_cold: true, .. });
    children.iter().all(is_cold)
}

impl Node {
    fn first(&self) -> u64 {
        match self {
            Node::Leaf(leaf) => {
                let first = Records(leaf.bytes()).next();
                first.and_then(first_bytes).unwrap_or(0)
            }
            Node::Cold(chunk) => first_bytes(&chunk.first).unwrap_or(0),
            Node::Inner { children, .. } => children[0].first,
        }
    }

    fn is_quarter(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.bytes().len() <= LEAF_BYTES_MAX / 4,
            Node::Cold(_) => false,
            Node::Inner { children, .. } => children.len() <= CHILDREN_MAX / 4,
        }
    }

    /// Whether two nodes together fill at most half of one.
    fn is_half_with(&self, other: &Node) -> bool {
        match (self, other) {
            (Node::Leaf(one), Node::Leaf(other)) => {
                one.bytes().len() + other.bytes().len() <= LEAF_BYTES_MAX / 2
            }
            (
                Node::Inner { children: one, .. },
                Node::Inner {
                    children: other, ..
                },
            ) => one.len() + other.len() <= CHILDREN_MAX / 2,
            _ => false,
        }
    }
}

/// Removes some of the `len` records below an inner node, but not all. Returns the number of their bytes.
fn remove_from(
    children: &mut Vec<Child>,
    len: usize,
    range: Range<usize>,
    noted: &mut Noted<'_>,
) -> usize {
    let (first, begin) = child_with(children, len, range.start);
    let (mut at, mut skipped, mut left, mut bytes) = (first, range.start - begin, range.len(), 0);
    while left > 0 {
        let child = &mut children[at];
        let count = left.min(child.len - skipped);
        if count == child.len {
            child.note(noted);
            bytes += child.bytes();
            children.remove(at);
        } else {
            bytes += child.remove(skipped..skipped + count, noted);
            at += 1;
        }
        (skipped, left) = (0, left - count);
    }
    // Reading the neighbours would miss the cache.
    if at > first && !children[first..at].iter().any(|it| it.node.is_quarter()) {
        return bytes;
    }
    for left in [first, first.saturating_sub(1)] {
        if let Some([one, other]) = children.get(left..left + 2)
            && one.node.is_half_with(&other.node)
        {
            let right = children.remove(left + 1);
            children[left].join(&right);
        }
    }
    bytes
}

impl Child {
    /// Appends the records of the next node.
    fn join(&mut self, right: &Child) {
        self.len += right.len;
        match (Arc::make_mut(&mut self.node), &*right.node) {
            (Node::Leaf(left), Node::Leaf(right)) => left.join(right, self.len),
            (
                Node::Inner { children, is_cold },
                Node::Inner {
                    children: right, ..
                },
            ) => {
                children.extend_from_slice(right);
                *is_cold = are_cold(children);
            }
            _ => unreachable!("neighbours have the same height"),
        }
    }
}

pub(in crate::store) mod chunks;
mod defragment;
pub(in crate::store) mod runs;
#[cfg(test)]
mod tests;
mod write;
