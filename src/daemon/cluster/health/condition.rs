//! Announces the [condition](crate::node::peers::condition) of this node, and acts on those of the others.
//!
//! A leader must not propose what its followers cannot take: the write would wait, and so would every later one. So
//! writes are rejected while no majority of their shard has disk space or memory. A follower that alone has too little
//! memory falls behind instead of exceeding it, and catches up with a snapshot when the data have shrunk.

use crate::node::peers::condition::{Condition, PLENTY, Shortage};
use crate::node::peers::frames::{self, Head};
use crate::node::peers::{Cluster, Peers};
use crate::node::{Engine, Node, Stopping};
use crate::reactor::id::ConnId;
use crate::shard::Shard;
use crate::topology::map::{META, NodeId, ReplicaId};
use crate::wire::request::Args;

use super::isolation;

/// Ticks after which a condition is announced again: a node without a map cannot identify the sender.
const REPEAT_TICKS: u64 = 10;
/// Ticks of critical memory after which a node wants snapshots.
const CRITICAL_TICKS_MAX: u64 = 50;
/// Space of a full log that is not announced: other leaders use it at the same time, and records have heads.
const LOG_MARGIN_BYTES: usize = 64 << 10;
/// Memory is announced in these units, so that it seldom changes.
const MEMORY_UNIT_BYTES: usize = 1 << 20;

/// The condition of this node.
fn own(node: &Node, peers: &Peers, is_building: bool) -> Condition {
    let (engine, account) = (&node.engine, &node.memory.account);
    let mut incoming = peers.snapshots.incoming.values();
    let is_absent = node.lifecycle.stopping != Stopping::No
        || incoming.any(|it| it.unloaded_bytes.is_some())
        || engine.keyspace.replicas().any(Shard::awaits_file);
    let log_bytes = engine.log.room_when_full();
    // A disk without space for spills counts as full, but its log has room for any number of deletions.
    let open_log_bytes = PLENTY - usize::from(node.is_disk_full());
    let indexes = node.metrics.index_report();
    Condition {
        is_impaired: is_absent || engine.is_disk_impaired() || engine.value_damage().is_some(),
        is_failing: is_absent || engine.is_disk_failing(),
        lacks_memory: account.room() < 0,
        spare_bytes: account.spare_bytes().min(PLENTY) / MEMORY_UNIT_BYTES * MEMORY_UNIT_BYTES,
        log_bytes: log_bytes.map_or(open_log_bytes, |it| it.saturating_sub(LOG_MARGIN_BYTES)),
        wants_snapshots: peers.conditions.critical_ticks > CRITICAL_TICKS_MAX,
        is_indexing: is_building || indexes.scans + indexes.percent_waiting > 0,
        is_building: is_building || node.waiting.queries.is_starting,
    }
}

/// Announces the condition, and updates the shortages of each shard.
pub(in crate::cluster) fn tick(node: &mut Node) {
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let keyspace = &node.engine.keyspace;
    let shards = peers.map.as_ref().map_or(0, |map| map.shards);
    peers.conditions.withdrawn.retain(|&member| {
        let mut leaders = (0..shards).filter_map(|shard| keyspace.leader(shard));
        !leaders.any(|it| ReplicaId(it).node() == member)
    });
    let critical = &mut peers.conditions.critical_ticks;
    *critical = (*critical + 1) * u64::from(node.memory.account.is_critical(0));
    if *critical == CRITICAL_TICKS_MAX {
        log::error!(
            "the data exceed the memory of this process: it falls behind until they shrink"
        );
    }
    node.engine.has_denied_room = false;
    announce(node);
}

/// Announces at once that the memory has run out: until the next tick, a leader could send more than the reserve.
pub(in crate::cluster) fn announce_if_full(node: &mut Node) {
    let is_known = node
        .cluster
        .peers()
        .is_none_or(|it| it.conditions.own.lacks_memory);
    if !is_known && node.memory.account.room() < 0 {
        announce(node);
    }
}

