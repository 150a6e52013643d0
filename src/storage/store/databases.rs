//! The databases of a shard: a [`Store`] for each, which are saved together.
//!
//! A database exists from its first key on. The blocks of a snapshot belong to one database each. One that is not from
//! database 0 begins with a mark and the number:
//!
//! ```text
//! 80 05 | entries          database 5
//! 81 | sessions            client sessions
//! 82 | change              a record of the ledger
//! 83 | change              the definition of an index
//! 84 | number              the end of the ids of its stubs; see `cold::blocks`
//! ```
//!
//! SWAPDB exchanges the stores, and with them what a snapshot in progress still has to gather: it keeps the numbers
//! that they had when it began.

mod changes;
pub(crate) mod marks;

use std::collections::VecDeque;

use super::ledger::{self, Ledger};
use super::stored_key::StoredKey;
use crate::command::encode::{self, Change};
use crate::command::layout::bundle::Bundle;
use crate::command::notification::ChangedFields;
use crate::command::op::{Action, Effect, Op};
use crate::command::strings::Strings;
use crate::shared::Shared;
use crate::wire::reply::{Reply, ReplyFormat};

use super::database::{DeferredFree, Store, read_entries};
use super::memory::prefetch::Step;
use super::memory::usage::Tracking;
use super::moving::hidden;
use super::moving::sender::Sender;
use super::sessions::transaction::OpenTransaction;
use super::sessions::{self, Sessions};
use super::undo::undo_log::{COMMITTED, Mark};
use super::{Entry, HashSeed, KeyHash, Source, Stamp, Taker};
use marks::{begin_block, split_block};

/// First byte of a block with the definition of an index.
pub(super) const INDEX_MARK: u8 = 0x83;

/// What a snapshot keeps of the moment at which it began, beside the keys.
struct Beginning {
    /// The number that each store had then.
    labels: Vec<u8>,
    /// The hidden bundle, which it omits, unless it is one of the whole replica.
    omitted: Option<Bundle>,
}

/// See the module.
pub struct Databases {
    seed: HashSeed,
    /// By number; at least one.
    pub(super) stores: Vec<Store>,
    /// The beginning of the latest snapshot of each [`Taker`].
    beginnings: [Beginning; 2],
    touching: bool,
    tracking: Tracking,
    settled_ms: u64,
    sessions: Sessions,
    pub(super) ledger: Ledger,
    /// Set while this replica leads, and a move takes keys from it.
    pub(super) sender: Option<Box<Sender>>,
    transaction: OpenTransaction,
    /// The sessions of the snapshot of the saver, until they are taken.
    session_blocks: Vec<Vec<u8>>,
    /// Uncommitted exchanges of databases, the oldest first.
    pub(super) swaps: VecDeque<(Mark, u8, u8)>,
    /// Whether keys are rewound.
    is_rewound: bool,
    /// Set by the first definition of an index.
    pub(super) may_have_indexes: bool,
    /// The database in which the search for a spill continues.
    pub(super) searched_db: u8,
}

