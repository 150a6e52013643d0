//! Runs a [plan](super::plan) on matches. Rows pass one by one, until a barrier groups or sorts them.
//!
//! Across shards, each party runs it up to the first barrier, and the coordinator runs the rest.

use std::cmp::Ordering;
use std::ops::Range;

use super::cell::{self, Cell};
use super::error::{MALFORMED, Result, at_most};
use super::limits::ROWS_MAX;
use super::manner::Listed;
use super::origin::{Origin, Projection};
use super::plan::{Barrier, Plan, Stage};
use super::ranking::{Search, Selection};
use super::reducers::{Groups, Reducer};
use super::results::bulk;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, encoded};
use crate::json::answer::Answer;

pub(super) struct Row<'a> {
    /// `None` for a group.
    pub(super) origin: Option<Origin<'a>>,
    /// By column. The last ones may be left out.
    pub(super) cells: Vec<Option<Cell>>,
}
encoded!(struct Row<'_> { origin, cells });

impl Row<'_> {
    fn key(&self) -> &[u8] {
        self.origin.as_ref().map_or(&[], Origin::key)
    }

    fn get(&self, at: usize) -> Option<&Cell> {
        self.cells.get(at)?.as_ref()
    }

    fn set(&mut self, at: usize, value: Option<Cell>) {
        self.cells.resize(self.cells.len().max(at + 1), None);
        self.cells[at] = value;
    }

    /// Drops all values but the sort keys.
    fn keep_only(&mut self, keys: &[(usize, bool)]) {
        self.cells
            .truncate(keys.iter().map(|it| it.0 + 1).max().unwrap_or(0));
        self.cells.shrink_to_fit();
        for (at, cell) in self.cells.iter_mut().enumerate() {
            cell.take_if(|_| keys.iter().all(|it| it.0 != at));
        }
    }

    fn bytes(&self) -> usize {
        self.cells
            .iter()
            .map(|it| it.as_ref().map_or(size_of::<Cell>(), Cell::bytes))
            .sum()
    }
}

pub(super) struct Pipeline<'a> {
    search: Search<'a>,
    plan: &'a Plan<'a>,
    rows: Vec<Row<'a>>,
    /// The stages that each row has to pass before the next barrier.
    pending: Range<usize>,
    /// The matches or the groups, without those that a filter has removed.
    total: usize,
    /// Whether it lacks the rows of other parties. Then its rows are in the order of their keys.
    is_partial: bool,
    /// Whether only the keys of its rows are needed.
    is_listing: bool,
}

