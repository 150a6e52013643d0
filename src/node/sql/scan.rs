//! Reading all keys of a shard for SQL, as of one moment, while other clients are served.
//!
//! ```text
//!   REPL SQL SCAN ─▶ a snapshot begins ─▶ a short block in each turn ─▶ columns ─▶ queue of batches
//!   REPL SQL FETCH ◀───────────────────────────────────────────────────────────────┘
//! ```
//!
//! It is a snapshot like those for the disk and for other nodes: one at a time per shard, and the others wait for it.
//! So the engine reads as fast as it can, whatever the query does with the rows.
//!
//! Only long blocks are converted on another thread: a second busy thread would take the processor from clients.

use std::collections::VecDeque;
use std::time::Duration;

use crate::access::user::User;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::store::columns::ColumnReader;

use crate::node::Node;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, Wait};

/// Bytes that may wait for the engine before the next slice is taken.
const AHEAD_BYTES_MAX: usize = 1 << 20;
/// Bytes of columns in one reply, or up to one block more.
const BATCH_BYTES: usize = 64 << 10;
/// Longer blocks, which contain a long value, are converted on another thread.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// The error if this node does not lead the shard, or has lost the replica in between.
pub const MOVED: &str = "TRYAGAIN another node leads the shard";

/// A scan of one shard.
pub struct Scan {
    /// The shard.
    pub shard: u16,
    /// Converts blocks, unless another thread is doing that.
    converter: Option<Converter>,
    batches: VecDeque<Vec<u8>>,
    /// Whether the snapshot has ended.
    is_complete: bool,
    is_scheduled: bool,
    /// Whether the engine waits for the next columns.
    is_awaited: bool,
    /// Whether the replica was replaced: the rest is lost.
    pub is_lost: bool,
}

struct Converter {
    parts: Vec<(ColumnReader, Selection)>,
    /// Whether each batch begins with the index of its part: a little-endian `u32`.
    is_numbered: bool,
}

impl Converter {
    /// Adds the rows of a block. Returns the batches that are full or the last ones.
    fn convert(&mut self, block: &[u8], is_last: bool) -> Vec<Vec<u8>> {
        let mut batches = Vec::new();
        for (index, (reader, selection)) in (0u32..).zip(&mut self.parts) {
            let read = reader.read(block, &|key| selection.contains(key));
            read.expect("a snapshot gathers valid blocks");
            if is_last || reader.bytes() >= BATCH_BYTES {
                batches.push(match self.is_numbered {
                    true => [&index.to_le_bytes()[..], &reader.take()].concat(),
                    false => reader.take(),
                });
            }
        }
        batches
    }
}

/// The keys that are converted.
pub struct Selection {
    /// Only those that begin with these bytes.
    pub prefix: Vec<u8>,
    /// Only this one; `None`: all.
    pub key: Option<String>,
    /// Only those that all of these users may read.
    pub users: Vec<User>,
}

impl Selection {
    fn contains(&self, key: &[u8]) -> bool {
        let only = self.key.as_ref();
        key.starts_with(&self.prefix)
            && only.is_none_or(|only| only.as_bytes() == key)
            && self.users.iter().all(|user| user.may_read(key))
    }
}

impl Scan {
    /// A scan that has begun. It has a part for each table that a query reads. `is_numbered`: each batch begins with
    /// the index of its part.
    pub fn new(shard: u16, parts: Vec<(ColumnReader, Selection)>, is_numbered: bool) -> Scan {
        Scan {
            shard,
            converter: Some(Converter { parts, is_numbered }),
            batches: VecDeque::new(),
            is_complete: false,
            is_scheduled: false,
            is_awaited: false,
            is_lost: false,
        }
    }
}

/// REPL SQL FETCH: the next columns; an empty string after the last ones.
pub fn fetch(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let conn = ctx.conn;
    let Some(scan) = ctx.node.waiting.queries.scan(conn) else {
        return ctx.error("ERR no scan");
    };
    scan.is_awaited = true;
    advance(ctx.node, ctx.net, conn);
    Flow::Wait(Wait::FOR_TASK)
}

/// Replies if the engine waits for a batch, and schedules the next slice if few batches are left.
pub fn advance(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    let Some(scan) = node.waiting.queries.scan(conn) else {
        return;
    };
    let is_idle = scan.converter.is_some() && !scan.is_scheduled;
    let has_more = !scan.is_complete && !scan.is_lost;
    if scan.is_awaited && (!scan.batches.is_empty() || is_idle && !has_more) {
        scan.is_awaited = false;
        let result = match scan.is_lost {
            true => TaskResult::Error(MOVED.to_owned()),
            false => TaskResult::Bulk(scan.batches.pop_front().unwrap_or_default()),
        };
        net.post(conn, Message::Done(result));
    }
    if is_idle && has_more && scan.batches.iter().map(Vec::len).sum::<usize>() < AHEAD_BYTES_MAX {
        scan.is_scheduled = true;
        net.call_later(Duration::ZERO, move |cx| take_slice(cx, conn));
    }
}

fn take_slice(cx: &mut Cx<'_, Node>, conn: ConnId) {
    let Some(scan) = cx.app.waiting.queries.scan(conn) else {
        return;
    };
    scan.is_scheduled = false;
    let Some(mut converter) = scan.converter.take_if(|_| !scan.is_lost) else {
        return advance(cx.app, &mut cx.net, conn);
    };
    let (block, is_last) = cx.app.engine.keyspace.next_scan_block(scan.shard);
    scan.is_complete = is_last;
    let is_long = block.len() > INLINE_BYTES_MAX;
    let convert = move || (converter.convert(&block, is_last), converter);
    let enqueue = move |cx: &mut Cx<'_, Node>, (batches, converter): (Vec<Vec<u8>>, Converter)| {
        if let Some(scan) = cx.app.waiting.queries.scan(conn) {
            scan.converter = Some(converter);
            scan.batches.extend(batches);
        }
        advance(cx.app, &mut cx.net, conn);
    };
    match is_long {
        true => cx.net.defer_to_thread(convert, enqueue),
        false => enqueue(cx, convert()),
    }
}

/// Ends a scan that may be incomplete.
pub fn abandon(node: &mut Node, scan: &Scan) {
    if !scan.is_complete && !scan.is_lost {
        node.engine.keyspace.abandon_snapshot(scan.shard);
    }
}

/// A replica was replaced, and with it what a scan would still read.
pub fn forget(node: &mut Node, shard: u16) {
    let scans = node.waiting.queries.scans();
    let on_shard = scans.filter(|scan| scan.shard == shard && !scan.is_complete);
    on_shard.for_each(|scan| scan.is_lost = true);
}
