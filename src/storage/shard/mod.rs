//! One shard: a Raft group and the store that its committed entries are applied to.
//!
//! ```text
//!   execute(op) ─▶ store, open entry ─ propose ─▶ raft ─ process_ready ─▶ section of the record ─▶ disk
//!                                                                                                   │
//!   apply_entry ◀─ committed entries ◀─────────── raft ◀─────────────── on_persisted ◀──────────────┘
//! ```
//!
//! - An *entry* holds all operations that were executed between two batches in one millisecond, with one timestamp: a
//!   thousand writes cost Raft as much as a single one. Its index is the shard's logical clock.
//! - The leader changes its store at once, and keeps undo records until the entry is committed; see `uncommitted`.
//!   When it stops leading, it undoes all uncommitted writes before it does anything else. Followers change their
//!   store only when they apply a committed entry.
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

mod backlog;
mod catch_up;
pub mod committed;
pub mod feeding;
pub mod fragment;
mod group;
pub mod lease;
mod log;
mod losses;
pub mod members;
pub mod meta;
pub mod peer;
pub mod recovery;
pub mod replication;
pub mod section;
pub mod state;
mod uncommitted;

use bytes::Bytes;

use crate::command::encode::{self, Change};
use crate::command::op::{Action, Effect, Op};
use crate::pulse;
use crate::shared::SHARED_BYTES_MIN;
use crate::store::database::DeferredFree;
use crate::store::databases::Databases;
use crate::store::departure;
use crate::store::memory::prefetch::Step;
use crate::store::memory::usage::Tracking;
use crate::store::sessions::Sessions;
use crate::store::stored_key::StoredKey;
use crate::store::undo::undo_log::Mark;
use crate::store::{HashSeed, KeyHash, Source, Stamp};
use crate::testing::failpoint::{self, Point};
use crate::wire::reply::Reply;
use group::Group;
use members::Members;
use meta::Part;
use peer::change::check_change;
use recovery::{AfterChange, Received, Recovery};
use section::{HardState, RecordBuffer, STAMP_BYTES};
use state::{AppliedState, NO_REPLICA, Ready};
use uncommitted::Uncommitted;

/// Changes whose keys are prefetched together.
const PREFETCH_MAX: usize = 16;

/// The entries of a batch that was proposed to Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProposedEntries {
    /// Index of the first one.
    pub first: u64,
    /// Index of the last one.
    pub last: u64,
    /// Term of the leader, which is this replica.
    pub term: u64,
}

/// A contiguous range of slots: its log, and the keys that are stored in it.
pub struct Shard {
    number: u16,
    store: Databases,
    group: Group,
    uncommitted: Uncommitted,
    applied: AppliedState,
    /// Members and term, and the index of the entry that confirms them: see [`Shard::confirm_members`].
    confirming: Option<(Members, u64, u64)>,
    /// A complete snapshot of the leader, which raft has not installed yet.
    staged: Option<Received>,
    /// The index of the latest one that was replaced by another.
    unused_snapshot: Option<u64>,
    catch_up: catch_up::CatchUp,
    /// Contents of the store before a snapshot replaced them.
    replaced: Option<DeferredFree>,
    /// Whether the open batch has the record of a loan. Other shards rely on it, so it is synced whatever `--sync` is.
    has_open_loan: bool,
    /// Whether Raft has such an entry that is not in a record yet.
    must_sync: bool,
}

impl Recovery {
    /// The restored shard.
    pub fn finish(self) -> Shard {
        let (number, store, group, applied) = self.into_parts();
        let mut shard = Shard {
            number,
            store,
            group,
            uncommitted: Uncommitted::default(),
            confirming: None,
            applied,
            staged: None,
            unused_snapshot: None,
            catch_up: Default::default(),
            replaced: None,
            has_open_loan: false,
            must_sync: false,
        };
        shard.advance_expiry();
        shard
    }
}

impl Shard {
    /// An empty shard with a single replica and no files.
    pub fn new(number: u16, seed: HashSeed) -> Self {
        Recovery::new(number, seed).finish()
    }

