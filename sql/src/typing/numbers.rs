//! PostgreSQL's integers, `numeric` and `double precision`.
//!
//! A `numeric` has the scale of its type. A result whose scale PostgreSQL chooses for each value is an [`ANY_NUMERIC`].

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator as Operator;
use datafusion::logical_expr::{Expr, cast, lit};

use super::place::{Place, cast_to};
use crate::postgres::types::ANY_NUMERIC;
use crate::rules::text_literal;

/// The scale of [`ANY_NUMERIC`].
const SCALE_MAX: i8 = 18;
/// Digits of the products and dividends that are rounded to it.
const WIDE_DIGITS: u8 = 76;

fn scale(data_type: &DataType) -> i8 {
    match data_type {
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => *scale,
        _ => 0,
    }
}

/// Makes a small literal an `integer`. That decides whether a sum is a `bigint` or a `numeric`.
pub fn narrow(place: &Place, expr: &mut Expr) {
    if let Expr::Negative(operand) = expr {
        return narrow(place, operand);
    }
    if let Some(&ScalarValue::Int64(Some(value))) =
        expr.as_literal().filter(|_| place.is_postgres())
        && let Ok(value) = i32::try_from(value)
    {
        *expr = lit(value);
    }
}

/// Lets a `numeric` take any later value.
pub fn widen(place: &Place, mut expr: Expr) -> Result<Expr> {
    if !place.data_type(&expr).is_decimal() {
        return Ok(expr);
    }
    let name = expr.qualified_name().1;
    place.convert(&mut expr, &ANY_NUMERIC)?;
    Ok(expr.alias(name))
}

/// The number in a text, with as many decimals as that has.
pub fn parse(text: &str) -> Result<Expr> {
    let decimals = text.trim().split_once('.').map_or(0, |it| it.1.len());
    let data_type = match i8::try_from(decimals) {
        Ok(scale @ ..=SCALE_MAX) if !text.contains(['e', 'E']) => DataType::Decimal128(38, scale),
        _ => ANY_NUMERIC,
    };
    ScalarValue::from(text.trim()).cast_to(&data_type).map(lit)
}

/// Converts `numeric` beside floating-point numbers, and texts in quotes beside any number.
pub fn unify(place: &Place, values: &mut [&mut Expr], types: &[DataType]) -> Result<()> {
    let Some(number) = types
        .iter()
        .find(|it| it.is_numeric())
        .filter(|_| place.is_postgres())
    else {
        return Ok(());
    };
    let has_float = types.iter().any(DataType::is_floating);
    for (value, own) in values.iter_mut().zip(types) {
        narrow(place, value);
        match text_literal(value).filter(|it| it.trim().parse::<f64>().is_ok()) {
            Some(text) if number.is_decimal() && !has_float => **value = parse(text)?,
            Some(_) if !has_float => place.convert(value, number)?,
            Some(_) => place.convert(value, &DataType::Float64)?,
            None if has_float && own.is_decimal() => place.convert(value, &DataType::Float64)?,
            None => {}
        }
    }
    Ok(())
}

/// Keeps the notices for an arithmetic operation in DataFusion's dialect.
fn notice(place: &Place, operands: [&Expr; 2], types: &[DataType; 2], is_division: bool) {
    let is_exact = |at: usize| {
        types[at].is_numeric() && (!types[at].is_floating() || operands[at].as_literal().is_some())
    };
    if !is_exact(0) || !is_exact(1) {
        return;
    }
    let is_numeric = |it: &&Expr| match it {
        Expr::AggregateFunction(call) => {
            call.func.name() == "sum" && place.data_type(&call.params.args[0]) == DataType::Int64
        }
        Expr::ScalarFunction(call) => call.name() == "date_part",
        _ => false,
    };
    if types.iter().any(DataType::is_floating) {
        // The quotient has all digits that PostgreSQL prints.
        if !is_division {
            place.differs("a literal with a fraction is a floating-point number");
        }
    } else if is_division && types.iter().any(DataType::is_decimal) {
        place.differs("a quotient of decimals has four more digits than its dividend");
    } else if is_division && types.contains(&DataType::UInt64) {
        place.differs("a quotient of a row number has a fraction");
    } else if is_division && operands.iter().any(is_numeric) {
        place.differs("a sum of bigint and a part of a time are divided without a fraction");
    }
}

