//! The state of eviction: the next keys, and what this node has requested from others and done for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::messages::{Message, Position, Receipt, Usage};
use crate::config::memory::Eviction;
use crate::directory::usage_file::Tail;
use crate::engine::eviction::{Candidates, LoadedShard, Victim};
use crate::engine::keyspace::DbKey;
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::store::usage_summary::UsageSummary;
use crate::topology::map::NodeId;

/// Batches with evictions that a leader remembers for each shard.
const BATCHES_MAX: usize = 256;

/// The keys that are chosen, but not yet removed from the replicas of this node.
#[derive(Default)]
pub struct Pending {
    /// Their names.
    pub keys: BTreeSet<DbKey>,
    /// The bytes of memory that they take.
    pub bytes: usize,
}

impl Pending {
    /// Adds a key.
    pub fn add(&mut self, victim: &Victim) {
        self.keys.insert(victim.key.clone());
        self.bytes += victim.bytes as usize;
    }

    /// Removes a key that was added.
    pub fn remove(&mut self, victim: &Victim) {
        self.keys.remove(&victim.key);
        self.bytes -= victim.bytes as usize;
    }
}

/// A request whose evictions this node has not applied yet.
pub struct Sent {
    /// Its number.
    pub serial: u64,
    /// The tick at which it was sent.
    pub tick: u64,
    /// The index in its receipt.
    pub index: Option<u64>,
    /// Its keys.
    pub victims: Vec<Victim>,
}

/// The chosen keys of a shard to which this node cannot write. One request is in flight at a time.
#[derive(Default)]
pub struct Queue {
    /// The keys for the next request.
    pub waiting: Vec<Victim>,
    /// The request in flight.
    pub sent: Option<Sent>,
    /// Ticks since a request was last completed, or since the first key.
    pub ticks: u64,
    /// The value of `ticks` at the last receipt of a request that is not completed.
    pub receipt_ticks: Option<u64>,
}

impl Queue {
    /// Ticks after which a shard counts as silent: more than an election takes.
    pub const SILENT_TICKS: u64 = 30;
    /// Ticks after which a node no longer expects to catch up with a shard soon.
    pub const LAG_TICKS_MAX: u64 = 300;

    /// Whether requests for the shard are not completed, so that its keys are not chosen.
    pub fn is_silent(&self) -> bool {
        self.ticks >= Queue::SILENT_TICKS
    }

    /// Whether the shard is silent although its leader answers: this node has not applied the evictions yet.
    pub fn lags(&self) -> bool {
        let is_recent = |ticks| self.ticks - ticks < Queue::SILENT_TICKS;
        (Queue::SILENT_TICKS..Queue::LAG_TICKS_MAX).contains(&self.ticks)
            && self.receipt_ticks.is_some_and(is_recent)
    }

    /// Notes that no request is overdue.
    pub fn restart_ticks(&mut self) {
        self.ticks = 0;
        self.receipt_ticks = None;
    }

    /// Gives up all keys.
    pub fn clear(&mut self, pending: &mut Pending) {
        let sent = self.sent.take().into_iter().flat_map(|it| it.victims);
        sent.chain(self.waiting.drain(..))
            .for_each(|it| pending.remove(&it));
    }
}

/// The recent evictions in a shard that this node leads.
pub struct History {
    /// The term in which it leads.
    pub term: u64,
    /// All evictions after this entry are known.
    start: u64,
    /// The last entry and the evicted bytes of each batch, the oldest first.
    batches: VecDeque<(u64, u64)>,
    /// The evictions that are not proposed yet: the last entry before them, and their bytes.
    open: Option<(u64, u64)>,
    /// The receipts that wait for the index of those evictions.
    pub receipts: Vec<(NodeId, Receipt)>,
}

impl History {
    /// No evictions so far.
    pub fn new(shard: &Shard) -> History {
        History {
            term: shard.hard_state().term,
            start: shard.last_index(),
            batches: VecDeque::new(),
            open: None,
            receipts: Vec::new(),
        }
    }

    /// Counts an eviction in the open entry, which follows `last_index`. Call [`settle`](Self::settle) first.
    pub fn add(&mut self, last_index: u64, bytes: u64) {
        self.open.get_or_insert((last_index, 0)).1 += bytes;
    }

    /// Gives proposed evictions their index, forgets undone ones, and sends the receipts that waited for either.
    pub fn settle(&mut self, shard: &Shard, outgoing: &mut Vec<(NodeId, Message)>) {
        let index = shard.last_index();
        match self.open {
            Some((before, bytes)) if index > before => self.batches.push_back((index, bytes)),
            Some(_) if shard.has_open_entry() => return,
            Some(_) | None => {}
        }
        self.open = None;
        if self.batches.len() > BATCHES_MAX {
            self.start = self.batches.pop_front().map_or(index, |it| it.0);
        }
        outgoing.extend(self.receipts.drain(..).map(|(to, receipt)| {
            let receipt = Receipt { index, ..receipt };
            (to, Message::Receipt(shard.number(), receipt))
        }));
    }

    /// The bytes that were evicted after an entry; `None` if it is too old.
    pub fn bytes_after(&self, index: u64) -> Option<u64> {
        let later = self.batches.iter().rev().take_while(|it| it.0 > index);
        (index >= self.start).then(|| later.chain(&self.open).map(|it| it.1).sum())
    }
}

/// The progress of a replica in copying the usage of its keys from another one.
#[derive(Default)]
pub struct Pass {
    /// Where the next query begins.
    pub position: Position,
    /// When the current or the last pass began, in Unix milliseconds.
    pub began_ms: u64,
    /// The replica knows the uses before this time; 0: none.
    pub known_ms: u64,
    /// The number of the query in flight, and the tick at which it was sent.
    pub sent: Option<(u64, u64)>,
    /// The node that has answered last.
    pub source: Option<NodeId>,
}

