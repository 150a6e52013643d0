//! Transactions and watches: they run where their keys are led.
//!
//! ```text
//!   WATCH k    ─▶ WATCH client k          ─▶ leader: remembers it for the link and the client
//!   MULTI, SET k v, GET k                    (kept here)
//!   EXEC       ─▶ EXEC client SET.. GET.. ─▶ leader: all changes in one entry of the shard, or nil
//! ```
//!
//! - A transaction whose keys and watched keys are in several shards runs in `main`, unless it only reads and is
//!   [validated](super::forwarding::validation).
//! - Commands without keys run on the leader's node if it does not matter where they run; otherwise they are allowed
//!   only in transactions without keys, which run here.
//! - A watch is valid as long as its link is open and the leader leads in the same term. Otherwise EXEC returns nil.

use crate::command::effect::RunsOn;
use crate::command::id::CommandId;
use crate::command::route::Reach;
use crate::command::spec::CommandSpec;
use crate::exec::command::Handle;
use crate::exec::unit::{Exec, Part, Unit};
use crate::node::clients::client::Clients;
use crate::node::clients::ticket::Ticket;
use crate::node::clients::transaction::{LeaderTerm, Transaction};
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::ForwardedRequest;
use crate::node::{Engine, Node};
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::reply::{self, Reply};
use crate::wire::request::{Args, OwnedArgs};

use super::forwarding::wait::writes;
use super::forwarding::{forward, scatter_gather};
use super::members::bootstrap;
use super::route::{self, Destination};
use crate::exec::stages;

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
) -> Result<(), (Outcome, String)> {
    if ctx.node.cluster.is_none() {
        return Ok(());
    }
    let reach = ctx.node.engine.owners().of_command(spec, args);
    if reach != Reach::None && route::has_no_map(&ctx.node.cluster) {
        return Err((
            Outcome::Refused(Refusal::Unavailable),
            bootstrap::waiting_text(&ctx.node.cluster, &ctx.node.config),
        ));
    }
    // All that matters before EXEC is whether there are keys.
    let watched = watched_reach(ctx, 1);
    let Some(transaction) = &mut ctx.client().transaction else {
        return Ok(());
    };
    add_reach(transaction, spec, reach, watched).map_err(|text| (Outcome::Failed, text.to_owned()))
}

/// A standalone node has become a cluster: notes where the open transactions run, and fails those that cannot.
pub(super) fn route_open(engine: &Engine, clients: &mut Clients) {
    let (owners, conns): (_, Vec<ConnId>) = (
        engine.owners().clone(),
        clients.iter().map(|it| it.conn).collect(),
    );
    for conn in conns {
        let Some(client) = clients.get_mut(conn) else {
            continue;
        };
        // WAIT must cover its earlier writes.
        client.written.get_or_insert_default().add_anywhere();
        let Some(transaction) = &mut client.transaction else {
            continue;
        };
        for Part { spec, args, .. } in Part::of_client(&transaction.queued.clone()) {
            let reach = owners.of_command(spec, args);
            transaction.is_broken |= add_reach(transaction, spec, reach, Reach::None).is_err();
        }
    }
}

/// Notes where a transaction runs with one more command.
fn add_reach(
    transaction: &mut Transaction,
    spec: &CommandSpec,
    reach: Reach,
    watched: Reach,
) -> Result<(), &'static str> {
    let together = transaction.reach.and(watched).and(reach);
    let is_local = transaction.is_local || reach == Reach::None && spec.runs_on != RunsOn::AnyNode;
    if is_local && together != Reach::None {
        return Err(NOT_HERE);
    }
    transaction.reach = together;
    transaction.is_local = is_local;
    Ok(())
}

/// The shards of the first so many keys that the client watches.
fn watched_reach(ctx: &mut Context<'_, '_, '_>, count: usize) -> Reach {
    let (owners, keys) = (ctx.node.engine.owners().clone(), &ctx.client().watched.keys);
    match keys.is_empty() {
        true => Reach::None,
        false => owners.of_keys(keys.iter().take(count).map(|(_, key)| &key[..])),
    }
}

