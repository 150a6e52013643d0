//! The replies that a client waits for, and the limits on them.

use crate::node::stats::arrivals::Arrivals;
use crate::order::Order;
use crate::order::closing::Pipeline;
use crate::testing::buggify::{self, Size};

use super::reply_queue::{Place, ReplyQueue};
use super::spread::{Mixing, Spread};
use super::ticket::Ticket;

/// Commands of one client that may be pending.
const PENDING_MAX: usize = 4_096;
/// Bytes of their requests and replies.
const PENDING_BYTES_MAX: usize = 1 << 20;
/// They take at most this part of `maxmemory`: a follower has each in several buffers, and evicts nothing for them.
const PENDING_DIVISOR: usize = 128;
/// The same at least, however low `maxmemory` is.
const PENDING_BYTES_MIN: usize = 128 << 10;
/// Expected length of the first reply to a forwarded read, in bytes.
const UNKNOWN_REPLY_BYTES: usize = 64 << 10;
/// Minimum expected length of such replies, in bytes: a long one may follow many short ones.
const REPLY_BYTES_MIN: usize = 1 << 10;

/// Replies that a client waits for.
#[derive(Debug, Default)]
pub struct PendingReplies {
    /// Number of commands without a reply.
    pub count: u32,
    /// Whether one of them may write, or see uncommitted writes.
    pub has_writes: bool,
    /// Bytes of their requests and, estimated, of the replies to reads among them.
    pub bytes: usize,

    /// Expected length of the reply to a forwarded read, according to the last ones.
    pub forwarded_reply_bytes: Option<usize>,
    /// When their requests arrived.
    pub arrivals: Arrivals,
    /// Their order.
    pub queue: ReplyQueue,
    /// The reply to a WAIT in a cluster, which CLIENT UNBLOCK can send earlier.
    pub wait: Option<Ticket>,
    /// When the next unit may start or be forwarded.
    pub order: Order,
    /// No forwarded request before this position in the routes is one of its reads without a number.
    pub first_unnumbered: u64,
    /// Whether the requests that have not begun are dropped: the client has left during a blocking command.
    pub drops_input: bool,
    /// The database that a forwarded transaction selects if it runs.
    pub selected: Option<u8>,
    /// The shards that keep watches of the forwarded transaction, but do not execute it.
    pub watching: Box<[u16]>,
    /// Their shards.
    pub spread: Spread,
    /// Whether its reads across shards alternate with writes.
    pub mixing: Mixing,
    /// Whether the session waits for a [`Message::Drained`](super::message::Message::Drained).
    pub notify_when_drained: bool,
    /// The requests that it has sent without waiting for a reply, including the answered ones.
    pub pipeline: Pipeline,
    /// Whether its session keeps input that has not started. False while that session runs.
    pub has_kept_input: bool,
    /// The errors that precede the [end of its connection](super::closing). Once they exist, it gets nothing else.
    pub last_replies: Option<Vec<u8>>,
    /// Replies that the front end of the client has to convert; `None` if they are sent as they are.
    pub unconverted: Option<Unconverted>,
}

/// Replies that a front end has to convert.
#[derive(Debug, Default)]
pub struct Unconverted {
    /// The replies.
    pub bytes: Vec<u8>,
    /// The length of the replies that it has decoded, and keeps until its response is complete.
    pub decoded_bytes: usize,
    /// The length of `bytes` at which the client is closed.
    pub bytes_max: usize,
}

impl PendingReplies {
    /// Whether no further command may run before these replies are sent.
    #[inline]
    pub fn is_full(&self, maxmemory: usize) -> bool {
        let count_max = buggify::size(Size::PendingReplies, PENDING_MAX);
        let bytes_max = match maxmemory {
            0 => PENDING_BYTES_MAX,
            _ => (maxmemory / PENDING_DIVISOR).clamp(PENDING_BYTES_MIN, PENDING_BYTES_MAX),
        };
        self.count as usize >= count_max || self.bytes >= bytes_max
    }

    /// Keeps a reply until the pending ones before it are sent.
    pub fn keep_behind(&mut self, reply: &[u8]) {
        let number = self.queue.assign(Place::HARMLESS);
        self.queue.keep(number, reply);
        self.bytes += reply.len() + size_of::<Vec<u8>>();
    }

    /// Expected length of the reply to a forwarded read: this node does not know the value.
    pub fn expected_reply_bytes(&self) -> usize {
        let expected = self.forwarded_reply_bytes.unwrap_or(UNKNOWN_REPLY_BYTES);
        expected.max(REPLY_BYTES_MIN)
    }

    /// Notes the length of such a reply. Shorter ones lower the expectation slowly.
    pub fn on_forwarded_reply(&mut self, bytes: usize) {
        let expected = self.forwarded_reply_bytes.unwrap_or_default();
        self.forwarded_reply_bytes = Some(bytes.max(expected - expected / 8));
    }
}
