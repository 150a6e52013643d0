//! Outer joins with `USING` or `NATURAL`. Their common column has the value of either side, but DataFusion resolves
//! `id` to the left column, and `*` to that of the table with the lower name.
//!
//! A plan does not show whether a query has `id` or `a.id`, so the syntax tree is read first.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, JoinConstraint, JoinType, Result, plan_err};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::{Distinct, Expr, Join, LogicalPlan, Projection};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    self, JoinOperator, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, TableFactor,
    TableWithJoins, VisitorMut,
};

use crate::syntax::walk;

/// Stands for every name.
const ALL: &str = "*";

/// How the queries with such joins refer to columns. Names are in lower case.
#[derive(Default)]
pub struct References {
    /// By table and name.
    qualified: HashSet<[String; 2]>,
    /// Those of them that are columns of a result, or order it.
    listed: HashSet<[String; 2]>,
    /// By name alone.
    bare: HashSet<String>,
    has_star: bool,
    /// For each query and `SELECT` that is being visited: the aliases that hide columns, if it has such a join.
    scopes: Vec<Option<Vec<String>>>,
}

/// A column of one side, and the value of the common column.
type Merged = (Column, Expr);

fn lower(name: &ast::Ident) -> String {
    name.value.to_lowercase()
}

/// The name without its qualifiers, in lower case.
pub(super) fn last_part(name: &ast::ObjectName) -> Option<String> {
    name.0.last()?.as_ident().map(lower)
}

fn pairs(parts: &[ast::Ident]) -> impl Iterator<Item = [String; 2]> {
    parts.windows(2).map(|it| [lower(&it[0]), lower(&it[1])])
}

fn contains(set: &HashSet<[String; 2]>, column: &Column) -> bool {
    let table = column.relation.as_ref().map_or("", |it| it.table());
    [&column.name, ALL]
        .iter()
        .any(|name| set.contains(&[table, name].map(str::to_lowercase)))
}

fn replace(columns: &mut [Expr], (column, value): &Merged) {
    for it in columns
        .iter_mut()
        .filter(|it| it.try_as_col() == Some(column))
    {
        *it = value
            .clone()
            .alias_qualified(column.relation.clone(), &column.name);
    }
}

fn refuse<T>(column: &Column, value: &Expr) -> Result<T> {
    plan_err!(
        "an outer join with USING or NATURAL cannot provide both {} and {column}: join with ON, and write {value}",
        column.name
    )
}

/// The columns that earlier joins have made equal to this one, and that `*` prefers to it.
fn equal_columns(join: &Join, column: &Column) -> Result<Vec<Column>> {
    let sets = [join.left.using_columns()?, join.right.using_columns()?].concat();
    let equal = sets.into_iter().filter(|it| it.contains(column)).flatten();
    Ok(equal
        .filter(|it| it.name == column.name && it < column)
        .collect())
}

impl References {
    /// Those of a statement.
    pub fn of(statement: &mut Statement) -> References {
        let mut references = References::default();
        if let Statement::Statement(tree) = statement {
            walk::change(tree, &mut references);
        }
        references
    }

    /// Gives the common columns of a new plan their values.
    ///
    /// # Errors
    /// The query needs a common column, and also the column that DataFusion takes for it.
    pub fn correct(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let mut in_stars: Vec<Merged> = Vec::new();
        let correct = |step: LogicalPlan| {
            let (mut columns, input, merged) = match &step {
                LogicalPlan::Join(join) if join.join_constraint == JoinConstraint::Using => {
                    let columns = join.schema.columns().into_iter().map(Expr::Column);
                    (
                        columns.collect(),
                        step.clone().into(),
                        self.merge(join, &mut in_stars)?,
                    )
                }
                LogicalPlan::Projection(it) => {
                    let is_here = |(column, value): &mut Merged| {
                        value
                            .column_refs()
                            .into_iter()
                            .chain([&*column])
                            .all(|column| it.input.schema().has_column(column))
                    };
                    (
                        it.expr.clone(),
                        it.input.clone(),
                        in_stars.extract_if(.., is_here).collect(),
                    )
                }
                LogicalPlan::Distinct(Distinct::On(_)) if !in_stars.is_empty() => {
                    return refuse(&in_stars[0].0, &in_stars[0].1);
                }
                _ => return Ok(Transformed::no(step)),
            };
            if merged.is_empty() {
                return Ok(Transformed::no(step));
            }
            merged.iter().for_each(|it| replace(&mut columns, it));
            Ok(Transformed::yes(LogicalPlan::Projection(
                Projection::try_new(columns, input)?,
            )))
        };
        plan.transform_up_with_subqueries(correct).data()
    }

