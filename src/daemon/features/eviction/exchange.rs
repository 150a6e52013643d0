//! `maxmemory` across nodes: the limit is that of a node, but only leaders change keys.
//!
//! - `requests`: a full node sends the keys that it has [chosen](super) to their leaders.
//! - `usage`: only a leader sees the reads of a key, so the other replicas copy its idle time or its frequency.
//! - `full`: leaders reject writes for a follower that has nothing to evict.

use std::time::Duration;

use super::messages::{Message, policy_code};
use super::replicas::{holds, is_voter};
use super::{full, requests, usage};
use crate::cluster::peers::inbound;
use crate::cluster::replicas::commit_notices;
use crate::command::codec::Encoded;
use crate::features::eviction;
use crate::node::Node;
use crate::node::context::Context;
use crate::node::peers::Cluster;
use crate::node::peers::frames::{self, Head};
use crate::reactor::app::Cx;

/// The name of the request.
pub const REQUEST: &[u8] = b"EVICT";

/// Whether this node exchanges the messages.
fn is_enabled(cluster: &Cluster) -> bool {
    cluster.place().is_some()
}

/// Ten times a second.
pub fn tick(node: &mut Node) {
    if is_enabled(&node.cluster) {
        requests::tick(node);
        usage::tick(node);
        full::tick(node);
    }
}

/// At the end of a turn: acts on what was proposed and applied, and sends the messages.
pub fn flush(cx: &mut Cx<'_, Node>) {
    let node = &mut *cx.app;
    if is_enabled(&node.cluster) {
        if requests::advance(node) && node.excess_bytes() > 0 {
            // The next turn chooses further keys, and resumes writers.
            cx.net.request_turn();
        }
        usage::apply_arrivals(node);
        full::withdraw(node);
    }
    if node.evictions.lacks_keys {
        commit_notices::want(&mut node.cluster);
    }
    let policy = policy_code(node.config.options.memory.eviction);
    for (to, message) in std::mem::take(&mut node.evictions.outgoing) {
        if let Message::Receipt(shard, receipt) = &message {
            // Writes on the receiver wait until it has applied the evictions.
            let (shard, index) = (*shard, receipt.index);
            let announce =
                move |cx: &mut Cx<'_, Node>| cx.app.engine.keyspace.announce(shard, index);
            cx.net.call_later(Duration::ZERO, announce);
        }
        let link = node.cluster.peers_mut().and_then(|peers| peers.link_to(to));
        if let Some(link) = link {
            let args = frames::command(&[REQUEST, &(policy, message).encode()]);
            frames::put_request(&mut link.requests, Head::of_node(0), args.args());
        }
    }
}

/// EVICT: acts on the message of another node.
pub fn receive(ctx: &mut Context<'_, '_, '_>, bytes: &[u8]) {
    let (policy, message) = match <(u8, Message)>::decode(bytes) {
        Ok(decoded) => decoded,
        Err(error) => return log::warn!("dropping a malformed message about eviction: {error}"),
    };
    let (sender, node) = (inbound::sender(ctx), &mut *ctx.node);
    let Some(from) = sender.filter(|_| is_enabled(&node.cluster)) else {
        return;
    };
    match message {
        Message::Full(epoch, applied) => full::on_report(node, from, epoch, &applied),
        _ if policy != policy_code(node.config.options.memory.eviction) => {}
        Message::Request(shard, _)
        | Message::Receipt(shard, _)
        | Message::Query(shard, _)
        | Message::Page(shard, _)
        | Message::Moved(shard, _)
            if !holds(&node.engine, shard) => {}
        // A new replica may still be cancelled.
        Message::Request(shard, _) if !is_voter(&node.cluster, from, shard) => {}
        Message::Request(shard, request) => eviction::serve(node, from, shard, request),
        Message::Receipt(shard, receipt) => {
            usage::merge(node, shard, &receipt.kept);
            requests::on_receipt(&mut node.evictions, shard, &receipt);
        }
        Message::Query(shard, query) => usage::on_query(node, from, shard, query),
        Message::Page(shard, page) => usage::on_page(node, from, shard, &page),
        Message::Moved(shard, usages) => {
            usage::on_moved(&node.cluster, &mut node.evictions, shard, usages);
        }
    }
}
