//! `EXCEPT ALL` and `INTERSECT ALL`. DataFusion plans joins that ignore how often a row occurs.
//!
//! Here equal rows are numbered on each side, and the number is part of the key.

use std::sync::Arc;

use datafusion::common::{JoinType, NullEquality, Result};
use datafusion::functions::core::expr_fn::r#struct;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, LogicalPlan, LogicalPlanBuilder, ident,
};

/// Corrects a step if it is one of these operations. No other join of a new plan treats NULLs as equal.
pub fn correct(step: LogicalPlan) -> Result<LogicalPlan> {
    let mut join = match step {
        LogicalPlan::Join(join)
            if join.null_equality == NullEquality::NullEqualsNull
                && matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
                && !matches!(*join.left, LogicalPlan::Distinct(Distinct::All(_))) =>
        {
            join
        }
        _ => return Ok(step),
    };
    let columns = join.schema.columns().into_iter().map(Expr::Column);
    let (left, right) = join.on.iter().cloned().unzip();
    join.on.push((
        number(&mut join.left, left, "left occurrence")?,
        number(&mut join.right, right, "right occurrence")?,
    ));
    LogicalPlanBuilder::from(LogicalPlan::Join(join).recompute_schema()?)
        .project(columns)?
        .build()
}

/// Adds a column that numbers the rows with equal keys, and returns it.
fn number(side: &mut Arc<LogicalPlan>, keys: Vec<Expr>, name: &str) -> Result<Expr> {
    // One column has all keys: DataFusion fails to sort by several that it has found to be equal.
    let row = format!("row of {name}");
    let columns = side
        .schema()
        .columns()
        .into_iter()
        .map(Expr::Column)
        .chain([r#struct(keys).alias(&row)]);
    let number = row_number()
        .partition_by(vec![ident(row)])
        .build()?
        .alias(name);
    *side = Arc::new(
        LogicalPlanBuilder::from(Arc::clone(side))
            .project(columns)?
            .window([number])?
            .build()?,
    );
    Ok(ident(name))
}
