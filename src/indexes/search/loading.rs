//! The values of a match for the columns of a reply.

use super::cell::Cell;
use super::cold::{LastRead, Opened};
use super::definition::Definition;
use super::document::{Form, Source};
use super::error::{Error, Result, at_most, shown};
use super::limits::FIELDS_MAX;
use super::options::Options;
use super::part::Part;
use super::query::{Probe, Query};
use super::schema::{Flag, Type};
use super::text::lower;
use super::words::Words;

/// A document that a query has found.
#[derive(Clone, Copy)]
pub(super) struct Match<'v> {
    pub(super) part: &'v Part,
    pub(super) doc: u32,
    pub(super) score: f64,
}

impl<'v> Match<'v> {
    pub(super) fn key(self) -> &'v [u8] {
        self.part.segment.key(self.doc)
    }

    /// Its document. A cold one is read, unless it was the `last` one.
    #[inline]
    pub(super) fn document(self, last: &LastRead) -> Result<Opened<'v>> {
        last.open(|| self.key(), self.part.document(self.doc))
    }

    /// Calls `with` with its payload.
    pub(super) fn with_payload<T>(
        self,
        definition: &Definition,
        last: &LastRead,
        with: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Result<T> {
        Ok(match &definition.payload_field {
            Some(name) => with(self.document(last)?.field(name)),
            None => with(None),
        })
    }
}

/// Where the value of a column comes from.
pub(super) enum Loader<'a> {
    Key,
    Score,
    Payload(&'a Definition),
    Distance(&'a Probe),
    /// The first number of a field, from the segment.
    Number(usize),
    /// The value by which a field is sorted.
    Leading {
        source: Source<'a>,
        is_lower: bool,
        /// The position of the field, if it is `SORTABLE`.
        sortable: Option<usize>,
    },
    Stored(Source<'a>, Form),
    /// A field of a hash, whose reply has its text even if steps compute with its number.
    Verbatim(Source<'a>),
}

/// What RETURN or LOAD asks for, and the name of its column.
pub(super) type Wanted<'a> = (&'a [u8], &'a [u8]);

/// A name without the `@` before it.
pub(super) fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}

/// Parses a list such as `title $.price AS price`.
pub(super) fn wanted<'a>(
    mut words: Words<'a>,
    name: fn(&[u8]) -> &[u8],
) -> Result<Vec<Wanted<'a>>> {
    let mut all = Vec::new();
    while let Some(source) = words.take().map(name) {
        all.push((source, words.after("AS")?.unwrap_or(source)));
        at_most("The number of columns", all.len(), FIELDS_MAX)?;
    }
    Ok(all)
}

pub(super) fn no_property(name: &[u8]) -> Error {
    Error::new(
        "PROP_NOT_FOUND",
        format_args!("Property `{}` not loaded nor in schema", shown(name)),
    )
}

/// The distances that a query names.
pub(super) fn distances<'q>(
    definition: &Definition,
    query: &'q Query,
) -> Result<Vec<(&'q [u8], &'q Probe)>> {
    let mut all: Vec<(&[u8], &Probe)> = Vec::new();
    for (name, probe) in query
        .probes()
        .filter_map(|it| Some((it.name.as_deref()?, it)))
    {
        if definition.field(name).is_some() || all.iter().any(|it| it.0 == name) {
            return Err(Error::new(
                "FIELD_DUP",
                format_args!(
                    "Property `{}` already exists in schema or query",
                    shown(name)
                ),
            ));
        }
        all.push((name, probe));
        at_most("The number of columns", all.len(), FIELDS_MAX)?;
    }
    Ok(all)
}

impl<'a> Loader<'a> {
    /// A field of the schema, a field of a hash, a path, or the key.
    pub(super) fn stored(
        definition: &'a Definition,
        name: &'a [u8],
        form: Form,
    ) -> Result<Loader<'a>> {
        Ok(match (name, definition.field(name)) {
            (b"__key", None) => Loader::Key,
            ([b'$', ..], None) => Loader::Stored(Source::new(definition, name)?, form),
            _ => Loader::Stored(Source::named(definition, name)?, form),
        })
    }

    /// The sort key of a field of the schema.
    pub(super) fn sort_key(options: &Options<'a>, name: &[u8]) -> Result<Loader<'a>> {
        let definition = options.definition;
        let (at, field) = definition.field(name).ok_or_else(|| no_property(name))?;
        options.require(at)?;
        Ok(match field.kind {
            Type::Numeric => Loader::Number(at),
            _ => Loader::Leading {
                source: Source::named(definition, name)?,
                is_lower: field.is(Flag::Sortable) && !field.is(Flag::Unnormalized),
                sortable: field.is(Flag::Sortable).then_some(at),
            },
        })
    }

    pub(super) fn is_numeric(&self) -> bool {
        matches!(
            self,
            Loader::Score | Loader::Distance(_) | Loader::Number(_)
        )
    }

    /// The value, if the loader is numeric.
    #[inline]
    pub(super) fn number(&self, Match { part, doc, score }: Match<'_>) -> Option<f64> {
        let segment = &*part.segment;
        match *self {
            Loader::Score => Some(score),
            Loader::Distance(probe) => probe.distance(segment, doc),
            Loader::Number(field) => segment.columns[field]
                .numbers
                .get(doc as usize)
                .first()
                .copied(),
            _ => None,
        }
    }

    pub(super) fn load(&self, found: Match<'_>, last: &LastRead) -> Result<Option<Cell>> {
        Ok(match self {
            Loader::Key => Some(Cell::Text(found.key().to_vec())),
            Loader::Payload(definition) => {
                found.with_payload(definition, last, |it| Some(Cell::Text(it?.to_vec())))?
            }
            Loader::Stored(source, form) => source.load(&*found.document(last)?, *form)?,
            Loader::Verbatim(source) => source.verbatim(&*found.document(last)?)?,
            Loader::Leading {
                source, is_lower, ..
            } => match source.leading(&*found.document(last)?)? {
                Some(Cell::Text(text)) if *is_lower => Some(Cell::Text(lower(&text))),
                value => value,
            },
            _ => self.number(found).map(Cell::Number),
        })
    }
}
