//! Runs a query of the catalog, and surveys the tables whose columns it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::{DataFusionError, Result, exec_datafusion_err};
use datafusion::execution::SessionState;
use datafusion::sql::sqlparser::ast::Statement;

use super::compiler::{Compiler, Env, Relation, Run, Stop};
use super::definitions::{parser, quoted, statement};
use super::objects::Objects;
use super::queries::converted;
use super::values::{self, Row, Type};
use crate::config::Config;
use crate::errors;
use crate::plan::Plan;
use crate::request::Request;
use crate::session::Session;

/// The result of a query.
pub struct Answer {
    /// Their names, and the ids of their types.
    pub columns: Vec<(String, u32)>,
    /// Its columns are named by their positions.
    pub rows: RecordBatch,
    /// The types that it expects of parameters without values. If there are any, it has no rows.
    pub parameters: BTreeMap<String, Type>,
}

/// How one evaluation ends, if it does not fail.
enum Attempt {
    Done(Answer),
    /// The query cannot be compiled.
    Rejected(DataFusionError),
    /// It needs the columns of the tables with these indexes.
    Pending(BTreeSet<usize>),
}

/// Ends an evaluation when its query is dropped.
#[derive(Default)]
struct Canceller(Arc<AtomicBool>);

impl Drop for Canceller {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The catalog during one query.
pub struct Catalog<'a> {
    pub config: &'a Config,
    pub session: &'a Session,
    pub request: &'a Request,
    pub objects: Arc<Objects>,
}

impl Catalog<'_> {
    /// The result of a query, or the reason why the evaluator cannot compile it.
    ///
    /// # Errors
    /// The evaluation fails, or a shard has no leader.
    pub async fn answer(&mut self, sql: &str, needs_rows: bool) -> Result<Result<Answer>> {
        let canceller = Canceller::default();
        loop {
            let (sql, state, objects) = (
                sql.to_owned(),
                self.session.context.state(),
                Arc::clone(&self.objects),
            );
            let (is_cancelled, bytes) = (Arc::clone(&canceller.0), self.config.memory);
            let work = tokio::task::spawn_blocking(move || {
                attempt(
                    &sql,
                    needs_rows,
                    &state,
                    &Run::new(&objects, bytes, &is_cancelled),
                )
            });
            match work
                .await
                .map_err(|cause| exec_datafusion_err!("{cause}"))??
            {
                Attempt::Done(answer) => return Ok(Ok(answer)),
                Attempt::Rejected(cause) => return Ok(Err(cause)),
                Attempt::Pending(tables) => {
                    for index in tables {
                        let columns = self.survey(&self.objects.tables[index].name).await?;
                        Arc::make_mut(&mut self.objects).tables[index].columns = Some(columns);
                    }
                }
            }
        }
    }

    /// The columns that the user would get from a table.
    async fn survey(&self, name: &str) -> Result<Vec<Field>> {
        let all = format!("SELECT * FROM {}", quoted(name));
        match Plan::new(self.config, self.session, self.request, &all)
            .await
            .and_then(|it| it.columns())
        {
            Err(error) if errors::is_temporary(&error) => Err(error),
            // A table whose files are missing must not hide the others.
            columns => Ok(columns.unwrap_or_default()),
        }
    }
}

fn compile(sql: &str, compiler: &mut Compiler) -> Result<Relation> {
    let query = match statement(sql) {
        Ok(Statement::Query(query)) => query,
        _ => parser(sql)?.parse_query()?,
    };
    let relation = compiler.subquery(&query)?;
    let sent: Vec<_> = relation
        .columns
        .iter()
        .map(|it| (it.0.clone(), it.1.sent()))
        .collect();
    Ok(converted(relation, &sent))
}

fn attempt(sql: &str, needs_rows: bool, state: &SessionState, run: &Run) -> Result<Attempt> {
    let mut compiler = Compiler::new(state);
    let relation = match compile(sql, &mut compiler) {
        Ok(relation) => relation,
        Err(cause) => return Ok(Attempt::Rejected(cause)),
    };
    let rows = if needs_rows && compiler.parameters.is_empty() {
        (relation.rows)(&Env {
            run,
            parts: &[],
            outer: None,
        })
    } else {
        Ok(Default::default())
    };
    let mut wanted = run.wanted.take();
    match rows {
        Err(Stop::Pending(table)) => _ = wanted.insert(table),
        // The rows that were left out may be the cause of an error.
        _ if !wanted.is_empty() => {}
        Err(Stop::Failed(error)) => return Err(error),
        Ok(rows) => {
            return to_answer(relation.columns, &rows, compiler.parameters).map(Attempt::Done);
        }
    }
    Ok(Attempt::Pending(wanted))
}

fn to_answer(
    columns: Vec<(String, Type)>,
    rows: &[Row],
    parameters: BTreeMap<String, Type>,
) -> Result<Answer> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (at, (_, kind)) in columns.iter().enumerate() {
        fields.push(Field::new(at.to_string(), kind.in_arrow(), true));
        arrays.push(values::to_array(
            &Vec::from_iter(rows.iter().map(|it| it[at].clone())),
            kind,
        )?);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    Ok(Answer {
        parameters,
        rows: RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options)?,
        columns: columns
            .into_iter()
            .map(|(name, kind)| (name, kind.id()))
            .collect(),
    })
}
