//! Messages that a broken link has lost. The subscribers of the receiving node must not continue as if they had all.
//!
//! ```text
//!   on each new link, before any message:  PUBLISHED run count
//! ```
//!
//! A node counts the messages that it [publishes](crate::node::peers::Peers::count_message), and those that it receives
//! from each other node. If the two numbers differ when a link is opened, its subscribers are disconnected. Those in a
//! line format get a notice instead. A node that only stops or loses its leadership causes no gap.

use crate::node::clients::{answer, closing, output};
use crate::node::context::Context;
use crate::node::peers::broadcast::ReceivedMessages;
use crate::reactor::id::ConnId;
use crate::wire::number;
use crate::wire::opening::MISSED;
use crate::wire::reply::{self, ReplyFormat};
use crate::wire::request::Args;

/// Counts a message that the present link has delivered.
pub(super) fn on_message(ctx: &mut Context<'_, '_, '_>) {
    let sender = ctx
        .node
        .clients
        .get(ctx.conn)
        .and_then(|it| it.peer.as_ref());
    if let (Some(sender), Some(peers)) = (sender, &mut ctx.node.peers)
        && let Some(received) = peers.broadcast.received.get_mut(&sender.name)
    {
        received.count += 1;
    }
}

/// PUBLISHED run count.
pub(super) fn on_count(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let sender = ctx
        .node
        .clients
        .get(ctx.conn)
        .and_then(|it| it.peer.as_ref());
    let count = args.get(2).and_then(number::parse_u64);
    let (Some(sender), Some(peers), Some(count)) = (sender, &mut ctx.node.peers, count) else {
        return;
    };
    let run = args.at(1);
    let announced = ReceivedMessages {
        run: run.into(),
        count,
    };
    // Messages from before the first link precede the start of this node, or the sender's membership.
    let Some(before) = (peers.broadcast.received).insert(sender.name.clone(), announced) else {
        return;
    };
    let received = if *before.run == *run { before.count } else { 0 };
    if received != count {
        let sender = sender.address.to_string();
        interrupt_subscribers(ctx, &sender);
    }
}

fn interrupt_subscribers(ctx: &mut Context<'_, '_, '_>, sender: &str) {
    let subscribers = ctx.node.clients.iter().filter(|it| it.is_subscribed());
    let mut subscribers: Vec<ConnId> = subscribers.map(|it| it.conn).collect();
    subscribers.retain(|&conn| !closing::has_begun(ctx.node, ctx.net, conn));
    if !subscribers.is_empty() {
        let count = subscribers.len();
        log::warn!("interrupting {count} subscribers: messages of the node at {sender} were lost");
    }
    for conn in subscribers {
        let Some(client) = ctx.node.clients.get(conn) else {
            continue;
        };
        let format = client.modes.format;
        // A balancer sends the notice itself, when it has restored the subscriptions.
        if matches!(format, ReplyFormat::Line | ReplyFormat::Json) && !client.is_guarded() {
            let notice = reply::encoded(format, |it| it.relay(MISSED));
            output::push(ctx.node, ctx.net, conn, &notice);
        } else {
            answer::disconnect(ctx.node, ctx.net, conn);
        }
    }
}
