//! The causes of long waits that no fault has injected. The [contract](super::contract) accepts only these.

use std::collections::BTreeMap;

use marline::command::layout::bundle::Bundle;
use marline::reactor::timer::Nanos;
use marline::testing::buggify::{self, Size};

use super::World;
use super::troubles::Trouble;

/// The time for which a unit first waits for its lenders. If their commits take longer, it needs further attempts.
const SLOW_COMMIT_NS: Nanos = 1_000_000_000;

/// The last indices of a shard at one time: of its leader, and of the follower that has the most entries.
#[derive(Clone, Copy)]
struct Progress {
    at: Nanos,
    leader: u64,
    follower: u64,
}

/// What the leaders were seen to do.
#[derive(Default)]
pub(super) struct Delays {
    /// The bundles whose clients a forced move has held, each with the last time of that.
    held: Vec<(Bundle, Nanos)>,
    /// By shard.
    logs: BTreeMap<u16, Progress>,
}

impl Delays {
    /// The last time at which a forced move has held a key among these words; 0 if it never has.
    pub(super) fn held_until(&self, words: &str) -> Nanos {
        let is_named = |bundle: &Bundle| words.split(' ').any(|it| bundle.contains(it.as_bytes()));
        let named = self.held.iter().filter(|(bundle, _)| is_named(bundle));
        named.map(|(_, at)| *at).max().unwrap_or(0)
    }
}

impl World {
    /// Notes the delays of this moment.
    pub(super) fn observe_delays(&mut self) {
        self.observe_held_bundles();
        let is_small = |size| buggify::size(size, usize::MAX) < usize::MAX;
        if is_small(Size::Inflight) && is_small(Size::Message) {
            self.observe_commits();
        }
    }

    /// Notes the clients that a forced move holds at this moment.
    pub fn observe_held_bundles(&mut self) {
        let nodes = self.nodes().filter_map(|it| self.node(it));
        let ledgers = nodes
            .flat_map(|it| it.engine.keyspace.replicas())
            .map(|it| it.store().ledger());
        let held: Vec<Bundle> = ledgers
            .filter(|it| it.has_paused())
            .filter_map(|it| it.latest().layout().filter(|it| it.is_forced()))
            .filter_map(|it| Some(it.copying()?.bundle.clone()))
            .collect();
        for bundle in held {
            self.delays.held.retain(|(it, _)| *it != bundle);
            self.delays.held.push((bundle, self.net.now()));
        }
    }

    /// Followers that get no entries at all are no excuse: that would be a fault of the product.
    fn observe_commits(&mut self) {
        for shard in self.shards() {
            let Some(current) = self.progress(shard) else {
                continue;
            };
            let earlier = *self.delays.logs.entry(shard).or_insert(current);
            if current.at - earlier.at < SLOW_COMMIT_NS {
                continue;
            }
            if (earlier.follower + 1..earlier.leader).contains(&current.follower) {
                self.troubles
                    .add(Trouble::SlowCommits, current.at, current.at);
            }
            self.delays.logs.insert(shard, current);
        }
    }

    /// `None` unless the shard has a leader and a follower.
    fn progress(&self, shard: u16) -> Option<Progress> {
        let replicas = self.replicas(shard);
        let last_index = |is_leader: bool| {
            let statuses = replicas.iter().filter(|it| it.1.is_leader == is_leader);
            statuses.map(|it| it.1.last_index).max()
        };
        Some(Progress {
            at: self.net.now(),
            leader: last_index(true)?,
            follower: last_index(false)?,
        })
    }
}
