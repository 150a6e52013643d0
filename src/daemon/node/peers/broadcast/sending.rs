//! Key events and invalidations are sent to the nodes that listen for them.

use std::collections::BTreeMap;

use crate::command::notification::Notification;
use crate::engine::keyspace::DbKey;
use crate::node::peers::frames::{Head, Response};
use crate::node::peers::link::{Link, Listening};
use crate::node::peers::{Peers, frames};
use crate::node::pubsub::tracking::Writer;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::request::{Args, OwnedArgs};

use super::{CACHES, COMMITS, LAST};

/// The message that these keys have changed, or all if there are none. A key follows the id of each request that has
/// changed it, if those came on the same link.
fn invalidation(keys: &BTreeMap<Box<[u8]>, Vec<Writer>>, link: ConnId) -> OwnedArgs {
    let mut command = frames::command(&[b"INVALIDATE"]);
    for (key, writers) in keys {
        if writers.iter().all(|writer| writer.conn == link) {
            for writer in writers {
                command.push(&writer.request.to_le_bytes());
                command.push(key);
            }
        } else {
            command.push(&[]);
            command.push(key);
        }
    }
    command
}

impl Peers {
    /// Sends the number of this node's messages on each new link. `run`: the id of this process.
    pub fn announce_message_count(&mut self, now: Nanos, run: &str) {
        let has_new_link = (self.other_links()).any(|(_, it)| !it.announced.has_message_count);
        if !has_new_link {
            return;
        }
        let request = self.message_count(now, run);
        for (_, link) in self.other_links() {
            let is_new = !std::mem::replace(&mut link.announced.has_message_count, true);
            if is_new && link.is_upgraded() {
                frames::put_request(&mut link.requests, Head::of_node(0), request.args());
            }
        }
    }

    /// Sends that number on all links as the final one. This process must publish nothing afterwards.
    pub fn announce_last_message_count(&mut self, now: Nanos, run: &str) {
        let mut request = self.message_count(now, run);
        request.push(LAST);
        for (_, link) in self.other_links() {
            link.announced.has_message_count = true;
            if link.is_upgraded() {
                frames::put_request(&mut link.requests, Head::of_node(0), request.args());
            }
        }
    }

    /// PUBLISHED run count age: the age is that of the last message, in nanoseconds.
    fn message_count(&self, now: Nanos, run: &str) -> OwnedArgs {
        let count = self.broadcast.published.to_string();
        let age = now.saturating_sub(self.broadcast.published_at).to_string();
        frames::command(&[
            b"PUBLISHED",
            run.as_bytes(),
            count.as_bytes(),
            age.as_bytes(),
        ])
    }

    /// Counts a message that is sent to all other nodes next, so that they notice [gaps](crate::cluster::pubsub::gaps).
    /// `now`: the time of the clock, not that of the turn, during which the process may have stalled.
    pub fn count_message(&mut self, now: Nanos, run: &str) {
        self.announce_message_count(now, run);
        self.broadcast.published += 1;
        self.broadcast.published_at = now;
    }

    /// Sends an event on a key to the nodes that listen for its class, with its `fields` if they listen for those.
    pub fn send_key_event(
        &mut self,
        event: Notification,
        (db, key): &DbKey,
        fields: Option<Args<'_>>,
    ) {
        let listeners = self.broadcast.listeners.values();
        let listeners = listeners.filter(|(_, listening)| listening.events.includes(event));
        let nodes: Vec<_> = listeners
            .map(|(node, it)| (*node, it.events.has_fields()))
            .collect();
        for (node, has_fields) in nodes {
            // A node that does not keep up misses events.
            let link = self.link_to(node);
            if let Some(link) = link.filter(|link| link.requests.len() < LINK_BYTES_MAX) {
                let mut args = frames::command(&[b"EVENT", event.name().as_bytes(), key]);
                if let Some(fields) = fields.filter(|_| has_fields) {
                    fields.iter().for_each(|field| args.push(field));
                }
                let head = Head {
                    db: *db,
                    ..Head::of_node(0)
                };
                frames::put_request(&mut link.requests, head, args.args());
            }
        }
    }

    /// Sends the changes of this turn to the nodes whose clients cache keys. Unlike events, none may be missed.
    pub fn send_changed(&mut self) {
        let changed = std::mem::take(&mut self.broadcast.changed);
        if changed.keys.is_empty() && changed.all.is_none() {
            return;
        }
        let listeners = self.broadcast.listeners.iter();
        let listeners = listeners.filter(|(_, (_, listening))| listening.has_caches);
        let links: Vec<ConnId> = listeners.map(|(&link, _)| link).collect();
        for link in links {
            let flush = changed
                .all
                .filter(|writer| writer.conn == link)
                .map_or(0, |writer| writer.request);
            self.send_invalidation(link, flush, &invalidation(&changed.keys, link));
        }
    }

    /// Lets the clients of a node, which listens on this link, empty their caches: it may have missed changes.
    pub fn invalidate_all_of(&mut self, link: ConnId) {
        self.send_invalidation(link, 0, &invalidation(&BTreeMap::new(), link));
    }

    /// The message precedes this turn's responses to that node, which may depend on the changes. `flush`: its request
    /// that has changed all keys, or 0.
    fn send_invalidation(&mut self, link: ConnId, flush: u64, message: &OwnedArgs) {
        let message = frames::encode_args(message.args());
        self.forwarded
            .respond_first(link, flush, Response::Invalidated(&message));
    }

    /// Announces to the other nodes what this one listens for, if that has changed.
    pub fn announce_listening(&mut self, listening: Listening) {
        let is_announced = |(_, link): (_, &Link)| link.announced.listening == listening;
        if self.links.iter().all(is_announced) {
            return;
        }
        for (_, link) in self.other_links() {
            if link.announced.listening != listening {
                link.announced.listening = listening;
                let classes = listening.events.text();
                let mut command = frames::command(&[b"LISTEN", classes.as_bytes()]);
                if listening.has_caches {
                    command.push(CACHES);
                }
                if listening.wants_commits {
                    command.push(COMMITS);
                }
                frames::put_request(&mut link.requests, Head::of_node(0), command.args());
            }
        }
    }
}

/// Requests of a turn on a link beyond which published messages are dropped, in bytes.
pub(super) const LINK_BYTES_MAX: usize = 64 << 20;
