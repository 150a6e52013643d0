//! Which segments are released: those whose entries are in snapshots, unless a follower of this node still lacks some.
//!
//! For a follower, they may take half of the memory of the keys, and a tenth once it has been away for 30 s. They never
//! take space that the [plan](crate::engine::snapshots::plan) needs, and do not delay the rotation of a key.

use std::collections::BTreeMap;

use super::Record;
use crate::engine::Engine;
use crate::shard::feeding::BACKLOG_DIVISOR;
use crate::testing::buggify::{self, Size};
use crate::testing::failpoint::{self, Point};

/// The segments for a follower that is away take at most this part of the memory of the keys.
const AWAY_DIVISOR: usize = 10;

impl<T: Default + 'static> Engine<T> {
    /// Removes segments whose entries are all in snapshots. `saved` has the last index of a shard's snapshot.
    pub(in crate::engine) fn recycle_log(&mut self, saved: BTreeMap<u16, u64>) {
        let index = |shard| saved.get(&shard).copied().unwrap_or(0);
        self.log.kept.end = self.log.segments.first_needed(self.log.kept.end, index);
        self.log.kept.saved = saved;
        self.release_below(self.first_kept());
    }

    /// At every tick: removes the segments that were kept for followers, once those have caught up or are given up.
    pub(in crate::engine) fn release_backlog(&mut self) {
        let oldest = self.log.segments.first();
        let first = (oldest < self.log.kept.end).then(|| self.first_kept());
        if let Some(first) = first.filter(|&it| oldest < it) {
            self.release_below(first);
        }
        // An entry may join the backlog after its segment was removed.
        for number in self.keyspace.numbers() {
            let removed = self.log.segments.last_removed(number);
            self.keyspace.shard_mut(number).forget_backlog(removed);
        }
    }

    /// The bytes of the segments that only followers need.
    pub fn backlog_bytes(&self) -> u64 {
        self.kept_bytes_from(0)
    }

    fn kept_bytes_from(&self, first: u64) -> u64 {
        let segment_bytes = self.log.log.as_ref().map_or(0, |it| it.files.segment_bytes);
        (self.log.segments).bytes(first..self.log.kept.end, segment_bytes)
    }

    fn first_kept(&self) -> u64 {
        let kept = &self.log.kept;
        let key_bytes = self.keyspace.memory_bytes() + self.keyspace.cold().bytes;
        let room = match self.log.is_full() {
            true => 0,
            false => self.snapshots.plan.backlog_bytes,
        };
        let mut first = kept.end;
        for shard in self.keyspace.shards() {
            let saved = kept.saved.get(&shard.number()).copied().unwrap_or(0);
            for position in shard.positions().filter(|it| it.index < saved) {
                let divisor = [BACKLOG_DIVISOR, AWAY_DIVISOR][usize::from(position.is_away)];
                let bytes_max = room.min(buggify::size(Size::Backlog, key_bytes / divisor) as u64);
                let needed = (self.log.segments).first_after(shard.number(), position.index, first);
                let may_stay =
                    |&it: &u64| it > kept.last_of_old_key && self.kept_bytes_from(it) <= bytes_max;
                first = needed.filter(may_stay).unwrap_or(first);
            }
        }
        first
    }

    /// The hard states of the replicas are written again first, because the removed segments may hold them.
    fn release_below(&mut self, first: u64) {
        self.log.segments.remove_below(first);
        let states = self.keyspace.hard_states();
        if let Some(log) = &mut self.log.log {
            if !states.is_empty() {
                log.queue.bytes += states.len();
                log.queue.records.push_back(Record {
                    bytes: states.len(),
                    payload: states.into(),
                    must_sync: true,
                    ..Record::empty()
                });
            }
            failpoint::reach(Point::HardStatesQueued);
            let saved = self
                .log
                .kept
                .saved
                .iter()
                .map(|(&shard, &index)| (shard, index));
            (log.recycle_below, log.snapshots) = (first, Some(saved.collect()));
            log.update_wal();
            self.run_log();
        }
    }
}
