//! Replies and messages that wait until the writes which they depend on are committed.

use crate::command::id::CommandId;
use crate::command::notification::ChangedFields;
use crate::command::op::Effect;
use crate::command::session::RequestId;
use crate::engine::keyspace::DbKey;
use crate::reactor::id::ConnId;
use crate::shared::Insertion;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::OwnedArgs;

use crate::node::pubsub::tracking::Writer;

/// The reply is not sent: CLIENT REPLY OFF or SKIP.
pub const SILENT: u16 = 1;
/// Another node forwarded the command.
pub const FORWARDED: u16 = 1 << 1;
/// The reply is sent when the leader's own log has the write: CLIENT ACK LEADER.
pub const ACK_ON_LEADER: u16 = 1 << 2;
/// That has happened.
pub const ANSWERED: u16 = 1 << 3;
/// The unit cannot write.
pub const READ: u16 = 1 << 4;
/// The command is a blocking one.
pub const BLOCKING: u16 = 1 << 5;
/// It has blocked its client.
pub const WAITED: u16 = 1 << 6;
/// The reply is the kept one of an earlier attempt.
pub const REPEATED: u16 = 1 << 7;
/// The connection is closed after the reply.
pub const CLOSES: u16 = 1 << 8;

/// Capacity that a reused batch keeps: replies, and their bytes divided by 16.
const KEPT_REPLIES_MAX: usize = 4 << 10;

/// Where the reply to a command goes.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    /// The connection of its client, or the link of the node that forwarded it.
    pub conn: ConnId,
    /// Number of the reply among those of the client, or the id of the forwarded request. With [`FORWARDED`] and
    /// [`WAITED`], the id of the client on its node.
    pub number: u64,
    /// Format of the reply.
    pub format: ReplyFormat,
    /// The command.
    pub command: CommandId,
    /// Its database.
    pub db: u8,
    /// Its shard.
    pub shard: u16,
    /// [`SILENT`], [`FORWARDED`] and the other flags.
    pub flags: u16,
    /// The id with which the command may be repeated.
    pub id: Option<RequestId>,
}

impl Ticket {
    /// Whether it has one of these flags.
    #[inline]
    pub fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// Whether the client has chosen the id of the command.
    pub fn is_of_client(&self) -> bool {
        self.id.is_some_and(RequestId::is_of_client)
    }

    /// Whether that id has a number, so that the command is repeated if the connection is closed.
    pub fn is_of_balancer(&self) -> bool {
        self.id.is_some_and(RequestId::is_of_balancer)
    }
}

/// The held replies to consecutive commands of one client.
pub struct HeldReply {
    /// Where they go.
    pub ticket: Ticket,
    /// Their number.
    pub count: u32,
    /// Where they end in [`Held::bytes`].
    pub end: usize,
    /// More about a single one.
    pub details: Option<Box<Details>>,
}

/// What few held replies need.
#[derive(Default)]
pub struct Details {
    /// The command, if it only reads: it runs again if the batch is lost.
    pub read: Option<OwnedArgs>,
    /// Long values, with their positions in the reply.
    pub shared: Vec<Insertion>,
}

/// A consequence of a unit that other clients learn of.
pub enum Notice {
    /// PUBLISH or SPUBLISH, with its arguments.
    Published(CommandId, OwnedArgs),
    /// A key was changed or missed.
    Changed(DbKey, Effect, Writer),
    /// The fields of the hash in the preceding notice.
    Fields(ChangedFields),
    /// Any key may have changed.
    AllChanged,
}

/// What waits for one batch.
#[derive(Default)]
pub struct Held {
    /// The replies, in the order of their commands.
    pub replies: Vec<HeldReply>,
    /// Their bytes.
    pub bytes: Vec<u8>,
    /// Messages and invalidations, in order.
    pub notices: Vec<Notice>,
}

impl Held {
    /// Empties it for another batch.
    pub fn clear(&mut self) {
        self.replies.clear();
        self.replies.shrink_to(KEPT_REPLIES_MAX);
        self.bytes.clear();
        self.bytes.shrink_to(16 * KEPT_REPLIES_MAX);
        self.notices.clear();
        self.notices.shrink_to(KEPT_REPLIES_MAX);
    }
}
