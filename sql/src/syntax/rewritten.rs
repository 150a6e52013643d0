//! The columns of subqueries whose text the query has changed.
//!
//! After `replace(x, ',', '.') AS x`, `x` is not the file's column, and must not be converted as that one is.

use std::collections::{BTreeSet, HashMap};

use datafusion::sql::sqlparser::ast::{BinaryOperator, Cte, Expr, Query, SelectItem, TableFactor};

use super::tree::{self, TEXT_FUNCTIONS};
use crate::schema::fold;

/// Folded names of such columns.
pub type Names = BTreeSet<String>;

/// The names in each common table expression.
#[derive(Default, Clone)]
pub struct Rewritten(HashMap<String, Names>);

impl Rewritten {
    /// Adds a common table expression.
    pub fn define(&mut self, table: &Cte) {
        let names = self.of_query(&table.query);
        self.0.insert(fold(&table.alias.name.value), names);
    }

    /// The names in a table or a subquery.
    pub fn of_table(&self, factor: &TableFactor) -> Names {
        match factor {
            TableFactor::Table { name, .. } => self
                .0
                .get(&tree::table_name(name))
                .cloned()
                .unwrap_or_default(),
            TableFactor::Derived { subquery, .. } => self.of_query(subquery),
            _ => Names::new(),
        }
    }

    fn of_query(&self, query: &Query) -> Names {
        let (mut known, mut names) = (self.clone(), Names::new());
        query
            .with
            .iter()
            .flat_map(|it| &it.cte_tables)
            .for_each(|it| known.define(it));
        let Some(select) = tree::selects(&query.body).first().copied() else {
            return names;
        };
        let inner: Names = tree::tables(select)
            .flat_map(|it| known.of_table(it))
            .collect();
        for item in &select.projection {
            if let SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) = item
            {
                let replaced = options.opt_replace.iter().flat_map(|it| &it.items);
                let changed = replaced.filter(|it| is_changed(&it.expr, &inner));
                names.extend(
                    changed
                        .map(|it| fold(&it.column_name.value))
                        .chain(inner.clone()),
                );
            } else if tree::expression(item).is_some_and(|it| is_changed(it, &inner)) {
                names.extend(tree::result_name(item).map(|it| fold(&it.value)));
            }
        }
        names
    }
}

/// Whether an expression changes a text, beyond removing blanks and missing values, or returns one of `changed`.
fn is_changed(expr: &Expr, changed: &Names) -> bool {
    let check = |it: &Expr| is_changed(it, changed);
    match expr {
        Expr::Nested(expr) | Expr::Cast { expr, .. } | Expr::Trim { expr, .. } => check(expr),
        Expr::Substring { .. } => true,
        Expr::BinaryOp { op, .. } => *op == BinaryOperator::StringConcat,
        Expr::Case {
            conditions,
            else_result,
            ..
        } => conditions
            .iter()
            .map(|it| &it.result)
            .chain(else_result.as_deref())
            .any(check),
        Expr::Function(call) => match tree::function_name(call).as_str() {
            "btrim" | "coalesce" | "ltrim" | "nullif" | "rtrim" => tree::arguments(call).any(check),
            _ if tree::subject(expr).is_some() => tree::arguments(call).take(1).any(check),
            name => TEXT_FUNCTIONS.contains(&name),
        },
        _ => tree::name(expr).is_some_and(|it| changed.contains(&fold(&it.value))),
    }
}
