//! One shard: a Raft group and the store that its committed entries are applied to.
//!
//! ```text
//!   propose(op) ─▶ open entry ─ propose_entry ─▶ raft ─ process_ready ─▶ section of the record ─▶ disk
//!                                                                                                  │
//!   apply_next ◀─ committed entries ◀─────────── raft ◀─────────────── on_persisted ◀──────────────┘
//! ```
//!
//! - An *entry* holds all operations that were proposed to the shard between two batches, with one timestamp: a batch
//!   of a thousand writes costs Raft as much as a single write. Its index is the shard's logical clock.
//! - The store changes only when a committed entry is applied, in log order, by [`Shard::apply_next`]. Reads therefore
//!   see committed data only, and never wait for a write.
//! - Raft is TiKV's `raft` crate with asynchronous append: new entries are in memory ([`log`](self)) when raft reads
//!   them, and are acknowledged once they are persisted. Raft accesses neither the clock nor the disk nor the network.
//! - A replica that is alone in its group elects itself, needs no ticks, and commits what is persisted on its own disk.
//!   Larger groups exchange messages, which the caller transports.
//! - All replicas must remove the same keys. An expired key is removed only as of a timestamp in the log, so that no
//!   later entry finds it alive on one replica and expired on another. The time of a shard never runs backwards, even
//!   if the clocks of its leaders differ: the time of an entry is the latest timestamp in the log up to that entry.
//!
//! Submodules: [`fragment`] (long entries), [`group`](self) (the Raft state machine), `log` (raft's storage), `lease`
//! (linearizable reads on the leader), [`members`] (group membership), [`peer`] (encoding and validation of raft's
//! messages), [`replication`] (leadership, membership and snapshots), [`section`] (encoding of the log), [`meta`]
//! (metadata of snapshot files), [`recovery`] (restoring a shard from files).
//!
//! Sources: Ongaro & Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014); Ongaro's thesis,
//! 10.2.1 (writing to the leader's disk in parallel).

pub mod fragment;
mod group;
mod lease;
mod log;
pub mod members;
pub mod meta;
pub mod peer;
pub mod recovery;
pub mod replication;
pub mod section;

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use crate::command::encode::{self, Change};
use crate::command::op::{Effect, Op};
use crate::store::databases::Databases;
use crate::store::prefetch::Step;
use crate::store::usage::Tracking;
use crate::store::{DeferredFree, Entry, HashSeed, KeyHash, Source};
use crate::wire::reply::Reply;
use group::Group;
use members::Members;
use meta::Part;
use peer::change::check_change;
use recovery::Recovery;
use section::{HardState, RecordBuffer, STAMP_BYTES};

/// Replica id of a shard of which this node has no replica.
pub const NO_REPLICA: u64 = section::NUMBER_MAX;
/// Replica id on a node that does not belong to a cluster: the only member of each group.
pub const SOLE_REPLICA: u64 = 1;
/// Nanoseconds between two ticks of raft.
pub const TICK_NANOS: u64 = 100_000_000;
/// Election timeout in ticks. A replica's rank in its group adds to it.
pub const ELECTION_TICKS: usize = 10;

/// Largest initial capacity of an open entry, in bytes.
const OPEN_BYTES_FIRST: usize = 64 << 10;

/// Changes whose keys are prefetched together.
const PREFETCH_MAX: usize = 16;

/// The result of applying a change.
pub enum Applied {
    /// An operation on one key.
    One(Effect),
    /// The shard was emptied. The caller frees the old contents where that delays no request. Boxed to keep this type
    /// small, because every change returns it.
    Flushed(Box<DeferredFree>),
    /// These databases were exchanged.
    Swapped(u8, u8),
}

/// An entry that was proposed here.
struct Proposed {
    index: u64,
    term: u64,
    at_ms: u64,
    /// Hashes of the keys of its operations that were not prefetched yet.
    keys: std::vec::IntoIter<KeyHash>,
}

/// A contiguous range of slots: its log, and the keys that are stored in it.
pub struct Shard {
    number: u16,
    store: Databases,
    group: Group,
    /// The open entry: space for the timestamp, then the operations proposed since the last batch. Empty if there are
    /// none.
    open: Vec<u8>,
    /// Hashes of the keys of its operations.
    open_keys: Vec<KeyHash>,
    /// The entries that were proposed here and are not applied yet.
    proposed: VecDeque<Proposed>,
    /// Hashes of the keys of the next committed changes, which were prefetched.
    prefetched: VecDeque<KeyHash>,
    applied: AppliedState,
    /// Members and term, and the index of the entry that confirms them: see [`Shard::confirm_members`].
    confirming: Option<(Members, u64, u64)>,
    /// A complete snapshot of the leader, which raft has not installed yet.
    staged: Option<Recovery>,
    /// Contents of the store before a snapshot replaced them.
    replaced: Option<DeferredFree>,
}

