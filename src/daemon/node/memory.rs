//! The memory that the process uses, the part of it that counts for `maxmemory`, and the shares of replies and logs.

use crate::config::memory::{Eviction, EvictionOrder};
use crate::engine::keyspace::memory::Reserved;
use crate::machine::allocator;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::state::LogBudget;
use crate::store::databases::Databases;
use crate::store::memory::usage::Tracking;
use crate::wire::reply::{Reply, ReplyFormat};

use super::clients::client_memory;
use super::overhead::Turn;
use super::{Config, Memory, Node};

/// Keys are evicted, and values spilled, for memory that is not theirs up to this part of `maxmemory`: more would not
/// free it.
const OVERHEAD_DIVISOR: usize = 4;

/// Turns for which a peak of that memory is remembered, roughly.
const PEAK_TURNS: usize = 128;

/// Time between two measurements while memory is short, and between two divisions of the logs' budget.
const OFTEN_NANOS: Nanos = 20_000_000;
/// Time between two measurements otherwise.
const SELDOM_NANOS: Nanos = 1_000_000_000;
/// A reply of this length is built however little memory is left.
const REPLY_BYTES_MIN: usize = 1 << 20;
/// The logs may take this part of the memory, however little of it is left.
const LOG_DIVISOR: usize = 32;

impl Node {
    /// Bytes of memory in use: all that the process has allocated, except memory that new keys can use now or soon, and
    /// [what does not count](Self::uncounted_bytes).
    pub fn used_bytes(&self) -> usize {
        let keyspace = &self.engine.keyspace;
        let Reserved { free, removed, .. } = keyspace.reserved();
        let unused = free + removed + self.uncounted_bytes();
        // What does not count may have been rounded up by a quarter.
        let rounding = (self.memory.account.rounding_bytes()).saturating_sub((unused - free) / 4);
        let used = (allocator::requested_bytes() + rounding).saturating_sub(unused);
        used.max(keyspace.dataset_bytes())
    }

    /// Bytes that eviction cannot free: the log that is kept for other nodes or waits for the disk or a link,
    /// uncommitted work, the replies of client sessions, Lua's memory, the earlier states that a thread builds,
    /// the jobs of JSON commands, the jobs and dead documents of indexes, the cold values that commands need beyond the
    /// caches, and the copies of snapshots, to which each eviction would add.
    pub fn uncounted_bytes(&self) -> usize {
        let of_documents = self.waiting.baseline.upgrade().map(|it| *it);
        let before = self.waiting.reading_past.or(of_documents);
        self.working_bytes() + before.map_or(0, |it| self.other_bytes().saturating_sub(it))
    }

    /// Bytes that neither the keys nor the work on them take.
    pub fn other_bytes(&self) -> usize {
        let keyspace = &self.engine.keyspace;
        let Reserved { free, removed, .. } = keyspace.reserved();
        let known = keyspace.dataset_bytes() + free + removed + self.working_bytes();
        allocator::requested_bytes().saturating_sub(known)
    }

    fn working_bytes(&self) -> usize {
        let lua = self.scripts.usage().1 + self.scripts.functions.usage().1;
        let log = self.engine.keyspace.reserved().log + self.engine.unwritten_bytes();
        let replicas = self.engine.keyspace.replicas();
        let of_store = |store: &Databases| {
            let pinned = store.value_cache().map_or(0, |it| it.excess_bytes());
            store.sessions().memory_bytes() + store.snapshot_memory() + pinned
        };
        let of_stores: usize = replicas.map(|it| of_store(it.store())).sum();
        let links = self
            .cluster
            .peers()
            .into_iter()
            .flat_map(|peers| peers.links.iter());
        let unsent: usize = links.map(|(_, link)| link.waiting_log_bytes()).sum();
        log + unsent
            + self.engine.uncommitted_bytes()
            + lua
            + of_stores
            + self.indexes.working_bytes()
    }

