//! A request without a reply.

use crate::order;
use crate::order::closing::Unanswered;

use super::super::kind::Kind;
use super::super::lines::Expected;
use super::super::scripts::Use;

/// What is known of a request besides its text.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) bytes: usize,
    pub(super) arguments: usize,
    pub(super) kind: Kind,
    pub(super) script: Option<Use>,
    /// The shard of its keys, if it may use a shared connection.
    pub(super) shard: Option<u16>,
    /// Whether it is `REPL MARKS`.
    pub(super) asks_for_marks: bool,
    /// Whether it is a `HELLO` or `RESET` of a client that uses a line format.
    pub(super) may_change_format: bool,
    /// Whether it is a `SHUTDOWN` of such a client.
    pub(super) is_shutdown: bool,
    /// Whether no push message can precede its reply.
    pub(super) is_alone: bool,
    pub(super) expected: Expected,
    /// Its number in the session; 0: it has none.
    pub(super) number: u64,
    /// Whether that does not follow the number which the present node has got before it.
    pub(super) begins_range: bool,
    /// Whether a node may have executed it.
    pub(super) is_repeated: bool,
    /// The same, but not for a node that has stated the opposite when it closed the connection.
    pub(super) may_have_started: bool,
    /// Whether a [suspect](super::Conversation::suspects) was lost while it had the request.
    pub(super) was_lost: bool,
    /// Whether it removes an element that can be put back.
    pub(super) is_pop: bool,
    /// Whether it may wait for an element or an entry.
    pub(super) may_wait: bool,
    /// Whether it is the balancer's `REPL TAKEOVER`.
    pub(super) is_takeover: bool,
    /// Whether a node has reported that it waits for an element.
    pub(super) has_waited: bool,
    /// How often a deposed leader has returned it.
    pub(super) undecided: u8,
    /// If it only restores the state of the client: whether its reply is to be an error.
    pub(super) hidden: Option<bool>,
    /// Confirmations of subscriptions that the client has got for it.
    pub(super) confirmed: usize,
}

impl Request {
    pub(super) fn new(bytes: usize, kind: Kind) -> Request {
        Request {
            bytes,
            arguments: 0,
            kind,
            script: None,
            shard: None,
            asks_for_marks: false,
            may_change_format: false,
            is_shutdown: false,
            is_alone: false,
            expected: Expected::Any,
            number: 0,
            begins_range: false,
            is_repeated: false,
            may_have_started: false,
            was_lost: false,
            is_pop: false,
            may_wait: false,
            is_takeover: false,
            has_waited: false,
            undecided: 0,
            hidden: None,
            confirmed: 0,
        }
    }

    /// What it is for the order of its connection, if it is a unit.
    pub(super) fn order_kind(&self, is_numbered: bool) -> Option<order::Kind> {
        match self.kind {
            kind if kind.is_read() && is_numbered => Some(order::Kind::NumberedRead),
            kind if kind.is_read() => Some(order::Kind::Read),
            Kind::Blocking => Some(order::Kind::Blocking),
            kind => kind.is_write().then_some(order::Kind::Write),
        }
    }

    /// Whether it is a read that may use a shared connection.
    #[inline]
    pub(super) fn is_routed_read(&self) -> bool {
        self.shard.is_some() && self.kind == Kind::Read
    }

    /// Whether the balancer has added it so that a new connection gets the client's messages.
    pub(super) fn restores_messages(&self) -> bool {
        self.is_takeover || self.hidden.is_some() && matches!(self.kind, Kind::Subscription(..))
    }

    /// What it may have done, if the present node may have started it or not.
    pub(super) fn unanswered(&self, is_sent: bool) -> Unanswered {
        let has_effect = self.kind.is_write() || matches!(self.kind, Kind::Once | Kind::Publish);
        if self.may_wait {
            Unanswered::Blocking
        } else if has_effect && (is_sent || self.may_have_started) {
            Unanswered::Write
        } else {
            Unanswered::Harmless
        }
    }

    pub(super) fn can_be_repeated(&self) -> bool {
        self.kind != Kind::Once
    }
}
