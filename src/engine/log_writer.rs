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
//!
//! Errors:
//! - The disk is full: a batch is proposed only if its record has space ([`Engine::room_for`]); otherwise it is
//!   rejected and nothing of it is done. When no further segment can be preallocated, writes are rejected before they
//!   join a batch, except deletes, for which the remaining space is kept. A record that finds no space all the same is
//!   retried until it succeeds: a file system may need space to overwrite a file.
//! - Any other error of a write or a sync ends the process. After a failed sync the state of the disk is unknown, and
//!   retrying would report success without the data ("Can Applications Recover from fsync Failures?", USENIX ATC 2020).

pub mod segments;
pub mod space;

use std::collections::VecDeque;
use std::io;

use crate::config::Sync;
use crate::data::files::Files;
use crate::disk::encryption::KEY_BYTES;
use crate::disk::header::FIRST_VERSION;
use crate::disk::wal::writer::{Synced, Wal};
use crate::disk::wal::{ActiveKey, is_full};
use crate::reactor::timer::Nanos;
use crate::shard::section::RecordData;
use crate::testing::failpoint::{self, Point};

use super::histogram::Histogram;
use super::{Engine, Event, Thread};
use segments::Segments;
use space::Space;

const SECOND_NANOS: Nanos = 1_000_000_000;
/// Longest record that is written on the node's own thread, in bytes.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// A write that takes longer waited for the disk.
const INLINE_NANOS_MAX: Nanos = 1_000_000;
/// While a sync takes longer, the kernel may block writes.
const SYNC_NANOS_MAX: Nanos = 50_000_000;
/// How long the disk thread does all writing after a slow write.
const OFFLOAD_NANOS: Nanos = 1_000_000_000;
/// A write or sync that takes longer delays clients more than a change of leader does.
const IMPAIRED_NANOS_MIN: Nanos = SECOND_NANOS;
/// If the ticks pause for longer, the node was busy and could not take the result of a write.
const TICK_GAP_NANOS_MAX: Nanos = SECOND_NANOS / 2;
/// What a long record may take in addition, for each byte: 50 ms for a MiB.
const IMPAIRED_NANOS_PER_BYTE: Nanos = 50;
/// How long a disk counts as impaired after it was last full or slow, so that leaders do not move to and fro.
const RECOVERY_NANOS: Nanos = 30 * SECOND_NANOS;

/// A record to be written.
struct Record {
    payload: RecordData,
    /// Length of the payload, which is dropped when it is written.
    bytes: usize,
    /// The last log index of each shard with data in it.
    last_indices: Vec<(u16, u64)>,
    /// Whether a batch waits for it.
    is_awaited: bool,
    /// Whether it is synced whatever `--sync` is, because it holds a vote.
    is_vote: bool,
}

