//! Equations between a subquery and its outer query whose inner side is computed, as in `b.time::DATE = a.day`.
//!
//! DataFusion groups an aggregate of the subquery by the columns in such a cast, instead of by its value, and so
//! returns an outer row once for each time. It refuses other expressions. Here the value becomes a column.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, not_impl_err};
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, ident,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

/// The side of an equation that depends on the subquery alone, if the other one depends on its outer query alone.
pub fn inner_side(condition: &mut Expr) -> Option<&mut Expr> {
    let Expr::BinaryExpr(BinaryExpr {
        left,
        op: Operator::Eq | Operator::IsNotDistinctFrom,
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
        match plan {
            LogicalPlan::Aggregate(_) | LogicalPlan::Distinct(_) => {
                plan.map_children(|it| add_keys(it, config))
            }
            _ => Ok(Transformed::no(plan)),
        }
    }
}

/// Whether a key is a column, or a cast of one that keeps different values apart.
fn is_plain(key: &Expr, schema: &DFSchema) -> bool {
    let Expr::Cast(Cast { expr, field }) = key else {
        return key.try_as_col().is_some();
    };
    let to = field.data_type();
    let keeps =
        |from: DataType| from.is_integer() && to.is_numeric() || from.is_string() && to.is_string();
    expr.try_as_col().is_some() && expr.get_type(schema).is_ok_and(keeps)
}

/// Rewrites the input of an aggregate.
fn add_keys(plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
    let (predicate, input) = match &plan {
        LogicalPlan::Filter(it) => (&it.predicate, &it.input),
        LogicalPlan::Projection(_) => return plan.map_children(|it| add_keys(it, config)),
        _ => return check(&plan).map(|()| Transformed::no(plan)),
    };
    check(input)?;
    let all = split_conjunction_owned(predicate.clone()).into_iter();
    let (mut correlated, own): (Vec<_>, _) = all.partition(Expr::contains_outer);
    let mut keys = Vec::new();
    for key in correlated.iter_mut().filter_map(inner_side) {
        if !is_plain(key, input.schema()) {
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

/// Refuses such a cast in a nested query, through which DataFusion would not pass a further column.
fn check(plan: &LogicalPlan) -> Result<()> {
    let checked = plan.apply(|step| {
        let filter = match step {
            LogicalPlan::Subquery(_) => return Ok(TreeNodeRecursion::Jump),
            LogicalPlan::Filter(it) if it.predicate.contains_outer() => it,
            _ => return Ok(TreeNodeRecursion::Continue),
        };
        let mut all = split_conjunction_owned(filter.predicate.clone());
        all.retain(Expr::contains_outer);
        let mut keys = all.iter_mut().filter_map(inner_side);
        match keys.any(|it| matches!(it, Expr::Cast(_)) && !is_plain(it, filter.input.schema())) {
            true => not_impl_err!("<subquery>"),
            false => Ok(TreeNodeRecursion::Continue),
        }
    });
    checked.map(drop)
}
