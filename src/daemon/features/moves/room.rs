//! Whether the nodes have the memory for the keys that a move gives them. One that loses as many always has.

use std::collections::BTreeMap;

use super::sizes;
use crate::cluster::members::absences;
use crate::command::ranges::Ranges;
use crate::node::Node;
use crate::node::peers::condition::PLENTY;
use crate::node::stats::overview::number_in;
use crate::reactor::timer::Nanos;
use crate::store::census::Census;
use crate::topology::map::NodeId;
use crate::topology::plan;
use crate::topology::target::Target;

/// A cache is always full. A move is accepted if it evicts at most this part of a node's memory.
const EVICTED_DIVISOR: u64 = 10;

fn evicts(state: &str) -> bool {
    number_in(state, "evicts").is_some()
}

/// The bytes by which a node with this state would exceed its limit if it gained so many.
fn excess(state: &str, gain: i64) -> Option<u64> {
    let limit = number_in(state, "memory_limit")?;
    let excess = number_in(state, "used_memory")?
        .saturating_add_signed(gain)
        .checked_sub(limit + number_in(state, "spill_room").unwrap_or(0))?;
    (!evicts(state) || excess.min(gain.unsigned_abs()) > limit / EVICTED_DIVISOR).then_some(excess)
}

/// Counts what the shards gain by a step for their nodes, which report their memory only once a second.
///
/// # Errors
/// A node lacks the memory or the disk space.
pub(super) fn take(node: &mut Node, gains: &[i64]) -> Result<(), String> {
    let (Some((map, _)), Some(peers)) = (node.cluster.place(), node.cluster.peers()) else {
        return Ok(());
    };
    let mut by_node = BTreeMap::<NodeId, i64>::new();
    for (shard, gain) in (0..).zip(gains) {
        map.voters(shard)
            .iter()
            .for_each(|it| *by_node.entry(it.node()).or_default() += gain);
    }
    let mut gained = Vec::new();
    for (id, gain) in by_node
        .into_iter()
        .filter(|&(id, gain)| gain > 0 && peers.is_reachable(id))
    {
        let (state, condition) = (node.state_of(id), peers.conditions.of(id));
        let earlier = node
            .moves
            .mover
            .gained
            .get(&id)
            .filter(|it| it.0 == state)
            .map_or(0, |it| it.1);
        if condition.log_bytes < PLENTY {
            return Err(format!("the disk of {} is full", map.describe(id)));
        } else if condition.lacks_memory
            || !evicts(&state) && excess(&state, earlier + gain).is_some()
        {
            let name = map.describe(id);
            // The next report has all earlier steps.
            node.moves.mover.gained.clear();
            return Err(format!(
                "{name} lacks the memory for further keys: raise its maxmemory, delete keys, or add a node"
            ));
        }
        gained.push((id, (state, earlier + gain)));
    }
    node.moves.mover.gained.extend(gained);
    Ok(())
}

/// Checks that the nodes of a shard can store a copy of so many bytes, while they still store the original.
///
/// # Errors
/// A node lacks the memory.
pub(super) fn check_copy(node: &Node, (shard, bytes): (u16, u64)) -> Result<(), String> {
    let Some((map, _)) = node.cluster.place() else {
        return Ok(());
    };
    let lacks = |&id: &NodeId| excess(&node.state_of(id), bytes.cast_signed()).is_some();
    let full = map.voters(shard).iter().map(|it| it.node()).find(lacks);
    full.map_or(Ok(()), |id| {
        Err(format!(
            "{} lacks the memory for a copy of a large tag or key: raise its maxmemory, delete keys, or add a node",
            map.describe(id)
        ))
    })
}

/// Checks that the keys of these shards would fit their nodes with other ranges.
///
/// # Errors
/// The error for the client.
pub(super) fn check(
    node: &Node,
    now: Nanos,
    shards: &[Census],
    goal: &Ranges,
) -> Result<(), String> {
    let Some((map, _)) = node.cluster.place() else {
        return Ok(());
    };
    let (after, absences) = (
        sizes::predicted(shards, goal),
        absences::of(&node.cluster, &node.config, now, map),
    );
    let weight = sizes::weight(&after, goal.slots.shards).round() as u16;
    let grown =
        plan::grow(map, (goal.slots.shards, weight), &absences).unwrap_or_else(|| map.clone());
    if grown.shards < goal.slots.shards {
        return Err("CLUSTERDOWN too few nodes are reachable for further shards".to_owned());
    }
    let (target, mut gains) = (
        Target::of(&grown, &absences),
        BTreeMap::<NodeId, i64>::new(),
    );
    for (shard, census) in (0..).zip(shards) {
        map.voters(shard)
            .iter()
            .for_each(|it| *gains.entry(it.node()).or_default() -= census.bytes.cast_signed());
    }
    for (shard, bytes) in (0..grown.shards).zip(after) {
        target
            .nodes(shard)
            .iter()
            .for_each(|&it| *gains.entry(it).or_default() += bytes.cast_signed());
    }
    let mut gaining = gains.into_iter().filter(|it| it.1 > 0);
    match gaining
        .find_map(|(id, gain)| Some((id, excess(&node.state_of(id), gain)?.div_ceil(1 << 20))))
    {
        Some((id, mib)) => Err(format!(
            "OOM the move would not fit: {} would lack about {mib} MiB; raise its maxmemory, or add a node",
            map.describe(id)
        )),
        None => Ok(()),
    }
}
