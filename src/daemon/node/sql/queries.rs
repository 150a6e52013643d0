//! SQL: clients that wait for the result of a query, and the connections of the engine that computes it.
//!
//! The engine is a process of its own, `marline-sql`, and a client of its node:
//!
//! ```text
//!   client                  node                     engine
//!                                 ◀─ REPL SQL NEXT ───────── each connection takes one query at a time
//!   SQL SELECT … ─▶ waiting ──────── query, rights ────────▶
//!                ◀─ rows ──────── ◀─ REPL SQL ROWS bytes ─── as the client receives them; OK when it has read enough
//!                ◀─ end ───────── ◀─ REPL SQL END [error] ──
//! ```
//!
//! While a connection of the engine has a query, it has the user and the database of the client: what the query writes,
//! the client could write. If the client leaves, the node closes the connection, and the engine cancels the query.
//! Connections of the engine also read the keys of this node: see [`scan`](super::scan).

pub mod state;

use serde_json::json;

use crate::command::spec::CommandSpec;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use crate::node::auth::login::Login;
use crate::node::clients::client::{Client, Clients, ReplyMode};
use crate::node::clients::message::{Message, TaskResult};
use crate::node::clients::{closing, output};
use crate::node::context::{Context, Flow, LateReply};
use crate::node::{Node, Stopping, Waiting};
use state::{Query, ReplyTo, Running, Task};

/// Why there is no engine.
pub const NOT_INSTALLED: &str = "ERR SQL needs the program marline-sql beside marline: scripts/install sql builds it, and \
    scripts/install sql-trial a slow one in less time; then restart the node; see also --sql-engine";
/// The error of a client whose query was running when the engine ended.
const ENGINE_LOST: &str =
    "ERR the SQL engine has ended while it ran this query: the log of the node has the reason";

/// How long a query waits for its client to read, while other queries wait for the engine.
const PAUSE_NANOS_MAX: Nanos = 1_000_000_000;

/// The rules whose patterns decide which keys a query may read: those of the user, and of its token. Empty: all keys.
fn readers(login: &Login, spec: &CommandSpec, args: Args<'_>) -> Vec<String> {
    if login.is_unlimited {
        return Vec::new();
    }
    let scope = login.token.as_ref().map(|token| &token.scope);
    let users = [&*login.user].into_iter().chain(scope);
    users.map(|it| it.for_query(spec, args).text()).collect()
}

/// Runs `text`, the query in the `args` of SQL or TABLE, for the current client. The reply follows.
pub fn submit(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    text: &[u8],
) -> Flow {
    if !ctx.node.waiting.queries.is_installed {
        return ctx.error(NOT_INSTALLED);
    }
    let tables = json!(ctx.node.catalog.current.tables);
    let dialect = json!(ctx.node.config.values.get("sql-dialect"));
    let format = match ctx.reply.format() {
        ReplyFormat::Resp2 => "resp2",
        ReplyFormat::Resp3 => "resp3",
        ReplyFormat::Line => "line",
        ReplyFormat::Json => "json",
    };
    let is_typed = ctx.is_typed;
    let client = ctx.client();
    let description = json!({
        "text": String::from_utf8_lossy(text),
        "format": format,
        "db": client.modes.db,
        "readers": readers(&client.connection.login, spec, args),
        "may_write": client.connection.login.may_write(),
        "tables": tables,
        "dialect": dialect,
    });
    let query = Query {
        client: ReplyTo {
            conn: client.conn,
            is_silent: client.modes.replies != ReplyMode::On,
            is_typed,
            has_begun: false,
        },
        user: client.connection.login.user.name.clone(),
        description: description.to_string().into_bytes(),
        is_repeated: false,
    };
    ctx.node.waiting.queries.waiting.push_back(query);
    start_waiting(&mut ctx.node.clients, &mut ctx.node.waiting, ctx.net);
    Flow::Later(LateReply::WHEN_DONE)
}

/// Gives the queries that may begin to the connections of the engine that wait.
fn start_waiting(clients: &mut Clients, waiting: &mut Waiting, net: &mut Net<'_, Node>) {
    while let Some(conn) = waiting.queries.ready_engine()
        && let Some(query) = waiting.queries.take_next()
    {
        let description = TaskResult::Bulk(assign(clients, waiting, conn, query));
        net.post(conn, Message::Done(description));
    }
}

