//! Requests to the nodes, and replies back to the clients.
//!
//! A client that sends commands has one connection to a node. It moves if that node fails or leads nothing, or if the
//! [placement](super::placement) chooses another one. As long as its node answers, its further requests are held back
//! until the pending ones have their replies, so that none is repeated.
//!
//! A client that sends HTTP has a connection for each request, which is kept for the next one. Each connection begins
//! with a PROXY header, so that the node applies its limits to the address of the client.

use std::time::Duration;

use crate::order::mark::Mark;
use crate::order::outcome::{Failure, Outcome};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::limits::OutputLimits;
use crate::reactor::timer::Nanos;
use crate::wire::http::{GUARD_HEADER, date, problem};
use crate::wire::opening::{Found, Opening};

use super::balancer::{Balancer, Former, Message, Scanner, Upstream};
use super::conversation::Loss;
use super::conversation::closure::Closure;
use super::fence::Closing;
use super::nodes::{Need, SUSPECTED};
use super::replies::{Replies, Responses};

/// How long clients wait for a node before they get an error.
const WAIT: Nanos = 10_000_000_000;
/// Time between two attempts when no node can be reached.
const PAUSE: Duration = Duration::from_millis(50);
/// The error when no node can be reached.
const NO_NODE: Failure<'_> =
    Failure::failed("CLUSTERDOWN no node can be reached: the command was not executed");
/// The error of HTTP requests after a node was lost.
const UNKNOWN: Failure<'_> = Failure::new(
    Outcome::Unknown,
    "UNKNOWN the node that ran the command was lost: it may have been executed",
);
/// If a node closes a connection so soon after its subscriber has not read, that is the reason.
const LAG: Nanos = 3_000_000_000;
/// Bytes that the buffer for requests and replies keeps.
const BUFFER_BYTES_MAX: usize = 1 << 20;
/// A value of any length must fit. Reading is paused long before.
pub const OUTPUT: OutputLimits = OutputLimits {
    high_bytes: 256 << 10,
    low_bytes: 64 << 10,
    hard_bytes: usize::MAX,
};

/// Sends the requests of a client that no node has yet.
pub fn forward(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let now = cx.net.now();
    let app = &mut *cx.app;
    let Some(client) = app.clients.get_mut(&id) else {
        return;
    };
    if !client.conversation.has_unsent() || client.is_pausing || client.is_closing {
        return;
    }
    if !app.numbering.is_decided && client.conversation.has_unsent_write() {
        if !client.conversation.is_waiting() {
            pause_client(cx, id);
        }
        return;
    }
    let mut former = None;
    if let Some(key) = client.upstream {
        let (upstream, need) = (&mut app.upstreams[key], client.need());
        let conversation = &client.conversation;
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
        if !is_misplaced || conversation.is_bound() {
            return send(cx, id, key);
        } else if (app.nodes.choose(need, now)).is_none_or(|it| it == upstream.node) {
            upstream.need = need;
            return send(cx, id, key);
        } else if conversation.expects_replies() {
            return;
        } else if !conversation.is_movable() {
            return send(cx, id, key);
        }
        app.metrics.moved.inc();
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

/// Closes the connection that a client has left, if it is still open.
pub(super) fn release_former(cx: &mut Cx<'_, Balancer>, former: Option<Former>) {
    if let Some(former) = former.filter(|it| is_open(cx.app, it)) {
        release(cx, former.key, true);
    }
}

fn is_open(app: &Balancer, former: &Former) -> bool {
    (app.upstreams.get(former.key)).is_some_and(|it| it.conn == Some(former.conn))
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
    cx.net.resume_reading_of(former.conn);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.upstream = Some(former.key);
        client.conversation.stay(former.marks);
    }
    forward(cx, id);
    true
}

/// Opens the connection of a client that has no requests, if a node can be used.
pub fn connect_idle(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get(&id);
    let is_idle = client.is_some_and(|it| it.conversation.is_idle() && !it.conversation.is_raw());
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
        client.connects_on_demand = true;
        if let Some(key) = client.upstream.take() {
            release(cx, key, true);
        }
    }
}

