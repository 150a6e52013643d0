//! The owners of keys as this node knows them, and the shards that are added while it runs.
//!
//! A node uses the latest committed layout that it has seen, in any shard or from another node. That is also right for
//! each shard that it leads: a key gets another owner only while both shards have it locked.

use std::sync::Arc;

use super::Keyspace;
use crate::command::layout::Layout;
use crate::command::route::Owners;
use crate::engine::shard_sets;
use crate::shard::recovery::Recovery;
use crate::shard::state::NO_REPLICA;
use crate::store::HashSeed;

impl Keyspace {
    /// Which shard has which keys.
    #[inline]
    pub fn owners(&self) -> &Owners {
        &self.owners
    }

    /// The cluster was created with so many shards, which own the keys until a layout is known.
    pub fn set_first_shards(&mut self, shards: u16) {
        if self.owners.layout().is_none() {
            self.owners = Owners::new(shards);
        }
    }

    /// Whether a layout is later than the known one.
    pub fn is_later(&self, layout: &Layout) -> bool {
        self.owners
            .layout()
            .is_none_or(|it| it.boundary.version < layout.boundary.version)
    }

    /// The latest committed layout of the shards with these indices, if it is later than the known one.
    #[inline(always)]
    pub(in crate::engine) fn later_layout(
        &self,
        indices: impl Iterator<Item = usize>,
    ) -> Option<Arc<Layout>> {
        let layouts =
            indices.filter_map(|it| self.shards[it].store().ledger().committed().layout());
        layouts
            .max_by_key(|it| it.boundary.version)
            .filter(|it| self.is_later(it))
            .cloned()
    }

    pub(in crate::engine) fn set_layout(&mut self, layout: Arc<Layout>) {
        assert!(self.borrowed.is_none() && layout.shards <= self.count());
        self.owners = Owners::of(layout);
    }

    /// Adds absent shards up to this number. The meta shard stays the last one, so its index changes.
    pub(in crate::engine) fn grow(&mut self, shards: u16, seed: HashSeed) {
        let added = self.data_shards..usize::from(shards);
        let absent = |number| Recovery::joining(number as u16, NO_REPLICA, seed).finish();
        self.shards
            .splice(added.start..added.start, added.clone().map(absent));
        self.data_shards = added.end;
        self.writes.open.insert(&added);
        self.dirty.insert(&added);
        let record = &mut self.record;
        for indices in [
            &mut record.open,
            &mut record.writing,
            &mut self.outboxes,
            &mut self.committed,
        ] {
            shard_sets::shift(indices, &added);
        }
        shard_sets::insert(&mut record.open_state, &added);
        shard_sets::insert(&mut record.written_state, &added);
        shard_sets::insert(&mut self.was_read, &added);
    }
}
