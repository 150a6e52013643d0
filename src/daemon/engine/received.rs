//! Snapshots of a leader that have replaced a shard.
//!
//! A large shard is not held twice. Its snapshot arrives in a file only. When Raft installs that, the old store is
//! freed, and then the file is loaded, as at a start. The replica acknowledges entries meanwhile, and applies them
//! afterwards. With tiering, the load [spills](crate::directory::spilling) what exceeds the memory.

use std::sync::Arc;

use crate::directory::files::{self, Files};
use crate::directory::spilling::{LoadSpills, without_spare};
use crate::disk::Damage;
use crate::disk::values::ValueReader;
use crate::machine::allocator;
use crate::shard::recovery::Recovery;
use crate::topology::map::{META, shard_name};

use super::recovery::load_snapshot;
use super::startup::Progress;
use super::{Engine, Event, Thread};

impl<T: Default + 'static> Engine<T> {
    /// The writes that wait for a replaced shard may be part of the snapshot or not.
    pub(super) fn on_snapshot_installed(&mut self, shard: u16, index: u64) {
        log::info!(
            "shard {}: installed a snapshot up to index {index}",
            shard_name(shard)
        );
        self.fail_pending(shard);
        self.events.push_back(Event::SnapshotInstalled(shard));
        self.record_installed(shard, index);
        if self.keyspace.shard(shard).is_loading() {
            self.load_installed(shard);
        }
        if shard == META {
            self.events.push_back(Event::MapChanged);
        }
    }

    /// Loads the file of the snapshot that a shard waits for. Its spills follow all others of that shard.
    fn load_installed(&mut self, shard: u16) {
        let is_writing = self.spills.writing == Some(shard);
        if let Some(tier) = self.tiering.tiers.get_mut(&shard)
            && (is_writing || tier.is_loaded)
        {
            tier.awaits_load = true;
            return;
        }
        let files = self.snapshots.files().cloned();
        let files = files.expect("only a node with files receives a snapshot into one");
        let index = self.keyspace.shard(shard).applied().index;
        let spilling = self.begin_load_spills(&files, shard);
        let count = self
            .tiering
            .snapshots_of(shard)
            .filter(|_| spilling.is_some());
        let (seed, (removed, bytes)) = (self.hash_seed, self.keyspace.take_deferred_free());
        let load = move || {
            drop(removed);
            // Each thread reuses only its own free memory.
            allocator::return_free_pages();
            let name = files::snapshot_name(shard, index);
            let (mut spills, _reader) = spilling.unzip();
            let progress = Progress::default();
            load_snapshot(&files, shard, &name, seed, &progress, spills.as_mut())
        };
        self.defer(Thread::Pool, load, move |engine, loaded| {
            engine.keyspace.on_freed(bytes);
            if count.is_none() || engine.end_load_spills(shard, count) {
                engine.on_installed_loaded(shard, index, loaded);
            }
            engine.load_awaited(shard);
        });
    }

    /// The spills of a load, if there are any. The reader keeps compaction from their files.
    fn begin_load_spills(
        &mut self,
        files: &Files,
        shard: u16,
    ) -> Option<(LoadSpills, ValueReader)> {
        let (keyspace, hot_bytes_max) = (&self.keyspace, without_spare(self.hot_bytes_max?));
        let replicas = (0..keyspace.count()).filter(|&it| !keyspace.is_absent(it));
        let share = hot_bytes_max / replicas.clone().count().max(1);
        // A shard may exceed its share by the memory that the others leave.
        let others = replicas
            .filter(|&it| it != shard)
            .map(|it| keyspace.shard(it));
        let taken = others.map(|it| match it.is_loading() {
            true => hot_bytes_max,
            false => it.store().memory_bytes(),
        });
        let bytes_max = share.max(taken.fold(hot_bytes_max, usize::saturating_sub));
        let tier = self.tiering.tier(shard);
        tier.is_loaded = true;
        let mut spills = LoadSpills::beside(files.clone(), bytes_max, Arc::clone(&tier.values));
        spills.leaves_expiring_hashes = self.spills.leaves_expiring_hashes;
        Some((spills, tier.values.begin_reader()))
    }

    /// Returns false if a snapshot has followed the one with this count, and so has made the ids of the load dead.
    fn end_load_spills(&mut self, shard: u16, count: Option<u64>) -> bool {
        let tier = self.tiering.tier(shard);
        let is_current = Some(tier.snapshots) == count;
        tier.is_loaded = false;
        tier.awaits_load |= !is_current;
        // The next snapshot replaces a file with all values, or lets compaction remove the spills of a dropped load.
        if !tier.values.current().is_empty() {
            self.snapshots.requeue(shard);
        }
        is_current
    }

    /// Begins the load that has waited for a spill or another load.
    pub(super) fn load_awaited(&mut self, shard: u16) {
        let tier = self.tiering.tiers.get_mut(&shard);
        let is_awaited = tier.is_some_and(|it| std::mem::take(&mut it.awaits_load));
        if is_awaited && self.keyspace.shard(shard).is_loading() {
            self.load_installed(shard);
        }
    }

    fn on_installed_loaded(&mut self, shard: u16, index: u64, loaded: Result<Recovery, Damage>) {
        let replica = self.keyspace.shard(shard);
        // The replica may have been removed, or replaced by a later snapshot, which has removed the file.
        if !replica.is_loading() || replica.applied().index != index {
            return;
        }
        match loaded {
            Ok(snapshot) => self.keyspace.on_loaded(shard, snapshot),
            Err(damage) => self.fail(format!("cannot load a snapshot of the leader: {damage}")),
        }
    }
}
