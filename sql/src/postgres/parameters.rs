//! Replaces `$1` and so on by literals, so that a parameter is compared and optimised as a constant is.
//!
//! The engine's own tokenizer finds them, and each value is a parsed number or in quotes: it cannot become SQL.

use chrono::{NaiveTime, Timelike};
use datafusion::arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use datafusion::common::{Result, plan_datafusion_err};
use serde::{Deserialize, Serialize};

use super::literals::{boolean, quote};
use super::places::{self, Place, Role};
use super::{arrays, types};
use crate::dialects::Dialect;
use crate::functions::intervals;
use crate::zone;

/// Digits of a decimal number.
const DIGITS_MAX: usize = 38;

/// The value of a parameter.
#[derive(Clone, Serialize, Deserialize)]
pub struct Parameter {
    /// The type; 0 if the client has named none.
    pub kind: u32,
    /// `None` for NULL.
    pub text: Option<String>,
}

/// Writes the literals of a session.
#[derive(Clone, Copy)]
pub struct Binder<'a> {
    pub zone: &'a str,
    pub dialect: Dialect,
    /// False: examples stand for the values, because only the types of a plan are needed.
    pub has_values: bool,
}

impl Binder<'_> {
    /// The statement with its parameters. `inferred` has the types for those without one; the default is text.
    ///
    /// # Errors
    /// A value does not have the type that the client has named, or the result is too long.
    pub fn bind(
        &self,
        sql: &str,
        places: &[Place],
        parameters: &[Parameter],
        inferred: &[u32],
    ) -> Result<String> {
        places::replace(sql, places, |place| {
            let inferred = inferred.get(place.index).copied().unwrap_or(types::TEXT);
            self.literal(place, &parameters[place.index], inferred)
        })
    }

    /// The literal for a parameter in one place.
    ///
    /// # Errors
    /// The value does not have the type that the client has named.
    pub fn literal(&self, place: &Place, parameter: &Parameter, inferred: u32) -> Result<String> {
        let (role, number) = (place.role, place.index + 1);
        let kind = match (parameter.kind, role) {
            (0, Role::Array { .. }) if types::element(inferred).is_none() => types::TEXT_ARRAY,
            (0, _) => role.kind().unwrap_or(inferred),
            (kind, _) => kind,
        };
        let text = match self.has_values {
            true => parameter.text.clone(),
            false => example(role, kind, number),
        };
        let Some(text) = &text else {
            return Ok(self.typed(kind, "NULL"));
        };
        let is_number = types::find(kind).is_some_and(|it| it.category == 'N');
        let has_null = || arrays::parse(text).is_ok_and(|it| it.contains(&None));
        match (role, text.parse::<u64>()) {
            (Role::Count, Ok(count)) => Ok(count.to_string()),
            // The cast reads the text, and reports an invalid one.
            (Role::Cast(_), _) if parameter.kind == 0 && is_number => Ok(quote(text)),
            // In each dialect this becomes `IN`, which can select keys, and has SQL's rules for NULL.
            (Role::Array { is_list: true, .. }, _) if kind == types::TEXT_ARRAY || has_null() => {
                Ok(quote(text))
            }
            _ if parameter.kind == 0 => Ok(self.lenient(kind, text)),
            _ => self.strict(kind, text).ok_or_else(|| {
                plan_datafusion_err!("the parameter ${number} is not valid for its type")
            }),
        }
    }

    /// The literal for a type that the client has named.
    fn strict(&self, kind: u32, text: &str) -> Option<String> {
        if let Some(element) = types::element(kind) {
            return self.array(kind, text, |it| self.strict(element.id, it));
        }
        // Arrow reads further forms of times, and reports the invalid ones.
        let is_time = types::find(kind).is_some_and(|it| matches!(it.category, 'D' | 'T'));
        (self.parsed(kind, text)).or_else(|| is_time.then(|| self.typed(kind, &quote(text))))
    }

    /// The literal for an inferred type. A value that does not fit gets a wider type, or stays text: a detected column
    /// can be compared with its own notation, such as `25.03.2026`.
    fn lenient(&self, kind: u32, text: &str) -> String {
        let widened = |kind: u32, text: &str| {
            let wider: &[u32] = match kind {
                types::INT2 | types::INT4 | types::INT8 | types::INTERVAL => {
                    &[types::INT8, types::NUMERIC]
                }
                _ => &[],
            };
            (std::iter::once(&kind).chain(wider)).find_map(|it| self.parsed(*it, text))
        };
        let literal = match types::element(kind) {
            Some(element) => self.array(kind, text, |it| widened(element.id, it)),
            None => widened(kind, text),
        };
        literal.unwrap_or_else(|| quote(text))
    }

    fn array(
        &self,
        kind: u32,
        text: &str,
        literal: impl Fn(&str) -> Option<String>,
    ) -> Option<String> {
        let elements = arrays::parse(text).ok()?;
        let literals =
            (elements.iter()).map(|it| it.as_deref().map_or(Some("NULL".to_owned()), &literal));
        let array = format!(
            "ARRAY[{}]",
            literals.collect::<Option<Vec<_>>>()?.join(", ")
        );
        Some(match elements.iter().any(Option::is_some) {
            true => array,
            false => self.typed(kind, &array),
        })
    }

    /// The literal for a value in the usual notation of its type.
    fn parsed(&self, kind: u32, text: &str) -> Option<String> {
        let (trimmed, of) = (text.trim(), |text: &str| self.typed(kind, &quote(text)));
        // A text keeps the nanoseconds.
        let time = || zone::split(text).filter(|it| it.0.nanosecond().is_multiple_of(1000));
        Some(match kind {
            types::INT2 | types::INT4 | types::INT8 | types::OID => {
                self.integer(kind, trimmed.parse().ok()?)?
            }
            types::NUMERIC => decimal(trimmed).or_else(|| self.parsed(types::FLOAT8, text))?,
            types::FLOAT4 | types::FLOAT8 => trimmed.parse::<f64>().ok().map(|_| of(trimmed))?,
            types::BOOL => of(&boolean(trimmed)?.to_string()),
            types::BYTEA => {
                let digits = text.strip_prefix("\\x");
                let is_valid = |it: &&str| it.bytes().all(|it| it.is_ascii_hexdigit());
                format!("X'{}'", digits.filter(is_valid)?)
            }
            // As in PostgreSQL, the types without a zone ignore an offset. JDBC always sends one.
            types::DATE => of(&time()?.0.date().to_string()),
            types::TIMESTAMP => of(&time()?.0.to_string()),
            types::TIME => of(&(trimmed
                .split(['+', '-'])
                .next()?
                .parse::<NaiveTime>()
                .ok()?)
            .to_string()),
            types::TIMESTAMPTZ => {
                let (local, own) = time()?;
                let instant = zone::instant(local, own.unwrap_or(self.zone))?;
                of(&format!("{}Z", instant.naive_utc()))
            }
            types::INTERVAL => {
                let text = intervals::with_units(trimmed);
                // A number without a unit may be meant as days beside a date.
                let is_valid =
                    trimmed.parse::<f64>().is_err() && parse_interval_month_day_nano(&text).is_ok();
                is_valid.then(|| of(&text))?
            }
            _ => quote(text),
        })
    }

    /// In DataFusion's dialect, a parameter has 64 bits like any other integer literal.
    fn integer(&self, kind: u32, value: i64) -> Option<String> {
        let name = match kind {
            _ if self.dialect == Dialect::DataFusion => return Some(format!("({value})")),
            types::INT2 => i16::try_from(value).ok().map(|_| "SMALLINT")?,
            types::INT4 => i32::try_from(value).ok().map(|_| "INTEGER")?,
            _ => "BIGINT",
        };
        Some(format!("CAST({value} AS {name})"))
    }

    fn typed(&self, kind: u32, literal: &str) -> String {
        let name = match types::element(kind) {
            Some(it) => Some(format!(
                "List({})",
                self.arrow_name(it.id).as_deref().unwrap_or("Utf8")
            )),
            None => self.arrow_name(kind),
        };
        name.map_or(literal.to_owned(), |it| {
            format!("arrow_cast({literal}, '{it}')")
        })
    }

    /// The type of Arrow for a type other than text.
    fn arrow_name(&self, kind: u32) -> Option<String> {
        let name = match kind {
            types::INT2 if self.dialect == Dialect::Postgres => "Int16",
            types::INT4 if self.dialect == Dialect::Postgres => "Int32",
            types::INT2 | types::INT4 | types::INT8 | types::OID => "Int64",
            types::BOOL => "Boolean",
            types::BYTEA => "Binary",
            types::FLOAT4 => "Float32",
            types::FLOAT8 => "Float64",
            types::NUMERIC => "Decimal128(1, 0)",
            types::DATE => "Date32",
            types::TIME => "Time64(Nanosecond)",
            types::TIMESTAMP => "Timestamp(Microsecond, None)",
            types::TIMESTAMPTZ => &format!("Timestamp(Microsecond, Some(\"{}\"))", self.zone),
            types::INTERVAL => "Interval(MonthDayNano)",
            _ => return None,
        };
        Some(name.to_owned())
    }
}

