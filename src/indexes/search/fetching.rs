//! Rows whose content is loaded by their keys, after these were chosen.

use super::cell::Cell;
use super::error::{MALFORMED, Result};
use super::loading::Match;
use super::manner::{Listed, Manner};
use super::origin::{Origin, Projection};
use super::ranking::{Demand, Order, Ranked, Ranking, Search};
use crate::command::binary::{Reader, put_string};
use crate::command::codec::{Encoded, Key};

/// Up to so many rows, the content of needless ones costs less than a further round.
const EAGER_ROWS_MAX: usize = 16;

/// A party's first matches without their content: the total, the best score, and then each key, score and sort key.
fn put_keys(ranking: &Ranking<'_>, out: &mut Vec<u8>) {
    (ranking.total, ranking.best).put(out);
    for (origin, sort_key) in &ranking.first {
        put_string(origin.key(), out);
        origin.score().put(out);
        sort_key.put(out);
    }
}

/// The parties whose keys are not merged yet, each with its next match. The first of these is the last item.
struct Heads<'h, 'v> {
    order: &'h Order<'h>,
    all: Vec<(Ranked<'v>, Reader<'h>)>,
}

impl<'h> Heads<'h, '_> {
    fn add(&mut self, mut rest: Reader<'h>) -> Result<()> {
        if rest.left() > 0 {
            let ((key, score), sort_key) = <((Key, f64), Option<Cell>)>::take(&mut rest)?;
            let next = (Origin::bare(key, score), sort_key);
            let at = (self.all).partition_point(|it| self.order.compare(&it.0, &next).is_gt());
            self.all.insert(at, (next, rest));
        }
        Ok(())
    }
}

impl<'v> Search<'v> {
    /// The matches of a demand after the first `offset` ones. Only the coordinator continues.
    pub(super) fn page(
        self,
        demand: Demand<'_>,
        offset: usize,
        projection: &Projection<'_>,
    ) -> Result<Ranking<'v>> {
        let is_eager = matches!(self.options.manner, Manner::Eager) || self.exchange.is_alone();
        if is_eager || demand.count <= EAGER_ROWS_MAX {
            let [mut all] = self.find(&[demand], projection)?;
            all.first.drain(..offset.min(all.first.len()));
            return Ok(all);
        }
        let statistics = self.statistics(&demand)?;
        if let Some(keys) = self.exchange.agreed::<Vec<Listed>>()? {
            return self.fetch(&keys, projection).and(Err(MALFORMED));
        }
        let own = self.rank(&demand, statistics.as_ref())?;
        let answers = self.exchange.gather(|out| put_keys(&own, out))?;
        let mut page = self.merge_keys(&answers, &demand, offset)?;
        self.finish_scores(&mut page);
        if !projection.is_empty() && !page.first.is_empty() {
            let keys = Vec::from_iter(page.first.iter().map(|it| it.0.listed()));
            self.exchange.announce(&keys);
            for (row, origin) in page.first.iter_mut().zip(self.fetch(&keys, projection)?) {
                row.0 = origin;
            }
        }
        Ok(page)
    }

    /// Merges the sorted answers of all parties. It keeps no match before the `offset`.
    fn merge_keys(
        self,
        answers: &[&[u8]],
        demand: &Demand<'_>,
        offset: usize,
    ) -> Result<Ranking<'v>> {
        let (mut page, order, all) = (Ranking::default(), &demand.order, Vec::new());
        let mut heads = Heads { order, all };
        for answer in answers {
            let mut rest = Reader::new(answer);
            let (total, best) = <(usize, f64)>::take(&mut rest)?;
            (page.total, page.best) = (page.total.saturating_add(total), page.best.max(best));
            heads.add(rest)?;
        }
        for at in 0..demand.count {
            let Some((next, rest)) = heads.all.pop() else {
                break;
            };
            heads.add(rest)?;
            if at >= offset {
                let sort_bytes = next.1.as_ref().map_or(0, Cell::bytes);
                (self.allowance).keep(size_of_val(&next) + next.0.key().len() + sort_bytes)?;
                page.first.push(next);
            }
        }
        Ok(page)
    }

    /// The documents of keys that a query has found in the same views, in that order. Only the coordinator continues.
    pub(super) fn fetch(
        self,
        keys: &[Listed],
        projection: &Projection<'_>,
    ) -> Result<Vec<Origin<'v>>> {
        let mut own = Vec::new();
        for (at, (key, score)) in keys.iter().enumerate() {
            self.allowance.check(0)?;
            let found = self.parts.iter().find_map(|part| {
                let (doc, score) = (part.find(key)?, *score);
                Some(Origin::Own(Match { part, doc, score }))
            });
            if let Some(mut origin) = found {
                if self.exchange.is_party() {
                    projection.pack(&mut origin, 0, self.allowance)?;
                }
                own.push((at, origin));
            }
        }
        let mut all = self.exchange.collect(own, |all, other| {
            all.extend(other);
            Ok(())
        })?;
        all.sort_unstable_by_key(|it| it.0);
        match all.iter().map(|it| it.0).eq(0..keys.len()) {
            true => Ok(all.into_iter().map(|it| it.1).collect()),
            false => Err(MALFORMED),
        }
    }
}
