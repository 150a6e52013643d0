//! What a node does near the hard limit of its memory, before it refuses a write.
//!
//! ```text
//!   return free pages ─▶ move values out of sparse pages ─▶ evict by the policy ─▶ refuse
//!   (account)            (defragment)                       (eviction)             (admit)
//! ```
//!
//! For eviction, the hard limit becomes a limit of the keys: what they take now, plus what is free or soon will be,
//! minus a *margin*. Writes that find the margin used up wait while one of these steps can still make room.
//!
//! Invariant: without `maxmemory`, no key is evicted.

use super::{defragment, eviction};
use crate::machine::account::reserve_of;
use crate::node::Node;
use crate::node::peers::condition::Shortage;
use crate::reactor::timer::Nanos;

/// Keys keep this part of the lower limit: if other memory takes the rest, evicting them would not end the shortage.
const KEPT_DIVISOR: usize = 2;
/// The time that indexes need to free what evicted documents took. The limit of the keys is not lowered again before.
const SETTLE_NANOS: Nanos = 500_000_000;
/// How long a shortage lets writes wait.
const WAIT_NANOS_MAX: Nanos = 5_000_000_000;

/// The bytes of keys that the hard limit does not evict; `None` if it evicts no keys at all.
fn kept_bytes(node: &Node) -> Option<usize> {
    let (limit, of_process) = (&node.config.options.memory, node.memory.account.bytes_max());
    let lower = limit.bytes_max.min(of_process - reserve_of(of_process));
    (limit.bytes_max > 0 && limit.eviction.is_some()).then_some(lower / KEPT_DIVISOR)
}

/// Whether evictions can still make room.
pub(super) fn can_evict(node: &Node) -> bool {
    kept_bytes(node).is_some_and(|it| node.engine.keyspace.dataset_bytes() > it)
        && eviction::has_evictable_keys(node)
}

/// Whether no majority of the replicas of a shard that this node leads has memory.
#[inline]
fn do_replicas_lack_memory(node: &Node) -> bool {
    let mut shortages = node
        .peers
        .iter()
        .flat_map(|it| it.conditions.shortages.values());
    shortages.any(|it| matches!(it, Shortage::Memory))
}

/// Whether writes that need memory would be refused now, but wait because there will be room.
#[inline]
pub fn awaits_room(node: &Node) -> bool {
    let lacks_memory = node.memory.account.room() < 0;
    (lacks_memory || do_replicas_lack_memory(node))
        && !node.memory.hard_limit.is_overdue
        && (can_evict(node) || lacks_memory && defragment::is_pending(node))
}

/// At the end of each turn: derives the limit of the keys, and notes how long a shortage lasts.
#[inline]
pub fn watch(node: &mut Node, now: Nanos) {
    let is_short = node.memory.account.room() < 0 || do_replicas_lack_memory(node);
    let state = &mut node.memory.hard_limit;
    state.short_since = is_short.then(|| state.short_since.unwrap_or(now));
    state.is_overdue = state
        .short_since
        .is_some_and(|it| now - it > WAIT_NANOS_MAX);
    let Some(kept) = kept_bytes(node) else {
        node.memory.hard_limit.key_bytes_max = None;
        return;
    };
    let (engine, indexes) = (&node.engine, &node.waiting.indexes);
    let dataset = engine.keyspace.dataset_bytes();
    let freed_soon = engine.uncommitted_bytes()
        + engine.keyspace.reserved().removed
        + indexes.freeing_bytes
        + node.movable_bytes();
    let room = node.memory.account.room() - node.memory.account.margin();
    let fitting = (dataset + freed_soon).saturating_add_signed(room).max(kept);
    let state = &mut node.memory.hard_limit;
    if fitting >= dataset {
        state.key_bytes_max = Some(fitting);
    } else if now >= state.lowered_at + SETTLE_NANOS {
        state.key_bytes_max = Some(fitting);
        state.lowered_at = now;
    } else {
        state.key_bytes_max = Some(state.key_bytes_max.map_or(dataset, |it| it.min(dataset)));
    }
}
