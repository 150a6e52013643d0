//! Snapshots for replicas that lag behind the log of their leader: the receiver's side.
//!
//! What arrives is written to a file, on the thread pool. It is built in memory at the same time, unless it replaces a
//! large store: then the engine loads the file in its place. A snapshot that would not fit is refused. When the file is
//! durable, the shard has it [staged](crate::shard::Shard::stage) and the sender receives a response. Raft installs it
//! from there, or never: the next start may use the file, until the shard has reached it and takes its own snapshot.
//!
//! One snapshot is received from each node at a time, and one for each shard, because they would write the same file.

use std::io;
use std::time::Duration;

use crate::directory::formats::keys_format;
use crate::node::clients::answer;
use crate::node::context::{Context, Flow};
use crate::node::peers::Cluster;
use crate::node::peers::frames::Response;
use crate::node::peers::snapshot_transfer::{Frame, Incoming, Source, Worker};
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::shard::meta::Meta;
use crate::shard::recovery::Received;
use crate::store::cold::search::resident_bytes;
use crate::testing::buggify::{self, Size};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{META, NodeId, shard_name};
use crate::wire::request::Args;

use crate::cluster::peers::inbound;

/// Ticks without a block after which a snapshot is dropped. Until then this node takes none of that shard itself.
const IDLE_TICKS_MAX: u32 = 600;

/// Ticks between a snapshot that does not fit and the next one.
const PAUSE_TICKS: u64 = 50;
/// Bytes of a store beside which no snapshot is built.
const DOUBLED_BYTES_MAX: usize = 16 << 20;
/// Bytes by which a key takes more in memory than in a snapshot, at least.
const KEY_BYTES: usize = 20;

/// REPL SNAPSHOT: a frame of a snapshot.
pub fn frame(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let Some(node) = inbound::sender(ctx) else {
        return Flow::Continue;
    };
    let frame = inbound::whole_frame(ctx.client(), args.at(2));
    let Some((head, rest)) = frame.split_first_chunk::<9>() else {
        return Flow::Close;
    };
    let id = u64::from_le_bytes(std::array::from_fn(|at| head[at + 1]));
    let conn = ctx.conn;
    let source = Source { node, conn, id };
    let frame = match head[0] {
        0 => match Meta::decode(rest) {
            Ok(meta) if meta.parts.len() == 1 => Frame::Begin(meta),
            _ => return Flow::Close,
        },
        1 => {
            let mut block = frame.into_owned();
            block.drain(..9);
            Frame::Block(block)
        }
        2 => Frame::End,
        3 => match rest.try_into().map(u64::from_le_bytes) {
            Ok(bytes) => Frame::Size(bytes as usize),
            Err(_) => return Flow::Close,
        },
        _ => return Flow::Close,
    };
    let peers = ctx
        .node
        .cluster
        .peers_mut()
        .expect("the sender is a member");
    // Not within a session: jobs are started.
    if peers.snapshots.arrived.is_empty() {
        ctx.net.call_later(Duration::ZERO, process_arrived);
    }
    peers.snapshots.arrived.push((source, frame));
    Flow::Continue
}

fn process_arrived(cx: &mut Cx<'_, Node>) {
    let peers = cx.app.cluster.peers_mut();
    let arrived = peers.map(|peers| std::mem::take(&mut peers.snapshots.arrived));
    for (source, frame) in arrived.into_iter().flatten() {
        match frame {
            Frame::Begin(meta) => begin(cx, source, meta),
            Frame::Size(bytes) => on_size(cx, source, bytes),
            Frame::Block(block) => on_block(cx, source, Some(block)),
            Frame::End => on_block(cx, source, None),
        }
    }
}

