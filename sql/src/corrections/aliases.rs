//! Aggregates in `ORDER BY` and `HAVING`, whose arguments DataFusion takes for aliases, as in
//! `sum(x) AS x … ORDER BY sum(x)`.
//!
//! Each call there becomes the operand of an operator, whose hook sees both the aliases and the columns of the tables.

use std::ops::ControlFlow;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, Distinct, OrderByKind, Query, Select, SelectItem, VisitorMut,
};

use crate::syntax::{tree, walk};

const OPERATOR: &str = "follows the aliases";

/// Adds the operators to a statement.
pub fn mark(mut statement: Statement) -> Statement {
    if let Statement::Statement(tree) = &mut statement {
        walk::change(tree, &mut Aliases);
    }
    statement
}

/// Finds the clauses, and plans the operators.
#[derive(Debug)]
pub struct Aliases;

impl VisitorMut for Aliases {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|it| &mut it.kind)
        {
            for key in keys {
                // DataFusion does not recognise a cast in the list of `SELECT DISTINCT`.
                let select = query
                    .body
                    .as_select()
                    .filter(|it| it.distinct == Some(Distinct::Distinct));
                if let Some(at) = select.and_then(|it| position(it, &key.expr)) {
                    key.expr = ast::Expr::value(ast::Value::Number((at + 1).to_string(), false));
                }
                walk::change_expr(&mut key.expr, &mut Calls);
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let Some(condition) = &mut select.having {
            walk::change_expr(condition, &mut Calls);
        }
        ControlFlow::Continue(())
    }
}

/// The position of a cast among the columns of a result.
fn position(select: &Select, key: &ast::Expr) -> Option<usize> {
    let columns = select.projection.iter().map_while(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    });
    let is_cast = matches!(key, ast::Expr::Cast { .. });
    columns.filter(|_| is_cast).position(|it| it == key)
}

/// Marks the calls in a clause.
struct Calls;

impl VisitorMut for Calls {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if matches!(expr, ast::Expr::Function(_)) {
            tree::wrap(expr, OPERATOR, ast::Value::Null);
        }
        ControlFlow::Continue(())
    }
}

impl ExprPlanner for Aliases {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if !matches!(&expr.op, BinaryOperator::Custom(it) if it == OPERATOR) {
            return Ok(PlannerResult::Original(expr));
        }
        if !matches!(expr.left, Expr::AggregateFunction(_)) {
            return Ok(PlannerResult::Planned(expr.left));
        }
        let call = expr.left.transform_up(|mut part| {
            if let Expr::Column(column @ Column { relation: None, .. }) = &mut part {
                let mut found = schema.qualified_fields_with_unqualified_name(&column.name);
                found.retain(|it| it.0.is_some());
                if let [only] = found[..] {
                    *column = only.into();
                }
            }
            Ok(Transformed::yes(part))
        });
        call.data().map(PlannerResult::Planned)
    }
}
