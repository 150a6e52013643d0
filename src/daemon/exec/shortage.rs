//! What a node does near the hard limit of its memory, before it refuses a write.
//!
//! ```text
//!   return free pages ─▶ move values ─▶ spill ──▶ evict by the policy ─▶ close clients that do not read ─▶ refuse
//!   (account)            (defragment)   (tiering) (eviction)             (client_memory)                   (admit)
//! ```
//!
//! For eviction, the hard limit becomes a limit of the keys: what they take now, plus what is free or soon will be,
//! minus a *margin*. Writes that find the margin used up wait while one of these steps can still make room.
//!
//! Invariant: without `maxmemory`, no key is evicted.

use super::defragment;
use crate::features::eviction;
use crate::machine::account::reserve_of;
use crate::node::clients::client_memory::UNREAD_BYTES_MIN;
use crate::node::peers::condition::Shortage;
use crate::node::peers::{Cluster, Peers};
use crate::node::{Config, Memory, Node};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;

/// Keys keep this part of the lower limit: if other memory takes the rest, evicting them would not end the shortage.
const KEPT_DIVISOR: usize = 2;
/// The limit of the keys is lowered after so long a lack, and not again before: most queries and replies free their
/// memory in that time, and so do indexes that of evicted documents.
pub(super) const SETTLE_NANOS: Nanos = 500_000_000;

/// The bytes of keys that the hard limit does not evict; `None` if it evicts no keys at all.
pub(super) fn kept_bytes(memory: &Memory, config: &Config) -> Option<usize> {
    let (limit, of_process) = (&config.options.memory, memory.account.bytes_max());
    let lower = limit.bytes_max.min(of_process - reserve_of(of_process));
    (limit.bytes_max > 0 && limit.eviction.is_some()).then_some(lower / KEPT_DIVISOR)
}

/// Whether the node is a cache with keys to evict. If they keep their part, it waits for the other memory to pass.
pub(super) fn is_cache(node: &Node) -> bool {
    kept_bytes(&node.memory, &node.config).is_some()
        && eviction::has_evictable_keys(&node.engine, &node.config)
}

/// Whether evictions, spills or the end of unread replies can give the reserve back.
fn can_make_room(node: &Node) -> bool {
    let lacking = node.memory.account.room().min(0).unsigned_abs();
    node.memory.hard_limit.unsent_bytes > lacking.max(UNREAD_BYTES_MIN) || frees_keys(node)
}

/// Whether the node makes room by evictions or spills.
fn frees_keys(node: &Node) -> bool {
    is_cache(node) || node.spill_room() > 0
}

/// Whether the node has used only the spare part of its reserve, and can free that again.
#[cold]
pub(super) fn can_restore_reserve(node: &Node) -> bool {
    node.memory.account.spare() >= 0 && can_make_room(node)
}

/// Bytes that will be free without further evictions.
pub(crate) fn freed_soon(node: &Node) -> usize {
    node.engine.uncommitted_bytes()
        + node.engine.keyspace.reserved().removed
        + node.indexes.freeing_bytes()
        + node.memory.movable_bytes()
        + node.memory.hard_limit.unread_bytes
}

/// The shards of which no majority of the replicas has memory.
#[inline]
fn shards_without_memory(cluster: &Cluster) -> impl Iterator<Item = u16> {
    let shortages = cluster
        .peers()
        .into_iter()
        .flat_map(|it| &it.conditions.shortages);
    shortages.filter_map(|(&shard, it)| matches!(it, Shortage::Memory).then_some(shard))
}

/// Whether writes to a shard that need memory would be refused now, but wait because there will be room.
#[inline(always)]
pub fn awaits_room(node: &Node, shard: u16) -> bool {
    let has_shortages = |peers: &Peers| !peers.conditions.shortages.is_empty();
    (node.memory.account.room() < 0 || node.cluster.peers().is_some_and(has_shortages))
        && expects_room(node, shard)
}

/// As [`awaits_room`], when this node or the replicas of any shard have a shortage.
#[cold]
fn expects_room(node: &Node, shard: u16) -> bool {
    let state = &node.memory.hard_limit;
    if node.memory.account.room() < 0 {
        return !state.own.is_overdue
            && (can_make_room(node) || defragment::is_pending(&node.memory, &node.config));
    }
    // The other replicas have the same policy and the same keys. The own condition counts until the next tick.
    let was_short = |peers: &Peers| peers.conditions.own.lacks_memory;
    shards_without_memory(&node.cluster).any(|it| it == shard)
        && !state.of_replicas.is_overdue
        && (frees_keys(node) || node.cluster.peers().is_some_and(was_short))
}

/// At the end of each turn: derives the limit of the keys, and notes how long a shortage lasts.
#[inline]
pub fn watch(node: &mut Node, net: &Net<'_, Node>) {
    let now = net.now();
    let is_short = node.memory.account.room() < 0;
    let are_replicas_short = shards_without_memory(&node.cluster).next().is_some();
    let state = &mut node.memory.hard_limit;
    state.unsent_bytes = net.unsent_bytes();
    if std::mem::take(&mut state.is_awaited) {
        state.waited_at = Some(now);
    }
    state.own.update(is_short, now);
    state.of_replicas.update(are_replicas_short, now);
    let Some(kept) = kept_bytes(&node.memory, &node.config) else {
        node.memory.hard_limit.key_bytes_max = None;
        return;
    };
    let dataset = node.engine.keyspace.dataset_bytes();
    let room = node.memory.account.room() - node.memory.account.margin();
    let fitting = (dataset + freed_soon(node)).saturating_add_signed(room);
    let demand = node.memory.hard_limit.demand.at(now);
    let left = node.memory.hard_limit.demand.key_bytes_min;
    let fitting = (fitting.saturating_sub(demand).max(left.min(fitting))).max(kept);
    let state = &mut node.memory.hard_limit;
    if fitting >= dataset || demand > 0 || now >= state.derived_at + SETTLE_NANOS {
        state.key_bytes_max = Some(fitting);
        state.derived_at = now;
    } else {
        state.key_bytes_max = Some(state.key_bytes_max.map_or(dataset, |it| it.min(dataset)));
    }
}
