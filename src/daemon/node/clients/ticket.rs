//! Where the reply to a request goes, if it follows later than the request.

use std::ops::RangeInclusive;

use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::{resolve, table};
use crate::order::closing::Unanswered;
use crate::reactor::id::ConnId;
use crate::wire::reply::ReplyFormat;

use super::reply_queue::Place;

/// The reply is not sent: CLIENT REPLY OFF or SKIP.
pub const SILENT: u16 = 1;
/// The reply is sent when the leader's own log has the write: CLIENT ACK LEADER.
pub const ACK_ON_LEADER: u16 = 1 << 1;
/// The reply was sent before the commit, because of [`ACK_ON_LEADER`].
pub const ANSWERED: u16 = 1 << 2;
/// The unit cannot write.
pub const READ: u16 = 1 << 3;
/// The command is a blocking one.
pub const BLOCKING: u16 = 1 << 4;
/// The reply is the kept one of an earlier attempt.
pub const REPEATED: u16 = 1 << 5;
/// The connection is closed after the reply.
pub const CLOSES: u16 = 1 << 6;
/// The unit may write, and an earlier attempt may still reach a later leader: only a committed reply is true.
pub const RETRY: u16 = 1 << 7;
/// The reply is `NOSPACE`, for a [`RETRY`] whose batch has found no space.
pub const REFUSED: u16 = 1 << 8;

/// The receiver of a reply. [`answer`](super::answer::answer) delivers replies to each, and
/// [`lost`](crate::cluster::lost) failures; the steps in between do not distinguish them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client of this node. The number of the ticket is the place among its replies.
    Client,
    /// A client of this node whose command is [blocked](super::blocked::BlockedCommand).
    Blocked,
    /// Another node, which has forwarded the request. The number of the ticket is its id there.
    Peer,
    /// A blocked client of another node. The number of the ticket is the id of that client.
    BlockedPeer,
    /// A balancer, on a connection that its clients share. The number of the ticket is the id of the request there.
    Shared,
    /// This node itself, which needs no reply.
    Node,
}

/// The place of a reply.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    /// Its receiver.
    pub origin: Origin,
    /// The connection of the client, or the link of the other node.
    pub conn: ConnId,
    /// Identifies the request within that connection; see [`Origin`].
    pub number: u64,
    /// Format of the reply.
    pub format: ReplyFormat,
    /// The command.
    pub command: CommandId,
    /// Its database.
    pub db: u8,
    /// Its shard.
    pub shard: u16,
    /// [`SILENT`] and the other flags.
    pub flags: u16,
    /// The id with which the request may be repeated.
    pub id: Option<RequestId>,
}

impl Ticket {
    /// The ticket of a request that this node makes itself.
    pub fn of_node(command: CommandId, db: u8, shard: u16) -> Ticket {
        Ticket {
            origin: Origin::Node,
            conn: ConnId::NONE,
            number: 0,
            format: ReplyFormat::Resp2,
            command,
            db,
            shard,
            flags: 0,
            id: None,
        }
    }

    /// Whether it has one of these flags.
    #[inline]
    pub fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// Its place among the replies of its client.
    #[inline]
    pub fn place(&self) -> Place {
        let spec = table::spec(self.command);
        let only_reads =
            self.has(READ) || spec.effect.is_read() || self.command == CommandId::Watch;
        let kind = if self.has(SILENT) {
            Unanswered::Harmless
        } else if resolve::removes_elements(spec) || self.is_of_client() {
            // A client that has chosen an id gets the true reply if it repeats the request, so it needs no error.
            Unanswered::Blocking
        } else if only_reads {
            Unanswered::Harmless
        } else {
            Unanswered::Write
        };
        let replies = u32::from(!self.has(SILENT));
        Place { kind, replies }
    }

    /// Whether the client has chosen the id of the request, and may send it again through another node.
    pub fn is_of_client(&self) -> bool {
        self.id.is_some_and(RequestId::is_of_client)
    }

    /// Whether a balancer repeats the request, and those that follow, if the connection is closed.
    pub fn is_of_balancer(&self) -> bool {
        self.id.is_some_and(RequestId::is_of_balancer)
    }
}

/// Identifies a request on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Requester {
    /// The connection of its client, or the link of its node.
    pub conn: ConnId,
    /// The number of its ticket; `None` for the present request of a session.
    pub number: Option<u64>,
}

impl Requester {
    /// The present request of a session.
    pub fn of_session(conn: ConnId) -> Requester {
        Requester { conn, number: None }
    }

    /// The request whose reply has this place.
    pub fn of_ticket(ticket: &Ticket) -> Requester {
        Requester {
            conn: ticket.conn,
            number: Some(ticket.number),
        }
    }

    /// All requests of a connection.
    pub fn all_of(conn: ConnId) -> RangeInclusive<Requester> {
        let number = Some(u64::MAX);
        Requester::of_session(conn)..=Requester { conn, number }
    }
}
