//! Requests to the nodes, and replies back to the clients.
//!
//! A client that sends commands has one connection to a node. It moves if that node fails or leads nothing, or if the
//! [placement](super::placement) chooses another one. As long as its node answers, its further requests are held back
//! until the pending ones have their replies, so that none is repeated.
//!
//! A subscriber moves only by a [handover].
//!
//! Plain commands may take a [shortcut](super::shortcut) to their leaders.
//!
//! A client that sends HTTP has a connection for each request, which is kept for the next one. Each connection begins
//! with a PROXY header, so that the node applies its limits to the address of the client.

use std::time::Duration;

use crate::order::closing::DELAY_NANOS_MAX;
use crate::order::outcome::{Failure, Outcome};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::limits::OutputLimits;
use crate::reactor::timer::Nanos;
use crate::wire::http::{GUARD_HEADER, date, problem};
use crate::wire::opening::{Found, Opening};

use super::balancer::{Balancer, Client, Former, Message, Scanner};
use super::connections::{abandon, is_open, open, release, release_former, retire};
use super::conversation::closure::Closure;
use super::conversation::{Loss, RefusedRest};
use super::nodes::Need;
use super::shortcut::{self, Way};
use super::{buffers, closing, failover, flow, handover};

/// How long clients wait for a node before they get an error.
const WAIT: Nanos = 10_000_000_000;
/// Time between two attempts when no node can be reached.
const PAUSE: Duration = Duration::from_millis(50);
/// The error when no node can be reached.
const NO_NODE: Failure<'_> =
    Failure::failed("CLUSTERDOWN no node can be reached: the command was not executed");
/// The error of HTTP requests and of clients in a line format after a node was lost.
pub(super) const UNKNOWN: Failure<'_> = Failure::new(
    Outcome::Unknown,
    "UNKNOWN the node that ran the command was lost: it may have been executed",
);
/// Above the high watermark, the [other side](flow) is not read. The buffers of the kernel keep the connection busy.
pub const OUTPUT: OutputLimits = OutputLimits {
    high_bytes: buffers::READ_BYTES,
    low_bytes: buffers::READ_BYTES / 4,
    hard_bytes: usize::MAX,
};

/// Sends the requests of a client that no node has yet.
pub fn forward(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    if !client.conversation.has_unsent() || client.is_pausing || client.is_closing {
        return;
    }
    if client.conversation.is_suspended() {
        if (client.conversation).review_suspects(|it| cx.app.nodes.fate(it)) {
            return give_up(cx, id);
        } else if client.conversation.is_suspended() {
            return pause_client(cx, id);
        }
    }
    if !cx.app.numbering.is_accepted && client.conversation.has_unsent_write() {
        if !client.conversation.is_waiting() {
            pause_client(cx, id);
        }
        return;
    }
    let is_routed = client.conversation.is_routed();
    if client.conversation.is_subscribed() && handover::begin(cx, id) {
        return;
    }
    if !is_routed || shortcut::send(cx, id) == Way::Own {
        send_home(cx, id);
    }
}

/// Sends the requests of a client through its own connection, which is first moved or opened if necessary.
fn send_home(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let (now, app, mut former) = (cx.net.now(), &mut *cx.app, None);
    let Some(client) = app.clients.get_mut(&id) else {
        return;
    };
    if let Some(key) = client.upstream {
        let (upstream, need) = (&mut app.upstreams[key], client.need());
        let conversation = &client.conversation;
        // It may have subscribed since its connection began to drain, and would now have a gap.
        if conversation.is_subscribed() && !app.nodes.releases_subscribers(upstream.node, now) {
            upstream.is_draining = false;
        }
        if upstream.is_draining {
            match conversation.can_continue() && app.nodes.is_failing(upstream.node, now) {
                true if conversation.is_waiting() => return,
                true => return abandon(cx, key, Loss::Abandoned),
                false => upstream.is_draining = false,
            }
        }
        let is_misplaced = match need {
            Need::Node(node) => node != upstream.node && app.nodes.can_use(node, now),
            Need::Leader(_) => upstream.need != need || app.nodes.is_misplaced(upstream.node, now),
            Need::Slot(_) | Need::Shard(_) | Need::Any(_) => upstream.need != need,
        };
        // After a move, WAIT would count no copies. Only a node that leads nothing is worth that.
        let keeps_writes = || {
            conversation.early_writes.are_uncounted()
                && (matches!(need, Need::Any(_)) || !app.nodes.is_misplaced(upstream.node, now))
        };
        if !is_misplaced || conversation.is_bound() || keeps_writes() {
            return send(cx, id, key);
        } else if (app.nodes.choose(need, now)).is_none_or(|it| it == upstream.node) {
            upstream.need = need;
            return send(cx, id, key);
        } else if conversation.expects_replies() {
            return;
        } else if !conversation.is_movable() {
            return send(cx, id, key);
        }
        app.metrics.counters.moved.inc();
        let marks = std::mem::take(&mut client.conversation.marks);
        (client.upstream, upstream.owner) = (None, None);
        former = upstream.conn.map(|conn| Former { key, conn, marks });
        if former.is_none() {
            release(cx, key, true);
        }
    }
    if !connect(cx, id) {
        pause_client(cx, id);
    }
    let key = cx.app.clients.get(&id).and_then(|it| it.upstream);
    match key.and_then(|key| cx.app.upstreams.get_mut(key)) {
        Some(upstream) if upstream.conn.is_none() => upstream.former = former,
        _ => release_former(cx, former),
    }
}

