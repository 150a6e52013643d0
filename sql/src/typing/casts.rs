//! Casts.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::expr_fn::{left, regexp_replace, round};
use datafusion::logical_expr::{Cast, Expr, TryCast, lit, try_cast};

use super::place::{Place, cast_to, change};
use super::{json, numbers, times};
use crate::functions::postgres::{DIGITS, ELEMENTS, ROUND_EVEN, SHOW, WITH_UNITS};
use crate::functions::{jsonb, tag};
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
    let length = name
        .strip_suffix(')')
        .and_then(|it| it.split_once('(')?.1.parse::<i64>().ok());
    let length = length.filter(|_| {
        to.is_string() && place.differs("a cast to a text with a length keeps all letters")
    });
    let result = length
        .into_iter()
        .fold(Expr::Cast(cast), |text, it| left(text, lit(it)));
    Ok(if is_json {
        tag::attach(result, None)
    } else {
        result
    })
}
