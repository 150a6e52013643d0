//! `count_if`, `arg_max` and `arg_min`, which become aggregates of DataFusion with a filter and an order.

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments,
    Ident, OrderByExpr, OrderByOptions, OrderBySort, SelectItem,
};

use super::tree;

const NAMES: [&str; 3] = ["arg_max", "arg_min", "count_if"];

/// Names a column of the result as it is written, if it is such a call.
pub fn keep_name(item: &mut SelectItem) {
    if let SelectItem::UnnamedExpr(expr @ Expr::Function(call)) = &*item
        && NAMES.contains(&&*tree::function_name(call))
    {
        *item = SelectItem::ExprWithAlias {
            alias: Ident::with_quote('"', expr.to_string()),
            expr: expr.clone(),
        };
    }
}

/// Rewrites an expression if it is such a call.
///
/// # Errors
/// It has other arguments or clauses.
pub fn rewrite(expr: &mut Expr) -> Result<()> {
    let Expr::Function(call) = expr else {
        return Ok(());
    };
    let name = tree::function_name(call);
    if !NAMES.contains(&&*name) {
        return Ok(());
    }
    let arguments: Vec<_> = tree::arguments(call).cloned().collect();
    let FunctionArguments::List(list) = &mut call.args else {
        return Ok(());
    };
    let and = |left, right| Expr::BinaryOp {
        left: Box::new(left),
        op: BinaryOperator::And,
        right: Box::new(right),
    };
    let is_known = |it: &Expr| Expr::IsNotNull(Box::new(it.clone()));
    let is_plain =
        call.over.is_none() && list.clauses.is_empty() && list.duplicate_treatment.is_none();
    let (function, condition) = match (&*name, &arguments[..]) {
        ("count_if", [condition]) => ("count", condition.clone()),
        ("count_if", _) => return plan_err!("usage: count_if(condition)"),
        (_, [value, order]) if is_plain => {
            let options = OrderByOptions {
                sort: (name == "arg_max").then_some(OrderBySort::Desc),
                nulls_first: Some(false),
            };
            list.clauses
                .push(FunctionArgumentClause::OrderBy(vec![OrderByExpr {
                    expr: order.clone(),
                    options,
                    with_fill: None,
                }]));
            ("first_value", and(is_known(value), is_known(order)))
        }
        _ => return plan_err!("usage: {name}(value, order); in a window, use first_value"),
    };
    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(
        arguments[0].clone(),
    ))];
    call.name = vec![Ident::new(function)].into();
    call.filter = Some(Box::new(
        call.filter
            .take()
            .into_iter()
            .map(|it| *it)
            .fold(condition, and),
    ));
    Ok(())
}
