//! Messages that were lost with a link or a node. Their subscribers must not continue as if they had all.
//!
//! ```text
//!   on each new link, before any message:  PUBLISHED run count age
//!   on all links, at a planned stop:       PUBLISHED run count age LAST
//!   on all links, after REPL LOST:         LOST command channel
//! ```
//!
//! A node counts the messages that it [publishes](crate::node::peers::Peers::count_message), and those that it receives
//! from each other node. Its subscribers have a gap in two cases:
//!
//! - The two numbers differ, and the subscription is not younger than the sender's last message.
//! - The sender has restarted or was removed without `LAST`, so its final number is unknown.
//!
//! They are then disconnected. Those in a line format get a notice instead. A node that stops as planned, leaves the
//! cluster or loses its leadership causes no gap.
//!
//! No number shows a message that a balancer has sent to a node which then failed or stalled. The balancer reports it
//! to another node with `REPL LOST`, and only the subscribers of its channel have a gap.

use std::time::Duration;

use crate::cluster::replicas::sentinel;
use crate::command::id::CommandId;
use crate::command::table;
use crate::node::Node;
use crate::node::clients::client::{Client, Subscriptions};
use crate::node::clients::{answer, closing, output};
use crate::node::context::{Context, Flow};
use crate::node::peers::broadcast::{LAST, ReceivedMessages};
use crate::node::peers::frames;
use crate::node::pubsub;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::topology::map::Map;
use crate::wire::number;
use crate::wire::opening::MISSED;
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::Args;

use super::broadcast;

/// The request that takes the place of a message which a balancer has reported as lost.
pub(super) const LOST: &[u8] = b"LOST";
/// The age of a message is reduced by this part of it, because the clocks of two machines may have different speeds.
const DRIFT_DIVISOR: u64 = 4;

/// Counts a message that the present link has delivered.
pub(super) fn on_message(ctx: &mut Context<'_, '_, '_>) {
    let sender = ctx
        .node
        .clients
        .get(ctx.conn)
        .and_then(|it| it.peer.as_ref());
    if let (Some(sender), Some(peers)) = (sender, ctx.node.cluster.peers_mut())
        && let Some(received) = peers.broadcast.received.get_mut(&sender.name)
    {
        received.count += 1;
    }
}

/// PUBLISHED run count age [LAST].
pub(super) fn on_count(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let client = ctx.node.clients.get(ctx.conn);
    let sender = client.and_then(|it| it.peer.as_ref());
    let (Some(sender), Some(peers)) = (sender, ctx.node.cluster.peers_mut()) else {
        return;
    };
    let count = args.get(2).and_then(number::parse_u64);
    let age = args.get(3).and_then(number::parse_u64);
    let (Some(count), Some(age)) = (count, age) else {
        return;
    };
    let run = args.at(1);
    let announced = ReceivedMessages {
        run: run.into(),
        count,
        has_ended: args.get(4) == Some(LAST),
    };
    let before = (peers.broadcast.received).insert(sender.name.clone(), announced);
    let is_same_process = |it: &&ReceivedMessages| *it.run == *run;
    let same_process = before.as_ref().filter(is_same_process);
    let received = same_process.map_or(0, |it| it.count);
    let has_restarted = before.is_some() && same_process.is_none();
    let has_unknown_end = has_restarted && before.is_some_and(|it| !it.has_ended);
    let lost_until = if has_unknown_end {
        Nanos::MAX
    } else if received != count {
        // Later subscribers have missed nothing, such as all those of a node that has started since.
        ctx.net.clock().saturating_sub(age - age / DRIFT_DIVISOR)
    } else {
        return;
    };
    let sender = sender.address.to_string();
    interrupt_subscribers(ctx.node, ctx.net, &sender, lost_until);
}

/// REPL LOST: interrupts the subscribers that this command would reach, on all nodes.
pub fn report_lost(ctx: &mut Context<'_, '_, '_>, command: CommandId, channel: &[u8]) -> Flow {
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        // It counts as a message, so that a node which it does not reach notices a gap later.
        peers.count_message(ctx.net.clock(), &ctx.node.lifecycle.run_id);
        let request = frames::command(&[LOST, table::spec(command).name.as_bytes(), channel]);
        // If the reply waited for answers, publishers that also subscribe could interrupt each other for ever.
        for (_, link) in peers.other_links().filter(|(_, link)| link.is_upgraded()) {
            frames::put_request(&mut link.requests, frames::Head::of_node(0), request.args());
        }
    }
    interrupt_channel(ctx, command, channel);
    ctx.reply.count(0);
    Flow::Continue
}

