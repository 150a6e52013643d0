//! Opens and closes the [shared connections](super::sharing), and passes their responses to the clients.

use std::net::SocketAddr;
use std::time::Duration;

use crate::client::identity;
use crate::command::binary::Reader;
use crate::command::multiplex::{REPLY_BYTES_MAX, REQUESTS_MAX, SharedAnswer};
use crate::order::outcome::{self, Outcome, Refusal};
use crate::reactor::app::Cx;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::reactor::timer::Nanos;
use crate::wire::replies::{self, Replies};

use super::balancer::Balancer;
use super::conversation::{Loss, Verdict};
use super::nodes::{Fate, SUSPECTED};
use super::relay::{self, OUTPUT};
use super::sharing::{Awaited, LinkState};
use super::state::RELOGIN;
use super::{buffers, connections, failover, flow};

/// A link is closed after this time without a request.
const UNUSED: Nanos = 10_000_000_000;
/// A link that has ended is not opened again for so long, and one that its node has rejected for [`UNUSED`].
const PAUSE: Nanos = 200_000_000;
/// The longest time for which a link may take to open, and so delay the next one with a login.
const OPENING_MAX: Nanos = 10_000_000_000;
/// The time after which nodes have forgotten a failed login.
const REJECTED: Nanos = 660_000_000_000;
/// A link that awaits responses sends a [probe](super::sharing::Probe) after this time without input.
const SILENT: Nanos = 250_000_000;
/// The reply to a probe.
const EMPTY_FRAME: &[u8] = b"$0\r\n\r\n";
/// Longest frame of responses.
const FRAME_BYTES_MAX: usize = 2 * REQUESTS_MAX * REPLY_BYTES_MAX;

/// At every tick: closes the links that are unused or whose places are needed, and opens those that clients want.
pub(super) fn tick(cx: &mut Cx<'_, Balancer>) {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    let mut excess = app.sockets().saturating_sub(app.sharing.rules.sockets_max);
    let mut ended = Vec::new();
    for (key, link) in &mut app.sharing.links {
        match link.state {
            LinkState::Opening(_) if now > link.opened_at + OPENING_MAX => {
                link.abandon(&mut cx.net);
            }
            LinkState::Open(_)
                if excess > 0
                    || now > link.active_at + UNUSED
                    || app.nodes.offer_mut(link.node).revokes(link.opened_at) =>
            {
                excess = excess.saturating_sub(1);
                link.retire(&mut cx.net);
            }
            LinkState::Closed(until) if now >= until => ended.push(key),
            _ => {}
        }
    }
    ended.into_iter().for_each(|key| app.sharing.remove(key));
    probe_silent(cx);
    open_wanted(cx);
}

/// Closes the links whose packets are dropped, so that their clients continue on their own connections. Silence alone
/// does not show that: a write may wait long for its commit, and a node may be busy.
fn probe_silent(cx: &mut Cx<'_, Balancer>) {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    for (_, link) in &mut app.sharing.links {
        let (LinkState::Open(conn) | LinkState::Retired(conn)) = link.state else {
            continue;
        };
        if let Some(probe) = &link.probe {
            let is_overdue = now > probe.sent_at + SUSPECTED;
            let has_node_answered = app.nodes.fate(&probe.node) != Fate::Unknown;
            if is_overdue && has_node_answered {
                let address = &app.nodes.get(link.node).address;
                log::warn!(
                    "closing a shared connection to {address}: the node answers only on other connections"
                );
                link.abandon(&mut cx.net);
            }
        } else if !link.awaited.is_empty() && now > link.active_at.max(link.received_at) + SILENT {
            link.send_probe(
                &mut cx.net,
                conn,
                app.sharing.sessions,
                app.nodes.suspect(link.node),
            );
        }
    }
}

