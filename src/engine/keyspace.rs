//! All shards of a node: which shard holds a key, and commands that read several keys.
//!
//! An operation concerns one key and therefore one shard, so that the log of a shard needs no other vocabulary. Writes
//! are proposed here, handed to Raft with the rest of their batch, and applied when they are committed. Commands that
//! write several keys are split by [`proposal`](super::proposal), commands that read several keys are split here. The
//! node has one thread: nothing runs between the first and the last operation of a command.
//!
//! - [`keys`]: the command KEYS.
//! - [`memory`]: how much there is, and what another thread frees.
//! - [`progress`]: from proposals over the shared log record to committed entries.
//! - [`replicas`]: the shards as replicas of Raft groups.
//!
//! A SCAN cursor is `position << 14 | shard`; 0 is both the beginning and the end.

pub mod keys;
pub mod memory;
pub mod progress;
pub mod replicas;

use std::ops::Range;

use crate::command::data::{Command, Counted, Many};
use crate::command::encode::Change;
use crate::command::glob::Glob;
use crate::command::op::{Action, Effect, Event, Op};
use crate::config::DATABASES;
use crate::engine::overlay::Overlay;
use crate::shard::NO_REPLICA;
use crate::shard::fragment;
use crate::shard::recovery::Recovery;
use crate::shard::section::ENTRY_BYTES_MAX;
use crate::shard::{Applied, Shard};
use crate::shared::Shared;
use crate::slot;
use crate::store::hyperloglog_ops;
use crate::store::prefetch::Step;
use crate::store::{Entry, HashSeed, KeyHash, Store, lcs, multi_key, sort, stream};
use crate::topology::map::META;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use memory::Removed;
use progress::{DirtyShards, RecordProgress};

/// Keys that CLUSTER GETKEYSINSLOT examines at a time.
const SCAN_KEYS: usize = 1_000;

/// Bits of a SCAN cursor that hold the shard.
const CURSOR_SHARD_BITS: u32 = 14;
const _: () = assert!(1 << CURSOR_SHARD_BITS == slot::SLOTS as u32);

/// The shard in a SCAN cursor.
pub fn cursor_shard(cursor: u64) -> u16 {
    (cursor & ((1 << CURSOR_SHARD_BITS) - 1)) as u16
}

/// A key of a database.
pub type DbKey = (u8, Box<[u8]>);

/// Replies with an array of keys.
pub fn put_keys(keys: &[Box<[u8]>], reply: &mut Reply<'_>) {
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bulk(key));
}