/// A node has rejected the client of a new connection. Returns true if it continues on its former one.
pub(super) fn return_to_former(cx: &mut Cx<'_, Balancer>, key: usize) -> bool {
    let upstream = cx.app.upstreams.get_mut(key);
    let left = upstream.and_then(|it| Some((it.owner?, it.former.take()?)));
    let Some((id, former)) = left.filter(|it| is_open(cx.app, &it.1)) else {
        return false;
    };
    release(cx, key, true);
    cx.app.upstreams[former.key].owner = Some(id);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.upstream = Some(former.key);
        client.conversation.stay(former.marks);
    }
    forward(cx, id);
    flow::regulate(cx, id);
    true
}

/// Opens the connection of a client that has no requests, if a node can be used.
pub fn connect_idle(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get(&id);
    let is_idle = client.is_some_and(|it| {
        it.upstream.is_none() && it.conversation.is_idle() && !it.conversation.is_raw()
    });
    if is_idle && !cx.net.is_disconnecting_of(id) {
        connect(cx, id);
    }
}

/// Examines the first bytes of this connection. If a trusted proxy names its client, nodes get that address.
pub fn find_opening(cx: &mut Cx<'_, Balancer>, opening: &mut Opening) -> Found {
    let (id, found) = (cx.net.id(), opening.find());
    let Found::Proxy(named) = found else {
        return found;
    };
    let named = named.filter(|&it| cx.app.trusted_proxies.accepts(cx.net.peer().ip(), it));
    if let Some(client) = cx.app.clients.get_mut(&id).filter(|_| named.is_some()) {
        client.address = named;
        if let Some(key) = client.upstream.take() {
            release(cx, key, true);
            connect_idle(cx, id);
        }
    }
    opening.find()
}

/// The client of this connection sends HTTP.
pub fn become_http(cx: &mut Cx<'_, Balancer>) {
    if let Some(client) = cx.app.clients.get_mut(&cx.net.id()) {
        client.sends_http = true;
        client.connects_on_demand = true;
        if let Some(key) = client.upstream.take() {
            release(cx, key, true);
        }
    }
}

/// The client of this connection sends no more.
pub fn end(cx: &mut Cx<'_, Balancer>) {
    let id = cx.net.id();
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.conversation.on_end();
    }
    pass_on_end(cx, id);
}

/// Closes the sending side of a client's connection to a node, if that must learn that the client has done so. It
/// learns that before the later requests of other clients.
fn pass_on_end(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get(&id).filter(|client| client.has_left());
    let upstream = client.and_then(|it| cx.app.upstreams.get_mut(it.upstream?));
    if let Some((conn, upstream)) = upstream.and_then(|it| Some((it.conn?, it))) {
        upstream.is_half_closed = true;
        cx.net.lose_write(conn);
    }
}

/// The client of this connection has left. It stays until the elements that it has not got are put back.
pub fn leave(cx: &mut Cx<'_, Balancer>) {
    let id = cx.net.id();
    handover::cancel(cx, id);
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    let is_idle = client.conversation.is_idle() && !client.conversation.is_raw();
    let (upstream, is_revoking) = (client.upstream.take(), client.conversation.revoke());
    (client.is_closing, client.failing_since) = (false, None);
    client.input = buffers::Input::default();
    if let Some(key) = upstream {
        release(cx, key, is_idle);
    }
    match is_revoking {
        true => settle(cx, id),
        false => drop(flow::remove_client(cx.app, id)),
    }
}