/// LOST command channel.
pub(super) fn on_lost(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    on_message(ctx);
    let spec = args.get(1).and_then(table::find);
    if let (Some(spec), Some(channel)) = (spec, args.get(2)) {
        interrupt_channel(ctx, spec.id, channel);
    }
}

/// Interrupts the clients of this node that a lost PUBLISH or SPUBLISH would have reached.
fn interrupt_channel(ctx: &mut Context<'_, '_, '_>, command: CommandId, channel: &[u8]) {
    let mut subscribers =
        pubsub::subscribers_of(&ctx.node.clients, &ctx.node.listeners, command, channel);
    // If the publisher subscribes too, its balancer has noted the gap, and still needs this connection for its replies.
    subscribers.remove(&ctx.conn);
    let subscribers = subscribers.into_iter().collect();
    let cause = "a publisher has lost its node before the reply to a message";
    interrupt(ctx.node, ctx.net, subscribers, cause);
}

/// Before the map after `old` closes any link: a member that it removes will never open a new one.
pub fn on_map(cx: &mut Cx<'_, Node>, old: &Map) {
    for (&id, member) in &old.nodes {
        let Some(peers) = cx.app.cluster.peers_mut() else {
            return;
        };
        let is_kept = |map: &Map| map.node_by_name(&member.name).is_some();
        if peers.map.as_ref().is_some_and(is_kept) {
            continue;
        }
        // The count stays as long as the links do, because the member may still announce `LAST` on them.
        let Some(received) = peers.broadcast.received.get(&member.name) else {
            continue;
        };
        // A node that leaves as planned still has working links, on which its last messages arrive.
        let is_linked = peers.is_reachable(id) && !cx.app.clients.links_of(&member.name).is_empty();
        if !received.has_ended && !is_linked {
            let sender = member.address.to_string();
            interrupt_subscribers(cx.app, &mut cx.net, &sender, Nanos::MAX);
        }
    }
}

/// Just before this node closes its connections at a planned stop: sends the final number of its messages.
pub fn on_stop(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    peers.announce_last_message_count(cx.net.now(), &cx.app.lifecycle.run_id);
    for (_, link) in peers.other_links() {
        link.flush(&mut cx.net);
    }
}

/// Whether a subscriber expects messages of other nodes. Each node reports the events of Sentinel itself, and their
/// subscribers must not be away when a node returns and the leader changes.
fn needs_other_nodes(subscriptions: &Subscriptions) -> bool {
    let mut channels = subscriptions.channels.iter();
    let has_other_channel = channels.any(|it| !sentinel::is_channel(it));
    let has_patterns = !subscriptions.patterns.is_empty();
    has_other_channel || has_patterns || !subscriptions.shard_channels.is_empty()
}

/// Interrupts the clients that had subscribed by the time `lost_until`, at which the last lost message was published.
fn interrupt_subscribers(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    sender: &str,
    lost_until: Nanos,
) {
    let has_gap = |client: &&Client| {
        let subscriptions = client.subscriptions.as_deref();
        subscriptions.is_some_and(|it| it.since <= lost_until && needs_other_nodes(it))
    };
    let subscribers = node.clients.iter().filter(has_gap);
    let subscribers = subscribers.map(|it| it.conn).collect();
    let cause = format!("messages of the node at {sender} may have been lost");
    interrupt(node, net, subscribers, &cause);
}

/// Disconnects subscribers that have a gap, or sends them the notice of a line format.
fn interrupt(node: &mut Node, net: &mut Net<'_, Node>, mut subscribers: Vec<ConnId>, cause: &str) {
    subscribers.retain(|&conn| !closing::has_begun(&node.clients, net, conn));
    if !subscribers.is_empty() {
        let count = subscribers.len();
        log::warn!("interrupting {count} subscribers: {cause}");
    }
    for conn in subscribers {
        let Some(client) = node.clients.get(conn) else {
            continue;
        };
        let format = client.modes.format;
        // A balancer sends the notice itself, when it has restored the subscriptions.
        if matches!(format, ReplyFormat::Line | ReplyFormat::Json) && !client.is_guarded() {
            let notice = reply::encoded(format, |it| it.relay(MISSED));
            output::push(node, net, conn, &notice.into());
        } else if client.is_guarded() && broadcast::has_pending_message(&node.cluster, conn) {
            // Without the replies, its balancer would report these messages as lost, and so cause the next gap.
            net.call_later(Duration::ZERO, move |cx| {
                broadcast::answer_pending_messages(cx, conn);
                answer::disconnect(cx.app, &mut cx.net, conn);
            });
        } else {
            answer::disconnect(node, net, conn);
        }
    }
}
