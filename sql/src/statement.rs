//! What Marline adds to the text of a query: `AS format` before it, and `INTO target`.

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::Token;

use crate::output::Rows;
use crate::syntax::dialect;

/// Where a result goes.
pub enum Target {
    /// To the client.
    Client,
    /// To a new file with this name.
    File(String),
    /// To hashes with this prefix.
    Keys(String),
}

/// A query with its options.
pub struct Statement {
    /// The format of the result; `None`: that of the connection.
    pub rows: Option<Rows>,
    /// Where the result goes.
    pub target: Target,
    /// The text for DataFusion.
    pub sql: String,
}

/// The first word of a text, and the rest.
pub fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace).unwrap_or((text, ""))
}

impl Statement {
    /// Parses `[AS <TABLE|CSV|JSON|SPREADSHEET>] query`, with `INTO <'file'|key:prefix>` before, in or after the query.
    ///
    /// # Errors
    /// An option is invalid, or the query is missing.
    pub fn parse(text: &str) -> Result<Statement> {
        let (target, text) = take_target(text.trim().trim_end_matches(';'))?;
        let (rows, sql) = match split_word(&text) {
            (word, rest) if word.eq_ignore_ascii_case("AS") => {
                let (format, sql) = split_word(rest);
                let rows = match format.to_ascii_uppercase().as_str() {
                    "TABLE" => Rows::Table,
                    "CSV" => Rows::Csv,
                    "JSON" => Rows::Json,
                    "SPREADSHEET" => Rows::Spreadsheet,
                    _ => {
                        return plan_err!("AS must be followed by TABLE, CSV, JSON or SPREADSHEET");
                    }
                };
                (Some(rows), sql.trim())
            }
            _ => (None, text.trim()),
        };
        if sql.is_empty() {
            return plan_err!("a query is missing, for example: SQL SELECT count(*) FROM keys");
        }
        Ok(Statement {
            rows,
            target,
            sql: sql.to_owned(),
        })
    }
}

/// The target of a query, and the text without its clause.
fn take_target(text: &str) -> Result<(Target, String)> {
    let is_insert = split_word(text).0.eq_ignore_ascii_case("INSERT");
    let Some(at) = find_into(text).filter(|_| !is_insert) else {
        return Ok((Target::Client, text.to_owned()));
    };
    let value = text[at + "INTO".len()..].trim_start();
    let file = match dialect::tokens(value).into_iter().next() {
        Some((Token::SingleQuotedString(name), bytes)) if value.starts_with('\'') => {
            Some((name, &value[bytes.end..]))
        }
        _ => None,
    };
    let (word, after) = split_word(value);
    let (target, after) = match (file, word.strip_prefix("key:")) {
        (Some((name, after)), _) => (Target::File(name), after),
        (None, Some(prefix)) => (Target::Keys(prefix.to_owned()), after),
        (None, None) => return plan_err!("INTO must be followed by 'file' or key:prefix"),
    };
    Ok((target, format!("{} {after}", &text[..at])))
}

/// The offset of the keyword `INTO`, unless it is a part of a name such as `a.into`.
pub fn find_into(text: &str) -> Option<usize> {
    dialect::tokens(text)
        .into_iter()
        .find_map(|(token, bytes)| {
            let is_name = text[..bytes.start].ends_with('.') || text[bytes.end..].starts_with('.');
            (matches!(token, Token::Word(it) if it.keyword == Keyword::INTO) && !is_name)
                .then_some(bytes.start)
        })
}
