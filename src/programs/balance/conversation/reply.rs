//! What becomes of a message from the node: the client gets it, its request is repeated, or the client is disconnected.

use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::timer::Nanos;
use crate::wire::opening;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::super::kind::{Kind, Queued, Typed};
use super::super::lines;
use super::super::numbering::Numbering;
use super::super::scripts::{self, Scripts, Use};
use super::super::state::{Topic, with_args};
use super::closure::Closure;
use super::delivery::Delivery;
use super::marks::Received;
use super::request::Request;
use super::{Conversation, INVALIDATE_ALL, Loss, Verdict, note_supplied};
use crate::wire::replies;

/// How often a request is repeated because its leader was deposed. On a node without marks, a script can return
/// that error for ever.
pub(super) const UNDECIDED_MAX: u8 = 20;
/// The reply to PUBLISH if its node was lost: the message may have been delivered.
pub(super) const NO_RECEIVERS: &[u8] = b":0\r\n";

impl Conversation {
    /// Whether a reply is a message that no request has asked for.
    pub fn is_message(&self, reply: &[u8]) -> bool {
        if lines::is_line_format(self.settings.format()) {
            return self.is_line_message(reply);
        }
        let subscribes = |request: &Request| matches!(request.kind, Kind::Subscription(..));
        let is_subscribing = self.requests.front().is_some_and(subscribes);
        match reply.first() {
            Some(b'>') => !is_subscribing || !replies::is_confirmation(reply),
            _ if self.sent.count == 0 => true,
            _ if self.settings.format() == ReplyFormat::Resp3 => false,
            _ => (is_subscribing || !self.subscriptions.is_empty()) && replies::is_message(reply),
        }
    }

    /// Whether the client gets the reply or message that begins with `head` as it is, and the rest of it changes no
    /// state. Only then may it get the beginning before the end has arrived.
    pub fn passes_unchanged(&self, head: &[u8]) -> bool {
        let first = self.requests.front();
        let is_hidden = first.is_some_and(|it| it.hidden.is_some() || it.confirmed > 0);
        // The reply to EXEC shows which settings of the transaction have succeeded.
        let is_setting = |it: &(Request, _)| it.0.kind == Kind::Queued(Queued::Setting);
        let has_settings = self.prepared.iter().any(is_setting);
        self.delivery == Delivery::Complete && !(is_hidden || has_settings || lines::is_error(head))
    }

    /// The node has sent a reply, of which `reply` is at least the beginning.
    pub fn on_reply(
        &mut self,
        now: Nanos,
        reply: &[u8],
        numbering: &mut Numbering,
        scripts: &Scripts,
    ) -> Verdict {
        match self.marks.on_received(reply) {
            Received::Mark => return Verdict::Hide,
            Received::Cut => {
                if self.delivery == Delivery::Cutting {
                    self.delivery = Delivery::Cut;
                }
                return Verdict::Hide;
            }
            Received::Killed => return Verdict::Close(Closure::Killed),
            Received::Other if self.has_shared() => return Verdict::Close(Closure::Malformed),
            Received::Other => {}
        }
        if let Some(number) = opening::waiting_number(reply) {
            let waiting = self.requests.iter_mut().find(|it| it.number == number);
            waiting.into_iter().for_each(|it| it.has_waited = true);
            return Verdict::Hide;
        }
        if self.is_message(reply) {
            return self.verdict_on_message(reply);
        }
        if self.has_lines
            && reply == lines::TIMING_ANSWER
            && self.requests[0].kind != Kind::Typed(Typed::TimingMark)
        {
            // The client has got the reply to the first request, as a push message.
            self.on_reply(now, &[], numbering, scripts);
        }
        let (request, is_error) = (self.requests[0], lines::is_error(reply));
        let outcome = self.marks.take_outcome(reply);
        if outcome != Outcome::Executed
            && let Some(verdict) = self.on_failure(outcome)
        {
            return verdict;
        }
        // Only a client that has not had to wait may still be reading, as `nc -N` is.
        if request.is_pop && request.has_waited && self.has_ended {
            return Verdict::Close(Closure::Left);
        }
        let mut verdict = self.verdict(request, outcome, is_error);
        if matches!(verdict, Verdict::Close(_)) {
            return verdict;
        }
        if let (Kind::Subscription(topic, _), false) = (request.kind, is_error)
            && !self.count_confirmation(topic, &mut verdict)
        {
            return verdict;
        }
        let text = &self.text[self.begin..];
        if !is_error
            && let Some(none) =
                (self.early_writes).correct_copies(&self.settings, request.kind, text, reply)
        {
            verdict = Verdict::Replace(none);
        }
        if request.number > 0 {
            numbering.on_finished(reply.len(), outcome);
        }
        if let Some(script) = request.script {
            self.update_scripts(script, (outcome, is_error), scripts);
        }
        if request.order_kind(request.number > 0).is_some() {
            self.sent.progress.on_reply(now);
        }
        self.finish_first(reply);
        if self.has_lines {
            self.skip_comments(now);
        }
        self.update_delivery(request, verdict)
    }