/// Submits the transaction of the present client. Unless it is retried, it ends the watches of the client.
pub fn exec(ctx: &mut Context<'_, '_, '_>, transaction: &Transaction, handle: Handle) -> Flow {
    let (is_clustered, client) = (ctx.node.cluster.is_some(), ctx.client());
    let exec = Exec {
        parts: Part::of_client(&transaction.queued),
        watched: Some((client.watcher(), client.watched.keys.len()))
            .filter(|&(_, count)| count > 0),
        queued: is_clustered.then_some(&transaction.queued),
    };
    // Only a shard can keep the reply, so that a repeated transaction does not publish again.
    let publishes =
        |part: &Part<'_>| matches!(part.spec.id, CommandId::Publish | CommandId::Spublish);
    let is_kept =
        ctx.request.id.is_some() && !transaction.is_local && exec.parts.iter().any(publishes);
    let unit = Unit::transaction(ctx, &exec);
    // Keys may have moved since they were queued.
    let reach = match is_clustered && ctx.node.engine.owners().layout().is_some() {
        true => unit.reach(ctx.node.engine.owners()),
        false => transaction.reach,
    };
    let reach = reach.and(watched_reach(ctx, usize::MAX));
    let shard = match reach {
        Reach::One(shard) => Some(shard),
        Reach::None if !is_kept => None,
        _ => Some(0),
    };
    let to = match reach {
        Reach::Several | Reach::All => Destination::Across,
        _ => shard.map_or(Destination::Node, Destination::Shard),
    };
    if is_clustered && let Some(shard) = shard {
        writes::of_client(ctx).add(shard, None);
    }
    let flow = stages::submit(ctx, &unit, to, handle);
    if !flow.is_retried() {
        let (db, client) = (ctx.db, ctx.client());
        client.watched = Default::default();
        client.modes.db = db;
    }
    flow
}

/// The reply to EXEC. If the transaction has run, the client has the database that it has selected.
pub fn on_exec_reply(node: &mut Node, now: Nanos, pending: &Ticket, bytes: &[u8]) {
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
    if !client.pending.watching.is_empty() {
        unwatch(node, now, pending.conn);
    }
}

/// Submits WATCH for those of these keys that the present client does not watch yet.
pub fn watch(ctx: &mut Context<'_, '_, '_>, keys: Args<'_>, handle: Handle) -> Flow {
    let is_clustered = ctx.node.cluster.is_some();
    let reach = ctx.node.engine.owners().of_keys(keys.iter());
    let shard = match reach {
        _ if !is_clustered => Some(0),
        _ if route::has_no_map(&ctx.node.cluster) => return bootstrap::refuse(ctx),
        Reach::One(shard) => Some(shard),
        _ => None,
    };
    let (db, client, mut new) = (ctx.db, ctx.client(), OwnedArgs::default());
    let is_new = |key: &&[u8]| client.watched.keys.insert((db, (*key).into()));
    keys.iter().filter(is_new).for_each(|key| new.push(key));
    let watcher = client.watcher();
    let unit = Unit::watch(watcher, new.args());
    let flow = match shard {
        Some(shard) => stages::submit(ctx, &unit, Destination::Shard(shard), handle),
        None if new.args().is_empty() => {
            ctx.reply.ok();
            return Flow::Continue;
        }
        // After an error the keys stay watched, and EXEC returns nil.
        None => scatter_gather::watch(ctx, watcher.id, new.args()),
    };
    match flow {
        _ if flow.is_retried() => forget_keys(&mut ctx.node.clients, ctx.conn, db, new.args()),
        // WATCH may be repeated at the next leader. A read that had overtaken it would then be older than the watch.
        Flow::Pending => return Flow::Barrier,
        Flow::Continue if is_clustered && ctx.is_held => {
            ctx.count(CommandId::Watch);
            return Flow::Barrier;
        }
        _ => {}
    }
    flow
}

fn forget_keys(clients: &mut Clients, conn: ConnId, db: u8, keys: Args<'_>) {
    if let Some(client) = clients.get_mut(conn) {
        for key in keys.iter() {
            client.watched.keys.remove(&(db, key.into()));
        }
    }
}

/// The reply to WATCH. After an error, the client watches only the keys that it watched before.
pub fn on_watch_reply(
    cx: &mut Cx<'_, Node>,
    ticket: &Ticket,
    request: &ForwardedRequest,
    reply: &[u8],
) {
    if *reply == reply::encoded(ticket.format, |it: &mut Reply<'_>| it.ok()) {
        return;
    }
    let args = messages::arguments(&request.args).unwrap_or_default();
    let Ok((_, Message::Watch(client, keys))) = Message::decode(args.args(), 0) else {
        unreachable!("the node has built the message");
    };
    forget_keys(&mut cx.app.clients, ticket.conn, request.db, keys);
    if cx
        .app
        .clients
        .get(ticket.conn)
        .is_none_or(|it| it.watched.keys.is_empty())
    {
        // The leader may have received the command.
        forward::send_own(
            &mut cx.app.clients,
            &mut cx.app.cluster,
            cx.net.now(),
            ticket.shard,
            false,
            &Message::Unwatch(client),
        );
    }
}

/// Ends the watches of a client on the nodes that lead their keys.
pub fn unwatch(node: &mut Node, now: Nanos, conn: ConnId) {
    let (owners, is_clustered) = (node.engine.owners().clone(), node.cluster.is_some());
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    let (watcher, mut shards) = (
        client.watcher(),
        owners.shards_of(&std::mem::take(&mut client.watched).keys),
    );
    shards.extend(std::mem::take(&mut client.pending.watching));
    for shard in shards {
        if !node.end_watches(watcher, is_clustered.then_some(shard)) {
            forward::send_own(
                &mut node.clients,
                &mut node.cluster,
                now,
                shard,
                false,
                &Message::Unwatch(watcher.id),
            );
        }
    }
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