    /// Continues as the only replica of a new group, with the same store, and appends the base of its log to `record`.
    /// The first entry of its new term keeps that record in the log until a snapshot has the new id.
    pub fn continue_as(&mut self, replica: u64, record: &mut Vec<u8>) {
        assert!(
            self.is_alone() && self.is_fully_applied() && !self.has_uncommitted(),
            "the store has the whole log"
        );
        let AppliedState { index, term, at_ms } = self.applied;
        let members = Members::from_voters(&[replica]);
        let mut log = log::Log::new(members.clone(), index, term);
        log.set_hard_state(raft::eraftpb::HardState {
            term,
            commit: index,
            ..Default::default()
        });
        let base = section::Base {
            replica,
            index,
            term,
            at_ms,
            members,
            changes: None,
        };
        section::put_base(record, self.number, self.hard_state(), &base);
        self.group = Group::new(self.number, replica, log, index);
        // Replies that are not logged yet stay valid: no other replica has led in between.
        self.uncommitted.term = self.hard_state().term;
    }

    /// Changes the hash seed, and with it every [`KeyHash`]. No snapshot may be in progress.
    pub fn rehash(&mut self, seed: HashSeed) {
        self.store.rehash(seed);
    }

    /// Executes an operation that writes, as the leader, and adds it to the open entry if it has changed anything.
    #[inline]
    pub fn execute(&mut self, op: &Op<'_>, at: Stamp, reply: &mut Reply<'_>) -> Effect {
        self.execute_from(op, None, at, reply)
    }

    /// The same for a long value that the store may share with its `source`.
    #[inline]
    pub fn execute_from(
        &mut self,
        op: &Op<'_>,
        source: Option<Source<'_>>,
        at: Stamp,
        reply: &mut Reply<'_>,
    ) -> Effect {
        let (effect, has_changed) = self
            .store
            .run(self.store.hash(op.key), op, source, at, reply);
        if has_changed {
            encode::encode_op(op, self.open_entry(at));
        }
        effect
    }

    /// As [`execute`](Self::execute), for an operation that is a whole unit. A long value gets an entry of its own,
    /// whose memory the store shares.
    #[inline]
    pub fn execute_alone(&mut self, op: &Op<'_>, at: Stamp, reply: &mut Reply<'_>) -> Effect {
        match &op.action {
            Action::Set(set) if set.value.len() >= SHARED_BYTES_MIN => {
                self.set_long(op, set.value.len(), at, reply)
            }
            _ => self.execute(op, at, reply),
        }
    }

    #[cold]
    fn set_long(&mut self, op: &Op<'_>, len: usize, at: Stamp, reply: &mut Reply<'_>) -> Effect {
        let mut entry = Vec::with_capacity(section::ENTRY_BYTES_MAX + op.key.len() + len + 32);
        entry.extend_from_slice(&uncommitted::stamp(at.at_ms));
        encode::encode_op(op, &mut entry);
        let (allocated, buffer) = (entry.capacity(), &Bytes::from(entry));
        let Ok((Change::One(op), _)) = encode::decode(&buffer[STAMP_BYTES..]) else {
            unreachable!("the operation was just encoded");
        };
        let source = Some(Source { buffer, allocated });
        let (effect, has_changed) = self
            .store
            .run(self.store.hash(op.key), &op, source, at, reply);
        if has_changed {
            self.note_term();
            self.log_sessions(None);
            self.uncommitted.add_entry(at, buffer.clone());
        }
        effect
    }

    /// Whether the unit with this mark, which is the latest one, has written to this shard.
    pub fn has_written(&self, mark: Mark) -> bool {
        self.uncommitted.has_written(mark)
    }

    /// Ends the open entry, between two units.
    pub fn close_entry(&mut self) {
        self.log_sessions(None);
        self.uncommitted.close_entry();
    }

    /// Executes a change that is not an operation on one key, as the leader, and adds it to the open entry.
    pub fn execute_change(
        &mut self,
        change: &Change<'_>,
        at: Stamp,
        touched: &mut dyn FnMut(u8, &[u8], Effect),
    ) {
        self.has_open_loan |= matches!(change, Change::Loan(_));
        self.store.change(change, at, touched);
        encode::encode(change, self.open_entry(at));
    }

