//! Requests that this node sends to others on behalf of its clients.

use std::rc::Rc;

use crate::command::session::RequestId;
use crate::node::clients::ticket::Ticket;
use crate::reactor::id::ConnId;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::frames;
use super::gathering::Gatherings;

/// Where the response to a request goes.
pub enum ReplyTo {
    /// To a client, unchanged.
    Client(Ticket),
    /// To the [gathering](super::gathering) with this token, as the reply to the part with this number.
    Part(u64, usize),
    /// To the running batch of this client's [atomic reads](crate::node::clients::reads).
    Reads(ConnId),
    /// To the [referral](crate::features::loans::state::Referral) with this token.
    Referral(u64),
    /// Nowhere.
    None,
}

impl ReplyTo {
    /// The client that waits for the response. `gatherings` has the client of each gathering.
    pub fn client(&self, gatherings: &Gatherings) -> Option<ConnId> {
        match self {
            ReplyTo::Client(reply) => Some(reply.conn),
            ReplyTo::Part(token, _) => gatherings.client(*token),
            ReplyTo::Reads(conn) => Some(*conn),
            ReplyTo::Referral(_) | ReplyTo::None => None,
        }
    }
}

/// A command for the leader of a shard.
pub struct ForwardedRequest {
    /// Where the response goes.
    pub reply_to: ReplyTo,
    /// The database of the command.
    pub db: u8,
    /// Format of the reply.
    pub format: ReplyFormat,
    /// [`NO_TOUCH`](super::frames::NO_TOUCH), [`ACK_ON_LEADER`](super::frames::ACK_ON_LEADER).
    pub flags: u8,
    /// The command, [encoded](super::frames::encode_args).
    pub args: Box<[u8]>,
    /// Its shard, from the time at which it is sent.
    pub shard: u16,
    /// Whether it may write, from the same time on.
    pub is_write: bool,
    /// The id with which it runs once.
    pub id: Option<RequestId>,
    /// The guard of its client's connection, if it may write or has an id.
    pub guard: Option<RequestId>,
    /// With a guard, if a balancer repeats it: the encoded numbers of all that it repeats for the same client.
    pub pipeline: Option<Rc<[u8]>>,
    /// Its [client](super::frames::Head::client).
    pub client: u64,
    /// Whether it is a read that needs an id if a write of its client follows.
    pub is_unnumbered_read: bool,
}

impl ForwardedRequest {
    /// A request without an id.
    pub fn new(reply_to: ReplyTo, db: u8, format: ReplyFormat, flags: u8, args: Args<'_>) -> Self {
        Self::encoded(reply_to, db, format, flags, frames::encode_args(args))
    }

    /// A request without an id, for an [encoded](super::messages::Message::encode) message.
    pub fn encoded(
        reply_to: ReplyTo,
        db: u8,
        format: ReplyFormat,
        flags: u8,
        args: Box<[u8]>,
    ) -> Self {
        ForwardedRequest {
            reply_to,
            db,
            format,
            flags,
            args,
            shard: 0,
            is_write: false,
            id: None,
            guard: None,
            pipeline: None,
            client: 0,
            is_unnumbered_read: false,
        }
    }
}