    /// At the end of each turn: updates the account, and what depends on it.
    pub fn watch_memory(&mut self, net: &mut Net<'_, Node>) {
        let now = net.now();
        if self.memory.account.follow_limits(now) {
            self.fit_to_memory(net);
        }
        let memory = &mut self.memory;
        let interval = match memory.account.is_short() {
            true => OFTEN_NANOS,
            false => SELDOM_NANOS,
        };
        if now >= memory.measured_at + interval {
            memory.measured_at = now;
            // A snapshot copies one string at a time.
            (memory.account).set_aside(self.engine.keyspace.longest_string());
            memory.account.measure();
        }
        if self.cluster.is_some() && now >= memory.divided_at + OFTEN_NANOS {
            memory.divided_at = now;
            let budget = self.log_budget();
            self.engine.keyspace.divide_log_budget(budget);
        }
        self.follow_overhead(net);
    }

    /// Derives the limits that are not configured again, also for the clients that are connected.
    fn fit_to_memory(&mut self, net: &mut Net<'_, Node>) {
        let config = &mut self.config;
        (config.options).fit_to_memory(&mut config.values, self.memory.account.bytes_max());
        let bytes_max = config.options.output_bytes_max;
        let clients = self.clients.iter().filter(|client| client.peer.is_none());
        for conn in clients.map(|client| client.conn).collect::<Vec<_>>() {
            net.set_output_hard_limit_of(conn, bytes_max);
            let client = self.clients.get_mut(conn);
            if let Some(of_http) = client.and_then(|it| it.pending.unconverted.as_mut()) {
                of_http.bytes_max = bytes_max;
            }
        }
    }

    /// What the logs of all shards may keep: at most half of the memory that nothing else needs.
    fn log_budget(&self) -> LogBudget {
        let (account, engine) = (&self.memory.account, &self.engine);
        let own = engine.keyspace.kept_log_bytes() + engine.unwritten_bytes();
        let half = |left: isize| {
            (own.saturating_add_signed(left) / 2).max(account.bytes_max() / LOG_DIVISOR)
        };
        let bytes = engine.keyspace.memory_bytes();
        let wanted = match engine.log.is_none() {
            true => LogBudget::of_data(bytes),
            false => LogBudget::beside_files(bytes, engine.snapshots.plan.backlog_bytes),
        };
        LogBudget {
            kept: wanted.kept.min(half(account.room())),
            needed: wanted.needed.min(half(account.spare())),
            ..wanted
        }
    }

