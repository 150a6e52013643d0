//! What a conversation keeps about its requests on [shared connections](super::super::sharing).

use std::collections::VecDeque;
use std::rc::Rc;

use crate::command::multiplex::REQUESTS_MAX;
use crate::command::route::Reach;
use crate::order::outcome::Outcome;

use super::super::routes::Routes;
use super::super::sharing::Rules;
use super::super::state::Profile;

/// The most shared requests of a client without a reply. They fit into one frame, and their early replies are bounded.
pub(super) const WINDOW: usize = REQUESTS_MAX;

/// What decides on the connection of a request.
#[derive(Debug, Clone, Copy)]
pub struct Router<'r> {
    /// `None` unless keys are spread.
    pub routes: Option<&'r Routes>,
    /// Counts the changes of those.
    pub version: u64,
    /// When clients use shared connections.
    pub rules: &'r Rules,
}

/// The state of a shared request whose client has no reply yet.
#[derive(Debug)]
pub(super) enum Slot {
    Awaited,
    /// Its reply waits for an earlier one.
    Answered(Outcome, Box<[u8]>),
    Declined,
}

/// The shared requests that have been sent, in their order.
#[derive(Debug, Default)]
pub(super) struct Flight {
    pub(super) slots: VecDeque<Slot>,
    /// The bytes of the replies that wait.
    pub(super) bytes: usize,
}

/// The shards of the writes of a [burst](super::burst).
#[derive(Debug, Default)]
pub(super) struct Burst {
    pub(super) all: Reach,
    /// Of those that are no pushes.
    pub(super) plain: Reach,
    /// Whether one of them may have several keys. A node repeats that in `main`, and would take the reply to a write
    /// there for a sign that it has ended.
    pub(super) has_several_keys: bool,
}

/// Replies to writes of a burst, which follow that to a write that is sent again.
#[derive(Debug)]
pub(super) struct Overtakers {
    /// The number of that write.
    pub(super) after: u64,
    pub(super) replies: Vec<u8>,
}

/// What a client keeps between its shared requests.
#[derive(Debug, Default)]
pub(super) struct Standing {
    /// Rises with each short reply since its settings have last changed, and falls with each declined request.
    pub(super) credit: u32,
    /// How often in a row it has waited for all replies before its next commands on keys. It falls with each
    /// declined burst.
    pub(super) streak: u32,
    /// The moving average of the length of its replies to reads, in bytes.
    pub(super) reply_bytes: usize,
    /// The shards of its present or last burst.
    pub(super) burst: Burst,
    /// Those settings, and its address and name for requests.
    pub(super) profile: Option<(Rc<Profile>, Box<[u8]>)>,
    /// Number of its shared requests so far.
    pub(super) serials: u64,
    /// Number of its reads without a reply that have a shard, and the version of the routes that has named those, or
    /// the shards of its burst.
    pub(super) routed_reads: usize,
    pub(super) routes_version: u64,
}
