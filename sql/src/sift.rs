//! Drops rows of Parquet as soon as they are read, if a later join has no partner for them.
//!
//! A hash join builds its table first, and publishes a *dynamic filter* for its keys. DataFusion takes that filter to
//! the scans below the join, but only to skip whole groups of rows. Here it is applied to each row. So a small table at
//! the end of `FROM` reduces the work of all joins before it, although DataFusion never reorders joins.

use std::sync::Arc;

use datafusion::catalog::memory::DataSourceExec;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::utils::{conjunction_opt, split_conjunction};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::expressions::Column;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion_distributed::DistributedExec;

use crate::parquet;

type Plan = Arc<dyn ExecutionPlan>;

/// Adds the filters to a plan.
///
/// # Errors
/// DataFusion rejects one.
pub fn apply(plan: Plan) -> Result<Plan> {
    walk(plan, &[]).data()
}

/// Whether a distributed plan has a join whose filter has only the keys of one task. The tasks on this engine share their
/// filters, so it would drop the rows for the other tasks in an earlier stage.
///
/// # Errors
/// DataFusion cannot walk the plan.
pub fn has_partial_filter(plan: &Plan) -> Result<bool> {
    let is_partial = |step: &Plan| {
        let join = step.downcast_ref::<HashJoinExec>();
        Ok(
            join.is_some_and(|it| *it.partition_mode() == PartitionMode::Partitioned)
                && !step.dynamic_expressions_produced().is_empty(),
        )
    };
    Ok(plan.is::<DistributedExec>() && plan.exists(is_partial)?)
}

/// `filters`: the ids of the dynamic filters that may be applied to the scans in `plan`.
fn walk(plan: Plan, filters: &[u64]) -> Result<Transformed<Plan>> {
    // A task has only a part of a join's keys, and a recursive query has other ones in each round.
    if plan.is::<DistributedExec>() || plan.is::<RecursiveQueryExec>() {
        return Ok(Transformed::no(plan));
    }
    let filters = if is_transparent(&plan) { filters } else { &[] };
    if let Some(condition) = condition(&plan, filters) {
        return Ok(Transformed::yes(Arc::new(FilterExec::try_new(
            condition, plan,
        )?)));
    }
    let filters = [filters, &published(&plan)].concat();
    plan.map_children(|child| walk(child, &filters))
}

/// Whether a filter of a step's result may as well be applied to its input.
fn is_transparent(plan: &Plan) -> bool {
    use JoinType::{Inner, LeftSemi, RightSemi};
    let is_known = plan.is::<DataSourceExec>()
        || plan.is::<FilterExec>()
        || plan.is::<ProjectionExec>()
        || plan.is::<RepartitionExec>()
        || plan.is::<CoalescePartitionsExec>()
        || plan.is::<CooperativeExec>()
        || plan
            .downcast_ref::<HashJoinExec>()
            .is_some_and(|it| matches!(it.join_type(), Inner | LeftSemi | RightSemi))
        || plan
            .downcast_ref::<AggregateExec>()
            .is_some_and(|it| it.group_expr().is_single() && it.limit_options().is_none());
    is_known && plan.fetch().is_none()
}

/// The ids of a join's dynamic filters, unless they may differ from its condition: for NULL, NaN and negative zero.
fn published(plan: &Plan) -> Vec<u64> {
    let is_exact = |join: &HashJoinExec| {
        let schema = join.right().schema();
        let is_plain = |key: &Arc<dyn PhysicalExpr>| {
            key.data_type(&schema)
                .is_ok_and(|it| !it.is_floating() && !it.is_nested())
        };
        join.null_equality() == NullEquality::NullEqualsNothing
            && !join.null_aware
            && join.on().iter().all(|it| is_plain(&it.1))
    };
    let all = plan.dynamic_expressions_produced();
    let exact = all
        .iter()
        .filter(|_| plan.downcast_ref().is_some_and(is_exact));
    exact.filter_map(|it| it.expression_id()).collect()
}

/// Those of the filters that DataFusion has taken to a scan, as a condition for its result.
fn condition(plan: &Plan, filters: &[u64]) -> Option<Arc<dyn PhysicalExpr>> {
    let source = &parquet::scan(plan)?.file_source;
    let (predicate, projection) = (source.filter()?, source.projection()?);
    // The predicate has the columns of the file, which the scan may rename and compute with.
    let in_result = |key: &Arc<dyn PhysicalExpr>| {
        let (at, column) = projection
            .iter()
            .enumerate()
            .find(|it| *it.1.expr == **key)?;
        (!is_volatile(key)).then(|| Arc::new(Column::new(&column.alias, at)) as _)
    };
    let own = split_conjunction(&predicate)
        .into_iter()
        .filter(|it| it.expression_id().is_some_and(|id| filters.contains(&id)));
    conjunction_opt(own.filter_map(|filter| {
        let keys = filter
            .children()
            .into_iter()
            .map(in_result)
            .collect::<Option<_>>()?;
        Arc::clone(filter).with_new_children(keys).ok()
    }))
}
