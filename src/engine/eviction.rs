//! The choice of keys to evict when memory is short.
//!
//! As in Redis, nothing orders all keys by their use: that would cost memory and time at each access. Instead, a few
//! keys are sampled for each one that is evicted, and the best candidates so far are kept for the next choices.
//!
//! Only keys of shards that this node leads are chosen: their removal is a write like any other.

use std::collections::BTreeSet;

use fastrand::Rng;

use crate::config::memory::{Eviction, EvictionOrder};
use crate::shard::Shard;
use crate::store::Sample;
use crate::store::database::Store;

use super::keyspace::{DbKey, Keyspace};

/// Candidates that are kept.
const CANDIDATES_MAX: usize = 16;
/// Keys that are chosen at a time: their choice takes a millisecond at most.
const KEYS_MAX: usize = 500;

struct Candidate {
    /// The largest is evicted first.
    score: u64,
    shard: usize,
    key: DbKey,
}

/// The best candidates so far.
pub struct Candidates {
    candidates: Vec<Candidate>,
    random: Rng,
}

impl Default for Candidates {
    fn default() -> Self {
        Candidates {
            candidates: Vec::new(),
            random: Rng::with_seed(0),
        }
    }
}

/// A database of a shard, with the number of its keys that may be evicted.
struct Source<'k> {
    shard: usize,
    db: u8,
    store: &'k Store,
    keys: usize,
}

/// All keys that may be evicted, also in shards that another node leads.
fn sources(keyspace: &Keyspace, only_expiring: bool) -> Vec<Source<'_>> {
    let shards = keyspace.shards()[..keyspace.count().into()].iter();
    let all = shards
        .enumerate()
        .flat_map(|(number, shard): (usize, &Shard)| {
            shard.store().iter().map(move |(db, store)| Source {
                shard: number,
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

fn score(order: EvictionOrder, sample: &Sample<'_>) -> u64 {
    match order {
        EvictionOrder::Lru | EvictionOrder::Lrm | EvictionOrder::Lfu => sample.coldness.into(),
        EvictionOrder::Ttl => u64::MAX - sample.expire_at_ms.unwrap_or(u64::MAX),
        EvictionOrder::Random => 0,
    }
}

impl Candidates {
    /// Forgets the candidates: they were chosen by another policy.
    pub fn clear(&mut self) {
        self.candidates.clear();
    }

    /// Chooses keys that take `bytes` of memory, or as many as are found quickly. `samples`: keys that are examined for
    /// each of them. Returns `None` if no key may be evicted, by this node or by another one.
    pub fn choose(
        &mut self,
        keyspace: &Keyspace,
        eviction: Eviction,
        samples: usize,
        (bytes, at_ms): (usize, u64),
    ) -> Option<BTreeSet<DbKey>> {
        let mut sources = sources(keyspace, eviction.only_expiring);
        if sources.is_empty() {
            return None;
        }
        let (mut chosen, mut freed) = (BTreeSet::new(), 0);
        sources.retain(|source| keyspace.can_execute(source.shard as u16));
        let total = sources.iter().map(|source| source.keys).sum::<usize>();
        if total == 0 {
            return Some(chosen);
        }
        for _ in 0..2 * KEYS_MAX {
            if freed >= bytes || chosen.len() == KEYS_MAX {
                break;
            }
            let mut nth = self.random.usize(..total);
            let source = sources.iter().find(|source| {
                let is_here = nth < source.keys;
                nth = nth.saturating_sub(source.keys);
                is_here
            });
            self.examine(source?, eviction, samples, at_ms);
            let Some((key, bytes)) = self.take_best(keyspace, eviction.order, at_ms) else {
                continue;
            };
            if chosen.insert(key) {
                freed += bytes;
            }
        }
        Some(chosen)
    }

    /// Examines some keys and keeps the best candidates.
    fn examine(&mut self, source: &Source<'_>, eviction: Eviction, samples: usize, at_ms: u64) {
        let mut left = samples;
        let random = self.random.u64(..);
        let candidates = &mut self.candidates;
        let mut examine = |sample: Sample<'_>| {
            let score = score(eviction.order, &sample);
            let is_known = |it: &Candidate| it.key.0 == source.db && *it.key.1 == *sample.key;
            let worst = (0..candidates.len()).min_by_key(|&at| candidates[at].score);
            let worst = worst.filter(|_| candidates.len() == CANDIDATES_MAX);
            let is_better = worst.is_none_or(|at| candidates[at].score < score);
            if is_better && !candidates.iter().any(is_known) {
                if let Some(worst) = worst {
                    candidates.swap_remove(worst);
                }
                candidates.push(Candidate {
                    score,
                    shard: source.shard,
                    key: (source.db, sample.key.into()),
                });
            }
            left -= 1;
            left > 0
        };
        (source.store).sample(random, at_ms, eviction.only_expiring, &mut examine);
    }

    /// Removes the best candidate, and returns it with its bytes of memory unless it was used or removed meanwhile.
    fn take_best(
        &mut self,
        keyspace: &Keyspace,
        order: EvictionOrder,
        at_ms: u64,
    ) -> Option<(DbKey, usize)> {
        let best = (0..self.candidates.len()).max_by_key(|&at| self.candidates[at].score)?;
        let best = self.candidates.swap_remove(best);
        let shard = keyspace.shards().get(best.shard)?;
        let sample = shard
            .store()
            .get(best.key.0)?
            .sample_of(&best.key.1, at_ms)?;
        let is_valid = keyspace.can_execute(shard.number())
            && keyspace.shard_of(&best.key.1) == shard.number()
            && score(order, &sample) >= best.score;
        is_valid.then_some((best.key, sample.bytes))
    }
}
