//! Adds the operators that let [`Typing`](super::place::Typing) see an operation with its types.

use std::ops::ControlFlow;

use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    DataType, Expr, OrderByKind, Query, Select, SelectItem, SetExpr, UnaryOperator, Value,
    VisitorMut,
};

use crate::dialects::Dialect;
use crate::rules::recursion;
use crate::syntax::{tree, walk};

/// What the operand of such an operator is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// A call, `CASE`, `IN`, `BETWEEN`, `IS DISTINCT FROM`, `IS NULL`, `LIKE` or a number.
    Operation,
    /// A cast. The other operand is the name of its type.
    Cast,
    /// `EXTRACT`, whose type differs from that of `date_part`.
    Extract,
    /// A name that stands for the column of a table, even if an alias hides that.
    Column,
    /// `SUBSTRING(text FROM x)`, whose `x` is a pattern if it is a text.
    Substring,
    /// A bound of `generate_series`.
    Series,
    /// A column in the first part of a recursive query, which decides the type.
    Recursive,
}

impl Mark {
    const ALL: [Mark; 7] = [
        Mark::Operation,
        Mark::Cast,
        Mark::Extract,
        Mark::Column,
        Mark::Substring,
        Mark::Series,
        Mark::Recursive,
    ];

    fn operator(self) -> String {
        format!("has the mark {self:?}")
    }

    /// The mark that an operator stands for.
    pub(super) fn of(operator: &str) -> Option<Mark> {
        Mark::ALL.into_iter().find(|it| it.operator() == operator)
    }

    /// Marks an expression.
    pub fn add(self, expr: &mut Expr) {
        tree::wrap(expr, &self.operator(), Value::Null);
    }
}

/// Marks the operations of a statement.
pub fn mark(mut statement: Statement, dialect: Dialect) -> Statement {
    if let Statement::Statement(tree) = &mut statement {
        walk::change(tree, &mut Marker(dialect));
    }
    statement
}

struct Marker(Dialect);

fn values(select: &mut Select) -> impl Iterator<Item = &mut Expr> {
    select.projection.iter_mut().filter_map(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    })
}

fn mark_number(expr: &mut Expr) {
    let unsigned = match &*expr {
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr: operand,
        } => operand,
        other => other,
    };
    if matches!(unsigned, Expr::Value(it) if matches!(it.value, Value::Number(..))) {
        Mark::Operation.add(expr);
    }
}

impl VisitorMut for Marker {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if self.0 == Dialect::Postgres {
            values(select).for_each(mark_number);
        }
        let mut aliases = Aliases::of(select, self.0);
        select
            .having
            .iter_mut()
            .for_each(|it| walk::change_expr(it, &mut aliases));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let is_postgres = self.0 == Dialect::Postgres;
        let recursive = query
            .with
            .iter_mut()
            .filter(|it| it.recursive && is_postgres);
        for table in recursive.flat_map(|it| &mut it.cte_tables) {
            if let SetExpr::SetOperation { left, .. } = &mut *table.query.body
                && let Some(first) = recursion::own_select(left)
            {
                values(first).for_each(|it| Mark::Recursive.add(it));
            }
        }
        match (
            &mut *query.body,
            query.order_by.as_mut().map(|it| &mut it.kind),
        ) {
            (SetExpr::Values(all), _) if is_postgres => all
                .rows
                .iter_mut()
                .flat_map(|it| it.iter_mut())
                .for_each(mark_number),
            (SetExpr::Select(select), Some(OrderByKind::Expressions(keys))) => {
                let mut aliases = Aliases::of(select, self.0);
                for key in keys
                    .iter_mut()
                    .filter(|it| tree::name(tree::unwrapped(&it.expr)).is_none())
                {
                    walk::change_expr(&mut key.expr, &mut aliases);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let mark_cast = |expr: &mut Expr, name: String| {
            tree::wrap(
                expr,
                &Mark::Cast.operator(),
                Value::SingleQuotedString(name.to_lowercase()),
            );
        };
        match expr {
            Expr::Cast { data_type, .. } => {
                let name = data_type.to_string();
                mark_cast(expr, name);
            }
            Expr::TypedString(literal) => {
                let name = match literal.data_type {
                    // Unlike a cast to `CHAR`, the literal `CHAR 'abc'` keeps all letters.
                    DataType::Char(None) | DataType::Character(None) => "bpchar".to_owned(),
                    _ => literal.data_type.to_string(),
                };
                mark_cast(expr, name);
            }
            Expr::Extract { .. } => Mark::Extract.add(expr),
            Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::Like { .. }
                if self.0 == Dialect::Postgres =>
            {
                Mark::Operation.add(expr)
            }
            Expr::Substring {
                substring_for: None,
                shorthand: false,
                ..
            } => Mark::Substring.add(expr),
            Expr::Function(_)
            | Expr::IsDistinctFrom(..)
            | Expr::IsNotDistinctFrom(..)
            | Expr::Case { .. }
            | Expr::InList { .. }
            | Expr::Between { .. }
            | Expr::Substring { .. }
            | Expr::Array(_) => Mark::Operation.add(expr),
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// Marks the names in an expression that are also aliases of its `SELECT`.
struct Aliases {
    names: Vec<String>,
    dialect: Dialect,
    /// The enclosing expressions in which no name is marked.
    depth: usize,
}

impl Aliases {
    fn of(select: &Select, dialect: Dialect) -> Aliases {
        let alias = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias, expr } if tree::name(expr) != Some(alias) => {
                Some(tree::normalized(alias))
            }
            _ => None,
        };
        Aliases {
            names: select.projection.iter().filter_map(alias).collect(),
            dialect,
            depth: 0,
        }
    }

    /// DataFusion needs the names in a row or a path themselves. In DataFusion's dialect, an aggregate reads the column.
    fn skips(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Function(_) => self.dialect == Dialect::DataFusion,
            _ => matches!(
                expr,
                Expr::Tuple(_) | Expr::CompoundFieldAccess { .. } | Expr::Subquery(_)
            ),
        }
    }
}

impl VisitorMut for Aliases {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.depth += usize::from(self.skips(expr));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.depth -= usize::from(self.skips(expr));
        if self.depth == 0
            && matches!(expr, Expr::Identifier(name) if self.names.contains(&tree::normalized(name)))
        {
            Mark::Column.add(expr);
        }
        ControlFlow::Continue(())
    }
}
