//! The replacement in `regexp_replace`, whose `$` DataFusion misreads.

use datafusion::functions::expr_fn::replace;
use datafusion::logical_expr::{Expr, lit};
use regex::Regex;

use crate::rules::constant;

fn text(expr: &Expr) -> Option<String> {
    constant(expr)?.try_as_str()?.map(str::to_owned)
}

/// Corrects one operation.
pub fn correct(expr: &mut Expr) {
    if let Expr::ScalarFunction(call) = expr
        && let ("regexp_replace", [_, pattern, replacement, ..]) =
            (call.func.name(), &mut call.args[..])
        && let Some(Ok(pattern)) = text(pattern).map(|it| Regex::new(&it))
    {
        match text(replacement) {
            Some(written) => *replacement = lit(with_dollars(&written, &pattern)),
            None if pattern.captures_len() == 1 => {
                *replacement = replace(replacement.clone(), lit("$"), lit("$$"))
            }
            None => {}
        }
    }
}

/// Doubles each `$` that names no group. It would remove the word after it, or spoil the `\1` after it.
fn with_dollars(replacement: &str, pattern: &Regex) -> String {
    let is_group = |rest: &str| {
        let name = rest
            .split(|it: char| !it.is_ascii_alphanumeric() && it != '_')
            .next();
        rest.starts_with('{')
            || name
                .and_then(|it| it.parse().ok())
                .is_some_and(|it: usize| it < pattern.captures_len())
            || pattern.capture_names().any(|it| it == name)
    };
    let (mut text, mut rest) = (String::new(), replacement);
    while let Some((before, after)) = rest.split_once('$') {
        text.extend([before, if is_group(after) { "$" } else { "$$" }]);
        rest = after.strip_prefix('$').unwrap_or(after);
    }
    text + rest
}
