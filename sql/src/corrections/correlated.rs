//! Subqueries that refer to their outer query.
//!
//! DataFusion moves such a condition up into a join, also past steps whose result depends on it: `ROLLUP` (25519),
//! `OFFSET` (25283), window functions, outer joins, and aggregates without groups in `EXISTS` (24960) or with `HAVING`.
//! The last become plain scalar subqueries, for which it handles empty inputs. The others are refused.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result, plan_err};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, strip_outer_reference};
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    Distinct, Expr, FetchType, LogicalPlan, LogicalPlanBuilder, SkipType, lit, scalar_subquery,
    when,
};

use super::join_keys::inner_side;

/// Whether a plan refers to an outer query.
pub fn is_correlated(plan: &LogicalPlan) -> bool {
    let mut is_found = false;
    // A lateral join has its own references.
    let walked = plan.apply(|step| {
        is_found |= step.contains_outer_reference();
        Ok(if matches!(step, LogicalPlan::Subquery(_)) {
            TreeNodeRecursion::Jump
        } else {
            TreeNodeRecursion::Continue
        })
    });
    walked.is_ok() && is_found
}

/// Corrects the subqueries of a step.
pub fn correct(step: LogicalPlan) -> Result<LogicalPlan> {
    if let LogicalPlan::Subquery(query) = &step {
        check(&query.subquery, false)?;
    }
    if let LogicalPlan::Join(join) = &step {
        check_lateral(&join.right)?;
    }
    let names = NamePreserver::new(&step);
    let corrected = step.map_expressions(|expr| {
        let name = names.save(&expr);
        Ok(expr
            .transform_up(correct_subquery)?
            .update_data(|it| name.restore(it)))
    });
    corrected.data()
}

fn correct_subquery(expr: Expr) -> Result<Transformed<Expr>> {
    if let Expr::Exists(it) = &expr
        && is_correlated(&it.subquery.subquery)
    {
        match of_single_row(&it.subquery.subquery, lit(true))? {
            Some(test) if it.negated => return Ok(Transformed::yes(test.is_not_true())),
            Some(test) => return Ok(Transformed::yes(test.is_true())),
            None => check(&it.subquery.subquery, true)?,
        }
    }
    if let Expr::ScalarSubquery(it) = &expr
        && has_having(&it.subquery)
        && let Some(value) = of_single_row(
            &it.subquery,
            Expr::from(it.subquery.schema().qualified_field(0)),
        )?
    {
        return Ok(Transformed::yes(value));
    }
    Ok(Transformed::no(expr))
}

fn has_having(step: &LogicalPlan) -> bool {
    match step {
        LogicalPlan::Projection(it) => has_having(&it.input),
        _ => matches!(step, LogicalPlan::Filter(_)),
    }
}

/// If `step` has at most the one row of a correlated aggregate: `value` for that row, or NULL without it.
fn of_single_row(step: &LogicalPlan, value: Expr) -> Result<Option<Expr>> {
    let replace = |by: &dyn Fn(usize) -> Result<Expr>| {
        value
            .clone()
            .transform_up(|it| {
                Ok(match &it {
                    Expr::Column(column) => {
                        Transformed::yes(by(step.schema().index_of_column(column)?)?)
                    }
                    _ => Transformed::no(it),
                })
            })
            .data()
    };
    match step {
        LogicalPlan::Filter(it) => {
            of_single_row(&it.input, when(it.predicate.clone(), value).end()?)
        }
        LogicalPlan::Projection(it) => {
            of_single_row(&it.input, replace(&|at| Ok(it.expr[at].clone().unalias()))?)
        }
        LogicalPlan::Aggregate(it) if it.group_expr.is_empty() && is_correlated(step) => {
            let scalar = |at| {
                let column = Expr::Column(Column::from(it.schema.qualified_field(at)));
                Ok(scalar_subquery(Arc::new(
                    LogicalPlanBuilder::from(step.clone())
                        .project([column])?
                        .build()?,
                )))
            };
            Ok(Some(strip_outer_reference(replace(&scalar)?)))
        }
        _ => Ok(None),
    }
}

