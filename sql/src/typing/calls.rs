//! Calls of functions, and the other operations with several operands.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::expr_fn::{nullif, round};
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::functions_nested::expr_fn::array_compact;
use datafusion::logical_expr::expr::{AggregateFunction, ScalarFunction};
use datafusion::logical_expr::{AggregateUDF, Expr, WindowFunctionDefinition, cast, lit};

use super::place::{Place, cast_to};
use super::{casts, common, json, numbers, times};
use crate::functions::postgres::{INTERPOLATE, MATCHED, ROUND_EVEN, SHOW};
use crate::functions::{sum, tag};
use crate::postgres::types::JSONB;
use crate::rules::text_literal;

/// Holds a sum of `bigint`.
const WHOLE_NUMERIC: DataType = DataType::Decimal128(38, 0);

/// Rewrites an operation whose operands are rewritten.
pub fn rewrite(place: &Place, mut expr: Expr) -> Result<Expr> {
    match &mut expr {
        Expr::Alias(alias) => *alias.expr = rewrite(place, std::mem::take(&mut alias.expr))?,
        Expr::Literal(..) => numbers::narrow(place, &mut expr),
        Expr::Between(it) => common::unify(place, vec![&mut it.expr, &mut it.low, &mut it.high])?,
        Expr::InList(it) => common::unify(
            place,
            [&mut *it.expr].into_iter().chain(&mut it.list).collect(),
        )?,
        Expr::Case(case) => {
            let (tested, results): (Vec<_>, Vec<_>) = case
                .when_then_expr
                .iter_mut()
                .map(|it| (&mut *it.0, &mut *it.1))
                .unzip();
            if let Some(operand) = &mut case.expr {
                common::unify(place, [&mut **operand].into_iter().chain(tested).collect())?;
            }
            let results: Vec<_> = results
                .into_iter()
                .chain(case.else_expr.as_deref_mut())
                .collect();
            let is_number =
                |it: &&mut Expr| text_literal(it).is_some_and(|it| it.parse::<f64>().is_ok());
            if results.iter().any(is_number)
                && results.iter().any(|it| place.data_type(it).is_numeric())
            {
                place.differs("a number in quotes makes the result of CASE a text");
            }
            if select(place, results)? {
                return Ok(tag::attach(expr, Some(JSONB)));
            }
        }
        Expr::ScalarFunction(call) => return scalar(place, call).map(|it| it.unwrap_or(expr)),
        Expr::AggregateFunction(call) if call.func.name() == "percentile_cont" => {
            return percentile(place, call.clone()).map(|it| it.unwrap_or(expr));
        }
        Expr::AggregateFunction(_) | Expr::WindowFunction(_) => {
            return aggregate(place, expr);
        }
        _ => {}
    }
    Ok(expr)
}

/// Converts the values among which an operation selects. Returns whether they are `jsonb`.
fn select(place: &Place, values: Vec<&mut Expr>) -> Result<bool> {
    let is_json = values.iter().any(|it| json::is_json(place, it));
    common::unify(place, values).map(|()| is_json)
}

/// A call of a scalar function; `None` if DataFusion computes it from the converted arguments.
fn scalar(place: &Place, call: &mut ScalarFunction) -> Result<Option<Expr>> {
    if let Some(result) = times::call(place, call)? {
        return Ok(Some(result));
    }
    if let Some(function) = json::function_of(call) {
        return Ok(Some(json::call(place, function, call.args.clone())));
    }
    let is_pattern =
        |it: &Expr| text_literal(it).is_some_and(|it| it.trim().parse::<i64>().is_err());
    match (call.func.name(), &mut call.args[..]) {
        ("coalesce" | "nullif", all) => {
            let is_json = select(place, all.iter_mut().collect())?;
            return Ok(
                is_json.then(|| tag::attach(Expr::ScalarFunction(call.clone()), Some(JSONB)))
            );
        }
        ("greatest" | "least", all) => common::unify(place, all.iter_mut().collect())?,
        ("make_array", all)
            if place.is_postgres() && !all.iter().any(|it| json::is_json(place, it)) =>
        {
            common::unify(place, all.iter_mut().collect())?;
        }
        ("concat" | "concat_ws", all) => {
            let plain = all.iter_mut().filter(|it| !place.data_type(it).is_nested());
            for value in plain {
                match place.data_type(value) == DataType::Boolean && place.is_postgres() {
                    true => *value = SHOW.call([value.clone()]),
                    false => casts::to_text(place, value),
                }
            }
        }
        ("array_remove", [list, value])
            if value.as_literal().is_some_and(ScalarValue::is_null)
                && place.differs("array_remove of NULL is NULL") =>
        {
            return Ok(Some(array_compact(list.clone())));
        }
        ("substr", [text, pattern]) if is_pattern(pattern) => {
            return Ok(Some(MATCHED.call([text.clone(), pattern.clone()])));
        }
        ("round", [value])
            if place.data_type(value).is_floating()
                && place.differs("round moves a half away from zero") =>
        {
            return Ok(Some(ROUND_EVEN.call([value.clone()])));
        }
        ("round", [value]) if place.data_type(value).is_integer() && place.is_postgres() => {
            to_float(place, value)?
        }
        ("array_length", _) if place.differs("array_length of an empty list is 0") => {
            return Ok(Some(nullif(
                cast(Expr::ScalarFunction(call.clone()), DataType::Int32),
                lit(0),
            )));
        }
        ("power" | "log" | "signum", all) if place.is_postgres() => {
            all.iter_mut().try_for_each(|it| to_float(place, it))?;
        }
        _ => {}
    }
    let mut result = Expr::ScalarFunction(call.clone());
    Ok(to_signed(place, &mut result).then_some(result))
}

