//! Channels and patterns with their subscribers, and how a message reaches them.
//!
//! A message is encoded once for each reply format among its receivers and written to their output buffers; it is not
//! stored. A receiver that does not read is closed when its buffer exceeds the limit.

pub mod event_classes;
pub mod invalidation;
pub mod monitor;
pub mod notifications;
pub mod tail;
pub mod tracking;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::command::glob::Glob;
use crate::command::id::CommandId;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

use super::Node;
use super::clients::client::{SubscriptionKind, Subscriptions};
use super::context::Context;

/// The error of a longer pattern than [`PATTERN_BYTES_MAX`](crate::config::PATTERN_BYTES_MAX).
pub const PATTERN_TOO_LONG: &str = "ERR pattern is longer than 1024 bytes";

/// Connections by the name that they are subscribed to.
pub type Subscribers = BTreeMap<Box<[u8]>, Vec<ConnId>>;

/// All subscribers.
#[derive(Debug, Default)]
pub struct PubSub {
    /// By channel.
    pub channels: Subscribers,
    /// By pattern.
    pub patterns: Subscribers,
    /// By shard channel. These have names of their own, which no pattern matches.
    pub shard_channels: Subscribers,
    /// Names whose subscribers have changed since they were announced to other nodes; `None`: there are no others.
    pub changed: Option<BTreeSet<(SubscriptionKind, Box<[u8]>)>>,
}

impl PubSub {
    /// The subscribers of this kind.
    pub fn subscribers(&self, kind: SubscriptionKind) -> &Subscribers {
        match kind {
            SubscriptionKind::Channel => &self.channels,
            SubscriptionKind::Pattern => &self.patterns,
            SubscriptionKind::ShardChannel => &self.shard_channels,
        }
    }

    /// The subscribers of this kind, to change those of `name`.
    fn change(&mut self, kind: SubscriptionKind, name: &[u8]) -> &mut Subscribers {
        if let Some(changed) = &mut self.changed {
            changed.insert((kind, name.into()));
        }
        match kind {
            SubscriptionKind::Channel => &mut self.channels,
            SubscriptionKind::Pattern => &mut self.patterns,
            SubscriptionKind::ShardChannel => &mut self.shard_channels,
        }
    }

    /// Adds a subscriber.
    pub fn add(&mut self, kind: SubscriptionKind, name: &[u8], conn: ConnId) {
        self.change(kind, name)
            .entry(name.into())
            .or_default()
            .push(conn);
    }

    /// Removes a subscriber.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &[u8], conn: ConnId) {
        let subscribers = self.change(kind, name);
        if let Some(conns) = subscribers.get_mut(name) {
            conns.retain(|&subscriber| subscriber != conn);
            if conns.is_empty() {
                subscribers.remove(name);
            }
        }
    }

    /// Removes all subscriptions of a client.
    pub fn remove_all(&mut self, subscriptions: &Subscriptions, conn: ConnId) {
        for name in &subscriptions.channels {
            self.remove(SubscriptionKind::Channel, name, conn);
        }
        for name in &subscriptions.patterns {
            self.remove(SubscriptionKind::Pattern, name, conn);
        }
        for name in &subscriptions.shard_channels {
            self.remove(SubscriptionKind::ShardChannel, name, conn);
        }
    }

    /// Whether a subscription may match keyspace notifications.
    pub fn may_receive_key_events(&self) -> bool {
        const PREFIX: &[u8] = b"__key";
        let from = (Bound::Included(PREFIX), Bound::Unbounded);
        let first = self.channels.range::<[u8], _>(from).next();
        !self.patterns.is_empty() || first.is_some_and(|(channel, _)| channel.starts_with(PREFIX))
    }

    /// The number of receivers of PUBLISH or SPUBLISH on this node.
    pub fn count(&self, command: CommandId, channel: &[u8]) -> usize {
        match command {
            CommandId::Spublish => self.shard_receivers(channel).len(),
            _ => self.receivers(channel).len(),
        }
    }

    /// The receivers of a message on `channel`, each with the pattern that matched.
    fn receivers(&self, channel: &[u8]) -> Vec<(ConnId, Option<Box<[u8]>>)> {
        let by_name = self.channels.get(channel).into_iter().flatten();
        let by_name = by_name.map(|&conn| (conn, None));
        let matching = self.patterns.iter();
        let matching = matching.filter(|(pattern, _)| Glob::new(pattern).matches(channel));
        let by_pattern = matching
            .flat_map(|(pattern, conns)| conns.iter().map(|&conn| (conn, Some(pattern.clone()))));
        by_name.chain(by_pattern).collect()
    }

    /// The receivers of a message on a shard channel.
    fn shard_receivers(&self, channel: &[u8]) -> Vec<(ConnId, Option<Box<[u8]>>)> {
        let conns = self.shard_channels.get(channel).into_iter().flatten();
        conns.map(|&conn| (conn, None)).collect()
    }
}

