//! Reading all keys of a shard for SQL, as of one moment, while other clients are served.
//!
//! ```text
//!   REPL SQL SCAN ─▶ a reader begins ─▶ a short block in each turn ─▶ columns ─▶ queue of batches
//!   REPL SQL FETCH ◀─────────────────────────────────────────────────────────────┘
//! ```
//!
//! It has a [reader](crate::engine::readers) beside those for the disk and for other nodes. A shard has one scan at a
//! time, and other queries wait for it. So the engine reads as fast as it can, whatever the query does with the rows.

pub mod columns;

use std::collections::VecDeque;

use crate::engine::readers::{Delivery, ReadError, ReaderId};
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;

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

/// A scan of shards whose snapshots have begun together.
pub struct Scan {
    /// Its reader.
    pub reader: ReaderId,
    /// The columns that the SQL engine has not fetched.
    batches: VecDeque<Vec<u8>>,
    /// Whether the SQL engine waits for the next columns.
    is_awaited: bool,
    /// How the reader has ended.
    end: Option<Result<(), &'static str>>,
}

impl Scan {
    /// Begins to read ahead.
    pub fn begin(engine: &mut Engine, reader: ReaderId) -> Scan {
        engine.pull(reader, 0);
        Scan {
            reader,
            batches: VecDeque::new(),
            is_awaited: false,
            end: None,
        }
    }

    /// Replies if the SQL engine waits for a batch, and pulls the next slice.
    fn advance(&mut self, engine: &mut Engine, net: &mut Net<'_, Node>, conn: ConnId) {
        let has_reply = !self.batches.is_empty() || self.end.is_some();
        if self.is_awaited && has_reply {
            self.is_awaited = false;
            let result = match self.end {
                Some(Err(error)) => TaskResult::Error(error.to_owned()),
                _ => TaskResult::Bulk(self.batches.pop_front().unwrap_or_default()),
            };
            net.post(conn, Message::Done(result));
        }
        engine.pull(self.reader, self.batches.iter().map(Vec::len).sum());
    }
}

/// REPL SQL FETCH: the next columns; an empty string after the last ones.
pub fn fetch(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let Some(scan) = ctx.node.waiting.queries.scan(ctx.conn) else {
        return ctx.error("ERR no scan");
    };
    scan.is_awaited = true;
    scan.advance(&mut ctx.node.engine, ctx.net, ctx.conn);
    Flow::Later(LateReply::WHEN_DONE)
}

/// Takes what the reader of a scan has delivered.
pub fn on_delivery(cx: &mut Cx<'_, Node>, reader: ReaderId, delivery: Delivery) {
    let Some((conn, scan)) = cx.app.waiting.queries.scan_of(reader) else {
        return;
    };
    match delivery {
        Ok(output) => {
            scan.batches.extend(output.blocks);
            scan.end = output.is_last.then_some(Ok(()));
        }
        Err(error) => scan.end = Some(Err(error_text(&error))),
    }
    scan.advance(&mut cx.app.engine, &mut cx.net, conn);
}

fn error_text(error: &ReadError) -> &'static str {
    match error {
        ReadError::Replaced => MOVED,
        ReadError::NoMemory => NO_MEMORY,
        ReadError::NoSpace => NO_SPACE,
        ReadError::Unreadable(cause) => {
            log::warn!("a scan for SQL has failed: {cause}");
            UNREADABLE
        }
    }
}