/// Drops the unfinished snapshot of a shard, unless a job has its file: no frame ends an abandoned transfer.
fn drop_earlier(cx: &mut Cx<'_, Node>, shard: u16) {
    let mut all = cx
        .app
        .cluster
        .peers()
        .into_iter()
        .flat_map(|it| &it.snapshots.incoming);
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
    let keyspace = &mut node.engine.keyspace;
    let is_own = keyspace.has_replica(part.shard, part.replica);
    if is_own {
        (keyspace.shard_mut(part.shard)).on_snapshot_offered(part.applied, source.node);
    }
    let keyspace = &node.engine.keyspace;
    let is_wanted = is_own && keyspace.shard(part.shard).accepts_snapshot(part.applied);
    let files = node.engine.snapshots.files().cloned();
    let doubled_max = buggify::size(Size::Job, DOUBLED_BYTES_MAX);
    let is_large = || keyspace.shard(part.shard).store().memory_bytes() > doubled_max;
    let has_file = is_wanted && files.is_some() && part.shard != META;
    // Only the load of a file spills.
    let stays_in_file = has_file
        && (is_large() || node.memory.account.room() < 0 || node.config.cold_bytes_max() > 0);
    let is_writing = node.engine.snapshots.is_writing(part.shard);
    let peers = node.cluster.peers_mut();
    let peers = peers.filter(|it| {
        !it.snapshots.is_receiving(part.shard) && it.ticks >= it.snapshots.paused_until
    });
    let Some(peers) = peers.filter(|_| is_wanted && !is_writing) else {
        return respond(cx, source, Response::Retry);
    };
    let (shard, keys) = (shard_name(part.shard), part.keys);
    log::info!(
        "shard {shard}: receiving a snapshot of {keys} keys from {}",
        peers.describe(source.node)
    );
    peers.snapshots.received += 1;
    peers.snapshots.sizes.remove(&part.shard);
    let serial = peers.snapshots.received;
    let incoming = Incoming {
        serial,
        id: source.id,
        conn: source.conn,
        part,
        blocks: Vec::new(),
        processed: 0,
        unloaded_bytes: stays_in_file.then_some((keys as usize).saturating_mul(KEY_BYTES)),
        resident_bytes: 0,
        has_ended: false,
        idle_ticks: 0,
        worker: None,
    };
    failpoint::reach(Point::SnapshotReceiveBegun);
    peers.snapshots.incoming.insert(source.node, incoming);
    update_receiving(&mut node.engine, &node.cluster);
    let seed = (!stays_in_file).then(|| node.engine.hash_seed());
    let format = keys_format(node.engine.log.version());
    cx.net.defer_to_thread(
        move || Worker::new(files.as_ref(), seed, &meta, format),
        move |cx, worker| on_worker(cx, source.node, serial, worker),
    );
}

/// Informs the engine of the snapshot files that are being written here.
fn update_receiving(engine: &mut Engine, cluster: &Cluster) {
    if let Some(peers) = cluster.peers() {
        let incoming = peers.snapshots.incoming.values();
        let shards = incoming.map(|incoming| incoming.part.shard);
        engine.snapshots.receiving = shards.collect();
    }
}

fn incoming<'c>(cx: &'c mut Cx<'_, Node>, from: NodeId, serial: u64) -> Option<&'c mut Incoming> {
    let incoming = cx
        .app
        .cluster
        .peers_mut()?
        .snapshots
        .incoming
        .get_mut(&from)?;
    (incoming.serial == serial).then_some(incoming)
}

/// At every tick: drops snapshots whose sender is gone or silent. One that a job is working on stays until the job
/// ends, because it has the file.
pub fn tick(node: &mut Node) {
    let (clients, Some(peers)) = (&node.clients, node.cluster.peers_mut()) else {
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
        update_receiving(&mut node.engine, &node.cluster);
    }
}

/// Records the memory that a snapshot which stays in its file will take.
fn on_size(cx: &mut Cx<'_, Node>, source: Source, bytes: usize) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let incoming = peers.snapshots.incoming.get(&source.node);
    let is_meant = |it: &&Incoming| (it.id, it.conn) == (source.id, source.conn);
    if let Some(incoming) = incoming
        .filter(is_meant)
        .filter(|it| it.unloaded_bytes.is_some())
    {
        peers.snapshots.sizes.insert(incoming.part.shard, bytes);
    }
}

