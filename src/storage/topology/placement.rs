//! The target placement: on which nodes the replicas of each shard should be. Consistent hashing with bounded loads.
//!
//! Each node has [`POINTS`] points on a ring of 64-bit numbers, each shard has one (SipHash-2-4 with fixed keys, so
//! that the result is the same on all nodes and in all versions). The replicas of a shard belong on the first different
//! nodes found on the ring from the shard's point onward. So a node that joins or leaves affects only the shards next
//! to its points, and their replicas come from, or go to, all other nodes.
//!
//! The ring alone is uneven: its fullest node has up to a quarter more than the mean. So loads are bounded as tightly
//! as possible: of `total` replicas each node holds `total / nodes`, rounded down or up, and the same applies to
//! preferred leaders. This is always possible. For replicas: of two nodes, the one with more replicas holds a shard
//! that the other one does not. For leaders: if each node led an even share of every shard it holds, that would be a
//! fractional solution of the assignment problem, and then an integral one exists. The usual slack (a quarter above the
//! mean) would have no benefit here: replicas stay where they were placed, and are not looked up on the ring again.
//!
//! ```text
//!   keep     replicas stay where they are if their node is a member
//!   fill     missing replicas go to the first node on the ring that is below the bound and does not hold the shard
//!   balance  these new replicas move on to emptier nodes, along a chain of moves if there is no direct one
//!   level    only then do existing replicas move: from the fullest node to the emptiest, and no second replica of a
//!            shard before one of each shard has moved
//!   balance  the first replica of a shard remains the preferred leader, except along chains that even out the leaders
//! ```
//!
//! `level` makes as few moves as possible. So when some of the moves have been made, the target requires exactly the
//! others: [`plan`](super::plan) relies on this.
//!
//! [Zones](super::zones) take precedence over even loads. A zone gets fewer than half of a shard's replicas or, if the
//! other zones have too few nodes for that, as few as possible. No step above moves a replica against this rule.
//!
//! Sources: Karger et al., "Consistent hashing and random trees" (1997); Mirrokni, Thorup, Zadimoghaddam, "Consistent
//! hashing with bounded loads" (2016); Harvey et al., "Semi-matchings for bipartite graphs" (2003), for the chains.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::map::NodeId;
use super::zones::Zones;
use crate::compact::CompactSort;

/// Points of a node on the ring. The bounds alone make loads even; but the more even the ring is, the fewer replicas
/// the bounds displace. With 3 to 20 nodes the fullest is above the mean by 152 % with 1 point, by 33 %
/// with 16, 17 % with 64, 12 % with 256. 64 points of 1,000 nodes are hashed and sorted in milliseconds.
pub const POINTS: u32 = 64;

/// Must never change: another key results in another ring.
const HASH_KEY: (u64, u64) = (0x4d61_726c_696e_6520, 0x7374_7261_6e64_7321);

/// The nodes that should hold each shard, the preferred leader first: `min(replicas, nodes.len())` different ones. If
/// the `current` nodes of each shard are given, only necessary moves are made; nodes that are not in `nodes` count as
/// removed. The result does not depend on the order of `nodes`.
pub fn place(
    nodes: &[NodeId],
    zones: &Zones<'_>,
    shards: u16,
    replicas: usize,
    current: Option<&[Vec<NodeId>]>,
) -> Vec<Vec<NodeId>> {
    place_beside((&[], 0), nodes, zones, (shards, replicas), current)
}

/// As [`place`], beside a shard on the nodes `holders` that is as large as `weight` of these.
pub fn place_beside(
    (holders, weight): (&[NodeId], usize),
    nodes: &[NodeId],
    zones: &Zones<'_>,
    (shards, replicas): (u16, usize),
    current: Option<&[Vec<NodeId>]>,
) -> Vec<Vec<NodeId>> {
    let nodes: Vec<NodeId> = BTreeSet::from_iter(nodes).into_iter().copied().collect();
    let each = replicas.min(nodes.len());
    let mut assignment = Assignment::keep(
        &nodes,
        zones,
        usize::from(shards),
        each,
        current.unwrap_or(&[]),
    );
    // However small it is, the other nodes are the first choice for new replicas.
    let holders = holders.iter().filter_map(|it| nodes.binary_search(it).ok());
    holders
        .clone()
        .for_each(|at| assignment.loads[at] += weight.max(1));
    assignment.fill(&nodes, each);
    assignment.balance(Kind::Replica);
    holders.for_each(|at| assignment.loads[at] -= usize::from(weight == 0));
    assignment.level();
    assignment.balance(Kind::Leader);
    let named = |list: &Vec<usize>| list.iter().map(|&node| nodes[node]).collect();
    assignment.nodes_of.iter().map(named).collect()
}

