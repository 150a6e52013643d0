//! The keys of one database: operations on them, their expiry, and their snapshot.

use std::collections::VecDeque;
use std::hash::Hasher;

use fastrand::Rng;
use siphasher::sip::SipHasher13;

use crate::command::binary::{Coded, Reader};
use crate::command::notification::ChangedFields;
use crate::command::op::{Action, Effect, Event, Op};
use crate::pulse;
use crate::shared::Shared;
use crate::wire::reply::Reply;

use super::cold::due_hashes::DueHashes;
use super::memory::long::Long;
use super::memory::usage::{Tracking, Usage};
use super::snapshot::{Budget, Snapshot};
use super::stored_key::StoredKey;
use super::structures::dict::Dict;
use super::structures::table::KeyTest;
use super::undo::undo_log::{COMMITTED, Mark};
use super::visit::Visit;
use super::{Entry, HashSeed, KeyHash, Sample, Source, Stamp, Taker};
use super::{apply, memory, snapshot, types};

/// Expired fields of a hash that one sweep removes, in about a millisecond.
const SWEEP_FIELDS_MAX: usize = 1000;

/// Hidden keys after which a sample ends.
const SAMPLED_HIDDEN_MAX: usize = 256;

/// The dictionary of one shard.
pub struct Store {
    pub(super) dict: Dict,
    /// The table with which the next sweep begins.
    pub(super) sweep_next: u32,
    /// The cold hashes whose values a sweep waits for.
    pub(super) due_hashes: DueHashes,
    /// The table that the search for a spill has examined last.
    pub(super) searched_table: u32,
    /// The place of the long list or stream with which it continues.
    pub(super) searched_place: usize,
    /// Whether reads are recorded.
    touching: bool,
    tracking: Tracking,
    /// Decides which accesses are counted, if frequencies are recorded.
    random: Rng,
    /// Reads may remove keys that had expired at this time.
    settled_ms: u64,
    /// The dictionaries from before [`Store::clear`], while their snapshots are still being taken.
    cleared: Vec<Dict>,
    /// The same after these snapshots have ended.
    deferred: Option<DeferredFree>,
    /// Dictionaries that uncommitted writes have cleared, with their marks, the oldest first.
    pub(super) replaced: VecDeque<(Mark, Dict)>,
    /// While they are recorded: the fields of each effect that [has some](Effect::has_fields), in order.
    pub(super) fields: Option<VecDeque<ChangedFields>>,
    /// The latest file format of the indexes and the values of module types that it has or has had.
    pub(super) modules_format: Option<u16>,
    /// How often it was cleared.
    pub(super) flushes: u64,
}

/// The content of a cleared store, or long values that were removed. Dropping it takes long and belongs on another
/// thread.
#[derive(Default)]
pub struct DeferredFree {
    dicts: Vec<Dict>,
    pub(super) values: Vec<Long>,
}

impl DeferredFree {
    pub(super) fn dict(dict: Dict) -> DeferredFree {
        DeferredFree {
            dicts: vec![dict],
            values: Vec::new(),
        }
    }

    /// Bytes of this memory.
    pub fn bytes(&self) -> usize {
        let values = self.values.iter().map(Long::allocated);
        self.dicts.iter().map(Dict::bytes).chain(values).sum()
    }

    /// Both.
    pub(super) fn and(mut self, other: DeferredFree) -> DeferredFree {
        self.dicts.extend(other.dicts);
        self.values.extend(other.values);
        self
    }
}

