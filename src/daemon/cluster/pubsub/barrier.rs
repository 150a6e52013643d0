//! Runs the rounds of the [barrier](crate::node::pubsub::barrier) for the replies to clients with caches.

use crate::node::clients::answer;
use crate::node::peers::frames::{self, Head};
use crate::node::peers::{Cluster, Peers};
use crate::node::pubsub::invalidation;
use crate::node::{Listeners, Node};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

/// The request of a round. Any response counts, also the error of a node that does not know it.
pub(in crate::cluster) const REQUEST: &[u8] = b"BARRIER";

/// At the end of a turn, after the invalidations are sent: sends the replies of a round that has ended, and begins the
/// next one.
pub fn advance(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    while !cx.app.listeners.barrier.is_empty() {
        if cx.app.listeners.barrier.is_due() {
            begin(&mut cx.app.listeners, &mut cx.app.cluster, now);
        }
        // A node that stops waits for no answer.
        let is_stopping = !cx.app.lifecycle.stopping.accepts_writes();
        let deadline = if is_stopping { Nanos::MAX } else { now };
        let Some(ended) = cx.app.listeners.barrier.end(deadline) else {
            return;
        };
        if !ended.is_complete {
            invalidation::invalidate_all(&mut cx.app.clients, &mut cx.app.listeners);
            invalidation::send(cx.app, &mut cx.net);
        }
        for (conn, step) in ended.delayed {
            answer::continue_delayed(cx.app, &mut cx.net, conn, step);
        }
    }
}

fn begin(listeners: &mut Listeners, cluster: &mut Cluster, now: Nanos) {
    let links = cluster.peers_mut().into_iter().flat_map(Peers::other_links);
    let others: Vec<NodeId> = links.map(|(other, _)| other).collect();
    let request = frames::command(&[REQUEST]);
    listeners.barrier.begin(now, &others, |other| {
        let peers = cluster.peers_mut().expect("it has a link");
        let id = peers.broadcast.next_id();
        let link = peers.link_to(other).expect("it is ready");
        frames::put_request(&mut link.requests, Head::of_node(id), request.args());
        id
    });
}
