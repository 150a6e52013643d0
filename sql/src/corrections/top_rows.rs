//! `ORDER BY … LIMIT` over rows that are sorted already.
//!
//! DataFusion removes the needless sort, and gives its limit to an earlier one, even below `DISTINCT` (24927). A limit
//! that is a step of its own is moved later, by a rule that knows which steps remove rows.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::config::ConfigOptions;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};

type Plan = Arc<dyn ExecutionPlan>;

/// Takes the limit out of such a sort. It precedes the rules of DataFusion.
#[derive(Debug)]
pub struct SeparateLimits;

impl PhysicalOptimizerRule for SeparateLimits {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        let has_order = |it: &Plan| {
            Ok(it.output_ordering().is_some()
                || it.required_input_ordering().iter().any(Option::is_some))
        };
        let separated = plan.transform_up(|plan| {
            Ok(match plan.downcast_ref::<SortExec>() {
                Some(sort) if sort.fetch().is_some() && sort.input().exists(has_order)? => {
                    let all = SortExec::new(sort.expr().clone(), Arc::clone(sort.input()));
                    Transformed::yes(
                        Arc::new(GlobalLimitExec::new(Arc::new(all), 0, sort.fetch())) as _,
                    )
                }
                _ => Transformed::no(plan),
            })
        });
        separated.data()
    }

    fn name(&self) -> &str {
        "SeparateLimits"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
