//! The engine: all shards of a node, their log and their snapshots. It names no client, no connection and no socket.
//!
//! ```text
//!   caller ─ execute ─▶ store, open entries ─▶ Raft ─▶ log record of all shards ─▶ disk
//!     ▲    └ hold ────▶ batch                   │ ▲ messages                        │ persisted
//!     └──── Event::Finished(held) ◀─────── committed ◀──────────────────────────────┘
//! ```
//!
//! The engine does no I/O on the caller's thread beyond small writes, reads no clock and never calls up. Like etcd
//! raft's `Ready`, [`Engine::poll`] returns one [`Event`] at a time, and the caller acts on it before it polls again.
//! Work for other threads is an event too: the caller runs the [`Job`] and gives its result to [`Engine::complete`].
//!
//! A write is executed at once, and its reply is held until it is as durable as `--sync` demands, on a majority of its
//! shard's replicas. If that fails, it is undone. Everything that is executed while a record is being written goes into
//! the next record: one sync carries the writes of many clients (group commit). The record holds the data of all
//! shards, so that a command over several shards of a standalone node is in the log completely or not at all.
//!
//! - [`keyspace`]: the shards, and which one holds a key.
//! - [`interpreter`]: from data commands to operations on single keys.
//! - [`batches`]: what waits for the log.
//! - [`delay`]: whether the next batch waits for more writes.
//! - [`clock`]: the time by which keys expire.
//! - [`log_writer`]: records on their way to the disk.
//! - [`readers`]: the keys of shards as of one moment. [`snapshots`]: snapshots and backups.
//! - [`marks`]: the keys that have changed since a client's mark. [`key_search`]: KEYS in slices.
//! - [`apply_limit`]: the memory that the entries of other leaders may take.
//! - [`eviction`]: the choice of keys to remove for lack of memory.
//! - [`recovery`]: from the files of a data directory to shards in memory.

mod apply;
pub mod apply_limit;
pub mod batches;
pub mod borrowed;
mod clock;
pub mod cold_reads;
pub mod cursor;
mod delay;
pub mod eviction;
mod founding;
mod growth;
pub mod histogram;
mod history;
pub mod interpreter;
pub mod key_search;
pub mod keyspace;
pub mod log_writer;
pub mod marks;
pub mod readers;
mod received;
pub mod recovery;
pub mod remote;
mod reruns;
mod shard_sets;
pub mod snapshots;
mod spills;
pub mod startup;
pub mod tiering;
pub mod tiers;
pub mod transcript;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::command::data::Time;
use crate::directory::repair::Remains;
use crate::disk::Damage;
use crate::reactor::timer::Nanos;
use crate::shard::recovery::Recovery;
use crate::shard::section::{Base, RecordBuffer, RecordData};
use crate::shard::state::Clocks;
use crate::store::HashSeed;
use crate::store::cold::prefetch::{ColdValue, PinnedValues};
use crate::testing::failpoint::{self, Point};

use batches::{Batch, Batches, Outcome};
use clock::Clock;
use delay::Delay;
use keyspace::{DbKey, KeyChanges, Keyspace};
use log_writer::LogWriter;
use log_writer::Room;
use log_writer::job::ShortWrite;
use readers::{Consumer, Delivery, ReaderId, Readers};
use snapshots::{BackupError, Snapshots};
use startup::{Loaded, Progress, Startup};

/// Tables that one sweep empties. A sweep examines up to 64 times as many, each a cache miss: 8,192 in a tick take
/// about a millisecond, and ten million keys are examined in less than a second.
const SWEEP_TABLES_MAX: usize = 32;

