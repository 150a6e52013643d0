//! The names behind positions, as in `SELECT * … ORDER BY 2` and `FROM t AS u(a, b)`.
//!
//! Only the columns of one table are known, and it may have more. So a list ends with its first wildcard.

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, JoinConstraint, JoinOperator, Select, SelectItem, TableAlias, TableFactor,
    WildcardAdditionalOptions,
};

use super::tree;
use crate::schema::fold;

/// The names of the first columns; `None` for an expression without one.
pub type Names = Vec<Option<Ident>>;

/// The names in the result of a `SELECT`. `tables`: those in each of its tables.
pub fn names(select: &Select, tables: &[Names]) -> Names {
    let items = select
        .projection
        .iter()
        .take_while(|it| tree::expression(it).is_some());
    let mut names: Names = items.map(|it| tree::result_name(it).cloned()).collect();
    let rest = expressions(select, tables).split_off(names.len());
    names.extend(rest.iter().map(|it| tree::name(it.as_ref()?).cloned()));
    names
}

/// The first columns that a `SELECT` returns, as expressions in it; `None` for one that it cannot name.
pub fn expressions(select: &Select, tables: &[Names]) -> Vec<Option<Expr>> {
    let items = select.projection.iter().map_while(tree::expression);
    let mut all: Vec<_> = items.cloned().map(Some).collect();
    let mut tables = tree::tables(select).zip(tables);
    let (table, options, moved) = match select.projection.get(all.len()) {
        Some(SelectItem::Wildcard(options)) => (tables.next(), options, moved(select)),
        Some(SelectItem::QualifiedWildcard(table, options)) => {
            let is_named = |name: &Ident| fold(&format!("{name}.*")) == fold(&table.to_string());
            let table = tables.find(|it| tree::qualifier(it.0).is_some_and(is_named));
            (table, options, Some(Vec::new()))
        }
        _ => return all,
    };
    if let (Some((factor, names)), Some(moved)) = (table, moved) {
        let excluded = [moved, tree::excluded(options)].concat();
        all.extend(expand(factor, names, options, &excluded));
    }
    all
}

/// The columns of a wildcard for a table with these names, without those with some folded names.
fn expand(
    factor: &TableFactor,
    names: &Names,
    options: &WildcardAdditionalOptions,
    excluded: &[String],
) -> Vec<Option<Expr>> {
    let column = |name: Option<Ident>| {
        let mut replaced = options.opt_replace.iter().flat_map(|it| &it.items);
        let name = name
            .filter(|name| !replaced.any(|it| fold(&it.column_name.value) == fold(&name.value)))?;
        Some(match tree::qualifier(factor) {
            Some(table) => Expr::CompoundIdentifier(vec![table.clone(), name]),
            None => Expr::Identifier(name),
        })
    };
    let names = renamed(names.clone(), tree::alias(factor)).into_iter();
    // An expression without a name may be among the excluded columns.
    let names = names.take_while(|it| it.is_some() || excluded.is_empty());
    names
        .filter(|it| it.iter().all(|name| !excluded.contains(&fold(&name.value))))
        .map(column)
        .collect()
}

/// The folded columns of the first table that `*` returns among those of another. `None`: they are unknown.
///
/// Of the two columns of `USING`, DataFusion keeps the one whose qualifier comes first in the alphabet.
fn moved(select: &Select) -> Option<Vec<String>> {
    use JoinOperator as J;
    let (first, mut names) = (select.from.first()?, Vec::new());
    for (at, join) in first.joins.iter().enumerate() {
        // Semi and anti joins return the columns of only one side.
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
pub fn renamed(names: Names, alias: Option<&TableAlias>) -> Names {
    match alias.filter(|it| !it.columns.is_empty()) {
        Some(alias) => alias
            .columns
            .iter()
            .map(|it| Some(it.name.clone()))
            .collect(),
        None => names,
    }
}
