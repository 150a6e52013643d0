//! The order of a subquery in `FROM` or `WITH`. PostgreSQL passes it on to the functions that depend on the order of
//! their rows, such as `array_agg` and `row_number() OVER ()`. Here they get its keys as their `ORDER BY`.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Expr, LogicalPlan, Projection, SortExpr, WindowFrameUnits, WindowFunctionDefinition, ident,
};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Query, TableFactor, VisitorMut};

use crate::rules::all_columns;
use crate::syntax::walk;

/// The functions whose result depends on the order of their rows.
const ORDERED: [&str; 9] = [
    "array_agg",
    "first_value",
    "lag",
    "last_value",
    "lead",
    "nth_value",
    "ntile",
    "row_number",
    "string_agg",
];

/// Whether a statement has a subquery with an order that the default dialect ignores.
pub fn has_ignored(statement: &mut Statement) -> bool {
    let mut ignored = Ignored(false);
    if let Statement::Statement(tree) = statement {
        walk::change(tree, &mut ignored);
    }
    ignored.0
}

struct Ignored(bool);

impl Ignored {
    fn check(&mut self, query: &Query) {
        let has_distinct = query
            .body
            .as_select()
            .is_some_and(|it| it.distinct.is_some());
        self.0 |= query.order_by.is_some() && query.limit_clause.is_none() && !has_distinct;
    }
}

impl VisitorMut for Ignored {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        query
            .with
            .iter()
            .flat_map(|it| &it.cte_tables)
            .for_each(|it| self.check(&it.query));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Derived { subquery, .. } = table {
            self.check(subquery);
        }
        ControlFlow::Continue(())
    }
}

/// Orders these functions.
///
/// # Errors
/// The plan is invalid.
pub fn inherit(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut count = 0;
    let order = |step: LogicalPlan| {
        let mut changed = step.clone();
        let (input, calls) = match &mut changed {
            LogicalPlan::Aggregate(it) => (&mut it.input, &mut it.aggr_expr),
            LogicalPlan::Window(it) => (&mut it.input, &mut it.window_expr),
            _ => return Ok(Transformed::no(step)),
        };
        let is_needed = calls.iter_mut().any(|it| missing_order(it).is_some());
        count += 1;
        let Some(keys) = is_needed
            .then(|| add_keys(Arc::make_mut(input), count))
            .transpose()?
            .flatten()
        else {
            return Ok(Transformed::no(step));
        };
        for call in calls {
            let name = NamePreserver::new_for_projection().save(call);
            missing_order(call)
                .into_iter()
                .for_each(|it| it.clone_from(&keys));
            *call = name.restore(std::mem::take(call));
        }
        let changed = changed.recompute_schema()?;
        Ok(Transformed::yes(match changed {
            LogicalPlan::Window(_) => {
                LogicalPlan::Projection(Projection::try_new(all_columns(&step), changed.into())?)
            }
            _ => changed,
        }))
    };
    plan.transform_up_with_subqueries(order).data()
}

/// The empty order of a call whose result depends on one.
fn missing_order(call: &mut Expr) -> Option<&mut Vec<SortExpr>> {
    let order = match call {
        Expr::Alias(it) => return missing_order(&mut it.expr),
        Expr::AggregateFunction(it) if ORDERED.contains(&it.func.name()) && !it.params.distinct => {
            &mut it.params.order_by
        }
        Expr::WindowFunction(it)
            if it.params.window_frame.units == WindowFrameUnits::Rows && !it.params.distinct =>
        {
            let frame = &it.params.window_frame;
            let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
            let is_aggregate = matches!(it.fun, WindowFunctionDefinition::AggregateUDF(_));
            (ORDERED.contains(&it.fun.name()) || is_aggregate && !is_whole)
                .then_some(&mut it.params.order_by)?
        }
        _ => return None,
    };
    order.is_empty().then_some(order)
}

/// Adds the keys by which a plan is sorted to its columns, and returns them. `number` makes their names unique.
fn add_keys(plan: &mut LogicalPlan, number: usize) -> Result<Option<Vec<SortExpr>>> {
    let input = match plan {
        LogicalPlan::Sort(sort) => {
            let (mut columns, mut keys) = (all_columns(&sort.input), Vec::new());
            for (at, key) in sort.expr.iter().enumerate() {
                let name = format!("key {at} of order {number}");
                columns.push(key.expr.clone().alias(&name));
                keys.push(key.with_expr(ident(name)));
            }
            *plan = LogicalPlan::Projection(Projection::try_new(columns, plan.clone().into())?);
            return Ok(Some(keys));
        }
        LogicalPlan::Projection(it) => &mut it.input,
        LogicalPlan::SubqueryAlias(it) => &mut it.input,
        LogicalPlan::Filter(it) => &mut it.input,
        LogicalPlan::Limit(it) => &mut it.input,
        LogicalPlan::Window(it) => &mut it.input,
        _ => return Ok(None),
    };
    let Some(keys) = add_keys(Arc::make_mut(input), number)? else {
        return Ok(None);
    };
    if let LogicalPlan::Projection(it) = plan {
        it.expr.extend(keys.iter().map(|it| it.expr.clone()));
    }
    *plan = std::mem::take(plan).recompute_schema()?;
    Ok(Some(keys))
}
