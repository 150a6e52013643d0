//! Flow control: a connection is read only while there is room for what it sends.
//!
//! ```text
//!   client ──▶ input ──▶ requests without a reply ──▶ output ──▶ node     too many requests pause the client
//!   client ◀── output ◀── the present reply ◀─────────────────── node     unread output pauses the node
//! ```
//!
//! `regulate` follows each event of a client. It charges the client's buffers to the [budget](super::budget), and
//! derives from the present state which of its connections are read. No other code pauses or resumes them.
//!
//! Invariants:
//!
//! 1. A client takes more than one read in each direction only with room below a [`Watermark`], or with the overdraft.
//! 2. Replies never wait for the budget, because they free the memory of their requests. Without room, a long one is
//!    passed on as fast as its client reads.
//! 3. A client that waits for room gets it: the overdraft goes to the waiting clients in their order, and one that
//!    stalls with it is disconnected.
//! 4. A client that waits for its node is disconnected only above [`Watermark::Disconnect`].

use std::collections::BinaryHeap;
use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::reactor::transport::CIPHERTEXT_BYTES_MAX;

use super::balancer::{Balancer, Client, Upstream};
use super::budget::{Budget, Watermark};
use super::buffers::READ_BYTES;
use super::conversation::closure::Closure;
use super::failover;
use super::loops::Holdings;
use super::nodes::Nodes;

/// Bytes of the requests without a reply, beyond which a client is not read until its node has answered.
pub(super) const WINDOW_BYTES: usize = 1 << 20;
/// The same above [`Watermark::Pipelines`].
const SHORT_WINDOW_BYTES: usize = 16 << 10;
/// Time between two attempts of the clients that wait for room. Another loop may have freed it.
const RETRY: Duration = Duration::from_millis(5);
/// A client that neither sends nor reads for so long has stalled.
const STALLED: Nanos = 1_000_000_000;
/// A client that has stalled for so long is disconnected if it could never continue, or keeps others waiting.
const STALLED_MAX: Nanos = 10_000_000_000;
/// Disconnecting a client with fewer bytes would not help.
const SMALL_BYTES: usize = 4 << 10;
/// If a node closes a connection so soon after its subscriber has not read, that is the reason.
const LAG: Nanos = 3_000_000_000;

/// Whether a client is read, or what it waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Intake {
    #[default]
    Open,
    /// Its node has to read or answer its earlier requests.
    AwaitsNode,
    /// The clients have to fall below this watermark.
    AwaitsRoom(Watermark),
    /// It has as many requests as one client may have.
    AtLimit,
}

/// The flow control of one client.
#[derive(Debug, Default)]
pub struct Flow {
    intake: Intake,
    /// The bytes that the budget is charged for it.
    charged: usize,
    /// Whether it is in the queue of the clients that wait for room.
    is_queued: bool,
    /// When it has last sent or read something, or has waited for its node.
    pub(super) active_at: Nanos,
    /// The bytes of its unsent output at the last tick.
    unread_bytes: usize,
}

impl Flow {
    /// Whether the client is not read.
    pub(super) fn is_paused(&self) -> bool {
        self.intake != Intake::Open
    }

    /// Whether that is because of other clients.
    pub(super) fn awaits_room(&self) -> bool {
        matches!(self.intake, Intake::AwaitsRoom(_))
    }

    fn has_stalled_for(&self, time: Nanos, now: Nanos) -> bool {
        now.saturating_sub(self.active_at) >= time
    }
}

/// The clients of a loop that wait for memory.
#[derive(Debug, Default)]
pub struct Backlog {
    /// Those that need room for more than one read, in the order of their arrival. A timer runs while there are any.
    queue: Vec<ConnId>,
    /// Since when no client is read, because of [`Watermark::Reading`].
    full_since: Option<Nanos>,
}

impl Backlog {
    fn enqueue(&mut self, net: &mut Net<'_, Balancer>, id: ConnId, flow: &mut Flow) {
        if std::mem::replace(&mut flow.is_queued, true) {
            return;
        }
        if self.queue.is_empty() {
            net.call_later(RETRY, retry);
        }
        self.queue.push(id);
    }
}

