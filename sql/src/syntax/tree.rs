//! Examines and builds expressions of the syntax tree.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, Ident, ObjectName, Select, SetExpr, TableAlias, Value,
};

/// The name of the column or field that an expression denotes.
pub fn name(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        Expr::Nested(inner) => name(inner),
        _ => None,
    }
}

/// The `SELECT`s of a query: several in a union. The first names the columns.
pub fn selects(body: &SetExpr) -> Vec<&Select> {
    let (mut found, mut rest) = (Vec::new(), vec![body]);
    while let Some(part) = rest.pop() {
        match part {
            SetExpr::SetOperation { left, right, .. } => rest.extend([&**right, &**left]),
            SetExpr::Query(query) => rest.push(&query.body),
            _ => found.extend(part.as_select()),
        }
    }
    found
}

/// A name as DataFusion reads it.
pub fn normalized(name: &Ident) -> String {
    match name.quote_style {
        Some(_) => name.value.clone(),
        None => name.value.to_ascii_lowercase(),
    }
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
pub fn call(name: &str, arguments: impl IntoIterator<Item = Expr>) -> Expr {
    let unnamed = |it| FunctionArg::Unnamed(FunctionArgExpr::Expr(it));
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args: arguments.into_iter().map(unnamed).collect(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// Makes an expression the left operand of an operator that only one of Marline's planners knows.
pub fn wrap(expr: &mut Expr, operator: &str, right: Value) {
    *expr = Expr::BinaryOp {
        left: Box::new(std::mem::replace(expr, Expr::value(Value::Null))),
        op: BinaryOperator::Custom(operator.to_owned()),
        right: Box::new(Expr::value(right)),
    };
}

/// An expression without the operators of [`wrap`].
pub fn unwrapped(expr: &Expr) -> &Expr {
    match expr {
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Custom(_),
            ..
        } => unwrapped(left),
        _ => expr,
    }
}

/// An alias without names of columns.
pub fn alias(name: Ident) -> TableAlias {
    TableAlias {
        explicit: false,
        name,
        columns: Vec::new(),
        at: None,
    }
}
