//! Casts.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::functions::expr_fn::{left, regexp_replace, round, rtrim};
use datafusion::logical_expr::{Cast, Expr, TryCast, lit, try_cast};

use super::place::{Place, cast_to, change};
use super::{json, numbers, times};
use crate::functions::postgres::{DIGITS, ELEMENTS, ROUND_EVEN, SHORTEN, SHOW, WITH_UNITS};
use crate::functions::{bytes, jsonb, tag};
use crate::postgres::types::{ANY_NUMERIC, JSON};
use crate::rules::text_literal;
use crate::zone;

/// Prepares a value for its conversion to text.
pub fn to_text(place: &Place, value: &mut Expr) {
    let own = place.data_type(value);
    let has_other_text = match &own {
        DataType::Timestamp(..) => place.differs("a timestamp as text has a T before its time"),
        DataType::Interval(_) | DataType::Duration(_) => {
            place.differs("an interval as text has units such as mins")
        }
        _ if own.is_floating() => {
            place.differs("a whole floating-point number as text ends with .0")
        }
        _ if own.is_list() => place.differs("a list as text is in square brackets"),
        _ if own.is_binary() => place.is_postgres(),
        _ => own == ANY_NUMERIC && place.is_postgres(),
    };
    match own {
        _ if has_other_text => change(value, |it| SHOW.call([it])),
        DataType::Timestamp(unit, Some(zone)) if *zone == *zone::UTC => {
            cast_to(value, &DataType::Timestamp(unit, None))
        }
        _ => {}
    }
}

/// Whether a cast reads a text with offsets as a `timestamptz`. By default, one to `TIMESTAMP` returns the time in UTC,
/// as for any text: `placed::TIMESTAMP AT TIME ZONE 'UTC'` relies on that.
fn reads_instant(place: &Place, to: &DataType) -> bool {
    place.is_postgres() || !matches!(to, DataType::Timestamp(_, None))
}

/// Prepares a value for its conversion to a time or an interval.
fn to_time(place: &Place, value: &mut Expr, to: &DataType) -> Result<()> {
    const OFFSET: &str = r"(:\d\d(\.\d+)?) ?(Z|[+-]\d[\d:]*)$";
    if reads_instant(place, to) {
        place.as_instant(value);
    }
    let half_nanos = match to {
        DataType::Timestamp(TimeUnit::Second, _) => 500_000_000,
        DataType::Timestamp(TimeUnit::Millisecond, _) => 500_000,
        _ => 0,
    };
    let is_rounded =
        half_nanos > 0 && place.differs("a cast to fewer digits of a second truncates");
    let exact = match to {
        DataType::Timestamp(_, zone) if is_rounded => {
            &DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
        }
        _ => to,
    };
    let is_text = place.data_type(value).is_string()
        && (place.is_postgres() || text_literal(value).is_none());
    match (times::literal(place, value, exact), to) {
        (Some(time), _) => *value = time,
        (None, DataType::Interval(_)) if is_text && place.is_postgres() => {
            change(value, |it| WITH_UNITS.call([it]))
        }
        (None, DataType::Timestamp(_, None) | DataType::Date32)
            if is_text && place.differs("a text with an offset is converted to UTC") =>
        {
            change(value, |it| {
                regexp_replace(it, lit(OFFSET), lit(r"\1"), None)
            });
        }
        (None, DataType::Timestamp(_, None) | DataType::Time64(_)) => times::to_local(place, value),
        _ => {}
    }
    if is_rounded {
        place.convert(value, exact)?;
        change(value, |it| {
            it + lit(ScalarValue::new_interval_mdn(0, 0, half_nanos))
        });
    }
    Ok(())
}

/// Rewrites `TRY_CAST`.
pub fn rewrite_try(place: &Place, mut cast: TryCast) -> Expr {
    let value = &mut *cast.expr;
    match cast.field.data_type() {
        to if to.is_string() => to_text(place, value),
        DataType::Timestamp(_, None) | DataType::Date32 | DataType::Time64(_) => {
            if let Some(instant) = place.instant_type(value)
                && reads_instant(place, cast.field.data_type())
            {
                change(value, |it| try_cast(it, instant));
            }
            times::to_local(place, value);
        }
        _ => {}
    }
    Expr::TryCast(cast)
}

