//! Converts the two sides of a comparison, so that it agrees with the order of their columns.

use std::mem::discriminant;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::functions::core::expr_fn::nullif;
use datafusion::logical_expr::{
    Expr, LogicalPlanBuilder, Operator, Subquery, binary_expr, cast, lit,
};
use marline_reader::kind::Kind;
use marline_reader::meaning::{Meaning, Sorting, Texts};
use marline_reader::reading::{Rank, Reading};
use marline_reader::values::{self, Notation, Precision};

use super::scope::{self, Scope, text_literal};
use super::times;
use crate::instants;
use crate::postgres::literals;
use crate::text::conversion::Conversion;
use crate::zone;

/// Whether an operator is `<`, `<=`, `>` or `>=`.
pub fn is_range(operator: Operator) -> bool {
    matches!(
        operator,
        Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq
    )
}

/// Converts the sides of a comparison.
pub fn fit(scope: &mut Scope, left: &mut Expr, operator: Operator, right: &mut Expr) -> Result<()> {
    let is_range = is_range(operator);
    times::as_lengths(scope, [&mut *left, right]);
    if text_literal(right).is_some() {
        with_literal(scope, left, right, is_range)
    } else if text_literal(left).is_some() {
        with_literal(scope, right, left, is_range)
    } else if scope.is_value(right) {
        with_value(scope, left, right, is_range)
    } else if scope.is_value(left) {
        with_value(scope, right, left, is_range)
    } else if is_range {
        of_texts(scope, left, right)
    } else {
        Ok(())
    }?;
    times::fit_date(scope, left, right);
    times::fit_date(scope, right, left);
    keep_fraction(scope, left, right);
    keep_fraction(scope, right, left);
    Ok(())
}

/// Gives a detected time microseconds if the other side may have them. DataFusion compares in the coarser unit.
fn keep_fraction(scope: &Scope, time: &mut Expr, other: &Expr) {
    let DataType::Timestamp(unit @ (TimeUnit::Second | TimeUnit::Millisecond), None) =
        scope.data_type(time)
    else {
        return;
    };
    let is_finer = match scope.data_type(other) {
        DataType::Timestamp(finer, _) => finer > unit,
        _ => text_literal(other).is_some_and(|it| it.contains('.')),
    };
    let is_detected = matches!(scope.meaning(time), Meaning::Typed(_))
        || Conversion::Value.arguments(time).is_some();
    if is_finer && is_detected {
        let fine = cast(
            std::mem::take(time),
            DataType::Timestamp(TimeUnit::Microsecond, None),
        );
        // The optimizer would move a bare cast to the other side.
        *time = nullif(fine, lit(ScalarValue::TimestampMicrosecond(None, None)));
    }
}

/// The comparisons of `left` with several others; `None` if nothing has to be converted.
pub fn fit_each<'a>(
    scope: &mut Scope,
    left: &Expr,
    others: impl IntoIterator<Item = (Operator, &'a Expr)>,
) -> Result<Option<Vec<Expr>>> {
    let (mut all, mut is_changed) = (Vec::new(), false);
    for (operator, right) in others {
        let (mut one, mut other) = (left.clone(), right.clone());
        fit(scope, &mut one, operator, &mut other)?;
        is_changed |= one != *left || other != *right;
        all.push(binary_expr(one, operator, other));
    }
    Ok(is_changed.then_some(all))
}

/// Converts the sides of `IN`, `ANY` or `ALL`.
pub fn fit_subquery(
    scope: &mut Scope,
    left: &mut Expr,
    operator: Operator,
    query: &mut Subquery,
) -> Result<()> {
    if query.subquery.schema().fields().len() != 1 {
        return Ok(());
    }
    let mut right = Expr::ScalarSubquery(query.clone());
    fit(scope, left, operator, &mut right)?;
    if !matches!(right, Expr::ScalarSubquery(_)) {
        let column = Column::from(query.subquery.schema().qualified_field(0));
        let right = right.transform_up(|it| {
            Ok(match it {
                Expr::ScalarSubquery(_) => Transformed::yes(Expr::Column(column.clone())),
                _ => Transformed::no(it),
            })
        })?;
        let rows = LogicalPlanBuilder::from(Arc::clone(&query.subquery));
        query.subquery = Arc::new(
            rows.project([right.data.alias("converted value")])?
                .build()?,
        );
    }
    Ok(())
}

/// The date or time in a literal, as DataFusion reads it.
pub fn time_literal(reading: &Reading, text: &str) -> Option<Expr> {
    match reading.kind {
        Kind::Time => Some(lit(ScalarValue::Time64Nanosecond(Some(
            values::time_of_day(text)?,
        )))),
        Kind::Moment(order, _) => Some(
            match values::moment(text, order, &reading.options.date_formats)? {
                (moment, Precision::Day) => lit(moment.date().to_string()),
                (moment, _) => lit(moment.to_string()),
            },
        ),
        _ => None,
    }
}

