//! Commands for shards that other nodes lead: forwarded to the leader, executed once.
//!
//! ```text
//!   command ─▶ route of its shard ─┬─▶ link to the leader ─▶ response ─▶ client (in the order of its commands)
//!                 ▲                └── waits: no leader is known, or the former one still has requests
//!                 └─ rejected: another node leads the shard
//! ```
//!
//! - The commands for one shard reach its leaders in the order in which they arrived here; see
//!   [`routes`](crate::node::peers::routes).
//! - A rejected command is sent again. So is one whose link breaks: a write has a [number](super::sessions), by which
//!   the next leader knows whether it was executed.
//! - A forwarded command is not forwarded again: a node that does not lead the shard rejects it.
//! - A command that finds no leader for ten seconds fails; it was not executed.

use std::collections::BTreeSet;

use crate::command::id::CommandId;
use crate::command::session::{RequestId, encode_numbers};
use crate::command::spec::flag;
use crate::command::table;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::client::Clients;
use crate::node::clients::spread::Rank;
use crate::node::clients::ticket::Ticket;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::frames::{
    self, ACK_ON_LEADER, FRESH, Head, NO_TOUCH, NO_WRITE_PENDING, REPEATED,
};
use crate::node::peers::messages::Message;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Kind;
use crate::node::peers::unlogged::UNLOGGED;
use crate::order;
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{META, NodeId};
use crate::wire::reply::ReplyFormat;

use super::sessions;

/// Ticks after which another replica is tried if no leader is known.
const GUESS_TICKS: u64 = 10;

/// Sends a client the reply to its command.
pub fn deliver(cx: &mut Cx<'_, Node>, pending: &Ticket, (outcome, reply): (Outcome, &[u8])) {
    if outcome == Outcome::Unknown
        && !table::spec(pending.command).is(flag::ADMIN)
        && answer::disconnects_if_unknown(&cx.app.clients, &cx.app.config, pending.conn)
    {
        return answer::disconnect_at(cx.app, &mut cx.net, pending);
    }
    if let Some(text) = reply.strip_prefix(b"-") {
        let line = text.split(|&byte| matches!(byte, b'\r' | b'\n')).next();
        let stats = &mut cx.app.metrics.stats;
        stats.count_failed(pending.command);
        stats.count_error(line.unwrap_or_default());
    }
    // A balancer repeats it, so the deferred units of its connection must not run first.
    if outcome.moves_client()
        && let Some(client) = cx
            .app
            .clients
            .get_mut(pending.conn)
            .filter(|it| it.is_guarded())
    {
        client.pending.order.on_refused();
    }
    let client = cx.app.clients.get_mut(pending.conn);
    if let Some(client) = client.filter(|_| table::spec(pending.command).is(flag::READONLY)) {
        client.pending.on_forwarded_reply(reply.len());
    }
    failpoint::reach(Point::ForwardedReplyDelivered);
    answer::answer(
        cx.app,
        &mut cx.net,
        pending,
        1,
        (outcome, reply),
        Vec::new(),
    );
}

/// A flag if it is set.
pub fn flag_if(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}

/// The flags of requests for the present client.
pub fn flags(ctx: &Context<'_, '_, '_>) -> u8 {
    let (request, client) = (&ctx.request, ctx.node.clients.get(ctx.conn));
    flag_if(REPEATED, request.is_repeated)
        | flag_if(NO_TOUCH, client.is_some_and(|client| client.modes.no_touch))
        | flag_if(ACK_ON_LEADER, request.acks_on_leader)
        | flag_if(NO_WRITE_PENDING, !request.follows_write)
}

/// Forwards an [encoded](Message::encode) message as the present `command`: the response is its reply.
pub fn request(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    message: Box<[u8]>,
    shard: u16,
    is_write: bool,
) -> Ticket {
    request_with(ctx, command, message, (shard, is_write), None)
}

/// As [`request`]. With a rank, the request is [deferred](crate::features::loans::deferred).
pub fn request_with(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    message: Box<[u8]>,
    (shard, is_write): (u16, bool),
    deferral: Option<Rank>,
) -> Ticket {
    let (flags, ticket) = (flags(ctx), ctx.reserve_reply(command, shard));
    let mut request = ForwardedRequest::encoded(
        ReplyTo::Client(ticket),
        ctx.db,
        ticket.format,
        flags,
        message,
    );
    request.id = ctx.request.id;
    // WATCH returns nothing that a later write changes.
    request.is_unnumbered_read = !is_write && command != CommandId::Watch;
    ctx.node.metrics.stats.forwarded += 1;
    match deferral {
        Some(rank) => {
            request.shard = shard;
            request.is_write = is_write;
            ctx.node.loans.defer(ctx.conn, request, rank, ctx.net.now());
        }
        None => send(
            &mut ctx.node.clients,
            &mut ctx.node.cluster,
            ctx.net.now(),
            shard,
            is_write,
            request,
        ),
    }
    ticket
}

