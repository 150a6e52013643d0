//! The names behind positions, as in `SELECT * … ORDER BY 2` and `FROM t AS u(a, b)`.
//!
//! Only the columns of one table are known, and it may have more. So a list ends with its first wildcard.

use std::collections::HashMap;

use datafusion::sql::sqlparser::ast::{
    Cte, Expr, Ident, JoinConstraint, JoinOperator, Query, Select, SelectItem, TableAlias,
    TableFactor, WildcardAdditionalOptions,
};

use super::tree;
use crate::schema::fold;

/// The names of the first columns; `None` for an expression without one.
pub type Names = Vec<Option<Ident>>;

/// The names in the table and in each common table expression.
#[derive(Clone)]
pub struct Positions(HashMap<String, Names>);

impl Positions {
    /// Those of a table with these columns.
    pub fn new(table: &str, columns: &[&str]) -> Positions {
        let names = columns.iter().map(|it| Some(Ident::with_quote('"', *it)));
        Positions(HashMap::from([(fold(table), names.collect())]))
    }

    /// Adds a common table expression. Scopes are not tracked, so a name with two meanings has no columns.
    pub fn define(&mut self, table: &Cte) {
        let names = renamed(self.of_query(&table.query), Some(&table.alias));
        self.0
            .entry(fold(&table.alias.name.value))
            .and_modify(Vec::clear)
            .or_insert(names);
    }

    /// The names in a table or a subquery, before its alias renames them.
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
        let mut known = self.clone();
        query
            .with
            .iter()
            .flat_map(|it| &it.cte_tables)
            .for_each(|it| known.define(it));
        let first = tree::selects(&query.body).first().copied();
        first.map(|it| known.of_select(it)).unwrap_or_default()
    }

    /// The names in the result of a `SELECT`.
    pub fn of_select(&self, select: &Select) -> Names {
        let items = select
            .projection
            .iter()
            .take_while(|it| tree::expression(it).is_some());
        let mut names: Names = items.map(|it| tree::result_name(it).cloned()).collect();
        let rest = self.columns(select).split_off(names.len());
        names.extend(rest.iter().map(|it| tree::name(it).cloned()));
        names
    }

    /// The first columns that a `SELECT` returns, as expressions in it.
    pub fn columns(&self, select: &Select) -> Vec<Expr> {
        let mut all: Vec<Expr> = select
            .projection
            .iter()
            .map_while(tree::expression)
            .cloned()
            .collect();
        let (factor, options, moved) = match select.projection.get(all.len()) {
            Some(SelectItem::Wildcard(options)) => {
                (tree::tables(select).next(), options, moved(select))
            }
            Some(SelectItem::QualifiedWildcard(table, options)) => {
                let is_named = |it: &&TableFactor| {
                    tree::qualifier(it)
                        .is_some_and(|name| fold(&format!("{name}.*")) == fold(&table.to_string()))
                };
                (
                    tree::tables(select).find(is_named),
                    options,
                    Some(Vec::new()),
                )
            }
            _ => return all,
        };
        if let (Some(factor), Some(moved)) = (factor, moved) {
            all.extend(self.expand(factor, options, &[moved, tree::excluded(options)].concat()));
        }
        all
    }

    /// The columns of a wildcard, without those with some folded names.
    fn expand(
        &self,
        factor: &TableFactor,
        options: &WildcardAdditionalOptions,
        excluded: &[String],
    ) -> Vec<Expr> {
        let column = |name: Option<Ident>| {
            let mut replaced = options.opt_replace.iter().flat_map(|it| &it.items);
            let name = name.filter(|name| {
                !replaced.any(|it| fold(&it.column_name.value) == fold(&name.value))
            });
            match (tree::qualifier(factor), name) {
                (Some(table), Some(name)) => Expr::CompoundIdentifier(vec![table.clone(), name]),
                (None, Some(name)) => Expr::Identifier(name),
                (_, None) => Expr::Tuple(Vec::new()),
            }
        };
        let names = renamed(self.of_table(factor), tree::alias(factor)).into_iter();
        // An expression without a name may be among the excluded columns.
        let names = names.take_while(|it| it.is_some() || excluded.is_empty());
        names
            .filter(|it| it.iter().all(|name| !excluded.contains(&fold(&name.value))))
            .map(column)
            .collect()
    }
}

/// The folded columns of the first table that `*` returns among those of another. `None`: they are unknown.
///
/// Of the two columns of `USING`, DataFusion keeps the one whose qualifier comes first in the alphabet.
fn moved(select: &Select) -> Option<Vec<String>> {
    use JoinOperator as J;
    let (first, mut names) = (select.from.first()?, Vec::new());
    for (at, join) in first.joins.iter().enumerate() {
        let (J::Join(on)
        | J::Inner(on)
        | J::Left(on)
        | J::LeftOuter(on)
        | J::Right(on)
        | J::RightOuter(on)
        | J::FullOuter(on)
        | J::CrossJoin(on)) = &join.join_operator
        else {
            return None;
        };
        let qualifier = |factor| tree::qualifier(factor).map(tree::normalized);
        match on {
            JoinConstraint::On(_) | JoinConstraint::None => {}
            _ if qualifier(&first.relation)? < qualifier(&join.relation)? => {}
            JoinConstraint::Using(merged) if at == 0 => {
                names.extend(merged.iter().map(tree::table_name))
            }
            _ => return None,
        }
    }
    Some(names)
}

/// The names after an alias such as `t(a, b)`.
fn renamed(names: Names, alias: Option<&TableAlias>) -> Names {
    match alias.filter(|it| !it.columns.is_empty()) {
        Some(alias) => alias
            .columns
            .iter()
            .map(|it| Some(it.name.clone()))
            .collect(),
        None => names,
    }
}