    /// The entry for changes with this stamp, which is opened if necessary. Even without changes, its commit proves
    /// that this replica still leads.
    #[inline]
    pub fn open_entry(&mut self, at: Stamp) -> &mut Vec<u8> {
        debug_assert!(
            at.at_ms >= self.applied.at_ms,
            "followers apply the entry at its own time"
        );
        self.note_term();
        self.log_sessions(Some(at.at_ms));
        self.uncommitted.entry(at)
    }

    /// The client sessions, which the leader changes. The changes are logged at the end of the next entry.
    #[inline]
    pub fn sessions_mut(&mut self) -> &mut Sessions {
        self.note_term();
        self.store.sessions_mut()
    }

    /// Appends the changes of sessions to the open entry, unless a write at the time `at_ms` continues it.
    #[inline]
    fn log_sessions(&mut self, at_ms: Option<u64>) {
        if let Some((mark, entry)) = self.uncommitted.ending_entry(at_ms) {
            self.store.sessions_mut().log(mark, entry);
        }
    }

    #[inline]
    fn note_term(&mut self) {
        if self.uncommitted.is_empty() {
            assert!(
                self.is_leader() && self.has_earlier_terms(),
                "only a leader with the whole log executes writes"
            );
            self.uncommitted.term = self.hard_state().term;
        }
    }

    /// Whether anything was executed since the last batch.
    #[inline]
    pub fn has_open_entry(&self) -> bool {
        self.uncommitted.has_open()
    }

    /// The encoded changes of the open entry.
    pub fn open_changes(&self) -> &[u8] {
        self.uncommitted.open_changes()
    }

    /// Whether anything was executed that is not committed.
    #[inline]
    pub fn has_uncommitted(&self) -> bool {
        !self.uncommitted.is_empty()
    }

    /// Bytes of the entries since the last batch.
    #[inline]
    pub fn open_bytes(&self) -> usize {
        self.uncommitted.open_bytes()
    }

    /// Upper bound of the bytes that these entries take in a record of the log.
    pub fn record_bytes_max(&self) -> usize {
        let bytes = self.open_bytes() + self.store.sessions().unlogged_bytes();
        bytes
            + self.uncommitted.open_entries() * section::ENTRY_BYTES_MAX
            + fragment::extra_bytes(bytes)
    }

    /// Bytes of the uncommitted entries and their undo records.
    #[inline(always)]
    pub fn uncommitted_bytes(&self) -> usize {
        let sessions = match self.uncommitted.has_open() {
            true => self.store.sessions().unlogged_bytes(),
            false => 0,
        };
        self.uncommitted.bytes() + self.store.undo_bytes() + sessions
    }

    /// Undoes the writes with this mark, which is the latest one.
    pub fn undo_unit(&mut self, mark: Mark) {
        if self.uncommitted.discard_unit(mark) {
            self.store.undo(mark);
        }
    }

    /// Undoes the writes since the last batch.
    pub fn undo_open(&mut self) {
        if let Some(mark) = self.uncommitted.discard_open() {
            self.store.drop_sender();
            self.store.sessions_mut().undo_open(mark);
            self.store.undo(mark);
        }
    }

    /// Undoes all uncommitted writes. If their entries are committed later, they are applied like those of another
    /// leader.
    pub fn undo_all(&mut self) {
        self.store.drop_sender();
        self.store.sessions_mut().discard_unlogged();
        if let Some(mark) = self.uncommitted.discard_all() {
            self.store.undo(mark);
        }
    }

    fn undo_if_deposed(&mut self) {
        if (self.has_uncommitted() || self.store.sessions().has_unlogged())
            && (!self.is_leader() || self.hard_state().term != self.uncommitted.term)
        {
            failpoint::reach(Point::WritesUndone);
            self.undo_all();
        }
    }

