//! The client session of this node, and the acknowledgements of all senders.
//!
//! Every forwarded write gets a number, with which it is sent again if its leader is lost. A read needs one only if a
//! write of its client follows before its reply: repeated without its first reply, it would see that write.

use crate::command::session::{
    OF_BALANCER, RequestId, decode_numbers, encode_numbers, finished_numbers,
};
use crate::exec::once;
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::peers::{Peers, SESSIONS_VERSION};
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::number;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

/// Bytes of received replies after which they are acknowledged without waiting for the next tick.
const UNACKNOWLEDGED_BYTES_MAX: usize = 1 << 20;
/// The error of REPL ACK with other arguments.
const MALFORMED: &str = "ERR REPL ACK needs a session and ranges of numbers";

/// The id for the next request to a shard; `None` while a member has no sessions.
pub fn next_id(node: &mut Node, shard: u16) -> Option<RequestId> {
    let has_sessions = node.common_version() >= SESSIONS_VERSION;
    let peers = node.peers.as_mut().filter(|_| has_sessions)?;
    Some(peers.session.next(shard))
}

/// Before a write of a client is forwarded: numbers its unanswered reads. Returns false if one was sent already, so
/// that the write must wait for its reply.
pub fn number_reads(node: &mut Node, conn: ConnId) -> bool {
    let has_sessions = node.common_version() >= SESSIONS_VERSION;
    let (Some(client), Some(peers)) = (node.clients.get_mut(conn), &mut node.peers) else {
        return true;
    };
    let reads = &mut client.pending.unnumbered;
    if reads.count == 0 || !has_sessions {
        return true;
    }
    let Peers {
        requests,
        gatherings,
        session,
        ..
    } = &mut **peers;
    let is_own = |request: &ForwardedRequest| {
        request.is_unnumbered_read && request.reply_to.client(gatherings) == Some(conn)
    };
    let mut waiting = 0;
    requests.for_waiting_since(reads.first, |_, request| {
        if is_own(request) {
            waiting += 1;
        }
    });
    // All or none: the kept reply of a later read would be older than the new reply of an earlier one.
    if waiting < reads.count {
        return false;
    }
    requests.for_waiting_since(reads.first, |shard, request| {
        if is_own(request) {
            (request.id, request.is_unnumbered_read) = (Some(session.next(shard)), false);
        }
    });
    reads.count = 0;
    true
}

/// A request has ended, with a reply of this length.
pub fn on_finished(node: &mut Node, request: &ForwardedRequest, bytes: usize) {
    let Some(peers) = &mut node.peers else { return };
    peers.session.on_finished(request.shard, request.id, bytes);
    if request.is_unnumbered_read
        && let Some(conn) = request.reply_to.client(&peers.gatherings)
        && let Some(client) = node.clients.get_mut(conn)
    {
        client.pending.unnumbered.count -= 1;
    }
}

/// Sends the leaders the numbers that have ended: at each tick, and in between if their replies are long.
pub fn acknowledge(node: &mut Node, now: Nanos, is_tick: bool) {
    let Some(peers) = &mut node.peers else { return };
    let bytes_min = if is_tick { 1 } else { UNACKNOWLEDGED_BYTES_MAX };
    for (shard, last) in peers.session.take_due(bytes_min) {
        let sent = peers.requests.of_shard(shard).map(|request| request.id);
        let blocked = node.waiting.blocked.commands.values();
        let blocked = blocked.filter(|it| it.shard == shard).map(|it| it.id);
        let own = sent.chain(blocked).flatten();
        let own = own.filter(|id| id.session == peers.session.id);
        let numbers = finished_numbers(last, own.map(|id| id.number).collect());
        let (session, numbers) = (peers.session.id.to_string(), encode_numbers(&numbers));
        let args = frames::command(&[b"REPL", b"ACK", session.as_bytes(), &numbers]);
        let request = ForwardedRequest::new(ReplyTo::None, 0, ReplyFormat::Resp2, 0, args.args());
        peers.requests.add(shard, Kind::Read, now, request);
    }
}

/// REPL ACK session numbers: from a balancer to every node, or from a node to the leader of a shard. Returns whether
/// requests may have numbers, or -1 if this node does not know that yet.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let session = args.get(2).and_then(number::parse_u64);
    let (Some(session), Some(Ok(numbers))) = (session, args.get(3).map(decode_numbers)) else {
        return ctx.error(MALFORMED);
    };
    let node = &mut *ctx.node;
    match ctx.forwarded {
        Some(forwarded) => once::acknowledge(node, forwarded.shard, session, &numbers),
        None if node.is_loading() => {}
        None => (0..node.engine.keyspace.count())
            .for_each(|shard| once::acknowledge(node, shard, session | OF_BALANCER, &numbers)),
    }
    let answer = if knows_members(node) {
        has_sessions(node).into()
    } else {
        -1
    };
    ctx.reply.int(answer);
    Flow::Continue
}

/// Whether clients may number their requests: the node is standalone, or knows that all members have sessions.
pub fn has_sessions(node: &Node) -> bool {
    knows_members(node) && node.common_version() >= SESSIONS_VERSION
}

fn knows_members(node: &Node) -> bool {
    !node.is_loading() && node.peers.as_ref().is_none_or(|peers| peers.map.is_some())
}
