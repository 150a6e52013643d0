//! Literals beside regular expressions that DataFusion misreads.

use datafusion::logical_expr::{BinaryExpr, Expr, Operator, lit};

fn text(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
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
                let may_name =
                    text(pattern).is_none_or(|it| it.contains("?P<") || it.contains("?<"));
                if let Some(text) = text(replacement) {
                    *replacement = lit(with_dollars(text, may_name));
                }
            }
            _ => {}
        },
        _ => {}
    }
}

/// `x ~ '.*'` would become `x IS NOT NULL`.
fn keep_null(pattern: &mut Expr) {
    if text(pattern) == Some(".*") {
        *pattern = lit(".*?");
    }
}

/// Doubles each `$` that names no group. It would remove the word after it, or spoil the `\1` after it.
fn with_dollars(replacement: &str, may_name: bool) -> String {
    let (mut text, mut letters) = (String::new(), replacement.chars().peekable());
    while let Some(letter) = letters.next() {
        text.push(letter);
        let is_group = |it: &char| {
            it.is_ascii_digit() || *it == '{' || may_name && (it.is_alphabetic() || *it == '_')
        };
        if letter == '$'
            && (letters.next_if_eq(&'$').is_some() || !letters.peek().is_some_and(is_group))
        {
            text.push('$');
        }
    }
    text
}
