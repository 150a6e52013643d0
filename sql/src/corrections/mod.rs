//! Rewrites or refuses the plans for which DataFusion 55 returns wrong results. Numbers are those of its issues.

pub mod clauses;
pub mod common_columns;
mod correlated;
mod lists;
mod multisets;
mod quantified;
pub mod top_rows;
pub mod using;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::LogicalPlan;

/// Corrects a plan before DataFusion analyses it.
///
/// # Errors
/// It has a subquery that DataFusion cannot compute.
pub fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    let correct = |step| {
        correlated::correct(quantified::correct(multisets::correct(lists::correct(
            step,
        )?)?)?)
    };
    plan.transform_up_with_subqueries(|step| correct(step).map(Transformed::yes))
        .data()
}
