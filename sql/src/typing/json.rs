//! The operators of `jsonb`, and the arguments and results of its [functions](crate::functions::jsonb).

use std::fmt::Display;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, plan_err};
use datafusion::functions_nested::expr_fn::make_array;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::sqlparser::ast::BinaryOperator as Operator;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, cast};
use datafusion_functions_json::JSON_UNION_DATA_TYPE;
use datafusion_functions_json::functions::json_union_to_text;

use super::bytes;
use super::place::{Place, change};
use crate::functions::postgres::{ELEMENTS, SHOW};
use crate::functions::rowwise::{Function, Type};
use crate::functions::{jsonb, tag};
use crate::postgres::types::{JSON, JSONB};
use crate::rules::text_literal;

/// Whether an expression is a `jsonb` or a `json`.
pub fn is_json(place: &Place, expr: &Expr) -> bool {
    // The result of an operator has no tag, and its type takes long to compute.
    if matches!(expr, Expr::BinaryExpr(_)) {
        return false;
    }
    let kind = expr
        .to_field(place.schema)
        .ok()
        .and_then(|it| tag::of(&it.1));
    matches!(kind, Some(JSON | JSONB))
}

/// Converts a result of `->` on a text, and a list or an object of a file, to a text of JSON.
pub fn to_text(place: &Place, expr: &mut Expr) {
    match place.data_type(expr) {
        own if own == *JSON_UNION_DATA_TYPE => change(expr, json_union_to_text),
        own if own.is_nested() => change(expr, |it| jsonb::ENCODE.call([it])),
        _ => {}
    }
}

/// A call of a function that is computed row by row, with converted arguments and the type of its result.
pub fn call(place: &Place, function: Function, mut arguments: Vec<Expr>) -> Expr {
    if let [value] = &mut arguments[..]
        && function == jsonb::ENCODE
        && (is_json(place, value) || place.data_type(value) == *JSON_UNION_DATA_TYPE)
    {
        return call(place, jsonb::PARSE, arguments);
    }
    for (at, argument) in arguments.iter_mut().enumerate() {
        match function.argument(at) {
            Type::Jsonb => to_text(place, argument),
            Type::Bytes if place.is_postgres() => bytes::read_literal(argument),
            Type::Encoded if place.is_postgres() && place.data_type(argument).is_binary() => {
                change(argument, |it| SHOW.call([it]))
            }
            Type::Texts if place.data_type(argument).is_string() => {
                change(argument, |it| ELEMENTS.call([it]))
            }
            _ => {}
        }
    }
    match function.result {
        Type::Jsonb => tag::attach(function.call(arguments), Some(JSONB)),
        _ => function.call(arguments),
    }
}

/// The function of a call, if it is computed row by row.
pub fn function_of(call: &ScalarFunction) -> Option<Function> {
    call.func.inner().downcast_ref().copied()
}

/// Reads literals beside a `jsonb` as such.
pub fn unify(place: &Place, values: &mut [&mut Expr]) -> Result<()> {
    if values.iter().any(|it| text_literal(it).is_some())
        && values.iter().any(|it| is_json(place, it))
    {
        let literals = values.iter_mut().filter(|it| text_literal(it).is_some());
        literals.for_each(|value| change(value, |it| jsonb::PARSE.call([it])));
    }
    Ok(())
}

/// Fails if an operation would order a `jsonb` by its text.
pub fn check_order<'a>(
    place: &Place,
    operation: impl Display,
    values: impl IntoIterator<Item = &'a Expr>,
) -> Result<()> {
    match values.into_iter().any(|it| is_json(place, it)) {
        true => plan_err!("{operation} cannot compare jsonb: use ->> and a cast"),
        false => Ok(()),
    }
}

/// An operation of `jsonb`; `None` for any other. Texts are read as JSON where the operator has no other meaning.
pub fn operate(
    place: &Place,
    RawBinaryExpr { op, left, right }: &RawBinaryExpr,
) -> Result<Option<Expr>> {
    let apply = |function, one: &Expr, other: &Expr| {
        call(place, function, vec![one.clone(), other.clone()])
    };
    let text = |value| call(place, jsonb::TEXT, vec![value]);
    let member = || {
        if text_literal(right).is_some_and(|it| it.parse::<i64>().is_ok()) {
            place.differs("-> takes a text for an index");
        }
        match place.is_postgres() {
            true => apply(jsonb::MEMBER, left, right),
            false => apply(
                jsonb::PATH,
                left,
                &make_array(vec![cast(right.clone(), DataType::Utf8)]),
            ),
        }
    };
    let is_list = |it: &Expr| place.data_type(it).is_list();
    let may_be_json = |it: &Expr| text_literal(it).is_some() || is_json(place, it);
    let is_left = is_json(place, left);
    let is_pair = || (is_left || is_json(place, right)) && may_be_json(left) && may_be_json(right);
    Ok(Some(match op {
        Operator::Arrow if is_left => member(),
        Operator::LongArrow if is_left => text(member()),
        Operator::HashArrow => apply(jsonb::PATH, left, right),
        Operator::HashLongArrow => text(apply(jsonb::PATH, left, right)),
        Operator::AtArrow if !is_list(left) && !is_list(right) => {
            apply(jsonb::CONTAINS, left, right)
        }
        Operator::ArrowAt if !is_list(left) && !is_list(right) => {
            apply(jsonb::CONTAINS, right, left)
        }
        Operator::Question => apply(jsonb::HAS, left, right),
        Operator::QuestionPipe => apply(jsonb::HAS_ANY, left, right),
        Operator::QuestionAnd => apply(jsonb::HAS_ALL, left, right),
        Operator::Eq if is_pair() => apply(jsonb::EQUALS, left, right),
        Operator::NotEq if is_pair() => !apply(jsonb::EQUALS, left, right),
        Operator::Minus if is_left => apply(jsonb::DELETE, left, right),
        Operator::StringConcat if is_pair() => apply(jsonb::CONCAT, left, right),
        Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq => {
            return check_order(place, op, [left, right]).map(|()| None);
        }
        _ => return Ok(None),
    }))
}

/// Lets `ORDER BY` sort a `jsonb` by its type and value, instead of its text.
///
/// # Errors
/// The plan is invalid.
pub fn sort(plan: LogicalPlan) -> Result<LogicalPlan> {
    let add_keys = |mut step: LogicalPlan| {
        if let LogicalPlan::Sort(sort) = &mut step {
            for key in std::mem::take(&mut sort.expr) {
                let field = key.expr.to_field(sort.input.schema());
                if field.is_ok_and(|it| tag::of(&it.1) == Some(JSONB)) {
                    sort.expr
                        .extend(jsonb::ORDER.map(|it| key.with_expr(it.call([key.expr.clone()]))));
                }
                sort.expr.push(key);
            }
        }
        Ok(Transformed::yes(step))
    };
    plan.transform_up_with_subqueries(add_keys).data()
}
