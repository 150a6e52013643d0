//! The keys of each hash slot, for CLUSTER SLOT-STATS. They are counted on demand, in slices: a counter for each slot
//! would cost every write a checksum of its key.

use crate::slot::{self, SLOTS};
use crate::testing::buggify::{self, Size};

use super::Keyspace;

/// Keys that one slice examines: about two milliseconds.
const SLICE_KEYS: usize = 10_000;
/// What a visit to a store counts at least, in keys: it may find only empty tables.
const VISIT_KEYS_MIN: usize = 256;

/// The progress of a count.
pub struct SlotScan {
    /// The shards and databases that are left, the next one last.
    left: Vec<(u16, u8)>,
    /// The cursor in the next one.
    position: u64,
    counts_bytes: bool,
    /// By slot: the keys in all databases, and their bytes of memory if those are counted.
    pub totals: Vec<[u64; 2]>,
}

impl Keyspace {
    /// Up to `count` keys of a slot, in one shard or in all. Examines every key of the shards that may have some.
    pub fn keys_of_slot(
        &self,
        (slot, only): (u16, Option<u16>),
        count: usize,
        at_ms: u64,
    ) -> Vec<Box<[u8]>> {
        let own = self.index_in_unit(slot::shard_of(slot, self.owners.shards()).into());
        let shards = self
            .owners
            .layout()
            .map_or(own..own + 1, |_| self.range_of(only));
        let mut found: Vec<Box<[u8]>> = Vec::new();
        for store in self.shards[shards]
            .iter()
            .filter_map(|it| it.store().get(0))
        {
            let mut cursor = 0;
            while found.len() < count {
                cursor = store.scan(cursor, VISIT_KEYS_MIN, at_ms, &mut |key| {
                    if slot::of_key(key) == slot && found.len() < count {
                        found.push(key.into());
                    }
                });
                if cursor == 0 {
                    break;
                }
            }
        }
        found
    }

    /// Begins to count the keys of these shards.
    pub fn begin_slots(&self, shards: &[u16], counts_bytes: bool) -> SlotScan {
        let databases = |&shard: &u16| {
            self.shard(shard)
                .store()
                .iter()
                .map(move |(db, _)| (shard, db))
        };
        SlotScan {
            left: shards.iter().flat_map(databases).collect(),
            position: 0,
            counts_bytes,
            totals: vec![[0; 2]; SLOTS.into()],
        }
    }

    /// Counts the next committed keys. Returns true if the count is complete.
    pub fn continue_slots(&mut self, scan: &mut SlotScan, at_ms: u64) -> bool {
        let mut budget = buggify::size(Size::Job, SLICE_KEYS);
        while let Some(&(shard, db)) = scan.left.last().filter(|_| budget > 0) {
            let (index, mut seen) = (self.index_of(shard), 0);
            self.rewind_all(index..index + 1);
            scan.position = self.shards[index].store().get(db).map_or(0, |store| {
                store.scan(scan.position, budget, at_ms, &mut |key| {
                    let sample = scan.counts_bytes.then(|| store.sample_of(key, at_ms));
                    let [keys, bytes] = &mut scan.totals[usize::from(slot::of_key(key))];
                    *keys += 1;
                    *bytes += sample.flatten().map_or(0, |it| it.bytes as u64);
                    seen += 1;
                })
            });
            self.forward();
            budget = budget.saturating_sub(seen.max(VISIT_KEYS_MIN));
            scan.left.pop_if(|_| scan.position == 0);
        }
        scan.left.is_empty()
    }
}
