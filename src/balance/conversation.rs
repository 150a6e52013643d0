//! The requests of a client that have no reply yet, so that another node can continue when one is lost.
//!
//! ```text
//!   sent       GET a   INCR b (7)   BLPOP c (8)                           the node is lost
//!   repeated   settings   subscriptions   WATCH, MULTI …   GET a   INCR b (7)   BLPOP c (8)
//! ```
//!
//! - A write has a [number](super::numbering), by which the next leader knows whether it was executed. So has a read
//!   that a write follows: otherwise it would see that write when it is repeated. If such a read was sent without a
//!   number, the write waits for its reply.
//! - The next connection first gets the [state](super::state) of the client. The replies to that are hidden.
//! - Watches end with their node: the next EXEC returns nil, unless it was executed already. A cache is invalidated.
//! - If a request cannot be repeated, or has been on two nodes that were lost, the client is disconnected, as if it had
//!   been connected to the lost node.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::command::id::CommandId;
use crate::command::{parse, resolve};
use crate::reactor::timer::Nanos;
use crate::slot;
use crate::wire::http::Method;
use crate::wire::opening::KILLED;
use crate::wire::request::Args;

use super::kind::{self, Kind, Queued};
use super::numbering::{Attempt, Numbering};
use super::replies::{self, Refusal};
use super::state::{Settings, Subscriptions, with_args};

/// Longest request or reply on a connection that clients share.
pub const SHARED_BYTES_MAX: usize = 64 << 10;
/// Requests of a client that such a connection has at the same time.
const SHARED_REQUESTS_MAX: usize = 64;
/// A blocking command that has waited so long has not crashed its node.
const WAITED: Nanos = 1_000_000_000;

/// How often a request is repeated because its leader was deposed. A script can return that error for ever.
const UNDECIDED_MAX: u8 = 20;

/// Sent in place of a CLIENT TRACKING that names another client: the node replies that the balancer rejects that.
const REDIRECT_TO_NONE: &[u8] = b"CLIENT TRACKING ON REDIRECT balancer\r\n";
/// The reply to PUBLISH if its node was lost: the message may have been delivered.
const NO_RECEIVERS: &[u8] = b":0\r\n";
/// The message that empties the cache of a client.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

#[derive(Debug, Clone, Copy)]
struct Request {
    bytes: usize,
    arguments: usize,
    kind: Kind,
    /// The slot of its key if it can be sent through a shared connection.
    sharing: Option<Option<u16>>,
    /// Its number in the session; 0: it has none.
    number: u64,
    /// Whether a node may have executed it.
    is_repeated: bool,
    /// Whether a node was lost while it had the request.
    was_lost: bool,
    /// How often a deposed leader has returned it.
    undecided: u8,
    /// If it only restores the state of the client: whether its reply is to be an error.
    hidden: Option<bool>,
    /// Confirmations of subscriptions that the client has got for it.
    confirmed: usize,
}

impl Request {
    fn new(bytes: usize, kind: Kind) -> Request {
        Request {
            bytes,
            arguments: 0,
            kind,
            sharing: None,
            number: 0,
            is_repeated: false,
            was_lost: false,
            undecided: 0,
            hidden: None,
            confirmed: 0,
        }
    }

    fn is_unnumbered_read(&self) -> bool {
        self.kind == Kind::Read && self.number == 0
    }

