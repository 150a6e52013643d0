//! Views: tables that are defined by `AS query`. Those that a query reads become the first entries of its `WITH`.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::parser::Statement;
use datafusion::sql::resolve::resolve_table_references;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    self, Cte, Ident, ObjectName, Query, TableAlias, VisitorMut, With,
};

use super::{dialect, tree, walk};
use crate::statement::split_word;

/// Views that may be defined by one another.
const DEPTH_MAX: usize = 32;

/// The query in the definition of a view; `None`: it defines another kind of table.
pub fn query_of(definition: &str) -> Option<&str> {
    let (word, query) = split_word(definition);
    word.eq_ignore_ascii_case("AS").then_some(query)
}

/// Adds the views that a statement reads.
///
/// # Errors
/// A view is no query, or reads itself.
pub fn define(statement: &mut Statement, tables: &BTreeMap<String, String>) -> Result<()> {
    let mut views = Views {
        tables,
        found: Vec::new(),
    };
    views.collect(statement, 0)?;
    if let Some(query) = as_query(statement).filter(|_| !views.found.is_empty()) {
        let empty = With {
            with_token: AttachedToken::empty(),
            recursive: false,
            cte_tables: Vec::new(),
        };
        query
            .with
            .get_or_insert(empty)
            .cte_tables
            .splice(..0, views.found);
    }
    Ok(())
}

fn as_query(statement: &mut Statement) -> Option<&mut Query> {
    let Statement::Statement(tree) = statement else {
        return None;
    };
    match &mut **tree {
        ast::Statement::Query(query) => Some(query),
        _ => None,
    }
}

struct Views<'a> {
    tables: &'a BTreeMap<String, String>,
    /// Each view after those that it reads.
    found: Vec<Cte>,
}

impl<'a> Views<'a> {
    fn query(&self, name: &str) -> Option<&'a str> {
        query_of(self.tables.get(name)?)
    }

    fn collect(&mut self, statement: &mut Statement, depth: usize) -> Result<()> {
        for reference in resolve_table_references(statement, true)?.0 {
            let name = reference.table();
            let is_new = matches!(reference.schema(), None | Some("public"))
                && self.found.iter().all(|it| it.alias.name.value != name);
            let Some(text) = self.query(name).filter(|_| is_new) else {
                continue;
            };
            if depth == DEPTH_MAX {
                return plan_err!(
                    "the view {name} reads itself, or more than {DEPTH_MAX} views are nested"
                );
            }
            let mut view = dialect::parse(text)?;
            self.collect(&mut view, depth + 1)?;
            let Some(query) = as_query(&mut view) else {
                return plan_err!("the view {name} must be a query");
            };
            self.found.push(Cte {
                alias: TableAlias {
                    explicit: false,
                    name: Ident::with_quote('"', name),
                    columns: Vec::new(),
                    at: None,
                },
                query: Box::new(query.clone()),
                from: None,
                materialized: None,
                closing_paren_token: AttachedToken::empty(),
            });
        }
        if let Statement::Statement(tree) = statement {
            walk::change(tree, self);
        }
        Ok(())
    }
}

impl VisitorMut for Views<'_> {
    type Break = ();

    /// An entry of `WITH` has no schema.
    fn pre_visit_relation(&mut self, name: &mut ObjectName) -> ControlFlow<()> {
        let parts: Vec<_> = name
            .0
            .iter()
            .filter_map(|it| it.as_ident())
            .map(tree::normalized)
            .collect();
        if matches!(&parts[..], [schema, view] if schema == "public" && self.query(view).is_some())
        {
            name.0.remove(0);
        }
        ControlFlow::Continue(())
    }
}
