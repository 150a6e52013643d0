//! Names that several tables of a join have. DataFusion takes such a name for a column of an outer query, if that has
//! one. In `WHERE` and `ON` it also calls the common column of `USING` or `NATURAL` ambiguous.
//!
//! So the name becomes the operand of an operator, whose hook sees the columns. In conditions, the other operand is the
//! number of joins that merge two columns of this name. If one column remains, the hook returns the leftmost, and
//! [`using`](super::using) gives that its value.

use std::ops::ControlFlow;

use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, BinaryOperator, JoinConstraint, JoinOperator, Query, Select, TableFactor,
    TableWithJoins, Value, VisitorMut,
};

use super::using::last_part;
use crate::syntax::{tree, walk};

const OPERATOR: &str = "is merged by joins";

/// Adds the operators to a statement.
pub fn mark(mut statement: Statement) -> Statement {
    if let Statement::Statement(tree) = &mut statement {
        walk::change(tree, &mut Marker::default());
    }
    statement
}

/// The joins of a `SELECT`.
#[derive(Default)]
struct Joins {
    /// The names in all lists of `USING`, in lower case.
    using: Vec<String>,
    natural: usize,
    all: usize,
}

impl Joins {
    fn of(select: &Select) -> Joins {
        let mut joins = Joins::default();
        select.from.iter().for_each(|it| joins.add(it));
        joins.all += select.from.len().saturating_sub(1);
        joins
    }

    fn add(&mut self, tables: &TableWithJoins) {
        use JoinOperator as J;
        self.add_nested(&tables.relation);
        for join in &tables.joins {
            self.add_nested(&join.relation);
            self.all += 1;
            // Semi joins and anti joins keep one side only.
            if let J::Join(on)
            | J::Inner(on)
            | J::Left(on)
            | J::LeftOuter(on)
            | J::Right(on)
            | J::RightOuter(on)
            | J::FullOuter(on) = &join.join_operator
            {
                self.natural += usize::from(*on == JoinConstraint::Natural);
                if let JoinConstraint::Using(names) = on {
                    self.using.extend(names.iter().filter_map(last_part));
                }
            }
        }
    }

    fn add_nested(&mut self, table: &TableFactor) {
        if let TableFactor::NestedJoin {
            table_with_joins, ..
        } = table
        {
            self.add(table_with_joins);
        }
    }

    /// How many of them may merge this name. Beside other joins, the text does not show that for `NATURAL`.
    fn merges(&self, name: &str) -> usize {
        match self.natural == self.all {
            true => self.all,
            false => self.using.iter().filter(|it| *it == name).count(),
        }
    }
}

/// Adds the conditions of `ON` to `all`.
fn add_conditions<'a>(tables: &'a mut TableWithJoins, all: &mut Vec<&'a mut ast::Expr>) {
    use JoinOperator as J;
    for join in &mut tables.joins {
        if let J::Join(on)
        | J::Inner(on)
        | J::Left(on)
        | J::LeftOuter(on)
        | J::Right(on)
        | J::RightOuter(on)
        | J::FullOuter(on) = &mut join.join_operator
            && let JoinConstraint::On(condition) = on
        {
            all.push(condition);
        }
    }
}

/// Marks an expression whose operands are marked, if it is a name for which `merges` has a number.
fn mark_name(expr: &mut ast::Expr, merges: impl Fn(&str) -> Option<usize>) {
    match expr {
        ast::Expr::Identifier(name) => {
            if let Some(merges) = merges(&name.value.to_lowercase()) {
                tree::wrap(expr, OPERATOR, Value::Number(merges.to_string(), false));
            }
        }
        // In these places DataFusion needs the name itself.
        ast::Expr::Tuple(values) => values.iter_mut().take(1).for_each(unmark),
        ast::Expr::CompoundFieldAccess { root, access_chain } => {
            unmark(root);
            for access in access_chain {
                if let AccessExpr::Dot(field) = access {
                    unmark(field);
                }
            }
        }
        _ => {}
    }
}

fn unmark(expr: &mut ast::Expr) {
    if let ast::Expr::BinaryOp { left, op, .. } = expr
        && is_operator(op)
    {
        *expr = (**left).clone();
    }
}

fn is_operator(operator: &BinaryOperator) -> bool {
    matches!(operator, BinaryOperator::Custom(it) if it == OPERATOR)
}

/// Marks the common columns in a condition.
struct Condition<'a> {
    joins: &'a Joins,
    /// The depth of subqueries, which have joins of their own.
    depth: usize,
}

impl VisitorMut for Condition<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if self.depth == 0 {
            mark_name(expr, |name| {
                Some(self.joins.merges(name)).filter(|it| *it > 0)
            });
        }
        ControlFlow::Continue(())
    }
}

/// Marks the conditions, and all names in subqueries with joins.
#[derive(Default)]
struct Marker {
    /// Whether each query and `SELECT` that is being visited has joins. `ORDER BY` belongs to the query.
    scopes: Vec<bool>,
    /// How many of them are queries.
    queries: usize,
}

impl VisitorMut for Marker {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let select = query.body.as_select();
        self.scopes
            .push(select.is_some_and(|it| Joins::of(it).all > 0));
        self.queries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.pop();
        self.queries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let joins = &Joins::of(select);
        self.scopes.push(joins.all > 0);
        let mut conditions = Vec::from_iter(&mut select.selection);
        for tables in &mut select.from {
            add_conditions(tables, &mut conditions);
        }
        for condition in conditions.into_iter().filter(|_| joins.all > 0) {
            walk::change_expr(condition, &mut Condition { joins, depth: 0 });
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if self.queries > 1 && self.scopes.last() == Some(&true) {
            mark_name(expr, |_| Some(0));
        }
        ControlFlow::Continue(())
    }
}

/// Plans the operators.
#[derive(Debug)]
pub struct CommonColumns;

impl ExprPlanner for CommonColumns {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if !is_operator(&expr.op) {
            return Ok(PlannerResult::Original(expr));
        }
        let (
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column),
            Expr::Literal(ScalarValue::Int64(Some(merges)), _),
        ) = (&expr.left, &expr.right)
        else {
            return Ok(PlannerResult::Planned(expr.left));
        };
        let found = schema.qualified_fields_with_unqualified_name(&column.name);
        // A column without a table is an alias, which DataFusion prefers.
        let is_shared = found.len() > 1 && found.iter().all(|it| it.0.is_some());
        Ok(PlannerResult::Planned(match is_shared {
            true if found.len() as i64 <= merges + 1 => Column::from(found[0]).into(),
            true => Column::new_unqualified(&column.name).into(),
            false => expr.left,
        }))
    }
}
