//! The hook that DataFusion calls for each binary operator, and so for each [mark](super::marks).

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, plan_err};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator;
use datafusion::logical_expr::{Expr, ExprSchemable};

use super::marks::Mark;
use super::place::{Place, Typing};
use super::{calls, casts, chains, numbers, operators, texts, times};
use crate::functions::chain;
use crate::rules::text_literal;

/// Operations in an operand that a rewrite may repeat.
const REPEATED_MAX: usize = 20_000;

/// Keeps nested quotients and averages from growing without a limit.
fn check_size(expr: &Expr) -> Result<()> {
    let mut count = 0;
    expr.apply(|_| {
        count += 1;
        match count > REPEATED_MAX {
            true => plan_err!(
                "an expression has too many nested quotients or aggregates: compute it in steps"
            ),
            false => Ok(TreeNodeRecursion::Continue),
        }
    })
    .map(drop)
}

fn rewrite(place: &Place, expr: Expr, mark: Mark, detail: &str) -> Result<Expr> {
    match (mark, expr) {
        (Mark::Cast, Expr::Cast(it)) => casts::rewrite(place, it, detail),
        (Mark::Cast, Expr::TryCast(it)) => Ok(casts::rewrite_try(place, it)),
        (Mark::Column, Expr::Column(column)) => Ok(place.column_of_table(column).into()),
        (Mark::Extract, Expr::ScalarFunction(mut call)) => {
            times::fit_arguments(place, &mut call);
            times::part(place, call, true)
        }
        (Mark::Substring, Expr::ScalarFunction(call)) => Ok(texts::substring(place, call)),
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
        if place.is_postgres() && expr.op == BinaryOperator::Divide {
            check_size(&expr.left).and(check_size(&expr.right))?;
        }
        let BinaryOperator::Custom(operator) = &expr.op else {
            return operators::rewrite(&place, expr);
        };
        let Some(mark) = Mark::of(operator) else {
            return Ok(PlannerResult::Original(expr));
        };
        if let Expr::ScalarFunction(call) = &expr.left
            && call.name() == chain::NAME
        {
            return chains::rewrite(&place, call.clone()).map(PlannerResult::Planned);
        }
        if place.is_postgres()
            && matches!(
                &expr.left,
                Expr::AggregateFunction(_) | Expr::WindowFunction(_)
            )
        {
            check_size(&expr.left)?;
        }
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
