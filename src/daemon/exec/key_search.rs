//! Runs the slices of [searches](crate::engine::key_search), one in each turn.
//!
//! A search belongs to the KEYS of a client, or it is one shard's part of [KEYS across
//! shards](crate::features::loans::keys):
//!
//! | request of `main` | reply |
//! |---|---|
//! | `FIND id pattern` | when the search has reached the present: its version, and whether the shard has lent keys |
//! | `FOUND id version` | the keys, which ends the search; nil if it has another version, or does not exist |

use std::time::Duration;

use super::admit::{self, Needs};
use super::tasks;
use crate::command::id::CommandId;
use crate::engine::key_search::KeySearch;
use crate::node::clients::answer;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::node::tasks::StopFlag;
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::reply::{Reply, encoded};

/// Time after which a search is dropped that `main` has not requested again: its client or its leader has left.
const UNUSED_NANOS_MAX: Nanos = 30_000_000_000;

/// Begins the search of the present request, which is a task.
pub(super) fn start(ctx: &mut Context<'_, '_, '_>, ticket: Ticket, stop: StopFlag, pattern: &[u8]) {
    let id = ctx.net.random();
    let engine = &mut ctx.node.engine;
    let mut search = KeySearch::new(&engine.keyspace, ctx.db, pattern, ctx.scope.only, 0);
    search.used_at = ctx.net.now();
    engine.key_searches.insert(id, search);
    (ctx.net).call_later(Duration::ZERO, move |cx| {
        continue_task(cx, ticket, stop, id);
    });
}

fn continue_task(cx: &mut Cx<'_, Node>, ticket: Ticket, stop: StopFlag, id: u64) {
    if !stop.is_set() && !advance(&mut cx.app.engine, cx.net.now(), id) {
        (cx.net).call_later(Duration::ZERO, move |cx| {
            continue_task(cx, ticket, stop, id);
        });
        return;
    }
    let search = cx.app.engine.key_searches.remove(&id);
    let search = search.expect("only a complete search is dropped for lack of use");
    if stop.is_set() {
        return free(&mut cx.net, search);
    }
    let encode = move || encoded(ticket.format, |reply| search.reply(reply));
    (cx.net).defer_to_thread(encode, move |cx, reply| tasks::finish(cx, &ticket, reply));
}

/// Runs the next slice of a search. Returns true if it is complete, or does not exist.
fn advance(engine: &mut Engine, now: Nanos, id: u64) -> bool {
    let at_ms = engine.at_ms();
    let Some(search) = engine.key_searches.get_mut(&id) else {
        return true;
    };
    search.used_at = now;
    search.advance(&mut engine.keyspace, at_ms)
}

/// FIND, on the leader of a shard.
pub fn find(ctx: &mut Context<'_, '_, '_>, shard: u16, id: u64, pattern: &[u8]) -> Flow {
    if let Some(flow) = admit::wait(ctx, shard, Needs::default()) {
        return flow;
    }
    let key = key_of(id, shard);
    let engine = &mut ctx.node.engine;
    // Another leader's search must not have the same version.
    let first_version = ctx.net.random() >> 2;
    let new = || {
        KeySearch::new(
            &engine.keyspace,
            ctx.db,
            pattern,
            Some(shard),
            first_version,
        )
    };
    engine.key_searches.entry(key).or_insert_with(new);
    if advance(&mut ctx.node.engine, ctx.net.now(), key) {
        put_state(&ctx.node.engine, shard, key, &mut ctx.reply);
        return Flow::Continue;
    }
    let ticket = ctx.reserve_reply(CommandId::Repl, shard);
    (ctx.net).call_later(Duration::ZERO, move |cx| continue_find(cx, ticket, key));
    Flow::Pending
}

fn continue_find(cx: &mut Cx<'_, Node>, ticket: Ticket, key: u64) {
    if !advance(&mut cx.app.engine, cx.net.now(), key) {
        (cx.net).call_later(Duration::ZERO, move |cx| continue_find(cx, ticket, key));
        return;
    }
    let reply = encoded(ticket.format, |reply| {
        put_state(&cx.app.engine, ticket.shard, key, reply);
    });
    answer::deliver_long(cx, &ticket, reply);
}

/// The id of a shard's search among those of its node, which may lead several shards.
fn key_of(id: u64, shard: u16) -> u64 {
    id.wrapping_add(shard.into())
}

/// The reply to FIND.
fn put_state(engine: &Engine, shard: u16, key: u64, reply: &mut Reply<'_>) {
    // A repeated FIND may outlast the FOUND of its search.
    let Some(search) = engine.key_searches.get(&key) else {
        return reply.nil();
    };
    if let Some(text) = search.failure() {
        return reply.error(text);
    }
    let locks = engine.keyspace.ledger(shard).committed().locks();
    reply.array(2);
    reply.int(search.version().cast_signed());
    reply.int((!locks.is_empty()).into());
}

/// FOUND, on the leader of a shard.
pub fn found(ctx: &mut Context<'_, '_, '_>, shard: u16, id: u64, version: u64) -> Flow {
    let search = ctx.node.engine.key_searches.remove(&key_of(id, shard));
    let Some(search) = search.filter(|it| it.version() == version) else {
        ctx.reply.nil();
        return Flow::Continue;
    };
    let ticket = ctx.reserve_reply(CommandId::Repl, shard);
    let encode = move || encoded(ticket.format, |reply| search.reply(reply));
    (ctx.net).defer_to_thread(encode, move |cx, reply| {
        answer::deliver_long(cx, &ticket, reply);
    });
    Flow::Pending
}

/// At every tick: drops the complete searches that are no longer requested.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    let is_unused = |_: &u64, search: &mut KeySearch| {
        search.is_complete() && now > search.used_at + UNUSED_NANOS_MAX
    };
    for (_, search) in cx.app.engine.key_searches.extract_if(.., is_unused) {
        free(&mut cx.net, search);
    }
}

/// Drops a search on another thread: it may have millions of keys.
fn free(net: &mut Net<'_, Node>, search: KeySearch) {
    net.defer_to_thread(move || drop(search), |_, ()| {});
}
