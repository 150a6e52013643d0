//! Lateral joins without a table, such as `FROM users, unnest(users.tags)`, which DataFusion cannot run.
//!
//! Their columns and lists are computed from the rows of the left side instead.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, JoinType, NullHandling, Result};
use datafusion::logical_expr::{Expr, Join, LogicalPlan, LogicalPlanBuilder, ident, lit};

use crate::functions::rowwise::Function;
use crate::functions::tag;

/// Replaces those joins.
///
/// # Errors
/// One of their expressions is invalid.
pub fn inline(plan: LogicalPlan) -> Result<LogicalPlan> {
    let replace = |step: LogicalPlan| {
        let replaced = match &step {
            LogicalPlan::Join(join) => of_join(join)?,
            _ => None,
        };
        Ok(replaced.map_or(Transformed::no(step), Transformed::yes))
    };
    plan.transform_up_with_subqueries(replace).data()
}

fn columns(plan: &LogicalPlan) -> impl Iterator<Item = Expr> + use<> {
    plan.schema().columns().into_iter().map(Expr::Column)
}

fn of_join(join: &Join) -> Result<Option<LogicalPlan>> {
    let has_condition = join.filter.as_ref().is_some_and(|it| *it != lit(true));
    let is_optional = match join.join_type {
        JoinType::Inner if join.on.is_empty() => false,
        JoinType::Left if join.on.is_empty() && !has_condition => true,
        _ => return Ok(None),
    };
    let mut side = Side {
        left: &join.left,
        is_optional,
        is_lateral: false,
        has_list: false,
    };
    let Some((rows, values)) = side.compute(&join.right)?.filter(|_| side.is_lateral) else {
        return Ok(None);
    };
    if is_optional && side.has_list && !values.iter().all(is_null_without_element) {
        return Ok(None);
    }
    let names = join.right.schema().iter();
    let values = values
        .into_iter()
        .zip(names)
        .map(|(it, (table, field))| it.alias_qualified(table.cloned(), field.name()));
    let mut rows = rows.project(columns(&join.left).chain(values))?;
    if let Some(condition) = join.filter.clone().filter(|_| has_condition) {
        rows = rows.filter(condition)?;
    }
    rows.build().map(Some)
}

/// Whether a value is an element of a list, or is converted from one.
fn is_null_without_element(value: &Expr) -> bool {
    match value {
        Expr::Column(it) => it.relation.is_none() && it.name.starts_with("lateral "),
        Expr::Cast(it) => is_null_without_element(&it.expr),
        Expr::ScalarFunction(call) if call.func.inner().is::<Function>() => {
            call.args.first().is_some_and(is_null_without_element)
        }
        _ => tag::operand(value).is_some_and(is_null_without_element),
    }
}

/// The right side of a join.
struct Side<'a> {
    left: &'a Arc<LogicalPlan>,
    /// Whether a row with an empty list is kept.
    is_optional: bool,
    is_lateral: bool,
    has_list: bool,
}

impl Side<'_> {
    /// The rows of the left side, each repeated for the rows of `step`, and the columns of `step` in them.
    fn compute(&mut self, step: &LogicalPlan) -> Result<Option<(LogicalPlanBuilder, Vec<Expr>)>> {
        let input = match step {
            LogicalPlan::EmptyRelation(it) if it.produce_one_row => {
                return Ok(Some((Arc::clone(self.left).into(), Vec::new())));
            }
            LogicalPlan::SubqueryAlias(it) => return self.compute(&it.input),
            LogicalPlan::Subquery(it) => {
                self.is_lateral = true;
                return self.compute(&it.subquery);
            }
            LogicalPlan::Projection(it) => &it.input,
            LogicalPlan::Unnest(it)
                if it.struct_type_columns.is_empty()
                    && it.list_type_columns.iter().all(|it| it.1.depth == 1) =>
            {
                &it.input
            }
            _ => return Ok(None),
        };
        let Some((rows, values)) = self.compute(input)? else {
            return Ok(None);
        };
        let LogicalPlan::Unnest(unnest) = step else {
            let replace = |part: Expr| {
                Ok(match part {
                    Expr::Column(it) => {
                        Transformed::yes(values[input.schema().index_of_column(&it)?].clone())
                    }
                    Expr::OuterReferenceColumn(_, it) if self.left.schema().has_column(&it) => {
                        Transformed::yes(it.into())
                    }
                    Expr::Alias(it) => Transformed::yes(*it.expr),
                    _ => Transformed::no(part),
                })
            };
            let all = step
                .expressions()
                .into_iter()
                .map(|it| it.transform_up(replace).data());
            return Ok(Some((rows, all.collect::<Result<_>>()?)));
        };
        self.has_list = true;
        if self.is_optional && unnest.list_type_columns.len() < values.len() {
            return Ok(None);
        }
        let name = |at: usize| format!("lateral {at}");
        let named = values
            .into_iter()
            .enumerate()
            .map(|(at, it)| it.alias(name(at)));
        let lists = unnest
            .list_type_columns
            .iter()
            .map(|it| Column::from_name(name(it.0)));
        let mut options = unnest.options.clone();
        options.recursions.clear();
        if self.is_optional {
            options = options.with_null_handling(NullHandling::PreserveAndExpandEmpty);
        }
        let rows = rows
            .project(columns(self.left).chain(named))?
            .unnest_columns_with_options(lists.collect(), options)?;
        Ok(Some((
            rows,
            unnest
                .dependency_indices
                .iter()
                .map(|at| ident(name(*at)))
                .collect(),
        )))
    }
}
