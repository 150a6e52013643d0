//! Declared columns, such as `(id BIGINT NOT NULL, placed TIMESTAMPTZ)`. Their types do not depend on the session.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::{Result, plan_datafusion_err, plan_err};
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::{DdlStatement, LogicalPlan};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{self, ColumnOption, DataType};

use crate::functions::declared::Column;
use crate::request::Dialect;
use crate::schema::fold;
use crate::syntax::dialect;
use crate::typing::Typing;
use crate::zone;

/// The columns of files.
///
/// # Errors
/// The text is no list of columns with their types.
pub async fn of_files(text: &str) -> Result<SchemaRef> {
    schema(&format!("CREATE TABLE t {text}"), Dialect::DataFusion).await
}

/// The columns of keys. Their names are as they are written, and their types are those of PostgreSQL.
///
/// # Errors
/// The text is no list of columns with their types, or has a constraint that cannot be checked.
pub async fn of_keys(text: &str) -> Result<Vec<Column>> {
    let invalid = || plan_datafusion_err!("{text} is not a list of columns with their types");
    let Statement::Statement(tree) = dialect::parse(&format!("CREATE TABLE t {text}"))? else {
        return Err(invalid());
    };
    let ast::Statement::CreateTable(table) = *tree else {
        return Err(invalid());
    };
    let options = table
        .columns
        .iter()
        .flat_map(|it| &it.options)
        .map(|it| &it.option);
    let others = options
        .filter(|it| !matches!(it, ColumnOption::Null | ColumnOption::NotNull))
        .map(ToString::to_string);
    if let Some(other) = others
        .chain(table.constraints.iter().map(ToString::to_string))
        .next()
    {
        return plan_err!("a column of keys may be NOT NULL, but cannot have {other}");
    }
    if table.query.is_some() || table.columns.is_empty() {
        return Err(invalid());
    }
    let numbered = table
        .columns
        .iter()
        .enumerate()
        .map(|(at, it)| format!("c{at} {}", it.data_type));
    let types = schema(
        &format!("CREATE TABLE t ({})", Vec::from_iter(numbered).join(", ")),
        Dialect::Postgres,
    )
    .await?;
    let mut all: Vec<Column> = Vec::new();
    for (column, field) in table.columns.iter().zip(types.fields()) {
        if all.iter().any(|it| {
            fold(&it.name) == fold(&column.name.value) && column.name.quote_style.is_none()
                || it.name == column.name.value
        }) {
            return plan_err!("the column {} is declared twice", column.name);
        }
        all.push(Column {
            name: column.name.value.clone(),
            declaration: column.data_type.to_string(),
            data_type: field.data_type().to_string(),
            is_json: matches!(column.data_type, DataType::JSON | DataType::JSONB),
            is_required: column
                .options
                .iter()
                .any(|it| it.option == ColumnOption::NotNull),
        });
    }
    Ok(all)
}

/// The columns in `CREATE TABLE`.
async fn schema(statement: &str, dialect: Dialect) -> Result<SchemaRef> {
    let state = SessionStateBuilder::new()
        .with_type_planner(Arc::new(Typing::new(dialect, zone::UTC)))
        .build();
    match state.create_logical_plan(statement).await? {
        LogicalPlan::Ddl(DdlStatement::CreateMemoryTable(table)) => {
            Ok(Arc::clone(table.input.schema().inner()))
        }
        _ => plan_err!("a list of columns with their types is expected"),
    }
}