/// The points in order, each with the index of its node.
struct Ring(Vec<(u64, usize)>);

impl Ring {
    fn of(nodes: &[NodeId], points_each: u32) -> Ring {
        let points = |(index, node): (usize, &NodeId)| {
            let node = node.to_le_bytes();
            (0..points_each)
                .map(move |point| (hash(b'n', &[node, point.to_le_bytes()].concat()), index))
        };
        let mut ring: Vec<(u64, usize)> = nodes.iter().enumerate().flat_map(points).collect();
        ring.sort_unstable();
        Ring(ring)
    }

    /// The nodes from a shard's point onward, once around the ring. Each node occurs as often as it has points.
    fn walk(&self, shard: usize) -> impl Iterator<Item = usize> {
        let at = hash(b's', &(shard as u64).to_le_bytes());
        let begin = self.0.partition_point(|&(point, _)| point < at);
        let (before, after) = self.0.split_at(begin);
        after.iter().chain(before).map(|&(_, node)| node)
    }
}

fn hash(kind: u8, bytes: &[u8]) -> u64 {
    let mut hasher = SipHasher24::new_with_keys(HASH_KEY.0, HASH_KEY.1);
    hasher.write(&[kind]);
    hasher.write(bytes);
    hasher.finish()
}

/// What [`Assignment::balance`] distributes evenly.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// All replicas, of which only the new ones move.
    Replica,
    /// Preferred leaders.
    Leader,
}

/// The replicas of each shard while they are being placed. Nodes are indices into the list of nodes.
struct Assignment {
    /// The nodes of each shard.
    nodes_of: Vec<Vec<usize>>,
    /// New replicas, `(shard, node)`, which hold no data yet.
    added: BTreeSet<(usize, usize)>,
    /// Number of replicas on each node.
    loads: Vec<usize>,
    /// The zone of each node, as the index of its first node.
    zone_of: Vec<usize>,
    /// Replicas of one shard that a zone may have.
    zone_max: usize,
}

/// The fewest replicas of `each` that a zone must be allowed to have.
fn zone_max(zone_of: &[usize], each: usize) -> usize {
    let mut sizes = vec![0; zone_of.len()];
    zone_of.iter().for_each(|&zone| sizes[zone] += 1);
    let is_enough = |most: &usize| sizes.iter().map(|size| size.min(most)).sum::<usize>() >= each;
    (each.saturating_sub(1) / 2..each)
        .find(is_enough)
        .unwrap_or(each)
}

impl Assignment {
    /// The current replicas, without those on removed nodes and those above the limit of a zone or the shard.
    fn keep(
        nodes: &[NodeId],
        zones: &Zones<'_>,
        shards: usize,
        each: usize,
        current: &[Vec<NodeId>],
    ) -> Assignment {
        let indices: BTreeMap<NodeId, usize> = nodes.iter().copied().zip(0..).collect();
        let mut first = BTreeMap::new();
        let zone = |(at, node)| {
            zones
                .get(node)
                .map_or(at, |zone| *first.entry(zone).or_insert(at))
        };
        let zone_of: Vec<usize> = nodes.iter().enumerate().map(zone).collect();
        let mut assignment = Assignment {
            zone_max: zone_max(&zone_of, each),
            zone_of,
            nodes_of: vec![Vec::new(); shards],
            added: BTreeSet::new(),
            loads: vec![0; nodes.len()],
        };
        for (list, was) in assignment.nodes_of.iter_mut().zip(current) {
            for &node in was.iter().filter_map(|node| indices.get(node)) {
                if !list.contains(&node) {
                    list.push(node);
                    assignment.loads[node] += 1;
                }
            }
        }
        for shard in 0..shards {
            while let Some(at) = assignment.surplus(shard, each) {
                assignment.loads[assignment.nodes_of[shard].remove(at)] -= 1;
            }
        }
        assignment
    }

