//! Binary operators.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::functions::expr_fn::power;
use datafusion::logical_expr::planner::{PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::sqlparser::ast::BinaryOperator as Operator;

use super::place::Place;
use super::{bytes, casts, common, json, numbers, texts, times};

/// Plans an operation, or converts its operands for the planners that follow.
pub fn rewrite(place: &Place, mut expr: RawBinaryExpr) -> Result<PlannerResult<RawBinaryExpr>> {
    if matches!(expr.op, Operator::And | Operator::Or) {
        return Ok(PlannerResult::Original(expr));
    }
    if let Some(result) = json::operate(place, &expr)? {
        return Ok(PlannerResult::Planned(result));
    }
    let RawBinaryExpr { op, left, right } = &mut expr;
    let result = match op {
        Operator::Plus
        | Operator::Minus
        | Operator::Multiply
        | Operator::Divide
        | Operator::Modulo => {
            place.as_time(left);
            place.as_time(right);
            let types = [place.data_type(left), place.data_type(right)];
            match types.iter().any(DataType::is_temporal) {
                true => {
                    let name = format!("{} {op} {}", left.schema_name(), right.schema_name());
                    let result = times::compute(place, left, op, right, &types)?;
                    result.map(|it| {
                        if place.is_postgres() {
                            it
                        } else {
                            it.alias(name)
                        }
                    })
                }
                false => numbers::compute(place, left, op, right, types)?,
            }
        }
        Operator::Eq
        | Operator::NotEq
        | Operator::Lt
        | Operator::LtEq
        | Operator::Gt
        | Operator::GtEq => common::unify(place, vec![left, right]).map(|()| None)?,
        Operator::StringConcat
            if ![&*left, right]
                .iter()
                .any(|it| place.data_type(it).is_nested()) =>
        {
            bytes::unify(place, &mut [left, right]);
            let joins_bytes =
                place.data_type(left).is_binary() && place.data_type(right).is_binary();
            if !joins_bytes {
                casts::to_text(place, left);
                casts::to_text(place, right);
            }
            None
        }
        // The width of the result decides its sign after a shift, and its digits in `to_hex`.
        Operator::BitwiseAnd
        | Operator::BitwiseOr
        | Operator::PGBitwiseShiftLeft
        | Operator::PGBitwiseShiftRight => {
            numbers::narrow(place, left);
            numbers::narrow(place, right);
            None
        }
        Operator::AtArrow | Operator::ArrowAt => {
            texts::fit_arrays(place, left, right);
            None
        }
        Operator::PGExp => {
            place.convert(left, &DataType::Float64)?;
            place.convert(right, &DataType::Float64)?;
            Some(power(left.clone(), right.clone()))
        }
        // The parser of PostgreSQL's dialect has made it the power.
        Operator::BitwiseXor => {
            place.differs("^ is the exclusive or");
            None
        }
        _ => None,
    };
    Ok(result.map_or(PlannerResult::Original(expr), PlannerResult::Planned))
}
