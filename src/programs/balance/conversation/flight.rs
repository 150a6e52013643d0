//! What a conversation keeps about its requests on [shared connections](super::super::sharing).

use std::collections::VecDeque;
use std::rc::Rc;

use super::super::routes::Routes;
use super::super::sharing::Rules;
use super::super::state::Profile;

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
    Answered(Box<[u8]>),
    Declined,
}

/// The shared requests that have been sent, in their order.
#[derive(Debug, Default)]
pub(super) struct Flight {
    pub(super) slots: VecDeque<Slot>,
    /// The bytes of the replies that wait.
    pub(super) bytes: usize,
}

/// What a client keeps between its shared requests.
#[derive(Debug, Default)]
pub(super) struct Standing {
    /// Rises with each short reply since its settings have last changed, and falls with each declined request.
    pub(super) credit: u32,
    /// Number of its commands on keys in a row that had no earlier request without a reply.
    pub(super) streak: u32,
    /// Those settings, and its address and name for requests.
    pub(super) profile: Option<(Rc<Profile>, Box<[u8]>)>,
    /// Number of its shared requests so far.
    pub(super) serials: u64,
    /// Number of its reads without a reply that have a shard, and the version of the routes that has named those.
    pub(super) routed_reads: usize,
    pub(super) routes_version: u64,
}