    /// Proposes the entries since the last batch. Later writes need a higher mark. `None` if there are no entries, or
    /// if Raft refuses them because the leadership is being transferred: then their writes are undone.
    pub fn propose(&mut self) -> Option<ProposedEntries> {
        self.log_sessions(None);
        let Some(batch) = self
            .uncommitted
            .propose(|entries| self.group.propose(entries))
        else {
            self.undo_open();
            return None;
        };
        self.must_sync |= std::mem::take(&mut self.has_open_loan);
        Some(ProposedEntries {
            first: batch.first,
            last: batch.last,
            term: self.uncommitted.term,
        })
    }

    /// Proposes an entry with nothing but a timestamp if expired keys cannot be removed without one; returns whether it
    /// did.
    pub fn propose_timestamp(&mut self, at_ms: u64) -> bool {
        if self.is_alone() || !self.is_leader() || !self.store.retains_expired(at_ms) {
            return false;
        }
        self.record_time(at_ms)
    }

    /// Proposes an entry with nothing but a timestamp, unless an entry is open, which has one; returns whether it
    /// did.
    pub fn record_time(&mut self, at_ms: u64) -> bool {
        let entry = Bytes::copy_from_slice(&uncommitted::stamp(at_ms));
        !self.has_open_entry() && self.group.propose(&[entry]).is_some()
    }

    /// Whether the next entries that it persists have a record of a loan.
    pub fn has_loan_ready(&self) -> bool {
        self.must_sync
    }

    /// Whether [`process_ready`](Self::process_ready) has something to do.
    #[inline]
    pub fn has_ready(&self) -> bool {
        self.group.has_ready()
    }

    /// Processes the output of raft and appends what must be persisted to `record`, whose number is `number`. Once it
    /// is, the caller calls [`on_persisted`](Self::on_persisted). Without a record everything counts as persisted.
    pub fn process_ready(&mut self, record: Option<&mut dyn RecordBuffer>, number: u64) -> Ready {
        let staged = self.staged.as_ref().map(Received::applied);
        let ready = self.group.process_ready(record, number, staged);
        if matches!(ready, Ready::SnapshotInstalled(_)) {
            self.install_snapshot();
        }
        match ready {
            Ready::Written if std::mem::take(&mut self.must_sync) => Ready::Synced,
            ready => ready,
        }
    }

    /// Reports that all records up to this one are persisted. Raft then has more output.
    pub fn on_persisted(&mut self, record: u64) {
        self.group.on_persisted(record);
    }

    /// The next entry that is committed and can be applied. An entry that was executed here waits for the rest of its
    /// batch.
    pub fn next_committed(&self) -> Option<&section::Committed> {
        let (entry, own) = (self.group.committed()?, self.uncommitted.oldest());
        let waits =
            own.is_some_and(|own| own.first <= entry.index && self.group.complete() < own.last);
        (!waits && !self.group.is_loading).then_some(entry)
    }

    /// The committed entries that are not applied, if another leader has executed them.
    pub fn foreign_entries(&self) -> impl Iterator<Item = &section::Committed> {
        let are_foreign = self.uncommitted.is_empty();
        self.group.all_committed().take_while(move |_| are_foreign)
    }

    /// Applies the [next committed entry](Self::next_committed), and passes each key and its effect to `touched`. If it
    /// was executed here, only its undo records are dropped.
    pub fn apply_entry(
        &mut self,
        touched: &mut dyn FnMut(u8, &[u8], Effect),
        after_change: AfterChange<'_>,
    ) {
        let Some(entry) = self.group.committed() else {
            return;
        };
        match self
            .uncommitted
            .oldest()
            .filter(|own| own.first <= entry.index)
        {
            Some(own) if own.last == entry.index => {
                self.store.commit(own.marks[1]);
                self.uncommitted.commit();
            }
            None if !entry.is_members && !entry.changes.is_empty() => {
                assert!(
                    self.uncommitted.is_empty(),
                    "own writes follow all entries of other leaders"
                );
                // An earlier leader may have had a clock that was ahead.
                let at = Stamp::committed(entry.at_ms.max(self.applied.at_ms));
                apply_changes(&mut self.store, entry, at, touched, after_change);
            }
            Some(_) | None => {}
        }
        self.finish_entry();
    }

