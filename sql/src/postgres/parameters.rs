//! Replaces `$1` and so on by literals, so that a parameter is compared and optimised as a constant is.
//!
//! The engine's own tokenizer finds them, and each value is a parsed number or in quotes: it cannot become SQL.

use std::ops::Range;

use bytes::Bytes;
use chrono::{DateTime, NaiveDate};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::link::{Failure, LIMIT, MESSAGE_BYTES_MAX, Result, UNSUPPORTED, VIOLATION};
use super::literals::quote;
use super::types;
use crate::syntax::dialect;

/// The index of each parameter in a statement, and its bytes.
fn places(sql: &str) -> impl Iterator<Item = (usize, Range<usize>)> {
    dialect::tokens(sql)
        .into_iter()
        .filter_map(|(token, bytes)| match token {
            Token::Placeholder(name) => Some((
                name.strip_prefix('$')?
                    .parse::<u16>()
                    .ok()?
                    .checked_sub(1)?
                    .into(),
                bytes,
            )),
            _ => None,
        })
}

/// The number of parameters that a statement needs.
pub fn count(sql: &str) -> usize {
    places(sql).map(|it| it.0 + 1).max().unwrap_or(0)
}

/// The statement with these values. `kinds`: their types, at least [`count`]; 0 if the client has named none.
pub fn bind(sql: &str, kinds: &[u32], values: &[Option<Bytes>], formats: &[i16]) -> Result<String> {
    if values.len() != kinds.len() {
        return Err(Failure::new(
            VIOLATION,
            format!(
                "the statement has {} parameters, not {}",
                kinds.len(),
                values.len()
            ),
        ));
    }
    let (mut bound, mut end) = (String::new(), 0);
    for (at, bytes) in places(sql) {
        let (kind, name) = (kinds[at], &sql[bytes.clone()]);
        if kind != 0 && types::find(kind).is_none() {
            return Err(Failure::new(
                UNSUPPORTED,
                format!(
                    "the type {kind} of the parameter {name} is not supported: send a text, a number or a time"
                ),
            ));
        }
        let literal = match &values[at] {
            None => Some(typed(kind, "NULL")),
            Some(value) if types::is_binary(formats, at) => {
                as_text(kind, value).and_then(|it| literal(kind, &it))
            }
            Some(value) => str::from_utf8(value).ok().and_then(|it| literal(kind, it)),
        };
        let literal = literal.ok_or_else(|| {
            Failure::new(
                "22P02",
                format!("the parameter {name} is not valid for its type"),
            )
        })?;
        bound.extend([&sql[end..bytes.start], " ", &literal, " "]);
        end = bytes.end;
        if bound.len() > 2 * MESSAGE_BYTES_MAX {
            return Err(Failure::new(
                LIMIT,
                format!(
                    "with its parameters, the statement is longer than {} MiB",
                    MESSAGE_BYTES_MAX >> 19
                ),
            ));
        }
    }
    Ok(bound + &sql[end..])
}

fn typed(kind: u32, literal: &str) -> String {
    let name = match kind {
        types::INT2 | types::INT4 | types::INT8 => "Int64",
        types::BOOL => "Boolean",
        types::BYTEA => "Binary",
        types::FLOAT4 => "Float32",
        types::FLOAT8 => "Float64",
        types::NUMERIC => "Decimal128(38, 0)",
        types::DATE => "Date32",
        types::TIME => "Time64(Nanosecond)",
        types::TIMESTAMP => "Timestamp(Microsecond, None)",
        types::TIMESTAMPTZ => "Timestamp(Microsecond, Some(\"+00:00\"))",
        types::INTERVAL => "Interval(MonthDayNano)",
        _ => return literal.to_owned(),
    };
    format!("arrow_cast({literal}, '{name}')")
}

fn literal(kind: u32, text: &str) -> Option<String> {
    Some(match kind {
        types::INT2 | types::INT4 | types::INT8 => {
            format!("({})", text.trim().parse::<i64>().ok()?)
        }
        types::NUMERIC if text.contains(char::is_alphabetic) => typed(types::FLOAT8, &quote(text)),
        types::NUMERIC => format!(
            "CAST({} AS DECIMAL(38, {}))",
            quote(text),
            text.split_once('.').map_or(0, |it| it.1.len())
        ),
        types::BYTEA => format!(
            "X'{}'",
            text.strip_prefix("\\x")
                .filter(|it| it.bytes().all(|it| it.is_ascii_hexdigit()))?
        ),
        types::INTERVAL => typed(
            kind,
            &quote(&Vec::from_iter(text.split(' ').map(with_units)).join(" ")),
        ),
        _ => typed(kind, &quote(text)),
    })
}

/// A word of an interval as Arrow reads it: `1 hours 30 minutes` for `1:30`.
fn with_units(word: &str) -> String {
    if !word.contains(':') {
        return word.to_owned();
    }
    let sign = if word.starts_with('-') { "-" } else { "" };
    let parts = word
        .trim_start_matches(['+', '-'])
        .splitn(3, ':')
        .zip(["hours", "minutes", "seconds"]);
    Vec::from_iter(parts.map(|(amount, unit)| format!("{sign}{amount} {unit}"))).join(" ")
}

/// The text of a binary value.
fn as_text(kind: u32, bytes: &[u8]) -> Option<String> {
    let integer = |bytes: &[u8]| {
        (bytes.len() <= 8).then(|| {
            let (first, rest) = bytes.split_first()?;
            Some(rest.iter().fold(i64::from(first.cast_signed()), |sum, it| {
                sum << 8 | i64::from(*it)
            }))
        })?
    };
    let time =
        || DateTime::from_timestamp_micros(integer(bytes)?.checked_add(types::EPOCH_MICROS)?);
    Some(match kind {
        types::BOOL | types::INT2 | types::INT4 | types::INT8 => integer(bytes)?.to_string(),
        types::FLOAT4 => f32::from_be_bytes(bytes.try_into().ok()?).to_string(),
        types::FLOAT8 => f64::from_be_bytes(bytes.try_into().ok()?).to_string(),
        types::NUMERIC => types::decode_numeric(bytes)?,
        types::BYTEA => bytes
            .iter()
            .fold("\\x".to_owned(), |text, it| text + &format!("{it:02x}")),
        types::DATE => NaiveDate::from_epoch_days(
            i32::try_from(integer(bytes)?)
                .ok()?
                .checked_add(types::EPOCH_DAYS)?,
        )?
        .to_string(),
        types::TIME => time()?.time().to_string(),
        types::TIMESTAMP | types::TIMESTAMPTZ => time()?.naive_utc().to_string(),
        types::INTERVAL => format!(
            "{} months {} days {} microseconds",
            integer(bytes.get(12..)?)?,
            integer(&bytes[8..12])?,
            integer(&bytes[..8])?
        ),
        _ => str::from_utf8(bytes).ok()?.to_owned(),
    })
}
