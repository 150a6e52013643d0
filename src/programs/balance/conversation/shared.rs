//! The requests of a client on [shared connections](super::super::sharing). Their responses arrive in any order.

use std::net::SocketAddr;
use std::rc::Rc;

use crate::command::multiplex::{REPLY_BYTES_MAX, SharedAnswer, SharedRequest, is_shareable};
use crate::command::ranges::MAIN;
use crate::command::spec::{CommandSpec, flag};
use crate::order::mark::Mark;
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::timer::Nanos;
use crate::wire::request::Args;

use super::super::kind::{Kind, Queued};
use super::super::nodes::Suspect;
use super::super::numbering::Numbering;
use super::super::sharing::Rules;
use super::super::state::Profile;
use super::early_writes::EarlyWrites;
use super::flight::{Router, Slot, WINDOW};
use super::{Conversation, Loss, Sent, Verdict};

/// A longer request would delay those of other clients.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Each request carries the name of its client, so a client with a longer one does not share.
const NAME_BYTES_MAX: usize = 256;
/// The most credit and streak of a client, and what a declined request costs. If all are declined, one in so many is
/// tried.
const CREDIT_MAX: u32 = 128;
const DECLINE_COST: u32 = 16;

impl Conversation {
    /// Whether its requests are worth routing.
    #[inline]
    fn has_credit(&self, rules: &Rules) -> bool {
        self.standing.credit >= rules.credit_min.max(1) && rules.sockets_max > 0
    }

    /// The shard of a new command on keys, if that may use a shared connection.
    #[inline]
    pub(super) fn route(
        &mut self,
        router: Router<'_>,
        spec: &CommandSpec,
        args: Args<'_>,
        bytes: usize,
    ) -> Option<u16> {
        let (has_credit, is_burst) = (self.has_credit(router.rules), self.is_burst());
        let standing = &mut self.standing;
        standing.streak = match self.sent.count {
            0 => CREDIT_MAX.min(standing.streak + u32::from(self.requests.is_empty())),
            _ => 0,
        };
        if standing.routed_reads == 0 && !is_burst {
            standing.routes_version = router.version;
        }
        // A client that does not wait for its replies would have to wait for the commit of each burst.
        let is_read = spec.is(flag::READONLY);
        let is_plain = has_credit
            && (is_read || standing.streak >= router.rules.credit_min.max(1))
            && standing.routes_version == router.version
            && bytes <= REQUEST_BYTES_MAX
            && !self.has_lines
            && is_shareable(spec, args);
        let shard = match router.routes {
            _ if !is_plain => return None,
            Some(routes) => routes.shard_of_command(spec, args)?,
            None => MAIN,
        };
        (is_read || self.join_burst(router, spec, args, shard, bytes)).then_some(shard)
    }

    /// Counts the reply to a request, on any connection.
    #[inline]
    pub(super) fn earn_credit(&mut self, kind: Kind, is_error: bool, bytes: usize) {
        let standing = &mut self.standing;
        if kind == Kind::Read {
            standing.reply_bytes = (7 * standing.reply_bytes + bytes.min(REPLY_BYTES_MAX)) / 8;
        }
        match kind {
            Kind::Setting | Kind::Reset | Kind::Queued(Queued::Setting) => {
                (standing.credit, standing.profile) = (0, None);
            }
            _ if bytes > REPLY_BYTES_MAX => standing.credit = 0,
            Kind::Read | Kind::Write if !is_error => {
                standing.credit = CREDIT_MAX.min(standing.credit + 1);
            }
            _ => {}
        }
    }

    /// The client has to earn its credit again. A new connection, for example, may lack its login: a password may be
    /// required by now.
    pub fn lose_credit(&mut self) {
        self.standing.credit = 0;
    }

    /// Whether it waits for responses on shared connections.
    #[inline]
    pub fn has_shared(&self) -> bool {
        !self.sent.flight.slots.is_empty()
    }

    /// Whether those are the responses to writes.
    #[inline]
    pub(super) fn has_shared_write(&self) -> bool {
        self.has_shared() && self.requests[0].kind.is_write()
    }

    /// Whether the [shortcut](super::super::shortcut) may have something to do.
    #[inline]
    pub fn is_routed(&self) -> bool {
        self.has_shared() || self.requests.back().is_some_and(|it| it.shard.is_some())
    }

