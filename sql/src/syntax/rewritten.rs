//! The columns of subqueries whose text the query has changed.
//!
//! After `replace(x, ',', '.') AS x`, `x` is not the file's column, and must not be converted as that one is.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Select, SelectItem, SelectItemQualifiedWildcardKind,
};

use super::tree::{self, TEXT_FUNCTIONS};
use crate::schema::fold;

/// Folded names of such columns.
pub type Names = BTreeSet<String>;

/// The names in the result of a `SELECT`. `tables`: those in each of its tables.
pub fn names(select: &Select, tables: &[Names]) -> Names {
    // Those of the table with a qualifier, or of all.
    let inner = |qualifier: Option<String>| -> Names {
        let own = tree::tables(select).map(|it| tree::qualifier(it).map(|it| fold(&it.value)));
        let selected = own
            .zip(tables)
            .filter(|it| qualifier.is_none() || it.0 == qualifier);
        selected.flat_map(|it| it.1.clone()).collect()
    };
    let mut names = Names::new();
    for item in &select.projection {
        let (qualifier, options) = match item {
            SelectItem::Wildcard(options) => (None, options),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) => (Some(tree::table_name(name)), options),
            _ => {
                let is_rewritten = tree::expression(item).is_some_and(|it| is_changed(it, &inner));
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
