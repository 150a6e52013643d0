//! All shards of a node: which shard holds a key, and operations on single keys.
//!
//! An operation concerns one key and therefore one shard. A write is executed here at once, handed to Raft with the
//! rest of its batch, and undone if that is not committed. A read has one of two [views](View).
//!
//! - `growth`: the owners of keys, and shards that are added.
//! - `images`: units on borrowed keys.
//! - [`keys`]: the command KEYS.
//! - [`memory`]: how much there is, and what another thread frees.
//! - [`progress`]: from proposals over the shared log record to committed entries.
//! - `remote`: borrowed keys that stay in their lenders.
//! - [`replicas`]: the shards as replicas of Raft groups.
//! - [`slots`]: the number and the memory of the keys in each hash slot.
//!
//! A SCAN cursor is `position << 14 | shard`; 0 is both the beginning and the end.

mod commit_notices;
mod growth;
mod images;
pub mod keys;
pub mod memory;
pub mod progress;
mod remote;
pub mod replicas;
pub mod slots;

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;

use super::borrowed::{Borrowed, IMAGES};
use crate::command::encode::Change;
use crate::command::notification::ChangedFields;
use crate::command::op::{Effect, Event, Op};
use crate::command::route::Owners;
use crate::config::DATABASES;
use crate::config::streams::StreamSettings;
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::shard::recovery::Recovery;
use crate::shard::state::NO_REPLICA;
use crate::shared::Shared;
use crate::slot;
use crate::store::cold::due_hashes::Pin;
use crate::store::database::DeferredFree;
use crate::store::memory::prefetch::Step;
use crate::store::stored_key::StoredKey;
use crate::store::types::stream_nodes::Walks;
use crate::store::undo::undo_log::{COMMITTED, Mark};
use crate::store::{HashSeed, KeyHash, Stamp};
use crate::topology::map::META;
use crate::wire::reply::Reply;

use super::shard_sets::{RecordProgress, ShardSet};

/// Bits of a SCAN cursor that hold the shard.
pub(super) const CURSOR_SHARD_BITS: u32 = 14;
const _: () = assert!(1 << CURSOR_SHARD_BITS == slot::SLOTS as u32);

/// The shard in a SCAN cursor.
pub fn cursor_shard(cursor: u64) -> u16 {
    (cursor & ((1 << CURSOR_SHARD_BITS) - 1)) as u16
}

/// A key of a database.
pub type DbKey = (u8, Box<[u8]>);

/// Replies with an array of keys.
pub fn put_keys(keys: &[impl AsRef<[u8]>], reply: &mut Reply<'_>) {
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bulk(key.as_ref()));
}

/// Changed keys and the counters of the keyspace.
#[derive(Debug, Default)]
pub struct KeyChanges {
    /// Whether `keys` is filled: only while a client watches keys or listens for keyspace notifications.
    pub recording: bool,
    /// Changed keys with the effect on each, in order.
    pub keys: Vec<(DbKey, Effect)>,
    /// Whether `fields` is filled: only while notifications about hash fields are enabled.
    pub records_fields: bool,
    /// The fields of each effect in `keys` that [has some](Effect::has_fields), in order.
    pub fields: VecDeque<ChangedFields>,
    /// Whether all keys may have changed since the caller last reset this.
    pub has_flushed: bool,
    /// Databases that were exchanged since the caller last took them.
    pub swaps: Vec<(u8, u8)>,
    /// Number of changes.
    pub writes: u64,
    /// Number of expired keys.
    pub expired: u64,
    /// Number of evicted keys.
    pub evicted: u64,
    /// Number of keys read.
    pub reads: u64,
    /// Number of reads that found no key.
    pub misses: u64,
}

impl KeyChanges {
    /// Counts and records the effect on a key.
    #[inline]
    pub(super) fn add(&mut self, db: u8, key: &[u8], effect: Effect) {
        if effect == Effect::default() {
            return;
        }
        self.writes += u64::from(effect.is_modified());
        self.expired += u64::from(effect.has(Event::Expired));
        self.evicted += u64::from(effect.has(Event::Evicted));
        self.misses += u64::from(effect.has(Event::KeyMiss));
        if self.recording {
            self.keys.push(((db, key.into()), effect));
        }
    }