fn to_float(place: &Place, value: &mut Expr) -> Result<()> {
    match place.data_type(value).is_numeric() {
        true => place.convert(value, &DataType::Float64),
        false => Ok(()),
    }
}

/// Casts an unsigned result, such as a row number or a length. Returns whether it was one.
fn to_signed(place: &Place, result: &mut Expr) -> bool {
    let is_unsigned = place.is_postgres() && place.data_type(result).is_unsigned_integer();
    if is_unsigned {
        cast_to(result, &DataType::Int64);
    }
    is_unsigned
}

/// `percentile_cont` of numbers or durations; `None` if DataFusion computes it.
fn percentile(place: &Place, mut call: AggregateFunction) -> Result<Option<Expr>> {
    let [value, share] = &mut call.params.args[..] else {
        return Ok(None);
    };
    let (own, mut share) = (place.data_type(value), share.clone());
    let is_duration = matches!(own, DataType::Duration(_));
    if is_duration {
        place.convert(value, &DataType::Int64)?;
    } else if !(own.is_integer()
        || own == DataType::Float64
        || own.is_numeric() && place.is_postgres())
    {
        return Ok(None);
    }
    place.convert(value, &DataType::Float64)?;
    if std::mem::take(&mut call.params.order_by)
        .iter()
        .any(|it| !it.asc)
    {
        share = lit(1) - share;
    }
    call.params.args.truncate(1);
    call.func = array_agg_udaf();
    let result = INTERPOLATE.call([Expr::AggregateFunction(call), share]);
    Ok(Some(if is_duration {
        cast(cast(round(vec![result]), DataType::Int64), own)
    } else {
        result
    }))
}

/// The name and the arguments of an aggregate or of a window function.
fn parts(call: &mut Expr) -> (String, &mut [Expr]) {
    match call {
        Expr::AggregateFunction(it) => (it.func.name().to_owned(), &mut it.params.args),
        Expr::WindowFunction(it) => (it.fun.name().to_owned(), &mut it.params.args),
        _ => (String::new(), &mut []),
    }
}

/// The same call of another aggregate.
fn with_function(mut call: Expr, function: Arc<AggregateUDF>) -> Expr {
    match &mut call {
        Expr::AggregateFunction(it) => it.func = function,
        Expr::WindowFunction(it) => it.fun = WindowFunctionDefinition::AggregateUDF(function),
        _ => {}
    }
    call
}

/// An aggregate or a window function with the types that it has in PostgreSQL.
fn aggregate(place: &Place, mut call: Expr) -> Result<Expr> {
    let (name, arguments) = parts(&mut call);
    match (&*name, arguments) {
        ("avg", [value])
            if place.data_type(value).is_decimal()
                && !place.differs("an average of decimals has four more digits") => {}
        _ if !place.is_postgres() => {}
        ("sum", [value]) => {
            numbers::narrow(place, value);
            if place.data_type(value) == DataType::Int64 {
                place.convert(value, &WHOLE_NUMERIC)?;
            }
        }
        ("avg", [value])
            if place.data_type(value).is_integer() || place.data_type(value).is_decimal() =>
        {
            if place.data_type(value).is_integer() {
                place.convert(value, &WHOLE_NUMERIC)?;
            }
            let total = with_function(call.clone(), sum::function());
            return numbers::divide(place, total, with_function(call, count_udaf()));
        }
        ("percentile_cont", all) => all.iter_mut().try_for_each(|it| to_float(place, it))?,
        _ => {}
    }
    to_signed(place, &mut call);
    Ok(call)
}