/// The thread that a job runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Thread {
    /// The disk thread, which runs its jobs in order.
    Disk,
    /// Any thread of the pool.
    Pool,
    /// Any of the threads that read cold values.
    Reads,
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
    /// Write a record on the caller's own thread.
    Write(ShortWrite),
    /// Poll again at this time.
    WakeAt(Nanos),
    /// Call [`Engine::continue_reader`] in the next turn.
    ContinueReader(ReaderId, Consumer),
    /// Give the result of a pull to the consumer of a reader.
    Delivered(ReaderId, Consumer, Delivery),
    /// A batch has ended: release or replace what it holds.
    Finished(T, Outcome),
    /// An entry of a shard is applied. Only while [`Engine::reports_entries`] is set.
    Applied(AppliedEntry),
    /// The cluster map in the meta shard has changed.
    MapChanged,
    /// Keys may have other owners.
    LayoutChanged,
    /// A snapshot from the leader has replaced a shard.
    SnapshotInstalled(u16),
    /// All requested snapshots are done (true) or failed.
    SnapshotsFinished(bool),
    /// The backup with this name is done or failed.
    BackupFinished(String, Result<(), BackupError>),
    /// All data are in memory.
    Loaded(Box<Loaded>),
    /// The data directory of a member is damaged. Loading continues with [`Engine::begin_again`].
    Damaged(Damage, Box<Remains>),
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
    /// Whether it has a batch for which commands wait.
    has_commands: bool,
    /// Whether the open record has a batch.
    has_open_batch: bool,
    /// Number of the record with which a standalone node has become a cluster.
    founding: Option<u64>,
}

impl InflightRecord {
    /// Closes the open record. Returns its number.
    fn close(&mut self) -> u64 {
        self.number += 1;
        self.number - 1
    }
}

/// All shards of a node, their log and their snapshots. `T` is what the caller holds back for a batch.
pub struct Engine<T> {
    /// The shards.
    pub keyspace: Keyspace,
    /// What waits for the log.
    pub batches: Batches<T>,
    /// The log writer.
    pub log: LogWriter,
    /// Snapshots and backups.
    pub snapshots: Snapshots,
    /// Replaced snapshots and segments of the log.
    pub history: snapshots::History,
    /// Changed keys since the caller last took them, and counters.
    pub changes: KeyChanges,
    /// Whether applied entries are reported as [`Event::Applied`].
    pub reports_entries: bool,
    /// By the id of their client.
    pub marks: BTreeMap<u64, marks::Marked>,
    /// The running KEYS commands, by a random id.
    pub key_searches: BTreeMap<u64, key_search::KeySearch>,
    /// Milliseconds of a write or sync after which the disk counts as impaired; 0: never.
    pub slow_disk_ms: u64,
    /// By shard: the bytes that a majority of its replicas can still log, if their disks are full.
    pub replica_room: BTreeMap<u16, usize>,
    /// Whether a batch was rejected for lack of that space since the last tick. The next one then waits: some units run
    /// again at once.
    pub has_denied_room: bool,
    /// The reads of cold values.
    pub cold_reads: tiers::reads::ColdReads,
    /// The memory of the keys within which a snapshot of the leader is loaded; `None`: its values are not spilled.
    pub hot_bytes_max: Option<usize>,
    readers: Readers,
    startup: Startup,
    tiering: tiers::Tiering,
    spills: tiers::searches::Spills,
    record: InflightRecord,
    events: VecDeque<Event<T>>,
    clock: Clock,
    delay: Delay,
    hash_seed: HashSeed,
}