    /// Lets a shard record the names of changed fields, if they are needed. Returns the argument for
    /// [`end_fields`](Self::end_fields).
    #[inline]
    pub(super) fn begin_fields(&self, shard: &mut Shard) -> Option<usize> {
        (self.records_fields && self.recording).then(|| {
            shard.store_mut().record_fields(true);
            self.keys.len()
        })
    }

    /// Takes the fields of the effects since [`begin_fields`](Self::begin_fields) from the shard.
    #[inline]
    pub(super) fn end_fields(&mut self, shard: &mut Shard, first: Option<usize>) {
        if let Some(first) = first {
            let (store, effects) = (shard.store_mut(), self.keys[first..].iter());
            let effects = effects.filter(|(_, effect)| effect.has_fields());
            self.fields
                .extend(effects.map(|((db, _), _)| store.take_fields(*db)));
            store.record_fields(false);
        }
    }
}

/// The state of the keys that a read sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum View {
    /// The committed one: the reply can be sent at once.
    #[default]
    Committed,
    /// That after all writes so far. If it [differs](Keyspace::take_saw_uncommitted), the reply must be held.
    Latest,
}

/// Where a key is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Location {
    shard: usize,
    db: u8,
    hash: KeyHash,
}

/// The writes that are not committed.
struct Writes {
    /// Shards with writes since the last batch, also if these were undone.
    open: ShardSet,
    /// The mark of the next write.
    mark: Mark,
    /// Bytes of all entries so far, also of those that were undone.
    logged: u64,
    /// Bytes of all entries that other nodes have sent.
    received: u64,
    /// Bytes of uncommitted entries and their undo records; too many after an undo.
    bytes: usize,
    /// Whether a read has depended on one of them.
    was_seen: Cell<bool>,
    /// Shards whose keys are rewound.
    rewound: Vec<usize>,
}

/// Memory to be freed on another thread.
#[derive(Default)]
struct Removed {
    waiting: Vec<DeferredFree>,
    /// Bytes that another thread is freeing.
    freeing: usize,
}

/// The regular visits to all shards in turn.
#[derive(Default)]
struct Sweep {
    /// The shard that is visited next.
    next: usize,
    /// A shard that this node leads and that was full when it was last visited.
    full: Option<usize>,
}

/// A commit that the followers may not have been sent.
struct CommitNotice {
    due: Nanos,
    shard: u16,
    index: u64,
}

/// All shards of this node. In a cluster some are absent: other nodes hold them.
pub struct Keyspace {
    /// The options for streams.
    pub streams: StreamSettings,
    pub(super) stream_walks: Box<Walks>,
    /// Data shards by number, then the meta shard if the node belongs to a cluster.
    shards: Vec<Shard>,
    /// Number of data shards.
    data_shards: usize,
    owners: Owners,
    /// Whether reads update the access time of keys.
    touching: bool,
    writes: Writes,
    /// Shards in which Raft may have work.
    dirty: ShardSet,
    record: RecordProgress,
    /// Shards with messages to other replicas.
    outboxes: Vec<usize>,
    /// Whether commit notices wait only for entries that are open already.
    pub announces_at_once: bool,
    /// Commit notices that wait, the earliest first.
    notices: VecDeque<CommitNotice>,
    /// Shards with committed entries to apply.
    committed: Vec<usize>,
    /// Shards that were replaced by a snapshot, with the index of its last entry.
    installed: Vec<(u16, u64)>,
    /// By shard: whether a read was requested since the last tick.
    was_read: Vec<bool>,
    sweep: Sweep,
    removed: Removed,
    borrowed: Option<Box<Borrowed>>,
    /// The shard for images, while no unit borrows.
    spare: Option<Box<Shard>>,
    /// The keyspace of [`try_out`](Self::try_out), between its calls.
    trial: Option<Box<Keyspace>>,
}

impl Keyspace {
    /// `shards` empty shards of a standalone node, all hashing with `seed`.
    pub fn new(shards: u16, seed: HashSeed) -> Self {
        Keyspace::of((0..shards).map(|number| Shard::new(number, seed)).collect())
    }

