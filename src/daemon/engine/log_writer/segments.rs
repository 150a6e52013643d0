//! Which segments of the log hold which entries. A segment can be removed when all its entries are in snapshots.

use std::collections::{BTreeMap, VecDeque};

/// The last log index of each shard in each segment.
#[derive(Debug, Default)]
pub struct Segments {
    last_indices: VecDeque<(u64, BTreeMap<u16, u64>)>,
}

impl Segments {
    /// Notes that a segment holds entries of these shards up to these indices.
    pub fn note(&mut self, segment: u64, last_indices: &[(u16, u64)]) {
        let last = self.last_indices.back();
        if last.is_none_or(|(number, _)| *number < segment) {
            self.last_indices.push_back((segment, BTreeMap::new()));
        }
        let Some((_, of_shard)) = self.last_indices.back_mut() else {
            return;
        };
        for &(shard, index) in last_indices {
            let last = of_shard.entry(shard).or_default();
            *last = index.max(*last);
        }
    }

    /// The first segment that is still needed. `saved` returns the last index of a shard's snapshot.
    pub fn first_needed(&mut self, saved: impl Fn(u16) -> u64) -> u64 {
        while self.last_indices.len() > 1 {
            let (_, of_shard) = &self.last_indices[0];
            if of_shard.iter().any(|(&shard, &index)| index > saved(shard)) {
                break;
            }
            self.last_indices.pop_front();
        }
        self.last_indices.front().map_or(0, |(number, _)| *number)
    }

    /// Notes that no entry of a shard is needed any more.
    pub fn forget(&mut self, shard: u16) {
        for (_, of_shard) in &mut self.last_indices {
            of_shard.remove(&shard);
        }
    }

    /// Whether a segment holds an entry of a shard after this index.
    pub fn has_entries_after(&self, shard: u16, index: u64) -> bool {
        let mut all = self.last_indices.iter();
        all.any(|(_, of_shard)| of_shard.get(&shard).is_some_and(|&last| last > index))
    }

    /// Number of segments.
    pub fn count(&self) -> usize {
        self.last_indices.len()
    }
}
