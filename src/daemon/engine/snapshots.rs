//! Snapshots and backups, taken in slices while commands are served.
//!
//! ```text
//!   begin: the stores mark the moment ─▶ a slice per turn: entries as they were then ─▶ blocks
//!          (an entry that changes meanwhile is copied first)                             │ pool thread
//!   done ◀─ old snapshots and log segments removed ◀─ renamed, durable ◀─ compressed, encrypted, written
//! ```
//!
//! A snapshot holds one shard, so that the log can be shortened step by step; a backup holds several at one moment.
//! This node must lead them, with a valid lease, so that the backup contains every write that was acknowledged before
//! it was requested. Snapshots are taken for all changed shards as the [`plan`] requires: with ample space, when the
//! log has grown by [`snapshot-log-size`] and by the size of all snapshots. Also when a shard has changed and was not
//! saved for [`snapshot-interval`], if that is set; while the disk is full, because a shorter log is new space; after a
//! key rotation; and by SAVE and BGSAVE.
//!
//! One snapshot is taken at a time. On a full disk it is abandoned and retried later; any other error stops the node.
//!
//! [`snapshot-log-size`]: crate::config::Options::snapshot_log_bytes
//! [`snapshot-interval`]: crate::config::Options::snapshot_interval

pub mod plan;
mod take;
mod tombstone;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::compact::CollectMap;
use crate::directory::backup::CatalogBlock;
use crate::directory::files::Files;
use crate::disk::encryption::Keyring;
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::engine::readers::{ReadError, ReaderId};
use crate::reactor::timer::Nanos;
use crate::store::databases::Databases;

use super::clock::Clock;
use plan::{DiskPlan, SavedSize, Space};

/// Time between a failure and the next attempt, and between two snapshots of a shard on a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// When snapshots are due.
#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// Bytes of log after which changed shards are saved.
    pub log_bytes_max: u64,
    /// Milliseconds after which a changed shard is saved.
    pub interval_ms: Option<u64>,
    /// Milliseconds for which replaced snapshots and segments are kept.
    pub keep_ms: u64,
}

/// The state of a node's [history](crate::disk::history).
#[derive(Debug, Default)]
pub struct History {
    /// Bytes of its files at the last look.
    pub bytes: u64,
    /// If it was shortened for lack of space: the seconds by which it falls short of `keep-history`.
    pub shortfall_s: u64,
    /// The most memory that the keys have had since the start. A restore needs space for them after a flush too.
    pub(super) keys_bytes_max: u64,
    pub(super) is_kept: bool,
    /// When expired files are removed next; `None` while the directory has never had any.
    pub(super) sweep_at: Option<Nanos>,
}

impl History {
    /// The directory has a history. It continues until the settings are known.
    pub(super) fn on_found(&mut self) {
        (self.is_kept, self.sweep_at) = (true, Some(0));
    }
}

/// Why there is no backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupError {
    /// Another node leads this shard, or none does.
    NotLeader(u16),
    /// There is no space, or a shard was moved to another node meanwhile.
    Incomplete,
}

/// What is being written.
#[derive(Debug, Clone)]
enum Target {
    /// A snapshot of a shard, up to this index.
    Snapshot(u16, u64),
    /// A backup.
    Backup(QueuedBackup),
}

/// A snapshot or backup that is being taken.
struct Active {
    target: Target,
    /// The reader of its shards, until that has ended.
    reader: Option<ReaderId>,
    /// Blocks that wait for the writer.
    blocks: VecDeque<(u32, Bytes)>,
    /// Their bytes, including blocks that a job is writing.
    bytes: usize,
    /// The writer, unless a job holds it.
    writer: Option<SnapshotWriter>,
    started: Nanos,
    keys: u64,
    /// The size of its first shard, without the bytes of the file.
    size: SavedSize,
    /// Why the file is discarded as soon as no job holds its writer.
    error: Option<ReadError>,
}

/// The result of the last snapshot or backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastSnapshot {
    /// Whether it failed.
    pub failed: bool,
    /// Its duration in milliseconds.
    pub took_ms: u64,
    /// Its size in bytes.
    pub bytes: u64,
    /// Number of keys.
    pub keys: u64,
}

/// A shard's latest snapshot.
#[derive(Debug, Clone, Copy, Default)]
struct Saved {
    /// Index of its last entry.
    index: u64,
    /// When it was taken, or loaded.
    since: Nanos,
    /// `None` if it was received from the leader.
    size: Option<SavedSize>,
}

/// A backup to be made.
#[derive(Debug, Clone)]
pub struct QueuedBackup {
    /// Its name.
    pub name: String,
    /// Its shards; without any, all that exist when it begins.
    pub shards: Vec<u16>,
    /// Its catalog, if it has one.
    pub catalog: Option<CatalogBlock>,
    /// The keyring that encrypts it in place of the node's.
    pub keyring: Option<Arc<Keyring>>,
}

/// Shards to be saved.
#[derive(Default)]
struct Queue {
    shards: BTreeSet<u16>,
    /// Shards that are saved even if they have not changed.
    forced: BTreeSet<u16>,
    /// Backups.
    backups: VecDeque<QueuedBackup>,
    /// Whether a client waits for all queued snapshots.
    has_waiter: bool,
}

