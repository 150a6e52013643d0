//! The requests of a client that have no reply yet, so that another node can continue when one is lost.
//!
//! ```text
//!   sent       GET a   INCR b (7)   BLPOP c (8)                           the node is lost
//!   repeated   settings   subscriptions   WATCH, MULTI …   GET a   INCR b (7)   BLPOP c (8)
//! ```
//!
//! - A write has a [number](super::numbering), by which the next leader knows whether it was executed. So has a read
//!   that a write follows. The rules of [`order`] decide when a request may be sent.
//! - The next connection first gets the [state](super::state) of the client. The replies to that are hidden.
//! - Watches end with their node: the next EXEC returns nil, unless it was executed already. A cache is invalidated.
//! - A request that [may have crashed](Progress) two nodes waits until one of them shows that it has survived.
//! - If none does, or if a request cannot be repeated, the client gets errors for its writes and is disconnected. In a
//!   [line format](line_formats), it keeps its connection.
//! - A subscriber must learn that it may have missed messages: see [`delivery`].
//! - A PUBLISH that may have been delivered is not repeated. `REPL LOST` reports the gap to the channel's subscribers.
//! - If a client leaves while it waits for an element, its command is revoked: a node puts back what it has removed.

mod burst;
pub mod closure;
pub mod delivery;
pub mod early_writes;
pub mod flight;
pub mod line_formats;
mod loss;
pub mod marks;
mod reply;
mod request;
pub mod shared;

use std::collections::{BTreeSet, VecDeque};

use crate::command::id::CommandId;
use crate::command::{parse, resolve};
use crate::order::Order;
use crate::order::closing::Pipeline;
use crate::order::outcome::Outcome;
use crate::order::progress::Progress;
use crate::reactor::timer::Nanos;
use crate::wire::http::Method;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

use super::buffers::{self, READ_BYTES};
use super::kind::{self, Kind, Queued, Typed};
use super::lines;
use super::nodes::Suspect;
use super::numbering::{Attempt, Numbering};
use super::scripts::{self, Scripts, Use};
use super::state::{Settings, Subscriptions, with_args};
use closure::Closure;
use delivery::Delivery;
use early_writes::EarlyWrites;
use flight::{Flight, Overtakers, Router, Standing};
use marks::Marks;
use request::Request;

/// Bytes that the buffer of an idle client keeps.
const IDLE_BYTES_MAX: usize = 16 << 10;
/// The bytes that `REPL ONCE`, or the header with the guard, add to a request at most.
const WRAPPING_BYTES: usize = 256;
/// The bytes of the error for a [refused](RefusedRest) request, about.
const REFUSAL_BYTES: usize = 80;
/// The memory of an element of a set or a map besides its text, in bytes.
pub(super) const ENTRY_BYTES: usize = 96;
/// Scripts of which a connection remembers that its node has them.
const SUPPLIED_MAX: usize = 256;
/// Ranges of numbers without a reply, beyond which a client's next write waits: they must fit into `REPL GUARD`.
const RANGES_MAX: usize = 128;

/// Sent in place of a CLIENT TRACKING that names another client: the node replies that the balancer rejects that.
const REDIRECT_TO_NONE: &[u8] = b"CLIENT TRACKING ON REDIRECT balancer\r\n";
/// The message that empties the cache of a client.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// Why the connection to a node has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The node has closed it, or has crashed.
    Closed,
    /// The balancer has given it up.
    Abandoned,
    /// The same, because the node has not executed the first request.
    Refused,
}

