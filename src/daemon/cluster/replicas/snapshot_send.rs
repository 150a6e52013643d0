//! Snapshots for replicas that lag behind the log of their leader: the leader's side.
//!
//! ```text
//!   Raft needs one ─▶ snapshot of the store, a slice per turn ─▶ REPL SNAPSHOT begin, block block ..., end
//!                                                                 ◀─ processed blocks ─┘ ◀─ staged
//!   Raft lets the follower install it, entries after it follow ─▶ the follower has caught up: done
//! ```
//!
//! ```text
//!   frame = 0 | id u64 | description                        begin: one shard, for the replica named there
//!         | 1 | id u64 | entries of the store               block
//!         | 2 | id u64                                      end
//!         | 3 | id u64 | bytes u64                          after the begin: the memory that the store takes
//! ```
//!
//! One snapshot is sent at a time, with a few blocks that the receiver has not processed: it
//! writes them to its disk, and clients of both nodes are served in between. The log after the snapshot is kept until
//! the follower has caught up, in memory or [on disk](super::feeds). Any failure, also the loss of the link, ends the
//! transfer; Raft requests another one.

use std::collections::VecDeque;
use std::time::Duration;

use super::feeds;
use crate::cluster::peers::log_format;
use crate::engine::readers::{Consumer, Delivery, ReaderId};
use crate::node::peers::Cluster;
use crate::node::peers::frames::Response;
use crate::node::peers::snapshot_transfer::{Outgoing, Stage};
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::shard::meta::Meta;
use crate::shard::section::HardState;
use crate::store::Taker;
use crate::testing::buggify::{self, Size};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{NodeId, ReplicaId, shard_name};

/// Bit of a request id that marks it as the id of a snapshot.
pub const ID_BIT: u64 = 1 << 63;

/// Blocks that the receiver may not have processed.
const BLOCKS_AHEAD_MAX: usize = 16;
/// How long the receiver may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(20);

fn outgoing(cluster: &Cluster) -> Option<&Outgoing> {
    cluster.peers()?.snapshots.outgoing.as_ref()
}

fn outgoing_mut(cluster: &mut Cluster, id: u64) -> Option<&mut Outgoing> {
    let outgoing = cluster.peers_mut()?.snapshots.outgoing.as_mut();
    outgoing.filter(|outgoing| outgoing.id == id)
}

/// At every tick: ends a finished or failed transfer, and starts the next one that Raft needs.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let requests = cx.app.engine.keyspace.take_snapshot_requests();
    let mut requests = feeds::begin(cx.app, cx.net.now(), requests);
    if let Some(last) = outgoing(&cx.app.cluster).map(|it| (it.shard, it.to)) {
        end_if_over(cx);
        if outgoing(&cx.app.cluster).is_some() {
            return;
        }
        // Raft has made that request before the transfer ended, and repeats it if it is still valid.
        requests.retain(|&request| request != last);
    }
    let keyspace = &cx.app.engine.keyspace;
    requests.retain(|&(shard, _)| !keyspace.is_snapshotting(shard, Taker::Saver));
    if !requests.is_empty() {
        // At random: a replica may reject its snapshot until another one has caught up.
        let (shard, to) = requests[cx.net.random() as usize % requests.len()];
        begin(cx, shard, to);
    }
}