/// Refuses a subquery whose correlated conditions cannot be moved to its top.
fn check(query: &LogicalPlan, is_exists: bool) -> Result<()> {
    let checked = query.apply(|step| {
        if matches!(step, LogicalPlan::Subquery(_)) || !is_correlated(step) {
            return Ok(TreeNodeRecursion::Jump);
        }
        match obstacle(step, is_exists)? {
            Some(what) => plan_err!(
                "a subquery that refers to its outer query cannot have {what}: use a join instead"
            ),
            None => Ok(TreeNodeRecursion::Continue),
        }
    });
    checked.map(drop)
}

/// Refuses `DISTINCT` in a lateral join above other conditions than equations: DataFusion would return duplicates.
fn check_lateral(side: &LogicalPlan) -> Result<()> {
    let query = match side {
        LogicalPlan::SubqueryAlias(it) => return check_lateral(&it.input),
        LogicalPlan::Subquery(it) => &it.subquery,
        _ => return Ok(()),
    };
    let has_groups = |groups: &LogicalPlan| {
        // DataFusion adds the other columns of a condition to the groups.
        let splits = |mut condition: Expr| {
            condition.contains_outer()
                && !condition
                    .column_refs()
                    .iter()
                    .all(|it| groups.schema().has_column(it))
                && inner_side(&mut condition).is_none()
        };
        let is_split = |step: &LogicalPlan| {
            let LogicalPlan::Filter(filter) = step else {
                return Ok(false);
            };
            let all = split_conjunction_owned(filter.predicate.clone());
            Ok(all.into_iter().any(splits))
        };
        let is_grouping = matches!(groups, LogicalPlan::Distinct(_) | LogicalPlan::Aggregate(_));
        Ok(is_grouping && groups.exists(is_split)?)
    };
    match query.exists(has_groups)? {
        true => plan_err!(
            "LATERAL with DISTINCT or aggregates can refer to the outer query only with =: use a join instead"
        ),
        false => Ok(()),
    }
}

fn obstacle(step: &LogicalPlan, is_exists: bool) -> Result<Option<&'static str>> {
    let has_limit = |plan: &LogicalPlan| plan.exists(|it| Ok(matches!(it, LogicalPlan::Limit(_))));
    let is_cut = |plan: &LogicalPlan| {
        plan.exists(|it| Ok(matches!(it, LogicalPlan::Limit(_)) && is_correlated(it)))
    };
    Ok(Some(match step {
        LogicalPlan::Aggregate(it) if matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => {
            "ROLLUP, CUBE or GROUPING SETS"
        }
        LogicalPlan::Aggregate(it) if is_exists && it.group_expr.is_empty() => {
            "a nested aggregate without GROUP BY"
        }
        LogicalPlan::Window(_) => "a window function",
        LogicalPlan::Distinct(Distinct::On(_)) => "DISTINCT ON",
        LogicalPlan::Limit(it)
            if !matches!(
                (it.get_skip_type()?, it.get_fetch_type()?),
                (SkipType::Literal(0), FetchType::Literal(_))
            ) =>
        {
            "OFFSET or a computed LIMIT"
        }
        LogicalPlan::Filter(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Join(_)
            if is_cut(step)? =>
        {
            "LIMIT"
        }
        LogicalPlan::Join(it) if is_exists && is_correlated(&it.left) && has_limit(&it.right)? => {
            "LIMIT"
        }
        LogicalPlan::Join(it) => match it.join_type {
            JoinType::Inner => return Ok(None),
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti
                if !is_correlated(&it.right) =>
            {
                return Ok(None);
            }
            JoinType::Right | JoinType::RightSemi | JoinType::RightAnti
                if !is_correlated(&it.left) =>
            {
                return Ok(None);
            }
            _ => "that reference in an outer join, EXCEPT or INTERSECT",
        },
        _ => return Ok(None),
    }))
}
