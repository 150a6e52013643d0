//! Sending replies that follow later than their commands.
//!
//! The replies of one client are sent in the order of its commands. Over several batches, and with replies from other
//! nodes, [`ReplyQueue`](super::reply_queue::ReplyQueue) restores it.

use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::table;
use crate::node::clients::client::Clients;
use crate::node::peers::Cluster;
use crate::node::stats::metrics::Metrics;
use crate::order::outcome::{Failure, Outcome};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::shared::Insertion;
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::{self, Reply, ReplyFormat};

use super::blocked::{BlockedCommand, Ending};
use super::client::Client;
use super::marks::Marks;
use super::message::Message;
use super::reply_queue::{CORK, Place};
use super::ticket::{ANSWERED, BLOCKING, Origin, SILENT, Ticket};
use super::{closing, multiplexed, output, popped};
use crate::node::peers::frames::Response;
use crate::node::pubsub::barrier::Delayed;
use crate::node::pubsub::invalidation;
use crate::node::pubsub::tracking::Invalidation;
use crate::node::{Config, Engine, Listeners, Node, Scratch, Waiting};

/// The reply if the outcome is unknown.
pub const UNKNOWN: Failure<'_> = Failure::new(
    Outcome::Unknown,
    "UNKNOWN the leader of the shard was lost: the write was either applied or never will be",
);

/// A killed client still gets unsent replies up to this length, in bytes. A client that has more does not read them.
const KILLED_UNSENT_BYTES_MAX: usize = 64 << 10;

/// Whether a client is [disconnected](closing) if the outcome of its write is unknown. A program then looks for a
/// working node; people and HTTP clients only get an error. A balancer must notice it, in order to fence the write.
pub fn disconnects_if_unknown(clients: &Clients, config: &Config, conn: ConnId) -> bool {
    let is_program = |client: &Client| {
        let format = client.modes.format;
        matches!(format, ReplyFormat::Resp2 | ReplyFormat::Resp3)
            && client.pending.unconverted.is_none()
    };
    clients.get(conn).is_some_and(|client| {
        client.connection.guard.is_some()
            || config.options.disconnects_if_unknown && is_program(client)
    })
}

/// Notes that this node closes a connection. If a write has no reply, it needs a
/// [fence](crate::cluster::forwarding::fence): that of the connection's balancer, or one of this node.
pub fn note_doubt(node: &mut Node, conn: ConnId) {
    node.loans.take_deferred(conn);
    let has_doubt = |it: &&Client| it.pending.count > 0 && it.pending.has_writes;
    let Some(client) = node.clients.get(conn).filter(has_doubt) else {
        return;
    };
    let fences = &mut node.waiting.fences;
    match (client.connection.guard, node.cluster.peers_mut()) {
        (Some(_), _) => fences.doubts += 1,
        (None, None) => fences.batches_left = node.engine.batches.unfinished(),
        (None, Some(peers)) => {
            fences.closed.insert(conn);
            let shards = 0..node.engine.keyspace.count();
            let held = shards.filter(|&shard| client.pending.order.may_hold(shard));
            held.for_each(|shard| peers.session.doubt(shard));
        }
    }
}

/// Adds a response to a forwarded command to those of this turn.
pub fn respond(cluster: &mut Cluster, link: ConnId, id: u64, response: Response<'_>) {
    if let Some(peers) = cluster.peers_mut() {
        peers.forwarded.respond(link, id, response);
    }
}

/// Adds the reply to a forwarded command to the responses of this turn, with its outcome.
pub fn respond_with(
    cluster: &mut Cluster,
    link: ConnId,
    id: u64,
    (outcome, reply): (Outcome, &[u8]),
) {
    respond(cluster, link, id, Response::Ended(outcome, reply));
}

/// Rejects a forwarded command because another node leads its shard.
pub fn reject_forwarded(engine: &Engine, cluster: &mut Cluster, link: ConnId, shard: u16, id: u64) {
    let leader = engine.keyspace.leader(shard).unwrap_or(0);
    if let Some(peers) = cluster.peers_mut() {
        peers
            .forwarded
            .reject((link, shard), id, Response::NotLeader(leader));
    }
}