/// Disconnects a client after the replies that it was sent, or forgets one that has left.
pub(super) fn disconnect(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get(&id);
    if !client.is_some_and(|it| it.conversation.is_revoking()) {
        return cx.net.lose(id);
    }
    if let Some(key) = flow::remove_client(cx.app, id).and_then(|it| it.upstream) {
        release(cx, key, true);
    }
}

/// Logs why a client is about to be disconnected. One that has left by itself needs no line.
pub(super) fn log_closure(app: &Balancer, id: ConnId, closure: Closure) {
    let client = app
        .clients
        .get(&id)
        .filter(|it| closure != Closure::Left && !it.conversation.is_revoking());
    if let Some(address) = client.and_then(|it| it.address.or(it.peer)) {
        log::info!("closing client {address}: {closure}");
    }
}

/// Accepts no further request, and disconnects every client as soon as it has its replies.
pub fn drain(cx: &mut Cx<'_, Balancer>) {
    cx.app.is_draining = true;
    let now = cx.net.now();
    let sends_errors = cx.app.limits.answers_before_closing;
    for client in cx.app.clients.values_mut().filter(|it| it.http.is_none()) {
        let conversation = &mut client.conversation;
        if conversation.is_raw() || conversation.last_reply().is_some() {
            continue;
        }
        conversation.end_with(b"");
        // The rest of a pipeline may not have been read.
        let has_more = !client.input.is_empty() || client.flow.is_paused();
        let is_cut = conversation.is_amid_pipeline(now, has_more);
        if sends_errors && is_cut && conversation.needs_errors(true) {
            let until = now + DELAY_NANOS_MAX;
            conversation.refused = Some(RefusedRest { count: 0, until });
        }
    }
    let clients: Vec<ConnId> = cx.app.clients.keys().copied().collect();
    clients.into_iter().for_each(|id| settle(cx, id));
}

/// While the balancer stops: answers the [refused](RefusedRest) requests of the clients that have sent their last one.
pub fn answer_refused(cx: &mut Cx<'_, Balancer>) {
    let is_refused = |client: &Client| client.conversation.refused.is_some() && !client.is_closing;
    let refused = cx.app.clients.iter().filter(|(_, it)| is_refused(it));
    let clients: Vec<ConnId> = refused.map(|(&id, _)| id).collect();
    clients.into_iter().for_each(|id| settle(cx, id));
}

/// Finds a connection for a client that has none. Returns false if no node can be used.
fn connect(cx: &mut Cx<'_, Balancer>, id: ConnId) -> bool {
    let client = cx.app.clients.get(&id);
    let chosen = client.and_then(|it| Some((cx.app.nodes.choose(it.need(), cx.net.now())?, it)));
    let Some((node, client)) = chosen else {
        return false;
    };
    let (http, need) = (client.http_access(), client.need());
    let idle = http.and_then(|access| cx.app.take_idle(node, &access));
    let key = idle.unwrap_or_else(|| open(cx, node, id));
    let upstream = &mut cx.app.upstreams[key];
    (upstream.owner, upstream.need) = (Some(id), need);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.upstream = Some(key);
        client.conversation.early_writes.doubt();
        client.conversation.on_connected();
    }
    send(cx, id, key);
    true
}

/// Lets a client with requests try again later.
pub(super) fn pause_client(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    pause_client_for(cx, id, PAUSE);
}

/// As [`pause_client`], for this time.
pub(super) fn pause_client_for(cx: &mut Cx<'_, Balancer>, id: ConnId, pause: Duration) {
    let client = cx.app.clients.get_mut(&id);
    if let Some(client) = client.filter(|it| it.conversation.has_unsent() && !it.is_pausing) {
        let since = *client.failing_since.get_or_insert(cx.net.now());
        // A long pause must not delay the error.
        let left = Duration::from_nanos((since + WAIT).saturating_sub(cx.net.now()));
        let pause = pause.min(left.max(PAUSE));
        client.is_pausing = true;
        cx.net.call_later(pause, move |cx| try_again(cx, id));
    }
}

