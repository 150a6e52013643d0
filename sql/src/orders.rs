//! The order of a subquery in `FROM` or `WITH`. PostgreSQL passes it on to the functions that depend on the order of
//! their rows, such as `array_agg` and `row_number() OVER ()`. Here they get its keys as their `ORDER BY`.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Distinct, Expr, LogicalPlan, Projection, SortExpr, WindowFrameUnits, WindowFunctionDefinition,
    ident,
};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, Query, TableFactor, VisitorMut};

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

/// Whether a statement has a subquery with an order that DataFusion's dialect ignores.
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
        let distinct = query.body.as_select().and_then(|it| it.distinct.as_ref());
        self.0 |= query.order_by.is_some()
            && query.limit_clause.is_none()
            && !matches!(distinct, Some(ast::Distinct::On(_)));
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
        // DataFusion rejects some aggregates with different orders.
        let is_needed = calls.iter_mut().any(|it| missing_order(it).is_some())
            && !calls.iter().any(is_ordered_aggregate);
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
    let drop_orders = |mut step: LogicalPlan| {
        if matches!(step, LogicalPlan::SubqueryAlias(_)) && !step.all_out_ref_exprs().is_empty() {
            drop_order(&mut step);
        }
        Ok(Transformed::yes(step))
    };
    let plan = plan.transform_up_with_subqueries(order).data()?;
    plan.transform_up_with_subqueries(drop_orders).data()
}

fn is_ordered_aggregate(call: &Expr) -> bool {
    matches!(call.clone().unalias(), Expr::AggregateFunction(it) if !it.params.order_by.is_empty())
}

/// Removes the order of a subquery that refers to its outer query. DataFusion could not turn that into a join.
fn drop_order(plan: &mut LogicalPlan) {
    match plan {
        LogicalPlan::Sort(it) if it.fetch.is_none() => *plan = LogicalPlan::clone(&it.input),
        LogicalPlan::Projection(it) => drop_order(Arc::make_mut(&mut it.input)),
        LogicalPlan::SubqueryAlias(it) => drop_order(Arc::make_mut(&mut it.input)),
        LogicalPlan::Subquery(it) => drop_order(Arc::make_mut(&mut it.subquery)),
        _ => {}
    }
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
    let add = |order: &[SortExpr], columns: &mut Vec<Expr>| {
        let name = |at: usize| format!("key {at} of order {number}");
        let all = order.iter().enumerate();
        columns.extend(all.clone().map(|(at, it)| it.expr.clone().alias(name(at))));
        Vec::from_iter(all.map(|(at, it)| it.with_expr(ident(name(at)))))
    };
    let input = match plan {
        LogicalPlan::Sort(sort) => {
            let mut columns = all_columns(&sort.input);
            let keys = add(&sort.expr, &mut columns);
            *plan = LogicalPlan::Projection(Projection::try_new(columns, plan.clone().into())?);
            return Ok(Some(keys));
        }
        LogicalPlan::Distinct(Distinct::On(it)) if let Some(order) = it.sort_expr.clone() => {
            let keys = add(&order, &mut it.select_expr);
            *plan = std::mem::take(plan).recompute_schema()?;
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
