//! The engine: all shards of a node, their log and their snapshots. It names no client, no connection and no socket.
//!
//! ```text
//!   caller ── push(command) ─▶ batches ─▶ Raft ─▶ log record of all shards ─▶ disk
//!     ▲                                    │ ▲ messages                        │ persisted
//!     └── Event::Finished(commands) ◀── committed ◀─────────────────────────────┘
//! ```
//!
//! The engine does no I/O on the caller's thread beyond small writes, reads no clock and never calls up. Like etcd
//! raft's `Ready`, [`Engine::poll`] returns one [`Event`] at a time, and the caller acts on it before it polls again.
//! Work for other threads is an event too: the caller runs the [`Job`] and gives its result to [`Engine::complete`].
//!
//! A write is answered when it is as durable as `--sync` demands, on a majority of its shard's replicas, and applied.
//! Everything that arrives while a record is being written goes into the next record: one sync carries the writes of
//! many clients (group commit). The record holds the data of all shards, so that a command over several shards of a
//! standalone node is in the log completely or not at all. Reads do not wait: they see what has been applied; in a
//! cluster only while the leader's lease is valid.
//!
//! - [`keyspace`]: the shards, and which one holds a key.
//! - [`proposal`]: from commands to changes in the log.
//! - [`batches`]: commands that wait for the log.
//! - [`clock`]: the time by which keys expire.
//! - [`log_writer`]: records on their way to the disk.
//! - [`snapshots`]: snapshots and backups.
//! - [`eviction`]: the choice of keys to remove for lack of memory.
//! - [`recovery`]: from the files of a data directory to shards in memory.

pub mod batches;
mod clock;
pub mod eviction;
pub mod keyspace;
pub mod log_writer;
mod overlay;
pub mod proposal;
pub mod recovery;
pub mod snapshots;

use std::collections::VecDeque;

use bytes::Bytes;

use crate::command::data::Time;
use crate::reactor::timer::Nanos;
use crate::shard::Clocks;
use crate::shard::recovery::Recovery;
use crate::shard::section::{Base, RecordBuffer, RecordData};
use crate::store::HashSeed;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{META, shard_name};

use batches::{Batches, Committed, PendingCommand};
use clock::Clock;
use keyspace::{DbKey, KeyChanges, Keyspace};
use log_writer::LogWriter;
use log_writer::space::Room;
use recovery::{Loaded, Progress, Startup};
use snapshots::{BackupError, Snapshots};

/// Shards that are swept for expired keys in one tick.
const SWEEP_SHARDS: usize = 4;
/// Tables that are emptied in each. A sweep examines up to 64 times as many, each a cache miss: 8,192 in a tick take
/// about a millisecond, and ten million keys are examined in less than a second.
const SWEEP_TABLES_MAX: usize = 32;

/// The thread that a job runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Thread {
    /// The caller's own: the job is short.
    Loop,
    /// The disk thread, which runs its jobs in order.
    Disk,
    /// Any thread of the pool.
    Pool,
}

/// The result of a job, for [`Engine::complete`].
pub type Completion<T> = Box<dyn FnOnce(&mut Engine<T>) + Send>;

/// Work that the caller runs for the engine.
pub struct Job<T> {
    /// Where it runs.
    pub thread: Thread,
    /// The work.
    pub run: Box<dyn FnOnce() -> Completion<T> + Send>,
}

/// The result of a batch of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The changes are committed: the caller applies them and answers.
    Committed,
    /// Rejected because the disk is full. Nothing was done.
    NoSpace,
    /// Another node leads the shard. Nothing was done.
    NotLeader,
    /// Another node leads the shard and may have committed the changes.
    Unknown,
}

/// A log entry that is applied.
pub struct AppliedEntry {
    /// Number of the shard.
    pub shard: u16,
    /// Index in the shard's log.
    pub index: u64,
    /// Term of its leader.
    pub term: u64,
    /// When it was proposed, in Unix milliseconds.
    pub at_ms: u64,
    /// Its encoded changes.
    pub changes: Bytes,
}

