//! The members that this node cannot reach, and whether others shall take over their replicas.

use std::collections::{BTreeMap, BTreeSet};

use crate::compact::CollectMap;
use crate::node::peers::Cluster;
use crate::node::stats::overview::number_in;
use crate::node::{Config, Node};
use crate::reactor::timer::Nanos;
use crate::topology::map::{Map, NodeId};
use crate::topology::target::{Absences, Target};

/// The absences as the leader of the meta shard plans with them. Its link to a member counts when the member has
/// announced its zone, which shows that the opposite link works as well.
pub(crate) fn of(cluster: &Cluster, config: &Config, now: Nanos, map: &Map) -> Absences {
    let mut absences = Absences::default();
    let Some(peers) = cluster.peers() else {
        return absences;
    };
    let limit_s = config.values.number("replace-after");
    for (&id, member) in map.nodes.iter().filter(|(id, _)| **id != peers.own.node) {
        if peers.is_reachable(id) && peers.membership.zones.contains_key(&member.name) {
            continue;
        }
        absences.unreachable.insert(id);
        let outage = peers.membership.health.outages.get(&id);
        let seconds = outage.map_or(0, |it| now.saturating_sub(it.since) / 1_000_000_000);
        if limit_s > 0 && seconds >= limit_s {
            absences.overdue.insert(id);
        }
    }
    absences
}

/// The nodes that would reject writes, or shrink a cache, if they had their part of the target. The map has the sizes
/// of the shards.
pub(in crate::cluster) fn too_small(
    node: &Node,
    map: &Map,
    absences: &Absences,
) -> BTreeSet<NodeId> {
    let target = Target::of(map, absences);
    let mut counts: BTreeMap<NodeId, [u64; 2]> = BTreeMap::new();
    for shard in 0..map.shards {
        let weight = u64::from(map.weight(shard));
        map.voters(shard)
            .iter()
            .for_each(|it| counts.entry(it.node()).or_default()[0] += weight);
        target
            .nodes(shard)
            .iter()
            .for_each(|&it| counts.entry(it).or_default()[1] += weight);
    }
    counts.retain(|id, _| !absences.unreachable.contains(id));
    let states: BTreeMap<NodeId, String> = counts
        .keys()
        .map(|&id| (id, node.state_of(id)))
        .collect_map();
    let number = |id: &NodeId, name| number_in(&states[id], name);
    let keys = |id: &NodeId| {
        number(id, "memory")
            .min(number(id, "used_memory"))
            .unwrap_or(0)
    };
    let replicas: u64 = counts.values().map(|[now, _]| now).sum();
    let shard_bytes = counts.keys().map(keys).fold(0, u64::saturating_add) / replicas.max(1);
    // A cache is always full. Only a node with a lower limit than others would shrink it by taking replicas.
    let limits = counts.keys().filter_map(|id| number(id, "memory_limit"));
    let usual = limits.max().unwrap_or(0) / 10 * 9;
    counts.retain(|id, &mut [now, then]| {
        let limit =
            number(id, "memory_limit").filter(|&it| number(id, "evicts").is_none() || it < usual);
        then > now && limit.is_some_and(|limit| shard_bytes.saturating_mul(then) > limit)
    });
    counts.into_keys().collect()
}
