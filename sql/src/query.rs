//! A query, from its text to its result.
//!
//! ```text
//!   REPL SQL NEXT ─▶ options, names ─▶ plan ─▶ tasks on all engines ─▶ rows ─▶ REPL SQL ROWS, END
//!                                        ▲                               │ an engine was lost, and the client
//!                                        └───────────────────────────────┘ has received nothing
//! ```

use std::sync::Arc;
use std::time::{Duration, Instant};

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{Result, exec_datafusion_err, exec_err, plan_err};
use datafusion::physical_plan::execute_stream;
use datafusion_distributed::display_plan_ascii;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc::Sender;

use crate::cluster::Cluster;
use crate::engine::Engine;
use crate::files::InputFile;
use crate::guard::Guard;
use crate::hashes::Hashes;
use crate::output::{self, Connection, FileWriter, Rows, Step, Writer};
use crate::plan::Plan;
use crate::postgres::planner;
use crate::postgres::rows::Encoder;
use crate::repeats::Repeats;
use crate::request::Request;
use crate::session::{Open, Session, Strategy};
use crate::statement::{Statement, Target, split_word};
use crate::{errors, misfit, shares};

/// The error of a client that may only read.
pub const NO_FILES: &str = "NOPERM INTO a file needs the permission for a command of @write";
/// Time for which a query is repeated after its first failure. A node replaces an engine that hangs after ten seconds.
const RETRY_TIME: Duration = Duration::from_secs(15);
/// Attempts during which an engine was lost: the query itself may be the cause.
const LOSSES_MAX: usize = 3;
/// Time before a connection to the node is tried again, and before a query without a leader is.
pub const PAUSE: Duration = Duration::from_millis(300);
/// Time after the end of an engine in which the links of its node close too.
const NOTICE_TIME: Duration = Duration::from_millis(200);
/// Bytes of a result that are held back while the types of its files follow from a sample.
const HELD_BYTES_MAX: usize = 4 << 20;