/// The result of [`Shard::process_ready`]: what must be persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ready {
    /// Nothing.
    Nothing,
    /// The record: something was appended to it.
    Written,
    /// The record, which includes a term or vote of a group of several replicas: it must be synced whatever `--sync`
    /// is.
    Voted,
    /// The record; and a snapshot up to this index has replaced the log and the store.
    SnapshotInstalled(u64),
}

/// Both clocks of a node at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clocks {
    /// The monotonic clock, in nanoseconds.
    pub now: u64,
    /// The wall clock, in Unix milliseconds.
    pub wall_ms: u64,
}

/// The position of a store in its log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedState {
    /// Index of the last entry that is applied completely.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The latest timestamp up to that entry, in unix milliseconds.
    pub at_ms: u64,
}

impl Shard {
    /// An empty shard with a single replica and no files.
    pub fn new(number: u16, seed: HashSeed) -> Self {
        Recovery::new(number, seed).finish()
    }

    fn assemble(number: u16, store: Databases, group: Group, applied: AppliedState) -> Self {
        let mut shard = Shard {
            number,
            store,
            group,
            open: Vec::new(),
            open_keys: Vec::new(),
            proposed: VecDeque::new(),
            confirming: None,
            prefetched: VecDeque::new(),
            applied,
            staged: None,
            replaced: None,
        };
        shard.advance_expiry();
        shard
    }

    /// Changes the hash seed, and with it every [`KeyHash`]. No snapshot may be in progress.
    pub fn rehash(&mut self, seed: HashSeed) {
        self.store.rehash(seed);
        // Missing hashes of closed entries are computed when they are applied.
        self.prefetched.clear();
        for entry in &mut self.proposed {
            entry.keys = Default::default();
        }
        self.open_keys.clear();
        let mut rest = self.open.get(STAMP_BYTES..).unwrap_or_default();
        while let Ok((change, used)) = encode::decode(rest) {
            if let Change::One(op) = change {
                self.open_keys.push(self.store.hash(op.key));
            }
            rest = &rest[used..];
        }
    }

    /// Adds an operation to the open entry.
    pub fn propose(&mut self, op: &Op<'_>) {
        self.begin_entry();
        self.open_keys.push(self.store.hash(op.key));
        encode::encode_op(op, &mut self.open);
    }

    /// Adds a change without a key to the open entry.
    pub fn propose_change(&mut self, change: &Change<'_>) {
        self.begin_entry();
        encode::encode(change, &mut self.open);
    }

    fn begin_entry(&mut self) {
        if self.open.is_empty() {
            self.open.resize(STAMP_BYTES, 0);
        }
    }

    /// Whether anything was proposed since the last batch.
    pub fn has_open_entry(&self) -> bool {
        !self.open.is_empty()
    }

    /// Size of the open entry.
    pub fn open_bytes(&self) -> usize {
        self.open.len()
    }

    /// Shortens the open entry to an earlier value of [`open_bytes`](Self::open_bytes), which discards the operations
    /// proposed since.
    pub fn rollback_to(&mut self, bytes: usize) {
        self.open.truncate(bytes);
        let (mut rest, mut count) = (self.open.get(STAMP_BYTES..).unwrap_or_default(), 0);
        while let Ok((change, used)) = encode::decode(rest) {
            count += usize::from(matches!(change, Change::One(_)));
            rest = &rest[used..];
        }
        self.open_keys.truncate(count);
    }

    /// Proposes the open entry with the timestamp `at_ms`; returns its index and term. `None` if the entry is empty, or
    /// if this replica does not lead its group any more: then the operations are discarded.
    pub fn propose_entry(&mut self, at_ms: u64) -> Option<(u64, u64)> {
        if self.open.is_empty() {
            return None;
        }
        let next = Vec::with_capacity(self.open.len().min(OPEN_BYTES_FIRST));
        let mut data = std::mem::replace(&mut self.open, next);
        data[..STAMP_BYTES].copy_from_slice(&at_ms.to_le_bytes());
        let next = Vec::with_capacity(self.open_keys.len());
        let keys = std::mem::replace(&mut self.open_keys, next);
        let at = self.group.propose(Bytes::from(data))?;
        if self.proposed.is_empty() && self.group.committed().is_none() && self.is_alone() {
            self.store.set_settled(at_ms);
        }
        self.proposed.push_back(Proposed {
            index: at.0,
            term: at.1,
            at_ms,
            keys: keys.into_iter(),
        });
        Some(at)
    }

    /// Proposes an entry with nothing but a timestamp if expired keys cannot be removed without one; returns whether it
    /// did.
    pub fn propose_timestamp(&mut self, at_ms: u64) -> bool {
        if self.is_alone() || !self.is_leader() || !self.store.retains_expired(at_ms) {
            return false;
        }
        self.record_time(at_ms)
    }

