//! The memory that the entries of other leaders may take on a node with tiering.
//!
//! Such an entry cannot be refused, and its length does not show what it takes: a short change loads a whole value that
//! is cold here, although it was in the memory of the leader.
//!
//! ```text
//!   bytes of the keys:  ── entries are applied ──┬── the next one waits ──┬── the running one spills ──
//!                                           the limit              limit + slack
//! ```
//!
//! Invariants:
//!
//! 1. A shard has one spill at a time, because the ids of its value files ascend. So an entry that would load much
//!    waits for the spill of another thread.
//! 2. An entry whose values fit neither the memory nor the disk is not begun: the replica falls behind.
//! 3. A sole replica never waits. One with a committed change of its members waits only for the spills of its shard.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cold_reads::for_each_value;
use super::{Engine, Event};
use crate::directory::spilling::{GrowthLimit, LoadSpills};
use crate::machine::account;
use crate::shard::section::Committed;
use crate::store::databases::Databases;
use crate::topology::map::META;

/// What the entries of other leaders may take until the next turn.
#[derive(Debug, Clone, Copy)]
pub struct ApplyLimit {
    /// The [bytes of all keys](super::keyspace::Keyspace::dataset_bytes) above which no further entry begins.
    pub dataset_bytes_max: usize,
    /// The bytes by which an entry may exceed that before it spills.
    pub slack_bytes: usize,
    /// Whether no entry begins, because spills are going to free memory that the node lacks.
    pub awaits_spills: bool,
    /// Whether entries spill as much as they add, because the process lacks memory and no other spill will free any.
    pub spills_at_once: bool,
}

/// About the memory that an entry takes by the cold values that it loads.
fn loaded_bytes(store: &Databases, entry: &Committed) -> usize {
    let mut bytes = 0;
    // Many changes may need the same value.
    let mut ids = BTreeSet::new();
    for_each_value(store, &entry.changes, entry.at_ms, &mut |value| {
        if ids.insert(value.id()) {
            bytes += value.bytes();
        }
        true
    });
    bytes
}

impl<T: Default + 'static> Engine<T> {
    /// Sets the limit for this turn. The shards that wait examine it again.
    #[inline]
    pub fn set_apply_limit(&mut self, limit: Option<ApplyLimit>) {
        self.spills.apply_limit = limit;
        while let Some(shard) = self.spills.awaiting.pop_first() {
            // A node without data may have taken another number of shards.
            if shard < self.keyspace.count() {
                self.keyspace.resume_applying(shard);
            }
        }
    }

    /// The limit of a shard for the entries that are applied now. `None`: they are its own, or nothing is spilled.
    #[inline(always)]
    pub(super) fn growth_limit(&self, index: usize) -> Option<GrowthLimit> {
        self.growth_within(self.spills.apply_limit?, index)
    }

    fn growth_within(&self, limit: ApplyLimit, index: usize) -> Option<GrowthLimit> {
        let shard = &self.keyspace.shards()[index];
        if shard.number() == META || shard.foreign_entries().next().is_none() {
            return None;
        }
        let (number, store) = (shard.number(), shard.store());
        if limit.spills_at_once {
            let room = -limit.slack_bytes.cast_signed();
            return Some(
                GrowthLimit::new(number, store, room, limit.slack_bytes).due_at_once(store),
            );
        }
        let room =
            limit.dataset_bytes_max.cast_signed() - self.keyspace.dataset_bytes().cast_signed();
        Some(GrowthLimit::new(number, store, room, limit.slack_bytes))
    }

    /// Whether the next entry of a shard has to wait for a later turn.
    pub(super) fn awaits_spills(&mut self, index: usize) -> bool {
        let shard = &self.keyspace.shards()[index];
        let (Some(limit), Some(next)) = (self.spills.apply_limit, shard.foreign_entries().next())
        else {
            return false;
        };
        // A sole replica lets keys expire by its clock, so it must not lag behind its log.
        if shard.is_alone() {
            return false;
        }
        let has_outgrown = self.keyspace.dataset_bytes() > limit.dataset_bytes_max;
        let waits = limit.awaits_spills || has_outgrown || !self.can_load(index, next, limit);
        // Raft lets no replica campaign before it has applied a change of its members. So the entries before
        // that change do not wait, as soon as they can spill by themselves.
        let is_urgent = || shard.foreign_entries().any(|it| it.is_members);
        if !waits || is_urgent() && !self.is_spilling(shard.number()) {
            return false;
        }
        self.spills.awaiting.insert(shard.number());
        if has_outgrown {
            // That turn begins a spill, and sets a new limit.
            self.events.push_back(Event::WakeAt(self.clock.now));
        }
        true
    }

    /// Whether the cold values of an entry fit the limit, or the entry can spill others for them.
    fn can_load(&self, index: usize, entry: &Committed, limit: ApplyLimit) -> bool {
        let shard = &self.keyspace.shards()[index];
        if entry.is_members || shard.store().cold().is_empty() {
            return true;
        }
        let bytes = loaded_bytes(shard.store(), entry);
        if bytes > limit.slack_bytes && self.is_spilling(shard.number()) {
            return false;
        }
        let has_space = || {
            let free = self.snapshots.files().and_then(|it| it.disk.free_bytes());
            free.is_none_or(|it| it >= bytes as u64 + self.spill_space_bytes())
        };
        bytes == 0 || account::can_take(bytes) || has_space()
    }

    /// Whether another thread writes value files of a shard.
    fn is_spilling(&self, shard: u16) -> bool {
        let tier = self.tiering.tiers.get(&shard);
        self.spills.writing == Some(shard) || tier.is_some_and(|it| it.is_loaded)
    }

    /// Applies the next entry of a shard, and spills between its changes if the store outgrows its limit.
    pub(super) fn apply_within(&mut self, growth: &mut GrowthLimit, index: usize) {
        let number = self.keyspace.shards()[index].number();
        let files = match self.is_spilling(number) {
            true => None,
            false => self.snapshots.files(),
        };
        let slack_bytes = self.spills.apply_limit.map_or(0, |it| it.slack_bytes);
        let lacks_space = self.lacks_spill_space();
        let leaves_expiring_hashes = self.spills.leaves_expiring_hashes;
        let had_failed = growth.error.is_some();
        let tiering = &mut self.tiering;
        self.keyspace
            .apply_entry(index, &mut self.changes, &mut |store, at_ms| {
                let is_short = !account::can_take(2 * slack_bytes);
                if is_short {
                    // The long values that the entry has removed would otherwise be freed at the next tick.
                    drop(store.take_deferred_free());
                }
                // On a full disk, snapshots need the space that the ballast has left.
                let may_write = is_short || !lacks_space;
                if let Some(files) = files
                    && may_write
                    && growth.is_due(store)
                {
                    let tier = tiering.tier(number);
                    let mut spills = LoadSpills::beside(files.clone(), 0, Arc::clone(&tier.values));
                    spills.leaves_expiring_hashes = leaves_expiring_hashes;
                    growth.relieve(&mut spills, store, at_ms);
                    tier.expected_bytes += spills.value_bytes;
                    tiering.counts.spilled += spills.values as u64;
                }
            });
        if !had_failed && let Some(error) = &growth.error {
            self.on_spill_failed(number, error);
        }
    }
}
