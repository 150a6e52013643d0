//! The hook that DataFusion calls for each binary operator, and so for each [mark](super::marks).

use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator;
use datafusion::logical_expr::{Expr, ExprSchemable};

use super::marks::Mark;
use super::place::{Place, Typing};
use super::{calls, casts, numbers, operators, times};
use crate::rules::text_literal;

fn rewrite(place: &Place, expr: Expr, mark: Mark, detail: &str) -> Result<Expr> {
    match (mark, expr) {
        (Mark::Cast, Expr::Cast(it)) => casts::rewrite(place, it, detail),
        (Mark::Column, Expr::Column(column)) => Ok(place.column_of_table(column).into()),
        (Mark::Extract, Expr::ScalarFunction(call)) => times::part(place, call, true),
        (Mark::Series, bound) => times::bound_of_series(place, bound),
        (Mark::Recursive, value) => numbers::widen(place, value),
        (_, other) => calls::rewrite(place, other),
    }
}

impl ExprPlanner for Typing {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let place = Place {
            typing: self,
            schema,
        };
        let BinaryOperator::Custom(operator) = &expr.op else {
            return operators::rewrite(&place, expr);
        };
        let Some(mark) = Mark::of(operator) else {
            return Ok(PlannerResult::Original(expr));
        };
        // Programs may rely on the name of a result. An invalid operation never had one.
        let keeps_name = !place.is_postgres() && expr.left.get_type(schema).is_ok();
        let name = keeps_name.then(|| expr.left.schema_name().to_string());
        let result = rewrite(
            &place,
            expr.left,
            mark,
            text_literal(&expr.right).unwrap_or_default(),
        )?;
        Ok(PlannerResult::Planned(match name {
            Some(name) if name != result.schema_name().to_string() => result.alias(name),
            _ => result,
        }))
    }
}
