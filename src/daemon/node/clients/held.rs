//! Replies and messages that wait until the writes which they depend on are committed.

use std::sync::Arc;

use crate::command::id::CommandId;
use crate::command::notification::ChangedFields;
use crate::command::op::Effect;
use crate::engine::keyspace::DbKey;
use crate::node::pubsub::tracking::Writer;
use crate::order::outcome::Outcome;
use crate::shared::Insertion;
use crate::wire::request::OwnedArgs;

use super::ticket::Ticket;
use super::transaction::Watcher;

/// Capacity that a reused batch keeps: replies, and their bytes divided by 16.
const KEPT_REPLIES_MAX: usize = 4 << 10;

/// The held replies to consecutive commands of one client.
pub struct HeldReply {
    /// Where they go.
    pub ticket: Ticket,
    /// Their number.
    pub count: u32,
    /// Their outcome, if the batch is committed.
    pub outcome: Outcome,
    /// Where they end in [`Held::bytes`].
    pub end: usize,
    /// More about a single one.
    pub details: Option<Box<Details>>,
}

impl HeldReply {
    /// Its unit, if that can run again.
    pub fn again(&self) -> Option<&Again> {
        self.details.as_ref()?.again.as_ref()
    }
}

/// A unit that runs again if its batch is lost. Plain writes do not: their copy would cost each of them time.
pub enum Again {
    /// A command or script that only reads.
    Read(OwnedArgs),
    /// WATCH, with its client and its keys.
    Watch(Watcher, OwnedArgs),
    /// EXEC, with its commands, and with its client and the number of its watched keys if it has any.
    Transaction(Arc<Vec<OwnedArgs>>, Option<(Watcher, usize)>),
}

impl Again {
    /// The memory that it takes, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Again::Read(args) | Again::Watch(_, args) => args.bytes(),
            Again::Transaction(queued, _) => queued.iter().map(OwnedArgs::bytes).sum(),
        }
    }
}

/// What few held replies need.
#[derive(Default)]
pub struct Details {
    /// The unit, if it runs again after the batch is lost.
    pub again: Option<Again>,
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
    /// A lent key has come back changed.
    Returned(DbKey),
    /// Any key may have changed.
    AllChanged(Writer),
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
    #[inline(always)]
    pub fn clear(&mut self) {
        self.replies.clear();
        self.replies.shrink_to(KEPT_REPLIES_MAX);
        self.bytes.clear();
        self.bytes.shrink_to(16 * KEPT_REPLIES_MAX);
        self.notices.clear();
        self.notices.shrink_to(KEPT_REPLIES_MAX);
    }
}
