//! Fuzzes definitions, queries and expressions. Each line is a JSON document, or a command with tabs between its words.
//! One segment, and one for each document, must give the same rows.
#![cfg_attr(not(test), no_main)]

use std::cell::Cell;
use std::sync::Arc;

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::wire::request::OwnedArgs;
use marline_documents::json::parse::parse;
use marline_documents::json::value::Value;
use marline_indexes::search::catalog::Catalog;
use marline_indexes::search::document::{Changes, Document};
use marline_indexes::search::index::View;
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::{Request, Views};
use marline_indexes::search::results::Outcome;

struct Json(Vec<u8>);

impl Document for Json {
    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn whole_until_ms(&self) -> u64 {
        u64::MAX
    }

    fn at(&self, _: u64) -> Option<Arc<dyn Document>> {
        unreachable!("nothing expires")
    }

    fn field(&self, _: &[u8]) -> Option<&[u8]> {
        None
    }

    fn fields(&self) -> Vec<(&[u8], &[u8])> {
        Vec::new()
    }

    fn root(&self) -> Option<Value<'_>> {
        Some(Value::of_bytes(&self.0))
    }
}

fn reply(request: &Request<'_>, view: View) -> Option<String> {
    let (steps, views) = (
        Cell::new(0),
        Views {
            all: vec![view],
            at_ms: 0,
            progress: 1.0,
        },
    );
    let is_stopped = || steps.replace(steps.get() + 1) > 20_000;
    let outcome = request.run(views, &Allowance::new(1 << 22, &is_stopped));
    outcome.ok().map(rows)
}

fn rows(outcome: Outcome) -> String {
    match outcome {
        Outcome::Complete(answer) => format!("{answer:?}"),
        Outcome::Timed(entries) | Outcome::Page(entries) => format!("{entries:?}"),
        Outcome::Cursors(sides) => format!("{:?}", sides.map(|mut it| it.read(true))),
        Outcome::Cursor(mut cursor) => format!("{:?}", cursor.read(true)),
        Outcome::Profiled(outcome, _) => rows(*outcome),
    }
}

fuzz_target!(|data: &[u8]| {
    let (mut catalog, mut all, mut split) = (Catalog::default(), Changes::new(), View::default());
    for (number, line) in (0..16u8).zip(data.split(|&byte| byte == b'\n')) {
        let words = Vec::from_iter(line.split(|&byte| byte == b'\t'));
        if let Ok(flat) = parse(line, None) {
            let change = Changes::from([([number % 4].into(), Some(Arc::new(Json(flat)) as _))]);
            all.extend(change.clone());
            split = split.with(change);
        } else if let Ok(revision) =
            catalog.check(OwnedArgs::from_iter(words.iter().copied()).args())
        {
            catalog.apply(revision);
        } else if let Ok(request) = catalog
            .find(b"i")
            .and_then(|it| Request::parse(it, &words, true))
            && let Some(whole) = reply(&request, View::default().with(all.clone()))
            && let Some(divided) = reply(&request, split.clone())
        {
            // FT.INFO has the sizes of the segments.
            assert!(whole == divided || words.len() == 2, "{whole} {divided}");
        }
    }
});