/// Charges the budget for a client, and pauses or resumes its connections.
pub(super) fn regulate(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let (net, app) = (&mut cx.net, &mut *cx.app);
    let Some(client) = app.clients.get_mut(&id) else {
        return;
    };
    let budget = &mut app.budget;
    let is_unread = net.is_congested_of(id);
    let former = client.handover.as_ref().and_then(|it| it.former());
    let mut bytes = client.memory();
    if is_unread {
        // Output counts by its unsent bytes. Its first buffer also has sent ones, and its last one spare capacity.
        bytes += READ_BYTES;
        bytes += usize::from(app.encrypts_clients) * CIPHERTEXT_BYTES_MAX;
    }
    if let Some(former) = former.and_then(|key| app.upstreams.get_mut(key)) {
        bytes += former.partial.capacity();
        set_paused(
            net,
            former,
            is_unread && !budget.is_below(Watermark::Replies),
        );
    }
    let upstream = client.upstream.and_then(|key| app.upstreams.get_mut(key));
    bytes += upstream.as_ref().map_or(0, |it| it.partial.capacity());
    budget.charge(std::mem::replace(&mut client.flow.charged, bytes), bytes);
    budget.set_unsent(net.unsent_bytes());

    let conn = upstream.as_ref().and_then(|it| it.conn);
    if let Some(upstream) = upstream {
        note_lag(upstream, is_unread, net.now());
        let is_paused = match &client.handover {
            None if !is_unread => false,
            Some(it) if !is_unread && it.held_bytes() <= READ_BYTES => false,
            // The end of a handover, or of a reply that no other node can continue, does not wait for the client.
            Some(_) => !budget.is_below(Watermark::Replies),
            None if is_about_to_be_cut(&app.nodes, upstream, net.now()) => {
                !budget.is_below(Watermark::Replies)
            }
            None => true,
        };
        set_paused(net, upstream, is_paused);
        if upstream.is_paused {
            // The node may have answered.
            client.failing_since = None;
        }
    }

    let window = match budget.is_below(Watermark::Pipelines) {
        true => WINDOW_BYTES,
        false => SHORT_WINDOW_BYTES,
    };
    let demand = match conn.is_some_and(|it| net.is_congested_of(it)) {
        true => Intake::AwaitsNode,
        false => demand(client, is_unread, window, app.limits.buffer_bytes()),
    };
    let has_overdraft = budget.overdrawing() == Some(id);
    let is_full = app.backlog.full_since.is_some();
    let intake = match demand {
        Intake::AwaitsRoom(watermark) if take_room(budget, client, watermark, has_overdraft) => {
            Intake::Open
        }
        Intake::AwaitsRoom(_) => {
            app.backlog.enqueue(net, id, &mut client.flow);
            demand
        }
        Intake::Open if is_full && !has_overdraft && !is_paid(client) => {
            Intake::AwaitsRoom(Watermark::Reading)
        }
        Intake::Open | Intake::AwaitsNode | Intake::AtLimit => demand,
    };
    set_intake(net, id, &mut client.flow, intake);

    if has_overdraft {
        budget.set_overdrawn(client.flow.charged + conn.map_or(0, |it| net.out_len_of(it)));
        let is_ahead = is_unread && client.conversation.pending_bytes() > window;
        let may_grow = is_ahead || matches!(demand, Intake::AwaitsRoom(_));
        let is_small = client.input.memory() + client.conversation.request_memory() <= WINDOW_BYTES;
        if !may_grow && (is_small || budget.covers_overdraft()) {
            budget.end_overdraft();
        }
    }
}

/// Whether the client of a connection has got a part of a reply from a node that fails or stops.
fn is_about_to_be_cut(nodes: &Nodes, upstream: &Upstream, now: Nanos) -> bool {
    let node = upstream.node;
    upstream.is_streaming && (nodes.is_failing(node, now) || nodes.releases_subscribers(node, now))
}

/// Returns true if there is room for the next read of a client. A long request gets all that it has announced.
fn take_room(
    budget: &mut Budget,
    client: &mut Client,
    watermark: Watermark,
    has_overdraft: bool,
) -> bool {
    let growth = client.input.growth();
    let has_room = has_overdraft || budget.reserve(growth, watermark);
    if has_room {
        client.input.grow();
        client.flow.charged += growth;
        budget.charge(0, growth);
    }
    has_room
}