fn begin(cx: &mut Cx<'_, Node>, shard: u16, to: u64) {
    // The receiver needs the format for its file.
    log_format::announce(cx);
    let now = cx.net.now();
    let node = &mut *cx.app;
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let receiver = ReplicaId(to).node();
    if peers.link_to(receiver).is_none() {
        return;
    }
    peers.snapshots.sent += 1;
    let id = ID_BIT | peers.snapshots.sent;
    let keyspace = &mut node.engine.keyspace;
    keyspace.shard_mut(shard).begin_snapshot_send(to);
    let mut part = keyspace.begin_snapshot(shard);
    node.engine.snapshot_sessions(shard);
    let reader = node
        .engine
        .begin_reader(Consumer::Replica, [shard].into(), None);
    let keyspace = &node.engine.keyspace;
    part.replica = to;
    part.state = HardState {
        term: part.applied.term,
        vote: 0,
        commit: part.applied.index,
    };
    let meta = Meta {
        shards: keyspace.count(),
        parts: vec![part.clone()],
    };
    let keys = part.keys;
    log::info!(
        "shard {}: sending a snapshot of {keys} keys to {}",
        shard_name(shard),
        peers.describe(receiver)
    );
    peers.snapshots.outgoing = Some(Outgoing {
        id,
        shard,
        to,
        part,
        stage: Stage::Reading,
        ahead: VecDeque::new(),
        acknowledged: 0,
        reader,
        active: now,
    });
    failpoint::reach(Point::SnapshotSendBegun);
    send_frame(&mut node.cluster, &mut cx.net, (to, id), 0, meta.encode());
    let store = node.engine.keyspace.shard(shard).store();
    let used = store.memory_bytes().saturating_sub(store.free_bytes());
    let bytes = node.memory.account.with_rounding(used) as u64;
    send_frame(
        &mut node.cluster,
        &mut cx.net,
        (to, id),
        3,
        bytes.to_le_bytes().to_vec(),
    );
    pull(&mut node.engine, &node.cluster);
}

fn send_frame(
    cluster: &mut Cluster,
    net: &mut Net<'_, Node>,
    (to, id): (u64, u64),
    kind: u8,
    mut frame: Vec<u8>,
) {
    // In place: a block may have a long value.
    frame.reserve_exact(9);
    frame.splice(..0, [kind].into_iter().chain(id.to_le_bytes()));
    let peers = cluster.peers_mut();
    let link = peers.and_then(|peers| peers.link_to(ReplicaId(to).node()));
    if let Some(link) = link {
        link.send(net, "SNAPSHOT", frame);
    }
}

/// Requests the next slice of the snapshot, unless the receiver is too far behind.
fn pull(engine: &mut Engine, cluster: &Cluster) {
    if let Some(outgoing) = outgoing(cluster)
        && outgoing.ahead.len() < buggify::size(Size::BlocksAhead, BLOCKS_AHEAD_MAX)
    {
        engine.pull(outgoing.reader, outgoing.ahead.iter().sum());
    }
}

/// Sends the blocks of a slice. Empty ones are sent too: their responses show that the receiver is alive.
pub fn on_delivery(cx: &mut Cx<'_, Node>, reader: ReaderId, delivery: Delivery) {
    let node = &mut *cx.app;
    let outgoing = node
        .cluster
        .peers_mut()
        .and_then(|peers| peers.snapshots.outgoing.as_mut());
    let Some(outgoing) = outgoing.filter(|outgoing| outgoing.reader == reader) else {
        return;
    };
    let output = match delivery {
        Ok(output) => output,
        Err(error) => return abandon(&mut node.engine, &mut node.cluster, &error.to_string()),
    };
    let receiver = (outgoing.to, outgoing.id);
    outgoing.ahead.extend(output.blocks.iter().map(Vec::len));
    if output.is_last {
        outgoing.stage = Stage::Sent;
    }
    failpoint::reach(Point::BlocksSent);
    for block in output.blocks {
        send_frame(&mut node.cluster, &mut cx.net, receiver, 1, block);
    }
    match output.is_last {
        true => send_frame(&mut node.cluster, &mut cx.net, receiver, 2, Vec::new()),
        false => pull(&mut node.engine, &node.cluster),
    }
}

