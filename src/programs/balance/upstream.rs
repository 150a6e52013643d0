//! A connection to a node: it is [checked](super::admission), is given the settings of its client, and passes replies
//! to it.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use crate::client::identity::{self, Answer};
use crate::command::modules::COMMANDS_VERSION;
use crate::order::mark::Mark;
use crate::order::outcome::{Outcome, Refusal};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::reactor::timer::Nanos;
use crate::wire::opening::proxy_header;

use super::balancer::{Balancer, Message, Scanner, Upstream};
use super::budget::{Budget, Watermark};
use super::buffers::{self, READ_BYTES};
use super::connections::{self, HANDSHAKE_GRACE, answer_in_reply, retire};
use super::conversation::closure::Closure;
use super::conversation::marks::Received;
use super::conversation::{Conversation, Loss, Verdict};
use super::lines::{self, Expected};
use super::relay::{self, OUTPUT, reject};
use super::state::RELOGIN;
use super::{failover, flow, handover, watch};
use crate::wire::replies::Malformed;

/// Unused connections for HTTP are closed after this time. Nodes close theirs after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The first bytes of the errors with which a node refuses a client or its address, or the header that names it.
const REFUSALS: [&[u8]; 3] = [
    b"-DENIED ",
    b"-ERR max number of clients",
    b"-ERR unknown command 'PROXY'",
];
/// A longer reply is passed on as it arrives. If its node is lost meanwhile, the client is disconnected.
const HELD_BYTES_MAX: usize = 16 << 20;
/// A shorter reply is held even without room in the budget.
const HELD_BYTES_MIN: usize = READ_BYTES / 2;
/// Bytes at the beginning of a streamed reply that show its kind.
const HEAD_BYTES: usize = 64;
/// The request for the cluster id on a connection for HTTP.
const HTTP_QUESTION: &[u8] = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n";
/// Longest reply to a request for the cluster id.
const ID_BYTES_MAX: usize = 16 << 10;

/// The protocol of a connection to a node.
struct UpstreamProtocol {
    key: usize,
    /// The client that the node is to see.
    client: Option<SocketAddr>,
    /// The reply with the cluster id so far; `None`: it is complete, or was not requested.
    id: Option<Vec<u8>>,
    /// For the factory: the connection has failed that check.
    is_misdirected: Rc<Cell<bool>>,
    /// Replies to settings that are missing.
    settings: usize,
    /// The request that the first of them answers.
    next: Setting,
    has_received: bool,
}

/// A request with which a connection begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setting {
    Marks,
    Commands,
    Relogin,
    Guard,
    OfClient,
}

/// Why the replies of a node are not read further.
enum Stop {
    /// The client continues on another connection.
    Repeat(Loss),
    /// The client is disconnected.
    Close(Closure),
}

impl From<Malformed> for Stop {
    fn from(_: Malformed) -> Stop {
        Stop::Close(Closure::Malformed)
    }
}

/// The answer in the response to [`HTTP_QUESTION`].
fn answer_in_response(response: &[u8]) -> Answer {
    let text = String::from_utf8_lossy(response);
    let head = text.lines().take_while(|line| !line.is_empty());
    let mut headers = head.filter_map(|line| line.split_once(':'));
    let found = headers.find(|(name, _)| name.eq_ignore_ascii_case(identity::HEADER));
    found.map_or(Answer::Anonymous, |(_, value)| {
        Answer::of_header(value.trim())
    })
}

impl UpstreamProtocol {
    /// Removes the reply with the cluster id from `data`. Returns `None` while that is incomplete, and if the
    /// connection must not be used.
    fn check_id<'d>(&mut self, cx: &mut Cx<'_, Balancer>, data: &'d [u8]) -> Option<&'d [u8]> {
        let Some(reply) = &mut self.id else {
            return Some(data);
        };
        let upstream = cx.app.upstreams.get_mut(self.key)?;
        let (used, is_complete) = upstream
            .scanner
            .next(data, Expected::Any)
            .unwrap_or((0, true));
        reply.extend_from_slice(&data[..used]);
        if !is_complete && reply.len() <= ID_BYTES_MAX {
            return None;
        }
        let (node, reply) = (upstream.node, self.id.take()?);
        let answer = match &upstream.scanner {
            Scanner::Replies(_) | Scanner::Lines(_) => answer_in_reply(&reply),
            // The node refuses the client or its address.
            Scanner::Responses(it) if it.is_last() && !reply.starts_with(b"HTTP/1.1 200") => {
                reject(cx, self.key, &reply);
                return None;
            }
            Scanner::Responses(_) => answer_in_response(&reply),
        };
        if !cx.app.nodes.admits_connection(node, &answer, cx.net.now()) {
            self.is_misdirected.set(true);
            connections::abandon(cx, self.key, Loss::Refused);
            return None;
        }
        if self.settings == 0 {
            self.send_requests(cx);
        }
        Some(&data[used..])
    }

