//! Columns that a step pads with NULL: those of `ROLLUP`, and the optional side of an outer join.
//!
//! If such a column is constant before that step, DataFusion takes it for constant afterwards, and no longer sorts or
//! partitions by it. It knows nothing of a column behind a random condition, so each gets one that always holds.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{JoinType, Result};
use datafusion::config::ConfigOptions;
use datafusion::functions::math::random;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, case, lit};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;

type Plan = Arc<dyn ExecutionPlan>;
type Value = Arc<dyn PhysicalExpr>;

/// Hides those columns. It precedes the rules of DataFusion, which may find further constants.
#[derive(Debug)]
pub struct HidePadded;

/// The type of a join, and the columns that it returns, if it selects some.
fn as_join(plan: &Plan) -> Option<(JoinType, Option<&[usize]>)> {
    if let Some(it) = plan.downcast_ref::<HashJoinExec>() {
        return Some((*it.join_type(), it.projection.as_deref()));
    }
    if let Some(it) = plan.downcast_ref::<NestedLoopJoinExec>() {
        return Some((*it.join_type(), it.projection().as_deref()));
    }
    Some((plan.downcast_ref::<SortMergeJoinExec>()?.join_type(), None))
}

/// Whether a step pads a column of its result.
fn is_padded(plan: &Plan, at: usize) -> bool {
    if let Some(groups) = plan.downcast_ref().map(AggregateExec::group_expr) {
        return !groups.is_single() && at < groups.expr().len();
    }
    as_join(plan).is_some_and(|(join_type, selected)| {
        let is_left = selected.map_or(at, |it| it[at]) < plan.children()[0].schema().fields().len();
        matches!(
            (join_type, is_left),
            (JoinType::Full, _) | (JoinType::Left, false) | (JoinType::Right, true)
        )
    })
}

fn hide(plan: Plan, config: &ConfigOptions) -> Result<Transformed<Plan>> {
    let schema = plan.schema();
    let names = || schema.fields().iter().map(|it| it.name().clone());
    let column = |(at, name): (usize, String)| Arc::new(Column::new(&name, at)) as Value;
    let mut columns: Vec<_> = names().enumerate().map(column).collect();
    let is_hidden = |at: &usize| schema.field(*at).is_nullable() && is_padded(&plan, *at);
    let hidden: Vec<_> = (0..columns.len()).filter(is_hidden).collect();
    if hidden.is_empty() {
        return Ok(Transformed::no(plan));
    }
    let random =
        ScalarFunctionExpr::try_new(random(), Vec::new(), &schema, Arc::new(config.clone()))?;
    let random: Value = Arc::new(random);
    for at in hidden {
        // With equal bounds, equal columns would stay equal.
        let holds = BinaryExpr::new(Arc::clone(&random), Operator::Lt, lit(1.0 + at as f64));
        columns[at] = case(
            None,
            vec![(Arc::new(holds), Arc::clone(&columns[at]))],
            None,
        )?;
    }
    let result = ProjectionExec::try_new(columns.into_iter().zip(names()), plan)?;
    Ok(Transformed::yes(Arc::new(result)))
}

impl PhysicalOptimizerRule for HidePadded {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        plan.transform_up(|it| hide(it, config)).data()
    }

    fn name(&self) -> &str {
        "HidePadded"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
