//! Snapshots for replicas that lag behind the log of their leader: the receiver's side.
//!
//! What arrives is built in memory and written to a file at the same time, on the thread pool. When the file is
//! durable, the shard has it [staged](crate::shard::Shard::stage) and the sender receives a response. Raft installs it
//! from there, or never: an unused file is equivalent to the log that it was made of, and the next start may use it.
//!
//! One snapshot is received from each node at a time, and one for each shard, because they would write the same file.

use std::io;
use std::time::Duration;

use crate::node::Node;
use crate::node::clients::answer;
use crate::node::context::{Context, Flow};
use crate::node::peers::frames::Response;
use crate::node::peers::snapshot_transfer::{Incoming, Worker};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::shard::meta::Meta;
use crate::shard::recovery::Recovery;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{NodeId, shard_name};
use crate::wire::request::Args;

use super::inbound;

/// Ticks without a block after which a snapshot is dropped. Until then this node takes none of that shard itself.
const IDLE_TICKS_MAX: u32 = 600;

type Call = Box<dyn FnOnce(&mut Cx<'_, Node>)>;

/// The sender, its link, and the id of the snapshot there.
#[derive(Clone, Copy)]
struct Source {
    node: NodeId,
    conn: ConnId,
    id: u64,
}

/// REPL SNAPSHOT: a frame of a snapshot.
pub fn frame(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(node) = inbound::sender(ctx) else {
        return Flow::Continue;
    };
    let frame = inbound::whole_frame(ctx, args.at(2));
    let Some((head, rest)) = frame.split_first_chunk::<9>() else {
        return Flow::Close;
    };
    let id = u64::from_le_bytes(std::array::from_fn(|at| head[at + 1]));
    let conn = ctx.conn;
    let source = Source { node, conn, id };
    let bytes = rest.to_vec();
    let process: Call = match head[0] {
        0 => match Meta::decode(rest) {
            Ok(meta) if meta.parts.len() == 1 => Box::new(move |cx| begin(cx, source, meta)),
            _ => return Flow::Close,
        },
        1 => Box::new(move |cx| on_block(cx, source, Some(bytes))),
        2 => Box::new(move |cx| on_block(cx, source, None)),
        _ => return Flow::Close,
    };
    // Not within a session: jobs are started, in the order in which the frames arrived.
    ctx.net.call_later(Duration::ZERO, process);
    Flow::Continue
}

/// Drops the unfinished snapshot of a shard, unless a job has its file: no frame ends an abandoned transfer.
fn drop_earlier(cx: &mut Cx<'_, Node>, shard: u16) {
    let mut all = cx.app.peers.iter().flat_map(|it| &it.snapshots.incoming);
    let earlier = all.find(|(_, it)| it.part.shard == shard && it.worker.is_some());
    if let Some((source, serial)) = earlier.map(|(&from, it)| (source_of(from, it), it.serial)) {
        remove(cx, source.node, serial);
        respond(cx, source, Response::Retry);
    }
}

fn begin(cx: &mut Cx<'_, Node>, source: Source, meta: Meta) {
    let part = meta.parts[0].clone();
    drop_earlier(cx, part.shard);
    let node = &mut *cx.app;
    let keyspace = &node.engine.keyspace;
    let is_wanted =
        meta.shards == keyspace.count() && keyspace.has_replica(part.shard, part.replica);
    let is_writing = node.engine.snapshots.is_writing(part.shard);
    let peers = node.peers.as_mut();
    let peers = peers.filter(|peers| !peers.snapshots.is_receiving(part.shard));
    let Some(peers) = peers.filter(|_| is_wanted && !is_writing) else {
        return respond(cx, source, Response::Retry);
    };
    let (shard, keys) = (shard_name(part.shard), part.keys);
    log::info!(
        "shard {shard}: receiving a snapshot of {keys} keys from node {}",
        source.node
    );
    peers.snapshots.received += 1;
    let serial = peers.snapshots.received;
    let incoming = Incoming {
        serial,
        id: source.id,
        conn: source.conn,
        part,
        blocks: Vec::new(),
        processed: 0,
        has_ended: false,
        idle_ticks: 0,
        worker: None,
    };
    failpoint::reach(Point::SnapshotReceiveBegun);
    peers.snapshots.incoming.insert(source.node, incoming);
    update_receiving(node);
    let files = node.engine.snapshots.files().cloned();
    let seed = node.engine.hash_seed();
    cx.net.defer_to_thread(
        move || Worker::new(files.as_ref(), seed, &meta),
        move |cx, worker| on_worker(cx, source.node, serial, worker),
    );
}

/// Informs the engine of the snapshot files that are being written here.
fn update_receiving(node: &mut Node) {
    if let Some(peers) = &node.peers {
        let incoming = peers.snapshots.incoming.values();
        let shards = incoming.map(|incoming| incoming.part.shard);
        node.engine.snapshots.receiving = shards.collect();
    }
}

fn incoming<'c>(cx: &'c mut Cx<'_, Node>, from: NodeId, serial: u64) -> Option<&'c mut Incoming> {
    let incoming = cx.app.peers.as_mut()?.snapshots.incoming.get_mut(&from)?;
    (incoming.serial == serial).then_some(incoming)
}

/// At every tick: drops snapshots whose sender is gone or silent. One that a job is working on stays until the job
/// ends, because it has the file.
pub fn tick(node: &mut Node) {
    let (clients, Some(peers)) = (&node.clients, &mut node.peers) else {
        return;
    };
    let all = &mut peers.snapshots.incoming;
    let before = all.len();
    all.retain(|_, incoming| {
        incoming.idle_ticks += u32::from(incoming.worker.is_some());
        let is_awaited =
            clients.get(incoming.conn).is_some() && incoming.idle_ticks < IDLE_TICKS_MAX;
        incoming.worker.is_none() || is_awaited
    });
    if all.len() != before {
        update_receiving(node);
    }
}

/// Processes a block, or the end of the snapshot.
fn on_block(cx: &mut Cx<'_, Node>, source: Source, block: Option<Vec<u8>>) {
    let peers = cx.app.peers.as_mut();
    let incoming = peers.and_then(|peers| peers.snapshots.incoming.get_mut(&source.node));
    let is_same =
        |incoming: &&mut Incoming| (incoming.id, incoming.conn) == (source.id, source.conn);
    if let Some(incoming) = incoming.filter(is_same) {
        incoming.has_ended |= block.is_none();
        incoming.idle_ticks = 0;
        incoming.blocks.extend(block);
        let serial = incoming.serial;
        feed(cx, source.node, serial);
    }
}

/// Gives the worker the blocks that have arrived, if no job holds it.
fn feed(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64) {
    let Some(incoming) = incoming(cx, from, serial) else {
        return;
    };
    if incoming.blocks.is_empty() && !incoming.has_ended {
        return;
    }
    let Some(mut worker) = incoming.worker.take() else {
        return;
    };
    let (shard, keys) = (incoming.part.shard, incoming.part.keys);
    let blocks = std::mem::take(&mut incoming.blocks);
    if blocks.is_empty() {
        return cx.net.defer_to_thread(
            move || worker.finish(keys),
            move |cx, built| on_built(cx, from, serial, built),
        );
    }
    incoming.processed += blocks.len() as u64;
    let process = move || worker.process(shard, blocks).map(|()| worker);
    cx.net.defer_to_thread(process, move |cx, worker| {
        on_worker(cx, from, serial, worker);
    });
}

/// The worker is available again.
fn on_worker(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64, worker: io::Result<Worker>) {
    let worker = match worker {
        Ok(worker) => worker,
        Err(error) => return give_up(cx, from, serial, &error),
    };
    let Some(incoming) = incoming(cx, from, serial) else {
        return;
    };
    incoming.worker = Some(worker);
    let (source, processed) = (source_of(from, incoming), incoming.processed);
    respond(cx, source, Response::Reply(&processed.to_le_bytes()));
    feed(cx, from, serial);
}

fn source_of(node: NodeId, incoming: &Incoming) -> Source {
    let (conn, id) = (incoming.conn, incoming.id);
    Source { node, conn, id }
}

/// The shard is complete in memory and on disk.
fn on_built(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64, built: io::Result<Recovery>) {
    let recovery = match built {
        Ok(recovery) => recovery,
        Err(error) => return give_up(cx, from, serial, &error),
    };
    let Some(incoming) = remove(cx, from, serial) else {
        return;
    };
    let (shard, replica) = (incoming.part.shard, incoming.part.replica);
    // The replica may have been replaced by one with another id.
    let keyspace = &mut cx.app.engine.keyspace;
    if keyspace.has_replica(shard, replica) {
        failpoint::reach(Point::SnapshotReceived);
        keyspace.shard_mut(shard).stage(recovery);
        respond(cx, source_of(from, &incoming), Response::Reply(&[]));
    }
}

fn remove(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64) -> Option<Incoming> {
    incoming(cx, from, serial)?;
    let removed = cx.app.peers.as_mut()?.snapshots.incoming.remove(&from);
    update_receiving(cx.app);
    removed
}

fn give_up(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64, error: &io::Error) {
    log::warn!("cannot receive a snapshot from node {from}: {error}");
    if let Some(incoming) = remove(cx, from, serial) {
        respond(cx, source_of(from, &incoming), Response::Retry);
    }
}

fn respond(cx: &mut Cx<'_, Node>, source: Source, response: Response<'_>) {
    answer::respond(cx.app, source.conn, source.id, response);
}
