//! Declared columns, such as `(id BIGINT NOT NULL, placed TIMESTAMPTZ)`. Their types do not depend on the session.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::{Result, plan_err};
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::{DdlStatement, LogicalPlan};
use datafusion::sql::sqlparser::ast::{ColumnOption, DataType};

use crate::dialects::Dialect;
use crate::functions::declared::Column;
use crate::schema::fold;
use crate::syntax::dialect;
use crate::typing::place::Typing;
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
    let columns = dialect::parse_columns(text)?;
    let options = columns
        .iter()
        .flat_map(|it| &it.options)
        .map(|it| &it.option);
    let mut others = options
        .filter(|it| !matches!(it, ColumnOption::Null | ColumnOption::NotNull))
        .map(ToString::to_string);
    if let Some(other) = others.next() {
        return plan_err!("a column of keys may be NOT NULL, but cannot have {other}");
    }
    let numbered = columns
        .iter()
        .enumerate()
        .map(|(at, it)| format!("c{at} {}", it.data_type));
    let types = schema(
        &format!("CREATE TABLE t ({})", Vec::from_iter(numbered).join(", ")),
        Dialect::Postgres,
    )
    .await?;
    let mut all: Vec<Column> = Vec::new();
    for (column, field) in columns.iter().zip(types.fields()) {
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
