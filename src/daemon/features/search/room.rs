//! The memory that builds, merges, scans and cursors may take.

use marline_indexes::search::error::{NO_MEMORY, Result};
use marline_indexes::search::memory::Room;

use crate::features::eviction;
use crate::node::clients::client_memory::UNREAD_BYTES_MIN;
use crate::node::shortage::WAIT_NANOS_MAX;
use crate::node::{Config, Node};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;

/// A job takes at most this part of the memory of the process, so that it fits into the reserve.
const JOB_DIVISOR: usize = 24;
/// The same for `maxmemory`. A scan may exceed that by as much: a full node must get its indexes after a restart.
const MAXMEMORY_DIVISOR: usize = 4;
/// All cursors take at most this part of either limit.
const CURSORS_DIVISOR: usize = 8;
/// A lower `maxmemory` counts as this one.
const MAXMEMORY_BYTES_MIN: usize = 16 << 20;

fn maxmemory(config: &Config) -> usize {
    match config.options.memory.bytes_max {
        0 => usize::MAX,
        bytes => bytes.max(MAXMEMORY_BYTES_MIN),
    }
}

/// The room for builds and merges.
pub(super) fn for_jobs(node: &Node) -> Room {
    let account = &node.memory.account;
    let [builds, merges, _] = node.indexes.job_bytes;
    Room {
        spare: account.spare_bytes(),
        job_max: (account.bytes_max() / JOB_DIVISOR)
            .min(maxmemory(&node.config) / MAXMEMORY_DIVISOR),
        taken: [builds, merges],
    }
}

/// The bytes that a further cursor may keep.
pub(super) fn for_cursor(node: &Node) -> usize {
    left_for_cursors(node).min(node.memory.account.spare_bytes())
}

/// What the rows and keys of all cursors leave of their limit.
pub(super) fn left_for_cursors(node: &Node) -> usize {
    let account = &node.memory.account;
    let of_clients = Some(node.config.options.client_memory_max).filter(|&it| it > 0);
    let most = (account.bytes_max().min(maxmemory(&node.config)) / CURSORS_DIVISOR)
        .min(of_clients.unwrap_or(usize::MAX));
    most.saturating_sub(node.indexes.cursor_bytes())
}

/// Whether a request that has arrived at some time waits for the memory of unsent replies. Clients that do not read
/// give way to it, as they do to a write.
pub(super) fn awaits_replies(cx: &mut Cx<'_, Node>, since: Nanos) -> bool {
    let (memory, now) = (&mut cx.app.memory, cx.net.now());
    let (lacking, unsent) = (-memory.account.room(), cx.net.unsent_bytes());
    let waits = unsent >= UNREAD_BYTES_MIN
        && (1..=unsent.cast_signed()).contains(&lacking)
        && now < since + WAIT_NANOS_MAX;
    if waits {
        memory.hard_limit.waited_at = Some(now);
    }
    waits
}

/// Whether scans continue. They may use a quarter of the reserve.
pub(super) fn may_scan(node: &Node) -> bool {
    let memory = &node.memory;
    memory.account.room() + memory.account.spare() > 0
        && !(memory.is_exhausted
            && eviction::excess_of_keys(node) > maxmemory(&node.config) / MAXMEMORY_DIVISOR)
}

/// Checks that a query would not wait for an index in vain.
pub(super) fn check_index(node: &mut Node, (shard, db): (u16, u8), name: &[u8]) -> Result<()> {
    let (indexes, may_scan) = (&node.indexes, may_scan(node));
    let is_final = indexes.job_bytes[..2] == [0; 2] && indexes.freeing_bytes == 0;
    let store = node.engine.keyspace.shard_mut(shard).store_mut();
    match is_final && store.is_starved(db, name, may_scan) {
        true => Err(NO_MEMORY),
        false => Ok(()),
    }
}
