//! From a request to its handler: find the command, check whether it may run now, run it, account for it.
//!
//! The checks have Redis's order, because only the first error is returned: unknown command, wrong number of arguments,
//! rights of the user, subscribed client, pause, transaction. A command that is rejected while a transaction is being
//! typed makes it fail.

use crate::cluster::{route, transaction as cluster_transaction};
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::command::{parse, resolve, table};
use crate::node::client::ReplyMode;
use crate::node::context::{Context, DelayedReply, Flow, Observer, RequestCost, Wait};
use crate::node::{Node, invalidation, later, monitor, read, script, slowlog, write};
use crate::wire::number;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::commands::{cluster, pubsub, transaction};
use super::handlers::{Handler, handler, only_reports};
use super::{access, audit};

/// The error of commands before all data are in memory.
const LOADING: &str = "LOADING Marline is loading the dataset in memory";
/// The error of commands between nodes.
const ONLY_NODES: &str = "NOPERM only nodes may send this command, after REPL HELLO";
/// Longest request that is timed as part of a run, in bytes.
const QUICK_BYTES_MAX: usize = 4096;

/// Runs one request of `request_bytes` bytes.
pub fn request(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, request_bytes: usize) -> Flow {
    let found = find(ctx, args);
    // Only commands on keys can be part of a batch; all others run after the pending replies.
    let is_on_keys = matches!(found, Ok(spec)
        if spec.is(flag::WRITE | flag::READONLY) && spec.group != Group::Scripting
            || script::is_script(spec.id));
    if ctx.client().pending.count > 0 && !is_on_keys {
        return Flow::Drain;
    }
    let spec = match found {
        Ok(spec) if let Some(numbers) = numbered(spec, args) => {
            return once(ctx, numbers, args.skip(4), request_bytes);
        }
        Ok(spec) => spec,
        Err(_) if is_http(args) => return reject_http(ctx),
        Err((spec, text)) => {
            let before = ctx.reply.len();
            let flow = reject(ctx, spec, &text);
            add_syntax(ctx, args, before);
            return flow;
        }
    };
    if !ctx.client().connection.login.is_unlimited
        && let Some(text) = access::denial(ctx, spec, args)
    {
        return match ctx.client().pending.count {
            0 => reject(ctx, Some(spec), text.as_bytes()),
            _ => Flow::Drain,
        };
    }
    if ctx.node.is_loading() && !spec.is(flag::LOADING) {
        return reject(ctx, Some(spec), LOADING.as_bytes());
    }
    let (now, client) = (ctx.net.now(), ctx.client());
    client.connection.active = now;
    client.connection.last_command = Some(spec.id);
    let (db, is_plain) = (client.modes.db, client.is_plain());
    ctx.db = db;
    if ctx.node.waiting.pause.is_some() && is_paused(ctx, spec) {
        return Flow::Paused;
    }
    let is_timed = begin_accounting(ctx, spec, request_bytes);
    let (before, errors) = (ctx.reply.len(), ctx.reply.errors());
    let flow = match is_plain {
        true => run(ctx, spec, args),
        false => run_with_modes(ctx, spec, args),
    };
    if audit::is_audited(spec) && !matches!(flow, Flow::Locked | Flow::Drain) {
        audit::command(ctx, spec, args, only_reports(spec));
    }
    if flow.is_unfinished() {
        return flow;
    }
    if ctx.reply.errors() != errors {
        ctx.count_error(spec.id, before);
        add_syntax(ctx, args, before);
    }
    ctx.count(spec.id);
    if is_timed {
        let took_us = ctx.end_run() / 1_000;
        slowlog::record(ctx, spec, args, took_us);
        ctx.node.record_command_latency(spec, took_us);
    }
    flow
}