/// Returns a numbered command to its node: the next leader knows whether it was executed.
pub fn reject_undecided(cluster: &mut Cluster, link: ConnId, shard: u16, id: u64) {
    if let Some(peers) = cluster.peers_mut() {
        peers
            .forwarded
            .reject((link, shard), id, Response::Undecided);
    }
}

/// Sends the replies to `count` commands, with long values inserted, to their client or its node. Unless they were
/// executed, `reply` is the one error that each of them gets.
pub fn answer(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    ticket: &Ticket,
    count: u32,
    (outcome, reply): (Outcome, &[u8]),
    shared: Vec<Insertion>,
) {
    let (conn, number) = (ticket.conn, ticket.number);
    match ticket.origin {
        Origin::Client | Origin::Blocked => {
            let errors = (outcome != Outcome::Executed).then(|| {
                note_failure(
                    &node.clients,
                    &mut node.waiting,
                    conn,
                    ticket.id,
                    (count == 1).then_some(ticket.command),
                );
                let marks = marks_of(&node.clients, conn);
                marks.with_outcome(outcome, reply).repeat(count as usize)
            });
            let reply = errors.as_deref().unwrap_or(reply);
            if ticket.flags & (SILENT | ANSWERED | BLOCKING) == 0 {
                send(node, net, (conn, number), reply, shared);
            } else if !ticket.has(ANSWERED) {
                answer_with_care(node, net, ticket, reply, shared);
            }
            match is_delayed(node, conn) {
                true => node.listeners.barrier.add(conn, Delayed::Answered(count)),
                false => on_answered(&mut node.clients, &mut node.metrics, net, conn, count),
            }
        }
        _ if ticket.has(ANSWERED) => {}
        Origin::Peer => respond_with(&mut node.cluster, conn, number, (outcome, reply)),
        Origin::Shared => multiplexed::respond(node, net, ticket, outcome, reply),
        Origin::BlockedPeer => {
            let token = ticket.id.map_or(0, RequestId::token);
            respond(
                &mut node.cluster,
                conn,
                number,
                Response::Served(token, reply),
            );
        }
        Origin::Node => {}
    }
}

/// Notes that a request with this id has failed. Without a command, later ones that have started have too.
#[cold]
pub fn note_failure(
    clients: &Clients,
    waiting: &mut Waiting,
    conn: ConnId,
    id: Option<RequestId>,
    command: Option<CommandId>,
) {
    let client = clients.get(conn).filter(|it| it.is_guarded());
    if let Some((client, id)) = client.zip(id.filter(|it| it.is_of_balancer())) {
        let number = id.number.max(client.connection.last_number);
        let has_script =
            command.is_none_or(|it| it == CommandId::Exec || table::spec(it).is_script());
        (waiting.failures).add(conn, RequestId { number, ..id }, has_script);
    }
}

fn marks_of(clients: &Clients, conn: ConnId) -> Marks {
    let client = clients.get(conn);
    client.map_or(Marks::Off, |client| client.connection.marks)
}

/// Answers a command that is silent or may block. The element of a client that has left is put back, unless that
/// client may ask another node for the reply.
fn answer_with_care(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    ticket: &Ticket,
    reply: &[u8],
    shared: Vec<Insertion>,
) {
    let (place, command) = (
        (ticket.conn, ticket.number),
        end_blocked(
            &mut node.waiting,
            &mut node.cluster,
            net,
            ticket,
            reply.len(),
        ),
    );
    let (ending, args) = command
        .as_ref()
        .map_or((None, None), |it| (it.ending, Some(it.args.args())));
    let has_left = ending == Some(Ending::Left) || net.is_disconnecting_of(ticket.conn);
    if has_left
        && !ticket.is_of_client()
        && let Some(args) = popped::inverse(
            (ticket.command, args),
            ticket.format,
            &output::joined(reply, shared.clone()),
        )
    {
        let ticket = Ticket::of_node(ticket.command, ticket.db, ticket.shard);
        node.waiting.blocked.returned.push((ticket, args));
        return send(node, net, place, &[], Vec::new());
    }
    match ending.filter(|_| *reply == reply::encoded_nil_array(ticket.format)) {
        _ if ticket.has(SILENT) => send(node, net, place, &[], Vec::new()),
        Some(Ending::Left) => send(node, net, place, &[], Vec::new()),
        Some(Ending::Error(text)) => {
            node.metrics.stats.count_failed(ticket.command);
            node.metrics.stats.count_error(text.as_bytes());
            send(
                node,
                net,
                place,
                &reply::encoded(ticket.format, |it| it.error(text)),
                Vec::new(),
            );
        }
        Some(Ending::Timeout) | None => send(node, net, place, reply, shared),
    }
}

