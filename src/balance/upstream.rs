//! A connection to a node: it is given the settings of its clients, and passes replies to them.

use std::net::SocketAddr;
use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::wire::opening::proxy_header;

use super::balancer::{Access, Balancer, Message, Scanner};
use super::conversation::{Loss, Verdict};
use super::relay::{self, OUTPUT, reject, retire};
use super::replies::{self, Malformed, Refusal};
use super::watch;

/// Unused connections are closed after this time. Nodes close theirs for HTTP after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The first bytes of the errors with which a node refuses the address of a client, or the header that names it.
const REFUSALS: [&[u8]; 3] = [
    b"-DENIED ",
    b"-ERR max number of clients per address",
    b"-ERR unknown command 'PROXY'",
];
/// A longer reply is passed on as it arrives. If its node is lost meanwhile, the client is disconnected.
const HELD_BYTES_MAX: usize = 16 << 20;
/// Bytes at the beginning of such a reply that show its kind.
const HEAD_BYTES: usize = 64;

/// The protocol of a connection to a node.
struct UpstreamProtocol {
    key: usize,
    /// The client that the node is to see.
    client: Option<SocketAddr>,
    /// Replies to settings that are missing.
    settings: usize,
    has_received: bool,
}

/// Why the replies of a node are not read further.
enum Stop {
    /// The clients continue on another connection.
    Repeat(Loss),
    /// The first client is disconnected.
    Close,
}

impl From<Malformed> for Stop {
    fn from(_: Malformed) -> Stop {
        Stop::Close
    }
}

impl UpstreamProtocol {
    /// Removes the replies to settings from `data`. Returns `None` if the node has rejected the clients or a setting:
    /// their requests would run as another user, or in another database.
    fn check_opening<'d>(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        mut data: &'d [u8],
    ) -> Option<&'d [u8]> {
        let is_first = !std::mem::replace(&mut self.has_received, true);
        if is_first && REFUSALS.iter().any(|error| data.starts_with(error)) {
            reject(cx, self.key, data);
            return None;
        }
        while self.settings > 0 && !data.is_empty() {
            let upstream = cx.app.upstreams.get_mut(self.key)?;
            let refusal = replies::refusal(data).filter(|&it| it != Refusal::Denied);
            if upstream.scanner.is_between() && refusal.is_some() {
                relay::abandon(cx, self.key, Loss::Refused);
                return None;
            }
            match upstream.scanner.next(data, false) {
                Ok((used, is_complete)) if !(is_complete && upstream.scanner.is_error()) => {
                    self.settings -= usize::from(is_complete);
                    data = &data[used..];
                    if self.settings == 0 {
                        self.send_requests(cx);
                    }
                }
                _ => {
                    log::info!("closing clients: a node no longer accepts their login or settings");
                    reject(cx, self.key, b"");
                    return None;
                }
            }
        }
        Some(data).filter(|data| !data.is_empty())
    }

    /// Sends the requests that have waited for this connection, after the node has accepted all settings.
    fn send_requests(&self, cx: &mut Cx<'_, Balancer>) {
        let Some(upstream) = cx.app.upstreams.get_mut(self.key) else {
            return;
        };
        upstream.conn = upstream.opening.take();
        let clients: Vec<ConnId> = upstream.clients().collect();
        upstream.waiting.clear();
        clients
            .into_iter()
            .for_each(|id| relay::send(cx, id, self.key));
    }

    /// Passes replies to their clients, one client after the other.
    fn relay(&self, cx: &mut Cx<'_, Balancer>, mut data: &[u8]) {
        while !data.is_empty() {
            let upstream = cx.app.upstreams.get(self.key);
            let Some(id) = upstream.and_then(|upstream| upstream.clients().next()) else {
                // The node closes the connection, and sends the reason.
                return cx.net.abort_connection();
            };
            let mut out = std::mem::take(&mut cx.app.buffer);
            let result = take_replies(cx.app, self.key, id, &mut data, &mut out);
            cx.net.write_buf_to(id, &mut out);
            cx.app.buffer = out;
            match result {
                Ok(()) => self.continue_client(cx, id),
                Err(Stop::Repeat(loss)) => return relay::abandon(cx, self.key, loss),
                Err(Stop::Close) => {
                    // Its connection lingers, and no other node may get its requests meanwhile.
                    if let Some(client) = cx.app.clients.get_mut(&id) {
                        client.upstream = None;
                        client.conversation.fail();
                    }
                    cx.net.lose(id);
                    return relay::abandon(cx, self.key, Loss::Abandoned);
                }
            }
        }
        watch::acknowledge(cx, false);
    }

    /// Sends the next requests of a client that has got replies. It leaves a shared connection after the last one.
    fn continue_client(&self, cx: &mut Cx<'_, Balancer>, id: ConnId) {
        let is_shared = cx
            .app
            .upstreams
            .get(self.key)
            .is_some_and(|it| it.owner.is_none());
        match cx.app.clients.get_mut(&id) {
            Some(client) if is_shared && client.conversation.is_waiting() => return,
            Some(client) if is_shared => client.upstream = None,
            _ => {}
        }
        relay::settle(cx, id);
    }
}

