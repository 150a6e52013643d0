//! What is known about the columns of subqueries and common table expressions before the query is planned.

use std::collections::HashMap;

use datafusion::sql::sqlparser::ast::{Cte, Expr, Ident, Query, Select, TableFactor};

use super::{positions, rewritten, tree};
use crate::schema::fold;

/// The columns of a table or a result.
#[derive(Default, Clone)]
pub struct Columns {
    pub first: positions::Names,
    pub rewritten: rewritten::Names,
}

/// The columns of one table, and of each common table expression.
#[derive(Clone)]
pub struct Results(HashMap<String, Columns>);

impl Results {
    /// Those of a table with these columns.
    pub fn new(table: &str, names: &[&str]) -> Results {
        let names = names.iter().map(|it| Some(Ident::with_quote('"', *it)));
        let columns = Columns {
            first: names.collect(),
            ..Columns::default()
        };
        Results(HashMap::from([(fold(table), columns)]))
    }

    /// Adds a common table expression. Scopes are not tracked, so a name with two meanings has no positions.
    ///
    /// `is_own`: whether it may read the table. Otherwise what it rewrites are not that table's columns.
    pub fn define(&mut self, table: &Cte, is_own: bool) {
        let (name, columns) = (fold(&table.alias.name.value), self.of_query(&table.query));
        let first = positions::renamed(columns.first, Some(&table.alias));
        let entry = self.0.entry(name).and_modify(|it| it.first.clear());
        let known = entry.or_insert(Columns {
            first,
            ..Columns::default()
        });
        if is_own {
            known.rewritten = columns.rewritten;
        }
    }

    /// The columns of a table or a subquery, before its alias renames them.
    pub fn of_table(&self, factor: &TableFactor) -> Columns {
        match factor {
            TableFactor::Table { name, .. } => self
                .0
                .get(&tree::table_name(name))
                .cloned()
                .unwrap_or_default(),
            TableFactor::Derived { subquery, .. } => self.of_query(subquery),
            _ => Columns::default(),
        }
    }

    /// The columns of a query.
    pub fn of_query(&self, query: &Query) -> Columns {
        let mut known = self.clone();
        query
            .with
            .iter()
            .flat_map(|it| &it.cte_tables)
            .for_each(|it| known.define(it, true));
        let first = tree::selects(&query.body).first().copied();
        first.map(|it| known.of_select(it)).unwrap_or_default()
    }

    /// The columns of a `SELECT`.
    pub fn of_select(&self, select: &Select) -> Columns {
        let tables = tree::tables(select).map(|it| self.of_table(it));
        let (first, rewritten): (Vec<_>, Vec<_>) =
            tables.map(|it| (it.first, it.rewritten)).unzip();
        Columns {
            first: positions::names(select, &first),
            rewritten: rewritten::names(select, &rewritten),
        }
    }

    /// See [`positions::expressions`].
    pub fn expressions(&self, select: &Select) -> Vec<Option<Expr>> {
        let tables = tree::tables(select).map(|it| self.of_table(it).first);
        positions::expressions(select, &tables.collect::<Vec<_>>())
    }
}
