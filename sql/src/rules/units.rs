//! Keeps the unit in which a cast counts a time, although the time is computed in microseconds.
//!
//! `avg(ended - started)::BIGINT` counts seconds if the columns do. Each conversion that adds digits is
//! marked. A cast follows its operand to these marks, and so finds its *nominal type*: the type without them.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::functions::expr_fn::replace;
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Cast, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, TryCast, cast, lit,
};

use super::fractions;
use super::scope::{Scope, text_literal};
use crate::functions::postgres::SHIFT;
use crate::nominal::NOMINAL;

const MICROS: DataType = DataType::Duration(TimeUnit::Microsecond);

/// Lets an operation that converts times to numbers or texts use their nominal types.
pub fn fit(scope: &Scope, expr: &mut Expr) -> Result<()> {
    match expr {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            convert(scope, expr, field.data_type())
        }
        Expr::BinaryExpr(it) if it.op == Operator::StringConcat => {
            convert(scope, &mut it.left, &DataType::Utf8);
            convert(scope, &mut it.right, &DataType::Utf8);
        }
        Expr::BinaryExpr(it) => align(scope, vec![&mut *it.left, &mut *it.right]),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|it| &mut *it.1);
            align(
                scope,
                results.chain(case.else_expr.as_deref_mut()).collect(),
            );
        }
        Expr::ScalarFunction(call) => match (call.func.name(), &mut call.args[..]) {
            (NOMINAL, [_, model]) => scope.as_value(model)?,
            ("arrow_cast" | "arrow_try_cast", [value, name]) => {
                if let Some(to) = text_literal(name).and_then(|it| it.parse().ok()) {
                    convert(scope, value, &to);
                }
            }
            ("concat" | "concat_ws", all) => all
                .iter_mut()
                .for_each(|it| convert(scope, it, &DataType::Utf8)),
            ("coalesce" | "nvl" | "nullif" | "greatest" | "least" | "make_array", all) => {
                align(scope, all.iter_mut().collect())
            }
            ("to_char", [value, _]) => {
                if let Some(DataType::Duration(unit)) = nominal(value, &scope.visible_inputs()) {
                    trim_zeros(expr, unit);
                }
            }
            _ => {}
        },
        _ => {}
    }
    Ok(())
}

/// Gives durations microseconds if one of them is marked. DataFusion would convert different units to intervals.
fn align(scope: &Scope, values: Vec<&mut Expr>) {
    let is_marked =
        |it: &Expr| scope.data_type(it) == MICROS && nominal(it, &scope.visible_inputs()).is_some();
    if values.iter().any(|it| is_marked(it)) {
        for value in values {
            fractions::refine_duration(scope.schema(), value);
        }
    }
}

/// Whether the column `at` of a step is a duration that has microseconds from a marked conversion.
pub fn is_refined_duration(step: &LogicalPlan, at: usize) -> bool {
    *step.schema().field(at).data_type() == MICROS && of_column(step, at, &[]).is_some()
}

/// Prepares a value for its cast to a type.
fn convert(scope: &Scope, value: &mut Expr, to: &DataType) {
    let (exact, is_duration) = match scope.data_type(value) {
        DataType::Timestamp(_, zone) if to.is_numeric() => {
            (DataType::Timestamp(TimeUnit::Microsecond, zone), false)
        }
        DataType::Duration(_) => (MICROS, true),
        _ => return,
    };
    let Some(DataType::Timestamp(unit, _) | DataType::Duration(unit)) =
        nominal(value, &scope.visible_inputs())
    else {
        return;
    };
    let micros_per_unit: i64 = match unit {
        TimeUnit::Second => 1_000_000,
        TimeUnit::Millisecond => 1000,
        _ => return,
    };
    if to.is_numeric() {
        let quotient = match to {
            _ if to.is_integer() => DataType::Int64,
            _ if to.is_floating() => DataType::Float64,
            _ => DataType::Decimal128(25, 6),
        };
        let types = [exact, DataType::Int64, quotient];
        *value = types.into_iter().fold(std::mem::take(value), cast) / lit(micros_per_unit);
    } else if to.is_string() && is_duration {
        *value = cast(cast(std::mem::take(value), exact), DataType::Utf8);
        trim_zeros(value, unit);
    }
}

