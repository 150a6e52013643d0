//! Requests to the nodes, and replies back to the clients.
//!
//! ```text
//!   clients with short requests:          GET a ─┐
//!                                         SET b ─┼▶ one connection to the leader ─▶ replies in the same order
//!                                         GET c ─┘
//!   a long pipeline, a transaction …:     a connection of its own, until the client leaves
//!   HTTP:                                 a connection of its own for each request, kept for the next one
//! ```
//!
//! While a client has requests without a reply, all of its further requests use the same connection. So they are
//! executed in their order. Each connection begins with a PROXY header, so that the node applies its limits to the
//! address of the client; only clients with the same address share one.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::limits::OutputLimits;

use crate::reactor::timer::Nanos;
use crate::wire::http::{date, problem};

use super::balancer::{Access, Balancer, Message, Scanner, Upstream};
use super::conversation::Loss;
use super::replies::{Replies, Responses};

/// How long clients wait for a node before they get an error.
const WAIT: Nanos = 10_000_000_000;
/// Time between two attempts when no node can be reached.
const PAUSE: Duration = Duration::from_millis(50);
/// The error when no node can be reached.
const NO_NODE: &str = "CLUSTERDOWN no node can be reached: the command was not executed";
/// The error of HTTP requests after a node was lost.
const UNKNOWN: &str = "UNKNOWN the node that ran the command was lost: it may have been executed";
/// Longest argument: that of the nodes is not longer.
pub const ARGUMENT_BYTES_MAX: usize = 512 << 20;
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
    if !client.conversation.has_unsent() || client.is_pausing {
        return;
    }
    if !app.numbering.is_decided && client.conversation.has_unsent_write() {
        if !client.conversation.is_waiting() {
            pause_client(cx, id);
        }
        return;
    }
    if let Some(key) = client.upstream {
        let upstream = &app.upstreams[key];
        if upstream.owner.is_none() {
            // Others follow when the connection is established, or after all replies.
            if client.conversation.shareable().is_some() {
                send(cx, id, key);
            }
            return;
        }
        let is_better_elsewhere = client.conversation.shareable().is_some()
            || client.need().replica.is_none() && app.nodes.is_misplaced(upstream.node, now);
        if !client.conversation.is_movable() || !is_better_elsewhere {
            return send(cx, id, key);
        }
        client.upstream = None;
        release(cx, key);
    }
    connect(cx, id);
}

/// The client of this connection does not read its replies: the node that sends them must wait.
pub fn pause(cx: &mut Cx<'_, Balancer>) {
    if let Some(conn) = own_connection(cx.app, cx.net.id()) {
        cx.net.pause_reading_of(conn);
    }
}

/// The client of this connection reads again.
pub fn resume(cx: &mut Cx<'_, Balancer>) {
    if let Some(conn) = own_connection(cx.app, cx.net.id()) {
        cx.net.resume_reading_of(conn);
    }
}

/// The connection to a node that a client has for itself.
fn own_connection(app: &Balancer, id: ConnId) -> Option<ConnId> {
    let upstream = app.upstreams.get(app.clients.get(&id)?.upstream?)?;
    upstream.conn.filter(|_| upstream.owner == Some(id))
}

/// The client of this connection sends no more.
pub fn end(cx: &mut Cx<'_, Balancer>) {
    let id = cx.net.id();
    let conn = own_connection(cx.app, id);
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    client.has_ended = true;
    if let Some(conn) = conn.filter(|_| client.has_left()) {
        cx.net.post(conn, Message::End);
    }
}

/// The client of this connection has left.
pub fn leave(cx: &mut Cx<'_, Balancer>) {
    let client = cx.app.clients.remove(&cx.net.id());
    let upstream = client.and_then(|client| client.upstream);
    // A shared connection drops the reply.
    let own = upstream.filter(|&key| {
        let upstream = cx.app.upstreams.get(key);
        upstream.is_some_and(|upstream| upstream.owner.is_some())
    });
    if let Some(key) = own {
        release(cx, key);
    }
}

/// Disconnects every client as soon as it has its replies.
pub fn drain(cx: &mut Cx<'_, Balancer>) {
    cx.app.is_draining = true;
    let clients: Vec<ConnId> = cx.app.clients.keys().copied().collect();
    clients.into_iter().for_each(|id| settle(cx, id));
}

/// Closes the connection to a node that its owner does not need any more.
fn release(cx: &mut Cx<'_, Balancer>, key: usize) {
    if let Some(upstream) = cx.app.upstreams.get_mut(key) {
        upstream.owner = None;
        if let Some(connector) = upstream.connector.take() {
            cx.net.disconnect(connector);
        }
    }
}

