//! Transactions and watches in a cluster: they run where their keys are led.
//!
//! ```text
//!   WATCH k    ─▶ WATCH client k          ─▶ leader: remembers it for the link and the client
//!   MULTI, SET k v, GET k                    (kept here)
//!   EXEC       ─▶ EXEC client SET.. GET.. ─▶ leader: all changes in one entry of the shard, or nil
//! ```
//!
//! - All keys of a transaction and all watched keys are in one shard. A command that violates this is rejected when it
//!   is typed, and the transaction fails; nothing of it is executed.
//! - Commands without keys run on the leader's node if it does not matter where they run; otherwise they are allowed
//!   only in transactions without keys, which run here.
//! - A watch is valid as long as its link is open and the leader leads in the same term. Otherwise EXEC returns nil.
//! - The leader knows a client by its id on its node, 8 bytes, little-endian; empty if it watches nothing. EXEC also
//!   has the number of watched keys, 4 bytes: a new leader does not know those that were watched before its election.
//! - If the leader is lost, EXEC is repeated with its id. Among nodes without sessions, only a transaction of single
//!   writes has one: 8 bytes after that number.

use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::spec::{CommandSpec, Keys, flag};
use crate::command::{parse, resolve, table};
use crate::engine::keyspace::{DbKey, View};
use crate::exec::account::{self, Shown};
use crate::exec::command::Handle;
use crate::exec::unit::{self, Place};
use crate::exec::{call, hold};
use crate::node::Node;
use crate::node::clients::held::READ;
use crate::node::context::{Attempt, Context, Flow};
use crate::node::peers::frames;
use crate::node::peers::request::{ForwardedRequest, PendingReply};
use crate::node::peers::{KEPT_REPLIES_VERSION, SESSIONS_VERSION};
use crate::node::pubsub::invalidation;
use crate::node::pubsub::monitor;

