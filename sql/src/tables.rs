//! What the names in a query stand for: keys, files, and tables that `TABLE ADD` has defined.
//!
//! A definition is `'files' [(column type, ...)]`. The node keeps it as a library of functions with the engine `sql`, so
//! that all nodes and backups have it.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, TableReference, exec_err, plan_datafusion_err, plan_err};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{DdlStatement, LogicalPlan};
use tokio::task::block_in_place;

use crate::config::Config;
use crate::files::{self, InputFile};
use crate::keys::Keys;
use crate::query::Request;
use crate::session::Session;
use crate::{parquet, text};

/// Registers the tables that a query names. Returns the files that it reads.
///
/// # Errors
/// There is no such table or file.
pub async fn register(
    config: &Config,
    session: &Session,
    request: &Request,
    sql: &str,
) -> Result<Vec<InputFile>> {
    let Session { context, homes, .. } = session;
    let state = context.state();
    let dialect = state.config().options().sql_parser.dialect;
    let statement = state.sql_to_statement(sql, &dialect)?;
    let mut all = Vec::new();
    for reference in state.resolve_table_references(&statement)? {
        let name = reference.table();
        let is_function = state.table_functions().contains_key(name);
        if is_function || reference.schema() == Some("information_schema") {
            continue;
        }
        let table: Arc<dyn TableProvider> = match Keys::new(
            name,
            request.db,
            &request.readers,
            homes,
        ) {
            Some(_) if reference.schema().is_none() && homes.is_empty() => {
                return exec_err!(
                    "TRYAGAIN a shard has no leader, or the SQL engine beside it does not answer"
                );
            }
            Some(keys) if reference.schema().is_none() => session.keys(keys)?,
            _ => {
                let (pattern, schema) = find(&state, request, &reference).await?;
                let files = block_in_place(|| files::find(config, &pattern))?;
                let table = match text::format::extension(&files[0].path).as_str() {
                    "parquet" => parquet::table(&state, &files, schema).await?,
                    _ => Arc::new(block_in_place(|| text::table(&files, schema))?),
                };
                all.extend(files);
                table
            }
        };
        context.register_table(TableReference::bare(name), table)?;
    }
    Ok(all)
}

/// The files that a name stands for, and their columns if they are known.
async fn find(
    state: &SessionState,
    request: &Request,
    reference: &TableReference,
) -> Result<(String, Option<SchemaRef>)> {
    let name = reference.table();
    if let Some(definition) = request.tables.get(name) {
        return parse(state, definition).await;
    }
    if reference.schema().is_some() {
        return plan_err!(
            "there is no table {reference}: names of files are in single quotes, as '{reference}'"
        );
    }
    if !name.contains(['/', '.', '*']) {
        return plan_err!(
            "there is no table {name}: TABLE LIST returns all, besides keys, hashes, lists, sets, sorted_sets and streams"
        );
    }
    Ok((name.to_owned(), None))
}

/// Splits a definition into the pattern of its files and the columns.
///
/// # Errors
/// It is invalid.
pub async fn parse(state: &SessionState, definition: &str) -> Result<(String, Option<SchemaRef>)> {
    let usage = || plan_datafusion_err!("a table is defined by 'files' [(column type, ...)]");
    let rest = definition.trim().strip_prefix('\'').ok_or_else(usage)?;
    let (pattern, columns) = rest.split_once('\'').ok_or_else(usage)?;
    let columns = columns.trim();
    if columns.is_empty() {
        return Ok((pattern.to_owned(), None));
    }
    if !(columns.starts_with('(') && columns.ends_with(')')) {
        return Err(usage());
    }
    let plan = state
        .create_logical_plan(&format!("CREATE TABLE t {columns}"))
        .await?;
    match plan {
        LogicalPlan::Ddl(DdlStatement::CreateMemoryTable(table)) => {
            let schema = Arc::clone(table.input.schema().inner());
            Ok((pattern.to_owned(), Some(schema)))
        }
        _ => Err(usage()),
    }
}
