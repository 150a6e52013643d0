//! The [steps](super::steps) of a request with their names resolved, before any row is read.

use super::document::Source;
use super::error::{Error, Result, at_most, shown};
use super::expression::Expression;
use super::limits::FIELDS_MAX;
use super::loading::{Loader, no_property};
use super::options::Options;
use super::origin::Projection;
use super::reducers::Reducer;
use super::schema::Flag;
use super::steps::{Arrangement, Reduction, Step};

/// Work on a single row.
pub(super) enum Stage {
    /// A column, and the position of its loader.
    Load(usize, usize),
    Apply(usize, Expression),
    Filter(Expression),
}

/// Work on all rows.
pub(super) enum Barrier {
    /// The columns to sort by and whether each descends, and the rows that remain.
    Arrange(Vec<(usize, bool)>, std::ops::Range<usize>),
    /// The columns to group by.
    Group(Vec<usize>, Vec<Reducer>),
}

pub(super) struct Plan<'a> {
    options: &'a Options<'a>,
    /// The names of the columns after the last step.
    pub(super) names: Vec<Vec<u8>>,
    pub(super) projection: Projection<'a>,
    pub(super) stages: Vec<Stage>,
    /// Each follows so many stages.
    pub(super) barriers: Vec<(usize, Barrier)>,
    is_grouped: bool,
}

impl<'a> Plan<'a> {
    /// A plan for rows that begin with these columns.
    pub(super) fn new(options: &'a Options<'a>, names: Vec<Vec<u8>>) -> Plan<'a> {
        Plan {
            options,
            names,
            projection: Projection::default(),
            stages: Vec::new(),
            barriers: Vec::new(),
            is_grouped: false,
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
                self.add_column(name).inspect(|&at| {
                    self.stages
                        .push(Stage::Load(at, self.projection.add(loader)));
                })
            },
            Ok,
        )
    }

    /// The column with a name. A field of the schema is loaded for that.
    fn resolve(&mut self, name: &[u8]) -> Result<usize> {
        let options = self.options;
        let loader = match (self.find(name), options.definition.field(name)) {
            (Some(at), _) => return Ok(at),
            _ if self.is_grouped => return Err(no_property(name)),
            (_, None) if name == b"__key" => Loader::Key,
            _ if self.projection.has_fields => {
                Loader::Verbatim(Source::named(options.definition, name)?)
            }
            (_, field) if field.is_none_or(|it| it.1.is(Flag::Sortable)) => {
                Loader::sort_key(options, name)?
            }
            _ => Loader::Stored(Source::named(options.definition, name)?, options.form()),
        };
        self.load(name, loader)
    }

    pub(super) fn add(&mut self, step: &Step<'a>) -> Result<()> {
        let options = self.options;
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
            Step::LoadAll => self.projection.has_fields = true,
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

    fn arrange(&mut self, arrangement: &Arrangement<'_>) -> Result<()> {
        let keys = arrangement
            .keys
            .iter()
            .map(|it| Ok((self.resolve(it.0)?, it.1)))
            .collect::<Result<Vec<_>>>()?;
        let rows = arrangement.offset..arrangement.offset.saturating_add(arrangement.count);
        self.barriers
            .push((self.stages.len(), Barrier::Arrange(keys, rows)));
        Ok(())
    }

    fn group(&mut self, keys: &[&[u8]], reductions: &[Reduction<'_>]) -> Result<()> {
        let names = names_of_groups(keys, reductions)?;
        let columns = keys
            .iter()
            .map(|it| self.resolve(it))
            .collect::<Result<Vec<_>>>()?;
        let reducers = reductions
            .iter()
            .map(|it| Reducer::parse(it.function, it.arguments, &mut |name| self.resolve(name)));
        let barrier = Barrier::Group(columns, reducers.collect::<Result<_>>()?);
        self.barriers.push((self.stages.len(), barrier));
        (self.names, self.is_grouped, self.projection.has_fields) = (names, true, false);
        Ok(())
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
