//! Whether a subscriber has got every message.
//!
//! Libraries and applications take an open connection for one without a gap: they empty their caches only after a
//! reconnect. So a subscriber whose connection to its node ends gets its pending replies from another node, and is then
//! disconnected. In a line format it continues after a notice. Only a [handover](super::super::handover) has no gap.

use crate::wire::opening::MISSED;
use crate::wire::replies;

use super::super::kind::Kind;
use super::super::lines;
use super::request::Request;
use super::{Conversation, Loss, Verdict};

/// The state of a client's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Delivery {
    /// Its present connection gets all of them.
    #[default]
    Complete,
    /// A handover restores its subscriptions. Its former connection gets all messages so far.
    Subscribing,
    /// The nodes divide the messages between its two connections.
    Cutting,
    /// The new connection gets all further ones.
    Cut,
    /// It has a gap, and gets a notice when its subscriptions are restored.
    Interrupted,
    /// It has a gap, and is disconnected after its pending replies.
    Ended,
}

impl Delivery {
    /// Whether the requests of the client wait for the end of a handover.
    pub(super) fn holds_requests(self) -> bool {
        matches!(
            self,
            Delivery::Subscribing | Delivery::Cutting | Delivery::Cut
        )
    }
}

impl Conversation {
    /// Prepares the connection that takes over the messages of the one with this guard. No request may be pending.
    pub fn begin_takeover(&mut self, guard: &str) {
        debug_assert!(!self.is_waiting() && self.is_subscribed());
        self.unsend_all(
            Loss::Abandoned,
            Some(format!("REPL TAKEOVER {guard}\r\n").as_bytes()),
        );
        self.delivery = Delivery::Subscribing;
    }

    /// That connection is given up.
    pub fn fail_takeover(&mut self) {
        self.note_gap();
        self.unsend_all(Loss::Abandoned, None);
    }

    /// The connection to the node has ended: a client that has got the confirmation of a subscription has a gap.
    pub(super) fn note_gap(&mut self) {
        let is_confirming = (self.requests.front())
            .is_some_and(|it| matches!(it.kind, Kind::Subscription(_, true)) && it.confirmed > 0);
        if !self.is_subscribed() && !is_confirming || self.delivery == Delivery::Ended {
            return;
        }
        if lines::is_line_format(self.settings.format()) {
            self.delivery = Delivery::Interrupted;
        } else {
            self.delivery = Delivery::Ended;
            self.last_reply.get_or_insert_default();
        }
    }

    /// What becomes of a message that no request has asked for.
    pub(super) fn verdict_on_message(&self, message: &[u8]) -> Verdict {
        match self.delivery {
            Delivery::Subscribing | Delivery::Interrupted => Verdict::Hide,
            Delivery::Ended if replies::is_message(message) => Verdict::Hide,
            _ => Verdict::Pass,
        }
    }

    /// Updates the state after the last reply to a request. Returns the verdict on that reply.
    pub(super) fn update_delivery(&mut self, request: Request, verdict: Verdict) -> Verdict {
        if request.is_takeover {
            self.delivery = Delivery::Cutting;
        }
        let is_restored = self.delivery == Delivery::Interrupted
            && matches!(request.kind, Kind::Subscription(..))
            && !self
                .requests
                .front()
                .is_some_and(Request::restores_messages);
        if !is_restored {
            return verdict;
        }
        self.delivery = Delivery::Complete;
        match verdict {
            Verdict::Hide => Verdict::Replace(MISSED),
            _ => Verdict::Append(MISSED),
        }
    }

    /// Whether the client has a gap, and no reply that is worth waiting for: it expects none, or waits for an element.
    pub fn is_ended_by_gap(&self) -> bool {
        let mut own = self.requests.iter().filter(|it| it.hidden.is_none());
        self.delivery == Delivery::Ended && own.next().is_none_or(|it| it.has_waited)
    }
}
