//! The error that makes a query derive the types of some tables from all of their rows, and run again.
//!
//! It crosses the connections between engines, so it is recognised by its text.

use datafusion::common::DataFusionError;

const MARK: &str = "does not fit the first rows of table set ";

/// A set of the tables of a query: a bit for each.
pub type Tables = u64;

/// The set of the table with this index. Tables may share a bit.
pub fn table(index: usize) -> Tables {
    1 << (index % Tables::BITS as usize)
}

/// The text of the error.
pub fn text(tables: Tables, reason: &str) -> String {
    format!("{reason}: it {MARK}{tables}")
}

/// The tables that an error names; none if it is another error.
pub fn tables(error: &DataFusionError) -> Tables {
    let text = error.to_string();
    let digits = text
        .rsplit_once(MARK)
        .and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
    digits.and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// A message without the part for the engine.
pub fn strip(message: &str) -> &str {
    message
        .rsplit_once(MARK)
        .map_or(message, |(start, _)| start.trim_end_matches(": it "))
}
