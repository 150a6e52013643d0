//! The elements of a collection as records: flat while there are few, a [`Tree`] otherwise.

use std::ops::Range;

use super::cursor::Cursor;
use super::records::{self, Parts, Records};
use super::tree::Tree;

/// The records of a collection in the store.
#[derive(Clone, Copy)]
pub(in crate::store) enum Items<'a> {
    Flat(&'a [u8]),
    Tree(&'a Tree),
}

impl<'a> Items<'a> {
    pub(in crate::store) fn len(self) -> usize {
        match self {
            Items::Flat(bytes) => records::count(bytes),
            Items::Tree(tree) => tree.len(),
        }
    }

    pub(in crate::store) fn get(self, index: usize) -> Option<&'a [u8]> {
        match self {
            Items::Flat(bytes) => Records(bytes).nth(index),
            Items::Tree(tree) if index < tree.len() => {
                let (begin, mut leaf) = tree.leaf(index);
                leaf.nth(index - begin)
            }
            Items::Tree(_) => None,
        }
    }

    /// The records in this range, which must exist.
    pub(in crate::store) fn iter(self, range: Range<usize>) -> Iter<'a> {
        let mut leaf = Records(&[]);
        if let Items::Flat(bytes) = self {
            leaf = Records(&bytes[records::offset(bytes, range.start)..]);
        }
        Iter {
            items: self,
            range,
            leaf,
        }
    }

    /// All records.
    pub(in crate::store) fn all(self) -> Iter<'a> {
        self.iter(0..self.len())
    }

    /// The records in this range, which must exist, from the last to the first.
    pub(in crate::store) fn iter_back(self, range: Range<usize>) -> IterBack<'a> {
        IterBack {
            items: self,
            range,
            leaf: Vec::new(),
        }
    }

    /// Passes the records in this range to `visit`, from its start or from its end, until that returns false. Returns
    /// whether it never did. Unlike an iterator, it keeps only one chunk in memory.
    #[inline]
    pub(in crate::store) fn visit(
        self,
        range: Range<usize>,
        is_reversed: bool,
        mut visit: impl FnMut(&[u8]) -> bool,
    ) -> bool {
        match self {
            Items::Tree(tree) if tree.has_chunks() => {
                visit_chunks(tree, range, is_reversed, &mut visit)
            }
            _ if is_reversed => self.iter_back(range).all(visit),
            _ => self.iter(range).all(visit),
        }
    }

    /// As [`visit`](Self::visit), for all records of the range.
    #[inline]
    pub(in crate::store) fn for_each(
        self,
        range: Range<usize>,
        is_reversed: bool,
        mut visit: impl FnMut(&[u8]),
    ) {
        self.visit(range, is_reversed, |record| {
            visit(record);
            true
        });
    }

    /// See [`Tree::seek`].
    pub(in crate::store) fn seek(
        self,
        first: Option<u64>,
        before: &impl Fn(&[u8]) -> bool,
    ) -> (Cursor, Option<&'a [u8]>) {
        match self {
            Items::Tree(tree) => tree.seek(first, before),
            Items::Flat(bytes) => records::find(bytes, (0, 0), |record| !before(record)),
        }
    }
}

/// The numbers that two ranges have in common, counted from `origin`.
pub(in crate::store) fn overlap(
    one: &Range<usize>,
    other: &Range<usize>,
    origin: usize,
) -> Range<usize> {
    one.start.max(other.start) - origin..one.end.min(other.end) - origin
}

/// [`Items::visit`] for a tree with chunks.
fn visit_chunks(
    tree: &Tree,
    range: Range<usize>,
    is_reversed: bool,
    visit: &mut dyn FnMut(&[u8]) -> bool,
) -> bool {
    tree.spans(range.clone(), is_reversed).all(|span| {
        let value = span.chunk.map(|it| tree.fetch(it));
        let (items, own) = match &value {
            Some(value) => (
                value,
                overlap(&range, &span.positions, span.positions.start),
            ),
            None => (tree, overlap(&range, &span.positions, 0)),
        };
        match is_reversed {
            true => Items::Tree(items).iter_back(own).all(&mut *visit),
            false => Items::Tree(items).iter(own).all(&mut *visit),
        }
    })
}

