//! One `SELECT`: its groups, result columns, order and `DISTINCT`.

use std::collections::HashSet;
use std::rc::Rc;

use datafusion::common::{Result, not_impl_err, plan_err};
use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, OrderByExpr, Select, SelectItem, SelectItemQualifiedWildcardKind,
};

use super::aggregates::{self, Joined};
use super::compiler::{
    Compiler, Env, Order, Outcome, Relation, Rows, Scope, Stop, Typed, evaluate, evaluate_keys,
};
use super::definitions::last_part;
use super::expressions::item_name;
use super::joins::{self, Joins};
use super::values::{Row, Type, Value};
use crate::syntax::tree;

/// The columns of a result, with their names.
pub type Outputs = Vec<(String, Typed)>;

/// A compiled `SELECT`.
struct Steps {
    joins: Joins,
    scope: Scope,
    /// `None`: it has no groups.
    groups: Option<Vec<Typed>>,
    having: Vec<Typed>,
    order: Order,
    /// The expressions in which rows must differ.
    distinct: Option<Vec<Typed>>,
    outputs: Vec<Typed>,
    /// Whether pending values may be in the result: it defines a catalog.
    is_internal: bool,
}

impl Steps {
    fn rows(&self, env: &Env) -> Outcome<Rows> {
        let mut rows = self.joins.rows(env)?;
        if !self.is_internal {
            let mut wanted = env.run.wanted.borrow_mut();
            rows.retain(|it| {
                joins::pending(it)
                    .inspect(|table| _ = wanted.insert(*table))
                    .count()
                    == 0
            });
        }
        let mut rows = self.grouped(rows, env)?;
        rows.iter_mut()
            .for_each(|it| it.resize(self.scope.parts.len() + 2, Row::default()));
        let rows = self
            .scope
            .windows
            .iter()
            .try_fold(rows, |rows, it| it.apply(rows, env))?;
        let (mut result, mut seen) = (Vec::new(), HashSet::new());
        for (_, parts) in self.order.sort(self.expanded(rows, env)?, env)? {
            let env = env.with(&parts);
            if let Some(keys) = &self.distinct
                && !seen.insert(evaluate_keys(keys, &env)?)
            {
                continue;
            }
            let value = |it: &Typed| match (it.eval)(&env) {
                Err(Stop::Pending(table)) if self.is_internal => Ok(Value::Pending(table)),
                value => value,
            };
            let row: Row = self.outputs.iter().map(value).collect::<Outcome<_>>()?;
            env.run
                .spend(size_of::<Row>() + row.iter().map(Value::bytes).sum::<usize>())?;
            result.push(row);
        }
        Ok(Rc::new(result))
    }

    /// The first row of each group that satisfies `HAVING`, with the aggregates.
    fn grouped(&self, rows: Vec<Joined>, env: &Env) -> Outcome<Vec<Joined>> {
        let groups = match self.groups.as_deref() {
            None => return Ok(rows),
            Some([]) => vec![rows],
            Some(keys) => aggregates::group(rows, keys, env)?,
        };
        let mut all = Vec::new();
        for group in groups {
            let mut parts = group.first().cloned().unwrap_or_default();
            parts.resize(self.scope.parts.len(), Row::default());
            parts.push(
                self.scope
                    .aggregates
                    .iter()
                    .map(|it| it.compute(&group, env))
                    .collect::<Outcome<_>>()?,
            );
            if joins::passes(&self.having, &env.with(&parts))? {
                all.push(parts);
            }
        }
        Ok(all)
    }

    /// Repeats each row for the values of the set-returning functions, which advance together.
    fn expanded(&self, rows: Vec<Joined>, env: &Env) -> Outcome<Vec<Joined>> {
        if self.scope.sets.is_empty() {
            return Ok(rows);
        }
        let mut all = Vec::new();
        for parts in rows {
            let sets = evaluate(&self.scope.sets, &env.with(&parts))?;
            for at in 0..sets.iter().map(|it| it.elements().len()).max().unwrap_or(0) {
                let own: Row = sets
                    .iter()
                    .map(|it| it.elements().get(at).cloned().into())
                    .collect();
                env.run
                    .spend(size_of::<Joined>() + size_of_val(&parts[..]) + size_of_val(&*own))?;
                all.push(parts.iter().cloned().chain([own]).collect());
            }
        }
        Ok(all)
    }
}

/// Rejects a result column that reads a column which no key reads. `read`: the columns that each result column reads.
fn check_groups(
    outputs: &Outputs,
    read: &[Vec<(usize, String)>],
    keys: &[Typed],
    mut grouped: Vec<(usize, String)>,
) -> Result<()> {
    let is_key = |output: &Typed| keys.iter().any(|it| Rc::ptr_eq(&it.eval, &output.eval));
    grouped.extend(
        outputs
            .iter()
            .zip(read)
            .filter(|it| is_key(&it.0.1))
            .flat_map(|it| it.1.clone()),
    );
    // An object id determines the other columns of its catalog.
    let is_grouped = |(part, name): &&(usize, String)| {
        grouped
            .iter()
            .any(|it| it.0 == *part && (it.1 == *name || it.1 == "oid"))
    };
    match read.iter().flatten().find(|it| !is_grouped(it)) {
        Some((_, name)) => plan_err!("the column {name} must be in GROUP BY or in an aggregate"),
        None => Ok(()),
    }
}