/// What the next read of a client depends on. `is_unread`: it does not read its replies. `window`: the bytes of
/// requests that it may have without room. `bytes_max`: those that it may have at all.
#[inline]
fn demand(client: &Client, is_unread: bool, window: usize, bytes_max: usize) -> Intake {
    let (conversation, input) = (&client.conversation, &client.input);
    if conversation.last_reply().is_some() && !input.is_long() {
        // Its further requests are not kept, but each may get an error.
        return match conversation.refusal_bytes() > window {
            true => Intake::AwaitsRoom(Watermark::Pipelines),
            false => Intake::Open,
        };
    }
    // HTTP is parsed one request at a time, so the later ones wait in the input.
    let is_http_busy = client.sends_http && (is_unread || !conversation.is_idle());
    if is_http_busy && input.bytes.len() > SHORT_WINDOW_BYTES {
        return Intake::AwaitsNode;
    }
    let is_ahead = conversation.pending_bytes() > window;
    if is_ahead && awaits_node(client, is_unread) {
        return Intake::AwaitsNode;
    }
    let has_long_transaction = conversation.prepared_bytes() > READ_BYTES;
    if !is_ahead && !has_long_transaction && !input.is_long() {
        Intake::Open
    } else if conversation.request_memory() + input.expected() > bytes_max {
        Intake::AtLimit
    } else if is_ahead {
        // Many libraries read no reply before they have sent their whole pipeline.
        Intake::AwaitsRoom(Watermark::Pipelines)
    } else if has_long_transaction || input.growth() > 0 {
        Intake::AwaitsRoom(Watermark::Requests)
    } else {
        Intake::Open
    }
}

/// Whether replies will free the memory of a client, whatever it does.
#[inline]
fn awaits_node(client: &Client, is_unread: bool) -> bool {
    let conversation = &client.conversation;
    !(conversation.is_idle() || conversation.is_blocked() || client.is_closing || is_unread)
}

/// Whether a client is read although the budget is full: its request has its room, or it is blocked, so that its
/// hang-up must be noticed before it takes an element.
fn is_paid(client: &Client) -> bool {
    client.input.is_long() || client.conversation.is_blocked()
}

#[inline]
fn set_intake(net: &mut Net<'_, Balancer>, id: ConnId, flow: &mut Flow, intake: Intake) {
    match (flow.is_paused(), intake == Intake::Open) {
        (true, true) => {
            flow.active_at = net.now();
            net.resume_reading_of(id);
        }
        (false, false) => net.pause_reading_of(id),
        (true, false) | (false, true) => {}
    }
    flow.intake = intake;
}

/// Pauses or resumes a connection to a node. Until it is established, it only gets the replies to settings.
#[inline]
fn set_paused(net: &mut Net<'_, Balancer>, upstream: &mut Upstream, is_paused: bool) {
    let Some(conn) = upstream.conn.filter(|_| upstream.is_paused != is_paused) else {
        return;
    };
    upstream.is_paused = is_paused;
    match is_paused {
        true => net.pause_reading_of(conn),
        false => net.resume_reading_of(conn),
    }
}

/// Notes until when the client of a connection counts as one that reads too slowly.
#[inline]
fn note_lag(upstream: &mut Upstream, is_unread: bool, now: Nanos) {
    if is_unread {
        upstream.lags_until = Nanos::MAX;
    } else if upstream.lags_until == Nanos::MAX {
        upstream.lags_until = now + LAG;
    }
}

/// The client of this connection has read its replies.
pub(super) fn on_drained(cx: &mut Cx<'_, Balancer>) {
    let id = cx.net.id();
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.flow.active_at = cx.net.now();
    }
    regulate(cx, id);
}

/// Removes a client, and returns its memory to the budget.
pub(super) fn remove_client(app: &mut Balancer, id: ConnId) -> Option<Client> {
    let client = app.clients.remove(&id)?;
    app.budget.charge(client.flow.charged, 0);
    if app.budget.overdrawing() == Some(id) {
        app.budget.end_overdraft();
    }
    Some(client)
}

/// Whether a client can continue only with further memory.
fn needs_overdraft(net: &Net<'_, Balancer>, id: ConnId, flow: &Flow) -> bool {
    match flow.intake {
        Intake::AwaitsRoom(Watermark::Requests) => true,
        // One that reads, however slowly, makes its own room.
        Intake::AwaitsRoom(Watermark::Pipelines) => {
            net.is_congested_of(id) && flow.has_stalled_for(STALLED, net.now())
        }
        _ => false,
    }
}

