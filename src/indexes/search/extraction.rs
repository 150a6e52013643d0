//! The values of a document's fields. As in Redis, one value of a wrong type keeps the whole key out of the index.

use frostem::Algorithm;

use super::cell::{Cell, position};
use super::definition::{Definition, Filter};
use super::document::{Cold, Document, Source};
use super::error::{Error, Result, at_most, shown};
use super::limits::{Allowance, LONG_BYTES, VALUE_BYTES_MAX};
use super::long_documents::is_tested_before_commit;
use super::schema::{Field, Flag, Type};
use super::text;
use super::vector::Space;
use super::words::number;
use crate::json::flat::Kind;
use crate::json::value::Value;
use crate::machine::account;

/// The values of one field. Its type decides which list has them.
#[derive(Default)]
pub(super) struct Values<'d> {
    pub(super) is_missing: bool,
    pub(super) texts: Vec<&'d [u8]>,
    /// Numbers, or the geohashes of places.
    pub(super) numbers: Vec<f64>,
    pub(super) vectors: Vec<u8>,
}

/// What an index takes from a document.
pub(super) struct Extract<'d> {
    pub(super) fields: Vec<Values<'d>>,
    pub(super) language: Algorithm,
    pub(super) score: f32,
}

/// The sizes of what an index takes from a document.
#[derive(Default)]
pub(super) struct Sizes {
    /// The bytes of the values.
    pub(super) bytes: usize,
    /// The most bytes of their lists, in an [`Extract`] and in a segment.
    pub(super) memory: usize,
    pub(super) longest_text: usize,
    /// The position of the field with the most bytes.
    pub(super) largest_field: usize,
}

impl Sizes {
    /// The bytes of one value in lists that double: as a match, as a value of a field, and in a column.
    const LISTED_BYTES: usize = 128;
    /// The same for an element of a vector.
    const ELEMENT_BYTES: usize = 32;

    fn add_text(&mut self, text: &[u8]) {
        self.bytes += text.len() + 1;
        self.memory += Sizes::LISTED_BYTES;
        self.longest_text = self.longest_text.max(text.len());
    }

    fn add_json(&mut self, kind: &Type, value: Value<'_>) {
        match (kind, value.kind()) {
            (_, Kind::Array) => value.children().for_each(|it| self.add_json(kind, it.1)),
            (_, Kind::String(text)) => self.add_text(text),
            (Type::Vector(_), _) => {
                self.bytes += size_of::<f32>();
                self.memory += Sizes::ELEMENT_BYTES;
            }
            _ => {
                self.bytes += size_of::<f64>();
                self.memory += Sizes::LISTED_BYTES;
            }
        }
    }
}

/// Why a key is not indexed: the position of a field with its error, or `None` for the filter.
pub(super) type Exclusion = Option<(usize, Error)>;

/// Reads the documents of one definition.
pub(super) struct Extractor<'a> {
    definition: &'a Definition,
    sources: Vec<Source<'a>>,
}

fn invalid(text: impl std::fmt::Display) -> Error {
    Error::new("VALUE_BAD", text)
}

/// Reports a limit that a document has exceeded as an invalid value, which fails no query.
fn too_costly(limit: &Error) -> Error {
    invalid(format_args!(
        "The document is too costly for the index: {}",
        limit.0
    ))
}

impl<'d> Values<'d> {
    fn add_text(&mut self, kind: &Type, text: &'d [u8]) -> Result<()> {
        let error = |what: &str| invalid(format_args!("Invalid {what}: '{}'", shown(text)));
        match kind {
            Type::Text { .. } | Type::Tag { .. } => self.texts.push(text),
            Type::Numeric => self
                .numbers
                .push(number(text).ok_or_else(|| error("numeric value"))?),
            Type::Geo => self
                .numbers
                .push(position(text).ok_or_else(|| error("geo string"))?.hash() as f64),
            Type::Vector(space) if text.len() == space.bytes() => {
                self.vectors.extend_from_slice(text);
            }
            Type::Vector(space) => {
                let (found, expected) = (text.len(), space.bytes());
                return Err(invalid(format_args!(
                    "Could not add vector with blob size {found} (expected size {expected})"
                )));
            }
        }
        Ok(())
    }

