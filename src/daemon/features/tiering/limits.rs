//! The limits of [tiering](super::spills).

use crate::node::{Config, Engine, Node};
use crate::shard::Shard;
use crate::testing::buggify::{self, Size};
use crate::topology::map::META;

/// Values are spilled while less than this part of `maxmemory` is free.
pub(super) const THRESHOLD_DIVISOR: usize = 16;
/// A spill takes this part of `maxmemory`, or as much as its file may have.
pub(super) const SPILL_DIVISOR: usize = 32;
/// The caches of cold values take this part of `maxmemory`.
pub(super) const CACHE_DIVISOR: usize = 16;

impl Node {
    /// The bytes that spills can still take from the memory.
    #[inline]
    pub fn spill_room(&self) -> usize {
        match self.config.cold_bytes_max() {
            0 => 0,
            bytes => self.engine.spill_room(bytes),
        }
    }

    /// The same for a start or a received snapshot, which spills by itself while it loads; otherwise 0.
    pub(crate) fn spill_room_of_load(&self) -> usize {
        let (keyspace, limit) = (&self.engine.keyspace, &self.config.options.memory);
        match self.engine.is_loading() || keyspace.replicas().any(Shard::is_loading) {
            // A node that starts does not know the versions of the members yet.
            true => limit.cold_bytes_max.saturating_sub(keyspace.cold().bytes),
            false => 0,
        }
    }

    /// Whether the node exceeds `maxmemory` by values that it is going to spill.
    #[inline]
    pub fn needs_spills(&self) -> bool {
        let limit = &self.config.options.memory;
        limit.cold_bytes_max > 0 && self.counted_bytes() > limit.bytes_max && self.spill_room() > 0
    }

    /// Whether writes are rejected because the disk has no space for the log, or for spills.
    #[inline]
    pub fn is_disk_full(&self) -> bool {
        self.engine.log.is_full() || self.engine.lacks_spill_space() && self.needs_spills()
    }

    /// The part of an excess over `maxmemory` that spills cannot take. The excess may be negative.
    ///
    /// A cache evicts keys before it reaches `tiering-size`. So the next spill has room, and no write waits for it.
    pub(crate) fn unspilled_bytes(&self, excess: isize) -> usize {
        let (limit, size) = (&self.config.options.memory, self.config.cold_bytes_max());
        if !self.engine.can_spill() {
            return excess.max(0).unsigned_abs();
        }
        let early = limit.eviction.map_or(0, |_| {
            size.min(limit.bytes_max / THRESHOLD_DIVISOR + limit.bytes_max / SPILL_DIVISOR)
        });
        (early.saturating_add_signed(excess)).saturating_sub(self.engine.spill_room(size))
    }
}

impl Config {
    /// `tiering-size`.
    #[inline]
    pub fn cold_bytes_max(&self) -> usize {
        self.options.memory.cold_bytes_max
    }

    /// Whether values are spilled when the memory is short.
    #[inline]
    pub fn has_tiering(&self) -> bool {
        self.cold_bytes_max() > 0 || buggify::size(Size::HotBytes, 0) > 0
    }

    /// The memory of the keys that a load keeps to.
    pub fn hot_bytes_max(&self) -> Option<usize> {
        let bytes = buggify::size(Size::HotBytes, self.options.memory.bytes_max);
        (bytes > 0).then_some(bytes)
    }
}

impl Engine {
    /// An estimate of the memory that spilling all values would free. Keys that do not change give the same one.
    pub fn spillable_bytes(&self) -> usize {
        let stores = self.keyspace.replicas().filter(|it| it.number() != META);
        stores.map(|it| it.store().spillable_bytes()).sum()
    }
}
