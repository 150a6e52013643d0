//! Reads replies of all formats, and checks what a query's reply must satisfy by itself.

use std::collections::BTreeSet;

use super::commands::{Form, KEYS, Names, PREFIXES, Query, Unit};
use super::model::{EXISTS, NIL, NO_INDEX, NO_KEY};

/// The error of a query that has reached its time limit.
pub const TIMEOUT: &str = "-timeout";
/// The error of a read that lacks memory, or whose index does. The other commands of its unit take effect.
pub const NO_MEMORY: &str = "-oom";
/// The expected errors, and a word for each.
const ERRORS: [(&str, &str); 9] = [
    ("-ERR no such key", NO_KEY),
    (
        "-ERR could not perform this operation on a key that doesn't exist",
        NO_KEY,
    ),
    ("-ERR new objects must be created at the root", NO_KEY),
    ("-Unknown index name", NO_INDEX),
    ("-Index already exists", EXISTS),
    ("-SEARCH_QUERY_BAD Duplicate field in schema - m", EXISTS),
    ("-SEARCH_TIMEOUT Timeout limit was reached", TIMEOUT),
    (
        "-OOM the index does not fit into the memory: drop it, delete keys, or add memory",
        NO_MEMORY,
    ),
    (
        "-OOM the node would exceed the memory of its process: nothing was changed",
        NO_MEMORY,
    ),
];

/// A document in the reply to a query.
#[derive(Debug)]
pub struct Row {
    key: String,
    score: Option<f64>,
    /// As [`shown`](super::model::shown) has them.
    fields: String,
}

/// For each command of a unit, the values in its reply without their arrays and quotes.
pub fn split(reply: &str, unit: &Unit) -> Vec<Vec<String>> {
    let text = ERRORS
        .iter()
        .fold(reply.replace(['"', '\\'], ""), |text, (error, word)| {
            text.replace(error, word)
        });
    let (mut parts, mut missing) = (Vec::new(), 0);
    for word in text.split(' ').skip((unit.form != Form::Alone).into()) {
        if missing == 0 {
            parts.push(Vec::new());
            missing = 1;
        }
        missing -= 1;
        match word.strip_prefix('*') {
            Some(count) => missing += count.parse::<usize>().unwrap(),
            None => parts.last_mut().unwrap().push(word.to_owned()),
        }
    }
    assert!(
        parts.len() == unit.commands.len(),
        "unexpected reply to {unit:?}: {reply}"
    );
    parts
}

fn value<'w>(words: &'w [String], name: &str) -> Option<&'w str> {
    words
        .iter()
        .skip_while(|it| *it != name)
        .nth(1)
        .map(String::as_str)
}

fn total(words: &[String]) -> &str {
    value(words, "total_results").unwrap_or(&words[0])
}

/// The documents in a reply. Each key must occur once, and all documents of an index must fit their total.
pub fn rows(query: Query, words: &[String]) -> Vec<Row> {
    let is_key = |word: &String| PREFIXES.iter().any(|it| word.starts_with(it));
    let row = |words: &[String]| Row {
        key: words[0].clone(),
        score: value(words, "score").unwrap_or(&words[1]).parse().ok(),
        fields: ["n", "t"]
            .map(|it| value(words, it).unwrap_or_default())
            .join("/"),
    };
    let rows = Vec::from_iter(words.chunk_by(|_, next| !is_key(next)).skip(1).map(row));
    let keys = BTreeSet::from_iter(rows.iter().map(|it| &it.key));
    assert!(
        keys.len() == rows.len(),
        "a query has returned a key twice: {rows:?}"
    );
    assert!(
        !query.is_shared() || total(words) == rows.len().to_string(),
        "the total of a query is not the number of its rows: {words:?}"
    );
    rows
}

/// Computes BM25 for the word `fox` from all documents.
pub fn check_scores(rows: &[Row]) {
    let count = |row: &Row, word| row.fields.matches(word).count() as f64;
    let length = |row: &Row| count(row, "fox") + count(row, "owl");
    let matches = || rows.iter().filter(|it| it.fields.contains("fox"));
    let (all, matching) = (rows.len() as f64, matches().count() as f64);
    let mean_length = rows.iter().map(length).sum::<f64>() / all;
    let rarity = (1.0 + (all - matching + 0.5) / (matching + 0.5)).ln();
    for row in matches() {
        let frequency = count(row, "fox");
        let score = rarity * frequency * 2.2
            / (frequency + 1.2 * (0.25 + 0.75 * length(row) / mean_length));
        assert!(
            row.score.is_some_and(|it| (it / score - 1.0).abs() < 1e-5),
            "a score does not follow from all documents: expected {score} for {row:?} among {rows:?}"
        );
    }
    assert!(
        rows.is_sorted_by(|one, next| one.score >= next.score),
        "the best rows are not the first: {rows:?}"
    );
}

/// The fields of each key of a group.
pub fn of_group(names: Names, rows: &[Row]) -> [String; KEYS] {
    std::array::from_fn(|at| {
        let key = names.key(at);
        rows.iter()
            .find(|it| it.key == key)
            .map_or(NIL, |it| &it.fields)
            .to_owned()
    })
}

/// The reply to a query as the model has it.
pub fn result(query: Query, names: Names, words: &[String], rows: &[Row]) -> String {
    match query {
        Query::Scored | Query::Loaded => of_group(names, rows).join(" "),
        Query::Page | Query::Nearest => format!(
            "{} {}",
            total(words),
            Vec::from_iter(rows.iter().map(|it| &*it.fields)).join(" ")
        ),
        Query::Sum => value(words, "sum").unwrap_or("0").to_owned(),
        Query::Count => total(words).to_owned(),
    }
}
