//! `->` and `->>` on the objects and lists of files, which are not text any more.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::core::expr_fn::get_field;
use datafusion::functions_nested::expr_fn::array_element;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator;
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};

/// See the module.
#[derive(Debug)]
pub struct Arrows;

impl ExprPlanner for Arrows {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let (BinaryOperator::Arrow | BinaryOperator::LongArrow, Expr::Literal(step, _)) =
            (&expr.op, &expr.right)
        else {
            return Ok(PlannerResult::Original(expr));
        };
        let value = match (expr.left.get_type(schema), step) {
            (Ok(DataType::Struct(_)), ScalarValue::Utf8(Some(key))) => {
                get_field(expr.left.clone(), key.as_str())
            }
            // Indices of JSON begin at 0, those of SQL at 1.
            (Ok(DataType::List(_)), ScalarValue::Int64(Some(index))) => array_element(
                expr.left.clone(),
                lit(index.saturating_add(i64::from(*index >= 0))),
            ),
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let is_text = expr.op == BinaryOperator::LongArrow && !value.get_type(schema)?.is_nested();
        Ok(PlannerResult::Planned(if is_text {
            cast(value, DataType::Utf8)
        } else {
            value
        }))
    }
}