/// Removes the digits that a unit lacks from the text of a duration in microseconds, if all are 0.
fn trim_zeros(text: &mut Expr, unit: TimeUnit) {
    let end = match unit {
        TimeUnit::Second => ".000000 secs",
        TimeUnit::Millisecond => "000 secs",
        _ => return,
    };
    *text = replace(std::mem::take(text), lit(end), lit(" secs"));
}

/// The nominal type of an expression over the columns of `inputs`; `None` if no mark affects it.
fn nominal(expr: &Expr, inputs: &[&LogicalPlan]) -> Option<DataType> {
    let mut schema = DFSchema::empty();
    inputs.iter().for_each(|it| schema.merge(it.schema()));
    let own = |it: &Expr| it.get_type(&schema).ok();
    own(expr).filter(|it| it.is_temporal() || it.is_nested())?;
    match expr {
        Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
            let (at, index) = inputs
                .iter()
                .enumerate()
                .find_map(|(at, it)| Some((at, it.schema().maybe_index_of_column(column)?)))?;
            of_column(inputs[at], index, &inputs[at + 1..])
        }
        Expr::ScalarSubquery(it) => of_column(&it.subquery, 0, inputs),
        Expr::ScalarFunction(call) if call.name() == NOMINAL => {
            nominal(&call.args[1], inputs).or_else(|| own(&call.args[1]))
        }
        // A sum in the zone of the session has microseconds, unless the time has that zone only from a conversion.
        Expr::Cast(it) => {
            nominal(shifted(it)?, inputs).filter(|it| matches!(it, DataType::Timestamp(_, None)))
        }
        Expr::TryCast(_) => None,
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|it| &it.1);
            let results = results.chain(&case.else_expr);
            common(results.map(|it| (nominal(it, inputs), own(it))))
        }
        _ => {
            let changed = expr.clone().map_children(|it| {
                Ok(match nominal(&it, inputs) {
                    Some(data_type) => Transformed::yes(cast(it, data_type)),
                    None => Transformed::no(it),
                })
            });
            own(&changed.ok().filter(|it| it.transformed)?.data)
        }
    }
}

/// The time in a call of [`SHIFT`], if this is the second of the two casts that give its result a zone.
fn shifted(outer: &Cast) -> Option<&Expr> {
    if let Expr::Cast(inner) = &*outer.expr
        && let Expr::ScalarFunction(call) = &*inner.expr
        && call.func.inner().downcast_ref() == Some(&SHIFT)
    {
        return call.args.first();
    }
    None
}

/// The nominal type of alternatives, each with its nominal and its real type.
fn common(all: impl Iterator<Item = (Option<DataType>, Option<DataType>)>) -> Option<DataType> {
    let all: Vec<_> = all.collect();
    let first = all.iter().find_map(|it| it.0.clone())?;
    all.into_iter()
        .filter_map(|(nominal, real)| nominal.or(real))
        .try_fold(first, |one, other| comparison_coercion(&one, &other))
}

/// The nominal type of the column `at` of a step. `outer` has the inputs of the enclosing queries.
pub fn of_column(step: &LogicalPlan, at: usize, outer: &[&LogicalPlan]) -> Option<DataType> {
    let inputs = [step.inputs().as_slice(), outer].concat();
    let later = step.schema().fields().len() - at - 1;
    let column = Expr::Column(step.schema().qualified_field(at).into());
    let expr = match step {
        LogicalPlan::Projection(it) => it.expr.get(at)?,
        LogicalPlan::Distinct(Distinct::On(it)) => it.select_expr.get(at)?,
        LogicalPlan::Window(it) => it.window_expr.iter().nth_back(later).unwrap_or(&column),
        LogicalPlan::Aggregate(it) => match it.aggr_expr.iter().nth_back(later) {
            Some(call) => call,
            None => *grouping_set_to_exprlist(&it.group_expr).ok()?.get(at)?,
        },
        LogicalPlan::Join(_) => &column,
        LogicalPlan::Union(union) => {
            return common(union.inputs.iter().map(|it| {
                let real = it.schema().field(at).data_type().clone();
                (of_column(it, at, outer), Some(real))
            }));
        }
        LogicalPlan::Unnest(it) => {
            let source = *it.dependency_indices.get(at)?;
            return match of_column(&it.input, source, outer)? {
                DataType::List(element) if it.list_type_columns.iter().any(|it| it.0 == source) => {
                    Some(element.data_type().clone())
                }
                other => Some(other),
            };
        }
        _ => return of_column(step.inputs().first()?, at, outer),
    };
    nominal(expr, &inputs)
}