/// An arithmetic operation; `None` if DataFusion computes it from the converted operands.
pub fn compute(
    place: &Place,
    left: &mut Expr,
    operator: &Operator,
    right: &mut Expr,
    mut types: [DataType; 2],
) -> Result<Option<Expr>> {
    if !place.is_postgres() {
        notice(place, [left, right], &types, *operator == Operator::Divide);
        return Ok(None);
    }
    unify(place, &mut [left, right], &types)?;
    for (own, literal) in types
        .iter_mut()
        .zip([left.as_literal(), right.as_literal()])
    {
        *own = literal.map_or(own.clone(), ScalarValue::data_type);
    }
    if !types.iter().all(DataType::is_numeric) {
        return Ok(None);
    }
    let (has_float, has_decimal) = (
        types.iter().any(DataType::is_floating),
        types.iter().any(DataType::is_decimal),
    );
    let [one, other] = types.each_ref().map(scale);
    Ok(match operator {
        Operator::Divide if has_float => Some(divide_floats(left.clone(), right.clone())),
        Operator::Multiply | Operator::Divide if !has_float && one.max(other) > SCALE_MAX => {
            place.convert(left, &DataType::Float64)?;
            place.convert(right, &DataType::Float64)?;
            None
        }
        Operator::Divide if has_decimal => Some(divide(place, left.clone(), right.clone())?),
        Operator::Multiply if !has_float && one + other > SCALE_MAX => {
            place.convert(left, &DataType::Decimal256(WIDE_DIGITS / 2, one))?;
            place.convert(right, &DataType::Decimal256(WIDE_DIGITS / 2, other))?;
            Some(cast(left.clone() * right.clone(), ANY_NUMERIC))
        }
        _ => None,
    })
}

/// The quotient of two exact numbers.
pub fn divide(place: &Place, mut dividend: Expr, mut divisor: Expr) -> Result<Expr> {
    let divisor_type = DataType::Decimal256(WIDE_DIGITS, scale(&place.data_type(&divisor)).max(0));
    place.convert(&mut dividend, &DataType::Decimal256(WIDE_DIGITS, SCALE_MAX))?;
    place.convert(&mut divisor, &divisor_type)?;
    Ok(cast(dividend / divisor, ANY_NUMERIC))
}

/// A quotient that fails for a divisor of 0. A division of integers reports that, because
/// [guards](crate::functions::casts) restrict those to the rows that a condition selects.
fn divide_floats(dividend: Expr, divisor: Expr) -> Expr {
    let constant = divisor
        .as_literal()
        .and_then(|it| it.cast_to(&DataType::Float64).ok());
    if matches!(constant, Some(ScalarValue::Float64(Some(it))) if it != 0.0) {
        return dividend / divisor;
    }
    let is_valid = divisor
        .clone()
        .not_eq(lit(0.0))
        .or(dividend.clone().is_null());
    dividend / divisor * (lit(1) / cast(is_valid, DataType::Int32))
}

/// Converts a number to a `double precision`.
pub fn to_float(place: &Place, value: &mut Expr) -> Result<()> {
    match place.data_type(value).is_numeric() {
        true => place.convert(value, &DataType::Float64),
        false => Ok(()),
    }
}

/// Casts an unsigned result, such as a row number or a length. Returns whether it was one.
pub fn to_signed(place: &Place, result: &mut Expr) -> bool {
    let is_unsigned = place.is_postgres() && place.data_type(result).is_unsigned_integer();
    if is_unsigned {
        cast_to(result, &DataType::Int64);
    }
    is_unsigned
}
