//! Splits a text into statements, and decides what each one does.

use datafusion::sql::sqlparser::tokenizer::Token;

use super::copy::Export;
use super::cursors::{Declaration, Fetch};
use super::link::{Failure, Result, SYNTAX};
use super::literals::word;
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

/// Whether the text of a statement is used without being planned, so that the session has to bind its parameters.
pub fn needs_literals(sql: &str) -> bool {
    let names_file = |at: usize| split_word(&sql[at..]).1.trim_start().starts_with('$');
    CONTROLS.contains(&&*split_word(sql).0.to_lowercase())
        || definitions::tag(sql).is_some()
        || find_into(sql).is_some_and(names_file)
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
