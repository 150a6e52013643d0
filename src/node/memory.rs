//! The memory that the process uses, and the part of it that counts for `maxmemory`.

use crate::config::memory::EvictionOrder;
use crate::engine::keyspace::memory::Reserved;
use crate::store::memory::usage::Tracking;

use super::{Node, process};

/// Keys are evicted for memory that is not theirs up to this part of `maxmemory`: evicting more would not free it.
const OVERHEAD_DIVISOR: usize = 4;

/// Turns for which a peak of that memory is remembered, roughly.
const PEAK_TURNS: usize = 128;

impl Node {
    /// Bytes of memory in use: all that the process has allocated, except memory that new keys can use now or soon, and
    /// [what does not count](Self::uncounted_bytes).
    pub fn used_bytes(&self) -> usize {
        let keyspace = &self.engine.keyspace;
        let Reserved { free, removed, .. } = keyspace.reserved();
        let used =
            process::allocated_bytes().saturating_sub(free + removed + self.uncounted_bytes());
        used.max(keyspace.dataset_bytes())
    }

    /// Bytes that eviction cannot free: the log that is kept for other nodes or waits for the disk or a link,
    /// uncommitted work, the replies of client sessions, and Lua's memory.
    pub fn uncounted_bytes(&self) -> usize {
        let lua = self.scripts.usage().1 + self.scripts.functions.usage().1;
        let log = self.engine.keyspace.reserved().log + self.engine.unwritten_bytes();
        let replicas = self.engine.keyspace.replicas();
        let sessions: usize = replicas
            .map(|it| it.store().sessions().memory_bytes())
            .sum();
        let links = self.peers.iter().flat_map(|peers| peers.links.iter());
        let unsent: usize = links.map(|(_, link)| link.waiting_log_bytes()).sum();
        log + unsent + self.engine.uncommitted_bytes() + lua + sessions
    }

    /// Measures the memory that keys and values do not take. Once a turn, because it takes longer than a command.
    pub fn measure_overhead(&mut self) {
        let limit = &self.config.options.memory;
        if limit.bytes_max == 0 {
            return;
        }
        let (last, now) = (
            self.memory.overhead,
            self.used_bytes() - self.engine.keyspace.dataset_bytes(),
        );
        // Buffers fill and empty from turn to turn: eviction leaves room for their recent peak.
        let peak = limit.eviction.map_or(0, |_| {
            (last - last.div_ceil(PEAK_TURNS)).min(limit.bytes_max / OVERHEAD_DIVISOR)
        });
        self.memory.overhead = now.max(peak);
    }

    /// Bytes by which the node exceeds `maxmemory`.
    #[inline]
    pub fn excess_bytes(&self) -> usize {
        let limit = &self.config.options.memory;
        let overhead = match limit.eviction {
            _ if limit.bytes_max == 0 => return 0,
            Some(_) => self.memory.overhead.min(limit.bytes_max / OVERHEAD_DIVISOR),
            None => self.memory.overhead,
        };
        (self.engine.keyspace.dataset_bytes() + overhead).saturating_sub(limit.bytes_max)
    }

    /// Applies the options for memory.
    pub(super) fn configure_memory(&mut self) {
        self.set_tracking();
        self.memory.candidates.clear();
        self.measure_overhead();
    }

    /// Lets all shards record what the policy needs; also those that were received since the last call.
    pub fn set_tracking(&mut self) {
        let limit = &self.config.options.memory;
        let tracking = match limit.eviction.map(|eviction| eviction.order) {
            Some(EvictionOrder::Lfu) => Tracking::Frequency {
                log_factor: limit.log_factor,
                decay_minutes: limit.decay_minutes,
            },
            Some(EvictionOrder::Lrm) => Tracking::Modification,
            Some(EvictionOrder::Lru | EvictionOrder::Random | EvictionOrder::Ttl) | None => {
                Tracking::Recency
            }
        };
        self.engine.keyspace.set_tracking(tracking);
    }
}
