//! Literals beside regular expressions that DataFusion misreads.

use datafusion::logical_expr::{BinaryExpr, Expr, Operator, lit};
use regex::Regex;

use crate::rules::constant;

fn text(expr: &Expr) -> Option<String> {
    constant(expr)?.try_as_str()?.map(str::to_owned)
}

/// Corrects one operation.
pub fn correct(expr: &mut Expr) {
    match expr {
        Expr::BinaryExpr(BinaryExpr {
            op: Operator::RegexMatch | Operator::RegexIMatch,
            right,
            ..
        }) => keep_null(right),
        Expr::ScalarFunction(call) => match (call.func.name(), &mut call.args[..]) {
            ("regexp_like", [_, pattern, ..]) => keep_null(pattern),
            ("regexp_replace", [_, pattern, replacement, ..]) => {
                if let Some(written) = text(replacement).filter(|it| it.contains('$'))
                    && let Some(Ok(pattern)) = text(pattern).map(|it| Regex::new(&it))
                {
                    *replacement = lit(with_dollars(&written, &pattern));
                }
            }
            _ => {}
        },
        _ => {}
    }
}

/// `x ~ '.*'` would become `x IS NOT NULL`.
fn keep_null(pattern: &mut Expr) {
    if text(pattern).is_some_and(|it| it == ".*") {
        *pattern = lit(".*?");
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
