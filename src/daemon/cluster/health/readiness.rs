//! Updates the [readiness](crate::node::peers::readiness) of this member at every tick.
//!
//! - A shard without a majority or a leader is left out: the node can neither serve it nor catch up in it. Its other
//!   shards must keep their clients.
//! - A new member waits for the replicas that the target placement gives it, and for those of the member that it
//!   replaces. A spare waits for none.
//! - Further replicas of a ready member do not count until they vote. Otherwise a node that leaves would make all
//!   others unready.
//! - Indexes delay only the first readiness. Otherwise `FT.CREATE` would make all followers unready.

use std::collections::BTreeSet;

use crate::node::peers::readiness::Unready;
use crate::node::peers::{Cluster, Peers};
use crate::node::{Engine, Node};
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::topology::map::{Map, Member, NodeId, ReplicaId};
use crate::topology::target::Target;

use super::isolation;
use crate::cluster::members::absences;

/// Commit indices in one `REPL CLOCK`, which must fit an inline request.
const COMMITS_MAX: usize = 2_000;

/// The replicas that lead their shards and know their commit indices.
fn leaders(engine: &Engine) -> impl Iterator<Item = &Shard> {
    let replicas = engine.keyspace.replicas();
    replicas.filter(|it| it.is_leader() && it.has_earlier_terms())
}

/// The last argument of each `REPL CLOCK`: `shard:index,…`, or `-` if this node leads no shard.
pub(in crate::cluster) fn commits(engine: &Engine) -> Vec<String> {
    let text = |it: &Shard| format!("{}:{}", it.number(), it.hard_state().commit);
    let all: Vec<String> = leaders(engine).map(text).collect();
    match all.is_empty() {
        true => vec!["-".to_owned()],
        false => all.chunks(COMMITS_MAX).map(|it| it.join(",")).collect(),
    }
}

/// Whether this node has begun or ceased to lead a shard since the last call.
pub(in crate::cluster) fn take_leader_change(engine: &Engine, cluster: &mut Cluster) -> bool {
    let led: Vec<u16> = leaders(engine).map(Shard::number).collect();
    cluster.peers_mut().is_some_and(|peers| {
        let announced = &mut peers.readiness.announced;
        std::mem::replace(announced, led) != *announced
    })
}

/// Records the [`commits`] of a member.
pub(in crate::cluster) fn on_commits(cluster: &mut Cluster, text: &[u8]) {
    let parse = |pair: &str| {
        let (shard, index) = pair.split_once(':')?;
        Some((shard.parse().ok()?, index.parse().ok()?))
    };
    let text = String::from_utf8_lossy(text);
    let commits: Vec<(u16, u64)> = text.split(',').filter_map(parse).collect();
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    for (shard, index) in commits {
        if let Some(progress) = peers.readiness.shards.get_mut(&shard) {
            progress.on_commit(index, peers.ticks);
        }
    }
}

/// At every tick: updates the readiness, and logs its changes.
pub(in crate::cluster) fn tick(node: &mut Node, now: Nanos) {
    observe(&node.engine, &mut node.cluster);
    let Some((peers, (map, own))) = node.cluster.peers().zip(node.cluster.place()) else {
        return;
    };
    let is_new =
        (peers.readiness.is_new).unwrap_or_else(|| voted_shards(map, own).next().is_none());
    let missing = missing_shards(node, now, is_new);
    let unready = judge(node, peers, map, &missing);
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    peers.readiness.is_new = Some(is_new && !missing.is_empty());
    peers.readiness.was_ready |= unready.is_none();
    match (
        std::mem::replace(&mut peers.readiness.unready, unready),
        unready,
    ) {
        (None, Some(reason)) => log::warn!("the readiness check fails: {reason}"),
        (Some(_), None) => log::info!("the readiness check passes"),
        _ => {}
    }
}

/// The shards in which a member votes, including the meta shard.
fn voted_shards(map: &Map, node: NodeId) -> impl Iterator<Item = u16> {
    let placements = map.every_placement();
    placements.filter_map(move |(shard, placement)| {
        let mut voters = placement.replicas.iter();
        voters.any(|it| it.node() == node).then_some(shard)
    })
}

