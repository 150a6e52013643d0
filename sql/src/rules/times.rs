//! Operations on dates and intervals, for which DataFusion loses a part of a value or misreads its unit.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::functions::core::expr_fn::{get_field, named_struct};
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    Aggregate, Case, Distinct, Expr, LogicalPlan, Projection, SortExpr, WindowFrame,
    WindowFrameBound, cast, ident, lit, when,
};

use super::fractions;
use super::scope::{Scope, constant, text_literal};
use super::written::all_columns;
use crate::functions::intervals::{self, Function, INTERVAL};
use crate::functions::postgres::BOUND;
use crate::zone;

const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// Whether an expression is an interval.
pub fn is_interval(scope: &Scope, expr: &Expr) -> bool {
    matches!(scope.data_type(expr), DataType::Interval(_))
}

fn is_duration(scope: &Scope, expr: &Expr) -> bool {
    matches!(scope.data_type(expr), DataType::Duration(_))
}

/// Converts values that are ordered together to their lengths, if some would be intervals. DataFusion compares their
/// months first and then their days, so that 25 hours are less than a day. Returns whether they were converted.
pub fn as_lengths<'a>(scope: &Scope, values: impl IntoIterator<Item = &'a mut Expr>) -> bool {
    let values: Vec<_> = values.into_iter().collect();
    let is_span = |it: &&mut Expr| is_interval(scope, it) || is_duration(scope, it);
    let is_text = |it: &&mut Expr| text_literal(it).is_some();
    let is_null = |it: &&mut Expr| it.as_literal().is_some_and(ScalarValue::is_null);
    let is_converted = values.iter().any(is_span)
        && values
            .iter()
            .all(|it| is_span(it) || is_text(it) || is_null(it))
        && values
            .iter()
            .any(|it| is_interval(scope, it) || is_text(it));
    for value in values.into_iter().filter(|_| is_converted) {
        *value = Function::Length.call(std::mem::take(value));
    }
    is_converted
}

/// Whether a type is the `timestamptz` of the session. DataFusion would read a date beside it in UTC.
pub fn is_instant(scope: &Scope, data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, Some(zone)) if **zone == scope.zone)
}

/// Converts a date that is compared with a `timestamptz` to its midnight in the zone of the session.
pub fn fit_date(scope: &Scope, date: &mut Expr, other: &Expr) {
    if scope.zone != zone::UTC
        && scope.data_type(date) == DataType::Date32
        && is_instant(scope, &scope.data_type(other))
    {
        *date = cast(std::mem::take(date), zone::instant_type(&scope.zone));
    }
}

/// Lets `GROUP BY` and `DISTINCT` compare intervals by their lengths. A group has the first of its intervals.
pub fn group_by_length(step: LogicalPlan) -> Result<LogicalPlan> {
    let (input, mut groups, mut calls) = match &step {
        LogicalPlan::Aggregate(it) if !matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => {
            (&it.input, it.group_expr.clone(), it.aggr_expr.clone())
        }
        LogicalPlan::Distinct(Distinct::All(input)) => (input, all_columns(input), Vec::new()),
        _ => return Ok(step),
    };
    let (mut columns, count) = (all_columns(&step), calls.len());
    for (at, (group, (table, field))) in groups.iter_mut().zip(step.schema().iter()).enumerate() {
        if matches!(field.data_type(), DataType::Interval(_)) {
            let (value, name) = (std::mem::take(group).unalias(), format!("interval {at}"));
            calls.push(first_value(value.clone(), Vec::new()).alias(&name));
            *group = Function::Length.call(value).alias(format!("length {at}"));
            columns[at] = ident(name).alias_qualified(table.cloned(), field.name());
        }
    }
    if calls.len() == count {
        return Ok(step);
    }
    let groups = Aggregate::try_new(Arc::clone(input), groups, calls)?;
    Projection::try_new(columns, Arc::new(LogicalPlan::Aggregate(groups)))
        .map(LogicalPlan::Projection)
}

/// `greatest` or `least` as a choice by length, if it has intervals.
pub fn select_by_length(scope: &Scope, call: &ScalarFunction) -> Option<Expr> {
    let mut lengths = call.args.clone();
    as_lengths(scope, &mut lengths).then(|| {
        let chosen = Box::new(call.func.call(lengths.clone()));
        let values = call
            .args
            .iter()
            .map(|it| Box::new(cast(it.clone(), INTERVAL)));
        let branches = lengths.into_iter().map(Box::new).zip(values);
        Expr::Case(Case::new(Some(chosen), branches.collect(), None))
    })
}