    /// Number of a shard's replicas in the zone of `node`, without the one on `except`.
    fn in_zone(&self, shard: usize, except: Option<usize>, node: usize) -> usize {
        let counts = |&&it: &&usize| Some(it) != except && self.zone_of[it] == self.zone_of[node];
        self.nodes_of[shard].iter().filter(counts).count()
    }

    /// Whether the node `to` may get a replica of a shard: a new one, or that of the node `from`.
    fn may_take(&self, shard: usize, from: Option<usize>, to: usize) -> bool {
        !self.nodes_of[shard].contains(&to) && self.in_zone(shard, from, to) < self.zone_max
    }

    /// The position of a replica that a shard or its zone has too many: that on the fullest node; of several, the last.
    fn surplus(&self, shard: usize, each: usize) -> Option<usize> {
        let list = &self.nodes_of[shard];
        let is_crowded = |at: usize| self.in_zone(shard, None, list[at]) > self.zone_max;
        let surplus = (0..list.len()).filter(|&at| list.len() > each || is_crowded(at));
        surplus.max_by_key(|&at| (is_crowded(at), self.loads[list[at]], at))
    }

    /// Adds the missing replicas of every shard.
    fn fill(&mut self, nodes: &[NodeId], each: usize) {
        let lacks = |list: &Vec<usize>| list.len() < each;
        if !self.nodes_of.iter().any(lacks) {
            return;
        }
        let ring = Ring::of(nodes, POINTS);
        let bound = (self.nodes_of.len() * each).div_ceil(nodes.len());
        for shard in 0..self.nodes_of.len() {
            while lacks(&self.nodes_of[shard]) {
                let may_take = |node: &usize| self.may_take(shard, None, *node);
                let fits = |node: &usize| self.loads[*node] < bound && may_take(node);
                let others = (0..nodes.len()).filter(may_take);
                let emptiest = || others.min_by_key(|&node| self.loads[node]);
                let Some(node) = ring.walk(shard).find(fits).or_else(emptiest) else {
                    break;
                };
                self.nodes_of[shard].push(node);
                self.added.insert((shard, node));
                self.loads[node] += 1;
            }
        }
    }

    /// Moves replicas or leaderships along chains until no chain makes the loads more even.
    fn balance(&mut self, kind: Kind) {
        let (mut loads, mut held) = (
            vec![0; self.loads.len()],
            vec![BTreeSet::new(); self.loads.len()],
        );
        match kind {
            Kind::Replica => {
                loads.clone_from(&self.loads);
                for &(shard, node) in &self.added {
                    held[node].insert(shard);
                }
            }
            Kind::Leader => {
                for (shard, list) in self.nodes_of.iter().enumerate() {
                    if let Some(&leader) = list.first() {
                        held[leader].insert(shard);
                        loads[leader] += 1;
                    }
                }
            }
        }
        while let Some(chain) = self.chain(kind, &loads, &held) {
            for &(shard, from, to) in &chain {
                self.make_move(kind, shard, from, to);
                held[from].remove(&shard);
                held[to].insert(shard);
                loads[from] -= 1;
                loads[to] += 1;
            }
        }
        if kind == Kind::Replica {
            self.loads = loads;
        }
    }

    /// The shortest chain of moves, `(shard, from, to)`, from one of the fullest nodes to a node that has fewer by two
    /// or more.
    fn chain(
        &self,
        kind: Kind,
        loads: &[usize],
        held: &[BTreeSet<usize>],
    ) -> Option<Vec<(usize, usize, usize)>> {
        let least = loads.iter().min()?;
        let mut full: Vec<usize> = (0..loads.len())
            .filter(|&node| loads[node] >= least + 2)
            .collect();
        full.compact_sort_by_key(|&node| Reverse(loads[node]));
        full.into_iter()
            .find_map(|node| self.chain_from(node, kind, loads, held))
    }

