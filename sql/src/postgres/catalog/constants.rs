//! Replaces `current_user`, `version()` and their kin by their values, and removes `pg_catalog.` before names.
//!
//! This works on tokens, so the rest of a query keeps its text, whatever its dialect.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::AtomicBool;

use datafusion::common::Result;
use datafusion::execution::SessionState;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::calls::is_system_function;
use super::compiler::{Compiler, Env, Run, Scope, Stop};
use super::definitions::parser;
use super::objects::Objects;
use super::values::Type;
use crate::postgres::literals::quote;
use crate::syntax::dialect;

/// Functions that need no parentheses.
const KEYWORDS: [&str; 4] = [
    "current_catalog",
    "current_schema",
    "current_user",
    "session_user",
];
/// Words that end the list of result columns.
const CLAUSES: [&str; 10] = [
    "except",
    "from",
    "group",
    "having",
    "intersect",
    "into",
    "limit",
    "order",
    "union",
    "where",
];
/// Tokens in the arguments of one call, whose evaluation cannot be cancelled.
const CALL_TOKENS_MAX: usize = 64;
/// Bytes of the catalog's rows that one call may read.
const BYTES_MAX: usize = 16 << 20;

/// The tokens of a text: unquoted words in lower case and signs, each with its bytes. Other tokens are `?`.
fn words(sql: &str) -> Vec<(String, Range<usize>)> {
    let word = |token| match token {
        Token::Word(word) if word.quote_style.is_none() => word.value.to_ascii_lowercase(),
        Token::LParen
        | Token::RParen
        | Token::LBracket
        | Token::RBracket
        | Token::Comma
        | Token::Period
        | Token::SemiColon => token.to_string(),
        _ => "?".to_owned(),
    };
    dialect::tokens(sql)
        .into_iter()
        .map(|(token, bytes)| (word(token), bytes))
        .collect()
}

/// Whether [`replace`] may change a text.
pub fn occur_in(sql: &str) -> bool {
    words(sql)
        .iter()
        .any(|it| it.0 == "pg_catalog" || is_system_function(&it.0))
}

/// The literal for a call; `None` if it is no text, or depends on a row.
fn literal(call: &str, state: &SessionState, objects: &Objects) -> Result<Option<String>> {
    let mut compiler = Compiler::new(state);
    compiler.scopes.push(Scope::default());
    let value = parser(call).and_then(|mut it| compiler.expr(&it.parse_expr()?));
    let Some(value) = value.ok().filter(|it| matches!(it.kind, Type::Text(_))) else {
        return Ok(None);
    };
    let is_cancelled = AtomicBool::new(false);
    let run = &Run::new(objects, BYTES_MAX, &is_cancelled);
    match (value.eval)(&Env {
        run,
        parts: &[],
        outer: None,
    }) {
        Ok(value) => Ok(Some(format!(
            "CAST({} AS TEXT)",
            value.text().map_or("NULL".to_owned(), quote)
        ))),
        Err(Stop::Pending(_)) => Ok(None),
        Err(Stop::Failed(error)) => Err(error),
    }
}

/// The number of tokens in the call of a system function at the start of `words`. A call with a subquery or another
/// such call in its arguments has none.
fn call_length(words: &[(String, Range<usize>)]) -> Option<usize> {
    let name = words
        .first()
        .map(|it| &*it.0)
        .filter(|it| is_system_function(it))?;
    match words.get(1).map(|it| &*it.0) {
        Some("(") => {}
        next => return (KEYWORDS.contains(&name) && next != Some(".")).then_some(1),
    }
    let mut depth = 0;
    let mut arguments = words[1..]
        .iter()
        .take(CALL_TOKENS_MAX)
        .take_while(|it| it.0 != "select" && !is_system_function(&it.0));
    let last = arguments.position(|it| {
        depth += i32::from(it.0 == "(") - i32::from(it.0 == ")");
        depth == 0
    });
    Some(last? + 2)
}

/// The query with literals instead of the calls that return a constant text.
///
/// # Errors
/// Such a call fails.
pub fn replace(sql: &str, state: &SessionState, objects: &Objects) -> Result<String> {
    let words = words(sql);
    let word = |at: usize| words.get(at).map_or(";", |it| &*it.0);
    // For each open parenthesis, whether its result columns are being listed.
    let (mut lists, mut text, mut copied, mut at) = (vec![false], String::new(), 0, 0);
    // DataFusion rejects two columns with the same name.
    let mut names = BTreeSet::new();
    while let Some((own, bytes)) = words.get(at) {
        let before = word(at.wrapping_sub(1));
        let is_qualified = own == "pg_catalog" && word(at + 1) == "." && at + 2 < words.len();
        let name = if is_qualified { at + 2 } else { at };
        let is_table =
            before == "join" || before == "from" && word(at.wrapping_sub(2)) != "distinct";
        if let Some(length) =
            call_length(&words[name..]).filter(|_| before != "." && before != "as" && !is_table)
            && let end = words[name + length - 1].1.end
            && let Some(literal) = literal(&sql[words[name].1.start..end], state, objects)?
        {
            text.extend([&sql[copied..bytes.start], &literal]);
            (copied, at) = (end, name + length);
            let is_last = [",", ")", ";"].contains(&word(at)) || CLAUSES.contains(&word(at));
            if lists.last() == Some(&true)
                && ["select", "distinct", ","].contains(&before)
                && is_last
                && names.insert(word(name))
            {
                text += &format!(" AS \"{}\"", word(name));
            }
            continue;
        }
        match &**own {
            _ if is_qualified && word(at.wrapping_sub(2)) != "operator" => {
                text += &sql[copied..bytes.start];
                copied = words[name].1.start;
            }
            "(" | "[" => lists.push(false),
            ")" | "]" => _ = lists.pop(),
            _ if own == "select" || CLAUSES.contains(&&**own) => {
                lists.pop();
                lists.push(own == "select");
                names.clear();
            }
            _ => {}
        }
        at += 1;
    }
    Ok(text + &sql[copied..])
}
