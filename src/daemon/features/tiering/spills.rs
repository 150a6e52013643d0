//! Tiering: near `maxmemory`, or near the hard limit, a node [spills](crate::engine::tiering) its least used values.
//!
//! ```text
//!   memory in use:  ──── a second read loads a value ────┬──── and others are spilled ────┬──── writes wait ────
//!                                                    threshold                        maxmemory
//! ```
//!
//! The policy applies only to what spills cannot take; see [`Node::spill_room`].

use super::limits::{CACHE_DIVISOR, SPILL_DIVISOR, THRESHOLD_DIVISOR};
use crate::disk::values::file::file_bytes_max;
use crate::engine::apply_limit::ApplyLimit;
use crate::exec::shortage::freed_soon;
use crate::node::Node;
use crate::reactor::timer::Nanos;

/// The entries of other leaders may exceed their room by this part of `maxmemory`.
const SLACK_DIVISOR: usize = 16;

/// At the end of each turn: continues the spills, and fits the caches to the memory. Returns true if more has to
/// follow in the next turn.
#[inline]
pub fn advance(node: &mut Node, now: Nanos) -> bool {
    if node.config.has_tiering() || node.engine.has_value_files() {
        return advance_spills(node, now);
    }
    node.engine.set_apply_limit(None);
    false
}

fn advance_spills(node: &mut Node, now: Nanos) -> bool {
    node.tiering.end_turn(now);
    node.engine.set_upgraded(node.cluster.is_cluster_upgraded());
    node.engine.hot_bytes_max = node
        .config
        .hot_bytes_max()
        .filter(|_| node.config.has_tiering());
    // Writes are rejected until compaction has freed space. A reader may be slow, or wait for those writes itself.
    if node.is_disk_full() {
        node.engine.cancel_readers_in_the_way();
    }
    node.engine.spill_all_for_tests();
    node.engine.set_apply_limit(Some(apply_limit(node)));
    fit_caches(node);
    let room = (node.config.cold_bytes_max()).saturating_sub(node.engine.keyspace.cold().bytes);
    let least = node.config.options.memory.bytes_max / SPILL_DIVISOR;
    node.engine.spill(match excess_bytes(node) {
        0 => 0,
        excess => excess.max(least).min(room),
    })
}

/// The bytes by which the node is above its threshold for spills.
fn excess_bytes(node: &Node) -> usize {
    let limit = node.config.options.memory.bytes_max;
    if limit == 0 {
        return 0;
    }
    let excess = (node.counted_bytes() + limit / THRESHOLD_DIVISOR).saturating_sub(limit);
    excess.max(lacking_bytes(node))
}

/// Sets the size of the caches, and whether a second read loads a value.
pub(super) fn fit_caches(node: &mut Node) {
    let limit = node.config.options.memory.bytes_max;
    let can_spill_others = || {
        node.counted_bytes() < limit && node.spill_room() > 0 && !node.engine.lacks_spill_space()
    };
    let may_load =
        !node.memory.account.is_near_limit() && (excess_bytes(node) == 0 || can_spill_others());
    let bytes = match limit {
        0 => file_bytes_max() / 4,
        _ => limit / CACHE_DIVISOR,
    };
    node.engine.set_caching(bytes, may_load);
}

/// What the entries of other leaders may take until the next turn.
fn apply_limit(node: &Node) -> ApplyLimit {
    let account = &node.memory.account;
    let limit = node.config.hot_bytes_max().unwrap_or(usize::MAX);
    // The room and twice the slack leave a quarter of the spare memory, for the buffers of reads and spills.
    let quarter = account.spare_bytes() / 4;
    let slack_bytes = (limit / SLACK_DIVISOR)
        .min(quarter)
        .max(file_bytes_max() / 64);
    let used = node.counted_bytes();
    let room = limit.saturating_sub(used).min(quarter);
    // Its leader admits writes up to `maxmemory`, so a replica with the same one seldom waits.
    let is_short = used > limit.saturating_add(slack_bytes) || account.room() < 0;
    let expects_spills =
        node.spill_room() > 0 && !node.engine.lacks_spill_space() && excess_bytes(node) > 0;
    ApplyLimit {
        dataset_bytes_max: node.engine.keyspace.dataset_bytes() + room + slack_bytes,
        slack_bytes,
        awaits_spills: is_short && expects_spills,
        spills_at_once: account.room() < 0 && !expects_spills,
    }
}

/// The bytes that the process lacks for its margin below the hard limit, or for a long write.
fn lacking_bytes(node: &Node) -> usize {
    let (account, fitting) = (&node.memory.account, node.memory.hard_limit.key_bytes_max);
    let for_keys = fitting.map_or(0, |it| {
        node.engine.keyspace.dataset_bytes().saturating_sub(it)
    });
    match account.is_near_limit() {
        true => for_keys
            .max((account.margin().abs_diff(account.room())).saturating_sub(freed_soon(node))),
        false => for_keys,
    }
}

/// Whether writes that need memory wait until values are spilled. On a full disk they are rejected instead.
#[inline]
pub fn is_behind(node: &Node) -> bool {
    node.needs_spills() && node.engine.expects_spill_space()
}