/// Updates the progress of each shard.
fn observe(engine: &Engine, cluster: &mut Cluster) {
    let (keyspace, Some(peers)) = (&engine.keyspace, cluster.peers_mut()) else {
        return;
    };
    let Some(map) = &peers.map else { return };
    let mut shards = std::mem::take(&mut peers.readiness.shards);
    let is_linked = |it: &&ReplicaId| it.node() == peers.own.node || peers.is_reachable(it.node());
    for (shard, placement) in map.every_placement() {
        let (it, voters) = (shards.entry(shard).or_default(), &placement.replicas);
        // A majority begins with its links, and ends with its silence: a link that is opened again changes nothing.
        it.has_majority = !isolation::lacks_quorum(peers, shard)
            && (it.has_majority || voters.iter().filter(is_linked).count() * 2 > voters.len());
        let leader = keyspace.leader(shard).map(|id| ReplicaId(id).node());
        // Without a replica, this node learns the leader only by sending requests.
        let is_leaderless = it.has_majority
            && !keyspace.is_absent(shard)
            && leader.is_none_or(|leader| isolation::is_silent(peers, leader));
        it.leaderless_ticks = (it.leaderless_ticks + 1) * u64::from(is_leaderless);
        if keyspace.can_execute(shard) {
            it.on_commit(keyspace.applied(shard), peers.ticks);
        }
        it.on_applied(keyspace.applied(shard));
    }
    peers.readiness.shards = shards;
}

/// The shards that have yet to be copied before this member has its share, or has replaced the former one at its
/// address.
fn missing_shards(node: &Node, now: Nanos, is_new: bool) -> BTreeSet<u16> {
    let mut missing = BTreeSet::new();
    let Some((peers, (map, own))) = node.cluster.peers().zip(node.cluster.place()) else {
        return missing;
    };
    for (&id, member) in map.nodes.range(..own) {
        let is_gone = (is_new || !member.is_active()) && !peers.is_reachable(id);
        if is_gone && Some(&member.address) == peers.own_recorded_address() {
            missing.extend(voted_shards(map, id));
        }
    }
    if !is_new {
        return missing;
    }
    let absences = absences::of(&node.cluster, &node.config, now, map);
    let target = Target::of(map, &absences);
    let has_memory = !absences::too_small(node, map, &absences).contains(&own);
    for (shard, placement) in map.every_placement() {
        let is_planned = placement.all().any(|it| it.node() == own)
            || has_memory && target.nodes(shard).contains(&own);
        if is_planned && placement.replicas.iter().all(|it| it.node() != own) {
            missing.insert(shard);
        }
    }
    missing
}

/// Why this member is not ready, if it is not.
fn judge(node: &Node, peers: &Peers, map: &Map, missing: &BTreeSet<u16>) -> Option<Unready> {
    let (shards, is_ready) = (&peers.readiness.shards, peers.readiness.unready.is_none());
    if peers.own.is_removed || peers.own.node == 0 {
        return Some(Unready::Removed);
    }
    let (served, unserved): (Vec<u16>, Vec<u16>) =
        (0..map.used_shards()).partition(|shard| shards[shard].is_served());
    if served.is_empty() {
        return Some(Unready::NoShard);
    }
    if let Some(&shard) = unserved.first()
        && peers.transfers.reach.is_behind()
    {
        return Some(Unready::CutOff(shard));
    }
    // A member that has not connected to this node, for example because of a stale lookup, may lead unnoticed.
    let is_unheard = |it: &ReplicaId| {
        let has_connected = |member: &Member| peers.membership.zones.contains_key(&member.name);
        it.node() != peers.own.node
            && peers.is_reachable(it.node())
            && !map.nodes.get(&it.node()).is_some_and(has_connected)
    };
    // After the start, a shard may have a leader until its other replicas have been silent for a while.
    let may_have_leader = |shard: &u16| match shards[shard].has_majority {
        true => shards[shard].is_served() || !is_ready && map.voters(*shard).iter().any(is_unheard),
        false => !is_ready && !isolation::lacks_quorum(peers, *shard),
    };
    if let Some(shard) = missing.iter().copied().find(may_have_leader) {
        return Some(Unready::Copying(shard));
    }
    let replicas = node.engine.keyspace.replicas();
    let loading: Vec<u16> = (replicas.filter(|it| it.awaits_file()).map(Shard::number)).collect();
    let lags = |shard: &u16| {
        peers.snapshots.is_receiving(*shard)
            || loading.contains(shard)
            || !shards[shard].has_caught_up(is_ready, peers.ticks)
    };
    let mut own = voted_shards(map, peers.own.node).filter(may_have_leader);
    let building = || {
        node.shard_behind_in_indexes()
            .filter(|_| !peers.readiness.was_ready)
    };
    (own.find(lags).map(Unready::Lagging))
        .or_else(|| building().map(Unready::Building))
        .or((node.waiting.queries.is_starting).then_some(Unready::StartingSql))
}