/// Snapshots that exist, are being taken and are queued.
pub struct Snapshots {
    files: Option<Files>,
    saved: BTreeMap<u16, Saved>,
    queue: Queue,
    active: Option<Active>,
    /// Shards whose snapshot is being received from their leader, which writes the same file.
    pub receiving: BTreeSet<u16>,
    paused_until: Nanos,
    /// The time during which queued snapshots wait for cuts, unless one has begun since.
    held: Option<Range<Nanos>>,
    /// The name of the last backup that has begun.
    last_begun: String,
    /// Whether a snapshot was finished since `saved_ms` was set.
    has_finished: bool,
    /// When all changed shards were last saved, in Unix milliseconds.
    pub saved_ms: u64,
    /// Number of writes at that time.
    pub saved_writes: u64,
    /// The result of the last snapshot or backup.
    pub last: LastSnapshot,
    /// The plan for the disk, as of the last tick.
    pub plan: DiskPlan,
    /// The space at the last tick without a snapshot in progress.
    space_at_rest: Space,
    /// Since when a round of snapshots would free much space.
    shrunk_since: Option<Nanos>,
    /// Whether the directory may have files of vector graphs.
    pub has_graphs: bool,
    /// Counts those that have begun.
    pub begun: u64,
}

impl Snapshots {
    /// No snapshots are taken.
    pub(super) fn none() -> Snapshots {
        Snapshots {
            files: None,
            saved: BTreeMap::new(),
            queue: Queue::default(),
            active: None,
            receiving: BTreeSet::new(),
            paused_until: 0,
            held: None,
            last_begun: String::new(),
            has_finished: false,
            begun: 0,
            saved_ms: 0,
            saved_writes: 0,
            last: LastSnapshot::default(),
            plan: DiskPlan::default(),
            space_at_rest: Space::default(),
            shrunk_since: None,
            has_graphs: false,
        }
    }

    /// Continues after snapshots up to these indices, by shard. Those without a size have no file.
    pub(super) fn new(
        files: Files,
        saved: &[(u16, u64)],
        sizes: &BTreeMap<u16, SavedSize>,
        clock: &Clock,
    ) -> Snapshots {
        let of_shard = |&(shard, index): &(u16, u64)| {
            let size = Some(sizes.get(&shard).copied().unwrap_or_default());
            let since = clock.now;
            (shard, Saved { index, since, size })
        };
        Snapshots {
            files: Some(files),
            saved: saved.iter().map(of_shard).collect_map(),
            saved_ms: clock.at_ms,
            ..Snapshots::none()
        }
    }

    /// Takes over another set of shards, which hold no data yet.
    pub(super) fn set_shards(&mut self, shards: &[u16], since: Nanos) {
        self.saved.retain(|shard, _| shards.contains(shard));
        if self.files.is_some() {
            for &shard in shards {
                self.saved.entry(shard).or_insert(Saved {
                    index: 0,
                    since,
                    size: Some(SavedSize::default()),
                });
            }
        }
        self.queue.shards.retain(|shard| shards.contains(shard));
        self.queue.forced.retain(|shard| shards.contains(shard));
    }

    /// Whether the data directory, if there is one, may hold data of a shard.
    pub fn has_shard(&self, shard: u16) -> bool {
        self.files.is_none() || self.saved.contains_key(&shard)
    }

    /// The data directory; `None` if the node keeps its data in memory only.
    pub fn files(&self) -> Option<&Files> {
        self.files.as_ref()
    }

    /// Encrypts new files with the active key of this keyring.
    pub fn set_keyring(&mut self, keyring: Arc<Keyring>) {
        let files = self.files.as_mut();
        if let Some(keys) = files.and_then(|files| files.keys.as_mut()) {
            keys.keyring = keyring;
        }
    }

    /// Whether a snapshot or backup is being taken or queued.
    pub fn is_busy(&self) -> bool {
        self.active.is_some() || !self.queue.shards.is_empty() || !self.queue.backups.is_empty()
    }

    /// Number of shards that wait to be saved.
    pub fn queued(&self) -> usize {
        self.queue.shards.len()
    }

    /// Queues snapshots of all shards that have changed since their last one, or of all shards.
    pub fn queue_all(&mut self, even_if_unchanged: bool) {
        self.queue.shards = self.saved.keys().copied().collect();
        self.paused_until = 0;
        if even_if_unchanged {
            self.queue.forced.clone_from(&self.queue.shards);
        }
    }

    /// Requests an [`Event::SnapshotsFinished`] when the queue is empty.
    pub fn notify_when_finished(&mut self) {
        self.queue.has_waiter = true;
    }

    /// Whether the last backup that has begun has this name.
    pub fn has_begun(&self, name: &[u8]) -> bool {
        self.last_begun.as_bytes() == name
    }

    /// Queues an empty snapshot of a shard that this node no longer holds, so that its log entries can be removed.
    pub(super) fn queue_removed(&mut self, shard: u16) {
        if self.files.is_some() {
            self.requeue(shard);
        }
    }

    /// Whether a database of a shard was flushed since its last snapshot.
    pub(super) fn is_flushed(&self, shard: u16, store: &Databases) -> bool {
        let size = self.saved.get(&shard).and_then(|it| it.size);
        size.map_or(0, |it| it.flushes) != store.flushes()
    }

    /// Queues a snapshot of a shard, also if that has not changed.
    pub(super) fn requeue(&mut self, shard: u16) {
        self.queue.shards.insert(shard);
        self.queue.forced.insert(shard);
    }

    /// A shard was replaced: its snapshot is outdated, even if all its keys are read.
    pub(super) fn on_shard_replaced(&mut self, shard: u16) {
        if self.is_writing(shard)
            && let Some(active) = &mut self.active
        {
            active.error = Some(ReadError::Replaced);
        }
    }

    /// Whether a snapshot of this shard is being written to a file.
    pub fn is_writing(&self, shard: u16) -> bool {
        let target = self.active.as_ref().map(|active| &active.target);
        matches!(target, Some(Target::Snapshot(of, _)) if *of == shard)
    }
}