/// Processes a response of the receiver: the number of processed blocks, that everything is staged, or a failure.
pub fn on_response(cx: &mut Cx<'_, Node>, id: u64, response: Response<'_>) {
    let now = cx.net.now();
    let Some(outgoing) = outgoing_mut(&mut cx.app.cluster, id) else {
        return;
    };
    outgoing.active = now;
    match response {
        Response::Reply(count) if count.len() == 8 => {
            let count = u64::from_le_bytes(std::array::from_fn(|at| count[at]));
            while outgoing.acknowledged < count && outgoing.ahead.pop_front().is_some() {
                outgoing.acknowledged += 1;
            }
            pull(&mut cx.app.engine, &cx.app.cluster);
        }
        Response::Reply(_) if outgoing.stage == Stage::Sent => {
            failpoint::reach(Point::ReceiverReady);
            outgoing.stage = Stage::Staged;
            let (shard, to, part) = (outgoing.shard, outgoing.to, outgoing.part.clone());
            let shard = cx.app.engine.keyspace.shard_mut(shard);
            shard.on_snapshot_staged(to, part.applied, part.members);
        }
        _ => abandon(
            &mut cx.app.engine,
            &mut cx.app.cluster,
            "rejected by the receiver",
        ),
    }
}

fn end_if_over(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    let Some(outgoing) = outgoing(&cx.app.cluster) else {
        return;
    };
    let (to, index) = (outgoing.to, outgoing.part.applied.index);
    let is_silent = now.saturating_sub(outgoing.active) > SILENCE_MAX.as_nanos() as Nanos;
    let shard = cx.app.engine.keyspace.shard(outgoing.shard);
    let followers = shard.followers();
    let follower = followers.iter().find(|follower| follower.replica == to);
    let peers = cx.app.cluster.peers();
    let is_reachable = peers.is_some_and(|peers| peers.is_reachable(ReplicaId(to).node()));
    match follower {
        Some(follower) if follower.matched >= index => {
            drop(end(&mut cx.app.engine, &mut cx.app.cluster, "installed"));
        }
        Some(_) if !shard.continues(index) => {
            abandon(&mut cx.app.engine, &mut cx.app.cluster, "outdated");
        }
        Some(_) if is_reachable && !is_silent && outgoing.stage == Stage::Staged => {
            let (shard, keyspace) = (outgoing.shard, &mut cx.app.engine.keyspace);
            keyspace.shard_mut(shard).probe_snapshot(to);
        }
        Some(_) if is_reachable && !is_silent => {}
        _ => abandon(&mut cx.app.engine, &mut cx.app.cluster, "given up"),
    }
}

/// The link to a node is closed: the node may have dropped what it had received.
pub fn on_link_lost(engine: &mut Engine, cluster: &mut Cluster, lost: NodeId) {
    if outgoing(cluster).is_some_and(|outgoing| ReplicaId(outgoing.to).node() == lost) {
        abandon(engine, cluster, "the link was lost");
    }
}

/// A shard was replaced, and with it the snapshot that was being sent.
pub fn forget(engine: &mut Engine, cluster: &mut Cluster, shard: u16) {
    if let Some(peers) = cluster.peers_mut()
        && let Some(outgoing) = peers.snapshots.outgoing.take_if(|it| it.shard == shard)
    {
        engine.cancel_reader(outgoing.reader);
    }
}

/// Ends a transfer that has failed. Raft requests another one if necessary.
fn abandon(engine: &mut Engine, cluster: &mut Cluster, reason: &str) {
    if let Some(outgoing) = end(engine, cluster, reason) {
        let shard = engine.keyspace.shard_mut(outgoing.shard);
        shard.report_unreachable(outgoing.to);
    }
}

fn end(engine: &mut Engine, cluster: &mut Cluster, result: &str) -> Option<Outgoing> {
    let outgoing = cluster.peers_mut()?.snapshots.outgoing.take()?;
    failpoint::reach(Point::SnapshotSendEnded);
    engine.cancel_reader(outgoing.reader);
    engine
        .keyspace
        .shard_mut(outgoing.shard)
        .end_snapshot_send();
    let (shard, receiver) = (shard_name(outgoing.shard), ReplicaId(outgoing.to).node());
    log::info!(
        "shard {shard}: snapshot for {}: {result}",
        cluster.describe(receiver)
    );
    Some(outgoing)
}
