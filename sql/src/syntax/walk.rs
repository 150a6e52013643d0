//! Walks the syntax tree with any visitor.
//!
//! `sqlparser` compiles its walk over a thousand types anew for each type of visitor, which took a third of the time
//! of this crate's build. Here all visitors have one type.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, Visit, VisitMut,
    Visitor, VisitorMut,
};

struct Any<'a, V: ?Sized>(&'a mut V);

/// Implements a trait of visitors by forwarding all of its methods.
macro_rules! forward {
    ($visitor:ident, $($reference:tt)+) => {
        impl<V: $visitor<Break = ()> + ?Sized> $visitor for Any<'_, V> {
            type Break = ();

            forward!(@ pre_visit_expr post_visit_expr: $($reference)+ Expr);
            forward!(@ pre_visit_query post_visit_query: $($reference)+ Query);
            forward!(@ pre_visit_relation post_visit_relation: $($reference)+ ObjectName);
            forward!(@ pre_visit_select post_visit_select: $($reference)+ Select);
            forward!(@ pre_visit_statement post_visit_statement: $($reference)+ Statement);
            forward!(@ pre_visit_table_factor post_visit_table_factor: $($reference)+ TableFactor);
            forward!(@ pre_visit_value post_visit_value: $($reference)+ ValueWithSpan);
        }
    };
    (@ $($method:ident)+: $node:ty) => {$(
        fn $method(&mut self, node: $node) -> ControlFlow<()> {
            self.0.$method(node)
        }
    )+};
}

forward!(Visitor, &);
forward!(VisitorMut, &mut);

/// Visits a part of a statement. Returns whether the visitor has ended the walk.
pub fn read(part: &impl Visit, visitor: &mut dyn Visitor<Break = ()>) -> bool {
    part.visit(&mut Any(visitor)).is_break()
}

/// Visits a statement, and may change it.
pub fn change(statement: &mut Statement, visitor: &mut dyn VisitorMut<Break = ()>) {
    let _ = VisitMut::visit(statement, &mut Any(visitor));
}