    /// The first request has got a confirmation, which is hidden if the client has it already. Returns true if it is
    /// the last one.
    fn count_confirmation(&mut self, topic: Topic, verdict: &mut Verdict) -> bool {
        let request = &mut self.requests[0];
        let (count, expected) = &mut self.sent.confirmations;
        if *count == 0 {
            let text = &self.text[self.begin..][..request.bytes];
            *expected =
                with_args(text, |args| self.subscriptions.confirmations(topic, args)).unwrap_or(1);
        }
        *count += 1;
        if *count <= request.confirmed {
            *verdict = Verdict::Hide;
        }
        request.confirmed = request.confirmed.max(*count);
        count >= expected
    }

    /// What becomes of the final reply to a request.
    fn verdict(&self, request: Request, outcome: Outcome, is_error: bool) -> Verdict {
        match request.hidden {
            None if request.kind == Kind::Publish && request.may_have_started => {
                Verdict::Replace(NO_RECEIVERS)
            }
            None if outcome != Outcome::Executed && self.wants_marks => Verdict::Mark(outcome),
            // A kept reply may be older than the last invalidation.
            None if request.is_repeated && request.number > 0 && self.has_cache() => {
                Verdict::Append(INVALIDATE_ALL)
            }
            None => Verdict::Pass,
            Some(was_error) if was_error == is_error => Verdict::Hide,
            Some(_) => Verdict::Close(Closure::StateRejected),
        }
    }

    /// Applies the first request, which has its reply, to the scripts.
    fn update_scripts(
        &mut self,
        script: Use,
        (outcome, is_error): (Outcome, bool),
        scripts: &Scripts,
    ) {
        let text = &self.text[self.begin..];
        match script {
            // A script that fails is kept too.
            Use::Define(at) if matches!(outcome, Outcome::Executed | Outcome::Failed) => {
                let learn = |args: Args<'_>| scripts.learn(args.at(at.into()), at == 2);
                with_args(text, learn).map(|hash| note_supplied(&mut self.supplied, hash));
            }
            Use::Call if is_error => {
                let hashes = with_args(text, scripts::named).unwrap_or_default();
                self.supplied.retain(|hash| !hashes.contains(hash));
            }
            Use::Flush if !is_error => scripts.clear(),
            Use::Define(_) | Use::Call | Use::Flush => {}
        }
    }

    /// What follows if the first request was not executed. `None`: the error is its reply.
    pub(super) fn on_failure(&mut self, outcome: Outcome) -> Option<Verdict> {
        let request = &mut self.requests[0];
        let is_again = request.is_repeated || request.hidden.is_some();
        let may_have_written = is_again && request.kind.is_write();
        let loss = match outcome {
            Outcome::Refused(Refusal::Unavailable) => Loss::Refused,
            Outcome::Refused(Refusal::Busy) if is_again => Loss::Refused,
            Outcome::Undecided => {
                let (number, is_last) = (request.number, request.undecided == UNDECIDED_MAX);
                request.undecided += u8::from(!is_last);
                if is_last || !self.can_continue() {
                    // The client would take TRYAGAIN for "not executed".
                    return (number > 0).then_some(Verdict::Close(Closure::Undecided));
                }
                Loss::Abandoned
            }
            // The node has not looked for the reply of the earlier attempt.
            Outcome::Refused(Refusal::Denied) if may_have_written => {
                return Some(Verdict::Close(Closure::Denied));
            }
            _ => return None,
        };
        match self.can_continue() {
            true => Some(Verdict::Repeat(loss)),
            // An earlier attempt may have been executed.
            false => may_have_written.then_some(Verdict::Close(Closure::NotRepeatable)),
        }
    }
}