    fn chain_from(
        &self,
        begin: usize,
        kind: Kind,
        loads: &[usize],
        held: &[BTreeSet<usize>],
    ) -> Option<Vec<(usize, usize, usize)>> {
        let mut previous: Vec<Option<(usize, usize)>> = vec![None; loads.len()];
        let mut queue = VecDeque::from([begin]);
        while let Some(from) = queue.pop_front() {
            for &shard in &held[from] {
                for to in self.targets(kind, shard, from) {
                    if to == begin || previous[to].is_some() {
                        continue;
                    }
                    previous[to] = Some((shard, from));
                    if loads[to] + 2 <= loads[begin] {
                        return Some(trace(&previous, to));
                    }
                    queue.push_back(to);
                }
            }
        }
        None
    }

    /// The nodes to which the replica or leadership of this shard can move.
    fn targets(&self, kind: Kind, shard: usize, from: usize) -> Vec<usize> {
        let list = &self.nodes_of[shard];
        match kind {
            Kind::Replica => (0..self.loads.len())
                .filter(|&node| self.may_take(shard, Some(from), node))
                .collect(),
            Kind::Leader => list[1..].to_vec(),
        }
    }

    fn make_move(&mut self, kind: Kind, shard: usize, from: usize, to: usize) {
        let list = &mut self.nodes_of[shard];
        let place = |node| list.iter().position(|&other| other == node);
        match (kind, place(from), place(to)) {
            (Kind::Replica, Some(at), None) => {
                list[at] = to;
                self.added.remove(&(shard, from));
                self.added.insert((shard, to));
            }
            (Kind::Leader, Some(at), Some(other)) => list.swap(at, other),
            _ => unreachable!("moves start at a replica and end at a valid target"),
        }
    }

    /// Moves replicas from the fullest node to the emptiest until the loads differ by one at most, or zones forbid it.
    fn level(&mut self) {
        let mut held = vec![BTreeSet::new(); self.loads.len()];
        for (shard, list) in self.nodes_of.iter().enumerate() {
            for &node in list {
                held[node].insert(shard);
            }
        }
        let mut moved = vec![0; self.nodes_of.len()];
        for &(shard, _) in &self.added {
            moved[shard] += 1;
        }
        while let Some((shard, from, to)) = self.levelling_move(&held, &moved) {
            moved[shard] += usize::from(!self.added.contains(&(shard, from)));
            self.make_move(Kind::Replica, shard, from, to);
            held[from].remove(&shard);
            held[to].insert(shard);
            self.loads[from] -= 1;
            self.loads[to] += 1;
        }
    }

    /// The next move of [`level`](Self::level). `held`: each node's shards; `moved`: each shard's new replicas.
    fn levelling_move(
        &self,
        held: &[BTreeSet<usize>],
        moved: &[usize],
    ) -> Option<(usize, usize, usize)> {
        let mut emptiest: Vec<usize> = (0..self.loads.len()).collect();
        let mut fullest = emptiest.clone();
        emptiest.compact_sort_by_key(|&node| self.loads[node]);
        fullest.compact_sort_by_key(|&node| Reverse(self.loads[node]));
        fullest.into_iter().find_map(|from| {
            let mut emptier = emptiest
                .iter()
                .take_while(|&&to| self.loads[to] + 2 <= self.loads[from]);
            emptier.find_map(|&to| {
                let movable = held[from]
                    .iter()
                    .filter(|&&shard| self.may_take(shard, Some(from), to));
                let was_there = |shard| !self.added.contains(&(shard, from));
                let shard = movable.min_by_key(|&&shard| (was_there(shard), moved[shard]))?;
                Some((*shard, from, to))
            })
        })
    }
}