impl<T: Default + 'static> Engine<T> {
    /// An engine without keys that persists nothing.
    pub fn new(keyspace: Keyspace, hash_seed: HashSeed) -> Engine<T> {
        let mut batches = Batches::default();
        batches.set_shards(keyspace.shards().len());
        Engine {
            batches,
            keyspace,
            log: LogWriter::none(),
            snapshots: Snapshots::none(),
            history: snapshots::History::default(),
            changes: KeyChanges::default(),
            reports_entries: false,
            marks: BTreeMap::new(),
            key_searches: BTreeMap::new(),
            slow_disk_ms: 0,
            replica_room: BTreeMap::new(),
            has_denied_room: false,
            readers: Readers::default(),
            startup: Startup::default(),
            cold_reads: tiers::reads::ColdReads::default(),
            hot_bytes_max: None,
            tiering: tiers::Tiering::default(),
            spills: tiers::searches::Spills::default(),
            record: InflightRecord {
                open: RecordData::default(),
                number: 1,
                writing: None,
                since: 0,
                has_commands: false,
                has_open_batch: false,
                founding: None,
            },
            events: VecDeque::new(),
            clock: Clock::default(),
            delay: Delay::default(),
            hash_seed,
        }
    }

    /// The time by which keys expire, in Unix milliseconds.
    pub fn at_ms(&self) -> u64 {
        self.clock.at_ms
    }

    /// Whether a key no longer exists after all writes so far, or the time until which its fields exist has passed.
    pub fn has_expired(&self, (db, key): &DbKey, until_ms: u64) -> bool {
        let at_ms = self.at_ms();
        at_ms > until_ms || !self.keyspace.exists(*db, key, at_ms)
    }

    /// The time for commands that are parsed now.
    #[inline(always)]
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

    /// The Unix time in microseconds when the monotonic clock shows `now`.
    pub fn unix_us(&self, now: Nanos) -> u64 {
        self.clock.unix_us(now)
    }

    /// The Unix time of the current unit in microseconds. As in Redis, it stands still in a transaction or script.
    pub fn unit_us(&mut self, now: Nanos) -> u64 {
        let unix_us = self.clock.unix_us(now);
        *self.clock.unit_us.get_or_insert(unix_us)
    }

    /// Sets the present time, once per turn: this node's own clocks, and the Unix time that is valid in its cluster.
    pub fn set_time(&mut self, now: Nanos, wall_ms: u64, unix_ms: u64) {
        self.clock.align_micros(now, unix_ms);
        self.set_milliseconds(now, wall_ms, unix_ms);
    }

    fn set_milliseconds(&mut self, now: Nanos, wall_ms: u64, unix_ms: u64) {
        // Entries that are not committed have this time already.
        if !self.batches.is_empty() || self.keyspace.has_open() {
            self.clock.keep(self.clock.at_ms);
        }
        self.clock.set(now, wall_ms, unix_ms);
        self.delay
            .advance(now, self.batches.proposed_commands() > 0);
        // Reads of a standalone node remove expired keys. In a cluster only time stamps in the log do.
        if !self.batches.is_split() && !self.is_loading() {
            self.clock.keep(self.clock.at_ms);
        }
    }

    /// Begins a unit: lets the time of a turn go on after slow commands. `now`: the monotonic clock.
    #[inline]
    pub fn advance_time(&mut self, now: Nanos) {
        self.clock.unit_us = None;
        if let Some((now, wall_ms, unix_ms)) = self.clock.advanced(now) {
            self.set_milliseconds(now, wall_ms, unix_ms);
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
        self.batches.is_empty() && !self.keyspace.has_open() && !has_record && self.log.is_at_rest()
    }

    /// The batch with the latest uncommitted writes of a shard, to which the caller adds this many commands and bytes.
    /// `None` if there are no such writes.
    #[inline]
    pub fn hold(&mut self, shard: u16, commands: usize, bytes: usize) -> Option<&mut Batch<T>> {
        let index = self.keyspace.index_of(shard);
        let is_open = match self.batches.is_split() {
            true => self.keyspace.shards()[index].has_open_entry(),
            false => self.keyspace.has_open(),
        };
        self.delay.on_arrived(if is_open { commands } else { 0 });
        self.batches.add(index, is_open, commands, bytes)
    }

    /// Whether a shard has no batch.
    pub fn is_idle(&self, shard: u16) -> bool {
        let index = self.keyspace.index_of(shard);
        !self.batches.is_busy(index) && !self.keyspace.shards()[index].has_open_entry()
    }

    /// Bytes of uncommitted entries, their undo records, and what is held for them.
    #[inline]
    pub fn uncommitted_bytes(&self) -> usize {
        self.keyspace.uncommitted_bytes() + self.batches.bytes()
    }

    /// Bytes of memory of the records that are not on the disk yet.
    pub fn unwritten_bytes(&self) -> usize {
        self.record.open.memory_bytes() + self.log.queued_memory_bytes()
    }

    /// What the next batch holds that waits for this node's log only, if that has its entries.
    #[inline(always)]
    pub fn next_persisted(&mut self) -> Option<&mut T> {
        let shards = self.keyspace.shards();
        self.batches
            .next_persisted(|shard, index| index <= shards[shard].persisted_index())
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
        self.on_shard_replaced(number);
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

    /// Stops the node.
    fn fail(&mut self, reason: String) {
        self.events.push_back(Event::Fatal(reason));
    }

    /// Ten times a second: the log, snapshots and value files.
    pub fn tick(&mut self, now: Nanos, policy: &snapshots::Policy) {
        self.clock.now = now;
        self.clock.report();
        self.tick_log();
        self.tick_snapshots(policy);
        self.tick_tiering();
    }

    /// Removes some expired keys of the next shard.
    pub fn sweep(&mut self) {
        // While data are loaded, entries at the end of the log may concern keys that were alive at that time.
        if !self.is_loading() {
            let at_ms = self.clock.at_ms;
            let bytes_max = self.tiering.cache_bytes / usize::from(self.keyspace.count());
            let mut bytes = 0;
            let reads = &mut self.cold_reads;
            let pin = &mut |value: ColdValue, pinned: &mut PinnedValues| {
                // The first value may exceed the share of its shard.
                let has_room = bytes <= bytes_max;
                bytes += value.bytes();
                if has_room {
                    reads.pin(value, pinned);
                }
                has_room
            };
            self.keyspace
                .sweep(at_ms, SWEEP_TABLES_MAX, &mut self.changes, pin);
        }
    }

    /// Frees the memory of removed values on another thread.
    pub fn free_removed(&mut self) {
        let (removed, bytes) = self.keyspace.take_deferred_free();
        if !removed.is_empty() {
            let on_freed = move |engine: &mut Engine<T>, ()| engine.keyspace.on_freed(bytes);
            self.defer(Thread::Pool, move || drop(removed), on_freed);
        }
    }

    /// Proposes time stamps in the shards whose expired keys wait for one. No later write may have an earlier time.
    pub fn propose_timestamps(&mut self) {
        if self.keyspace.propose_timestamp(self.clock.at_ms) {
            self.clock.keep(self.clock.at_ms);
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

    /// Whether [`poll`](Self::poll) may do anything. Most turns need no call, and so no reading of the clock.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.events.is_empty()
            || self.keyspace.has_work()
            || !self.record.open.is_empty()
            || self.delay.is_waiting()
            || self.cold_reads.has_job()
    }

    /// The next event, after as much progress as is possible without the caller. `now` is the present time.
    pub fn poll(&mut self, now: Nanos) -> Option<Event<T>> {
        self.clock.now = now;
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            if !self.has_work() || self.is_loading() || !self.advance() {
                return None;
            }
        }
    }

    /// Moves the batches on. Returns true if there was anything to do.
    fn advance(&mut self) -> bool {
        while let Some(shard) = self.keyspace.take_undone() {
            if self.batches.is_split() {
                self.discard_open(shard, Outcome::NotLeader);
            }
        }
        let has_proposed = self.propose_batches();
        let has_processed = self.process_ready();
        let has_written = self.write_record();
        // A follower applies entries while the disk syncs the next ones: the leader waits only for the sync.
        let applies = !has_written && self.keyspace.has_committed();
        if applies {
            let committed = self.keyspace.take_committed();
            committed.iter().for_each(|&shard| self.apply_shard(shard));
            self.take_layouts(committed.into_iter());
        }
        if self.cold_reads.has_job() {
            self.start_reads();
        }
        let has_progress = has_proposed || has_processed || has_written || applies;
        if has_progress {
            self.keyspace.count_uncommitted();
        }
        has_progress || !self.events.is_empty()
    }

    /// Ends the open batch of a shard, whose writes were undone.
    fn discard_open(&mut self, shard: usize, outcome: Outcome) {
        let held = self.batches.discard_open(shard);
        self.events.push_back(Event::Finished(held, outcome));
    }

    /// Proposes the open entries, unless a record is being written or the batch is delayed.
    fn propose_batches(&mut self) -> bool {
        let is_ready = self.record.writing.is_none() && self.log.is_ready();
        self.delay
            .advance(self.clock.now, self.batches.proposed_commands() > 0);
        if !self.keyspace.has_open() || !is_ready || self.has_denied_room {
            return false;
        }
        if self.delay.until().is_some() {
            self.events
                .extend(self.delay.take_timer().map(Event::WakeAt));
            return false;
        }
        let has_room =
            match self.room_for(self.keyspace.record_bytes_max() + self.record.open.len()) {
                Room::Enough => true,
                Room::Soon => return false,
                Room::None => false,
            };
        let shards = self.keyspace.close_batch();
        let shards_per_lane = if self.batches.is_split() {
            1
        } else {
            shards.len()
        };
        for of_lane in shards.chunks(shards_per_lane.max(1)) {
            if !has_room || !self.take_replica_room(of_lane[0]) {
                of_lane
                    .iter()
                    .for_each(|&shard| self.keyspace.undo_open(shard));
                self.discard_open(of_lane[0], Outcome::NoSpace);
                continue;
            }
            self.raise_format(of_lane);
            let propose = |&shard: &usize| Some((shard, self.keyspace.propose(shard)?));
            match of_lane.iter().map(propose).collect() {
                Some(entries) => {
                    failpoint::reach(Point::BatchProposed);
                    self.batches.propose(self.clock.now, of_lane[0], entries);
                    self.record.has_open_batch = true;
                }
                // Raft accepts nothing while the leadership is being transferred.
                None => self.discard_open(of_lane[0], Outcome::NotLeader),
            }
        }
        true
    }

    /// Whether enough replicas of a shard can log its open entries. If so, their size is deducted from that space.
    fn take_replica_room(&mut self, index: usize) -> bool {
        let shard = &self.keyspace.shards()[index];
        let Some(room) = self.replica_room.get_mut(&shard.number()) else {
            return true;
        };
        let left = room.checked_sub(shard.record_bytes_max());
        *room = left.unwrap_or(*room);
        self.has_denied_room |= left.is_none();
        left.is_some()
    }

    /// Whether the disk of this node is full, or those of so many replicas of a shard that no majority has space.
    #[inline]
    pub fn lacks_space(&self, shard: u16) -> bool {
        self.log.is_full() || self.replica_room.contains_key(&shard)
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
            self.take_layouts([self.keyspace.index_of(shard)].into_iter());
        }
        has_processed
    }

    /// Ends all batches that wait for entries of a shard which this node no longer leads: it cannot learn their
    /// outcome.
    pub fn fail_pending(&mut self, shard: u16) {
        let index = self.keyspace.index_of(shard);
        while let Some(held) = self.batches.give_up(index) {
            self.events
                .push_back(Event::Finished(held, Outcome::Unknown));
        }
    }

    /// Hands the open record to the log writer, if that is ready.
    fn write_record(&mut self) -> bool {
        if self.keyspace.is_record_of_lenders() {
            let (now, number) = (self.clock.now, self.record.number);
            let timer = self.delay.gather(now, number, self.log.stats.last_ns);
            self.events.extend(timer.map(Event::WakeAt));
            if self.delay.is_gathering(now, number) {
                return false;
            }
        }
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
        self.record.has_commands =
            std::mem::take(&mut self.record.has_open_batch) && self.batches.proposed_commands() > 0;
        let last_indices = self.keyspace.begin_write();
        let must_sync = self.keyspace.take_must_sync();
        failpoint::reach(Point::RecordSubmitted);
        self.append_record(record, last_indices, must_sync);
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
        if let Some(sync_ns) = self.log.sync_ns().filter(|_| self.record.has_commands) {
            self.delay
                .on_synced(self.clock.now, sync_ns, self.batches.last_commit_ns);
        }
    }
}