/// Passes entries to `f` until it returns false. Returns the number of keys.
///
/// # Errors
/// They are malformed.
pub(super) fn read_entries(
    block: &[u8],
    f: &mut dyn FnMut(&[u8], Entry<'_>) -> bool,
) -> Result<usize, String> {
    let (mut reader, mut count) = (Reader::new(block), 0);
    while reader.left() > 0 {
        let (key, entry) = snapshot::read_entry(&mut reader)
            .map_err(|malformed| format!("entry {count}: {malformed}"))?;
        count += usize::from(!entry.continues);
        if !f(key, entry) {
            break;
        }
    }
    Ok(count)
}

impl Store {
    /// An empty store.
    pub fn new(seed: HashSeed) -> Store {
        Store {
            dict: Dict::new(seed),
            sweep_next: 0,
            due_hashes: DueHashes::default(),
            searched_table: 0,
            searched_place: 0,
            touching: true,
            tracking: Tracking::default(),
            random: Rng::with_seed(0),
            settled_ms: u64::MAX,
            cleared: Vec::new(),
            deferred: None,
            replaced: VecDeque::new(),
            fields: None,
            modules_format: None,
            flushes: 0,
        }
    }

    /// Sets whether reads update the access time of keys (OBJECT IDLETIME); initially they do.
    pub fn set_touching(&mut self, touching: bool) {
        self.touching = touching;
    }

    /// Sets what is recorded about the use of keys.
    pub fn set_tracking(&mut self, tracking: Tracking) {
        self.tracking = tracking;
    }

    #[inline(always)]
    pub(super) fn usage(&mut self, touching: bool) -> Usage {
        let (touching, random) = match self.tracking {
            Tracking::Recency => (touching, 0),
            Tracking::Modification => (false, 0),
            Tracking::Frequency { .. } => (touching, self.random.u32(..)),
        };
        Usage {
            tracking: self.tracking,
            touching,
            random,
        }
    }

    /// Declares that no write with an earlier time than `at_ms` can follow; initially, that none can at any time. A
    /// read treats a key that expired later as absent but does not remove it: a write that is still to come may be
    /// stamped earlier, and has to find the key. Other databases call this a closed timestamp.
    #[inline]
    pub fn set_settled(&mut self, at_ms: u64) {
        self.settled_ms = at_ms;
    }

    /// Applies `op` at the time `at_ms` and writes its reply: one value, or nothing for some [`Action`]s.
    pub fn apply(&mut self, op: &Op<'_>, at_ms: u64, reply: &mut Reply<'_>) -> Effect {
        let at = Stamp::committed(at_ms);
        self.run(self.hash(op.key), op, None, at, reply).0
    }

    /// As [`Store::apply`], for a key whose hash is known. A long value keeps its `source` instead of being copied.
    /// Unless the stamp is that of a committed operation, a write leaves undo records and a read removes nothing.
    /// Also returns whether such a write has changed anything.
    #[inline]
    pub fn run(
        &mut self,
        hash: KeyHash,
        op: &Op<'_>,
        source: Option<Source<'_>>,
        at: Stamp,
        reply: &mut Reply<'_>,
    ) -> (Effect, bool) {
        debug_assert_eq!(hash, self.hash(op.key));
        let touching = self.touching || matches!(op.action, Action::Touch);
        let is_write = op.action.is_write();
        let settled_ms = match (is_write, at.mark) {
            (true, _) => at.at_ms,
            (false, COMMITTED) => self.settled_ms,
            (false, _) => 0,
        };
        let usage = self.usage(touching);
        let mut visit = Visit::new(&mut self.dict, op.key, hash.0, at.at_ms, usage);
        (visit.source, visit.mark) = (source, at.mark);
        visit.fields = self.fields.as_mut();
        match is_write {
            true => visit.expire(settled_ms),
            false => visit.expire_for_read(settled_ms),
        }
        apply::apply(&mut visit, &op.action, reply);
        if is_write && !visit.has_changed && at.mark != COMMITTED {
            visit.touch();
        }
        visit.end_reads(touching);
        let (effect, has_changed) = (visit.effect, visit.has_changed);
        if has_changed && let Some(format) = op.action.module_format() {
            self.note_format(format);
        }
        (effect, has_changed)
    }

    /// Records that its files need a format from now on.
    pub(super) fn note_format(&mut self, format: u16) {
        self.modules_format = self.modules_format.max(Some(format));
    }

    /// The key of a write, which is removed if it has expired.
    pub(super) fn visit<'k>(&mut self, key: &'k [u8], at: Stamp) -> Visit<'_, 'k> {
        let (hash, usage) = (self.hash(key).0, self.usage(false));
        let mut visit = Visit::new(&mut self.dict, key, hash, at.at_ms, usage);
        (visit.mark, visit.fields) = (at.mark, self.fields.as_mut());
        visit.expire(at.at_ms);
        visit
    }

    /// The hash of a key, for [`Store::prefetch`] and [`Store::run`].
    #[inline]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash(self.dict.seed().hash(key))
    }

    /// Fetches memory into the processor's cache that an operation on the key with this hash needs. The address of the
    /// entry is in the index: take the first step for several keys, so that their fetches overlap, then the second.
    /// Returns whether the next step may fetch more.
    #[inline]
    pub fn prefetch(&self, hash: KeyHash, step: memory::prefetch::Step) -> bool {
        self.dict.prefetch(hash.0, step)
    }

    /// Finds `key`, unless it has expired. Does not update the access time.
    pub fn lookup(&self, key: &[u8], at_ms: u64) -> Option<StoredKey<'_>> {
        self.lookup_hashed(self.hash(key), key, at_ms)
    }

    /// As [`lookup`](Self::lookup), for a key whose hash is known.
    #[inline]
    pub fn lookup_hashed(&self, hash: KeyHash, key: &[u8], at_ms: u64) -> Option<StoredKey<'_>> {
        let place = self.dict.place_of_hash(hash.0);
        let stored = self.dict.stored(self.dict.find(place, key)?);
        (!stored.has_expired(at_ms) && !self.dict.hides(key)).then_some(stored)
    }

    /// Records a read of a key that has no operation of its own. The second such read loads a cold value.
    pub fn touch(&mut self, hash: KeyHash, key: &[u8], at_ms: u64) {
        let usage = self.usage(self.touching);
        let mut visit = Visit::new(&mut self.dict, key, hash.0, at_ms, usage);
        visit.touch();
        if self.touching {
            visit.load_if_cached();
        }
    }

    /// Sets the seconds since the last use of a key, or its counter of uses: the one that is recorded.
    pub fn set_usage(&mut self, key: &[u8], usage: (Option<u64>, Option<u8>), at_ms: u64) {
        if let Some(record) = self.tracking.record_of(usage, at_ms)
            && let Some(at) = self.dict.find(self.dict.place(key), key)
        {
            memory::entry::write_access(self.dict.bytes_mut(at), record);
        }
    }

    /// A reference to the value of `key`, for another thread. As [`lookup`](Self::lookup) otherwise.
    pub fn share(&mut self, key: &[u8], at_ms: u64) -> Option<Shared> {
        let at = self.dict.find(self.dict.place(key), key)?;
        if self.dict.has_expired(at, at_ms) {
            return None;
        }
        let entry = self.dict.entry(at);
        let is_inline =
            entry.value.len() <= memory::entry::INLINE_BYTES_MAX && entry.large.is_none();
        let copy = is_inline.then(|| Shared::from(entry.value.to_vec()));
        copy.or_else(|| self.dict.share(at))
    }

    /// Number of keys, including expired ones that are not yet removed.
    pub fn len(&self) -> usize {
        self.dict.keys() - self.dict.hidden_keys()
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of keys with an expiry.
    pub fn expiring(&self) -> usize {
        self.dict.expiring().min(self.len())
    }

    /// Whether the entries take so much of the 32 GiB that a store can address that no more should be written.
    pub fn is_full(&self) -> bool {
        self.dict.heap().is_full()
    }

    /// Bytes allocated for keys, values and the index, including unused capacity.
    pub fn memory_bytes(&self) -> usize {
        self.dict.bytes() + self.cleared.iter().map(Dict::bytes).sum::<usize>()
    }

    /// Bytes that a snapshot has copied and not handed over yet, including unused capacity.
    pub fn snapshot_memory(&self) -> usize {
        self.dicts().map(Dict::snapshot_memory).sum()
    }

    /// Length of the longest string if it has megabytes; otherwise it may be 0.
    pub fn longest_string(&self) -> usize {
        self.dict.heap().longest_string()
    }

    /// Bytes of this memory that new entries can use.
    pub fn free_bytes(&self) -> usize {
        self.dict.heap().free_bytes()
    }

    /// Calls `found` for `count` keys or slightly more, and returns the cursor for the next call. The first cursor is
    /// 0; a returned 0 means that the scan is complete. Cursors are below 2^38. A key that exists during the whole
    /// scan is reported exactly once, whatever happens to other keys. A call may report nothing and not be the last.
    pub fn scan<'s>(
        &'s self,
        cursor: u64,
        count: usize,
        at_ms: u64,
        found: &mut dyn FnMut(&'s [u8]),
    ) -> u64 {
        if self.dict.hidden_keys() == 0 {
            return self.dict.scan(cursor, count, at_ms, found);
        }
        self.dict.scan(cursor, count, at_ms, &mut |key| {
            if !self.dict.hides(key) {
                found(key);
            }
        })
    }

    /// Calls `f` for every key that has not expired.
    pub fn for_each(&self, at_ms: u64, f: &mut dyn FnMut(&[u8], StoredKey<'_>)) {
        // One cold value is in memory at a time.
        let mut reader = self.dict.cold.as_ref().map(|it| it.without_cache());
        for table in (0..self.dict.tables()).map(|number| self.dict.table(number)) {
            pulse::tick(table.len());
            for at in table.addresses() {
                let stored = self.dict.stored_with(at, reader.as_ref());
                if !stored.has_expired(at_ms) && !self.dict.hides(self.dict.key(at)) {
                    f(self.dict.key(at), stored);
                }
                if let Some(reader) = &mut reader {
                    reader.release();
                }
            }
        }
    }

    /// A key chosen by the bits of `random`, nearly uniformly. `None` if the store is empty, or if only expired keys
    /// are near the chosen position.
    pub fn random_key(&self, random: u64, at_ms: u64) -> Option<&[u8]> {
        self.dict.random_key(random, at_ms)
    }

    /// Passes keys to `found`, beginning at a place that `random` chooses, until it returns false.
    pub fn sample(
        &self,
        random: u64,
        at_ms: u64,
        only_expiring: bool,
        found: &mut dyn FnMut(Sample<'_>) -> bool,
    ) {
        let mut hidden = 0..SAMPLED_HIDDEN_MAX;
        let mut found = |at| match self.dict.hides(self.dict.key(at)) {
            true => hidden.next().is_some(),
            false => found(self.sample_at(at, at_ms)),
        };
        self.dict.sample(random, only_expiring, &mut found);
    }

    /// One key as [`sample`](Self::sample) describes it, if it exists.
    pub fn sample_of(&self, key: &[u8], at_ms: u64) -> Option<Sample<'_>> {
        let at = self.dict.find(self.dict.place(key), key)?;
        Some(self.sample_at(at, at_ms))
    }

    pub(super) fn coldness_at(&self, at: u32, at_ms: u64) -> u32 {
        self.tracking.coldness(self.dict.access(at), at_ms)
    }

    pub(super) fn sample_at(&self, at: u32, at_ms: u64) -> Sample<'_> {
        Sample {
            key: self.dict.key(at),
            expire_at_ms: self.dict.expiry(at),
            coldness: self.coldness_at(at, at_ms),
            idle_seconds: self.tracking.idle_seconds(self.dict.access(at), at_ms),
            bytes: self.dict.bytes_of(at) + self.dict.indexed_bytes_of(at),
            cold_bytes: self.dict.stored(at).cold_bytes(),
        }
    }

    /// Removes expired keys from up to `tables_max` tables and returns their number. Removes expired fields of their
    /// hashes as well, a limited number of each. Calls `removed` for each key with the effect on it. The next call
    /// continues with the next tables. Tables in which nothing can have expired cost almost nothing. As a read does, it
    /// leaves what expired after the settled time.
    pub fn sweep(
        &mut self,
        at_ms: u64,
        tables_max: usize,
        removed: &mut dyn FnMut(&[u8], Effect),
    ) -> usize {
        self.sweep_except(&|_| false, at_ms, tables_max, removed)
    }

    /// As [`sweep`](Self::sweep), but leaves the keys for which `is_spared` holds as they are.
    pub(super) fn sweep_except(
        &mut self,
        is_spared: KeyTest<'_>,
        at_ms: u64,
        tables_max: usize,
        removed: &mut dyn FnMut(&[u8], Effect),
    ) -> usize {
        self.dict.undo_log.shrink();
        if let Some(reader) = &mut self.dict.cold {
            reader.release();
        }
        let (mut due, _pinned) = self.due_hashes.take_read();
        if !self.may_expire() {
            return 0;
        }
        due.retain(|key| !is_spared(key) && !self.is_pending(self.hash(key), key));
        let at_ms = at_ms.min(self.settled_ms);
        let mut expired = Effect::default();
        expired.set_modified();
        expired.add(Event::Expired);
        let next = self.sweep_next;
        let mut indexing = self.dict.indexing.take();
        let removed_key = &mut |key: &[u8]| {
            indexing.iter_mut().for_each(|it| it.mark(key));
            removed(key, expired);
        };
        let sweep = self
            .dict
            .sweep(next, at_ms, tables_max, is_spared, removed_key, &mut due);
        std::mem::swap(&mut self.dict.indexing, &mut indexing);
        self.sweep_next = sweep.1;
        let usage = self.usage(false);
        for key in due {
            if !self.can_sweep_fields(&key, at_ms) {
                continue;
            }
            let hash = self.hash(&key).0;
            let mut visit = Visit::new(&mut self.dict, &key, hash, at_ms, usage);
            visit.fields = self.fields.as_mut();
            visit.expire_fields(SWEEP_FIELDS_MAX);
            visit.end_reads(false);
            removed(&key, visit.effect);
        }
        sweep.0
    }

    /// Whether a key or a field of a hash has an expiry.
    pub fn may_expire(&self) -> bool {
        self.dict.expiring() + self.dict.expiring_hashes() > 0
    }

    /// Whether there may be expired keys that cannot be removed yet because of the settled time.
    pub fn retains_expired(&self, at_ms: u64) -> bool {
        let tables = || (0..self.dict.tables()).map(|number| self.dict.table(number));
        let is_due = || tables().any(|table| table.earliest_ms() <= at_ms);
        self.settled_ms < at_ms && self.may_expire() && is_due()
    }

    /// Removes all keys at once and returns the old content, to be dropped by the caller. If a snapshot of it is in
    /// progress, the old content follows after its end, from [`Store::take_deferred_free`].
    pub fn clear(&mut self) -> DeferredFree {
        self.sweep_next = 0;
        let old = self.dict.take();
        self.discard(old)
    }

    /// The memory of a former dictionary, unless a snapshot still reads it.
    pub(super) fn discard(&mut self, old: Dict) -> DeferredFree {
        self.flushes += 1;
        if !old.has_snapshots() {
            return DeferredFree::dict(old);
        }
        self.cleared.push(old);
        DeferredFree::default()
    }

    /// Starts the snapshot of the [`Taker::Saver`]: the current content, including expired keys that are not yet
    /// removed. It is in progress until [`Store::advance_snapshot`] has returned true and all gathered bytes are taken.
    ///
    /// # Panics
    /// That taker has a snapshot in progress.
    pub fn begin_snapshot(&mut self) {
        self.begin(Taker::Saver, b"");
    }

    /// Starts the snapshot of the [`Taker::Query`], with only the keys that begin with `prefix`.
    ///
    /// # Panics
    /// That taker has a snapshot in progress.
    pub fn begin_scan(&mut self, prefix: &[u8]) {
        self.begin(Taker::Query, prefix);
    }

    fn begin(&mut self, taker: Taker, prefix: &[u8]) {
        assert!(!self.is_snapshotting(taker), "a snapshot is in progress");
        self.dict.begin_snapshot(taker, prefix);
    }

    /// Whether a taker has a snapshot in progress.
    pub fn is_snapshotting(&self, taker: Taker) -> bool {
        self.snapshot(taker).is_some()
    }

    /// Whether any snapshot is in progress.
    pub fn has_snapshots(&self) -> bool {
        self.dicts().any(Dict::has_snapshots)
    }

    /// The current dictionary and the former ones. A snapshot stays with the one on which it has begun.
    fn dicts(&self) -> impl Iterator<Item = &Dict> {
        let replaced = self.replaced.iter().map(|(_, dict)| dict);
        replaced.chain(&self.cleared).chain([&self.dict])
    }

    fn snapshot(&self, taker: Taker) -> Option<&Snapshot> {
        self.dicts().find_map(|it| it.snapshot(taker))
    }

    /// The dictionary of which a taker has a snapshot in progress.
    fn snapshotted(&mut self, taker: Taker) -> Option<&mut Dict> {
        let replaced = self.replaced.iter_mut().map(|(_, dict)| dict);
        let mut dicts = replaced.chain(&mut self.cleared).chain([&mut self.dict]);
        dicts.find(|it| it.snapshot(taker).is_some())
    }

    /// Gathers up to `steps_max` entries (a table counts as one as well) or one mebibyte. Returns true if the snapshot
    /// is complete, or if none is in progress.
    pub fn advance_snapshot(&mut self, taker: Taker, steps_max: usize) -> bool {
        let Some(dict) = self.snapshotted(taker) else {
            return true;
        };
        let is_complete = dict.advance_snapshot(taker, Budget::new(steps_max));
        if is_complete && self.snapshot_bytes(taker) == 0 {
            self.abandon_snapshot(taker);
        }
        is_complete
    }

    /// Whether the snapshot in progress, if there is one, has gathered all entries.
    pub fn is_gathered(&self, taker: Taker) -> bool {
        self.snapshot(taker).is_none_or(Snapshot::is_complete)
    }

    /// Whether the snapshot in progress has failed for lack of memory. It never completes.
    pub fn has_snapshot_failed(&self, taker: Taker) -> bool {
        self.snapshot(taker).is_some_and(Snapshot::has_failed)
    }

    /// Bytes of the snapshot that are gathered and not yet taken.
    pub fn snapshot_bytes(&self, taker: Taker) -> usize {
        self.snapshot(taker).map_or(0, Snapshot::bytes)
    }

    /// Returns a block of the snapshot: whole entries of `block_bytes` in total or up to one entry more, or all that is
    /// gathered if that is less. Blocks can be loaded in any order.
    pub fn take_snapshot_block(&mut self, taker: Taker, block_bytes: usize) -> Vec<u8> {
        let dict = self.snapshotted(taker);
        let Some(snapshot) = dict.and_then(|it| it.snapshot_mut(taker)) else {
            return Vec::new();
        };
        let block = snapshot.take(block_bytes);
        if snapshot.is_complete() && snapshot.bytes() == 0 {
            self.abandon_snapshot(taker);
        }
        block
    }

    /// Ends the snapshot in progress, if any, and drops its gathered bytes. The next one may start immediately.
    pub fn abandon_snapshot(&mut self, taker: Taker) {
        if let Some(dict) = self.snapshotted(taker) {
            dict.end_snapshot(taker);
        }
        if let Some(unused) = self.cleared.iter().position(|it| !it.has_snapshots()) {
            let dict = self.cleared.remove(unused);
            self.defer(DeferredFree::dict(dict));
        }
    }

    /// Adds memory to what [`Store::take_deferred_free`] returns.
    pub(super) fn defer(&mut self, freed: DeferredFree) {
        if !freed.dicts.is_empty() {
            self.deferred = Some(self.deferred.take().unwrap_or_default().and(freed));
        }
    }

    /// The content that was cleared while a snapshot of it was in progress, after that has ended, or removed long
    /// values. The caller drops it; call this after every snapshot and regularly.
    pub fn take_deferred_free(&mut self) -> Option<DeferredFree> {
        let deferred = self.deferred.take();
        deferred.or_else(|| {
            let values = self.dict.take_freed();
            let dicts = Vec::new();
            (!values.is_empty()).then_some(DeferredFree { dicts, values })
        })
    }

    /// A number that is equal for stores with the same keys, values, expiries and encodings at `at_ms`, whatever their
    /// seeds and the order of writes: the sum of a hash of each entry. It detects accidents, not attacks. Reads all
    /// bytes.
    pub fn digest(&self, at_ms: u64) -> u64 {
        let mut sum = 0u64;
        self.for_each(at_ms, &mut |key, stored| {
            let entry = stored.read();
            let mut hasher = SipHasher13::new_with_keys(0, 0);
            hasher.write(&(key.len() as u64).to_le_bytes());
            hasher.write(key);
            hasher.write(&entry.expire_at_ms.unwrap_or(u64::MAX).to_le_bytes());
            hasher.write(&[entry.encoding.code()]);
            match entry.encoding.has_expiring_fields() {
                false => entry.write_flat(&mut |part| hasher.write(part)),
                true => hasher.write(&types::field_expiry::unexpired(&entry.flat(), at_ms)),
            }
            sum = sum.wrapping_add(hasher.finish());
        });
        sum
    }
}
