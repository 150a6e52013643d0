//! The choice of keys to evict when memory is short.
//!
//! As in Redis, nothing orders all keys by their use: that would cost memory and time at each access. Instead, a few
//! keys are sampled for each one that is evicted, and the best candidates so far are kept for the next choices.
//!
//! Keys are sampled in proportion to the size of their shards, whichever node leads these.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use crate::config::memory::{Eviction, EvictionOrder};
use crate::store::Sample;
use crate::store::database::Store;
use crate::store::memory::usage::Tracking;

use super::keyspace::{DbKey, Keyspace};

/// Candidates that are kept.
const CANDIDATES_MAX: usize = 16;
/// Keys that are chosen at a time: their choice takes a millisecond at most.
const KEYS_MAX: usize = 500;
/// Keys of each database and shard from which their mean size is estimated.
const SIZE_SAMPLES: usize = 100;

/// A key that was chosen for eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Victim {
    /// Its database and name.
    pub key: DbKey,
    /// Its [score](Ranking::score) when it was chosen.
    pub score: u64,
    /// Bytes of memory that it takes.
    pub bytes: u64,
}

/// A replica that was loaded from files.
#[derive(Debug, Clone, Copy)]
pub struct LoadedShard {
    /// When it was loaded, in Unix milliseconds. [`u64::MAX`], which means now, until the shard has a leader.
    pub at_ms: u64,
    /// Whether its keys have their usage from before the stop. Otherwise they count as created at the load.
    pub knows_usage: bool,
    /// The ticks since the load, in a cluster.
    pub ticks: u64,
}

/// The order in which a policy evicts the keys of all replicas on a node.
pub struct Ranking<'a> {
    /// The replicas.
    pub keyspace: &'a Keyspace,
    /// The policy.
    pub policy: Eviction,
    /// What the stores record for it.
    pub tracking: Tracking,
    /// The shards that have not copied the usage of their keys since they were loaded.
    pub loaded: &'a BTreeMap<u16, LoadedShard>,
    /// Whether the removal of a cold key makes room for a spill, and so counts with its value.
    pub counts_cold: bool,
    /// The time of the node, in Unix milliseconds.
    pub at_ms: u64,
}

impl<'a> Ranking<'a> {
    /// Whether the order depends on the use of keys, which differs between replicas.
    pub fn depends_on_usage(&self) -> bool {
        !matches!(
            self.policy.order,
            EvictionOrder::Random | EvictionOrder::Ttl
        )
    }

    /// The time of a shard. The clock of its leader may be ahead.
    pub fn time_of(&self, shard: u16) -> u64 {
        self.at_ms.max(self.keyspace.shard(shard).applied().at_ms)
    }

