//! The shards that may have the writes of a connection, for WAIT and WAITAOF.
//!
//! A write only sets a bit. If the last WAIT has counted enough copies, the next one asks only the shards that were
//! written since.

use std::collections::BTreeMap;

use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::reactor::timer::TimerId;
use crate::wire::reply::Reply;

/// A number of copies of some writes, as WAIT or WAITAOF requests or returns it.
#[derive(Debug, Clone, Copy)]
pub struct Copies {
    /// For WAITAOF: whether the leader has synced them. `None` for WAIT.
    pub local: Option<bool>,
    /// The number of other replicas that have applied them and, for WAITAOF, synced them.
    pub replicas: usize,
}

impl Copies {
    /// No copies, for the same command.
    pub fn none(self) -> Copies {
        Copies {
            local: self.local.map(|_| false),
            replicas: 0,
        }
    }

    /// Whether these are at least the `wanted` copies. Those that WAIT has counted never satisfy WAITAOF.
    pub fn satisfy(self, wanted: Copies) -> bool {
        self.replicas >= wanted.replicas && self.local >= wanted.local
    }

    /// The command that counts such copies.
    pub fn command(self) -> CommandId {
        self.local.map_or(CommandId::Wait, |_| CommandId::Waitaof)
    }

    /// Writes them as the reply to that command.
    pub fn reply(self, reply: &mut Reply<'_>) {
        if let Some(local) = self.local {
            reply.array(2);
            reply.int(local.into());
        }
        reply.count(self.replicas);
    }
}

#[derive(Debug, Default)]
struct ShardBits {
    words: Vec<u64>,
    has_all: bool,
}

impl ShardBits {
    #[inline]
    fn insert(&mut self, shard: u16) {
        let at = usize::from(shard / 64);
        if at >= self.words.len() {
            self.words.resize(at + 1, 0);
        }
        self.words[at] |= 1 << (shard % 64);
    }

    fn contains(&self, shard: u16) -> bool {
        let word = self.words.get(usize::from(shard / 64));
        self.has_all || word.is_some_and(|word| word & (1 << (shard % 64)) != 0)
    }

    fn is_empty(&self) -> bool {
        !self.has_all && self.words.is_empty()
    }
}

/// The writes of one connection.
#[derive(Debug, Default)]
pub struct Written {
    /// The shards of all writes.
    all: ShardBits,
    /// The shards of the writes since the last WAIT.
    recent: ShardBits,
    /// The copies of the other writes, unless they have to be counted again.
    counted: Option<Copies>,
    /// The number of steps of moves before the recent writes.
    steps: u64,
    /// By shard: the term of the first write that only its leader may have, after `CLIENT ACK LEADER`.
    terms: BTreeMap<u16, u64>,
    /// The later terms of shards whose change a WAIT has reported. They replace the `terms` at the next write.
    reported_terms: Vec<(u16, u64)>,
    /// The timer that ends the pending WAIT if a leader does not answer.
    pub timer: Option<TimerId>,
}

impl Written {
    /// No writes, after so many steps of moves.
    pub fn new(steps: u64) -> Written {
        Written {
            steps,
            ..Written::default()
        }
    }

    /// Adds a write to a shard. `term`: that of its leader, if the write may be acknowledged before its commit.
    #[inline]
    pub fn add(&mut self, shard: u16, term: Option<u64>) {
        while let Some((shard, term)) = self.reported_terms.pop() {
            // The leader of that term may have acknowledged further writes, so its loss has to be reported too.
            self.terms.insert(shard, term);
        }
        self.all.insert(shard);
        self.recent.insert(shard);
        if let Some(term) = term {
            self.terms.entry(shard).or_insert(term);
        }
    }

    /// Adds a write that may be in any shard.
    pub fn add_anywhere(&mut self) {
        self.add(MAIN, None);
        self.all.has_all = true;
        self.recent.has_all = true;
    }

    /// The only term whose leader is known to have the writes to a shard; `None` if they are committed.
    pub fn term(&self, shard: u16) -> Option<u64> {
        self.terms.get(&shard).copied()
    }

    /// A WAIT begins: decides whether the count of the last one can stand for the writes before it.
    pub fn begin_wait(&mut self, owners: &Owners, wanted: Copies) {
        let is_moving = owners.layout().is_some_and(|it| !it.moves.is_empty());
        let has_moved = std::mem::replace(&mut self.steps, owners.steps()) != owners.steps();
        if is_moving || has_moved {
            self.all.has_all = true;
            self.counted = None;
        }
        // Without a further write, or without a minimum, the client asks for the current number.
        let is_query = self.recent.is_empty() || wanted.replicas == 0;
        self.counted.take_if(|it| is_query || !it.satisfy(wanted));
    }

    /// The shards that the pending WAIT asks: at least one.
    pub fn shards(&self, owners: &Owners) -> Vec<u16> {
        let bits = self.counted.map_or(&self.all, |_| &self.recent);
        let mut shards: Vec<u16> = (0..owners.shards())
            .filter(|&it| bits.contains(it))
            .collect();
        if shards.is_empty() {
            shards.push(MAIN);
        }
        shards
    }

    /// The shards with uncommitted writes whose term has changed, and their current terms.
    pub fn changed_terms(&self, current: impl Fn(u16) -> u64) -> Vec<(u16, u64)> {
        let changed = self
            .terms
            .iter()
            .filter(|&(&shard, &term)| term < current(shard));
        changed.map(|(&shard, _)| (shard, current(shard))).collect()
    }

    /// The asked shards have so many copies. Returns the copies of all writes.
    pub fn end_wait(&mut self, mut copies: Copies, changed_terms: Vec<(u16, u64)>) -> Copies {
        if let Some(earlier) = self.counted {
            copies.local = copies.local.min(earlier.local);
            copies.replicas = copies.replicas.min(earlier.replicas);
        }
        if copies.replicas > 0 {
            // A follower applies only committed writes.
            self.terms.clear();
            self.reported_terms.clear();
        } else if copies.local != Some(true) {
            self.reported_terms = changed_terms;
        }
        self.recent = ShardBits::default();
        self.counted = Some(copies);
        copies
    }
}
