//! Runs [steps](super::steps) on matches. Rows pass one by one, until a step groups or sorts them.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::cell::{self, Cell};
use super::document::Source;
use super::error::{Error, Result, at_most, shown};
use super::expression::Expression;
use super::limits::{FIELDS_MAX, ROWS_MAX};
use super::loading::{Loader, Match, no_property};
use super::ranking::{Search, Selection};
use super::reducers::Reducer;
use super::results::bulk;
use super::schema::Flag;
use super::steps::{Arrangement, Reduction, Step};
use crate::json::answer::Answer;

pub(super) struct Row<'a> {
    /// `None` for a group.
    pub(super) origin: Option<Match<'a>>,
    /// By column. The last ones may be left out.
    pub(super) cells: Vec<Option<Cell>>,
}

impl Row<'_> {
    fn get(&self, at: usize) -> Option<&Cell> {
        self.cells.get(at)?.as_ref()
    }

    fn set(&mut self, at: usize, value: Option<Cell>) {
        self.cells.resize(self.cells.len().max(at + 1), None);
        self.cells[at] = value;
    }

    fn bytes(&self) -> usize {
        self.cells
            .iter()
            .map(|it| it.as_ref().map_or(size_of::<Cell>(), Cell::bytes))
            .sum()
    }
}

enum Stage<'a> {
    Load(usize, Loader<'a>),
    Apply(usize, Expression),
    Filter(Expression),
}

