//! Equations between a subquery and its outer query whose inner side is computed, as in `b.time::DATE = a.day`.
//!
//! DataFusion groups an aggregate of the subquery by the columns in such a cast, instead of by its value, and so returns
//! an outer row once for each time. It refuses other expressions. Here the value becomes a column.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Operator, ident,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

/// The side of an equation that depends on the subquery alone, if the other one depends on its outer query alone.
pub fn inner_side(condition: &mut Expr) -> Option<&mut Expr> {
    let Expr::BinaryExpr(BinaryExpr {
        left,
        op: Operator::Eq,
        right,
    }) = condition
    else {
        return None;
    };
    let (inner, outer) = match left.contains_outer() {
        true => (right, left),
        false => (left, right),
    };
    (inner.any_column_refs() && !inner.contains_outer() && !outer.any_column_refs())
        .then_some(&mut **inner)
}

/// It is the first rule of the optimizer, so it sees the casts that DataFusion has added.
#[derive(Debug)]
pub struct ComputeJoinKeys;

impl OptimizerRule for ComputeJoinKeys {
    fn name(&self) -> &str {
        "compute_join_keys"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::Filter(Filter {
            predicate, input, ..
        }) = &plan
        else {
            return Ok(Transformed::no(plan));
        };
        let all = split_conjunction_owned(predicate.clone()).into_iter();
        let (mut correlated, own): (Vec<_>, _) = all.partition(Expr::contains_outer);
        let mut keys = Vec::new();
        for key in correlated.iter_mut().filter_map(inner_side) {
            if key.try_as_col().is_none() {
                let name = config.alias_generator().next("key");
                keys.push(std::mem::replace(key, ident(&name)).alias(name));
            }
        }
        let Some(correlated) = conjunction(correlated).filter(|_| !keys.is_empty()) else {
            return Ok(Transformed::no(plan));
        };
        let columns = || input.schema().columns().into_iter().map(Expr::Column);
        let mut rows = LogicalPlanBuilder::from(Arc::clone(input));
        if let Some(own) = conjunction(own) {
            rows = rows.filter(own)?;
        }
        let rows = rows.project(columns().chain(keys))?.filter(correlated)?;
        Ok(Transformed::yes(rows.project(columns())?.build()?))
    }
}
