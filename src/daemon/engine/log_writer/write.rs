//! How the engine starts the jobs that write and sync records, and what it does with their results.

use std::io;

use crate::config::Sync;
use crate::disk::encryption::KEY_BYTES;
use crate::disk::wal::writer::{Synced, Wal};
use crate::disk::wal::{ActiveKey, is_full, manifest};
use crate::engine::shard_sets::PerShard;
use crate::engine::{Engine, Event, Thread};
use crate::reactor::timer::Nanos;
use crate::shard::section::RecordData;
use crate::testing::failpoint::{self, Point};

use super::job::{ShortWrite, WriteJob, Written};
use super::{
    BackgroundSync, FAILING_NANOS, IMPAIRED_NANOS_PER_BYTE, INLINE_NANOS_MAX, OFFLOAD_NANOS,
    RECOVERY_NANOS, Record, SECOND_NANOS, TICK_GAP_NANOS_MAX,
};

impl<T: Default + 'static> Engine<T> {
    /// Starts to use a log whose first record is in `segment`.
    pub(in crate::engine) fn open_log(
        &mut self,
        wal: Wal,
        segment: u64,
        last_indices: &[(u16, u64)],
    ) {
        self.log.segments.note(segment, last_indices);
        if let Some(log) = &mut self.log.log {
            log.wal = Some(Box::new(wal));
            log.is_open = true;
            log.update_wal();
        }
        self.accept_writes();
    }

    /// Raises the format of the log, if the open entries of the shards with these indices may need that.
    #[inline]
    pub(in crate::engine) fn raise_format(&mut self, indices: &[usize]) {
        let shards = self.keyspace.shards();
        let needed = indices
            .iter()
            .filter_map(|&it| shards[it].store().modules_format());
        if let Some(format) = needed.max() {
            self.log.raise_version(format);
        }
    }

    /// Hands the record of a batch to the log. `must_sync`: whatever `--sync` is.
    pub(in crate::engine) fn append_record(
        &mut self,
        payload: RecordData,
        last_indices: PerShard<(u16, u64)>,
        must_sync: bool,
    ) {
        if let Some(log) = &mut self.log.log {
            let bytes = payload.len();
            // The payload keeps its long data, and is copied for its framing.
            let memory_bytes = payload.memory_bytes().max(bytes) + bytes;
            log.queue.bytes += bytes;
            log.queue.memory_bytes += memory_bytes;
            log.queue.records.push_back(Record {
                payload,
                bytes,
                memory_bytes,
                last_indices,
                is_awaited: true,
                must_sync,
            });
            self.run_log();
        }
    }

    /// Starts the jobs that the log has work for.
    pub(super) fn run_log(&mut self) {
        self.write_queued();
        self.sync_in_background();
    }

    fn write_queued(&mut self) {
        let (now, history_ms) = (self.clock.now, self.history_ms());
        let spare_bytes_max = self.spare_segment_bytes_max();
        let Some(log) = &mut self.log.log else { return };
        if log.queue.records.is_empty() && log.recycle_below == 0 && log.new_key.is_none() {
            return;
        }
        let Some(mut wal) = log.wal.take() else {
            return;
        };
        wal.history_ms = history_ms;
        wal.spare_bytes_max = spare_bytes_max;
        let job = WriteJob {
            records: std::mem::take(&mut log.queue.records),
            sync: log.sync == Sync::Always,
            version: self.log.version,
            recycle_below: std::mem::take(&mut log.recycle_below),
            new_key: log.new_key.take(),
        };
        log.is_idle = false;
        if !log.is_slow(now) && job.is_small_copy(&wal) {
            return self.events.push_back(Event::Write(ShortWrite { job, wal }));
        }
        self.defer(
            Thread::Disk,
            move || job.run(wal),
            move |engine, written| engine.on_written(written, now),
        );
    }

    /// Takes the result of an [`Event::Write`], which has taken so long.
    pub fn complete_write(&mut self, written: Written, took: Nanos) {
        let started = self.clock.now;
        self.clock.now += took;
        if let Some(log) = self.log.log.as_mut().filter(|_| took > INLINE_NANOS_MAX) {
            log.offload_until = self.clock.now + OFFLOAD_NANOS;
        }
        self.on_written(written, started);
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
                log.manifest_sync.is_due = true;
                log.update_wal();
                self.feed_snapshot();
                self.run_log();
            }
            Err(error) => self.fail_disk(&error),
        }
    }

    /// Syncs the manifest if it has changed, at most once a second.
    fn sync_manifest(&mut self) {
        let now = self.clock.now;
        let Some(log) = &mut self.log.log else { return };
        let sync = &mut log.manifest_sync;
        if !sync.is_due || sync.is_running || now.saturating_sub(sync.last_start) < SECOND_NANOS {
            return;
        }
        (sync.is_due, sync.is_running, sync.last_start) = (false, true, now);
        let disk = log.files.disk.clone();
        let job = move || manifest::sync(&*disk);
        self.defer(Thread::Pool, job, |engine, synced| {
            if let Some(log) = &mut engine.log.log {
                log.manifest_sync.is_running = false;
            }
            if let Err(error) = synced {
                engine.fail_disk(&error);
            }
        });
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
        self.has_disk_failed_within(RECOVERY_NANOS)
    }

    /// Whether the disk is full or slow, or was a moment ago.
    pub fn is_disk_failing(&self) -> bool {
        self.has_disk_failed_within(FAILING_NANOS)
    }

    /// Whether the disk is full, or so slow that a disk which was slow a while ago is the better one.
    pub fn is_disk_stuck(&self) -> bool {
        self.log.is_stuck
    }

    fn has_disk_failed_within(&self, nanos: Nanos) -> bool {
        (self.log.failed_at).is_some_and(|at| self.clock.now < at + nanos)
    }

    /// Checks whether the disk is full, or busy with a write, a sync or a read for too long.
    fn check_disk(&mut self) {
        let now = self.clock.now;
        let writing = self.record.writing.map(|_| self.record.since);
        let syncing = (self.log.log.as_ref()).and_then(|log| log.background_sync.running_since);
        let queued_bytes = self.log.queued_bytes() as Nanos;
        let allowed = match self.slow_disk_ms {
            0 => Nanos::MAX,
            ms => ms * 1_000_000 + queued_bytes * IMPAIRED_NANOS_PER_BYTE,
        };
        let (last, mut steady_since) = self.log.checked;
        if now.saturating_sub(last) > TICK_GAP_NANOS_MAX {
            steady_since = now;
        }
        self.log.checked = (now, steady_since);
        let reading = self.cold_reads.running_since();
        let since = [writing, syncing, reading].into_iter().flatten().min();
        let waited = since.map_or(0, |since| now.saturating_sub(since.max(steady_since)));
        if self.lacks_spill_space() || waited > allowed {
            self.log.failed_at = Some(now);
        }
        self.log.is_stuck = self.log.is_full() || waited / 2 > allowed;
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
            log.manifest_sync.is_due = true;
        }
        let mut is_persisted = false;
        for (segment, record) in written.done {
            let bytes = record.bytes;
            writer.stats.records += 1;
            writer.stats.bytes += bytes as u64;
            writer.stats.bytes_since_snapshot += bytes as u64;
            log.queue.bytes -= bytes;
            log.queue.memory_bytes -= record.memory_bytes;
            log.is_unconfirmed = bytes > 0;
            is_persisted |= record.is_awaited;
            (writer.segments).note_written(segment, &record.last_indices, bytes as u64);
        }
        let mut later = std::mem::replace(&mut log.queue.records, written.left);
        log.queue.records.append(&mut later);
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
        if written.is_synced && self.snapshots.is_busy() {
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
    pub fn is_durable(&mut self, moment: Nanos) -> bool {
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
    pub(in crate::engine) fn tick_log(&mut self) {
        self.check_disk();
        self.sync_manifest();
        let now = self.clock.now;
        let Some(log) = &mut self.log.log else { return };
        let is_synced = log.wal.as_deref().is_some_and(Wal::is_synced);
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
        // The running job may begin another segment.
        self.log.kept.last_of_old_key = self.log.segments.last() + 1;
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
}