    /// Proposes an entry with nothing but a timestamp, unless an entry is open, which will get one; returns whether it
    /// did.
    pub fn record_time(&mut self, at_ms: u64) -> bool {
        if self.has_open_entry() {
            return false;
        }
        self.begin_entry();
        self.propose_entry(at_ms).is_some()
    }

    /// Whether [`process_ready`](Self::process_ready) has something to do.
    pub fn has_ready(&self) -> bool {
        self.group.has_ready()
    }

    /// Processes the output of raft and appends what must be persisted to `record`, whose number is `number`. Once it
    /// is, the caller calls [`on_persisted`](Self::on_persisted). Without a record everything counts as persisted.
    pub fn process_ready(&mut self, record: Option<&mut dyn RecordBuffer>, number: u64) -> Ready {
        let staged = self.staged.as_ref().map(Recovery::applied);
        let ready = self.group.process_ready(record, number, staged);
        if matches!(ready, Ready::SnapshotInstalled(_)) {
            self.install_snapshot();
        }
        ready
    }

    /// Reports that all records up to this one are persisted. Raft then has more output.
    pub fn on_persisted(&mut self, record: u64) {
        self.group.on_persisted(record);
    }

    /// Index and term of the next entry that is committed and not applied.
    pub fn next_committed(&self) -> Option<(u64, u64)> {
        self.group
            .committed()
            .map(|entry| (entry.index, entry.term))
    }

    /// The next entry that is committed and not applied completely, with its remaining changes.
    pub fn next_entry(&self) -> Option<&section::Committed> {
        self.group.committed()
    }

    /// The time as of which [`apply_next`](Self::apply_next) will apply the next change. `None` if there is no
    /// committed change left.
    pub fn next_at_ms(&mut self) -> Option<u64> {
        while let Some(entry) = self.group.committed() {
            if !entry.is_members && !entry.changes.is_empty() {
                // An earlier leader may have had a clock that was ahead.
                return Some(entry.at_ms.max(self.applied.at_ms));
            }
            self.finish_entry();
        }
        None
    }

