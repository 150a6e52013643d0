//! Answers queries of `pg_catalog` and `information_schema`, with which clients list tables and columns.

use std::collections::BTreeMap;

use datafusion::common::Result;

use super::dialect::{self, NAME_END};
use super::literals::quote;
use super::types;
use crate::config::Config;
use crate::keys::TABLES;
use crate::plan::Plan;
use crate::request::Request;
use crate::session::Session;
use crate::statement::split_word;
use crate::syntax::views;

/// The object id of the first table, as in PostgreSQL.
const FIRST_ID: u32 = 16_384;

/// Plans a query of a client of PostgreSQL's protocol, if it reads nothing but catalogs.
///
/// # Errors
/// It needs a catalog, a column or a function that Marline does not have.
pub async fn plan(
    config: &Config,
    session: &Session,
    request: &Request,
    sql: &str,
) -> Result<Option<Plan>> {
    let Some((mut statement, catalogs)) = request
        .postgres
        .as_ref()
        .and_then(|_| dialect::translate(sql, request))
    else {
        return Ok(None);
    };
    let (mut tables, mut columns) = (Vec::new(), Vec::new());
    let names: Vec<&str> = TABLES
        .into_iter()
        .chain(request.tables.keys().map(String::as_str))
        .collect();
    for (id, name) in (FIRST_ID..).zip(names) {
        let is_view = request
            .tables
            .get(name)
            .is_some_and(|it| views::query_of(it).is_some());
        tables.push(format!(
            "{id}, {}, '{}'",
            quote(name),
            if is_view { 'v' } else { 'r' }
        ));
        if catalogs
            .iter()
            .any(|it| it == "pg_attribute" || it == "columns")
        {
            let own = match Plan::new(
                config,
                session,
                request,
                &format!("SELECT * FROM \"{name}\""),
            )
            .await
            .and_then(|it| it.columns())
            {
                Err(error) if error.to_string().contains("TRYAGAIN") => return Err(error),
                // A table whose files are missing must not hide the others.
                own => own.unwrap_or_default(),
            };
            columns.extend((1..).zip(own).map(|(at, it)| {
                format!(
                    "{id}, {at}, {}, {}",
                    quote(it.name()),
                    types::of_column(&it, request.dialect).0
                )
            }));
        }
    }
    views::define(
        &mut statement,
        &definitions(request.db, tables, columns),
        Default::default(),
    )?;
    let mut plan = Plan::of_statement(&session.context, statement).await?;
    plan.names
        .iter_mut()
        .for_each(|it| it.truncate(it.find(NAME_END).unwrap_or(it.len())));
    Ok(Some(plan))
}

/// The catalogs as views. `tables`, `columns`: the values in each of their rows.
fn definitions(db: u64, tables: Vec<String>, columns: Vec<String>) -> BTreeMap<String, String> {
    let types = types::ALL
        .iter()
        .map(|it| format!("{}, '{}', '{}', {}", it.id, it.name, it.title, it.bytes));
    let definitions = include_str!("catalog.sql")
        .split("\n\n")
        .skip(1)
        .map(split_word);
    let mut definitions: BTreeMap<_, _> = definitions
        .map(|it| (it.0.to_owned(), it.1.to_owned()))
        .collect();
    for (name, header, rows) in [
        ("database", "name", vec![format!("'{db}'")]),
        ("tables", "oid, name, kind", tables),
        ("columns", "oid, number, name, type", columns),
        ("types", "oid, name, title, bytes", types.collect()),
    ] {
        definitions.insert(
            format!("marline_{name}"),
            format!(
                "AS SELECT * FROM (VALUES ({})) v({header})",
                rows.join("), (")
            ),
        );
    }
    definitions
}