/// Passes the entries of one block of a snapshot, with the number of their database, to `f` until it returns false.
/// Returns the number of keys.
///
/// # Errors
/// The block is malformed.
pub fn read_block(
    block: &[u8],
    f: &mut dyn FnMut(u8, &[u8], Entry<'_>) -> bool,
) -> Result<usize, String> {
    if let [sessions::BLOCK_MARK, rest @ ..] = block {
        return Sessions::default()
            .load(rest)
            .map(|()| 0)
            .map_err(|error| error.to_string());
    }
    if let [ledger::BLOCK_MARK, rest @ ..] = block {
        return Ledger::default()
            .load(rest)
            .map(|()| 0)
            .map_err(|error| error.to_string());
    }
    if read_definition(block)?.is_some() {
        return Ok(0);
    }
    let (db, entries) = split_block(block)?;
    read_entries(entries, &mut |key, entry| f(db, key, entry))
}

/// The database and the command in a block of a snapshot, if that defines an index or an alias.
///
/// # Errors
/// It does, and is malformed.
pub fn read_definition(block: &[u8]) -> Result<Option<(u8, Strings<'_>)>, String> {
    let [INDEX_MARK, rest @ ..] = block else {
        return Ok(None);
    };
    match encode::decode(rest) {
        Ok((Change::Index(db, command), len)) if len == rest.len() => Ok(Some((db, command))),
        _ => Err("the definition of an index is malformed".to_owned()),
    }
}

impl Databases {
    /// No keys.
    pub fn new(seed: HashSeed) -> Databases {
        Databases {
            seed,
            stores: vec![Store::new(seed)],
            beginnings: [Taker::Saver, Taker::Query].map(|_| Beginning {
                labels: vec![0],
                omitted: None,
            }),
            touching: true,
            tracking: Tracking::default(),
            settled_ms: u64::MAX,
            sessions: Sessions::default(),
            ledger: Ledger::default(),
            sender: None,
            transaction: OpenTransaction::default(),
            session_blocks: Vec::new(),
            swaps: VecDeque::new(),

            is_rewound: false,
            may_have_indexes: false,
            searched_db: 0,
        }
    }

    /// No keys, with the same seed and the same record of their use.
    pub fn empty_twin(&self) -> Databases {
        let mut twin = Databases::new(self.seed);
        twin.set_tracking(self.tracking);
        twin
    }

    /// The hash seed.
    pub fn seed(&self) -> HashSeed {
        self.seed
    }

    /// Changes the hash seed. Hashes every key, and copies no value. No snapshot may be in progress.
    pub fn rehash(&mut self, seed: HashSeed) {
        self.seed = seed;
        self.drop_sender();
        for store in &mut self.stores {
            store.dict.rehash(seed);
            store
                .replaced
                .iter_mut()
                .for_each(|(_, dict)| dict.rehash(seed));
        }
    }

    /// A database; `None` if it has never had a key.
    #[inline]
    pub fn get(&self, db: u8) -> Option<&Store> {
        self.stores.get(usize::from(db))
    }

    #[inline]
    pub(super) fn get_mut(&mut self, db: u8) -> &mut Store {
        if usize::from(db) >= self.stores.len() {
            self.create(db);
        }
        &mut self.stores[usize::from(db)]
    }

    #[cold]
    fn create(&mut self, db: u8) {
        for label in self.stores.len()..=usize::from(db) {
            let mut store = Store::new(self.seed);
            store.set_touching(self.touching);
            store.set_tracking(self.tracking);
            store.set_settled(self.settled_ms);
            store.fields = self.stores[0].fields.as_ref().map(|_| VecDeque::new());
            store.dict.marked = (self.stores[0].dict.marked.as_ref()).map(|it| it.without_keys());
            store.dict.cold = self.stores[0].dict.cold.as_ref().map(|it| it.sibling());
            self.stores.push(store);
            for beginning in &mut self.beginnings {
                beginning.labels.push(label as u8);
            }
        }
    }

    /// The databases with their numbers.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &Store)> {
        (0..).zip(&self.stores)
    }

    /// See [`Store::touch`].
    pub fn touch(&mut self, db: u8, hash: KeyHash, key: &[u8], at_ms: u64) {
        if let Some(store) = self.stores.get_mut(usize::from(db)) {
            store.touch(hash, key, at_ms);
        }
    }

    /// See [`Store::set_touching`].
    pub fn set_touching(&mut self, touching: bool) {
        self.touching = touching;
        let stores = self.stores.iter_mut();
        stores.for_each(|store| store.set_touching(touching));
    }

    /// See [`Store::set_tracking`].
    pub fn set_tracking(&mut self, tracking: Tracking) {
        self.tracking = tracking;
        let stores = self.stores.iter_mut();
        stores.for_each(|store| store.set_tracking(tracking));
    }

    /// Begins or ends to record the names of changed hash fields. Those that were not taken are dropped.
    pub fn record_fields(&mut self, is_recorded: bool) {
        let stores = self.stores.iter_mut();
        stores.for_each(|store| store.fields = is_recorded.then(VecDeque::new));
    }

    /// Takes the fields of the oldest effect in a database that [has some](Effect::has_fields).
    pub fn take_fields(&mut self, db: u8) -> ChangedFields {
        let all = self.get_mut(db).fields.as_mut();
        all.and_then(VecDeque::pop_front).unwrap_or_default()
    }

    /// See [`Store::set_settled`].
    #[inline]
    pub fn set_settled(&mut self, at_ms: u64) {
        self.settled_ms = at_ms;
        let stores = self.stores.iter_mut();
        stores.for_each(|store| store.set_settled(at_ms));
    }

    /// See [`Store::apply`].
    pub fn apply(&mut self, op: &Op<'_>, at_ms: u64, reply: &mut Reply<'_>) -> Effect {
        self.get_mut(op.db).apply(op, at_ms, reply)
    }

    /// See [`Store::run`].
    #[inline]
    pub fn run(
        &mut self,
        hash: KeyHash,
        op: &Op<'_>,
        source: Option<Source<'_>>,
        at: Stamp,
        reply: &mut Reply<'_>,
    ) -> (Effect, bool) {
        let at = self.ledger.stamp(op, at);
        let (effect, has_changed) = self.get_mut(op.db).run(hash, op, source, at, reply);
        // The target of a copy repeats the operation with this stamp, which may have the time of a lock.
        if has_changed && self.sender.is_some() {
            self.follow_op(op, effect, at);
        }
        (effect, has_changed)
    }

    /// Whether an uncommitted write has changed this key.
    #[inline]
    pub fn is_pending(&self, db: u8, hash: KeyHash, key: &[u8]) -> bool {
        !self.swaps.is_empty()
            || self
                .get(db)
                .is_some_and(|store| store.is_pending(hash, key))
    }

    /// Number of undo records: the work of [`rewind_all`](Self::rewind_all).
    pub fn undo_records(&self) -> usize {
        self.stores.iter().map(Store::undo_records).sum()
    }

    /// Bytes of memory that the commit of all writes frees.
    #[inline]
    pub fn undo_bytes(&self) -> usize {
        match &self.stores[..] {
            [only] if only.replaced.is_empty() => only.dict.undo_log.memory_bytes(),
            _ => self.undo_bytes_of_all(),
        }
    }

    #[inline(never)]
    fn undo_bytes_of_all(&self) -> usize {
        self.stores.iter().map(Store::undo_bytes).sum()
    }

    /// Drops what the writes up to `mark` have replaced.
    pub fn commit(&mut self, mark: Mark) {
        assert!(!self.is_rewound, "keys are rewound only during a read");
        while self.swaps.pop_front_if(|(of, ..)| *of <= mark).is_some() {}
        self.sessions.commit(mark);
        self.ledger.commit(mark);
        self.stores.iter_mut().for_each(|store| store.commit(mark));
        if self.has_marking() {
            self.update_marking();
        }
    }

    /// Undoes the writes with this mark and later ones.
    pub fn undo(&mut self, mark: Mark) {
        assert!(!self.is_rewound, "keys are rewound only during a read");
        // A store takes its undo records along when it is exchanged.
        while let Some((_, one, other)) = self.swaps.pop_back_if(|(of, ..)| *of >= mark) {
            self.swap(one, other);
        }
        self.sessions.undo(mark);
        self.ledger.undo(mark);
        self.stores.iter_mut().for_each(|store| store.undo(mark));
        self.follow_undo(mark);
        self.update_marking();
    }

    /// Gives a key its committed state until [`forward`](Self::forward). Only reads may run in between; with
    /// `read`, only that one of this key.
    pub fn rewind(&mut self, db: u8, hash: KeyHash, key: &[u8], read: Option<&Action<'_>>) {
        self.rewind_databases();
        self.get_mut(db).dict.rewind(hash.0, key, read);
    }

    /// As [`rewind`](Self::rewind), for all keys.
    pub fn rewind_all(&mut self) {
        self.rewind_databases();
        self.stores
            .iter_mut()
            .for_each(|store| store.dict.rewind_all());
    }

    fn rewind_databases(&mut self) {
        if !std::mem::replace(&mut self.is_rewound, true) {
            for (_, one, other) in self.swaps.clone().into_iter().rev() {
                self.swap(one, other);
            }
            self.stores.iter_mut().for_each(Store::exchange_flushed);
            self.hide_as_of(true);
        }
    }

    /// Gives rewound keys their latest state again.
    pub fn forward(&mut self) {
        if std::mem::take(&mut self.is_rewound) {
            self.stores.iter_mut().for_each(Store::forward);
            self.hide_as_of(false);
            for (_, one, other) in self.swaps.clone() {
                self.swap(one, other);
            }
        }
    }

    /// Calls `read` with the committed state of all keys.
    pub fn with_committed<R>(&mut self, read: impl FnOnce(&mut Databases) -> R) -> R {
        self.rewind_all();
        let result = read(self);
        self.forward();
        result
    }

    /// Whether the reply to the next operation is kept.
    #[inline]
    pub fn keeps_next_reply(&self) -> bool {
        self.transaction.get().is_some()
    }

    /// Applies an operation of a transaction whose reply is kept.
    fn apply_kept(&mut self, op: &Op<'_>, at_ms: u64, reply: &mut Reply<'_>) -> Effect {
        let is_resp3 = self.transaction.get().is_some_and(|it| it.is_resp3);
        let format = [ReplyFormat::Resp2, ReplyFormat::Resp3][usize::from(is_resp3)];
        let (effect, text) = reply.tee(format, OpenTransaction::REPLY_BYTES_MAX, |reply| {
            self.apply(op, at_ms, reply)
        });
        if let Some((id, text)) = self.transaction.add_part(text.as_deref()) {
            self.sessions.add_single(id, &text, COMMITTED, at_ms);
        }
        effect
    }

    /// The locks and the outbox of loans.
    #[inline]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The client sessions.
    #[inline]
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The client sessions, to change them.
    #[inline]
    pub fn sessions_mut(&mut self) -> &mut Sessions {
        &mut self.sessions
    }

    /// The hash of a key in any database.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        self.stores[0].hash(key)
    }

    /// See [`Store::prefetch`].
    #[inline]
    pub fn prefetch(&self, db: u8, hash: KeyHash, step: Step) -> bool {
        self.get(db).is_some_and(|store| store.prefetch(hash, step))
    }

    /// See [`Store::lookup`].
    pub fn lookup(&self, db: u8, key: &[u8], at_ms: u64) -> Option<StoredKey<'_>> {
        self.get(db)?.lookup(key, at_ms)
    }

    /// See [`Store::set_usage`].
    pub fn set_usage(&mut self, db: u8, key: &[u8], usage: (Option<u64>, Option<u8>), at_ms: u64) {
        if let Some(store) = self.stores.get_mut(usize::from(db)) {
            store.set_usage(key, usage, at_ms);
        }
    }

    /// See [`Store::share`].
    pub fn share(&mut self, db: u8, key: &[u8], at_ms: u64) -> Option<Shared> {
        let store = self.stores.get_mut(usize::from(db))?;
        store.share(key, at_ms)
    }

    /// Number of keys in all databases, including expired ones that are not yet removed.
    pub fn len(&self) -> usize {
        self.stores.iter().map(Store::len).sum()
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The latest file format of the indexes and the values of module types that it has or has had.
    #[inline]
    pub fn modules_format(&self) -> Option<u16> {
        self.stores.iter().filter_map(|it| it.modules_format).max()
    }

    /// Number of keys with an expiry.
    pub fn expiring(&self) -> usize {
        self.stores.iter().map(Store::expiring).sum()
    }

    /// See [`Store::is_full`].
    pub fn is_full(&self) -> bool {
        self.stores.iter().any(Store::is_full)
    }

    /// See [`Store::memory_bytes`].
    pub fn memory_bytes(&self) -> usize {
        self.stores.iter().map(Store::memory_bytes).sum()
    }

    /// See [`Store::snapshot_memory`].
    pub fn snapshot_memory(&self) -> usize {
        self.stores.iter().map(Store::snapshot_memory).sum()
    }

    /// The bytes of memory of the entries and their values alone, which a snapshot is proportional to.
    pub fn key_bytes(&self) -> usize {
        let heaps = self.stores.iter().map(|it| it.dict.heap());
        heaps.map(|it| it.bytes() - it.free_bytes()).sum()
    }

    /// A number that grows with each flush of a database.
    pub fn flushes(&self) -> u64 {
        self.stores.iter().map(|it| it.flushes).sum()
    }

    /// See [`Store::free_bytes`].
    pub fn free_bytes(&self) -> usize {
        self.stores.iter().map(Store::free_bytes).sum()
    }

    /// Calls `f` for every key that has not expired.
    pub fn for_each(&self, at_ms: u64, f: &mut dyn FnMut(u8, &[u8], StoredKey<'_>)) {
        for (db, store) in self.iter() {
            store.for_each(at_ms, &mut |key, stored| f(db, key, stored));
        }
    }

    /// Removes expired keys from up to `tables_max` tables of each database; see [`Store::sweep`].
    pub fn sweep(
        &mut self,
        at_ms: u64,
        tables_max: usize,
        removed: &mut dyn FnMut(u8, &[u8], Effect),
    ) -> usize {
        // The numbers of the databases are not committed.
        if !self.swaps.is_empty() {
            return 0;
        }
        let at_ms = at_ms.min(self.ledger.oldest_ms());
        // Another shard may have got these keys as they are, and would report them again.
        let (ledger, stores) = (&self.ledger, (0..).zip(&mut self.stores));
        let marking = ledger.latest().marking().or(ledger.committed().marking());
        let is_spared = |key: &[u8]| {
            marking.is_some_and(|it| it.bundle.contains(key))
                || ledger.has_locks() && ledger.is_locked(key)
        };
        stores
            .map(|(db, store)| {
                store.sweep_except(&is_spared, at_ms, tables_max, &mut |key, effect| {
                    removed(db, key, effect);
                })
            })
            .sum()
    }

    /// See [`Store::retains_expired`].
    pub fn retains_expired(&self, at_ms: u64) -> bool {
        let mut stores = self.stores.iter();
        stores.any(|store| store.retains_expired(at_ms))
    }

    /// Removes all keys; see [`Store::clear`].
    pub fn clear(&mut self) -> DeferredFree {
        let all = self.stores.iter_mut().map(Store::clear);
        all.reduce(DeferredFree::and).unwrap_or_default()
    }

    /// Removes the keys of one database; see [`Store::clear`].
    pub fn clear_one(&mut self, db: u8) -> DeferredFree {
        match self.stores.get_mut(usize::from(db)) {
            Some(store) => store.clear(),
            None => DeferredFree::default(),
        }
    }

    /// Exchanges two databases.
    pub fn swap(&mut self, one: u8, other: u8) {
        self.get_mut(one.max(other));
        let (one, other) = (usize::from(one), usize::from(other));
        self.stores.swap(one, other);
        // Recorded fields stay with the number under which their effects were reported.
        if let Ok([one, other]) = self.stores.get_disjoint_mut([one, other]) {
            std::mem::swap(&mut one.fields, &mut other.fields);
        }
        for beginning in &mut self.beginnings {
            beginning.labels.swap(one, other);
        }
    }

    /// Starts a snapshot of the committed state of all databases; see [`Store::begin_snapshot`].
    ///
    /// # Panics
    /// The saver has a snapshot in progress.
    pub fn begin_snapshot(&mut self) {
        self.session_blocks = self.ledger.layout_block().into_iter().collect();
        for block in self.index_blocks() {
            self.session_blocks.push(block);
        }
        self.begin(Taker::Saver, |stores| {
            stores.iter_mut().for_each(Store::begin_snapshot);
        });
    }

    /// Calls `begin` with the committed state of the stores.
    fn begin(&mut self, taker: Taker, begin: impl FnOnce(&mut [Store])) {
        let omitted = self.committed_hidden();
        self.with_committed(|all| {
            let labels = (0..all.stores.len() as u8).collect();
            all.beginnings[taker as usize] = Beginning { labels, omitted };
            begin(&mut all.stores);
        });
    }

    /// Adds the client sessions, the loans and the hidden keys to the snapshot that has just begun. Returns false if
    /// there are none.
    pub fn snapshot_sessions(&mut self) -> bool {
        self.beginnings[Taker::Saver as usize].omitted = None;
        self.session_blocks.extend(self.sessions.blocks());
        self.session_blocks.extend(self.ledger.blocks());
        !self.session_blocks.is_empty()
    }

    /// Takes the blocks with the sessions of the snapshot.
    pub fn take_session_blocks(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.session_blocks)
    }

    /// Starts a snapshot of the committed keys of one database that begin with `prefix`.
    ///
    /// # Panics
    /// A query has a snapshot in progress.
    pub fn begin_scan(&mut self, db: u8, prefix: &[u8]) {
        // Without a store there would be no snapshot, and this query would take the blocks of the next one.
        self.get_mut(db);
        self.begin(Taker::Query, |stores| {
            stores[usize::from(db)].begin_scan(prefix);
        });
    }

    /// Whether a taker has a snapshot in progress.
    pub fn is_snapshotting(&self, taker: Taker) -> bool {
        self.stores.iter().any(|it| it.is_snapshotting(taker))
    }

    /// Whether any snapshot is in progress.
    pub fn has_snapshots(&self) -> bool {
        self.stores.iter().any(Store::has_snapshots)
    }

    /// Gathers more entries of the snapshot. Returns true if it is complete, or if none is in progress.
    pub fn advance_snapshot(&mut self, taker: Taker, steps_max: usize) -> bool {
        let mut stores = self.stores.iter_mut();
        if let Some(store) = stores.find(|store| !store.is_gathered(taker)) {
            store.advance_snapshot(taker, steps_max);
        }
        self.stores.iter().all(|it| it.is_gathered(taker))
    }

    /// See [`Store::has_snapshot_failed`].
    pub fn has_snapshot_failed(&self, taker: Taker) -> bool {
        self.stores.iter().any(|it| it.has_snapshot_failed(taker))
    }

    /// Bytes of the snapshot that are gathered and not yet taken.
    pub fn snapshot_bytes(&self, taker: Taker) -> usize {
        self.stores.iter().map(|it| it.snapshot_bytes(taker)).sum()
    }

    /// Returns a block of the snapshot, with entries of one database; see [`Store::take_snapshot_block`].
    pub fn take_snapshot_block(&mut self, taker: Taker, block_bytes: usize) -> Vec<u8> {
        let beginning = &self.beginnings[taker as usize];
        let mut stores = self.stores.iter_mut().zip(&beginning.labels);
        let first = stores.find(|(store, _)| store.snapshot_bytes(taker) > 0);
        let Some((store, &label)) = first else {
            // Without entries, the first call ends the snapshot.
            let stores = self.stores.iter_mut();
            stores.for_each(|store| drop(store.take_snapshot_block(taker, block_bytes)));
            return Vec::new();
        };
        let mut block = store.take_snapshot_block(taker, block_bytes);
        if let Some(bundle) = &beginning.omitted {
            block = hidden::without(bundle, &block);
        }
        if !block.is_empty() {
            begin_block(label, &mut block);
        }
        block
    }

    /// See [`Store::abandon_snapshot`].
    pub fn abandon_snapshot(&mut self, taker: Taker) {
        if taker == Taker::Saver {
            self.session_blocks = Vec::new();
        }
        for store in &mut self.stores {
            store.abandon_snapshot(taker);
        }
    }

    /// See [`Store::take_deferred_free`].
    pub fn take_deferred_free(&mut self) -> Option<DeferredFree> {
        let all = self.stores.iter_mut();
        all.filter_map(Store::take_deferred_free)
            .reduce(DeferredFree::and)
    }

    /// Adds the entries of one block of a snapshot; see [`Store::load`].
    ///
    /// # Errors
    /// The block is malformed, or has a key that exists already.
    pub fn load(&mut self, block: &[u8], at_ms: u64) -> Result<usize, String> {
        if let [sessions::BLOCK_MARK, rest @ ..] = block {
            return self
                .sessions
                .load(rest)
                .map(|()| 0)
                .map_err(|error| error.to_string());
        }
        if let [ledger::BLOCK_MARK, rest @ ..] = block {
            self.ledger.load(rest).map_err(|error| error.to_string())?;
            self.update_marking();
            return Ok(0);
        }
        if let Some((db, command)) = read_definition(block)? {
            return self.define(db, command, COMMITTED).map(|()| 0);
        }
        let (db, entries) = split_block(block)?;
        let store = self.get_mut(db);
        let hidden = store.dict.hidden_keys();
        Ok(store.load(entries, at_ms)? + hidden - store.dict.hidden_keys())
    }

    /// See [`Store::reserve`].
    pub fn reserve(&mut self, keys: usize) {
        self.stores[0].reserve(keys);
    }

    /// A number that is equal for equal databases; see [`Store::digest`].
    pub fn digest(&self, at_ms: u64) -> u64 {
        let digest = |(db, store): (u8, &Store)| {
            let odd = 2 * u64::from(db) + 1;
            store.digest(at_ms).wrapping_mul(odd)
        };
        self.iter().map(digest).fold(0, u64::wrapping_add)
    }
}

#[cfg(test)]
mod tests;
