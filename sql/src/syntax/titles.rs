//! The names that PostgreSQL gives to the columns of a result, such as `count` and `?column?`.

use std::ops::ControlFlow;

use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    self, Expr, Ident, OrderByKind, Query, SelectItem, SetExpr, visit_expressions,
};

use super::tree;

/// The name of an expression, unless it has none but that of its type.
fn of_value(expr: &Expr) -> Option<String> {
    let word = match expr {
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::CompoundFieldAccess { root: inner, .. } => {
            return of_value(inner);
        }
        Expr::Function(call) => return call.name.0.last()?.as_ident().map(tree::normalized),
        Expr::Subquery(query) => {
            return of_item(tree::selects(&query.body).first()?.projection.first()?);
        }
        Expr::Case { .. } => "case",
        Expr::Exists { .. } => "exists",
        Expr::Array(_) => "array",
        Expr::Extract { .. } => "extract",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Substring { .. } => "substring",
        Expr::Position { .. } => "position",
        Expr::Trim { .. } => "btrim",
        Expr::Ceil { .. } => "ceil",
        Expr::Floor { .. } => "floor",
        _ => return tree::name(expr).map(tree::normalized),
    };
    Some(word.to_owned())
}

fn of_item(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(tree::normalized(alias)),
        SelectItem::UnnamedExpr(expr) => of_value(expr),
        _ => None,
    }
}

/// Whether a column of `SELECT` is `*` or `table.*`.
pub fn is_wildcard(item: &SelectItem) -> bool {
    matches!(
        item,
        SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
    )
}

/// Makes each name that only one column has its alias, so that `ORDER BY` and outer queries can refer to it.
pub fn add_aliases(query: &mut Query) {
    // DataFusion cannot order by a column that an alias hides.
    let mut ordering = Vec::new();
    if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|it| &it.kind) {
        for key in keys
            .iter()
            .filter(|it| !matches!(it.expr, Expr::Identifier(_)))
        {
            let _ = visit_expressions(&key.expr, |it| {
                ordering.extend(tree::name(it).map(tree::normalized));
                ControlFlow::<()>::Continue(())
            });
        }
    }
    let mut first = &mut *query.body;
    while let SetExpr::SetOperation { left, .. } = first {
        first = left;
    }
    let SetExpr::Select(select) = first else {
        return;
    };
    let names: Vec<_> = select.projection.iter().map(of_item).collect();
    let has_wildcard = select.projection.iter().any(is_wildcard);
    for (item, name) in select.projection.iter_mut().zip(&names) {
        if let (SelectItem::UnnamedExpr(expr), Some(own)) = (&*item, name)
            && tree::name(expr).is_none()
            && !ordering.contains(own)
            && (!has_wildcard || matches!(expr, Expr::Function(_)))
            && names.iter().filter(|it| *it == name).count() == 1
        {
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::with_quote('"', own),
            };
        }
    }
}

/// The names of the computed columns in the result of a statement, before its first wildcard and after its last.
#[derive(Default)]
pub struct Titles([Vec<Option<String>>; 2]);

impl Titles {
    /// Those of a statement that is not rewritten yet.
    pub fn of(statement: &Statement) -> Titles {
        let Statement::Statement(tree) = statement else {
            return Titles::default();
        };
        let ast::Statement::Query(query) = &**tree else {
            return Titles::default();
        };
        let title = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(expr) if tree::name(expr).is_none() => {
                Some(of_value(expr).unwrap_or("?column?".to_owned()))
            }
            _ => None,
        };
        let selects = tree::selects(&query.body);
        let items = selects
            .first()
            .map_or(&[][..], |it| &it.projection)
            .split(is_wildcard);
        Titles(
            [items.clone().next(), items.clone().next_back()]
                .map(|it| it.into_iter().flatten().map(title).collect()),
        )
    }

    /// Replaces the names of these columns.
    pub fn apply(&self, names: &mut [String]) {
        let replace = |(name, title): (&mut String, &Option<String>)| {
            title.iter().for_each(|it| name.clone_from(it))
        };
        names.iter_mut().zip(&self.0[0]).for_each(replace);
        names
            .iter_mut()
            .rev()
            .zip(self.0[1].iter().rev())
            .for_each(replace);
    }
}
