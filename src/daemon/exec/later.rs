//! Reads that take long: the commands of other clients run meanwhile, and the reply follows.
//!
//! | command | |
//! |---|---|
//! | `LCS` of long values | computed on another thread, which holds references to the values |
//! | `KEYS` over many keys | searched in slices, one in each turn |
//!
//! Both read committed keys. One LCS runs at a time: snapshots need the other threads as well. A transaction or a
//! script runs everything at once.

use std::time::Duration;

use crate::command::data::Many;
use crate::command::spec::CommandSpec;
use crate::engine::keyspace::keys::KeysScan;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::store::types::lcs;
use crate::testing::buggify::{self, Size};
use crate::wire::reply::{Reply, encoded};

/// Pairs of bytes that LCS compares at once: about two milliseconds.
const LCS_PAIRS_MAX: usize = 1 << 18;
/// The error of KEYS if the node has lost a replica in between.
const MOVED: &str = "TRYAGAIN a shard was moved to another node while its keys were searched";

/// Starts a command that takes long. `None`: it is executed at once.
pub fn start(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, many: &Many<'_>) -> Option<Flow> {
    let (db, only, at_ms) = (ctx.db, ctx.scope.only, ctx.node.engine.at_ms());
    let keyspace = &mut ctx.node.engine.keyspace;
    match *many {
        _ if keyspace.borrowed().is_some() => return None,
        Many::Keys { pattern } if keyspace.has_many_keys(db, only) => {
            let (scan, has_uncommitted) = (
                keyspace.begin_keys(db, pattern, only),
                keyspace.has_uncommitted(),
            );
            // The client must see its own writes.
            if has_uncommitted && ctx.request.follows_write {
                return ctx.has_earlier_replies().then_some(Flow::Drain);
            }
            let ticket = ctx.reserve_reply(spec.id, only.unwrap_or(0));
            schedule_slice(ctx.net, ticket, Box::new(scan));
        }
        Many::Lcs { keys, answer } if !keys.iter().any(|key| keyspace.is_pending(db, key)) => {
            let entry = |key| keyspace.lookup(db, key, at_ms);
            let [a, b] =
                keys.map(|key| entry(key).and_then(|it| it.string()).map_or(0, <[u8]>::len));
            if a * b <= buggify::size(Size::Job, LCS_PAIRS_MAX) {
                return None;
            }
            let [a, b] = keys.map(|key| keyspace.share(db, key, at_ms));
            let (a, b) = (a?, b?);
            let work = move |reply: &mut Reply<'_>| lcs::reply(&a, &b, answer, reply);
            let ticket = ctx.reserve_reply(spec.id, only.unwrap_or(0));
            ctx.node
                .waiting
                .jobs
                .waiting
                .push_back((ticket, Box::new(work)));
            run_next_job(ctx.node, ctx.net);
        }
        _ => return None,
    }
    Some(Flow::Pending)
}

/// Runs the next job, unless one is running. Jobs whose client has disconnected are dropped.
fn run_next_job(node: &mut Node, net: &mut Net<'_, Node>) {
    let (jobs, clients) = (&mut node.waiting.jobs, &node.clients);
    while !jobs.is_running
        && let Some((ticket, work)) = jobs.waiting.pop_front()
    {
        jobs.is_running = clients.get(ticket.conn).is_some();
        if jobs.is_running {
            compute(net, ticket, work, |cx| {
                cx.app.waiting.jobs.is_running = false;
                run_next_job(cx.app, &mut cx.net);
            });
        }
    }
}

/// Computes a reply on another thread and sends it. `then` follows.
fn compute(
    net: &mut Net<'_, Node>,
    ticket: Ticket,
    work: impl FnOnce(&mut Reply<'_>) + Send + 'static,
    then: impl FnOnce(&mut Cx<'_, Node>) + 'static,
) {
    net.defer_to_thread(
        move || encoded(ticket.format, work),
        move |cx, out| {
            answer::deliver_long(cx, &ticket, out);
            then(cx);
        },
    );
}

fn schedule_slice(net: &mut Net<'_, Node>, ticket: Ticket, scan: Box<KeysScan>) {
    net.call_later(Duration::ZERO, move |cx| run_slice(cx, ticket, scan));
}

fn run_slice(cx: &mut Cx<'_, Node>, ticket: Ticket, mut scan: Box<KeysScan>) {
    let engine = &mut cx.app.engine;
    if cx.app.clients.get(ticket.conn).is_none() {
        return;
    }
    if engine.keyspace.has_lost(&scan) {
        return compute(&mut cx.net, ticket, |reply| reply.error(MOVED), |_| {});
    }
    match engine
        .keyspace
        .continue_committed_keys(&mut scan, engine.at_ms())
    {
        true => compute(&mut cx.net, ticket, move |reply| scan.reply(reply), |_| {}),
        false => schedule_slice(&mut cx.net, ticket, scan),
    }
}
