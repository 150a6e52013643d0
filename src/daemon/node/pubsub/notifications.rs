//! Keyspace notifications: changes to keys as messages on `__keyspace@0__:key` and `__keyevent@0__:event`,
//! where 0 is the database. Events on hashes also have channels that name the fields, which Redis calls subkeys.
//!
//! Redis's option `notify-keyspace-events` selects the classes, letter by letter. While it is empty and no client
//! watches or caches keys, changes are not recorded and cost nothing. In a cluster, the leader of a shard reports
//! changes to its keys, also to the nodes that [asked for them](crate::node::peers::broadcast).

use crate::command::notification::Notification;
use crate::command::op::Event;
use crate::engine::keyspace::DbKey;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::topology::map::NodeId;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::event_classes::{
    KEYEVENT, KEYSPACE, SUBKEYEVENT, SUBKEYSPACE, SUBKEYSPACEEVENT, SUBKEYSPACEITEM,
};
use super::invalidation;
use super::tracking::Writer;
use crate::node::Node;
use crate::node::clients::client::Clients;
use crate::node::clients::held::Notice;
use crate::node::clients::transaction::Watcher;
use crate::node::context::Context;
use crate::node::pubsub;

/// Acts on the changes since the last call, which are executed but may not be committed: breaks watches, marks keys for
/// blocked clients, and adds notices for everything else.
pub fn collect(node: &mut Node, writer: Writer) {
    if std::mem::take(&mut node.engine.changes.has_flushed) {
        node.waiting.blocked.queues.on_all_changed();
        node.listeners.notices.push(Notice::AllChanged(writer));
        for databases in std::mem::take(&mut node.engine.changes.swaps) {
            on_swap(node, databases);
        }
    }
    let (listeners, clients) = (&mut node.listeners, &mut node.clients);
    let changes = &mut node.engine.changes;
    for (key, effect) in changes.keys.drain(..) {
        node.waiting.blocked.queues.on_change(&key);
        // An expired key did not exist any more when it was found: EXEC checks for that itself. A BITFIELD that
        // only extends its key has no event.
        let has_existed = || {
            effect.is_of_module()
                || effect.events().next().is_none()
                || !effect
                    .events()
                    .all(|event| matches!(event, Event::Expired | Event::KeyMiss))
        };
        if effect.is_modified() && !listeners.watches.is_empty() && has_existed() {
            listeners
                .watches
                .on_change(&key, |watcher| break_watch(clients, watcher));
        }
        if listeners.wants_changes {
            let removals = [Event::Expired, Event::HExpired, Event::Evicted];
            let has_writer = !removals.into_iter().any(|event| effect.has(event));
            let writer = if has_writer { writer } else { Writer::NONE };
            listeners.notices.push(Notice::Changed(key, effect, writer));
            if effect.has_fields() {
                listeners
                    .notices
                    .extend(changes.fields.pop_front().map(Notice::Fields));
            }
        }
    }
    changes.fields.clear();
}

/// As [`collect`], for a key that `main` has changed and returned. That shard has sent the notifications. Caches are
/// invalidated from here too: only that precedes the later replies of this shard.
pub fn collect_returned(node: &mut Node, key: DbKey) {
    node.waiting.blocked.queues.on_change(&key);
    node.listeners
        .watches
        .on_change(&key, |watcher| break_watch(&mut node.clients, watcher));
    if node.listeners.wants_changes {
        node.listeners.notices.push(Notice::Returned(key));
    }
}

/// Holds the notices of writes that belong to no reply until they are committed.
pub fn hold(node: &mut Node, shard: u16) {
    collect(node, Writer::NONE);
    if let Some(batch) = node.engine.hold(shard, 0, 0) {
        batch.held.notices.append(&mut node.listeners.notices);
    }
}

/// Invalidates the caches that committed notices concern. Precedes the replies to their commands.
pub fn invalidate(node: &mut Node, notices: &[Notice]) {
    for notice in notices {
        match notice {
            Notice::Changed((_, key), effect, writer) if effect.is_modified() => {
                invalidation::on_change(node, key, *writer);
            }
            Notice::Returned((_, key)) => invalidation::on_change(node, key, Writer::NONE),
            Notice::AllChanged(writer) => invalidation::on_all_changed(node, *writer),
            Notice::Changed(..) | Notice::Fields(_) | Notice::Published(..) => {}
        }
    }
}

/// Sends the messages and keyspace notifications among committed notices, on all nodes.
pub fn publish(ctx: &mut Context<'_, '_, '_>, notices: &[Notice]) {
    let mut is_new_sent = false;
    for (at, notice) in notices.iter().enumerate() {
        match notice {
            Notice::Published(command, args) => {
                pubsub::publish_command(ctx, *command, args.args());
                if let Some(peers) = ctx.node.cluster.peers_mut() {
                    peers.count_message(ctx.net.clock(), &ctx.node.lifecycle.run_id);
                    peers.send_to_all(args.args());
                }
            }
            Notice::Changed(key, effect, _) => {
                let skips_new = std::mem::take(&mut is_new_sent);
                // Redis creates the destination of RENAME and MOVE before it reports the source.
                if (effect.has(Event::RenameFrom) || effect.has(Event::MoveFrom))
                    && let Some(Notice::Changed(destination, next, _)) = notices.get(at + 1)
                    && next.has(Event::New)
                {
                    send_event(ctx, Notification::Event(Event::New), destination, None);
                    is_new_sent = true;
                }
                let events = effect
                    .notifications()
                    .filter(|&event| !skips_new || event != Notification::Event(Event::New));
                let fields = match notices.get(at + 1) {
                    Some(Notice::Fields(fields)) => &fields[..],
                    _ => &[],
                };
                for event in events {
                    let names = fields
                        .iter()
                        .find(|(of, _)| Notification::Event(*of) == event);
                    send_event(ctx, event, key, names.map(|(_, names)| names.args()));
                }
            }
            Notice::Fields(_) | Notice::AllChanged(_) | Notice::Returned(_) => {}
        }
    }
}

