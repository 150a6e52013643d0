//! The timer of commit notices, and the nodes that need each commit at once.
//!
//! Such a node has a client that reads its replicas, or rejects writes until it has applied a deletion. It adds the
//! word `COMMITS` to its `LISTEN`. Releases that ignore the word delay no notice.

use std::time::Duration;

use crate::node::clients::client::Clients;
use crate::node::peers::Cluster;
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

/// Ticks between two checks whether this node still needs commits at once.
const CHECK_TICKS: u64 = 100;

/// Requests each commit at once from all leaders, at least until the next check.
pub fn want(cluster: &mut Cluster) {
    if let Some(peers) = cluster.peers_mut() {
        peers.commits.are_wanted = true;
    }
}

/// Ends that request unless a client has sent `READONLY`. A full node repeats it in each turn.
pub fn tick(clients: &Clients, cluster: &mut Cluster) {
    if let Some(peers) = cluster
        .peers_mut()
        .filter(|it| it.ticks.is_multiple_of(CHECK_TICKS))
    {
        peers.commits.are_wanted = clients.iter().any(|it| it.modes.allow_stale_reads);
    }
}

/// Notes whether the node that has opened the link `conn` needs commits at once.
pub fn on_listen(engine: &mut Engine, cluster: &mut Cluster, conn: ConnId, wants_commits: bool) {
    let (keyspace, Some(peers)) = (&mut engine.keyspace, cluster.peers_mut()) else {
        return;
    };
    peers.commits.listeners.retain(|&it| it != conn);
    if wants_commits {
        peers.commits.listeners.push(conn);
        keyspace.send_due_notices(Nanos::MAX);
    }
    keyspace.announces_at_once = !peers.commits.listeners.is_empty();
}

/// At the end of a turn: moves the timer to the next notice that no append has replaced.
pub fn set_timer(cx: &mut Cx<'_, Node>) {
    let (due, Some(peers)) = (
        cx.app.engine.keyspace.next_notice(),
        cx.app.cluster.peers_mut(),
    ) else {
        return;
    };
    if let Some((_, timer)) = peers.commits.timer.take_if(|it| Some(it.0) != due) {
        cx.net.cancel(timer);
    }
    if let (Some(due), None) = (due, peers.commits.timer) {
        let send =
            move |cx: &mut Cx<'_, Node>| cx.app.engine.keyspace.send_due_notices(cx.net.now());
        let delay = Duration::from_nanos(due.saturating_sub(cx.net.now()));
        peers.commits.timer = Some((due, cx.net.call_later(delay, send)));
    }
}
