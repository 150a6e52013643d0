//! Finds out whether a query reads catalogs, or keys and files.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Query, Statement, TableFactor, VisitorMut};

use super::calls::is_system_function;
use super::definitions::{SCHEMAS, last_part, qualifier, statement};
use super::expressions::item_name;
use super::objects::REFERENCES;
use super::values::Type;
use crate::request::Request;
use crate::syntax::{tree, walk};

/// What a statement reads.
#[derive(Default)]
pub struct Uses {
    pub catalogs: BTreeSet<String>,
    /// Whether it calls a system function, or casts to a type such as `regclass`.
    pub has_system_functions: bool,
    /// Whether it has other tables than catalogs, or is no query in PostgreSQL's syntax.
    pub reads_data: bool,
    /// The names that PostgreSQL gives to its result columns; `None` if it has a `*`.
    pub names: Option<Vec<String>>,
}

impl Uses {
    /// Examines a statement.
    pub fn of(sql: &str, request: &Request) -> Uses {
        let mut finder = Finder {
            request,
            own_tables: Vec::new(),
            is_nested: false,
            uses: Uses::default(),
        };
        match statement(sql) {
            Ok(mut query @ Statement::Query(_)) => walk::change(&mut query, &mut finder),
            _ => finder.uses.reads_data = true,
        }
        finder.uses
    }
}

struct Finder<'a> {
    request: &'a Request,
    /// The names that `WITH` defines.
    own_tables: Vec<String>,
    /// Whether further queries are subqueries.
    is_nested: bool,
    uses: Uses,
}

impl VisitorMut for Finder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let (Some(select), false) = (
            tree::selects(&query.body).first(),
            std::mem::replace(&mut self.is_nested, true),
        ) {
            self.uses.names = select.projection.iter().map(item_name).collect();
        }
        let own = query.with.iter().flat_map(|it| &it.cte_tables);
        self.own_tables
            .extend(own.map(|it| tree::normalized(&it.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        let TableFactor::Table {
            name: whole, args, ..
        } = factor
        else {
            return ControlFlow::Continue(());
        };
        let name = last_part(whole);
        if args.is_some() {
            self.uses.reads_data |= name.starts_with("read_");
            self.uses.has_system_functions |= name.starts_with("pg_") || is_system_function(&name);
            return ControlFlow::Continue(());
        }
        let is_catalog = match qualifier(whole) {
            Some(schema) => SCHEMAS.contains(&&*schema),
            None if self.request.tables.contains_key(&name) => false,
            None if self.own_tables.contains(&name) => return ControlFlow::Continue(()),
            None => {
                let is_file = whole.0[0]
                    .as_ident()
                    .is_some_and(|it| it.quote_style == Some('\''));
                !is_file && name.starts_with("pg_")
            }
        };
        self.uses.reads_data |= !is_catalog;
        self.uses.catalogs.extend(is_catalog.then_some(name));
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.uses.has_system_functions |= match expr {
            Expr::Function(call) => is_system_function(&last_part(&call.name)),
            Expr::Cast { data_type, .. } => Type::named(&data_type.to_string())
                .is_some_and(|kind| REFERENCES.iter().any(|it| kind == Type::Int(it.0))),
            _ => false,
        };
        ControlFlow::Continue(())
    }
}
