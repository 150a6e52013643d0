//! Eviction: a node that exceeds `maxmemory` chooses keys among all its replicas, and their leaders remove them.
//!
//! A removal is a write like any other, so all replicas stay equal. Keys of other leaders are
//! [pending](state::Pending) until this node has applied their removal, and count as freed meanwhile.
//! The replicas of a shard are usually full at the same time. So a request names the applied index of its sender, and
//! the leader deducts what it has evicted after that entry.
//!
//! This file chooses and removes keys. [`state`] has what a node keeps, [`exchange`] the [`messages`] between nodes,
//! and [`usage_file`] lets a restart remember which keys are hot.

pub mod exchange;
pub mod full;
pub mod messages;
mod replicas;
mod requests;
pub mod state;
mod usage;
pub mod usage_file;

use std::collections::BTreeMap;

use crate::command::codec::Encoded;
use crate::command::encode::{self, Change};
use crate::command::loan::Record;
use crate::command::op::{Action, Event, Op};
use crate::config::memory::{Eviction, EvictionOrder};
use crate::engine::eviction::{LoadedShard, Ranking, Victim};
use crate::engine::keyspace::DbKey;
use crate::exec::overload::is_overloaded;
use crate::node::pubsub::notifications;
use crate::node::{Config, Engine, Node};
use crate::topology::map::NodeId;
use messages::{Message, Receipt, Request, Usage};
use state::{FullFollower, History, Queue};

/// Pending keys take this part of `maxmemory`, or half of a larger excess: other nodes choose keys for the same excess.
const PENDING_DIVISOR: usize = 32;
/// Number of pending keys beyond which no further ones are chosen.
const PENDING_KEYS_MAX: usize = 8_000;
/// While keys are pending, writes wait if the excess is above this part of `maxmemory`, and above so many bytes.
const TOLERATED_DIVISOR: usize = 16;
const TOLERATED_BYTES_MIN: usize = 256 << 10;
/// How long a loaded shard that has a leader delays the choice of keys, until its usage is copied.
const USAGE_WAIT_MS: u64 = 3_000;
/// The same for one without a leader, in ticks.
const USAGE_WAIT_TICKS_MAX: u64 = 100;
/// Longest key whose usage is sent to other nodes without a request for its eviction, in bytes.
pub const USAGE_KEY_BYTES_MAX: usize = 4 << 10;

/// Evicts keys if the node exceeds `maxmemory`, a limited number at a time. Returns true if more have to follow.
#[inline(always)]
pub fn evict(node: &mut Node) -> bool {
    if node.excess_bytes() == 0 {
        (node.memory.is_exhausted, node.evictions.lacks_keys) = (false, false);
        return false;
    }
    relieve(node)
}

/// As [`evict`], when the node exceeds a limit.
#[inline(never)]
fn relieve(node: &mut Node) -> bool {
    // A unit that borrows does not see the replicas.
    if node.engine.keyspace.borrowed().is_some() {
        return false;
    }
    let has_more = evict_excess(node);
    let pending = &node.evictions.pending;
    let all = (0..node.engine.keyspace.count())
        .map(|shard| evictable_keys(&node.engine, &node.config, shard));
    node.evictions.lacks_keys =
        excess_of_keys(node) > pending.bytes && all.sum::<usize>() <= pending.keys.len();
    has_more
}

/// Whether `maxmemory` rejects a command that needs memory but has no keys. Evicts keys first.
pub fn is_out_of_memory(node: &mut Node) -> bool {
    evict(node);
    node.memory.is_exhausted
}

/// Whether writes have to wait until other leaders have evicted keys.
#[inline]
pub fn is_behind(node: &Node) -> bool {
    node.evictions.pending.bytes > 0 && excess_bytes(node) > tolerated_bytes(&node.config)
}

/// The excess that a node accepts while it waits for other nodes.
fn tolerated_bytes(config: &Config) -> usize {
    (config.options.memory.bytes_max / TOLERATED_DIVISOR).max(TOLERATED_BYTES_MIN)
}

/// Whether a shard that this node leads must not grow, because a follower is full and has nothing to evict.
#[inline(always)]
pub fn has_full_follower(node: &Node, shard: u16) -> bool {
    !node.evictions.full_followers.is_empty() && reaches_limit_of_follower(node, shard)
}

