//! Splits a text into statements, and decides what each one does.

use datafusion::sql::sqlparser::tokenizer::Token;

use super::copy::Export;
use super::cursors::{Declaration, Fetch};
use super::link::{Failure, Result, SYNTAX};
use super::literals::word;
use super::places::{self, Place};
use crate::definitions;
use crate::statement::{find_into, split_word};
use crate::syntax::dialect;

/// The first words of the statements that change only the session.
const CONTROLS: [&str; 14] = [
    "abort",
    "begin",
    "close",
    "commit",
    "deallocate",
    "discard",
    "end",
    "release",
    "reset",
    "rollback",
    "savepoint",
    "set",
    "start",
    "unlisten",
];

/// What a statement does.
pub enum Action {
    Nothing,
    /// It changes the session: its words.
    Control(Vec<String>),
    /// It changes tables, keys or files: its text.
    Write(String),
    Query(String),
    Copy(Export),
    Declare(Declaration),
    Fetch(Fetch),
}

/// The statements in a text, without the comments around them. The last one has all from an invalid token on.
pub fn split(sql: &str) -> Vec<String> {
    let text = format!("{sql}\n;");
    let (mut all, mut start, mut end) = (Vec::new(), None, 0);
    for (token, bytes) in dialect::tokens(&text) {
        match token {
            Token::SemiColon => all.extend(start.take().map(|start| text[start..end].to_owned())),
            _ => start = start.or(Some(bytes.start)),
        }
        end = bytes.end;
    }
    all.extend(sql.get(start.unwrap_or(end)..).map(str::to_owned));
    all
}

/// The places whose parameters the session has to bind, because the engine does not plan that text: all of them, or the
/// name of a file after `INTO`.
pub fn unplanned_places(sql: &str) -> Result<Vec<Place>> {
    let mut all = places::find(sql);
    if CONTROLS.contains(&&*split_word(sql).0.to_lowercase()) || definitions::tag(sql).is_some() {
        return Ok(all);
    }
    let target = find_into(sql).map_or("", |at| sql[at + "INTO".len()..].trim_start());
    let (start, word) = (sql.len() - target.len(), split_word(target).0);
    let is_prefix = word.starts_with("key:");
    all.retain(|it| {
        it.bytes.start == start
            || is_prefix && (start..start + word.len()).contains(&it.bytes.start)
    });
    if is_prefix && !all.is_empty() {
        let text =
            "the prefix of INTO key: cannot have a parameter: make it a part of the first column";
        return Err(Failure::new(SYNTAX, text));
    }
    Ok(all)
}

impl Action {
    /// The action of one statement.
    pub fn parse(sql: String) -> Result<Action> {
        let (words, places): (Vec<_>, Vec<_>) = dialect::tokens(&sql)
            .into_iter()
            .map(|it| (word(it.0), it.1))
            .unzip();
        let action = match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            _ if sql.is_empty() => Action::Nothing,
            [first, ..] if CONTROLS.contains(first) => Action::Control(words),
            ["copy", ..] => Action::Copy(Export::parse(&sql)?),
            all @ ["declare", ..] => {
                Action::Declare(Declaration::parse(all, |at| sql[places[at].end..].trim())?)
            }
            all @ ["fetch" | "move", ..] => Action::Fetch(Fetch::parse(all)?),
            ["table", "list"] => Action::Query("SHOW TABLES".to_owned()),
            ["table", second, ..] if !matches!(*second, "add" | "drop") => Action::Query(sql),
            ["explain" | "insert", ..] => Action::Query(sql),
            _ if is_write(&sql) => Action::Write(sql),
            _ => Action::Query(sql),
        };
        if matches!(action, Action::Copy(_) | Action::Declare(_))
            && action.sql().is_some_and(is_write)
        {
            return Err(Failure::new(
                SYNTAX,
                "COPY and DECLARE need a query that only reads",
            ));
        }
        Ok(action)
    }

    /// The text that the node runs.
    pub fn sql(&self) -> Option<&str> {
        match self {
            Action::Write(sql)
            | Action::Query(sql)
            | Action::Copy(Export { sql, .. })
            | Action::Declare(Declaration { sql, .. }) => Some(sql),
            Action::Nothing | Action::Control(_) | Action::Fetch(_) => None,
        }
    }
}

fn is_write(sql: &str) -> bool {
    definitions::tag(sql).is_some() || find_into(sql).is_some()
}
