//! Transfers of leadership: to the replica that the cluster map prefers, away from replicas that are removed, and away
//! from nodes whose disk is full or slow, that have a damaged value file, that are about to stop, or that
//! [reach](crate::node::peers::reach) fewer members than others.
//!
//! ```text
//!   begun: commands for the shard wait on their nodes ─▶ pending ones finish ─▶ Raft transfers the leadership
//!          ─▶ the new leader is known: waiting commands go there; or the transfer failed: they run here
//! ```
//!
//! No client sees an error. One shard is transferred at a time, when the transferee has nearly all of its log. Unless
//! the leader has to give up, it also waits for the transferee's indexes and SQL engine.
//!
//! A leader with an impaired disk may take seconds to persist pending commands, so it only waits until the transferee
//! has their entries, which that commits. If its disk is stuck, it undoes those that it has not proposed: only then do
//! its own clients get an error.
//!
//! Each node announces its [condition](crate::node::peers::condition), so that no leadership is transferred to an
//! impaired one. A node that cannot go on accepts one whose disk works again.

use crate::node::Engine;
use crate::node::context::Context;
use crate::node::peers::frames::{self, Head};
use crate::node::peers::{Cluster, Peers, Transfer};
use crate::node::{Lifecycle, Node, Stopping};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{Map, ReplicaId, shard_name};
use crate::wire::number;

use super::election;
use crate::cluster::forwarding::forward;
use crate::cluster::health::isolation;

/// Ticks, beyond an election timeout, after which a transfer has failed.
const GRACE_TICKS: u64 = 5;
/// Ticks between two transfers. They double with each failure, which costs the shard its leader for a while.
const PAUSE_TICKS: u64 = 5;
/// Number of times that they double.
const DOUBLINGS_MAX: u32 = 7;
/// Log entries that the transferee may lack.
const LAG_MAX: u64 = 10;

/// When a transferee must be able to take over.
#[derive(Clone, Copy, PartialEq)]
enum When {
    /// It answers, and has nearly all of the log.
    Now,
    /// It may lag, and need not have answered: Raft forgets that once in each election timeout.
    CaughtUp,
}

/// Starts to transfer a shard to another replica, unless a transfer is in progress.
pub fn begin(cluster: &mut Cluster, shard: u16, to: u64) {
    let transferee = cluster.describe(ReplicaId(to).node());
    let Some(peers) = cluster.peers_mut() else {
        return;
    };
    if peers.transfers.current.is_none() {
        log::info!(
            "shard {}: transferring the leadership to {transferee}",
            shard_name(shard)
        );
        failpoint::reach(Point::LeaderTransferBegun);
        peers.transfers.current = Some(Transfer {
            shard,
            to,
            started: peers.ticks,
        });
    }
}

/// Whether the disk of this node is full or slow, a value file is damaged, or the node is about to stop.
fn is_impaired(engine: &Engine, lifecycle: &Lifecycle) -> bool {
    engine.is_disk_impaired()
        || engine.value_damage().is_some()
        || matches!(lifecycle.stopping, Stopping::HandingOver(_))
}

/// Whether this node should lead no shard.
fn gives_up_all(node: &Node) -> bool {
    let is_behind = |peers: &Peers| peers.transfers.reach.is_behind();
    is_impaired(&node.engine, &node.lifecycle) || node.cluster.peers().is_some_and(is_behind)
}

/// Several times a second: transfers a shard that another replica should lead.
pub fn tick(node: &mut Node, map: &Map) {
    let gives_up_all = gives_up_all(node);
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    announce_reach(peers, map);
    let transfers = &peers.transfers;
    let pause = match (gives_up_all, transfers.failures) {
        (true, 0) => 0,
        (_, failures) => PAUSE_TICKS << failures.min(DOUBLINGS_MAX),
    };
    if transfers.current.is_some() || peers.ticks < transfers.last_tick + pause {
        return;
    }
    if let Some((shard, to)) = next(node, map, When::Now) {
        begin(&mut node.cluster, shard, to);
    }
}

/// Whether this node leads a shard that another one can take over, now or when it has caught up.
pub fn has_more(node: &Node) -> bool {
    let Some(peers) = node.cluster.peers() else {
        return false;
    };
    let map = peers.map.as_ref();
    peers.transfers.current.is_some()
        || map.is_some_and(|map| next(node, map, When::CaughtUp).is_some())
}