/// Opens the links that clients want, as far as their nodes and the loop have places. The others are forgotten, unless
/// they only wait for the login of another link.
fn open_wanted(cx: &mut Cx<'_, Balancer>) {
    let (now, app) = (cx.net.now(), &mut *cx.app);
    let links = app.sharing.links.iter();
    let wanted = links.filter(|(_, it)| it.state == LinkState::Wanted);
    let mut places = app.sharing.rules.sockets_max.saturating_sub(app.sockets());
    for key in Vec::from_iter(wanted.map(|(key, _)| key)) {
        let (sharing, nodes) = (&mut app.sharing, &mut app.nodes);
        let link = &mut sharing.links[key];
        let must_wait = link.profile.has_login && now < sharing.logins_wait_until;
        if must_wait && sharing.logins_wait_until <= now + OPENING_MAX {
            continue;
        } else if must_wait || places == 0 || !nodes.offer_mut(link.node).take_place() {
            sharing.remove(key);
            continue;
        }
        places -= 1;
        if link.profile.has_login {
            sharing.logins_wait_until = now + OPENING_MAX;
        }
        let factory = Box::new(LinkFactory { key });
        let node = nodes.get(link.node);
        let connector = connections::dial(&mut cx.net, node, node.address.port(), factory);
        (link.state, link.opened_at, link.active_at) = (LinkState::Opening(connector), now, now);
    }
}

/// A link with a login is open or has ended, so the next one may try its own, unless a node has rejected one.
fn end_login(cx: &mut Cx<'_, Balancer>, key: usize) {
    let sharing = &mut cx.app.sharing;
    if sharing.links[key].profile.has_login
        && sharing.logins_wait_until <= cx.net.now() + OPENING_MAX
    {
        sharing.logins_wait_until = 0;
    }
}

/// Gives a client the response to one of its requests.
#[inline]
fn deliver(cx: &mut Cx<'_, Balancer>, awaited: Awaited, answer: SharedAnswer<'_>) {
    let (id, app) = (awaited.client, &mut *cx.app);
    let Some(client) = app.clients.get_mut(&id).filter(|it| !it.is_closing) else {
        return;
    };
    let conversation = &mut client.conversation;
    let verdict =
        conversation.on_shared_answer(awaited.serial, answer, &mut app.numbering, &mut app.buffer);
    let has_long_replies = conversation.early_reply_bytes() > REPLY_BYTES_MAX;
    if !app.buffer.is_empty() {
        client.failing_since = None;
        buffers::write(&mut cx.net, id, &mut app.buffer);
    }
    match (verdict, client.upstream) {
        (Verdict::Pass, _) => relay::settle(cx, id),
        (Verdict::Repeat(loss), Some(own)) => connections::abandon(cx, own, loss),
        (Verdict::Close(closure), _) => failover::close(cx, id, closure),
        _ if has_long_replies => flow::regulate(cx, id),
        _ => {}
    }
}

/// The connection of a link has ended, or could not be established.
fn on_lost(cx: &mut Cx<'_, Balancer>, key: usize) {
    let now = cx.net.now();
    let link = &mut cx.app.sharing.links[key];
    let is_suspect = matches!(link.state, LinkState::Open(_) | LinkState::Retired(_));
    let was_open = link.is_accepted;
    (link.state, link.is_accepted) = (LinkState::Closed(now + link.pause.max(PAUSE)), false);
    let suspect = is_suspect.then(|| cx.app.nodes.suspect(link.node));
    let all = cx.app.sharing.take_all_awaited(key);
    if !was_open {
        end_login(cx, key);
    }
    for (_, awaited) in all {
        let Some(client) = cx.app.clients.get_mut(&awaited.client) else {
            continue;
        };
        // A repeated write needs a greater guard than its first attempt has had, and so a new connection.
        match (
            client
                .conversation
                .on_link_lost(awaited.serial, suspect.as_ref()),
            client.upstream,
        ) {
            (true, Some(own)) => connections::abandon(cx, own, Loss::Abandoned),
            (true, None) => {}
            (false, _) => deliver(cx, awaited, SharedAnswer::Declined),
        }
    }
}

/// The protocol of a link.
struct LinkProtocol {
    key: usize,
    scanner: Replies,
    /// The present reply so far.
    partial: Vec<u8>,
    /// Whether the next reply has the cluster id.
    awaits_id: bool,
    /// Number of the replies after that one, until the link is open.
    settings: usize,
}