/// Moves the replies for the first client of a connection from `data` to `out`. That client may have left.
fn take_replies(
    app: &mut Balancer,
    key: usize,
    id: ConnId,
    data: &mut &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Stop> {
    let (upstream, mut client) = (&mut app.upstreams[key], app.clients.get_mut(&id));
    let is_http = matches!(upstream.scanner, Scanner::Responses(_));
    let is_head =
        (client.as_ref()).is_some_and(|it| it.http.as_ref().is_some_and(|request| request.is_head));
    while !data.is_empty() {
        if client
            .as_ref()
            .is_some_and(|it| it.conversation.is_raw() && it.conversation.is_idle())
        {
            out.append(&mut upstream.partial);
            out.extend_from_slice(std::mem::take(data));
            break;
        }
        let (used, is_complete) = upstream.scanner.next(data, is_head)?;
        let (piece, partial) = (
            data.split_off(..used).unwrap_or_default(),
            &mut upstream.partial,
        );
        if !upstream.is_streaming && (is_http || partial.len() > HELD_BYTES_MAX) {
            upstream.is_streaming = true;
            out.extend_from_slice(partial);
            partial.truncate(HEAD_BYTES);
            partial.shrink_to_fit();
        }
        if upstream.is_streaming {
            out.extend_from_slice(piece);
        } else if !is_complete || !partial.is_empty() {
            partial.extend_from_slice(piece);
        }
        if !is_complete {
            break;
        }
        let (whole, was_streamed) = (
            std::mem::take(partial),
            std::mem::take(&mut upstream.is_streaming),
        );
        let reply = if whole.is_empty() { piece } else { &whole };
        let rest = if was_streamed { &[] } else { reply };
        let (verdict, is_finished) = match &mut client {
            Some(client) if is_http => {
                client.conversation.finish_first(false, false);
                (Verdict::Pass, true)
            }
            Some(client) => client.conversation.on_reply(reply, &mut app.numbering),
            None => (Verdict::Hide, true),
        };
        match verdict {
            Verdict::Pass => out.extend_from_slice(rest),
            Verdict::Append(message) => out.extend_from_slice(&[rest, message].concat()),
            Verdict::Hide => {}
            Verdict::Replace(reply) => out.extend_from_slice(reply),
            Verdict::Repeat(loss) => return Err(Stop::Repeat(loss)),
            Verdict::Close => return Err(Stop::Close),
        }
        if let Some(client) = client
            .as_mut()
            .filter(|it| verdict != Verdict::Hide || it.conversation.is_idle())
        {
            client.failing_since = None;
        }
        if let Some((_, count)) = upstream.waiting.front_mut().filter(|_| is_finished) {
            *count -= 1;
            if *count == 0 {
                upstream.waiting.pop_front();
                break;
            }
        }
    }
    Ok(())
}

impl Protocol<Balancer> for UpstreamProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        let app = &mut *cx.app;
        let Some(upstream) = app.upstreams.get_mut(self.key) else {
            return cx.net.abort_connection();
        };
        upstream.opening = Some(cx.net.id());
        if app.nodes.get(upstream.node).knows_proxy_header {
            cx.net.write(proxy_header(self.client).as_bytes());
        }
        if let Access::Commands(_, settings) = &upstream.access {
            let (requests, count) = settings.requests();
            self.settings = count;
            // After an empty line, no request of a client can turn the connection into one for HTTP.
            cx.net.write(b"\r\n");
            cx.net.write(&requests);
        }
        if self.settings == 0 {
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
            cx.net.pause_reading_of(owner);
        }
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(owner) = cx.app.upstreams.get(self.key).and_then(|it| it.owner) {
            cx.net.resume_reading_of(owner);
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        let upstream = cx.app.upstreams.get(self.key);
        if upstream.is_none_or(|it| it.owner.is_none() && it.waiting.is_empty()) {
            retire(cx.app, self.key);
            cx.net.lose_connection();
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        retire(cx.app, self.key);
        cx.net.lose_connection();
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, _: Message) {
        cx.net.lose_write_connection();
    }
}

/// The factory of the connection with this key, for the client with this address.
pub fn factory(key: usize, client: Option<SocketAddr>) -> Box<dyn ClientFactory<Balancer>> {
    Box::new(UpstreamFactory {
        key,
        client,
        was_connected: false,
    })
}

struct UpstreamFactory {
    key: usize,
    client: Option<SocketAddr>,
    was_connected: bool,
}

impl Factory<Balancer> for UpstreamFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        self.was_connected = true;
        cx.net.set_output_limits(OUTPUT);
        cx.net.set_timeout(Some(IDLE_TIMEOUT));
        Some(Box::new(UpstreamProtocol {
            key: self.key,
            client: self.client,
            settings: 0,
            has_received: false,
        }))
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, Balancer>) {
        relay::on_lost(cx, self.key, self.was_connected);
    }
}

impl ClientFactory<Balancer> for UpstreamFactory {
    fn connection_failed(&mut self, app: &mut Balancer, reason: &Reason, _: u32) -> Retry {
        let upstream = app.upstreams.get(self.key);
        if let (Some(upstream), Reason::Tls(error)) = (upstream, reason) {
            log::warn!("{}: {error}", app.nodes.get(upstream.node).address);
        }
        Retry::Stop
    }
}
