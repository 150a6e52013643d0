//! Spills: the choice of a shard, the [search](crate::store::cold::search) for its values, and their file.
//!
//! The node decides how many bytes are spilled. One spill runs at a time.
//!
//! ```text
//!   search, a slice in each turn ─▶ the file is written, on the pool ─▶ stubs
//! ```
//!
//! Invariant: while [`Engine::spill_room`] is not 0 and the disk works, repeated calls of [`Engine::spill`] free memory
//! or end that room. So a write may wait for them.

use std::io;

use super::tiers::Tier;
use super::tiers::searches::{Exhausted, Searched};
use super::{Engine, Event, Thread};
use crate::directory::files::Files;
use crate::disk::values::file::ValueFile;
use crate::disk::wal::is_full;
use crate::reactor::timer::Nanos;
use crate::store::cold::search::{SpillSearch, spill_bytes_max};
use crate::store::cold::spill::Spill;
use crate::testing::buggify::{self, Size};

/// A search that has found too little is repeated after this time for each key, so that it takes little CPU time.
const PAUSE_NANOS_PER_KEY: Nanos = 1_000;
const PAUSE_NANOS_MIN: Nanos = 100_000_000;
/// The pause after a search whose values all had uncommitted writes, or have changed.
const BUSY_NANOS: Nanos = 10_000_000;
/// On a full disk, writes wait for space until so long after the last spill, or after the first load.
const STALL_NANOS: Nanos = 20_000_000_000;
/// A spill on a full disk has at least this part of the usual bytes.
const RELOADED_DIVISOR: usize = 64;
/// After so many searches without a stub, a shard counts as exhausted.
const FUTILE_SEARCHES_MAX: u32 = 50;

fn has_cold_turns() -> bool {
    buggify::size(Size::ColdTurns, 0) > 0
}

