//! Transactions that clients are typing, and the keys that they watch.
//!
//! Commands after MULTI are kept as they were typed and parsed by EXEC. Their changes are in one record of the log:
//! nothing runs in between, and after a crash either all of them exist or none. WATCH makes EXEC conditional: executing
//! a change to a watched key breaks the watch of every client that has it. EXEC checks the watch, and whether a key
//! that existed when the watch began has expired or was flushed. The reply to WATCH waits for uncommitted writes to its
//! keys, so that the next read sees them.
//!
//! Transactions run and watches are kept on the node that leads the shard of their keys: [`Watches`] holds those of its
//! own clients and of the clients of other nodes alike.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::command::route::Owners;
use crate::command::route::Reach;
use crate::engine::keyspace::DbKey;
use crate::reactor::id::ConnId;

use crate::wire::request::{Args, OwnedArgs};

/// The commands of a client since MULTI.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The commands.
    pub queued: Arc<Vec<OwnedArgs>>,
    bytes: usize,
    /// Whether a command was rejected while queueing: EXEC fails.
    pub is_broken: bool,
    /// In a cluster: the shards of the keys so far.
    pub reach: Reach,
    /// In a cluster: whether a command must run on the client's own node.
    pub is_local: bool,
}

impl Transaction {
    /// Number of queued commands.
    pub fn len(&self) -> usize {
        self.queued.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    /// Memory that they take, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The length of a request whose copies take as much memory as this transaction when it runs. A short command
    /// takes more for its parsed form than for its bytes.
    pub fn weight(&self) -> usize {
        const COMMAND_BYTES: usize = 96;
        self.bytes + COMMAND_BYTES * self.len()
    }

    /// Adds a command.
    pub fn queue(&mut self, args: Args<'_>) {
        let owned = OwnedArgs::copy(args);
        self.bytes += owned.bytes();
        Arc::make_mut(&mut self.queued).push(owned);
    }
}

/// A client that watches keys, or waits for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Watcher {
    /// Its connection, or the link of its node.
    pub conn: ConnId,
    /// Its id on its node.
    pub id: u64,
}

/// Where a watch is valid: a shard, and the term in which this node leads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderTerm {
    /// Number of the shard.
    pub shard: u16,
    /// The term.
    pub term: u64,
}

/// What is known of a watched key when the watch begins: `None` if it does not exist, otherwise the time after which a
/// field of it has expired, or the end of time.
pub type WatchedKey = Option<u64>;

/// Keys that a client watches in one shard.
#[derive(Debug)]
struct Watch {
    leader_term: LeaderTerm,
    keys: BTreeMap<DbKey, WatchedKey>,
    is_broken: bool,
}

/// Which clients watch which keys.
#[derive(Debug, Default)]
pub struct Watches {
    keys: BTreeMap<DbKey, Vec<(Watcher, u16)>>,
    /// By client and shard.
    by_client: BTreeMap<(Watcher, u16), Watch>,
}

impl Watches {
    /// Whether no key is watched.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Number of watched keys.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Breaks the watches on `key`, and calls `on_broken` with their clients.
    pub fn on_change(&mut self, key: &DbKey, mut on_broken: impl FnMut(Watcher)) {
        for &watcher in self.keys.get(key).into_iter().flatten() {
            let watch = self.by_client.get_mut(&watcher);
            watch.expect("each client of a key has a watch").is_broken = true;
            on_broken(watcher.0);
        }
    }

    /// The watched keys for which `condition` holds.
    pub fn keys_where(&self, condition: impl Fn(&DbKey) -> bool) -> Vec<DbKey> {
        let keys = self.keys.keys();
        keys.filter(|key| condition(key)).cloned().collect()
    }

    fn remove_key(&mut self, key: &DbKey, watcher: (Watcher, u16)) {
        if let Some(watchers) = self.keys.get_mut(key) {
            watchers.retain(|&other| other != watcher);
            if watchers.is_empty() {
                self.keys.remove(key);
            }
        }
    }