/// A pass over all keys of the node that builds the summary of their usage.
pub struct Summarizing {
    /// The keys so far.
    pub summary: UsageSummary,
    /// The shard of the next table.
    pub shard: u16,
    /// The database of the next table.
    pub db: u8,
    /// The number of the next table.
    pub table: u32,
}

/// The state of the [file](super::usage_file) with the usage of keys.
#[derive(Default)]
pub struct UsageFile {
    /// After a start: the usage of the keys in entries that are not applied yet.
    pub tails: Vec<Tail>,
    /// The pass in progress.
    pub pass: Option<Summarizing>,
    /// When the last pass began; before the first one, when the node first needed the usage.
    pub began: Option<Nanos>,
    /// The number of evicted keys at that time.
    pub evicted_before_pass: u64,
    /// The number of evicted keys at the last tick.
    pub evicted_before_tick: u64,
    /// The number of begun snapshots when that pass began.
    pub snapshots_before_pass: u64,
    /// Whether a snapshot has made that pass due.
    pub is_urgent: bool,
    /// Whether the encryption key was rotated since that pass began.
    pub has_old_key: bool,
    /// Whether a thread writes the file.
    pub is_writing: bool,
    /// Whether the pass of a node that stops has begun.
    pub is_final: bool,
    /// Whether the last write has failed.
    pub has_failed: bool,
}

/// What a leader knows of a follower that is full.
#[derive(Default)]
pub struct FullFollower {
    /// The epoch of the follower's map. Another map may have another `maxmemory`.
    pub epoch: u64,
    /// An entry that the follower has to apply, and the bytes of the shard's keys at that entry.
    pub mark: Option<(u64, usize)>,
    /// The bytes at the last mark that the follower has applied while it was full, and the tick of that report.
    pub limit: Option<(usize, u64)>,
}

/// The state of eviction.
#[derive(Default)]
pub struct Evictions {
    /// The policy by which keys were chosen.
    policy: Option<Eviction>,
    /// The next keys to evict.
    pub(super) candidates: Candidates,
    /// Whether a choice of this turn has found no key.
    pub(super) has_searched_in_vain: bool,
    /// The number of such choices since the start.
    pub(super) vain_searches: u64,
    /// The keys in all queues.
    pub(super) pending: Pending,
    /// By shard: the keys that its leader shall evict.
    pub(super) queues: BTreeMap<u16, Queue>,
    /// By shard that this node leads: its recent evictions.
    pub(super) histories: BTreeMap<u16, History>,
    /// The shards that were loaded from files, and have not copied the usage of their keys since.
    pub(super) loaded: BTreeMap<u16, LoadedShard>,
    /// The saving of the usage.
    pub(super) usage_file: UsageFile,
    /// By shard: the progress in copying the usage.
    pub(super) passes: BTreeMap<u16, Pass>,
    /// The shard that was queried last.
    pub(super) last_queried: u16,
    /// The number of evicted keys at the last tick.
    pub(super) evicted: u64,
    /// By shard: the usage of keys that are about to move there, with the tick at which it was received.
    pub(super) arrivals: BTreeMap<u16, VecDeque<(u64, Vec<Usage>)>>,
    /// By shard that this node leads, and node: the followers that are full.
    pub(super) full_followers: BTreeMap<(u16, NodeId), FullFollower>,
    /// Whether the keys alone exceed `maxmemory`, even without all that the policy may evict.
    pub(super) lacks_keys: bool,
    /// The leaders to which this node has reported that it is full.
    pub(super) warned: BTreeSet<NodeId>,
    /// The messages of this turn.
    pub(super) outgoing: Vec<(NodeId, Message)>,
    /// The number of the last request or query.
    pub(super) serial: u64,
}

impl Evictions {
    /// Begins a turn, in which other keys may be evictable.
    #[inline]
    pub fn begin_turn(&mut self) {
        self.has_searched_in_vain = false;
    }

    /// How many choices since the start have found no key.
    pub fn vain_searches(&self) -> u64 {
        self.vain_searches
    }

    /// Whether this node has reported to a leader that it is full.
    pub fn has_warned_leaders(&self) -> bool {
        !self.warned.is_empty()
    }

    /// The encryption key was rotated, so the file with the usage of keys has to be written again.
    pub fn on_key_rotated(&mut self) {
        self.usage_file.has_old_key = true;
    }

    /// Keeps the saved usage of the keys in loaded entries until [those apply](super::usage_file::restore_tails).
    pub fn keep_tails(&mut self, tails: Vec<Tail>) {
        self.usage_file.tails = tails;
    }

    /// Forgets the keys that another policy has chosen. `seed`: that of the node.
    pub fn set_policy(&mut self, policy: Option<Eviction>, seed: u64) {
        if std::mem::replace(&mut self.policy, policy) != policy {
            self.candidates = Candidates::new(seed);
            self.pending = Pending::default();
            self.queues.clear();
            self.passes.clear();
            self.arrivals.clear();
            self.outgoing.clear();
        }
    }

    /// Notes that the keys of a shard were loaded from files, with or without their usage from before the stop.
    pub fn on_loaded(&mut self, shard: u16, knows_usage: bool) {
        let loaded = LoadedShard {
            at_ms: u64::MAX,
            knows_usage,
            ticks: 0,
        };
        self.loaded.insert(shard, loaded);
        self.passes.remove(&shard);
    }
}
