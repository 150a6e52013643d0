//! A key and its value as an index holds them, and the values at a place within.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::cell::Cell;
use super::definition::Definition;
use super::error::Result;
use super::schema::{Flag, Type};
use super::words::number;
use crate::json::answer::Answer;
use crate::json::budget::Budget;
use crate::json::flat::Kind;
use crate::json::path::Path;
use crate::json::value::Value;
use crate::json::{print, select};

/// A hash or a JSON document. It never changes: a write creates another one.
pub trait Document: Send + Sync {
    /// About the bytes of its value.
    fn bytes(&self) -> usize;

    /// The bytes that it does not share with the store.
    fn own_bytes(&self) -> usize {
        self.bytes()
    }

    /// Set if its value is on disk only. Then `field`, `fields` and `root` must not be called.
    fn cold(&self) -> Option<&dyn Cold> {
        None
    }

    /// The last millisecond in which neither the key nor a field has expired.
    fn whole_until_ms(&self) -> u64;

    /// What is left of it at a later time.
    fn at(&self, at_ms: u64) -> Option<Arc<dyn Document>>;

    /// The value of a field, if it is a hash.
    fn field(&self, name: &[u8]) -> Option<&[u8]>;

    /// All fields with their values.
    fn fields(&self) -> Vec<(&[u8], &[u8])>;

    /// The outermost value, if it is a JSON document.
    fn root(&self) -> Option<Value<'_>>;
}

/// Identifies the fields of a cold document within its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ColdId {
    /// The id of its value.
    pub value: u64,
    /// The fields that have expired at this time are absent.
    pub at_ms: u64,
}

/// The value of a [cold](super::cold) document.
pub trait Cold {
    /// Documents with the same id have the same fields.
    fn id(&self) -> ColdId;

    /// The document with its value. Blocks on the disk.
    ///
    /// # Errors
    /// An [`IOERR`](super::error::Error::is_unreadable) with the name of the key.
    fn read(&self, key: &[u8]) -> Result<Arc<dyn Document>>;
}

/// Keys with their new documents, or with none.
pub type Changes = BTreeMap<Box<[u8]>, Option<Arc<dyn Document>>>;

/// How a reply shows the matches of a path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// The first one: dialects 1 and 2.
    #[default]
    First,
    /// All, as the text of an array.
    All,
    /// All, with the types of RESP3.
    Expanded,
}

/// A field of a hash, or a path.
pub(super) struct Source<'a> {
    field: std::borrow::Cow<'a, [u8]>,
    path: Option<Path<'a>>,
    /// Whether the text in a hash is read as a number.
    pub(super) is_numeric: bool,
    /// Whether [`Form::All`] shows a single scalar without brackets, as Redis does for a SORTABLE field.
    is_sortable: bool,
}

/// What a path may spend on a document.
fn budget(document: &dyn Document) -> Budget {
    Budget::new((1 << 16) + 16 * document.bytes())
}

fn cell(value: Value<'_>) -> Cell {
    match value.kind() {
        Kind::Null => Cell::Null,
        Kind::Boolean(truth) => Cell::truth(truth),
        Kind::Number(number) => Cell::Number(number.to_f64()),
        Kind::String(text) => Cell::Text(text.to_vec()),
        Kind::Array | Kind::Object => Cell::Text(print::plain(value)),
    }
}

fn expanded(value: Value<'_>) -> Answer {
    let children = value.children().flat_map(|(step, child)| {
        step.name()
            .map(|it| Answer::Bulk(it.to_vec()))
            .into_iter()
            .chain([expanded(child)])
    });
    match value.kind() {
        Kind::Array => Answer::Array(children.collect()),
        Kind::Object => Answer::Map(children.collect()),
        _ => cell(value).into_answer(true),
    }
}