    /// The data shards and the meta shard of a cluster, all absent on this node.
    pub fn absent(shards: u16, seed: HashSeed) -> Self {
        let absent = |number| Recovery::joining(number, NO_REPLICA, seed).finish();
        Keyspace::of((0..shards).chain([META]).map(absent).collect())
    }

    /// These shards, ordered by number; the last one may be the meta shard.
    pub fn of(shards: Vec<Shard>) -> Self {
        let has_meta = shards.last().is_some_and(|shard| shard.number() == META);
        Keyspace {
            streams: StreamSettings::default(),
            stream_walks: Box::default(),
            data_shards: shards.len() - usize::from(has_meta),
            owners: Owners::new(shards.len() as u16 - u16::from(has_meta)),
            touching: true,
            writes: Writes {
                open: ShardSet::empty(shards.len()),
                mark: COMMITTED + 1,
                logged: 0,
                received: 0,
                bytes: 0,
                was_seen: Cell::new(false),
                rewound: Vec::new(),
            },
            dirty: ShardSet::all(shards.len()),
            record: RecordProgress::new(&shards),
            outboxes: Vec::new(),
            announces_at_once: false,
            notices: VecDeque::new(),
            committed: Vec::new(),
            installed: Vec::new(),
            was_read: vec![false; shards.len()],
            sweep: Sweep::default(),

            removed: Removed::default(),
            borrowed: None,
            spare: None,
            trial: None,
            shards,
        }
    }

    /// Adds an absent meta shard to those of a standalone node. Nothing may be uncommitted.
    pub(super) fn add_meta(&mut self, seed: HashSeed) {
        self.shards
            .push(Recovery::joining(META, NO_REPLICA, seed).finish());
        let count = self.shards.len();
        (self.writes.open, self.dirty) = (ShardSet::empty(count), ShardSet::all(count));
        self.record = RecordProgress::new(&self.shards);
        self.was_read.push(false);
    }

    /// Where `key` is stored.
    pub fn locate(&self, db: u8, key: &[u8]) -> Location {
        let shard = self.index_of_key(key);
        let hash = self.shards[shard].store().hash(key);
        Location { shard, db, hash }
    }

    /// Prefetches memory that an operation on the key at `location` will need; see
    /// [`Databases::prefetch`](crate::store::databases::Databases::prefetch).
    #[inline]
    pub fn prefetch(&self, location: Location, step: Step) -> bool {
        let store = self.shards[location.shard].store();
        store.prefetch(location.db, location.hash, step)
    }

    /// Executes a write in the shard with this index, which this node leads.
    #[inline]
    pub(super) fn write<R>(
        &mut self,
        index: usize,
        at_ms: u64,
        write: impl FnOnce(&mut Shard, Stamp) -> R,
    ) -> R {
        let (shard, writes) = (&mut self.shards[index], &mut self.writes);
        let (logged, bytes) = (shard.open_bytes(), shard.uncommitted_bytes());
        let result = write(
            shard,
            Stamp {
                at_ms,
                mark: writes.mark,
            },
        );
        if shard.open_bytes() > logged {
            writes.open.add(index);
            writes.logged += (shard.open_bytes() - logged) as u64;
            writes.bytes += shard.uncommitted_bytes().saturating_sub(bytes);
        }
        result
    }

    /// Executes a change whose reply is not needed, in a shard that this node leads.
    pub fn change(
        &mut self,
        number: u16,
        change: &Change<'_>,
        at_ms: u64,
        changes: &mut KeyChanges,
    ) {
        self.write(self.index_of(number), at_ms, |shard, at| {
            let first = changes.begin_fields(shard);
            shard.execute_change(change, at, &mut |db, key, effect| {
                changes.add(db, key, effect);
            });
            changes.end_fields(shard, first);
        });
    }

    /// Lets the present unit begin an entry in these shards, unless it has written already. A restore ends between two
    /// entries, so it can then have every write before this unit.
    pub fn separate_unit(&mut self, shards: Range<usize>, at_ms: u64) {
        let mark = self.writes.mark;
        if !self.shards[shards.clone()]
            .iter()
            .any(|it| it.has_written(mark))
        {
            for index in shards {
                self.write(index, at_ms, |shard, at| {
                    shard.close_entry();
                    shard.open_entry(at);
                });
            }
        }
    }

