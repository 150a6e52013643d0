//! Tiering: the caches of [cold values](crate::store::cold), and the [compaction] of their files.
//!
//! One job of compaction runs at a time, on the thread pool. [`spills`](super::spills) writes the files, and
//! [`cold_reads`](super::cold_reads) reads them.

mod damage;
mod scrub;

use std::io;
use std::sync::Arc;

use super::tiers::{Counts, Tier};
use super::{Engine, Thread};
use crate::directory::compaction::{self, Cutoff, Plan};
use crate::directory::files::Files;
use crate::disk::Damage;
use crate::disk::values::file::file_bytes_max;
use crate::disk::wal::is_full;
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::store::cold::blocks::end_block;
use crate::testing::buggify::{self, Size};
use crate::topology::map::shard_name;

/// Time between a failure and the next spill.
const RETRY_NANOS: Nanos = 2_000_000_000;
/// A snapshot is due when this part of the cold bytes of a shard is deleted: only then can compaction free them.
const DELETED_DIVISOR: usize = 10;
/// The same while the disk has no space for spills.
const URGENT_DIVISOR: usize = 64;
/// Otherwise it waits so long, because the deletion may continue. After a flush it waits longer, for `marline unflush`.
const DELETED_NANOS: Nanos = 30_000_000_000;
const FLUSHED_NANOS: Nanos = 90_000_000_000;

/// The value files of a node.
#[derive(Debug, Clone, Copy, Default)]
pub struct TieringReport {
    /// Their number.
    pub files: usize,
    /// The bytes of their values before compression, also of dead ones.
    pub file_bytes: u64,
    /// The bytes of the cached values.
    pub cached_bytes: usize,
    /// Counters since the start.
    pub counts: Counts,
}