    /// Removes the replies to settings from `data`. Returns `None` if the node has rejected the client or a setting:
    /// its requests would run as another user, or in another database.
    fn check_opening<'d>(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        mut data: &'d [u8],
    ) -> Option<&'d [u8]> {
        let is_first = !std::mem::replace(&mut self.has_received, true);
        if is_first && REFUSALS.iter().any(|error| data.starts_with(error)) {
            if !relay::return_to_former(cx, self.key) {
                reject(cx, self.key, data);
            }
            return None;
        }
        data = self.check_id(cx, data)?;
        while self.settings > 0 && !data.is_empty() {
            let upstream = cx.app.upstreams.get_mut(self.key)?;
            let Ok((used, is_complete)) = upstream.scanner.next(data, Expected::Any) else {
                reject(cx, self.key, b"");
                return None;
            };
            upstream.partial.extend_from_slice(data.split_off(..used)?);
            if is_complete {
                let reply = std::mem::take(&mut upstream.partial);
                self.on_setting_reply(cx, &reply)?;
            }
        }
        Some(data).filter(|data| !data.is_empty())
    }

    /// Processes a message that precedes the replies to the client. Returns `None` if the connection is given up.
    fn on_setting_reply(&mut self, cx: &mut Cx<'_, Balancer>, reply: &[u8]) -> Option<()> {
        let app = &mut *cx.app;
        let upstream = app.upstreams.get_mut(self.key)?;
        let conversation = &mut app.clients.get_mut(&upstream.owner?)?.conversation;
        let (has_login, marks) = (conversation.settings().has_login(), &mut conversation.marks);
        let is_accepted = match marks.on_received(reply) {
            Received::Mark | Received::Cut => return Some(()),
            Received::Killed => false,
            Received::Other => !lines::is_error(reply),
        };
        let outcome = marks.take_outcome(reply);
        if outcome.moves_client() || outcome == Outcome::Refused(Refusal::Busy) {
            connections::abandon(cx, self.key, Loss::Refused);
            return None;
        }
        match self.next {
            Setting::Marks => {
                if is_accepted {
                    marks.begin();
                }
                self.next = Setting::Commands;
            }
            Setting::Commands if has_login => self.next = Setting::Relogin,
            Setting::Commands | Setting::Relogin => self.next = Setting::Guard,
            // Without a guard, no fence could end the writes of this connection.
            Setting::Guard if !is_accepted => {
                connections::abandon(cx, self.key, Loss::Refused);
                return None;
            }
            Setting::Guard => {
                let former_limits = app.limits;
                app.limits.learn(reply);
                // A client that has announced too long a request may send nothing more until it has its error.
                if app.limits != former_limits {
                    let waiting = app.clients.iter().filter(|(_, it)| !it.input.is_empty());
                    waiting.for_each(|(&id, _)| cx.net.post(id, Message::Limits));
                }
                self.next = Setting::OfClient;
                // It has connected before a password was required.
                if app.limits.needs_login && !has_login && relay::return_to_former(cx, self.key) {
                    return None;
                }
            }
            Setting::OfClient if is_accepted => {}
            Setting::OfClient => {
                let owner = upstream.owner?;
                if !relay::return_to_former(cx, self.key) {
                    relay::log_closure(cx.app, owner, Closure::StateRejected);
                    reject(cx, self.key, b"");
                }
                return None;
            }
        }
        self.settings -= 1;
        if self.settings == 0 {
            self.send_requests(cx);
        }
        Some(())
    }

    /// Sends the requests that have waited for this connection, after the node has accepted all settings.
    fn send_requests(&self, cx: &mut Cx<'_, Balancer>) {
        let Some(upstream) = cx.app.upstreams.get_mut(self.key) else {
            return;
        };
        upstream.conn = upstream.opening.take();
        upstream.was_established = true;
        let (owner, former) = (upstream.owner, upstream.former.take());
        connections::release_former(cx, former);
        if let Some(id) = owner {
            // While no node was tracking the client, it may have filled its cache through another connection.
            if let Some(client) = cx.app.clients.get(&id) {
                let conversation = &client.conversation;
                conversation.convert(conversation.cache_invalidation(), &mut cx.app.buffer);
                cx.net.write_buf_to(id, &mut cx.app.buffer);
            }
            relay::forward(cx, id);
            flow::regulate(cx, id);
        }
    }

    /// Passes replies to the client.
    fn relay(&self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        let upstream = cx.app.upstreams.get(self.key);
        if let Some(id) = upstream.and_then(|it| it.former_owner) {
            handover::on_former_data(cx, self.key, id, data);
            return flow::regulate(cx, id);
        }
        let Some(id) = upstream.and_then(|it| it.owner) else {
            return cx.net.abort_connection();
        };
        if cx.net.is_disconnecting_of(id)
            && let Some(client) = cx.app.clients.get_mut(&id)
        {
            client.conversation.on_gone();
        }
        let mut out = std::mem::take(&mut cx.app.buffer);
        let result = take_replies(cx.net.now(), cx.app, self.key, id, data, &mut out);
        let client = cx.app.clients.get_mut(&id);
        let moving = client.and_then(|it| it.handover.as_mut());
        let is_moving = moving.is_some();
        if let Some(handover) = moving {
            handover.hold(&mut out);
        }
        buffers::write(&mut cx.net, id, &mut out);
        cx.app.buffer = out;
        match result {
            Ok(()) if is_moving => {
                handover::advance(cx, id);
                flow::regulate(cx, id);
            }
            Ok(()) => relay::settle(cx, id),
            Err(Stop::Repeat(loss)) => connections::abandon(cx, self.key, loss),
            Err(Stop::Close(closure)) => failover::close(cx, id, closure),
        }
        watch::acknowledge(cx, false);
    }
}