use crate::node::clients::transaction::{LeaderTerm, Transaction, Watcher};

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::{self, Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::{bootstrap, forward, route, sessions};

/// The error of a key in another shard than those before.
const CROSSSLOT: &str =
    "CROSSSLOT Keys in a transaction don't hash to the same shard: give them a common {tag}";
/// The error of a command on all keys.
const ALL_KEYS: &str =
    "CROSSSLOT Command about all keys not allowed inside a transaction: they are in several shards";
/// The error of a command that would run on another node than the client's.
const NOT_HERE: &str =
    "ERR Command not allowed inside a transaction with keys: those may be led by another node";

/// Checks whether a command can be queued in the client's transaction, and notes its shard there.
///
/// # Errors
/// Why it cannot.
pub fn check_queued(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Result<(), String> {
    if ctx.node.peers.is_none() {
        return Ok(());
    }
    let is_on_all_keys = spec.is_on_all_keys();
    let is_script = spec.is_script();
    let has_keys = is_on_all_keys
        || is_script
        || spec.keys != Keys::NONE && spec.is(flag::WRITE | flag::READONLY);
    if has_keys && route::has_no_map(ctx.node) {
        return Err(bootstrap::waiting_text(ctx.node));
    }
    if let Some(text) = route::feature_error(ctx.node, ctx.db, spec, args) {
        return Err(text.to_owned());
    }
    if is_on_all_keys && ctx.node.engine.keyspace.count() > 1 {
        return Err(ALL_KEYS.to_owned());
    }
    let watched = watched_shard(ctx);
    let shard = match has_keys {
        true if is_script => {
            let [keys, _] = call::split_arguments(spec.id, args)?;
            let first = route::shard_of_keys(ctx.node, keys.iter())?;
            let transaction = ctx.client().transaction.as_ref();
            let before = transaction.and_then(|transaction| transaction.shard);
            first.or(before).or(watched).or(Some(0))
        }
        true => {
            let shard = route::shard_of(ctx.node, spec, args);
            Some(shard.ok_or_else(|| route::CROSSSLOT.to_owned())?)
        }
        false => None,
    };
    let Some(transaction) = &mut ctx.client().transaction else {
        return Ok(());
    };
    let before = transaction.shard.or(watched);
    match (shard, before) {
        (None, _) if runs_anywhere(spec) => {}
        (None, None) => transaction.is_local = true,
        (None, Some(_)) => return Err(NOT_HERE.to_owned()),
        (Some(_), _) if transaction.is_local => return Err(NOT_HERE.to_owned()),
        (Some(shard), Some(before)) if shard != before => return Err(CROSSSLOT.to_owned()),
        (Some(_), _) => transaction.shard = shard,
    }
    Ok(())
}

/// Whether a command without keys can run on the leader: it does not concern the connection, and changes no node.
fn runs_anywhere(spec: &CommandSpec) -> bool {
    let container = spec.name.split('|').next().unwrap_or_default();
    let is_report = matches!(
        spec.id,
        CommandId::ConfigGet
            | CommandId::FunctionList
            | CommandId::FunctionStats
            | CommandId::FunctionDump
            | CommandId::SlowlogGet
            | CommandId::SlowlogLen
            | CommandId::ClusterKeyslot
    );
    is_report
        || matches!(
            container,
            "ping"
                | "echo"
                | "publish"
                | "spublish"
                | "time"
                | "select"
                | "unwatch"
                | "info"
                | "pubsub"
                | "script"
                | "command"
                | "memory"
                | "lastsave"
                | "role"
                | "wait"
                | "waitaof"
        )
}

/// The shard of the keys that the client watches.
fn watched_shard(ctx: &mut Context<'_, '_, '_>) -> Option<u16> {
    let client = ctx.node.clients.get(ctx.conn)?;
    let (_, key) = client.watched.keys.keys().next()?;
    Some(ctx.node.engine.keyspace.shard_of(key))
}

/// EXEC of a transaction that needs a leader. `None`: it runs on this node.
pub fn exec(ctx: &mut Context<'_, '_, '_>, transaction: &Transaction) -> Option<Flow> {
    ctx.node.peers.as_ref()?;
    let watched = watched_shard(ctx);
    // Only a shard can keep the reply, so that a repeated transaction does not publish again.
    let is_numbered = ctx.request.id.is_some() && !transaction.is_local;
    let publishes = |args: &OwnedArgs| {
        let spec = resolve::command(args.args());
        spec.is_some_and(|spec| matches!(spec.id, CommandId::Publish | CommandId::Spublish))
    };
    let first = || (is_numbered && transaction.queued.iter().any(publishes)).then_some(0);
    let shard = transaction.shard.or(watched).or_else(first)?;
    // If the writes before it are undone here, the balancer repeats them: EXEC must not reach the next leader first.
    let may_overtake = ctx.client().pending.has_held && ctx.request.id.is_some();
    if may_overtake
        || route::has_pending(ctx, shard) && !ctx.node.engine.keyspace.is_leader(shard)
        || !sessions::number_reads(ctx.node, ctx.conn)
    {
        return Some(Flow::Drain);
    }
    let mut queued = transaction.queued.iter().map(OwnedArgs::args);
    let is_repeatable = watched.is_none()
        && queued.all(resolve::is_single_write)
        && matches!(ctx.reply.format(), ReplyFormat::Resp2 | ReplyFormat::Resp3)
        && (KEPT_REPLIES_VERSION..SESSIONS_VERSION).contains(&ctx.node.common_version());
    let request = (ctx.request.id).map_or_else(|| ctx.net.random(), RequestId::token);
    let has_lost_watches = ctx.request.attempt == Attempt::Withdraw;
    let client = ctx.client();
    let (id, keys) = (client.id.to_le_bytes(), client.watched.keys.len() as u32);
    // No leader knows so many watched keys.
    let keys = if has_lost_watches { u32::MAX } else { keys };
    let id = if keys > 0 { &id[..] } else { &[] };
    let mut numbers = keys.to_le_bytes().to_vec();
    if is_repeatable {
        numbers.extend(request.to_le_bytes());
    }
    let mut args = frames::command(&[b"EXEC", id, &numbers]);
    let db = ctx.db;
    for queued in transaction.queued.iter().map(OwnedArgs::args) {
        args.push(&encode_part(ctx, queued));
    }
    let selected = Some(std::mem::replace(&mut ctx.db, db)).filter(|&selected| selected != db);
    ctx.client().pending.selected = selected;
    failpoint::reach(Point::TransactionForwarded);
    // EXEC ends the watches on the leader.
    ctx.client().watched.keys.clear();
    ctx.client().last_write = Some(shard);
    let (exec, args) = (CommandId::Exec, args.args());
    let flow = match is_repeatable {
        true => forward::forward_repeatable(ctx, exec, args, shard),
        false => forward::forward_as(ctx, exec, args, shard, true),
    };
    // The next command needs the database.
    Some(if selected.is_some() {
        Flow::Barrier
    } else {
        flow
    })
}

/// Accounts for a command of a transaction that is forwarded, and returns it as the leader expects it.
fn encode_part(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Box<[u8]> {
    let Some(spec) = resolve::command(args) else {
        return frames::encode_args(args);
    };
    monitor::report(ctx, spec, args);
    ctx.count(spec.id);
    match spec.id {
        CommandId::Select => ctx.db = parse::selected(args).unwrap_or(ctx.db),
        // A later command may call it. An error is reported by the leader.
        CommandId::ScriptLoad => drop(ctx.node.scripts.add(args.at(2), true)),
        _ => {}
    }
    match spec.is_script().then(|| call::parse(ctx, spec, args)) {
        Some(Ok(call)) => {
            invalidation::on_read(ctx.node, ctx.conn, call.keys.iter());
            frames::encode_args(call.encode(ctx.node).args())
        }
        Some(Err(text)) => {
            frames::encode_args(frames::command(&[b"EVAL", b"e", text.as_bytes()]).args())
        }
        None => frames::encode_args(args),
    }
}

/// The reply to EXEC. If the transaction has run, the client has the database that it has selected.
pub fn on_exec_reply(node: &mut Node, pending: &PendingReply, bytes: &[u8]) {
    let Some(client) = node.clients.get_mut(pending.conn) else {
        return;
    };
    let is_last = pending.number + 1 == client.pending.queue.assigned();
    if let Some(db) = client.pending.selected.take_if(|_| is_last)
        && !reply::is_error(bytes)
        && *bytes != reply::encoded_nil_array(pending.format)
    {
        client.modes.db = db;
    }
}

/// WATCH. `None`: the node is standalone.
pub fn watch(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Option<Flow> {
    ctx.node.peers.as_ref()?;
    if route::has_no_map(ctx.node) {
        let text = bootstrap::waiting_text(ctx.node);
        return Some(ctx.error(&text));
    }
    let shard = route::shard_of(ctx.node, table::spec(CommandId::Watch), args);
    let before = watched_shard(ctx);
    let shard = shard.filter(|&shard| before.is_none_or(|before| before == shard));
    let Some(shard) = shard else {
        return Some(ctx.error(CROSSSLOT));
    };
    let db = ctx.db;
    let client = ctx.client();
    let mut command = frames::command(&[b"WATCH", &client.id.to_le_bytes()]);
    for key in args.skip(1).iter() {
        if client.watched.keys.insert((db, key.into()), None).is_none() {
            command.push(key);
        }
    }
    let command = command.args();
    forward::forward_as(ctx, CommandId::Watch, command, shard, false);
    // WATCH may be repeated at the next leader. A read that had overtaken it would then be older than the watch.
    Some(Flow::Barrier)
}

/// The reply to WATCH. After an error, the client watches only the keys that it watched before.
pub fn on_watch_reply(
    cx: &mut Cx<'_, Node>,
    pending: &PendingReply,
    request: &ForwardedRequest,
    reply: &[u8],
) {
    let mut ok = Vec::new();
    Reply::new(&mut ok, pending.format).ok();
    let (mut command, mut ranges) = (&request.args[..], Vec::new());
    let client = cx.app.clients.get_mut(pending.conn);
    let (Some(client), Ok(args)) = (client, frames::take_args(&mut command, &mut ranges)) else {
        return;
    };
    if reply == ok {
        return;
    }
    let (id, watched) = (client.id, &mut client.watched.keys);
    let keys = args.skip(2);
    for key in keys.iter() {
        watched.remove(&(request.db, key.into()));
    }
    if let Some(key) = keys.get(0).filter(|_| watched.is_empty()) {
        // The leader may have received the command.
        end_watches_of(cx.app, cx.net.now(), id, key);
    }
}

fn end_watches_of(node: &mut Node, now: Nanos, client: u64, key: &[u8]) {
    let shard = node.engine.keyspace.shard_of(key);
    let args = [&b"UNWATCH"[..], &client.to_le_bytes()];
    forward::send_own(node, now, shard, false, &args);
}

/// Ends the watches of a client on the node that leads their keys.
pub fn unwatch(node: &mut Node, now: Nanos, conn: ConnId) {
    if node.peers.is_none() {
        return;
    }
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    let (id, watched) = (client.id, std::mem::take(&mut client.watched.keys));
    if let Some((_, key)) = watched.keys().next() {
        end_watches_of(node, now, id, key);
    }
}

/// The client that a forwarded command names.
fn watcher(ctx: &Context<'_, '_, '_>, id: &[u8]) -> Option<Watcher> {
    let id = u64::from_le_bytes(id.try_into().ok()?);
    Some(Watcher { conn: ctx.conn, id })
}

fn leader_term(node: &Node, shard: u16) -> LeaderTerm {
    let term = node.engine.keyspace.term(shard);
    LeaderTerm { shard, term }
}

/// WATCH of another node's client.
pub fn serve_watch(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let (Some(watcher), Some(forwarded)) = (watcher(ctx, args.at(1)), ctx.forwarded) else {
        return ctx.error("ERR malformed WATCH from another node");
    };
    failpoint::reach(Point::WatchServed);
    let mut running = hold::begin(
        ctx,
        CommandId::Watch,
        Some(forwarded.shard),
        View::Latest,
        true,
    );
    running.flags = READ;
    let node = &mut *ctx.node;
    let leader_term = leader_term(node, forwarded.shard);
    for key in args.skip(2).iter() {
        let keyspace = &node.engine.keyspace;
        let watched = keyspace.next_field_expiry(ctx.db, key, node.engine.at_ms());
        let watches = &mut node.listeners.watches;
        watches.add_remote(watcher, leader_term, (ctx.db, key.into()), watched);
    }
    node.update_recording();
    ctx.reply.ok();
    hold::end(ctx, &running);
    Flow::Continue
}

/// UNWATCH of another node's client.
pub fn serve_unwatch(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    match watcher(ctx, args.at(1)) {
        // The client no longer waits for elements.
        Some(watcher) if args.len() > 2 => drop(
            ctx.node
                .waiting
                .blocked
                .queues
                .remove_attempts(watcher, None),
        ),
        Some(watcher) => end_watch(ctx.node, watcher),
        None => {}
    }
    ctx.reply.ok();
    Flow::Continue
}

fn end_watch(node: &mut Node, watcher: Watcher) {
    node.listeners.watches.remove_remote(watcher);
    node.update_recording();
}

/// EXEC of another node's client.
pub fn serve_exec(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, handle: Handle) -> Flow {
    let mut ranges = Vec::new();
    let commands = args.skip(3).iter().map(|mut command| {
        let args = frames::take_args(&mut command, &mut ranges)?;
        Ok::<_, &str>(OwnedArgs::copy(args))
    });
    let commands: Result<Vec<OwnedArgs>, _> = commands.collect();
    let numbers = args.get(2).and_then(<[u8]>::split_first_chunk);
    let keys = numbers.map(|(keys, _)| *keys);
    let single = numbers.and_then(|(_, id)| Some(u64::from_le_bytes(id.try_into().ok()?)));
    ctx.request.id = ctx.request.id.or(single.map(RequestId::single));
    let (Ok(commands), Some(keys), Some(forwarded)) = (commands, keys, ctx.forwarded) else {
        return ctx.error("ERR malformed EXEC from another node");
    };
    let keys = u32::from_le_bytes(keys) as usize;
    let mut queued = commands.iter().map(OwnedArgs::args);
    if queued.any(|args| call::lacks_library(ctx.node, args)) {
        return Flow::Locked;
    }
    // Entries of an earlier leader may still break the watch.
    if !ctx.node.engine.keyspace.can_execute(forwarded.shard) {
        return Flow::Locked;
    }
    let watcher = watcher(ctx, args.at(1));
    let has_expired = |key: &DbKey, until_ms| ctx.node.engine.has_expired(key, until_ms);
    let expected = (leader_term(ctx.node, forwarded.shard), keys);
    let is_unbroken = watcher.is_none_or(|it| {
        ctx.node
            .listeners
            .watches
            .is_unbroken(it, expected, has_expired)
    });
    if !is_unbroken {
        ctx.request.attempt = Attempt::Withdraw;
    }
    failpoint::reach(Point::TransactionServed);
    let flow = account::call(
        ctx,
        table::spec(CommandId::Exec),
        Shown::Args(args.take(1)),
        |ctx| match is_unbroken || ctx.request.id.is_some() {
            true => unit::transaction(ctx, &commands, Place::Leader(forwarded.shard), handle),
            false => {
                ctx.reply.nil_array();
                Flow::Continue
            }
        },
    );
    if let Some(watcher) = watcher.filter(|_| flow != Flow::Locked) {
        end_watch(ctx.node, watcher);
    }
    flow
}

/// At every tick: ends watches of shards that this node no longer leads in the same term. EXEC then returns nil.
pub fn tick(node: &mut Node) {
    let keyspace = &node.engine.keyspace;
    let is_current =
        |at: LeaderTerm| keyspace.is_leader(at.shard) && keyspace.term(at.shard) == at.term;
    if node.listeners.watches.retain_terms(is_current) {
        node.update_recording();
    }
}