#[cold]
fn reaches_limit_of_follower(node: &Node, shard: u16) -> bool {
    let followers = &node.evictions.full_followers;
    let is_reached = |follower: &FullFollower| {
        let bytes = node.engine.keyspace.shard(shard).store().data_bytes();
        node.cluster
            .place()
            .is_some_and(|it| it.0.epoch == follower.epoch)
            && follower.limit.is_some_and(|it| bytes >= it.0)
    };
    (followers.range((shard, 0)..=(shard, NodeId::MAX))).any(|it| is_reached(it.1))
}

/// The bytes to evict. A snapshot that is being received takes memory only until it replaces a store.
pub fn excess_bytes(node: &Node) -> usize {
    let (peers, excess) = (node.cluster.peers(), node.excess_bytes());
    match peers.is_some_and(|it| !it.snapshots.incoming.is_empty()) {
        true => excess.min(excess_of_keys(node)),
        false => excess,
    }
}

/// The bytes by which keys and values alone exceed `maxmemory` if that is set, without those that spills can take.
pub fn excess_of_keys(node: &Node) -> usize {
    match node.config.options.memory.bytes_max {
        0 => 0,
        limit => (node.engine.keyspace.dataset_bytes()).saturating_sub(limit + node.spill_room()),
    }
}

/// The number of keys in a shard that the policy may evict.
fn evictable_keys(engine: &Engine, config: &Config, shard: u16) -> usize {
    let store = engine.keyspace.shard(shard).store();
    let policy = config.options.memory.eviction;
    policy.map_or(0, |it| match it.only_expiring {
        true => store.expiring(),
        false => store.len(),
    })
}

/// Whether the node has a key that the policy may evict.
pub(crate) fn has_evictable_keys(engine: &Engine, config: &Config) -> bool {
    (0..engine.keyspace.count()).any(|shard| evictable_keys(engine, config, shard) > 0)
}

/// The order of eviction; `None` if the policy is `noeviction`.
pub fn ranking(node: &Node) -> Option<Ranking<'_>> {
    Some(ranking_by(node, node.config.options.memory.eviction?))
}

/// An order by the use of keys, if evictions or spills depend on that.
pub fn usage_ranking(node: &Node) -> Option<Ranking<'_>> {
    let of_spills = Eviction {
        only_expiring: false,
        order: EvictionOrder::Lru,
    };
    let of_policy = ranking(node).filter(Ranking::depends_on_usage);
    let has_tiering = node.config.options.memory.cold_bytes_max > 0;
    of_policy.or_else(|| has_tiering.then(|| ranking_by(node, of_spills)))
}

fn ranking_by(node: &Node, policy: Eviction) -> Ranking<'_> {
    Ranking {
        keyspace: &node.engine.keyspace,
        policy,
        tracking: node.config.tracking(),
        loaded: &node.evictions.loaded,
        counts_cold: node.config.cold_bytes_max() > 0 && node.engine.can_spill(),
        at_ms: node.engine.at_ms(),
    }
}

/// Whether this node can remove keys of a shard itself.
pub fn can_remove(node: &Node, shard: u16) -> bool {
    node.engine.keyspace.can_execute(shard) && !node.is_transferring(shard)
}

/// Whether this node may log evictions now.
pub(super) fn may_evict(node: &Node) -> bool {
    !node.engine.is_loading()
        && node.waiting.pause.is_none()
        && node.lifecycle.stopping.accepts_writes()
        && !node.engine.log.rejects_deletes()
}