/// The value by which a match is sorted: of an array, its first element.
fn leading(value: Value<'_>) -> Option<Cell> {
    match value.kind() {
        Kind::Array => value.children().next().map(|it| cell(it.1)),
        _ => Some(cell(value)),
    }
}

impl<'a> Source<'a> {
    pub(super) fn new(definition: &Definition, identifier: &'a [u8]) -> Result<Source<'a>> {
        let path = definition
            .is_json
            .then(|| Path::parse(identifier))
            .transpose()?;
        Ok(Source {
            field: identifier.into(),
            path,
            is_numeric: false,
            is_sortable: false,
        })
    }

    /// The field of the schema with a name, or else that of a hash.
    pub(super) fn named(definition: &'a Definition, name: &[u8]) -> Result<Source<'a>> {
        let Some((_, field)) = definition.field(name) else {
            return Ok(Source {
                field: name.to_vec().into(),
                path: None,
                is_numeric: false,
                is_sortable: false,
            });
        };
        let is_numeric = matches!(field.kind, Type::Numeric);
        Ok(Source {
            is_numeric,
            is_sortable: field.is(Flag::Sortable),
            ..Source::new(definition, &field.identifier)?
        })
    }

    /// The matches in a JSON document.
    pub(super) fn matches<'d>(&'d self, document: &'d dyn Document) -> Result<Vec<Value<'d>>> {
        let mut all = Vec::new();
        self.each_match(document, |value| all.push(value))?;
        Ok(all)
    }

    /// Calls `visit` for each match in a JSON document.
    pub(super) fn each_match<'d>(
        &'d self,
        document: &'d dyn Document,
        mut visit: impl FnMut(Value<'d>),
    ) -> Result<()> {
        if let Some((root, path)) = document.root().zip(self.path.as_ref()) {
            select::each(&budget(document), root, path, |value| {
                visit(value);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Its value in a document, as a sort key.
    pub(super) fn leading(&self, document: &dyn Document) -> Result<Option<Cell>> {
        Ok(match document.field(&self.field) {
            Some(text)
                if self.is_numeric
                    && let Some(value) = number(text) =>
            {
                Some(Cell::Number(value))
            }
            Some(text) => Some(Cell::Text(text.to_vec())),
            None => self
                .matches(document)?
                .first()
                .and_then(|&it| leading(it))
                .filter(|it| *it != Cell::Null),
        })
    }

    /// The same in a hash, with its text for a reply.
    pub(super) fn verbatim(&self, document: &dyn Document) -> Result<Option<Cell>> {
        let text = document
            .field(&self.field)
            .map(|it| Answer::Bulk(it.to_vec()));
        Ok(self
            .leading(document)?
            .zip(text)
            .map(|both| Cell::Matches(Box::new(both))))
    }

    /// Its value in a document, for a reply.
    pub(super) fn load(&self, document: &dyn Document, form: Form) -> Result<Option<Cell>> {
        if self.path.is_none() {
            return self.leading(document);
        }
        let (all, budget) = (self.matches(document)?, budget(document));
        let is_scalar =
            matches!(all[..], [one] if !matches!(one.kind(), Kind::Array | Kind::Object));
        let is_bare = form == Form::First || form == Form::All && self.is_sortable && is_scalar;
        let Some(&first) = all.first().filter(|_| !is_bare) else {
            return Ok(all.first().map(|&it| cell(it)));
        };
        // The budget also bounds the expanded form.
        let texts = all
            .iter()
            .map(|&it| Ok(print::text(&budget, print::Style::default(), it)?));
        let texts = texts.collect::<Result<Vec<Vec<u8>>>>()?;
        let answer = match form {
            Form::Expanded => Answer::Array(all.into_iter().map(expanded).collect()),
            _ => Answer::Bulk([b"[", &texts.join(&b',')[..], b"]"].concat()),
        };
        Ok(Some(Cell::Matches(Box::new((
            leading(first).unwrap_or(Cell::Null),
            answer,
        )))))
    }
}
