//! A node that is cut off: its clients must not wait, or cache, as if it were not.
//!
//! - When a member falls silent, its changes are missed: all client-side caches are invalidated.
//! - While no majority of a shard's replicas answers, the clients that are blocked on its keys are disconnected.
//! - While that holds for all shards, so are subscribers.
//!
//! An election alone has none of these effects: a majority answers during it.

use crate::node::Node;
use crate::node::clients::answer;
use crate::node::peers::Peers;
use crate::node::pubsub::invalidation;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::topology::map::NodeId;

/// Ticks after which a member that sends nothing is silent: three pings.
const SILENT_TICKS: u64 = 15;
/// Ticks after which a member is not relied on for a step that takes a replica away: two pings.
const DOUBTFUL_TICKS: u64 = 10;
/// Ticks between two times at which waiting clients are disconnected.
const RELEASE_TICKS: u64 = 20;

/// Whether a member has sent nothing for a while.
pub fn is_silent(peers: &Peers, node: NodeId) -> bool {
    let received = peers.membership.health.received.get(&node);
    received.is_some_and(|&received| peers.ticks - received > SILENT_TICKS)
}

/// Whether a member is reachable, and has sent something a moment ago. The link to one that stands still stays open
/// for seconds.
pub fn is_responsive(peers: &Peers, node: NodeId) -> bool {
    let received = peers.membership.health.received.get(&node);
    let is_doubtful = received.is_some_and(|&received| peers.ticks - received > DOUBTFUL_TICKS);
    peers.is_reachable(node) && !is_doubtful
}

/// Whether no majority of the replicas of a shard answers.
pub fn lacks_quorum(peers: &Peers, shard: u16) -> bool {
    peers.map.as_ref().is_some_and(|map| {
        let voters = map.voters(shard);
        let answering = voters.iter().filter(|it| !is_silent(peers, it.node()));
        answering.count() * 2 <= voters.len()
    })
}

/// Notes when each member has last sent something. Returns true if one has just become silent.
fn update(peers: &mut Peers) -> bool {
    let members = peers.map.iter().flat_map(|map| map.nodes.keys().copied());
    let received = |node: NodeId| {
        let link = peers.links.to(node).filter(|link| link.is_ready());
        let before = peers.membership.health.received.get(&node).copied();
        let is_alive = node == peers.own.node || peers.busy.contains_key(&node);
        let last = before.max(link.map(|link| link.ticks.received));
        (node, last.filter(|_| !is_alive).unwrap_or(peers.ticks))
    };
    peers.membership.health.received = members.map(received).collect();
    let mut all = peers.membership.health.received.values();
    all.any(|&received| peers.ticks - received == SILENT_TICKS + 1)
}

/// At every tick.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let has_fallen_silent = update(peers);
    let shards = peers.map.as_ref().map_or(0, |map| map.shards);
    peers.membership.health.is_isolated =
        shards > 0 && (0..shards).all(|shard| lacks_quorum(peers, shard));
    if has_fallen_silent || peers.ticks.is_multiple_of(RELEASE_TICKS) {
        release(cx);
    }
    if has_fallen_silent {
        invalidation::invalidate_all(&mut cx.app.clients, &mut cx.app.listeners);
    }
}

/// Disconnects the clients that wait for what this node cannot learn.
fn release(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers() else {
        return;
    };
    // A balancer moves its blocked clients by itself.
    let blocked = cx.app.waiting.blocked.commands.iter();
    let blocked = blocked
        .filter(|(_, it)| lacks_quorum(peers, it.ticket.shard) && !it.ticket.is_of_balancer());
    let mut released: Vec<ConnId> = blocked.map(|(&conn, _)| conn).collect();
    if peers.membership.health.is_isolated {
        let subscribers = cx
            .app
            .clients
            .iter()
            .filter(|client| client.is_subscribed());
        released.extend(subscribers.map(|client| client.conn));
    }
    released.retain(|&conn| !cx.net.is_disconnecting_of(conn));
    if !released.is_empty() {
        let count = released.len();
        log::warn!(
            "closing {count} blocked or subscribed clients: no majority of the replicas answers"
        );
    }
    for conn in released {
        answer::disconnect(cx.app, &mut cx.net, conn);
    }
}