/// What the caller has to do.
pub enum Event<T> {
    /// Run a job.
    Run(Job<T>),
    /// Poll again at this time.
    WakeAt(Nanos),
    /// Call [`Engine::continue_snapshot`] in the next turn.
    ContinueSnapshot,
    /// Finish commands: apply their changes if they are committed, and answer.
    Finished(Vec<PendingCommand<T>>, Outcome),
    /// Acknowledge the commands with [`PendingCommand::ack_on_leader`], then [give them back](Batches::put_back) to the
    /// batch with this key.
    Persisted(usize, Vec<PendingCommand<T>>),
    /// An entry of a shard is applied. Only while [`Engine::reports_entries`] is set.
    Applied(AppliedEntry),
    /// The cluster map in the meta shard has changed.
    MapChanged,
    /// A snapshot from the leader has replaced a shard.
    SnapshotInstalled(u16),
    /// All requested snapshots are done (true) or failed.
    SnapshotsFinished(bool),
    /// The backup with this name is done or failed.
    BackupFinished(String, Result<(), BackupError>),
    /// All data are in memory.
    Loaded(Loaded),
    /// A write or sync took this long, at least a millisecond.
    DiskLatency(Nanos),
    /// The node must stop, for this reason.
    Fatal(String),
}

/// The log record that gathers and the one that is being written.
struct InflightRecord {
    /// The open record.
    open: RecordData,
    /// Its number, counted from 1.
    number: u64,
    /// Number of the record that is being written.
    writing: Option<u64>,
    /// When its write started.
    since: Nanos,
    /// Commands that wait for it.
    commands: usize,
}

impl InflightRecord {
    /// Closes the open record. Returns its number.
    fn close(&mut self) -> u64 {
        self.number += 1;
        self.number - 1
    }
}

/// All shards of a node, their log and their snapshots. `T` is the caller's ticket for a command.
pub struct Engine<T> {
    /// The shards.
    pub keyspace: Keyspace,
    /// Commands that wait for the log.
    pub batches: Batches<T>,
    /// The log writer.
    pub log: LogWriter,
    /// Snapshots and backups.
    pub snapshots: Snapshots,
    /// Changed keys since the caller last took them, and counters.
    pub changes: KeyChanges,
    /// Whether applied entries are reported as [`Event::Applied`].
    pub reports_entries: bool,
    startup: Startup,
    record: InflightRecord,
    /// Shards with committed entries to apply; true: the last pass, after which the shard is finished.
    applying: VecDeque<(usize, bool)>,
    events: VecDeque<Event<T>>,
    clock: Clock,
    hash_seed: HashSeed,
}

