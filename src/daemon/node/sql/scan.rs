//! Reading all keys of a shard for SQL, as of one moment, while other clients are served.
//!
//! ```text
//!   REPL SQL SCAN ─▶ a snapshot begins ─▶ a short block in each turn ─▶ columns ─▶ queue of batches
//!   REPL SQL FETCH ◀───────────────────────────────────────────────────────────────┘
//! ```
//!
//! It is a snapshot beside those for the disk and for other nodes. A shard has one scan at a time, and other queries
//! wait for it. So the engine reads as fast as it can, whatever the query does with the rows.
//!
//! Only long blocks are converted on another thread: a second busy thread would take the processor from clients.

pub mod state;

use std::io;
use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;

use crate::node::Node;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::store::Taker;
use state::{Converted, Scan};

/// Bytes that may wait for the engine before the next slice is taken.
const AHEAD_BYTES_MAX: usize = 1 << 20;
/// Longer blocks, which contain a long value, are converted on another thread.
const INLINE_BYTES_MAX: usize = 32 << 10;
/// The error if this node does not lead the shard, or has lost the replica in between.
pub const MOVED: &str = "TRYAGAIN another node leads the shard";
/// The error of a scan that cannot keep the old values of changed keys.
const NO_MEMORY: &str =
    "OOM the node has no memory for the old values of keys that change during the query";
/// The error of a scan whose expansion is cancelled.
const NO_SPACE: &str =
    "NOSPACE the full disk needs the space of values that were deleted during the query";
/// The error of a scan whose expansion has failed.
const UNREADABLE: &str = "ERR the node cannot read the values on its disk; its log has the cause";

/// REPL SQL FETCH: the next columns; an empty string after the last ones.
pub fn fetch(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let conn = ctx.conn;
    let Some(scan) = ctx.node.waiting.queries.scan(conn) else {
        return ctx.error("ERR no scan");
    };
    scan.is_awaited = true;
    advance(ctx.node, ctx.net, conn);
    Flow::Later(LateReply::WHEN_DONE)
}

/// Replies if the engine waits for a batch, and schedules the next slice if few batches are left.
pub fn advance(node: &mut Node, net: &mut Net<'_, Node>, conn: ConnId) {
    let Some(scan) = node.waiting.queries.scan(conn) else {
        return;
    };
    let is_idle = scan.converter.is_some() && !scan.is_scheduled;
    let has_more = !scan.shards.is_empty() || scan.expansion.is_some() && scan.loss.is_none();
    if scan.is_awaited && (!scan.batches.is_empty() || is_idle && !has_more) {
        scan.is_awaited = false;
        let result = match scan.loss {
            Some(error) => TaskResult::Error(error.to_owned()),
            None => TaskResult::Bulk(scan.batches.pop_front().unwrap_or_default()),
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
    let keyspace = &mut cx.app.engine.keyspace;
    let has_failed = |&shard: &u16| keyspace.has_snapshot_failed(shard, Taker::Query);
    if scan.is_cancelled() {
        scan.fail(keyspace, NO_SPACE);
    } else if scan.shards.iter().any(has_failed) {
        scan.fail(keyspace, NO_MEMORY);
    }
    let Some(mut converter) = scan.converter.take_if(|_| scan.loss.is_none()) else {
        return advance(cx.app, &mut cx.net, conn);
    };
    let (shard, expansion) = scan.take_next();
    let slice = cx.app.engine.next_scan_slice(shard, expansion);
    scan.shards.pop_front_if(|_| slice.is_last);
    let is_gathered = scan.shards.is_empty();
    let is_long = slice.needs_disk() || slice.bytes() > INLINE_BYTES_MAX;
    let convert = move || (converter.convert_slice(slice, is_gathered), converter);
    let enqueue = move |cx: &mut Cx<'_, Node>,
                        (converted, converter): (io::Result<Converted>, _)| {
        if let Some(scan) = cx.app.waiting.queries.scan(conn) {
            scan.converter = Some(converter);
            match converted {
                Ok(converted) => {
                    scan.batches.extend(converted.batches);
                    scan.expansion = converted.expansion;
                }
                Err(error) => {
                    log::warn!("shard {shard}: a scan for SQL has failed: {error}");
                    scan.fail(&mut cx.app.engine.keyspace, UNREADABLE);
                }
            }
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
    for &shard in &scan.shards {
        node.engine.keyspace.abandon_snapshot(shard, Taker::Query);
    }
}

/// A replica was replaced, and with it what a scan would still read.
pub fn forget(node: &mut Node, shard: u16) {
    let scans = node.waiting.queries.scans();
    for scan in scans.filter(|scan| scan.shards.contains(&shard)) {
        scan.shards.retain(|&it| it != shard);
        scan.fail(&mut node.engine.keyspace, MOVED);
    }
}