/// Gives a query to a connection of the engine, with the user and the database of its client. Returns its description.
fn assign(clients: &mut Clients, waiting: &mut Waiting, conn: ConnId, query: Query) -> Vec<u8> {
    let of_client = |client: &Client| (client.connection.login.clone(), client.modes.db);
    let session = clients.get(query.client.conn).map(of_client);
    if let (Some((login, db)), Some(engine)) = (session, clients.get_mut(conn)) {
        engine.connection.login = login;
        engine.modes.db = db;
    }
    let description = query.description.clone();
    let running = Running {
        query,
        has_output: false,
        paused_at: None,
        is_buffered: false,
    };
    waiting.queries.engines.insert(conn, Task::Query(running));
    description
}

/// REPL SQL NEXT: the next query.
pub fn next(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let queries = &mut ctx.node.waiting.queries;
    match queries.take_next() {
        Some(query) => {
            let description = assign(
                &mut ctx.node.clients,
                &mut ctx.node.waiting,
                ctx.conn,
                query,
            );
            ctx.reply.bulk(&description);
            Flow::Continue
        }
        None => {
            queries.engines.insert(ctx.conn, Task::Ready);
            Flow::Later(LateReply::WHEN_DONE)
        }
    }
}

/// REPL SQL ROWS: a part of the result, as the client receives it.
pub fn rows(ctx: &mut Context<'_, '_, '_>, bytes: &[u8]) -> Flow {
    let Some(Task::Query(running)) = ctx.node.waiting.queries.task(ctx.conn) else {
        return ctx.error("ERR no query");
    };
    let client = running.query.client.conn;
    let is_first = !std::mem::replace(&mut running.has_output, true);
    let is_buffered = running.is_buffered;
    let receiver = running.query.client;
    // A client that is being disconnected gets an error in place of the result.
    if !receiver.is_silent && !closing::has_begun(&ctx.node.clients, ctx.net, client) {
        let begun = (is_first && receiver.has_begun).then(|| bytes.strip_prefix(b"\n"));
        let mut bytes = begun.flatten().unwrap_or(bytes).to_vec();
        let clients = &mut ctx.node.clients;
        if let Some(client) = clients.get_mut(client) {
            client.has_begun_reply = true;
        }
        output::send(clients, ctx.net, client, &mut bytes, Vec::new());
    }
    if is_buffered || !ctx.net.is_congested_of(client) {
        ctx.reply.ok();
        return Flow::Continue;
    }
    if let Some((_, query)) = ctx.node.waiting.queries.query_of(client) {
        query.paused_at = Some(ctx.net.now());
    }
    Flow::Later(LateReply::WHEN_DONE)
}

/// REPL SQL END: the result is complete, or there is an error.
pub fn end(ctx: &mut Context<'_, '_, '_>, error: Option<&[u8]>) -> Flow {
    let task = ctx.node.waiting.queries.task(ctx.conn).map(std::mem::take);
    if let Some(Task::Query(running)) = task {
        let result = error.map_or(TaskResult::Sent, |text| {
            TaskResult::Error(String::from_utf8_lossy(text).into_owned())
        });
        let client = running.query.client.conn;
        let has_sent = running.has_output && !running.query.client.is_silent;
        match error.is_some() && has_sent && !can_end_early(&ctx.node.clients, client) {
            true => ctx.net.abort(client),
            false => ctx.net.post(client, Message::Done(result)),
        }
    }
    start_waiting(&mut ctx.node.clients, &mut ctx.node.waiting, ctx.net);
    ctx.reply.ok();
    Flow::Continue
}

/// The client has read enough of its replies.
pub fn on_drained(cx: &mut Cx<'_, Node>, client: ConnId) {
    if let Some((conn, query)) = cx.app.waiting.queries.query_of(client) {
        query.is_buffered = false;
        if query.paused_at.take().is_some() {
            cx.net.post(conn, Message::Done(TaskResult::Ok));
        }
    }
}

