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
use crate::exec::shortage::freed_soon;
use crate::node::Node;
use crate::reactor::timer::Nanos;

/// At the end of each turn: continues the spills, and fits the caches to the memory. Returns true if more has to
/// follow in the next turn.
#[inline]
pub fn advance(node: &mut Node, now: Nanos) -> bool {
    (node.config.has_tiering() || node.engine.has_value_files()) && advance_spills(node, now)
}

fn advance_spills(node: &mut Node, now: Nanos) -> bool {
    node.tiering.end_turn(now);
    node.engine.hot_bytes_max = node
        .config
        .hot_bytes_max()
        .filter(|_| node.config.has_tiering());
    // Writes are rejected until compaction has freed space. A reader may be slow, or wait for those writes itself.
    if node.is_disk_full() {
        node.engine.cancel_readers_in_the_way();
    }
    node.engine.spill_all_for_tests();
    let limit = node.config.options.memory.bytes_max;
    if limit == 0 {
        (node.engine).set_caching(file_bytes_max() / 4, !node.memory.account.is_near_limit());
        return node.engine.spill(0);
    }
    let used = node.counted_bytes();
    let excess = (used + limit / THRESHOLD_DIVISOR).saturating_sub(limit);
    let excess = excess.max(lacking_bytes(node));
    let may_load = !node.memory.account.is_near_limit()
        && (excess == 0
            || used < limit && node.spill_room() > 0 && !node.engine.lacks_spill_space());
    node.engine.set_caching(limit / CACHE_DIVISOR, may_load);
    let room = (node.config.cold_bytes_max()).saturating_sub(node.engine.keyspace.cold().bytes);
    node.engine.spill(match excess {
        0 => 0,
        _ => excess.max(limit / SPILL_DIVISOR).min(room),
    })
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
    node.needs_spills() && !node.engine.lacks_spill_space()
}
