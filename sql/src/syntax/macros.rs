//! Functions of PostgreSQL that are expressions of other functions.

use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Ident, Value, VisitorMut,
};

use super::{dialect, tree, walk};

/// Other names of functions.
const ALIASES: [(&str, &str); 10] = [
    ("variance", "var_samp"),
    ("every", "bool_and"),
    ("sign", "signum"),
    ("ceiling", "ceil"),
    ("to_json", "to_jsonb"),
    ("json_typeof", "jsonb_typeof"),
    ("json_array_length", "jsonb_array_length"),
    ("json_strip_nulls", "jsonb_strip_nulls"),
    ("transaction_timestamp", "now"),
    ("statement_timestamp", "now"),
];
/// The text of an argument. Expressions repeat their arguments, so nested ones grow exponentially.
const ARGUMENT_BYTES_MAX: usize = 256 << 10;
/// The arguments of `make_interval`.
const UNITS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];
/// The aggregates in the expressions, which get the clauses of the call.
const AGGREGATES: [&str; 2] = ["array_agg", "percentile_cont"];

/// `ARRAY[…]` of the arguments from `$first` to `$last`, each within `before` and `after`.
fn array(first: usize, last: usize, [before, after]: [&str; 2]) -> String {
    let all = (first..=last).map(|at| format!("{before}${at}{after}"));
    format!("ARRAY[{}]::TEXT[]", Vec::from_iter(all).join(", "))
}

/// The expression for a function with `count` arguments, which are `$1` and so on.
fn definition(name: &str, count: usize) -> Option<String> {
    const SORTED: &str = "FILTER (WHERE $1 IS NOT NULL)";
    let (encoded, path) = (
        || array(1, count, ["to_jsonb(", ")"]),
        || array(2, count, ["", "::TEXT"]),
    );
    Some(match (name.strip_prefix("json_").map_or(name.to_owned(), |it| format!("jsonb_{it}")).as_str(), count) {
        ("date", 1) => "$1::DATE".to_owned(),
        ("array_upper", 2) => "nullif(array_length($1, $2), 0)".to_owned(),
("make_timestamptz", 6) => format!("({})::TIMESTAMPTZ", definition("make_timestamp", 6)?),
("mod", 2) => "$1 % $2".to_owned(),
        ("age", 1) => "age(current_date, $1)".to_owned(),
        ("localtimestamp", 0) => "now()::TIMESTAMP".to_owned(),
        ("date_trunc", 3) => "timezone($3, date_trunc($1, timezone($3, $2::TIMESTAMPTZ)))".to_owned(),
        ("make_timestamp", 6) => {
            "make_date($1, $2, $3)::TIMESTAMP + INTERVAL '1 second' * ($4 * 3600 + $5 * 60 + $6)".to_owned()
        }
        ("mode", 1) => format!("\"mode of sorted\"(array_agg($1 ORDER BY $1) {SORTED})"),
        ("percentile_disc", 2) => format!("\"percentile of sorted\"(array_agg($1 ORDER BY $1) {SORTED}, $2)"),
        ("jsonb_agg", 1) => "\"jsonb array\"(array_agg(to_jsonb($1)))".to_owned(),
        ("jsonb_object_agg", 2) => format!("\"jsonb object\"(flatten(array_agg({})))", encoded()),
        ("jsonb_build_array", _) => format!("\"jsonb array\"({})", encoded()),
        ("jsonb_build_object", _) => format!("\"jsonb object\"({})", encoded()),
        ("jsonb_extract_path", 1..) => format!("$1 #> ({})", path()),
        ("jsonb_extract_path_text", 1..) => format!("$1 #>> ({})", path()),
        _ => return None,
    })
}

/// An expression with these values for `$1` and so on.
///
/// # Errors
/// Its syntax is invalid.
pub fn fill(definition: &str, values: &[Expr]) -> Result<Expr> {
    expand(definition, values, None)
}