    /// Adds a match. If it `is_alone`, it may be an array of values.
    fn add_json(&mut self, kind: &Type, value: Value<'d>, is_alone: bool) -> Result<()> {
        let is_nested = || {
            value
                .children()
                .next()
                .is_some_and(|it| it.1.kind() == Kind::Array)
        };
        match (kind, value.kind()) {
            (_, Kind::Null) => {}
            (Type::Vector(space), Kind::Array) if !is_nested() => self.add_vector(space, value)?,
            (_, Kind::Array) if is_alone => value
                .children()
                .try_for_each(|it| self.add_json(kind, it.1, false))?,
            (Type::Text { .. } | Type::Tag { .. } | Type::Geo, Kind::String(text)) => {
                self.add_text(kind, text)?;
            }
            (Type::Tag { .. }, Kind::Boolean(truth)) => {
                self.texts.push(if truth { b"true" } else { b"false" });
            }
            (Type::Numeric, Kind::Number(number)) => self.numbers.push(number.to_f64()),
            _ => {
                return Err(invalid(format_args!(
                    "Invalid JSON type for a {} field",
                    kind.name()
                )));
            }
        }
        Ok(())
    }

    fn add_vector(&mut self, space: &Space, array: Value<'_>) -> Result<()> {
        let (found, expected) = (array.count(), space.dimensions);
        if found != expected {
            return Err(invalid(format_args!(
                "Invalid vector length. Expected {expected}, got {found}"
            )));
        }
        at_most(
            "The length of the indexed values",
            self.vectors.len(),
            VALUE_BYTES_MAX,
        )?;
        for (at, (_, element)) in array.children().enumerate() {
            match element.kind() {
                Kind::Number(number)
                    if space.push(number.to_f64(), &mut self.vectors).is_some() => {}
                _ => {
                    return Err(invalid(format_args!(
                        "Invalid vector element at index {at}"
                    )));
                }
            }
        }
        Ok(())
    }

    fn of(field: &Field, source: &'d Source<'_>, document: &'d dyn Document) -> Result<Values<'d>> {
        let (text, matches) = (document.field(&field.identifier), source.matches(document)?);
        let mut values = Values {
            is_missing: text.is_none() && matches.is_empty(),
            ..Values::default()
        };
        text.map_or(Ok(()), |it| values.add_text(&field.kind, it))?;
        matches
            .iter()
            .try_for_each(|&it| values.add_json(&field.kind, it, matches.len() == 1))?;
        Ok(values)
    }

    fn is_same(&self, other: &Values<'_>) -> bool {
        let bits = |it: &f64| it.to_bits();
        (self.is_missing, &self.texts, &self.vectors)
            == (other.is_missing, &other.texts, &other.vectors)
            && (self.numbers.iter().map(bits)).eq(other.numbers.iter().map(bits))
    }

    fn bytes(&self) -> usize {
        self.texts.iter().map(|it| it.len() + 1).sum::<usize>()
            + size_of_val(&self.numbers[..])
            + self.vectors.len()
    }
}

impl<'a> Extractor<'a> {
    pub(super) fn new(definition: &'a Definition) -> Extractor<'a> {
        let source = |field: &'a Field| {
            Source::new(definition, &field.identifier).expect("a definition has valid paths")
        };
        Extractor {
            definition,
            sources: definition.fields.iter().map(source).collect(),
        }
    }

    fn passes(&self, filter: &Filter, key: &[u8], document: &dyn Document) -> Result<bool> {
        let row = filter.names.iter().map(|name| match &name[..] {
            b"__key" => Ok(Some(Cell::Text(key.to_vec()))),
            _ => Source::named(self.definition, name)?.leading(document),
        });
        Ok(filter
            .expression
            .value(
                &row.collect::<Result<Vec<_>>>()?,
                &Allowance::new(VALUE_BYTES_MAX, &|| false),
                0,
            )?
            .is_true())
    }

