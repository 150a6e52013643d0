//! Converts the operands of one operation, if they do not fit it.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::utils::{conjunction, disjunction};
use datafusion::logical_expr::{
    BinaryExpr, Case, Cast, Expr, ExprSchemable, Operator, TryCast, cast,
};
use marline_reader::meaning::Sorting;

use super::scope::{Scope, text_literal};
use super::{calls, comparisons, times, units};
use crate::{errors, instants};

/// Rewrites an expression whose operands are rewritten.
pub fn fit(scope: &mut Scope, mut expr: Expr) -> Result<Expr> {
    let negate = |it: Expr, is_negated| {
        if is_negated {
            Expr::Not(Box::new(it))
        } else {
            it
        }
    };
    match &mut expr {
        Expr::OuterReferenceColumn(field, column) => scope
            .outer(column)
            .into_iter()
            .for_each(|it| *field = Arc::clone(it.0)),
        Expr::BinaryExpr(operation) => fit_binary(scope, operation)?,
        Expr::Like(like) | Expr::SimilarTo(like) => {
            scope.as_written(&mut like.expr);
            scope.as_written(&mut like.pattern);
        }
        Expr::Not(it)
        | Expr::IsTrue(it)
        | Expr::IsFalse(it)
        | Expr::IsNotTrue(it)
        | Expr::IsNotFalse(it) => scope.as_value(it)?,
        Expr::Negative(it) if scope.data_type(it).is_unsigned_integer() => {
            **it = cast(std::mem::take(it), DataType::Int64);
        }
        Expr::Negative(it) => scope.as_number(it)?,
        Expr::Cast(Cast { expr, field })
            if times::is_instant(scope, field.data_type())
                && scope.instant_type(expr).is_some() =>
        {
            scope.as_value(expr)?
        }
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            fit_cast(scope, expr, field.data_type())?
        }
        Expr::Between(it) => {
            let bounds = [(Operator::GtEq, &*it.low), (Operator::LtEq, &*it.high)];
            if let Some(both) =
                comparisons::fit_each(scope, &it.expr, bounds)?.and_then(conjunction)
            {
                return Ok(negate(both, it.negated));
            }
        }
        Expr::InList(it) => {
            if let Some(any) = fit_list(scope, it)? {
                return Ok(negate(any, it.negated));
            }
        }
        Expr::InSubquery(it) => {
            comparisons::fit_subquery(scope, &mut it.expr, Operator::Eq, &mut it.subquery)?
        }
        Expr::SetComparison(it) => {
            comparisons::fit_subquery(scope, &mut it.expr, it.op, &mut it.subquery)?
        }
        Expr::Case(case) => fit_case(scope, case)?,
        Expr::ScalarFunction(call) => expr = calls::fit_scalar(scope, call.clone())?,
        Expr::AggregateFunction(call) => expr = calls::fit_aggregate(scope, call.clone())?,
        Expr::WindowFunction(call) => expr = calls::fit_window(scope, (**call).clone())?,
        _ => {}
    }
    units::fit(scope, &mut expr)?;
    check(scope, &expr)?;
    Ok(expr)
}

fn fit_cast(scope: &Scope, expr: &mut Expr, to: &DataType) -> Result<()> {
    if matches!(to, DataType::Timestamp(..)) {
        times::add_seconds(expr);
    }
    let needs_reading = scope
        .texts(expr)
        .is_some_and(|it| it.is_local || matches!(it.sorting, Sorting::Ambiguous(_)));
    // Arrow reads a time of day only from a text without a date.
    let drops_date = matches!(to, DataType::Time64(_))
        && scope
            .texts(expr)
            .is_some_and(|it| instants::planned_type(&scope.zone, &it.reading).is_some());
    if (needs_reading || drops_date) && !to.is_string() {
        scope.as_value(expr)?;
    }
    Ok(())
}

