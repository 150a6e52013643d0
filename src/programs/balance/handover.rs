//! Moves a subscriber to another node without a gap, while its present node still answers.
//!
//! ```text
//!   former connection    messages ……………………………………… Mark::Cut
//!   new connection       settings   SUBSCRIBE …   REPL TAKEOVER   messages (held) … Mark::Cut   requests
//! ```
//!
//! The nodes divide the messages between the two connections; see the daemon's `node::pubsub::cuts`. Those of the new
//! one wait for the last one of the former. If either connection ends early, or the cut is late, the subscriber has a
//! [gap](super::conversation::delivery).

use std::time::Duration;

use crate::order::mark::Mark;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;

use super::balancer::Balancer;
use super::connections::release;
use super::conversation::closure::Closure;
use super::conversation::delivery::Delivery;
use super::lines::Expected;
use super::{buffers, failover, flow, relay};

/// Time for a handover. A node that stops waits about as long.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The move of one subscriber.
#[derive(Debug)]
pub struct Handover {
    /// The node that it moves to.
    pub target: usize,
    /// The guard of its former connection.
    guard: u64,
    /// The key of that connection, until its last message has arrived.
    former: Option<usize>,
    /// The messages of the new connection until then.
    held: Vec<u8>,
}

impl Handover {
    /// Takes the output of the new connection if it has to wait.
    pub(super) fn hold(&mut self, out: &mut Vec<u8>) {
        if self.former.is_some() {
            buffers::append(&mut self.held, out);
            out.clear();
        }
    }

    /// The memory of the held messages, in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.held.capacity()
    }

    /// The key of the former connection, until its last message has arrived.
    pub(super) fn former(&self) -> Option<usize> {
        self.former
    }
}

/// At every tick: moves the subscribers of a node that [releases them](super::nodes::Nodes::releases_subscribers).
pub(super) fn release_subscribers(cx: &mut Cx<'_, Balancer>, node: usize) {
    let upstreams = cx.app.upstreams.iter().filter(|(_, it)| it.node == node);
    let owners: Vec<ConnId> = upstreams.filter_map(|(_, it)| it.owner).collect();
    for id in owners {
        begin(cx, id);
    }
}

/// Moves a client if it is a subscriber whose node releases it. Returns true if its next requests have to wait: for the
/// new connection, or first for the replies to the pending ones.
pub(super) fn begin(cx: &mut Cx<'_, Balancer>, id: ConnId) -> bool {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    let Some(client) = app.clients.get_mut(&id) else {
        return false;
    };
    let conversation = &client.conversation;
    let Some(key) = client.upstream else {
        return false;
    };
    let upstream = &mut app.upstreams[key];
    let is_due = conversation.is_subscribed()
        && conversation.delivery == Delivery::Complete
        && conversation.can_continue()
        && !(client.is_closing || upstream.is_half_closed)
        && app.nodes.releases_subscribers(upstream.node, now);
    if !is_due {
        return false;
    }
    let target = app
        .nodes
        .choose_for_subscriber(client.need(), upstream.node, now);
    let (Some(target), Some(_), Some(guard)) = (target, upstream.conn, upstream.guard) else {
        return false;
    };
    if conversation.is_waiting() || upstream.is_streaming {
        return true;
    }
    app.metrics.counters.moved.inc();
    client.conversation.begin_takeover(&app.fence.text(guard));
    client.upstream = None;
    client.handover = Some(Box::new(Handover {
        target,
        guard,
        former: Some(key),
        held: Vec::new(),
    }));
    upstream.owner = None;
    upstream.former_owner = Some(id);
    cx.net.call_later(TIMEOUT, move |cx| {
        let handover = cx.app.clients.get(&id).and_then(|it| it.handover.as_ref());
        if handover.is_some_and(|it| it.guard == guard) {
            fail(cx, id);
        }
    });
    relay::forward(cx, id);
    flow::regulate(cx, id);
    true
}

/// Passes on the messages of the connection with this key, which its client is leaving.
pub(super) fn on_former_data(cx: &mut Cx<'_, Balancer>, key: usize, id: ConnId, mut data: &[u8]) {
    while !data.is_empty() {
        let upstream = &mut cx.app.upstreams[key];
        let Ok((used, is_complete)) = upstream.scanner.next(data, Expected::Any) else {
            return fail(cx, id);
        };
        buffers::append(
            &mut upstream.partial,
            data.split_off(..used).unwrap_or_default(),
        );
        if !is_complete {
            return;
        }
        let mut message = std::mem::take(&mut upstream.partial);
        match Mark::parse(&message) {
            None => buffers::write(&mut cx.net, id, &mut message),
            Some(Mark::Cut) => {
                release_former(cx, id);
                return advance(cx, id);
            }
            Some(Mark::Next(_) | Mark::End | Mark::Answered) => {}
            Some(Mark::Killed) => {
                cancel(cx, id);
                return failover::close(cx, id, Closure::Killed);
            }
        }
    }
}

/// After data on either connection: sends the held messages, and ends the handover, as far as the cut is complete.
pub(super) fn advance(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let Some(client) = cx.app.clients.get_mut(&id) else {
        return;
    };
    let Some(handover) = &mut client.handover else {
        return;
    };
    if handover.former.is_some() {
        return;
    }
    buffers::write(&mut cx.net, id, &mut std::mem::take(&mut handover.held));
    if client.conversation.delivery == Delivery::Cut {
        client.conversation.delivery = Delivery::Complete;
        client.handover = None;
        relay::settle(cx, id);
    }
}

fn release_former(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    let client = cx.app.clients.get_mut(&id);
    if let Some(key) = client.and_then(|it| it.handover.as_mut()?.former.take()) {
        if let Some(upstream) = cx.app.upstreams.get_mut(key) {
            upstream.former_owner = None;
        }
        release(cx, key, true);
    }
}

/// Ends the handover of a client, if it has one, and closes its former connection.
pub(super) fn cancel(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    release_former(cx, id);
    if let Some(client) = cx.app.clients.get_mut(&id) {
        client.handover = None;
    }
}

/// The handover of a client cannot be completed: it has a gap.
pub(super) fn fail(cx: &mut Cx<'_, Balancer>, id: ConnId) {
    cancel(cx, id);
    let Some(client) = cx.app.clients.get_mut(&id).filter(|it| !it.is_closing) else {
        return;
    };
    client.conversation.fail_takeover();
    if let Some(key) = client.upstream.take() {
        release(cx, key, true);
    }
    relay::settle(cx, id);
}