    /// The sizes of the values of a document. This allocates nothing for them.
    pub(super) fn sizes(&self, document: &dyn Document) -> Sizes {
        let (mut sizes, mut largest) = (Sizes::default(), 0);
        for (at, (field, source)) in self.definition.fields.iter().zip(&self.sources).enumerate() {
            let before = sizes.bytes;
            if let Some(text) = document.field(&field.identifier) {
                sizes.add_text(text);
            }
            // A path that exceeds its budget also ends the extraction there.
            let _ = source.each_match(document, |it| sizes.add_json(&field.kind, it));
            if sizes.bytes - before > largest {
                largest = sizes.bytes - before;
                sizes.largest_field = at;
            }
        }
        sizes
    }

    /// Whether a segment would have the same entries for an indexed document of a key and its next one. It reads no
    /// cold one: the value of the former may be gone.
    pub(super) fn are_alike(&self, key: &[u8], both: [&dyn Document; 2]) -> bool {
        let [old_id, new_id] = both.map(|it| it.cold().map(Cold::id));
        if old_id.or(new_id).is_some() {
            return old_id == new_id;
        }
        let memory = || both.iter().map(|it| self.sizes(*it).memory).sum();
        if both.iter().any(|it| it.bytes() > LONG_BYTES) && !account::can_spare(memory()) {
            return false;
        }
        let [Ok(one), Ok(other)] = both.map(|it| self.extract(key, it)) else {
            return false;
        };
        // The sort key of an array may be a null, which has no other entry.
        let mut fields = self.definition.fields.iter().zip(&self.sources);
        (one.language, one.score.to_bits()) == (other.language, other.score.to_bits())
            && (one.fields.iter().zip(&other.fields)).all(|it| it.0.is_same(it.1))
            && fields.all(|(field, source)| {
                !field.is(Flag::Sortable) || source.leading(both[0]) == source.leading(both[1])
            })
    }

    /// The reason to report for a document of which a field has failed with `error`.
    ///
    /// A document [beyond a limit](Error::is_beyond_limit) fails all queries of its index. That is allowed only if the
    /// leader refuses to write it: otherwise any writer could make the index unusable.
    fn failure(&self, key: &[u8], document: &dyn Document, error: Error) -> Error {
        if error.is_beyond_limit() && !is_tested_before_commit(self.definition, key, document) {
            return too_costly(&error);
        }
        error
    }

    pub(super) fn extract<'d>(
        &'d self,
        key: &[u8],
        document: &'d dyn Document,
    ) -> std::result::Result<Extract<'d>, Exclusion> {
        let (definition, mut fields, mut bytes) =
            (self.definition, Vec::with_capacity(self.sources.len()), 0);
        if let Some(filter) = &definition.filter {
            match self.passes(filter, key, document) {
                Ok(true) => {}
                // The document might pass the filter, so it is reported. It might not, so DD must not delete it.
                Err(error) if error.is_beyond_limit() => return Err(Some((0, too_costly(&error)))),
                Ok(false) | Err(_) => return Err(None),
            }
        }
        for (at, (field, source)) in definition.fields.iter().zip(&self.sources).enumerate() {
            let exclude = |error| Some((at, self.failure(key, document, error)));
            let values = Values::of(field, source, document).map_err(exclude)?;
            let total = at_most(
                "The length of the indexed values",
                bytes + values.bytes(),
                VALUE_BYTES_MAX,
            );
            bytes = total.map_err(exclude)?;
            fields.push(values);
        }
        let setting = |name: &Option<Vec<u8>>| {
            Source::new(definition, name.as_ref()?)
                .ok()?
                .leading(document)
                .ok()?
        };
        let language =
            setting(&definition.language_field).and_then(|it| text::language(&it.to_text()).ok());
        let score = setting(&definition.score_field).and_then(|it| it.to_number());
        Ok(Extract {
            fields,
            language: language.unwrap_or(definition.language),
            score: score.unwrap_or(definition.score) as f32,
        })
    }
}
