//! Changes of single records. Each follows a [`Cursor`] to its leaf; only a new leaf needs a second descent.

use std::ops::Range;
use std::sync::Arc;

use super::{
    CHILDREN_MAX, Child, END_LEAF_BYTES, Node, Tree, are_cold, child_with, end_edit, first_bytes,
    is_one_leaf, note, noted,
};
use crate::pulse;
use crate::store::structures::cursor::{Cursor, LEVEL_BITS};
use crate::store::structures::leaf::Leaf;
use crate::store::structures::records::{self, LEAF_BYTES_MAX, Parts};

const LOADED: &str = "a chunk is loaded before it changes";

impl Tree {
    /// Inserts a record that will have this number.
    pub(in crate::store) fn insert(&mut self, index: usize, record: Parts<'_>) {
        if !(self.has_chunks() && self.insert_beside_chunk(index, record)) {
            self.put(&self.cursor(index..index), record);
        }
    }

    /// Replaces a record.
    pub(in crate::store) fn replace(&mut self, index: usize, record: Parts<'_>) {
        if self.has_chunks() {
            self.load(index, true);
        }
        self.put(&self.cursor(index..index + 1), record);
    }

    /// Replaces a record that a search has found, or inserts one where it has found none.
    #[inline]
    pub(in crate::store) fn put_at(&mut self, found: Result<Cursor, Cursor>, record: Parts<'_>) {
        match found {
            // It is the first one of the next leaf.
            Ok(at) if at.bytes().is_empty() => self.replace(at.index, record),
            Ok(at) => self.put(&at, record),
            Err(at) => self.put(
                &Cursor {
                    end: at.begin,
                    ..at
                },
                record,
            ),
        }
    }

    /// Removes a record that a search has found.
    pub(in crate::store) fn remove_at(&mut self, at: &Cursor) {
        let old = at.bytes();
        let affects_only_leaf = at.in_leaf > 0
            && (1..=LEAF_BYTES_MAX / 2).contains(&old.len())
            && at.leaf_bytes - old.len() > LEAF_BYTES_MAX / 4;
        let Some(root) = self.root.as_mut().filter(|_| affects_only_leaf) else {
            return self.remove(at.index..at.index + 1);
        };
        let (leaf, mut noted) = (root.descend(at, -1, None), noted(&mut self.edits));
        note(&mut noted, &leaf.bytes()[old.clone()]);
        end_edit(noted, [old.len(), at.index, 0]);
        self.bytes -= old.len();
        leaf.remove(at.in_leaf..at.in_leaf + 1, old);
    }

    /// The cursor of one record or none. A new record follows the one before it in the same leaf.
    fn cursor(&self, old: Range<usize>) -> Cursor {
        let Some(mut child) = self.root.as_ref() else {
            return Cursor::default();
        };
        let (mut before, mut path, mut shift) = (0, 0, 0);
        loop {
            match &*child.node {
                Node::Leaf(leaf) => {
                    let bytes = leaf.locate(old.start - before..old.end - before, child.len);
                    return Cursor::new(leaf.bytes(), old.start - before, bytes)
                        .below(path, before);
                }
                Node::Cold(_) => unreachable!("{LOADED}"),
                Node::Inner { children, .. } => {
                    let (at, begin) =
                        child_with(children, child.len, old.end.saturating_sub(1) - before);
                    (child, before) = (&children[at], before + begin);
                    (path, shift) = (path | (at as u64) << shift, shift + LEVEL_BITS);
                }
            }
        }
    }

    /// Writes a record in place of the bytes of a cursor.
    fn put(&mut self, at: &Cursor, record: Parts<'_>) {
        let (old, added) = (at.bytes(), records::len(record));
        pulse::tick_bytes(added);
        self.bytes = self.bytes + added - old.len();
        let root = self
            .root
            .get_or_insert_with(|| Child::new(Node::Leaf(Leaf::default())));
        let mut noted = noted(&mut self.edits);
        let may_split = !is_one_leaf(root.len + usize::from(old.is_empty()), self.bytes);
        let is_at_end = may_split && old.is_empty() && (at.index == 0 || at.index == root.len);
        // At the ends of the tree, a full leaf stays as it is: records that arrive in order fill the leaves, and in a
        // queue the next removal may take the new leaf away again.
        let right = if is_at_end && root.len > 0 && at.leaf_bytes + added > LEAF_BYTES_MAX {
            root.add_leaf(at.path, 1, &|full| full.begin_leaf(at.index == 0, record))
        } else {
            let first = (at.in_leaf == 0).then(|| first_of(record));
            let leaf = root.descend(at, old.is_empty().into(), first);
            // Most trees stay a single leaf, such as the hash of a job.
            if at.leaf_bytes + added - old.len() == self.bytes {
                leaf.reserve_tightly(self.bytes);
            }
            note(&mut noted, &leaf.bytes()[old.clone()]);
            match leaf.put(at.in_leaf, old.clone(), record) && may_split {
                true => root.add_leaf(at.path, 0, &Child::split_leaf),
                false => None,
            }
        };
        end_edit(noted, [old.len(), at.index, 1]);
        if let Some(right) = right {
            *root = Child::inner(vec![root.clone(), right]);
        }
    }
}

