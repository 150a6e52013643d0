//! Snapshots of a leader that have replaced a shard.
//!
//! A large shard is not held twice. Its snapshot arrives in a file only. When Raft installs that, the old store is
//! freed, and then the file is loaded, as at a start. The replica acknowledges entries meanwhile, and applies them
//! afterwards.

use crate::directory::files;
use crate::disk::Damage;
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
            self.load_installed(shard, index);
        }
        if shard == META {
            self.events.push_back(Event::MapChanged);
        }
    }

    fn load_installed(&mut self, shard: u16, index: u64) {
        let files = self.snapshots.files().cloned();
        let files = files.expect("only a node with files receives a snapshot into one");
        let (seed, (removed, bytes)) = (self.hash_seed, self.keyspace.take_deferred_free());
        let load = move || {
            drop(removed);
            // Each thread reuses only its own free memory.
            allocator::return_free_pages();
            let name = files::snapshot_name(shard, index);
            load_snapshot(&files, shard, &name, seed, &Progress::default())
        };
        self.defer(Thread::Pool, load, move |engine, loaded| {
            engine.keyspace.on_freed(bytes);
            engine.on_installed_loaded(shard, index, loaded);
        });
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