/// Sends a request to the leader of a shard, at the end of the turn. A write gets an id unless it has one.
pub fn send(
    clients: &mut Clients,
    cluster: &mut Cluster,
    now: Nanos,
    shard: u16,
    is_write: bool,
    mut request: ForwardedRequest,
) {
    if is_write && request.id.is_none() && shard != META {
        request.id = sessions::next_id(cluster, shard);
    }
    // Also with one shard: there may be several when the request arrives.
    if let Some(peers) = cluster.peers() {
        let conn = request.reply_to.client(&peers.gatherings);
        request.client = conn
            .and_then(|conn| clients.get(conn))
            .map_or(u64::MAX, |it| it.id);
    }
    // A numbered read has an effect too: its reply is kept.
    let is_guarded = is_write || request.id.is_some();
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    let kind = match (is_write, request.id.is_some()) {
        (false, _) => Kind::Read,
        (true, false) => Kind::Write,
        (true, true) => Kind::Repeatable,
    };
    let is_counted = request.is_unnumbered_read && request.id.is_none();
    let conn = (is_counted || is_guarded).then(|| request.reply_to.client(&peers.gatherings));
    let client = conn.flatten().and_then(|conn| clients.get_mut(conn));
    request.guard = client
        .as_ref()
        .and_then(|client| client.connection.guard)
        .filter(|_| is_guarded);
    if request.flags & REPEATED != 0 {
        let connection = client.as_ref().map(|client| &client.connection);
        request.pipeline = connection.and_then(|it| it.pipeline.clone());
    }
    let client = client.filter(|_| is_counted);
    (request.shard, request.is_write) = (shard, is_write);
    request.is_unnumbered_read = client.is_some();
    let is_repeated = kind == Kind::Repeatable && request.flags & REPEATED != 0;
    let position = peers.requests.add(shard, kind, now, request);
    if is_repeated {
        peers.requests.mark_repeated(shard);
    }
    if let Some(pending) = client.map(|client| &mut client.pending) {
        if pending.order.unnumbered_reads() == 0 {
            pending.first_unnumbered = position;
        }
        pending.order.on_sent(order::Kind::Read);
    }
}

/// Sends a message of the node itself to the leader of a shard. The response is ignored; the caller repeats the message
/// if necessary.
pub fn send_own(
    clients: &mut Clients,
    cluster: &mut Cluster,
    now: Nanos,
    shard: u16,
    is_write: bool,
    message: &Message<'_>,
) {
    let message = message.encode();
    let request = ForwardedRequest::encoded(ReplyTo::None, 0, ReplyFormat::Resp2, 0, message);
    send(clients, cluster, now, shard, is_write, request);
}

/// Whether this node knows a leader of a shard, and reaches it.
pub(crate) fn reaches_leader(node: &Node, shard: u16) -> bool {
    let known = leader_of(node, shard).zip(node.cluster.peers());
    known.is_some_and(|(id, peers)| id == peers.own.node || peers.is_reachable(id))
}

/// The node that leads a shard, as far as this node knows.
pub fn leader_of(node: &Node, shard: u16) -> Option<NodeId> {
    let peers = node.cluster.peers()?;
    let keyspace = &node.engine.keyspace;
    // Without a replica and a hint, the replicas of the map are tried in turn.
    let guess = || {
        let voters = peers.map.as_ref()?.voters(shard);
        let nodes = voters.iter().map(|id| id.node());
        let nodes: Vec<NodeId> = nodes.filter(|&id| peers.is_reachable(id)).collect();
        let at = (peers.ticks / GUESS_TICKS) as usize % nodes.len().max(1);
        nodes.get(at).copied()
    };
    let is_absent = keyspace.is_absent(shard);
    node.known_leader(shard).or_else(|| is_absent.then(guess)?)
}

/// Sends the waiting requests of all shards; see [`pump`].
pub fn pump_all(node: &mut Node, is_tick: bool) {
    let shards = node.cluster.peers().map(|peers| peers.requests.waiting());
    shards
        .into_iter()
        .flatten()
        .for_each(|shard| pump(node, shard, is_tick));
}

/// Sends the waiting requests of a shard, if its leader is known and reachable. `is_tick`: time has passed since the
/// last attempt.
pub fn pump(node: &mut Node, shard: u16, is_tick: bool) {
    let leader = leader_of(node, shard);
    let (Some(peers), Some(leader)) = (node.cluster.peers_mut(), leader) else {
        return;
    };
    if leader == peers.own.node && peers.is_transferring(shard) {
        return;
    }
    let link = peers.links.to_mut(leader);
    let Some(link) = link.filter(|link| link.is_ready()) else {
        return;
    };
    let unlogged = &peers.unlogged;
    let mut announced = BTreeSet::new();
    let out = &mut link.requests;
    let has_caches = !node.listeners.tracking.is_empty();
    let (clients, gatherings) = (&node.clients, &peers.gatherings);
    let broadcast = &mut peers.broadcast;
    // Without the commit of the fence, a write that was given up may still be uncommitted: reads must see it.
    let kept_flags = !flag_if(NO_WRITE_PENDING, peers.requests.has_unstored(shard));
    let put = |id, [is_fresh, is_repeated]: [bool; 2], request: &ForwardedRequest| {
        failpoint::reach(Point::CommandForwarded);
        if has_caches
            && request.is_write
            && let Some(conn) = request.reply_to.client(gatherings)
            && clients.get(conn).is_some_and(|it| it.tracking.is_some())
        {
            broadcast.add_own_write(id, conn);
        }
        if let Some(RequestId { session, .. }) = request.id
            && let Some(numbers) = unlogged.of(session)
            && announced.insert(session)
        {
            let args =
                frames::command(&[UNLOGGED, &session.to_le_bytes(), &encode_numbers(numbers)]);
            frames::put_request(out, Head::of_node(0), args.args());
        }
        let head = Head {
            id,
            shard,
            db: request.db,
            format: request.format,
            flags: request.flags & kept_flags
                | flag_if(FRESH, is_fresh)
                | flag_if(REPEATED, is_repeated),
            request: request.id,
            guard: request.guard,
            client: request.client,
        };
        frames::put_head(out, head, request.pipeline.as_deref().unwrap_or_default());
        out.extend_from_slice(&request.args);
    };
    peers.requests.send(shard, leader, is_tick, put);
}