    /// Adds a key that a client watches.
    pub fn add(
        &mut self,
        watcher: Watcher,
        leader_term: LeaderTerm,
        key: DbKey,
        watched: WatchedKey,
    ) {
        let watcher = (watcher, leader_term.shard);
        let watch = self.by_client.entry(watcher).or_insert_with(|| Watch {
            leader_term,
            keys: BTreeMap::new(),
            is_broken: false,
        });
        watch.is_broken |= watch.leader_term != leader_term;
        if watch.keys.insert(key.clone(), watched).is_none() {
            self.keys.entry(key).or_default().push(watcher);
        }
    }

    /// Whether a client watches at least `count` keys, none of which was changed or has expired, and no
    /// other node has led the shard meanwhile. `has_expired`: whether a key that existed, or a field of it that expires
    /// at this time, no longer exists.
    pub fn is_unbroken(
        &self,
        watcher: Watcher,
        (leader_term, count): (LeaderTerm, usize),
        has_expired: impl Fn(&DbKey, u64) -> bool,
    ) -> bool {
        self.by_client
            .get(&(watcher, leader_term.shard))
            .is_some_and(|watch| {
                let mut keys = watch.keys.iter();
                let is_one_gone = keys
                    .any(|(key, until)| until.is_some_and(|until_ms| has_expired(key, until_ms)));
                !watch.is_broken
                    && watch.leader_term == leader_term
                    && !is_one_gone
                    && watch.keys.len() >= count
            })
    }

    /// The keys that a client watches in a shard.
    pub fn keys_of(&self, watcher: Watcher, shard: u16) -> impl Iterator<Item = &DbKey> {
        self.by_client
            .get(&(watcher, shard))
            .into_iter()
            .flat_map(|it| it.keys.keys())
    }

    /// What was known of a key when the client with this id began to watch it; `None` if that watch is lost or broken.
    pub fn unbroken_key(
        &self,
        id: u64,
        leader_term: LeaderTerm,
        key: &DbKey,
    ) -> Option<WatchedKey> {
        let own = self
            .keys
            .get(key)?
            .iter()
            .filter(|(watcher, _)| watcher.id == id);
        let watch = own
            .map(|it| &self.by_client[it])
            .find(|it| !it.is_broken && it.leader_term == leader_term)?;
        watch.keys.get(key).copied()
    }

    /// Ends the watches of a client in one shard, or in all. Returns false if it has none here.
    pub fn remove(&mut self, watcher: Watcher, shard: Option<u16>) -> bool {
        self.remove_range((watcher, shard.unwrap_or(0))..=(watcher, shard.unwrap_or(u16::MAX)))
    }

    /// Ends the watches of a closed connection: those of its client, or of all clients of another node.
    pub fn remove_link(&mut self, link: ConnId) {
        let watcher = |id: u64| Watcher { conn: link, id };
        self.remove_range((watcher(0), 0)..=(watcher(u64::MAX), u16::MAX));
    }

    fn remove_range(&mut self, range: RangeInclusive<(Watcher, u16)>) -> bool {
        let ended: Vec<_> = self.by_client.extract_if(range, |_, _| true).collect();
        for (watcher, watch) in &ended {
            watch
                .keys
                .keys()
                .for_each(|key| self.remove_key(key, *watcher));
        }
        !ended.is_empty()
    }

    /// Ends the watches of which a key has left its shard. EXEC then returns nil.
    pub fn remove_moved(&mut self, owners: &Owners) {
        let moved = self
            .by_client
            .iter()
            .filter(|((_, shard), it)| it.keys.keys().any(|key| owners.of_key(&key.1) != *shard));
        for (watcher, shard) in moved.map(|(&it, _)| it).collect::<Vec<_>>() {
            self.remove(watcher, Some(shard));
        }
    }

    /// Ends all watches that are not in a leader term for which `is_current` holds. Returns true if there were
    /// any.
    pub fn retain_terms(&mut self, is_current: impl Fn(LeaderTerm) -> bool) -> bool {
        let all = self.by_client.iter();
        let over = all.filter(|(_, watch)| !is_current(watch.leader_term));
        let over: Vec<(Watcher, u16)> = over.map(|(&watcher, _)| watcher).collect();
        for &(watcher, shard) in &over {
            self.remove(watcher, Some(shard));
        }
        !over.is_empty()
    }
}
