//! Sends all keys as an RDB file, for `redis-cli --rdb`, while other clients are served.
//!
//! ```text
//!   a reader of all shards begins ─▶ a slice per turn ─▶ converted on another thread ─▶ $EOF:mark, the file, mark
//! ```
//!
//! The file has the committed keys of this node's replicas at one moment, once they have
//! [caught up](crate::cluster::replicas::catch_up). It is not written to the disk. Other snapshots of these shards wait
//! meanwhile, so a client that does not read is disconnected.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::clients::message::{Message, TaskResult};
use super::{Engine, Node, Waiting};
use crate::engine::readers::{Consumer, Converter, Delivery, ReaderId};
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

/// Unread bytes at which the next piece waits.
const UNREAD_BYTES_MAX: usize = Consumer::Client.backlog_bytes_max();
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Time after which a client that reads nothing is disconnected.
const STALL_NANOS_MAX: Nanos = 30_000_000_000;

/// Converts the blocks of snapshots.
struct RdbFile {
    gatherer: Gatherer,
    /// The key with chunks that is being written. It is not gathered.
    long: Option<LongDump>,
    /// Those of the next such keys.
    lengths: VecDeque<ChunkedLength>,
    encoder: Encoder,
    /// How far the times of the store are ahead of the clock.
    ahead_ms: u64,
}

impl Converter for RdbFile {
    fn convert(
        &mut self,
        blocks: &[Vec<u8>],
        lengths: Vec<ChunkedLength>,
        is_last: bool,
    ) -> Vec<Vec<u8>> {
        self.lengths.extend(lengths);
        for block in blocks {
            let read = databases::read_block(block, &mut |db, key, entry| {
                self.add(db, key, entry);
                true
            });
            read.expect("a snapshot gathers valid blocks");
        }
        if !is_last {
            return vec![self.encoder.take()];
        }
        (self.gatherer).finish(&mut encoding(&mut self.encoder, self.ahead_ms));
        let encoder = std::mem::replace(&mut self.encoder, Encoder::new(Dialect::Redis));
        vec![encoder.finish()]
    }
}

