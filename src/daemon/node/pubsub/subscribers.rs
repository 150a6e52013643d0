//! The subscribers of this node, by channel and pattern.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::command::glob::Glob;
use crate::command::id::CommandId;
use crate::node::clients::client::{SubscriptionKind, Subscriptions};
use crate::reactor::id::ConnId;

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
    pub(super) fn change(&mut self, kind: SubscriptionKind, name: &[u8]) -> &mut Subscribers {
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
        let has_channel = |prefix: &[u8]| {
            let from = (Bound::Included(prefix), Bound::Unbounded);
            let first = self.channels.range::<[u8], _>(from).next();
            first.is_some_and(|(channel, _)| channel.starts_with(prefix))
        };
        !self.patterns.is_empty() || has_channel(b"__key") || has_channel(b"__subkey")
    }

    /// The number of receivers of PUBLISH or SPUBLISH on this node.
    pub fn count(&self, command: CommandId, channel: &[u8]) -> usize {
        match command {
            CommandId::Spublish => self.shard_receivers(channel).len(),
            _ => self.receivers(channel).len(),
        }
    }

    /// The receivers of a message on `channel`, each with the pattern that matched.
    pub(super) fn receivers(&self, channel: &[u8]) -> Vec<(ConnId, Option<Box<[u8]>>)> {
        let by_name = self.channels.get(channel).into_iter().flatten();
        let by_name = by_name.map(|&conn| (conn, None));
        let matching = self.patterns.iter();
        let matching = matching.filter(|(pattern, _)| Glob::new(pattern).matches(channel));
        let by_pattern = matching
            .flat_map(|(pattern, conns)| conns.iter().map(|&conn| (conn, Some(pattern.clone()))));
        by_name.chain(by_pattern).collect()
    }

    /// The receivers of a message on a shard channel.
    pub(super) fn shard_receivers(&self, channel: &[u8]) -> Vec<(ConnId, Option<Box<[u8]>>)> {
        let conns = self.shard_channels.get(channel).into_iter().flatten();
        conns.map(|&conn| (conn, None)).collect()
    }
}
