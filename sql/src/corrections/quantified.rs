//! `IN`, `ANY` and `ALL` with a subquery. DataFusion's joins return false where the result is NULL.
//!
//! Where that matters, `x IN (SELECT y …)` becomes three tests with `EXISTS`: it is true if a `y` equals `x`, and
//! otherwise NULL if a `y` is NULL, or if `x` is NULL and there is any `y`.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue, plan_datafusion_err};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::expr::{InSubquery, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Distinct, Expr, LogicalPlan, LogicalPlanBuilder, Operator, Subquery, binary_expr, exists,
    ident, in_subquery, lit, scalar_subquery,
};

use super::correlated;

/// The name of the subquery's column, which must differ from those of the outer query.
const VALUE: &str = "compared value";

/// Corrects the expressions of a step.
pub fn correct(step: LogicalPlan) -> Result<LogicalPlan> {
    let (schema, names) = (merge_schema(&step.inputs()), NamePreserver::new(&step));
    let is_join = matches!(step, LogicalPlan::Join(_));
    let is_condition = is_join || matches!(step, LogicalPlan::Filter(_));
    let corrected = step.map_expressions(|expr| {
        let name = names.save(&expr);
        let expr = if is_condition {
            in_condition(expr, &schema, is_join)
        } else {
            anywhere(expr, &schema)
        };
        Ok(expr?.update_data(|it| name.restore(it)))
    });
    corrected.data()
}

/// For a condition and the operands of its `AND` and `OR`: there NULL is the same as false.
fn in_condition(condition: Expr, schema: &DFSchema, is_join: bool) -> Result<Transformed<Expr>> {
    condition.transform_down(|expr| {
        let corrected = match &expr {
            Expr::BinaryExpr(it) if it.op.is_logic_operator() => return Ok(Transformed::no(expr)),
            Expr::InSubquery(InSubquery {
                expr: left,
                subquery,
                negated,
            }) => {
                let (mut is_found, is_unknown) = tests(left, Operator::Eq, subquery, schema)?;
                // In `ON`, DataFusion finds the side of the join for `IN`, but not for `EXISTS`.
                let keeps_in = match correlated::is_correlated(&subquery.subquery) {
                    true => {
                        is_join
                            && !negated
                            && !subquery
                                .subquery
                                .exists(|it| Ok(matches!(it, LogicalPlan::Aggregate(_))))?
                    }
                    false => is_join || !negated,
                };
                if keeps_in {
                    is_found = in_subquery(
                        (**left).clone(),
                        Arc::new(values(&subquery.subquery)?.build()?),
                    );
                }
                Transformed::yes(if *negated {
                    (!is_found).and(!is_unknown)
                } else {
                    is_found
                })
            }
            _ => anywhere(expr, schema)?,
        };
        Ok(Transformed {
            tnr: TreeNodeRecursion::Jump,
            ..corrected
        })
    })
}

fn anywhere(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_up(|expr| {
        let (left, operator, query, is_negated) = match &expr {
            Expr::InSubquery(it) => (&it.expr, Operator::Eq, &it.subquery, it.negated),
            Expr::SetComparison(it) if it.quantifier == SetQuantifier::Any => {
                (&it.expr, it.op, &it.subquery, false)
            }
            Expr::SetComparison(it) => {
                let opposite = it
                    .op
                    .negate()
                    .ok_or_else(|| plan_datafusion_err!("ALL cannot follow {}", it.op))?;
                (&it.expr, opposite, &it.subquery, true)
            }
            _ => return Ok(Transformed::no(expr)),
        };
        let (is_found, is_unknown) = tests(left, operator, query, schema)?;
        let any = is_found.or(is_unknown.and(lit(ScalarValue::Boolean(None))));
        Ok(Transformed::yes(if is_negated { !any } else { any }))
    })
}

/// Whether the comparison is true for a row of the subquery, and whether it is NULL for one.
fn tests(
    left: &Expr,
    operator: Operator,
    query: &Subquery,
    schema: &DFSchema,
) -> Result<(Expr, Expr)> {
    let rows = values(&query.subquery)?;
    let outer = left.clone().transform_up(|it| {
        Ok(match it {
            Expr::Column(column) => {
                let field = Arc::clone(schema.qualified_field_from_column(&column)?.1);
                Transformed::yes(Expr::OuterReferenceColumn(field, column))
            }
            _ => Transformed::no(it),
        })
    })?;
    let has_any = |rows: LogicalPlanBuilder| -> Result<Expr> {
        if correlated::is_correlated(rows.plan()) {
            return Ok(exists(Arc::new(rows.build()?)));
        }
        // This is computed once, without a join.
        let count = rows
            .limit(0, Some(1))?
            .aggregate(Vec::<Expr>::new(), [count(lit(1))])?;
        Ok(scalar_subquery(Arc::new(count.build()?)).gt(lit(0)))
    };
    let is_found = has_any(rows.clone().filter(binary_expr(
        outer.data,
        operator,
        ident(VALUE),
    ))?)?;
    let has_null = has_any(rows.clone().filter(ident(VALUE).is_null())?)?;
    Ok((
        is_found,
        has_null.or(left.clone().is_null().and(has_any(rows)?)),
    ))
}

/// The column of a subquery as [`VALUE`].
fn values(query: &Arc<LogicalPlan>) -> Result<LogicalPlanBuilder> {
    let (rows, value) = match &**query {
        _ if query.schema().fields().len() != 1 => {
            return Err(plan_datafusion_err!(
                "the subquery of IN, ANY or ALL must have one column"
            ));
        }
        LogicalPlan::Distinct(Distinct::All(input)) => return values(input),
        LogicalPlan::Projection(it) => (&it.input, it.expr[0].clone().unalias()),
        _ => (query, Expr::from(query.schema().qualified_field(0))),
    };
    LogicalPlanBuilder::from(Arc::clone(rows)).project([value.alias(VALUE)])
}
