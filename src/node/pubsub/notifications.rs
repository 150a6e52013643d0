//! Keyspace notifications: changes to keys as messages on `__keyspace@0__:key` and `__keyevent@0__:event`,
//! where 0 is the database.
//!
//! Redis's option `notify-keyspace-events` selects the classes, letter by letter. While it is empty and no client
//! watches or caches keys, changes are not recorded and cost nothing. In a cluster, the leader of a shard reports
//! changes to its keys, also to the nodes that [asked for them](crate::node::peers::broadcast).

use crate::command::op::Event;
use crate::engine::keyspace::DbKey;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::reply::Reply;

use super::invalidation;
use super::tracking::Writer;
use crate::node::Node;
use crate::node::clients::client::Clients;
use crate::node::clients::held::Notice;
use crate::node::context::Context;
use crate::node::pubsub;

/// Classes of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventClasses {
    bits: u16,
}

/// Letters in the order in which Redis writes them.
const LETTERS: [(u8, u16); 13] = [
    (b'K', 1),
    (b'E', 1 << 1),
    (b'g', 1 << 2),
    (b'$', 1 << 3),
    (b'l', 1 << 4),
    (b's', 1 << 5),
    (b'h', 1 << 6),
    (b'z', 1 << 7),
    (b'x', 1 << 8),
    (b'e', 1 << 9),
    (b't', 1 << 10),
    (b'd', 1 << 11),
    (b'm', 1 << 12),
];
const KEYSPACE: u16 = 1;
const KEYEVENT: u16 = 1 << 1;
const NEW: u16 = 1 << 13;
/// The letter `A`: all classes except key misses and new keys.
const ALL: u16 = 0xffc;

impl EventClasses {
    /// Parses the option; unknown letters are ignored.
    pub fn parse(text: &str) -> EventClasses {
        let bit = |letter: u8| match letter {
            b'A' => ALL,
            b'n' => NEW,
            letter => {
                let known = LETTERS.iter().find(|(known, _)| *known == letter);
                known.map_or(0, |(_, bit)| *bit)
            }
        };
        EventClasses {
            bits: text.bytes().fold(0, |bits, letter| bits | bit(letter)),
        }
    }

    /// The option as CONFIG GET shows it, with Redis's order of letters.
    pub fn text(self) -> String {
        let mut text = String::new();
        if self.bits & ALL == ALL {
            text.push('A');
        } else {
            let classes = LETTERS.iter().filter(|(_, bit)| bit & ALL & self.bits != 0);
            text.extend(classes.map(|(letter, _)| char::from(*letter)));
        }
        for (letter, bit) in [('K', KEYSPACE), ('E', KEYEVENT), ('m', 1 << 12), ('n', NEW)] {
            if self.bits & bit != 0 {
                text.push(letter);
            }
        }
        text
    }

    /// Whether any notification can be sent.
    pub fn is_enabled(self) -> bool {
        self.bits & (KEYSPACE | KEYEVENT) != 0 && self.bits & !(KEYSPACE | KEYEVENT) != 0
    }

    /// Whether the class of this event is selected.
    pub fn includes(self, event: Event) -> bool {
        let class = match event {
            Event::Expired => 1 << 8,
            Event::Evicted => 1 << 9,
            Event::New => NEW,
            Event::KeyMiss => 1 << 12,
            Event::Set
            | Event::IncrBy
            | Event::IncrByFloat
            | Event::Append
            | Event::SetRange
            | Event::SetBit
            | Event::PfAdd => 1 << 3,
            Event::Expire
            | Event::Persist
            | Event::Del
            | Event::RenameFrom
            | Event::RenameTo
            | Event::CopyTo
            | Event::MoveFrom
            | Event::MoveTo
            | Event::Restore => 1 << 2,
            Event::LPush
            | Event::RPush
            | Event::LPop
            | Event::RPop
            | Event::LInsert
            | Event::LSet
            | Event::LRem
            | Event::LTrim
            | Event::SortStore => 1 << 4,
            Event::SAdd
            | Event::SRem
            | Event::SPop
            | Event::SInterStore
            | Event::SUnionStore
            | Event::SDiffStore => 1 << 5,
            Event::HSet
            | Event::HDel
            | Event::HIncrBy
            | Event::HIncrByFloat
            | Event::HExpire
            | Event::HPersist
            | Event::HExpired => 1 << 6,
            Event::XAdd
            | Event::XTrim
            | Event::XDel
            | Event::XSetId
            | Event::XGroupCreate
            | Event::XGroupSetId
            | Event::XGroupDestroy
            | Event::XGroupCreateConsumer
            | Event::XGroupDelConsumer => 1 << 10,
            Event::ZAdd
            | Event::ZIncr
            | Event::ZRem
            | Event::ZRemRangeByRank
            | Event::ZRemRangeByScore
            | Event::ZRemRangeByLex
            | Event::ZPopMin
            | Event::ZPopMax
            | Event::ZInterStore
            | Event::ZUnionStore
            | Event::ZDiffStore
            | Event::ZRangeStore
            | Event::GeoSearchStore
            | Event::GeoRadiusStore => 1 << 7,
        };
        self.bits & class != 0
    }
}