/// Changed keys and the counters of the keyspace.
#[derive(Debug, Default)]
pub struct KeyChanges {
    /// Whether `keys` is filled: only while a client watches keys or listens for keyspace notifications.
    pub recording: bool,
    /// Changed keys with the effect on each, in order.
    pub keys: Vec<(DbKey, Effect)>,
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
    fn add(&mut self, db: u8, key: &[u8], effect: Effect) {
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
}

/// The proposals of the open batch at one moment, for [`Keyspace::rollback_to`].
pub struct Savepoint {
    /// Proposed bytes of each shard in [`OpenEntries::shards`].
    shard_bytes: Vec<usize>,
    /// Proposed bytes of all shards.
    pub bytes: usize,
}

/// Where a key is stored.
#[derive(Clone, Copy)]
pub struct Location {
    shard: usize,
    db: u8,
    hash: KeyHash,
}

/// Changes that were proposed since the last batch.
#[derive(Default)]
struct OpenEntries {
    /// Indices of shards with proposals, in the order of their first proposal.
    shards: Vec<usize>,
    bytes: usize,
    spare_overlay: Option<Box<Overlay>>,
}

/// The regular visits to all shards in turn.
#[derive(Default)]
struct Sweep {
    /// The shard that is visited next.
    next: usize,
    /// A shard that this node leads and that was full when it was last visited.
    full: Option<usize>,
}

/// All shards of this node. In a cluster some are absent: other nodes hold them.
pub struct Keyspace {
    /// Data shards by number, then the meta shard if the node belongs to a cluster.
    shards: Vec<Shard>,
    /// Number of data shards.
    data_shards: usize,
    open: OpenEntries,
    dirty: DirtyShards,
    record: RecordProgress,
    /// Shards with messages to other replicas.
    outboxes: Vec<usize>,
    /// Shards with committed entries to apply.
    committed: Vec<usize>,
    /// Shards that were replaced by a snapshot, with the index of its last entry.
    installed: Vec<(u16, u64)>,
    /// By shard: whether a read was requested since the last tick.
    was_read: Vec<bool>,
    sweep: Sweep,
    /// The shard that commands on all keys are restricted to.
    only: Option<u16>,
    removed: Removed,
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
            data_shards: shards.len() - usize::from(has_meta),
            open: OpenEntries::default(),
            dirty: DirtyShards::all(shards.len()),
            record: RecordProgress::new(&shards),
            outboxes: Vec::new(),
            committed: Vec::new(),
            installed: Vec::new(),
            was_read: vec![false; shards.len()],
            sweep: Sweep::default(),
            only: None,
            removed: Removed::default(),
            shards,
        }
    }

    /// Where `key` is stored.
    pub fn locate(&self, db: u8, key: &[u8]) -> Location {
        let shard = self.index_of_key(key);
        let hash = self.shards[shard].store().hash(key);
        Location { shard, db, hash }
    }

    /// Prefetches memory that an operation on the key at `location` will need; see
    /// [`Databases::prefetch`](crate::store::databases::Databases::prefetch).
    pub fn prefetch(&self, location: Location, step: Step) -> bool {
        let store = self.shards[location.shard].store();
        store.prefetch(location.db, location.hash, step)
    }

    /// Adds an operation to the open entry of the shard that holds `slot`.
    pub fn propose(&mut self, slot: u16, op: &Op<'_>) {
        let index = self.index_of_slot(slot);
        self.propose_with(index, |shard| shard.propose(op));
    }

    fn propose_with(&mut self, index: usize, propose: impl FnOnce(&mut Shard)) {
        let shard = &mut self.shards[index];
        if !shard.has_open_entry() {
            self.open.shards.push(index);
        }
        let before = shard.open_bytes();
        propose(shard);
        self.open.bytes += shard.open_bytes() - before;
    }

    /// Bytes proposed since the last batch.
    pub fn open_bytes(&self) -> usize {
        self.open.bytes
    }

    /// Upper bound of the log record that holds everything proposed since the last batch, in bytes.
    pub fn record_bytes_max(&self) -> usize {
        let bytes = self.open.bytes + self.open.shards.len() * ENTRY_BYTES_MAX;
        bytes + fragment::extra_bytes(self.open.bytes)
    }

    /// The present state of the open batch.
    pub fn savepoint(&self) -> Savepoint {
        let bytes = |&index: &usize| self.shards[index].open_bytes();
        Savepoint {
            shard_bytes: self.open.shards.iter().map(bytes).collect(),
            bytes: self.open.bytes,
        }
    }

    /// The empty overlay that the last transaction or script has left for the next one.
    pub(super) fn spare_overlay(&mut self) -> &mut Option<Box<Overlay>> {
        &mut self.open.spare_overlay
    }

    /// Discards what was proposed since `savepoint`.
    pub fn rollback_to(&mut self, savepoint: &Savepoint) {
        for index in self.open.shards.drain(savepoint.shard_bytes.len()..) {
            self.shards[index].rollback_to(0);
        }
        for (&index, &bytes) in self.open.shards.iter().zip(&savepoint.shard_bytes) {
            self.shards[index].rollback_to(bytes);
        }
        self.open.bytes = savepoint.bytes;
    }

    /// Discards everything proposed since the last batch.
    pub fn rollback_all(&mut self) {
        self.rollback_to(&Savepoint {
            shard_bytes: Vec::new(),
            bytes: 0,
        });
    }

    /// Discards what was proposed to one shard since the last batch.
    pub fn rollback_shard(&mut self, index: usize) {
        let shard = &mut self.shards[index];
        self.open.bytes -= shard.open_bytes();
        shard.rollback_to(0);
        self.open.shards.retain(|&open| open != index);
    }

    /// Proposes a change without a key to one shard, or to every shard.
    pub fn propose_change(&mut self, only: Option<u16>, change: &Change<'_>) {
        for index in self.range_of(only) {
            self.propose_with(index, |shard| shard.propose_change(change));
        }
    }

    /// Restricts commands on all keys to one shard; `None` lifts the restriction.
    pub fn restrict(&mut self, number: Option<u16>) {
        self.only = number;
    }

    fn range_of(&self, only: Option<u16>) -> Range<usize> {
        only.map_or(0..self.data_shards, |number| {
            let index = self.index_of(number);
            index..index + 1
        })
    }

    /// Indices of the shards that a command on all keys concerns.
    fn range(&self) -> Range<usize> {
        self.range_of(self.only)
    }

    /// Applies the next change in the shard that holds `slot`. Returns true if it deleted a key.
    pub fn apply_next(
        &mut self,
        slot: u16,
        reply: &mut Reply<'_>,
        changes: &mut KeyChanges,
    ) -> bool {
        let index = self.index_of_slot(slot);
        let touched = |op: &Op<'_>, effect| changes.add(op.db, op.key, effect);
        let applied = self.shards[index].apply_next(reply, touched);
        matches!(applied, Some(Applied::One(effect)) if effect.has(Event::Del))
    }

    /// Applies the next change in one shard, or in every shard: one without a key. Returns the databases that were
    /// exchanged.
    pub fn apply_flush(&mut self, only: Option<u16>) -> Option<(u8, u8)> {
        let mut swapped = None;
        for index in self.range_of(only) {
            let mut unread = Vec::new();
            let mut reply = Reply::discarded(&mut unread);
            match self.shards[index].apply_next(&mut reply, |_, _| {}) {
                Some(Applied::Flushed(freed)) => self.removed.waiting.push(*freed),
                Some(Applied::Swapped(one, other)) => swapped = Some((one, other)),
                _ => {}
            }
        }
        swapped
    }

    /// The entry of `key`, unless it is missing or expired. Does not count as an access.
    pub fn lookup(&self, db: u8, key: &[u8], at_ms: u64) -> Option<Entry<'_>> {
        self.shards[self.index_of_key(key)].lookup(db, key, at_ms)
    }

    /// A reference to the value of `key`, for another thread. Does not count as an access.
    pub fn share(&mut self, db: u8, key: &[u8], at_ms: u64) -> Option<Shared> {
        let index = self.index_of_key(key);
        self.shards[index].store_mut().share(db, key, at_ms)
    }

    /// Whether `key` exists and has not expired.
    pub fn exists(&self, db: u8, key: &[u8], at_ms: u64) -> bool {
        self.lookup(db, key, at_ms).is_some()
    }

    /// The time after which a field of the hash `key` has expired; the end of time for other values. `None` if the key
    /// does not exist.
    pub fn next_field_expiry(&self, db: u8, key: &[u8], at_ms: u64) -> Option<u64> {
        let entry = self.lookup(db, key, at_ms)?;
        Some(entry.next_field_expiry(at_ms).unwrap_or(u64::MAX))
    }

    /// Whether reads from now on update the access time of keys; see [`Shard::set_touching`].
    pub fn set_touching(&mut self, touching: bool) {
        let shards = self.shards.iter_mut();
        shards.for_each(|shard| shard.set_touching(touching));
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
    fn sizes(&self, db: u8, range: Range<usize>) -> [usize; 2] {
        let stores = self.shards[range].iter();
        let stores = stores.filter_map(|shard| shard.store().get(db));
        stores.fold([0; 2], |[keys, expiring], store| {
            [keys + store.len(), expiring + store.expiring()]
        })
    }

    /// Number of keys of a database, including expired ones that have not been removed yet.
    pub fn size(&self, db: u8) -> usize {
        self.sizes(db, self.range())[0]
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

    /// Up to `count` keys of a slot that this node holds. Examines every key of the shard.
    pub fn keys_of_slot(&self, slot: u16, count: usize, at_ms: u64) -> Vec<Box<[u8]>> {
        let mut found: Vec<Box<[u8]>> = Vec::new();
        let Some(store) = self.shards[self.index_of_slot(slot)].store().get(0) else {
            return found;
        };
        let mut cursor = 0;
        while found.len() < count {
            cursor = store.scan(cursor, SCAN_KEYS, at_ms, &mut |key| {
                if slot::of_key(key) == slot && found.len() < count {
                    found.push(key.into());
                }
            });
            if cursor == 0 {
                break;
            }
        }
        found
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
            number => number.into(),
        }
    }

    /// Number of the shard that holds `key`.
    pub fn shard_of(&self, key: &[u8]) -> u16 {
        self.index_of_key(key) as u16
    }

    fn index_of_slot(&self, slot: u16) -> usize {
        slot::shard_of(slot, self.data_shards as u16).into()
    }

    fn index_of_key(&self, key: &[u8]) -> usize {
        self.index_of_slot(slot::of_key(key))
    }

    /// Whether a shard that this node leads is [full](crate::store::Store::is_full).
    pub fn is_full(&self) -> bool {
        self.sweep.full.is_some()
    }

    /// Removes expired keys and fields of the next shard, from at most `tables_max` small tables.
    pub fn sweep(&mut self, at_ms: u64, tables_max: usize, changes: &mut KeyChanges) {
        let next = (self.sweep.next + 1) % self.shards.len();
        let index = std::mem::replace(&mut self.sweep.next, next);
        let shard = &mut self.shards[index];
        let full = self.sweep.full.filter(|&full| full != index);
        self.sweep.full = full.or((shard.is_leader() && shard.store().is_full()).then_some(index));
        // Only the leader reports expired keys: every replica finds the same ones.
        let is_reported = changes.recording && shard.is_leader();
        let recording = std::mem::replace(&mut changes.recording, is_reported);
        shard.sweep(at_ms, tables_max, &mut |db, key, effect| {
            changes.add(db, key, effect);
        });
        changes.recording = recording;
    }

    /// Runs a command that reads the database `db` as of `at_ms`, and writes exactly one reply. `random` is used by
    /// RANDOMKEY.
    pub fn read(
        &mut self,
        command: &Command<'_>,
        db: u8,
        at_ms: u64,
        random: impl FnOnce() -> u64,
        reply: &mut Reply<'_>,
        changes: &mut KeyChanges,
    ) {
        match command {
            Command::One(op) => self.read_one(op, at_ms, reply, changes),
            Command::Many(many) => self.read_many(many, db, at_ms, random, reply, changes),
        }
    }

    fn read_one(
        &mut self,
        op: &Op<'_>,
        at_ms: u64,
        reply: &mut Reply<'_>,
        changes: &mut KeyChanges,
    ) {
        let index = self.index_of_key(op.key);
        changes.reads += 1;
        let effect = self.shards[index].read(op, at_ms, reply);
        changes.add(op.db, op.key, effect);
    }

    fn entries(&self, db: u8, keys: Args<'_>, at_ms: u64) -> Vec<Option<Entry<'_>>> {
        let entry = |key| self.lookup(db, key, at_ms);
        keys.iter().map(entry).collect()
    }

    fn read_many(
        &mut self,
        many: &Many<'_>,
        db: u8,
        at_ms: u64,
        random: impl FnOnce() -> u64,
        reply: &mut Reply<'_>,
        changes: &mut KeyChanges,
    ) {
        match *many {
            Many::Get { keys } => {
                reply.array(keys.len());
                for key in keys.iter() {
                    let action = Action::GetIfString;
                    self.read_one(&Op { db, key, action }, at_ms, reply, changes);
                }
            }
            Many::Count { what, keys } => {
                let found = |key: &&[u8]| self.find(what, (db, *key), at_ms, changes);
                reply.count(keys.iter().filter(found).count());
            }
            Many::Lcs { keys, answer } => {
                lcs::reply_to(keys.map(|key| self.lookup(db, key, at_ms)), answer, reply);
            }
            Many::ReadStreams {
                keys,
                ref after,
                count,
                ..
            } => {
                let entries = self.entries(db, keys, at_ms);
                let streams: Vec<_> = keys.iter().zip(entries).collect();
                stream::read(&streams, after, count, reply);
            }
            Many::Combine(ref combine) => {
                let entries = self.entries(db, combine.sources, at_ms);
                multi_key::reply_combined(combine, &entries, reply);
            }
            Many::Sort(ref sort) => {
                sort::reply(sort, &|key| self.lookup(db, key, at_ms), at_ms, reply);
            }
            Many::CountElements { keys } => {
                hyperloglog_ops::reply_to_count(&self.entries(db, keys, at_ms), reply);
            }
            Many::Keys { pattern } => put_keys(&self.keys(db, pattern, at_ms), reply),
            Many::Scan {
                cursor,
                pattern,
                count,
                of_type,
            } => {
                let wanted = (pattern, of_type);
                self.scan(db, cursor, wanted, count, at_ms, reply);
            }
            Many::RandomKey => self.random_key(db, random(), at_ms, reply),
            Many::DbSize => reply.count(self.size(db)),
            Many::CountKeysInSlot { slot } => {
                reply.count(self.keys_of_slot(slot, usize::MAX, at_ms).len());
            }
            Many::GetKeysInSlot { slot, count } => {
                put_keys(&self.keys_of_slot(slot, count, at_ms), reply);
            }
            Many::Set { .. }
            | Many::Rename { .. }
            | Many::Copy { .. }
            | Many::Move { .. }
            | Many::Restore { .. }
            | Many::BitOp { .. }
            | Many::MoveMember { .. }
            | Many::MoveElement { .. }
            | Many::PopFirst { .. }
            | Many::StoreRange { .. }
            | Many::StorePlaces { .. }
            | Many::MergeElements { .. }
            | Many::ReadGroup(_)
            | Many::Flush
            | Many::FlushDatabase
            | Many::SwapDatabases { .. } => unreachable!("commands that write are proposed"),
        }
    }

    fn find(
        &mut self,
        what: Counted,
        (db, key): (u8, &[u8]),
        at_ms: u64,
        changes: &mut KeyChanges,
    ) -> bool {
        let found = self.exists(db, key, at_ms);
        let action = match what {
            Counted::Touch => Action::Touch,
            Counted::Exists | Counted::Del => Action::Exists,
        };
        let mut unread = Vec::new();
        let mut reply = Reply::discarded(&mut unread);
        self.read_one(&Op { db, key, action }, at_ms, &mut reply, changes);
        found
    }

    /// `wanted`: a pattern and the name of a type; `count`: about how many keys.
    fn scan(
        &self,
        db: u8,
        cursor: u64,
        (pattern, of_type): (Option<&[u8]>, Option<&[u8]>),
        count: usize,
        at_ms: u64,
        reply: &mut Reply<'_>,
    ) {
        let mut found: Vec<Box<[u8]>> = Vec::new();
        let glob = pattern.map(Glob::new);
        let mut seen = 0;
        let mut shard = usize::from(cursor_shard(cursor));
        // A forwarded SCAN reads one shard; its next cursor names the shard after that one all the same.
        let end = self.range().end;
        let mut position = cursor >> CURSOR_SHARD_BITS;
        while shard < end && seen < count {
            let store = self.shards[shard].store().get(db);
            position = store.map_or(0, |store| {
                store.scan(position, count - seen, at_ms, &mut |key| {
                    seen += 1;
                    if glob.as_ref().is_none_or(|glob| glob.matches(key)) {
                        found.push(key.into());
                    }
                })
            });
            if let (Some(name), Some(store)) = (of_type, store) {
                let is_wanted = |entry: Entry<'_>| entry.encoding.value_type().is_named(name);
                found.retain(|key| store.lookup(key, at_ms).is_some_and(is_wanted));
            }
            shard += usize::from(position == 0);
        }
        let next = match shard >= self.data_shards {
            true => 0,
            false => position << CURSOR_SHARD_BITS | shard as u64,
        };
        reply.array(2);
        reply.bulk(itoa::Buffer::new().format(next).as_bytes());
        reply.array(found.len());
        found.iter().for_each(|key| reply.bulk(key));
    }

    fn random_key(&self, db: u8, random: u64, at_ms: u64, reply: &mut Reply<'_>) {
        let range = self.range();
        let total = self.sizes(db, range.clone())[0] as u64;
        let mut nth = random.checked_rem(total).unwrap_or(0);
        let shards = &self.shards[range];
        let first = shards.iter().position(|shard| {
            let len = shard.store().get(db).map_or(0, Store::len) as u64;
            let is_here = nth < len;
            nth = nth.saturating_sub(len);
            is_here
        });
        // If a shard holds only expired keys, the next one with a live key is used.
        let in_order = (0..shards.len()).map(|step| (first.unwrap_or(0) + step) % shards.len());
        let key = in_order.into_iter().find_map(|shard| {
            let store = shards[shard].store().get(db)?;
            store.random_key(random.rotate_left(17), at_ms)
        });
        reply.bulk_or_nil(key);
    }
}
