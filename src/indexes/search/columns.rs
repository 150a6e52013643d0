//! The containers of a segment. A document is known by its number in that segment.

use std::ops::{Bound, Range, RangeBounds};

/// Lists in one allocation, by their positions.
#[derive(Default)]
#[cfg_attr(test, derive(PartialEq))]
pub(super) struct Lists<T> {
    items: Vec<T>,
    count: usize,
    /// The length of each list, as long as all have the same one.
    width: usize,
    /// Otherwise where each begins, and where the last one ends.
    starts: Vec<usize>,
}

impl<T: Copy> Lists<T> {
    pub(super) fn push(&mut self, list: &[T]) {
        self.extend(list.iter().copied());
    }

    /// Adds one list with these items.
    pub(super) fn extend(&mut self, list: impl ExactSizeIterator<Item = T>) {
        if self.count == 0 {
            self.width = list.len();
        } else if self.starts.is_empty() && list.len() != self.width {
            let width = self.width;
            self.starts.extend((0..=self.count).map(|at| at * width));
        }
        self.items.extend(list);
        self.count += 1;
        if !self.starts.is_empty() {
            self.starts.push(self.items.len());
        }
    }

    /// Makes room in empty lists for so many, with so many items together.
    pub(super) fn reserve(&mut self, count: usize, items: usize) {
        self.starts.reserve_exact(count + 1);
        self.items.reserve_exact(items);
    }

    /// The number of the items of all lists.
    pub(super) fn items(&self) -> usize {
        self.items.len()
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> &[T] {
        &self.items[self.range(at)]
    }

    /// The place of a list among the items of all.
    #[inline]
    pub(super) fn range(&self, at: usize) -> Range<usize> {
        match self.starts.is_empty() {
            true => at * self.width..(at + 1) * self.width,
            false => self.starts[at]..self.starts[at + 1],
        }
    }

    /// In sorted lists: the position of the first one for which `is_before` is false.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[T]) -> bool) -> usize {
        self.partition_point_in(0..self.count, is_before)
    }

    /// As [`partition_point`](Self::partition_point), within a range of positions.
    pub(super) fn partition_point_in(
        &self,
        mut rest: Range<usize>,
        is_before: impl Fn(&[T]) -> bool,
    ) -> usize {
        while !rest.is_empty() {
            let middle = rest.start.midpoint(rest.end);
            rest = if is_before(self.get(middle)) {
                middle + 1..rest.end
            } else {
                rest.start..middle
            };
        }
        rest.start
    }

    /// Frees the unused memory, and returns the bytes of the rest.
    pub(super) fn seal(&mut self) -> usize {
        self.items.shrink_to_fit();
        self.starts.shrink_to_fit();
        self.bytes()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.items[..]) + size_of_val(&self.starts[..])
    }
}

impl Lists<u8> {
    /// In sorted texts: the position of one.
    pub(super) fn find(&self, text: &[u8]) -> Option<usize> {
        Some(self.partition_point(|it| it < text))
            .filter(|&at| at < self.count && self.get(at) == text)
    }

    /// In sorted texts: the positions of those with a prefix.
    pub(super) fn with_prefix(&self, prefix: &[u8]) -> Range<usize> {
        self.partition_point(|it| it < prefix)
            ..self.partition_point(|it| it < prefix || it.starts_with(prefix))
    }
}

/// A set of documents.
#[derive(Clone, Default)]
pub(super) struct Bits(Vec<u64>);

impl Bits {
    #[inline]
    pub(super) fn contains(&self, doc: u32) -> bool {
        self.0
            .get(doc as usize / 64)
            .is_some_and(|word| word >> (doc % 64) & 1 == 1)
    }

    #[inline]
    pub(super) fn insert(&mut self, doc: u32) {
        let at = doc as usize / 64;
        if at >= self.0.len() {
            self.0.resize(at + 1, 0);
        }
        self.0[at] |= 1 << (doc % 64);
    }

    /// Its documents in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = u32> {
        (0u32..).zip(&self.0).flat_map(|(at, &word)| {
            let rests = std::iter::successors(Some(word), |rest| Some(rest & rest.wrapping_sub(1)));
            rests
                .take_while(|&it| it != 0)
                .map(move |rest| 64 * at + rest.trailing_zeros())
        })
    }
}

/// The least and the greatest of some numbers.
pub(super) type Bounds = (Bound<f64>, Bound<f64>);

/// As [`RangeBounds::contains`], without a branch that depends on the number.
pub(super) fn within((low, high): Bounds) -> impl Fn(f64) -> bool {
    let least = |bound| match bound {
        Bound::Included(it) => it,
        Bound::Excluded(f64::INFINITY) => f64::NAN,
        Bound::Excluded(it) => it.next_up(),
        Bound::Unbounded => f64::NEG_INFINITY,
    };
    let (low, high) = (least(low), -least(high.map(|it| -it)));
    move |it| (low <= it) & (it <= high)
}

/// Those of some sorted numbers, each with its document, that are within bounds.
pub(super) fn between(sorted: &[(f64, u32)], (low, high): Bounds) -> &[(f64, u32)] {
    let rest = &sorted[sorted.partition_point(|it| !(low, Bound::Unbounded).contains(&it.0))..];
    &rest[..rest.partition_point(|it| (Bound::Unbounded, high).contains(&it.0))]
}