    /// Bytes of the requests that have not been sent.
    #[inline]
    pub fn unsent_bytes(&self) -> usize {
        self.text.len() - self.begin - self.sent.bytes
    }

    /// The bytes that the replies to a window of its shared reads are likely to have.
    #[inline]
    pub fn expected_reply_bytes(&self) -> usize {
        self.standing.routed_reads.min(WINDOW) * self.standing.reply_bytes
    }

    /// Bytes of the replies that wait for earlier ones.
    #[inline]
    pub fn early_reply_bytes(&self) -> usize {
        let of_burst = self.overtakers.iter().map(|it| it.replies.len());
        self.sent.flight.bytes + of_burst.sum::<usize>()
    }

    /// Whether all its requests without a reply may use shared connections, by this version of the routes.
    #[inline]
    pub fn may_share(&self, rules: &Rules, routes_version: u64) -> bool {
        (self.is_burst() || self.requests.len() == self.standing.routed_reads)
            && self.standing.routes_version == routes_version
            && self.has_credit(rules)
            && self.prepared.is_empty()
            && self.early_writes == EarlyWrites::Committed
            && !(self.is_bound() || self.has_ended || self.has_lines)
            && !(self.settings.reads_replicas() || self.settings.acks_on_leader())
    }

    /// The settings that its shared connections need; `None` if it cannot share any. `address`: that of the client.
    #[inline]
    pub fn profile(&mut self, address: Option<SocketAddr>) -> Option<Rc<Profile>> {
        if self.standing.profile.is_none() {
            let name = Some(self.settings.name()).filter(|it| it.len() <= NAME_BYTES_MAX)?;
            let address = address.map(|it| it.to_string()).unwrap_or_default();
            let client = [address.as_bytes(), b" ", &name].concat();
            self.standing.profile = Some((Rc::new(self.settings.profile()), client.into()));
        }
        self.standing.profile.as_ref().map(|(it, _)| Rc::clone(it))
    }

    /// The shards of the unsent requests that fit into the window, if the client [may share](Self::may_share).
    #[inline]
    pub fn next_shards(&self) -> impl ExactSizeIterator<Item = u16> {
        let unsent = self
            .requests
            .range(self.sent.count..self.requests.len().min(WINDOW));
        unsent.map(|it| it.shard.expect("all requests are routed"))
    }

    /// Takes the next unsent request for a shared connection. Returns its serial number, and the request without an id.
    #[inline]
    pub fn take_shared(
        &mut self,
        numbering: &mut Numbering,
        guard: u64,
        now: Nanos,
    ) -> (u64, SharedRequest<'_>) {
        let (sent, standing) = (&mut self.sent, &mut self.standing);
        debug_assert_eq!(
            sent.count,
            sent.flight.slots.len(),
            "a request is on the own connection"
        );
        let request = &mut self.requests[sent.count];
        if request.kind.is_write() {
            debug_assert_eq!(request.number, 0, "a shared write is new");
            request.number = numbering.next_number();
            self.unsent_writes -= 1;
        }
        let text = &self.text[self.begin + sent.bytes..][..request.bytes];
        sent.add(request, now);
        sent.flight.slots.push_back(Slot::Awaited);
        standing.serials += 1;
        let shared = SharedRequest {
            id: 0,
            shard: request.shard.expect("the request is routed"),
            number: request.number,
            guard,
            client: standing.profile.as_ref().map_or(&[], |(_, it)| it),
            text,
        };
        (standing.serials - 1, shared)
    }

    /// None of the requests so far uses a shared connection from now on.
    pub fn end_routing(&mut self) {
        let mut left = self.standing.routed_reads;
        self.standing.routed_reads = 0;
        // The others of a long pipeline have been visited before.
        for request in self.requests.iter_mut().rev() {
            left -= usize::from(request.shard.take().is_some() && request.kind == Kind::Read);
            if left == 0 {
                break;
            }
        }
    }

    /// The position of a shared request among those without a reply; `None` if it has been sent again since.
    #[inline]
    fn position(&self, serial: u64) -> Option<usize> {
        let len = self.sent.flight.slots.len();
        let later = self.standing.serials.checked_sub(serial + 1)?;
        len.checked_sub(usize::try_from(later).ok()? + 1)
    }