/// The client of this connection does not read its replies: the node that sends them must wait.
pub fn pause(cx: &mut Cx<'_, Balancer>) {
    if let Some(conn) = set_lag(cx.app, cx.net.id(), Nanos::MAX) {
        cx.net.pause_reading_of(conn);
    }
}

/// The client of this connection reads again.
pub fn resume(cx: &mut Cx<'_, Balancer>) {
    if let Some(conn) = set_lag(cx.app, cx.net.id(), cx.net.now() + LAG) {
        cx.net.resume_reading_of(conn);
    }
}

/// Notes until when a client counts as one that reads too slowly. Returns its connection to a node.
fn set_lag(app: &mut Balancer, id: ConnId, until: Nanos) -> Option<ConnId> {
    let upstream = app.upstreams.get_mut(app.clients.get(&id)?.upstream?)?;
    upstream.lags_until = until;
    upstream.conn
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
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    let is_idle = client.conversation.is_idle() && !client.conversation.is_raw();
    let (upstream, is_revoking) = (client.upstream.take(), client.conversation.revoke());
    (client.is_closing, client.failing_since) = (false, None);
    if let Some(key) = upstream {
        release(cx, key, is_idle);
    }
    match is_revoking {
        true => forward(cx, id),
        false => drop(cx.app.clients.remove(&id)),
    }
}

/// Disconnects a client after the replies that it was sent, or forgets one that has left.
pub(super) fn disconnect(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get(&id);
    if !client.is_some_and(|it| it.conversation.is_revoking()) {
        return cx.net.lose(id);
    }
    if let Some(key) = cx.app.clients.remove(&id).and_then(|it| it.upstream) {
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
    for client in cx.app.clients.values_mut().filter(|it| it.http.is_none()) {
        let conversation = &mut client.conversation;
        if !conversation.is_raw() && conversation.last_reply().is_none() {
            conversation.end_with(b"");
        }
    }
    let clients: Vec<ConnId> = cx.app.clients.keys().copied().collect();
    clients.into_iter().for_each(|id| settle(cx, id));
}

/// Closes a connection to a node that its client does not need any more. One that `is_idle` is reset: otherwise its
/// port would be in use for a minute.
fn release(cx: &mut Cx<'_, Balancer>, key: usize, is_idle: bool) {
    if let Some(upstream) = cx.app.upstreams.get_mut(key) {
        upstream.owner = None;
        match upstream.conn.or(upstream.opening) {
            Some(conn) if is_idle => cx.net.abort(conn),
            Some(conn) => cx.net.lose(conn),
            None => {}
        }
        if let Some(connector) = upstream.connector.take() {
            cx.net.disconnect(connector);
        }
    }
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
        client.conversation.on_connected();
    }
    send(cx, id, key);
    true
}