/// Whether a type is a text, or a list of texts.
fn has_texts(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(element) => element.data_type().is_string(),
        _ => data_type.is_string(),
    }
}

/// Shortens the result of a cast to a type such as `VARCHAR(2)`, `CHAR` or `CHAR(2)[]`.
fn limit_length(place: &Place, cast: Cast, name: &str) -> Expr {
    let to = cast.field.data_type().clone();
    let result = Expr::Cast(cast);
    let element = name.trim_end_matches("[]");
    let (kind, length) = match element.trim_end_matches(')').split_once('(') {
        Some((kind, digits)) => (kind, digits.parse::<i64>().ok()),
        None if matches!(element, "char" | "character") && place.is_postgres() => {
            (element, Some(1))
        }
        None => (element, None),
    };
    let Some(length) = length else {
        return result;
    };
    if to.is_list() && has_texts(&to) && place.is_postgres() {
        return SHORTEN.call([result, lit(length)]);
    }
    let is_shortened =
        to.is_string() && place.differs("a cast to a text with a length keeps all letters");
    if !is_shortened {
        return result;
    }
    let shortened = left(result, lit(length));
    match kind {
        // PostgreSQL ignores the final blanks of these types in comparisons, lengths and conversions.
        "char" | "character" | "bpchar" => rtrim(vec![shortened]),
        _ => shortened,
    }
}

/// Rewrites a cast to the type with this name.
pub fn rewrite(place: &Place, mut cast: Cast, name: &str) -> Result<Expr> {
    let (value, to) = (&mut *cast.expr, cast.field.data_type());
    let (from, is_json) = (place.data_type(value), json::is_json(place, value));
    let is_array = |text: &str| text.trim_start().starts_with('{');
    match to {
        _ if name == "jsonb" => return Ok(json::call(place, jsonb::PARSE, vec![value.clone()])),
        _ if name == "json" => {
            json::to_text(place, value);
            return Ok(tag::attach(Expr::Cast(cast), Some(JSON)));
        }
        DataType::Timestamp(..)
        | DataType::Date32
        | DataType::Interval(_)
        | DataType::Time64(_) => to_time(place, value, to)?,
        DataType::Binary if from.is_string() && place.is_postgres() => {
            change(value, |it| bytes::PARSE.call([it]))
        }
        _ if name == "bytea[]" && has_texts(&from) && place.is_postgres() => {
            return plan_err!("texts cannot be cast to bytea[]: cast each element to bytea");
        }
        DataType::List(_)
            if from.is_string()
                && (place.is_postgres() || text_literal(value).is_some_and(is_array)) =>
        {
            change(value, |it| ELEMENTS.call([it]));
        }
        DataType::Float32 if name == "float" => drop(place.differs("FLOAT has 32 bits")),
        _ if to.is_string() => to_text(place, value),
        _ if to.is_integer()
            && (from.is_decimal() || from.is_floating())
            && place.differs("a cast to an integer truncates") =>
        {
            change(value, |it| {
                if from.is_decimal() {
                    round(vec![it])
                } else {
                    ROUND_EVEN.call([it])
                }
            });
        }
        _ if to.is_decimal()
            && from.is_floating()
            && !name.contains('(')
            && !place.is_postgres() =>
        {
            place.differs("NUMERIC without a scale has ten digits after the point");
        }
        _ if !to.is_decimal() || !place.is_postgres() => {}
        _ if from.is_floating() => change(value, |it| DIGITS.call([it])),
        // Without a scale, `numeric` keeps that of its value.
        _ if name.contains('(') => {}
        _ if from.is_decimal() => return Ok(*cast.expr),
        _ => {
            if let Some(text) = text_literal(value) {
                return numbers::parse(text);
            }
        }
    }
    let result = limit_length(place, cast, name);
    Ok(if is_json {
        tag::attach(result, None)
    } else {
        result
    })
}