fn try_again(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.is_pausing = false;
        match is_late(cx, id) {
            true => give_up(cx, id),
            false => forward(cx, id),
        }
    }
}

/// Whether no node has the requests of a client, and none has answered them for too long.
pub(super) fn is_late(cx: &Cx<'_, Balancer>, id: ConnId) -> bool {
    let client = cx
        .app
        .clients
        .get(&id)
        .filter(|it| !it.conversation.is_waiting());
    let since = client.and_then(|client| client.failing_since);
    since.is_some_and(|since| cx.net.now().saturating_sub(since) >= WAIT)
}

/// No node has accepted the requests of a client in time, or none may get them because they may have crashed two.
pub(super) fn give_up(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    client.failing_since = None;
    // Over HTTP only reads are repeated, and each request needs a response.
    if client.conversation.is_suspended() && client.http.is_none() {
        return failover::close(cx, id, Closure::LostTwice);
    }
    let is_unknown = client.conversation.may_have_written();
    let may_write_later = client.conversation.may_write_later();
    if is_unknown && client.takes_unknown() {
        raise_fence(cx);
        reply_unknown(cx, id);
        return settle(cx, id);
    }
    if is_unknown {
        let count = client.conversation.numbers().count();
        cx.app.metrics.counters.failed.inc_by(count as u64);
        log_closure(cx.app, id, Closure::NoNode);
        closing::begin(cx, id);
        return raise_fence(cx);
    }
    let errors = errors(cx.net.wall_ms(), client, NO_NODE);
    let (count, is_whole) = client.conversation.fail();
    if may_write_later {
        raise_fence(cx);
    }
    cx.app.metrics.counters.failed.inc_by(count as u64);
    cx.net.write_to(id, &errors);
    if is_whole {
        return settle(cx, id);
    }
    log_closure(cx.app, id, Closure::NoNode);
    disconnect(cx, id);
}

/// Sends the requests of a client through a connection, if it is established.
fn send(cx: &mut Cx<'_, Balancer>, id: ConnId, key: usize) {
    let app = &mut *cx.app;
    let (Some(client), Some(upstream)) = (app.clients.get_mut(&id), app.upstreams.get_mut(key))
    else {
        return;
    };
    let Some(conn) = upstream.conn.filter(|_| !upstream.is_half_closed) else {
        return;
    };
    // The requests are kept anyway, so their copies wait until the node reads.
    if !client.conversation.has_unsent() || cx.net.is_congested_of(conn) {
        return;
    } else if !app.fence.admits(upstream.node) {
        announce_fence(cx);
        return pause_client(cx, id);
    }
    if !client.conversation.is_waiting() {
        upstream.active_at = cx.net.now();
    }
    upstream.sent_at = cx.net.now();
    let out = &mut app.buffer;
    (client.conversation).take_unsent(&mut app.numbering, &app.scripts, cx.net.now(), out);
    // Bytes that are only passed on may get no reply.
    client
        .failing_since
        .take_if(|_| client.conversation.is_raw());
    if let Some(guard) = upstream.guard.filter(|_| client.http.is_some()) {
        add_header(out, GUARD_HEADER, &app.fence.text(guard));
    }
    buffers::write(&mut cx.net, conn, out);
    if client.conversation.has_ended() {
        pass_on_end(cx, id);
    }
}

/// Adds a header after the first line of an HTTP request.
fn add_header(request: &mut Vec<u8>, name: &str, value: &str) {
    let start = request.len() - request.trim_ascii_start().len();
    if let Some(end) = memchr::memchr(b'\n', &request[start..]) {
        let at = start + end + 1;
        request.splice(at..at, format!("{name}: {value}\r\n").into_bytes());
    }
}

/// Ends the guards of all closed connections before any node gets a further request.
pub(super) fn raise_fence(cx: &mut Cx<'_, Balancer>) {
    cx.app.fence.raise();
    announce_fence(cx);
}

/// Lets the watches of this loop send the fence, if any loop has raised it.
fn announce_fence(cx: &mut Cx<'_, Balancer>) {
    let height = cx.app.fence.height();
    if std::mem::replace(&mut cx.app.fence.announced, height) != height {
        for &conn in cx.app.watches.values() {
            cx.net.post(conn, Message::Fence);
        }
    }
}

/// Continues after a client has got replies: with its next requests, or with the end of its connection.
#[inline]
pub(super) fn settle(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    send_or_end(cx, id);
    flow::regulate(cx, id);
}

