//! Walks the syntax tree with any visitor.
//!
//! `sqlparser` compiles its walk over a thousand types anew for each type of visitor, which took a third of the time
//! of this crate's build. Here all visitors have one type.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, VisitMut, VisitorMut,
};

struct Any<'a>(&'a mut dyn VisitorMut<Break = ()>);

/// Forwards the methods for a type of nodes.
macro_rules! forward {
    ($($method:ident)+: $node:ty) => {$(
        fn $method(&mut self, node: &mut $node) -> ControlFlow<()> {
            self.0.$method(node)
        }
    )+};
}

impl VisitorMut for Any<'_> {
    type Break = ();

    forward!(pre_visit_expr post_visit_expr: Expr);
    forward!(pre_visit_query post_visit_query: Query);
    forward!(pre_visit_relation post_visit_relation: ObjectName);
    forward!(pre_visit_select post_visit_select: Select);
    forward!(pre_visit_statement post_visit_statement: Statement);
    forward!(pre_visit_table_factor post_visit_table_factor: TableFactor);
    forward!(pre_visit_value post_visit_value: ValueWithSpan);
}

/// Visits a statement, and may change it.
pub fn change(statement: &mut Statement, visitor: &mut dyn VisitorMut<Break = ()>) {
    let _ = VisitMut::visit(statement, &mut Any(visitor));
}

/// As [`change`], for an expression.
pub fn change_expr(expr: &mut Expr, visitor: &mut dyn VisitorMut<Break = ()>) {
    let _ = VisitMut::visit(expr, &mut Any(visitor));
}