impl<'a> Pipeline<'a> {
    fn new(search: Search<'a>, plan: &'a Plan<'a>, rows: Vec<Row<'a>>) -> Pipeline<'a> {
        Pipeline {
            search,
            plan,
            total: rows.len(),
            rows,
            pending: 0..0,
            is_partial: false,
            is_listing: false,
        }
    }

    /// Returns the total, and each row as a map. If `are_own`, the rows are only those of this party.
    pub(super) fn run(
        search: Search<'a>,
        plan: &'a Plan<'a>,
        rows: Vec<Row<'a>>,
        are_own: bool,
    ) -> Result<(usize, Vec<Answer>)> {
        let mut own = Pipeline::new(search, plan, rows);
        own.is_partial = are_own && !search.exchange.is_alone();
        own.pass_barriers()?;
        own.finish()
    }

    /// Returns the total, and the key of each row, from the rows of this party. The plan must neither group, nor filter
    /// or sort after its first barrier.
    pub(super) fn list(
        search: Search<'a>,
        plan: &'a Plan<'a>,
        rows: Vec<Row<'a>>,
    ) -> Result<(usize, Vec<Listed>)> {
        let mut own = Pipeline::new(search, plan, rows);
        (own.is_partial, own.is_listing) = (!search.exchange.is_alone(), true);
        own.pass_barriers()?;
        at_most("The number of rows", own.rows.len(), ROWS_MAX)?;
        let keys = own.rows.iter().flat_map(|it| &it.origin).map(|origin| {
            (search.allowance).keep(size_of::<Listed>() + origin.key().len())?;
            Ok(origin.listed())
        });
        Ok((own.total, keys.collect::<Result<_>>()?))
    }

    /// Returns each of some [listed](Self::list) rows as a map.
    pub(super) fn compute(
        search: Search<'a>,
        plan: &'a Plan<'a>,
        rows: Vec<Row<'a>>,
    ) -> Result<Vec<Answer>> {
        let mut own = Pipeline::new(search, plan, rows);
        own.pending = 0..plan.stages.len();
        let count = own.rows.len();
        let (_, answers) = own.finish()?;
        Some(answers)
            .filter(|it| it.len() == count)
            .ok_or(MALFORMED)
    }

    fn pass_barriers(&mut self) -> Result<()> {
        for (stages, barrier) in &self.plan.barriers {
            self.pending.end = *stages;
            match barrier {
                Barrier::Arrange(keys, rows) => self.arrange(keys, rows)?,
                Barrier::Group(columns, reducers) => self.group(columns, reducers)?,
            }
        }
        self.pending.end = self.plan.stages.len();
        if self.is_partial || self.is_listing {
            self.arrange(&[], &(0..ROWS_MAX + 1))?;
        }
        Ok(())
    }

    /// Passes a row through the pending stages. Returns false if a filter removes it.
    fn pass(&self, row: &mut Row<'a>) -> Result<bool> {
        let (mut bytes, allowance) = (0, self.search.allowance);
        for stage in &self.plan.stages[self.pending.clone()] {
            let (at, value) = match stage {
                Stage::Load(at, loader) => {
                    let load = |it| self.plan.projection.load(*loader, it);
                    (at, row.origin.as_ref().map_or(Ok(None), load)?)
                }
                Stage::Apply(at, expression) => {
                    (at, Some(expression.value(&row.cells, allowance, bytes)?))
                }
                Stage::Filter(test) if test.value(&row.cells, allowance, bytes)?.is_true() => {
                    continue;
                }
                Stage::Filter(_) => return Ok(false),
            };
            bytes += value.as_ref().map_or(0, Cell::bytes);
            allowance.check(bytes)?;
            row.set(*at, value);
        }
        Ok(true)
    }

    /// Passes all rows through the pending stages, and then to `receive`.
    fn drain(&mut self, mut receive: impl FnMut(Row<'a>) -> Result<()>) -> Result<()> {
        for mut row in std::mem::take(&mut self.rows) {
            match self.pass(&mut row) {
                Ok(true) => receive(row)?,
                Ok(false) => self.total = self.total.saturating_sub(1),
                Err(error) => return Err(self.search.exchange.fail(row.key(), error)),
            }
        }
        self.pending.start = self.pending.end;
        Ok(())
    }

    fn arrange(&mut self, keys: &[(usize, bool)], kept: &Range<usize>) -> Result<()> {
        let compare = |one: &Row<'a>, other: &Row<'a>| {
            let mut orders = keys
                .iter()
                .map(|&(at, is_descending)| cell::order(one.get(at), other.get(at), is_descending));
            orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
        };
        let (pending, allowance) = (
            &self.plan.stages[self.pending.clone()],
            self.search.allowance,
        );
        if !keys.is_empty() || pending.iter().any(|it| matches!(it, Stage::Filter(_))) {
            let mut selection = Selection::new(kept.end, &compare);
            let is_listing = self.is_listing;
            self.drain(|mut row| {
                if is_listing {
                    row.keep_only(keys);
                }
                selection.add(row.bytes(), row, allowance)
            })?;
            self.rows = selection.finish(allowance)?;
        }
        self.rows.truncate(kept.end);
        if std::mem::take(&mut self.is_partial) {
            self.collect_rows()?;
            self.rows
                .sort_by(|one, other| compare(one, other).then_with(|| one.key().cmp(other.key())));
            self.rows.truncate(kept.end);
        }
        self.rows.drain(..kept.start.min(self.rows.len()));
        Ok(())
    }

    /// Gives the coordinator the rows of all parties, with the values that later stages load.
    fn collect_rows(&mut self) -> Result<()> {
        let passed = self.plan.stages[..self.pending.start].iter();
        let used = passed.filter(|it| matches!(it, Stage::Load(..))).count();
        let projection = match self.is_listing {
            true => &Projection::default(),
            false => &self.plan.projection,
        };
        for origin in self.rows.iter_mut().flat_map(|it| &mut it.origin) {
            projection.pack(origin, used, self.search.allowance)?;
        }
        let own = (self.total, std::mem::take(&mut self.rows));
        (self.total, self.rows) = self.search.exchange.collect(own, |all, (total, rows)| {
            all.0 = all.0.saturating_add(total);
            all.1.extend(rows);
            Ok(())
        })?;
        Ok(())
    }

    fn group(&mut self, columns: &[usize], reducers: &[Reducer]) -> Result<()> {
        let (mut groups, allowance) = (Groups::default(), self.search.allowance);
        self.drain(|row| {
            // A list puts the row into a group for each element.
            let choice = |&at: &usize| {
                row.get(at)
                    .map(Cell::elements)
                    .filter(|it| !it.is_empty())
                    .unwrap_or(&[Cell::Null])
            };
            let count = columns
                .iter()
                .fold(1usize, |count, at| count.saturating_mul(choice(at).len()));
            for mut number in 0..at_most("The number of groups of one row", count, ROWS_MAX)? {
                let values = columns.iter().map(choice).map(|all| {
                    let chosen = all[number % all.len()].clone();
                    number /= all.len();
                    chosen
                });
                groups.add(
                    reducers,
                    values.collect(),
                    (row.key(), &row.cells),
                    allowance,
                )?;
            }
            Ok(())
        })?;
        if std::mem::take(&mut self.is_partial) {
            groups = self
                .search
                .exchange
                .collect(groups, |all, other| all.merge(reducers, other))?;
        }
        self.rows = groups
            .finish(reducers)
            .map(|cells| Row {
                origin: None,
                cells,
            })
            .collect();
        self.total = self.rows.len();
        Ok(())
    }

    fn finish(mut self) -> Result<(usize, Vec<Answer>)> {
        let (options, allowance) = (self.search.options, self.search.allowance);
        let (names, projection, mut answers) =
            (&self.plan.names, &self.plan.projection, Vec::new());
        self.drain(|row| {
            (row.origin.iter()).for_each(|it| options.note_returned(it.key()));
            let own = names
                .iter()
                .zip(row.cells)
                .filter_map(|(name, value)| Some((&name[..], value?)));
            let pair =
                |name: &[u8], value: Cell| [bulk(name), value.into_answer(options.is_expanded)];
            let mut all = Vec::from_iter(own.flat_map(|(name, value)| pair(name, value)));
            if let Some(origin) = &row.origin {
                projection.each_field(origin, |name, value| {
                    if !options.definition.hides(name) && names.iter().all(|it| it != name) {
                        all.extend(pair(name, Cell::Text(value.to_vec())));
                    }
                    Ok(())
                })?;
            }
            let answer = Answer::Map(all);
            allowance.keep(cell::answer_bytes(&answer))?;
            answers.push(answer);
            at_most("The number of rows", answers.len(), ROWS_MAX).map(drop)
        })?;
        Ok((self.total, answers))
    }
}
