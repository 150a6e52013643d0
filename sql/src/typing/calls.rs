//! Calls of functions, and the other operations with several operands.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::expr_fn::{nullif, replace};
use datafusion::functions_nested::expr_fn::array_compact;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, Operator, cast, lit};

use super::numbers::{to_float, to_signed};
use super::place::Place;
use super::{aggregates, bytes, casts, common, json, numbers, rows, texts, times};
use crate::functions::bytes::{LENGTH, PADDED};
use crate::functions::postgres::{MATCHED, ROUND_EVEN, SHOW};
use crate::functions::tag;
use crate::postgres::types::JSONB;
use crate::rules::{constant, text_literal};

/// Rewrites an operation whose operands are rewritten.
pub fn rewrite(place: &Place, mut expr: Expr) -> Result<Expr> {
    match &mut expr {
        Expr::Alias(alias) => *alias.expr = rewrite(place, std::mem::take(&mut alias.expr))?,
        Expr::Literal(..) => numbers::narrow(place, &mut expr),
        Expr::IsNull(it) => return Ok(rows::test_fields(place, it, Expr::is_null).unwrap_or(expr)),
        Expr::IsNotNull(it) => {
            return Ok(rows::test_fields(place, it, Expr::is_not_null).unwrap_or(expr));
        }
        Expr::Like(it) => bytes::unify(place, &mut [&mut it.expr, &mut it.pattern]),
        Expr::Between(it) => {
            json::check_order(place, "BETWEEN", [&*it.expr, &it.low, &it.high])?;
            common::unify(place, vec![&mut it.expr, &mut it.low, &mut it.high])?;
        }
        Expr::BinaryExpr(it)
            if matches!(
                it.op,
                Operator::IsDistinctFrom | Operator::IsNotDistinctFrom
            ) =>
        {
            common::unify(place, vec![&mut it.left, &mut it.right])?;
        }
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
        Expr::AggregateFunction(_) | Expr::WindowFunction(_) => {
            return aggregates::rewrite(place, expr);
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
    times::fit_arguments(place, call);
    if let Some(result) = times::call(place, call)? {
        return Ok(Some(result));
    }
    if let Some(function) = json::function_of(call) {
        return Ok(Some(json::call(place, function, call.args.clone())));
    }
    match (call.func.name(), &mut call.args[..]) {
        ("coalesce" | "nullif", all) => {
            let is_json = select(place, all.iter_mut().collect())?;
            return Ok(
                is_json.then(|| tag::attach(Expr::ScalarFunction(call.clone()), Some(JSONB)))
            );
        }
        (name @ ("greatest" | "least"), all) => {
            json::check_order(place, name, &*all)?;
            common::unify(place, all.iter_mut().collect())?;
        }
        ("array_has_any" | "array_has_all", [one, other]) => texts::fit_arrays(place, one, other),
        ("regexp_match", all) => return Ok(texts::first_match(place, all)),
        ("regexp_replace", [_, _, replacement, ..]) => texts::fit_replacement(place, replacement),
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
        ("substr", [text, start]) if let Some(written) = text_literal(start) => {
            match written.trim().parse::<i64>() {
                Ok(position) => *start = lit(position),
                Err(_) => return Ok(Some(MATCHED.call([text.clone(), start.clone()]))),
            }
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
        ("trunc", [value, digits @ ..]) if place.is_postgres() => {
            let digits = digits.first().map_or(Some(0_i8.into()), |it| {
                constant(it)?.cast_to(&DataType::Int8).ok()
            });
            if let (DataType::Decimal128(precision, own), Some(ScalarValue::Int8(Some(scale)))) =
                (place.data_type(value), digits)
            {
                let shorter = DataType::Decimal128(precision, scale.clamp(0, own.max(0)));
                return Ok(Some(cast(Expr::ScalarFunction(call.clone()), shorter)));
            }
        }
        ("array_length", _) if place.differs("array_length of an empty list is 0") => {
            return Ok(Some(nullif(
                cast(Expr::ScalarFunction(call.clone()), DataType::Int32),
                lit(0),
            )));
        }
        ("encode", [value, format]) if place.is_postgres() => {
            bytes::read_literal(value);
            let format = format.clone();
            return Ok(Some(
                PADDED.call([Expr::ScalarFunction(call.clone()), format]),
            ));
        }
        // DataFusion rejects the line breaks that `encode` writes.
        ("decode", [text, _]) if place.is_postgres() && place.data_type(text).is_string() => {
            *text = replace(text.clone(), lit("\n"), lit(""));
        }
        // DataFusion would count the letters in UTF-8.
        ("character_length", [value])
            if place.is_postgres() && place.data_type(value).is_binary() =>
        {
            return Ok(Some(LENGTH.call([value.clone()])));
        }
        ("to_hex", [value]) if place.is_postgres() => {
            numbers::narrow(place, value);
            // DataFusion extends the sign to 64 bits.
            if matches!(place.data_type(value), DataType::Int16 | DataType::Int32) {
                *value = cast(value.clone(), DataType::Int64) & lit(i64::from(u32::MAX));
            }
        }
        ("power" | "log" | "signum", all) if place.is_postgres() => {
            all.iter_mut().try_for_each(|it| to_float(place, it))?;
        }
        _ => {}
    }
    let mut result = Expr::ScalarFunction(call.clone());
    Ok(to_signed(place, &mut result).then_some(result))
}
