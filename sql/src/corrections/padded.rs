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
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};

type Plan = Arc<dyn ExecutionPlan>;
type Value = Arc<dyn PhysicalExpr>;

/// Hides those columns. It follows the choice of the sides of joins, on which their constants depend.
#[derive(Debug)]
pub struct HidePadded;

fn is_outer_join(plan: &Plan) -> bool {
    let join_type = (plan
        .downcast_ref::<HashJoinExec>()
        .map(|it| *it.join_type()))
    .or(plan
        .downcast_ref::<NestedLoopJoinExec>()
        .map(|it| *it.join_type()))
    .or(plan.downcast_ref().map(SortMergeJoinExec::join_type));
    matches!(
        join_type,
        Some(JoinType::Left | JoinType::Right | JoinType::Full)
    )
}

/// The columns of a step's result that have to be hidden.
fn padded(plan: &Plan, columns: &[Value]) -> Vec<usize> {
    let mut all = match plan
        .downcast_ref::<AggregateExec>()
        .map(AggregateExec::group_expr)
    {
        // They are also no longer sorted, or equal to each other.
        Some(groups) if !groups.is_single() => (0..groups.expr().len()).collect(),
        _ if is_outer_join(plan) => {
            let known = plan.equivalence_properties();
            let is_constant = |at: &usize| known.is_expr_constant(&columns[*at]).is_some();
            (0..columns.len()).filter(is_constant).collect()
        }
        _ => Vec::new(),
    };
    all.retain(|at| plan.schema().field(*at).is_nullable());
    all
}

fn hide(plan: Plan, config: &ConfigOptions) -> Result<Transformed<Plan>> {
    let schema = plan.schema();
    let names = || schema.fields().iter().map(|it| it.name().clone());
    let column = |(at, name): (usize, String)| Arc::new(Column::new(&name, at)) as Value;
    let mut columns: Vec<_> = names().enumerate().map(column).collect();
    let hidden = padded(&plan, &columns);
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
