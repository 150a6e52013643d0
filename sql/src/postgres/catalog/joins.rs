//! `FROM` and `WHERE`. Tables are joined in the order of the query, and each condition is tested as early as possible.
//!
//! A condition that reads a [pending](Value::Pending) value counts as true. So a pending row remains exactly if the
//! columns of its table may be part of the result.

use std::cmp::Ordering;
use std::collections::HashMap;

use datafusion::common::{Result, not_impl_err};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, JoinConstraint, JoinOperator, Select, TableFactor, TableWithJoins,
};

use super::aggregates::Joined;
use super::compiler::{Compiler, Env, Outcome, Relation, Stop, Typed};
use super::definitions::last_part;
use super::expressions::{comparison, operands};
use super::values::{Row, Type, Value};

/// Tables in one `FROM`: each has a bit in a mask.
const TABLES_MAX: usize = 60;

/// Rows by their keys; `None` for a pending key.
type Index = HashMap<Option<Value>, Vec<Row>>;

/// An operand of `AND`.
struct Condition {
    test: Typed,
    /// The tables that it reads.
    used: u64,
    /// The operands of `=`, with the tables that they read.
    sides: Vec<(Typed, u64)>,
}

/// The join with one table.
struct Step {
    relation: Relation,
    /// Whether its rows depend on earlier tables.
    is_lateral: bool,
    is_outer: bool,
    /// Conditions on this table alone, on the joined rows, and on the result of an outer join.
    own: Vec<Typed>,
    on: Vec<Typed>,
    after: Vec<Typed>,
    /// Two expressions that must be equal: of the earlier tables, and of this one.
    keys: Option<(Typed, Typed)>,
}

/// The compiled `FROM` and `WHERE` of a `SELECT`.
pub struct Joins {
    steps: Vec<Step>,
    /// The conditions of a `SELECT` without tables.
    alone: Vec<Typed>,
    /// Whether it never has rows.
    pub is_empty: bool,
}

/// The tables whose columns are pending in a row.
pub fn pending(parts: &[Row]) -> impl Iterator<Item = usize> {
    parts
        .iter()
        .flat_map(|it| it.iter())
        .filter_map(|it| match it {
            Value::Pending(table) => Some(*table),
            _ => None,
        })
}

/// Whether a row may satisfy all conditions.
pub fn passes(conditions: &[Typed], env: &Env) -> Outcome<bool> {
    env.run.spend(0)?;
    for condition in conditions {
        match (condition.eval)(env) {
            Ok(Value::Bool(true)) => {}
            Ok(_) => return Ok(false),
            Err(Stop::Pending(_)) if pending(env.parts).next().is_some() => {}
            Err(stop) => return Err(stop),
        }
    }
    Ok(true)
}

/// The value of a key; `None` if it is pending.
fn key(key: &Typed, env: &Env) -> Outcome<Option<Value>> {
    match (key.eval)(env) {
        Err(Stop::Pending(_)) => Ok(None),
        value => {
            let value = value?;
            env.run.spend(value.bytes())?;
            Ok(Some(value))
        }
    }
}

impl Step {
    /// The rows of its table that may satisfy their own conditions, by their keys.
    fn index(&self, left: &[Row], env: &Env) -> Outcome<(Vec<Row>, Index)> {
        let (mut all, mut index) = (Vec::new(), Index::new());
        let mut parts = vec![Row::default(); left.len() + 1];
        for row in (self.relation.rows)(&env.with(left))?.iter() {
            parts[left.len()] = Row::clone(row);
            if passes(&self.own, &env.with(&parts))? {
                if let Some((_, own)) = &self.keys {
                    index
                        .entry(key(own, &env.with(&parts))?)
                        .or_default()
                        .push(Row::clone(row));
                }
                all.push(Row::clone(row));
            }
        }
        Ok((all, index))
    }

    fn join(&self, rows: Vec<Joined>, env: &Env) -> Outcome<Vec<Joined>> {
        let (mut joined, mut all, mut index) = (Vec::new(), Vec::new(), HashMap::new());
        for (number, mut parts) in rows.into_iter().enumerate() {
            if number == 0 || self.is_lateral {
                (all, index) = self.index(&parts, env)?;
            }
            let wanted = self
                .keys
                .as_ref()
                .map_or(Ok(None), |it| key(&it.0, &env.with(&parts)))?;
            let rows_with = |key| index.get(key).map_or(&[][..], Vec::as_slice);
            let candidates = if wanted.is_some() {
                [rows_with(&wanted), rows_with(&None)]
            } else {
                [&all[..], &[]]
            };
            let (last, mut found, mut doubt) = (parts.len(), Vec::new(), None);
            parts.push(Row::default());
            for row in candidates.into_iter().flatten() {
                parts[last] = Row::clone(row);
                if passes(&self.on, &env.with(&parts))? {
                    doubt = doubt.or_else(|| self.is_outer.then(|| pending(&parts).next())?);
                    found.push(Row::clone(row));
                }
            }
            // After the survey, a match with a pending value may turn out to be none.
            found.extend(
                doubt.map(|table| vec![Value::Pending(table); self.relation.columns.len()].into()),
            );
            if self.is_outer && found.is_empty() {
                found.push(Row::default());
            }
            for row in found {
                parts[last] = row;
                if passes(&self.after, &env.with(&parts))? {
                    env.run
                        .spend(size_of::<Joined>() + size_of_val(&parts[..]))?;
                    joined.push(parts.clone());
                }
            }
        }
        Ok(joined)
    }

