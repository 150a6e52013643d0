//! Decides whether replaced files enter the [history], and removes them after `keep-history`, or earlier
//! to leave space for a restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::directory::files::parse_snapshot_name;
use crate::disk::wal::is_full;
use crate::disk::{FileInfo, cache, history};
use crate::reactor::timer::Nanos;

use super::{Engine, Thread};

/// Time between two looks for expired files.
const SWEEP_NANOS: Nanos = 1_000_000_000;
/// Space that stays free for the log between two looks.
const LOG_HEADROOM_BYTES: u64 = 32 << 20;

impl<T: Default + 'static> Engine<T> {
    /// The time with which a replaced file enters the history now; `None`: it is not kept.
    pub(super) fn history_ms(&self) -> Option<u64> {
        self.history.is_kept.then_some(self.clock.at_ms)
    }

    /// Removes the files that are older than `keep_ms`.
    pub(super) fn tick_history(&mut self, keep_ms: u64) {
        let state = &mut self.history;
        state.is_kept = keep_ms > 0;
        let is_due = state
            .sweep_at
            .map_or(state.is_kept, |at| at <= self.clock.now);
        let Some(files) = self.snapshots.files().filter(|_| is_due) else {
            return;
        };
        state.sweep_at = Some(Nanos::MAX);
        let data_bytes = self.keyspace.memory_bytes() + self.keyspace.cold().bytes;
        state.keys_bytes_max = (data_bytes as u64).max(state.keys_bytes_max);
        let (disk, keys_bytes) = (Arc::clone(&files.disk), state.keys_bytes_max);
        let before_ms = self
            .history_ms()
            .map_or(u64::MAX, |now| now.saturating_sub(keep_ms));
        let expire = move || {
            history::expire(&*disk, before_ms).inspect(|files| {
                disk.keep_free(headroom(files, keys_bytes, disk.free_bytes().unwrap_or(0)));
            })
        };
        self.defer(Thread::Pool, expire, move |engine, result| {
            engine.history.sweep_at = Some(engine.clock.now + SWEEP_NANOS);
            match result {
                Ok(files) => {
                    let begin_ms = history::shortened_ms(&files).unwrap_or(0);
                    engine.history.shortfall_s = begin_ms.saturating_sub(before_ms).div_ceil(1000);
                    engine.history.bytes = history::bytes(&files);
                }
                // The next look removes them.
                Err(error) if is_full(&error) => {}
                Err(error) => engine.fail_disk(&error),
            }
        });
    }
}

/// The space that the history leaves free: enough to restore its largest state, with a margin of a quarter. On a disk
/// that is too small for that, the history keeps half of the space that other files leave. The [`cache`] counts
/// as free space, so that it costs no history.
fn headroom(files: &[FileInfo], keys_bytes: u64, free_bytes: u64) -> u64 {
    let mut largest: BTreeMap<u16, u64> = BTreeMap::new();
    for file in files {
        let name = history::parse(&file.name).map_or(&*file.name, |it| it.1);
        if let Some((shard, _)) = parse_snapshot_name(name) {
            let bytes = largest.entry(shard).or_default();
            *bytes = file.bytes.max(*bytes);
        }
    }
    let restored = keys_bytes.max(largest.values().sum());
    let wanted = restored + restored / 4 + LOG_HEADROOM_BYTES;
    let free_bytes = free_bytes + cache::bytes(files);
    wanted
        .min(free_bytes.midpoint(history::bytes(files)))
        .min(free_bytes + expendable_bytes(files))
        .saturating_sub(cache::bytes(files))
}

/// The bytes of the history before the snapshot that each shard has replaced last. That one may be the only copy of
/// flushed keys, so it gives way only to a write that would fail.
fn expendable_bytes(files: &[FileInfo]) -> u64 {
    let retired =
        || (files.iter()).filter_map(|file| Some((history::parse(&file.name)?, file.bytes)));
    let mut latest: BTreeMap<u16, u64> = BTreeMap::new();
    for ((at_ms, name), _) in retired() {
        if let Some((shard, _)) = parse_snapshot_name(name) {
            let latest_ms = latest.entry(shard).or_default();
            *latest_ms = at_ms.max(*latest_ms);
        }
    }
    let spared_ms = latest.into_values().min().unwrap_or(u64::MAX);
    let older = retired().filter(|((at_ms, _), _)| *at_ms < spared_ms);
    older.map(|(_, bytes)| bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::files::snapshot_name;

    #[test]
    fn space_for_a_restore_is_not_taken_from_the_last_replaced_snapshot() {
        const GIB: u64 = 1 << 30;
        let file = |at_ms: u64, name: &str, bytes| FileInfo {
            name: format!("history.{at_ms:016x}.{name}"),
            bytes,
        };
        let mut files = vec![
            file(7, &snapshot_name(0, 1), 4 * GIB),
            file(7, "wal-2", 2 * GIB),
        ];
        assert_eq!(headroom(&files, 0, 4 * GIB), 4 * GIB);
        files.insert(0, file(5, "wal-1", GIB / 2));
        assert_eq!(headroom(&files, 0, 4 * GIB), 4 * GIB + GIB / 2);
        let name = format!("{}.tmp", cache::GraphName::of(0, 0, b"index").text());
        files.push(FileInfo {
            name,
            bytes: 3 * GIB,
        });
        assert!(
            headroom(&files, 0, 3 * GIB) < 3 * GIB,
            "the cache shortens the history"
        );
    }
}