/// Sends the condition of this node to those that may not know it.
pub(in crate::cluster) fn announce(node: &mut Node) {
    let replicas = node.engine.keyspace.replicas();
    let scans_left = replicas.map(|it| it.store().scans_left()).sum();
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let is_building = peers.conditions.building.advances(scans_left, peers.ticks);
    let Some(own) = node
        .cluster
        .peers()
        .map(|peers| own(node, peers, is_building))
    else {
        return;
    };
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let is_repeated =
        own.is_impaired || own != Condition::default() && peers.ticks.is_multiple_of(REPEAT_TICKS);
    for (_, link) in peers.other_links() {
        if std::mem::replace(&mut link.announced.condition, own) != own || is_repeated {
            frames::put_request(&mut link.requests, Head::of_node(0), own.encode().args());
        }
    }
    peers.conditions.own = own;
    update_shortages(&mut node.engine, &mut node.cluster);
}

/// Derives from the conditions what no majority of each shard has.
fn update_shortages(engine: &mut Engine, cluster: &mut Cluster) {
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    let own = peers.conditions.own;
    peers.conditions.shortages.clear();
    engine.replica_room.clear();
    let has_full = own.lacks_memory || peers.conditions.has_full();
    let map = peers.map.as_ref().filter(|_| has_full);
    for shard in 0..map.map_or(0, |map| map.shards) {
        let log_bytes = of_majority(peers, shard, own, |it| it.log_bytes);
        if log_bytes < PLENTY {
            engine.replica_room.insert(shard, log_bytes);
            peers.conditions.shortages.insert(shard, Shortage::Disk);
        } else if of_majority(peers, shard, own, |it| {
            PLENTY * usize::from(!it.lacks_memory)
        }) == 0
        {
            peers.conditions.shortages.insert(shard, Shortage::Memory);
        } else if engine.keyspace.is_leader(shard) {
            let wants = |replica| {
                peers
                    .conditions
                    .of(ReplicaId(replica).node())
                    .wants_snapshots
            };
            engine.keyspace.shard_mut(shard).leave_behind(wants);
        }
    }
}

/// The `amount` that a majority of a shard's replicas has at least, among those that answer. Without such a majority
/// there is no shortage, but no leader either.
fn of_majority(peers: &Peers, shard: u16, own: Condition, amount: fn(Condition) -> usize) -> usize {
    let voters = peers.map.iter().flat_map(|map| map.voters(shard));
    let nodes: Vec<NodeId> = voters.map(|replica| replica.node()).collect();
    let answering = nodes.iter().filter(|&&it| !isolation::is_silent(peers, it));
    let condition = |&node: &NodeId| match node == peers.own.node {
        // The engine knows the space of its own log.
        true => Condition {
            log_bytes: PLENTY,
            ..own
        },
        false => peers.conditions.of(node),
    };
    let mut amounts: Vec<usize> = answering.map(condition).map(amount).collect();
    amounts.sort_unstable_by(|one, other| other.cmp(one));
    amounts.get(nodes.len() / 2).copied().unwrap_or(PLENTY)
}

/// Handles `DISK` on a link of the `sender`.
pub(in crate::cluster) fn on_announced(
    engine: &mut Engine,
    cluster: &mut Cluster,
    link: ConnId,
    sender: Option<NodeId>,
    args: Args<'_>,
) {
    let announced = sender.map(|sender| (sender, Condition::decode(args)));
    if let Some(peers) = cluster.peers_mut() {
        peers.conditions.note(link, announced);
    }
    if announced.is_some_and(|(_, it)| it.lacks_memory) {
        update_shortages(engine, cluster);
    }
}

/// Whether new entries of a shard are dropped because they would exhaust the memory. If the majority needs this
/// replica, its leader accepts only writes that free memory, and these may use more of the reserve.
pub(in crate::cluster) fn drops_entries(node: &Node, shard: u16) -> bool {
    let is_needed = |peers: &Peers| peers.conditions.shortages.contains_key(&shard);
    let (account, engine) = (&node.memory.account, &node.engine);
    if shard == META || account.room() >= 0 {
        return false;
    }
    // Entries grow when they are applied, and are copied on their way to the disk.
    let unapplied = |it: &Shard| it.kept_log_bytes() - it.applied_log_bytes();
    let pending = engine.keyspace.replicas().map(unapplied).sum::<usize>() / 2;
    match node.cluster.peers().is_some_and(is_needed) {
        true => account.is_exhausted(pending),
        false => account.is_critical(pending),
    }
}