/// As [`first_bytes`], for a record in parts; 0 if it is shorter.
fn first_of(record: Parts<'_>) -> u64 {
    let joined = || {
        let mut bytes = record.iter().copied().flatten();
        (0..8).try_fold(0, |first, _| Some(first << 8 | u64::from(*bytes.next()?)))
    };
    record
        .first()
        .and_then(|it| first_bytes(it))
        .or_else(joined)
        .unwrap_or(0)
}

impl Child {
    /// Returns the leaf of a cursor for a change. Notes on its path the `growth` in records, and its new `first` bytes.
    #[inline]
    fn descend(&mut self, at: &Cursor, growth: isize, first: Option<u64>) -> &mut Leaf {
        let (mut child, mut path) = (self, at.path);
        loop {
            let len = child.len;
            child.len = len.wrapping_add_signed(growth);
            child.first = first.filter(|_| path == 0).unwrap_or(child.first);
            match Arc::make_mut(&mut child.node) {
                Node::Leaf(leaf) => {
                    assert_eq!(leaf.bytes().len(), at.leaf_bytes, "the cursor is valid");
                    leaf.spread_if_far(at.in_leaf, len);
                    return leaf;
                }
                Node::Cold(_) => unreachable!("{LOADED}"),
                Node::Inner { children, .. } => child = &mut children[path as usize % CHILDREN_MAX],
            }
            path >>= LEVEL_BITS;
        }
    }

    /// Adds the leaf that `make` returns to the right of the leaf on `path`, and `growth` records with it. Returns a
    /// new node to the right of this one, if there is one.
    fn add_leaf(
        &mut self,
        path: u64,
        growth: usize,
        make: &dyn Fn(&mut Child) -> Child,
    ) -> Option<Child> {
        if matches!(*self.node, Node::Leaf(_)) {
            return Some(make(self));
        }
        let Node::Inner { children, is_cold } = Arc::make_mut(&mut self.node) else {
            unreachable!("the node is an inner one");
        };
        let at = path as usize % CHILDREN_MAX;
        if let Some(right) = children[at].add_leaf(path >> LEVEL_BITS, growth, make) {
            children.insert(at + 1, right);
        }
        (self.len, self.first) = (self.len + growth, children[0].first);
        (children.len() > CHILDREN_MAX).then(|| {
            let right = Child::inner(children.split_off(children.len() / 2));
            children.shrink_to_fit();
            *is_cold = are_cold(children);
            self.len -= right.len;
            right
        })
    }

    /// A leaf with one record, which further ones will follow.
    pub(super) fn end_leaf(record: Parts<'_>) -> Child {
        let mut bytes = Vec::with_capacity(END_LEAF_BYTES.max(records::len(record)));
        records::push(&mut bytes, record);
        Child::with_len(Node::Leaf(Leaf::new(bytes)), 1)
    }

    /// Begins a leaf with a record, before or after this one. Keeps the left leaf, and returns the right leaf.
    fn begin_leaf(&mut self, is_before: bool, record: Parts<'_>) -> Child {
        let new = Child::end_leaf(record);
        match is_before {
            true => std::mem::replace(self, new),
            false => new,
        }
    }

    /// Returns the right half of this leaf.
    fn split_leaf(&mut self) -> Child {
        let Node::Leaf(leaf) = Arc::make_mut(&mut self.node) else {
            unreachable!("the node is a leaf");
        };
        let (right, len) = leaf.split(self.len);
        self.len -= len;
        Child::with_len(Node::Leaf(right), len)
    }
}
