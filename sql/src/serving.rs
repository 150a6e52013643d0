//! Takes statements from the node, and passes their results on.
//!
//! A statement ends as soon as the node closes the connection: the client has left.
//!
//! Each statement has a thread of its own. Planning cannot yield, and would otherwise hold up the tasks of other
//! queries, and the sessions of PostgreSQL's protocol. Its stack grows with the statement.

use std::io;
use std::sync::Arc;
use std::thread;

use datafusion::common::{Result, exec_err};
use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit, oneshot};
use tokio::task::JoinSet;

use crate::engine::Engine;
use crate::node::{self, Reply};
use crate::output::{Connection, Step};
use crate::query::{NO_FILES, PAUSE, attempt_until_done};
use crate::request::Request;
use crate::statement::Statement;
use crate::{definitions, depth, errors, limits};

/// Steps that may wait for the node.
const STEPS_AHEAD: usize = 4;

/// The memory that a statement has reserved, until its first rows or the end of its thread.
type PlanningMemory = Arc<Mutex<Option<OwnedSemaphorePermit>>>;

/// Runs one query after the other until the process ends.
pub async fn serve(engine: Arc<Engine>) {
    // The thread of a query holds this until it ends.
    let slot = Arc::new(Mutex::new(()));
    loop {
        if let Ok(mut node) = node::Connection::open(&engine.config.socket).await {
            while run_next(&engine, &mut node, &slot).await.is_ok() {}
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits for a query and runs it. An error: the connection is closed, and the query cancelled.
async fn run_next(
    engine: &Arc<Engine>,
    node: &mut node::Connection,
    slot: &Arc<Mutex<()>>,
) -> io::Result<()> {
    let slot = limits::await_thread(Arc::clone(slot).lock_owned()).await;
    let text = node
        .call(&[b"REPL", b"SQL", b"NEXT"])
        .await?
        .map_err(io::Error::other)?;
    let request = Request::parse(&serde_json::from_slice(&text)?);
    let is_text = request.connection == Connection::Line;
    let (sender, mut steps) = channel(STEPS_AHEAD);
    // Dropped with the query, which ends its tasks on all engines.
    let mut job = JoinSet::new();
    let memory = PlanningMemory::default();
    job.spawn(run(
        Arc::clone(engine),
        request,
        sender,
        slot,
        Arc::clone(&memory),
    ));
    let (mut has_sent, mut error, mut ended) = (false, None, None);
    loop {
        let step = tokio::select! {
            biased;
            () = node.closed() => return Err(io::ErrorKind::ConnectionAborted.into()),
            step = steps.recv() => step,
            // After a timeout, the thread may still be planning.
            result = job.join_next(), if ended.is_none() => {
                ended = result;
                steps.close();
                continue;
            }
        };
        match step {
            None => break,
            Some(Step::Rows(bytes)) => {
                has_sent = true;
                // Other statements must not wait for a client that does not read.
                memory.lock().await.take();
                node.call(&[b"REPL", b"SQL", b"ROWS", &bytes])
                    .await?
                    .map_err(io::Error::other)?;
            }
            Some(Step::Commands(commands)) => {
                let replies = node.call_all(&commands).await?;
                error = replies.into_iter().find_map(Reply::err);
                if error.is_some() {
                    break;
                }
            }
        }
    }
    steps.close();
    if error.is_none() {
        error = match job.join_next().await.or(ended) {
            Some(Ok(Ok(()))) | None => None,
            Some(Ok(Err(error))) => Some(match errors::message(&error) {
                text if text == NO_FILES => text,
                text => format!("ERR {text}"),
            }),
            Some(Err(panic)) => Some(format!("ERR the query has failed: {panic}")),
        };
    }
    let reply = match &error {
        None => node.call(&[b"REPL", b"SQL", b"END"]).await?,
        Some(text) => {
            if has_sent && is_text {
                node.call(&[b"REPL", b"SQL", b"ROWS", b"\n"])
                    .await?
                    .map_err(io::Error::other)?;
            }
            node.call(&[b"REPL", b"SQL", b"END", text.as_bytes()])
                .await?
        }
    };
    reply.map(drop).map_err(io::Error::other)
}

async fn run(
    engine: Arc<Engine>,
    request: Request,
    steps: Sender<Step>,
    slot: OwnedMutexGuard<()>,
    memory: PlanningMemory,
) -> Result<()> {
    let timeout = engine.config.timeout;
    let needs = depth::needs(&request.text, &request.tables);
    let reserved = Arc::clone(&memory);
    let statement = async move {
        let permit = engine.reserve_for_planning(needs.memory_bytes).await?;
        *reserved.lock().await = permit;
        if definitions::tag(&request.text).is_some() {
            return definitions::run(&engine, &request, &steps).boxed().await;
        }
        let statement = Statement::parse(&request.text)?;
        attempt_until_done(&engine, &request, &statement, &steps)
            .boxed()
            .await
    };
    // Dropping the sender cancels the statement.
    let (_is_wanted, cancelled) = oneshot::channel::<()>();
    let (finished, result) = oneshot::channel();
    let runtime = Handle::current();
    let run = move || {
        let _held = (slot, memory);
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = cancelled => {}
                result = statement => drop(finished.send(result)),
            }
        });
    };
    if let Err(cause) = thread::Builder::new()
        .stack_size(needs.stack_bytes)
        .spawn(run)
    {
        return exec_err!("the engine cannot start a thread for this query: {cause}");
    }
    let panicked = |_| exec_err!("the query has failed: the log of the node has the reason");
    let work = result.map(|it| it.unwrap_or_else(panicked));
    match timeout {
        None => work.await,
        Some(timeout) => match tokio::time::timeout(timeout, work).await {
            Ok(result) => result,
            Err(_) => exec_err!(
                "the query took longer than sql-timeout, {} seconds",
                timeout.as_secs()
            ),
        },
    }
}
