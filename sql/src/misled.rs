//! Keeps DataFusion from applying a filter to the wrong column.
//!
//! It takes the filter of `WHERE`, a join or `ORDER BY … LIMIT` down to the scans, and at each step finds the columns
//! by their names. Where a name has another meaning below, the result would have other rows.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::catalog::memory::DataSourceExec;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{JoinType, Result};
use datafusion::config::ConfigOptions;
use datafusion::datasource::physical_plan::{FileScanConfigBuilder, ParquetSource};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::utils::{conjunction, split_conjunction};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::filter_pushdown::FilterPushdown;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::expressions::Column;
use datafusion::physical_plan::joins::HashJoinExec;

use crate::parquet;

type Plan = Arc<dyn ExecutionPlan>;

/// Replaces DataFusion's rule for the filters of `WHERE`, and applies it only below the last misleading step.
#[derive(Debug)]
pub struct PushDownSafely;

impl PhysicalOptimizerRule for PushDownSafely {
    fn optimize(&self, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
        let pushed = plan.transform_down(|plan| {
            if plan.exists(|it| Ok(is_misleading(it)))? {
                return Ok(Transformed::no(plan));
            }
            Ok(Transformed::new(
                FilterPushdown::new().optimize(plan, options)?,
                true,
                TreeNodeRecursion::Jump,
            ))
        });
        pushed.data()
    }

    fn name(&self) -> &str {
        "FilterPushdown"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Removes the dynamic filters that have passed a misleading step.
#[derive(Debug)]
pub struct RemoveMisledFilters;

impl PhysicalOptimizerRule for RemoveMisledFilters {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        walk(plan, &[], 0).data()
    }

    fn name(&self) -> &str {
        "RemoveMisledFilters"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// `filters`: the ids of those from the steps above, from the top. `misled`: how many have passed a misleading step.
fn walk(plan: Plan, filters: &[u64], misled: usize) -> Result<Transformed<Plan>> {
    let misled = if is_misleading(&plan) {
        filters.len()
    } else {
        misled
    };
    if let Some(scan) = without(&plan, &filters[..misled]) {
        return Ok(Transformed::yes(scan));
    }
    let own = plan.dynamic_expressions_produced();
    let own = own.iter().filter_map(|it| it.expression_id());
    let filters: Vec<_> = filters.iter().copied().chain(own).collect();
    plan.map_children(|child| walk(child, &filters, misled))
}

/// Whether a name in the result of a step may be that of another column, there or in an input.
fn is_misleading(plan: &Plan) -> bool {
    let name =
        |expr: &Arc<dyn PhysicalExpr>| expr.downcast_ref::<Column>().map(|it| it.name().to_owned());
    // The filter of a key also goes to the side that is not returned.
    let is_other_key = |join: &HashJoinExec| {
        matches!(join.join_type(), JoinType::LeftSemi | JoinType::RightSemi)
            && join
                .on()
                .iter()
                .any(|(left, right)| name(left) != name(right))
    };
    // A cast has the name of its operand.
    let is_other_group = |groups: &AggregateExec| {
        let (input, mut all) = (groups.input().schema(), groups.group_expr().expr().iter());
        all.any(|(expr, alias)| name(expr).as_ref() != Some(alias) && input.index_of(alias).is_ok())
    };
    let (schema, mut names) = (plan.schema(), HashSet::new());
    !schema.fields().iter().all(|it| names.insert(it.name()))
        || plan.downcast_ref().is_some_and(is_other_key)
        || plan.downcast_ref().is_some_and(is_other_group)
}

/// A scan without these filters; `None`: it is another step, or has none of them.
fn without(plan: &Plan, filters: &[u64]) -> Option<Plan> {
    let scan = parquet::scan(plan)?;
    let predicate = scan.file_source.filter()?;
    let (removed, kept): (Vec<_>, Vec<_>) = split_conjunction(&predicate)
        .into_iter()
        .cloned()
        .partition(|it| it.expression_id().is_some_and(|id| filters.contains(&id)));
    let source = scan
        .file_source
        .downcast_ref::<ParquetSource>()
        .filter(|_| !removed.is_empty())?;
    let scan = FileScanConfigBuilder::from(scan.clone())
        .with_source(Arc::new(source.with_predicate(conjunction(kept))));
    Some(DataSourceExec::from_data_source(scan.build()))
}
