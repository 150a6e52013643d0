//! The places of `$1` and so on in a statement, and what the words around each reveal about its type.

use std::ops::Range;

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Token;

use super::link::MESSAGE_BYTES_MAX;
use super::types;
use crate::syntax::dialect;

/// Tokens that the name of a type may have, as in `timestamp(3) without time zone[]`.
const TYPE_TOKENS_MAX: usize = 12;

/// The use of a parameter in one place.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The operand of a cast to this type.
    Cast(u32),
    /// A number of rows, or a bound of a series.
    Count,
    /// The factor of an interval.
    Factor,
    /// A text that the planner has to read, and an example that it accepts.
    Word(&'static str),
    /// The array of `ANY` or `ALL`, whose keyword begins at `start`. `is_list`: it means `IN` or `NOT IN`.
    Array {
        start: usize,
        is_list: bool,
    },
    /// An operand of `+` or `-`.
    Summand,
    Other,
}

/// One occurrence of a parameter.
#[derive(Clone)]
pub struct Place {
    /// 0 for `$1`.
    pub index: usize,
    pub bytes: Range<usize>,
    pub role: Role,
}

impl Role {
    /// The type of the parameter, if it does not depend on a table.
    pub fn kind(self) -> Option<u32> {
        match self {
            Role::Cast(kind) => Some(kind),
            Role::Count => Some(types::INT8),
            Role::Factor => Some(types::FLOAT8),
            Role::Word(_) => Some(types::TEXT),
            Role::Array { .. } | Role::Summand | Role::Other => None,
        }
    }
}

/// The index of a parameter such as `$1`.
pub fn index(name: &str) -> Option<usize> {
    name.strip_prefix('$')?
        .parse::<usize>()
        .ok()?
        .checked_sub(1)
}

/// All places in a statement.
pub fn find(sql: &str) -> Vec<Place> {
    if !sql.contains('$') {
        return Vec::new();
    }
    let tokens = dialect::tokens(sql);
    let word = |(token, _): &(Token, _)| match token {
        Token::SingleQuotedString(_) => "'".to_owned(),
        other => other.to_string().to_lowercase(),
    };
    let words: Vec<_> = tokens.iter().map(word).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let role = |at: usize| match (&words[..at], &words[at + 1..]) {
        (_, ["::", ..]) | ([.., "cast" | "try_cast", "("], ["as", ..]) => {
            Role::Cast(named_type(&tokens[at + 2..]).unwrap_or(types::TEXT))
        }
        ([.., "any" | "all" | "some", "("], [")", ..]) => Role::Array {
            start: tokens[at - 2].1.start,
            is_list: matches!(
                words[..at],
                [.., "=", "any" | "some", _] | [.., "<>", "all", _]
            ),
        },
        ([.., "generate_series" | "range", "("], [",", ..])
        | ([.., "generate_series" | "range", "(", _, ","], [")", ..]) => Role::Count,
        ([.., "limit" | "offset"] | [.., "fetch", "first" | "next"], _)
        | (_, ["preceding" | "following", ..]) => Role::Count,
        (_, ["*", "interval", ..]) | ([.., "interval", "'", "*"], _) => Role::Factor,
        ([.., "->" | "->>"] | [.., "date_part" | "date_trunc", "("], _) => Role::Word("day"),
        ([.., "into"], _) => Role::Word("result.csv"),
        ([.., "time", "zone"] | [.., "timezone", "("], _) => Role::Word("UTC"),
        ([.., "+" | "-"], _) | (_, ["+" | "-", ..]) => Role::Summand,
        _ => Role::Other,
    };
    let place = |(at, (token, bytes)): (usize, &(Token, Range<usize>))| match token {
        Token::Placeholder(name) => Some(Place {
            index: index(name).filter(|it| *it < u16::MAX.into())?,
            bytes: bytes.clone(),
            role: role(at),
        }),
        _ => None,
    };
    tokens.iter().enumerate().filter_map(place).collect()
}

/// The type whose name the tokens begin with.
fn named_type(tokens: &[(Token, Range<usize>)]) -> Option<u32> {
    let tokens = tokens.iter().take(TYPE_TOKENS_MAX).map(|it| it.0.clone());
    let mut parser = Parser::new(&GenericDialect).with_tokens(tokens.collect());
    let name = parser.parse_data_type().ok()?.to_string().to_lowercase();
    let name = match (name.split_once('('), name.split_once(')')) {
        (Some((before, _)), Some((_, after))) => format!("{before}{after}"),
        _ => name,
    };
    let element = match name
        .trim_start_matches("pg_catalog.")
        .trim_end_matches("[]")
    {
        "int" => "int4",
        "decimal" => "numeric",
        "double" | "float" => "float8",
        "char" => "text",
        other => other,
    };
    let found = (types::ALL.iter()).find(|it| it.name == element || it.title == element)?;
    Some(if name.ends_with("[]") {
        found.array
    } else {
        found.id
    })
}

/// The statement with a text for each of its places.
///
/// # Errors
/// Those of `text`, or the result is too long.
pub fn replace(
    sql: &str,
    places: &[Place],
    text: impl Fn(&Place) -> Result<String>,
) -> Result<String> {
    let (mut replaced, mut end) = (String::new(), 0);
    for place in places {
        replaced.extend([&sql[end..place.bytes.start], " ", &text(place)?, " "]);
        end = place.bytes.end;
        if replaced.len() > 2 * MESSAGE_BYTES_MAX {
            return plan_err!(
                "with its parameters, the statement is longer than {} MiB",
                MESSAGE_BYTES_MAX >> 19
            );
        }
    }
    Ok(replaced + &sql[end..])
}
