//! The document of a row: a match in an own segment, or the values of it that a [party](super::exchange) has sent.

use super::cell::Cell;
use super::cold::LastRead;
use super::error::{Error, MALFORMED, Result};
use super::limits::Allowance;
use super::loading::{Loader, Match};
use super::manner::Listed;
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded, unknown};

/// The result of a loader. An error counts only if the reply needs that value.
enum Loaded {
    Missing,
    Value(Cell),
    Failed(Error),
}
encoded!(enum Loaded, "a loaded value" { 0 => Missing, 1 => Value(value), 2 => Failed(error) });

/// The values of a match for a [`Projection`].
pub(super) struct Record {
    key: Key,
    score: f64,
    /// By loader.
    values: Vec<Loaded>,
    fields: Vec<(Key, Key)>,
}
encoded!(struct Record { key, score, values, fields });

pub(super) enum Origin<'v> {
    Own(Match<'v>),
    Packed(Box<Record>),
}

impl Origin<'_> {
    /// A match of a party, without values.
    pub(super) fn bare(key: Key, score: f64) -> Self {
        let (values, fields) = (Vec::new(), Vec::new());
        Origin::Packed(Box::new(Record {
            key,
            score,
            values,
            fields,
        }))
    }

    pub(super) fn listed(&self) -> Listed {
        (self.key().into(), self.score())
    }

    pub(super) fn key(&self) -> &[u8] {
        match self {
            Origin::Own(found) => found.key(),
            Origin::Packed(record) => &record.key,
        }
    }

    pub(super) fn score(&self) -> f64 {
        match self {
            Origin::Own(found) => found.score,
            Origin::Packed(record) => record.score,
        }
    }

    pub(super) fn set_score(&mut self, score: f64) {
        match self {
            Origin::Own(found) => found.score = score,
            Origin::Packed(record) => record.score = score,
        }
    }
}

impl Encoded for Origin<'_> {
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Origin::Own(_) => unreachable!("a party packs its rows"),
            Origin::Packed(record) => record.put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> std::result::Result<Self, Malformed> {
        Record::take(reader).map(Box::new).map(Origin::Packed)
    }
}

/// All that a request may load from a match.
#[derive(Default)]
pub(super) struct Projection<'a> {
    loaders: Vec<Loader<'a>>,
    /// Whether the reply has all fields of the hashes.
    pub(super) has_fields: bool,
    last_read: LastRead,
}

impl<'a> Projection<'a> {
    /// Whether it loads nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.loaders.is_empty() && !self.has_fields
    }

    /// Adds a loader, and returns its position.
    pub(super) fn add(&mut self, loader: Loader<'a>) -> usize {
        self.loaders.push(loader);
        self.loaders.len() - 1
    }

    pub(super) fn load(&self, at: usize, origin: &Origin<'_>) -> Result<Option<Cell>> {
        match (&self.loaders[at], origin) {
            (loader, Origin::Own(found)) => loader.load(*found, &self.last_read),
            // The coordinator may have changed it.
            (Loader::Score, _) => Ok(Some(Cell::Number(origin.score()))),
            (_, Origin::Packed(record)) => match record.values.get(at).ok_or(MALFORMED)? {
                Loaded::Missing => Ok(None),
                Loaded::Value(value) => Ok(Some(value.clone())),
                Loaded::Failed(error) => Err(error.clone()),
            },
        }
    }

    /// Passes the names and values of the fields of a hash to `visit`, if the reply has all of them.
    pub(super) fn each_field(
        &self,
        origin: &Origin<'_>,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
    ) -> Result<()> {
        match origin {
            _ if !self.has_fields => Ok(()),
            Origin::Own(found) => {
                let document = found.document(&self.last_read)?;
                (document.fields().into_iter()).try_for_each(|it| visit(it.0, it.1))
            }
            Origin::Packed(record) => record.fields.iter().try_for_each(|it| visit(&it.0, &it.1)),
        }
    }

    /// Replaces a match with its values, except for those of the first loaders, which have been `used`.
    pub(super) fn pack(
        &self,
        origin: &mut Origin<'_>,
        used: usize,
        allowance: &Allowance<'_>,
    ) -> Result<()> {
        let values = (0..self.loaders.len()).map(|at| {
            let value = if at < used {
                Ok(None)
            } else {
                self.load(at, origin)
            };
            allowance.keep(
                value
                    .iter()
                    .flatten()
                    .next()
                    .map_or(size_of::<Loaded>(), Cell::bytes),
            )?;
            Ok(value.map_or_else(Loaded::Failed, |it| {
                it.map_or(Loaded::Missing, Loaded::Value)
            }))
        });
        let (values, mut fields) = (values.collect::<Result<_>>()?, Vec::new());
        self.each_field(origin, |name, value| {
            allowance.keep(2 * size_of::<Key>() + name.len() + value.len())?;
            fields.push((name.into(), value.into()));
            Ok(())
        })?;
        *origin = Origin::Packed(Box::new(Record {
            key: origin.key().into(),
            score: origin.score(),
            values,
            fields,
        }));
        allowance.keep(size_of::<Record>() + origin.key().len())
    }
}