    /// Adds a condition of the join. `at`: the position of this table.
    fn add(&mut self, condition: Condition, at: usize) {
        let bit = 1 << at;
        if condition.used == bit {
            return self.own.push(condition.test);
        }
        if let [one, other] = &condition.sides[..] {
            let mut pairs = [(one, other), (other, one)].into_iter();
            let pair = pairs.find(|(earlier, own)| (1..bit).contains(&earlier.1) && own.1 == bit);
            self.keys = self
                .keys
                .take()
                .or(pair.map(|(earlier, own)| (earlier.0.clone(), own.0.clone())));
        }
        self.on.push(condition.test);
    }
}

impl Joins {
    /// The joined rows.
    pub fn rows(&self, env: &Env) -> Outcome<Vec<Joined>> {
        if self.is_empty || !passes(&self.alone, &env.with(&[]))? {
            return Ok(Vec::new());
        }
        self.steps
            .iter()
            .try_fold(vec![Vec::new()], |rows, step| step.join(rows, env))
    }
}

impl Compiler<'_> {
    /// Compiles `FROM` and `WHERE`, and adds the tables to the innermost scope.
    pub fn joins(&mut self, select: &Select) -> Result<Joins> {
        let (mut steps, mut alone) = (Vec::new(), Vec::new());
        for tables in &select.from {
            self.tables(tables, &mut steps)?;
        }
        for condition in select
            .selection
            .as_ref()
            .map_or(Ok(Vec::new()), |it| self.conditions(it))?
        {
            let at = condition.used.checked_ilog2().unwrap_or(0) as usize;
            match steps.get_mut(at) {
                None => alone.push(condition.test),
                Some(step) if step.is_outer => step.after.push(condition.test),
                Some(step) => step.add(condition, at),
            }
        }
        Ok(Joins {
            steps,
            alone,
            is_empty: self.scope().is_empty,
        })
    }

    fn tables(&mut self, tables: &TableWithJoins, steps: &mut Vec<Step>) -> Result<()> {
        use JoinOperator as J;
        self.step(&tables.relation, false, steps)?;
        for join in &tables.joins {
            let (constraint, is_outer) = match &join.join_operator {
                J::Join(it) | J::Inner(it) | J::CrossJoin(it) => (it, false),
                J::Left(it) | J::LeftOuter(it) => (it, true),
                _ => {
                    return not_impl_err!(
                        "only inner and left joins are supported in this query of the catalog"
                    );
                }
            };
            let before = steps.len();
            self.step(&join.relation, is_outer, steps)?;
            let at = steps.len() - 1;
            let conditions = match constraint {
                JoinConstraint::None => Vec::new(),
                JoinConstraint::On(condition) => self.conditions(condition)?,
                JoinConstraint::Using(names) if at == before => names
                    .iter()
                    .map(|it| self.common_column(last_part(it), at))
                    .collect::<Result<_>>()?,
                _ => return not_impl_err!("this join needs ON in a query of the catalog"),
            };
            match steps[at].is_outer && !is_outer {
                true => steps[at]
                    .after
                    .extend(conditions.into_iter().map(|it| it.test)),
                false => conditions.into_iter().for_each(|it| steps[at].add(it, at)),
            }
        }
        Ok(())
    }

    fn step(&mut self, factor: &TableFactor, is_outer: bool, steps: &mut Vec<Step>) -> Result<()> {
        if let (
            TableFactor::NestedJoin {
                table_with_joins,
                alias: None,
            },
            false,
        ) = (factor, is_outer)
        {
            return self.tables(table_with_joins, steps);
        }
        if steps.len() == TABLES_MAX {
            return not_impl_err!("a query of the catalog may join {TABLES_MAX} tables");
        }
        let ((part, relation), used) = self.tracked(|this| this.table(factor))?;
        self.scope().parts.push(part);
        self.scope().is_empty |= relation.is_empty && !is_outer;
        let (own, on, after) = Default::default();
        steps.push(Step {
            relation,
            is_lateral: used != 0,
            is_outer,
            own,
            on,
            after,
            keys: None,
        });
        Ok(())
    }

    /// The condition for a column in `USING`.
    fn common_column(&mut self, name: String, at: usize) -> Result<Condition> {
        let part = &mut self.scope().parts[at];
        part.hidden.push(name.clone());
        let table = part.name.clone();
        let left = self.tracked(|this| this.column(None, &name))?;
        let right = self.tracked(|this| this.column(Some(&table), &name))?;
        self.equality(left, right)
    }

    fn equality(&mut self, left: (Typed, u64), right: (Typed, u64)) -> Result<Condition> {
        let both = self.unify(vec![left.0, right.0])?.0;
        let sides = both.iter().cloned().zip([left.1, right.1]).collect();
        Ok(Condition {
            test: comparison(both, Ordering::is_eq),
            used: left.1 | right.1,
            sides,
        })
    }

    fn conditions(&mut self, expr: &Expr) -> Result<Vec<Condition>> {
        let condition = |expr: &Expr| match expr {
            Expr::BinaryOp {
                left,
                op: BinaryOperator::Eq,
                right,
            } => {
                let (left, right) = (
                    self.tracked(|this| this.expr(left))?,
                    self.tracked(|this| this.expr(right))?,
                );
                self.equality(left, right)
            }
            _ => {
                let (test, used) = self.tracked(|this| this.expr_as(expr, &Type::Bool))?;
                Ok(Condition {
                    test,
                    used,
                    sides: Vec::new(),
                })
            }
        };
        operands(expr, &BinaryOperator::And)
            .into_iter()
            .map(condition)
            .collect()
    }
}
