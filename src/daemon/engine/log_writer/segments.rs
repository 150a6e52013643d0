//! Which segments of the log hold which entries. A segment can be removed when all its entries are in snapshots.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

#[derive(Debug)]
struct Segment {
    number: u64,
    /// The last log index of each shard in it.
    last_indices: BTreeMap<u16, u64>,
    /// The bytes that this process has written to it.
    written_bytes: u64,
}

/// The segments, in order.
#[derive(Debug, Default)]
pub struct Segments {
    all: VecDeque<Segment>,
    /// The last log index of each shard in the removed ones.
    removed: BTreeMap<u16, u64>,
}

/// The segments that only followers need.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The first segment that a start needs.
    pub(super) end: u64,
    /// The last index of each shard's snapshot.
    pub(super) saved: BTreeMap<u16, u64>,
    /// The last segment that may have an earlier key.
    pub(super) last_of_old_key: u64,
}

fn raise(last_indices: &mut BTreeMap<u16, u64>, shard: u16, index: u64) {
    let last = last_indices.entry(shard).or_default();
    *last = index.max(*last);
}

impl Segments {
    /// Notes that a segment holds entries of these shards up to these indices.
    pub fn note(&mut self, segment: u64, last_indices: &[(u16, u64)]) {
        self.note_written(segment, last_indices, 0);
    }

    /// The same for a record of this length that was just written.
    #[inline(always)]
    pub(super) fn note_written(&mut self, number: u64, last_indices: &[(u16, u64)], bytes: u64) {
        if self.all.back().is_none_or(|last| last.number < number) {
            self.all.push_back(Segment {
                number,
                last_indices: BTreeMap::new(),
                written_bytes: 0,
            });
        }
        let Some(segment) = self.all.back_mut() else {
            return;
        };
        segment.written_bytes += bytes;
        for &(shard, index) in last_indices {
            raise(&mut segment.last_indices, shard, index);
        }
    }

    /// The first segment, or 0.
    pub(super) fn first(&self) -> u64 {
        self.all.front().map_or(0, |it| it.number)
    }

    /// The first segment from `start` on that a start needs. `saved` returns the last index of a shard's snapshot.
    pub(super) fn first_needed(&self, start: u64, saved: impl Fn(u16) -> u64) -> u64 {
        let is_needed =
            |it: &&Segment| (it.last_indices.iter()).any(|(&shard, &index)| index > saved(shard));
        let first = self
            .among(start..u64::MAX)
            .find(is_needed)
            .or(self.all.back());
        first.map_or(0, |it| it.number)
    }

    fn among(&self, numbers: Range<u64>) -> impl Iterator<Item = &Segment> {
        let first = self.all.partition_point(|it| it.number < numbers.start);
        (self.all.range(first..)).take_while(move |it| it.number < numbers.end)
    }

    /// The first segment below `end` with an entry of a shard after this index, unless such an entry was removed.
    pub fn first_after(&self, shard: u16, index: u64, end: u64) -> Option<u64> {
        if self.last_removed(shard) > index {
            return None;
        }
        let has_later = |it: &&Segment| it.last_indices.get(&shard).is_some_and(|&it| it > index);
        self.among(0..end).find(has_later).map(|it| it.number)
    }

    /// The last index of a shard in the removed segments, or 0.
    pub(super) fn last_removed(&self, shard: u16) -> u64 {
        self.removed.get(&shard).copied().unwrap_or(0)
    }

    /// The bytes of the segments with these numbers, each of which has at least `segment_bytes`.
    pub(super) fn bytes(&self, numbers: Range<u64>, segment_bytes: u64) -> u64 {
        let segments = self.among(numbers);
        segments.map(|it| it.written_bytes.max(segment_bytes)).sum()
    }

    /// Notes that the segments before this one are removed.
    pub(super) fn remove_below(&mut self, number: u64) {
        while let Some(segment) = self.all.pop_front_if(|it| it.number < number) {
            for (shard, index) in segment.last_indices {
                raise(&mut self.removed, shard, index);
            }
        }
    }

    /// Notes that no entry of a shard is needed any more.
    pub fn forget(&mut self, shard: u16) {
        for segment in &mut self.all {
            segment.last_indices.remove(&shard);
        }
        self.removed.remove(&shard);
    }

    /// Whether a segment holds an entry of a shard after this index.
    pub fn has_entries_after(&self, shard: u16, index: u64) -> bool {
        let mut all = self.all.iter();
        all.any(|it| {
            it.last_indices
                .get(&shard)
                .is_some_and(|&last| last > index)
        })
    }

    /// The last segment, or 0.
    pub(super) fn last(&self) -> u64 {
        self.all.back().map_or(0, |it| it.number)
    }

    /// Number of segments.
    pub fn count(&self) -> usize {
        self.all.len()
    }
}
