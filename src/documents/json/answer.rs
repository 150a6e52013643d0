//! The replies of commands, before they are encoded for a connection.

use super::budget::Budget;
use super::error::Result;
use super::flat::{Kind, Step};
use super::number::Number;
use super::print::{self, Style};
use super::value::Value;

/// A reply, with the types of RESP3.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// No value.
    Nil,
    /// A simple string, such as `OK`.
    Simple(&'static str),
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// An array.
    Array(Vec<Answer>),
    /// Names and their values, in turn.
    Map(Vec<Answer>),
}

/// How a reply shows a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// As JSON text.
    Text,
    /// `FORMAT EXPAND1`: strings and containers as JSON text, and other values in their type.
    Scalars,
    /// `FORMAT EXPAND`: all values in their type.
    Expanded,
    /// JSON.RESP: with the types of RESP2. A container is an array that begins with its bracket.
    Resp,
}

impl Answer {
    pub(super) fn count(count: usize) -> Answer {
        Answer::Integer(count as i64)
    }

    pub(super) fn number(number: Number) -> Answer {
        match number {
            Number::Integer(value) if let Ok(value) = value.try_into() => Answer::Integer(value),
            _ => Answer::Double(number.to_f64()),
        }
    }

    pub(super) fn copy(budget: &Budget, bytes: &[u8]) -> Result<Answer> {
        budget.spend_bytes(size_of::<Answer>() + bytes.len())?;
        Ok(Answer::Bulk(bytes.to_vec()))
    }

    pub(super) fn of(
        budget: &Budget,
        format: Format,
        style: Style<'_>,
        value: Value<'_>,
    ) -> Result<Answer> {
        budget.spend_bytes(size_of::<Answer>())?;
        Ok(match (format, value.kind()) {
            (Format::Text, _) | (Format::Scalars, Kind::String(_) | Kind::Array | Kind::Object) => {
                Answer::Bulk(print::text(budget, style, value)?)
            }
            (_, Kind::Null) => Answer::Nil,
            (Format::Resp, Kind::Boolean(value)) => {
                Answer::Simple(if value { "true" } else { "false" })
            }
            (_, Kind::Boolean(value)) => Answer::Boolean(value),
            (_, Kind::Number(number)) => Answer::number(number),
            (_, Kind::String(text)) => Answer::copy(budget, text)?,
            (_, kind @ (Kind::Array | Kind::Object)) => {
                let bracket = Answer::Simple(if kind == Kind::Array { "[" } else { "{" });
                let mut all = Vec::from_iter((format == Format::Resp).then_some(bracket));
                for (step, child) in value.children() {
                    if let Step::Name(name) = step {
                        all.push(Answer::copy(budget, name)?);
                    }
                    all.push(Answer::of(budget, format, style, child)?);
                }
                match (format, kind) {
                    (Format::Expanded, Kind::Object) => Answer::Map(all),
                    _ => Answer::Array(all),
                }
            }
        })
    }
}
