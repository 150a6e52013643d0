//! Paths of JSON such as `$.a.b[0]`, which become one operator or argument for each step.

use datafusion::common::{Result, plan_datafusion_err};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Value,
};

use crate::source;

/// Rewrites an expression whose operands are rewritten.
///
/// # Errors
/// It has a path that selects several values.
pub fn rewrite(expr: &mut Expr) -> Result<()> {
    match expr {
        Expr::BinaryOp {
            left,
            op: op @ (BinaryOperator::Arrow | BinaryOperator::LongArrow),
            right,
        } => {
            let mut rewritten = (**right).clone();
            // `value->>'age'::int` means the value of the field, not its name.
            let mut key = &mut rewritten;
            while let Expr::Cast {
                kind: CastKind::DoubleColon,
                expr: inner,
                data_type,
                ..
            } = key
            {
                if source::text(inner).is_some()
                    && data_type.to_string().eq_ignore_ascii_case("text")
                {
                    return Ok(());
                }
                key = inner;
            }
            if source::text(key).is_some() {
                *key = lookup((**left).clone(), op.clone(), key)?;
                *expr = rewritten;
            }
        }
        Expr::Function(function) => {
            let name = function.name.to_string().to_ascii_lowercase();
            let FunctionArguments::List(list) = &mut function.args else {
                return Ok(());
            };
            let [
                FunctionArg::Unnamed(FunctionArgExpr::Expr(json)),
                FunctionArg::Unnamed(FunctionArgExpr::Expr(key)),
            ] = &list.args[..]
            else {
                return Ok(());
            };
            match name.as_str() {
                "json_extract" => *expr = lookup(json.clone(), BinaryOperator::Arrow, key)?,
                "json_extract_string" | "json_value" => {
                    *expr = lookup(json.clone(), BinaryOperator::LongArrow, key)?
                }
                _ if name.starts_with("json_") => {
                    let steps = steps(key)?
                        .into_iter()
                        .map(|it| FunctionArg::Unnamed(FunctionArgExpr::Expr(it)));
                    list.args.splice(1.., steps);
                }
                _ => {}
            }
        }
        _ => {}
    }
    Ok(())
}

/// `json->step->step`, with `last` as the last operator.
fn lookup(json: Expr, last: BinaryOperator, key: &Expr) -> Result<Expr> {
    let steps = steps(key)?;
    let count = steps.len();
    Ok(steps
        .into_iter()
        .zip(1..)
        .fold(json, |json, (step, number)| Expr::BinaryOp {
            left: Box::new(json),
            op: if number == count {
                last.clone()
            } else {
                BinaryOperator::Arrow
            },
            right: Box::new(step),
        }))
}

/// The keys and indices of a path. Anything else is a single step.
fn steps(key: &Expr) -> Result<Vec<Expr>> {
    let is_path = |text: &String| text == "$" || text.starts_with("$.") || text.starts_with("$[");
    let Some(path) = source::text(key).filter(is_path) else {
        return Ok(vec![key.clone()]);
    };
    let (mut rest, mut steps) = (&path[1..], Vec::new());
    while !rest.is_empty() {
        let unsupported = || {
            plan_datafusion_err!(
                "the JSON path '{path}' is not supported: its steps may be .key, .\"key\" and [index]"
            )
        };
        let step;
        (step, rest) = first_step(rest).ok_or_else(unsupported)?;
        steps.push(Expr::value(step));
    }
    Ok(steps)
}

fn first_step(path: &str) -> Option<(Value, &str)> {
    let key = |(key, rest): (&str, _)| (Value::SingleQuotedString(key.to_owned()), rest);
    for (start, end) in [(".\"", "\""), ("[\"", "\"]"), ("['", "']")] {
        if let Some(rest) = path.strip_prefix(start) {
            return rest.split_once(end).map(key);
        }
    }
    if let Some(rest) = path.strip_prefix('[') {
        let (index, rest) = rest.split_once(']')?;
        let index: i64 = index.strip_prefix('#').unwrap_or(index).parse().ok()?;
        return Some((Value::Number(index.to_string(), false), rest));
    }
    let rest = path.strip_prefix('.')?;
    Some(rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())))
        .filter(|it| !matches!(it.0, "" | "*" | "**"))
        .map(key)
}