    /// Opens an entry in a shard that this node leads. Its commit proves that this node has led the shard until now.
    pub fn open_entry(&mut self, number: u16, at_ms: u64) {
        self.write(self.index_of(number), at_ms, |shard, at| {
            shard.open_entry(at);
        });
    }

    /// Lets the present reply wait for the commit of an entry in a shard, which is opened if necessary.
    pub fn confirm(&mut self, number: u16, at_ms: u64) {
        self.open_entry(number, at_ms);
        self.see_all();
    }

    /// Bytes that were added to entries so far. The number changes with every write that has an effect.
    #[inline]
    pub fn logged(&self) -> u64 {
        self.writes.logged
    }

    /// Bytes of all entries so far, whether this node has executed or received them.
    #[inline]
    pub fn written_bytes(&self) -> u64 {
        self.writes.logged + self.writes.received
    }

    /// Whether anything was executed since the last batch.
    #[inline]
    pub fn has_open(&self) -> bool {
        let mut open = self.writes.open.iter();
        open.any(|index| self.shards[index].has_open_entry())
    }

    /// Whether a shard may have uncommitted writes.
    #[inline]
    pub fn has_uncommitted(&self) -> bool {
        self.writes.bytes > 0
    }

    /// Bytes of uncommitted entries and their undo records.
    #[inline]
    pub fn uncommitted_bytes(&self) -> usize {
        self.writes.bytes
    }

    /// Counts those bytes again, after commits and undos.
    pub(super) fn count_uncommitted(&mut self) {
        let shards = self.shards.iter().filter(|shard| shard.has_uncommitted());
        self.writes.bytes = shards.map(Shard::uncommitted_bytes).sum();
    }

    /// Number of undo records: the work of a read of all keys in the committed view.
    pub fn undo_records(&self) -> usize {
        let shards = self.shards.iter().filter(|shard| shard.has_uncommitted());
        shards.map(|shard| shard.store().undo_records()).sum()
    }

    /// Begins a unit whose writes can be [undone together](Self::undo_unit).
    #[inline]
    pub fn begin_unit(&mut self) {
        self.writes.mark += 1;
    }

    /// Undoes the writes since [`begin_unit`](Self::begin_unit).
    pub fn undo_unit(&mut self) {
        for index in self.writes.open.iter() {
            self.shards[index].undo_unit(self.writes.mark);
        }
        if let Some(mut remote) = self.remote() {
            remote.is_undone = true;
        }
        self.begin_unit();
        self.count_uncommitted();
    }

    /// Whether a read in the latest view has depended on an uncommitted write, since the last call.
    #[inline]
    pub fn take_saw_uncommitted(&mut self) -> bool {
        self.writes.was_seen.take()
    }

    /// Notes that a reply depends on all writes so far.
    pub fn see_all(&self) {
        self.writes.was_seen.set(self.has_uncommitted());
    }

    /// Notes that a reply depends on the latest state of a key.
    #[inline]
    pub(super) fn see(&self, index: usize, db: u8, key: &[u8]) {
        if !self.writes.was_seen.get() && self.is_pending_in(index, db, key) {
            self.writes.was_seen.set(true);
        }
    }

    #[inline]
    fn is_pending_in(&self, index: usize, db: u8, key: &[u8]) -> bool {
        let (shard, store) = (&self.shards[index], self.shards[index].store());
        shard.has_uncommitted() && store.is_pending(db, store.hash(key), key)
    }

    /// Whether an uncommitted write has changed a key.
    pub fn is_pending(&self, db: u8, key: &[u8]) -> bool {
        self.is_pending_in(self.index_of_key(key), db, key)
    }

    /// Executes an operation that only reads. In the committed view, [`forward`](Self::forward) must follow.
    #[inline]
    pub(super) fn read(
        &mut self,
        op: &Op<'_>,
        view: View,
        at_ms: u64,
        reply: &mut Reply<'_>,
    ) -> Effect {
        let index = self.index_of_key(op.key);
        let shard = &self.shards[index];
        let (hash, mut at) = (shard.store().hash(op.key), Stamp::committed(at_ms));
        if shard.has_uncommitted() && shard.store().is_pending(op.db, hash, op.key) {
            at.mark = self.writes.mark;
            match view {
                View::Committed => {
                    self.shards[index]
                        .store_mut()
                        .rewind(op.db, hash, op.key, Some(&op.action));
                    self.writes.rewound.push(index);
                }
                View::Latest => self.writes.was_seen.set(true),
            }
        }
        self.shards[index]
            .store_mut()
            .run(hash, op, None, at, reply)
            .0
    }

