//! `IN` with a list. DataFusion merges two lists of one operand as sets of constants, and so forgets NULL.
//!
//! Where that would matter, a list is hidden in `nullif(…, NULL)`.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::core::expr_fn::nullif;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, lit};

/// Whether an element of a list may be NULL, or is no constant.
fn is_odd(element: &Expr) -> bool {
    let found = element.exists(|it| {
        Ok(match it {
            Expr::Literal(value, _) => value.is_null(),
            _ => matches!(
                it,
                Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_)
            ),
        })
    });
    found.unwrap_or(true)
}

/// Corrects the expressions of a step.
pub fn correct(step: LogicalPlan) -> Result<LogicalPlan> {
    let (names, is_condition) = (
        NamePreserver::new(&step),
        matches!(step, LogicalPlan::Filter(_)),
    );
    let corrected = step.map_expressions(|expr| {
        if matches!(expr, Expr::GroupingSet(_)) {
            return Ok(Transformed::no(expr));
        }
        // In a condition without negations, NULL is the same as false.
        let (mut operands, mut is_positive) = (Vec::new(), is_condition);
        expr.apply(|part| {
            match part {
                Expr::InList(list) => {
                    operands.push(list.expr.clone());
                    is_positive &= !list.negated;
                }
                Expr::BinaryExpr(it) if it.op.is_logic_operator() => {}
                _ => {
                    is_positive =
                        is_positive && !part.exists(|it| Ok(matches!(it, Expr::InList(_))))?
                }
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        let name = names.save(&expr);
        let hidden = expr.transform_up(|part| {
            let Expr::InList(list) = &part else {
                return Ok(Transformed::no(part));
            };
            let is_repeated = operands.iter().filter(|it| **it == list.expr).count() > 1;
            // The other list may be in another step, as in a view.
            let may_be_merged = is_repeated || list.negated || list.list.len() > 1;
            Ok(
                match is_repeated && !is_positive || may_be_merged && list.list.iter().any(is_odd) {
                    true => Transformed::yes(nullif(part, lit(ScalarValue::Boolean(None)))),
                    false => Transformed::no(part),
                },
            )
        });
        Ok(hidden?.update_data(|it| name.restore(it)))
    });
    corrected.data()
}
