//! Channels and patterns with their subscribers, and how a message reaches them.
//!
//! A message is encoded once for each reply format among its receivers and written to their output buffers; it is not
//! stored. A receiver that does not read is closed when its buffer exceeds the limit.

pub mod barrier;
pub mod cuts;
pub mod event_classes;
pub mod invalidation;
pub mod monitor;
pub mod notifications;
pub mod subscribers;
pub mod tail;
pub mod tails;
pub mod tracking;

use std::collections::BTreeSet;

use crate::command::id::CommandId;
use crate::node::clients::client::Clients;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::shared::SHARED_BYTES_MIN;
use crate::topology::map::NodeId;
use crate::wire::reply::limit::escaped_len;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

use super::clients::client::Client;
use super::clients::output::{self, Pushed};
use super::context::Context;
use super::{Listeners, Node};

/// The error of a longer pattern than [`PATTERN_BYTES_MAX`](crate::config::PATTERN_BYTES_MAX).
pub const PATTERN_TOO_LONG: &str = "ERR pattern is longer than 1024 bytes";

/// Sends a message to the subscribers of a channel on this node. Returns their number. `origin`: the node that has sent
/// it, or [`cuts::OWN`].
pub fn publish(
    ctx: &mut Context<'_, '_, '_>,
    origin: NodeId,
    channel: &[u8],
    message: &[u8],
) -> usize {
    let mut receivers = permitted_receivers(&ctx.node.clients, &ctx.node.listeners, channel);
    receivers.retain(|(conn, _)| ctx.node.listeners.cuts.admits(*conn, origin));
    send(ctx, &receivers, b"message", [channel, message])
}

/// The subscribers on this node that may get the messages of a channel, each with the pattern that matched.
fn permitted_receivers(
    clients: &Clients,
    listeners: &Listeners,
    channel: &[u8],
) -> Vec<(ConnId, Option<Box<[u8]>>)> {
    let mut receivers = listeners.pubsub.receivers(channel);
    // A client of Sentinel may have subscribed without a password.
    let is_known = |it: &Client| it.connection.login.is_authenticated;
    receivers
        .retain(|(conn, pattern)| pattern.is_none() || clients.get(*conn).is_some_and(is_known));
    receivers
}

/// The clients of this node that PUBLISH or SPUBLISH on a channel would reach.
pub fn subscribers_of(
    clients: &Clients,
    listeners: &Listeners,
    command: CommandId,
    channel: &[u8],
) -> BTreeSet<ConnId> {
    let receivers = match command {
        CommandId::Spublish => listeners.pubsub.shard_receivers(channel),
        _ => permitted_receivers(clients, listeners, channel),
    };
    receivers.into_iter().map(|(conn, _)| conn).collect()
}

/// Sends an event of Sentinel to the subscribers of this node. Patterns that begin with `*` receive it only if their
/// client may expect a sentinel: in Redis, such a pattern gets the messages of applications only.
pub fn announce(node: &mut Node, net: &mut Net<'_, Node>, channel: &[u8], message: &[u8]) {
    let mode = node.config.values.get("sentinel-events");
    let expects_sentinel = |client: &Client| {
        let labels = client.connection.labels.as_deref();
        let is_lettuce = labels.is_some_and(|it| it.library.starts_with(b"Lettuce"));
        mode == "all" || !client.connection.login.is_authenticated || mode == "auto" && is_lettuce
    };
    let mut receivers = node.listeners.pubsub.receivers(channel);
    receivers.retain(|(conn, pattern)| {
        !pattern.as_ref().is_some_and(|it| it.starts_with(b"*"))
            || node.clients.get(*conn).is_some_and(expects_sentinel)
    });
    let mut unused = Vec::new();
    let mut ctx = Context::new(node, net, Reply::discarded(&mut unused), ConnId::NONE);
    send(&mut ctx, &receivers, b"message", [channel, message]);
}

/// Sends the message of PUBLISH or SPUBLISH to the subscribers on this node. Returns their number.
pub fn publish_command(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> usize {
    match command {
        CommandId::Spublish => publish_to_shard(ctx, cuts::OWN, args.at(1), args.at(2)),
        _ => publish(ctx, cuts::OWN, args.at(1), args.at(2)),
    }
}

/// Sends a message to the subscribers of a shard channel on this node. Returns their number.
pub fn publish_to_shard(
    ctx: &mut Context<'_, '_, '_>,
    origin: NodeId,
    channel: &[u8],
    message: &[u8],
) -> usize {
    let mut receivers = ctx.node.listeners.pubsub.shard_receivers(channel);
    receivers.retain(|(conn, _)| ctx.node.listeners.cuts.admits(*conn, origin));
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
    let mut encoded: Vec<(ReplyFormat, Pushed)> = Vec::new();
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
        let [_, message] = texts;
        if known.is_none() && message.len() >= SHARED_BYTES_MIN {
            // The buffer may double while the message is escaped.
            let bytes = 2 * escaped_len(format, message) - message.len();
            if !output::has_memory_for_push(ctx.node, ctx.net, *conn, 0, bytes) {
                continue;
            }
        }
        let index = known.unwrap_or_else(|| {
            let bytes = encode(format, pattern.as_deref(), kind, texts);
            encoded.push((format, bytes.into()));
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