/// Removes the blocked command that has this ticket, if there is one.
fn end_blocked(
    waiting: &mut Waiting,
    cluster: &mut Cluster,
    net: &mut Net<'_, Node>,
    ticket: &Ticket,
    bytes: usize,
) -> Option<BlockedCommand> {
    let commands = &mut waiting.blocked.commands;
    commands
        .get(&ticket.conn)
        .filter(|it| it.ticket.number == ticket.number)?;
    let command = commands.remove(&ticket.conn)?;
    if let Some(peers) = cluster.peers_mut() {
        peers
            .session
            .on_finished(ticket.shard, command.ticket.id, bytes);
    }
    if let Some(timer) = command.timer {
        net.cancel(timer);
    }
    Some(command)
}

/// Sends a long reply that another thread has computed, without a copy if it is the next one of a client.
pub fn deliver_long(cx: &mut Cx<'_, Node>, ticket: &Ticket, mut reply: Vec<u8>) {
    let is_prompt = !is_delayed(cx.app, ticket.conn);
    let client = cx.app.clients.get_mut(ticket.conn).filter(|_| is_prompt);
    let queue = client.map(|client| &mut client.pending.queue);
    match queue.filter(|queue| queue.pending().next() == Some(ticket.number) && !ticket.has(SILENT))
    {
        Some(queue) => {
            queue.advance(&mut reply);
            write_out(cx.app, &mut cx.net, ticket.conn, &mut reply, Vec::new());
            on_answered(
                &mut cx.app.clients,
                &mut cx.app.metrics,
                &mut cx.net,
                ticket.conn,
                1,
            );
        }
        None => answer(
            cx.app,
            &mut cx.net,
            ticket,
            1,
            (Outcome::Executed, &reply),
            Vec::new(),
        ),
    }
    cx.net.free(reply);
}

/// Moves what a command has replied at once, after the first `before` bytes, behind the pending replies of its client.
#[inline(always)]
pub fn keep_in_order(client: &mut Client, reply: &mut Reply<'_>, before: usize) {
    if reply.len() > before && client.pending.queue.next_number() < client.pending.queue.assigned()
    {
        reply.copy_shared(before);
        client.pending.keep_behind(reply.written_from(before));
        reply.truncate(before);
    }
}

/// Whether a client's replies wait for the [barrier](crate::node::pubsub::barrier), if they follow later or depend on
/// keys.
#[inline]
fn is_delayed(node: &Node, conn: ConnId) -> bool {
    let has_cache = |client: &Client| client.tracking.is_some();
    !node.listeners.tracking.is_empty()
        && node.has_loans()
        && node.clients.get(conn).is_some_and(has_cache)
}

/// After each request while clients have caches: moves its reply, which follows the first `before` bytes, to the
/// barrier if it has to wait there. `is_final`: the request has ended with that reply.
#[cold]
pub fn delay(node: &mut Node, conn: ConnId, reply: &mut Reply<'_>, before: usize, is_final: bool) {
    let client = node.clients.get_mut(conn);
    let tracking = client.and_then(|client| client.tracking.as_mut());
    let uses_data = tracking.is_some_and(|it| std::mem::take(&mut it.uses_data));
    let has_reply = is_final && reply.len() > before && !reply.is_over_limit();
    if uses_data
        && has_reply
        && is_delayed(node, conn)
        && let Some(client) = node.clients.get_mut(conn)
    {
        client.pending.count += 1;
        let number = client.pending.queue.assign(Place::HARMLESS);
        let (bytes, shared) = reply.split_off(before);
        add_to_barrier(
            &mut node.clients,
            &mut node.listeners,
            (conn, number),
            bytes,
            shared,
        );
        node.listeners.barrier.add(conn, Delayed::Answered(1));
    }
}