    /// Gives a key its committed state until [`forward`](Self::forward).
    pub(super) fn rewind(&mut self, db: u8, key: &[u8]) {
        let index = self.index_of_key(key);
        if self.shards[index].has_uncommitted() {
            let store = self.shards[index].store_mut();
            store.rewind(db, store.hash(key), key, None);
            self.writes.rewound.push(index);
        }
    }

    /// As [`rewind`](Self::rewind), for all keys of the shards with these indices.
    pub(super) fn rewind_all(&mut self, shards: Range<usize>) {
        for index in shards {
            if self.shards[index].has_uncommitted() {
                self.shards[index].store_mut().rewind_all();
                self.writes.rewound.push(index);
            }
        }
    }

    /// Gives rewound keys their latest state again.
    #[inline]
    pub(super) fn forward(&mut self) {
        while let Some(index) = self.writes.rewound.pop() {
            self.shards[index].store_mut().forward();
        }
    }

    /// Indices of one data shard, or of all. A unit that borrows sees all.
    pub(super) fn range_of(&self, only: Option<u16>) -> Range<usize> {
        only.map_or(0..self.data_shards, |number| {
            let index = self.index_of(number);
            index..index + 1 + usize::from(self.borrowed.is_some())
        })
    }

    /// As [`lookup`](Self::lookup), but a remote key has only its [outline](crate::store::types::excerpts).
    pub fn outline(&self, db: u8, key: &[u8], at_ms: u64) -> Option<StoredKey<'_>> {
        let Location { shard, hash, .. } = self.locate(db, key);
        let (shard, was_seen) = (&self.shards[shard], &self.writes.was_seen);
        was_seen.set(
            was_seen.get() || shard.has_uncommitted() && shard.store().is_pending(db, hash, key),
        );
        shard.store().get(db)?.lookup_hashed(hash, key, at_ms)
    }

    /// Records a read of `key`, for eviction. Not logged.
    pub(super) fn touch(&mut self, db: u8, key: &[u8], at_ms: u64) {
        let Location { shard, hash, .. } = self.locate(db, key);
        self.shards[shard].store_mut().touch(db, hash, key, at_ms);
    }

    /// Sets the seconds since the last use of a key, or its counter of uses: the one that is recorded. Not logged.
    pub fn set_usage(&mut self, db: u8, key: &[u8], usage: (Option<u64>, Option<u8>), at_ms: u64) {
        let index = self.index_of_key(key);
        (self.shards[index].store_mut()).set_usage(db, key, usage, at_ms);
    }

    /// A reference to the value of `key`, for another thread. Does not count as an access.
    pub fn share(&mut self, db: u8, key: &[u8], at_ms: u64) -> Option<Shared> {
        let index = self.index_of_key(key);
        self.shards[index].store_mut().share(db, key, at_ms)
    }

    /// Whether `key` exists and has not expired.
    pub fn exists(&self, db: u8, key: &[u8], at_ms: u64) -> bool {
        self.outline(db, key, at_ms).is_some()
    }

    /// The time after which a field of the hash `key` has expired; the end of time for other values. `None` if the key
    /// does not exist.
    pub fn next_field_expiry(&self, db: u8, key: &[u8], at_ms: u64) -> Option<u64> {
        let stored = self.lookup(db, key, at_ms)?;
        Some(stored.next_field_expiry(at_ms).unwrap_or(u64::MAX))
    }

    /// Whether reads from now on update the access time of keys; see [`Shard::set_touching`].
    pub fn set_touching(&mut self, touching: bool) {
        if std::mem::replace(&mut self.touching, touching) != touching {
            let shards = self.shards.iter_mut();
            shards.for_each(|shard| shard.set_touching(touching));
        }
    }

    /// Number of keys, including expired ones that have not been removed yet.
    pub fn len(&self) -> usize {
        self.len_in(0..self.data_shards)
    }

    fn len_in(&self, range: Range<usize>) -> usize {
        let shards = self.shards[range].iter();
        shards.map(|shard| shard.store().len()).sum()
    }

    /// Number of keys of a database in these shards, and of those with an expiry time.
    pub(super) fn sizes(&self, db: u8, range: Range<usize>) -> [usize; 2] {
        let stores = self.shards[range].iter();
        let stores = stores.filter_map(|shard| shard.store().get(db));
        stores.fold([0; 2], |[keys, expiring], store| {
            [keys + store.len(), expiring + store.expiring()]
        })
    }

    /// Each database that has keys: its number, how many it has, and how many of them expire.
    pub fn databases(&self) -> impl Iterator<Item = (u8, [usize; 2])> {
        let all = (0..DATABASES).map(|db| (db, self.sizes(db, 0..self.data_shards)));
        all.filter(|(_, [keys, _])| *keys > 0)
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of keys with an expiry time.
    pub fn expiring(&self) -> usize {
        let shards = self.shards[..self.data_shards].iter();
        shards.map(|shard| shard.store().expiring()).sum()
    }

    /// Sum of the applied log indices of all data shards.
    pub fn log_index(&self) -> u64 {
        let shards = self.shards[..self.data_shards].iter();
        shards.map(|shard| shard.applied().index).sum()
    }

    /// Number of data shards.
    pub fn count(&self) -> u16 {
        self.data_shards as u16
    }

    /// Data shards by number, then the meta shard if there is one.
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// The shard with this number.
    pub fn shard(&self, number: u16) -> &Shard {
        &self.shards[self.index_of(number)]
    }

    /// The shard with this number, to be changed.
    pub fn shard_mut(&mut self, number: u16) -> &mut Shard {
        let index = self.index_of(number);
        &mut self.shards[index]
    }

    /// Index of a shard in [`shards`](Self::shards).
    pub fn index_of(&self, number: u16) -> usize {
        match number {
            META => self.data_shards,
            // Another node may know a shard before this one.
            number if usize::from(number) == self.data_shards => usize::MAX,
            number => number.into(),
        }
    }

    /// Number of the shard that holds `key`.
    pub fn shard_of(&self, key: &[u8]) -> u16 {
        self.index_of_key(key) as u16
    }

    /// Where the present unit finds the keys of a data shard.
    #[inline]
    pub(super) fn index_in_unit(&self, shard: usize) -> usize {
        self.borrowed.as_ref().map_or(shard, |_| shard.min(IMAGES))
    }

    #[inline]
    pub(super) fn index_of_key(&self, key: &[u8]) -> usize {
        match self.data_shards {
            1 => 0,
            _ => {
                let index = self.index_in_unit(self.owners.of_key(key).into());
                if let Some(borrowed) = self.borrowed.as_ref().filter(|_| index == IMAGES) {
                    borrowed.access(key);
                }
                index
            }
        }
    }

    /// Whether a shard that this node leads is [full](crate::store::database::Store::is_full).
    pub fn is_full(&self) -> bool {
        self.sweep.full.is_some()
    }

    /// Removes expired keys and fields of the next shard, from at most `tables_max` small tables.
    pub fn sweep(&mut self, at_ms: u64, tables_max: usize, changes: &mut KeyChanges, pin: Pin<'_>) {
        let next = (self.sweep.next + 1) % self.shards.len();
        let index = std::mem::replace(&mut self.sweep.next, next);
        let shard = &mut self.shards[index];
        let full = self.sweep.full.filter(|&full| full != index);
        self.sweep.full = full.or((shard.is_leader() && shard.store().is_full()).then_some(index));
        // Only the leader reports expired keys: every replica finds the same ones.
        let is_reported = changes.recording && shard.is_leader();
        let recording = std::mem::replace(&mut changes.recording, is_reported);
        let first = changes.begin_fields(shard);
        shard.sweep(at_ms, tables_max, &mut |db, key, effect| {
            changes.add(db, key, effect);
        });
        changes.end_fields(shard, first);
        changes.recording = recording;
        shard.store_mut().request_due_hashes(pin);
    }
}