/// Finds a connection for the requests of a client, which has none.
fn connect(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let now = cx.net.now();
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    let Some(node) = cx.app.nodes.choose(client.need(), now) else {
        return pause_client(cx, id);
    };
    let (access, address) = (client.access(), client.address);
    let is_shared = client.conversation.shareable().is_some();
    let key = match is_shared {
        true => cx.app.shared.get(&(node, access.clone())).copied(),
        false => cx.app.take_idle(node, &access),
    };
    let owner = (!is_shared).then_some(id);
    let key = key.unwrap_or_else(|| open(cx, node, access, owner, address));
    let app = &mut *cx.app;
    let (Some(client), Some(upstream)) = (app.clients.get_mut(&id), app.upstreams.get_mut(key))
    else {
        return;
    };
    client.upstream = Some(key);
    upstream.owner = owner;
    if is_shared && upstream.conn.is_none() {
        upstream.waiting.push_back((id, 0));
    }
    send(cx, id, key);
}

/// Lets a client try again later.
fn pause_client(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.failing_since.get_or_insert(cx.net.now());
        client.is_pausing = true;
        cx.net.call_later(PAUSE, move |cx| try_again(cx, id));
    }
}

fn try_again(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.is_pausing = false;
        let waited = |since: Nanos| cx.net.now().saturating_sub(since);
        let is_late = client.failing_since.is_some_and(|it| waited(it) >= WAIT);
        match is_late && !client.conversation.is_waiting() {
            true => give_up(cx, id),
            false => forward(cx, id),
        }
    }
}

/// No node has accepted the requests of a client in time.
fn give_up(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    client.failing_since = None;
    let is_unknown = client.conversation.may_have_written();
    let (count, is_whole) = client.conversation.fail();
    cx.app.metrics.failed.inc_by(count as u64);
    if !is_unknown {
        reply_errors(cx, id, count, NO_NODE);
    }
    match is_whole && !is_unknown {
        true => settle(cx, id),
        false => cx.net.lose(id),
    }
}

/// Sends the requests of a client through a connection, if it is established.
pub(super) fn send(cx: &mut Cx<'_, Balancer>, id: ConnId, key: usize) {
    let app = &mut *cx.app;
    let (Some(client), Some(upstream)) = (app.clients.get_mut(&id), app.upstreams.get_mut(key))
    else {
        return;
    };
    let Some(conn) = upstream.conn else { return };
    let (is_shared, out) = (upstream.owner.is_none(), &mut app.buffer);
    let count = (client.conversation).take_unsent(&mut app.numbering, is_shared, cx.net.now(), out);
    cx.net.write_buf_to(conn, out);
    if is_shared && count > 0 {
        upstream.waiting.push_back((id, count));
    } else if !is_shared && client.has_left() {
        cx.net.post(conn, Message::End);
    }
}

/// Opens a connection to a node, for the client with this address.
fn open(
    cx: &mut Cx<'_, Balancer>,
    node: usize,
    access: Access,
    owner: Option<ConnId>,
    client: Option<SocketAddr>,
) -> usize {
    let it = cx.app.nodes.get(node);
    let (port, scanner) = match access {
        Access::Commands(..) => (it.address.port(), Scanner::Replies(Replies::default())),
        Access::Http(..) => (it.http_port, Scanner::Responses(Responses::default())),
    };
    let target = it.address.clone().with_port(port).to_string();
    if owner.is_none() {
        let next = cx.app.upstreams.vacant_key();
        cx.app.shared.insert((node, access.clone()), next);
    }
    let key = cx.app.upstreams.insert(Upstream {
        node,
        access,
        owner,
        connector: None,
        opening: None,
        conn: None,
        waiting: VecDeque::new(),
        scanner,
        partial: Vec::new(),
        is_streaming: false,
        loss: Loss::Closed,
    });
    let factory = (cx.app.upstream_factory)(key, client);
    cx.app.upstreams[key].connector = Some(cx.net.connect(target, factory));
    key
}

/// Continues after a client has got replies: with its next requests, or with the end of its connection.
pub(super) fn settle(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let app = &mut *cx.app;
    let Some(client) = app.clients.get_mut(&id) else {
        return;
    };
    if !client.conversation.is_idle() || client.conversation.is_raw() {
        return forward(cx, id);
    }
    let is_last = match &client.http {
        Some(request) => request.is_last,
        None => client.has_ended,
    };
    if is_last || app.is_draining {
        return cx.net.lose(id);
    }
    if client.http.is_some() {
        if let Some(key) = client.upstream.take() {
            let upstream = &mut app.upstreams[key];
            let is_last = matches!(&upstream.scanner, Scanner::Responses(it) if it.is_last());
            upstream.owner = None;
            if !is_last && !client.has_ended {
                app.idle.push(key);
            }
        }
        cx.net.post(id, Message::Answered);
    }
}

/// Sends a client the same error for several requests.
fn reply_errors(cx: &mut Cx<'_, Balancer>, id: ConnId, count: usize, text: &str) {
    let request = cx.app.clients.get(&id).and_then(|it| it.http.as_ref());
    let error = match request {
        Some(request) => {
            let status = if text == NO_NODE { 503 } else { 500 };
            let response = problem(status, text);
            let head = response.head(&date(cx.net.wall_ms()), !request.is_last);
            let body = if request.is_head {
                &[][..]
            } else {
                &response.body
            };
            [head.as_bytes(), body].concat()
        }
        None => format!("-{text}\r\n").into_bytes(),
    };
    cx.net.write_to(id, &error.repeat(count));
}

