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
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::reactor::timer::Nanos;
use crate::wire::http::{date, problem};
use crate::wire::opening::proxy_header;

use super::balancer::{Access, Balancer, Client, Message, Scanner, Upstream};
use super::conversation::SHARED_BYTES_MAX;
use super::replies::{Malformed, Replies, Responses};

/// How long clients wait for a node before they get an error.
const WAIT: Nanos = 10_000_000_000;
/// Time between two attempts when no node can be reached.
const PAUSE: Duration = Duration::from_millis(100);
/// Unused connections are closed after this time. Nodes close theirs for HTTP after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The error when no node can be reached.
const NO_NODE: &str = "CLUSTERDOWN no node can be reached: the command was not executed";
/// The error of HTTP requests after a node was lost.
const UNKNOWN: &str = "UNKNOWN the node that ran the command was lost: it may have been executed";
/// The first bytes of the errors with which a node refuses the address of a client, or the header that names it.
const REFUSALS: [&[u8]; 3] = [
    b"-DENIED ",
    b"-ERR max number of clients per address",
    b"-ERR unknown command 'PROXY'",
];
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
    if !client.conversation.has_unsent() || client.waiting_since.is_some() {
        return;
    }
    if let Some(key) = client.upstream {
        let upstream = &app.upstreams[key];
        if upstream.owner.is_none() {
            // Others follow when the connection is established, or after all replies.
            if client.conversation.shareable().is_some() {
                send_shared(cx, id, key);
            }
            return;
        }
        let is_better_elsewhere = client.conversation.shareable().is_some()
            || client.need().replica.is_none() && app.nodes.is_misplaced(upstream.node, now);
        if !client.conversation.is_movable() || !is_better_elsewhere {
            if let Some(conn) = upstream.conn {
                cx.net.write_to(conn, client.conversation.take_unsent());
            }
            return;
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

/// The client of this connection sends no more. Its node learns that if a command may block: otherwise that would take
/// an element that is never read.
pub fn end(cx: &mut Cx<'_, Balancer>) {
    let id = cx.net.id();
    let conn = own_connection(cx.app, id);
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    client.has_ended = true;
    let is_passed_on = client.http.is_some() || client.conversation.passes_on_end();
    if let Some(conn) = conn.filter(|_| is_passed_on) {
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
        let since = *client.waiting_since.get_or_insert(now);
        if now.saturating_sub(since) < WAIT {
            cx.net.call_later(PAUSE, move |cx| connect(cx, id));
            return;
        }
        client.waiting_since = None;
        let count = client.conversation.fail();
        cx.app.metrics.failed.inc_by(count as u64);
        let is_raw = client.conversation.is_raw();
        reply_errors(cx, id, count, NO_NODE);
        if is_raw {
            cx.net.lose(id);
        }
        return settle(cx, id);
    };
    client.waiting_since = None;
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
    if is_shared {
        if upstream.conn.is_none() {
            upstream.waiting.push_back((id, 0));
        }
        return send_shared(cx, id, key);
    }
    upstream.owner = owner;
    if let Some(conn) = upstream.conn {
        cx.net.write_to(conn, client.conversation.take_unsent());
    }
}

/// Sends requests of a client through a shared connection, if it is established.
fn send_shared(cx: &mut Cx<'_, Balancer>, id: ConnId, key: usize) {
    let app = &mut *cx.app;
    let (Some(client), Some(upstream)) = (app.clients.get_mut(&id), app.upstreams.get_mut(key))
    else {
        return;
    };
    if let Some(conn) = upstream.conn {
        let (bytes, count) = client.conversation.take_shared();
        cx.net.write_to(conn, bytes);
        upstream.waiting.push_back((id, count));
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
        skipped: 0,
        scanner,
        reply_bytes: 0,
    });
    let factory = UpstreamFactory {
        key,
        client,
        was_connected: false,
    };
    cx.app.upstreams[key].connector = Some(cx.net.connect(target, Box::new(factory)));
    key
}

/// Continues after a client has got replies: with its next requests, or with the end of its connection.
fn settle(cx: &mut Cx<'_, Balancer>, id: ConnId) {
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
fn retire(app: &mut Balancer, key: usize) {
    app.idle.retain(|idle| *idle != key);
    if let Some(upstream) = app.upstreams.get_mut(key) {
        (upstream.opening, upstream.conn) = (None, None);
        let place = (upstream.node, upstream.access.clone());
        if app.shared.get(&place) == Some(&key) {
            app.shared.remove(&place);
        }
    }
}

/// The connection to a node was closed, or could not be established.
fn on_lost(cx: &mut Cx<'_, Balancer>, key: usize, was_connected: bool) {
    let now = cx.net.now();
    retire(cx.app, key);
    let Some(upstream) = cx.app.upstreams.try_remove(key) else {
        return;
    };
    let waiting = upstream.waiting.into_iter().map(|(id, _)| id);
    let clients: Vec<ConnId> = upstream.owner.into_iter().chain(waiting).collect();
    let has_requests = |id: &ConnId| {
        let client = cx.app.clients.get(id);
        client.is_some_and(|client| client.conversation.is_waiting() && !client.has_ended)
    };
    // Connections are also closed for a good reason: after QUIT, or because no client needs them.
    let is_released = upstream.connector.is_none();
    if !is_released && (!was_connected || clients.iter().any(has_requests)) {
        cx.app.nodes.avoid(upstream.node, now);
    }
    let mut is_cut = !upstream.scanner.is_between() && upstream.skipped == 0;
    for id in clients {
        // The first client was getting the reply.
        let is_cut = std::mem::take(&mut is_cut);
        // A client can be listed twice.
        let client = cx.app.clients.get_mut(&id);
        let Some(client) = client.filter(|client| client.upstream == Some(key)) else {
            continue;
        };
        client.upstream = None;
        cx.net.resume_reading_of(id);
        if was_connected {
            let was_waiting = client.conversation.is_waiting();
            let has_left = client.has_ended && client.conversation.passes_on_end();
            match !has_left && client.conversation.on_lost(is_cut) {
                true => {
                    cx.app.metrics.repeated.inc_by(u64::from(was_waiting));
                }
                false => {
                    cx.app.metrics.lost.inc_by(u64::from(was_waiting));
                    if client.http.is_none() || is_cut {
                        cx.net.lose(id);
                        continue;
                    }
                    let count = client.conversation.fail();
                    reply_errors(cx, id, count, UNKNOWN);
                }
            }
        }
        settle(cx, id);
    }
}

/// The node does not accept the clients of a connection: they get `reply`, and are disconnected. It has not failed, so
/// other clients keep using it.
fn reject(cx: &mut Cx<'_, Balancer>, key: usize, reply: &[u8]) {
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

/// The protocol of a connection to a node.
struct UpstreamProtocol {
    key: usize,
    /// The client that the node is to see.
    client: Option<SocketAddr>,
    /// Replies to settings that are missing.
    settings: usize,
    has_received: bool,
}

impl UpstreamProtocol {
    /// Removes the replies to settings from `data`. Returns `None` if the node has rejected the clients or a setting:
    /// their requests would run as another user, or in another database.
    fn check_opening<'d>(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        mut data: &'d [u8],
    ) -> Option<&'d [u8]> {
        let is_first = !std::mem::replace(&mut self.has_received, true);
        if is_first && REFUSALS.iter().any(|error| data.starts_with(error)) {
            reject(cx, self.key, data);
            return None;
        }
        while self.settings > 0 && !data.is_empty() {
            let upstream = cx.app.upstreams.get_mut(self.key)?;
            match upstream.scanner.next(data, false) {
                Ok((used, is_complete)) if !(is_complete && upstream.scanner.is_error()) => {
                    self.settings -= usize::from(is_complete);
                    upstream.skipped -= usize::from(is_complete);
                    data = &data[used..];
                    if self.settings == 0 {
                        self.send_requests(cx);
                    }
                }
                _ => {
                    log::info!("closing clients: a node no longer accepts their login or settings");
                    reject(cx, self.key, b"");
                    return None;
                }
            }
        }
        Some(data).filter(|data| !data.is_empty())
    }

    /// Sends the requests that have waited for this connection, after the node has accepted all settings.
    fn send_requests(&self, cx: &mut Cx<'_, Balancer>) {
        let app = &mut *cx.app;
        let Some(upstream) = app.upstreams.get_mut(self.key) else {
            return;
        };
        upstream.conn = upstream.opening.take();
        let clients = &mut app.clients;
        upstream.waiting.retain_mut(|(id, count)| {
            let Some(client) = clients.get_mut(id) else {
                return false;
            };
            let requests = client.conversation.take_shared();
            cx.net.write(requests.0);
            *count = requests.1;
            true
        });
        if let Some(client) = upstream.owner.and_then(|id| clients.get_mut(&id)) {
            let (queued, count) = client.conversation.queued();
            upstream.skipped += count;
            cx.net.write(queued);
            cx.net.write(client.conversation.take_unsent());
            if client.has_ended && client.conversation.passes_on_end() {
                cx.net.lose_write_connection();
            }
        }
    }

    /// Passes replies to the client that owns the connection.
    fn relay_owned(&self, cx: &mut Cx<'_, Balancer>, id: ConnId, data: &[u8]) {
        let app = &mut *cx.app;
        let (Some(upstream), Some(client)) =
            (app.upstreams.get_mut(self.key), app.clients.get_mut(&id))
        else {
            return cx.net.abort_connection();
        };
        let mut out = Vec::with_capacity(data.len());
        let result = relay(upstream, client, data, &mut out);
        cx.net.write_buf_to(id, &mut out);
        match result {
            Ok(()) => settle(cx, id),
            Err(Malformed) => cx.net.lose(id),
        }
    }

    /// Passes replies to the clients that share the connection.
    fn relay_shared(&self, cx: &mut Cx<'_, Balancer>, mut data: &[u8]) {
        while !data.is_empty() {
            let app = &mut *cx.app;
            let Some(upstream) = app.upstreams.get_mut(self.key) else {
                return;
            };
            let Some((id, count)) = upstream.waiting.front_mut() else {
                // The node closes the connection, and sends the reason.
                return cx.net.abort_connection();
            };
            let (id, mut client) = (*id, app.clients.get_mut(id));
            let mut used = 0;
            while used < data.len() && *count > 0 {
                let Ok((bytes, is_complete)) = upstream.scanner.next(&data[used..], false) else {
                    return cx.net.abort_connection();
                };
                if upstream.skipped > 0 {
                    upstream.skipped -= usize::from(is_complete);
                    data = &data[bytes..];
                    continue;
                }
                (used, upstream.reply_bytes) = (used + bytes, upstream.reply_bytes + bytes);
                if !is_complete {
                    break;
                }
                *count -= 1;
                let bytes = std::mem::take(&mut upstream.reply_bytes);
                if let Some(client) = &mut client {
                    client
                        .conversation
                        .finish_first(upstream.scanner.is_error());
                    if bytes > SHARED_BYTES_MAX {
                        // The next long value would hold up the other clients.
                        client.conversation.make_private();
                    }
                }
            }
            let is_done = *count == 0;
            cx.net.write_to(id, &data[..used]);
            data = &data[used..];
            if is_done {
                upstream.waiting.pop_front();
                if let Some(client) = client.filter(|it| !it.conversation.is_waiting()) {
                    client.upstream = None;
                    settle(cx, id);
                }
            }
        }
    }
}

/// Appends what a client gets of `data` to `out`.
fn relay(
    upstream: &mut Upstream,
    client: &mut Client,
    mut data: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    let is_head = client.http.as_ref().is_some_and(|request| request.is_head);
    let conversation = &mut client.conversation;
    while !data.is_empty() {
        if conversation.is_raw() && conversation.is_idle() && upstream.skipped == 0 {
            out.extend_from_slice(data);
            return Ok(());
        }
        let (used, is_complete) = upstream.scanner.next(data, is_head)?;
        if upstream.skipped > 0 {
            upstream.skipped -= usize::from(is_complete);
        } else {
            out.extend_from_slice(&data[..used]);
            if is_complete {
                conversation.finish_first(upstream.scanner.is_error());
            }
        }
        data = &data[used..];
    }
    Ok(())
}

impl Protocol<Balancer> for UpstreamProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        let app = &mut *cx.app;
        let Some(upstream) = app.upstreams.get_mut(self.key) else {
            return cx.net.abort_connection();
        };
        upstream.opening = Some(cx.net.id());
        if app.nodes.get(upstream.node).knows_proxy_header {
            cx.net.write(proxy_header(self.client).as_bytes());
        }
        if let Access::Commands(_, settings) = &upstream.access {
            let (requests, count) = settings.requests();
            (upstream.skipped, self.settings) = (count, count);
            // After an empty line, no request of a client can turn the connection into one for HTTP.
            cx.net.write(b"\r\n");
            cx.net.write(&requests);
        }
        if self.settings == 0 {
            self.send_requests(cx);
        }
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        let Some(data) = self.check_opening(cx, data) else {
            return;
        };
        match cx
            .app
            .upstreams
            .get(self.key)
            .map(|upstream| upstream.owner)
        {
            Some(Some(id)) => self.relay_owned(cx, id, data),
            Some(None) => self.relay_shared(cx, data),
            None => cx.net.abort_connection(),
        }
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(owner) = cx.app.upstreams.get(self.key).and_then(|it| it.owner) {
            cx.net.pause_reading_of(owner);
        }
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(owner) = cx.app.upstreams.get(self.key).and_then(|it| it.owner) {
            cx.net.resume_reading_of(owner);
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        let upstream = cx.app.upstreams.get(self.key);
        if upstream.is_none_or(|it| it.owner.is_none() && it.waiting.is_empty()) {
            retire(cx.app, self.key);
            cx.net.lose_connection();
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        retire(cx.app, self.key);
        cx.net.lose_connection();
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, _: Message) {
        cx.net.lose_write_connection();
    }
}

struct UpstreamFactory {
    key: usize,
    client: Option<SocketAddr>,
    was_connected: bool,
}

impl Factory<Balancer> for UpstreamFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        self.was_connected = true;
        cx.net.set_output_limits(OUTPUT);
        cx.net.set_timeout(Some(IDLE_TIMEOUT));
        Some(Box::new(UpstreamProtocol {
            key: self.key,
            client: self.client,
            settings: 0,
            has_received: false,
        }))
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, Balancer>) {
        on_lost(cx, self.key, self.was_connected);
    }
}

impl ClientFactory<Balancer> for UpstreamFactory {
    fn connection_failed(&mut self, app: &mut Balancer, reason: &Reason, _: u32) -> Retry {
        let upstream = app.upstreams.get(self.key);
        if let (Some(upstream), Reason::Tls(error)) = (upstream, reason) {
            log::warn!("{}: {error}", app.nodes.get(upstream.node).address);
        }
        Retry::Stop
    }
}
