//! The steps of a snapshot or backup, from the queue to the published file.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use crate::command::layout::PREPARING_STEPS;
use crate::command::ranges::MAIN;
use crate::compact::CollectMap;
use crate::directory::backup;
use crate::directory::files::{self, Files};
use crate::directory::formats::{keys_format, layout_format};
use crate::disk::header::{FIRST_VERSION, SESSIONS_FORMAT};
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::disk::wal::is_full;
use crate::disk::{DIRECTORY, Disk, history};
use crate::engine::readers::{Consumer, Delivery, ReadError};
use crate::engine::{Engine, Event, Thread};
use crate::reactor::timer::Nanos;
use crate::shard::meta::{Meta, split_block};
use crate::store::Taker;
use crate::testing::failpoint::{self, Point};

use super::plan::{DiskPlan, SavedSize, ShardSize, Space};
use super::{
    Active, BackupError, LastSnapshot, Policy, QueuedBackup, RETRY_PAUSE, Saved, Target, tombstone,
};

/// For so long after the preparation of a cut, no queued snapshot begins.
const HELD_NANOS: Nanos = 2_000_000_000;
/// The longest time by which cuts delay one snapshot.
const HELD_NANOS_MAX: Nanos = 600_000_000_000;
/// The longest delay while the log is full: only a snapshot lets writes continue.
const HELD_NANOS_MAX_IF_FULL: Nanos = 10_000_000_000;

/// How long after a mass deletion its space is returned. It may continue, or be undone from the files.
const SHRUNK_NANOS: Nanos = 30_000_000_000;

/// Begins a file of the format `version`.
fn create_file(
    files: Files,
    target: &Target,
    meta: &Meta,
    version: u16,
) -> io::Result<SnapshotWriter> {
    match target {
        Target::Backup(it) => {
            let keyring = it.keyring.as_deref();
            backup::create(
                &files,
                &it.name,
                meta,
                it.catalog.as_ref(),
                version,
                keyring,
            )
        }
        &Target::Snapshot(shard, index) => {
            let name = files::snapshot_name(shard, index);
            let (key, mut entropy) = (files.active_key(), (files.entropy)());
            SnapshotWriter::create_with(
                files.disk,
                &name,
                key,
                &mut entropy,
                &meta.encode(),
                (version, 0),
            )
        }
    }
}

fn remove_older(
    disk: &dyn Disk,
    shard: u16,
    index: u64,
    history_ms: Option<u64>,
) -> io::Result<()> {
    for file in disk.list()? {
        let snapshot = files::parse_snapshot_name(&file.name);
        if snapshot.is_some_and(|(of, at)| of == shard && at < index) {
            history::retire(disk, &file.name, history_ms)?;
        }
    }
    failpoint::reach(Point::OldSnapshotsRemoved);
    disk.sync(DIRECTORY)
}

