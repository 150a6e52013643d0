//! The matches of a query in all parts, and the first ones in an order.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::cell::{self, Cell};
use super::cold::LastRead;
use super::error::{MALFORMED, Result};
use super::exchange::Exchange;
use super::limits::Allowance;
use super::loading::{Loader, Match};
use super::matching::{Hit, Matcher};
use super::nearest;
use super::options::Options;
use super::origin::{Origin, Projection};
use super::part::Part;
use super::query::{Node, Probe};
use super::scoring::{Counts, Scorer, Statistics};
use super::sort_ranks;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, encoded};

/// An order of matches. Ties are in the order of their keys, which only a descending field reverses.
pub(super) struct Order<'a> {
    pub(super) by: Loader<'a>,
    pub(super) is_descending: bool,
}

/// A match with its sort key.
pub(super) type Ranked<'v> = (Origin<'v>, Option<Cell>);

/// The first matches of a query.
#[derive(Default)]
pub(super) struct Ranking<'v> {
    /// The number of all matches.
    pub(super) total: usize,
    /// Their greatest score, if scores are normalized.
    pub(super) best: f64,
    pub(super) first: Vec<Ranked<'v>>,
}
encoded!(struct Ranking<'_> { total, best, first });

impl Ranking<'_> {
    fn normalize(&mut self) {
        for (origin, _) in self.first.iter_mut().take_while(|_| self.best > 0.0) {
            origin.set_score(origin.score() / self.best);
        }
    }
}

/// The matches that a [`Ranking`] is to have.
pub(super) struct Demand<'q> {
    root: &'q Node,
    pub(super) order: Order<'q>,
    pub(super) count: usize,
    /// If not, the scores are arbitrary.
    needs_scores: bool,
    is_nearest: bool,
}

impl<'q> Demand<'q> {
    pub(super) fn first(
        root: &'q Node,
        order: Order<'q>,
        count: usize,
        needs_scores: bool,
    ) -> Demand<'q> {
        Demand {
            root,
            order,
            count,
            needs_scores,
            is_nearest: false,
        }
    }

    /// `KNN`: the total includes no other matches.
    pub(super) fn nearest(
        root: &'q Node,
        (count, probe): &'q (usize, Probe),
        needs_scores: bool,
    ) -> Demand<'q> {
        Demand {
            is_nearest: true,
            ..Demand::first(
                root,
                Order::of(Loader::Distance(probe)),
                *count,
                needs_scores,
            )
        }
    }
}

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

    pub(super) fn compare(&self, one: &Ranked<'_>, other: &Ranked<'_>) -> Ordering {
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
    /// `bound` is the last number that can still be among the first ones of all parts, or NaN.
    fn first(
        &self,
        hits: &[Hit],
        count: usize,
        bound: &mut f64,
        number: impl Fn(Hit) -> Option<f64>,
    ) -> Vec<Hit> {
        let ties = if self.reverses_ties() { usize::MAX } else { 0 };
        let (mut first, sign) = (
            BinaryHeap::with_capacity(count),
            if self.is_descending { -1.0 } else { 1.0 },
        );
        for (at, &hit) in hits.iter().enumerate() {
            let value = number(hit);
            if value.is_some_and(|it| sign * it > sign * *bound) {
                continue;
            }
            let entry = (
                self.rank(value),
                at ^ ties,
                value.unwrap_or(f64::NAN).to_bits(),
            );
            if first.len() < count {
                first.push(entry);
            } else if let Some(mut last) = first.peek_mut() {
                *bound = f64::from_bits(last.2);
                if entry < *last {
                    *last = entry;
                }
            }
        }
        first.into_iter().map(|it| hits[it.1 ^ ties]).collect()
    }

    /// The same for an order of texts, or all hits if the part has no [ranks](sort_ranks) for it.
    fn first_by_ranks(
        &self,
        part: &Part,
        hits: Vec<Hit>,
        count: usize,
        allowance: &Allowance<'_>,
    ) -> Result<Vec<Hit>> {
        let Some(ranks) = sort_ranks::of(part, &self.by, &hits, allowance)? else {
            return Ok(hits);
        };
        // The ranks of other parts are not comparable.
        let mut bound = f64::NAN;
        Ok(self.first(&hits, count, &mut bound, |hit| {
            let rank = ranks[hit.doc as usize];
            (rank != sort_ranks::MISSING).then_some(rank.into())
        }))
    }
}

#[inline]
fn found(part: &Part, Hit { doc, score, .. }: Hit) -> Match<'_> {
    Match { part, doc, score }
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
    pub(super) exchange: &'v Exchange<'v>,
}