/// Sends an event to the subscribers of this node, and to the nodes that have asked for it.
fn send_event(
    ctx: &mut Context<'_, '_, '_>,
    event: Notification,
    key: &DbKey,
    fields: Option<Args<'_>>,
) {
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        peers.send_key_event(event, key, fields);
    }
    if ctx.node.listeners.key_events.is_enabled() {
        publish_event(ctx, pubsub::cuts::OWN, event, (key.0, &key.1), fields);
    }
}

/// Delivers the collected notices, which depend on no uncommitted write.
pub fn deliver(ctx: &mut Context<'_, '_, '_>) {
    let mut notices = std::mem::take(&mut ctx.node.listeners.notices);
    invalidate(ctx.node, &notices);
    publish(ctx, &notices);
    notices.clear();
    ctx.node.listeners.notices = notices;
}

/// Reports the changes that no unit has made: expired keys, and entries of an earlier leader.
#[inline(always)]
pub fn report_committed(node: &mut Node, net: &mut Net<'_, Node>) {
    if !node.engine.changes.keys.is_empty() {
        report_changed_keys(node, net);
    }
}

#[inline(never)]
fn report_changed_keys(node: &mut Node, net: &mut Net<'_, Node>) {
    collect(node, Writer::NONE);
    let mut unread = Vec::new();
    deliver(&mut Context::new(
        node,
        net,
        Reply::discarded(&mut unread),
        ConnId::NONE,
    ));
}

/// Breaks the watches of all keys for which `has_changed` returns true.
pub fn break_watches(node: &mut Node, has_changed: impl Fn(&Node, &DbKey) -> bool) {
    for key in node
        .listeners
        .watches
        .keys_where(|key| has_changed(node, key))
    {
        node.listeners
            .watches
            .on_change(&key, |watcher| break_watch(&mut node.clients, watcher));
    }
}

/// Shows a broken watch in CLIENT LIST.
fn break_watch(clients: &mut Clients, watcher: Watcher) {
    if let Some(client) = clients
        .get_mut(watcher.conn)
        .filter(|it| it.id == watcher.id)
    {
        client.watched.is_broken = true;
    }
}

/// Breaks watches because two databases were exchanged.
fn on_swap(node: &mut Node, (one, other): (u8, u8)) {
    break_watches(node, |node, (db, key)| {
        let exists = |db| node.engine.keyspace.exists(db, key, node.engine.at_ms());
        one != other && [one, other].contains(db) && (exists(one) || exists(other))
    });
}

/// Publishes the notifications of one event on a key of the database `db` to subscribers on this node. `fields`: those
/// that it concerns, if they are recorded.
pub fn publish_event(
    ctx: &mut Context<'_, '_, '_>,
    origin: NodeId,
    event: Notification,
    (db, key): (u8, &[u8]),
    fields: Option<Args<'_>>,
) {
    let classes = ctx.node.listeners.key_events;
    if !classes.includes(event) {
        return;
    }
    if classes.bits & KEYSPACE != 0 {
        let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat();
        pubsub::publish(ctx, origin, &channel, event.name().as_bytes());
    }
    if classes.bits & KEYEVENT != 0 {
        let channel = format!("__keyevent@{db}__:{}", event.name());
        pubsub::publish(ctx, origin, channel.as_bytes(), key);
    }
    if let Some(fields) = fields.filter(|_| classes.has_fields()) {
        publish_fields(ctx, origin, event.name().as_bytes(), (db, key), fields);
    }
}

/// Publishes an event on the channels that name the fields of a hash.
fn publish_fields(
    ctx: &mut Context<'_, '_, '_>,
    origin: NodeId,
    event: &[u8],
    (db, key): (u8, &[u8]),
    fields: Args<'_>,
) {
    let bits = ctx.node.listeners.key_events.bits;
    let counted = |name: &[u8]| [format!("{}:", name.len()).as_bytes(), name].concat();
    let list = &fields.iter().map(counted).collect::<Vec<_>>().join(&b',')[..];
    let mut publish = |kind: &str, name: &[&[u8]], message: &[&[u8]]| {
        let channel = [format!("__{kind}@{db}__:").into_bytes(), name.concat()].concat();
        pubsub::publish(ctx, origin, &channel, &message.concat());
    };
    if bits & SUBKEYSPACE != 0 {
        publish("subkeyspace", &[key], &[event, b"|", list]);
    }
    if bits & SUBKEYEVENT != 0 {
        publish("subkeyevent", &[event], &[&counted(key), b"|", list]);
    }
    // A line feed in the key would make the channel ambiguous.
    if bits & SUBKEYSPACEITEM != 0 && !key.contains(&b'\n') {
        for field in fields.iter() {
            publish("subkeyspaceitem", &[key, b"\n", field], &[event]);
        }
    }
    if bits & SUBKEYSPACEEVENT != 0 {
        publish("subkeyspaceevent", &[event, b"|", key], &[list]);
    }
}
