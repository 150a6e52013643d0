//! Casts of texts, and divisions, that apply only to the rows which the other conditions select.
//!
//! DataFusion evaluates each condition for all rows of a batch. `field = 'total' AND value::double > 100` would fail
//! for the values of other fields. So the cast gets NULL for those:
//! `(CASE WHEN field = 'total' THEN value END)::double`. So does the divisor in `x <> 0 AND 10 / x > 1`.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_binary, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, when,
};
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use std::sync::Arc;

use crate::corrections::conditions::BalanceConditions;
use crate::corrections::join_keys::ComputeJoinKeys;

/// Conditions in a guard from which on those of `OR` are left out: a long chain would exhaust the stack.
const GUARDS_MAX: usize = 4;

/// DataFusion's rules and Marline's. The guards come after conditions have met, and before their common parts are
/// extracted.
pub fn optimizer_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let mut rules = Optimizer::new().rules;
    let at = rules.iter().position(|it| it.name() == "push_down_filter");
    rules.insert(at.map_or(rules.len(), |it| it + 1), Arc::new(GuardCasts));
    rules.insert(0, Arc::new(ComputeJoinKeys));
    rules.push(Arc::new(BalanceConditions));
    rules
}

#[derive(Debug)]
struct GuardCasts;

impl OptimizerRule for GuardCasts {
    fn name(&self) -> &str {
        "guard_casts"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let (LogicalPlan::Filter(_) | LogicalPlan::Aggregate(_), [input]) =
            (&plan, &plan.inputs()[..])
        else {
            return Ok(Transformed::no(plan));
        };
        let (schema, names) = (Arc::clone(input.schema()), NamePreserver::new(&plan));
        let is_filter = matches!(plan, LogicalPlan::Filter(_));
        plan.map_expressions(|expr| {
            let name = names.save(&expr);
            let guarded = if is_filter {
                guard_condition(&expr, &schema)?
            } else {
                guard_aggregate(expr.clone(), &schema)?
            };
            Ok(if guarded == expr {
                Transformed::no(expr)
            } else {
                Transformed::yes(name.restore(guarded))
            })
        })
    }
}

/// Whether an expression casts a text to another type or may fail for a divisor of 0, and is not guarded.
fn is_risky(expr: &Expr, schema: &DFSchema) -> bool {
    let is_text = |it: &DataType| {
        matches!(
            it,
            DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8
        )
    };
    let (operand, may_fail): (_, fn(&DataType) -> bool) = match expr {
        Expr::Cast(cast) if !is_text(cast.field.data_type()) => (&cast.expr, is_text),
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::Divide | Operator::Modulo,
            right,
            ..
        }) => (right, |it| !it.is_floating()),
        _ => return false,
    };
    !matches!(**operand, Expr::Case(_) | Expr::Literal(..))
        && operand.get_type(schema).is_ok_and(|it| may_fail(&it))
}

/// Whether a condition may be evaluated once more, and before the others.
fn is_safe(condition: &Expr, schema: &DFSchema) -> bool {
    let is_subquery = |it: &Expr| {
        matches!(
            it,
            Expr::Exists(_)
                | Expr::InSubquery(_)
                | Expr::ScalarSubquery(_)
                | Expr::OuterReferenceColumn(..)
        )
    };
    !condition.is_volatile()
        && !condition
            .exists(|it| Ok(is_risky(it, schema) || is_subquery(it)))
            .unwrap_or(true)
}

fn guard(expr: Expr, condition: &Expr, schema: &DFSchema) -> Result<Expr> {
    let guarded = expr.transform_up(|mut expr| {
        let is_risky = is_risky(&expr, schema);
        if let Expr::Cast(Cast { expr: operand, .. })
        | Expr::BinaryExpr(BinaryExpr { right: operand, .. }) = &mut expr
            && is_risky
        {
            **operand = when(condition.clone(), (**operand).clone()).end()?;
        }
        Ok(Transformed::new_transformed(expr, is_risky))
    });
    Ok(guarded?.data)
}

/// Only for the whole condition of a filter and the operands of its `AND` and `OR`: there NULL is the same as false.
fn guard_condition(condition: &Expr, schema: &DFSchema) -> Result<Expr> {
    guard_within(condition, &[], schema)
}

/// `outer`: the safe conditions that must hold besides.
fn guard_within(condition: &Expr, outer: &[Expr], schema: &DFSchema) -> Result<Expr> {
    if is_safe(condition, schema) {
        return Ok(condition.clone());
    }
    let Expr::BinaryExpr(BinaryExpr {
        left,
        op: op @ (Operator::And | Operator::Or),
        right,
    }) = condition
    else {
        return match conjunction(outer.iter().cloned()) {
            Some(all) => guard(condition.clone(), &all, schema),
            None => Ok(condition.clone()),
        };
    };
    let side = |own: &Expr, other: &Expr| {
        let needed = match op {
            Operator::And => split_conjunction_owned(other.clone()),
            _ if outer.len() < GUARDS_MAX && split_binary(other, Operator::Or).len() == 1 => {
                vec![other.clone().is_not_true()]
            }
            _ => Vec::new(),
        };
        let safe = needed.into_iter().filter(|it| is_safe(it, schema));
        let outer: Vec<Expr> = outer.iter().cloned().chain(safe).collect();
        guard_within(own, &outer, schema).map(Box::new)
    };
    Ok(Expr::BinaryExpr(BinaryExpr::new(
        side(left, right)?,
        *op,
        side(right, left)?,
    )))
}

/// `sum(value::double) FILTER (WHERE field = 'total')`
fn guard_aggregate(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let guarded = expr.transform_down(|expr| {
        let Expr::AggregateFunction(mut call) = expr else {
            return Ok(Transformed::no(expr));
        };
        if let Some(condition) = call.params.filter.as_deref_mut() {
            *condition = guard_condition(condition, schema)?;
            if is_safe(condition, schema) {
                let args = call
                    .params
                    .args
                    .drain(..)
                    .map(|it| guard(it, condition, schema));
                call.params.args = args.collect::<Result<_>>()?;
            }
        }
        Ok(Transformed::yes(Expr::AggregateFunction(call)))
    });
    Ok(guarded?.data)
}
