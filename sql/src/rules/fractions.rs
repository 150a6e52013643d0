//! Keeps the fractions of a second in computations with times of seconds or milliseconds.
//!
//! A detected column has the coarsest unit that holds its values, and Arrow computes in the unit of the time. An
//! operand gets a finer unit only if the result may need it, because `DESCRIBE` and Parquet files show the unit.

use chrono::Timelike;
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, cast};

use super::scope::{constant, text_literal};
use crate::functions::intervals::INTERVAL;
use crate::functions::postgres::SCALE;
use crate::nominal;
use crate::zone;

/// Gives a time a unit that also holds `other`, which is an interval or a time.
pub fn keep(schema: &DFSchema, time: &mut Expr, other: &Expr) {
    if let Ok(own @ DataType::Timestamp(..)) = time.get_type(schema) {
        refine(time, &own, unit_of(schema, other));
    }
}

/// Gives the time in `date_bin` a unit that also holds the stride and the origin.
pub fn keep_in_bins(schema: &DFSchema, arguments: &mut [Expr]) {
    if let [stride, time, origin @ ..] = arguments {
        keep(schema, time, stride);
        origin.iter().for_each(|it| keep(schema, time, it));
    }
}

/// Gives a difference of times microseconds, as its average or a percentile needs them.
pub fn refine_duration(schema: &DFSchema, value: &mut Expr) {
    if let Ok(own @ DataType::Duration(_)) = value.get_type(schema) {
        refine(value, &own, TimeUnit::Microsecond);
    }
}

/// Casts a literal to the type `own`, with a unit that holds it.
pub fn keep_in_literal(schema: &DFSchema, literal: Expr, own: &DataType) -> Expr {
    match finer_type(own, unit_of(schema, &literal)) {
        Some(finer) => nominal::mark(cast(literal, finer), own),
        None => cast(literal, own.clone()),
    }
}

/// Gives a value of the type `own` microseconds, if its unit is coarser than `needed`.
pub fn refine(value: &mut Expr, own: &DataType, needed: TimeUnit) {
    if let Some(finer) = finer_type(own, needed) {
        *value = nominal::like(cast(value.clone(), finer), value.clone());
    }
}

/// The type with microseconds, if its unit is coarser than `needed`. Nanoseconds would end in the year 2262.
pub fn finer_type(own: &DataType, needed: TimeUnit) -> Option<DataType> {
    let finest = TimeUnit::Microsecond;
    match own {
        DataType::Timestamp(unit, zone) if *unit < needed.min(finest) => {
            Some(DataType::Timestamp(finest, zone.clone()))
        }
        DataType::Duration(unit) if *unit < needed.min(finest) => Some(DataType::Duration(finest)),
        _ => None,
    }
}

/// The coarsest unit that is known to hold an interval or a time.
fn unit_of(schema: &DFSchema, value: &Expr) -> TimeUnit {
    if let Some(nanos) = constant_nanos(value) {
        return match nanos {
            _ if nanos % 1_000_000_000 == 0 => TimeUnit::Second,
            _ if nanos % 1_000_000 == 0 => TimeUnit::Millisecond,
            _ => TimeUnit::Microsecond,
        };
    }
    let is_integer = |it: &Expr| it.get_type(schema).is_ok_and(|it| it.is_integer());
    match value {
        Expr::Alias(alias) => unit_of(schema, &alias.expr),
        Expr::Negative(span) => unit_of(schema, span),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|it| &it.1);
            let units = results.chain(&case.else_expr).map(|it| unit_of(schema, it));
            units.fold(TimeUnit::Second, Ord::max)
        }
        // As in `n * INTERVAL '1 day'`.
        Expr::ScalarFunction(call)
            if call.func.inner().downcast_ref() == Some(&SCALE)
                && let [span, factor, divisor] = &call.args[..]
                && is_integer(factor)
                && divisor.as_literal() == Some(&ScalarValue::from(1)) =>
        {
            unit_of(schema, span)
        }
        _ => match value.get_type(schema) {
            Ok(DataType::Timestamp(unit, _) | DataType::Duration(unit)) => unit,
            Ok(DataType::Interval(_)) => TimeUnit::Microsecond,
            _ => TimeUnit::Second,
        },
    }
}

/// The nanoseconds of a constant interval or time, since any whole second.
fn constant_nanos(value: &Expr) -> Option<i64> {
    if let Some((time, _)) = text_literal(value).and_then(zone::split) {
        return Some(time.nanosecond().into());
    }
    match constant(value)? {
        ScalarValue::TimestampNanosecond(nanos, _) => nanos,
        ScalarValue::TimestampMicrosecond(micros, _) => Some(micros? % 1_000_000 * 1000),
        other => match other.cast_to(&INTERVAL) {
            Ok(ScalarValue::IntervalMonthDayNano(span)) => Some(span?.nanoseconds),
            _ => None,
        },
    }
}