    /// The link of a shared request has ended. Returns true if that is a write, which has to be repeated.
    /// `suspect`: the node, if it may have crashed.
    pub fn on_link_lost(&mut self, serial: u64, suspect: Option<&Suspect>) -> bool {
        let at = self.position(serial).filter(|_| self.has_shared_write());
        if let (Some(at), Some(suspect)) = (at, suspect) {
            self.add_suspect(suspect, at..at + 1);
        }
        at.is_some()
    }

    /// Processes the response to a shared request, and appends the replies whose turn has come to `out`. The verdict
    /// is `Pass` if further requests may be sent now, `Hide` if not, and `Repeat` if only the next leader knows whether
    /// a write was executed.
    #[inline]
    pub fn on_shared_answer(
        &mut self,
        serial: u64,
        answer: SharedAnswer<'_>,
        numbering: &mut Numbering,
        out: &mut Vec<u8>,
    ) -> Verdict {
        let Some(at) = self.position(serial) else {
            return Verdict::Hide;
        };
        let is_write = self.has_shared_write();
        let is_final = |outcome| match outcome {
            Outcome::Executed => true,
            Outcome::Failed | Outcome::Unknown | Outcome::Refused(Refusal::NoSpace) => is_write,
            Outcome::Refused(_) | Outcome::Undecided | Outcome::Referred => false,
        };
        match answer {
            SharedAnswer::Ended(outcome, reply) if is_final(outcome) && at == 0 => {
                self.finish_shared(outcome, reply, numbering, out);
            }
            SharedAnswer::Ended(outcome, reply) if is_final(outcome) => {
                self.sent.flight.bytes += reply.len();
                self.sent.flight.slots[at] = Slot::Answered(outcome, reply.into());
                if !is_write {
                    return Verdict::Hide;
                }
            }
            SharedAnswer::Ended(Outcome::Undecided, _) if is_write => {
                return Verdict::Repeat(Loss::Abandoned);
            }
            SharedAnswer::Ended(..) | SharedAnswer::Declined => {
                self.sent.flight.slots[at] = Slot::Declined;
            }
        }
        while let Some(slot @ Slot::Answered(..)) = self.sent.flight.slots.front_mut()
            && let Slot::Answered(outcome, reply) = std::mem::replace(slot, Slot::Awaited)
        {
            self.sent.flight.bytes -= reply.len();
            self.finish_shared(outcome, &reply, numbering, out);
        }
        let slots = &self.sent.flight.slots;
        if matches!(slots.front(), Some(Slot::Declined))
            && !(is_write && slots.iter().any(|it| matches!(it, Slot::Awaited)))
        {
            self.unsend();
        }
        match self.sent.count {
            0 => Verdict::Pass,
            count if count <= WINDOW / 2 && self.standing.routed_reads > count => Verdict::Pass,
            _ => Verdict::Hide,
        }
    }

    /// Appends the reply to a shared request as its client gets it.
    #[inline]
    pub(super) fn write_reply(&self, outcome: Outcome, reply: &[u8], out: &mut Vec<u8>) {
        if outcome != Outcome::Executed && self.wants_marks {
            Mark::Next(outcome).write(out);
        }
        out.extend_from_slice(reply);
    }

    /// Ends the first request, which is shared.
    #[inline]
    fn finish_shared(
        &mut self,
        outcome: Outcome,
        reply: &[u8],
        numbering: &mut Numbering,
        out: &mut Vec<u8>,
    ) {
        self.write_reply(outcome, reply, out);
        if self.requests[0].number > 0 {
            numbering.on_finished(reply.len(), outcome);
        }
        self.sent.flight.slots.pop_front();
        self.finish_first(reply);
    }

    /// The first request was declined. It needs the own connection, and so do all later reads: their replies may be
    /// older than its own will be.
    #[cold]
    fn unsend(&mut self) {
        if self.has_shared_write() {
            // The declined writes of a burst have waited for the commit of the others.
            let cost = DECLINE_COST * u32::from(self.sent.count > 1);
            self.standing.streak = self.standing.streak.saturating_sub(cost);
            self.set_answered_aside();
            self.unsent_writes += self.sent.count;
        }
        self.sent = Sent::default();
        self.standing.credit = self.standing.credit.saturating_sub(DECLINE_COST);
        self.end_routing();
    }
}
