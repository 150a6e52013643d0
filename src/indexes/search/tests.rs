//! Documents and shards for the tests, without a store.

mod boxes;
mod cold;
mod collection;
mod graphs;
mod limits;
mod long_documents;
mod model;
mod parties;
mod replies;
mod segments;

use std::sync::Arc;

use super::catalog::Catalog;
use super::definition::Definition;
use super::document::Document;
use super::index::{Index, View};
use super::limits::Allowance;
use super::request::{Request, Views};
use super::results::Outcome;
use crate::json::answer::Answer;
use crate::json::parse::parse;
use crate::json::value::Value;
use crate::wire::request::OwnedArgs;

/// A hash, each of whose fields has its last millisecond; or the bytes of a JSON document.
#[derive(Clone, Default)]
struct Sample {
    fields: Vec<(String, String, u64)>,
    json: Option<Vec<u8>>,
}

impl Sample {
    /// A text of JSON, or fields such as `a=1;b=2`.
    fn of(text: &str) -> Sample {
        let json = parse(text.as_bytes(), None).ok();
        let pairs = text.split(';').filter_map(|it| it.split_once('='));
        Sample {
            fields: pairs
                .map(|it| (it.0.into(), it.1.into(), u64::MAX))
                .collect(),
            json,
        }
    }
}

impl Document for Sample {
    fn bytes(&self) -> usize {
        100
    }

    fn whole_until_ms(&self) -> u64 {
        self.fields.iter().map(|it| it.2).min().unwrap_or(u64::MAX)
    }

    fn at(&self, at_ms: u64) -> Option<Arc<dyn Document>> {
        let mut rest = self.clone();
        rest.fields.retain(|it| it.2 >= at_ms);
        (!rest.fields.is_empty()).then(|| Arc::new(rest) as _)
    }

    fn field(&self, name: &[u8]) -> Option<&[u8]> {
        Some(
            self.fields
                .iter()
                .find(|it| it.0.as_bytes() == name)?
                .1
                .as_bytes(),
        )
    }

    fn fields(&self) -> Vec<(&[u8], &[u8])> {
        self.fields
            .iter()
            .map(|it| (it.0.as_bytes(), it.1.as_bytes()))
            .collect()
    }

    fn root(&self) -> Option<Value<'_>> {
        self.json.as_deref().map(Value::of_bytes)
    }
}

/// The words of a line. Backticks enclose one with blanks.
fn words(line: &str) -> Vec<&[u8]> {
    let parts = line.split('`').enumerate();
    let words = parts.flat_map(|(at, it)| {
        if at % 2 == 1 {
            vec![it]
        } else {
            it.split_whitespace().collect()
        }
    });
    words.map(str::as_bytes).collect()
}

fn revise(catalog: &mut Catalog, line: &str) -> String {
    let revision = catalog.check(OwnedArgs::from_iter(words(line)).args());
    revision
        .map(|it| catalog.apply(it))
        .map_or_else(|it| it.0.into(), |()| "OK".into())
}

fn define(arguments: &str) -> Arc<Definition> {
    let mut catalog = Catalog::default();
    assert_eq!(
        revise(&mut catalog, &format!("FT.CREATE i {arguments}")),
        "OK"
    );
    Arc::clone(catalog.find(b"i").unwrap())
}

/// An index whose keys are `a`, `b` and so on.
fn index(arguments: &str, documents: &[&str]) -> Index {
    let mut index = Index::new(define(arguments));
    for (key, text) in (b'a'..).zip(documents) {
        index.put(&[key], Some(Arc::new(Sample::of(text))));
    }
    index
}

fn list(all: &[Answer]) -> String {
    let shown = all.iter().map(|answer| match answer {
        Answer::Simple(text) => text.to_string(),
        Answer::Integer(value) => value.to_string(),
        Answer::Double(value) => value.to_string(),
        Answer::Bulk(text) => String::from_utf8_lossy(text).into(),
        Answer::Array(all) | Answer::Map(all) => format!("({})", list(all)),
        other => format!("{other:?}"),
    });
    Vec::from_iter(shown).join(" ")
}

/// The reply to a command as text: nested lists are in parentheses.
fn reply(
    definition: &Definition,
    (all, at_ms): (Vec<View>, u64),
    allowance: &Allowance<'_>,
    line: &str,
) -> String {
    let (words, views) = (
        words(line),
        Views {
            all,
            at_ms,
            progress: 1.0,
        },
    );
    match Request::parse(definition, &words, false).and_then(|it| it.run(views, allowance)) {
        Ok(Outcome::Complete(Answer::Array(all) | Answer::Map(all)) | Outcome::Timed(all)) => {
            list(&all)
        }
        Ok(Outcome::Complete(other)) => panic!("{other:?} is no list"),
        Ok(Outcome::Cursors(sides)) => list(&sides.map(|mut it| it.read(false))),
        Ok(Outcome::Cursor(mut cursor)) => list(&[cursor.read(false), cursor.read(false)]),
        Ok(Outcome::Profiled(_, entries)) => list(&[super::results::map(entries)]),
        Ok(Outcome::Page(rows)) => list(&rows),
        Err(error) => error.0.into(),
    }
}

fn ask(index: &Index, line: &str) -> String {
    reply(
        index.definition(),
        (vec![index.view(true)], 0),
        &Allowance::new(1 << 28, &|| false),
        line,
    )
}
