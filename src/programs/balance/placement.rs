//! Which node a client uses in a cluster with spread keys.
//!
//! The balancer samples the keys of each client. If more than half of them are in one shard, as those of a queue worker
//! are, the client uses the leader of that shard. All others are divided among the leaders by their rates of requests.
//! [`rebalance`](super::rebalance) applies these rules.

use std::collections::BTreeMap;

use crate::command::resolve;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::request::Args;

use super::routes::Routes;

/// Keys of one sample. A client has at most one sample in a tick.
pub const SAMPLE_KEYS: usize = 16;
/// Requests in a period by which two nodes may always differ.
const GAP_MIN: u64 = 32;

/// Where most keys of a client are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Home {
    Shard(u16),
    Everywhere,
}

/// The node of a client, and what it is chosen by.
#[derive(Debug, Default)]
pub struct Placement {
    /// The node that the client should use; `None`: any leader.
    pub target: Option<usize>,
    /// Its requests in the current period.
    pub requests: u64,
    /// The shards of the current sample.
    sample: Vec<u16>,
    /// The result of the last sample.
    last: Option<Home>,
    /// That of the first one, or of the last two that have agreed.
    pub(super) home: Option<Home>,
    /// When it was last offered to new leaders; `None` unless it may use any node.
    pub(super) offered_at: Option<Nanos>,
}

/// The nodes among which clients are divided.
#[derive(Debug, Default)]
pub struct Leaders {
    /// Each one, with the time since which it is.
    pub(super) since: BTreeMap<usize, Nanos>,
    /// When the current period began.
    pub(super) period_since: Nanos,
}

impl Placement {
    /// Adds the first key of a request to the sample, unless that is complete.
    #[inline]
    pub fn sample(&mut self, routes: &Routes, args: Args<'_>) {
        if self.sample.len() >= SAMPLE_KEYS {
            return;
        }
        let spec = resolve::command(args).filter(|it| it.takes(args.len()) && resolve::is_unit(it));
        let key = spec.and_then(|it| args.get(it.keys.positions(args).next()?));
        self.sample.extend(key.map(|key| routes.shard_of(key)));
    }

    /// Evaluates the sample if it has so many keys, and begins the next one.
    pub(super) fn evaluate(&mut self, keys_min: usize) {
        let count = self.sample.len();
        if count < keys_min {
            return;
        }
        self.sample.sort_unstable();
        let median = self.sample[count / 2];
        let result = match self.sample.drain(..).filter(|&it| it == median).count() * 2 > count {
            true => Home::Shard(median),
            false => Home::Everywhere,
        };
        if self.last.replace(result).is_none_or(|last| last == result) {
            self.home = Some(result);
        }
    }
}

/// The requests of one node in a period.
#[derive(Debug)]
pub(super) struct Load<C = ConnId> {
    pub(super) requests: u64,
    /// Its clients that may use any node, each with its requests.
    pub(super) movable: Vec<(u64, C)>,
}

impl<C> Default for Load<C> {
    fn default() -> Self {
        Load {
            requests: 0,
            movable: Vec::new(),
        }
    }
}

/// Moves clients from the busiest nodes to the idlest one, each at most once. Returns them with their new nodes.
///
/// Rates vary from period to period. So differences up to a quarter are left, and a client moves only if its own
/// requests are at most two thirds of the difference.
pub(super) fn moves<C: Ord>(loads: &mut BTreeMap<usize, Load<C>>) -> Vec<(C, usize)> {
    let mut moves = Vec::new();
    loads.values_mut().for_each(|it| it.movable.sort_unstable());
    while let Some((&to, least)) = loads.iter().min_by_key(|(_, it)| it.requests) {
        let least = least.requests;
        let sources = loads.values_mut().filter(|it| !it.movable.is_empty());
        let Some(from) = sources.max_by_key(|it| it.requests) else {
            break;
        };
        let gap = from.requests - least;
        if gap <= GAP_MIN.max(from.requests / 4) {
            break;
        }
        let fitting = from.movable.partition_point(|it| it.0 * 3 <= gap * 2);
        // The difference only shrinks, so the others never fit.
        from.movable.truncate(fitting);
        if let Some((requests, client)) = from.movable.pop() {
            from.requests -= requests;
            loads.entry(to).and_modify(|it| it.requests += requests);
            moves.push((client, to));
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests of each node after the moves, and the number of moves. A node has fixed requests, and clients.
    fn evened(nodes: &[(u64, &[u64])]) -> (Vec<u64>, usize) {
        let load = |&(fixed, clients): &(u64, &[u64])| Load {
            requests: fixed + clients.iter().sum::<u64>(),
            movable: clients.iter().map(|&it| (it, ())).collect(),
        };
        let mut loads = nodes.iter().map(load).enumerate().collect();
        let count = moves(&mut loads).len();
        (loads.values().map(|it| it.requests).collect(), count)
    }

    #[test]
    fn the_clients_of_one_node_are_divided_among_all() {
        let nodes: [(u64, &[u64]); 3] = [(0, &[100; 6]), (0, &[]), (0, &[])];
        assert_eq!(evened(&nodes), (vec![200; 3], 4));
    }

    #[test]
    fn a_node_with_clients_of_its_own_shards_keeps_fewer_of_the_others() {
        assert_eq!(evened(&[(400, &[100; 4]), (0, &[])]), (vec![400, 400], 4));
    }

    #[test]
    fn no_client_moves_for_a_small_gain() {
        assert_eq!(evened(&[(0, &[5000]), (0, &[])]).1, 0);
        assert_eq!(evened(&[(0, &[90, 110]), (0, &[100])]).1, 0);
        assert_eq!(evened(&[(0, &[10; 50]), (0, &[10; 40])]).1, 0);
        assert_eq!(evened(&[(0, &[5; 6]), (0, &[])]).1, 0);
    }

    #[test]
    fn the_home_changes_only_after_two_samples_that_agree() {
        let mut placement = Placement::default();
        let mut add = |in_main: usize| {
            let shard = |at: usize| if at < in_main { 0 } else { at as u16 };
            placement.sample = (0..SAMPLE_KEYS).map(shard).collect();
            placement.evaluate(SAMPLE_KEYS);
            placement.home
        };
        let (main, everywhere) = (Some(Home::Shard(0)), Some(Home::Everywhere));
        assert_eq!(
            [9, 8, 16, 2, 8].map(&mut add),
            [main, main, main, main, everywhere]
        );
    }
}
