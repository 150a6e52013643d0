//! The state of [`tiering`](super::tiering): the value files of each shard, and the work that is due on them.

pub(super) mod checks;
pub mod reads;
pub(super) mod searches;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::directory::compaction::{Cutoff, Rewrite};
use crate::directory::files::{Files, parse_snapshot_name};
use crate::disk::Damage;
use crate::disk::values::{self, ValueFiles};
use crate::reactor::timer::Nanos;
use crate::shard::recovery::Recovery;

/// What has happened to values since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// Values that were replaced by stubs.
    pub spilled: u64,
    /// Values that have replaced their stubs.
    pub loaded: u64,
    /// Values that were read while the reactor waited.
    pub blocking_reads: u64,
}

/// The value files of a shard, and their next compaction.
pub(super) struct Tier {
    pub(super) values: Arc<ValueFiles>,
    /// Counts the snapshots that have begun or were installed. The plan of an earlier one is dropped.
    pub(super) snapshots: u64,
    /// The cutoff of the last snapshot, until its plan is made.
    pub(super) cutoff: Option<Cutoff>,
    /// The index of that snapshot, once it is durable and has replaced the older ones.
    pub(super) saved_index: Option<u64>,
    /// The planned rewrites. Later snapshots do not make them invalid.
    pub(super) rewrites: VecDeque<Rewrite>,
    /// The cutoff of their plan. They wait for its older readers, so readers that overlap cannot delay them for ever.
    pub(super) planned: Option<Cutoff>,
    /// Names of files that the last snapshot does not need.
    pub(super) leftovers: Vec<String>,
    /// Whether the start has found an older snapshot too, which may need the leftovers.
    has_older_snapshot: bool,
    /// The cold bytes at the last snapshot, and those that were spilled since.
    pub(super) expected_bytes: usize,
    /// Since when many of those are deleted.
    pub(super) deleted_since: Option<Nanos>,
    /// Whether a job loads a snapshot of the leader, and spills its values.
    pub(super) is_loaded: bool,
    /// Whether such a job has to begin when the running spill or load has ended.
    pub(super) awaits_load: bool,
}

impl Tier {
    pub(super) fn new(values: Arc<ValueFiles>) -> Tier {
        Tier {
            leftovers: values.take_leftovers(),
            values,
            snapshots: 0,
            cutoff: None,
            saved_index: None,
            rewrites: VecDeque::new(),
            planned: None,
            has_older_snapshot: false,
            expected_bytes: 0,
            deleted_since: None,
            is_loaded: false,
            awaits_load: false,
        }
    }

    /// The index and the cutoff of the snapshot for which a plan is due.
    pub(super) fn due_plan(&self) -> Option<(u64, &Cutoff)> {
        let cutoff = self.cutoff.as_ref()?;
        (self.rewrites.is_empty()).then_some((self.saved_index?, cutoff))
    }

    /// Whether the planned rewrites wait for a reader.
    pub(super) fn awaits_reader(&self) -> bool {
        !self.rewrites.is_empty()
            && self
                .planned
                .is_some_and(|it| it.has_older_reader(&self.values))
    }

    pub(super) fn has_due_leftovers(&self) -> bool {
        !self.leftovers.is_empty() && !self.has_older_snapshot
    }

    pub(super) fn has_work(&self) -> bool {
        let has_rewrite = !self.rewrites.is_empty() && !self.awaits_reader();
        self.has_due_leftovers() || has_rewrite || self.due_plan().is_some()
    }
}

/// The shards that have or have had value files.
#[derive(Default)]
pub(super) struct Tiering {
    pub(super) tiers: BTreeMap<u16, Tier>,
    pub(super) is_compacting: bool,
    /// The bytes of all caches.
    pub(super) cache_bytes: usize,
    /// Whether a second read loads a value.
    pub(super) may_load: bool,
    /// The bytes of values that a replay of the log since the last round of snapshots would read.
    pub(super) replayed_bytes: u64,
    pub(super) counts: Counts,
    /// No spill begins before this time.
    pub(super) paused_until: Nanos,
    pub(super) checks: checks::Checks,
}

impl Tiering {
    /// The state after a start with these shards. `saved` has the number and the index of each loaded snapshot.
    /// `has_spilled`: whether the start has spilled values of a shard, whose snapshot then lacks their ids.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub(super) fn open(
        files: &Files,
        shards: &[Recovery],
        saved: &[(u16, u64)],
        has_spilled: &dyn Fn(u16) -> bool,
    ) -> Result<Tiering, Damage> {
        let listed = files.disk.list();
        let listed = listed.map_err(|error| Damage::unreadable("the directory", 0, &error))?;
        let mut tiering = Tiering::default();
        tiering.checks.note_files(&listed);
        for shard in shards {
            if let Some(values) = shard.store().value_files() {
                let own = saved.iter().find(|(number, _)| *number == shard.number());
                let stored = values.current().into_iter().map(|it| it.value_bytes);
                let tier = Tier {
                    cutoff: (!has_spilled(shard.number()))
                        .then(|| Cutoff::now(values, shard.store())),
                    expected_bytes: stored.sum::<u64>() as usize,
                    saved_index: own.map(|&(_, index)| index),
                    ..Tier::new(Arc::clone(values))
                };
                tiering.tiers.insert(shard.number(), tier);
            }
        }
        for shard in listed.iter().filter_map(|it| values::shard_of(&it.name)) {
            if let Entry::Vacant(place) = tiering.tiers.entry(shard) {
                // Its snapshot has no stubs, so no file is opened.
                let values = ValueFiles::open(&files.disk, &listed, shard, 0, &|_| None)?;
                place.insert(Tier::new(Arc::new(values)));
            }
        }
        for (shard, index) in listed.iter().filter_map(|it| parse_snapshot_name(&it.name)) {
            if let Some(tier) = tiering.tiers.get_mut(&shard) {
                tier.has_older_snapshot |= !saved.contains(&(shard, index));
            }
        }
        Ok(tiering)
    }

    /// The tier of a shard, which is created for its first spill.
    pub(super) fn tier(&mut self, shard: u16) -> &mut Tier {
        let new = || Tier::new(Arc::new(ValueFiles::new(shard)));
        self.tiers.entry(shard).or_insert_with(new)
    }

    /// Counts the snapshots of a shard, for [`on_older_removed`](Self::on_older_removed).
    pub(super) fn snapshots_of(&self, shard: u16) -> Option<u64> {
        Some(self.tiers.get(&shard)?.snapshots)
    }

    /// The snapshot with this count and this index is durable, and has replaced the older ones of its shard.
    pub(super) fn on_older_removed(&mut self, shard: u16, count: Option<u64>, index: u64) {
        if let Some(tier) = self.tiers.get_mut(&shard)
            && Some(tier.snapshots) == count
        {
            tier.saved_index = Some(index);
            tier.has_older_snapshot = false;
        }
    }
}