/// Lets the clients that wait for room try again. The first one that needs the overdraft gets it, if it is free.
fn retry(cx: &mut Cx<'_, Balancer>) {
    for id in std::mem::take(&mut cx.app.backlog.queue) {
        let Some(client) = cx.app.clients.get_mut(&id) else {
            continue;
        };
        client.flow.is_queued = false;
        if needs_overdraft(&cx.net, id, &client.flow) {
            cx.app.budget.offer_overdraft(id);
        }
        regulate(cx, id);
    }
}

/// Before a turn reads: stops or continues the reading of all clients. One turn reads little, so that is often enough.
#[inline]
pub(super) fn begin_turn(cx: &mut Cx<'_, Balancer>) {
    if let Some(id) = cx.app.budget.overdrawing() {
        regulate(cx, id);
    }
    let budget = &mut cx.app.budget;
    budget.set_unsent(cx.net.unsent_bytes());
    budget.publish();
    budget.return_free_pages();
    let was_full = cx.app.backlog.full_since.is_some();
    if was_full || !budget.is_below(Watermark::Reading) {
        regulate_full(cx, was_full);
    }
}

#[cold]
fn regulate_full(cx: &mut Cx<'_, Balancer>, was_full: bool) {
    let budget = &cx.app.budget;
    let is_full = budget.used() > resumed_bytes(cx.app);
    if !budget.is_below(Watermark::Disconnect) {
        disconnect_largest(cx, budget.bytes_at(Watermark::Disconnect), 0, |_| true);
    }
    if is_full == was_full {
        return;
    }
    cx.app.backlog.full_since = is_full.then_some(cx.net.now());
    let mut ids: Vec<ConnId> = cx.app.clients.keys().copied().collect();
    // They are read in this order until the budget is full again, so each must have the chance to be first.
    let first = cx.net.random() as usize % ids.len().max(1);
    ids.rotate_left(first);
    for id in ids {
        regulate(cx, id);
    }
}

/// The bytes at which a loop reads its clients again. Each change visits all of them, so it is below the watermark.
fn resumed_bytes(app: &Balancer) -> usize {
    let bytes = app.budget.bytes_at(Watermark::Reading);
    bytes - bytes / 32
}

/// At every tick: takes back the memory that clients do not use, and disconnects those that have stalled with more.
pub(super) fn tick(cx: &mut Cx<'_, Balancer>) {
    let now = cx.net.now();
    let is_short = !cx.app.budget.is_below(Watermark::Pipelines);
    let mut changed = Vec::new();
    for (&id, client) in &mut cx.app.clients {
        let unread_bytes = cx.net.out_len_of(id);
        let has_read =
            unread_bytes < std::mem::replace(&mut client.flow.unread_bytes, unread_bytes);
        let is_unread = cx.net.is_congested_of(id);
        if has_read || awaits_node(client, is_unread) {
            client.flow.active_at = now;
        }
        if is_short && client.flow.has_stalled_for(STALLED, now) {
            client.conversation.shrink(0);
            if !client.flow.is_paused() {
                client.input.shrink();
            }
        }
        // The others have been regulated after their last event, and depend on nothing else.
        if is_short || is_unread || client.flow.is_paused() || client.flow.charged > WINDOW_BYTES {
            changed.push(id);
        }
    }
    for &id in &changed {
        regulate(cx, id);
    }
    for id in changed {
        let is_stuck = |it: &Client| {
            let will_not_shrink =
                it.conversation.is_idle() || it.flow.has_stalled_for(STALLED_MAX, now);
            it.flow.intake == Intake::AtLimit && will_not_shrink
        };
        if cx.app.clients.get(&id).is_some_and(is_stuck) {
            disconnect(cx, id, Closure::TooManyRequests);
        }
    }
    if exchange_holdings(cx) {
        reclaim_overdraft(cx);
    }
    if (cx.app.backlog.full_since).is_some_and(|since| now - since >= STALLED) {
        disconnect_stalled(cx, now);
    }
}

