//! What differs for a client that uses `HELLO LINE` or `HELLO JSON`, or types into telnet.
//!
//! - Its node gets the same `HELLO`, and encodes all replies. The few replies of the balancer are converted from RESP.
//! - A malformed line and a timing mark are requests too: the node answers them in their turn.
//! - A comment is dropped. If it follows a `HELLO` without a reply, it is sent, and has a reply only in RESP.
//! - A reply may have the bytes of a push message, and is then passed on as one. A hidden timing mark follows such a
//!   request, and its answer shows that the request has ended.
//! - If its requests cannot be repeated, it gets `UNKNOWN` for each write, and keeps its connection.

use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::order::mark::Mark;
use crate::order::outcome::Failure;
use crate::reactor::timer::Nanos;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::Args;

use super::super::kind::{Kind, Queued, Typed};
use super::super::lines::{self, Expected, TIMING_ANSWER, TIMING_MARK};
use super::super::state::format_of;
use super::request::Request;
use super::{Conversation, INVALIDATE_ALL};

/// Whether a node accepts comments and malformed lines at the end of the requests so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leniency {
    /// It does not: the replies are in RESP.
    Strict,
    /// It does: they are in a line format.
    Lenient,
    /// That depends on a `HELLO` or `RESET` without a reply.
    Undecided,
}

impl Conversation {
    /// Whether its node may send replies that are not RESP.
    pub fn has_lines(&self) -> bool {
        self.has_lines
    }

    /// How a node would parse the next request.
    #[inline]
    pub fn leniency(&self) -> Leniency {
        match () {
            () if self.format_changes > 0 => Leniency::Undecided,
            () if lines::is_line_format(self.settings.format()) => Leniency::Lenient,
            () => Leniency::Strict,
        }
    }

    /// What the end of the next reply depends on.
    #[inline]
    pub fn expected(&self) -> Expected {
        (self.requests.front()).map_or(Expected::Any, |it| it.expected)
    }

    /// Appends messages in RESP to `out`, in the format of the client.
    pub fn convert(&self, resp: &[u8], out: &mut Vec<u8>) {
        Reply::new(out, self.settings.format()).relay(resp);
    }

    /// The client has sent input that is no command.
    pub fn on_typed(&mut self, typed: Typed, bytes: &[u8]) {
        self.has_lines = true;
        self.push(Request::new(bytes.len(), Kind::Typed(typed)), bytes);
    }

    /// Adds a command that may select a line format, or follows one that has.
    pub(super) fn push_with_lines(
        &mut self,
        mut request: Request,
        spec: Option<&CommandSpec>,
        args: Args<'_>,
        bytes: &[u8],
    ) {
        match spec.map(|it| it.id) {
            Some(CommandId::Hello) => {
                self.has_lines |= args
                    .get(1)
                    .map(format_of)
                    .is_some_and(lines::is_line_format);
                request.may_change_format = self.has_lines;
            }
            Some(CommandId::Reset) => request.may_change_format = true,
            Some(CommandId::Shutdown) => request.is_shutdown = true,
            Some(CommandId::Sql | CommandId::Table) => request.expected = Expected::Rows,
            _ if spec.is_some_and(CommandSpec::is_script) => request.expected = Expected::Script,
            _ => {}
        }
        request.is_alone = !self.has_listened;
        let needs_end = request.expected == Expected::Rows || self.is_ambiguous(&request);
        self.push(request, bytes);
        if needs_end {
            let end = Request {
                hidden: Some(false),
                ..Request::new(TIMING_MARK.len(), Kind::Typed(Typed::TimingMark))
            };
            self.push(end, TIMING_MARK);
        }
    }

    /// Whether the reply to the next command may [resemble](lines::resembles_message) a push message that precedes it.
    fn is_ambiguous(&self, request: &Request) -> bool {
        let may_resemble = match (self.leniency(), self.settings.format()) {
            (Leniency::Strict, _) => false,
            (Leniency::Lenient, ReplyFormat::Line) => request.expected == Expected::Script,
            (Leniency::Lenient | Leniency::Undecided, _) => true,
        };
        may_resemble && !request.is_alone && !matches!(request.kind, Kind::Subscription(..))
    }

