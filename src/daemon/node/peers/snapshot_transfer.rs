//! Snapshots that are sent to and received from other nodes.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use crate::directory::files::{self, Files};
use crate::disk::snapshot_file::write::SnapshotWriter;
use crate::engine::readers::ReaderId;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::shard::meta::{Meta, Part, split_block};
use crate::shard::recovery::{Received, Recovery};
use crate::shard::state::AppliedState;
use crate::store::HashSeed;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::NodeId;

/// Most keys for which memory is reserved before they have arrived.
const RESERVED_KEYS_MAX: u64 = 1 << 20;

/// Progress of a snapshot that is being sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Blocks are being read.
    Reading,
    /// The last block was sent.
    Sent,
    /// The follower has everything in memory and on disk; Raft continues from there.
    Staged,
}

/// A snapshot that is being sent.
pub struct Outgoing {
    /// Its id on the link.
    pub id: u64,
    /// The shard.
    pub shard: u16,
    /// The replica that receives it.
    pub to: u64,
    /// Its description.
    pub part: Part,
    /// Its progress.
    pub stage: Stage,
    /// The length of each block that was sent, and that the receiver has not processed.
    pub ahead: VecDeque<usize>,
    /// Blocks that the receiver has processed.
    pub acknowledged: u64,
    /// The reader of its blocks.
    pub reader: ReaderId,
    /// When the receiver last responded.
    pub active: Nanos,
}

/// A snapshot that is being received.
pub struct Incoming {
    /// Its number on this node: the ids of a sender start again when it restarts.
    pub serial: u64,
    /// Its id on the link.
    pub id: u64,
    /// The link.
    pub conn: ConnId,
    /// Its description.
    pub part: Part,
    /// Blocks that wait for the worker.
    pub blocks: Vec<Vec<u8>>,
    /// Blocks given to the worker.
    pub processed: u64,
    /// If the snapshot is kept in its file only: the memory that its blocks so far will take, in bytes.
    pub unloaded_bytes: Option<usize>,
    /// The part of that memory that no spill can free, at most.
    pub resident_bytes: usize,
    /// Whether the last block has arrived.
    pub has_ended: bool,
    /// Ticks for which the worker has waited for a block.
    pub idle_ticks: u32,
    /// The worker, unless a job holds it.
    pub worker: Option<Worker>,
}

/// The sender of a snapshot, its link, and the id of the snapshot there.
#[derive(Clone, Copy)]
pub struct Source {
    /// The sender.
    pub node: NodeId,
    /// Its link.
    pub conn: ConnId,
    /// The id of the snapshot.
    pub id: u64,
}

/// A part of a snapshot on a link.
pub enum Frame {
    /// Its description, which comes first.
    Begin(Meta),
    /// The bytes of memory that it takes on its sender.
    Size(usize),
    /// A block of keys.
    Block(Vec<u8>),
    /// No block follows.
    End,
}

/// Snapshots on their way: one is sent at a time, and one is received from each node.
#[derive(Default)]
pub struct SnapshotTransfers {
    /// The one that is being sent.
    pub outgoing: Option<Outgoing>,
    /// Number of snapshots sent so far.
    pub sent: u64,
    /// The frames that have arrived in this turn, in their order.
    pub arrived: Vec<(Source, Frame)>,
    /// The snapshots that are being received, by sender.
    pub incoming: BTreeMap<NodeId, Incoming>,
    /// Number of snapshots received so far.
    pub received: u64,
    /// The tick until which none is accepted, because the last one did not fit into the memory.
    pub paused_until: u64,
    /// By shard: the bytes of memory that the last snapshot for it has taken on its sender.
    pub sizes: BTreeMap<u16, usize>,
}

impl SnapshotTransfers {
    /// Whether a snapshot of a shard is being received.
    pub fn is_receiving(&self, shard: u16) -> bool {
        let mut incoming = self.incoming.values();
        incoming.any(|incoming| incoming.part.shard == shard)
    }
}

/// Builds a shard from the blocks of a snapshot: in memory, in a file, or both.
pub struct Worker {
    applied: AppliedState,
    recovery: Option<Box<Recovery>>,
    writer: Option<SnapshotWriter>,
    keys: u64,
}

impl Worker {
    /// A worker for the one shard in `meta`; without `files` it builds the shard in memory only, without the `seed`
    /// of its hash tables in a file only. That file gets the version `format`.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn new(
        files: Option<&Files>,
        seed: Option<HashSeed>,
        meta: &Meta,
        format: u16,
    ) -> io::Result<Worker> {
        let part = &meta.parts[0];
        let recovery = seed.map(|seed| {
            let mut recovery = Box::new(Recovery::new(part.shard, seed));
            recovery.begin_load(part, part.keys.min(RESERVED_KEYS_MAX) as usize);
            recovery
        });
        let create = |files: &Files| {
            let name = files::snapshot_name(part.shard, part.applied.index);
            let (disk, key) = (Arc::clone(&files.disk), files.active_key());
            let entropy = &mut (files.entropy)();
            SnapshotWriter::create_with(disk, &name, key, entropy, &meta.encode(), (format, 0))
        };
        Ok(Worker {
            applied: part.applied,
            recovery,
            writer: files.map(create).transpose()?,
            keys: 0,
        })
    }

    /// Processes blocks.
    ///
    /// # Errors
    /// A block is malformed, or the file cannot be written.
    pub fn process(&mut self, shard: u16, blocks: Vec<Vec<u8>>) -> io::Result<()> {
        failpoint::reach(Point::BlocksReceived);
        for block in blocks {
            if let Some(recovery) = &mut self.recovery {
                self.keys += recovery.load(&block).map_err(io::Error::other)? as u64;
            }
            if let Some(writer) = &mut self.writer {
                for (tag, block) in split_block(shard, block) {
                    writer.block(tag, &block)?;
                }
            }
        }
        Ok(())
    }

    /// Publishes the file. Returns the shard.
    ///
    /// # Errors
    /// Keys are missing, or the file cannot be written.
    pub fn finish(mut self, keys: u64) -> io::Result<Received> {
        if self.recovery.is_some() && self.keys != keys {
            let text = format!("received {} of {keys} keys", self.keys);
            return Err(io::Error::other(text));
        }
        if let Some(writer) = self.writer.take() {
            writer.finish()?;
        }
        let in_file = Received::InFile(self.applied);
        Ok(self.recovery.map_or(in_file, Received::Loaded))
    }
}