/// Sends a message to the subscribers of a channel on this node. Returns their number.
pub fn publish(ctx: &mut Context<'_, '_, '_>, channel: &[u8], message: &[u8]) -> usize {
    let receivers = ctx.node.listeners.pubsub.receivers(channel);
    send(ctx, &receivers, b"message", [channel, message])
}

/// Sends a message of the node itself to its subscribers. Patterns that begin with `*` do not receive it: in Redis, a
/// client with such a pattern gets the messages of applications only.
pub fn announce(node: &mut Node, net: &mut Net<'_, Node>, channel: &[u8], message: &[u8]) {
    let mut receivers = node.listeners.pubsub.receivers(channel);
    receivers.retain(|(_, pattern)| !pattern.as_ref().is_some_and(|it| it.starts_with(b"*")));
    let mut unused = Vec::new();
    let mut ctx = Context::new(node, net, Reply::discarded(&mut unused), ConnId::NONE);
    send(&mut ctx, &receivers, b"message", [channel, message]);
}

/// Sends the message of PUBLISH or SPUBLISH to the subscribers on this node. Returns their number.
pub fn publish_command(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> usize {
    match command {
        CommandId::Spublish => publish_to_shard(ctx, args.at(1), args.at(2)),
        _ => publish(ctx, args.at(1), args.at(2)),
    }
}

/// Sends a message to the subscribers of a shard channel on this node. Returns their number.
pub fn publish_to_shard(ctx: &mut Context<'_, '_, '_>, channel: &[u8], message: &[u8]) -> usize {
    let receivers = ctx.node.listeners.pubsub.shard_receivers(channel);
    send(ctx, &receivers, b"smessage", [channel, message])
}

/// `kind`: the first word of a message that no pattern matched.
fn send(
    ctx: &mut Context<'_, '_, '_>,
    receivers: &[(ConnId, Option<Box<[u8]>>)],
    kind: &[u8],
    texts: [&[u8]; 2],
) -> usize {
    // Receivers are grouped by pattern: only the messages of the present pattern are kept.
    let mut encoded: Vec<(ReplyFormat, Vec<u8>)> = Vec::new();
    let mut current = &None;
    for (conn, pattern) in receivers {
        let Some(client) = ctx.node.clients.get(*conn) else {
            continue;
        };
        let format = client.modes.format;
        if pattern != current {
            current = pattern;
            encoded.clear();
        }
        let known = encoded.iter().position(|(other, _)| *other == format);
        let index = known.unwrap_or_else(|| {
            let bytes = encode(format, pattern.as_deref(), kind, texts);
            encoded.push((format, bytes));
            encoded.len() - 1
        });
        ctx.push(*conn, &encoded[index].1);
    }
    receivers.len()
}

fn encode(format: ReplyFormat, pattern: Option<&[u8]>, kind: &[u8], texts: [&[u8]; 2]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut push = Reply::new(&mut bytes, format);
    match pattern {
        None => {
            push.push(3);
            push.bulk(kind);
        }
        Some(pattern) => {
            push.push(4);
            push.bulk(b"pmessage");
            push.bulk(pattern);
        }
    }
    texts.into_iter().for_each(|text| push.bulk(text));
    bytes
}
