//! The matches of a query in all parts, and the first ones in an order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::cell::{self, Cell};
use super::error::Result;
use super::limits::Allowance;
use super::loading::{Loader, Match};
use super::matching::{Hit, Matcher};
use super::options::Options;
use super::part::Part;
use super::query::Query;
use super::scoring::{Scorer, Statistics};

/// An order of matches. Ties are in the order of their keys, which only a descending field reverses.
pub(super) struct Order<'a> {
    pub(super) by: Loader<'a>,
    pub(super) is_descending: bool,
}

/// A match with its sort key.
pub(super) type Ranked<'v> = (Match<'v>, Option<Cell>);

/// The number of all matches, and the first ones.
pub(super) type Found<'v> = (usize, Vec<Ranked<'v>>);

impl<'a> Order<'a> {
    /// The best scores first, or else the least values.
    pub(super) fn of(by: Loader<'a>) -> Order<'a> {
        Order {
            is_descending: matches!(by, Loader::Score),
            by,
        }
    }

    fn reverses_ties(&self) -> bool {
        self.is_descending && !matches!(self.by, Loader::Score)
    }

    fn compare(&self, one: &Ranked<'_>, other: &Ranked<'_>) -> Ordering {
        let (first, second) = if self.reverses_ties() {
            (other, one)
        } else {
            (one, other)
        };
        cell::order(one.1.as_ref(), other.1.as_ref(), self.is_descending)
            .then_with(|| first.0.key().cmp(second.0.key()))
    }

    /// An integer with the same order as a number.
    #[inline]
    fn rank(&self, number: Option<f64>) -> u64 {
        number.map_or(u64::MAX, |number| {
            let bits = if number.is_nan() {
                f64::INFINITY.to_bits() + 1
            } else {
                (number + 0.0).to_bits()
            };
            let ascending = if bits >> 63 == 0 {
                bits | 1 << 63
            } else {
                !bits
            };
            if self.is_descending {
                !ascending
            } else {
                ascending
            }
        })
    }

    /// The first hits of a part by a numeric order. It compares no key, because hits are in the order of their keys.
    fn first(&self, part: &Part, hits: &[Hit], count: usize) -> Vec<Hit> {
        let (mut first, ties) = (
            BinaryHeap::new(),
            if self.reverses_ties() { usize::MAX } else { 0 },
        );
        for (at, &hit) in hits.iter().enumerate() {
            let entry = (self.rank(self.by.number(found(part, hit))), at ^ ties);
            if first.len() < count {
                first.push(entry);
            } else if first.peek().is_some_and(|it| entry < *it)
                && let Some(mut last) = first.peek_mut()
            {
                *last = entry;
            }
        }
        first.into_iter().map(|it| hits[it.1 ^ ties]).collect()
    }
}

#[inline]
fn found(part: &Part, Hit { doc, score, .. }: Hit) -> Match<'_> {
    Match {
        segment: &part.segment,
        doc,
        score,
    }
}

/// Keeps the first items in an order, and stays about twice as long as that.
pub(super) struct Selection<'s, T> {
    items: Vec<(T, usize)>,
    bytes: usize,
    count: usize,
    compare: &'s dyn Fn(&T, &T) -> Ordering,
}

impl<'s, T> Selection<'s, T> {
    pub(super) fn new(count: usize, compare: &'s dyn Fn(&T, &T) -> Ordering) -> Selection<'s, T> {
        Selection {
            items: Vec::new(),
            bytes: 0,
            count,
            compare,
        }
    }

    /// Adds an item that owns so many bytes. It follows the equal ones.
    pub(super) fn add(&mut self, bytes: usize, item: T, allowance: &Allowance<'_>) -> Result<()> {
        let bytes = bytes + 3 * size_of::<T>();
        self.items.push((item, bytes));
        self.bytes += bytes;
        if self.items.len() / 2 > self.count {
            self.cut();
        }
        allowance.check(self.bytes)
    }

    fn cut(&mut self) {
        self.items
            .sort_by(|one, other| (self.compare)(&one.0, &other.0));
        self.items.truncate(self.count);
        self.bytes = self.items.iter().map(|it| it.1).sum();
    }

    pub(super) fn finish(mut self, allowance: &Allowance<'_>) -> Result<Vec<T>> {
        self.cut();
        allowance.keep(self.bytes)?;
        Ok(self.items.into_iter().map(|it| it.0).collect())
    }
}

/// The documents that a request searches, and its limits.
#[derive(Clone, Copy)]
pub(super) struct Search<'v> {
    pub(super) parts: &'v [Part],
    pub(super) options: &'v Options<'v>,
    pub(super) allowance: &'v Allowance<'v>,
}

impl<'v> Search<'v> {
    /// The first `count` matches. Unless the caller `needs_scores`, they are arbitrary.
    pub(super) fn find(
        self,
        query: &Query,
        order: &Order<'_>,
        count: usize,
        needs_scores: bool,
    ) -> Result<Found<'v>> {
        let needs_scores = count > 0 && (needs_scores || matches!(order.by, Loader::Score));
        let Some((most, probe)) = &query.nearest else {
            return self.first(query, order, count, needs_scores);
        };
        let (_, mut all) = self.first(
            query,
            &Order::of(Loader::Distance(probe)),
            *most,
            needs_scores,
        )?;
        all.retain(|it| it.1.is_some());
        let total = all.len();
        // Equal scores keep the order of their distances.
        for (found, key) in &mut all {
            *key = order.by.load(*found)?;
            self.allowance.keep(key.as_ref().map_or(0, Cell::bytes))?;
        }
        all.sort_by(|one, other| {
            cell::order(one.1.as_ref(), other.1.as_ref(), order.is_descending)
        });
        all.truncate(count);
        Ok((total, all))
    }

    fn first(
        self,
        query: &Query,
        order: &Order<'_>,
        count: usize,
        needs_scores: bool,
    ) -> Result<Found<'v>> {
        let Search {
            parts,
            options:
                Options {
                    scoring,
                    definition,
                    ..
                },
            allowance,
        } = self;
        let statistics = needs_scores
            .then(|| Statistics::of(scoring.scorer, parts, &query.root, allowance))
            .transpose()?;
        let compare = |one: &Ranked<'v>, other: &Ranked<'v>| order.compare(one, other);
        let (mut selection, mut total, mut best) = (Selection::new(count, &compare), 0, 0f64);
        for part in parts {
            let mut hits =
                Matcher::new(part, statistics.as_ref().map(|it| (scoring, it)), allowance)
                    .run(&query.root)?;
            total += hits.len();
            for hit in hits.iter_mut().take_while(|_| needs_scores) {
                let measures = part.segment.measures[hit.doc as usize];
                hit.score = scoring.finish(hit.score, measures, || {
                    found(part, *hit).payload(definition)
                });
                best = if hit.score > best { hit.score } else { best };
            }
            if count == 0 || matches!(order.by, Loader::Key) {
                hits.truncate(count);
            } else if hits.len() > count && order.by.is_numeric() {
                hits = order.first(part, &hits, count);
            }
            for found in hits.into_iter().map(|it| found(part, it)) {
                let key = if matches!(order.by, Loader::Key) {
                    None
                } else {
                    order.by.load(found)?
                };
                selection.add(key.as_ref().map_or(0, Cell::bytes), (found, key), allowance)?;
            }
        }
        let mut all = selection.finish(allowance)?;
        if scoring.scorer == Scorer::Normalized && best > 0.0 {
            all.iter_mut().for_each(|it| it.0.score /= best);
        }
        Ok((total, all))
    }
}