/// Lets a client with requests try again later.
fn pause_client(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get_mut(&id);
    if let Some(client) = client.filter(|it| it.conversation.has_unsent() && !it.is_pausing) {
        client.failing_since.get_or_insert(cx.net.now());
        client.is_pausing = true;
        cx.net.call_later(PAUSE, move |cx| try_again(cx, id));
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
fn is_late(cx: &Cx<'_, Balancer>, id: ConnId) -> bool {
    let client = cx
        .app
        .clients
        .get(&id)
        .filter(|it| !it.conversation.is_waiting());
    let since = client.and_then(|client| client.failing_since);
    since.is_some_and(|since| cx.net.now().saturating_sub(since) >= WAIT)
}

/// No node has accepted the requests of a client in time.
fn give_up(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    client.failing_since = None;
    let is_unknown = client.conversation.may_have_written();
    let (may_write_later, (count, is_whole)) = (
        client.conversation.may_write_later(),
        client.conversation.fail(),
    );
    if may_write_later {
        raise_fence(cx);
    }
    cx.app.metrics.failed.inc_by(count as u64);
    if !is_unknown {
        reply_errors(cx, id, count, NO_NODE);
    }
    if is_whole && !is_unknown {
        return settle(cx, id);
    }
    log_closure(cx.app, id, Closure::NoNode);
    disconnect(cx, id);
}

/// Sends the requests of a client through a connection, if it is established.
pub(super) fn send(cx: &mut Cx<'_, Balancer>, id: ConnId, key: usize) {
    let app = &mut *cx.app;
    let (Some(client), Some(upstream)) = (app.clients.get_mut(&id), app.upstreams.get_mut(key))
    else {
        return;
    };
    let Some(conn) = upstream.conn.filter(|_| !upstream.is_half_closed) else {
        return;
    };
    if !client.conversation.has_unsent() {
        return;
    } else if client.conversation.is_revoking() && !upstream.is_guarded {
        return disconnect(cx, id);
    } else if !app.fence.admits(upstream.node) {
        return pause_client(cx, id);
    }
    if !client.conversation.is_waiting() {
        upstream.active_at = cx.net.now();
    }
    let (scripts, out) = (
        upstream.is_guarded.then_some(&mut app.scripts),
        &mut app.buffer,
    );
    (client.conversation).take_unsent(&mut app.numbering, scripts, cx.net.now(), out);
    // Bytes that are only passed on may get no reply.
    client
        .failing_since
        .take_if(|_| client.conversation.is_raw());
    if let Some(guard) = upstream.guard.filter(|_| client.http.is_some()) {
        add_header(out, GUARD_HEADER, &app.fence.text(guard));
    }
    cx.net.write_buf_to(conn, out);
    out.shrink_to(BUFFER_BYTES_MAX);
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
    cx.app.fence.height += 1;
    for &conn in cx.app.watches.values() {
        cx.net.post(conn, Message::Fence);
    }
}

/// Opens a connection to a node for a client.
fn open(cx: &mut Cx<'_, Balancer>, node: usize, id: ConnId) -> usize {
    let (it, client) = (cx.app.nodes.get(node), &cx.app.clients[&id]);
    let (port, scanner) = match client.http {
        None => (it.address.port(), Scanner::Replies(Replies::default())),
        Some(_) => (it.http_port, Scanner::Responses(Responses::default())),
    };
    let key = cx.app.upstreams.insert(Upstream {
        node,
        need: client.need(),
        http: client.http_access(),
        owner: Some(id),
        connector: None,
        opening: None,
        conn: None,
        scanner,
        partial: Vec::new(),
        is_streaming: false,
        guard: None,
        is_guarded: false,
        lags_until: 0,
        active_at: cx.net.now(),
        is_draining: false,
        doubts: cx.app.fence.of(node).doubts,
        is_half_closed: false,
        has_ended: false,
        loss: Loss::Closed,
        former: None,
    });
    let factory = (cx.app.upstream_factory)(key, client.address);
    cx.app.upstreams[key].connector = Some(match it.resolved {
        Some(mut address) => {
            address.set_port(port);
            (cx.net).connect_at(address, it.address.host().to_string(), factory)
        }
        None => (cx.net).connect(it.address.clone().with_port(port).to_string(), factory),
    });
    key
}

/// Continues after a client has got replies: with its next requests, or with the end of its connection.
pub(super) fn settle(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let app = &mut *cx.app;
    let Some(client) = app.clients.get_mut(&id) else {
        return;
    };
    let conversation = &client.conversation;
    let (last_reply, has_ended) = (conversation.last_reply(), conversation.has_ended());
    if !conversation.is_idle() || conversation.is_raw() && last_reply.is_none() {
        return forward(cx, id);
    }
    let is_last = match &client.http {
        Some(request) => request.is_last,
        None => has_ended || last_reply.is_some() || conversation.is_revoking(),
    };
    cx.net.write_to(id, last_reply.unwrap_or_default());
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

/// Sends a client the same error for several requests.
fn reply_errors(cx: &mut Cx<'_, Balancer>, id: ConnId, count: usize, failure: Failure<'_>) {
    let client = cx.app.clients.get(&id);
    let error = match client.and_then(|it| it.http.as_ref()) {
        Some(request) => {
            let status = if failure.outcome == Outcome::Unknown {
                500
            } else {
                503
            };
            let response = problem(status, failure.text);
            let head = response.head(&date(cx.net.wall_ms()), !request.is_last);
            let body = if request.is_head {
                &[][..]
            } else {
                &response.body
            };
            [head.as_bytes(), body].concat()
        }
        None => {
            let mut error = Vec::new();
            if client.is_some_and(|it| it.conversation.wants_marks()) {
                Mark::Next(failure.outcome).write(&mut error);
            }
            [error, format!("-{}\r\n", failure.text).into_bytes()].concat()
        }
    };
    cx.net.write_to(id, &error.repeat(count));
}

/// A connection to a node is closed, or will be: no further request may use it.
pub(super) fn retire(app: &mut Balancer, key: usize) {
    app.idle.retain(|idle| *idle != key);
    if let Some(upstream) = app.upstreams.get_mut(key) {
        (upstream.opening, upstream.conn, upstream.guard) = (None, None, None);
    }
}

/// Closes a connection to a node, so that its client continues elsewhere.
pub(super) fn abandon(cx: &mut Cx<'_, Balancer>, key: usize, loss: Loss) {
    if let Some(upstream) = cx.app.upstreams.get_mut(key) {
        upstream.loss = loss;
        match upstream.conn.or(upstream.opening) {
            Some(conn) => cx.net.abort(conn),
            None => upstream
                .connector
                .into_iter()
                .for_each(|it| cx.net.disconnect(it)),
        }
        retire(cx.app, key);
    }
}

/// Moves the clients of a node to others: all of them, or those that lose nothing by it. Of these, a client that still
/// gets replies moves when it has all.
pub(super) fn evacuate(cx: &mut Cx<'_, Balancer>, node: usize, is_forced: bool) {
    let (app, now, mut abandoned) = (&mut *cx.app, cx.net.now(), Vec::new());
    let answers = !app
        .nodes
        .is_silent_for(node, Duration::from_nanos(SUSPECTED), now);
    for (key, upstream) in app.upstreams.iter_mut().filter(|(_, it)| it.node == node) {
        let client = upstream.owner.and_then(|id| app.clients.get(&id));
        let can_move = !upstream.is_streaming
            && client.is_none_or(|it| it.conversation.can_continue() && !it.has_left());
        let gets_replies = answers
            && now.saturating_sub(upstream.active_at) < SUSPECTED
            && client.is_some_and(|it| it.conversation.expects_replies());
        upstream.is_draining = can_move;
        abandoned.extend((is_forced || can_move && !gets_replies).then_some(key));
    }
    for key in abandoned {
        abandon(cx, key, Loss::Abandoned);
    }
}

/// The connection to a node was closed, or could not be established.
pub(super) fn on_lost(cx: &mut Cx<'_, Balancer>, key: usize, was_connected: bool) {
    let now = cx.net.now();
    retire(cx.app, key);
    let Some(mut upstream) = cx.app.upstreams.try_remove(key) else {
        return;
    };
    release_former(cx, upstream.former.take());
    let client = upstream.owner.and_then(|id| cx.app.clients.get_mut(&id));
    let client = client.filter(|client| client.upstream == Some(key));
    let has_requests = (client.as_ref())
        .is_some_and(|it| it.conversation.is_waiting() && !it.conversation.has_ended());
    // Connections are also closed for a good reason: after QUIT, or because no client needs them.
    let has_failed = upstream.connector.is_some() && upstream.loss == Loss::Closed;
    let is_subscribed = client
        .as_ref()
        .is_some_and(|it| it.conversation.is_subscribed());
    let is_too_slow = has_failed && is_subscribed && upstream.lags_until > now;
    if has_failed && (!was_connected || has_requests) && !is_too_slow {
        cx.app.nodes.avoid(upstream.node, now);
    }
    let (Some(id), Some(client)) = (upstream.owner, client) else {
        return;
    };
    client.upstream = None;
    cx.net.resume_reading_of(id);
    if !was_connected || resume_elsewhere(cx, id, &upstream, upstream.is_streaming || is_too_slow) {
        match upstream.loss {
            _ if is_late(cx, id) => give_up(cx, id),
            Loss::Refused => pause_client(cx, id),
            Loss::Closed | Loss::Abandoned => settle(cx, id),
        }
    }
}

/// Prepares the requests of a client for another node, or fails them. Returns false if it is disconnected.
/// `is_cut`: it misses replies or messages that no other node can send.
fn resume_elsewhere(cx: &mut Cx<'_, Balancer>, id: ConnId, lost: &Upstream, is_cut: bool) -> bool {
    let (now, app, loss) = (cx.net.now(), &mut *cx.app, lost.loss);
    let Some(client) = app.clients.get_mut(&id) else {
        return false;
    };
    let was_waiting = u64::from(client.conversation.is_waiting());
    let has_left = client.has_left() && client.http.is_none() && loss != Loss::Refused;
    let resumed = match () {
        () if is_cut => Err(Closure::Cut),
        () if has_left => Err(Closure::Left),
        () => (client.conversation).on_lost(loss, now, app.numbering.is_accepted),
    };
    if let Ok(message) = resumed {
        app.metrics.repeated.inc_by(was_waiting);
        // A client that waits for an element also waits for a node that has one.
        let is_refused = loss == Loss::Refused && client.conversation.has_unsent();
        client.failing_since =
            match was_waiting > 0 && !client.conversation.is_blocked() || is_refused {
                true => client.failing_since.or(Some(now)),
                false => None,
            };
        cx.net.write_to(id, message);
        return true;
    }
    app.metrics.lost.inc_by(was_waiting);
    let (may_write_later, is_http) = (client.conversation.may_write_later(), client.http.is_some());
    // A node closes a connection whose bytes are only passed on after QUIT, too.
    let has_ended = lost.has_ended && client.conversation.is_unread();
    if let Some(closure) = resumed.err().filter(|_| (!is_http || is_cut) && !has_ended) {
        log_closure(app, id, closure);
    }
    if may_write_later {
        // The connections of a node that is killed end in order too.
        if let Some(&watch) = app.watches.get(&lost.node).filter(|_| lost.has_ended) {
            app.clients.entry(id).and_modify(|it| it.is_closing = true);
            let (node, doubts) = (lost.node, lost.doubts);
            app.fence.closing.push(Closing {
                client: id,
                node,
                doubts,
                is_cut,
            });
            cx.net.post(watch, Message::Confirm(id));
            return false;
        }
        raise_fence(cx);
    }
    fail_client(cx, id, is_cut)
}

/// Ends the clients that wait for a sign of life of their node, as far as `condition` holds. `doubts`: its answer.
pub(super) fn end_closing(
    cx: &mut Cx<'_, Balancer>,
    doubts: Option<i64>,
    condition: impl Fn(&Closing) -> bool,
) {
    let ended: Vec<Closing> = cx
        .app
        .fence
        .closing
        .extract_if(.., |it| condition(it))
        .collect();
    for closing in ended {
        if closing.doubts != doubts {
            raise_fence(cx);
        }
        let client = cx.app.clients.get(&closing.client);
        let is_waiting = client.is_some_and(|it| !it.conversation.is_revoking());
        if is_waiting && fail_client(cx, closing.client, closing.is_cut) {
            settle(cx, closing.client);
        }
    }
}

/// Disconnects a client whose requests cannot be repeated. Returns true if it has got an HTTP error instead.
fn fail_client(cx: &mut Cx<'_, Balancer>, id: ConnId, is_cut: bool) -> bool {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return false;
    };
    client.is_closing = client.http.is_none() || is_cut;
    if client.is_closing {
        disconnect(cx, id);
        return false;
    }
    let (count, _) = client.conversation.fail();
    reply_errors(cx, id, count, UNKNOWN);
    true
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
        } else {
            client.conversation.fail();
            cx.net.write_to(id, reply);
            disconnect(cx, id);
        }
    }
    retire(cx.app, key);
    release(cx, key, true);
}
