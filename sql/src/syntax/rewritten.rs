//! The columns of subqueries whose text the query has changed.
//!
//! After `replace(x, ',', '.') AS x`, `x` is not the file's column, and must not be converted as that one is.

use std::collections::{BTreeSet, HashMap};

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Cte, Expr, Query, SelectItem, SelectItemQualifiedWildcardKind, TableFactor,
};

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

    /// The names in the result of a query.
    pub fn of_query(&self, query: &Query) -> Names {
        let (mut known, mut names) = (self.clone(), Names::new());
        query
            .with
            .iter()
            .flat_map(|it| &it.cte_tables)
            .for_each(|it| known.define(it));
        let Some(select) = tree::selects(&query.body).first().copied() else {
            return names;
        };
        let tables: Vec<_> = tree::tables(select)
            .map(|it| {
                (
                    tree::qualifier(it).map(|it| fold(&it.value)),
                    known.of_table(it),
                )
            })
            .collect();
        // Those of the table with a qualifier, or of all.
        let inner = |qualifier: Option<String>| -> Names {
            let selected = tables
                .iter()
                .filter(|it| qualifier.is_none() || it.0 == qualifier);
            selected.flat_map(|it| it.1.clone()).collect()
        };
        for item in &select.projection {
            let (qualifier, options) = match item {
                SelectItem::Wildcard(options) => (None, options),
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    options,
                ) => (Some(tree::table_name(name)), options),
                _ => {
                    let is_rewritten =
                        tree::expression(item).is_some_and(|it| is_changed(it, &inner));
                    names.extend(
                        tree::result_name(item)
                            .filter(|_| is_rewritten)
                            .map(|it| fold(&it.value)),
                    );
                    continue;
                }
            };
            let replaced = options.opt_replace.iter().flat_map(|it| &it.items);
            let changed = replaced.filter(|it| is_changed(&it.expr, &inner));
            names.extend(
                changed
                    .map(|it| fold(&it.column_name.value))
                    .chain(inner(qualifier)),
            );
        }
        names
    }
}

/// Whether an expression changes a text, beyond removing blanks and missing values, or returns a column that is
/// among the `changed` ones of its qualifier.
fn is_changed(expr: &Expr, changed: &dyn Fn(Option<String>) -> Names) -> bool {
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
        Expr::Identifier(name) => changed(None).contains(&fold(&name.value)),
        Expr::CompoundIdentifier(parts) => {
            matches!(&parts[..], [table, name] if changed(Some(fold(&table.value))).contains(&fold(&name.value)))
        }
        _ => false,
    }
}