/// Moves the replies for the client of a connection from `data` to `out`.
fn take_replies(
    now: Nanos,
    app: &mut Balancer,
    key: usize,
    id: ConnId,
    mut data: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let upstream = &mut app.upstreams[key];
    let client = app.clients.get_mut(&id).ok_or(Stop::Close(Closure::Left))?;
    let is_http = matches!(upstream.scanner, Scanner::Responses(_));
    let is_head = client.http.as_ref().is_some_and(|request| request.is_head);
    let has_lines = client.conversation.has_lines();
    if has_lines {
        upstream.scanner.accept_lines();
    }
    while !data.is_empty() {
        if client.conversation.is_unread() {
            client.failing_since = None;
            out.append(&mut upstream.partial);
            out.extend_from_slice(data);
            break;
        }
        let expected = match () {
            () if has_lines => client.conversation.expected(),
            () if is_head => Expected::Head,
            () => Expected::Any,
        };
        if has_lines && upstream.scanner.begins_rows(data, expected) {
            // The client reads them while the query runs.
            (upstream.is_streaming, upstream.partial) = (true, b"\n".to_vec());
        }
        let (used, is_complete) = upstream.scanner.next(data, expected)?;
        let piece = data.split_off(..used).unwrap_or_default();
        if is_http && !upstream.is_streaming {
            begin_streaming(upstream, out);
        }
        if !is_complete {
            add_piece(upstream, piece, &client.conversation, &mut app.budget, out);
            break;
        }
        if !upstream.is_streaming && !upstream.partial.is_empty() {
            // The later replies of this read may follow it in the same buffer.
            upstream.partial.reserve_exact(piece.len() + data.len());
            upstream.partial.extend_from_slice(piece);
        }
        let (whole, was_streamed) = (
            std::mem::take(&mut upstream.partial),
            std::mem::take(&mut upstream.is_streaming),
        );
        let reply = if whole.is_empty() { piece } else { &whole };
        let conversation = &mut client.conversation;
        // Invalidations and other messages arrive also from a node that answers nothing.
        let is_message = !is_http && conversation.is_message(reply);
        let verdict = if is_http {
            conversation.finish_first(&[]);
            Verdict::Pass
        } else {
            conversation.on_reply(now, reply, &mut app.numbering, &app.scripts)
        };
        if was_streamed {
            // No verdict can take back the beginning. A client that is disconnected does not get the end.
            let is_ended = matches!(verdict, Verdict::Close(_));
            out.extend_from_slice(if is_ended { &[] } else { piece });
            apply(conversation, verdict, &[], out)?;
        } else if whole.len() > READ_BYTES && verdict == Verdict::Pass && out.is_empty() {
            // A long reply is not copied.
            *out = whole;
        } else {
            apply(conversation, verdict, reply, out)?;
        }
        conversation.pass_overtakers(out);
        if was_streamed {
            conversation.lose_credit();
        }
        if verdict != Verdict::Hide && !is_message || conversation.is_idle() {
            (client.failing_since, upstream.active_at) = (None, now);
        }
    }
    Ok(())
}