    /// A key of a shard, if it exists.
    pub fn sample(&self, shard: u16, db: u8, key: &[u8]) -> Option<Sample<'a>> {
        let store = self.keyspace.shard(shard).store().get(db)?;
        store.sample_of(key, self.time_of(shard))
    }

    /// A key of a shard, if it exists, is not locked, and the policy may evict it.
    pub fn evictable(&self, shard: u16, (db, key): &DbKey) -> Option<Sample<'a>> {
        let sample = self.sample(shard, *db, key)?;
        let is_evictable = (sample.expire_at_ms.is_some() || !self.policy.only_expiring)
            && self.keyspace.shard_of(key) == shard
            && !self.keyspace.is_locked(key);
        is_evictable.then_some(sample)
    }

    /// The time before which the usage of a shard is unknown, if there is one.
    fn unknown_before_ms(&self, shard: u16) -> Option<u64> {
        let loaded = self.loaded.get(&shard)?;
        (!loaded.knows_usage).then(|| loaded.at_ms.min(self.time_of(shard)))
    }

    /// Whether the last use of a key is unknown, because its shard was loaded since.
    pub fn is_unknown(&self, shard: u16, sample: &Sample<'_>) -> bool {
        // Keys have whole seconds, and those of a fresh snapshot may have the second of the load.
        let seconds = |loaded_ms: u64| self.time_of(shard) / 1_000 - loaded_ms / 1_000;
        let known_seconds = self.unknown_before_ms(shard).map(seconds);
        self.depends_on_usage()
            && known_seconds.is_some_and(|it| u64::from(sample.idle_seconds) >= it)
    }

    /// The highest coldness in a shard: no key of unknown usage is colder than one that was created at the load.
    pub fn coldness_max(&self, shard: u16) -> u32 {
        let of_new = |loaded_ms| (self.tracking).coldness_of_new(loaded_ms, self.time_of(shard));
        self.unknown_before_ms(shard).map_or(u32::MAX, of_new)
    }

    /// The coldness of a key.
    pub fn coldness(&self, shard: u16, sample: &Sample<'_>) -> u32 {
        sample.coldness.min(self.coldness_max(shard))
    }

    /// The bytes of memory that the eviction of a key frees.
    pub fn bytes(&self, sample: &Sample<'_>) -> u64 {
        (sample.bytes + usize::from(self.counts_cold) * sample.cold_bytes) as u64
    }

    /// The score of a key. The highest is evicted first.
    pub fn score(&self, shard: u16, sample: &Sample<'_>) -> u64 {
        match self.policy.order {
            EvictionOrder::Lru | EvictionOrder::Lrm | EvictionOrder::Lfu => {
                self.coldness(shard, sample).into()
            }
            EvictionOrder::Ttl => u64::MAX - sample.expire_at_ms.unwrap_or(u64::MAX),
            EvictionOrder::Random => 0,
        }
    }
}

struct Candidate {
    score: u64,
    shard: u16,
    key: DbKey,
}

/// The best candidates so far.
pub struct Candidates {
    candidates: Vec<Candidate>,
    random: Rng,
}

impl Default for Candidates {
    fn default() -> Self {
        Candidates::new(0)
    }
}

/// A database of a shard, with the number of its keys that may be evicted.
struct Source<'k> {
    shard: u16,
    db: u8,
    store: &'k Store,
    keys: usize,
}

/// The keys of these shards that may be evicted.
fn sources<'k>(ranking: &Ranking<'k>, shards: &[u16]) -> Vec<Source<'k>> {
    let (keyspace, only_expiring) = (ranking.keyspace, ranking.policy.only_expiring);
    let all = shards.iter().flat_map(|&shard| {
        let stores = keyspace.shard(shard).store().iter();
        stores.map(move |(db, store)| Source {
            shard,
            db,
            store,
            keys: match only_expiring {
                true => store.expiring(),
                false => store.len(),
            },
        })
    });
    all.filter(|source| source.keys > 0).collect()
}

impl Ranking<'_> {
    /// The bytes of the keys that the policy may evict. If only those with an expiry count, it is an estimate.
    pub fn evictable_bytes(&self) -> usize {
        let all = self.keyspace.dataset_bytes();
        if !self.policy.only_expiring {
            return all;
        }
        let mut random = Rng::with_seed(self.at_ms);
        let estimate = |source: &Source<'_>| {
            let (mut count, mut bytes) = (0, 0);
            let mut add = |sample: Sample<'_>| {
                (count, bytes) = (count + 1, bytes + sample.bytes);
                count < SIZE_SAMPLES
            };
            let at_ms = self.time_of(source.shard);
            source.store.sample(random.u64(..), at_ms, true, &mut add);
            bytes / count.max(1) * source.keys
        };
        let shards = Vec::from_iter(0..self.keyspace.count());
        all.min(sources(self, &shards).iter().map(estimate).sum())
    }
}

impl Candidates {
    /// None yet. Each node needs its own seed: with the same draws, their errors of sampling add up.
    pub fn new(seed: u64) -> Candidates {
        Candidates {
            candidates: Vec::new(),
            random: Rng::with_seed(seed),
        }
    }

