//! Functions with regular expressions, and arrays that are written as texts.

use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, cast, lit};
use regex::{Captures, Regex};

use super::place::{Place, change};
use crate::functions::postgres::{ELEMENTS, FIRST_MATCH, MATCHED};
use crate::rules::text_literal;

/// `SUBSTRING(text FROM x)`. In DataFusion's dialect, a column of texts has positions.
pub fn substring(place: &Place, call: ScalarFunction) -> Expr {
    let is_pattern = |it: &Expr| {
        text_literal(it).is_some()
            || place.data_type(it).is_string()
                && place.differs("substring takes a text for a position")
    };
    match &call.args[..] {
        [_, pattern] if is_pattern(pattern) => MATCHED.call(call.args),
        _ => Expr::ScalarFunction(call),
    }
}

/// `regexp_match`; `None` if DataFusion computes it, which omits the groups that did not match.
pub fn first_match(place: &Place, arguments: &[Expr]) -> Option<Expr> {
    let pattern = text_literal(arguments.get(1)?).and_then(|it| Regex::new(it).ok());
    let has_all_groups =
        pattern.is_some_and(|it| it.static_captures_len() == Some(it.captures_len()));
    (!has_all_groups && place.differs("regexp_match omits the groups that did not match"))
        .then(|| FIRST_MATCH.call(arguments))
}

/// Translates the replacement of `regexp_replace`, in which `$` is a letter and `\&` is the whole match.
pub fn fit_replacement(place: &Place, replacement: &mut Expr) {
    let Some(text) = text_literal(replacement) else {
        return;
    };
    let signs = Regex::new(r"\\[&\\]|\$[{$\d]?").expect("it is valid");
    let translate = |found: &Captures| match &found[0] {
        r"\&" => "${0}".to_owned(),
        other => other.replace('$', "$$"),
    };
    let is_plain = signs
        .find_iter(text)
        .all(|it| matches!(it.as_str(), "$" | r"\\"));
    if !is_plain && place.differs("$1 is a group in a replacement, and \\& is not the match") {
        *replacement = lit(signs.replace_all(text, translate).into_owned());
    }
}

/// Reads a literal such as `'{1,2}'` as the array beside it.
pub fn fit_arrays(place: &Place, one: &mut Expr, other: &mut Expr) {
    let types = [place.data_type(other), place.data_type(one)];
    for (value, list) in [one, other].into_iter().zip(types) {
        if list.is_list() && text_literal(value).is_some() {
            change(value, |it| cast(ELEMENTS.call([it]), list));
        }
    }
}