    /// Marks the first committed entry as applied.
    fn finish_entry(&mut self) {
        let change = (self.group.committed())
            .filter(|entry| entry.is_members)
            .map(|entry| check_change(&entry.changes));
        if let Some(change) = change {
            let change = change.expect("committed entries were checked when received");
            self.group.apply_change(&change);
            self.undo_if_deposed();
        }
        let Some(entry) = self.group.pop_committed() else {
            return;
        };
        self.applied = AppliedState {
            index: entry.index,
            term: entry.term,
            at_ms: self.applied.at_ms.max(entry.at_ms),
        };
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
    /// are applied. If other replicas can lead, their entries may find a key alive: then that time is the timestamp of
    /// the last applied entry.
    #[inline]
    pub fn advance_expiry(&mut self) {
        let at_ms = if self.is_alone() {
            u64::MAX
        } else {
            self.applied.at_ms
        };
        self.store.set_settled(at_ms);
    }

    /// Finds `key`, unless it has expired. Does not count as an access.
    pub fn lookup(&self, db: u8, key: &[u8], at_ms: u64) -> Option<StoredKey<'_>> {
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

    /// The store, for reads and snapshots.
    pub fn store_mut(&mut self) -> &mut Databases {
        &mut self.store
    }

    /// The position of the store in the log.
    pub fn applied(&self) -> AppliedState {
        self.applied
    }

    /// A digest of the committed keys that were alive at the timestamp of the last applied entry. Replicas that have
    /// applied the same entries return the same one.
    pub fn digest(&mut self) -> u64 {
        self.store
            .with_committed(|store| store.digest(self.applied.at_ms))
    }

    /// Metadata for a snapshot of the committed keys.
    pub fn part(&mut self) -> Part {
        let (replica, members) = match self.is_absent() {
            true => (NO_REPLICA, Members::from_voters(&[NO_REPLICA])),
            false => (self.replica(), self.members().clone()),
        };
        Part {
            shard: self.number,
            applied: self.applied,
            state: self.hard_state(),
            keys: self.store.with_committed(|store| store.len()) as u64,
            replica,
            members,
        }
    }

    /// Index of the last entry of the log, applied or not.
    #[inline]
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

/// Applies the changes of a committed entry. The keys of several operations are prefetched together, so that their
/// cache misses overlap. `touched` gets no key that only moves between shards: a new leader would report that as
/// deleted or restored.
fn apply_changes(
    store: &mut Databases,
    entry: &section::Committed,
    at: Stamp,
    touched: &mut dyn FnMut(u8, &[u8], Effect),
    after_change: AfterChange<'_>,
) {
    let source = Some(Source {
        buffer: &entry.changes,
        allocated: entry.allocated,
    });
    let (mut rest, mut unread) = (&entry.changes[..], Vec::new());
    let mut next: Vec<(Change<'_>, Option<(u8, KeyHash)>)> = Vec::new();
    let mut is_moved = false;
    while !rest.is_empty() {
        while next.len() < PREFETCH_MAX && !rest.is_empty() {
            let (change, used) =
                encode::decode(rest).expect("committed entries were checked when received");
            let key = match &change {
                Change::One(op) => Some((op.db, store.hash(op.key))),
                _ => None,
            };
            pulse::tick_bytes(used);
            next.push((change, key));
            rest = &rest[used..];
        }
        if next.len() > 1 {
            let keys = next.iter().filter_map(|(_, key)| *key);
            Step::take_all(&keys, |(db, hash), step| store.prefetch(db, hash, step));
        }
        for (change, key) in next.drain(..) {
            if let Change::Loan(record) = change {
                is_moved = departure::begins_step(record);
            }
            let mut touched = |db: u8, key: &[u8], effect: Effect| {
                if !is_moved {
                    touched(db, key, effect);
                }
            };
            match (&change, key) {
                (Change::One(op), Some((_, hash))) if !store.keeps_next_reply() => {
                    unread.clear();
                    let (effect, _) =
                        store.run(hash, op, source, at, &mut Reply::discarded(&mut unread));
                    touched(op.db, op.key, effect);
                }
                _ => store.change(&change, at, &mut touched),
            }
            after_change(store, at.at_ms);
        }
    }
}
