//! SUBSCRIBE, PUBLISH and relatives.

use crate::cluster::pubsub::{broadcast, gaps};
use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::config::{CHANNEL_BYTES_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX};
use crate::node::clients::client::{SubscriptionKind, Subscriptions};
use crate::node::clients::marks::Marks;
use crate::node::context::{Context, Flow};
use crate::node::pubsub::PATTERN_TOO_LONG;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

const CHANNEL_TOO_LONG: &str = "ERR channel is longer than 65536 bytes";
const TOO_MANY_PATTERNS: &str =
    "ERR the clients of this node would subscribe to more than 100000 patterns";

/// SUBSCRIBE channel ...
pub fn subscribe(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    add(ctx, SubscriptionKind::Channel, args.skip(1))
}

/// PSUBSCRIBE pattern ...
pub fn psubscribe(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    add(ctx, SubscriptionKind::Pattern, args.skip(1))
}

/// UNSUBSCRIBE [channel ...].
pub fn unsubscribe(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    remove(ctx, SubscriptionKind::Channel, args.skip(1))
}

/// PUNSUBSCRIBE [pattern ...].
pub fn punsubscribe(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    remove(ctx, SubscriptionKind::Pattern, args.skip(1))
}

/// SSUBSCRIBE channel ...
pub fn ssubscribe(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    add(ctx, SubscriptionKind::ShardChannel, args.skip(1))
}

/// SUNSUBSCRIBE [channel ...].
pub fn sunsubscribe(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    remove(ctx, SubscriptionKind::ShardChannel, args.skip(1))
}

/// PUBLISH channel message.
pub fn publish(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    publish_as(ctx, CommandId::Publish, args)
}

/// SPUBLISH channel message.
pub fn spublish(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    publish_as(ctx, CommandId::Spublish, args)
}

fn publish_as(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Flow {
    match length_error(SubscriptionKind::Channel, args.at(1)) {
        Some(text) => ctx.error(text),
        None if ctx.request.is_lost_message => gaps::report_lost(ctx, command, args.at(1)),
        None => broadcast::publish(ctx, command, args),
    }
}

fn length_error(kind: SubscriptionKind, name: &[u8]) -> Option<&'static str> {
    let (bytes_max, text) = match kind {
        SubscriptionKind::Channel | SubscriptionKind::ShardChannel => {
            (CHANNEL_BYTES_MAX, CHANNEL_TOO_LONG)
        }
        SubscriptionKind::Pattern => (PATTERN_BYTES_MAX, PATTERN_TOO_LONG),
    };
    (name.len() > bytes_max).then_some(text)
}

fn add(ctx: &mut Context<'_, '_, '_>, kind: SubscriptionKind, names: Args<'_>) -> Flow {
    if let Some(text) = names.iter().find_map(|name| length_error(kind, name)) {
        return ctx.error(text);
    }
    let patterns = ctx.node.listeners.pubsub.patterns.len();
    if kind == SubscriptionKind::Pattern && patterns + names.len() > PATTERNS_MAX {
        return ctx.error(TOO_MANY_PATTERNS);
    }
    let conn = ctx.conn;
    let connection = &ctx.client().connection;
    // After REPL RAW, a balancer cannot move the client.
    if let (Some(guard), Marks::On) = (connection.guard, connection.marks) {
        (ctx.node.listeners.cuts).add(conn, (guard.session, guard.number));
    }
    let since = ctx.net.now();
    let first = || Subscriptions {
        since,
        ..Subscriptions::default()
    };
    for name in names.iter() {
        let subscriptions = &mut ctx.client().subscriptions;
        let subscriptions = subscriptions.get_or_insert_with(|| Box::new(first()));
        let is_new = subscriptions.of(kind).insert(name.into());
        let count = subscriptions.count(kind);
        if is_new {
            ctx.node.listeners.pubsub.add(kind, name, conn);
        }
        confirm(&mut ctx.reply, kind, "subscribe", Some(name), count);
    }
    Flow::Continue
}

fn remove(ctx: &mut Context<'_, '_, '_>, kind: SubscriptionKind, names: Args<'_>) -> Flow {
    let conn = ctx.conn;
    let removed: Vec<Box<[u8]>> = match &mut ctx.client().subscriptions {
        Some(subscriptions) if names.is_empty() => subscriptions.of(kind).iter().cloned().collect(),
        _ => names.iter().map(Into::into).collect(),
    };
    let count = |ctx: &mut Context<'_, '_, '_>| {
        let subscriptions = ctx.client().subscriptions.as_ref();
        subscriptions.map_or(0, |subscriptions| subscriptions.count(kind))
    };
    for name in &removed {
        if let Some(subscriptions) = &mut ctx.client().subscriptions {
            subscriptions.of(kind).remove(name);
        }
        ctx.node.listeners.pubsub.remove(kind, name, conn);
        let count = count(ctx);
        confirm(&mut ctx.reply, kind, "unsubscribe", Some(name), count);
    }
    if removed.is_empty() {
        let count = count(ctx);
        confirm(&mut ctx.reply, kind, "unsubscribe", None, count);
    }
    let subscriptions = &mut ctx.client().subscriptions;
    subscriptions.take_if(|subscriptions| subscriptions.is_empty());
    Flow::Continue
}

fn confirm(
    reply: &mut Reply<'_>,
    kind: SubscriptionKind,
    action: &str,
    name: Option<&[u8]>,
    count: usize,
) {
    let prefix = match kind {
        SubscriptionKind::Channel => "",
        SubscriptionKind::Pattern => "p",
        SubscriptionKind::ShardChannel => "s",
    };
    reply.push(3);
    reply.bulk(format!("{prefix}{action}").as_bytes());
    reply.bulk_or_nil(name);
    reply.count(count);
}

/// Whether a subscribed RESP2 client may send a command: RESP2 cannot tell a message from a reply.
pub fn is_allowed_while_subscribed(command: CommandId) -> bool {
    matches!(
        command,
        CommandId::Ping
            | CommandId::Subscribe
            | CommandId::Unsubscribe
            | CommandId::Psubscribe
            | CommandId::Punsubscribe
            | CommandId::Ssubscribe
            | CommandId::Sunsubscribe
            | CommandId::Quit
            | CommandId::Reset
    )
}

/// The error of any other command.
pub fn not_allowed_text(spec: &CommandSpec) -> String {
    format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
         in this context",
        spec.name
    )
}

/// Whether a command confirms subscriptions or their end instead of replying.
pub fn confirms(id: CommandId) -> bool {
    use CommandId::{Psubscribe, Punsubscribe, Ssubscribe, Subscribe, Sunsubscribe, Unsubscribe};
    matches!(
        id,
        Subscribe | Psubscribe | Ssubscribe | Unsubscribe | Punsubscribe | Sunsubscribe
    )
}
