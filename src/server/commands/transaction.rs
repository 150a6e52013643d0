//! MULTI, EXEC, DISCARD, WATCH, UNWATCH.

use crate::cluster::transaction as cluster_transaction;
use crate::command::id::CommandId;
use crate::engine::keyspace::View;
use crate::exec::command::Handle;
use crate::exec::hold;
use crate::exec::unit::{self, Place};
use crate::node::clients::client::Client;
use crate::node::clients::held::READ;
use crate::node::clients::transaction::Transaction;
use crate::node::context::{Attempt, Context, Flow};
use crate::server::access;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// MULTI.
pub fn multi(client: &mut Client, _: Args<'_>, reply: &mut Reply<'_>) -> Flow {
    match &client.transaction {
        Some(_) => reply.error("ERR MULTI calls can not be nested"),
        None => {
            client.transaction = Some(Box::default());
            reply.ok();
        }
    }
    Flow::Continue
}

/// DISCARD.
pub fn discard(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if ctx.client().transaction.take().is_none() {
        return ctx.error("ERR DISCARD without MULTI");
    }
    end_watches(ctx);
    ctx.reply.ok();
    Flow::Continue
}

/// WATCH key ...
pub fn watch(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if ctx.client().transaction.is_some() {
        return ctx.error("ERR WATCH inside MULTI is not allowed");
    }
    if let Some(flow) = cluster_transaction::watch(ctx, args) {
        return flow;
    }
    let (conn, db) = (ctx.conn, ctx.db);
    let mut running = hold::begin(ctx, CommandId::Watch, Some(0), View::Latest, true);
    running.flags = READ;
    for name in args.skip(1).iter() {
        let key = (db, name.into());
        if ctx.client().watched.keys.contains_key(&key) {
            continue;
        }
        let engine = &ctx.node.engine;
        let watched = engine.keyspace.next_field_expiry(db, name, engine.at_ms());
        ctx.node.listeners.watches.add(key.clone(), conn);
        ctx.client().watched.keys.insert(key, watched);
    }
    ctx.node.update_recording();
    ctx.reply.ok();
    hold::end(ctx, &running);
    Flow::Continue
}

/// UNWATCH.
pub fn unwatch(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    end_watches(ctx);
    ctx.reply.ok();
    Flow::Continue
}

/// Ends the watches of the client.
pub fn end_watches(ctx: &mut Context<'_, '_, '_>) {
    let (conn, now) = (ctx.conn, ctx.net.now());
    cluster_transaction::unwatch(ctx.node, now, conn);
    let watched = std::mem::take(&mut ctx.client().watched);
    if !watched.keys.is_empty() {
        ctx.node.listeners.watches.remove(&watched.keys, conn);
        ctx.node.update_recording();
    }
}

/// Whether a watched key has changed, or it or one of its fields has expired.
fn is_watch_broken(ctx: &mut Context<'_, '_, '_>) -> bool {
    let engine = &ctx.node.engine;
    let Some(client) = ctx.node.clients.get(ctx.conn) else {
        return true;
    };
    let has_expired = |key, until_ms| engine.has_expired(key, until_ms);
    let mut keys = client.watched.keys.iter();
    let is_one_gone =
        keys.any(|(key, until)| until.is_some_and(|until_ms| has_expired(key, until_ms)));
    client.watched.is_broken || is_one_gone
}

/// Fails an EXEC that cannot start because of `text`.
pub fn abort(ctx: &mut Context<'_, '_, '_>, text: &[u8]) {
    ctx.client().transaction = None;
    end_watches(ctx);
    let reason = text.strip_prefix(b"ERR ").unwrap_or(text);
    let text = [b"EXECABORT Transaction discarded because of: ", reason].concat();
    ctx.reply.error_bytes(&text);
}

/// EXEC.
pub fn exec(ctx: &mut Context<'_, '_, '_>, handle: Handle) -> Flow {
    let Some(transaction) = ctx.client().transaction.take() else {
        return ctx.error("ERR EXEC without MULTI");
    };
    if transaction.is_broken {
        end_watches(ctx);
        return ctx.error("EXECABORT Transaction discarded because of previous errors.");
    }
    if let Some(text) = access::denial_of_queued(ctx, &transaction) {
        end_watches(ctx);
        return ctx.error(text);
    }
    let flow = match cluster_transaction::exec(ctx, &transaction) {
        Some(flow) => flow,
        None if is_watch_broken(ctx) && ctx.request.id.is_some() && ctx.node.peers.is_none() => {
            ctx.request.attempt = Attempt::Withdraw;
            run(ctx, &transaction, Place::Leader(0), handle)
        }
        None if is_watch_broken(ctx) => {
            ctx.reply.nil_array();
            Flow::Continue
        }
        None if ctx.node.peers.is_none() => run(ctx, &transaction, Place::Leader(0), handle),
        // Without keys, it follows no write of the client.
        None if ctx.client().pending.count > 0 => Flow::Drain,
        None => run(ctx, &transaction, Place::Node, handle),
    };
    match flow {
        Flow::Locked | Flow::Drain => ctx.client().transaction = Some(transaction),
        _ => end_watches(ctx),
    }
    flow
}

fn run(
    ctx: &mut Context<'_, '_, '_>,
    transaction: &Transaction,
    place: Place,
    handle: Handle,
) -> Flow {
    let flow = unit::transaction(ctx, &transaction.queued, place, handle);
    ctx.client().modes.db = ctx.db;
    flow
}