/// Keeps a piece of an incomplete reply, or appends it to `out` if the reply is streamed.
fn add_piece(
    upstream: &mut Upstream,
    piece: &[u8],
    conversation: &Conversation,
    budget: &mut Budget,
    out: &mut Vec<u8>,
) {
    if !upstream.is_streaming && !hold(&mut upstream.partial, piece.len(), conversation, budget) {
        begin_streaming(upstream, out);
    }
    match upstream.is_streaming {
        true => out.extend_from_slice(piece),
        false => upstream.partial.extend_from_slice(piece),
    }
}

/// Makes room for so many further bytes of an incomplete reply. Returns false if it has to be streamed instead.
fn hold(
    partial: &mut Vec<u8>,
    bytes: usize,
    conversation: &Conversation,
    budget: &mut Budget,
) -> bool {
    let needed = partial.len() + bytes;
    if partial.len() > HELD_BYTES_MAX {
        return false;
    }
    if needed <= partial.capacity() || partial.len() < HELD_BYTES_MIN {
        return true;
    }
    let capacity = buffers::grown(partial.capacity()).max(needed);
    let has_room = budget.reserve(capacity - partial.capacity(), Watermark::Replies);
    if !has_room && conversation.passes_unchanged(partial) {
        return false;
    }
    partial.reserve_exact(capacity - partial.len());
    true
}

/// Passes on the present reply so far, and keeps only its first bytes.
fn begin_streaming(upstream: &mut Upstream, out: &mut Vec<u8>) {
    upstream.is_streaming = true;
    let head = upstream.partial[..upstream.partial.len().min(HEAD_BYTES)].to_vec();
    let mut held = std::mem::replace(&mut upstream.partial, head);
    if out.is_empty() && !held.is_empty() {
        held.reserve_exact(2 * READ_BYTES);
        *out = held;
    } else {
        out.append(&mut held);
    }
}

/// Appends to `out` what the client gets for a reply. `rest`: the part of the reply that it has not got yet.
#[inline]
fn apply(
    conversation: &Conversation,
    verdict: Verdict,
    rest: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    match verdict {
        Verdict::Pass => out.extend_from_slice(rest),
        Verdict::Append(message) => {
            out.extend_from_slice(rest);
            conversation.convert(message, out);
        }
        Verdict::Mark(outcome) => {
            Mark::Next(outcome).write(out);
            out.extend_from_slice(rest);
        }
        Verdict::Hide => {}
        Verdict::Replace(reply) => conversation.convert(reply, out),
        Verdict::Repeat(loss) => return Err(Stop::Repeat(loss)),
        Verdict::Close(closure) => return Err(Stop::Close(closure)),
    }
    Ok(())
}