    /// Whether a reply in a line format counts as a message that no request has asked for.
    pub(super) fn is_line_message(&self, reply: &[u8]) -> bool {
        self.sent.count == 0
            || !self.requests[0].is_alone && lines::resembles_message(reply, self.settings.format())
    }

    /// Ends the comments that have become the first requests, unless the node takes them for commands.
    pub(super) fn skip_comments(&mut self, now: Nanos) {
        while lines::is_line_format(self.settings.format())
            && let Some(first) = self.requests.front_mut()
            && first.kind == Kind::Typed(Typed::Comment)
        {
            if self.sent.count == 0 {
                self.sent.add(first, now);
            }
            self.finish_first(&[]);
        }
    }

    /// Whether the client has left during a query of SQL, which its node cancels at the end of the input.
    pub(super) fn has_left_query(&self) -> bool {
        let first = self.requests.front().filter(|_| self.is_waiting());
        first.is_some_and(|it| it.expected == Expected::Rows && it.has_waited)
    }

    /// Whether the client can get `UNKNOWN` for all its requests, and continue with a known state.
    pub fn takes_unknown(&self) -> bool {
        let prepared = self.prepared.iter().map(|(it, _)| it);
        let mut all = prepared.chain(&self.requests);
        let has_exec = self.requests.iter().any(|it| it.kind.is_exec());
        let can_fail = |it: &Request| match it.kind {
            Kind::Setting | Kind::Reset | Kind::Queued(Queued::Setting) => false,
            Kind::Subscription(..) => it.hidden.is_some(),
            Kind::Typed(_) => true,
            // An element is put back only after its client has left.
            _ if it.is_pop || it.is_shutdown => false,
            // After an error to a part of a transaction, the client would not know whether that is open.
            Kind::Watch
            | Kind::Unwatch
            | Kind::Multi
            | Kind::Queued(_)
            | Kind::Discard
            | Kind::Caching => it.hidden.is_some() && has_exec,
            _ => true,
        };
        lines::is_line_format(self.settings.format())
            && !(self.is_raw || self.is_revoking || self.queueing.is_some())
            && self.requests.iter().any(|it| it.hidden.is_none())
            && all.all(can_fail)
    }

    /// Removes all requests of a client that [takes `UNKNOWN`](Self::takes_unknown), and prepares its next connection.
    /// Returns what the client is sent.
    pub fn fail_and_continue(&mut self, of_writes: Failure<'_>, of_reads: Failure<'_>) -> Vec<u8> {
        let mut out = self.errors(of_writes, of_reads);
        self.note_gap();
        self.fail();
        self.prepared.clear();
        (self.prepared_bytes, self.has_lost_watches) = (0, false);
        self.restore_subscriptions();
        if self.has_cache() {
            self.convert(INVALIDATE_ALL, &mut out);
        }
        out
    }

    /// The replies to all requests if each gets an error: one if it may have an effect, the other one if not.
    pub fn errors(&self, of_writes: Failure<'_>, of_reads: Failure<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        for request in &self.requests {
            let is_read = request.kind.is_read() || request.kind == Kind::Repeatable;
            self.write_failed(
                request,
                if is_read { of_reads } else { of_writes },
                &mut out,
            );
        }
        if self.is_raw {
            self.write_error(of_writes, &mut out);
        }
        out
    }

    /// Appends what the client gets for a request that fails.
    pub(super) fn write_failed(&self, request: &Request, failure: Failure<'_>, out: &mut Vec<u8>) {
        match request.kind {
            _ if request.hidden.is_some() => return,
            Kind::Typed(Typed::Comment) => {}
            Kind::Typed(Typed::TimingMark) => out.extend_from_slice(TIMING_ANSWER),
            _ => self.write_error(failure, out),
        }
        out.extend_from_slice(self.replies_after(request.number));
    }

    pub(super) fn write_error(&self, failure: Failure<'_>, out: &mut Vec<u8>) {
        if self.wants_marks {
            Mark::Next(failure.outcome).write(out);
        }
        Reply::new(out, self.settings.format()).error(failure.text);
    }
}
