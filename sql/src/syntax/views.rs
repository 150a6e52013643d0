//! Views: tables that are defined by `AS query`. Those that a query reads become the first entries of its `WITH`.
//!
//! These entries have names of their own, because DataFusion lets no other entry of any `WITH` repeat a name.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    self, Cte, Expr, Ident, LimitClause, Offset, OffsetRows, Query, TableFactor, Value, VisitorMut,
    With,
};

use super::{dialect, tree, walk};
use crate::dialects::Dialect;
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
pub fn define(
    statement: &mut Statement,
    tables: &BTreeMap<String, String>,
    dialect: Dialect,
) -> Result<()> {
    let mut views = Views {
        dialect,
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
    dialect: Dialect,
    tables: &'a BTreeMap<String, String>,
    /// Each view after those that it reads.
    found: Vec<Cte>,
}

/// Adds `OFFSET 0` to an ordered view. DataFusion ignores the order of a subquery without such a clause.
fn keep_order(view: &mut Query) {
    if view.order_by.is_some() {
        view.limit_clause.get_or_insert(LimitClause::LimitOffset {
            limit: None,
            offset: Some(Offset {
                value: Expr::value(Value::Number("0".to_owned(), false)),
                rows: OffsetRows::None,
            }),
            limit_by: Vec::new(),
        });
    }
}

/// A query in parentheses. In `WITH RECURSIVE`, DataFusion would ignore the clauses around a union, such as `LIMIT`.
fn in_parentheses(query: &Query) -> Query {
    Query {
        with: None,
        body: Box::new(ast::SetExpr::Query(Box::new(query.clone()))),
        order_by: None,
        limit_clause: None,
        pipe_operators: Vec::new(),
        ..query.clone()
    }
}

/// The name of a view's entry in `WITH`.
fn entry_name(view: &str) -> Ident {
    Ident::with_quote('"', format!("view {view}"))
}

impl Views<'_> {
    fn collect(&mut self, statement: &mut Statement, depth: usize) -> Result<()> {
        let mut references = References {
            tables: self.tables,
            scopes: Vec::new(),
            found: BTreeMap::new(),
        };
        if let Statement::Statement(tree) = statement {
            walk::change(tree, &mut references);
        }
        for (name, text) in references.found {
            if self
                .found
                .iter()
                .any(|it| it.alias.name == entry_name(&name))
            {
                continue;
            }
            if depth == DEPTH_MAX {
                return plan_err!(
                    "the view {name} reads itself, or more than {DEPTH_MAX} views are nested"
                );
            }
            let mut view = dialect::parse(text, self.dialect)?;
            self.collect(&mut view, depth + 1)?;
            let Some(query) = as_query(&mut view) else {
                return plan_err!("the view {name} must be a query");
            };
            keep_order(query);
            self.found.push(Cte {
                alias: tree::alias(entry_name(&name)),
                query: Box::new(in_parentheses(query)),
                from: None,
                materialized: None,
                closing_paren_token: AttachedToken::empty(),
            });
        }
        Ok(())
    }
}

/// Replaces the names of views by those of their entries.
struct References<'a> {
    tables: &'a BTreeMap<String, String>,
    /// The names in `WITH` of each enclosing query, and how many of them are visible.
    scopes: Vec<(Vec<String>, usize)>,
    /// The query of each view.
    found: BTreeMap<String, &'a str>,
}

impl VisitorMut for References<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let entries = query.with.iter().flat_map(|it| &it.cte_tables);
        let names = entries.map(|it| tree::normalized(&it.alias.name));
        let is_recursive = query.with.as_ref().is_some_and(|it| it.recursive);
        self.scopes.push((names.collect(), is_recursive.into()));
        ControlFlow::Continue(())
    }

    /// The entries of `WITH` are the first subqueries, and each is visible after its end.
    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.pop();
        if let Some((_, visible)) = self.scopes.last_mut() {
            *visible += 1;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        let TableFactor::Table {
            name,
            alias,
            args: None,
            ..
        } = factor
        else {
            return ControlFlow::Continue(());
        };
        let parts = name.0.iter().filter_map(|it| it.as_ident());
        let parts: Vec<_> = parts.map(tree::normalized).collect();
        let mut visible = self.scopes.iter().flat_map(|it| it.0.iter().take(it.1));
        let view = match &parts[..] {
            [view] if visible.all(|it| it != view) => view,
            [schema, view] if schema == "public" => view,
            _ => return ControlFlow::Continue(()),
        };
        if let Some(text) = self.tables.get(view).and_then(|it| query_of(it)) {
            alias.get_or_insert_with(|| tree::alias(Ident::with_quote('"', view)));
            *name = vec![entry_name(view)].into();
            self.found.insert(view.clone(), text);
        }
        ControlFlow::Continue(())
    }
}