/// The moves that lead to `end`, in order.
fn trace(previous: &[Option<(usize, usize)>], end: usize) -> Vec<(usize, usize, usize)> {
    let mut chain = Vec::new();
    let mut to = end;
    while let Some((shard, from)) = previous[to] {
        chain.push((shard, from, to));
        to = from;
    }
    chain.reverse();
    chain
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(
        nodes: &[NodeId],
        shards: u16,
        replicas: usize,
        current: Option<&[Vec<NodeId>]>,
    ) -> Vec<Vec<NodeId>> {
        super::place(nodes, &Zones::new(), shards, replicas, current)
    }

    fn nodes(count: u32) -> Vec<NodeId> {
        (1..=count).collect()
    }

    /// Asserts that each node occurs as often as the mean, rounded down or up.
    fn assert_even(nodes: &[NodeId], of: impl Iterator<Item = NodeId>, what: &str) {
        let mut loads: BTreeMap<NodeId, usize> = nodes.iter().map(|&node| (node, 0)).collect();
        for node in of {
            *loads.get_mut(&node).expect(what) += 1;
        }
        let (total, count) = (loads.values().sum::<usize>(), nodes.len());
        for (node, load) in &loads {
            let even = total / count..=total.div_ceil(count);
            assert!(even.contains(load), "{what}: node {node} of {loads:?}");
        }
    }

    fn assert_balanced(nodes: &[NodeId], replicas: usize, lists: &[Vec<NodeId>], what: &str) {
        for list in lists {
            assert_eq!(list.len(), replicas.min(nodes.len()), "{what}");
            assert_eq!(BTreeSet::from_iter(list).len(), list.len(), "{what}");
        }
        assert_even(nodes, lists.iter().flatten().copied(), what);
        assert_even(nodes, lists.iter().map(|list| list[0]), what);
    }

    /// Number of new replicas of each shard.
    fn moves(old: &[Vec<NodeId>], new: &[Vec<NodeId>]) -> Vec<usize> {
        let new_in = |(old, new): (&Vec<NodeId>, &Vec<NodeId>)| {
            new.iter().filter(|node| !old.contains(node)).count()
        };
        old.iter().zip(new).map(new_in).collect()
    }

    const SIZES: [u16; 4] = [1, 16, 64, 1000];

    #[test]
    fn replicas_and_leaders_are_distributed_evenly() {
        for (count, shards, replicas) in (1..=10)
            .flat_map(|count| SIZES.map(|shards| (count, shards)))
            .flat_map(|(count, shards)| [1, 2, 3, 5, 7].map(|each| (count, shards, each)))
        {
            let what = format!("{count} nodes, {shards} shards, {replicas} replicas");
            let nodes = nodes(count);
            let lists = place(&nodes, shards, replicas, None);
            assert_balanced(&nodes, replicas, &lists, &what);
            let again = place(&nodes, shards, replicas, Some(&lists));
            assert_eq!(lists, again, "{what}: a balanced placement is kept");
        }
    }

    #[test]
    fn fourth_node_gets_a_quarter_of_the_replicas_and_no_others_move() {
        let old = place(&nodes(3), 16, 3, None);
        let new = place(&nodes(4), 16, 3, Some(&old));
        assert_balanced(&nodes(4), 3, &new, "4 nodes");
        let moves = moves(&old, &new);
        assert_eq!(moves.iter().sum::<usize>(), 12, "of 48: 25 %");
        assert_eq!(moves.iter().max(), Some(&1), "no shard moves twice");
        let brought = new.iter().zip(&old).flat_map(|(new, old)| {
            let is_new = |node: &&NodeId| !old.contains(node);
            new.iter().filter(is_new)
        });
        assert!(brought.into_iter().all(|&node| node == 4));
    }

    #[test]
    fn new_node_gets_no_more_than_its_share() {
        for (count, shards) in (1..10).flat_map(|count| SIZES.map(|shards| (count, shards))) {
            let what = format!("{count} nodes and one more, {shards} shards");
            let old = place(&nodes(count), shards, 3, None);
            let more = nodes(count + 1);
            let new = place(&more, shards, 3, Some(&old));
            assert_balanced(&more, 3, &new, &what);
            let share = (usize::from(shards) * 3.min(more.len())).div_ceil(more.len());
            assert!(moves(&old, &new).iter().sum::<usize>() <= share, "{what}");
        }
    }

    #[test]
    fn only_replicas_of_a_removed_node_move() {
        for (count, shards, replicas) in (2..=10)
            .flat_map(|count| SIZES.map(|shards| (count, shards)))
            .flat_map(|(count, shards)| [1, 2, 3, 5].map(|each| (count, shards, each)))
        {
            let old = place(&nodes(count), shards, replicas, None);
            for removed in 1..=count {
                let what = format!(
                    "{count} nodes without {removed}, {shards} shards, {replicas} replicas"
                );
                let rest: Vec<NodeId> =
                    nodes(count).into_iter().filter(|&n| n != removed).collect();
                let new = place(&rest, shards, replicas, Some(&old));
                assert_balanced(&rest, replicas, &new, &what);
                for (old, new) in old.iter().zip(&new) {
                    let stays = |node: &NodeId| *node == removed || new.contains(node);
                    assert!(old.iter().all(stays), "{what}: {old:?} -> {new:?}");
                }
            }
        }
    }

    #[test]
    fn any_placement_can_be_balanced() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (count, shards) = (random.u32(1..12), random.u16(1..80));
            let each = random.usize(1..8);
            let mut anything = || -> Vec<NodeId> {
                let len = random.usize(0..9);
                (0..len).map(|_| random.u32(1..20)).collect()
            };
            let current: Vec<Vec<NodeId>> = (0..shards).map(|_| anything()).collect();
            let lists = place(&nodes(count), shards, each, Some(&current));
            assert_balanced(&nodes(count), each, &lists, &format!("seed {seed}"));
            let mut other_way = nodes(count);
            other_way.reverse();
            assert_eq!(
                lists,
                place(&other_way, shards, each, Some(&current)),
                "seed {seed}"
            );
        }
    }

    #[test]
    fn shards_without_nodes_or_replicas_are_empty() {
        assert_eq!(place(&[], 2, 3, None), [[0; 0], [0; 0]]);
        assert_eq!(place(&[7], 2, 0, None), [[0; 0], [0; 0]]);
        assert_eq!(place(&[7, 7], 2, 3, None), [[7], [7]]);
    }

    #[test]
    fn ring_is_the_same_in_all_versions() {
        assert_eq!(hash(b's', &0_u64.to_le_bytes()), 16_955_860_349_536_361_262);
        let written = |lists: Vec<Vec<NodeId>>| -> Vec<String> {
            let digits = |list: &Vec<NodeId>| list.iter().map(NodeId::to_string).collect();
            lists.iter().map(digits).collect()
        };
        assert_eq!(
            written(place(&nodes(3), 16, 3, None)),
            [
                "123", "123", "132", "213", "231", "132", "213", "312", //
                "312", "321", "321", "321", "213", "312", "132", "213",
            ]
        );
        assert_eq!(
            written(place(&nodes(5), 10, 2, None)),
            ["54", "21", "35", "15", "42", "53", "24", "43", "31", "12"]
        );
    }

    #[test]
    fn ring_without_bounds_is_even_within_a_quarter() {
        for count in 3..=20 {
            let ring = Ring::of(&nodes(count), POINTS);
            let mut loads = vec![0; count as usize];
            for shard in 0..usize::from(crate::slot::SLOTS) {
                loads[ring.walk(shard).next().unwrap()] += 1;
            }
            let fullest = loads.iter().max().unwrap() * loads.len();
            let most = usize::from(crate::slot::SLOTS) * 5 / 4;
            assert!(fullest <= most, "{count} nodes: {loads:?}");
        }
    }

    #[test]
    fn replicas_of_a_removed_node_are_distributed_evenly() {
        let (count, shards) = (10, 1000);
        let old = place(&nodes(count), shards, 3, None);
        let new = place(&nodes(count - 1), shards, 3, Some(&old));
        let mut got: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (old, new) in old.iter().zip(&new) {
            for &node in new.iter().filter(|node| !old.contains(node)) {
                *got.entry(node).or_default() += 1;
            }
        }
        assert!(got.values().all(|&got| (33..=34).contains(&got)), "{got:?}");
    }
}
