//! Examines and builds expressions of the syntax tree.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Operator, ExcludeSelectItem, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentList, FunctionArguments, Ident, ObjectName, Select, SelectItem, SetExpr,
    TableAlias, TableFactor, WildcardAdditionalOptions,
};
use datafusion::sql::sqlparser::tokenizer::Span;

use crate::schema::fold;

/// Functions whose first argument is a text.
pub const TEXT_FUNCTIONS: [&str; 26] = [
    "btrim",
    "char_length",
    "concat",
    "ends_with",
    "instr",
    "left",
    "length",
    "lower",
    "lpad",
    "ltrim",
    "nullif",
    "regexp_match",
    "regexp_replace",
    "replace",
    "right",
    "rpad",
    "rtrim",
    "split_part",
    "string_agg",
    "string_to_array",
    "strpos",
    "to_date",
    "to_timestamp",
    "to_unixtime",
    "translate",
    "upper",
];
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

/// The expression of a result's column; `None` for a wildcard.
pub fn expression(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// The alias of a result's column, or the name that it returns.
pub fn result_name(item: &SelectItem) -> Option<&Ident> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        _ => name(expression(item)?),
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

/// The tables and subqueries in the `FROM` of a `SELECT`.
pub fn tables(select: &Select) -> impl Iterator<Item = &TableFactor> {
    select.from.iter().flat_map(|table| {
        let joined = table.joins.iter().map(|it| &it.relation);
        [&table.relation].into_iter().chain(joined)
    })
}

/// A name as DataFusion reads it.
pub fn normalized(name: &Ident) -> String {
    match name.quote_style {
        Some(_) => name.value.clone(),
        None => name.value.to_ascii_lowercase(),
    }
}

/// The alias of a table or a subquery.
pub fn alias(factor: &TableFactor) -> Option<&TableAlias> {
    match factor {
        TableFactor::Table { alias, .. } | TableFactor::Derived { alias, .. } => alias.as_ref(),
        _ => None,
    }
}

/// The name that qualifies the columns of a table or a subquery.
pub fn qualifier(factor: &TableFactor) -> Option<&Ident> {
    match (alias(factor), factor) {
        (Some(alias), _) => Some(&alias.name),
        (None, TableFactor::Table { name, .. }) => name.0.last()?.as_ident(),
        _ => None,
    }
}

/// The folded names after `EXCEPT` or `EXCLUDE`.
pub fn excluded(options: &WildcardAdditionalOptions) -> Vec<String> {
    let excluded = match &options.opt_exclude {
        Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
        Some(ExcludeSelectItem::Multiple(names)) => names,
        None => &[],
    };
    let except = options.opt_except.iter().flat_map(|it| {
        [&it.first_element]
            .into_iter()
            .chain(&it.additional_elements)
    });
    except
        .map(|it| fold(&it.value))
        .chain(excluded.iter().map(table_name))
        .collect()
}

/// The folded name of a table, without its schema.
pub fn table_name(name: &ObjectName) -> String {
    let last = name.0.last().and_then(|it| it.as_ident());
    last.map(|it| fold(&it.value)).unwrap_or_default()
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
