//! Operations on dates and intervals, for which DataFusion loses a part of a value or misreads its unit.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::{Expr, WindowFrame, WindowFrameBound, cast, lit};

use super::scope::{Scope, text_literal};
use crate::functions::intervals::{self, DURATION, Function};

fn is_interval(scope: &Scope, expr: &Expr) -> bool {
    matches!(scope.data_type(expr), DataType::Interval(_))
}

fn is_duration(scope: &Scope, expr: &Expr) -> bool {
    matches!(scope.data_type(expr), DataType::Duration(_))
}

/// Converts values that are ordered together to durations, if some would be intervals. DataFusion compares their
/// months first and then their days, so that 25 hours are less than a day.
pub fn as_lengths<'a>(scope: &Scope, values: impl IntoIterator<Item = &'a mut Expr>) {
    let values: Vec<_> = values.into_iter().collect();
    let is_span = |it: &&mut Expr| is_interval(scope, it) || is_duration(scope, it);
    let is_fit = |it: &&mut Expr| is_span(it) || text_literal(it).is_some();
    if !values.iter().any(is_span)
        || !values.iter().all(is_fit)
        || values.iter().all(|it| is_duration(scope, it))
    {
        return;
    }
    for value in values {
        *value = match is_duration(scope, value) {
            true => cast(std::mem::take(value), DURATION),
            false => Function::Length.call(std::mem::take(value)),
        };
    }
}

/// Fits the operands of `+` or `-`. A date stays one only beside whole days.
pub fn fit_sum(scope: &Scope, date: &mut Expr, interval: &mut Expr) {
    if scope.data_type(date) != DataType::Date32 || !is_interval(scope, interval) {
        return;
    }
    match interval.as_literal() {
        Some(ScalarValue::IntervalMonthDayNano(Some(it))) if !intervals::has_whole_days(*it) => {
            let time = DataType::Timestamp(TimeUnit::Microsecond, None);
            *date = cast(std::mem::take(date), time);
        }
        Some(_) => {}
        None => *interval = Function::WholeDays.call(std::mem::take(interval)),
    }
}

/// Lets `date_part` return a field of a duration, instead of its whole length in that unit.
pub fn fit_part(scope: &Scope, unit: &Expr, value: &mut Expr) {
    let is_field = text_literal(unit).is_some_and(|it| !it.eq_ignore_ascii_case("epoch"));
    if is_field && is_duration(scope, value) {
        *value = Function::Fields.call(std::mem::take(value));
    }
}

/// Refuses a format of PostgreSQL in `to_char`, which DataFusion would return as it is.
pub fn check_format(scope: &Scope, value: &Expr, format: &Expr) -> Result<()> {
    match text_literal(format) {
        Some(text) if !text.contains('%') && !is_duration(scope, value) => {
            plan_err!("to_char needs a format of strftime, such as '%Y-%m-%d'")
        }
        _ => Ok(()),
    }
}

/// Gives the numbers in `RANGE` their unit, if the rows are ordered by a date. DataFusion would take months.
pub fn fit_range(scope: &Scope, order: &Expr, frame: &mut WindowFrame) -> Result<()> {
    use WindowFrameBound::{Following, Preceding};
    for bound in [&mut frame.start_bound, &mut frame.end_bound] {
        if let Preceding(ScalarValue::Utf8(Some(text))) | Following(ScalarValue::Utf8(Some(text))) =
            bound
            && text.parse::<f64>().is_ok()
        {
            match scope.data_type(order) {
                DataType::Date32 if text.parse::<u32>().is_ok() => text.push_str(" days"),
                other if other.is_temporal() => {
                    return plan_err!("RANGE over times needs a unit, as in INTERVAL '7 days'");
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Completes a literal such as `2026-01-01 10:00`, which DataFusion cannot read as a timestamp.
pub fn add_seconds(literal: &mut Expr) {
    if let Some(text) = text_literal(literal)
        && let [
            _,
            _,
            _,
            _,
            b'-',
            _,
            _,
            b'-',
            _,
            _,
            b' ' | b'T',
            _,
            _,
            b':',
            _,
            _,
        ] = text.as_bytes()
    {
        *literal = lit(format!("{text}:00"));
    }
}