/// Sends the next requests of a client, or ends its connection if it has its last reply.
fn send_or_end(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let app = &mut *cx.app;
    let Some(client) = app.clients.get_mut(&id) else {
        return;
    };
    if client.conversation.is_ended_by_gap() && !client.is_closing {
        return failover::close(cx, id, Closure::Gap);
    }
    let conversation = &client.conversation;
    let (last_reply, has_ended) = (conversation.last_reply(), conversation.has_ended());
    if !conversation.is_idle() || conversation.is_raw() && last_reply.is_none() {
        return forward(cx, id);
    }
    let is_streaming = |key: usize| app.upstreams.get(key).is_some_and(|it| it.is_streaming);
    if last_reply.is_some() && client.upstream.is_some_and(is_streaming) {
        // The last reply follows the rest of a long message.
        return;
    }
    if let Some(refused) = conversation.refused {
        let now = cx.net.now();
        let may_send_more =
            !has_ended && conversation.is_amid_pipeline(now, !client.input.is_empty());
        if may_send_more && now < refused.until {
            return;
        }
        conversation.write_refusals(&mut app.buffer);
        buffers::write(&mut cx.net, id, &mut app.buffer);
        return disconnect(cx, id);
    }
    let is_last = match &client.http {
        Some(request) => request.is_last,
        None => has_ended || last_reply.is_some() || conversation.is_revoking(),
    };
    if let Some(reply) = last_reply {
        conversation.convert(reply, &mut app.buffer);
        cx.net.write_buf_to(id, &mut app.buffer);
    }
    if is_last || app.is_draining {
        return disconnect(cx, id);
    }
    if client.http.is_some() {
        if let Some(key) = client.upstream.take() {
            let upstream = &mut app.upstreams[key];
            let is_last = matches!(&upstream.scanner, Scanner::Responses(it) if it.is_last());
            upstream.owner = None;
            if !is_last && !has_ended {
                app.idle.push(key);
            }
        }
        cx.net.post(id, Message::Answered);
    }
}

/// The replies to all requests of a client if each gets this error.
pub(super) fn errors(wall_ms: u64, client: &Client, failure: Failure<'_>) -> Vec<u8> {
    let request = client.http.as_ref();
    let Some(request) = request.filter(|_| !client.conversation.is_idle()) else {
        return client.conversation.errors(failure, NO_NODE);
    };
    let status = if failure.outcome == Outcome::Unknown {
        500
    } else {
        503
    };
    let response = problem(status, failure.text);
    let head = response.head(&date(wall_ms), !request.is_last);
    let body = if request.is_head {
        &[][..]
    } else {
        &response.body
    };
    [head.as_bytes(), body].concat()
}

/// Fails all requests of a client that [takes `UNKNOWN`](Client::takes_unknown). Its writes must be fenced.
pub(super) fn reply_unknown(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    if let Some(client) = cx.app.clients.get_mut(&id) {
        (client.is_closing, client.failing_since) = (false, None);
        let errors = client.conversation.fail_and_continue(UNKNOWN, NO_NODE);
        cx.net.write_to(id, &errors);
    }
}

/// The node does not accept the client of a connection: it gets `reply`, and is disconnected. The node has not failed,
/// so other clients keep using it.
pub(super) fn reject(cx: &mut Cx<'_, Balancer>, key: usize, reply: &[u8]) {
    let id = cx.app.upstreams.get(key).and_then(|it| it.owner);
    if let Some((id, client)) = id.and_then(|id| Some((id, cx.app.clients.get_mut(&id)?))) {
        client.upstream = None;
        // A node denies a client at its first command, and does not if that is HTTP.
        let is_early = client.conversation.is_idle() && !client.conversation.is_raw();
        if is_early && reply.starts_with(b"-DENIED ") {
            client.connects_on_demand = true;
        } else if client.conversation.needs_errors(!client.input.is_empty()) {
            // The client would take `reply` for the result of a write that another node may have executed, or repeat
            // its whole pipeline.
            closing::begin(cx, id);
            raise_fence(cx);
        } else {
            client.conversation.fail();
            client.conversation.convert(reply, &mut cx.app.buffer);
            cx.net.write_buf_to(id, &mut cx.app.buffer);
            disconnect(cx, id);
        }
    }
    retire(cx.app, key);
    release(cx, key, true);
}
