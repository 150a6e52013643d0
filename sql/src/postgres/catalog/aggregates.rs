//! Aggregate functions, ranks, and the order of rows.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use datafusion::common::{Result, exec_datafusion_err, not_impl_err};
use datafusion::sql::sqlparser::ast::{
    DuplicateTreatment, Function, FunctionArgumentClause, FunctionArguments, OrderByExpr,
    OrderBySort, WindowType,
};

use super::compiler::{
    Aggregate, Compiler, Env, Fold, Order, Outcome, Typed, Window, evaluate_keys,
};
use super::values::{BIGINT, Row, TEXT, Type, Value};
use crate::syntax::tree;

/// The rows of the tables in `FROM` that belong together.
pub type Joined = Vec<Row>;

impl Order {
    /// The order that `items` describe. `keys`: their compiled expressions.
    pub fn new(items: &[OrderByExpr], keys: Vec<Typed>) -> Order {
        let direction = |it: &OrderByExpr| {
            let is_descending = it.options.sort == Some(OrderBySort::Desc);
            (
                is_descending,
                it.options.nulls_first.unwrap_or(is_descending),
            )
        };
        Order {
            keys,
            directions: items.iter().map(direction).collect(),
        }
    }

    fn compare(&self, one: &[Value], other: &[Value]) -> Ordering {
        let compare = |((one, other), (is_descending, has_nulls_first)): (
            (&Value, &Value),
            &(bool, bool),
        )| {
            let order = one.partial_cmp(other).unwrap_or(Ordering::Equal);
            let has_null = *one == Value::Null || *other == Value::Null;
            if *(if has_null {
                has_nulls_first
            } else {
                is_descending
            }) {
                order.reverse()
            } else {
                order
            }
        };
        let mut all = one.iter().zip(other).zip(&self.directions).map(compare);
        all.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
    }

    /// The rows in this order, each with its keys.
    pub fn sort(&self, rows: Vec<Joined>, env: &Env) -> Outcome<Vec<(Vec<Value>, Joined)>> {
        let keyed = rows
            .into_iter()
            .map(|it| Ok((evaluate_keys(&self.keys, &env.with(&it))?, it)));
        let mut keyed = keyed.collect::<Outcome<Vec<_>>>()?;
        keyed.sort_by(|one, other| self.compare(&one.0, &other.0));
        Ok(keyed)
    }
}

/// The rows with equal keys, in the order of their first rows.
pub fn group(rows: Vec<Joined>, keys: &[Typed], env: &Env) -> Outcome<Vec<Vec<Joined>>> {
    let (mut groups, mut places) = (Vec::new(), HashMap::new());
    for row in rows {
        let at = *places
            .entry(evaluate_keys(keys, &env.with(&row))?)
            .or_insert(groups.len());
        groups.resize(groups.len().max(at + 1), Vec::new());
        groups[at].push(row);
    }
    Ok(groups)
}

impl Aggregate {
    /// Its result for a group.
    pub fn compute(&self, rows: &[Joined], env: &Env) -> Outcome<Value> {
        let (mut all, mut seen) = (Vec::new(), HashSet::new());
        for (_, row) in self.order.sort(rows.to_vec(), env)? {
            let env = env.with(&row);
            if self
                .filter
                .as_ref()
                .map_or(Ok(true.into()), |it| (it.eval)(&env))?
                != Value::Bool(true)
            {
                continue;
            }
            let values = evaluate_keys(&self.arguments, &env)?;
            let is_counted = self.keeps_nulls || values.first() != Some(&Value::Null);
            if is_counted && (!self.is_distinct || seen.insert(values.clone())) {
                all.push(values);
            }
        }
        Ok((self.fold)(all)?)
    }
}

fn extreme(all: Vec<Vec<Value>>, wanted: Ordering) -> Result<Value> {
    let values = all.into_iter().flatten();
    Ok(values
        .reduce(|best, it| {
            if it.partial_cmp(&best) == Some(wanted) {
                it
            } else {
                best
            }
        })
        .into())
}

fn sum(all: Vec<Vec<Value>>) -> Result<Value> {
    let sum = all
        .iter()
        .filter_map(|it| it[0].integer())
        .try_fold(0, i64::checked_add);
    let sum = sum.ok_or_else(|| exec_datafusion_err!("the sum is too large for bigint"))?;
    Ok((!all.is_empty()).then_some(Value::Int(sum)).into())
}

fn join_texts(all: Vec<Vec<Value>>) -> Result<Value> {
    let pieces = all.iter().flat_map(|it| [&it[1], &it[0]]).skip(1);
    Ok((!all.is_empty())
        .then(|| pieces.filter_map(Value::text).collect::<String>())
        .into())
}

