//! Compares rows such as `(a, b)` and `ROW(a, b)` field by field, as PostgreSQL does.
//!
//! DataFusion compares them as objects, in which `NULL` is a value. So `(1, NULL) = (1, NULL)` would be true, and
//! `(a, b) NOT IN ((1, 2))` would select the rows whose fields are unknown.

use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CaseWhen, Expr, UnaryOperator, visit_expressions,
};

use super::{chains, tree};

/// The expressions in one row. Fields are copied, so nested comparisons would grow exponentially without a limit.
const ROW_EXPRESSIONS_MAX: usize = 500;

/// The fields of a row that is written out; `None` for other expressions.
pub fn fields(expr: &Expr) -> Option<Vec<&Expr>> {
    let all: Vec<&Expr> = match expr {
        Expr::Tuple(all) => all.iter().collect(),
        Expr::Function(call) if tree::function_name(call) == "row" => {
            tree::arguments(call).collect()
        }
        Expr::Nested(inner) => return fields(inner),
        _ => return None,
    };
    (!all.is_empty()).then_some(all)
}

/// A comparison, `IN` or `BETWEEN` of rows as comparisons of their fields; `None` for other expressions.
///
/// # Errors
/// The rows have different numbers of fields, or one is too large.
pub fn by_fields(expr: &Expr) -> Result<Option<Expr>> {
    let (parts, connective, is_negated) = match expr {
        Expr::BinaryOp { left, op, right } => return compare(left, op, right),
        Expr::InList {
            expr,
            list,
            negated,
        } if !list.is_empty() => {
            let each = list.iter().map(|it| compare(expr, &BinaryOperator::Eq, it));
            (each.collect(), BinaryOperator::Or, *negated)
        }
        Expr::Between {
            expr,
            negated,
            low,
            high,
        } => {
            let from = compare(expr, &BinaryOperator::GtEq, low);
            let to = compare(expr, &BinaryOperator::LtEq, high);
            (
                [from, to].into_iter().collect(),
                BinaryOperator::And,
                *negated,
            )
        }
        _ => return Ok(None),
    };
    let parts: Result<Option<Vec<Expr>>> = parts;
    let Some(parts) = parts? else {
        return Ok(None);
    };
    let whole = chains::join(parts, &connective);
    Ok(Some(match is_negated {
        true => Expr::UnaryOp {
            op: UnaryOperator::Not,
            expr: whole.into(),
        },
        false => whole,
    }))
}

/// `None` unless both operands are rows, and the operator is a comparison.
fn compare(left: &Expr, operator: &BinaryOperator, right: &Expr) -> Result<Option<Expr>> {
    use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    if !matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq) {
        return Ok(None);
    }
    let rows = [left, right];
    let [Some(left), Some(right)] = rows.map(fields) else {
        return Ok(None);
    };
    if rows.into_iter().any(is_too_large) {
        return plan_err!(
            "a row has more than {ROW_EXPRESSIONS_MAX} expressions: compare its fields one by one"
        );
    }
    if left.len() != right.len() {
        return plan_err!(
            "a row of {} fields cannot be compared with one of {}",
            left.len(),
            right.len()
        );
    }
    let each_pair = |operator: &BinaryOperator| {
        let pairs = left.iter().zip(&right);
        Vec::from_iter(pairs.map(|(left, right)| Expr::BinaryOp {
            left: operand(left).into(),
            op: operator.clone(),
            right: operand(right).into(),
        }))
    };
    Ok(Some(match operator {
        Eq => chains::join(each_pair(operator), &And),
        NotEq => chains::join(each_pair(operator), &Or),
        _ => first_difference(each_pair(&Eq), each_pair(operator)),
    }))
}

fn is_too_large(row: &Expr) -> bool {
    let mut count = 0;
    let visited = visit_expressions(row, |_| {
        count += 1;
        match count > ROW_EXPRESSIONS_MAX {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    visited.is_break()
}

/// A field as an operand. The parentheses keep its meaning if the expression is printed and parsed again.
fn operand(field: &Expr) -> Expr {
    match field {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Value(_) => field.clone(),
        _ => Expr::Nested(field.clone().into()),
    }
}

/// The comparison of the first pair of fields that is not known to be equal, or else of the last pair.
fn first_difference(equalities: Vec<Expr>, mut comparisons: Vec<Expr>) -> Expr {
    let last = comparisons.pop().expect("a row has a field");
    if comparisons.is_empty() {
        return last;
    }
    let branch = |(equality, result): (Expr, Expr)| CaseWhen {
        condition: Expr::IsNotTrue(Expr::Nested(equality.into()).into()),
        result,
    };
    Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: equalities
            .into_iter()
            .zip(comparisons)
            .map(branch)
            .collect(),
        else_result: Some(last.into()),
    }
}