/// A value for the parameter with this number. Some functions reject NULL, and DataFusion rejects two equal columns.
fn example(role: Role, kind: u32, number: usize) -> Option<String> {
    if let Some(element) = types::element(kind) {
        return Some(arrays::write(
            [example(role, element.id, number)].into_iter(),
        ));
    }
    let small = number % 50;
    Some(match (types::find(kind)?.category, role) {
        ('S', Role::Word(word)) => word.to_owned(),
        ('S' | 'U', Role::Cast(_)) if !matches!(kind, types::BYTEA | types::UUID) => {
            small.to_string()
        }
        ('N', _) => small.to_string(),
        ('D', _) if kind == types::TIME => format!("00:00:{small:02}"),
        ('D', _) => format!("20{small:02}-01-01"),
        ('T', _) => format!("{small} days"),
        _ => return None,
    })
}

/// The literal for a number without an exponent, if a decimal type can hold it.
fn decimal(text: &str) -> Option<String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let scale = fraction.len();
    let precision = (whole.trim_start_matches('0').len() + scale).max(1);
    let is_valid = whole.len() + scale > 0
        && precision <= DIGITS_MAX
        && (whole.bytes().chain(fraction.bytes())).all(|it| it.is_ascii_digit());
    is_valid.then(|| format!("CAST('{text}' AS DECIMAL({precision}, {scale}))"))
}