impl Record {
    /// A record that proves that the one before it was durable.
    fn empty() -> Record {
        Record {
            payload: RecordData::default(),
            bytes: 0,
            last_indices: Vec::new(),
            is_awaited: false,
            is_vote: false,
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
    /// Until then the disk counts as impaired.
    impaired_until: Nanos,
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

/// The log and the work for it.
struct Log {
    files: Files,
    sync: Sync,
    /// The log, unless a job holds it.
    wal: Option<Wal>,
    /// Whether a segment was begun since the start: not possible on a full disk.
    is_open: bool,
    queue: Queue,
    background_sync: BackgroundSync,
    /// Until then the disk thread does all writing.
    offload_until: Nanos,
    /// Whether no record follows the last one that holds data.
    is_unconfirmed: bool,
    /// Whether nothing was written since the last tick.
    is_idle: bool,
    space: Space,
    /// Segments below this number are not needed; 0: there is nothing to remove.
    recycle_below: u64,
    /// The key that the next segment is encrypted with, if it changes.
    new_key: Option<Option<ActiveKey>>,
}

impl Log {
    /// Whether even a write into the kernel's memory may have to wait for the disk.
    fn is_slow(&self, now: Nanos) -> bool {
        let is_stalled = |since| now.saturating_sub(since) > SYNC_NANOS_MAX;
        now < self.offload_until || self.background_sync.running_since.is_some_and(is_stalled)
    }

    /// Gives the log the segment and the sync result that arrived while a job held it.
    fn update_wal(&mut self) {
        let Some(wal) = &mut self.wal else { return };
        if let Some(segment) = self.space.next_segment.take() {
            wal.add_preallocated(segment);
        }
        if let Some(synced) = self.background_sync.finished.take() {
            wal.note_synced(&synced);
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
            impaired_until: 0,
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
                offload_until: 0,
                is_unconfirmed: true,
                is_idle: false,
                space: Space::default(),
                recycle_below: 0,
                new_key: None,
            }),
            stats: LogStats {
                bytes_since_snapshot: bytes,
                ..LogStats::default()
            },
            segments,
            impaired_until: 0,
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
    pub(super) fn sync_ns(&self) -> Option<Nanos> {
        let log = self.log.as_ref()?;
        (log.sync == Sync::Always).then_some(self.stats.last_ns)
    }

    /// Bytes that wait to be written.
    pub fn queued_bytes(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.queue.bytes)
    }
}

/// A job that writes records.
struct WriteJob {
    records: VecDeque<Record>,
    /// Whether to sync each record.
    sync: bool,
    /// Version of the format that the records may need.
    version: u16,
    recycle_below: u64,
    new_key: Option<Option<ActiveKey>>,
}

/// The result of a [`WriteJob`].
struct Written {
    wal: Wal,
    /// Records in the log, with the number of their segment.
    done: Vec<(u64, Record)>,
    /// Records that are not.
    left: VecDeque<Record>,
    /// Whether all of `done` are synced.
    is_synced: bool,
    /// Segments below this number are still to be removed; 0: none.
    recycle_below: u64,
    error: Option<io::Error>,
}

impl WriteJob {
    /// Whether it only copies a few bytes into a file that has space for them.
    fn is_small_copy(&self, wal: &Wal) -> bool {
        let bytes = self.records.iter().map(|record| record.bytes);
        let bytes: usize = bytes.sum();
        !self.sync
            && self.new_key.is_none()
            && self.version <= wal.version()
            && self.recycle_below == 0
            && self.records.len() == 1
            && !self.records[0].is_vote
            && bytes <= INLINE_BYTES_MAX
            && bytes as u64 <= wal.room_in_segment()
    }

    fn run(self, mut wal: Wal) -> Written {
        let mut left = self.records;
        let mut done = Vec::with_capacity(left.len());
        failpoint::reach(Point::RecordsTaken);
        wal.raise_version(self.version);
        let mut error = self.new_key.and_then(|key| wal.set_key(key).err());
        let mut is_synced = false;
        while error.is_none()
            && let Some(mut record) = left.pop_front()
        {
            // An awaited record must not wait for the space of the ones after it.
            let with_sync = self.sync && (record.is_awaited || left.is_empty()) || record.is_vote;
            match wal.append(record.payload.join(), with_sync) {
                Ok(segment) => {
                    record.payload = RecordData::default();
                    done.push((segment, record));
                    is_synced = with_sync;
                }
                Err(failure) => {
                    // An empty record that finds no space is dropped: the next record has the same effect.
                    if record.is_awaited || record.is_vote || !is_full(&failure) {
                        left.push_front(record);
                    }
                    error = Some(failure);
                }
            }
        }
        failpoint::reach(Point::RecordsPersisted);
        // Removing segments also helps when there was no space, but hard states must be written again first.
        let can_recycle = !left.iter().any(|record| record.is_vote);
        if self.recycle_below > 0 && can_recycle && error.as_ref().is_none_or(is_full) {
            error = wal.recycle(self.recycle_below).err().or(error);
        }
        Written {
            wal,
            done,
            left,
            is_synced,
            recycle_below: if can_recycle { 0 } else { self.recycle_below },
            error,
        }
    }
}

impl<T: Default + 'static> Engine<T> {
    /// Starts to use a log whose first record is in `segment`.
    pub(super) fn open_log(&mut self, wal: Wal, segment: u64, last_indices: &[(u16, u64)]) {
        self.log.segments.note(segment, last_indices);
        if let Some(log) = &mut self.log.log {
            log.wal = Some(wal);
            log.is_open = true;
        }
        self.accept_writes();
    }

    /// Hands the record of a batch to the log. A record with a vote is synced whatever `--sync` is.
    pub(super) fn append_record(
        &mut self,
        payload: RecordData,
        last_indices: Vec<(u16, u64)>,
        is_vote: bool,
    ) {
        if let Some(log) = &mut self.log.log {
            let bytes = payload.len();
            log.queue.bytes += bytes;
            log.queue.records.push_back(Record {
                payload,
                bytes,
                last_indices,
                is_awaited: true,
                is_vote,
            });
            self.run_log();
        }
    }

    /// Starts the jobs that the log has work for.
    fn run_log(&mut self) {
        self.write_queued();
        self.sync_in_background();
    }

    fn write_queued(&mut self) {
        let now = self.clock.now;
        let Some(log) = &mut self.log.log else { return };
        if log.queue.records.is_empty() && log.recycle_below == 0 && log.new_key.is_none() {
            return;
        }
        let Some(wal) = log.wal.take() else { return };
        let job = WriteJob {
            records: std::mem::take(&mut log.queue.records),
            sync: log.sync == Sync::Always,
            version: self.log.version,
            recycle_below: std::mem::take(&mut log.recycle_below),
            new_key: log.new_key.take(),
        };
        log.is_idle = false;
        let is_inline = !log.is_slow(now) && job.is_small_copy(&wal);
        let thread = if is_inline {
            Thread::Loop
        } else {
            Thread::Disk
        };
        self.defer(
            thread,
            move || job.run(wal),
            move |engine, written| {
                if is_inline
                    && engine.clock.now.saturating_sub(now) > INLINE_NANOS_MAX
                    && let Some(log) = &mut engine.log.log
                {
                    log.offload_until = engine.clock.now + OFFLOAD_NANOS;
                }
                engine.on_written(written, now);
            },
        );
    }

    /// Syncs what was written, while writing goes on.
    fn sync_in_background(&mut self) {
        let now = self.clock.now;
        let Some(log) = &mut self.log.log else { return };
        let sync = &mut log.background_sync;
        let can_start = sync.is_due && sync.running_since.is_none();
        let Some(wal) = log.wal.as_ref().filter(|_| can_start) else {
            return;
        };
        (sync.is_due, sync.running_since) = (false, Some(now));
        let (plan, disk) = (wal.plan_sync(), log.files.disk.clone());
        self.defer(
            Thread::Disk,
            move || plan.run(&*disk),
            move |engine, synced| engine.on_background_sync(synced, now),
        );
    }

    fn on_background_sync(&mut self, synced: io::Result<Synced>, started: Nanos) {
        self.record_disk_time(started, true);
        let Some(log) = &mut self.log.log else { return };
        match synced {
            Ok(synced) => {
                log.background_sync = BackgroundSync {
                    is_due: log.background_sync.is_due,
                    running_since: None,
                    finished: Some(synced),
                    last_start: started,
                };
                log.update_wal();
                self.feed_snapshot();
                self.run_log();
            }
            Err(error) => self.fail_disk(&error),
        }
    }

    fn record_disk_time(&mut self, started: Nanos, is_sync: bool) {
        let took = self.clock.now.saturating_sub(started);
        self.log.stats.syncs.add(took, u32::from(is_sync));
        self.log.stats.last_ns = took;
        self.log.stats.max_ns = self.log.stats.max_ns.max(took);
        if took >= 1_000_000 {
            self.events.push_back(Event::DiskLatency(took));
        }
    }

    /// Whether the disk is or was recently full or slow, so that another node should lead the shards.
    pub fn is_disk_impaired(&self) -> bool {
        self.clock.now < self.log.impaired_until
    }

    /// Checks whether the disk is full, or busy with a write or sync for too long.
    fn check_disk(&mut self) {
        let now = self.clock.now;
        let writing = self.record.writing.map(|_| self.record.since);
        let syncing = (self.log.log.as_ref()).and_then(|log| log.background_sync.running_since);
        let queued_bytes = self.log.queued_bytes() as Nanos;
        let allowed = IMPAIRED_NANOS_MIN + queued_bytes * IMPAIRED_NANOS_PER_BYTE;
        let (last, mut steady_since) = self.log.checked;
        if now.saturating_sub(last) > TICK_GAP_NANOS_MAX {
            steady_since = now;
        }
        self.log.checked = (now, steady_since);
        let is_late = |since: Nanos| now.saturating_sub(since.max(steady_since)) > allowed;
        if self.log.is_full() || writing.into_iter().chain(syncing).any(is_late) {
            self.log.impaired_until = now + RECOVERY_NANOS;
        }
    }

    fn on_written(&mut self, written: Written, started: Nanos) {
        failpoint::reach(Point::WriteResultReceived);
        self.record_disk_time(started, written.is_synced);
        let writer = &mut self.log;
        let Some(log) = &mut writer.log else { return };
        log.wal = Some(written.wal);
        log.recycle_below = log.recycle_below.max(written.recycle_below);
        log.update_wal();
        if written.is_synced {
            log.background_sync.last_start = started;
        }
        let mut is_persisted = false;
        for (segment, record) in written.done {
            let bytes = record.bytes;
            writer.stats.records += 1;
            writer.stats.bytes += bytes as u64;
            writer.stats.bytes_since_snapshot += bytes as u64;
            log.queue.bytes -= bytes;
            log.is_unconfirmed = bytes > 0;
            is_persisted |= record.is_awaited;
            writer.segments.note(segment, &record.last_indices);
        }
        if !written.left.is_empty() {
            let later = std::mem::replace(&mut log.queue.records, written.left);
            log.queue.records.extend(later);
        }
        if let Some(error) = &written.error
            && !is_full(error)
        {
            return self.fail_disk(error);
        }
        if written.error.is_none() && !self.log.is_full() {
            self.preallocate(0);
        }
        if is_persisted {
            self.on_record_persisted();
        }
        if written.is_synced {
            self.feed_snapshot();
        }
        match written.error {
            Some(error) => self.on_disk_full(&error),
            None => self.run_log(),
        }
    }

    /// Stops the node after an error of the disk: what is on the disk is unknown.
    pub fn fail_disk(&mut self, error: &io::Error) {
        self.fail(format!(
            "disk error: {error}. The node stops, so that no write is acknowledged that may be lost. \
             Acknowledged writes are safe: check the disk, then start the node again"
        ));
    }

    /// Whether everything that was applied up to `moment` is durable. If not, a sync is started.
    pub(super) fn is_durable(&mut self, moment: Nanos) -> bool {
        let Some(log) = &mut self.log.log else {
            return true;
        };
        if log.sync == Sync::Always || log.background_sync.last_start > moment {
            return true;
        }
        log.background_sync.is_due = true;
        self.run_log();
        false
    }

    /// Ten times a second: the sync of `--sync 1s`, the confirming record, the next segment, another attempt on a full
    /// disk.
    pub(super) fn tick_log(&mut self) {
        self.check_disk();
        let now = self.clock.now;
        let Some(log) = &mut self.log.log else { return };
        let is_synced = log.wal.as_ref().is_some_and(Wal::is_synced);
        let since_sync = now.saturating_sub(log.background_sync.last_start);
        if log.sync == Sync::EverySecond && !is_synced && since_sync >= SECOND_NANOS {
            log.background_sync.is_due = true;
        }
        let is_idle = std::mem::replace(&mut log.is_idle, true);
        if log.space.full_until.is_some_and(|until| now < until) {
            return;
        }
        if !log.is_open {
            return self.retry_first_record();
        }
        let has_room = log.wal.as_ref().is_some_and(|wal| wal.room() > 0);
        let can_confirm = is_idle && log.queue.records.is_empty() && has_room;
        if can_confirm && log.is_unconfirmed && log.sync == Sync::Always {
            log.queue.records.push_back(Record::empty());
        }
        self.run_log();
        self.preallocate(0);
    }

    /// Encrypts the log with this key from now on. An empty record starts the new segment, so that old ones can be
    /// removed.
    pub fn set_log_key(&mut self, key: Option<(u32, [u8; KEY_BYTES])>) {
        if let Some(log) = &mut self.log.log {
            log.new_key = Some(key.map(|(id, secret)| ActiveKey { id, secret }));
            log.queue.records.push_back(Record::empty());
            self.run_log();
        }
    }

    /// Starts to write the last record of the log. Returns false if there is no log.
    pub fn close_log(&mut self) -> bool {
        let Some(log) = self.log.log.as_mut().filter(|log| log.is_open) else {
            return false;
        };
        log.background_sync.is_due = true;
        log.queue.records.push_back(Record::empty());
        self.run_log();
        true
    }

    /// Removes segments whose entries are all in snapshots. `saved` returns the last index of a shard's snapshot. The
    /// hard states of the replicas are written again first, because the removed segments may hold them.
    pub(super) fn recycle_log(&mut self, saved: impl Fn(u16) -> u64) {
        let below = self.log.segments.first_needed(saved);
        let states = self.keyspace.hard_states();
        if let Some(log) = &mut self.log.log {
            if !states.is_empty() {
                log.queue.bytes += states.len();
                log.queue.records.push_back(Record {
                    bytes: states.len(),
                    payload: states.into(),
                    is_vote: true,
                    ..Record::empty()
                });
            }
            failpoint::reach(Point::HardStatesQueued);
            log.recycle_below = below;
            self.run_log();
        }
    }
}