impl<T: Default + 'static> Engine<T> {
    /// Queues snapshots that are due and starts the next one.
    pub(in crate::engine) fn tick_snapshots(&mut self, policy: &Policy) {
        let unused = self.keyspace.take_unused_snapshots();
        if self.snapshots.files.is_some() && !self.is_loading() {
            // A new snapshot replaces their files.
            unused.into_iter().for_each(|it| self.snapshots.requeue(it));
            self.tick_history(policy.keep_ms);
            self.plan_disk(policy);
            self.queue_due(policy);
            self.begin_next();
        }
    }

    /// Queues a backup, which ends with an [`Event::BackupFinished`]. Returns false if its name is queued already.
    pub fn queue_backup(&mut self, backup: QueuedBackup) -> bool {
        let queued = &mut self.snapshots.queue.backups;
        let is_new = queued.iter().all(|it| it.name != backup.name);
        if is_new {
            queued.push_back(backup);
            self.begin_next();
        }
        is_new
    }

    /// Delays queued snapshots, so that all nodes become free for the cut of a backup. Returns whether this one is.
    /// A snapshot that has waited too long precedes the backup.
    pub fn prepare_cut(&mut self) -> bool {
        let (snapshots, now) = (&mut self.snapshots, self.clock.now);
        if !snapshots.queue.shards.is_empty() {
            let held = snapshots.held.get_or_insert(now..now);
            let longest = match self.log.is_full() {
                false => HELD_NANOS_MAX,
                true => HELD_NANOS_MAX_IF_FULL,
            };
            held.end = (now + HELD_NANOS).min(held.start + longest);
            if held.end <= now && snapshots.paused_until <= now {
                return false;
            }
        }
        snapshots.active.is_none()
            && snapshots.queue.backups.is_empty()
            && self.are_led_shards_free(Taker::Saver)
    }

    /// Whether a taker could begin a snapshot of every shard that this node leads.
    pub fn are_led_shards_free(&self, taker: Taker) -> bool {
        !(0..self.keyspace.count()).any(|it| self.is_led_and_taken(it, taker))
    }

    fn is_led_and_taken(&self, shard: u16, taker: Taker) -> bool {
        self.keyspace.is_leader(shard) && self.keyspace.is_snapshotting(shard, taker)
    }

    fn size_of(&self, shard: u16) -> ShardSize {
        let (saved, store) = (
            self.snapshots.saved[&shard],
            self.keyspace.shard(shard).store(),
        );
        ShardSize::new(saved.size, store.key_bytes() as u64, store.flushes())
    }

    /// Derives the plan for the disk from the present sizes.
    fn plan_disk(&mut self, policy: &Policy) {
        let Some(files) = &self.snapshots.files else {
            return;
        };
        let shards = Vec::from_iter(self.snapshots.saved.keys().map(|&it| self.size_of(it)));
        let mut space = Space {
            log_bytes_min: policy.log_bytes_max,
            log_bytes: self.log.stats.bytes_since_snapshot,
            segment_bytes: files.segment_bytes,
            spare_segment_bytes: self.log.spare_segment_bytes(),
            ballast_bytes: self.log.ballast_bytes(),
            ballast_bytes_min: files.ballast_bytes,
            history_bytes: self.history.bytes,
            compaction_bytes: self.compaction_bytes(),
            free_bytes: (files.disk.free_bytes())
                .map(|it| it + self.history.bytes + self.backlog_bytes()),
            is_moving: (self.keyspace.owners().layout()).is_some_and(|it| !it.moves.is_empty()),
        };
        if self.snapshots.is_busy() {
            space.include_round(&self.snapshots.space_at_rest);
        } else {
            self.snapshots.space_at_rest = space;
        }
        self.snapshots.plan = DiskPlan::new(&shards, space);
        self.release_backlog();
        self.release_unplanned_space();
    }

    /// Returns whether the keys have been much smaller than their snapshots for a while, and queues their shards.
    fn queue_shrunk(&mut self) -> bool {
        // A snapshot also shrinks by the values that were spilled since, and further spills may need its space.
        let pause = match self.lacks_spill_space() {
            true => RETRY_PAUSE.as_nanos() as Nanos,
            false => SHRUNK_NANOS,
        };
        let (snapshots, now) = (&mut self.snapshots, self.clock.now);
        let is_small = snapshots.plan.has_shrunk && !snapshots.is_busy();
        let since = snapshots.shrunk_since.unwrap_or(now);
        let is_due = is_small && now - since >= pause;
        snapshots.shrunk_since = (is_small && !is_due).then_some(since);
        if is_due {
            // Keys also expire in a shard that has no new entries.
            let shards = self.snapshots.saved.keys().copied();
            let shrunk = Vec::from_iter(shards.filter(|&it| self.size_of(it).has_halved()));
            shrunk.into_iter().for_each(|it| self.snapshots.requeue(it));
        }
        is_due
    }

    fn queue_due(&mut self, policy: &Policy) {
        let has_shrunk = self.queue_shrunk();
        let (snapshots, now) = (&mut self.snapshots, self.clock.now);
        // A replay also reads the cold values that its writes load.
        let replayed_bytes = self.log.stats.bytes_since_snapshot + self.tiering.replayed_bytes;
        let is_log_long = replayed_bytes >= snapshots.plan.log_bytes_max || has_shrunk;
        let interval_ms = match self.log.is_full() {
            true => Some(RETRY_PAUSE.as_millis() as u64),
            false => policy.interval_ms,
        };
        for (&shard, saved) in &snapshots.saved {
            let age_ms = now.saturating_sub(saved.since) / 1_000_000;
            let is_due = is_log_long || interval_ms.is_some_and(|ms| age_ms >= ms);
            if is_due && self.keyspace.applied(shard) > saved.index {
                snapshots.queue.shards.insert(shard);
            }
            // After a start, the entries of a removed replica count again, until its tombstone is written once more.
            if is_due
                && self.keyspace.is_absent(shard)
                && self.log.segments.has_entries_after(shard, saved.index)
            {
                snapshots.queue.shards.insert(shard);
                snapshots.queue.forced.insert(shard);
            }
        }
        if is_log_long {
            self.log.stats.bytes_since_snapshot = 0;
            self.tiering.replayed_bytes = 0;
        }
    }

    /// The next queued shard that has to be saved, with the index up to which it will be.
    fn next_queued(&mut self) -> Option<(u16, u64)> {
        let snapshots = &mut self.snapshots;
        while let Some(shard) = snapshots.queue.shards.pop_first() {
            let index = self.keyspace.applied(shard);
            let is_forced = snapshots.queue.forced.remove(&shard);
            let saved = snapshots.saved.get(&shard).map_or(0, |saved| saved.index);
            if is_forced || index > saved && !self.keyspace.is_absent(shard) {
                return Some((shard, index));
            }
        }
        None
    }

    /// Starts the next snapshot or backup, unless one is being taken.
    fn begin_next(&mut self) {
        let is_paused =
            self.clock.now < self.snapshots.paused_until && self.snapshots.queue.backups.is_empty();
        if self.snapshots.active.is_some() || is_paused {
            return;
        }
        let Some(files) = self.snapshots.files.clone().filter(|_| !self.is_founding()) else {
            return;
        };
        let (target, shards) =
            if let Some(mut backup) = self.snapshots.queue.backups.front().cloned() {
                if backup.shards.is_empty() {
                    backup.shards.extend(0..self.keyspace.count());
                }
                if !self.can_back_up(&backup.shards) {
                    return;
                }
                if self.splits_step(&backup.shards) {
                    // The step may wait for the space that the snapshots after this backup would free.
                    if self.log.is_full() {
                        self.finish_backup(Err(BackupError::Incomplete));
                    }
                    return;
                }
                let shards = VecDeque::from(backup.shards.clone());
                (Target::Backup(backup), shards)
            } else if self
                .snapshots
                .held
                .as_ref()
                .is_some_and(|it| self.clock.now < it.end)
            {
                return;
            } else if let Some((shard, index)) = self.next_queued() {
                (Target::Snapshot(shard, index), VecDeque::from([shard]))
            } else {
                self.snapshots.held = None;
                return self.finish_queue();
            };
        // A snapshot that waits for a transfer keeps its turn.
        if matches!(target, Target::Snapshot(shard, _) if !self.is_led_and_taken(shard, Taker::Saver))
        {
            self.snapshots.held = None;
        }
        let is_in_use = |shard: &u16| {
            self.keyspace.is_snapshotting(*shard, Taker::Saver)
                || self.snapshots.receiving.contains(shard)
        };
        if shards.iter().any(is_in_use) {
            // The shard is being sent to or received from another node: retried at the next tick.
            if let Target::Snapshot(shard, _) = target {
                self.snapshots.requeue(shard);
            }
            return;
        }
        self.begin_file(files, target, shards);
    }

    /// Starts the snapshots of these shards, and their file.
    fn begin_file(&mut self, files: Files, mut target: Target, shards: VecDeque<u16>) {
        failpoint::reach(Point::SnapshotBegun);
        if let Target::Backup(backup) = &target {
            self.snapshots.last_begun.clone_from(&backup.name);
        }
        let size = shards
            .front()
            .map(|&shard| SavedSize::of(self.keyspace.shard(shard).store()));
        let parts = shards
            .iter()
            .map(|&shard| self.keyspace.begin_snapshot(shard));
        let parts: Vec<_> = parts.collect();
        let version = match target {
            Target::Snapshot(shard, _) if self.snapshot_sessions(shard) => self.log.version(),
            _ if let Some(layout) = self.keyspace.owners().layout() => layout_format(layout),
            // No log accompanies a backup. A log of format 2 needs no later format of entries.
            Target::Backup(..) if self.log.version() > 2 => SESSIONS_FORMAT,
            _ => FIRST_VERSION,
        };
        let version = version.max(keys_format(self.log.version()));
        let keys = parts.iter().map(|part| part.keys).sum();
        let shard_count = self.keyspace.count();
        let mut meta = Meta {
            shards: shard_count,
            parts,
        };
        let is_tombstone = shards
            .iter()
            .all(|&it| self.keyspace.shard(it).needs_no_file());
        let (first_block, version) = match target {
            Target::Snapshot(shard, _) if let Some(block) = self.note_cutoff(shard) => {
                let format = self.keyspace.shard(shard).store().cold_format();
                (Some(split_block(shard, block)), version.max(format))
            }
            _ => (None, version),
        };
        self.snapshots.begun += 1;
        let consumer = match target {
            Target::Snapshot(..) => Consumer::Snapshot,
            Target::Backup(_) => Consumer::Backup,
        };
        let reader = self.begin_reader(consumer, shards, None);
        self.snapshots.active = Some(Active {
            target: target.clone(),
            reader: Some(reader),
            blocks: first_block.unwrap_or_default().into(),
            bytes: 0,
            writer: None,
            started: self.clock.now,
            keys,
            size: size.unwrap_or_default(),
            error: None,
        });
        let create = move || {
            if let Target::Snapshot(_, index) = &mut target
                && is_tombstone
            {
                tombstone::supersede_files(&files, &mut meta.parts[0])?;
                *index = meta.parts[0].applied.index;
            }
            Ok((create_file(files, &target, &meta, version)?, target))
        };
        self.defer(Thread::Pool, create, Engine::on_file_created);
        self.pull(reader, 0);
    }

    /// Takes what the reader of the file has delivered.
    pub(in crate::engine) fn on_file_delivery(&mut self, delivery: Delivery) {
        let active = self.snapshots.active.as_mut();
        let active = active.expect("the reader of a file ends with that file");
        match delivery {
            Ok(output) => {
                for block in output.blocks {
                    active.bytes += block.len();
                    active.blocks.extend(split_block(output.shard, block));
                }
                if output.is_last {
                    active.reader = None;
                }
            }
            Err(error) => {
                active.error = Some(error);
                active.reader = None;
            }
        }
        self.advance_file();
    }

    /// Lets the reader and the writer of the file continue.
    fn advance_file(&mut self) {
        if let Some(active) = &self.snapshots.active
            && let Some(reader) = active.reader
        {
            self.pull(reader, active.bytes);
        }
        self.feed_snapshot();
    }

    fn on_file_created(&mut self, outcome: io::Result<(SnapshotWriter, Target)>) {
        if let (Some(active), Ok((_, target))) = (&mut self.snapshots.active, &outcome) {
            active.target = target.clone();
        }
        self.on_blocks_written(outcome.map(|(writer, _)| writer));
    }

    /// Adds the client sessions to the snapshot of a shard that has just begun, if all members can read them. Returns
    /// false if it adds none.
    pub fn snapshot_sessions(&mut self, shard: u16) -> bool {
        let store = self.keyspace.shard_mut(shard).store_mut();
        self.log.version() >= SESSIONS_FORMAT && store.snapshot_sessions()
    }

    /// Whether this node can answer reads of these shards now. If not, the backup fails if this node does not lead one
    /// of them; otherwise it begins when the lease is renewed.
    fn can_back_up(&mut self, shards: &[u16]) -> bool {
        let clocks = self.clocks(self.clock.now);
        let keyspace = &mut self.keyspace;
        let mut shards = shards.iter();
        let unreadable = shards.find(|&&shard| !keyspace.can_read(shard, clocks));
        if let Some(&shard) = unreadable
            && !self.keyspace.is_leader(shard)
        {
            self.finish_backup(Err(BackupError::NotLeader(shard)));
        }
        unreadable.is_none()
    }

    /// Whether `main` is among these shards, and has committed a step of a move that another one still lacks.
    fn splits_step(&self, shards: &[u16]) -> bool {
        let steps = |shard| {
            self.keyspace
                .ledger(shard)
                .committed()
                .steps()
                .max(PREPARING_STEPS.into())
        };
        let is_behind = |&it: &u16| it < self.keyspace.owners().shards() && steps(it) < steps(MAIN);
        shards.contains(&MAIN) && shards.iter().any(is_behind)
    }

    /// All queued snapshots are done.
    fn finish_queue(&mut self) {
        let snapshots = &mut self.snapshots;
        let has_finished = std::mem::take(&mut snapshots.has_finished);
        let has_waiter = std::mem::take(&mut snapshots.queue.has_waiter);
        if has_finished {
            let keys = self.keyspace.len();
            log::info!("snapshots: all changed shards are saved, {keys} keys");
        }
        if has_finished || has_waiter {
            snapshots.saved_ms = self.clock.at_ms;
            snapshots.saved_writes = self.changes.writes;
        }
        if has_waiter {
            self.events.push_back(Event::SnapshotsFinished(true));
        }
    }

    /// Gives the writer the blocks that have gathered, if no job holds it.
    pub(in crate::engine) fn feed_snapshot(&mut self) {
        let Some(active) = &mut self.snapshots.active else {
            return;
        };
        if active.blocks.is_empty() {
            if active.reader.is_none() {
                self.publish_snapshot();
            }
            return;
        }
        let Some(mut writer) = active.writer.take() else {
            return;
        };
        let blocks = std::mem::take(&mut active.blocks);
        let write = move || {
            for (tag, block) in &blocks {
                writer.block(*tag, block)?;
            }
            Ok(writer)
        };
        self.defer(Thread::Pool, write, Engine::on_blocks_written);
    }

    fn on_blocks_written(&mut self, outcome: io::Result<SnapshotWriter>) {
        let writer = match outcome {
            Ok(writer) => writer,
            Err(error) => return self.abandon_snapshot(&error),
        };
        let Some(active) = &mut self.snapshots.active else {
            return;
        };
        active.writer = Some(writer);
        active.bytes = active.blocks.iter().map(|(_, block)| block.len()).sum();
        self.advance_file();
    }

    /// Publishes the snapshot after all blocks were written. A snapshot of one shard may hold a part of a record, whose
    /// other parts must be durable in the log first.
    fn publish_snapshot(&mut self) {
        let Some(active) = &self.snapshots.active else {
            return;
        };
        if active.error.is_some() {
            return self.discard_snapshot();
        }
        if !self.is_durable(active.started) {
            return;
        }
        let active = self.snapshots.active.as_mut();
        if let Some(writer) = active.and_then(|active| active.writer.take()) {
            self.defer(
                Thread::Pool,
                move || writer.finish(),
                Engine::on_snapshot_published,
            );
        }
    }

    /// Drops a snapshot that is invalid.
    fn discard_snapshot(&mut self) {
        let has_writer = |active: &mut Active| active.writer.is_some();
        let Some(active) = self.snapshots.active.take_if(has_writer) else {
            return;
        };
        // A replaced shard is no failure: it has a snapshot or a tombstone of its own.
        if let Some(error) = &active.error
            && !matches!(error, ReadError::Replaced)
        {
            return self.retry_later(&active.target, &error.to_string());
        }
        if let Target::Backup(..) = active.target {
            self.finish_backup(Err(BackupError::Incomplete));
        }
        self.begin_next();
    }

    fn finish_backup(&mut self, result: Result<(), BackupError>) {
        if let Some(backup) = self.snapshots.queue.backups.pop_front() {
            let finished = Event::BackupFinished(backup.name, result);
            self.events.push_back(finished);
        }
    }

    fn on_snapshot_published(&mut self, outcome: io::Result<u64>) {
        let bytes = match outcome {
            Ok(bytes) => bytes,
            Err(error) => return self.abandon_snapshot(&error),
        };
        failpoint::reach(Point::SnapshotPublished);
        let Some(active) = self.snapshots.active.take() else {
            return;
        };
        let took_ms = self.clock.now.saturating_sub(active.started) / 1_000_000;
        let keys = active.keys;
        self.snapshots.last = LastSnapshot {
            failed: false,
            took_ms,
            bytes,
            keys,
        };
        match active.target {
            Target::Snapshot(shard, index) => {
                log::debug!(
                    "shard {shard}: snapshot up to index {index}: {keys} keys, {bytes} bytes, {took_ms} ms"
                );
                self.snapshots.has_finished = true;
                // If the replica was removed while this file was synced, its tombstone follows.
                if self.keyspace.is_absent(shard) && active.error.is_none() {
                    self.log.segments.forget(shard);
                }
                let size = SavedSize {
                    file_bytes: bytes,
                    ..active.size
                };
                self.on_shard_saved(shard, index, Some(size));
            }
            Target::Backup(QueuedBackup { name, .. }) => {
                log::info!("backup {name}: {keys} keys, {bytes} bytes, {took_ms} ms");
                self.finish_backup(Ok(()));
            }
        }
        self.begin_next();
    }

    /// Notes a snapshot that was received from a shard's leader and has replaced the shard.
    pub(in crate::engine) fn record_installed(&mut self, shard: u16, index: u64) {
        self.on_shard_replaced(shard);
        if self.snapshots.files.is_some() {
            self.note_cutoff(shard);
            self.on_shard_saved(shard, index, None);
        }
    }

    /// Removes the log segments and older snapshots that a new snapshot replaces.
    fn on_shard_saved(&mut self, shard: u16, index: u64, size: Option<SavedSize>) {
        let since = self.clock.now;
        self.snapshots
            .saved
            .insert(shard, Saved { index, since, size });
        let saved = self.snapshots.saved.iter();
        self.recycle_log(
            saved
                .map(|(&shard, saved)| (shard, saved.index))
                .collect_map(),
        );
        failpoint::reach(Point::LogTruncated);
        let Some(files) = &self.snapshots.files else {
            return;
        };
        let (disk, history_ms) = (Arc::clone(&files.disk), self.history_ms());
        let count = self.tiering.snapshots_of(shard);
        self.defer(
            Thread::Pool,
            move || remove_older(&*disk, shard, index, history_ms),
            move |engine, removed| match removed {
                // They are removed after the next snapshot.
                Err(error) if is_full(&error) => log::warn!("cannot remove old snapshots: {error}"),
                Err(error) => engine.fail_disk(&error),
                Ok(()) => engine.tiering.on_older_removed(shard, count, index),
            },
        );
    }

    /// Gives up the snapshot after an error.
    fn abandon_snapshot(&mut self, error: &io::Error) {
        let Some(active) = self.snapshots.active.take() else {
            return;
        };
        if let Some(reader) = active.reader {
            self.cancel_reader(reader);
        }
        // An error of another file system does not concern the log.
        let files = self.snapshots.files.as_ref();
        if matches!(active.target, Target::Backup(_))
            && files.is_some_and(|it| it.backups.device() != it.disk.device())
        {
            return self.retry_later(&active.target, &error.to_string());
        }
        if !is_full(error) {
            return self.fail_disk(error);
        }
        self.retry_later(&active.target, &error.to_string());
        self.on_disk_full(error);
    }

    /// Reports a snapshot or backup that has failed, and pauses before the next one.
    fn retry_later(&mut self, target: &Target, reason: &str) {
        log::warn!(
            "snapshot failed: {reason}; retrying in {} s",
            RETRY_PAUSE.as_secs()
        );
        let snapshots = &mut self.snapshots;
        snapshots.last.failed = true;
        snapshots.paused_until = self.clock.now + RETRY_PAUSE.as_nanos() as Nanos;
        match *target {
            Target::Snapshot(shard, _) => snapshots.requeue(shard),
            Target::Backup(..) => self.finish_backup(Err(BackupError::Incomplete)),
        }
        if std::mem::take(&mut self.snapshots.queue.has_waiter) {
            self.events.push_back(Event::SnapshotsFinished(false));
        }
    }
}