impl Protocol<Balancer> for UpstreamProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.net.use_io_thread(cx.app.io_threads);
        let app = &mut *cx.app;
        let upstream = app.upstreams.get_mut(self.key);
        let used = upstream.and_then(|it| Some((app.clients.get(&it.owner?)?, it)));
        let Some((client, upstream)) = used else {
            return cx.net.abort_connection();
        };
        let guard = app.fence.next_guard();
        (upstream.opening, upstream.guard) = (Some(cx.net.id()), Some(guard));
        cx.net.write(proxy_header(self.client).as_bytes());
        self.id = app.nodes.admission.is_enabled().then(Vec::new);
        if upstream.http.is_some() {
            cx.net.set_timeout(Some(IDLE_TIMEOUT));
            if self.id.is_some() {
                cx.net.write(HTTP_QUESTION);
            }
        } else {
            let (requests, count) = client.conversation.settings().requests();
            self.settings = count + 3;
            if client.conversation.has_lines() {
                upstream.scanner.accept_lines();
            }
            // After an empty line, no request of a client can turn the connection into one for HTTP.
            cx.net.write(b"\r\n");
            if self.id.is_some() {
                cx.net.write(identity::QUESTION);
            }
            cx.net.write(b"REPL MARKS\r\n");
            let commands = format!("REPL COMMANDS {COMMANDS_VERSION}\r\n");
            cx.net.write(commands.as_bytes());
            if client.conversation.settings().has_login() {
                cx.net.write(RELOGIN);
                self.settings += 1;
            }
            let pipeline = client.conversation.pipeline();
            cx.net.write(&app.fence.announcement(guard, &pipeline));
            cx.net.write(&requests);
        }
        if self.settings == 0 && self.id.is_none() {
            self.send_requests(cx);
        }
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        if let Some(data) = self.check_opening(cx, data) {
            self.relay(cx, data);
        }
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(owner) = cx.app.upstreams.get(self.key).and_then(|it| it.owner) {
            flow::regulate(cx, owner);
        }
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(owner) = cx.app.upstreams.get(self.key).and_then(|it| it.owner) {
            relay::forward(cx, owner);
            flow::regulate(cx, owner);
        }
        // Output is flushed after the frames of a turn are sent.
        if cx.app.sharing.has_unsent() {
            cx.net.request_turn();
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        let upstream = cx.app.upstreams.get(self.key);
        if upstream.is_none_or(|it| it.owner.is_none()) {
            retire(cx.app, self.key);
            cx.net.lose_connection();
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(upstream) = cx.app.upstreams.get_mut(self.key) {
            upstream.has_ended = true;
        }
        retire(cx.app, self.key);
        cx.net.lose_connection();
    }
}

/// The factory of the connection with this key, for the client with this address.
pub fn factory(key: usize, client: Option<SocketAddr>) -> Box<dyn ClientFactory<Balancer>> {
    Box::new(UpstreamFactory {
        key,
        client,
        was_connected: false,
        is_misdirected: Rc::default(),
    })
}

struct UpstreamFactory {
    key: usize,
    client: Option<SocketAddr>,
    was_connected: bool,
    is_misdirected: Rc<Cell<bool>>,
}

impl Factory<Balancer> for UpstreamFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        self.was_connected = true;
        cx.net.set_output_limits(OUTPUT);
        Some(Box::new(UpstreamProtocol {
            key: self.key,
            client: self.client,
            id: None,
            is_misdirected: Rc::clone(&self.is_misdirected),
            settings: 0,
            next: Setting::Marks,
            has_received: false,
        }))
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, Balancer>) {
        // A connection that has failed its check has carried no request, so every client can continue elsewhere.
        let was_connected = self.was_connected && !self.is_misdirected.get();
        failover::on_lost(cx, self.key, was_connected);
    }
}

impl ClientFactory<Balancer> for UpstreamFactory {
    /// After a failover all clients connect at once. If their handshakes were given up and repeated, none would finish.
    /// A node that has failed is noticed by its [watch].
    fn handshake_grace(&self) -> Duration {
        HANDSHAKE_GRACE
    }

    fn connection_failed(&mut self, app: &mut Balancer, reason: &Reason, _: u32) -> Retry {
        let upstream = app.upstreams.get(self.key);
        if let (Some(upstream), Reason::Tls(error)) = (upstream, reason) {
            log::warn!("{}: {error}", app.nodes.get(upstream.node).address);
        }
        Retry::Stop
    }
}