fn add_to_barrier(
    clients: &mut Clients,
    listeners: &mut Listeners,
    (conn, number): (ConnId, u64),
    reply: Vec<u8>,
    shared: Vec<Insertion>,
) {
    if let Some(client) = clients.get_mut(conn) {
        client.pending.bytes += reply.len() + shared.iter().map(|it| it.1.len()).sum::<usize>();
    }
    let step = Delayed::Reply(number, reply, shared);
    listeners.barrier.add(conn, step);
}

/// Takes a step that has waited for the barrier.
pub fn continue_delayed(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId, step: Delayed) {
    match step {
        Delayed::Reply(number, reply, shared) => {
            send_now(node, net, (conn, number), &reply, shared);
            // Messages about a client's own writes follow their replies.
            invalidation::send_to(node, net, conn);
        }
        Delayed::Answered(count) => {
            on_answered(&mut node.clients, &mut node.metrics, net, conn, count);
        }
    }
}

/// Before a connection is closed: lets its client empty its cache, and sends the replies that wait for the barrier.
fn end_delay(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    let steps = node.listeners.barrier.take(conn);
    if !steps.is_empty() {
        invalidation::send_due(
            &mut node.clients,
            &node.config,
            net,
            conn,
            &[Invalidation::All],
        );
    }
    for step in steps {
        continue_delayed(node, net, conn, step);
    }
}

/// Commands of a client have been answered.
fn on_answered(
    clients: &mut Clients,
    metrics: &mut Metrics,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    count: u32,
) {
    let Some(client) = clients.get_mut(conn).filter(|_| count > 0) else {
        return;
    };
    let pending = &mut client.pending;
    pending.count -= count;
    pending.order.on_replied(pending.queue.next_number());
    let latencies = &mut metrics.stats.latencies;
    pending.arrivals.answer(count, net.clock(), latencies);
    if pending.count == 0 {
        // What the leader alone has acknowledged may not be committed yet.
        (pending.bytes, pending.has_writes) = (0, client.modes.ack_on_leader);
        if std::mem::take(&mut pending.notify_when_drained) {
            net.post(conn, Message::Drained);
        }
    }
}

fn send(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (conn, number): (ConnId, u64),
    reply: &[u8],
    shared: Vec<Insertion>,
) {
    if is_delayed(node, conn) {
        return add_to_barrier(
            &mut node.clients,
            &mut node.listeners,
            (conn, number),
            reply.to_vec(),
            shared,
        );
    }
    send_now(node, net, (conn, number), reply, shared);
}

fn send_now(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (conn, number): (ConnId, u64),
    reply: &[u8],
    shared: Vec<Insertion>,
) {
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    let queue = &mut client.pending.queue;
    if !queue.is_next(number) {
        return queue.keep(number, &output::joined(reply, shared));
    }
    let mut out = std::mem::take(&mut node.scratch.forwarded);
    out.extend_from_slice(reply);
    queue.advance(&mut out);
    write_out(node, net, conn, &mut out, shared);
    node.scratch.forwarded = Scratch::reuse(out);
}

/// Writes replies to a client, or corks them until the rest of their burst has arrived.
fn write_out(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    out: &mut Vec<u8>,
    shared: Vec<Insertion>,
) {
    let may_cork = node.engine.batches.is_split() && node.lifecycle.stopping.accepts_writes();
    let Some(client) = node.clients.get_mut(conn) else {
        return;
    };
    if !shared.is_empty() {
        let mut corked = client.pending.queue.uncork();
        output::send(&mut node.clients, net, conn, &mut corked, Vec::new());
    } else if !may_cork || client.peer.is_some() {
        client.pending.queue.cork_if(false, out);
    } else if client.pending.queue.cork(out) {
        return start_cork(&mut node.waiting, net, conn);
    }
    output::send(&mut node.clients, net, conn, out, shared);
}

/// Corks the replies in `out`, which precede that of a held write, if it waits for a sync and they are short.
pub fn cork_before_write(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    conn: ConnId,
    out: &mut Vec<u8>,
) {
    let may_cork = node.engine.log.sync_ns().is_some() && node.lifecycle.stopping.accepts_writes();
    if let Some(client) = node.clients.get_mut(conn).filter(|_| may_cork)
        && client.peer.is_none()
        && client.pending.count > 0
        && client.pending.queue.cork_if(true, out)
    {
        start_cork(&mut node.waiting, net, conn);
    }
}