impl<T: 'static> Engine<T> {
    /// An engine without keys that persists nothing.
    pub fn new(keyspace: Keyspace, hash_seed: HashSeed) -> Engine<T> {
        Engine {
            batches: Batches::new(keyspace.shards().len()),
            keyspace,
            log: LogWriter::none(),
            snapshots: Snapshots::none(),
            changes: KeyChanges::default(),
            reports_entries: false,
            startup: Startup::default(),
            record: InflightRecord {
                open: RecordData::default(),
                number: 1,
                writing: None,
                since: 0,
                commands: 0,
            },
            applying: VecDeque::new(),
            events: VecDeque::new(),
            clock: Clock::default(),
            hash_seed,
        }
    }

    /// The time by which keys expire, in Unix milliseconds.
    pub fn at_ms(&self) -> u64 {
        self.clock.at_ms
    }

    /// Whether a key no longer exists, or the time until which its fields exist has passed.
    pub fn has_expired(&self, (db, key): &DbKey, until_ms: u64) -> bool {
        let at_ms = self.at_ms();
        at_ms > until_ms || !self.keyspace.exists(*db, key, at_ms)
    }

    /// The time for commands that are parsed now.
    pub fn time(&self) -> Time {
        Time {
            at_ms: self.clock.at_ms,
            ahead_ms: self.clock.ahead_ms(),
            random: self.clock.random(),
        }
    }

    /// The present time according to the clocks, in Unix milliseconds.
    pub fn unix_ms(&self) -> u64 {
        self.clock.unix_ms
    }

    /// Sets the present time, once per turn: this node's own clocks, and the Unix time that is valid in its cluster.
    pub fn set_time(&mut self, now: Nanos, wall_ms: u64, unix_ms: u64) {
        self.clock.set(now, wall_ms, unix_ms);
        // Reads of a standalone node remove expired keys. In a cluster only time stamps in the log do.
        if !self.batches.is_split() && !self.is_loading() {
            self.clock.keep(self.clock.at_ms);
        }
    }

    /// The clocks of this node when the monotonic one shows `now`, for [`Keyspace::can_read`].
    pub fn clocks(&self, now: Nanos) -> Clocks {
        self.clock.clocks(now)
    }

    /// The seed of all hash tables of the cluster. Secret: a client that knew it could choose keys that collide.
    pub fn hash_seed(&self) -> HashSeed {
        self.hash_seed
    }

    /// Sets the seed of new hash tables. The caller rehashes the shards.
    pub fn set_hash_seed(&mut self, seed: HashSeed) {
        self.hash_seed = seed;
    }

    /// Whether data are being loaded.
    pub fn is_loading(&self) -> bool {
        self.startup.is_loading()
    }

    /// Progress of loading, if data are being loaded.
    pub fn loading_progress(&self) -> Option<&Progress> {
        self.startup.progress()
    }

    /// Whether no command is pending and the log is at rest.
    pub fn is_at_rest(&self) -> bool {
        let has_record = !self.record.open.is_empty() || self.record.writing.is_some();
        self.batches.is_empty() && !has_record && self.log.is_at_rest()
    }

    /// Writes since all shards were last saved.
    pub fn unsaved_writes(&self) -> u64 {
        let saved = self.snapshots.saved_writes;
        self.changes.writes.saturating_sub(saved)
    }

    /// Replaces the keyspace of a node that holds no data by one with this number of shards, all absent, which hash
    /// with `seed`. Returns false if nothing changes or the node holds data.
    pub fn reshape(&mut self, shards: u16, seed: HashSeed) -> bool {
        let has_data = self.keyspace.replicas().next().is_some();
        if (self.keyspace.count(), self.hash_seed) == (shards, seed) || has_data {
            return false;
        }
        self.hash_seed = seed;
        self.keyspace = Keyspace::absent(shards, seed);
        self.batches.set_shards(usize::from(shards) + 1);
        self.snapshots
            .set_shards(&self.keyspace.numbers(), self.clock.now);
        true
    }

    /// Creates the first replica of a shard. Returns the number of the log record that holds it.
    pub fn bootstrap_replica(&mut self, number: u16, base: &Base) -> u64 {
        let mut recovery = Recovery::new(number, self.hash_seed);
        recovery.apply_base(base).expect("a new replica has no log");
        recovery.write_base(base, self.record.open.bytes());
        let mut shard = recovery.finish();
        shard.end_vote_delay();
        self.keyspace.replace(number, shard);
        self.record.number
    }

    /// Whether a log record is as durable as `--sync` demands.
    pub fn is_persisted(&self, record: u64) -> bool {
        let is_written = |writing| record < writing;
        record < self.record.number && self.record.writing.is_none_or(is_written)
    }

    /// Removes this node's replica of a shard.
    pub fn remove_replica(&mut self, number: u16) {
        let held = self.keyspace.remove_replica(number, self.hash_seed);
        self.keyspace.defer_free(Some(held));
        self.snapshots.on_shard_replaced(number);
        self.snapshots.queue_removed(number);
    }

    /// Runs `work` on another thread, then `then` with its result.
    fn defer<R: Send + 'static>(
        &mut self,
        thread: Thread,
        work: impl FnOnce() -> R + Send + 'static,
        then: impl FnOnce(&mut Engine<T>, R) + Send + 'static,
    ) {
        let run = move || -> Completion<T> {
            let result = work();
            Box::new(move |engine| then(engine, result))
        };
        let run = Box::new(run);
        self.events.push_back(Event::Run(Job { thread, run }));
    }

    /// Takes the result of a job. `now` is read after the job has ended.
    pub fn complete(&mut self, completion: Completion<T>, now: Nanos) {
        self.clock.now = now;
        completion(self);
    }

    /// Takes the result of a job that ran on the loop, within the current call, for `took`.
    pub fn complete_inline(&mut self, completion: Completion<T>, took: Nanos) {
        self.clock.now += took;
        completion(self);
    }

    /// Stops the node.
    fn fail(&mut self, reason: String) {
        self.events.push_back(Event::Fatal(reason));
    }

    /// Ten times a second: the log, snapshots and expired keys.
    pub fn tick(&mut self, now: Nanos, policy: &snapshots::Policy, sweeps: bool) {
        self.clock.now = now;
        self.clock.report();
        self.tick_log();
        self.tick_snapshots(policy);
        // While data are loaded, entries at the end of the log may concern keys that were alive at that time.
        if sweeps && !self.is_loading() {
            for _ in 0..SWEEP_SHARDS {
                let at_ms = self.clock.at_ms;
                self.keyspace
                    .sweep(at_ms, SWEEP_TABLES_MAX, &mut self.changes);
            }
        }
        self.free_removed();
    }

    /// Frees the memory of removed values on another thread.
    pub fn free_removed(&mut self) {
        let (removed, bytes) = self.keyspace.take_deferred_free();
        if !removed.is_empty() {
            let on_freed = move |engine: &mut Engine<T>, ()| engine.keyspace.on_freed(bytes);
            self.defer(Thread::Pool, move || drop(removed), on_freed);
        }
    }

    /// Once a second: writes the time into the log of a standalone node if keys have expired. If the clock is set back
    /// before the next start, time goes on from there, and these keys do not reappear.
    pub fn record_time(&mut self) {
        let can_write = self.log.is_ready() && !self.log.is_full();
        if self.batches.is_split() || self.is_loading() || !can_write {
            return;
        }
        let expired = self.changes.expired;
        if std::mem::replace(&mut self.clock.expired_before, expired) != expired {
            self.keyspace.record_time(self.clock.at_ms);
        }
    }

    /// The next event, after as much progress as is possible without the caller. `now` is the present time.
    pub fn poll(&mut self, now: Nanos) -> Option<Event<T>> {
        self.clock.now = now;
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            if self.is_loading() {
                return None;
            }
            let has_progress = match self.applying.is_empty() {
                true => self.advance(),
                false => self.apply_committed(),
            };
            if !has_progress {
                return None;
            }
        }
    }

    /// Moves pending commands on. Returns true if there was anything to do.
    fn advance(&mut self) -> bool {
        self.finish_stalled_reads();
        let has_proposed = self.propose_batches();
        let has_processed = self.process_ready();
        let has_written = self.write_record();
        self.report_persisted();
        let committed = self.keyspace.take_committed();
        // A batch over several shards is finished by its last entry. The entries after the others are applied in a
        // second pass.
        for is_last_pass in [false, true] {
            for &shard in &committed {
                self.applying.push_back((shard, is_last_pass));
            }
        }
        has_proposed
            || has_processed
            || has_written
            || !committed.is_empty()
            || !self.events.is_empty()
    }

    fn finish(&mut self, commands: Vec<PendingCommand<T>>, outcome: Outcome) {
        if !commands.is_empty() {
            self.events.push_back(Event::Finished(commands, outcome));
        }
    }

    /// Finishes reads that waited until this node knows that it still leads their shard.
    fn finish_stalled_reads(&mut self) {
        for shard in self.batches.stalled_shards() {
            let number = self.keyspace.shards()[shard].number();
            let is_leader = self.keyspace.is_leader(number);
            if is_leader && !self.keyspace.can_read(number, self.clocks(self.clock.now)) {
                continue;
            }
            // Another leader may commit the batches after a read, which must not see them.
            let last = self.batches.last_serial(shard);
            let is_due = |serial| is_leader || serial >= last;
            let reads = self.batches.take_stalled_reads(shard, is_due);
            let outcome = if is_leader {
                Outcome::Committed
            } else {
                Outcome::NotLeader
            };
            self.finish(reads, outcome);
        }
    }

    /// Proposes the commands that have gathered, unless a record is being written or the batch is held.
    fn propose_batches(&mut self) -> bool {
        let is_ready = self.record.writing.is_none() && self.log.is_ready();
        if !self.batches.has_open() || !is_ready || self.batches.is_held(self.clock.now) {
            return false;
        }
        let has_room =
            match self.room_for(self.keyspace.record_bytes_max() + self.record.open.len()) {
                Room::Enough => true,
                Room::Soon => return false,
                Room::None => false,
            };
        if !has_room {
            self.keyspace.rollback_all();
        }
        for lane in self.batches.take_busy() {
            let commands = self.batches.take_lane(lane);
            match has_room {
                true => self.propose_lane(lane, commands),
                false => self.finish(commands, Outcome::NoSpace),
            }
        }
        true
    }

    fn propose_lane(&mut self, lane: usize, commands: Vec<PendingCommand<T>>) {
        let at_ms = self.clock.at_ms;
        if !self.batches.is_split() {
            let entries = self.keyspace.propose_entries(at_ms);
            return match entries.is_empty() {
                true => self.finish_reads(lane, commands),
                false => self.begin_batch(commands, &entries),
            };
        }
        if !self.keyspace.shards()[lane].is_leader() {
            self.keyspace.rollback_shard(lane);
            return self.finish(commands, Outcome::NotLeader);
        }
        let has_changes = self.keyspace.shards()[lane].has_open_entry();
        let entries = self.keyspace.propose_entry(lane, at_ms);
        match entries.is_empty() {
            // Raft accepts nothing while the leadership is being transferred.
            true if has_changes => self.finish(commands, Outcome::NotLeader),
            true => self.finish_reads(lane, commands),
            false => self.begin_batch(commands, &entries),
        }
    }

    fn begin_batch(
        &mut self,
        commands: Vec<PendingCommand<T>>,
        entries: &[keyspace::progress::ProposedEntry],
    ) {
        failpoint::reach(Point::BatchProposed);
        self.batches.begin(commands, entries);
    }

    /// Commands that change nothing finish after the pending batches of their lane; without any, at once, if this node
    /// knows that it still leads the shard.
    fn finish_reads(&mut self, lane: usize, commands: Vec<PendingCommand<T>>) {
        let Err(commands) = self.batches.join(lane, commands) else {
            return;
        };
        let can_read = !self.batches.is_split() || {
            let number = self.keyspace.shards()[lane].number();
            let clocks = self.clocks(self.clock.now);
            !self.batches.has_stalled_reads(number) && self.keyspace.can_read(number, clocks)
        };
        match can_read {
            true => self.finish(commands, Outcome::Committed),
            false => self.batches.stall(lane, commands),
        }
    }

    /// Lets Raft process proposals, messages and persisted entries.
    fn process_ready(&mut self) -> bool {
        let number = self.record.number;
        let has_processed = match self.log.is_none() {
            true => self.keyspace.process_ready(None, number),
            false => (self.keyspace).process_ready(Some(&mut self.record.open), number),
        };
        for (shard, index) in self.keyspace.take_installed() {
            self.on_snapshot_installed(shard, index);
        }
        has_processed
    }

    /// The writes that wait for a replaced shard may be part of the snapshot or not.
    fn on_snapshot_installed(&mut self, shard: u16, index: u64) {
        log::info!(
            "shard {}: installed a snapshot up to index {index}",
            shard_name(shard)
        );
        self.fail_pending(shard);
        self.events.push_back(Event::SnapshotInstalled(shard));
        self.record_installed(shard, index);
        if shard == META {
            self.events.push_back(Event::MapChanged);
        }
    }

    /// Fails all commands that wait for entries of a shard: this node cannot learn their outcome.
    pub fn fail_pending(&mut self, shard: u16) {
        let index = self.keyspace.index_of(shard);
        let commands = self.batches.remove_all(index);
        self.finish(commands, Outcome::Unknown);
    }

    /// Hands the open record to the log writer, if that is ready.
    fn write_record(&mut self) -> bool {
        let is_ready = self.record.writing.is_none() && self.log.is_ready();
        if self.record.open.is_empty() || !is_ready {
            return false;
        }
        let record = std::mem::take(&mut self.record.open);
        let number = self.record.close();
        if self.log.is_none() {
            return false;
        }
        (self.record.writing, self.record.since) = (Some(number), self.clock.now);
        self.record.commands = self.batches.proposed();
        let last_indices = self.keyspace.begin_write();
        let is_vote = self.keyspace.take_has_vote();
        failpoint::reach(Point::RecordSubmitted);
        self.append_record(record, last_indices, is_vote);
        true
    }

    /// The record that was being written is as durable as `--sync` demands.
    fn on_record_persisted(&mut self) {
        let Some(number) = self.record.writing.take() else {
            return;
        };
        failpoint::reach(Point::RecordDurable);
        self.keyspace.on_persisted(number);
        failpoint::reach(Point::RaftNotified);
        if let Some(sync_ns) = self.log.sync_ns()
            && let Some(until) = self
                .batches
                .hold(self.record.commands, self.clock.now, sync_ns)
        {
            self.events.push_back(Event::WakeAt(until));
        }
    }

    /// Reports batches whose entries this node's log has, if their clients wait for this node only.
    fn report_persisted(&mut self) {
        let shards = self.keyspace.shards();
        let is_persisted = |shard: usize, index| index <= shards[shard].persisted_index();
        while let Some((batch, commands)) = self.batches.take_ack_on_leader(is_persisted) {
            self.events.push_back(Event::Persisted(batch, commands));
        }
    }

    /// Applies committed entries until the caller has to act.
    fn apply_committed(&mut self) -> bool {
        while let Some(&(shard, is_last_pass)) = self.applying.front() {
            if self.apply_shard(shard) {
                return true;
            }
            self.applying.pop_front();
            if is_last_pass {
                failpoint::reach(Point::ShardApplied);
                self.keyspace.finish_apply(shard);
                let shard = &self.keyspace.shards()[shard];
                let (at_ms, is_meta) = (shard.applied().at_ms, shard.number() == META);
                // Keys expire no earlier than in the log.
                self.clock.keep(at_ms);
                if is_meta {
                    self.events.push_back(Event::MapChanged);
                }
            }
        }
        true
    }

    /// Applies committed entries of a shard. Returns true if the caller has to apply the next one.
    fn apply_shard(&mut self, shard: usize) -> bool {
        while let Some((index, term)) = self.keyspace.next_committed(shard) {
            if self.reports_entries {
                self.report_entry(shard);
            }
            failpoint::reach(Point::EntryCommitted);
            match self.batches.on_committed(shard, index, term) {
                Committed::Unawaited => self.keyspace.apply_entry(shard, &mut self.changes),
                Committed::Incomplete => return false,
                Committed::Superseded(commands) => {
                    self.finish(commands, Outcome::NotLeader);
                    return true;
                }
                Committed::Finished(commands, proposed) => {
                    self.finish_batch(shard, commands, proposed, term);
                    return true;
                }
            }
        }
        false
    }

    fn report_entry(&mut self, shard: usize) {
        let shard = &self.keyspace.shards()[shard];
        let entry = shard.next_entry().filter(|entry| !entry.is_members);
        let applied = entry.map(|entry| AppliedEntry {
            shard: shard.number(),
            index: entry.index,
            term: entry.term,
            at_ms: entry.at_ms,
            changes: entry.changes.clone(),
        });
        self.events.extend(applied.map(Event::Applied));
    }

    /// Finishes a batch whose entries are committed. Its first `proposed` commands precede the entries in the log. The
    /// reads after them are valid as long as this node leads: only earlier writes can have been acknowledged.
    fn finish_batch(
        &mut self,
        lane: usize,
        mut commands: Vec<PendingCommand<T>>,
        proposed: usize,
        term: u64,
    ) {
        if commands.len() > proposed && self.batches.is_split() {
            let number = self.keyspace.shards()[lane].number();
            let clocks = self.clocks(self.clock.now);
            if !self.keyspace.can_read_at_term(number, term, clocks) {
                let later = commands.split_off(proposed);
                self.batches.stall(lane, later);
            }
        }
        self.finish(commands, Outcome::Committed);
    }
}