/// Acts on the changes since the last call, which are executed but may not be committed: breaks watches, marks keys for
/// blocked clients, and adds notices for everything else.
pub fn collect(node: &mut Node, writer: Writer) {
    if std::mem::take(&mut node.engine.changes.has_flushed) {
        node.waiting.blocked.queues.on_all_changed();
        node.listeners.notices.push(Notice::AllChanged);
        for databases in std::mem::take(&mut node.engine.changes.swaps) {
            on_swap(node, databases);
        }
    }
    let (listeners, clients) = (&mut node.listeners, &mut node.clients);
    for (key, effect) in node.engine.changes.keys.drain(..) {
        node.waiting.blocked.queues.on_change(&key);
        // An expired key did not exist any more when it was found: EXEC checks for that itself.
        let has_existed = || {
            !effect
                .events()
                .all(|event| matches!(event, Event::Expired | Event::KeyMiss))
        };
        if effect.is_modified() && !listeners.watches.is_empty() && has_existed() {
            listeners
                .watches
                .on_change(&key, |conn| break_watch(clients, conn));
        }
        if listeners.wants_changes {
            let has_writer = !effect.has(Event::Expired) && !effect.has(Event::Evicted);
            let writer = if has_writer { writer } else { Writer::NONE };
            listeners.notices.push(Notice::Changed(key, effect, writer));
        }
    }
}

/// Invalidates the caches that committed notices concern. Precedes the replies to their commands.
pub fn invalidate(node: &mut Node, notices: &[Notice]) {
    for notice in notices {
        match notice {
            Notice::Changed((_, key), effect, writer) if effect.is_modified() => {
                invalidation::on_change(node, key, *writer);
            }
            Notice::AllChanged => invalidation::on_all_changed(node),
            Notice::Changed(..) | Notice::Published(..) => {}
        }
    }
}

/// Sends the messages and keyspace notifications among committed notices, on all nodes.
pub fn publish(ctx: &mut Context<'_, '_, '_>, notices: &[Notice]) {
    for notice in notices {
        match notice {
            Notice::Published(command, args) => {
                pubsub::publish_command(ctx, *command, args.args());
                ctx.node
                    .peers
                    .iter_mut()
                    .for_each(|peers| peers.send_to_all(args.args()));
            }
            Notice::Changed(key, effect, _) => {
                if let Some(peers) = &mut ctx.node.peers {
                    effect
                        .events()
                        .for_each(|event| peers.send_key_event(event, key));
                }
                if ctx.node.listeners.key_events.is_enabled() {
                    effect
                        .events()
                        .for_each(|event| publish_event(ctx, event, key.0, &key.1));
                }
            }
            Notice::AllChanged => {}
        }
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
pub fn report_committed(node: &mut Node, net: &mut Net<'_, Node>) {
    if !node.engine.changes.keys.is_empty() {
        collect(node, Writer::NONE);
        deliver(&mut Context::new(
            node,
            net,
            Reply::discarded(&mut Vec::new()),
            ConnId::NONE,
        ));
    }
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
            .on_change(&key, |conn| break_watch(&mut node.clients, conn));
    }
}

fn break_watch(clients: &mut Clients, conn: ConnId) {
    if let Some(client) = clients.get_mut(conn) {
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

/// Publishes the notifications of one event on a key of the database `db` to subscribers on this node.
pub fn publish_event(ctx: &mut Context<'_, '_, '_>, event: Event, db: u8, key: &[u8]) {
    let classes = ctx.node.listeners.key_events;
    if !classes.includes(event) {
        return;
    }
    if classes.bits & KEYSPACE != 0 {
        let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat();
        pubsub::publish(ctx, &channel, event.name().as_bytes());
    }
    if classes.bits & KEYEVENT != 0 {
        let channel = format!("__keyevent@{db}__:{}", event.name());
        pubsub::publish(ctx, channel.as_bytes(), key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_is_written_back_as_redis_writes_it() {
        for (typed, shown) in [
            ("KEA", "AKE"),
            ("Ex", "xE"),
            ("Kg$", "g$K"),
            ("", ""),
            ("AKEm", "AKEm"),
        ] {
            assert_eq!(EventClasses::parse(typed).text(), shown);
        }
        let is_enabled = |text| EventClasses::parse(text).is_enabled();
        assert!(!is_enabled("K") && !is_enabled("A") && is_enabled("Kx"));
    }
}