impl<T: Default + 'static> Engine<T> {
    /// A snapshot of a shard has begun for its own file, or one of the leader was installed. Returns the block with
    /// which that file begins, if it may have stubs.
    pub(super) fn note_cutoff(&mut self, shard: u16) -> Option<Vec<u8>> {
        let is_urgent = self.lacks_spill_space();
        let tier = self.tiering.tiers.get_mut(&shard)?;
        let store = self.keyspace.shard(shard).store();
        let cutoff = tier.cutoff.insert(Cutoff::now(&tier.values, store));
        cutoff.is_urgent = is_urgent;
        tier.snapshots += 1;
        tier.saved_index = None;
        tier.expected_bytes = store.cold().bytes;
        cutoff.has_end_block.then(|| end_block(cutoff.end))
    }

    /// Whether any shard has or has had value files.
    #[inline]
    pub fn has_value_files(&self) -> bool {
        !self.tiering.tiers.is_empty()
    }

    /// Sets the bytes of all caches, and whether a second read loads a value.
    pub fn set_caching(&mut self, bytes: usize, may_load: bool) {
        if (self.tiering.cache_bytes, self.tiering.may_load) != (bytes, may_load) {
            (self.tiering.cache_bytes, self.tiering.may_load) = (bytes, may_load);
            self.configure_caches();
        }
    }

    /// Divides the bytes of the caches by the cold bytes of the shards.
    pub(super) fn configure_caches(&mut self) {
        let (all, tiering) = (self.keyspace.cold().bytes.max(1), &mut self.tiering);
        let mut written_bytes = 0;
        for store in self.keyspace.replicas().map(Shard::store) {
            if let Some(cache) = store.value_cache() {
                let share = tiering.cache_bytes as u128 * store.cold().bytes as u128 / all as u128;
                cache.configure(share as usize, tiering.may_load);
                let counts = cache.take_counts();
                tiering.counts.blocking_reads += counts.blocking_reads;
                tiering.counts.loaded += counts.loads;
                self.cold_reads.count += counts.document_reads;
                tiering.replayed_bytes += counts.replayed_bytes;
                written_bytes += counts.written_bytes;
            }
        }
        self.count_reloaded(written_bytes);
    }

    /// The value files and the caches. The counters are those of the last tick.
    pub fn tiering_report(&self) -> TieringReport {
        let tiers = self.tiering.tiers.values();
        let files = Vec::from_iter(tiers.flat_map(|it| it.values.current()));
        let caches = (self.keyspace.replicas()).filter_map(|it| it.store().value_cache());
        TieringReport {
            files: files.len(),
            file_bytes: files.iter().map(|it| it.value_bytes).sum(),
            cached_bytes: caches.map(|it| it.bytes()).sum(),
            counts: self.tiering.counts,
        }
    }

    /// Whether the disk lacks space, and compaction waits for a reader to free some.
    pub fn is_reader_in_the_way(&self) -> bool {
        self.lacks_spill_space() && self.tiering.tiers.values().any(Tier::awaits_reader)
    }

    /// Cancels the readers that compaction waits for.
    pub fn cancel_readers_in_the_way(&self) {
        for tier in self.tiering.tiers.values().filter(|it| it.awaits_reader()) {
            (tier.planned).inspect(|it| it.cancel_older_readers(&tier.values));
        }
    }

    /// The free space that one job of compaction needs.
    pub(super) fn compaction_bytes(&self) -> u64 {
        self.keyspace.cold().bytes.min(file_bytes_max()) as u64
    }

    /// Starts the next job of compaction, and in the simulator the next spill.
    pub(super) fn tick_tiering(&mut self) {
        self.check_spill_space();
        self.tick_damage();
        self.tick_scrub();
        if buggify::size(Size::HotBytes, usize::MAX) < self.keyspace.dataset_bytes() {
            while self.spill(usize::MAX) {}
        }
        let files = self.snapshots.files().filter(|_| self.has_value_files());
        if let Some(files) = files.filter(|_| !self.is_loading()).cloned() {
            self.configure_caches();
            self.queue_for_deleted();
            self.continue_compaction(files);
        }
    }

    /// Queues the snapshots after which compaction frees more than they write.
    fn queue_for_deleted(&mut self) {
        let (now, count) = (self.clock.now, self.keyspace.count());
        let is_urgent = self.lacks_spill_space();
        for (&shard, tier) in self.tiering.tiers.range_mut(..count) {
            let store = self.keyspace.shard(shard).store();
            let deleted = tier.expected_bytes.saturating_sub(store.cold().bytes);
            let least = (tier.expected_bytes / DELETED_DIVISOR).max(store.key_bytes() / 2);
            let is_worthwhile = match is_urgent {
                true => deleted > tier.expected_bytes / URGENT_DIVISOR,
                false => deleted > least.max(file_bytes_max() / 64),
            };
            let since = tier.deleted_since.unwrap_or(now);
            let pause = match self.snapshots.is_flushed(shard, store) {
                _ if is_urgent => RETRY_NANOS,
                true => FLUSHED_NANOS,
                false => DELETED_NANOS,
            };
            let is_due = is_worthwhile && now - since >= pause;
            tier.deleted_since = (is_worthwhile && !is_due).then_some(since);
            if is_due {
                self.snapshots.requeue(shard);
            }
        }
    }

    /// The values stay where they are. A write that has failed stops the node, unless the disk is full.
    pub(super) fn on_tiering_failed(&mut self, shard: u16, error: &io::Error) {
        let is_of_read = matches!(error.get_ref(), Some(cause) if cause.is::<Damage>());
        if !is_full(error) && !is_of_read {
            return self.fail_disk(error);
        }
        log::warn!(
            "shard {}: cannot write a value file: {error}",
            shard_name(shard)
        );
        self.tiering.paused_until = self.clock.now + RETRY_NANOS;
    }

    /// Starts the next job of compaction, unless one is running.
    fn continue_compaction(&mut self, files: Files) {
        let history_ms = self.history_ms();
        let mut tiers = self.tiering.tiers.iter_mut();
        let due = tiers.find(|(_, tier)| tier.has_work());
        let Some((&shard, tier)) = due.filter(|_| !self.tiering.is_compacting) else {
            return;
        };
        self.tiering.is_compacting = true;
        let values = Arc::clone(&tier.values);
        let on_rewritten = move |engine: &mut Engine<T>, result| engine.on_rewritten(shard, result);
        if tier.has_due_leftovers() {
            let names = std::mem::take(&mut tier.leftovers);
            let retire = move || compaction::retire(&files, &names, history_ms);
            self.defer(Thread::Pool, retire, on_rewritten);
        } else if let Some(rewrite) = tier.rewrites.pop_front() {
            let run = move || rewrite.run(&files, &values, history_ms);
            self.defer(Thread::Pool, run, on_rewritten);
        } else if let Some((index, cutoff)) = tier.due_plan() {
            let (cutoff, count) = (*cutoff, tier.snapshots);
            let plan = move || compaction::plan(&files, &values, index, &cutoff);
            self.defer(Thread::Pool, plan, move |engine, plan| {
                engine.on_planned(shard, count, plan);
            });
        }
    }

    /// Takes the plan for the snapshot of a shard with this count.
    fn on_planned(&mut self, shard: u16, count: u64, plan: Result<Plan, Damage>) {
        let tier = self.tiering.tiers.get_mut(&shard).expect("a tier stays");
        // The job may have read the file of a later snapshot.
        if tier.snapshots == count {
            match plan {
                Ok(plan) => {
                    tier.planned = tier.cutoff;
                    tier.cutoff.take_if(|_| !plan.is_partial);
                    tier.rewrites = plan.rewrites.into();
                }
                Err(damage) => {
                    log::warn!("{damage}; the value files are compacted after the next snapshot");
                    tier.cutoff = None;
                }
            }
        }
        self.on_compaction_job_ended();
    }

    fn on_rewritten(&mut self, shard: u16, result: io::Result<()>) {
        if let Err(error) = result {
            // The next snapshot has a new plan.
            let tier = self.tiering.tiers.get_mut(&shard).expect("a tier stays");
            tier.rewrites.clear();
            self.tiering.is_compacting = false;
            return self.on_tiering_failed(shard, &error);
        }
        self.on_compaction_job_ended();
    }

    fn on_compaction_job_ended(&mut self) {
        self.tiering.is_compacting = false;
        if let Some(files) = self.snapshots.files().cloned() {
            self.continue_compaction(files);
        }
    }
}
