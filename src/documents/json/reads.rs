//! Commands that read a document.
//!
//! A path with `$` gives an array with a result for each match, which is nil for a value of another type. A legacy path
//! gives the result for its first match.

use std::collections::BTreeSet;

use super::answer::{Answer, Format};
use super::budget::Budget;
use super::command::{Query, Read};
use super::error::{Error, NO_ARRAY, NO_KEY, NO_PATH, Result};
use super::flat::Kind;
use super::path::Path;
use super::print::{Printer, Style};
use super::select;
use super::value::{Value, nearest, position};

const NO_OBJECT: Error = Error::Rejected("Path does not exist or not an object");

/// Runs a read on the document of a key, if that exists.
///
/// # Errors
/// The reply of a command that fails.
pub fn run(
    budget: &Budget,
    root: Option<Value<'_>>,
    Read { path, query }: &Read<'_>,
) -> Result<Answer> {
    let answer = match (root, query) {
        (None, _) => without_key(query, path.is_legacy)?,
        (
            Some(root),
            Query::Get {
                others,
                format: Format::Text,
                style,
            },
        ) => text(budget, root, (path, others), *style)?,
        (Some(root), Query::Get { others, .. }) => {
            let answers = [path]
                .into_iter()
                .chain(others)
                .map(|path| of_all(budget, root, path, query));
            Answer::Array(answers.collect::<Result<_>>()?)
        }
        (Some(root), _) if path.is_legacy => match (select::first(budget, root, path)?, query) {
            (Some(value), _) => of_match(budget, value, query)?.ok_or_else(|| wrong_type(query))?,
            (None, Query::Type { .. } | Query::ObjectLength | Query::Names) => Answer::Nil,
            (None, _) => return Err(NO_PATH),
        },
        (Some(root), _) => of_all(budget, root, path, query)?,
    };
    Ok(match query {
        Query::Type { is_resp3: true } => Answer::Array(vec![answer]),
        _ => answer,
    })
}

fn without_key(query: &Query<'_>, is_legacy: bool) -> Result<Answer> {
    match (query, is_legacy) {
        (Query::Find { .. }, _) => Err(NO_PATH),
        (Query::Memory, true) => Ok(Answer::Integer(0)),
        (Query::Memory, false) => Ok(Answer::Array(Vec::new())),
        (Query::ObjectLength, false) => Err(NO_OBJECT),
        (Query::StringLength | Query::ArrayLength | Query::Names, false) => Err(NO_KEY),
        _ => Ok(Answer::Nil),
    }
}

/// The error for a legacy path whose match has another type.
fn wrong_type(query: &Query<'_>) -> Error {
    match query {
        Query::StringLength => Error::Expected("string"),
        Query::ObjectLength => Error::Expected("object"),
        Query::Find { .. } => Error::Expected("array"),
        Query::Names => NO_OBJECT,
        _ => NO_ARRAY,
    }
}

fn of_all(budget: &Budget, root: Value<'_>, path: &Path<'_>, query: &Query<'_>) -> Result<Answer> {
    let mut answers = Vec::new();
    select::each(budget, root, path, |value| {
        answers.push(of_match(budget, value, query)?.unwrap_or(Answer::Nil));
        Ok(())
    })?;
    Ok(Answer::Array(answers))
}

/// The result for one match; `None` if it has another type than the command needs.
fn of_match(budget: &Budget, value: Value<'_>, query: &Query<'_>) -> Result<Option<Answer>> {
    Ok(Some(match (query, value.kind()) {
        (Query::Get { format, style, .. }, _) => Answer::of(budget, *format, *style, value)?,
        (Query::Resp, _) => Answer::of(budget, Format::Resp, Style::default(), value)?,
        (Query::Type { .. }, _) => Answer::copy(budget, value.type_name().as_bytes())?,
        (Query::Memory, _) => Answer::count(value.bytes(budget)?),
        (Query::StringLength, Kind::String(text)) => Answer::count(text.len()),
        (Query::ArrayLength, Kind::Array) | (Query::ObjectLength, Kind::Object) => {
            Answer::count(value.count())
        }
        (Query::Names, Kind::Object) => {
            let names = value
                .children()
                .filter_map(|(step, _)| step.name())
                .map(|it| Answer::copy(budget, it));
            Answer::Array(names.collect::<Result<_>>()?)
        }
        (Query::Find { wanted, start, end }, Kind::Array) => {
            let count = value.count();
            let range = nearest(*start, count)..if *end == 0 {
                count
            } else {
                position(*end, count)
            };
            for (at, (_, element)) in range.clone().zip(value.slice(budget, range)?) {
                if element.equals(budget, Value::of_bytes(wanted), true)? {
                    return Ok(Some(Answer::count(at)));
                }
            }
            Answer::Integer(-1)
        }
        _ => return Ok(None),
    }))
}

/// JSON.GET as text. Several paths give an object with a member for each. They count as legacy paths if all are.
fn text(
    budget: &Budget,
    root: Value<'_>,
    (first, others): (&Path<'_>, &[Path<'_>]),
    style: Style<'_>,
) -> Result<Answer> {
    let (paths, mut printer) = (
        [first].into_iter().chain(others),
        Printer::new(budget, style),
    );
    let is_legacy = paths.clone().all(|it| it.is_legacy);
    let print = |printer: &mut Printer<'_>, path: &Path<'_>| match is_legacy {
        true => printer.root(select::first(budget, root, path)?.ok_or(NO_PATH)?),
        false => printer.container(*b"[]", |printer| {
            select::each(budget, root, path, |value| {
                printer.next(None).and_then(|()| printer.root(value))
            })
        }),
    };
    match others.is_empty() {
        true => print(&mut printer, first)?,
        false => printer.container(*b"{}", |printer| {
            let mut seen = BTreeSet::new();
            paths
                .filter(|it| seen.insert(it.text))
                .try_for_each(|path| {
                    printer.next(Some(path.text))?;
                    print(printer, path)
                })
        })?,
    }
    Ok(Answer::Bulk(printer.out))
}
