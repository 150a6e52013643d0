//! Casts that change the order of their values. DataFusion applies them to the least and greatest values that Parquet
//! records, and so skips the wrong rows, or returns the wrong `min` and `max`. `nullif(…, NULL)` prevents that.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::core::expr_fn::nullif;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, LogicalPlan, TryCast, lit};

fn has_cast(step: &LogicalPlan) -> Result<bool> {
    let is_cast = |it: &Expr| Ok(matches!(it, Expr::Cast(_) | Expr::TryCast(_)));
    let all = step.expressions();
    Ok(all.iter().any(|it| it.exists(is_cast).unwrap_or(true)))
}

/// Hides an operation if it is a cast to a time of day or a boolean. In conditions, DataFusion distrusts casts of
/// texts by itself.
pub fn hide_cast(expr: &mut Expr) -> Result<()> {
    if let Expr::Cast(Cast {
        expr: operand,
        field,
    })
    | Expr::TryCast(TryCast {
        expr: operand,
        field,
    }) = expr
        && let to @ (DataType::Time32(_) | DataType::Time64(_) | DataType::Boolean) =
            field.data_type()
        && operand.as_literal().is_none()
    {
        let null = lit(ScalarValue::try_from(to)?);
        *expr = nullif(std::mem::take(expr), null);
    }
    Ok(())
}

/// Hides the arguments of `min` and `max`, if a step is an aggregate above a cast.
pub fn correct(step: LogicalPlan) -> Result<LogicalPlan> {
    let is_total = matches!(&step, LogicalPlan::Aggregate(it) if it.group_expr.is_empty());
    if !is_total || !step.exists(has_cast)? {
        return Ok(step);
    }
    let (names, schema) = (
        NamePreserver::new(&step),
        Arc::clone(step.inputs()[0].schema()),
    );
    let hide = |mut expr| {
        if let Expr::AggregateFunction(call) = &mut expr
            && let ("min" | "max", [value]) = (call.func.name(), &mut call.params.args[..])
            && let Ok(data_type) = value.get_type(&schema)
            && (data_type.is_primitive() || data_type.is_string())
        {
            *value = nullif(value.clone(), lit(ScalarValue::try_from(&data_type)?));
        }
        Ok(Transformed::yes(expr))
    };
    let hidden = step.map_expressions(|expr| {
        let name = names.save(&expr);
        Ok(expr.transform_up(hide)?.update_data(|it| name.restore(it)))
    });
    hidden.data()
}