/// Chooses keys, removes those of its own shards, and queues the others. Returns true if more have to follow.
fn evict_excess(node: &mut Node) -> bool {
    let queues = &node.evictions.queues;
    let is_silent = |shard| queues.get(&shard).is_some_and(Queue::is_silent);
    // A leader ignores the requests of a new replica, which may still be cancelled.
    let is_voter = |shard: u16| {
        node.cluster.place().is_none_or(|(map, own)| {
            shard < map.shards && map.voters(shard).iter().any(|it| it.node() == own)
        })
    };
    let mut shards: Vec<u16> = (0..node.engine.keyspace.count())
        .filter(|&shard| evictable_keys(&node.engine, &node.config, shard) > 0)
        .filter(|&shard| can_remove(node, shard) || is_voter(shard) && !is_silent(shard))
        .collect();
    node.memory.is_exhausted = shards.is_empty() && node.exceeds_maxmemory();
    // Only in a cluster can a leader be asked to evict.
    shards.retain(|&shard| can_remove(node, shard) || node.cluster.is_some());
    // Keys from the end of a loaded log seem as old as their last write until they have their saved usage.
    let tails = &node.evictions.usage_file.tails;
    shards.retain(|&shard| tails.iter().all(|it| it.shard != shard));
    let is_shared = shards.iter().any(|&shard| !can_remove(node, shard));
    let bytes = unchosen_bytes(node, is_shared);
    if shards.is_empty() || bytes == 0 || !may_evict(node) || is_overloaded(node) {
        return false;
    }
    if (awaits_usage(node, &shards) || lags(node)) && can_postpone(node) {
        return false;
    }
    // While a cut locks all keys, each write would search for a millisecond, and the long turns would prolong the cut.
    if node.evictions.has_searched_in_vain {
        return false;
    }
    let mut candidates = std::mem::take(&mut node.evictions.candidates);
    let (pending, samples) = (
        &node.evictions.pending.keys,
        node.config.options.memory.samples,
    );
    let chosen = ranking(node).map(|it| candidates.choose(&it, &shards, pending, samples, bytes));
    node.evictions.candidates = candidates;
    let chosen = chosen.unwrap_or_default();
    let has_chosen = !chosen.is_empty();
    node.evictions.has_searched_in_vain = !has_chosen;
    node.evictions.vain_searches += u64::from(!has_chosen);
    for (shard, victim) in chosen {
        if can_remove(node, shard) {
            remove(node, shard, &victim);
        } else {
            let evictions = &mut node.evictions;
            evictions.pending.add(&victim);
            let queue = evictions.queues.entry(shard).or_default();
            queue.waiting.push(victim);
        }
    }
    has_chosen && unchosen_bytes(node, is_shared) > 0
}

/// Whether the node is about to learn from another replica which keys of these shards are hot.
/// Until then, a loaded shard lacks the reads since the stop, or all of them.
fn awaits_usage(node: &Node, shards: &[u16]) -> bool {
    let is_copying = |(shard, loaded): (&u16, &LoadedShard)| {
        node.engine.at_ms().saturating_sub(loaded.at_ms) < USAGE_WAIT_MS
            && loaded.ticks < USAGE_WAIT_TICKS_MAX
            && shards.contains(shard)
            && node.engine.keyspace.members(*shard).len() > 1
    };
    node.evictions.loaded.iter().any(is_copying)
        && ranking(node).is_some_and(|it| it.depends_on_usage())
}

/// Whether a shard's keys cannot be chosen until this node has caught up with its log. They may be the only cold ones,
/// so that a choice among the other shards would evict hot keys.
fn lags(node: &Node) -> bool {
    let evictions = &node.evictions;
    let has_started_lately =
        (node.cluster.peers()).is_some_and(|it| it.ticks < Queue::LAG_TICKS_MAX);
    has_started_lately && !evictions.usage_file.tails.is_empty()
        || evictions.queues.values().any(Queue::lags)
}

/// Whether the node can keep its excess for now: neither the process nor a long write needs the room.
fn can_postpone(node: &Node) -> bool {
    let fitting = node.memory.hard_limit.key_bytes_max;
    excess_of_keys(node) <= tolerated_bytes(&node.config)
        && fitting.is_none_or(|it| node.engine.keyspace.dataset_bytes() <= it)
        && !node.memory.account.is_near_limit()
}

/// The bytes for which keys have to be chosen now. `is_shared`: other leaders will evict some of them.
fn unchosen_bytes(node: &Node, is_shared: bool) -> usize {
    let (excess, pending) = (excess_bytes(node), &node.evictions.pending);
    let window = (node.config.options.memory.bytes_max / PENDING_DIVISOR).max(excess.div_ceil(2));
    match is_shared {
        true if pending.keys.len() >= PENDING_KEYS_MAX => 0,
        true => excess.min(window).saturating_sub(pending.bytes),
        false => excess.saturating_sub(pending.bytes),
    }
}

