//! Nodes that are busy with a long command, or with many, and therefore silent.
//!
//! While a turn lasts, the reactor sends `REPL BUSY` on every link, ten times a second and up to `keepalive-limit`. The
//! other nodes then suspend their timeouts for the sender: election timers, check-quorum, links and forwarded requests.
//! This ends with the sender's next Raft message, with the loss of a link, or [`SILENT_TICKS_MAX`] after the last
//! keep-alive. The busy node counts ticks, not time, so its own timeouts stand still as well.
//!
//! A keep-alive only delays the detection of a failure. It is no Raft message and extends no lease.

use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::peers::BusyNode;
use crate::reactor::app::Cx;
use crate::wire::request::Args;

use super::inbound;

/// Ticks for which a keep-alive is valid. Some steps of a command cannot be interrupted for one.
const SILENT_TICKS_MAX: u64 = 30;

/// REPL BUSY: a keep-alive.
pub fn receive(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    if let Some(node) = inbound::sender(ctx)
        && let Some(peers) = &mut ctx.node.peers
        && node != peers.own.node
    {
        let (conn, received) = (ctx.conn, peers.ticks);
        peers.busy.insert(node, BusyNode { conn, received });
    }
    Flow::Continue
}

/// At every tick, before any timeout is checked: excuses the silence of busy nodes.
pub fn tick(cx: &mut Cx<'_, Node>) {
    cx.net
        .set_keepalive_limit(cx.app.config.options.busy.keepalive_limit);
    let (keyspace, Some(peers)) = (&mut cx.app.engine.keyspace, &mut cx.app.peers) else {
        return;
    };
    let (ticks, clients) = (peers.ticks, &cx.app.clients);
    peers.busy.retain(|_, busy| {
        ticks - busy.received <= SILENT_TICKS_MAX && clients.get(busy.conn).is_some()
    });
    for &node in peers.busy.keys() {
        for shard in keyspace.numbers() {
            keyspace.shard_mut(shard).on_busy(node);
        }
        if let Some(link) = peers.links.to_mut(node) {
            link.ticks.received = ticks;
        }
        peers.requests.restart_timeouts(node, cx.net.now());
    }
}