impl RdbFile {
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
pub struct Dump {
    conn: ConnId,
    reader: ReaderId,
    /// The random text that precedes the file, and marks its end.
    mark: String,
    /// Converted bytes that are not written yet.
    unsent: Bytes,
    /// Whether these are the last ones.
    is_read: bool,
    written_at: Nanos,
}

/// Checks that this node has a replica of every shard, and knows its leader.
///
/// # Errors
/// The reply to the client.
pub fn check_replicas(engine: &Engine) -> Result<(), String> {
    let keyspace = &engine.keyspace;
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
pub fn can_begin(engine: &Engine, waiting: &Waiting) -> bool {
    let keyspace = &engine.keyspace;
    waiting.dump.is_none()
        && !(0..keyspace.count()).any(|shard| keyspace.is_snapshotting(shard, Taker::Saver))
}

/// Begins the snapshots of all shards for a client, which [`can_begin`] must allow. [`send`] or [`cancel`] follows.
///
/// # Errors
/// The reply to the client.
pub fn begin_snapshots(node: &mut Node, conn: ConnId) -> Result<(), String> {
    check_replicas(&node.engine)?;
    let keyspace = &node.engine.keyspace;
    let steps = |shard| keyspace.ledger(shard).committed().steps();
    if (0..node.engine.owners().shards()).any(|it| steps(it) != steps(0)) {
        // The keys of a step would be missing, or be there twice.
        return Err(
            "TRYAGAIN keys are moving between shards; marline export saves every key".to_owned(),
        );
    }
    let shards: VecDeque<u16> = (0..keyspace.count()).collect();
    for &shard in &shards {
        node.engine.keyspace.begin_snapshot(shard);
    }
    let client = node.clients.get(conn);
    let mut encoder = Encoder::new(match client.is_some_and(|it| it.modes.reads_valkey_dumps) {
        true => Dialect::Valkey,
        false => Dialect::Redis,
    });
    for code in node.scripts.functions.libraries().values() {
        encoder.library(code);
    }
    let file = RdbFile {
        gatherer: Gatherer::default(),
        long: None,
        lengths: VecDeque::new(),
        encoder,
        ahead_ms: node.engine.time().ahead_ms,
    };
    node.waiting.dump = Some(Dump {
        conn,
        reader: node
            .engine
            .begin_reader(Consumer::Client, shards, Some(Box::new(file))),
        mark: String::new(),
        unsent: Bytes::new(),
        is_read: false,
        written_at: 0,
    });
    Ok(())
}

/// Ends the snapshots for a client, if it has any.
pub fn cancel(engine: &mut Engine, waiting: &mut Waiting, conn: ConnId) {
    if let Some(dump) = waiting.dump.take_if(|it| it.conn == conn) {
        engine.cancel_reader(dump.reader);
    }
}

/// Starts to send the file whose snapshots have begun. Its client waits for a task.
pub fn send(cx: &mut Cx<'_, Node>) {
    let dump = cx
        .app
        .waiting
        .dump
        .as_mut()
        .expect("its snapshots have begun");
    dump.mark = (0..4)
        .map(|_| format!("{:010x}", cx.net.random() >> 24))
        .collect();
    dump.unsent = format!("$EOF:{}\r\n", dump.mark).into();
    dump.written_at = cx.net.now();
    let reader = dump.reader;
    advance(cx, reader);
}

/// Takes what the reader has delivered.
pub fn on_delivery(cx: &mut Cx<'_, Node>, reader: ReaderId, delivery: Delivery) {
    let Some(dump) = cx
        .app
        .waiting
        .dump
        .as_mut()
        .filter(|it| it.reader == reader)
    else {
        return;
    };
    let conn = dump.conn;
    let mut output = match delivery {
        Ok(output) => output,
        Err(error) => return disconnect(cx, conn, &error.to_string()),
    };
    assert!(
        dump.unsent.is_empty(),
        "a slice is pulled after the one before is written"
    );
    let mut bytes = output
        .blocks
        .pop()
        .expect("the converter returns one block");
    if output.is_last {
        bytes.extend_from_slice(dump.mark.as_bytes());
    }
    dump.unsent = bytes.into();
    dump.is_read = output.is_last;
    dump.written_at = cx.net.now();
    advance(cx, reader);
}

/// Writes a piece of what is converted, pulls the next slice, or ends the file.
fn advance(cx: &mut Cx<'_, Node>, reader: ReaderId) {
    let Some(dump) = cx
        .app
        .waiting
        .dump
        .as_mut()
        .filter(|it| it.reader == reader)
    else {
        return;
    };
    let conn = dump.conn;
    if cx.app.clients.get(conn).is_none() {
        return cancel(&mut cx.app.engine, &mut cx.app.waiting, conn);
    }
    if cx.net.now().saturating_sub(dump.written_at) > STALL_NANOS_MAX {
        return disconnect(cx, conn, "it has read nothing for 30 s");
    }
    if dump.unsent.is_empty() {
        if !dump.is_read {
            return cx.app.engine.pull(reader, 0);
        }
        cx.app.waiting.dump = None;
        return cx.net.post(conn, Message::Done(TaskResult::Sent));
    }
    let unread_bytes = cx.net.out_len_of(conn);
    let pause = if unread_bytes < UNREAD_BYTES_MAX {
        let piece = dump
            .unsent
            .split_to(dump.unsent.len().min(UNREAD_BYTES_MAX));
        cx.net.write_to(conn, &piece);
        dump.written_at = cx.net.now();
        Duration::ZERO
    } else {
        // With this backlog only an error is delivered. A full disk must not wait for a slow client.
        cx.app.engine.pull(reader, unread_bytes);
        POLL_INTERVAL
    };
    cx.net.call_later(pause, move |cx| advance(cx, reader));
}

/// Closes the client: an error cannot follow a part of the file.
fn disconnect(cx: &mut Cx<'_, Node>, conn: ConnId, reason: &str) {
    cancel(&mut cx.app.engine, &mut cx.app.waiting, conn);
    if let Some(client) = cx.app.clients.get(conn) {
        log::warn!(
            "closing client {} during SYNC: {reason}",
            client.connection.peer
        );
    }
    cx.net.abort(conn);
}