fn expand(definition: &str, values: &[Expr], call: Option<&Function>) -> Result<Expr> {
    if values
        .iter()
        .any(|it| it.to_string().len() > ARGUMENT_BYTES_MAX)
    {
        return plan_err!(
            "an argument is longer than {} KiB after its functions are expanded",
            ARGUMENT_BYTES_MAX >> 10
        );
    }
    let mut expr = dialect::parse_expr(definition)?;
    let mut filler = Filler {
        values,
        call,
        has_aggregate: false,
    };
    walk::change_expr(&mut expr, &mut filler);
    match call.filter(|it| {
        !filler.has_aggregate
            && (it.filter.is_some() || it.over.is_some() || !it.within_group.is_empty())
    }) {
        Some(call) => plan_err!("{} is no aggregate", call.name),
        None => Ok(Expr::Nested(expr.into())),
    }
}

struct Filler<'a> {
    values: &'a [Expr],
    call: Option<&'a Function>,
    has_aggregate: bool,
}

impl VisitorMut for Filler<'_> {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match (&mut *expr, self.call) {
            (Expr::Value(it), _) => {
                if let Value::Placeholder(name) = &it.value
                    && let Ok(number) = name[1..].parse::<usize>()
                {
                    *expr = self.values[number - 1].clone();
                }
            }
            (Expr::Function(own), Some(call))
                if AGGREGATES.contains(&&*tree::function_name(own)) =>
            {
                self.has_aggregate = true;
                inherit(own, call);
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// Gives an aggregate the filter, the order and the window of a call.
fn inherit(own: &mut Function, call: &Function) {
    let conditions = own.filter.take().into_iter().chain(call.filter.clone());
    own.filter = conditions.reduce(|left, right| {
        Expr::BinaryOp {
            left,
            op: BinaryOperator::And,
            right,
        }
        .into()
    });
    own.over.clone_from(&call.over);
    if tree::function_name(own) == "percentile_cont" {
        return own.within_group.clone_from(&call.within_group);
    }
    if let (FunctionArguments::List(own), FunctionArguments::List(given)) =
        (&mut own.args, &call.args)
    {
        own.duplicate_treatment = given.duplicate_treatment;
        if !call.within_group.is_empty() {
            own.clauses = vec![FunctionArgumentClause::OrderBy(call.within_group.clone())];
        } else if own.clauses.is_empty() {
            own.clauses.clone_from(&given.clauses);
        }
    }
}

fn make_interval(call: &Function) -> Result<Expr> {
    let (mut terms, mut values) = (vec!["INTERVAL '0'".to_owned()], Vec::new());
    let FunctionArguments::List(list) = &call.args else {
        return plan_err!("make_interval needs arguments");
    };
    for (at, argument) in list.args.iter().enumerate() {
        let (unit, value) = match argument {
            FunctionArg::Unnamed(value) => (UNITS.get(at), value),
            FunctionArg::Named { name, arg, .. } => {
                (UNITS.iter().find(|it| **it == tree::normalized(name)), arg)
            }
            FunctionArg::ExprNamed { arg, .. } => (None, arg),
        };
        let (Some(unit), FunctionArgExpr::Expr(value)) = (unit, value) else {
            return plan_err!("the arguments of make_interval are {}", UNITS.join(", "));
        };
        values.push(value.clone());
        terms.push(format!("INTERVAL '1 {unit}' * ${}", at + 1));
    }
    expand(&terms.join(" + "), &values, Some(call))
}

/// The expression for a call, if its function is such a macro or has another name.
///
/// # Errors
/// It has arguments or clauses that the function does not take.
pub fn rewrite(call: &Function) -> Result<Option<Expr>> {
    let name = tree::function_name(call);
    if let Some((_, own)) = ALIASES.iter().find(|it| it.0 == name) {
        let name = vec![Ident::new(*own)].into();
        return Ok(Some(Expr::Function(Function {
            name,
            ..call.clone()
        })));
    }
    let ordered = call.within_group.iter().map(|it| &it.expr);
    let values = || Vec::from_iter(ordered.clone().chain(tree::arguments(call)).cloned());
    match (&*name, tree::arguments(call).next()) {
        ("make_interval", _) => make_interval(call).map(Some),
        ("percentile_cont", Some(Expr::Array(shares))) => {
            let each =
                array(1, shares.elem.len(), ["percentile_cont(", ")"]).replace("TEXT", "DOUBLE");
            expand(&each, &shares.elem, Some(call)).map(Some)
        }
        _ => {
            let found = definition(&name, ordered.len() + tree::arguments(call).count());
            found
                .map(|it| expand(&it, &values(), Some(call)))
                .transpose()
        }
    }
}