/// What becomes of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The client gets it.
    Pass,
    /// The client gets the mark of this outcome, and then the reply.
    Mark(Outcome),
    /// It is dropped.
    Hide,
    /// The client gets it, and then this message, which is in RESP.
    Append(&'static [u8]),
    /// The client gets this one instead, which is in RESP.
    Replace(&'static [u8]),
    /// Another node must execute the request.
    Repeat(Loss),
    /// The client is disconnected.
    Close(Closure),
}

/// What the present node has of the requests.
#[derive(Debug, Default)]
struct Sent {
    count: usize,
    bytes: usize,
    order: Order,
    progress: Progress,
    /// The last number, and how many of the requests begin a range of numbers.
    last_number: u64,
    ranges: usize,
    /// When the last blocking command was sent.
    blocked_at: Nanos,
    /// Confirmations of the first request that have arrived, and how many it gets.
    confirmations: (usize, usize),
    /// Whether SCRIPT FLUSH may be among them.
    is_flushing: bool,
    /// The state of each, if they are on shared connections instead.
    flight: Flight,
}

impl Sent {
    fn add(&mut self, request: &mut Request, now: Nanos) {
        (self.count, self.bytes) = (self.count + 1, self.bytes + request.bytes);
        if request.number > 0 {
            let last = std::mem::replace(&mut self.last_number, request.number);
            request.begins_range = last + 1 != request.number;
            self.ranges += usize::from(request.begins_range);
        }
        if let Some(kind) = request.order_kind(request.number > 0) {
            self.order.on_sent(kind);
        }
        if request.kind == Kind::Blocking {
            self.blocked_at = now;
        }
    }

    fn remove(&mut self, request: &Request) {
        (self.count, self.bytes) = (self.count - 1, self.bytes - request.bytes);
        self.ranges -= usize::from(request.begins_range);
        if let Some(kind) = request.order_kind(request.number > 0) {
            self.order.on_answered(kind);
        }
        self.confirmations = (0, 0);
    }
}

/// Requests that a stopping balancer does not pass on, although an earlier one of their pipeline has written. Each gets
/// an error, or the library would send the whole pipeline again.
#[derive(Debug, Clone, Copy)]
pub struct RefusedRest {
    /// How many have arrived.
    pub count: usize,
    /// When the balancer stops waiting for further ones.
    pub until: Nanos,
}

/// The requests of one client, and its state.
#[derive(Debug, Default)]
pub struct Conversation {
    /// Requests without a reply, then bytes that are only passed on: `text[begin..]`.
    text: Vec<u8>,
    begin: usize,
    requests: VecDeque<Request>,
    sent: Sent,
    /// Number of writes that the present node does not have.
    unsent_writes: usize,
    /// The hashes of scripts that it has.
    supplied: BTreeSet<String>,
    settings: Settings,
    subscriptions: Subscriptions,
    /// Whether it has got every message.
    pub delivery: Delivery,
    /// The answered requests that the client has sent together with the present ones.
    answered: Pipeline,
    /// The nodes that its requests may have crashed.
    suspects: Vec<Suspect>,
    /// How many connections have ended while they had one of those requests, even if their nodes have survived.
    losses: u32,
    /// Answered requests that prepare the next ones: WATCH, MULTI and its commands, CLIENT CACHING.
    prepared: Vec<(Request, Vec<u8>)>,
    /// Their bytes.
    prepared_bytes: usize,
    /// Whether the next EXEC must return nil.
    has_lost_watches: bool,
    /// Its writes after CLIENT ACK LEADER.
    pub early_writes: EarlyWrites,
    /// If the last request of the client is part of a transaction: whether that only reads so far.
    queueing: Option<bool>,
    /// Requests that may have removed an element which the client will not get.
    unanswered_pops: Vec<(Request, Vec<u8>)>,
    /// Whether the client has left, and the requests revoke those.
    is_revoking: bool,
    /// Whether it has sent a setting since it was last idle, which may be a login.
    may_log_in: bool,
    /// Whether it has closed its side of the connection.
    has_ended: bool,
    /// Whether it stays with its node as long as that works.
    is_fixed: bool,
    /// The balancer's own reply to its last request, in RESP, which follows all others: to QUIT, for example.
    last_reply: Option<Box<[u8]>>,
    /// The rest of a pipeline that has arrived after the balancer has begun to stop.
    pub refused: Option<RefusedRest>,
    /// Whether it has ever asked for a reply that is not RESP.
    has_lines: bool,
    /// Whether it has ever asked for push messages.
    has_listened: bool,
    /// Number of requests that may change the format since then.
    format_changes: usize,
    /// Whether bytes are only passed on.
    is_raw: bool,
    /// Whether the node has reported a protocol error. It then closes the connection, and executes no later request.
    has_protocol_error: bool,
    /// The marks of the present node.
    pub marks: Marks,
    /// Whether the client has asked for marks itself.
    wants_marks: bool,
    /// Whether the client has sent CLUSTER ID.
    pub has_read_cluster_id: bool,
    standing: Standing,
    /// Replies that wait for those to earlier writes of their [burst](burst), in their order.
    overtakers: Vec<Overtakers>,
}

impl Conversation {
    /// Whether bytes are only passed on.
    pub fn is_raw(&self) -> bool {
        self.is_raw
    }

    /// Whether the bytes of the node need not be read any more.
    pub fn is_unread(&self) -> bool {
        self.is_raw && self.is_idle() && !self.marks.are_expected()
    }

    /// Whether the client has asked for marks.
    pub fn wants_marks(&self) -> bool {
        self.wants_marks
    }

    /// Whether nothing waits for a reply.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether a node has a request without a reply.
    pub fn is_waiting(&self) -> bool {
        self.sent.count > 0
    }

    /// The bytes of the requests that another node would need.
    pub fn bytes(&self) -> usize {
        self.pending_bytes() + self.prepared_bytes()
    }

    /// The bytes of those without a reply.
    #[inline]
    pub fn pending_bytes(&self) -> usize {
        self.text.len() - self.begin + self.requests.len() * size_of::<Request>()
    }

    /// The bytes of the answered ones, such as the commands of an open transaction.
    #[inline]
    pub fn prepared_bytes(&self) -> usize {
        self.prepared_bytes + self.prepared.len() * size_of::<Request>()
    }

    /// The bytes of the errors that the client will get for its [refused](Self::refused) requests.
    #[inline]
    pub fn refusal_bytes(&self) -> usize {
        self.refused.map_or(0, |it| it.count * REFUSAL_BYTES)
    }

    /// The capacity of the buffers for requests, in bytes.
    #[inline]
    pub fn request_memory(&self) -> usize {
        self.text.capacity()
            + self.requests.capacity() * size_of::<Request>()
            + self.prepared.capacity() * size_of::<(Request, Vec<u8>)>()
            + self.prepared_bytes
    }

    /// All its memory that depends on what the client has sent, in bytes.
    #[inline]
    pub fn memory(&self) -> usize {
        let state =
            self.settings.bytes() + self.subscriptions.bytes() + self.supplied.len() * ENTRY_BYTES;
        self.request_memory() + self.early_reply_bytes() + self.refusal_bytes() + state
    }

    /// Frees most of each buffer that is less than a quarter full, but leaves it `kept_bytes`.
    #[inline]
    pub fn shrink(&mut self, kept_bytes: usize) {
        if self.text.capacity() > kept_bytes.max(4 * self.text.len()) {
            self.text.shrink_to(kept_bytes.max(2 * self.text.len()));
        }
        let kept = kept_bytes / size_of::<Request>();
        if self.requests.capacity() > kept.max(4 * self.requests.len()) {
            self.requests.shrink_to(kept.max(2 * self.requests.len()));
        }
        if self.prepared.is_empty() && self.prepared.capacity() > kept {
            self.prepared = Vec::new();
        }
    }

    /// Whether there is something to send.
    pub fn has_unsent(&self) -> bool {
        self.begin + self.sent.bytes < self.text.len()
    }

    /// Whether a write is among that.
    pub fn has_unsent_write(&self) -> bool {
        self.unsent_writes > 0
    }

    /// Bytes of the requests that wait for a blocked command.
    pub fn blocked_bytes(&self) -> usize {
        (self.text.len() - self.begin - self.sent.bytes) * usize::from(self.sent.order.is_blocked())
    }

    /// Whether it has subscriptions.
    pub fn is_subscribed(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Whether the next request can be sent to another node than the last one, and nothing is lost by that.
    pub fn is_movable(&self) -> bool {
        self.prepared.is_empty() && !(self.is_bound() || self.is_waiting())
    }

    /// Whether the client would lose something on another node, also between two requests.
    pub fn is_bound(&self) -> bool {
        let is_listening = !self.subscriptions.is_empty() || self.settings.is_tracking();
        self.is_raw || is_listening || self.is_fixed
    }

    /// A node has rejected the client, which stays on its former connection from now on.
    pub fn stay(&mut self, marks: Marks) {
        (self.marks, self.is_fixed) = (marks, true);
    }

    /// Whether requests are pending whose replies will arrive soon: the first one does not wait for an element.
    pub fn expects_replies(&self) -> bool {
        self.is_waiting() && !self.is_blocked()
    }

    /// Whether another node could continue now.
    pub fn can_continue(&self) -> bool {
        let mut sent = self.requests.range(..self.sent.count);
        let is_bound = self.has(Kind::Exec)
            && (self.has(Kind::Queued(Queued::Setting)) || self.has(Kind::Queued(Queued::Once)));
        !self.is_raw && !is_bound && sent.all(Request::can_be_repeated)
    }

    /// Whether the present node has a request of this kind that is unanswered, or prepares the next ones.
    fn has(&self, kind: Kind) -> bool {
        let prepared = self.prepared.iter().map(|(it, _)| it);
        let mut known = prepared.chain(self.requests.range(..self.sent.count));
        known.any(|it| it.kind == kind)
    }

    /// Whether a node may have executed a write that has no reply.
    pub fn may_have_written(&self) -> bool {
        (self.requests.iter()).any(|it| it.is_repeated && it.kind.is_write())
    }

    /// Whether a node may have a write that has no reply, and execute it later.
    pub fn may_write_later(&self) -> bool {
        let is_write = |it: &Request| it.kind.is_write() || it.kind == Kind::Once;
        let mut requests = self.requests.iter().enumerate();
        self.is_raw
            || !self.is_revoking
                && requests.any(|(at, it)| (at < self.sent.count || it.is_repeated) && is_write(it))
    }

    /// Whether the node must learn that the client sends no more: it has all bytes that are only passed on, or a
    /// command that would wait for an element, or a query to cancel.
    pub fn passes_on_end(&self) -> bool {
        self.is_raw && !self.has_unsent() || self.sent.order.is_blocked() || self.has_left_query()
    }

    /// The reply after which the client is disconnected, if it has sent its last request. What follows is ignored.
    pub fn last_reply(&self) -> Option<&[u8]> {
        self.last_reply.as_deref()
    }

    /// The present request is the last one, and gets this reply.
    pub fn end_with(&mut self, reply: &[u8]) {
        self.last_reply = Some(reply.into());
    }

    /// The client has closed its side of the connection.
    pub fn on_end(&mut self) {
        self.has_ended = true;
    }

    /// The client has left: it gets no further element.
    pub fn on_gone(&mut self) {
        self.has_ended = true;
        self.requests.iter_mut().for_each(|it| it.has_waited = true);
    }

    /// Whether it has closed its side.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether the client has left, and the requests only put back its elements.
    pub fn is_revoking(&self) -> bool {
        self.is_revoking
    }

    /// Whether the client has logged in, or may have with a request without a reply.
    pub fn may_be_logged_in(&self) -> bool {
        self.settings.has_login() || self.may_log_in && !self.is_idle()
    }

    /// Whether the first request may wait for an element.
    pub fn is_blocked(&self) -> bool {
        self.requests
            .front()
            .is_some_and(|it| it.kind == Kind::Blocking)
    }

    /// What a connection must be sent before the requests of this client.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The numbers of the requests without a reply.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        let pops = self.unanswered_pops.iter().map(|(it, _)| it);
        let numbers = self.requests.iter().chain(pops).map(|it| it.number);
        numbers.filter(|&number| number > 0)
    }

    /// The client has sent a request. Without a router, it will use the client's own connection.
    pub fn on_request(&mut self, args: Args<'_>, bytes: &[u8], router: Option<Router<'_>>) {
        let spec = resolve::command(args);
        let command = spec.filter(|it| it.takes(args.len())).map(|it| it.id);
        if command == Some(CommandId::Quit) {
            return self.end_with(b"+OK\r\n");
        }
        self.has_read_cluster_id |= command == Some(CommandId::ClusterId);
        let kind = kind::kind_of(spec, args);
        let kind = match self.queueing {
            Some(true) if kind == Some(Kind::Exec) => Some(Kind::ReadingExec),
            Some(_) => kind.and_then(Kind::in_transaction),
            None => kind,
        };
        let Some(kind) = kind else {
            self.pass_on();
            return self.on_raw(bytes);
        };
        let only_reads = self.queueing == Some(true) && spec.is_none_or(|it| it.effect.is_read());
        self.queueing = match kind {
            Kind::Multi => Some(true),
            Kind::Queued(_) => Some(only_reads),
            _ => None,
        };
        let names_client = command == Some(CommandId::ClientTracking) && has_redirect(args);
        let bytes = if names_client {
            REDIRECT_TO_NONE
        } else {
            bytes
        };
        let is_setting = matches!(kind, Kind::Setting | Kind::Reset);
        self.may_log_in = is_setting || self.may_log_in && !self.is_idle();
        self.is_fixed |= !is_setting && spec.is_some_and(kind::names_connection);
        self.has_listened |=
            matches!(kind, Kind::Subscription(..)) || command == Some(CommandId::ClientTracking);
        let routed = router
            .zip(spec)
            .filter(|_| matches!(kind, Kind::Read | Kind::Write));
        let request = Request {
            shard: routed.and_then(|(router, spec)| self.route(router, spec, args, bytes.len())),
            arguments: args.len(),
            script: command.and_then(Use::of),
            asks_for_marks: command == Some(CommandId::ReplMarks),
            is_pop: kind == Kind::Blocking && command.is_some_and(resolve::is_put_back),
            may_wait: kind == Kind::Blocking && spec.is_some_and(|it| resolve::may_wait(it, args)),
            ..Request::new(bytes.len(), kind)
        };
        match self.has_lines || command == Some(CommandId::Hello) {
            true => self.push_with_lines(request, spec, args, bytes),
            false => self.push(request, bytes),
        }
    }

    /// The client has sent a request over HTTP.
    pub fn on_http_request(&mut self, method: Method, bytes: &[u8]) {
        let is_read = matches!(method, Method::Get | Method::Head | Method::Options);
        let kind = if is_read {
            Kind::Repeatable
        } else {
            Kind::Once
        };
        self.push(Request::new(bytes.len(), kind), bytes);
    }

    fn push(&mut self, request: Request, bytes: &[u8]) {
        buffers::append(&mut self.text, bytes);
        if self.requests.len() == self.requests.capacity() {
            self.grow_requests();
        }
        self.unsent_writes += usize::from(request.kind.is_write());
        self.format_changes += usize::from(request.may_change_format);
        self.standing.routed_reads += usize::from(request.is_routed_read());
        self.requests.push_back(request);
    }

    #[cold]
    fn grow_requests(&mut self) {
        let len = self.requests.len();
        let capacity = buffers::grown(len * size_of::<Request>()) / size_of::<Request>();
        self.requests.reserve_exact((capacity - len).max(4));
    }

    /// From now on, bytes are only passed on.
    pub fn pass_on(&mut self) {
        self.is_raw = true;
    }

    /// The client has sent bytes that are only passed on.
    pub fn on_raw(&mut self, bytes: &[u8]) {
        buffers::append(&mut self.text, bytes);
    }

    /// The next requests are sent through a new connection.
    pub fn on_connected(&mut self) {
        self.supplied.clear();
        self.marks = Marks::default();
        self.lose_credit();
    }

    /// Appends the requests that the node may get now, until `out` would congest its connection. The others follow
    /// when that has drained.
    pub fn take_unsent(
        &mut self,
        numbering: &mut Numbering,
        scripts: &Scripts,
        now: Nanos,
        out: &mut Vec<u8>,
    ) {
        debug_assert!(!self.has_shared(), "a request is on a shared connection");
        let sent = &mut self.sent;
        sent.is_flushing &= sent.count > 0;
        let is_held = self.delivery.holds_requests();
        let mut previous = sent.count.checked_sub(1).map(|at| self.requests[at].kind);
        for request in self.requests.range_mut(sent.count..) {
            if is_held && request.hidden.is_none() || out.len() > READ_BYTES {
                break;
            }
            let kind = request.kind;
            // An earlier request may block, or be refused at a planned stop. The connection would then be given up with
            // a message in doubt, which costs all subscribers of its channel their connections.
            let follows_other_kind = previous.is_some_and(|it| it != kind);
            if kind == Kind::Publish && follows_other_kind {
                break;
            }
            previous = Some(kind);
            let is_unwatched = kind.is_exec() && self.has_lost_watches;
            let needs_number = request.number > 0
                || is_unwatched
                || kind.is_write()
                || kind.is_read() && kind != Kind::Query && self.unsent_writes > 0;
            let must_wait = request
                .order_kind(needs_number)
                .is_some_and(|it| !sent.order.may_send(it));
            let gets_number = needs_number && request.number == 0;
            if must_wait || gets_number && sent.ranges >= RANGES_MAX {
                break;
            }
            if gets_number {
                request.number = numbering.next_number();
            }
            let text = &self.text[self.begin + sent.bytes..][..request.bytes];
            let attempt = match request.is_repeated {
                _ if self.is_revoking => Attempt::Revoked,
                _ if is_unwatched => Attempt::Unwatched,
                true => Attempt::Repeated,
                false => Attempt::First,
            };
            if text.len() > READ_BYTES {
                out.reserve_exact(text.len() + WRAPPING_BYTES);
            }
            let start = out.len();
            match request.number {
                0 => out.extend_from_slice(text),
                number => numbering.wrap((number, attempt), request.arguments, text, out),
            }
            sent.is_flushing |= request.script == Some(Use::Flush);
            if request.script == Some(Use::Call) && !sent.is_flushing {
                for hash in with_args(text, scripts::named).unwrap_or_default() {
                    if let Some(script) = scripts.get(&hash)
                        && note_supplied(&mut self.supplied, hash)
                    {
                        script.wrap(out, start);
                    }
                }
            }
            self.has_lost_watches |=
                kind == Kind::Watch && (request.is_repeated || request.hidden.is_some());
            self.has_lost_watches &=
                !(kind.is_exec() || matches!(kind, Kind::Discard | Kind::Unwatch | Kind::Reset));
            self.unsent_writes -= usize::from(kind.is_write());
            sent.add(request, now);
        }
        if sent.count == self.requests.len() && self.is_raw && !is_held {
            self.marks.end(out);
            // Bytes that are only passed on are not needed again.
            out.extend(self.text.drain(self.begin + sent.bytes..));
            self.shrink(IDLE_BYTES_MAX);
        }
    }

    fn has_cache(&self) -> bool {
        self.settings.is_tracking() && self.settings.format() != ReplyFormat::Resp2
    }

    /// The first request has its reply, of which this is at least the beginning.
    pub fn finish_first(&mut self, reply: &[u8]) {
        let Some(request) = self.requests.pop_front() else {
            return;
        };
        self.sent.remove(&request);
        self.note_answered(&request);
        self.format_changes -= usize::from(request.may_change_format);
        self.standing.routed_reads -= usize::from(request.is_routed_read());
        let before = self.prepared.len();
        self.update_state(request, reply);
        match self.prepared.len() {
            0 => self.prepared_bytes = 0,
            len if len > before => self.prepared_bytes += request.bytes,
            _ => {}
        }
        self.begin += request.bytes;
        // Each byte moves at most once on average.
        if self.begin * 2 >= self.text.len() {
            self.text.drain(..self.begin);
            self.begin = 0;
            self.shrink(IDLE_BYTES_MAX);
        }
    }

    /// Applies the first request, which has its reply, to the state of the client.
    fn update_state(&mut self, request: Request, reply: &[u8]) {
        let (is_error, format) = (lines::is_error(reply), self.settings.format());
        self.earn_credit(request.kind, is_error, reply.len());
        let (text, prepared) = (
            &self.text[self.begin..][..request.bytes],
            &mut self.prepared,
        );
        let in_transaction = prepared
            .last()
            .is_some_and(|(it, _)| matches!(it.kind, Kind::Multi | Kind::Queued(_)));
        let mut set = |text: &[u8]| with_args(text, |args| self.settings.apply(args));
        let again = Request {
            hidden: Some(is_error),
            script: request.script,
            ..Request::new(request.bytes, request.kind)
        };
        if !in_transaction && !matches!(request.kind, Kind::Multi | Kind::Typed(_)) {
            prepared.pop_if(|(it, _)| it.kind == Kind::Caching);
        }
        match request.kind {
            // The commands that were taken for queued ones are executed.
            Kind::Multi if is_error => self.is_raw = true,
            // In RESP, such a line ends the connection, or is an unknown command that breaks a transaction.
            Kind::Typed(Typed::Comment | Typed::Malformed) if !lines::is_line_format(format) => {
                self.has_protocol_error |= reply.starts_with(b"-ERR Protocol error");
                self.is_raw |= in_transaction || self.has_protocol_error;
            }
            Kind::Multi | Kind::Queued(_) => prepared.push((again, text.to_vec())),
            Kind::Exec | Kind::ReadingExec | Kind::Discard if in_transaction => {
                let is_queued =
                    |it: &Request| matches!(it.kind, Kind::Queued(_)) && it.hidden == Some(false);
                let queued = prepared
                    .drain(..)
                    .filter(|(it, _)| is_queued(it))
                    .enumerate();
                for (at, (_, text)) in
                    queued.filter(|(_, (it, _))| it.kind == Kind::Queued(Queued::Setting))
                {
                    let has_succeeded = lines::has_succeeded(reply, format, at);
                    self.is_raw |= has_succeeded.is_none();
                    if has_succeeded == Some(true) {
                        set(&text);
                    }
                }
            }
            _ if is_error => {}
            _ if request.asks_for_marks => self.wants_marks = true,
            Kind::Watch | Kind::Caching => prepared.push((again, text.to_vec())),
            Kind::Unwatch => prepared.clear(),
            Kind::Setting => {
                set(text);
            }
            Kind::Subscription(topic, adds) => {
                with_args(text, |args| self.subscriptions.apply(topic, adds, args));
            }
            Kind::Reset => {
                prepared.clear();
                (self.settings, self.subscriptions) = Default::default();
            }
            _ => {}
        }
    }
}

/// Notes that the node of a connection has a script. Returns false if that was known.
fn note_supplied(supplied: &mut BTreeSet<String>, hash: String) -> bool {
    if supplied.len() >= SUPPLIED_MAX && !supplied.contains(&hash) {
        supplied.clear();
    }
    supplied.insert(hash)
}

/// Whether CLIENT TRACKING has the option REDIRECT.
fn has_redirect(args: Args<'_>) -> bool {
    let mut options = args.iter().skip(3);
    while let Some(option) = options.next() {
        if parse::is(option, "REDIRECT") {
            return true;
        } else if parse::is(option, "PREFIX") {
            options.next();
        }
    }
    false
}

#[cfg(test)]
mod tests;
