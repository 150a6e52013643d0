//! Keeps the steps that need all of their input in one task.
//!
//! A small file has one partition, so DataFusion limits, sorts, groups and joins its rows without collecting them.
//! The distributed planner divides that file nevertheless if its stage has several tasks, as in a union with keys. Each
//! task would then return its own `LIMIT 3` or `count(*)`.
//!
//! Keys cannot be read in a stage with one task. Such a query is planned again, and its keys are
//! [gathered](crate::gathered).

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion_distributed::{DesiredTaskCountEvent, DesiredTaskCountEventResponse};

/// Limits a step with one partition to one task, unless it is known to handle each row on its own.
pub fn desired_tasks(
    event: DesiredTaskCountEvent,
) -> Option<Result<DesiredTaskCountEventResponse>> {
    let step = event.plan;
    let is_row_by_row = step.children().is_empty()
        || step.is::<ProjectionExec>()
        || step.is::<FilterExec>()
        || step.is::<CooperativeExec>()
        // Each task of a join collects its own copy of the smaller side.
        || step.is::<CoalescePartitionsExec>();
    let is_divisible =
        step.output_partitioning().partition_count() > 1 || is_row_by_row && step.fetch().is_none();
    (!is_divisible).then(|| Ok(DesiredTaskCountEventResponse::maximum(1)))
}