    /// The columns of a join that stand only for common ones. Others do so only in `*`, and are added to `in_stars`.
    fn merge(&self, join: &Join, in_stars: &mut Vec<Merged>) -> Result<Vec<Merged>> {
        let mut merged = Vec::new();
        for (left, right) in join
            .on
            .iter()
            .filter_map(|it| it.0.try_as_col().zip(it.1.try_as_col()))
        {
            let [one, other] = [left, right].map(|it| Expr::Column(it.clone()));
            let (optional, value) = match join.join_type {
                JoinType::Left => (vec![right], one),
                JoinType::Right => (vec![left], other),
                JoinType::Full => (vec![left, right], coalesce(vec![one, other])),
                _ => break,
            };
            for column in optional {
                for earlier in equal_columns(join, column)?
                    .into_iter()
                    .filter(|_| self.has_star)
                {
                    if contains(&self.qualified, &earlier) {
                        return refuse(&earlier, &value);
                    }
                    merged.push((earlier, value.clone()));
                }
                let (name, is_in_star) = (&column.name, self.has_star && column == left.min(right));
                let is_bare = column == left
                    && (self.bare.contains(&name.to_lowercase()) || self.bare.contains(ALL));
                if !contains(&self.qualified, column) {
                    merged.extend(
                        (column == left || is_in_star).then(|| (column.clone(), value.clone())),
                    );
                } else if is_bare || is_in_star && contains(&self.listed, column) {
                    return refuse(column, &value);
                } else if is_in_star {
                    in_stars.push((column.clone(), value.clone()));
                }
            }
        }
        Ok(merged)
    }

    /// Whether tables have an outer join with common columns. A further join by names refers to those.
    fn has_join(&mut self, tables: &TableWithJoins) -> bool {
        use JoinOperator as J;
        let mut is_found = self.has_nested_join(&tables.relation);
        for join in &tables.joins {
            is_found |= self.has_nested_join(&join.relation);
            let (constraint, is_outer) = match &join.join_operator {
                J::Left(it)
                | J::LeftOuter(it)
                | J::Right(it)
                | J::RightOuter(it)
                | J::FullOuter(it) => (it, true),
                J::Join(it)
                | J::Inner(it)
                | J::LeftSemi(it)
                | J::RightSemi(it)
                | J::LeftAnti(it)
                | J::RightAnti(it) => (it, false),
                _ => continue,
            };
            let names = match constraint {
                ast::JoinConstraint::Using(names) => names.iter().filter_map(last_part).collect(),
                ast::JoinConstraint::Natural => vec![ALL.to_owned()],
                _ => continue,
            };
            self.bare.extend(names.into_iter().filter(|_| is_found));
            is_found |= is_outer;
        }
        is_found
    }

    fn has_nested_join(&mut self, table: &TableFactor) -> bool {
        matches!(table, TableFactor::NestedJoin { table_with_joins, .. } if self.has_join(table_with_joins))
    }

    /// Notes the columns of a `SELECT` with such a join, and returns its aliases.
    fn enter(&mut self, select: &Select) -> Option<Vec<String>> {
        if select.from.iter().filter(|it| self.has_join(it)).count() == 0 {
            return None;
        }
        let mut aliases = Vec::new();
        self.has_star |= select.projection.is_empty();
        for item in &select.projection {
            match item {
                SelectItem::Wildcard(_) => self.has_star = true,
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(table),
                    _,
                ) => {
                    let all = [last_part(table).unwrap_or_default(), ALL.to_owned()];
                    self.qualified.insert(all.clone());
                    self.listed.insert(all);
                }
                SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(parts)) => {
                    self.listed.extend(pairs(parts));
                    aliases.extend(parts.last().map(lower));
                }
                SelectItem::ExprWithAlias { alias, .. } => aliases.push(lower(alias)),
                _ => {}
            }
        }
        Some(aliases)
    }
}

impl VisitorMut for References {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let aliases = query.body.as_select().and_then(|it| self.enter(it));
        if aliases.is_some() {
            let _ = ast::visit_expressions(&query.order_by, |expr| {
                if let ast::Expr::CompoundIdentifier(parts) = expr {
                    self.listed.extend(pairs(parts));
                }
                ControlFlow::<()>::Continue(())
            });
        }
        self.scopes.push(aliases);
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        // Aliases hide columns only in `ORDER BY`, which belongs to the query.
        let scope = self.enter(select).map(|_| Vec::new());
        self.scopes.push(scope);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        match (&*expr, self.scopes.last()) {
            (ast::Expr::CompoundIdentifier(parts), _)
                if self.scopes.iter().any(Option::is_some) =>
            {
                self.qualified.extend(pairs(parts))
            }
            (ast::Expr::Identifier(name), Some(Some(aliases)))
                if !aliases.contains(&lower(name)) =>
            {
                self.bare.insert(lower(name));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
