//! Gives each column of a logical plan one order, and converts the operands that do not fit their operations.
//!
//! The plan is rewritten from its scans upwards. Each step passes the [`Meaning`] of its columns to the next one.
//!
//! - [`postponed`]: lets DataFusion plan operands of the wrong type at all.
//! - [`scope`]: types, meanings and conversions of expressions. [`meant`]: meanings in views. [`written`]: cells.
//! - [`operations`], [`comparisons`], [`calls`]: which operand is converted. [`steps`]: the same for steps of a plan.
//! - [`times`]: dates and intervals. [`fractions`]: finer units for times. [`units`]: the units of their casts.
//!   [`recursion`]: both in recursive queries.

mod calls;
mod comparisons;
pub mod fractions;
pub mod meant;
mod operations;
pub mod postponed;
pub mod recursion;
mod scope;
mod steps;
mod times;
pub mod units;
mod written;

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};
use marline_reader::meaning::Meaning;

use crate::functions::tag;
use crate::instants::TimeTexts;
use scope::{Relation, Scope};
pub use scope::{constant, text_literal};
pub use written::all_columns;

/// Returns the rewritten plan, and the meanings of its columns. `zone` is that of the session. `found` receives the
/// texts with times, also after an error.
///
/// # Errors
/// An operand cannot be converted, a column has no order, or a sample is not enough to decide that.
pub fn apply(
    plan: LogicalPlan,
    zone: &str,
    found: &mut TimeTexts,
) -> Result<(LogicalPlan, Vec<Meaning>)> {
    let mut scope = Scope::default();
    zone.clone_into(&mut scope.zone);
    let rewritten = rewrite_plan(&mut scope, plan);
    *found = scope.time_texts;
    rewritten
}

fn rewrite_plan(scope: &mut Scope, plan: LogicalPlan) -> Result<(LogicalPlan, Vec<Meaning>)> {
    let plan = plan.transform_up(recursion::inherit_units)?.data;
    let plan = plan.transform_up(|step| rewrite_step(scope, step).map(Transformed::yes))?;
    Ok((
        plan.data,
        scope
            .finished
            .pop()
            .expect("each step has a result")
            .meanings,
    ))
}

fn rewrite_step(scope: &mut Scope, step: LogicalPlan) -> Result<LogicalPlan> {
    let columns = step.schema().columns();
    let has_names = matches!(
        step,
        LogicalPlan::Projection(_)
            | LogicalPlan::Aggregate(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Distinct(_)
    );
    scope.enter(&step);
    let mut rewrite = |expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(|it| rewrite_named(scope, it)),
        // Its arguments must stay equal to the expressions of the groups.
        Expr::AggregateFunction(ref call) if call.func.name() == "grouping" => {
            expr.map_children(|it| rewrite_named(scope, it))
        }
        _ if has_names => rewrite_named(scope, expr),
        _ => rewrite_expr(scope, expr).map(Transformed::yes),
    };
    // After a change, DataFusion would check a projection at once, before its input has the added cells.
    let step = step.map_expressions(|expr| rewrite(expr).map(|it| Transformed::no(it.data)));
    let step = steps::fit(scope, step?.data)?;
    let meanings = steps::meanings(scope, &step)?;
    let step = times::group_by_length(steps::finish(scope.leave(step)?, columns)?)?;
    scope.finished.push(Relation {
        schema: Arc::clone(step.schema()),
        meanings,
    });
    Ok(step)
}

/// Rewrites an expression to which later steps refer by its name.
fn rewrite_named(scope: &mut Scope, expr: Expr) -> Result<Transformed<Expr>> {
    let name = NamePreserver::new_for_projection().save(&expr);
    Ok(Transformed::yes(name.restore(rewrite_expr(scope, expr)?)))
}

fn rewrite_expr(scope: &mut Scope, expr: Expr) -> Result<Expr> {
    // Before the conversions change the names.
    scope.find_time_texts(&expr)?;
    let rewritten = expr.transform_up(|mut expr| {
        if let Some(operand) = postponed::operand(&expr).or(tag::operand(&expr)) {
            return Ok(Transformed::yes(operand.clone()));
        }
        if let Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) = &mut expr
        {
            let (plan, meanings) = rewrite_plan(scope, LogicalPlan::clone(&subquery.subquery))?;
            if !subquery.outer_ref_columns.is_empty() {
                subquery.outer_ref_columns = plan.all_out_ref_exprs();
            }
            subquery.subquery = Arc::new(plan);
            scope.subqueries.extend(
                meanings
                    .into_iter()
                    .take(1)
                    .map(|it| (Arc::clone(&subquery.subquery), it)),
            );
            scope.find_time_texts(&expr)?;
        }
        operations::fit(scope, expr).map(Transformed::yes)
    });
    rewritten.data()
}
