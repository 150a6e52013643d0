//! Views: tables that are defined by `AS query`. Those that a query reads become the first entries of its `WITH`.
//!
//! These entries have names of their own, because DataFusion lets no other entry of any `WITH` repeat a name.
//!
//! A view has the dialect of the client that has defined it. DataFusion plans a statement in one dialect, so if the
//! query has another one, the entries are [detached](detach) again and planned one by one.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    self, Cte, Expr, Ident, LimitClause, Offset, OffsetRows, Query, TableFactor, Value, VisitorMut,
    With,
};

use super::{dialect, postgres, tree, walk};
use crate::dialects::Dialect;
use crate::statement::split_word;

/// Views that may be defined by one another.
const DEPTH_MAX: usize = 32;

/// The dialects that a query and its views are read in.
#[derive(Clone, Copy, Default)]
pub struct Dialects {
    pub of_query: Dialect,
    /// The setting `sql-dialect`, for the views whose definitions name no dialect.
    pub of_command: Dialect,
}

/// The definition of a view.
struct View<'a> {
    /// The dialect that a comment before the query names.
    dialect: Option<Dialect>,
    query: &'a str,
}

impl View<'_> {
    /// Returns `None` for the definition of another kind of table.
    fn of(definition: &str) -> Option<View<'_>> {
        let (word, text) = split_word(definition);
        if !word.eq_ignore_ascii_case("AS") {
            return None;
        }
        for dialect in Dialect::ALL {
            if let Some(query) = text.strip_prefix(&comment_for(dialect)) {
                return Some(View {
                    dialect: Some(dialect),
                    query: query.trim_start(),
                });
            }
        }
        Some(View {
            dialect: None,
            query: text,
        })
    }
}

fn comment_for(dialect: Dialect) -> String {
    format!("/* dialect {} */", dialect.name())
}

/// The query in the definition of a view; `None`: it defines another kind of table.
pub fn query_of(definition: &str) -> Option<&str> {
    View::of(definition).map(|view| view.query)
}

/// Adds a dialect to the definition of a view that names none. Other definitions are returned unchanged.
pub fn with_dialect(definition: &str, dialect: Dialect) -> String {
    match View::of(definition) {
        Some(view) if view.dialect.is_none() => {
            format!("AS {} {}", comment_for(dialect), view.query)
        }
        _ => definition.to_owned(),
    }
}

/// Adds the views that a statement reads. [Rewrites](postgres::rewrite) the statement and each view in its dialect.
///
/// # Errors
/// A view is no query, or reads itself; or a rewrite fails.
pub fn define(
    statement: &mut Statement,
    tables: &BTreeMap<String, String>,
    dialects: Dialects,
) -> Result<()> {
    let mut views = Views {
        dialects,
        tables,
        found: Vec::new(),
    };
    views.collect(statement, dialects.of_query, 0)?;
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

/// Whether a statement reads a view in this dialect.
pub fn has_dialect(statement: &mut Statement, dialect: Dialect) -> bool {
    let with = as_query(statement).and_then(|query| query.with.as_ref());
    let entries = with.into_iter().flat_map(|with| &with.cte_tables);
    entries.map_while(dialect_of_entry).any(|it| it == dialect)
}

/// A view that is planned before the query that reads it.
pub struct Detached {
    /// The name by which queries refer to it.
    pub name: String,
    pub dialect: Dialect,
    pub statement: Statement,
}

/// Removes the views from a statement in `dialect`, unless all of them have that dialect. Returns each view after those
/// that it reads.
pub fn detach(statement: &mut Statement, dialect: Dialect) -> Vec<Detached> {
    let Some(query) = as_query(statement) else {
        return Vec::new();
    };
    let Some(with) = &mut query.with else {
        return Vec::new();
    };
    let dialects: Vec<Dialect> = with.cte_tables.iter().map_while(dialect_of_entry).collect();
    if dialects.iter().all(|it| *it == dialect) {
        return Vec::new();
    }
    let entries = with.cte_tables.drain(..dialects.len());
    let detached = entries.zip(dialects).map(|(entry, dialect)| Detached {
        name: entry.alias.name.value,
        dialect,
        statement: Statement::Statement(Box::new(ast::Statement::Query(entry.query))),
    });
    let detached = detached.collect();
    if with.cte_tables.is_empty() {
        query.with = None;
    }
    detached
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
    dialects: Dialects,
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
fn entry_name(view: &str, dialect: Dialect) -> Ident {
    Ident::with_quote('"', format!("{} view {view}", dialect.name()))
}

/// The dialect in the [name](entry_name) of an entry; `None`: the entry is no view.
fn dialect_of_entry(entry: &Cte) -> Option<Dialect> {
    let (dialect, _) = entry.alias.name.value.split_once(" view ")?;
    Dialect::named(dialect)
}

impl Views<'_> {
    fn collect(&mut self, statement: &mut Statement, dialect: Dialect, depth: usize) -> Result<()> {
        let mut references = References {
            tables: self.tables,
            default_dialect: self.dialects.of_command,
            scopes: Vec::new(),
            found: BTreeMap::new(),
        };
        if let Statement::Statement(tree) = statement {
            walk::change(tree, &mut references);
            postgres::rewrite(tree, dialect)?;
        }
        for (name, (text, dialect)) in references.found {
            let entry = entry_name(&name, dialect);
            if self.found.iter().any(|it| it.alias.name == entry) {
                continue;
            }
            if depth == DEPTH_MAX {
                return plan_err!(
                    "the view {name} reads itself, or more than {DEPTH_MAX} views are nested"
                );
            }
            let mut view = dialect::parse(text, dialect)?;
            self.collect(&mut view, dialect, depth + 1)?;
            let Some(query) = as_query(&mut view) else {
                return plan_err!("the view {name} must be a query");
            };
            keep_order(query);
            self.found.push(Cte {
                alias: tree::alias(entry),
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
    /// For the views that name none.
    default_dialect: Dialect,
    /// The names in `WITH` of each enclosing query, and how many of them are visible.
    scopes: Vec<(Vec<String>, usize)>,
    /// The query and the dialect of each view.
    found: BTreeMap<String, (&'a str, Dialect)>,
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
        if let Some(defined) = self.tables.get(view).and_then(|it| View::of(it)) {
            let dialect = defined.dialect.unwrap_or(self.default_dialect);
            alias.get_or_insert_with(|| tree::alias(Ident::with_quote('"', view)));
            *name = vec![entry_name(view, dialect)].into();
            self.found.insert(view.clone(), (defined.query, dialect));
        }
        ControlFlow::Continue(())
    }
}