/// Runs a query. While the client has received nothing, it is repeated if an engine or a leader is lost, or if
/// another [`Strategy`] may succeed.
pub async fn attempt_until_done(
    engine: &Arc<Engine>,
    request: &Request,
    statement: &Statement,
    steps: &Sender<Step>,
) -> Result<()> {
    let (mut strategy, mut losses, mut first_failure) = (Strategy::default(), 0, None);
    let mut repeats = Repeats::new();
    loop {
        let mut cluster = Cluster::read(engine).await?;
        if first_failure.is_some() {
            cluster.retain(engine.channels.answering(&cluster.members).await);
        }
        let open = |request: &Request| Session::new(engine, &cluster, request, strategy);
        let mut has_sent = false;
        let Err(error) = execute(engine, request, statement, steps, &open, &mut has_sent).await
        else {
            return Ok(());
        };
        repeats.add(&error);
        let is_lost = errors::is_lost(&error);
        if let Some(next) = strategy
            .after(&error)
            .filter(|_| shares::is_failure(&error) && !has_sent)
        {
            strategy = next;
            continue;
        }
        let is_suspect =
            is_lost && !errors::precedes_tasks(&error) && !has_lost_node(engine, &cluster).await?;
        losses += usize::from(is_suspect);
        if is_lost && (has_sent || losses == LOSSES_MAX) {
            eprintln!("marline-sql: a query has lost an engine: {error}");
            return exec_err!(
                "the SQL engine of another node was lost during the query: the log of that node has the reason"
            );
        }
        if has_sent {
            return Err(error);
        }
        if errors::is_temporary(&error) {
            if first_failure.get_or_insert_with(Instant::now).elapsed() > RETRY_TIME && !is_suspect
            {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        } else {
            strategy = strategy.after(&error).ok_or(error)?;
        }
    }
}

/// Whether a node of this cluster has gone, as in a rolling restart. A query can end an engine, but not its node.
async fn has_lost_node(engine: &Engine, earlier: &Cluster) -> Result<bool> {
    tokio::time::sleep(NOTICE_TIME).await;
    let members = Cluster::read(engine).await?.members;
    Ok(earlier.members.iter().any(|it| !members.contains(it)))
}

/// `has_sent`: set when the client receives a part of the result.
async fn execute(
    engine: &Engine,
    request: &Request,
    statement: &Statement,
    steps: &Sender<Step>,
    open: &Open<'_>,
    has_sent: &mut bool,
) -> Result<()> {
    let session = &open(request)?;
    let (is_explained, sql) = match split_word(&statement.sql) {
        (first, rest) if first.eq_ignore_ascii_case("EXPLAIN") => (true, rest),
        _ => (false, &*statement.sql),
    };
    if matches!(statement.target, Target::File(_)) && !request.may_write {
        return plan_err!("{NO_FILES}");
    }
    let (mut plan, kinds) = match &request.postgres {
        Some(wanted) => planner::plan(&engine.config, session, open, request, wanted, sql).await?,
        None => (
            Plan::new(&engine.config, session, request, sql).await?,
            Vec::new(),
        ),
    };
    let sent = |_| exec_datafusion_err!("the client has left");
    if is_explained {
        let text = display_plan_ascii(plan.steps().await?.as_ref(), false);
        if request.postgres.is_none() {
            return steps
                .send(Step::Rows(output::text_reply(request.connection, &text)))
                .await
                .map_err(sent);
        }
        let lines: Vec<_> = text.lines().map(|it| [it.to_owned()]).collect();
        plan = Plan::of_texts(&session.context, ["QUERY PLAN"], &lines, Vec::new())?;
        return send_rows(engine, request, statement, steps, &plan, &kinds, has_sent).await;
    }
    if request.postgres.as_ref().is_some_and(|it| !it.needs_rows) {
        return send_rows(engine, request, statement, steps, &plan, &kinds, has_sent).await;
    }
    let _scans = match plan.reads_keys {
        true => Some(session.begin_scans(request, &plan.rows).await?),
        false => None,
    };
    let count = match &statement.target {
        Target::Client => {
            return send_rows(engine, request, statement, steps, &plan, &kinds, has_sent).await;
        }
        Target::File(name) => write_file(engine, &plan, name, statement.rows).await?,
        Target::Keys(prefix) => {
            let schema = plan.schema(true);
            let mut hashes = Hashes::new(engine, prefix, &schema, steps)?;
            let mut batches = start(&plan, &schema, false).await?;
            while let Some(batch) = batches.next().await {
                hashes.add(&batch?).await?;
            }
            plan.files.iter().try_for_each(InputFile::check)?;
            *has_sent = true;
            hashes.store().await?
        }
    };
    steps
        .send(Step::Rows(output::count_reply(request.connection, count)))
        .await
        .map_err(sent)
}

/// Sends the result of a plan to the client. `kinds`: the types of its parameters.
async fn send_rows(
    engine: &Engine,
    request: &Request,
    statement: &Statement,
    steps: &Sender<Step>,
    plan: &Plan,
    kinds: &[u32],
    has_sent: &mut bool,
) -> Result<()> {
    let has_objects = statement
        .rows
        .map_or(request.connection == Connection::Json, |it| {
            it == Rows::Json
        });
    let schema = plan.schema(has_objects);
    let mut writer = Writer::new(
        &engine.config,
        request.connection,
        statement.rows,
        Arc::clone(&schema),
        steps.clone(),
    );
    if let Some(wanted) = &request.postgres {
        if statement.rows.is_some() {
            return plan_err!("AS cannot change the format of PostgreSQL's protocol");
        }
        writer.postgres = Some(Encoder::new(
            &plan.columns()?,
            &plan.notices,
            kinds,
            request.dialect,
            wanted,
        )?);
    }
    if request.postgres.as_ref().is_none_or(|it| it.needs_rows) {
        let mut batches = start(plan, &schema, request.connection == Connection::Line).await?;
        while let Some(batch) = batches.next().await {
            writer.add(&batch?).await?;
            *has_sent = writer.has_sent();
        }
    }
    plan.files.iter().try_for_each(InputFile::check)?;
    *has_sent = true;
    writer.finish().await.map(drop)
}

/// Starts a query. Its batches have the names of `schema`.
///
/// `is_final`: rows cannot be taken back once they are read from the stream. If the types of its files follow from a
/// sample, a short result is complete before its first batch, and a long one fails so that all rows decide the types.
async fn start(
    plan: &Plan,
    schema: &SchemaRef,
    is_final: bool,
) -> Result<BoxStream<'static, Result<RecordBatch>>> {
    let batches = execute_stream(plan.steps().await?, Arc::new(plan.rows.task_ctx()))?;
    let own = batches.schema();
    let fields = own.fields().iter().zip(schema.fields());
    let fields: Vec<_> = fields
        .map(|(own, named)| {
            own.as_ref()
                .clone()
                .with_name(named.name())
                .with_nullable(true)
        })
        .collect();
    let schema = Arc::new(Schema::new(fields));
    let mut batches = batches.map(move |batch| {
        let (_, columns, rows) = batch?.into_parts();
        let options = RecordBatchOptions::new()
            .with_row_count(Some(rows))
            .with_match_field_names(false);
        Ok(RecordBatch::try_new_with_options(
            Arc::clone(&schema),
            columns,
            &options,
        )?)
    });
    if !is_final || plan.sampled == 0 {
        return Ok(batches.boxed());
    }
    let (mut held, mut bytes) = (Vec::new(), 0);
    while let Some(batch) = batches.next().await.transpose()? {
        bytes += batch.get_array_memory_size();
        if bytes > HELD_BYTES_MAX {
            return exec_err!(
                "{}",
                misfit::text(plan.sampled, "a later row may have other types")
            );
        }
        held.push(Ok(batch));
    }
    Ok(stream::iter(held).boxed())
}

/// Writes the result to a new file, and returns the number of rows.
async fn write_file(engine: &Engine, plan: &Plan, name: &str, rows: Option<Rows>) -> Result<usize> {
    let Some(directory) = &engine.config.output else {
        return plan_err!("SQL may create no files: --sql-output names the directory for them");
    };
    let schema = plan.schema(!name.to_ascii_lowercase().ends_with(".csv"));
    let mut writer = FileWriter::new(&Guard::new(&engine.config), directory, name, rows, &schema)?;
    let mut batches = start(plan, &schema, false).await?;
    while let Some(batch) = batches.next().await {
        writer.add(&batch?)?;
    }
    plan.files.iter().try_for_each(InputFile::check)?;
    writer.finish()
}