    /// Applies the next committed change, writes its reply, and passes its key and effect to `touched`. `None` if there
    /// is no committed change left.
    pub fn apply_next(
        &mut self,
        reply: &mut Reply<'_>,
        touched: impl FnOnce(&Op<'_>, Effect),
    ) -> Option<Applied> {
        let at_ms = self.next_at_ms()?;
        if self.prefetched.is_empty() {
            self.prefetch();
        }
        let entry = self.group.committed_mut()?;
        let (change, used) =
            encode::decode(&entry.changes).expect("committed entries were checked when received");
        let applied = match &change {
            Change::One(op) => {
                let hash = self.prefetched.pop_front();
                let hash = hash.unwrap_or_else(|| self.store.hash(op.key));
                let source = Source {
                    buffer: &entry.changes,
                    allocated: entry.allocated,
                };
                let effect = match self.store.keeps_next_reply() {
                    true => self.store.apply_kept(op, at_ms, reply),
                    false => (self.store).apply_hashed(hash, op, Some(source), at_ms, reply),
                };
                touched(op, effect);
                Applied::One(effect)
            }
            Change::Flush => Applied::Flushed(Box::new(self.store.clear())),
            Change::FlushDatabase(db) => Applied::Flushed(Box::new(self.store.clear_one(*db))),
            Change::SwapDatabases(one, other) => {
                self.store.swap(*one, *other);
                Applied::Swapped(*one, *other)
            }
            Change::Reply(id, reply) => {
                self.store.keep_reply(*id, reply, at_ms);
                Applied::One(Effect::default())
            }
            Change::Transaction(transaction) => {
                // Its operations follow in the same entry.
                self.store.begin_transaction(*transaction);
                entry.changes.advance(used);
                return self.apply_next(reply, touched);
            }
        };
        entry.changes.advance(used);
        if entry.changes.is_empty() {
            self.finish_entry();
        }
        Some(applied)
    }

    /// Prefetches the memory that the next changes of the first committed entry will access, so that their cache misses
    /// overlap.
    fn prefetch(&mut self) {
        let Some(entry) = self.group.committed() else {
            return;
        };
        let own = self.proposed.front_mut();
        if let Some(own) = own.filter(|own| (own.index, own.term) == (entry.index, entry.term)) {
            self.prefetched.extend(own.keys.by_ref().take(PREFETCH_MAX));
        }
        let mut rest = match self.prefetched.is_empty() {
            true => &entry.changes[..],
            false => &[],
        };
        while self.prefetched.len() < PREFETCH_MAX
            && let Ok((Change::One(op), used)) = encode::decode(rest)
        {
            // Nearly all keys are in database 0: others are fetched when they are needed.
            self.prefetched.push_back(self.store.hash(op.key));
            rest = &rest[used..];
        }
        if self.prefetched.len() > 1 {
            Step::take_all(&self.prefetched.iter(), |&hash, step| {
                self.store.prefetch(0, hash, step)
            });
        }
    }

    /// Applies the rest of the next committed entry, for which no client waits here, and discards the replies.
    pub fn apply_entry(
        &mut self,
        mut touched: impl FnMut(&Op<'_>, Effect),
        mut dropped: impl FnMut(DeferredFree),
    ) {
        let Some((index, _)) = self.next_committed() else {
            return;
        };
        let mut unread = Vec::new();
        while self.next_at_ms().is_some()
            && self.next_committed().is_some_and(|(at, _)| at == index)
        {
            unread.clear();
            let mut reply = Reply::discarded(&mut unread);
            if let Some(Applied::Flushed(all)) = self.apply_next(&mut reply, &mut touched) {
                dropped(*all);
            }
        }
    }

    /// Marks the first committed entry, which has no changes left, as applied.
    fn finish_entry(&mut self) {
        let change = (self.group.committed())
            .filter(|entry| entry.is_members)
            .map(|entry| check_change(&entry.changes));
        if let Some(change) = change {
            let change = change.expect("committed entries were checked when received");
            self.group.apply_change(&change);
        }
        let Some(entry) = self.group.pop_committed() else {
            return;
        };
        while self
            .proposed
            .front()
            .is_some_and(|own| own.index <= entry.index)
        {
            self.proposed.pop_front();
        }
        self.applied = AppliedState {
            index: entry.index,
            term: entry.term,
            at_ms: self.applied.at_ms.max(entry.at_ms),
        };
    }

    /// Executes a read-only operation as of `at_ms` and writes its reply.
    pub fn read(&mut self, op: &Op<'_>, at_ms: u64, reply: &mut Reply<'_>) -> Effect {
        assert!(!op.action.is_write(), "writes go through the log");
        self.store.apply(op, at_ms, reply)
    }

    /// Sets what is recorded about the use of keys.
    pub fn set_tracking(&mut self, tracking: Tracking) {
        self.store.set_tracking(tracking);
    }

    /// Sets whether reads update the access time of keys; see [`Databases::set_touching`].
    pub fn set_touching(&mut self, touching: bool) {
        self.store.set_touching(touching);
    }

    /// Advances the time up to which reads and sweeps may remove expired keys. To be called when all committed entries
    /// are applied. An entry that is still to be applied may find a key alive, so that time is the timestamp of the
    /// first such entry. If other replicas can lead, their entries are not known here: then it is the timestamp of the
    /// last applied entry.
    pub fn advance_expiry(&mut self) {
        let at_ms = match self.is_alone() {
            true => self.proposed.front().map_or(u64::MAX, |own| own.at_ms),
            false => self.applied.at_ms,
        };
        self.store.set_settled(at_ms);
    }

    /// The entry of `key`, or `None` if it does not exist or has expired. Does not count as an access.
    pub fn lookup(&self, db: u8, key: &[u8], at_ms: u64) -> Option<Entry<'_>> {
        self.store.lookup(db, key, at_ms)
    }

    /// Removes some expired keys; see [`Databases::sweep`].
    pub fn sweep(
        &mut self,
        at_ms: u64,
        tables_max: usize,
        removed: &mut dyn FnMut(u8, &[u8], Effect),
    ) -> usize {
        self.store.sweep(at_ms, tables_max, removed)
    }

    /// The store, read-only.
    pub fn store(&self) -> &Databases {
        &self.store
    }

    /// The store, for taking a snapshot of it.
    pub fn store_mut(&mut self) -> &mut Databases {
        &mut self.store
    }

    /// The position of the store in the log.
    pub fn applied(&self) -> AppliedState {
        self.applied
    }

    /// Metadata for a snapshot of the current store.
    pub fn part(&self) -> Part {
        let (replica, members) = match self.is_absent() {
            true => (NO_REPLICA, Members::from_voters(&[NO_REPLICA])),
            false => (self.replica(), self.members().clone()),
        };
        Part {
            shard: self.number,
            applied: self.applied,
            state: self.hard_state(),
            keys: self.store.len() as u64,
            replica,
            members,
        }
    }

    /// Index of the last entry of the log, applied or not.
    pub fn last_index(&self) -> u64 {
        self.group.last_index()
    }

    /// Index of the last entry that is persisted here as `--sync` asks for.
    pub fn persisted_index(&self) -> u64 {
        self.group.persisted_index()
    }

    /// Raft's hard state.
    pub fn hard_state(&self) -> HardState {
        self.group.hard_state()
    }
}