/// See [`Items::iter`].
pub(in crate::store) struct Iter<'a> {
    items: Items<'a>,
    range: Range<usize>,
    leaf: Records<'a>,
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let index = self.range.next()?;
        if let Items::Tree(tree) = self.items
            && self.leaf.0.is_empty()
        {
            let (begin, mut leaf) = tree.leaf(index);
            for _ in begin..index {
                leaf.next();
            }
            self.leaf = leaf;
        }
        self.leaf.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.range.size_hint()
    }
}

impl ExactSizeIterator for Iter<'_> {}

/// See [`Items::iter_back`].
pub(in crate::store) struct IterBack<'a> {
    items: Items<'a>,
    range: Range<usize>,
    leaf: Vec<&'a [u8]>,
}

impl<'a> Iterator for IterBack<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let index = self.range.next_back()?;
        if self.range.is_empty() && self.leaf.is_empty() {
            return self.items.get(index);
        }
        if self.leaf.is_empty() {
            let (begin, leaf) = match self.items {
                Items::Flat(bytes) => (0, Records(bytes)),
                Items::Tree(tree) => tree.leaf(index),
            };
            let wanted = leaf.take(index + 1 - begin);
            self.leaf
                .extend(wanted.skip(self.range.start.saturating_sub(begin)));
        }
        self.leaf.pop()
    }
}

/// The records of a collection that is changed.
pub(in crate::store) enum Sequence {
    Flat(Vec<u8>),
    Tree(Tree),
}

impl Sequence {
    pub(in crate::store) fn items(&self) -> Items<'_> {
        match self {
            Sequence::Flat(bytes) => Items::Flat(bytes),
            Sequence::Tree(tree) => Items::Tree(tree),
        }
    }

    pub(in crate::store) fn is_empty(&self) -> bool {
        match self {
            Sequence::Flat(bytes) => bytes.is_empty(),
            Sequence::Tree(tree) => tree.len() == 0,
        }
    }

    /// Inserts a record that will have this number, or at the end if there are fewer.
    pub(in crate::store) fn insert(&mut self, index: usize, record: Parts<'_>) {
        match self {
            Sequence::Flat(bytes) => {
                let at = match index {
                    usize::MAX => bytes.len(),
                    index => records::offset(bytes, index),
                };
                records::replace(bytes, at, 0, record);
            }
            Sequence::Tree(tree) => tree.insert(index.min(tree.len()), record),
        }
    }

    pub(in crate::store) fn remove(&mut self, range: Range<usize>) {
        match self {
            Sequence::Tree(tree) => tree.remove(range),
            Sequence::Flat(bytes) => {
                let begin = records::offset(bytes, range.start);
                let len = records::offset(&bytes[begin..], range.len());
                bytes.drain(begin..begin + len);
            }
        }
    }

    /// See [`Tree::put_at`].
    #[inline]
    pub(in crate::store) fn put_at(&mut self, found: Result<Cursor, Cursor>, record: Parts<'_>) {
        match (self, found) {
            (Sequence::Tree(tree), _) => tree.put_at(found, record),
            (Sequence::Flat(bytes), Ok(at)) => {
                _ = records::replace(bytes, at.begin, at.bytes().len(), record);
            }
            (Sequence::Flat(bytes), Err(at)) => _ = records::replace(bytes, at.begin, 0, record),
        }
    }

    /// Removes a record that a search has found.
    pub(in crate::store) fn remove_at(&mut self, at: &Cursor) {
        match self {
            Sequence::Tree(tree) => tree.remove_at(at),
            Sequence::Flat(bytes) => drop(bytes.drain(at.bytes())),
        }
    }

    /// Replaces a record.
    pub(in crate::store) fn replace(&mut self, index: usize, record: Parts<'_>) {
        match self {
            Sequence::Tree(tree) => tree.replace(index, record),
            Sequence::Flat(bytes) => {
                let at = records::offset(bytes, index);
                let old = records::offset(&bytes[at..], 1);
                records::replace(bytes, at, old, record);
            }
        }
    }
}
