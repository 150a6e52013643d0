//! Sends all keys as an RDB file, for `redis-cli --rdb`, while other clients are served.
//!
//! ```text
//!   snapshots of all shards begin ─▶ a slice per turn ─▶ converted on another thread ─▶ $EOF:mark, the file, mark
//! ```
//!
//! The file has the committed keys of this node's replicas at one moment, once they have
//! [caught up](crate::cluster::replicas::catch_up). It is not written to the disk. Other snapshots of these shards wait
//! meanwhile, so a client that does not read is disconnected.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;

use super::Node;
use super::clients::message::{Message, TaskResult};
use crate::directory::expansion::{Expanded, Expansion, Slice};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::store::Entry;
use crate::store::Taker;
use crate::store::cold::blocks::ChunkedLength;
use crate::store::databases;
use crate::store::gatherer::{Gatherer, key_of};
use crate::store::long_dump::LongDump;
use crate::wire::rdb::file::Encoder;
use crate::wire::rdb::write::Dialect;

/// Unread bytes at which the next slice waits.
const AHEAD_BYTES_MAX: usize = 512 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Time after which a client that reads nothing is disconnected.
const STALL_NANOS_MAX: Nanos = 30_000_000_000;

/// Converts the blocks of snapshots.
struct Converter {
    gatherer: Gatherer,
    /// The key with chunks that is being written. It is not gathered.
    long: Option<LongDump>,
    /// Those of the next such keys.
    lengths: VecDeque<ChunkedLength>,
    encoder: Encoder,
    /// How far the times of the store are ahead of the clock.
    ahead_ms: u64,
}

impl Converter {
    fn convert(&mut self, blocks: &[Vec<u8>], is_last: bool) {
        for block in blocks {
            let read = databases::read_block(block, &mut |db, key, entry| {
                self.add(db, key, entry);
                true
            });
            read.expect("a snapshot gathers valid blocks");
        }
        if is_last {
            (self.gatherer).finish(&mut encoding(&mut self.encoder, self.ahead_ms));
        }
    }

    fn add(&mut self, db: u8, key: &[u8], entry: Entry<'_>) {
        let next = || Some(LongDump::new(self.lengths.pop_front()?, self.ahead_ms));
        if let Some(mut long) = self.long.take().or_else(next) {
            let is_last = long.add(db, key, entry, &mut self.encoder);
            self.long = (!is_last).then_some(long);
        } else {
            let encode = &mut encoding(&mut self.encoder, self.ahead_ms);
            let added = self.gatherer.add((db, key), entry, encode);
            added.expect("a snapshot begins each collection");
        }
    }
}

/// Gives whole keys to an encoder.
fn encoding(encoder: &mut Encoder, ahead_ms: u64) -> impl FnMut(u8, &[u8], Entry<'_>) {
    move |db, key, entry| {
        let mut key = key_of(db, key, entry);
        key.expire_earlier(ahead_ms);
        encoder.key(&key);
    }
}

/// A file that is being sent.
struct Transfer {
    conn: ConnId,
    mark: String,
    /// `None` after the last key.
    converter: Option<Converter>,
    /// The expansion of the shard that is being read, if it has stubs.
    expansion: Option<Box<Expansion>>,
    /// Why a cold value could not be read.
    error: Option<io::Error>,
    /// Converted bytes that are not written yet.
    unsent: Bytes,
    written_at: Nanos,
}

/// Checks that this node has a replica of every shard, and knows its leader.
///
/// # Errors
/// The reply to the client.
pub fn check_replicas(node: &Node) -> Result<(), String> {
    let keyspace = &node.engine.keyspace;
    // A replica that knows no leader may be far behind, and a new one is empty until it has received a snapshot.
    let is_unfit = |&shard: &u16| {
        let is_empty = !keyspace.is_leader(shard) && keyspace.applied(shard) == 0;
        keyspace.is_absent(shard) || is_empty || keyspace.leader(shard).is_none()
    };
    match (0..keyspace.count()).find(is_unfit) {
        Some(shard) => Err(format!(
            "ERR this node has no current replica of shard {shard}; marline export saves every shard"
        )),
        None => Ok(()),
    }
}

/// Whether no other snapshot is being taken.
pub fn can_begin(node: &Node) -> bool {
    let keyspace = &node.engine.keyspace;
    node.waiting.dump.is_none()
        && !(0..keyspace.count()).any(|shard| keyspace.is_snapshotting(shard, Taker::Saver))
}

/// Begins the snapshots of all shards for a client, which [`can_begin`] must allow. [`send`] or [`cancel`] follows.
///
/// # Errors
/// The reply to the client.
pub fn begin_snapshots(node: &mut Node, conn: ConnId) -> Result<(), String> {
    check_replicas(node)?;
    let keyspace = &node.engine.keyspace;
    let steps = |shard| keyspace.ledger(shard).committed().steps();
    if (0..node.owners().shards()).any(|it| steps(it) != steps(0)) {
        // The keys of a step would be missing, or be there twice.
        return Err(
            "TRYAGAIN keys are moving between shards; marline export saves every key".to_owned(),
        );
    }
    let shards = 0..keyspace.count();
    for shard in shards.clone() {
        node.engine.keyspace.begin_snapshot(shard);
    }
    node.waiting.dump = Some((conn, shards.collect()));
    Ok(())
}

/// Ends the snapshots for a client, if it has any.
pub fn cancel(node: &mut Node, conn: ConnId) {
    if shards_of(node, conn).is_some() {
        abandon(node, None);
    }
}

