//! Applies committed entries to the shards.

use super::{AppliedEntry, Engine, Event};
use crate::directory::spilling::GrowthLimit;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::META;

impl<T: Default + 'static> Engine<T> {
    /// Applies the entries that a recovered log ends with.
    pub(super) fn apply_recovered(&mut self) {
        // They are no changes since the start.
        let changes = std::mem::take(&mut self.changes);
        for index in self.keyspace.take_committed() {
            let mut growth = self.growth_limit(index);
            while self.keyspace.shards()[index].next_committed().is_some() {
                self.apply_entry(index, growth.as_mut());
            }
            self.keyspace.finish_apply(index);
        }
        self.changes = changes;
    }

    #[inline]
    fn apply_entry(&mut self, index: usize, growth: Option<&mut GrowthLimit>) {
        match growth {
            Some(growth) => self.apply_within(growth, index),
            None => self
                .keyspace
                .apply_entry(index, &mut self.changes, &mut |_, _| {}),
        }
    }

    /// Applies the committed entries of a shard, and ends the batches that wait for them.
    pub(super) fn apply_shard(&mut self, index: usize) {
        let pending = self.batches.len();
        let may_wait = self.has_value_files();
        let mut growth = self.growth_limit(index);
        loop {
            if growth.is_some() && self.awaits_spills(index) {
                break;
            }
            if may_wait && self.awaits_values(index) {
                break;
            }
            let Some(entry) = self.keyspace.shards()[index].next_committed() else {
                if may_wait {
                    self.release_values(index);
                }
                break;
            };
            let at = (entry.term, entry.index);
            if self.reports_entries && !entry.is_members {
                self.events.push_back(Event::Applied(AppliedEntry {
                    shard: self.keyspace.shards()[index].number(),
                    index: entry.index,
                    term: entry.term,
                    at_ms: entry.at_ms,
                    changes: entry.changes.clone(),
                }));
            }
            for marked in self.marks.values_mut().filter(|_| !entry.is_members) {
                marked.on_applied(self.keyspace.shards()[index].number(), &entry.changes);
            }
            for search in self.key_searches.values_mut() {
                search.on_committed(index, self.keyspace.shards()[index].applied().index, entry);
            }
            failpoint::reach(Point::EntryCommitted);
            self.apply_entry(index, growth.as_mut());
            let end = |held, outcome| self.events.push_back(Event::Finished(held, outcome));
            self.batches.on_applied(self.clock.now, index, at, end);
        }
        let waiting = self.batches.len();
        self.delay
            .on_committed(self.clock.now, pending - waiting, waiting);
        failpoint::reach(Point::ShardApplied);
        self.keyspace.finish_apply(index);
        self.keyspace.schedule_notice(index, self.clock.now);
        let shard = &self.keyspace.shards()[index];
        // Keys expire no earlier than in the log.
        self.clock.keep(shard.applied().at_ms);
        if shard.number() == META {
            self.events.push_back(Event::MapChanged);
        }
    }
}
