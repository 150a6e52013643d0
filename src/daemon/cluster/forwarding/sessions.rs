//! The client session of this node, and the acknowledgements of all senders.
//!
//! Every forwarded write gets a number, with which it is sent again if its leader is lost. A read needs one only if a
//! write of its client follows before its reply: repeated without its first reply, it would see that write.

use crate::command::session::{
    OF_BALANCER, RequestId, decode_numbers, encode_numbers, finished_numbers,
};
use crate::exec::once;
use crate::node::clients::blocked::Blocked;
use crate::node::clients::client::Clients;
use crate::node::clients::ticket::Requester;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Message;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::peers::{Cluster, Peers};
use crate::node::waits::Reason;
use crate::node::{Engine, Node};
use crate::order;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::number;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::fence;

/// Bytes of received replies after which they are acknowledged without waiting for the next tick.
const UNACKNOWLEDGED_BYTES_MAX: usize = 1 << 20;
/// The error of REPL ACK with other arguments.
const MALFORMED: &str = "ERR REPL ACK needs a session and ranges of numbers";

/// The id for the next request to a shard; `None` on a standalone node.
pub fn next_id(cluster: &mut Cluster, shard: u16) -> Option<RequestId> {
    Some(cluster.peers_mut()?.session.next(shard))
}

/// Before a write of a client is forwarded: numbers its unanswered reads. Returns false if one was sent already, so
/// that the write must wait for its reply.
pub fn number_reads(clients: &mut Clients, cluster: &mut Cluster, conn: ConnId) -> bool {
    let (Some(client), Some(peers)) = (clients.get_mut(conn), cluster.peers_mut()) else {
        return true;
    };
    let (order, first) = (&mut client.pending.order, client.pending.first_unnumbered);
    if order.may_send(order::Kind::Write) {
        return true;
    }
    let Peers {
        requests,
        gatherings,
        session,
        ..
    } = peers;
    let is_own = |request: &ForwardedRequest| {
        request.is_unnumbered_read && request.reply_to.client(gatherings) == Some(conn)
    };
    let mut waiting = 0;
    requests.for_waiting_since(first, |_, request| {
        if is_own(request) {
            waiting += 1;
        }
    });
    // All or none: the kept reply of a later read would be older than the new reply of an earlier one.
    if waiting < order.unnumbered_reads() {
        return false;
    }
    requests.for_waiting_since(first, |shard, request| {
        if is_own(request) {
            (request.id, request.is_unnumbered_read) = (Some(session.next(shard)), false);
        }
    });
    order.on_reads_numbered();
    true
}

/// A request has ended, with a reply of this length.
pub fn on_finished(
    clients: &mut Clients,
    cluster: &mut Cluster,
    request: &ForwardedRequest,
    bytes: usize,
) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    peers.session.on_finished(request.shard, request.id, bytes);
    if request.is_unnumbered_read
        && let Some(conn) = request.reply_to.client(&peers.gatherings)
        && let Some(client) = clients.get_mut(conn)
    {
        client.pending.order.on_answered(order::Kind::Read);
    }
}

/// Sends the leaders the numbers that have ended: at each tick, and in between if their replies are long. After an
/// unknown outcome they are a [fence](fence).
pub fn acknowledge(node: &mut Node, now: Nanos, is_tick: bool) {
    let Some(peers) = node
        .cluster
        .peers_mut()
        .filter(|it| !it.session.is_settled())
    else {
        return;
    };
    let bytes_min = if is_tick { 1 } else { UNACKNOWLEDGED_BYTES_MAX };
    let (session, doubted) = (peers.session.id, peers.session.take_doubted());
    for (shard, last) in peers.session.take_due(bytes_min) {
        let numbers = ended_numbers(peers, &node.waiting.blocked, shard, last);
        let message = Message::Acknowledge(session, &numbers).encode();
        let request = ForwardedRequest::encoded(ReplyTo::None, 0, ReplyFormat::Resp2, 0, message);
        peers.requests.add(shard, Kind::Read, now, request);
    }
    let fences = doubted.into_iter().map(|(shard, last)| {
        (
            shard,
            ended_numbers(peers, &node.waiting.blocked, shard, last),
        )
    });
    for (shard, numbers) in fences.collect::<Vec<_>>() {
        fence::send(&mut node.cluster, now, shard, session, &numbers);
        // A unit that was given up must not borrow keys behind later requests.
        let lenders = if node.has_loans() {
            node.engine.keyspace.count()
        } else {
            0
        };
        let outside = RequestId::single(session).outside_of(shard).session;
        for lender in (0..lenders).filter(|&lender| lender != shard) {
            fence::send(&mut node.cluster, now, lender, outside, &numbers);
        }
    }
}

/// The encoded numbers of this node's requests to a shard, up to `last`, that are neither on their way nor blocked.
fn ended_numbers(peers: &Peers, blocked: &Blocked, shard: u16, last: u64) -> Vec<u8> {
    let sent = peers.requests.of_shard(shard).map(|request| request.id);
    let blocked = blocked
        .commands
        .values()
        .filter(|it| it.ticket.shard == shard);
    let own = sent.chain(blocked.map(|it| it.ticket.id)).flatten();
    let own = own.filter(|id| id.session == peers.session.id);
    encode_numbers(&finished_numbers(last, own.map(|id| id.number).collect()))
}

/// REPL ACK session numbers: from a balancer to every node. Returns 1 if this node accepts numbered requests,
/// and -1 until then.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let session = args.get(2).and_then(number::parse_u64);
    let (Some(session), Some(Ok(numbers))) = (session, args.get(3).map(decode_numbers)) else {
        return ctx.error(MALFORMED);
    };
    let node = &mut *ctx.node;
    for conn in (node.waiting.failures).acknowledge(session | OF_BALANCER, &numbers) {
        (node.waiting.requests).wake(ctx.net, Requester::of_session(conn), Reason::Balancer);
    }
    if let Some(peers) = node.cluster.peers_mut() {
        peers.unlogged.acknowledge(session | OF_BALANCER, &numbers);
    }
    if !node.engine.is_loading() {
        (0..node.engine.keyspace.count())
            .for_each(|shard| once::acknowledge(node, shard, session | OF_BALANCER, &numbers));
    }
    let answer = if has_sessions(&node.engine, &node.cluster) {
        1
    } else {
        -1
    };
    ctx.reply.int(answer);
    Flow::Continue
}

/// UNLOGGED session numbers: before it forwards requests of a balancer, another node names those that have ended
/// [without a logged reply](crate::node::peers::unlogged).
pub fn on_unlogged(cluster: &mut Cluster, args: Args<'_>) {
    let session = args.get(1).and_then(|it| it.try_into().ok());
    let numbers = args.get(2).map(decode_numbers);
    if let (Some(session), Some(Ok(numbers)), Some(peers)) = (session, numbers, cluster.peers_mut())
    {
        for range in numbers {
            (peers.unlogged).add(peers.ticks, u64::from_le_bytes(session), range);
        }
    }
}

/// The acknowledgement of another node, for a shard that this one leads.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16, session: u64, numbers: &[u8]) -> Flow {
    let Ok(numbers) = decode_numbers(numbers) else {
        return ctx.error(MALFORMED);
    };
    once::acknowledge(ctx.node, shard, session, &numbers);
    ctx.reply.int(1);
    Flow::Continue
}

/// Whether clients may number their requests: the node has loaded its data, and is standalone or has a map.
pub fn has_sessions(engine: &Engine, cluster: &Cluster) -> bool {
    !engine.is_loading() && cluster.peers().is_none_or(|peers| peers.map.is_some())
}