pub(super) struct Pipeline<'a> {
    search: Search<'a>,
    /// The names of the columns.
    names: Vec<Vec<u8>>,
    rows: Vec<Row<'a>>,
    /// What each row still has to pass.
    stages: Vec<Stage<'a>>,
    /// The matches or the groups, without those that a filter has removed.
    total: usize,
    is_grouped: bool,
    /// Whether the reply has all fields of the hashes.
    has_all: bool,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(search: Search<'a>, names: Vec<Vec<u8>>, rows: Vec<Row<'a>>) -> Pipeline<'a> {
        Pipeline {
            search,
            names,
            total: rows.len(),
            rows,
            stages: Vec::new(),
            is_grouped: false,
            has_all: false,
        }
    }

    fn find(&self, name: &[u8]) -> Option<usize> {
        self.names.iter().position(|it| it == name)
    }

    fn add_column(&mut self, name: &[u8]) -> Result<usize> {
        self.names.push(name.to_vec());
        Ok(at_most("The number of columns", self.names.len(), FIELDS_MAX)? - 1)
    }

    /// Adds a column, unless one has that name.
    pub(super) fn load(&mut self, name: &[u8], loader: Loader<'a>) -> Result<usize> {
        self.find(name).map_or_else(
            || {
                self.add_column(name)
                    .inspect(|&at| self.stages.push(Stage::Load(at, loader)))
            },
            Ok,
        )
    }

    /// The column with a name. A field of the schema is loaded for that.
    fn resolve(&mut self, name: &[u8]) -> Result<usize> {
        let options = self.search.options;
        let loader = match (self.find(name), options.definition.field(name)) {
            (Some(at), _) => return Ok(at),
            _ if self.is_grouped => return Err(no_property(name)),
            (_, None) if name == b"__key" => Loader::Key,
            _ if self.has_all => Loader::Verbatim(Source::named(options.definition, name)?),
            (_, field) if field.is_none_or(|it| it.1.is(Flag::Sortable)) => {
                Loader::sort_key(options.definition, name)?
            }
            _ => Loader::Stored(Source::named(options.definition, name)?, options.form()),
        };
        self.load(name, loader)
    }

    pub(super) fn add(&mut self, step: &Step<'a>) -> Result<()> {
        let options = self.search.options;
        let stored = |source| Loader::stored(options.definition, source, options.form());
        match step {
            Step::Load(_) | Step::LoadAll if self.is_grouped => {
                return Err(Error::new(
                    "QUERY_BAD",
                    "LOAD cannot be applied after projectors or reducers",
                ));
            }
            Step::Load(wanted) => wanted
                .iter()
                .try_for_each(|it| self.load(it.1, stored(it.0)?).map(drop))?,
            Step::LoadAll if options.definition.is_json => _ = self.load(b"$", stored(b"$")?)?,
            Step::LoadAll => self.has_all = true,
            Step::Apply(text, name) => {
                let expression = Expression::parse(text, &mut |it| self.resolve(it))?;
                let at = self.find(name).map_or_else(|| self.add_column(name), Ok)?;
                self.stages.push(Stage::Apply(at, expression));
            }
            Step::Filter(text) => {
                let expression = Expression::parse(text, &mut |it| self.resolve(it))?;
                self.stages.push(Stage::Filter(expression));
            }
            Step::Group(keys, reductions) => self.group(keys, reductions)?,
            Step::Arrange(arrangement) => self.arrange(arrangement)?,
        }
        Ok(())
    }

    /// Passes all rows through the stages, and then to `receive`.
    fn drain(&mut self, mut receive: impl FnMut(Row<'a>) -> Result<()>) -> Result<()> {
        let (stages, allowance) = (std::mem::take(&mut self.stages), self.search.allowance);
        'rows: for mut row in std::mem::take(&mut self.rows) {
            let mut bytes = 0;
            for stage in &stages {
                let (at, value) = match stage {
                    Stage::Load(at, loader) => {
                        (at, row.origin.map_or(Ok(None), |it| loader.load(it))?)
                    }
                    Stage::Apply(at, expression) => {
                        (at, Some(expression.value(&row.cells, allowance, bytes)?))
                    }
                    Stage::Filter(expression)
                        if expression.value(&row.cells, allowance, bytes)?.is_true() =>
                    {
                        continue;
                    }
                    Stage::Filter(_) => {
                        self.total -= 1;

                        continue 'rows;
                    }
                };
                bytes += value.as_ref().map_or(0, Cell::bytes);
                allowance.check(bytes)?;
                row.set(*at, value);
            }
            receive(row)?;
        }
        Ok(())
    }

    fn arrange(&mut self, arrangement: &Arrangement<'_>) -> Result<()> {
        let keys = arrangement
            .keys
            .iter()
            .map(|it| Ok((self.resolve(it.0)?, it.1)))
            .collect::<Result<Vec<_>>>()?;
        let (end, allowance) = (
            arrangement.offset.saturating_add(arrangement.count),
            self.search.allowance,
        );
        if !keys.is_empty() || self.stages.iter().any(|it| matches!(it, Stage::Filter(_))) {
            let compare = |one: &Row<'a>, other: &Row<'a>| {
                let mut orders = keys.iter().map(|&(at, is_descending)| {
                    cell::order(one.get(at), other.get(at), is_descending)
                });
                orders.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
            };
            let mut selection = Selection::new(end, &compare);
            self.drain(|row| selection.add(row.bytes(), row, allowance))?;
            self.rows = selection.finish(allowance)?;
        }
        self.rows.truncate(end);
        self.rows.drain(..arrangement.offset.min(self.rows.len()));
        Ok(())
    }

    fn group(&mut self, keys: &[&[u8]], reductions: &[Reduction<'_>]) -> Result<()> {
        let names = names_of_groups(keys, reductions)?;
        let columns = keys
            .iter()
            .map(|it| self.resolve(it))
            .collect::<Result<Vec<_>>>()?;
        let fresh = reductions
            .iter()
            .map(|it| Reducer::parse(it.function, it.arguments, &mut |name| self.resolve(name)));
        let (fresh, allowance) = (fresh.collect::<Result<Vec<_>>>()?, self.search.allowance);
        let mut groups = BTreeMap::<Vec<Cell>, Vec<Reducer>>::new();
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
                let key = columns.iter().map(choice).map(|all| {
                    let chosen = all[number % all.len()].clone();
                    number /= all.len();
                    chosen
                });
                let mut bytes = 0;
                let reducers = groups.entry(key.collect()).or_insert_with_key(|key| {
                    bytes = 3 * size_of::<Row<'_>>()
                        + size_of_val(&fresh[..])
                        + key.iter().map(Cell::bytes).sum::<usize>();
                    fresh.clone()
                });
                allowance.keep(bytes)?;
                reducers
                    .iter_mut()
                    .try_for_each(|it| allowance.keep(it.add(&row.cells)))?;
            }
            Ok(())
        })?;
        let rows = groups.into_iter().map(|(key, reducers)| Row {
            origin: None,
            cells: key
                .into_iter()
                .chain(reducers.into_iter().map(Reducer::finish))
                .map(Some)
                .collect(),
        });
        *self = Pipeline {
            is_grouped: true,
            ..Pipeline::new(self.search, names, rows.collect())
        };
        Ok(())
    }

    /// The total, and each row as a map.
    pub(super) fn finish(mut self) -> Result<(usize, Vec<Answer>)> {
        let (
            Search {
                options, allowance, ..
            },
            has_all,
        ) = (self.search, self.has_all);
        let (names, mut answers) = (std::mem::take(&mut self.names), Vec::new());
        self.drain(|row| {
            let own = names
                .iter()
                .zip(row.cells)
                .filter_map(|(name, value)| Some((&name[..], value?)));
            let others = row
                .origin
                .filter(|_| has_all)
                .into_iter()
                .flat_map(|it| it.document().fields());
            let others = others.filter(|(name, _)| {
                !options.definition.hides(name) && names.iter().all(|it| it != name)
            });
            let all = own.chain(others.map(|(name, value)| (name, Cell::Text(value.to_vec()))));
            let answer = Answer::Map(
                all.flat_map(|(name, value)| [bulk(name), value.into_answer(options.is_expanded)])
                    .collect(),
            );
            allowance.keep(cell::answer_bytes(&answer))?;
            answers.push(answer);
            at_most("The number of rows", answers.len(), ROWS_MAX).map(drop)
        })?;
        Ok((self.total, answers))
    }
}

/// The columns after a grouping.
fn names_of_groups(keys: &[&[u8]], reductions: &[Reduction<'_>]) -> Result<Vec<Vec<u8>>> {
    let names = Vec::from_iter(
        keys.iter()
            .map(|it| it.to_vec())
            .chain(reductions.iter().map(|it| it.name.clone())),
    );
    match (0..names.len()).find(|&at| names[..at].contains(&names[at])) {
        Some(at) => Err(Error::new(
            "FIELD_DUP",
            format_args!("Property `{}` specified more than once", shown(&names[at])),
        )),
        None => Ok(names),
    }
}