impl<T: Default + 'static> Engine<T> {
    /// Whether spills may find values in a shard.
    fn has_spillable(&self, shard: u16) -> bool {
        let replica = self.keyspace.shard(shard);
        let exhausted = self.spills.searched.get(&shard).and_then(|it| it.exhausted);
        let has_grown = |it: Exhausted| replica.store().key_bytes() > it.key_bytes + it.slack_bytes;
        !replica.is_absent() && !replica.is_loading() && exhausted.is_none_or(has_grown)
    }

    /// The bytes that spills can still take from the memory, if so many may be cold.
    pub fn spill_room(&self, cold_bytes_max: usize) -> usize {
        match self.can_spill() {
            true => cold_bytes_max.saturating_sub(self.keyspace.cold().bytes),
            false => 0,
        }
    }

    /// Whether any shard may have values to spill.
    pub fn can_spill(&self) -> bool {
        self.snapshots.files().is_some()
            && !self.is_loading()
            && (0..self.keyspace.count()).any(|it| self.has_spillable(it))
    }

    /// Whether spills wait for space on the disk.
    pub fn lacks_spill_space(&self) -> bool {
        self.spills.lacks_space || self.log.is_full()
    }

    /// The free space that a spill needs. It leaves enough for a round of snapshots and a compaction: only they free
    /// space after keys are deleted, and the ballast may be too short for them.
    pub fn spill_space_bytes(&self) -> u64 {
        let needed = self.snapshots.plan.ballast_bytes + spill_bytes_max() as u64;
        needed.saturating_sub(self.history.bytes + self.backlog_bytes())
    }

    /// Compares the free space with what a spill needs. Returns whether it suffices.
    fn measure_spill_space(&mut self) -> bool {
        let free = self.snapshots.files().and_then(|it| it.disk.free_bytes());
        let free = free.unwrap_or(u64::MAX);
        let needed = self.spill_space_bytes();
        self.spills.has_reserve = free >= needed / 2;
        free >= needed
    }

    /// Whether values are spilled although the disk lacks the space, in place of those that writes have loaded. `HDEL`
    /// loads its hash, so the node would otherwise fill its memory, and need ever more space for its next snapshot. The
    /// former copies of those values are dead, and compaction returns their space.
    fn may_spill_reloaded(&self) -> bool {
        // While the log is full, snapshots need all space.
        self.owes_spills() && self.spills.has_reserve && !self.log.is_full()
    }

    /// Whether writes have loaded enough for a spill. A search for fewer bytes could not judge its shard.
    fn owes_spills(&self) -> bool {
        self.spills.reloaded_bytes >= spill_bytes_max().div_ceil(RELOADED_DIVISOR)
    }

    /// Counts the bytes of values that writes have loaded.
    pub(super) fn count_reloaded(&mut self, bytes: usize) {
        if !self.lacks_spill_space() {
            return;
        }
        if !self.owes_spills() {
            self.spills.progressed_at = self.clock.now;
        }
        self.spills.reloaded_bytes += bytes;
    }

    /// Whether the disk lets spills continue, now or after the snapshots and the compaction that are in progress.
    pub fn expects_spill_space(&self) -> bool {
        if !self.lacks_spill_space() || self.may_spill_reloaded() {
            return true;
        }
        let frees_space = |it: &Tier| it.deleted_since.is_some() || it.has_work();
        let is_freeing = self.snapshots.is_busy()
            || self.tiering.is_compacting
            || self.tiering.tiers.values().any(frees_space);
        // A snapshot may itself wait, as for a transfer to a slow follower.
        let has_stalled = self.clock.now > self.spills.progressed_at + STALL_NANOS;
        self.owes_spills() && is_freeing && !has_stalled
    }

    /// Begins a spill of so many bytes unless one is running, or continues its search. Returns true if that has to
    /// go on in the next turn.
    pub fn spill(&mut self, bytes: usize) -> bool {
        if self.lacks_spill_space() {
            // That counts the loads of this turn.
            self.configure_caches();
        }
        for (&shard, searched) in &mut self.spills.searched {
            if let Some(it) = &mut searched.exhausted
                && shard < self.keyspace.count()
            {
                it.key_bytes = (it.key_bytes).min(self.keyspace.shard(shard).store().key_bytes());
            }
        }
        let search = self.spills.search.take();
        let Some((shard, mut search)) = search.or_else(|| self.begin_search(bytes)) else {
            return false;
        };
        if !self.may_search(shard) {
            return true;
        }
        let at_ms = (self.clock.at_ms).max(self.keyspace.shard(shard).applied().at_ms);
        let store = self.keyspace.shard_mut(shard).store_mut();
        if !store.continue_search(&mut search, at_ms) {
            self.spills.search = Some((shard, search));
            return true;
        }
        self.end_search(shard, search);
        self.spills.writing.is_none()
    }

    /// Sets whether all members have this release. Until then, spills write nothing that the last one cannot read.
    pub fn set_upgraded(&mut self, is_upgraded: bool) {
        self.spills.leaves_expiring_hashes = !is_upgraded;
    }

    /// In tests with [`Size::ColdTurns`]: spills all that can be, while the reactor waits.
    pub fn spill_all_for_tests(&mut self) {
        if has_cold_turns() {
            self.spills.searched.clear();
            while self.spill(usize::MAX) {}
        }
    }

    /// At every tick: lets spills continue if they have space again.
    pub(super) fn check_spill_space(&mut self) {
        if self.spills.lacks_space && self.measure_spill_space() {
            self.spills.lacks_space = false;
        }
        if !self.lacks_spill_space() {
            self.spills.reloaded_bytes = 0;
        }
    }

    /// Whether a shard has a store, and no [load](super::received) writes its value files.
    fn may_search(&self, shard: u16) -> bool {
        let is_loaded = self
            .tiering
            .tiers
            .get(&shard)
            .is_some_and(|it| it.is_loaded);
        shard < self.keyspace.count()
            && !self.keyspace.is_absent(shard)
            && !self.keyspace.shard(shard).is_loading()
            && !is_loaded
    }

    fn begin_search(&mut self, mut bytes: usize) -> Option<(u16, SpillSearch)> {
        let now = self.clock.now;
        // On a full disk, snapshots need the space that the ballast has left.
        let has_space = !self.lacks_spill_space() || self.may_spill_reloaded();
        let may_write = has_space && self.tiering.paused_until <= now;
        if bytes == 0 || self.spills.writing.is_some() || !may_write || self.is_loading() {
            return None;
        }
        self.snapshots.files()?;
        let searched = |shard: u16| self.spills.searched.get(&shard);
        let is_due = |&shard: &u16| {
            let has_grown = |it: &Searched| it.exhausted.is_some() && self.has_spillable(shard);
            self.may_search(shard)
                && searched(shard).is_none_or(|it| it.paused_until <= now || has_grown(it))
        };
        let due = (0..self.keyspace.count()).filter(is_due);
        let shard = due.min_by_key(|&it| searched(it).map_or(0, |it| it.used_ms))?;
        self.spills.lacks_space = !self.measure_spill_space();
        if !self.spills.lacks_space {
            self.spills.reloaded_bytes = 0;
        } else if self.may_spill_reloaded() {
            bytes = bytes.min(self.spills.reloaded_bytes);
        } else {
            return None;
        }
        let mut search = SpillSearch::new(bytes);
        search.leaves_expiring_hashes = self.spills.leaves_expiring_hashes;
        Some((shard, search))
    }

    fn end_search(&mut self, shard: u16, search: SpillSearch) {
        let (now, at_ms) = (self.clock.now, self.clock.at_ms);
        let searched = self.spills.searched.entry(shard).or_default();
        searched.used_ms = at_ms.saturating_sub(u64::from(search.idle_seconds) * 1_000);
        searched.futile = match search.is_fruitful() {
            true => searched.futile.saturating_add(1),
            false => 0,
        };
        let is_exhausted = !search.is_fruitful() || searched.futile > FUTILE_SEARCHES_MAX;
        searched.exhausted = is_exhausted.then(|| Exhausted {
            key_bytes: self.keyspace.shard(shard).store().key_bytes(),
            slack_bytes: search.keys,
        });
        searched.paused_until = now
            + match is_exhausted {
                true => PAUSE_NANOS_MIN.max(search.keys as Nanos * PAUSE_NANOS_PER_KEY),
                false => BUSY_NANOS,
            };
        match (search.into_spill(), self.snapshots.files().cloned()) {
            (Some(spill), Some(files)) => self.write_spill(files, shard, spill),
            _ if is_exhausted => {}
            _ => self.events.push_back(Event::WakeAt(now + BUSY_NANOS)),
        }
    }

    fn write_spill(&mut self, files: Files, shard: u16, mut spill: Spill) {
        let name = self
            .tiering
            .tier(shard)
            .values
            .name_for_spill(spill.count());
        self.spills.writing = Some(shard);
        let write = move || {
            let first = name.ids.start;
            let file = files.write_values(name, |writer| spill.write(writer, first))?;
            Ok((spill, file))
        };
        let end = move |engine: &mut Engine<T>, written| {
            engine.spills.writing = None;
            engine.on_spill_written(shard, written);
            engine.load_awaited(shard);
        };
        match has_cold_turns() {
            true => end(self, write()),
            false => self.defer(Thread::Pool, write, end),
        }
    }

    fn on_spill_written(&mut self, shard: u16, written: io::Result<(Spill, ValueFile)>) {
        let (spill, file) = match written {
            Ok(written) => written,
            Err(error) => return self.on_spill_failed(shard, &error),
        };
        let tier = self.tiering.tier(shard);
        // No snapshot of a removed replica would follow and make these ids dead.
        if self.keyspace.is_absent(shard) {
            return tier.leftovers.push(file.name.text());
        }
        let bytes = file.value_bytes as usize;
        self.spills.reloaded_bytes = self.spills.reloaded_bytes.saturating_sub(bytes);
        self.spills.progressed_at = self.clock.now;
        tier.expected_bytes += bytes;
        tier.values.add_spill(file);
        let store = self.keyspace.shard_mut(shard).store_mut();
        let count = store.finish_spill(&spill, &tier.values);
        log::trace!(
            "shard {shard}: {count} of {} values are spilled",
            spill.count()
        );
        self.tiering.counts.spilled += count as u64;
        let searched = self.spills.searched.entry(shard).or_default();
        if count > 0 && searched.futile > 0 {
            *searched = Searched {
                used_ms: searched.used_ms,
                ..Searched::default()
            };
        }
        self.configure_caches();
    }

    /// Without spills the memory fills, so a disk that has no space for one counts as full.
    pub(super) fn on_spill_failed(&mut self, shard: u16, error: &io::Error) {
        if is_full(error) {
            self.on_disk_full(error);
        }
        self.on_tiering_failed(shard, error);
    }
}