impl<'v> Search<'v> {
    /// The first matches in all parties, for each demand. Only the coordinator continues.
    pub(super) fn find<const N: usize>(
        self,
        demands: &[Demand<'_>; N],
        projection: &Projection<'_>,
    ) -> Result<[Ranking<'v>; N]> {
        let mut own = Vec::new();
        for demand in demands {
            own.push(self.rank(demand, self.statistics(demand)?.as_ref())?);
        }
        if self.exchange.is_party() {
            for (origin, _) in own.iter_mut().flat_map(|it| &mut it.first) {
                projection.pack(origin, 0, self.allowance)?;
            }
        }
        let mut all = self.exchange.collect(own, |all, other| {
            let other = <[_; N]>::try_from(other).or(Err(MALFORMED))?;
            for ((all, other), demand) in all.iter_mut().zip(other).zip(demands) {
                all.total = all.total.saturating_add(other.total);
                all.best = all.best.max(other.best);
                all.first.extend(other.first);
                all.first
                    .sort_by(|one, other| demand.order.compare(one, other));
                all.first.truncate(demand.count);
            }
            Ok(())
        })?;
        Ok(std::array::from_fn(|at| {
            let mut ranking = std::mem::take(&mut all[at]);
            if demands[at].is_nearest {
                ranking.first.retain(|it| it.1.is_some());
                ranking.total = ranking.first.len();
            }
            self.finish_scores(&mut ranking);
            ranking
        }))
    }

    /// Gives the matches of all parties their final scores.
    pub(super) fn finish_scores(self, ranking: &mut Ranking<'_>) {
        if self.options.scoring.scorer == Scorer::Normalized {
            ranking.normalize();
        }
    }

    /// All matches of this party, in the order of their keys.
    pub(super) fn own(self, root: &Node, needs_scores: bool) -> Result<Ranking<'v>> {
        let demand = |count| Demand::first(root, Order::of(Loader::Key), count, needs_scores);
        let statistics = self.statistics(&demand(0))?;
        let rank = |count| self.rank(&demand(count), statistics.as_ref());
        if !needs_scores || self.options.scoring.scorer != Scorer::Normalized {
            return rank(usize::MAX);
        }
        let best = self.exchange.agree(
            || Ok(rank(0)?.best),
            |best, other| {
                *best = best.max(other);
                Ok(())
            },
        )?;
        let mut ranking = Ranking {
            best,
            ..rank(usize::MAX)?
        };
        ranking.normalize();
        Ok(ranking)
    }

    /// The statistics of all parties, if the demand needs scores.
    pub(super) fn statistics(self, demand: &Demand<'_>) -> Result<Option<Statistics>> {
        let own = || Counts::of(self.parts, demand.root, self.allowance);
        let counts = demand
            .needs_scores
            .then(|| self.exchange.agree(own, Counts::merge));
        Ok(counts
            .transpose()?
            .map(|it| Statistics::new(self.options.scoring.scorer, it)))
    }

    /// For `KNN`: the documents of each part that can be among the first ones.
    fn shortlists(self, demand: &Demand<'_>) -> Result<Vec<Option<Vec<Hit>>>> {
        // A normalized score depends on all matches.
        let needs_all = demand.needs_scores
            && self.options.scoring.scorer == Scorer::Normalized
            && demand.root.weight != 0.0;
        match demand.order.by {
            Loader::Distance(probe) if demand.is_nearest && !needs_all => nearest::shortlists(
                self.parts,
                demand.root,
                (demand.count, probe),
                self.allowance,
            ),
            _ => Ok(Vec::new()),
        }
    }

    /// Turns the sums of some hits into their scores.
    fn finish_hits(self, part: &Part, hits: &mut [Hit]) -> Result<()> {
        let (scoring, definition) = (&self.options.scoring, self.options.definition);
        for hit in hits {
            let measures = part.segment.measures[hit.doc as usize];
            let finish = |payload: Option<&[u8]>| scoring.finish(hit.score, measures, payload);
            hit.score = match scoring.scorer {
                Scorer::Hamming => {
                    self.allowance.check(0)?;
                    found(part, *hit).with_payload(definition, &LastRead::default(), finish)?
                }
                _ => finish(None),
            };
        }
        Ok(())
    }

    /// The first matches of this party.
    pub(super) fn rank(
        self,
        demand: &Demand<'_>,
        statistics: Option<&Statistics>,
    ) -> Result<Ranking<'v>> {
        let (order, count, allowance) = (&demand.order, demand.count, self.allowance);
        let (scoring, definition) = (&self.options.scoring, self.options.definition);
        let compare = |one: &Ranked<'v>, other: &Ranked<'v>| order.compare(one, other);
        let (mut selection, mut total, mut best) = (Selection::new(count, &compare), 0, 0f64);
        let (finishes, mut bound) = (
            demand.needs_scores && !scoring.keeps_sums(definition),
            f64::NAN,
        );
        let mut shortlists = self.shortlists(demand)?.into_iter();
        for part in self.parts {
            let among = shortlists.next().flatten();
            if among.as_ref().is_some_and(Vec::is_empty) {
                continue;
            }
            let mut hits = Matcher::new(part, statistics.map(|it| (scoring, it)), allowance)
                .run(demand.root, among.as_deref())?;
            total += hits.len();
            if finishes {
                self.finish_hits(part, &mut hits)?;
            }
            if demand.needs_scores && scoring.scorer == Scorer::Normalized {
                best = hits.iter().map(|it| it.score).fold(best, f64::max);
            }
            if count == 0 || matches!(order.by, Loader::Key) {
                hits.truncate(count);
            } else if hits.len() > count && order.by.is_numeric() {
                // Each kind of number gets a loop of its own.
                hits = match order.by {
                    Loader::Score => order.first(&hits, count, &mut bound, |it| Some(it.score)),
                    Loader::Number(field) => {
                        let numbers = &part.segment.columns[field].numbers;
                        order.first(&hits, count, &mut bound, |it| {
                            numbers.get(it.doc as usize).first().copied()
                        })
                    }
                    _ => order.first(&hits, count, &mut bound, |it| {
                        order.by.number(found(part, it))
                    }),
                };
            } else if hits.len() > count {
                hits = order.first_by_ranks(part, hits, count, allowance)?;
            }
            for found in hits.into_iter().map(|it| found(part, it)) {
                let key = if matches!(order.by, Loader::Key) {
                    None
                } else {
                    order.by.load(found, &LastRead::default())?
                };
                selection.add(
                    key.as_ref().map_or(0, Cell::bytes),
                    (Origin::Own(found), key),
                    allowance,
                )?;
            }
        }
        let first = selection.finish(allowance)?;
        Ok(Ranking { total, best, first })
    }
}
