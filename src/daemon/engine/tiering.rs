//! Tiering: starts the spills of [cold values](crate::store::cold), and the [compaction] of their files.
//!
//! One spill and one job of compaction run at a time, on the thread pool. No setting starts a spill yet: only the
//! simulator does, with [`Size::HotBytes`].

use std::io;
use std::sync::Arc;

use super::tiers::Tier;
use super::{Engine, Thread};
use crate::directory::compaction::{self, Cutoff, Plan};
use crate::directory::expansion::{Expansion, Slice};
use crate::directory::files::Files;
use crate::disk::Damage;
use crate::disk::values::ValueFiles;
use crate::disk::values::file::ValueFile;
use crate::disk::wal::is_full;
use crate::reactor::timer::Nanos;
use crate::store::cold::blocks::end_block;
use crate::store::cold::spill::Spill;
use crate::testing::buggify::{self, Size};
use crate::topology::map::shard_name;

/// Time between a failure and the next spill.
const RETRY_NANOS: Nanos = 2_000_000_000;

impl<T: Default + 'static> Engine<T> {
    /// The next slice of the snapshot that a shard is taking for a reader other than its own file. `expansion` is that
    /// of the slice before.
    pub fn next_slice(&mut self, shard: u16, expansion: Option<Box<Expansion>>) -> Slice {
        let expansion = expansion.or_else(|| self.begin_expansion(shard));
        Slice::of(expansion, || self.keyspace.next_snapshot_blocks(shard))
    }

    /// As [`next_slice`](Self::next_slice), with one short block of a scan.
    pub fn next_scan_slice(&mut self, shard: u16, expansion: Option<Box<Expansion>>) -> Slice {
        let expansion = expansion.or_else(|| self.begin_expansion(shard));
        Slice::of(expansion, || {
            let (block, is_last) = self.keyspace.next_scan_block(shard);
            (vec![block], is_last)
        })
    }

    fn begin_expansion(&self, shard: u16) -> Option<Box<Expansion>> {
        Expansion::begin(self.keyspace.shard(shard).store(), self.snapshots.files()?)
    }

    /// A snapshot of a shard has begun for its own file, or one of the leader was installed. Returns the block with
    /// which that file begins, if it may have stubs.
    pub(super) fn note_cutoff(&mut self, shard: u16) -> Option<Vec<u8>> {
        let tier = self.tiering.tiers.get_mut(&shard)?;
        let store = self.keyspace.shard(shard).store();
        let cutoff = tier.cutoff.insert(Cutoff::now(&tier.values, store));
        tier.snapshots += 1;
        tier.saved_index = None;
        cutoff.has_end_block.then(|| end_block(cutoff.end))
    }

    /// Starts the next spill, and the next job of compaction.
    pub(super) fn tick_tiering(&mut self) {
        let hot_bytes_max = buggify::size(Size::HotBytes, usize::MAX);
        if self.is_loading() || hot_bytes_max == usize::MAX && self.tiering.tiers.is_empty() {
            return;
        }
        let Some(files) = self.snapshots.files().cloned() else {
            return;
        };
        // On a full disk, snapshots need the space that the ballast has left.
        let may_write = !self.log.is_full() && self.tiering.paused_until <= self.clock.now;
        if may_write && !self.tiering.is_spilling {
            self.begin_spill(files.clone(), hot_bytes_max);
        }
        self.continue_compaction(files);
    }

    /// Begins a spill of the next shard whose keys take more than so many bytes.
    fn begin_spill(&mut self, files: Files, hot_bytes_max: usize) {
        let (count, first) = (self.keyspace.count(), self.tiering.next_shard);
        let (random, at_ms) = (self.clock.random(), self.clock.at_ms);
        let mut shards = (0..count).map(|step| (first + step) % count);
        let chosen = shards.find_map(|shard| {
            let replica = self.keyspace.shard(shard);
            if replica.is_absent() || replica.store().key_bytes() <= hot_bytes_max {
                return None;
            }
            let store = self.keyspace.shard_mut(shard).store_mut();
            Some((shard, store.choose_spill(random, at_ms)?))
        });
        let Some((shard, mut spill)) = chosen else {
            return;
        };
        let new = || Tier::new(Arc::new(ValueFiles::new(shard)));
        let tier = self.tiering.tiers.entry(shard).or_insert_with(new);
        let name = tier.values.name_for_spill(spill.count());
        (self.tiering.is_spilling, self.tiering.next_shard) = (true, shard + 1);
        let write = move || {
            let first = name.ids.start;
            let file = files.write_values(name, |writer| spill.write(writer, first))?;
            Ok((spill, file))
        };
        self.defer(Thread::Pool, write, move |engine, written| {
            engine.on_spill_written(shard, written);
        });
    }

    fn on_spill_written(&mut self, shard: u16, written: io::Result<(Spill, ValueFile)>) {
        self.tiering.is_spilling = false;
        let (spill, file) = match written {
            Ok(written) => written,
            Err(error) => return self.on_tiering_failed(shard, &error),
        };
        let tier = self.tiering.tiers.get_mut(&shard).expect("a tier stays");
        // No snapshot of a removed replica would follow and make these ids dead.
        if self.keyspace.is_absent(shard) {
            return tier.leftovers.push(file.name.text());
        }
        tier.values.add_spill(file);
        let store = self.keyspace.shard_mut(shard).store_mut();
        let count = store.finish_spill(&spill, &tier.values);
        log::trace!(
            "shard {shard}: {count} of {} values are spilled",
            spill.count()
        );
    }

    /// The values stay where they are. A write that has failed stops the node, unless the disk is full.
    fn on_tiering_failed(&mut self, shard: u16, error: &io::Error) {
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
