//! Damaged value files in a running node: the engine collects the failed reads that the shards have noted.
//!
//! What follows from them is up to the node: its health, the transfer of its leaderships, and its repair.

use std::sync::Arc;

use crate::compact::CompactSort;
use crate::directory::files::Files;
use crate::directory::repair;
use crate::disk::Damage;
use crate::disk::values::{self, marker};
use crate::disk::wal::is_full;
use crate::engine::{Engine, Thread};
use crate::reactor::timer::Nanos;
use crate::topology::map::shard_name;

/// Time between a damage and its repair. Members that are damaged together learn of each other meanwhile.
const ANNOUNCEMENT_NANOS: Nanos = 3_000_000_000;
/// Time between a repair that could not begin and the next attempt.
const RETRY_NANOS: Nanos = 60_000_000_000;

impl<T: Default + 'static> Engine<T> {
    /// The worst damage of a value file, with its shard.
    pub fn value_damage(&self) -> Option<&(u16, Damage)> {
        self.tiering.checks.damages.first()
    }

    /// The log is replayed. From now on a failed read is recorded, and so is the damage for which the node has stopped.
    pub(in crate::engine) fn watch_values(&mut self, files: &Files) {
        let marked = self.startup.marked.take().map(|it| it.damage);
        for (&shard, tier) in &self.tiering.tiers {
            tier.values.allow_marker(&files.disk);
            if let Some(damage) = &marked
                && values::shard_of(&damage.file) == Some(shard)
            {
                tier.values.note(damage);
                self.tiering.checks.repair_at = self.clock.now + RETRY_NANOS;
            }
        }
    }

    /// Takes the damages of all shards, and logs those that have appeared or ended.
    pub(super) fn tick_damage(&mut self) {
        let Some(files) = self.snapshots.files() else {
            return;
        };
        let mut damages = Vec::new();
        for (&shard, tier) in &self.tiering.tiers {
            tier.values.allow_marker(&files.disk);
            damages.extend(tier.values.damages().into_iter().map(|it| (shard, it)));
        }
        damages.compact_sort_by_key(|(_, it)| !it.is_corruption);
        let checks = &mut self.tiering.checks;
        let is_repairable =
            |all: &[(u16, Damage)]| all.first().is_some_and(|it| it.1.is_corruption);
        if !is_repairable(&checks.damages) {
            checks.repair_at = checks.repair_at.max(self.clock.now + ANNOUNCEMENT_NANOS);
        }
        for (shard, damage) in damages.iter().filter(|it| !checks.damages.contains(it)) {
            log::error!(
                "shard {}: cannot read cold values: {damage}",
                shard_name(*shard)
            );
        }
        for (shard, Damage { file, .. }) in &checks.damages {
            if damages.iter().all(|(_, it)| it.file != *file) {
                log::info!(
                    "shard {}: {file} is replaced, or can be read again",
                    shard_name(*shard)
                );
            }
        }
        checks.damages = damages;
    }

    /// Whether a value file is corrupted, and its repair may begin.
    pub fn is_repair_due(&self) -> bool {
        let is_corrupted = self.value_damage().is_some_and(|it| it.1.is_corruption);
        is_corrupted && self.tiering.checks.repair_at <= self.clock.now
    }

    /// Records the corruption, so that the next start repairs the node. Returns whether it did. Blocks on the disk.
    pub fn mark_for_repair(&mut self) -> bool {
        self.tiering.checks.repair_at = self.clock.now + RETRY_NANOS;
        let (Some(files), Some((_, damage))) = (self.snapshots.files(), self.value_damage()) else {
            return false;
        };
        match marker::write(Arc::clone(&files.disk), damage) {
            Ok(()) => return true,
            Err(error) if is_full(&error) => log::warn!("cannot begin the repair: {error}"),
            Err(error) => self.fail_disk(&error),
        }
        false
    }

    /// Whether the directory has value files that a repair has put aside.
    pub fn has_former_values(&self) -> bool {
        self.tiering.checks.has_former_values
    }

    /// Removes those files.
    pub fn remove_former_values(&mut self) {
        self.tiering.checks.has_former_values = false;
        let Some(disk) = self.snapshots.files().map(|it| Arc::clone(&it.disk)) else {
            return;
        };
        let remove = move || repair::remove_former_values(&*disk);
        self.defer(Thread::Pool, remove, |_, removed| match removed {
            Ok(()) => log::info!("the repair is complete: the former value files are removed"),
            Err(error) => log::warn!("cannot remove the former value files: {error}"),
        });
    }
}