    /// A writer for replies within `client-output-limit`, of which the process has memory for so many `copies`.
    #[inline]
    pub fn reply<'o>(&self, out: &'o mut Vec<u8>, format: ReplyFormat, copies: usize) -> Reply<'o> {
        // The buffer doubles when it grows, so the first copy may take twice its length.
        let copied_max = (self.memory.account.spare_bytes() / (copies + 1)).max(REPLY_BYTES_MIN);
        Reply::new(out, format)
            .with_bytes_max(self.config.options.output_bytes_max)
            .with_copied_max(copied_max)
    }

    /// Updates the [overhead](super::overhead). Once a turn, because measuring takes longer than a command.
    fn follow_overhead(&mut self, net: &Net<'_, Node>) {
        let Some(turn) = self.measure_overhead(net.now()) else {
            return;
        };
        if self.engine.is_loading() {
            return self.memory.overhead.reset(turn);
        }
        let overhead = std::mem::take(&mut self.memory.overhead);
        self.memory.overhead = overhead.after(turn, || client_memory::of_readers(self, net));
    }

    /// Measures the memory that keys and values do not take; `None` without `maxmemory`.
    #[inline(always)]
    fn measure_overhead(&self, now: Nanos) -> Option<Turn> {
        let limit = &self.config.options.memory;
        if limit.bytes_max == 0 {
            return None;
        }
        let last = self.memory.overhead.bytes();
        // Buffers fill and empty from turn to turn: eviction leaves room for their recent peak.
        let peak_bytes = limit.eviction.map_or(0, |_| {
            (last - last.div_ceil(PEAK_TURNS)).min(limit.bytes_max / OVERHEAD_DIVISOR)
        });
        Some(Turn {
            now,
            measured_bytes: self.used_bytes() - self.engine.keyspace.dataset_bytes(),
            peak_bytes,
            written_bytes: self.engine.keyspace.written_bytes(),
            has_index_jobs: self.indexes.has_jobs(),
        })
    }

    /// Bytes by which the node exceeds `maxmemory`, or its keys what the hard limit leaves to a cache.
    #[inline(always)]
    pub fn excess_bytes(&self) -> usize {
        match self.config.options.memory.bytes_max {
            0 => 0,
            _ => self.excess_over_limits(),
        }
    }

    fn excess_over_limits(&self) -> usize {
        let dataset = self.engine.keyspace.dataset_bytes();
        let fitting = self.memory.hard_limit.key_bytes_max;
        let unfitting = match fitting.map_or(0, |it| dataset.saturating_sub(it)) {
            0 => 0,
            bytes => bytes.saturating_sub(self.spill_room()),
        };
        self.excess_with(dataset).max(unfitting)
    }

    /// Whether the process has no memory for writes, and no eviction is about to make room.
    pub fn is_at_hard_limit(&self) -> bool {
        let limit = &self.config.options.memory;
        let evicts = limit.eviction.is_some() && limit.bytes_max > 0 || self.spill_room() > 0;
        self.memory.account.room() < 0 && (!evicts || self.memory.hard_limit.own.is_overdue)
    }

    /// Whether the node exceeds `maxmemory`.
    pub fn exceeds_maxmemory(&self) -> bool {
        self.excess_with(self.engine.keyspace.dataset_bytes()) > 0
    }

    /// The bytes besides the keys that count for `maxmemory`.
    #[inline]
    fn counted_overhead(&self) -> usize {
        let limit = &self.config.options.memory;
        let bytes = self.memory.overhead.bytes();
        match limit.eviction.is_some() || limit.cold_bytes_max > 0 {
            true => bytes.min(limit.bytes_max / OVERHEAD_DIVISOR),
            false => bytes,
        }
    }

    /// The bytes that count for `maxmemory`.
    pub fn counted_bytes(&self) -> usize {
        self.engine.keyspace.dataset_bytes() + self.counted_overhead()
    }

    /// Bytes by which the node exceeds `maxmemory` if its keys take so many, without those that spills can take.
    #[inline]
    fn excess_with(&self, dataset_bytes: usize) -> usize {
        let (limit, bytes) = (
            &self.config.options.memory,
            dataset_bytes + self.counted_overhead(),
        );
        match (limit.bytes_max, limit.cold_bytes_max) {
            (0, _) => 0,
            (bytes_max, 0) => bytes.saturating_sub(bytes_max),
            (bytes_max, _) => self.unspilled_bytes(bytes.cast_signed() - bytes_max.cast_signed()),
        }
    }

    /// Applies the options for memory.
    pub(super) fn configure_memory(&mut self) {
        self.set_tracking();
        self.memory.hard_limit.key_bytes_max = None;
        (self.evictions).set_policy(self.config.options.memory.eviction, self.config.seed);
        (self.memory.account).set_target(self.config.options.memory.bytes_max);
        self.engine.hot_bytes_max = self
            .config
            .hot_bytes_max()
            .filter(|_| self.config.has_tiering());
        if let Some(turn) = self.measure_overhead(0) {
            self.memory.overhead.reset(turn);
        }
    }

    /// Lets all shards record what the policy needs; also those that were received since the last call.
    pub fn set_tracking(&mut self) {
        self.engine.keyspace.set_tracking(self.config.tracking());
    }
}

impl Memory {
    /// The bytes that the next pass of defragmentation is expected to free.
    pub fn movable_bytes(&self) -> usize {
        (self.defragmentation).movable_bytes(&self.account)
    }
}

impl Config {
    /// As [`tracking`](Self::tracking), but `None` if neither evictions nor spills depend on it.
    pub fn needed_tracking(&self) -> Option<Tracking> {
        let limit = &self.options.memory;
        let is_ranked =
            |it: Eviction| !matches!(it.order, EvictionOrder::Random | EvictionOrder::Ttl);
        let is_needed = limit.eviction.is_some_and(is_ranked) || limit.cold_bytes_max > 0;
        is_needed.then(|| self.tracking())
    }

    /// What the policy needs to know about the use of keys.
    pub fn tracking(&self) -> Tracking {
        let limit = &self.options.memory;
        match limit.eviction.map(|eviction| eviction.order) {
            Some(EvictionOrder::Lfu) => Tracking::Frequency {
                log_factor: limit.log_factor,
                decay_minutes: limit.decay_minutes,
            },
            Some(EvictionOrder::Lrm) => Tracking::Modification,
            Some(EvictionOrder::Lru | EvictionOrder::Random | EvictionOrder::Ttl) | None => {
                Tracking::Recency
            }
        }
    }
}
