//! What becomes of the requests when their node is lost, when no node can be reached, or when their client has left.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::order::closing::{self, Unanswered};
use crate::reactor::timer::Nanos;
use crate::wire::encode::encode_request;

use super::super::kind::Kind;
use super::super::nodes::{Fate, Suspect};
use super::super::state::with_args;
use super::closure::Closure;
use super::request::Request;
use super::{Conversation, INVALIDATE_ALL, Loss, Sent};

/// A blocking command that has waited so long has not crashed its node.
const WAITED: Nanos = 1_000_000_000;
/// The pause after the second loss of a request. The first repetition is a failover, which must not wait.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// How often that pause doubles with further losses.
const BACKOFF_DOUBLINGS_MAX: u32 = 5;

impl Conversation {
    /// The connection to `node` has ended. If another node can continue, all requests are unsent afterwards, and this
    /// returns what the client must be sent first, in RESP.
    ///
    /// # Errors
    /// Why no other node can continue.
    pub fn on_lost(
        &mut self,
        loss: Loss,
        node: &Suspect,
        now: Nanos,
    ) -> Result<&'static [u8], Closure> {
        let has_waited =
            now.saturating_sub(self.sent.blocked_at) > WAITED && self.sent.order.is_blocked();
        let is_suspect = loss == Loss::Closed && !has_waited;
        if self.sent.progress.is_backlog() {
            self.requests.iter_mut().for_each(|it| it.was_lost = false);
        }
        if !self.can_continue() {
            return Err(Closure::NotRepeatable);
        }
        if is_suspect && self.is_waiting() {
            self.add_suspect(node, 0..self.sent.count);
            self.losses = self.losses.saturating_add(1);
        }
        self.note_gap();
        self.unsend_all(loss, None);
        Ok(self.cache_invalidation())
    }

    /// The message, in RESP, that empties the cache of the client; empty if it has none.
    pub fn cache_invalidation(&self) -> &'static [u8] {
        if self.has_cache() {
            INVALIDATE_ALL
        } else {
            &[]
        }
    }

    /// Notes that a node may have crashed while it had the requests at these positions.
    pub(super) fn add_suspect(&mut self, node: &Suspect, positions: Range<usize>) {
        if !self.requests.iter().any(|it| it.was_lost) {
            self.suspects.clear();
            self.losses = 0;
        }
        // A process crashes only once, however many of its connections end.
        self.suspects.retain(|it| !it.is_same_process(node));
        self.suspects.push(node.clone());
        for request in self.requests.range_mut(positions) {
            request.was_lost = true;
        }
    }

    /// How long the requests wait before the next attempt, if they have been lost repeatedly: they may be the cause.
    pub fn backoff(&self) -> Option<Duration> {
        let doublings = self.losses.checked_sub(2)?.min(BACKOFF_DOUBLINGS_MAX);
        let was_lost = self.requests.iter().any(|it| it.was_lost);
        was_lost.then_some(BACKOFF_MIN * (1 << doublings))
    }

    /// Whether the requests may have crashed two nodes, so that no third one may get them yet.
    #[inline]
    pub fn is_suspended(&self) -> bool {
        self.suspects.len() >= 2
    }

    /// Forgets the losses whose nodes have survived. Returns true if two nodes are known to have ended.
    pub fn review_suspects(&mut self, fate: impl Fn(&Suspect) -> Fate) -> bool {
        if !self.requests.iter().any(|it| it.was_lost) {
            self.suspects.clear();
        }
        self.suspects.retain(|it| fate(it) != Fate::Survived);
        let ended = self.suspects.iter().filter(|it| fate(it) == Fate::Ended);
        ended.count() >= 2
    }

    /// Lets the next connection restore the state and get all requests. `takeover` follows the subscriptions.
    pub(super) fn unsend_all(&mut self, loss: Loss, takeover: Option<&[u8]>) {
        let may_have_started = self.may_have_started();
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
        if let Some(text) = takeover {
            let request = Request {
                hidden: Some(false),
                is_takeover: true,
                ..Request::new(text.len(), Kind::Repeatable)
            };
            self.push(request, text);
        }
        for (request, text) in std::mem::take(&mut self.prepared) {
            self.push(request, &text);
        }
        let mut rest = &text[begin..];
        self.text.reserve_exact(rest.len());
        let mut reports = BTreeSet::new();
        for (at, mut request) in old.into_iter().enumerate() {
            let replacement;
            let mut text = rest.split_off(..request.bytes).unwrap_or_default();
            if request.restores_messages() {
                continue;
            }
            if at < sent.count && (at > 0 || loss != Loss::Refused) {
                // A message that no node has started is published by the next one. Any other is replaced, once.
                let is_newly_in_doubt = may_have_started && !request.may_have_started;
                if request.kind == Kind::Publish && is_newly_in_doubt {
                    replacement = replace_message(text, &mut reports);
                    text = &replacement;
                }
                request.is_repeated = true;
                request.may_have_started |= may_have_started;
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
    }

    /// Whether the requests that were sent may have started. A node makes no statement about shared connections.
    fn may_have_started(&self) -> bool {
        !self.marks.has_answered_all || self.has_shared()
    }

    fn unanswered(&self) -> impl Iterator<Item = Unanswered> {
        let started = if self.may_have_started() {
            self.sent.count
        } else {
            0
        };
        let requests = self.requests.iter().enumerate();
        requests.map(move |(at, it)| it.unanswered(at < started))
    }

    /// Whether the client lacks the reply to a complete request.
    fn has_own_requests(&self) -> bool {
        self.requests.iter().any(|it| it.hidden.is_none())
    }

    /// Input of so many bytes has arrived. `continues_request`: the input before it has ended within a request.
    #[inline]
    pub fn on_input(&mut self, now: Nanos, continues_request: bool, bytes: usize) {
        let is_idle = !continues_request && !self.has_own_requests();
        self.answered.on_input(now, is_idle, bytes);
    }

    /// A node has answered a request.
    #[inline]
    pub(super) fn note_answered(&mut self, request: &Request) {
        if request.hidden.is_none() {
            let is_write = request.kind.is_write() || request.kind == Kind::Publish;
            self.answered.on_request(is_write);
        }
    }

    /// Whether the client would send a write again if its connection were only closed. `has_partial_request`: its last
    /// request is incomplete.
    pub fn needs_errors(&self, has_partial_request: bool) -> bool {
        let kinds: Vec<Unanswered> = self.unanswered().collect();
        let lacks_reply = has_partial_request || self.has_own_requests();
        let follows_write = lacks_reply && self.answered.has_write();
        let has_ended = self.is_revoking || self.has_protocol_error;
        !has_ended && closing::answered_count(&kinds, follows_write).is_some()
    }

    /// Whether further requests of the present pipeline are likely to arrive. `has_partial_request`: one has begun to.
    pub fn is_amid_pipeline(&self, now: Nanos, has_partial_request: bool) -> bool {
        has_partial_request || self.answered.awaits_piece(now, !self.has_own_requests())
    }

    /// The errors for the [refused](Self::refused) requests.
    pub fn write_refusals(&self, out: &mut Vec<u8>) {
        for _ in 0..self.refused.map_or(0, |it| it.count) {
            self.write_error(closing::NOT_EXECUTED, out);
        }
    }

    /// The errors that [precede](closing) the end of the client's connection.
    pub fn last_replies(&self) -> Vec<u8> {
        let kinds: Vec<Unanswered> = self.unanswered().collect();
        let count = closing::answered_count(&kinds, self.answered.has_write()).unwrap_or(0);
        let mut out = Vec::new();
        for (request, kind) in self.requests.iter().zip(&kinds[..count]) {
            self.write_failed(request, kind.failure(), &mut out);
        }
        if count == kinds.len() {
            self.write_refusals(&mut out);
        }
        out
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
        self.suspects.clear();
        (self.format_changes, self.standing.routed_reads) = (0, 0);
        (self.begin, self.sent, self.unsent_writes) = (0, Sent::default(), 0);
        let count = self
            .requests
            .drain(..)
            .filter(|it| it.hidden.is_none())
            .count();
        self.shrink(0);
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

/// The request in place of a PUBLISH or SPUBLISH that may have been delivered: `REPL LOST`, by which the subscribers of
/// its channel learn of the gap. `reports` has the earlier ones of the same loss.
fn replace_message(text: &[u8], reports: &mut BTreeSet<Vec<u8>>) -> Vec<u8> {
    let mut report = Vec::new();
    with_args(text, |args| {
        encode_request(
            &[&b"REPL"[..], b"LOST", args.at(0), args.at(1)],
            &mut report,
        );
    })
    .expect("the request was parsed before");
    if reports.insert(report.clone()) {
        return report;
    }
    // A second report could interrupt a subscriber that has just reconnected. The reply keeps the place in the order.
    b"PING\r\n".to_vec()
}