    fn can_be_repeated(&self) -> bool {
        self.kind != Kind::Once && (self.number > 0 || !self.kind.is_write())
    }
}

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
    /// It is dropped.
    Hide,
    /// The client gets it, and then this message.
    Append(&'static [u8]),
    /// The client gets this one instead.
    Replace(&'static [u8]),
    /// Another node must execute the request.
    Repeat(Loss),
    /// The client is disconnected: it was killed, its state cannot be restored, or the outcome of a write is unknown.
    Close,
}

/// What the present node has of the requests.
#[derive(Debug, Default)]
struct Sent {
    count: usize,
    bytes: usize,
    unnumbered_reads: usize,
    blocking: usize,
    /// When the last blocking command was sent.
    blocked_at: Nanos,
    /// Confirmations of the first request that have arrived, and how many it gets.
    confirmations: (usize, usize),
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
    settings: Rc<Settings>,
    subscriptions: Subscriptions,
    /// Answered requests that prepare the next ones: WATCH, MULTI and its commands, CLIENT CACHING.
    prepared: Vec<(Request, Vec<u8>)>,
    /// Their bytes.
    prepared_bytes: usize,
    /// Whether the next EXEC must return nil.
    has_lost_watches: bool,
    /// Whether the last request of the client is part of a transaction.
    is_queueing: bool,
    /// Whether the client needs a connection of its own: it sends long pipelines, long values or special commands.
    is_private: bool,
    /// Whether it stays with its node as long as that works.
    is_fixed: bool,
    /// Whether it has sent a command that may block.
    may_block: bool,
    /// Whether bytes are only passed on.
    is_raw: bool,
}

impl Conversation {
    /// Whether bytes are only passed on.
    pub fn is_raw(&self) -> bool {
        self.is_raw
    }

    /// Whether nothing waits for a reply.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether a node has a request without a reply.
    pub fn is_waiting(&self) -> bool {
        self.sent.count > 0
    }

    /// Bytes of the requests that another node would need.
    pub fn bytes(&self) -> usize {
        self.text.len() - self.begin + self.prepared_bytes
    }

    /// Whether there is something to send.
    pub fn has_unsent(&self) -> bool {
        self.begin + self.sent.bytes < self.text.len()
    }

    /// Whether a write is among that.
    pub fn has_unsent_write(&self) -> bool {
        self.unsent_writes > 0
    }

    /// Whether the next request can be sent to another node than the last one, and nothing is lost by that.
    pub fn is_movable(&self) -> bool {
        let is_listening = !self.subscriptions.is_empty() || self.settings.is_tracking();
        self.prepared.is_empty()
            && !(self.is_raw || is_listening || self.is_fixed || self.is_waiting())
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

    /// Whether the node must learn that the client sends no more, and has all requests that can still be answered.
    pub fn passes_on_end(&self) -> bool {
        (self.is_raw || self.may_block) && (!self.has_unsent() || self.sent.blocking > 0)
    }

    /// What a connection must be sent before the requests of this client.
    pub fn settings(&self) -> &Rc<Settings> {
        &self.settings
    }

    /// The numbers of the requests without a reply.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        let numbers = self.requests.iter().map(|request| request.number);
        numbers.filter(|&number| number > 0)
    }

    /// Whether the requests without a reply can be sent through a connection that other clients use as well: the slot
    /// of the first key, and whether all of them only read.
    pub fn shareable(&self) -> Option<(Option<u16>, bool)> {
        let slot = self.requests.front()?.sharing?;
        let is_shareable = !self.is_private && self.requests.iter().all(|it| it.sharing.is_some());
        is_shareable.then(|| (slot, !self.requests.iter().any(|it| it.kind.is_write())))
    }

    /// The client has sent a request.
    pub fn on_request(&mut self, args: Args<'_>, bytes: &[u8]) {
        let spec = resolve::command(args);
        let kind = kind::kind_of(spec, args);
        let Some(kind) = (if self.is_queueing {
            kind.and_then(Kind::in_transaction)
        } else {
            kind
        }) else {
            self.pass_on();
            return self.on_raw(bytes);
        };
        self.is_queueing = matches!(kind, Kind::Multi | Kind::Queued(_));
        self.may_block |= kind == Kind::Blocking;
        let is_tracking = spec.is_some_and(|spec| spec.id == CommandId::ClientTracking);
        let names_client = is_tracking && has_redirect(args);
        let bytes = if names_client {
            REDIRECT_TO_NONE
        } else {
            bytes
        };
        let is_setting = matches!(kind, Kind::Setting | Kind::Reset);
        // Others would have to wait for it.
        let is_long = bytes.len() > SHARED_BYTES_MAX || self.requests.len() >= SHARED_REQUESTS_MAX;
        self.is_private |= is_long || is_tracking || !(is_setting || kind::is_shareable(spec));
        self.is_fixed |= !is_setting && spec.is_some_and(kind::names_connection);
        let key = || args.get(spec?.keys.positions(args).next()?);
        let request = Request {
            arguments: args.len(),
            sharing: (!self.is_private && !is_setting).then(|| key().map(slot::of_key)),
            ..Request::new(bytes.len(), kind)
        };
        self.push(request, bytes);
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
        self.text.extend_from_slice(bytes);
        self.unsent_writes += usize::from(request.kind.is_write());
        self.requests.push_back(request);
    }

    /// From now on, bytes are only passed on.
    pub fn pass_on(&mut self) {
        (self.is_raw, self.is_private) = (true, true);
    }

    /// The client has sent bytes that are only passed on.
    pub fn on_raw(&mut self, bytes: &[u8]) {
        self.text.extend_from_slice(bytes);
    }

    /// Appends the requests that the node may get now, and returns how many they are. A connection that `is_shared`
    /// gets those up to the first one that does not fit there.
    pub fn take_unsent(
        &mut self,
        numbering: &mut Numbering,
        is_shared: bool,
        now: Nanos,
        out: &mut Vec<u8>,
    ) -> usize {
        let (before, sent) = (self.sent.count, &mut self.sent);
        for request in self.requests.range_mut(before..) {
            let kind = request.kind;
            let needs_number = kind.is_write() || kind == Kind::Read && self.unsent_writes > 0;
            // A blocking command that has timed out keeps no reply, unless it is repeated.
            let must_wait = needs_number && sent.unnumbered_reads > 0
                || matches!(kind, Kind::Write | Kind::Exec) && sent.blocking > 0;
            if must_wait && numbering.is_accepted || is_shared && request.sharing.is_none() {
                break;
            }
            if needs_number && request.number == 0 {
                request.number = numbering.next_number();
            }
            let text = &self.text[self.begin + sent.bytes..][..request.bytes];
            let attempt = match request.is_repeated {
                _ if kind == Kind::Exec && self.has_lost_watches => Attempt::Unwatched,
                true => Attempt::Repeated,
                false => Attempt::First,
            };
            match request.number {
                0 => out.extend_from_slice(text),
                number => numbering.wrap((number, attempt), request.arguments, text, out),
            }
            self.has_lost_watches |=
                kind == Kind::Watch && (request.is_repeated || request.hidden.is_some());
            self.has_lost_watches &= !matches!(
                kind,
                Kind::Exec | Kind::Discard | Kind::Unwatch | Kind::Reset
            );
            self.unsent_writes -= usize::from(kind.is_write());
            (sent.count, sent.bytes) = (sent.count + 1, sent.bytes + request.bytes);
            sent.unnumbered_reads += usize::from(request.is_unnumbered_read());
            if kind == Kind::Blocking {
                (sent.blocking, sent.blocked_at) = (sent.blocking + 1, now);
            }
        }
        if sent.count == self.requests.len() && !is_shared {
            // Bytes that are only passed on are not needed again.
            out.extend(self.text.drain(self.begin + sent.bytes..));
        }
        sent.count - before
    }

    /// Whether a reply is a message that no request has asked for.
    fn is_message(&self, reply: &[u8]) -> bool {
        let subscribes = |request: &Request| matches!(request.kind, Kind::Subscription(..));
        let is_subscribing = self.requests.front().is_some_and(subscribes);
        match reply.first() {
            Some(b'>') => !is_subscribing || !replies::is_confirmation(reply),
            _ if self.sent.count == 0 => true,
            _ if self.settings.is_resp3() => false,
            _ => (is_subscribing || !self.subscriptions.is_empty()) && replies::is_message(reply),
        }
    }

    /// The node has sent a reply, of which `reply` is at least the beginning. Also returns whether a request has
    /// ended.
    pub fn on_reply(&mut self, reply: &[u8], numbering: &mut Numbering) -> (Verdict, bool) {
        if reply == KILLED {
            return (Verdict::Close, false);
        }
        if self.is_message(reply) {
            return (Verdict::Pass, false);
        }
        let (request, is_error) = (self.requests[0], replies::is_error(reply));
        if is_error && let Some(verdict) = self.on_error(reply) {
            return (verdict, false);
        }
        let mut verdict = match request.hidden {
            None if request.kind == Kind::Publish && request.is_repeated => {
                Verdict::Replace(NO_RECEIVERS)
            }
            // A kept reply may be older than the last invalidation.
            None if request.is_repeated && request.number > 0 && self.has_cache() => {
                Verdict::Append(INVALIDATE_ALL)
            }
            None => Verdict::Pass,
            Some(was_error) if was_error == is_error => Verdict::Hide,
            Some(_) => return (Verdict::Close, false),
        };
        if let (Kind::Subscription(topic, _), false) = (request.kind, is_error) {
            let (count, expected) = &mut self.sent.confirmations;
            if *count == 0 {
                let text = &self.text[self.begin..][..request.bytes];
                *expected = with_args(text, |args| self.subscriptions.confirmations(topic, args))
                    .unwrap_or(1);
            }
            *count += 1;
            if *count <= request.confirmed {
                verdict = Verdict::Hide;
            }
            self.requests[0].confirmed = request.confirmed.max(*count);
            if count < expected {
                return (verdict, false);
            }
        }
        if request.number > 0 {
            numbering.on_finished(reply.len());
        }
        self.is_private |= reply.len() > SHARED_BYTES_MAX;
        self.finish_first(
            is_error,
            reply.first() == Some(&b'*') && !reply.starts_with(b"*-"),
        );
        (verdict, true)
    }

    /// What follows if an error is not the outcome of the first request.
    fn on_error(&mut self, reply: &[u8]) -> Option<Verdict> {
        let request = &mut self.requests[0];
        let is_again = request.is_repeated || request.hidden.is_some();
        let loss = match replies::refusal(reply) {
            Some(Refusal::NotExecuted) => Loss::Refused,
            Some(Refusal::Busy) if is_again => Loss::Refused,
            Some(Refusal::Undecided) if request.undecided < UNDECIDED_MAX => {
                request.undecided += 1;
                Loss::Abandoned
            }
            // The node has not looked for the reply of the earlier attempt.
            Some(Refusal::Denied) if is_again && request.kind.is_write() => {
                return Some(Verdict::Close);
            }
            _ => return None,
        };
        self.can_continue().then_some(Verdict::Repeat(loss))
    }

    /// The first request has its reply, which may be an error or an array.
    pub fn finish_first(&mut self, is_error: bool, is_array: bool) {
        let Some(request) = self.requests.pop_front() else {
            return;
        };
        let sent = &mut self.sent;
        (sent.count, sent.bytes) = (sent.count - 1, sent.bytes - request.bytes);
        sent.unnumbered_reads -= usize::from(request.is_unnumbered_read());
        sent.blocking -= usize::from(request.kind == Kind::Blocking);
        sent.confirmations = (0, 0);
        let before = self.prepared.len();
        self.update_state(request, is_error, is_array);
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
        }
    }

    /// Applies the first request, which has its reply, to the state of the client.
    fn update_state(&mut self, request: Request, is_error: bool, is_array: bool) {
        let (text, prepared) = (
            &self.text[self.begin..][..request.bytes],
            &mut self.prepared,
        );
        let in_transaction = prepared
            .last()
            .is_some_and(|(it, _)| matches!(it.kind, Kind::Multi | Kind::Queued(_)));
        let mut set =
            |text: &[u8]| with_args(text, |args| Rc::make_mut(&mut self.settings).apply(args));
        let again = Request {
            hidden: Some(is_error),
            ..Request::new(request.bytes, request.kind)
        };
        if !in_transaction && request.kind != Kind::Multi {
            prepared.pop_if(|(it, _)| it.kind == Kind::Caching);
        }
        match request.kind {
            // The commands that were taken for queued ones are executed.
            Kind::Multi if is_error => (self.is_raw, self.is_private) = (true, true),
            Kind::Multi | Kind::Queued(_) => prepared.push((again, text.to_vec())),
            Kind::Exec | Kind::Discard if in_transaction => {
                let is_applied = |it: &Request| {
                    it.kind == Kind::Queued(Queued::Setting) && it.hidden == Some(false) && is_array
                };
                let settings = prepared.drain(..).filter(|(it, _)| is_applied(it));
                for (_, text) in settings {
                    set(&text);
                }
            }
            _ if is_error => {}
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

    /// The connection to the node has ended. If another node can continue, all requests are unsent afterwards, and this
    /// returns what the client must be sent first.
    pub fn on_lost(&mut self, loss: Loss, now: Nanos, can_number: bool) -> Option<&'static [u8]> {
        let has_waited =
            now.saturating_sub(self.sent.blocked_at) > WAITED && self.sent.blocking > 0;
        let is_suspect = loss == Loss::Closed && !has_waited;
        let mut sent = self.requests.range(..self.sent.count);
        let is_second = is_suspect && sent.any(|it| it.was_lost);
        if !self.can_continue() || is_second || self.has(Kind::Watch) && !can_number {
            return None;
        }
        self.has_lost_watches = false;
        let (text, begin) = (
            std::mem::take(&mut self.text),
            std::mem::take(&mut self.begin),
        );
        let (old, sent) = (
            std::mem::take(&mut self.requests),
            std::mem::take(&mut self.sent),
        );
        (self.unsent_writes, self.prepared_bytes) = (0, 0);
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
                    ..request
                },
                text,
            );
        }
        Some(if self.has_cache() {
            INVALIDATE_ALL
        } else {
            &[]
        })
    }

    fn has_cache(&self) -> bool {
        self.settings.is_tracking() && self.settings.is_resp3()
    }

    fn restore_subscriptions(&mut self) {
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
        let is_whole = !(self.is_raw || self.is_queueing)
            && self.prepared.is_empty()
            && self.requests.iter().all(|it| it.hidden.is_none());
        self.text.clear();
        (self.begin, self.sent, self.unsent_writes) = (0, Sent::default(), 0);
        let count = self
            .requests
            .drain(..)
            .filter(|it| it.hidden.is_none())
            .count();
        (count + usize::from(self.is_raw), is_whole)
    }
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
