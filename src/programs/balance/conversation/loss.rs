//! What becomes of the requests when their node is lost, when no node can be reached, or when their client has left.

use std::ops::Range;

use crate::reactor::timer::Nanos;

use super::super::kind::Kind;
use super::closure::Closure;
use super::request::Request;
use super::{Conversation, INVALIDATE_ALL, Loss, Sent};

/// A blocking command that has waited so long has not crashed its node.
const WAITED: Nanos = 1_000_000_000;

impl Conversation {
    /// The connection to the node has ended. If another node can continue, all requests are unsent afterwards, and this
    /// returns what the client must be sent first, in RESP.
    ///
    /// # Errors
    /// Why no other node can continue.
    pub fn on_lost(
        &mut self,
        loss: Loss,
        now: Nanos,
        can_number: bool,
    ) -> Result<&'static [u8], Closure> {
        let has_waited =
            now.saturating_sub(self.sent.blocked_at) > WAITED && self.sent.order.is_blocked();
        let is_suspect = loss == Loss::Closed && !has_waited;
        if self.sent.progress.is_backlog() {
            self.requests.iter_mut().for_each(|it| it.was_lost = false);
        }
        let mut sent = self.requests.range(..self.sent.count);
        let is_second = is_suspect && sent.any(|it| it.was_lost);
        if !self.can_continue() || self.has(Kind::Watch) && !can_number {
            return Err(Closure::NotRepeatable);
        } else if is_second {
            return Err(Closure::LostTwice);
        }
        self.has_lost_watches = false;
        self.set_answered_aside();
        let (text, begin) = (
            std::mem::take(&mut self.text),
            std::mem::take(&mut self.begin),
        );
        let (old, sent) = (
            std::mem::take(&mut self.requests),
            std::mem::take(&mut self.sent),
        );
        (self.unsent_writes, self.prepared_bytes, self.format_changes) = (0, 0, 0);
        self.standing.routed_reads = 0;
        self.restore_subscriptions();
        for (request, text) in std::mem::take(&mut self.prepared) {
            self.push(request, &text);
        }
        let mut rest = &text[begin..];
        for (at, mut request) in old.into_iter().enumerate() {
            let mut text = rest.split_off(..request.bytes).unwrap_or_default();
            if request.hidden.is_some() && matches!(request.kind, Kind::Subscription(..)) {
                continue;
            }
            if at < sent.count && (at > 0 || loss != Loss::Refused) {
                (request.is_repeated, request.was_lost) = (true, request.was_lost || is_suspect);
                if request.kind == Kind::Publish {
                    // Its reply keeps the place in the order.
                    text = b"PING\r\n";
                }
            }
            self.push(
                Request {
                    bytes: text.len(),
                    shard: None,
                    ..request
                },
                text,
            );
        }
        Ok(if self.has_cache() {
            INVALIDATE_ALL
        } else {
            &[]
        })
    }

    /// The numbers of the requests that the next node gets again. None of them may take effect behind a later one.
    pub fn pipeline(&self) -> Vec<Range<u64>> {
        let numbers = self.requests.iter().map(|it| it.number);
        let mut numbers: Vec<u64> = numbers.filter(|&it| it > 0 && !self.is_revoking).collect();
        numbers.sort_unstable();
        let ranges = numbers.chunk_by(|one, next| one + 1 == *next);
        ranges.map(|it| it[0]..it[0] + it.len() as u64).collect()
    }

    pub(super) fn restore_subscriptions(&mut self) {
        let requests: Vec<_> = self.subscriptions.requests().collect();
        for (topic, text) in requests {
            let request = Request {
                hidden: Some(false),
                ..Request::new(text.len(), Kind::Subscription(topic, true))
            };
            self.push(request, &text);
        }
    }

    /// Removes all requests: no node can be reached. Returns how many replies the client expects, and whether it keeps
    /// its state.
    pub fn fail(&mut self) -> (usize, bool) {
        let is_whole = !(self.is_raw || self.queueing.is_some())
            && self.prepared.is_empty()
            && (self.requests.iter())
                .all(|it| it.hidden.is_none() || matches!(it.kind, Kind::Typed(_)));
        let mut rest = &self.text[self.begin..];
        for (at, request) in self.requests.iter().enumerate() {
            let text = rest.split_off(..request.bytes).unwrap_or_default();
            let is_sent = at < self.sent.count || request.is_repeated;
            if request.is_pop && request.number > 0 && is_sent {
                self.unanswered_pops.push((*request, text.to_vec()));
            }
        }
        self.text.clear();
        self.overtakers.clear();
        (self.format_changes, self.standing.routed_reads) = (0, 0);
        (self.begin, self.sent, self.unsent_writes) = (0, Sent::default(), 0);
        let count = self
            .requests
            .drain(..)
            .filter(|it| it.hidden.is_none())
            .count();
        (count + usize::from(self.is_raw), is_whole)
    }

    /// The client has left. Returns true if requests remain, which put back the elements that it has not got.
    pub fn revoke(&mut self) -> bool {
        self.fail();
        let pops = std::mem::take(&mut self.unanswered_pops);
        *self = Conversation {
            settings: std::mem::take(&mut self.settings),
            has_lines: self.has_lines,
            is_revoking: true,
            ..Conversation::default()
        };
        // Each goes to the end that it was taken from, so the last one goes first.
        for (mut request, text) in pops.into_iter().rev() {
            (request.kind, request.is_pop, request.was_lost) = (Kind::Write, false, false);
            request.is_alone = true;
            self.push(request, &text);
        }
        !self.is_idle()
    }
}