/// The recent evictions in a shard that this node leads.
fn history(node: &mut Node, number: u16) -> &mut History {
    let (shard, evictions) = (node.engine.keyspace.shard(number), &mut node.evictions);
    let history = evictions.histories.entry(number);
    let history = history.or_insert_with(|| History::new(shard));
    if history.term != shard.hard_state().term {
        *history = History::new(shard);
    }
    history.settle(shard, &mut evictions.outgoing);
    history
}

/// Evicts a key of a shard that this node leads.
fn remove(node: &mut Node, shard: u16, victim: &Victim) {
    if node.cluster.is_some() {
        let last_index = node.engine.keyspace.shard(shard).last_index();
        history(node, shard).add(last_index, victim.bytes);
    }
    let op = Op {
        db: victim.key.0,
        key: &victim.key.1,
        action: Action::Remove {
            event: Event::Evicted,
        },
    };
    let (at_ms, engine) = (node.engine.at_ms(), &mut node.engine);
    engine
        .keyspace
        .shard_mut(shard)
        .store_mut()
        .note_eviction(op.db, op.key);
    (engine.keyspace).change(shard, &Change::One(op), at_ms, &mut engine.changes);
    notifications::hold(node, shard);
}

/// Evicts the keys that the node `from` has chosen, unless they were used since, or other evictions will relieve it.
/// If this node cannot write now, the sender repeats the request. A leader that is only overloaded serves it: each node
/// has one request in flight.
pub fn serve(node: &mut Node, from: NodeId, shard: u16, request: Request) {
    if !can_remove(node, shard) || !may_evict(node) {
        return;
    }
    // The excess of a node that lags far behind may have ended long ago.
    let unseen = history(node, shard).bytes_after(request.applied);
    let (mut unseen, mut kept) = (unseen.unwrap_or(u64::MAX), Vec::new());
    for victim in request.victims {
        if unseen > victim.bytes / 2 {
            unseen = unseen.saturating_sub(victim.bytes);
            continue;
        }
        let Some(ranking) = ranking(node) else { return };
        let Some(sample) = ranking.evictable(shard, &victim.key) else {
            continue;
        };
        if ranking.score(shard, &sample) >= victim.score || ranking.is_unknown(shard, &sample) {
            let bytes = ranking.bytes(&sample);
            remove(node, shard, &Victim { bytes, ..victim });
        } else {
            let coldness = ranking.coldness(shard, &sample);
            kept.push((victim.key, coldness));
        }
    }
    let receipt = Receipt {
        serial: request.serial,
        index: 0,
        kept,
    };
    history(node, shard).receipts.push((from, receipt));
}

/// Sends the usage of the keys that leave a shard with these changes of a step, to the replicas of their next shards.
pub fn send_departing(node: &mut Node, shard: u16, changes: &[u8]) {
    let layout = node.engine.keyspace.ledger(shard).latest().layout();
    let ranking = usage_ranking(node);
    let (Some(layout), Some(ranking), Some((map, _))) = (layout, ranking, node.cluster.place())
    else {
        return;
    };
    let mut by_shard = BTreeMap::<u16, Vec<Usage>>::new();
    let mut add = |to: u16, (db, key): DbKey| {
        if to != shard
            && key.len() <= USAGE_KEY_BYTES_MAX
            && let Some(sample) = ranking.sample(shard, db, &key)
        {
            let coldness = ranking.coldness(shard, &sample);
            by_shard.entry(to).or_default().push(((db, key), coldness));
        }
    };
    // The source of a large tag purges the keys that it has handed over. A target purges a copy that is given up.
    let is_source = layout.copying().is_some_and(|it| it.source == shard);
    for change in encode::changes(changes) {
        match change {
            Change::One(Op {
                db,
                key,
                action: Action::Del,
            }) => add(layout.to.owner(key), (db, key.into())),
            Change::Loan(record) if is_source => {
                if let Ok(Record::Purge(start, end)) = Record::decode(record) {
                    for (db, store) in node.engine.keyspace.shard(shard).store().iter() {
                        for key in store.hidden_at(&(start..end)) {
                            add(layout.owner(&key), (db, key));
                        }
                    }
                }
            }
            _ => {}
        }
    }
    let mut messages = Vec::new();
    for (to, usages) in by_shard.into_iter().filter(|it| it.0 < map.shards) {
        for replica in map.voters(to) {
            messages.push((replica.node(), Message::Moved(to, usages.clone())));
        }
    }
    node.evictions.outgoing.append(&mut messages);
}