/// The next shard to transfer, and the replica that should lead it.
fn next(node: &Node, map: &Map, when: When) -> Option<(u16, u64)> {
    let (is_impaired, gives_up_all) = (
        is_impaired(&node.engine, &node.lifecycle),
        gives_up_all(node),
    );
    let peers = node.cluster.peers()?;
    let is_urgent = node.engine.is_disk_stuck() || node.lifecycle.stopping != Stopping::No;
    let can_lead = |id: &u64| {
        let node = ReplicaId(*id).node();
        let condition = peers.conditions.of(node);
        let is_better = !condition.is_impaired || is_urgent && !condition.is_failing;
        // A node with missing links leads better than one that stops or cannot write.
        let is_fit = match is_impaired {
            true => peers.is_reachable(node) && is_better,
            false => peers.may_lead(node),
        };
        // Its queries would wait, while those of this node do not.
        let is_early =
            condition.is_building && !peers.conditions.own.builds_index() && !gives_up_all;
        is_fit && !is_early && !peers.busy.contains_key(&node)
    };
    node.engine.keyspace.replicas().find_map(|shard| {
        let placement = map.placement(shard.number())?;
        // A leader with damaged values cannot send the snapshot that the change of its members waits for.
        let is_damaged = node.engine.value_damage().is_some();
        let is_stable = (placement.next.is_none() || is_damaged) && !shard.members().is_joint();
        if !shard.is_leader() || !is_stable {
            return None;
        }
        let followers = shard.followers();
        let has_log = |id: &u64| {
            let mut followers = followers.iter();
            let follower = followers.find(|it| it.replica == *id);
            follower.is_some_and(|it| {
                when == When::CaughtUp || it.is_active && it.matched + LAG_MAX >= shard.last_index()
            })
        };
        // The replicas that the map prefers to this one, or all others.
        let replicas = placement.replicas.iter().map(|replica| replica.0);
        let wanted = replicas
            .take(if gives_up_all { usize::MAX } else { 1 })
            .filter(|&id| id != shard.replica());
        let drawbacks = |id: &u64| {
            let condition = peers.conditions.of(ReplicaId(*id).node());
            (
                condition.is_impaired,
                condition.is_building,
                condition.is_indexing,
            )
        };
        let transferee = wanted
            .filter(|id| has_log(id) && can_lead(id))
            .min_by_key(drawbacks)?;
        Some((shard.number(), transferee))
    })
}

/// Counts the members that this node reaches, and announces that number if it has changed.
fn announce_reach(peers: &mut Peers, map: &Map) {
    let others = map.nodes.iter().filter(|&(&node, _)| {
        node != peers.own.node && peers.is_reachable(node) && !isolation::is_silent(peers, node)
    });
    let reached: Vec<_> = others.map(|(&node, it)| (node, it.name.as_str())).collect();
    let count = peers.transfers.reach.tick(&reached);
    for (_, link) in peers.other_links() {
        if link.announced.reach != count {
            link.announced.reach = count;
            let args = frames::command(&[b"REACH", count.to_string().as_bytes()]);
            frames::put_request(&mut link.requests, Head::of_node(0), args.args());
        }
    }
}

/// `REACH count` from another node.
pub fn on_reach(ctx: &mut Context<'_, '_, '_>, count: &[u8]) {
    let sender = ctx
        .node
        .clients
        .get(ctx.conn)
        .and_then(|it| it.peer.as_ref());
    if let (Some(sender), Some(peers), Some(count)) = (
        sender,
        ctx.node.cluster.peers_mut(),
        number::parse_u64(count),
    ) {
        peers
            .transfers
            .reach
            .on_announced(&sender.name, count as usize);
    }
}

/// At every tick and at the end of every turn: moves the present transfer on.
pub fn advance(node: &mut Node) {
    let (timeout, is_impaired) = (
        election::timeout_ticks(&node.config),
        is_impaired(&node.engine, &node.lifecycle),
    );
    let (engine, Some(peers)) = (&mut node.engine, node.cluster.peers_mut()) else {
        return;
    };
    let Some(Transfer { shard, to, started }) = peers.transfers.current else {
        return;
    };
    let ticks = peers.ticks;
    let is_requested = engine.keyspace.is_transferring(shard);
    // Disks that stall together are announced one after the other.
    let is_pointless =
        is_impaired && !is_requested && peers.conditions.of(ReplicaId(to).node()).is_failing;
    if is_pointless || ticks > started + timeout + GRACE_TICKS || !engine.keyspace.is_leader(shard)
    {
        // Raft gives up a transfer after an election timeout; a successful one takes much less.
        let has_succeeded = ticks < started + timeout;
        failpoint::reach(Point::LeaderTransferEnded);
        let transfers = &mut peers.transfers;
        (transfers.current, transfers.last_tick) = (None, ticks);
        transfers.failures = if has_succeeded {
            0
        } else {
            transfers.failures + 1
        };
        forward::pump(node, shard, false);
        if has_succeeded && matches!(node.lifecycle.stopping, Stopping::HandingOver(_)) {
            continue_handover(node);
        }
        return;
    }
    if !is_requested && (engine.is_idle(shard) || can_leave_pending(engine, shard, to)) {
        engine.keyspace.transfer_leader(shard, to);
    }
}

/// Whether the pending commands of a shard are left to the transferee. Raft accepts no entries during a transfer, and
/// one that fails costs the shard its leader.
fn can_leave_pending(engine: &Engine, shard: u16, to: u64) -> bool {
    let replica = &engine.keyspace.shards()[engine.keyspace.index_of(shard)];
    let mut followers = replica.followers().into_iter();
    engine.is_disk_impaired()
        && (!replica.has_open_entry() || engine.is_disk_stuck())
        && followers.any(|it| it.replica == to && it.matched == replica.last_index())
}

/// Begins the next transfer of a node that stops. With one in each tick, it would stop while it leads many shards.
fn continue_handover(node: &mut Node) {
    let map = node.cluster.peers().and_then(|peers| peers.map.as_ref());
    if let Some((shard, to)) = map.and_then(|map| next(node, map, When::Now)) {
        begin(&mut node.cluster, shard, to);
        advance(node);
    }
}
