//! The log writer: appends one record after the other to the log and syncs it as `--sync` demands.
//!
//! ```text
//!   --sync always   a batch waits until its record is synced; the next batch gathers meanwhile
//!   --sync 1s       a batch waits until its record is written: no end of the process loses it; a sync every second
//!   --sync never    the same without the sync
//! ```
//!
//! The [`Wal`] moves into the job that writes to it and comes back with the result. A record that is only written, not
//! synced, is written on the node's own thread if the disk thread does not hold the log: copying it into the kernel's
//! memory takes less time than waking a thread. If such a write or a sync takes long, the disk thread writes everything
//! for a while, so that reads go on. Syncs, new segments, keys and removals always run on the disk thread. The sync of
//! every second leaves the log here, so that writing goes on meanwhile.
//!
//! With `always`, a record that follows another proves that the other one was durable. If nothing follows for a while,
//! an empty record is written, so that recovery can tell damage to the last record from a record torn by a crash.
//! The manifest notes each sync at once. It is synced itself once a second, on a thread for which no batch waits.
//!
//! Errors:
//! - The disk is full: a batch is proposed only if its record has space ([`Engine::room_for`]); otherwise it is
//!   rejected and nothing of it is done. When no further segment can be preallocated, writes are rejected before they
//!   join a batch, except deletes, for which the remaining space is kept. A record that finds no space all the same is
//!   retried until it succeeds: a file system may need space to overwrite a file.
//! - Any other error of a write or a sync ends the process. After a failed sync the state of the disk is unknown, and
//!   retrying would report success without the data ("Can Applications Recover from fsync Failures?", USENIX ATC 2020).

pub mod job;
mod release;
pub mod segments;
pub mod space;
mod write;

use std::collections::VecDeque;

use crate::config::Sync;
use crate::directory::files::Files;
use crate::disk::header::FIRST_VERSION;
use crate::disk::wal::ActiveKey;
use crate::disk::wal::manifest::Snapshots;
use crate::disk::wal::preallocated::Preallocated;
use crate::disk::wal::writer::{Synced, Wal};
use crate::reactor::timer::Nanos;
use crate::shard::section::RecordData;

use super::histogram::Histogram;
use super::shard_sets::PerShard;
use segments::{Kept, Segments};

const SECOND_NANOS: Nanos = 1_000_000_000;
/// Longest record that is written on the node's own thread, in bytes.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// A write that takes longer waited for the disk.
const INLINE_NANOS_MAX: Nanos = 1_000_000;
/// While a sync takes longer, the kernel may block writes.
const SYNC_NANOS_MAX: Nanos = 50_000_000;
/// How long the disk thread does all writing after a slow write.
const OFFLOAD_NANOS: Nanos = 1_000_000_000;
/// If the ticks pause for longer, the node was busy and could not take the result of a write.
const TICK_GAP_NANOS_MAX: Nanos = SECOND_NANOS / 2;
/// What a long record may take beyond `slow-disk-time`, for each byte: 50 ms for a MiB.
const IMPAIRED_NANOS_PER_BYTE: Nanos = 50;
/// How long a disk counts as impaired after it was last full or slow, so that leaders do not move to and fro.
const RECOVERY_NANOS: Nanos = 30 * SECOND_NANOS;
/// How long a disk counts as failing after a slow job, so that one that is always slow does so without a break.
const FAILING_NANOS: Nanos = 2 * SECOND_NANOS;

/// A record to be written.
struct Record {
    payload: RecordData,
    /// Length of the payload, which is dropped when it is written.
    bytes: usize,
    /// The most memory that it takes until it is written.
    memory_bytes: usize,
    /// The last log index of each shard with data in it.
    last_indices: PerShard<(u16, u64)>,
    /// Whether a batch waits for it.
    is_awaited: bool,
    /// Whether it is synced whatever `--sync` is.
    must_sync: bool,
}

impl Record {
    /// A record that proves that the one before it was durable.
    fn empty() -> Record {
        Record {
            payload: RecordData::default(),
            bytes: 0,
            memory_bytes: 0,
            last_indices: PerShard::new(),
            is_awaited: false,
            must_sync: false,
        }
    }
}

/// Counters of the log writer.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogStats {
    /// Records written.
    pub records: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Duration of the last write or sync.
    pub last_ns: Nanos,
    /// Duration of the longest one.
    pub max_ns: Nanos,
    /// Durations of syncs, each with its write unless it ran in the background.
    pub syncs: Histogram,
    /// Bytes written since snapshots were last queued because of the length of the log.
    pub bytes_since_snapshot: u64,
}

