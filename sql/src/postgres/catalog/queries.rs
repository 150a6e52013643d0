//! Compiles queries: `WITH`, unions, `VALUES` and limits.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;

use datafusion::common::{Result, exec_datafusion_err, not_impl_err, plan_err};
use datafusion::sql::sqlparser::ast::{
    Cte, Expr, LimitClause, OrderByExpr, OrderByKind, Query, SetExpr, SetOperator, SetQuantifier,
    Values,
};

use super::compiler::{Compiler, Env, Outcome, Part, Relation, Rows, Scope, Typed, evaluate};
use super::tables::rename;
use super::values::{BIGINT, Row, Type};
use crate::syntax::tree;

/// Holds the rows of a table of `WITH` while its query runs.
type Slot = Rc<RefCell<Rows>>;

/// The rows of a relation in the types of `columns`.
pub fn converted(relation: Relation, columns: &[(String, Type)]) -> Relation {
    let (own, wanted, rows) = (relation.columns, columns.to_vec(), relation.rows);
    if own
        .iter()
        .zip(columns)
        .all(|(own, wanted)| own.1 == wanted.1)
    {
        return Relation {
            columns: wanted,
            rows,
            ..relation
        };
    }
    let convert = move |env: &Env| {
        let row = |row: &Row| {
            let values = row.iter().zip(own.iter().zip(&wanted));
            values
                .map(|(it, (from, to))| it.clone().cast(&from.1, &to.1, env.run.objects))
                .collect::<Result<Row>>()
        };
        Ok(Rc::new(rows(env)?.iter().map(row).collect::<Result<_>>()?))
    };
    Relation {
        is_empty: relation.is_empty,
        ..Relation::new(columns.to_vec(), convert)
    }
}

/// The columns of a union.
fn common_columns(
    left: &[(String, Type)],
    right: &[(String, Type)],
) -> Result<Vec<(String, Type)>> {
    if left.len() != right.len() {
        return plan_err!(
            "a row with {} columns cannot be combined with one of {}",
            left.len(),
            right.len()
        );
    }
    left.iter()
        .zip(right)
        .map(|(left, right)| Ok((left.0.clone(), left.1.common(&right.1)?)))
        .collect()
}

fn reader(slot: &Slot, like: &Relation) -> Relation {
    let slot = Rc::clone(slot);
    Relation {
        is_empty: like.is_empty,
        ..Relation::new(like.columns.clone(), move |_| Ok(slot.borrow().clone()))
    }
}

/// The value of `LIMIT` or `OFFSET`.
fn count(expr: Option<&Typed>, env: &Env) -> Outcome<Option<usize>> {
    let number = expr
        .map(|it| (it.eval)(&env.with(&[])))
        .transpose()?
        .and_then(|it| it.integer());
    let count = number.map(usize::try_from).transpose();
    Ok(count.map_err(|_| exec_datafusion_err!("LIMIT and OFFSET cannot be negative"))?)
}