    /// Chooses keys that take `bytes` of memory, or as many as are found quickly, and returns them with their shards.
    /// `shards`: where to look, in ascending order. `pending`: keys that were chosen before. `samples`: keys that are
    /// examined for each chosen one.
    pub fn choose(
        &mut self,
        ranking: &Ranking<'_>,
        shards: &[u16],
        pending: &BTreeSet<DbKey>,
        samples: usize,
        bytes: usize,
    ) -> Vec<(u16, Victim)> {
        let sources = sources(ranking, shards);
        let total = sources.iter().map(|source| source.keys).sum::<usize>();
        (self.candidates).retain(|it| shards.binary_search(&it.shard).is_ok());
        let (mut chosen, mut freed) = (BTreeMap::new(), 0);
        let keys_max = KEYS_MAX.min(total.saturating_sub(pending.len()));
        // The keys of one sample belong to one shard, which may have only hot ones. So a choice needs several samples.
        let first = match self.candidates.len() < CANDIDATES_MAX / 2 {
            true => CANDIDATES_MAX,
            false => 0,
        };
        for draw in 0..2 * (keys_max + CANDIDATES_MAX) {
            if freed >= bytes || chosen.len() == keys_max {
                break;
            }
            let mut nth = self.random.usize(..total);
            let source = sources.iter().find(|source| {
                let is_here = nth < source.keys;
                nth = nth.saturating_sub(source.keys);
                is_here
            });
            let source = source.expect("the total is that of the sources");
            let is_taken = |key: &DbKey| pending.contains(key) || chosen.contains_key(key);
            self.examine(ranking, source, samples, &is_taken);
            if draw >= first
                && let Some((shard, victim)) = self.take_best(ranking)
            {
                freed += victim.bytes as usize;
                chosen.insert(victim.key.clone(), (shard, victim));
            }
        }
        chosen.into_values().collect()
    }

    /// Examines some keys and keeps the best candidates.
    fn examine(
        &mut self,
        ranking: &Ranking<'_>,
        source: &Source<'_>,
        samples: usize,
        is_taken: &dyn Fn(&DbKey) -> bool,
    ) {
        let mut left = samples;
        let random = self.random.u64(..);
        let candidates = &mut self.candidates;
        let mut examine = |sample: Sample<'_>| {
            let score = ranking.score(source.shard, &sample);
            let is_known = |it: &Candidate| it.key.0 == source.db && *it.key.1 == *sample.key;
            let worst = (0..candidates.len()).min_by_key(|&at| candidates[at].score);
            let worst = worst.filter(|_| candidates.len() == CANDIDATES_MAX);
            let is_better = worst.is_none_or(|at| candidates[at].score < score);
            if is_better && !candidates.iter().any(is_known) {
                let (shard, key) = (source.shard, (source.db, sample.key.into()));
                if !is_taken(&key) {
                    if let Some(worst) = worst {
                        candidates.swap_remove(worst);
                    }
                    candidates.push(Candidate { score, shard, key });
                }
            }
            left -= 1;
            left > 0
        };
        let (at_ms, policy) = (ranking.time_of(source.shard), ranking.policy);
        (source.store).sample(random, at_ms, policy.only_expiring, &mut examine);
    }

    /// Removes the best candidate, and returns it unless it was used, locked or removed meanwhile.
    fn take_best(&mut self, ranking: &Ranking<'_>) -> Option<(u16, Victim)> {
        let best = (0..self.candidates.len()).max_by_key(|&at| self.candidates[at].score)?;
        let Candidate { score, shard, key } = self.candidates.swap_remove(best);
        let sample = ranking.evictable(shard, &key)?;
        let bytes = ranking.bytes(&sample);
        (ranking.score(shard, &sample) >= score).then_some((shard, Victim { key, score, bytes }))
    }
}
