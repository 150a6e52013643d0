//! The memory of the shards: how much there is, and what another thread frees.

use std::collections::BTreeSet;

use crate::command::codec::Key;
use crate::command::ranges::MAIN;
use crate::shard::Shard;
use crate::shard::state::LogBudget;
use crate::store::cold::needs::Need;
use crate::store::cold::stub::ColdSize;
use crate::store::cold::survey::Survey;
use crate::store::database::DeferredFree;
use crate::store::indexing::admission::Misfit;
use crate::store::memory::usage::Tracking;

use super::{Keyspace, View};

/// Memory that is allocated, but not for keys and values.
#[derive(Debug, Clone, Copy)]
pub struct Reserved {
    /// Bytes that new keys can use.
    pub free: usize,
    /// Bytes of removed values, which another thread frees.
    pub removed: usize,
    /// Bytes of log entries that are kept for other nodes, or that a follower has not applied yet.
    pub log: usize,
}

impl Keyspace {
    /// Bytes of memory that keys and values take.
    pub fn memory_bytes(&self) -> usize {
        let shards = self.shards[..self.data_shards].iter();
        shards.map(|shard| shard.store().memory_bytes()).sum()
    }

    /// Bytes of that memory that are in use.
    #[inline]
    pub fn dataset_bytes(&self) -> usize {
        let stores = self.shards[..self.data_shards].iter().map(Shard::store);
        stores
            .map(|store| store.memory_bytes() - store.free_bytes())
            .sum()
    }

    /// Bytes of that memory that are in use in one shard.
    pub fn shard_bytes(&self, number: u16) -> usize {
        let store = self.shard(number).store();
        store.memory_bytes() - store.free_bytes()
    }

    /// The values and chunks that are on disk only.
    pub fn cold(&self) -> ColdSize {
        let shards = self.shards[..self.data_shards].iter();
        shards.map(|shard| shard.store().cold()).sum()
    }

    /// Adds to a survey what is read of a key in this view, if that is on this node.
    #[inline]
    pub fn survey(
        &mut self,
        (db, key): (u8, &[u8]),
        need: Need<'_>,
        view: View,
        at_ms: u64,
        survey: &mut Survey,
    ) {
        if self.borrowed.is_some() && self.owners.of_key(key) != MAIN {
            return;
        }
        let index = self.index_of_key(key);
        let shard = &mut self.shards[index];
        if view == View::Latest || !shard.has_uncommitted() {
            return shard.store().survey(db, key, at_ms, need, survey);
        }
        let store = shard.store_mut();
        if store.value_cache().is_some() {
            let read = match need {
                Need::Operation(action) => Some(action),
                Need::Value | Need::Everything => None,
            };
            store.rewind(db, store.hash(key), key, read);
            store.survey(db, key, at_ms, need, survey);
            store.forward();
        }
    }

    /// Memory that is allocated, but not for keys and values.
    pub fn reserved(&self) -> Reserved {
        let waiting = self.removed.waiting.iter().map(DeferredFree::bytes);
        let data_shards = || self.shards[..self.data_shards].iter();
        Reserved {
            free: data_shards().map(|shard| shard.store().free_bytes()).sum(),
            removed: self.removed.freeing + waiting.sum::<usize>(),
            log: data_shards().map(Shard::kept_log_bytes).sum(),
        }
    }

    /// Length of the longest string if it has megabytes; otherwise it may be 0.
    pub fn longest_string(&self) -> usize {
        let stores = self.shards.iter().flat_map(|shard| shard.store().iter());
        let lengths = stores.map(|(_, store)| store.longest_string());
        lengths.max().unwrap_or(0)
    }

    /// Bytes of the applied entries that are kept for other nodes.
    pub fn kept_log_bytes(&self) -> usize {
        self.shards.iter().map(Shard::applied_log_bytes).sum()
    }

    /// Divides the memory for those entries among the shards.
    pub fn divide_log_budget(&mut self, budget: LogBudget) {
        let share = budget.divided(self.shards.iter().map(Shard::applied_log_bytes).collect());
        self.shards
            .iter_mut()
            .for_each(|it| it.set_log_budget(share));
    }

    /// Whether a key may have an index.
    #[inline]
    pub fn may_index(&self, db: u8, key: &[u8]) -> bool {
        self.shards[self.index_of_key(key)]
            .store()
            .may_index(db, key)
    }

    /// The keys that the present unit has made the first documents of an index in a lender.
    pub fn first_documents(&mut self, shard: u16) -> BTreeSet<Key> {
        let (mark, term) = (self.writes.mark, self.term(shard));
        self.shard_mut(shard)
            .store_mut()
            .first_documents(mark, term)
    }

    /// Whether the present unit has changed a long value in a database with indexes.
    #[inline]
    pub fn has_long_writes(&self) -> bool {
        let mut open = self.writes.open.iter();
        open.any(|index| self.shards[index].store().has_long_writes(self.writes.mark))
    }

    /// Checks that the indexes can take the long documents of the present unit, besides those of other uncommitted
    /// writes, in `room` bytes. Later units then count them.
    ///
    /// # Errors
    /// The reason for the first document that does not fit.
    pub fn promise_room(&mut self, room: usize) -> Result<(), Misfit> {
        let promised: usize = self
            .shards
            .iter()
            .map(|it| it.store().promised_bytes())
            .sum();
        let counted = room - room / 8;
        let (mut room, mark) = (room.saturating_sub(promised), self.writes.mark);
        let mut open = self.writes.open.iter();
        open.try_for_each(|index| {
            self.shards[index]
                .store_mut()
                .promise_room(mark, &mut room, counted)
        })
    }

    /// Sets what is recorded about the use of keys.
    pub fn set_tracking(&mut self, tracking: Tracking) {
        let shards = self.shards.iter_mut();
        shards.for_each(|shard| shard.set_tracking(tracking));
    }

    /// Adds memory to be freed on another thread.
    pub fn defer_free(&mut self, freed: Option<DeferredFree>) {
        self.removed.waiting.extend(freed);
    }

    /// Memory to be freed on another thread, since the last call, and its bytes. The caller reports the end with
    /// [`on_freed`](Self::on_freed).
    pub fn take_deferred_free(&mut self) -> (Vec<DeferredFree>, usize) {
        let removed = self.shards.iter_mut();
        let removed = removed.filter_map(|shard| shard.store_mut().take_deferred_free());
        self.removed.waiting.extend(removed);
        let taken = std::mem::take(&mut self.removed.waiting);
        let bytes = taken.iter().map(DeferredFree::bytes).sum::<usize>();
        self.removed.freeing += bytes;
        (taken, bytes)
    }

    /// Whether another thread is freeing memory.
    pub fn is_freeing(&self) -> bool {
        self.removed.freeing > 0
    }

    /// Another thread has freed so many bytes.
    pub fn on_freed(&mut self, bytes: usize) {
        self.removed.freeing -= bytes;
    }
}