impl Window {
    /// Appends its result to the last part of each row.
    pub fn apply(&self, rows: Vec<Joined>, env: &Env) -> Outcome<Vec<Joined>> {
        let mut all = Vec::new();
        for partition in group(rows, &self.partition, env)? {
            let (mut rank, mut last) = (0, None);
            for (number, (keys, mut row)) in (1..).zip(self.order.sort(partition, env)?) {
                rank = match &*self.name {
                    "rank" | "dense_rank" if last.as_ref() == Some(&keys) => rank,
                    "dense_rank" => rank + 1,
                    _ => number,
                };
                last = Some(keys);
                let earlier = row.pop().unwrap_or_default();
                row.push(earlier.iter().cloned().chain([Value::Int(rank)]).collect());
                all.push(row);
            }
        }
        Ok(all)
    }
}

impl Compiler<'_> {
    fn order(&mut self, items: &[OrderByExpr]) -> Result<Order> {
        Ok(Order::new(
            items,
            self.exprs(items.iter().map(|it| &it.expr))?,
        ))
    }

    /// Compiles a call of an aggregate or a window function; `None` for other functions.
    pub fn aggregate_or_window(&mut self, name: &str, call: &Function) -> Result<Option<Typed>> {
        match (&call.over, name) {
            (Some(WindowType::WindowSpec(over)), "row_number" | "rank" | "dense_rank")
                if over.window_name.is_none() =>
            {
                let (partition, order) =
                    (self.exprs(&over.partition_by)?, self.order(&over.order_by)?);
                let scope = self.scope();
                scope.windows.push(Window {
                    name: name.to_owned(),
                    partition,
                    order,
                });
                Ok(Some(Typed::column(
                    BIGINT,
                    0,
                    scope.parts.len() + 1,
                    scope.windows.len() - 1,
                )))
            }
            (Some(_), _) => not_impl_err!(
                "the window function {name} is not supported in this query of the catalog"
            ),
            _ if name == "every" || self.state.aggregate_functions().contains_key(name) => {
                // An aggregate has a row even without input, so its error cannot be deferred.
                let read = self.scope().read.len();
                let result = self.aggregate(name, call);
                self.scope().read.truncate(read);
                self.scope().is_empty &= result.is_ok();
                result.map(Some)
            }
            _ => Ok(None),
        }
    }

    fn aggregate(&mut self, name: &str, call: &Function) -> Result<Typed> {
        let mut arguments = self.exprs(tree::arguments(call))?;
        let own = arguments
            .first()
            .map_or(BIGINT, |it| it.kind.clone().known());
        let unsupported =
            || not_impl_err!("the aggregate {call} is not supported in this query of the catalog");
        let (kind, fold): (Type, Fold) = match (name, arguments.len(), &own) {
            ("count", 0 | 1, _) => (BIGINT, |all| Ok(Value::Int(all.len() as i64))),
            ("min" | "bool_and" | "every", 1, _) => (own, |all| extreme(all, Ordering::Less)),
            ("max" | "bool_or", 1, _) => (own, |all| extreme(all, Ordering::Greater)),
            ("sum", 1, Type::Int(_)) => (BIGINT, sum),
            ("array_agg", 1, _) => (own.list(), |all| {
                Ok((!all.is_empty())
                    .then(|| Value::List(all.into_iter().flatten().collect()))
                    .into())
            }),
            ("string_agg", 2, _) => {
                arguments = arguments
                    .into_iter()
                    .map(|it| self.convert(it, &TEXT))
                    .collect();
                (TEXT, join_texts)
            }
            _ => return unsupported(),
        };
        let FunctionArguments::List(list) = &call.args else {
            return unsupported();
        };
        if list.args.len() != arguments.len() && list.to_string() != "*" {
            return unsupported();
        }
        let order = match (&list.clauses[..], &call.within_group[..]) {
            ([], []) => Order::default(),
            ([FunctionArgumentClause::OrderBy(items)], []) => self.order(items)?,
            _ => return unsupported(),
        };
        let aggregate = Aggregate {
            fold,
            arguments,
            filter: call
                .filter
                .as_ref()
                .map(|it| self.expr_as(it, &Type::Bool))
                .transpose()?,
            order,
            is_distinct: list.duplicate_treatment == Some(DuplicateTreatment::Distinct),
            keeps_nulls: name == "array_agg",
        };
        let scope = self.scope();
        scope.aggregates.push(aggregate);
        Ok(Typed::column(
            kind,
            0,
            scope.parts.len(),
            scope.aggregates.len() - 1,
        ))
    }
}
