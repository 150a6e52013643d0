//! Balances long chains of `AND` and `OR` again. DataFusion's rules nest them to the left, and their evaluation then
//! overflows the stack.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::utils::split_binary_owned;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};

/// Shorter chains stay as they are.
const NESTED_MAX: usize = 64;

/// The last rule of the optimizer. The names of the expressions have no parentheses, and so stay the same.
#[derive(Debug)]
pub struct BalanceConditions;

impl OptimizerRule for BalanceConditions {
    fn name(&self) -> &str {
        "balance_conditions"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        plan.map_expressions(|expr| {
            expr.transform_down(|expr| {
                Ok(match long_chain(&expr) {
                    Some(op) => Transformed::yes(balanced(split_binary_owned(expr, op), op)),
                    None => Transformed::no(expr),
                })
            })
        })
    }
}

/// The operator of an expression that is a long chain.
fn long_chain(expr: &Expr) -> Option<Operator> {
    let Expr::BinaryExpr(BinaryExpr { op, .. }) = expr else {
        return None;
    };
    let lefts = std::iter::successors(Some(expr), |it| match it {
        Expr::BinaryExpr(it) if it.op == *op => Some(&*it.left),
        _ => None,
    });
    let is_long = matches!(op, Operator::And | Operator::Or) && lefts.count() > NESTED_MAX;
    is_long.then_some(*op)
}

fn balanced(mut operands: Vec<Expr>, op: Operator) -> Expr {
    if operands.len() == 1 {
        return operands.remove(0);
    }
    let later = operands.split_off(operands.len() / 2);
    binary_expr(balanced(operands, op), op, balanced(later, op))
}