fn start_cork(waiting: &mut Waiting, net: &mut Net<'_, Node>, conn: ConnId) {
    if waiting.corks.add(conn) {
        net.call_later(CORK, on_cork_timer);
    }
}

/// Closes the connection of a client after the replies that are complete, and after errors for its pending writes.
pub fn disconnect(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    end_delay(node, net, conn);
    note_doubt(node, conn);
    if let Some(client) = node.clients.get_mut(conn) {
        let mut corked = client.pending.queue.uncork();
        output::send(&mut node.clients, net, conn, &mut corked, Vec::new());
    }
    closing::begin(node, net, conn);
}

/// Disconnects a client whose command with this ticket has no result.
pub fn disconnect_at(node: &mut Node, net: &mut Net<'_, Node>, ticket: &Ticket) {
    if !closing::has_begun(&node.clients, net, ticket.conn) {
        let (address, shard) = (node.clients.address_of(ticket.conn), ticket.shard);
        log::info!("closing client {address}: its command for shard {shard} has lost the leader");
    }
    disconnect(node, net, ticket.conn);
    end_blocked(&mut node.waiting, &mut node.cluster, net, ticket, 0);
}

/// Closes the connection of a client that has exceeded a limit or killed itself. A balancer is notified, so that it
/// does not continue on another one.
pub fn dismiss(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    end_delay(node, net, conn);
    let is_told = |it: &Client| it.is_guarded() && it.pending.count == 0;
    if node.clients.get(conn).is_some_and(is_told) {
        closing::mark_if_answered(&node.clients, &node.waiting, net, conn);
        net.write_to(conn, &marks_of(&node.clients, conn).of_kill());
    }
    disconnect(node, net, conn);
}

/// Closes the connection of a client that must get no further message: at once, unless it only lacks its errors.
pub fn revoke(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    match net.out_len_of(conn) == 0 && closing::needs_errors(node, conn) {
        true => disconnect(node, net, conn),
        false => net.abort(conn),
    }
}

/// Closes the connection of a client: at once, unless it lacks the replies to writes. A proxy first gets the unsent
/// replies and an error, so that it does not take this for a failure and continue on another connection.
pub fn kill(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    if closing::has_unanswered_write(node, conn) {
        return disconnect(node, net, conn);
    }
    note_doubt(node, conn);
    let client = node.clients.get(conn);
    let is_told =
        client.is_some_and(|it| it.connection.is_proxied && it.pending.unconverted.is_none());
    let unsent = net.out_len_of(conn) + client.map_or(0, |it| it.pending.queue.bytes());
    let lacks_replies = unsent > 0 || closing::needs_errors(node, conn);
    if is_told {
        closing::mark_if_answered(&node.clients, &node.waiting, net, conn);
        net.write_to(conn, &marks_of(&node.clients, conn).of_kill());
        net.lose(conn);
    } else if lacks_replies && unsent <= KILLED_UNSENT_BYTES_MAX {
        // Without all replies to a pipeline, its library would send the writes that were executed again.
        disconnect(node, net, conn);
    } else {
        net.abort(conn);
    }
}

fn on_cork_timer(cx: &mut Cx<'_, Node>) {
    if uncork(&mut cx.app.clients, &mut cx.app.waiting, &mut cx.net) {
        cx.net.call_later(CORK, on_cork_timer);
    }
}

/// Sends replies that have been corked long enough. Returns true if there are more; a second call sends those.
pub fn uncork(clients: &mut Clients, waiting: &mut Waiting, net: &mut Net<'_, Node>) -> bool {
    let (due, is_more) = waiting.corks.take_due();
    for conn in due {
        let client = clients.get_mut(conn);
        let mut corked = client.map_or_else(Vec::new, |client| client.pending.queue.uncork());
        if !corked.is_empty() {
            failpoint::reach(Point::RepliesUncorked);
            output::send(clients, net, conn, &mut corked, Vec::new());
        }
    }
    is_more
}
