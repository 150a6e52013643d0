//! The subscriptions of other nodes, for transactions and scripts, which cannot wait for their answers.
//!
//! ```text
//!   each node ── SUBSCRIBERS kind name count ──▶ every other node
//! ```
//!
//! A node announces all its numbers on a new link, and then those that have changed, at the end of each turn. They are
//! valid until that link is closed.

use std::collections::BTreeMap;

use crate::command::glob::Glob;
use crate::command::id::CommandId;
use crate::node::clients::client::SubscriptionKind;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::frames::{self, Head};
use crate::node::pubsub::subscribers::PubSub;
use crate::node::{Listeners, Node};
use crate::wire::number;
use crate::wire::request::Args;

use crate::cluster::peers::inbound;

/// The kinds, by their numbers in a message.
const KINDS: [SubscriptionKind; 3] = [
    SubscriptionKind::Channel,
    SubscriptionKind::Pattern,
    SubscriptionKind::ShardChannel,
];

/// Announces the numbers of this node's subscribers that the other nodes do not have.
pub fn announce(listeners: &mut Listeners, cluster: &mut Cluster) {
    let (pubsub, Some(peers)) = (&mut listeners.pubsub, cluster.peers_mut()) else {
        return;
    };
    let changed = std::mem::take(pubsub.changed.get_or_insert_default());
    for (_, link) in peers.other_links() {
        let is_complete = link.announced.has_subscribers;
        if is_complete && changed.is_empty() {
            continue;
        }
        link.announced.has_subscribers = true;
        let mut send = |kind, name: &[u8]| put(&mut link.requests, pubsub, kind, name);
        if is_complete {
            changed.iter().for_each(|(kind, name)| send(*kind, name));
            continue;
        }
        for kind in KINDS {
            let names = pubsub.subscribers(kind).keys();
            names.for_each(|name| send(kind, name));
        }
    }
}

fn put(requests: &mut Vec<u8>, pubsub: &PubSub, kind: SubscriptionKind, name: &[u8]) {
    let count = pubsub.subscribers(kind).get(name).map_or(0, Vec::len);
    let (kind, count) = ((kind as u8).to_string(), count.to_string());
    let message = frames::command(&[b"SUBSCRIBERS", kind.as_bytes(), name, count.as_bytes()]);
    frames::put_request(requests, Head::of_node(0), message.args());
}

/// SUBSCRIBERS kind name count.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let number = |at| Some(number::parse_u64(args.get(at)?)? as usize);
    // Notes the id of the sender in the record of its link.
    inbound::sender(ctx);
    let (Some(peers), Some(kind), Some(count)) =
        (ctx.node.cluster.peers_mut(), number(1), number(3))
    else {
        return;
    };
    let of_node = peers.broadcast.subscribers.entry(ctx.conn).or_default();
    match of_node.get_mut(kind) {
        Some(counts) if count == 0 => _ = counts.remove(args.at(2)),
        Some(counts) => _ = counts.insert(args.at(2).into(), count),
        None => {}
    }
}

/// For each other node that can be reached, the numbers of its subscribers by name.
pub fn of_others(
    node: &Node,
    kind: SubscriptionKind,
) -> impl Iterator<Item = &BTreeMap<Box<[u8]>, usize>> {
    node.cluster.peers().into_iter().flat_map(move |peers| {
        let all = peers.broadcast.subscribers.iter();
        all.filter_map(move |(&conn, counts)| {
            let sender = node.clients.get(conn)?.peer.as_ref()?.node;
            peers.is_reachable(sender).then(|| &counts[kind as usize])
        })
    })
}

/// The number of receivers of PUBLISH or SPUBLISH on the other nodes.
pub fn receivers(node: &Node, command: CommandId, channel: &[u8]) -> usize {
    let by_name = |kind| {
        of_others(node, kind)
            .filter_map(|counts| counts.get(channel))
            .sum::<usize>()
    };
    if command == CommandId::Spublish {
        return by_name(SubscriptionKind::ShardChannel);
    }
    let patterns = of_others(node, SubscriptionKind::Pattern).flatten();
    let matching = patterns.filter(|(pattern, _)| Glob::new(pattern).matches(channel));
    by_name(SubscriptionKind::Channel) + matching.map(|(_, count)| count).sum::<usize>()
}