/// The error of an invalid request, and its command if that is known.
type Invalid = (Option<&'static CommandSpec>, Vec<u8>);

/// The command of a request.
#[inline]
fn find(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Result<&'static CommandSpec, Invalid> {
    match look_up(ctx, args.at(0)) {
        Some(spec) if resolve::has_subcommand(spec, args) => {
            resolve::subcommand(spec, args).map_err(|text| (Some(spec), text))
        }
        Some(spec) if !spec.takes(args.len()) => {
            Err((Some(spec), resolve::wrong_arity(spec).into_bytes()))
        }
        Some(spec) if parse::exceeds_databases(spec, args, ctx.node.config.options.databases) => {
            Err((Some(spec), parse::NO_SUCH_DATABASE.into()))
        }
        Some(spec) => Ok(spec),
        None => Err((None, resolve::unknown(args))),
    }
}

/// The attempt and the id of a valid REPL ONCE.
fn numbered(spec: &CommandSpec, args: Args<'_>) -> Option<(u64, u64)> {
    if spec.id != CommandId::ReplOnce {
        return None;
    }
    let command = resolve::command(args.skip(4))?;
    let is_known = command.id == CommandId::Exec || resolve::removes_elements(command);
    let numbers = (
        number::parse_u64(args.at(2))?,
        number::parse_u64(args.at(3))?,
    );
    is_known.then_some(numbers)
}

/// REPL ONCE: runs a command with an id. The rights of the client are checked for that command.
fn once(
    ctx: &mut Context<'_, '_, '_>,
    (attempt, id): (u64, u64),
    command: Args<'_>,
    request_bytes: usize,
) -> Flow {
    let before = ctx.request;
    (ctx.request.id, ctx.request.is_repeated) = (Some(id), attempt > 1);
    let flow = request(ctx, command, request_bytes);
    (ctx.request.id, ctx.request.is_repeated) = (before.id, before.is_repeated);
    flow
}

/// Notes how the present request is accounted for. Returns whether it is timed individually.
fn begin_accounting(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, bytes: usize) -> bool {
    let is_quick = is_short(spec) && bytes <= QUICK_BYTES_MAX;
    let is_timed = !is_quick || ctx.node.metrics.times_each;
    if is_timed {
        ctx.end_run();
    }
    ctx.request = RequestCost {
        bytes,
        is_timed,
        reserved: None,
        id: ctx.request.id,
        is_repeated: ctx.request.is_repeated,
    };
    is_timed
}

/// The command with this name. In a pipeline it is most likely the previous one.
fn look_up(ctx: &mut Context<'_, '_, '_>, name: &[u8]) -> Option<&'static CommandSpec> {
    let last = ctx.client().connection.last_command.map(table::spec);
    last.filter(|spec| is_short(spec) && spec.name.as_bytes().eq_ignore_ascii_case(name))
        .or_else(|| table::find(name).filter(|spec| !spec.is_subcommand()))
}

/// Whether a command always takes a short time, so that it can be timed as part of a run. No subcommand does.
fn is_short(spec: &CommandSpec) -> bool {
    spec.is(flag::FAST) || spec.id == CommandId::Set
}

/// Whether a request is HTTP: another site's page may be using the client's browser to send commands. Browsers end
/// every request line with the version, and encode blanks before it.
fn is_http(args: Args<'_>) -> bool {
    let version = args.get(2);
    version.is_some_and(|version| version.starts_with(b"HTTP/")) || parse::is(args.at(0), "HOST:")
}

/// Adds the syntax of the command to an error about its arguments, if a person may have typed it. Programs compare
/// the text of such errors with Redis's.
fn add_syntax(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, before: usize) {
    const ERRORS: [&[u8]; 4] = [
        b"-ERR syntax error",
        b"-ERR wrong number of arguments",
        b"{\"error\":\"ERR syntax error",
        b"{\"error\":\"ERR wrong number of arguments",
    ];
    let reply = ctx.reply.written_from(before);
    if ctx.is_typed && ERRORS.iter().any(|error| reply.starts_with(error)) {
        ctx.reply.extend_error(&resolve::syntax_hint(args));
    }
}

fn reject_http(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let address = &ctx.client().connection.peer;
    log::warn!("closing client {address}: HTTP request on the command port");
    ctx.reply
        .error("ERR Protocol error: this port does not speak HTTP");
    Flow::Close
}

fn reject(ctx: &mut Context<'_, '_, '_>, spec: Option<&CommandSpec>, text: &[u8]) -> Flow {
    let client = ctx.client();
    if let Some(transaction) = &mut client.transaction {
        transaction.is_broken = true;
    }
    invalidation::end_exception(client, spec);
    let stats = &mut ctx.node.metrics.stats;
    if let Some(spec) = spec {
        stats.of(spec.id).rejected += 1;
    }
    stats.count_error(text);
    let before = ctx.reply.len();
    if spec.is_some_and(|spec| spec.id == CommandId::Exec) {
        transaction::abort(ctx, text);
    } else {
        ctx.reply.error_bytes(text);
    }
    apply_reply_mode(ctx, before);
    Flow::Continue
}

/// Removes the reply after the first `before` bytes if CLIENT REPLY asks for it.
fn apply_reply_mode(ctx: &mut Context<'_, '_, '_>, before: usize) {
    let mode = ctx.client().modes.replies;
    if mode != ReplyMode::On {
        ctx.reply.truncate(before);
    }
    if mode == ReplyMode::SkipNext {
        ctx.client().modes.replies = ReplyMode::On;
    }
}

/// Whether CLIENT PAUSE holds this command back.
fn is_paused(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec) -> bool {
    let now = ctx.net.now();
    let Some(pause) = ctx.node.waiting.pause else {
        return false;
    };
    if pause.until <= now {
        ctx.node.end_pause(ctx.net);
        return false;
    }
    let is_exempt = matches!(
        spec.id,
        CommandId::ClientUnpause | CommandId::ClientPause | CommandId::Quit | CommandId::Reset
    );
    let is_queued = ctx.client().transaction.is_some() && spec.id != CommandId::Exec;
    let is_write = spec.is(flag::WRITE)
        || script::is_script(spec.id)
        || matches!(
            spec.id,
            CommandId::Publish | CommandId::Spublish | CommandId::Exec
        );
    !is_exempt && !is_queued && (pause.includes_reads || is_write)
}

/// Runs a command of a client that is subscribed, has begun a transaction, or has set CLIENT REPLY or NO-TOUCH.
fn run_with_modes(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'_>,
) -> Flow {
    let client = ctx.client();
    if client.modes.format == ReplyFormat::Resp2
        && client.is_subscribed()
        && !pubsub::is_allowed_while_subscribed(spec.id)
    {
        let text = pubsub::not_allowed_text(spec);
        return reject(ctx, Some(spec), text.as_bytes());
    }
    if client.transaction.is_some() {
        // A command that changes replies or their format has no place within a reply.
        if spec.is(flag::NO_MULTI) {
            let text = b"ERR Command not allowed inside a transaction";
            return reject(ctx, Some(spec), text);
        }
        let runs_now = matches!(
            spec.id,
            CommandId::Exec
                | CommandId::Discard
                | CommandId::Multi
                | CommandId::Watch
                | CommandId::Quit
                | CommandId::Reset
        );
        if !runs_now {
            return queue(ctx, spec, args);
        }
    }
    let modes = ctx.client().modes;
    let before = ctx.reply.len();
    invalidation::on_request(ctx.node, ctx.conn, spec, args);
    ctx.node.engine.keyspace.set_touching(!modes.no_touch);
    let flow = run(ctx, spec, args);
    ctx.node.engine.keyspace.set_touching(true);
    let is_retried = matches!(flow, Flow::Locked | Flow::Drain);
    if !is_retried {
        invalidation::end_exception(ctx.client(), Some(spec));
    }
    if spec.id != CommandId::ClientReply && !is_retried {
        apply_reply_mode(ctx, before);
    }
    match flow {
        Flow::Wait(wait) if modes.replies != ReplyMode::On => Flow::Wait(Wait {
            answer: DelayedReply::Nothing,
            ..wait
        }),
        flow => flow,
    }
}

/// Adds a command to the client's transaction.
fn queue(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    if let Err(text) = cluster_transaction::check_queued(ctx, spec, args) {
        return reject(ctx, Some(spec), text.as_bytes());
    }
    let Some(transaction) = &mut ctx.client().transaction else {
        return Flow::Continue;
    };
    transaction.queue(args);
    let bytes = transaction.bytes();
    if bytes > ctx.node.config.options.request_bytes_max {
        let address = &ctx.client().connection.peer;
        log::warn!(
            "closing client {address}: its transaction of {bytes} bytes exceeds client-query-buffer-limit"
        );
        ctx.reply
            .error("ERR the transaction is larger than client-query-buffer-limit");
        return Flow::Close;
    }
    let before = ctx.reply.len();
    ctx.reply.simple("QUEUED");
    apply_reply_mode(ctx, before);
    Flow::Continue
}

/// Runs a command that may run: now, on another node, or as part of the next batch.
fn run(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    if !is_reported_later(spec) {
        monitor::report(ctx, spec, args);
    }
    if ctx.is_typed
        && let Some(Err(error)) = parse::data(spec, args, ctx.node.engine.time(), ctx.db)
        && error.without_key.is_none()
    {
        // Answered here, where `add_syntax` follows, and not in a batch or by another node.
        if ctx.client().pending.count > 0 {
            return Flow::Drain;
        }
        ctx.reply.error_bytes(&error.text);
        return Flow::Continue;
    }
    if ctx.node.peers.is_some()
        && let Some(flow) = route::route(ctx, spec, args)
    {
        return flow;
    }
    if script::is_script(spec.id) {
        return handle(ctx, spec, args);
    }
    match parse::data(spec, args, ctx.node.engine.time(), ctx.db) {
        Some(_) if is_disabled(ctx.node, spec) => ctx.error(cluster::DISABLED),
        Some(Ok(command)) if command.runs_on_leader() => write::write(ctx, spec, &command, args),
        _ if ctx.client().pending.count > 0 => write::read_later(ctx, spec, args, true),
        Some(Ok(command)) => {
            read::read_parsed(ctx, &command);
            later::start(ctx, spec)
        }
        Some(Err(error)) => {
            read::reject_arguments(ctx, spec, args, &error);
            Flow::Continue
        }
        None => handle(ctx, spec, args),
    }
}

/// Whether a command reads the keys of a slot on a node that belongs to no cluster.
fn is_disabled(node: &Node, spec: &CommandSpec) -> bool {
    spec.group == Group::Cluster && spec.parser.is_some() && !node.is_clustered()
}

/// Runs a command that changes no key, in its place in a batch.
pub fn execute(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    if is_disabled(ctx.node, spec) {
        return ctx.error(cluster::DISABLED);
    }
    match read::read(ctx, spec, args) {
        true => later::start(ctx, spec),
        false => handle(ctx, spec, args),
    }
}

/// Runs the handler of a command that is not on keys.
fn handle(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    let Some(command) = spec.id.server_command() else {
        return Flow::Continue;
    };
    let flow = match handler(command) {
        Handler::Report(report) => {
            let observer = Observer {
                node: ctx.node,
                net: ctx.net,
                conn: ctx.conn,
            };
            report(&observer, args, &mut ctx.reply);
            Flow::Continue
        }
        Handler::Connection(run) => {
            let client = ctx.node.clients.get_mut(ctx.conn);
            client.map_or(Flow::Close, |client| run(client, args, &mut ctx.reply))
        }
        Handler::Transaction(run) => run(ctx, execute),
        Handler::Peer(_) if ctx.client().peer.is_none() => ctx.error(ONLY_NODES),
        Handler::Peer(run) | Handler::Admin(run) => run(ctx, args),
    };
    if is_reported_later(spec) && flow != Flow::Locked && !ctx.in_transaction {
        monitor::report(ctx, spec, args);
    }
    flow
}

/// Whether MONITOR shows a command after it has run: EXEC follows the commands of its transaction, and a command that
/// waited for the hash of a password is shown once.
fn is_reported_later(spec: &CommandSpec) -> bool {
    matches!(
        spec.id,
        CommandId::Exec | CommandId::Auth | CommandId::Hello
    )
}
