//! Opens and closes the connections to the nodes.

use std::time::Duration;

use crate::client::identity::Answer;
use crate::reactor::app::Cx;
use crate::reactor::id::{ConnId, ConnectorId};
use crate::reactor::net::Net;
use crate::reactor::protocol::ClientFactory;

use super::balancer::{Balancer, Former, Scanner, Upstream};
use super::conversation::Loss;
use super::nodes::Node;
use crate::wire::decode::{Decoder, Limits};
use crate::wire::replies::{Replies, Responses};

/// As long as a node waits for the end of a TLS handshake.
pub(super) const HANDSHAKE_GRACE: Duration = Duration::from_secs(10);

/// The answer in the reply to `CLUSTER ID`.
pub(super) fn answer_in_reply(reply: &[u8]) -> Answer {
    let mut decoder = Decoder::new(Limits::default());
    decoder.feed(reply);
    match decoder.next_value() {
        Ok(Some(reply)) => Answer::of_reply(&reply),
        Ok(None) | Err(_) => Answer::Anonymous,
    }
}

/// Opens a connection to a node for a client.
pub(super) fn open(cx: &mut Cx<'_, Balancer>, node: usize, id: ConnId) -> usize {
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
        former_owner: None,
        connector: None,
        opening: None,
        conn: None,
        scanner,
        partial: Vec::new(),
        is_streaming: false,
        guard: None,
        was_established: false,
        is_paused: false,
        lags_until: 0,
        sent_at: cx.net.now(),
        active_at: cx.net.now(),
        is_draining: false,
        doubts: cx.app.fence.of(node).doubts,
        is_half_closed: false,
        has_ended: false,
        loss: Loss::Closed,
        former: None,
    });
    let factory = (cx.app.upstream_factory)(key, client.address);
    cx.app.upstreams[key].connector = Some(dial(&mut cx.net, it, port, factory));
    key
}

/// Begins to connect to a port of a node, without a lookup of its name if that has been reached before.
pub(super) fn dial(
    net: &mut Net<'_, Balancer>,
    node: &Node,
    port: u16,
    factory: Box<dyn ClientFactory<Balancer>>,
) -> ConnectorId {
    match node.resolved {
        Some(mut address) => {
            address.set_port(port);
            net.connect_at(address, node.address.host().to_string(), factory)
        }
        None => net.connect(node.address.clone().with_port(port).to_string(), factory),
    }
}

/// Closes a connection to a node that its client does not need any more. One that `is_idle` is reset: otherwise its
/// port would be in use for a minute.
pub(super) fn release(cx: &mut Cx<'_, Balancer>, key: usize, is_idle: bool) {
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

/// Closes the connection that a client has left, if it is still open.
pub(super) fn release_former(cx: &mut Cx<'_, Balancer>, former: Option<Former>) {
    if let Some(former) = former.filter(|it| is_open(cx.app, it)) {
        release(cx, former.key, true);
    }
}

pub(super) fn is_open(app: &Balancer, former: &Former) -> bool {
    (app.upstreams.get(former.key)).is_some_and(|it| it.conn == Some(former.conn))
}

/// A connection to a node is closed, or will be: no further request may use it.
pub(super) fn retire(app: &mut Balancer, key: usize) {
    app.idle.retain(|idle| *idle != key);
    if let Some(upstream) = app.upstreams.get_mut(key) {
        (upstream.opening, upstream.conn) = (None, None);
        if let Some(guard) = upstream.guard.take() {
            app.fence.close_guard(guard);
        }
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