/// The log writer of a node.
pub struct LogWriter {
    /// `None`: the node keeps its data in memory only.
    log: Option<Log>,
    /// Counters.
    pub stats: LogStats,
    /// Which segments hold which entries.
    pub segments: Segments,
    kept: Kept,
    /// When the disk was last full or slow.
    failed_at: Option<Nanos>,
    /// Whether it was full at the last check, or had taken twice as long as it may.
    is_stuck: bool,
    /// When the disk was last checked, and since when that has happened without a pause.
    checked: (Nanos, Nanos),
    /// Version of the format that the next records may need.
    version: u16,
}

/// Records that wait to be written.
#[derive(Default)]
struct Queue {
    records: VecDeque<Record>,
    /// Their bytes, including records that a job is writing.
    bytes: usize,
    /// Their memory.
    memory_bytes: usize,
}

/// Syncs that run beside writes.
#[derive(Default)]
struct BackgroundSync {
    is_due: bool,
    /// When the running one started.
    running_since: Option<Nanos>,
    /// The result of the last one, until the log is here to take it.
    finished: Option<Synced>,
    /// When the last successful sync of any kind started.
    last_start: Nanos,
}

/// Syncs of the manifest.
#[derive(Default)]
struct ManifestSync {
    /// Whether the log was synced since the last one started.
    is_due: bool,
    is_running: bool,
    last_start: Nanos,
}

/// The log and the work for it.
struct Log {
    files: Files,
    sync: Sync,
    /// The log, unless a job holds it.
    wal: Option<Box<Wal>>,
    /// Whether a segment was begun since the start: not possible on a full disk.
    is_open: bool,
    queue: Queue,
    background_sync: BackgroundSync,
    manifest_sync: ManifestSync,
    /// Until then the disk thread does all writing.
    offload_until: Nanos,
    /// Whether no record follows the last one that holds data.
    is_unconfirmed: bool,
    /// Whether nothing was written since the last tick.
    is_idle: bool,
    space: Space,
    /// Segments below this number are not needed; 0: there is nothing to remove.
    recycle_below: u64,
    /// The snapshots that replace those segments, until the log is here to take them.
    snapshots: Option<Snapshots>,
    /// The key that the next segment is encrypted with, if it changes.
    new_key: Option<Option<ActiveKey>>,
}

impl Log {
    /// Whether even a write into the kernel's memory may have to wait for the disk.
    fn is_slow(&self, now: Nanos) -> bool {
        let is_stalled = |since| now.saturating_sub(since) > SYNC_NANOS_MAX;
        now < self.offload_until || self.background_sync.running_since.is_some_and(is_stalled)
    }

    /// Gives the log the segment, the snapshots and the sync result that arrived while a job held it.
    #[inline(always)]
    fn update_wal(&mut self) {
        let Some(wal) = &mut self.wal else { return };
        if let Some(segment) = self.space.next_segment.take() {
            wal.add_preallocated(segment);
        }
        if let Some(snapshots) = self.snapshots.take() {
            wal.set_snapshots(snapshots);
        }
        if let Some(synced) = self.background_sync.finished.take() {
            wal.note_synced(&synced);
        }
        self.space.spare_segment_bytes = wal.spare_bytes();
        if self.space.full_until.is_some() {
            self.space.room_bytes = Some(wal.room() as usize);
        }
    }
}

impl LogWriter {
    /// A log writer that persists nothing.
    pub fn none() -> LogWriter {
        LogWriter {
            log: None,
            stats: LogStats::default(),
            segments: Segments::default(),
            kept: Kept::default(),
            failed_at: None,
            is_stuck: false,
            checked: (0, 0),
            version: FIRST_VERSION,
        }
    }

    /// A log writer that continues after `segments`, whose files have `bytes` bytes.
    pub(super) fn new(files: Files, sync: Sync, segments: Segments, bytes: u64) -> LogWriter {
        LogWriter {
            log: Some(Log {
                files,
                sync,
                wal: None,
                is_open: false,
                queue: Queue::default(),
                background_sync: BackgroundSync::default(),
                manifest_sync: ManifestSync::default(),
                offload_until: 0,
                is_unconfirmed: true,
                is_idle: false,
                space: Space::default(),
                recycle_below: 0,
                snapshots: None,
                new_key: None,
            }),
            stats: LogStats {
                bytes_since_snapshot: bytes,
                ..LogStats::default()
            },
            segments,
            kept: Kept::default(),
            failed_at: None,
            is_stuck: false,
            checked: (0, 0),
            version: FIRST_VERSION,
        }
    }