/// Ten times a second: a client that does not read must not keep the engine from other queries, nor from its timeout.
/// Its result is then buffered like any other reply, within the limits of its output.
pub fn tick(cx: &mut Cx<'_, Node>) {
    if cx.app.waiting.queries.engines.is_empty() {
        return;
    }
    // A cancelled query has freed its slot, but the engine may not have asked for the next one.
    start_waiting(&mut cx.app.clients, &mut cx.app.waiting, &mut cx.net);
    let (queries, now) = (&mut cx.app.waiting.queries, cx.net.now());
    let timeout = cx.app.config.values.number("sql-timeout") * 1_000_000_000;
    let is_buffered = |task: &&Task| matches!(task, Task::Query(it) if it.is_buffered);
    let buffered = queries.engines.values().filter(is_buffered).count();
    let mut wanted = queries.waiting.len().saturating_sub(buffered);
    for (&conn, task) in &mut queries.engines {
        let Task::Query(running) = task else { continue };
        let Some(paused) = running.paused_at.map(|it| now - it) else {
            continue;
        };
        if wanted > 0 && paused > PAUSE_NANOS_MAX || (1..paused).contains(&timeout) {
            wanted = wanted.saturating_sub(1);
            running.is_buffered = true;
            running.paused_at = None;
            cx.net.post(conn, Message::Done(TaskResult::Ok));
        }
    }
}

/// A client has ended its input, and may have left. Returns true if its connection is to be closed.
///
/// Programs end it only then, as in Redis. After `echo 'SQL …' | nc -N`, the client waits for its result, which begins
/// with an empty line: that line is sent now, and ends the connection of a client that has left.
pub fn on_end_of_input(cx: &mut Cx<'_, Node>, conn: ConnId) -> bool {
    let queries = &mut cx.app.waiting.queries;
    // The engine has ended. A later query would be lost on this connection.
    if matches!(queries.task(conn), Some(Task::Ready)) {
        return true;
    }
    let waiting = queries.waiting.iter_mut().map(|query| &mut query.client);
    let found = waiting.into_iter().find(|client| client.conn == conn);
    let (client, has_output) = match found {
        Some(client) => (client, false),
        None => match queries.query_of(conn) {
            Some((_, running)) => (&mut running.query.client, running.has_output),
            None => return false,
        },
    };
    if !client.is_typed {
        return true;
    }
    let format = cx.app.clients.get(conn).map(|it| it.modes.format);
    if format == Some(ReplyFormat::Line) && !has_output && !client.has_begun {
        client.has_begun = true;
        cx.net.write_to(conn, b"\n");
    }
    false
}

/// A connection is closed: that of a client, whose query is cancelled, or one of the engine.
pub fn remove(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let queries = &mut cx.app.waiting.queries;
    queries.waiting.retain(|query| query.client.conn != conn);
    if let Some((engine, _)) = queries.query_of(conn) {
        cx.net.abort(engine);
    }
    match queries.engines.remove(&conn) {
        // The client has left, and the query is cancelled.
        Some(Task::Query(running)) if cx.app.clients.get(running.query.client.conn).is_none() => {}
        // The query of another client may be the reason.
        Some(Task::Query(Running {
            mut query,
            has_output: false,
            ..
        })) if !query.is_repeated => {
            query.is_repeated = true;
            queries.waiting.push_front(query);
        }
        Some(Task::Query(running)) => fail(cx, running.query.client.conn, running.has_output),
        Some(Task::Scan(scan)) => cx.app.engine.cancel_reader(scan.reader),
        _ => {}
    }
}

/// Whether an error can follow a part of a client's result. Only text has no length in front of it.
fn can_end_early(clients: &Clients, client: ConnId) -> bool {
    (clients.get(client)).is_some_and(|it| it.modes.format == ReplyFormat::Line)
}

/// Reports to a client that the engine was lost.
fn fail(cx: &mut Cx<'_, Node>, client: ConnId, has_output: bool) {
    if has_output && !can_end_early(&cx.app.clients, client) {
        return cx.net.abort(client);
    }
    if has_output {
        cx.net.write_to(client, b"\n");
    }
    let error = TaskResult::Error(ENGINE_LOST.to_owned());
    cx.net.post(client, Message::Done(error));
}

/// The process of the engine has ended. Queries wait for the next one, unless this one could not start. `how`: for the
/// log.
pub fn on_engine_exit(cx: &mut Cx<'_, Node>, how: &str) {
    if cx.app.lifecycle.stopping == Stopping::No {
        log::warn!("the SQL engine has ended: {how}; starting it again");
    }
    cx.app.waiting.queries.is_starting = false;
    if !std::mem::take(&mut cx.app.waiting.queries.has_connected) {
        for query in std::mem::take(&mut cx.app.waiting.queries.waiting) {
            fail(cx, query.client.conn, false);
        }
    }
}
