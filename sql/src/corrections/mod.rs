//! Rewrites or refuses the plans for which DataFusion 56 returns wrong results. Numbers are those of its issues.

pub mod aliases;
pub mod clauses;
pub mod common_columns;
pub mod conditions;
mod correlated;
pub mod defaults;
pub mod join_keys;
mod multisets;
mod patterns;
mod quantified;
pub mod scalars;
pub mod using;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan};

/// Corrects a plan before DataFusion analyses it.
///
/// # Errors
/// It has a subquery that DataFusion cannot compute.
pub fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    let corrections = [
        multisets::correct,
        quantified::correct,
        correlated::correct,
        correct_operations,
    ];
    let correct = |step| corrections.iter().try_fold(step, |step, it| it(step));
    plan.transform_up_with_subqueries(|step| correct(step).map(Transformed::yes))
        .data()
}

fn correct_operations(step: LogicalPlan) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&step);
    let correct = |expr: Expr| {
        let name = names.save(&expr);
        let corrected = expr.transform_up(|mut operation| {
            patterns::correct(&mut operation);
            scalars::correct(&mut operation)?;
            Ok(Transformed::yes(operation))
        });
        Ok(corrected?.update_data(|it| name.restore(it)))
    };
    let corrected = step.map_expressions(|expr| match expr {
        // The arguments of `grouping` must stay equal to the expressions of the groups.
        Expr::AggregateFunction(ref call) if call.func.name() == "grouping" => {
            expr.map_children(correct)
        }
        Expr::GroupingSet(_) => expr.map_children(correct),
        _ => correct(expr),
    });
    corrected.data()
}