impl LinkProtocol {
    /// Processes a complete reply. Returns `None` if the link must be closed.
    fn on_reply(&mut self, cx: &mut Cx<'_, Balancer>, reply: &[u8]) -> Option<()> {
        let (now, app) = (cx.net.now(), &mut *cx.app);
        let link = &mut app.sharing.links[self.key];
        if link.state == LinkState::Abandoned {
            None
        } else if self.settings > 0 && replies::is_error(reply) {
            let is_passing = matches!(
                outcome::of_text(reply),
                Outcome::Refused(Refusal::Unavailable | Refusal::Busy)
            );
            link.pause = UNUSED;
            if link.profile.has_login && !is_passing && !self.awaits_id {
                app.sharing.logins_wait_until = now + REJECTED;
            }
            None
        } else if std::mem::take(&mut self.awaits_id) {
            let answer = connections::answer_in_reply(reply);
            app.nodes
                .admits_connection(link.node, &answer, now)
                .then_some(())
        } else if self.settings > 0 {
            self.settings -= 1;
            if self.settings == 0 {
                (link.state, link.is_accepted) = (LinkState::Open(cx.net.id()), true);
                end_login(cx, self.key);
                open_wanted(cx);
            }
            Some(())
        } else if reply == EMPTY_FRAME {
            // The connection works, but its requests have made no progress.
            Some(())
        } else {
            link.active_at = now;
            self.on_frame(cx, reply)
        }
    }

    /// Processes a frame of responses. Anything else is the reason for which the node closes the connection.
    fn on_frame(&self, cx: &mut Cx<'_, Balancer>, reply: &[u8]) -> Option<()> {
        let frame = reply.strip_prefix(b"$")?.strip_suffix(b"\r\n")?;
        let mut reader = Reader::new(&frame[memchr::memchr(b'\n', frame)? + 1..]);
        while reader.left() > 0 {
            let (id, answer) = SharedAnswer::take(&mut reader)?;
            let awaited = cx.app.sharing.take_awaited(self.key, id)?;
            deliver(cx, awaited, answer);
        }
        let link = &mut cx.app.sharing.links[self.key];
        if matches!(link.state, LinkState::Retired(_)) {
            link.retire(&mut cx.net);
        }
        Some(())
    }

    /// Processes all replies that end in `data`. Returns `None` if the link must be closed.
    fn on_data(&mut self, cx: &mut Cx<'_, Balancer>, mut data: &[u8]) -> Option<()> {
        while !data.is_empty() {
            let (used, is_complete) = self.scanner.next(data).ok()?;
            let piece = data.split_off(..used)?;
            if is_complete && self.partial.is_empty() {
                self.on_reply(cx, piece)?;
                continue;
            }
            self.partial.extend_from_slice(piece);
            if is_complete {
                let reply = std::mem::take(&mut self.partial);
                self.on_reply(cx, &reply)?;
            }
        }
        (self.partial.len() <= FRAME_BYTES_MAX).then_some(())
    }
}

impl Protocol<Balancer> for LinkProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.net.use_io_thread(cx.app.io_threads);
        let (conn, sessions) = (cx.net.id(), cx.app.sharing.sessions);
        let link = &mut cx.app.sharing.links[self.key];
        self.awaits_id = cx.app.nodes.admission.is_enabled();
        if self.awaits_id {
            cx.net.write(identity::QUESTION);
        }
        if link.profile.has_login {
            cx.net.write(RELOGIN);
        }
        cx.net.write(&link.profile.requests);
        // The node answers a frame without requests if it accepts the login.
        link.send_frame(&mut cx.net, conn, sessions);
        self.settings = usize::from(link.profile.has_login) + link.profile.count + 1;
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        let link = &mut cx.app.sharing.links[self.key];
        link.received_at = cx.net.now();
        link.probe = None;
        if self.on_data(cx, data).is_none() {
            cx.app.sharing.links[self.key].state = LinkState::Abandoned;
            cx.net.abort_connection();
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.net.abort_connection();
    }
}

struct LinkFactory {
    key: usize,
}

impl Factory<Balancer> for LinkFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        cx.net.set_output_limits(OUTPUT);
        Some(Box::new(LinkProtocol {
            key: self.key,
            scanner: Replies::default(),
            partial: Vec::new(),
            awaits_id: false,
            settings: 0,
        }))
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, Balancer>) {
        on_lost(cx, self.key);
        // Connections end after the frames of a turn are sent.
        if cx.app.sharing.has_unsent() {
            cx.net.request_turn();
        }
    }
}

impl ClientFactory<Balancer> for LinkFactory {
    fn handshake_grace(&self) -> Duration {
        connections::HANDSHAKE_GRACE
    }

    fn connection_failed(&mut self, _: &mut Balancer, _: &Reason, _: u32) -> Retry {
        Retry::Stop
    }
}
