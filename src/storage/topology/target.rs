//! The target placement of a map, and the next safe step towards it.
//!
//! An unreachable member keeps its place until it is *overdue*. Then, or if it holds nothing, the target leaves it out,
//! as long as enough other nodes remain. The map does not record that, so the member may return at any time.
//!
//! A step is *safe* if its new replica is reachable, and a majority of the voters before and after it. Other steps
//! wait. So does one that would overfill a node, unless it replaces a member that leaves or is lost, or adds a
//! replica of the only shard.

use std::collections::{BTreeMap, BTreeSet};

use super::map::{META, Map, NodeId, Placement, ReplicaId};
use super::placement::{place, place_beside};
use super::zones::Zones;

/// The members that cannot take replicas now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Absences {
    /// Those that cannot be reached.
    pub unreachable: BTreeSet<NodeId>,
    /// Those of them whose replicas shall be replaced.
    pub overdue: BTreeSet<NodeId>,
    /// Those that lack the memory for their part of the target.
    pub too_small: BTreeSet<NodeId>,
}

impl Absences {
    /// Whether a majority of these replicas is reachable.
    pub(super) fn leave_majority(&self, replicas: &[ReplicaId]) -> bool {
        let reachable = replicas
            .iter()
            .filter(|it| !self.unreachable.contains(&it.node()));
        reachable.count() * 2 > replicas.len()
    }

    /// Removes nodes for which `is_dropped` holds, while more than `kept` remain.
    fn trim(&self, nodes: &mut Vec<NodeId>, kept: usize, is_dropped: impl Fn(NodeId) -> bool) {
        for &node in &self.unreachable {
            if nodes.len() > kept && is_dropped(node) {
                nodes.retain(|&other| other != node);
            }
        }
    }
}

/// The changes that are left until the target placement is reached.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Moves {
    /// Number of single changes: replicas that are added, replaced or removed.
    pub changes: usize,
    /// Number of replicas to create on each node that gets any.
    pub to_create: BTreeMap<NodeId, usize>,
}

fn nodes_of(placement: &Placement) -> Vec<NodeId> {
    placement
        .replicas
        .iter()
        .map(|replica| replica.node())
        .collect()
}

/// On which nodes the replicas of a map should be.
pub struct Target<'m> {
    map: &'m Map,
    absences: &'m Absences,
    zones: Zones<'m>,
    /// The nodes that should hold replicas.
    active: BTreeSet<NodeId>,
    meta: Vec<NodeId>,
    shards: Vec<Vec<NodeId>>,
}

