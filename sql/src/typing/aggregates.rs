//! Aggregates and window functions.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, plan_err};
use datafusion::functions::expr_fn::round;
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::functions_nested::expr_fn::{array_sort, array_to_string};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{AggregateUDF, Expr, WindowFunctionDefinition, cast, lit};

use super::numbers::{to_float, to_signed};
use super::place::{Place, change};
use super::{numbers, times};
use crate::functions::intervals::Function;
use crate::functions::postgres::{INTERPOLATE, SHARE_OF_SUM};
use crate::functions::sum;
use crate::nominal;
use crate::rules::{fractions, text_literal};

/// Holds a sum of `bigint`.
const WHOLE_NUMERIC: DataType = DataType::Decimal128(38, 0);

/// Rewrites a call whose arguments are rewritten.
pub fn rewrite(place: &Place, call: Expr) -> Result<Expr> {
    let Expr::AggregateFunction(own) = &call else {
        return aggregate(place, call);
    };
    let has_bytes = || {
        own.params
            .args
            .iter()
            .any(|it| place.data_type(it).is_binary())
    };
    let replacement = match own.func.name() {
        // DataFusion would return a text.
        "string_agg" if place.is_postgres() && has_bytes() => {
            return plan_err!("string_agg cannot take a bytea: use encode");
        }
        "percentile_cont" => percentile(place, own.clone())?,
        "array_agg" | "string_agg" => collect(place, own.clone()),
        _ => return aggregate(place, call),
    };
    Ok(replacement.unwrap_or(call))
}

/// `array_agg` or `string_agg`; `None` if DataFusion computes it. With `DISTINCT`, PostgreSQL sorts the values.
fn collect(place: &Place, mut call: AggregateFunction) -> Option<Expr> {
    let (params, value) = (&call.params, call.params.args.first()?.clone());
    let (own, separator) = (place.data_type(&value), params.args.get(1).cloned());
    let is_sorted =
        params.distinct && params.order_by.is_empty() && !own.is_nested() && !own.is_null();
    // DataFusion rejects two calls of `string_agg` with different orders.
    let is_ordered = separator.is_some() && !params.order_by.is_empty() && place.is_postgres();
    if !is_sorted && !is_ordered {
        return None;
    }
    if let Some(separator) = &separator {
        text_literal(separator).filter(|_| own.is_string())?;
        let conditions = call.params.filter.take().into_iter().map(|it| *it);
        call.params.filter = Some(conditions.fold(value.is_not_null(), Expr::and).into());
        call.params.args.truncate(1);
        call.func = array_agg_udaf();
    }
    let mut list = Expr::AggregateFunction(call);
    if is_sorted {
        list = array_sort(list, lit("ASC"), lit("NULLS LAST"));
    }
    Some(separator.into_iter().fold(list, array_to_string))
}

/// `sum` or `avg` of values of the type `own`, which are intervals or differences of times; `None` if DataFusion
/// computes it. Its sum of nanoseconds would overflow after 292 years.
fn of_intervals(place: &Place, call: &Expr, own: DataType, is_average: bool) -> Option<Expr> {
    let total = |field: Function| {
        let mut total = with_function(call.clone(), sum::function());
        change(&mut parts(&mut total).1[0], |it| field.call(it));
        total
    };
    let count = match is_average {
        true => with_function(call.clone(), count_udaf()),
        false => lit(1_i64),
    };
    match own {
        DataType::Duration(unit)
            if !place.differs("24 hours in a sum or average of differences of times are a day") =>
        {
            let nanos = cast(total(Function::Length) / count, DataType::Int64);
            (unit == TimeUnit::Nanosecond).then(|| cast(nanos, own))
        }
        _ => {
            let [length, months, days] =
                [Function::Length, Function::Months, Function::Days].map(total);
            Some(SHARE_OF_SUM.call([length, months, days, count]))
        }
    }
}

/// `percentile_cont` of numbers or durations; `None` if DataFusion computes it.
fn percentile(place: &Place, mut call: AggregateFunction) -> Result<Option<Expr>> {
    let [value, share] = &mut call.params.args[..] else {
        return Ok(None);
    };
    if matches!(place.data_type(value), DataType::Interval(_)) {
        let micros = cast(
            Function::Length.call(value.clone()) / lit(1000),
            DataType::Int64,
        );
        *value = cast(micros, DataType::Duration(TimeUnit::Microsecond));
    }
    let model = first_value(value.clone(), Vec::new());
    fractions::refine_duration(place.schema, value);
    let (own, mut share) = (place.data_type(value), share.clone());
    let is_duration = matches!(own, DataType::Duration(_));
    if is_duration {
        // After this cast, the number counts the real unit instead of the nominal one.
        *value = cast(value.clone(), own.clone());
        place.convert(value, &DataType::Int64)?;
    } else if !(own.is_integer()
        || own == DataType::Float64
        || own.is_numeric() && place.differs("a percentile has only the digits of its values"))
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
        nominal::like(cast(cast(round(vec![result]), DataType::Int64), own), model)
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
    let is_distinct = match &call {
        Expr::AggregateFunction(it) => it.params.distinct,
        Expr::WindowFunction(it) => it.params.distinct,
        _ => false,
    };
    let (name, arguments) = parts(&mut call);
    match (&*name, arguments) {
        ("sum" | "avg", [value]) if times::is_span(&place.data_type(value)) && !is_distinct => {
            let own = place.data_type(value);
            return Ok(of_intervals(place, &call, own, name == "avg").unwrap_or(call));
        }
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
