//! WAIT: how many other replicas have what a connection has written.
//!
//! An acknowledged write is on a majority of its shard's replicas, so that WAIT waits only if it asks for more. The
//! leader of the shard that the connection wrote to last knows which log entries each follower has; the write is no
//! later than the last entry when WAIT arrives.
//!
//! The leader checks again and again until enough replicas have the entry or the time is over, at most [`WAIT_MAX`]: a
//! node that forwarded the command does not wait forever. It answers only while its lease is valid; a former leader
//! rejects the command.

use std::time::Duration;

use crate::command::id::CommandId;
use crate::command::parse::integer;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::Response;
use crate::node::peers::request::PendingReply;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::shard::replication::Follower;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

use super::forward;

/// Longest wait: less than a forwarded command may remain unanswered.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between the first two checks; it doubles each time.
const PAUSE_FIRST: Duration = Duration::from_millis(1);
/// Longest pause between two checks.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The error of a command that CLIENT UNBLOCK has ended.
pub const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

#[derive(Clone, Copy)]
enum ReplyTo {
    /// A client of this node.
    Client(PendingReply),
    /// The node that forwarded the command.
    Node { id: u64 },
}

#[derive(Clone, Copy)]
struct PendingWait {
    reply_to: ReplyTo,
    conn: ConnId,
    format: ReplyFormat,
    shard: u16,
    /// The entry that the followers shall have.
    index: u64,
    replicas: usize,
    until: Nanos,
}

/// WAIT of a client for `replicas` replicas and at most `ms` milliseconds; 0: no limit.
pub fn wait(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, replicas: i64, ms: u64) -> Flow {
    let peers = ctx.node.peers.as_ref();
    let map = peers.and_then(|peers| peers.map.as_ref());
    let others = map.map_or(0, |map| {
        let replicas = usize::from(map.replicas).min(map.nodes.len());
        replicas.saturating_sub(1)
    });
    if ctx.in_transaction {
        ctx.reply.count(0);
        return Flow::Continue;
    }
    let Some(shard) = ctx.client().last_write else {
        ctx.reply.count(others);
        return Flow::Continue;
    };

    ctx.count(CommandId::Wait);
    let reply = ctx.reserve_reply(CommandId::Wait);
    ctx.client().pending.wait = Some(reply);
    match ctx.node.engine.keyspace.is_leader(shard) {
        true => begin(ctx, ReplyTo::Client(reply), shard, replicas, ms),
        false => forward::forward_for(ctx, reply, args, shard, false),
    }
    Flow::Barrier
}

/// Sends a client the reply to its WAIT, unless CLIENT UNBLOCK has ended it.
pub fn deliver(cx: &mut Cx<'_, Node>, pending: &PendingReply, reply: &[u8]) {
    let client = cx.app.clients.get_mut(pending.conn);
    let is_same = |wait: &mut PendingReply| wait.number == pending.number;
    let wait = client.and_then(|client| client.pending.wait.take_if(is_same));
    if wait.is_some() {
        forward::deliver(cx, pending, reply);
    }
}

/// Ends the WAIT of a client: with an error, or as if its time were over. Returns false if there is none.
pub fn unblock(ctx: &mut Context<'_, '_, '_>, conn: ConnId, with_error: bool) -> bool {
    let client = ctx.node.clients.get_mut(conn);
    let Some(wait) = client.and_then(|client| client.pending.wait.take()) else {
        return false;
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, wait.format);
    match with_error {
        true => reply.error(UNBLOCKED),
        false => reply.count(count_min(ctx.node, conn)),
    }
    let send = move |cx: &mut Cx<'_, Node>| forward::deliver(cx, &wait, &out);
    ctx.net.call_later(Duration::ZERO, send);
    true
}

/// How many other replicas have the last write of a client at least: a write that was acknowledged by a majority is on
/// a majority.
fn count_min(node: &Node, conn: ConnId) -> usize {
    let client = node.clients.get(conn);
    let client = client.filter(|client| !client.modes.ack_on_leader);
    let shard = client.and_then(|client| client.last_write);
    shard.map_or(0, |shard| node.engine.keyspace.members(shard).len() / 2)
}

/// WAIT that another node forwarded to the leader of a shard.
pub fn serve(ctx: &mut Context<'_, '_, '_>, args: Args<'_>, shard: u16) -> Flow {
    let id = ctx.forwarded.map(|forwarded| forwarded.id);
    let (Ok(replicas), Ok(ms), Some(id)) = (integer(args.at(1)), integer(args.at(2)), id) else {
        ctx.reply.int(0);
        return Flow::Continue;
    };
    begin(
        ctx,
        ReplyTo::Node { id },
        shard,
        replicas,
        ms.unsigned_abs(),
    );
    Flow::Pending
}

fn begin(ctx: &mut Context<'_, '_, '_>, reply_to: ReplyTo, shard: u16, replicas: i64, ms: u64) {
    let limit = match ms {
        0 => WAIT_MAX,
        ms => WAIT_MAX.min(Duration::from_millis(ms)),
    };
    let wait = PendingWait {
        reply_to,
        conn: ctx.conn,
        format: ctx.reply.format(),
        shard,
        index: ctx.node.engine.keyspace.shard(shard).last_index(),
        replicas: usize::try_from(replicas).unwrap_or(0),
        until: ctx.net.now() + limit.as_nanos() as Nanos,
    };
    // Not now: the session must first enter its waiting state.
    let check = move |cx: &mut Cx<'_, Node>| check(cx, wait, PAUSE_FIRST);
    ctx.net.call_later(Duration::ZERO, check);
}

/// Answers, or checks again after a pause.
fn check(cx: &mut Cx<'_, Node>, wait: PendingWait, pause: Duration) {
    let Some(client) = cx.app.clients.get(wait.conn) else {
        return;
    };
    if matches!(wait.reply_to, ReplyTo::Client(_)) && client.pending.wait.is_none() {
        return;
    }
    let clocks = cx.app.engine.clocks(cx.net.clock());
    let keyspace = &mut cx.app.engine.keyspace;
    if !keyspace.is_leader(wait.shard) {
        return reject(cx, wait);
    }
    let followers = keyspace.shard(wait.shard).followers();
    let has_entry = |follower: &&Follower| follower.matched >= wait.index;
    let count = followers.iter().filter(has_entry).count();
    let is_leader = keyspace.can_read(wait.shard, clocks);
    if count >= wait.replicas && is_leader || cx.net.now() >= wait.until {
        return finish(cx, wait, count);
    }
    let next = PAUSE_MAX.min(pause * 2);
    cx.net.call_later(pause, move |cx| check(cx, wait, next));
}

fn finish(cx: &mut Cx<'_, Node>, wait: PendingWait, count: usize) {
    let mut out = Vec::new();
    Reply::new(&mut out, wait.format).count(count);
    match wait.reply_to {
        ReplyTo::Node { id } => answer::respond(cx.app, wait.conn, id, Response::Reply(&out)),
        ReplyTo::Client(pending) => deliver(cx, &pending, &out),
    }
}

/// This node no longer leads the shard, and does not know which replicas have the entry.
fn reject(cx: &mut Cx<'_, Node>, wait: PendingWait) {
    let keyspace = &cx.app.engine.keyspace;
    match wait.reply_to {
        ReplyTo::Node { id } => {
            let leader = keyspace.leader(wait.shard).unwrap_or(0);
            answer::respond(cx.app, wait.conn, id, Response::NotLeader(leader));
        }
        ReplyTo::Client(_) => {
            let count = count_min(cx.app, wait.conn);
            finish(cx, wait, count);
        }
    }
}