impl<'m> Target<'m> {
    /// The target that needs the fewest moves.
    pub fn of(map: &'m Map, absences: &'m Absences) -> Target<'m> {
        let (mut active, each) = (map.active_nodes(), usize::from(map.replicas));
        absences.trim(&mut active, each, |node| map.replicas_on(node).is_empty());
        absences.trim(&mut active, each, |node| absences.overdue.contains(&node));
        let zones = map.separation(&active);
        let now: Vec<Vec<NodeId>> = map.placements.iter().map(nodes_of).collect();
        let meta = place(&active, &zones, 1, each, Some(&[nodes_of(&map.meta)]));
        let place_some = |beside: (&[NodeId], usize), now: &[Vec<NodeId>]| {
            place_beside(beside, &active, &zones, (now.len() as u16, each), Some(now))
        };
        let mut shards = place_some(
            (&[], 0),
            &now[..map.growth.as_ref().map_or(now.len(), |_| 1)],
        );
        if let Some(growth) = &map.growth {
            let (used, unused) = now.split_at(growth.used_shards.into());
            shards.extend(place_some(
                (&shards[0], growth.main_weight.into()),
                &used[1..],
            ));
            shards.extend(place_some((&[], 0), unused));
        }
        Target {
            meta: meta.into_iter().next().unwrap_or_default(),
            shards,
            active: active.into_iter().collect(),
            map,
            absences,
            zones,
        }
    }

    /// The nodes of a shard or of [`META`], the preferred leader first.
    pub fn nodes(&self, shard: u16) -> &[NodeId] {
        match shard {
            META => &self.meta,
            _ => &self.shards[usize::from(shard)],
        }
    }

    /// The changes that are left, including a pending one.
    pub fn moves(&self) -> Moves {
        let mut moves = Moves::default();
        for (shard, placement) in self.map.every_placement() {
            let (now, then) = (nodes_of(placement), self.nodes(shard));
            let missing = then.iter().filter(|node| !now.contains(node));
            let surplus = now.iter().filter(|node| !then.contains(node)).count();
            moves.changes += surplus.max(missing.clone().count());
            for &node in missing {
                *moves.to_create.entry(node).or_default() += 1;
            }
        }
        moves
    }

    /// A safe change of one replica, of the shard that needs it most.
    pub(super) fn change(&self) -> Option<(u16, Placement)> {
        let urgency = |shard: u16, placement: &Placement| {
            let now = nodes_of(placement);
            let stays = now.iter().filter(|node| self.active.contains(node));
            let stays = stays.count();
            let is_whole = stays == now.len() && now.len() == self.nodes(shard).len();
            let stays = if is_whole { 0 } else { stays };
            (is_whole, stays, shard != META, shard)
        };
        let changes = self.map.every_placement().filter_map(|(shard, placement)| {
            let next = Some(self.changed(&placement.replicas, shard)?);
            let replicas = placement.replicas.clone();
            Some((shard, Placement { replicas, next }))
        });
        changes.min_by_key(|(shard, placement)| urgency(*shard, placement))
    }

    /// The replicas after one safe step: one more if there are too few, otherwise one replaced or removed.
    fn changed(&self, now: &[ReplicaId], shard: u16) -> Option<Vec<ReplicaId>> {
        let (target, absences) = (self.nodes(shard), self.absences);
        let lacks = |node: &NodeId| now.iter().all(|replica| replica.node() != *node);
        // After a recovery, the remaining nodes would otherwise fill their memory with the keys of all shards.
        let is_added = now.iter().all(|it| self.active.contains(&it.node()))
            && now.len() < target.len()
            && shard != META
            && self.map.used_shards() > 1;
        let new = target
            .iter()
            .copied()
            .filter(lacks)
            .filter(|it| !(is_added && absences.too_small.contains(it)))
            .find(|it| !absences.unreachable.contains(it));
        let old = self.surplus(now, target, new);
        let is_optional =
            old.is_some_and(|old| self.map.nodes[&now[old].node()].is_active()) && shard != META;
        let new = new.filter(|node| !(is_optional && absences.too_small.contains(node)));
        // If there are too many, an unreachable one is removed, whatever the balance demands.
        let down = now
            .iter()
            .position(|it| absences.unreachable.contains(&it.node()));
        let down = down.filter(|_| now.len() > self.map.replicas.into());
        let (new, old) = if down.is_some() {
            (None, down)
        } else {
            (new, old)
        };
        let mut changed = now.to_vec();
        match (
            new.map(|node| ReplicaId::new(node, self.map.epoch as u32 + 1)),
            old,
        ) {
            (Some(new), Some(old)) if now.len() >= target.len() => changed[old] = new,
            (Some(new), _) => changed.push(new),
            (None, Some(old)) if now.len() > target.len() => _ = changed.remove(old),
            (None, _) => return None,
        }
        (absences.leave_majority(now) && absences.leave_majority(&changed)).then_some(changed)
    }

    /// The position of the replica that gives way to one on the node `new`. Those of unreachable and lost nodes are the
    /// first to go: no other change of the shard may be possible without them. Next is one of the fullest zone.
    fn surplus(&self, now: &[ReplicaId], target: &[NodeId], new: Option<NodeId>) -> Option<usize> {
        let surplus = (0..now.len()).filter(|&at| !target.contains(&now[at].node()));
        surplus.min_by_key(|&at| {
            let node = now[at].node();
            let all = now.iter().map(|replica| replica.node()).chain(new);
            let elsewhere = all.filter(|other| self.zones.get(other) != self.zones.get(&node));
            (
                !self.absences.unreachable.contains(&node),
                !self.map.nodes[&node].is_lost,
                elsewhere.count(),
                self.active.contains(&node),
            )
        })
    }
}
