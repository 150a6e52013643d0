//! Examines and builds expressions of the syntax tree.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Operator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, Ident, ObjectName,
};
use datafusion::sql::sqlparser::tokenizer::Span;

/// Functions that return one of the values of their first argument.
const SELECTING_FUNCTIONS: [&str; 6] = ["first_value", "lag", "last_value", "lead", "max", "min"];

/// The name of the column or field that an expression denotes.
pub fn name(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        Expr::Nested(inner) => name(inner),
        _ => None,
    }
}

/// The column whose values an expression returns: `t` for `t`, `(t)` and `max(t)`.
pub fn subject(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => Some(expr),
        Expr::Nested(inner) => subject(inner),
        Expr::Function(call) if SELECTING_FUNCTIONS.contains(&function_name(call).as_str()) => {
            subject(arguments(call).next()?)
        }
        _ => None,
    }
}

/// The place of a name or a literal in the text of the query.
pub fn place(expr: &Expr) -> Option<Span> {
    let span = match expr {
        Expr::Value(value) => value.span,
        Expr::Nested(_) => return None,
        _ => name(expr)?.span,
    };
    (span != Span::empty()).then_some(span)
}

/// Whether an operator is `<`, `<=`, `>` or `>=`.
pub fn is_range(operator: &Operator) -> bool {
    matches!(
        operator,
        Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq
    )
}

/// Whether an operator is `=` or `<>`.
pub fn is_equality(operator: &Operator) -> bool {
    matches!(operator, Operator::Eq | Operator::NotEq)
}

/// The name of a function in lower case.
pub fn function_name(call: &Function) -> String {
    call.name.to_string().to_ascii_lowercase()
}

/// The arguments of a call that have no name.
pub fn arguments(call: &Function) -> impl Iterator<Item = &Expr> {
    let all = match &call.args {
        FunctionArguments::List(list) => &list.args[..],
        _ => &[],
    };
    all.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    })
}

/// A call of a scalar function.
pub fn call(name: &str, arguments: [Expr; 2]) -> Expr {
    let unnamed = |it| FunctionArg::Unnamed(FunctionArgExpr::Expr(it));
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args: arguments.map(unnamed).into(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
