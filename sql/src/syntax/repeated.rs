//! A result with two columns of one name, as in `SELECT id, *`. DataFusion needs different names.

use std::collections::BTreeSet;

use datafusion::common::DataFusionError;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, Ident, SelectItem, SetExpr};

use super::{titles, tree};
use crate::rules::postponed;

/// The statement with invisible marks after such names, if an error is due to them.
pub fn with_marks(statement: &Statement, error: &DataFusionError) -> Option<Statement> {
    let Statement::Statement(own) = statement else {
        return None;
    };
    let is_repeated = error
        .to_string()
        .contains("Projections require unique expression names");
    let mut changed = is_repeated.then(|| own.clone())?;
    let ast::Statement::Query(query) = &mut *changed else {
        return None;
    };
    let SetExpr::Select(select) = &mut *query.body else {
        return None;
    };
    let (has_wildcard, mut names) = (
        select.projection.iter().any(titles::is_wildcard),
        BTreeSet::new(),
    );
    for (at, item) in select.projection.iter_mut().enumerate() {
        let (expr, name, is_in_wildcard) = match &*item {
            SelectItem::ExprWithAlias { expr, alias } => (expr, alias, false),
            SelectItem::UnnamedExpr(expr) if let Some(name) = tree::name(expr) => {
                (expr, name, has_wildcard)
            }
            _ => continue,
        };
        let name = tree::normalized(name);
        if !names.insert(name.clone()) || is_in_wildcard {
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::with_quote('"', name + &postponed::invisible(at)),
            };
        }
    }
    (changed != *own).then_some(Statement::Statement(changed))
}