    /// Version of the format that the next records may need.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Allows operations of this version of the format in all records that are not being written yet: the next one
    /// starts a segment of this version, which earlier releases report as newer instead of damaged.
    pub fn raise_version(&mut self, version: u16) {
        self.version = self.version.max(version);
    }

    /// Whether the node keeps its data in memory only.
    pub fn is_none(&self) -> bool {
        self.log.is_none()
    }

    /// Whether the next record can be handed over.
    pub fn is_ready(&self) -> bool {
        let log = self.log.as_ref();
        log.is_none_or(|log| log.wal.is_some() && log.queue.records.is_empty())
    }

    /// Whether every record has been written, and synced if that was requested.
    pub fn is_at_rest(&self) -> bool {
        self.log.as_ref().is_none_or(|log| {
            let sync = &log.background_sync;
            let is_syncing = sync.is_due || sync.running_since.is_some();
            !log.is_open || log.wal.is_some() && log.queue.records.is_empty() && !is_syncing
        })
    }

    /// Whether writes that need space are rejected.
    pub fn is_full(&self) -> bool {
        let log = self.log.as_ref();
        log.is_some_and(|log| log.space.full_until.is_some())
    }

    /// Bytes that the log can still take, if the disk is full.
    pub fn room_when_full(&self) -> Option<usize> {
        let log = self.log.as_ref().filter(|_| self.is_full())?;
        let room = log.wal.as_ref().map(|wal| wal.room() as usize);
        let room = room
            .or(log.space.room_bytes)
            .or((!log.is_open).then_some(0))?;
        Some(room.saturating_sub(log.queue.bytes))
    }

    /// The length of the ballast.
    pub(super) fn ballast_bytes(&self) -> u64 {
        self.log.as_ref().map_or(0, |log| log.space.ballast_bytes)
    }

    /// The bytes of the segments that wait for their use.
    pub(super) fn spare_segment_bytes(&self) -> u64 {
        (self.log.as_ref()).map_or(0, |log| log.space.spare_segment_bytes)
    }

    /// Whether deletes are rejected as well: there was no space to begin the log.
    pub fn rejects_deletes(&self) -> bool {
        self.is_full() && self.log.as_ref().is_some_and(|log| !log.is_open)
    }

    /// Whether a batch waits for a record that finds no space.
    pub fn is_stuck(&self) -> bool {
        let is_waiting = |log: &Log| {
            let mut records = log.queue.records.iter();
            log.wal.is_some() && records.any(|record| record.is_awaited)
        };
        self.is_full() && self.log.as_ref().is_some_and(is_waiting)
    }

    /// Duration of the last write with its sync, if batches wait for syncs.
    pub fn sync_ns(&self) -> Option<Nanos> {
        let log = self.log.as_ref()?;
        (log.sync == Sync::Always).then_some(self.stats.last_ns)
    }

    /// Bytes of memory of the records that wait to be written.
    pub(super) fn queued_memory_bytes(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.queue.memory_bytes)
    }

    /// Bytes that wait to be written.
    pub fn queued_bytes(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.queue.bytes)
    }
}

/// What is allocated.
#[derive(Default)]
pub(in crate::engine::log_writer) struct Space {
    /// Writes are rejected, at least until then.
    pub(in crate::engine::log_writer) full_until: Option<Nanos>,
    /// What the log could still take when a job last returned it, while the disk is full.
    pub(in crate::engine::log_writer) room_bytes: Option<usize>,
    /// Whether a job is allocating.
    is_allocating: bool,
    /// Whether the space that the open batch needs could not be allocated.
    is_denied: bool,
    /// A segment that was allocated while a job held the log.
    pub(in crate::engine::log_writer) next_segment: Option<Preallocated>,
    /// Length of the ballast, or the length that it could not reach for lack of space; 0: there is none.
    pub(in crate::engine::log_writer) ballast_bytes: u64,
    /// The bytes of the preallocated segments when a job last returned the log.
    pub(in crate::engine::log_writer) spare_segment_bytes: u64,
    /// Since when the ballast is longer than it needs to be.
    long_ballast_since: Option<Nanos>,
    /// Whether a job is removing the ballast.
    is_removing_ballast: bool,
}

/// Whether the log has space for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Room {
    /// It has.
    Enough,
    /// Space is being allocated.
    Soon,
    /// None can be allocated.
    None,
}
