//! WAIT and WAITAOF: how many other replicas have applied, or also synced, all writes of a connection.
//!
//! ```text
//!   client's node ── WAIT ──▶ leader of each written shard ── APPLIED index ──▶ its followers
//!   the least count ◀─────────── count ◀───────────────────────── when their stores have that entry
//! ```
//!
//! This file is the client's node; [`leader`] and [`follower`] are the other two. A write only
//! [notes its shard](crate::node::clients::written), and causes no message. A count may be too low, but never too high.

pub mod follower;
pub mod leader;
pub mod reply;
pub mod request;
pub mod writes;

use std::time::Duration;

use crate::cluster::forwarding::forward;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::exec::hold;
use crate::node::Node;
use crate::node::clients::client::Clients;
use crate::node::clients::message::{self, TaskResult};
use crate::node::clients::written::Copies;
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::Purpose;
use crate::node::peers::merge;
use crate::node::peers::waits::ShardWait;
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::reply::{ReplyFormat, encoded};

use reply::{deliver, is_pending, take_pending};
use request::{PAUSE_FIRST, PAUSE_MAX, Wanted, forward_part, syncs_always};

/// How long after the timeout the count of a leader may arrive. Then its shard counts as having no copies.
const LATE_NANOS_MAX: Nanos = 1_000_000_000;
/// The error of a command that CLIENT UNBLOCK has ended.
pub const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// WAIT or WAITAOF of a client. On a standalone node, only WAITAOF.
pub fn wait(ctx: &mut Context<'_, '_, '_>, wanted: Wanted) -> Flow {
    let now = ctx.net.now();
    let until = wanted.until(now);
    let wanted = wanted.copies();
    // The writes of a transaction are not even logged, and those before it may have no reply yet.
    let is_settled = !ctx.in_transaction || !ctx.request.follows_write && !hold::has_written(ctx);
    let known = Copies {
        local: wanted
            .local
            .map(|_| is_settled && syncs_always(&ctx.node.engine, &ctx.node.config)),
        replicas: 0,
    };
    let is_final = match ctx.node.cluster.peers() {
        Some(peers) => peers.map.is_none(),
        None => known.satisfy(wanted),
    };
    if ctx.in_transaction || is_final {
        known.reply(&mut ctx.reply);
        return Flow::Continue;
    }
    let ticket = ctx.reserve_reply(wanted.command(), MAIN);
    ctx.client().pending.wait = Some(ticket);
    let wait = ShardWait {
        ticket,
        part: None,
        wanted,
        term: None,
        until,
    };
    if ctx.node.cluster.is_none() {
        (ctx.net).call_later(Duration::ZERO, move |cx| {
            poll_own_sync(cx, wait, now, PAUSE_FIRST);
        });
    } else {
        let owners = ctx.node.engine.owners().clone();
        writes::of_client(ctx).begin_wait(&owners, wanted);
        ask_leaders(ctx.node, ctx.net, wait);
    }
    Flow::Barrier
}

/// Answers the WAITAOF of a standalone node, which has arrived at `since`, or checks again after a pause.
fn poll_own_sync(cx: &mut Cx<'_, Node>, wait: ShardWait, since: Nanos, pause: Duration) {
    let is_wanted = wait.wanted.local == Some(true);
    let copies = Copies {
        local: Some(
            syncs_always(&cx.app.engine, &cx.app.config)
                || is_wanted && cx.app.engine.is_durable(since),
        ),
        replicas: 0,
    };
    if copies.satisfy(wait.wanted) || cx.net.now() >= wait.until {
        deliver(cx, &wait.ticket, copies);
    } else if is_pending(&cx.app.clients, &wait.ticket) {
        let next = PAUSE_MAX.min(pause * 2);
        (cx.net).call_later(pause, move |cx| poll_own_sync(cx, wait, since, next));
    }
}

/// Passes a client's wait to the leader of each shard that it has written to.
fn ask_leaders(node: &mut Node, net: &mut Net<'_, Node>, mut wait: ShardWait) {
    let client = node.clients.get_mut(wait.ticket.conn);
    let written = client.and_then(|it| it.written.as_mut());
    let (Some(written), Some(peers)) = (written, node.cluster.peers_mut()) else {
        return;
    };
    let limit = Duration::from_nanos(wait.until - net.now() + LATE_NANOS_MAX);
    let timer = net.call_later(limit, move |cx| {
        deliver(cx, &wait.ticket, wait.wanted.none());
    });
    if let Some(earlier) = written.timer.replace(timer) {
        net.cancel(earlier);
    }
    let shards = written.shards(node.engine.keyspace.owners());
    let terms: Vec<Option<u64>> = shards.iter().map(|&it| written.term(it)).collect();
    wait.ticket.format = ReplyFormat::Resp2;
    let purpose = Purpose::Split {
        ticket: wait.ticket,
        is_write: false,
        merge: merge::least(),
    };
    let token = peers.gatherings.begin(purpose, shards.len());
    for (part, shard) in shards.into_iter().enumerate() {
        wait.ticket.shard = shard;
        wait.part = Some((token, part));
        wait.term = terms[part];
        // A request to itself would make this node forward the commands of all its clients meanwhile.
        match node.engine.keyspace.is_leader(shard) {
            true => leader::begin(&node.engine, &mut node.cluster, net, wait),
            false => forward_part(net.now(), &mut node.clients, &mut node.cluster, &wait),
        }
    }
}

/// Ends the WAIT of a client: with an error, or with the copies so far. Returns false if there is none.
pub fn unblock(ctx: &mut Context<'_, '_, '_>, conn: ConnId, with_error: bool) -> bool {
    let Some(ticket) = ctx.node.clients.get(conn).and_then(|it| it.pending.wait) else {
        return false;
    };
    let known = Copies {
        local: (ticket.command == CommandId::Waitaof)
            .then(|| syncs_always(&ctx.node.engine, &ctx.node.config)),
        replicas: 0,
    };
    if !with_error && ctx.node.cluster.is_some() {
        // A second count, which needs no copies, ends first.
        let wait = ShardWait {
            ticket,
            part: None,
            wanted: known.none(),
            term: None,
            until: ctx.net.now() + leader::QUERY_NANOS_MAX,
        };
        ask_leaders(ctx.node, ctx.net, wait);
        return true;
    }
    take_pending(&mut ctx.node.clients, ctx.net, &ticket);
    let out = encoded(ticket.format, |reply| match with_error {
        true => reply.error(UNBLOCKED),
        false => known.reply(reply),
    });
    let send =
        move |cx: &mut Cx<'_, Node>| forward::deliver(cx, &ticket, (Outcome::Executed, &out));
    ctx.net.call_later(Duration::ZERO, send);
    true
}

/// As [`unblock`], for a WAIT that a standalone node has received.
pub fn end_standalone(
    clients: &mut Clients,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    with_error: bool,
) -> bool {
    let client = clients.get_mut(conn);
    let Some(client) =
        client.filter(|it| it.is_waiting && it.connection.last_command == Some(CommandId::Wait))
    else {
        return false;
    };
    // A second CLIENT UNBLOCK must not end the next command.
    client.is_waiting = false;
    let message = match with_error {
        true => message::Message::Done(TaskResult::Error(UNBLOCKED.to_owned())),
        false => message::Message::TimeReached,
    };
    net.post(conn, message);
    true
}
