//! The definitions of the catalogs and of PostgreSQL's system functions, in the files beside this one.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::depth;
use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::ast::{Ident, ObjectName, Statement};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use crate::statement::split_word;
use crate::syntax::{chains, dialect, tree};

/// The schemas of the catalogs.
pub const SCHEMAS: [&str; 2] = ["pg_catalog", "information_schema"];

/// The catalogs by schema and name: `AS query`, or `(column type, …)` for one without rows.
pub static RELATIONS: LazyLock<BTreeMap<(&str, &str), &str>> = LazyLock::new(|| {
    let all = entries(include_str!("views.sql")).chain(entries(include_str!("empty.sql")));
    all.map(split_word)
        .map(|(name, definition)| ((schema_of(name), name), definition.trim()))
        .collect()
});

/// The expressions of functions, by name.
pub static FUNCTIONS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let all = entries(include_str!("functions.sql")).filter_map(|it| it.split_once(" AS "));
    all.flat_map(|(names, body)| names.split_whitespace().map(move |name| (name, body)))
        .collect()
});

/// The paragraphs of a file, without those that are comments.
fn entries(file: &str) -> impl Iterator<Item = &str> {
    file.split("\n\n").filter(|it| !it.starts_with("--"))
}

/// The schema that a catalog with this name belongs to.
pub fn schema_of(name: &str) -> &'static str {
    SCHEMAS[usize::from(!name.starts_with("pg_"))]
}

/// A parser of PostgreSQL's dialect.
///
/// # Errors
/// The text has an invalid token, or is too deep.
pub fn parser(sql: &str) -> Result<Parser<'static>> {
    depth::check_operators(sql, depth::LEVELS_MAX)?;
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(sql)?)
}

/// Parses a client's statement, which may have long chains of `AND` and `OR`.
///
/// # Errors
/// The text is not one valid statement, or is too deep.
pub fn statement(sql: &str) -> Result<Statement> {
    depth::check_operators(sql, depth::PARSED_LEVELS_MAX)?;
    let sql = dialect::without_isnull(sql);
    let Ok([mut statement]) = <[_; 1]>::try_from(Parser::parse_sql(&PostgreSqlDialect {}, &sql)?)
    else {
        return plan_err!("a query has one statement");
    };
    chains::balance(&mut statement)?;
    Ok(statement)
}

/// A name without its schema.
pub fn last_part(name: &ObjectName) -> String {
    name.0
        .last()
        .and_then(|it| it.as_ident())
        .map(tree::normalized)
        .unwrap_or_default()
}

/// The schema in a name.
pub fn qualifier(name: &ObjectName) -> Option<String> {
    name.0
        .iter()
        .rev()
        .nth(1)
        .and_then(|it| it.as_ident())
        .map(tree::normalized)
}

/// A name that keeps its letter case.
pub fn quoted(name: impl Into<String>) -> Ident {
    Ident::with_quote('"', name)
}