/// Starts to send the file to a client that waits for a task, and whose snapshots have begun.
pub fn send(cx: &mut Cx<'_, Node>, conn: ConnId, dialect: Dialect) {
    let node = &mut *cx.app;
    let mut encoder = Encoder::new(dialect);
    let libraries = node.scripts.functions.libraries().values();
    libraries.for_each(|code| encoder.library(code));
    let mark: String = (0..4)
        .map(|_| format!("{:010x}", cx.net.random() >> 24))
        .collect();
    let transfer = Transfer {
        conn,
        unsent: format!("$EOF:{mark}\r\n").into(),
        mark,
        converter: Some(Converter {
            gatherer: Gatherer::default(),
            long: None,
            lengths: VecDeque::new(),
            encoder,
            ahead_ms: node.engine.time().ahead_ms,
        }),
        expansion: None,
        error: None,
        written_at: cx.net.now(),
    };
    advance(cx, transfer);
}

/// Why a transfer cannot be completed.
fn failure(cx: &Cx<'_, Node>, transfer: &Transfer) -> Option<String> {
    if let Some(error) = &transfer.error {
        return Some(error.to_string());
    }
    let shards = shards_of(cx.app, transfer.conn);
    let has_failed = |&shard: &u16| {
        cx.app
            .engine
            .keyspace
            .has_snapshot_failed(shard, Taker::Saver)
    };
    let reason = if transfer.converter.is_some() && shards.is_none() {
        Some("a replica was replaced")
    } else if shards.into_iter().flatten().any(has_failed) {
        Some("no memory for the old values of changed keys")
    } else if (transfer.expansion.as_ref()).is_some_and(|it| it.is_cancelled()) {
        Some("the full disk needs the space of deleted values")
    } else {
        let is_stalled = cx.net.now().saturating_sub(transfer.written_at) > STALL_NANOS_MAX;
        is_stalled.then_some("it has read nothing for 30 s")
    };
    reason.map(str::to_owned)
}

/// Writes what is converted, or converts the next slice.
fn advance(cx: &mut Cx<'_, Node>, mut transfer: Transfer) {
    let conn = transfer.conn;
    let failure = failure(cx, &transfer);
    if failure.is_some() || cx.app.clients.get(conn).is_none() {
        cancel(cx.app, conn);
        if let (Some(client), Some(reason)) = (cx.app.clients.get(conn), failure) {
            log::warn!(
                "closing client {} during SYNC: {reason}",
                client.connection.peer
            );
        }
        return cx.net.abort(conn);
    }
    if !transfer.unsent.is_empty() {
        let is_full = cx.net.out_len_of(conn) >= AHEAD_BYTES_MAX;
        if !is_full {
            let piece = transfer
                .unsent
                .split_to(transfer.unsent.len().min(AHEAD_BYTES_MAX));
            cx.net.write_to(conn, &piece);
            transfer.written_at = cx.net.now();
        }
        let pause = if is_full {
            POLL_INTERVAL
        } else {
            Duration::ZERO
        };
        cx.net.call_later(pause, move |cx| advance(cx, transfer));
        return;
    }
    convert_slice(cx, transfer);
}

/// Converts the next slice on another thread, or ends the file.
fn convert_slice(cx: &mut Cx<'_, Node>, mut transfer: Transfer) {
    let (Some(mut converter), Some((_, shards))) =
        (transfer.converter.take(), &mut cx.app.waiting.dump)
    else {
        return cx.net.post(transfer.conn, Message::Done(TaskResult::Sent));
    };
    let expansion = transfer.expansion.take();
    let shard = expansion.as_ref().map(|it| it.shard());
    let slice =
        (shard.or(shards.front().copied())).map(|it| cx.app.engine.next_slice(it, expansion));
    match &slice {
        Some(slice) => drop(shards.pop_front_if(|_| slice.is_last)),
        None => cx.app.waiting.dump = None,
    }
    let convert = move || {
        match slice.map(Slice::expand) {
            Some(Ok(Expanded {
                blocks,
                lengths,
                expansion,
            })) => {
                converter.lengths.extend(lengths);
                converter.convert(&blocks, false);
                transfer.unsent = converter.encoder.take().into();
                (transfer.converter, transfer.expansion) = (Some(converter), expansion);
            }
            Some(Err(error)) => transfer.error = Some(error),
            None => {
                converter.convert(&[], true);
                let mut bytes = converter.encoder.finish();
                bytes.extend_from_slice(transfer.mark.as_bytes());
                transfer.unsent = bytes.into();
            }
        }
        transfer
    };
    cx.net.defer_to_thread(convert, |cx, mut transfer| {
        transfer.written_at = cx.net.now();
        advance(cx, transfer);
    });
}

/// The shards that are still to be read for this client.
fn shards_of(node: &Node, conn: ConnId) -> Option<&VecDeque<u16>> {
    let dump = node.waiting.dump.as_ref();
    dump.filter(|(of, _)| *of == conn).map(|(_, shards)| shards)
}

/// Ends the snapshots, except that of a replica that was replaced.
fn abandon(node: &mut Node, replaced: Option<u16>) {
    let shards = node
        .waiting
        .dump
        .take()
        .into_iter()
        .flat_map(|(_, shards)| shards);
    for shard in shards.filter(|&shard| Some(shard) != replaced) {
        node.engine.keyspace.abandon_snapshot(shard, Taker::Saver);
    }
}

/// A replica was replaced, and with it the keys that the file would still get.
pub fn forget(node: &mut Node, shard: u16) {
    let dump = node.waiting.dump.as_ref();
    if dump.is_some_and(|(_, shards)| shards.contains(&shard)) {
        abandon(node, Some(shard));
    }
}