/// Lets `min` or `max` of intervals choose among pairs of a length and a value. Returns whether it does.
pub fn pack(scope: &Scope, value: &mut Expr) -> Result<bool> {
    let is_packed = is_interval(scope, value);
    if is_packed {
        let length = Function::Length.call(value.clone());
        let pair = named_struct(vec![lit("length"), length, lit("value"), value.clone()]);
        *value = when(value.clone().is_not_null(), pair).end()?;
    }
    Ok(is_packed)
}

/// The value of a call for which [`pack`] has returned true.
pub fn unpack(call: Expr) -> Expr {
    get_field(call, "value")
}

/// Fits the operands of `+` or `-`. A date stays one only beside whole days.
pub fn fit_sum(scope: &Scope, date: &mut Expr, other: &mut Expr) {
    if is_interval(scope, other) || is_duration(scope, other) {
        fractions::keep(scope.schema(), date, other);
    }
    if scope.data_type(date) != DataType::Date32 {
        return;
    }
    match (scope.data_type(other), constant(other)) {
        // As in `day - (row_number() OVER w - 1)`.
        (DataType::Decimal128(_, 0), _) => *other = cast(std::mem::take(other), DataType::Int64),
        (_, Some(ScalarValue::IntervalMonthDayNano(Some(it))))
            if !intervals::has_whole_days(it) =>
        {
            *date = cast(std::mem::take(date), TIMESTAMP);
        }
        (DataType::Interval(_), None) => *other = Function::WholeDays.call(std::mem::take(other)),
        _ => {}
    }
}

/// Lets `date_part` return a field of a duration, instead of its whole length in that unit.
pub fn fit_part(scope: &Scope, unit: &Expr, value: &mut Expr) -> Result<()> {
    let unit = text_literal(unit).unwrap_or_default().to_ascii_lowercase();
    let has_duration = is_duration(scope, value)
        || is_interval(scope, value) && value.exists(|it| Ok(is_duration(scope, it)))?;
    match unit.trim_end_matches('s') {
        "day" | "hour" | "minute" | "second" if has_duration => {
            let split = |it: Expr| {
                Ok(match is_duration(scope, &it) {
                    true => {
                        Transformed::new(Function::Fields.call(it), true, TreeNodeRecursion::Jump)
                    }
                    false => Transformed::no(it),
                })
            };
            *value = std::mem::take(value).transform_down(split)?.data;
        }
        "millisecond" | "microsecond" if has_duration => {
            return plan_err!("the difference of two times has no field {unit}: use epoch");
        }
        _ => {}
    }
    Ok(())
}

/// Fits `RANGE` to rows that are ordered by a time. DataFusion would take a number for months, and ignore hours beside a
/// date. It would also drop a bound in the hour in which the clocks are changed, so such a row is refused.
pub fn fit_range(scope: &Scope, key: &mut SortExpr, frame: &mut WindowFrame) -> Result<()> {
    let (order, is_ascending) = (&mut key.expr, key.asc);
    use WindowFrameBound::{Following, Preceding};
    let data_type = scope.data_type(order);
    for bound in [&mut frame.start_bound, &mut frame.end_bound] {
        if let Preceding(ScalarValue::Utf8(Some(text))) | Following(ScalarValue::Utf8(Some(text))) =
            bound
            && data_type.is_temporal()
            && text.parse::<f64>().is_ok_and(|it| it != 0.0)
        {
            if data_type != DataType::Date32 || text.parse::<u32>().is_err() {
                return plan_err!("RANGE over times needs a unit, as in INTERVAL '7 days'");
            }
            text.push_str(" days");
        }
    }
    if data_type == DataType::Date32 {
        *order = cast(std::mem::take(order), TIMESTAMP);
    }
    for bound in [&frame.start_bound, &frame.end_bound] {
        if let Preceding(distance) | Following(distance) = bound {
            fractions::keep(scope.schema(), order, &lit(distance.clone()));
        }
    }
    let DataType::Timestamp(_, Some(zone)) = &data_type else {
        return Ok(());
    };
    let time = order.clone();
    for bound in [&frame.start_bound, &frame.end_bound] {
        if let Preceding(distance) | Following(distance) = bound
            && let Ok(ScalarValue::IntervalMonthDayNano(Some(span))) = distance.cast_to(&INTERVAL)
            && (span.months != 0 || span.days != 0)
            && zone::named(zone).is_some()
        {
            let is_earlier = matches!(bound, Preceding(_)) == is_ascending;
            let span = ScalarValue::IntervalMonthDayNano(Some(if is_earlier {
                span.wrapping_neg()
            } else {
                span
            }));
            *order = when(
                BOUND.call([time.clone(), lit(span), lit(&**zone)]),
                std::mem::take(order),
            )
            .end()?;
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