impl Compiler<'_> {
    /// Compiles a query. If it reads nothing of the enclosing queries, it runs only once.
    pub fn subquery(&mut self, query: &Query) -> Result<Relation> {
        let before = std::mem::replace(&mut self.reach, usize::MAX);
        let relation = self.nested(|this| this.query(query));
        let is_independent = self.reach > self.scopes.len();
        self.reach = self.reach.min(before);
        if is_independent {
            relation.map(Relation::cached)
        } else {
            relation
        }
    }

    fn query(&mut self, query: &Query) -> Result<Relation> {
        let mut named = Vec::new();
        for entry in query.with.iter().flat_map(|it| &it.cte_tables) {
            let mut relation = match query.with.as_ref().is_some_and(|it| it.recursive) {
                true => self.nested(|this| this.recursive(entry))?,
                false => self.subquery(&entry.query)?,
            };
            rename(&mut relation.columns, &entry.alias);
            let slot = Slot::default();
            self.named.push((
                tree::normalized(&entry.alias.name),
                reader(&slot, &relation),
            ));
            named.push((slot, relation.rows));
        }
        let order = match query.order_by.as_ref().map(|it| &it.kind) {
            None => &[][..],
            Some(OrderByKind::Expressions(items)) => items,
            Some(_) => {
                return not_impl_err!("ORDER BY ALL is not supported in a query of the catalog");
            }
        };
        let body = self.nested(|this| match &*query.body {
            SetExpr::Select(select) => this.select(select, order),
            other => this.ordered(other, order),
        })?;
        let (rows, [limit, offset]) = (body.rows, self.limits(query)?);
        let limited = move |env: &Env| {
            for (slot, rows) in &named {
                slot.replace(rows(env)?);
            }
            Ok(
                match (
                    rows(env)?,
                    count(offset.as_ref(), env)?,
                    count(limit.as_ref(), env)?,
                ) {
                    (all, None, None) => all,
                    (all, offset, limit) => Rc::new(
                        all.iter()
                            .skip(offset.unwrap_or(0))
                            .take(limit.unwrap_or(usize::MAX))
                            .cloned()
                            .collect(),
                    ),
                },
            )
        };
        Ok(Relation {
            rows: Rc::new(limited),
            ..body
        })
    }

    /// Compiles `LIMIT` and `OFFSET`.
    fn limits(&mut self, query: &Query) -> Result<[Option<Typed>; 2]> {
        let (limit, offset) = match &query.limit_clause {
            None => (None, None),
            Some(LimitClause::LimitOffset { limit, offset, .. }) => {
                (limit.as_ref(), offset.as_ref().map(|it| &it.value))
            }
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
        };
        self.scopes.push(Scope::default());
        let mut compile = |it: Option<&Expr>| it.map(|it| self.expr_as(it, &BIGINT)).transpose();
        let limit = match &query.fetch {
            None => compile(limit)?,
            Some(it) if it.with_ties || it.percent => {
                return not_impl_err!("{it} is not supported");
            }
            Some(it) => compile(it.quantity.as_ref())?.or(Some(Typed::constant(BIGINT, 1.into()))),
        };
        Ok([limit, compile(offset)?])
    }

    /// Compiles a union or `VALUES` with its `ORDER BY`.
    fn ordered(&mut self, body: &SetExpr, items: &[OrderByExpr]) -> Result<Relation> {
        let relation = self.body(body)?;
        if items.is_empty() {
            return Ok(relation);
        }
        let parts = vec![Part {
            name: String::new(),
            columns: relation.columns.clone(),
            hidden: Vec::new(),
        }];
        self.scopes.push(Scope {
            parts,
            ..Scope::default()
        });
        let outputs = self.all_columns(None)?;
        let (order, rows) = (self.order_of(items, &outputs)?, relation.rows);
        let sorted = move |env: &Env| {
            let all = order.sort(
                rows(env)?.iter().map(|it| vec![Row::clone(it)]).collect(),
                env,
            )?;
            Ok(Rc::new(all.into_iter().flat_map(|it| it.1).collect()))
        };
        Ok(Relation {
            rows: Rc::new(sorted),
            ..relation
        })
    }

    fn body(&mut self, body: &SetExpr) -> Result<Relation> {
        self.nested(|this| match body {
            SetExpr::Select(select) => this.select(select, &[]),
            SetExpr::Query(query) => this.subquery(query),
            SetExpr::Values(values) => this.values(values),
            SetExpr::SetOperation {
                left,
                op,
                set_quantifier,
                right,
            } => {
                let is_distinct = match (op, set_quantifier) {
                    (SetOperator::Union, SetQuantifier::All) => false,
                    (_, SetQuantifier::None | SetQuantifier::Distinct) => true,
                    _ => {
                        return not_impl_err!(
                            "{op} {set_quantifier} is not supported in this query of the catalog"
                        );
                    }
                };
                combine(this.body(left)?, *op, this.body(right)?, is_distinct)
            }
            _ => plan_err!("the catalog can only be read"),
        })
    }

    fn values(&mut self, values: &Values) -> Result<Relation> {
        self.scopes.push(Scope::default());
        let rows: Vec<_> = values
            .rows
            .iter()
            .map(|it| self.exprs(&it.content))
            .collect::<Result<_>>()?;
        let columns_of = |row: &[Typed]| {
            Vec::from_iter(
                (1..)
                    .zip(row)
                    .map(|(number, it)| (format!("column{number}"), it.kind.clone())),
            )
        };
        let first = rows.first().map(|it| columns_of(it)).unwrap_or_default();
        let columns = rows
            .iter()
            .try_fold(first, |all, it| common_columns(&all, &columns_of(it)))?;
        let convert = |row: Vec<Typed>| {
            Vec::from_iter(
                row.into_iter()
                    .zip(&columns)
                    .map(|it| self.convert(it.0, &it.1.1)),
            )
        };
        let rows: Vec<_> = rows.into_iter().map(convert).collect();
        Ok(Relation::new(columns, move |env| {
            let all = rows
                .iter()
                .map(|it| evaluate(it, &env.with(&[])).map(Row::from));
            all.collect::<Outcome<_>>().map(Rc::new)
        }))
    }

    /// Compiles an entry of `WITH RECURSIVE`.
    fn recursive(&mut self, entry: &Cte) -> Result<Relation> {
        let SetExpr::SetOperation {
            left,
            op: SetOperator::Union,
            set_quantifier,
            right,
        } = &*entry.query.body
        else {
            return self.subquery(&entry.query);
        };
        let (mut first, slot) = (self.body(left)?, Slot::default());
        rename(&mut first.columns, &entry.alias);
        self.named
            .push((tree::normalized(&entry.alias.name), reader(&slot, &first)));
        let further = self.body(right)?;
        self.named.pop();
        // If no reader of the slot is left, the entry does not read itself.
        if Rc::strong_count(&slot) == 1 {
            return self.subquery(&entry.query);
        }
        common_columns(&first.columns, &further.columns)?;
        let (further, is_distinct) = (
            converted(further, &first.columns).rows,
            *set_quantifier != SetQuantifier::All,
        );
        Ok(Relation::new(first.columns, move |env| {
            let (mut all, mut seen, mut found) = (Vec::new(), HashSet::new(), (first.rows)(env)?);
            loop {
                let new = Vec::from_iter(
                    found
                        .iter()
                        .filter(|it| !is_distinct || seen.insert(Row::clone(it)))
                        .cloned(),
                );
                if new.is_empty() {
                    return Ok(Rc::new(all));
                }
                env.run.spend(size_of_val(&new[..]))?;
                all.extend_from_slice(&new);
                slot.replace(Rc::new(new));
                found = further(env)?;
            }
        }))
    }
}

/// `UNION`, `INTERSECT` or `EXCEPT`.
fn combine(
    left: Relation,
    operator: SetOperator,
    right: Relation,
    is_distinct: bool,
) -> Result<Relation> {
    let (columns, is_empty) = (
        common_columns(&left.columns, &right.columns)?,
        left.is_empty && right.is_empty,
    );
    let (left, right) = (
        converted(left, &columns).rows,
        converted(right, &columns).rows,
    );
    let rows = move |env: &Env| {
        let (mut all, right) = (left(env)?.to_vec(), right(env)?);
        if operator == SetOperator::Union {
            all.extend_from_slice(&right);
        } else {
            let right: HashSet<_> = right.iter().collect();
            all.retain(|it| right.contains(it) == (operator == SetOperator::Intersect));
        }
        let mut seen = HashSet::new();
        all.retain(|it| !is_distinct || seen.insert(Row::clone(it)));
        Ok(Rc::new(all))
    };
    Ok(Relation {
        is_empty,
        ..Relation::new(columns, rows)
    })
}