impl Compiler<'_> {
    /// Compiles a `SELECT` with the `ORDER BY` of its query.
    pub fn select(&mut self, select: &Select, order: &[OrderByExpr]) -> Result<Relation> {
        let (GroupByExpr::Expressions(groups, _), None, None, None) =
            (&select.group_by, &select.into, &select.qualify, &select.top)
        else {
            return not_impl_err!("this form of SELECT is not supported in a query of the catalog");
        };
        self.scopes.push(Scope::default());
        let joins = self.joins(select)?;
        let (mut outputs, mut read) = (Outputs::new(), Vec::new());
        for item in &select.projection {
            self.scope().read.clear();
            outputs.extend(self.output(item)?);
            read.resize(outputs.len(), std::mem::take(&mut self.scope().read));
        }
        let mut keys = Vec::new();
        for key in groups {
            // In `GROUP BY`, a column of a table precedes a result column with the same name.
            let column = tree::name(key).and_then(|_| self.expr(key).ok());
            keys.push(column.map_or_else(|| self.key(key, &outputs), Ok)?);
        }
        let grouped = self.scope().read.clone();
        let having = select
            .having
            .iter()
            .map(|it| self.expr_as(it, &Type::Bool))
            .collect::<Result<Vec<_>>>()?;
        let order = self.order_of(order, &outputs)?;
        let distinct = match &select.distinct {
            None | Some(Distinct::All) => None,
            Some(Distinct::Distinct) => Some(outputs.iter().map(|it| it.1.clone()).collect()),
            Some(Distinct::On(keys)) => Some(
                keys.iter()
                    .map(|it| self.key(it, &outputs))
                    .collect::<Result<_>>()?,
            ),
        };
        let scope = std::mem::take(self.scope());
        let has_groups = !keys.is_empty() || !having.is_empty() || !scope.aggregates.is_empty();
        if has_groups {
            check_groups(&outputs, &read, &keys, grouped)?;
        }
        let is_empty = joins.is_empty && !(has_groups && keys.is_empty());
        let (columns, outputs) = outputs
            .into_iter()
            .map(|(name, it)| ((name, it.kind.clone()), it))
            .unzip();
        let groups = has_groups.then_some(keys);
        let steps = Steps {
            joins,
            scope,
            groups,
            having,
            order,
            distinct,
            outputs,
            is_internal: self.is_internal,
        };
        Ok(Relation {
            is_empty,
            ..Relation::new(columns, move |env| steps.rows(env))
        })
    }

    fn output(&mut self, item: &SelectItem) -> Result<Outputs> {
        match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Ok(vec![(
                item_name(item).unwrap_or_default(),
                self.expr(expr)?,
            )]),
            SelectItem::Wildcard(_) => self.all_columns(None),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(table),
                _,
            ) => self.all_columns(Some(&last_part(table))),
            _ => not_impl_err!("{item} is not supported in a query of the catalog"),
        }
    }

    /// The columns for `*`, or for `table.*`.
    pub fn all_columns(&mut self, table: Option<&str>) -> Result<Outputs> {
        let mut all = Vec::new();
        for (number, part) in self.scope().parts.iter().enumerate() {
            let is_shown = |name| table.map_or(!part.hidden.contains(name), |it| it == part.name);
            let columns = part
                .columns
                .iter()
                .enumerate()
                .filter(|it| is_shown(&it.1.0));
            all.extend(columns.map(|(at, (name, kind))| {
                (name.clone(), Typed::column(kind.clone(), 0, number, at))
            }));
        }
        if all.is_empty() {
            return plan_err!("there is no table {} in FROM", table.unwrap_or("for *"));
        }
        Ok(all)
    }

    /// Compiles `ORDER BY`.
    pub fn order_of(&mut self, items: &[OrderByExpr], outputs: &Outputs) -> Result<Order> {
        Ok(Order::new(
            items,
            items
                .iter()
                .map(|it| self.key(&it.expr, outputs))
                .collect::<Result<_>>()?,
        ))
    }

    /// Compiles an expression that may be the name or the position of a result column.
    fn key(&mut self, expr: &Expr, outputs: &Outputs) -> Result<Typed> {
        let output = match expr {
            Expr::Identifier(name) => outputs.iter().find(|it| it.0 == tree::normalized(name)),
            Expr::Value(value) => match value.to_string().parse::<usize>() {
                Ok(position) if (1..=outputs.len()).contains(&position) => {
                    outputs.get(position - 1)
                }
                Ok(position) => return plan_err!("there is no column {position} in the result"),
                Err(_) => None,
            },
            _ => None,
        };
        output.map_or_else(|| self.expr(expr), |it| Ok(it.1.clone()))
    }
}