/// The time in a literal with its offset, which by default is that of the session.
fn instant_literal(scope: &Scope, reading: &Reading, text: &str) -> Option<Expr> {
    let Kind::Moment(order, _) = reading.kind else {
        return None;
    };
    let formats = &reading.options.date_formats;
    let (time, own) = match values::moment(text, order, formats) {
        Some((time, _)) => (time, values::has_offset(text, formats).then_some(zone::UTC)),
        None => zone::split(text)?,
    };
    Some(lit(
        zone::instant(time, own.unwrap_or(&scope.zone))?.to_rfc3339()
    ))
}

fn with_literal(
    scope: &mut Scope,
    column: &mut Expr,
    literal: &mut Expr,
    is_range: bool,
) -> Result<()> {
    if matches!(scope.data_type(column), DataType::Timestamp(..)) {
        times::add_seconds(literal);
    }
    let mut text = text_literal(literal).unwrap_or_default().to_owned();
    // JDBC sends a date with an offset, as in `2026-03-25 +01`, which PostgreSQL ignores.
    let has_dates = scope.data_type(column).is_temporal()
        || scope
            .texts(column)
            .is_some_and(|it| matches!(it.reading.kind, Kind::Moment(..)));
    if has_dates && values::is_iso(&text) && matches!(text.get(10..12), Some(" +" | " -")) {
        text.truncate(10);
        *literal = lit(&text);
    }
    let is_bound = is_range && text.contains(|it: char| it.is_ascii_digit());
    let plain = Rank::of_number(text.trim(), Notation::Plain);
    if let Meaning::Typed(reading) = scope.meaning(column) {
        let answer = values::answer(&text).filter(|_| reading.kind == Kind::Boolean);
        match time_literal(&reading, &text).or(answer.map(lit)) {
            Some(value) => *literal = value,
            None if is_bound || plain.is_some() || values::is_iso(&text) => {}
            None => scope.as_written(column),
        }
    } else if scope.data_type(column) == DataType::Boolean
        && let Some(value) = literals::boolean(text.trim())
    {
        *literal = lit(value);
    }
    let Some(texts) = scope.texts(column) else {
        return Ok(());
    };
    let time = match scope.instant_type(column) {
        Some(instant) => instant_literal(scope, &texts.reading, &text).map(|it| cast(it, instant)),
        None => time_literal(&texts.reading, &text),
    };
    if let Some(time) = time {
        *literal = time;
        return scope.as_value(column);
    }
    match (&texts.sorting, &texts.reading.kind) {
        (Sorting::Ambiguous(message), _) if values::is_iso(&text) => scope::refuse(&texts, message),
        _ if !is_bound => Ok(()),
        (Sorting::Values { prefix_len }, _)
            if text.len() <= *prefix_len && text.bytes().all(|it| it.is_ascii_digit()) =>
        {
            scope::require_all_rows(&texts)
        }
        (Sorting::Values { .. }, Kind::Number { .. }) => {
            texts.reading.rank(&text).or(plain).map_or(Ok(()), |rank| {
                *literal = lit(rank.key(&text));
                scope.as_sorted(column)
            })
        }
        // A prefix, as in `t >= '2026-01'`.
        (Sorting::Values { .. }, _) if !texts.is_local => Ok(()),
        (Sorting::Values { .. }, _) => scope.as_value(column),
        _ => scope.as_sorted(column),
    }
}

fn with_value(scope: &Scope, column: &mut Expr, value: &Expr, is_range: bool) -> Result<()> {
    let data_type = scope.data_type(value);
    let Some(texts) = scope.texts(column) else {
        return if data_type.is_numeric() {
            scope.as_number(column)
        } else {
            Ok(())
        };
    };
    match (&texts.sorting, &texts.reading.kind) {
        (Sorting::Refused(message), Kind::Number { .. }) if is_range => {
            scope::refuse(&texts, message)
        }
        (_, Kind::Number { .. }) if !data_type.is_numeric() => Ok(()),
        _ => scope.as_value(column),
    }
}

fn of_texts(scope: &Scope, left: &mut Expr, right: &mut Expr) -> Result<()> {
    let sides = [scope.texts(left), scope.texts(right)];
    for texts in sides.iter().flatten() {
        match &texts.sorting {
            Sorting::Ambiguous(message) | Sorting::Refused(message) => {
                return scope::refuse(texts, message);
            }
            _ => {}
        }
    }
    let is_ordered = |it: &Arc<Texts>| matches!(it.sorting, Sorting::Values { .. });
    let readings = match sides.map(|it| it.filter(is_ordered)) {
        [Some(one), Some(other)]
            if discriminant(&one.reading.kind) == discriminant(&other.reading.kind)
                && scope.instant_type(left).is_some() == scope.instant_type(right).is_some() =>
        {
            [one, other]
        }
        [Some(one), None] | [None, Some(one)]
            if matches!(one.reading.kind, Kind::Number { .. }) =>
        {
            [Arc::clone(&one), one]
        }
        // Like a literal, another text stands for a time.
        _ => return scope.as_value(left).and(scope.as_value(right)),
    };
    for (side, texts) in [left, right].into_iter().zip(readings) {
        *side = instants::sort_key(&scope.zone, std::mem::take(side), &texts.reading);
    }
    Ok(())
}