/// Reports why an operand is text, if its operation is invalid.
fn check(scope: &Scope, expr: &Expr) -> Result<()> {
    let checked = expr.apply_children(|operand| {
        if let Some(texts) = scope.texts(operand).filter(|it| !it.obstacle.is_empty())
            && let Err(error) = expr.get_type(scope.schema())
        {
            let (message, name) = (errors::message(&error), &texts.reading.column);
            return plan_err!(
                "{message}; the column {name} is text: it has {}",
                texts.obstacle
            );
        }
        Ok(TreeNodeRecursion::Continue)
    });
    checked.map(drop)
}

fn fit_binary(scope: &mut Scope, BinaryExpr { left, op, right }: &mut BinaryExpr) -> Result<()> {
    use Operator as O;
    if comparisons::is_range(*op)
        || matches!(
            op,
            O::Eq | O::NotEq | O::IsDistinctFrom | O::IsNotDistinctFrom
        )
    {
        return comparisons::fit(scope, left, *op, right);
    }
    for operand in [&mut *left, right] {
        match op {
            O::And | O::Or => scope.as_value(operand)?,
            O::StringConcat
            | O::RegexMatch
            | O::RegexIMatch
            | O::RegexNotMatch
            | O::RegexNotIMatch
            | O::LikeMatch
            | O::ILikeMatch
            | O::NotLikeMatch
            | O::NotILikeMatch => scope.as_written(operand),
            _ if op.is_numerical_operators() => scope.as_number(operand)?,
            _ => {}
        }
    }
    if matches!(op, O::Plus | O::Minus) {
        times::fit_sum(scope, left, right);
        times::fit_sum(scope, right, left);
    }
    Ok(())
}

/// A list for each form in which `IN` needs its operand; `None` if nothing has to be converted.
fn fit_list(scope: &mut Scope, all: &InList) -> Result<Option<Expr>> {
    let pairs = comparisons::fit_each(
        scope,
        &all.expr,
        all.list.iter().map(|it| (Operator::Eq, it)),
    )?;
    let mut lists: Vec<InList> = Vec::new();
    for pair in pairs.into_iter().flatten() {
        if let Expr::BinaryExpr(BinaryExpr { left, right, .. }) = pair {
            match lists.iter_mut().find(|it| it.expr == left) {
                Some(known) => known.list.push(*right),
                None => lists.push(InList::new(left, vec![*right], false)),
            }
        }
    }
    Ok(disjunction(lists.into_iter().map(Expr::InList)))
}

fn fit_case(scope: &mut Scope, case: &mut Case) -> Result<()> {
    let branches = &mut case.when_then_expr;
    match &case.expr {
        None => branches
            .iter_mut()
            .try_for_each(|it| scope.as_value(&mut it.0))?,
        Some(operand) => {
            let values = branches.iter().map(|it| (Operator::Eq, &*it.0));
            if let Some(conditions) = comparisons::fit_each(scope, operand, values)? {
                branches
                    .iter_mut()
                    .zip(conditions)
                    .for_each(|(it, condition)| *it.0 = condition);
                case.expr = None;
            }
        }
    }
    let mut results: Vec<_> = branches
        .iter_mut()
        .map(|it| &mut *it.1)
        .chain(case.else_expr.as_deref_mut())
        .collect();
    calls::admit_words(scope, &mut results)?;
    let has_literal = results.iter().any(|it| text_literal(it).is_some());
    let texts: Vec<_> = results.iter().filter_map(|it| scope.texts(it)).collect();
    if !has_literal && texts.iter().any(|it| it.is_local) {
        return calls::unify(scope, results);
    }
    // DataFusion makes numbers beside texts text as well, but only after these rules have needed the type.
    for number in results
        .into_iter()
        .filter(|it| !texts.is_empty() && scope.data_type(it).is_numeric())
    {
        *number = cast(std::mem::take(number), DataType::Utf8);
    }
    Ok(())
}