/// Processes a block, or the end of the snapshot.
fn on_block(cx: &mut Cx<'_, Node>, source: Source, block: Option<Vec<u8>>) {
    let has_tiering = cx.app.config.cold_bytes_max() > 0;
    let peers = cx.app.cluster.peers_mut();
    let incoming = peers.and_then(|peers| peers.snapshots.incoming.get_mut(&source.node));
    let is_same =
        |incoming: &&mut Incoming| (incoming.id, incoming.conn) == (source.id, source.conn);
    if let Some(incoming) = incoming.filter(is_same) {
        incoming.has_ended |= block.is_none();
        incoming.idle_ticks = 0;
        if let (Some(bytes), Some(block)) = (&mut incoming.unloaded_bytes, &block) {
            *bytes = bytes.saturating_add(block.len());
            incoming.resident_bytes += match has_tiering {
                true => resident_bytes(block),
                false => block.len(),
            };
        }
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
    incoming.processed += incoming.blocks.len() as u64;
    let blocks = std::mem::take(&mut incoming.blocks);
    let unloaded = incoming.unloaded_bytes.map(|bytes| Unloaded {
        bytes,
        resident_bytes: incoming.resident_bytes,
    });
    if !fits(cx.app, shard, unloaded, &blocks) {
        if let Some(peers) = cx.app.cluster.peers_mut() {
            peers.snapshots.paused_until = peers.ticks + PAUSE_TICKS;
        }
        let error = io::Error::other("it does not fit into the memory of this process");
        return give_up(cx, from, serial, &error);
    }
    if blocks.is_empty() {
        return cx.net.defer_to_thread(
            move || worker.finish(keys),
            move |cx, built| on_built(cx, from, serial, built),
        );
    }
    let process = move || worker.process(shard, blocks).map(|()| worker);
    cx.net.defer_to_thread(process, move |cx, worker| {
        on_worker(cx, from, serial, worker);
    });
}

/// The memory that the blocks of a snapshot so far will take.
#[derive(Clone, Copy)]
struct Unloaded {
    /// Without spills.
    bytes: usize,
    /// At most, if all values are spilled that can be.
    resident_bytes: usize,
}

/// Whether the process has the memory for a snapshot, of which these `blocks` have arrived last, and for those of other
/// shards that are not loaded yet.
fn fits(node: &Node, shard: u16, unloaded: Option<Unloaded>, blocks: &[Vec<u8>]) -> bool {
    let (account, keyspace) = (&node.memory.account, &node.engine.keyspace);
    let (Some(arrived), Some(peers)) = (unloaded, node.cluster.peers()) else {
        return shard == META || !account.is_critical(0);
    };
    let freed = |shard| {
        let replica = keyspace.shard(shard);
        account.with_rounding(replica.store().memory_bytes() + replica.kept_log_bytes())
    };
    let sizes = &peers.snapshots.sizes;
    let is_pending = |other| {
        other != shard
            && (peers.snapshots.is_receiving(other) || keyspace.shard(other).awaits_file())
    };
    // The sender keeps what must stay in memory too. Its further values give way to spills, as those of this node do.
    let size = sizes.get(&shard).copied();
    let (needed, of_others) = match node.config.cold_bytes_max() {
        0 => {
            let others = sizes.iter().filter(|(other, _)| is_pending(**other));
            let others = others.map(|(&other, bytes)| bytes.saturating_sub(freed(other)));
            let needed = arrived.bytes.max(size.unwrap_or(0));
            (needed, others.fold(0, usize::saturating_add))
        }
        cold_max => {
            let stays = keyspace.cold().bytes - keyspace.shard(shard).store().cold().bytes;
            let unspilled = arrived.bytes.saturating_sub(cold_max.saturating_sub(stays));
            let resident = arrived.resident_bytes.min(size.unwrap_or(usize::MAX));
            (resident.max(unspilled), 0)
        }
    };
    let in_blocks: usize = blocks.iter().map(Vec::capacity).sum();
    needed.saturating_add(of_others)
        <= freed(shard) + in_blocks.saturating_add_signed(account.spare())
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

/// Hands a complete snapshot to its shard.
fn on_built(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64, built: io::Result<Received>) {
    let received = match built {
        Ok(received) => received,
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
        keyspace.shard_mut(shard).stage(received);
        respond(cx, source_of(from, &incoming), Response::Reply(&[]));
    }
}

fn remove(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64) -> Option<Incoming> {
    incoming(cx, from, serial)?;
    let removed = cx.app.cluster.peers_mut()?.snapshots.incoming.remove(&from);
    update_receiving(&mut cx.app.engine, &cx.app.cluster);
    removed
}

fn give_up(cx: &mut Cx<'_, Node>, from: NodeId, serial: u64, error: &io::Error) {
    log::warn!(
        "cannot receive a snapshot from {}: {error}",
        cx.app.cluster.describe(from)
    );
    if let Some(incoming) = remove(cx, from, serial) {
        respond(cx, source_of(from, &incoming), Response::Retry);
    }
}

fn respond(cx: &mut Cx<'_, Node>, source: Source, response: Response<'_>) {
    answer::respond(&mut cx.app.cluster, source.conn, source.id, response);
}