/// A connection to a node is closed, or will be: no further request may use it.
pub(super) fn retire(app: &mut Balancer, key: usize) {
    app.idle.retain(|idle| *idle != key);
    if let Some(upstream) = app.upstreams.get_mut(key) {
        (upstream.opening, upstream.conn) = (None, None);
        let place = (upstream.node, upstream.access.clone());
        if app.shared.get(&place) == Some(&key) {
            app.shared.remove(&place);
        }
    }
}

/// Closes a connection to a node, so that its clients continue elsewhere.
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

/// Moves the clients of a node to others: all of them, or those that lose nothing by it.
pub(super) fn evacuate(cx: &mut Cx<'_, Balancer>, node: usize, is_forced: bool) {
    let app = &*cx.app;
    let can_move = |id: ConnId| {
        let client = app.clients.get(&id);
        client.is_none_or(|it| it.conversation.can_continue() && !it.has_left())
    };
    let own = app
        .upstreams
        .iter()
        .filter(|(_, upstream)| upstream.node == node);
    let movable = own.filter(|(_, upstream)| {
        is_forced || !upstream.is_streaming && upstream.clients().all(can_move)
    });
    for key in movable.map(|(key, _)| key).collect::<Vec<_>>() {
        abandon(cx, key, Loss::Abandoned);
    }
}

/// The connection to a node was closed, or could not be established.
pub(super) fn on_lost(cx: &mut Cx<'_, Balancer>, key: usize, was_connected: bool) {
    let now = cx.net.now();
    retire(cx.app, key);
    let Some(upstream) = cx.app.upstreams.try_remove(key) else {
        return;
    };
    let has_requests = |id: ConnId| {
        let client = cx.app.clients.get(&id);
        client.is_some_and(|client| client.conversation.is_waiting() && !client.has_ended)
    };
    // Connections are also closed for a good reason: after QUIT, or because no client needs them.
    let has_failed = upstream.connector.is_some() && upstream.loss == Loss::Closed;
    if has_failed && (!was_connected || upstream.clients().any(has_requests)) {
        cx.app.nodes.avoid(upstream.node, now);
    }
    // The first client was getting a reply.
    let (mut is_cut, mut loss) = (upstream.is_streaming, upstream.loss);
    for id in upstream.clients() {
        // A client can be listed twice.
        let client = cx.app.clients.get_mut(&id);
        if let Some(client) = client.filter(|client| client.upstream == Some(key)) {
            client.upstream = None;
            cx.net.resume_reading_of(id);
            if !was_connected || resume_elsewhere(cx, id, loss, is_cut) {
                match upstream.loss {
                    Loss::Refused => pause_client(cx, id),
                    Loss::Closed | Loss::Abandoned => settle(cx, id),
                }
            }
        }
        is_cut = false;
        if loss == Loss::Refused {
            loss = Loss::Abandoned;
        }
    }
}

/// Prepares the requests of a client for another node, or fails them. Returns false if it is disconnected.
fn resume_elsewhere(cx: &mut Cx<'_, Balancer>, id: ConnId, loss: Loss, is_cut: bool) -> bool {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    let Some(client) = app.clients.get_mut(&id) else {
        return false;
    };
    let was_waiting = u64::from(client.conversation.is_waiting());
    let has_left = client.has_left() && client.http.is_none() && loss != Loss::Refused;
    if !is_cut
        && !has_left
        && let Some(message) = client
            .conversation
            .on_lost(loss, now, app.numbering.is_accepted)
    {
        app.metrics.repeated.inc_by(was_waiting);
        client.failing_since.take_if(|_| loss != Loss::Refused);
        cx.net.write_to(id, message);
        return true;
    }
    app.metrics.lost.inc_by(was_waiting);
    if client.http.is_none() || is_cut {
        cx.net.lose(id);
        return false;
    }
    let (count, _) = client.conversation.fail();
    reply_errors(cx, id, count, UNKNOWN);
    true
}

/// The node does not accept the clients of a connection: they get `reply`, and are disconnected. It has not failed, so
/// other clients keep using it.
pub(super) fn reject(cx: &mut Cx<'_, Balancer>, key: usize, reply: &[u8]) {
    let Some(upstream) = cx.app.upstreams.get_mut(key) else {
        return;
    };
    let waiting = upstream.waiting.drain(..).map(|(id, _)| id);
    for id in upstream.owner.into_iter().chain(waiting) {
        let client = cx.app.clients.get_mut(&id);
        if let Some(client) = client.filter(|client| client.upstream == Some(key)) {
            client.upstream = None;
            client.conversation.fail();
            cx.net.write_to(id, reply);
            cx.net.lose(id);
        }
    }
    retire(cx.app, key);
    release(cx, key);
}
