//! From a request to its handler: find the command, check whether it may run now, run it, account for it.
//!
//! The checks have Redis's order, because only the first error is returned: unknown command, wrong number of arguments,
//! rights of the user, long script, subscribed client, pause, transaction. A command that is rejected while a
//! transaction is being typed makes it fail.

use crate::cluster::repair;
use crate::cluster::route::{self, Route};
use crate::cluster::sessions;
use crate::cluster::transaction as cluster_transaction;
use crate::command::id::CommandId;
use crate::command::session::{OF_BALANCER, RequestId};
use crate::command::spec::{CommandSpec, Group, flag};
use crate::command::{parse, resolve, table};
use crate::exec::account;
use crate::exec::admit::OUT_OF_MEMORY;
use crate::exec::command::Step;
use crate::exec::unit::{self, Place};
use crate::node::Node;
use crate::node::clients::client::{Client, ReplyMode};
use crate::node::context::{Attempt, Context, DelayedReply, Flow, Request, Wait};
use crate::node::peers::OWN_IDS_VERSION;
use crate::node::pubsub::{invalidation, monitor};
use crate::wire::number;
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::commands::{pubsub, transaction};
use super::handlers::{handle, only_reports};
use super::{access, audit};

/// The error of commands before all data are in memory.
const LOADING: &str = "LOADING Marline is loading the dataset in memory";
/// The error of a numbered request before the node knows that all members have sessions.
const NO_SESSIONS: &str =
    "TRYAGAIN this node accepts no numbered requests yet: the command was not executed";