/// No client is read: disconnects those that have stalled, unless the others will free enough memory.
fn disconnect_stalled(cx: &mut Cx<'_, Balancer>, now: Nanos) {
    let bytes_max = resumed_bytes(cx.app);
    let has_stalled = |flow: &Flow| flow.has_stalled_for(STALLED, now);
    let is_at_fault = |flow: &Flow| flow.unread_bytes > 0 || !flow.awaits_room();
    let of_nodes = bytes_of(cx, awaits_node);
    disconnect_largest(cx, bytes_max, of_nodes, |it| {
        has_stalled(it) && is_at_fault(it)
    });
    // The others send nothing because they are not read. They go only if they would otherwise wait for ever.
    let of_active = bytes_of(cx, |client, _| !has_stalled(&client.flow));
    disconnect_largest(cx, bytes_max, of_active, has_stalled);
}

/// The memory of the `selected` clients, in bytes. That function also gets whether the client has unread output.
fn bytes_of(cx: &Cx<'_, Balancer>, selected: impl Fn(&Client, bool) -> bool) -> usize {
    let mut bytes = 0;
    for (&id, client) in &cx.app.clients {
        let counts = cx.app.budget.overdrawing() != Some(id);
        if counts && selected(client, cx.net.is_congested_of(id)) {
            let conn = client
                .upstream
                .and_then(|key| cx.app.upstreams.get(key)?.conn);
            bytes += client.flow.charged + conn.map_or(0, |it| cx.net.out_len_of(it));
            bytes += cx.net.out_len_of(id);
        }
    }
    bytes
}

/// A client waits for the overdraft: takes that from one that has stalled, if necessary with its connection.
fn reclaim_overdraft(cx: &mut Cx<'_, Balancer>) {
    let Some(id) = cx.app.budget.overdrawing() else {
        return;
    };
    let (flow, now) = (&cx.app.clients[&id].flow, cx.net.now());
    if flow.has_stalled_for(STALLED, now) && cx.app.budget.covers_overdraft() {
        cx.app.budget.end_overdraft();
        regulate(cx, id);
    } else if flow.has_stalled_for(STALLED_MAX, now) {
        disconnect(cx, id, Closure::NoMemory);
    }
}

/// Shows the other loops what this one has. Returns true if a client of any loop needs the overdraft.
fn exchange_holdings(cx: &Cx<'_, Balancer>) -> bool {
    let app = &*cx.app;
    let is_needy = |id: &ConnId| {
        let client = app.clients.get(id);
        client.is_some_and(|it| needs_overdraft(&cx.net, *id, &it.flow))
    };
    let own = Holdings {
        clients: app.clients.len(),
        connections: app.sockets() - app.clients.len(),
        needs_overdraft: app.backlog.queue.iter().any(is_needy),
    };
    app.siblings.publish(own);
    own.needs_overdraft || app.siblings.of_others().needs_overdraft
}

/// The last resort: disconnects the largest of the `selected` clients, until all take no more than `bytes_max`. A loop
/// that has less than its share of those bytes leaves that to the others. `spared`: its bytes that do not count.
#[cold]
fn disconnect_largest(
    cx: &mut Cx<'_, Balancer>,
    bytes_max: usize,
    spared: usize,
    selected: impl Fn(&Flow) -> bool,
) {
    let budget = &cx.app.budget;
    let share = bytes_max / cx.app.siblings.loops();
    let of_all = budget.used().saturating_sub(bytes_max + spared);
    let mut excess = of_all.min(budget.own_bytes().saturating_sub(share + spared));
    if excess == 0 {
        return;
    }
    let mut largest = BinaryHeap::new();
    for (&id, client) in &cx.app.clients {
        let bytes = client.flow.charged + cx.net.out_len_of(id);
        // The overdraft does not count, so its end would not lower the sum.
        if bytes >= SMALL_BYTES && selected(&client.flow) && budget.overdrawing() != Some(id) {
            largest.push((bytes, id));
        }
    }
    while excess > 0
        && let Some((bytes, id)) = largest.pop()
    {
        excess = excess.saturating_sub(bytes);
        disconnect(cx, id, Closure::NoMemory);
    }
}

/// Disconnects a client at once: its unread replies and its errors would keep the memory.
fn disconnect(cx: &mut Cx<'_, Balancer>, id: ConnId, closure: Closure) {
    failover::close(cx, id, closure);
    cx.net.abort(id);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        // Its buffers are freed at the end of this turn. Until then, no further client must go in its place.
        cx.app
            .budget
            .charge(std::mem::take(&mut client.flow.charged), 0);
    }
    cx.app.budget.set_unsent(cx.net.unsent_bytes());
    cx.app.budget.publish();
}