/// Runs one request of `request_bytes` bytes.
pub fn request(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, request_bytes: usize) -> Flow {
    let found = find(ctx, args);
    let (maxmemory, client) = (ctx.node.config.options.memory.bytes_max, ctx.client());
    let is_unlimited = client.connection.login.is_unlimited;
    let may_run =
        |spec: &&CommandSpec| may_follow(client, spec) && !client.pending.is_full(maxmemory);
    if client.pending.count > 0 && !found.as_ref().is_ok_and(may_run) {
        return Flow::Drain;
    }
    let spec = match found {
        Ok(spec)
            if spec.id == CommandId::ReplOnce
                && let Some(once) = parse_once(ctx, args) =>
        {
            return run_once(ctx, once, args.skip(4), request_bytes);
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
    if !is_unlimited && let Some(text) = access::denial(ctx, spec, args) {
        return match ctx.client().pending.count {
            0 => reject(ctx, Some(spec), text.as_bytes()),
            _ => Flow::Drain,
        };
    }
    if ctx.node.is_loading()
        && let Some(text) = refusal_while_loading(ctx.node, spec)
    {
        // After a refused AUTH or SELECT, later commands would run as another user or in another database.
        let is_setting = spec.is(flag::LOADING);
        let flow = reject(ctx, Some(spec), text.as_bytes());
        return if is_setting { Flow::Close } else { flow };
    }
    if let Some(script) = &ctx.node.waiting.script
        && let Some(text) = script.refusal(spec, args)
    {
        return reject(ctx, Some(spec), text.as_bytes());
    }
    let (now, client) = (ctx.net.now(), ctx.client());
    client.connection.active = now;
    client.connection.last_command = Some(spec.id);
    let (db, is_plain) = (client.modes.db, client.is_plain());
    ctx.db = db;
    if ctx.node.waiting.pause.is_some() && is_paused(ctx, spec, args) {
        return Flow::Paused;
    }
    ctx.request.bytes = request_bytes;
    let (before, errors) = (ctx.reply.len(), ctx.reply.errors());
    let flow = match is_plain {
        true => run(ctx, spec, args),
        false => run_with_modes(ctx, spec, args),
    };
    if audit::is_audited(spec) && !matches!(flow, Flow::Locked | Flow::Drain) {
        audit::command(ctx, spec, args, only_reports(spec));
    }
    if ctx.reply.errors() != errors {
        add_syntax(ctx, args, before);
    }
    flow
}

/// Why a command may not run before the data are loaded. If the stored users are lost, no command may.
#[cold]
fn refusal_while_loading(node: &Node, spec: &CommandSpec) -> Option<String> {
    match (repair::pending(node), spec.is(flag::LOADING)) {
        (None, may_run) => (!may_run).then(|| LOADING.to_owned()),
        (Some(repair), true) if repair.knows_users => None,
        (Some(_), _) => Some(repair::waiting_text(node)),
    }
}

/// Whether a command may run before the pending replies of its client are sent: it is on keys, part of a
/// transaction, or independent of all others.
fn may_follow(client: &Client, spec: &CommandSpec) -> bool {
    let is_on_keys =
        spec.is(flag::WRITE | flag::READONLY) && spec.group != Group::Scripting || spec.is_script();
    let is_allowed = match spec.id {
        CommandId::Multi | CommandId::ReplOnce | CommandId::Ping | CommandId::Echo => true,
        // Pending commands carry their database.
        CommandId::Select => true,
        CommandId::Quit | CommandId::Reset => false,
        _ => client.transaction.is_some(),
    };
    // MIGRATE sends the committed state of its keys.
    (is_on_keys || is_allowed) && spec.id != CommandId::Migrate
}

/// The error of an invalid request, and its command if that is known.
type Invalid = (Option<&'static CommandSpec>, Vec<u8>);

/// The command of a request.
#[inline]
fn find(ctx: &Context<'_, '_, '_>, args: Args<'_>) -> Result<&'static CommandSpec, Invalid> {
    match table::find(args.at(0)).filter(|spec| !spec.is_subcommand()) {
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

/// The request that a valid REPL ONCE describes. Its id is `session:number`, or a number that the client uses once.
fn parse_once(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Request> {
    let (attempt, text) = (number::parse_u64(args.at(2))?, args.at(3));
    let command = resolve::command(args.skip(4))?;
    if !resolve::is_unit(command) || ctx.request.id.is_some() {
        return None;
    }
    let (version, login) = (ctx.node.common_version(), &ctx.client().connection.login);
    let (session, number) = match memchr::memchr(b':', text) {
        Some(at) => (
            number::parse_u64(&text[..at])? | OF_BALANCER,
            number::parse_u64(&text[at + 1..]).filter(|number| (1..u64::MAX).contains(number))?,
        ),
        None if version >= OWN_IDS_VERSION => (login.request_id(number::parse_u64(text)?), 0),
        // During an upgrade, another attempt may run on a node that takes the id as it is.
        None => (number::parse_u64(text)?, 0),
    };
    let is_withdrawn = attempt == 0 && number > 0 && command.id == CommandId::Exec;
    Some(Request {
        bytes: 0,
        id: Some(RequestId {
            session,
            number,
            owner: login.owner(),
        }),
        is_repeated: attempt > 1 || is_withdrawn,
        attempt: if is_withdrawn {
            Attempt::Withdraw
        } else {
            Attempt::Wait
        },
    })
}

/// REPL ONCE: runs a command with an id. The permissions of the client are checked for that command.
fn run_once(
    ctx: &mut Context<'_, '_, '_>,
    once: Request,
    command: Args<'_>,
    request_bytes: usize,
) -> Flow {
    if once.id.is_some_and(|id| id.number > 0) && !sessions::has_sessions(ctx.node) {
        // The commands that follow must not overtake this one, which the balancer sends to another node.
        return match ctx.client().pending.count {
            0 => ctx.error(NO_SESSIONS).or(Flow::Close),
            _ => Flow::Drain,
        };
    }
    let before = std::mem::replace(&mut ctx.request, once);
    let flow = request(ctx, command, request_bytes);
    ctx.request = before;
    flow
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
    let before = ctx.reply.len();
    account::reject(ctx, spec, text);
    if spec.is_some_and(|spec| spec.id == CommandId::Exec) {
        ctx.reply.truncate(before);
        transaction::abort(ctx, text);
    }
    apply_reply_mode(ctx, before);
    Flow::Continue
}

/// Removes the reply after the first `before` bytes if CLIENT REPLY asks for it.
fn apply_reply_mode(ctx: &mut Context<'_, '_, '_>, before: usize) {
    let mode = ctx.client().modes.replies;
    // Confirmations of subscriptions are push messages, not replies.
    let is_push = ctx
        .client()
        .connection
        .last_command
        .is_some_and(pubsub::confirms)
        && !reply::is_error(ctx.reply.written_from(before));
    if mode != ReplyMode::On && !is_push {
        ctx.reply.truncate(before);
    }
    if mode == ReplyMode::SkipNext {
        ctx.client().modes.replies = ReplyMode::On;
    }
}

/// Whether CLIENT PAUSE holds this command back.
fn is_paused(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> bool {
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
    // A balancer would give up a node that leaves these unanswered.
    let is_probe = matches!(spec.id, CommandId::ClusterSlots | CommandId::ReplAck)
        || spec.id == CommandId::Info && args.iter().any(|word| parse::is(word, "NODES"));
    // Replication continues. The commands that other nodes forward wait at their admission.
    let is_of_node = ctx.client().peer.is_some() || spec.id == CommandId::ReplHello;
    if is_exempt || is_probe || is_of_node {
        return false;
    }
    let Some(transaction) = ctx.client().transaction.take() else {
        return pause.includes_reads || may_write(ctx, spec, args);
    };
    let mut queued = transaction.queued.iter().map(OwnedArgs::args);
    let writes = |args| resolve::command(args).is_some_and(|spec| may_write(ctx, spec, args));
    let is_held_back = spec.id == CommandId::Exec && (pause.includes_reads || queued.any(writes));
    ctx.client().transaction = Some(transaction);
    is_held_back
}

/// Whether CLIENT PAUSE WRITE concerns a command.
fn may_write(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> bool {
    spec.is(flag::WRITE)
        || spec.is_script() && Step::parse(ctx, spec, args).needs(spec, args).may_write
        || matches!(spec.id, CommandId::Publish | CommandId::Spublish)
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
    // EXEC decides in a cluster, by the memory of the leader; and for a balancer, which may repeat what was executed.
    let can_evict = ctx.node.config.options.memory.eviction.is_some();
    if spec.is(flag::DENYOOM)
        && !can_evict
        && ctx.node.peers.is_none()
        && ctx.node.excess_bytes() > 0
        && !ctx.client().connection.is_proxied
    {
        return reject(ctx, Some(spec), OUT_OF_MEMORY.as_bytes());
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

/// Runs a command that may run, on this node or on another one.
#[inline]
fn run(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, args: Args<'_>) -> Flow {
    let place = match ctx.node.peers {
        None => Place::Leader(0),
        Some(_) if ctx.is_typed && has_invalid_arguments(ctx, spec, args) => Place::Node,
        Some(_) => match route::route(ctx, spec, args) {
            Route::Here(place) => place,
            Route::Done(flow) => {
                if matches!(flow, Flow::Pending | Flow::Barrier) {
                    monitor::report(ctx, spec, args);
                }
                return flow;
            }
        },
    };
    unit::command(ctx, spec, args, place, handle)
}

/// Whether a command fails whatever its keys hold. It is answered here, where `add_syntax` follows.
fn has_invalid_arguments(ctx: &Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> bool {
    let parsed = parse::data(spec, args, ctx.node.engine.time(), ctx.db);
    matches!(parsed, Some(Err(error)) if error.without_key.is_none())
}
