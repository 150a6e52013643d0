//! Clients of the main port. They send commands, or HTTP if they begin with it and the port accepts that.

use std::net::SocketAddr;

use crate::reactor::app::Cx;
use crate::reactor::protocol::{Factory, Protocol, Reason};
use crate::reactor::timer::Nanos;
use crate::wire::opening::{Found, Opening};
use crate::wire::request::{self, Parser, Progress, ProtocolError};

use super::balancer::{Balancer, Client, Message};
use super::conversation::flight::Router;
use super::conversation::line_formats::Leniency;
use super::conversation::{Conversation, RefusedRest};
use super::http::HttpProtocol;
use super::kind::Typed;
use super::limits::Limits;
use super::relay::{self, OUTPUT, forward};
use super::{buffers, flow};

/// A client that closes its side so soon after its last request may still read an element, as on a node.
const HALF_CLOSE_MAX: Nanos = 1_000_000_000;
/// The most requests of one client that a stopping balancer refuses. Their errors take 70 MB.
const REFUSED_MAX: usize = 1_000_000;
/// After longer input, a parser may have the positions of many arguments, and is replaced.
const PARSER_INPUT_BYTES_MAX: usize = 1 << 10;
/// The reply to a request for which the balancer has no room.
const TOO_LARGE: &[u8] = b"-ERR the requests without a reply exceed the memory of the balancer\r\n";

/// The connection of a client.
#[derive(Debug, Default)]
struct ClientProtocol {
    parser: Parser,
    /// When it last sent something.
    received_at: Nanos,
    /// The first bytes, while they may still be the header of a proxy, or HTTP.
    opening: Option<Box<Opening>>,
    /// The protocol of a client that has begun with HTTP.
    http: Option<Box<HttpProtocol>>,
}

impl ClientProtocol {
    /// Parses the kept input and further `data`, and forwards the requests that are complete.
    fn add_input(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        let id = cx.net.id();
        let Some(client) = cx.app.clients.get_mut(&id) else {
            return;
        };
        let mut kept = std::mem::take(&mut client.input.bytes);
        let continues_request = !kept.is_empty();
        if !data.is_empty() {
            (client.conversation).on_input(self.received_at, continues_request, data.len());
            client.flow.active_at = self.received_at;
        }
        if continues_request {
            buffers::append(&mut kept, data);
        }
        let input = if kept.is_empty() { data } else { &kept };
        let router = Router {
            routes: cx.app.nodes.routes.as_ref(),
            version: cx.app.nodes.routes_version,
            rules: &cx.app.sharing.rules,
        };
        let (count, used) = self.parse(client, &cx.app.limits, router, input);
        client.placement.requests += count;
        // A node has this limit too, but does not get the writes that follow a blocking command.
        if client.conversation.blocked_bytes() > cx.app.limits.request_bytes {
            log::warn!(
                "closing client {}: too many requests without a reply",
                cx.net.peer()
            );
            return cx.net.abort_connection();
        }
        cx.app.metrics.counters.requests.inc_by(count);
        if continues_request {
            client.input.bytes = kept;
            client.input.consume(used);
        } else if used < data.len() {
            client.input.bytes = data[used..].to_vec();
        }
        (client.input).expect(self.parser.announced_bytes(), self.arguments());
        // An incomplete request is parsed again from its beginning, but a line that is being discarded is gone.
        let can_restart = self.parser.is_at_start() || !client.input.is_empty();
        if used > PARSER_INPUT_BYTES_MAX && can_restart {
            self.parser = Parser::default();
        }
        if client.conversation.last_reply().is_some() {
            return relay::settle(cx, id);
        }
        forward(cx, id);
        flow::regulate(cx, id);
    }

    /// Number of the arguments that the parser has found in an incomplete request.
    #[inline]
    fn arguments(&self) -> usize {
        self.parser.args(&[]).len()
    }

    /// Whether an incomplete request of so many bytes is more than the balancer keeps.
    fn is_too_large(&self, bytes: usize, limits: &Limits) -> bool {
        bytes + buffers::position_bytes(self.arguments()) > limits.kept_bytes()
    }

    /// Adds the requests at the beginning of `input` to the conversation. Returns how many there are, and their length.
    fn parse(
        &mut self,
        client: &mut Client,
        limits: &Limits,
        router: Router<'_>,
        input: &[u8],
    ) -> (u64, usize) {
        let (conversation, mut at, mut count) = (&mut client.conversation, 0, 0);
        while at < input.len() {
            let rest = &input[at..];
            if let Some(refused) = &mut conversation.refused {
                return (count, at + self.count_refused(refused, limits, rest));
            } else if conversation.last_reply().is_some() {
                return (count, input.len());
            } else if conversation.is_raw() {
                conversation.on_raw(rest);
                return (count, input.len());
            }
            let of_parser = limits.of_parser(|| conversation.may_be_logged_in());
            let leniency = conversation.leniency();
            match (self.parser).next(rest, &of_parser, leniency == Leniency::Lenient) {
                Ok(Progress::Incomplete) => match self.parser.announced_bytes().max(rest.len()) {
                    bytes if bytes > limits.request_bytes => conversation.pass_on(),
                    bytes if self.is_too_large(bytes, limits) => conversation.end_with(TOO_LARGE),
                    _ => break,
                },
                Ok(Progress::Skipped { consumed }) => at += consumed,
                Ok(Progress::Request { consumed })
                    if leniency == Leniency::Undecided && is_comment(rest) =>
                {
                    conversation.on_typed(Typed::Comment, &rest[..consumed]);
                    at += consumed;
                }
                Ok(Progress::Request { consumed }) => {
                    let args = self.parser.args(rest);
                    if let Some(routes) = router.routes {
                        client.placement.sample(routes, args);
                    }
                    conversation.on_request(args, &rest[..consumed], Some(router));
                    (at, count) = (at + consumed, count + 1);
                }
                Ok(Progress::Telnet { consumed, refusal }) => {
                    if !refusal.is_empty() {
                        conversation.on_typed(Typed::TimingMark, &rest[..consumed]);
                    }
                    at += consumed;
                }
                Err(error) if error.is_recoverable() && leniency != Leniency::Strict => {
                    on_malformed(conversation, error, rest, of_parser.line_bytes_max);
                    self.parser.discard_line();
                }
                // The node answers with the error.
                Err(_) => conversation.pass_on(),
            }
        }
        (count, at)
    }

    /// Counts the requests at the beginning of `input` without keeping them. Returns their length.
    fn count_refused(&mut self, refused: &mut RefusedRest, limits: &Limits, input: &[u8]) -> usize {
        let of_parser = limits.of_parser(|| true);
        let mut at = 0;
        while at < input.len() {
            let rest = &input[at..];
            let progress = self.parser.next(rest, &of_parser, false);
            let bytes = self.parser.announced_bytes().max(rest.len());
            let fits = !self.is_too_large(bytes, limits) && refused.count < REFUSED_MAX;
            match progress {
                Ok(Progress::Incomplete) if fits => break,
                Ok(Progress::Request { consumed }) if fits => {
                    refused.count += 1;
                    at += consumed;
                }
                Ok(Progress::Skipped { consumed } | Progress::Telnet { consumed, .. }) => {
                    at += consumed;
                }
                // The client gets the errors so far, and is disconnected.
                Ok(Progress::Incomplete | Progress::Request { .. }) | Err(_) => {
                    refused.until = 0;
                    self.parser = Parser::default();
                    return input.len();
                }
            }
        }
        at
    }

    /// At the end of the input: a last line without a newline gets an error.
    fn reject_rest(&mut self, cx: &mut Cx<'_, Balancer>) {
        let (id, opening) = (cx.net.id(), self.opening.take());
        let Some(client) = cx.app.clients.get_mut(&id) else {
            return;
        };
        let input = std::mem::take(&mut client.input);
        let rest = opening.map_or(input.bytes, |it| it.bytes);
        if client.conversation.last_reply().is_none()
            && request::is_cut(&rest, client.conversation.leniency() != Leniency::Strict)
        {
            if client.conversation.is_raw() {
                client.conversation.on_raw(&rest);
            } else {
                let error = format!("-{}\r\n", ProtocolError::Cut.text());
                client.conversation.end_with(error.as_bytes());
            }
            relay::settle(cx, id);
        }
    }
}

/// Whether the client of this connection has sent a part of a request.
fn has_input(cx: &Cx<'_, Balancer>) -> bool {
    let client = cx.app.clients.get(&cx.net.id());
    client.is_some_and(|it| !it.input.is_empty())
}

/// Whether the line at the beginning of `input` is a comment in a line format.
fn is_comment(input: &[u8]) -> bool {
    input.trim_ascii_start().starts_with(b"#")
}

/// Adds the line at the beginning of `input`, which has a recoverable error, so that the node replies with that.
fn on_malformed(
    conversation: &mut Conversation,
    error: ProtocolError,
    input: &[u8],
    line_bytes_max: usize,
) {
    let end = memchr::memchr(b'\n', input).unwrap_or(input.len());
    let line = [&input[..end.min(line_bytes_max + 1)], b"\n"].concat();
    let typed = match error == ProtocolError::UnbalancedQuotes && is_comment(&line) {
        true => Typed::Comment,
        false => Typed::Malformed,
    };
    conversation.on_typed(typed, &line);
}

impl Protocol<Balancer> for ClientProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.net.waive_close_notify();
        cx.net.use_io_thread(cx.app.io_threads);
        cx.app.add_client(cx.net.id(), cx.net.peer());
        relay::connect_idle(cx, cx.net.id());
        flow::regulate(cx, cx.net.id());
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        if let Some(mut opening) = self.opening.take() {
            opening.bytes.extend_from_slice(data);
            match relay::find_opening(cx, &mut opening) {
                Found::Incomplete => return self.opening = Some(opening),
                Found::Http => {
                    relay::become_http(cx);
                    self.http = Some(HttpProtocol::new(cx, true));
                }
                Found::Proxy(_) | Found::Other => {}
            }
            return self.data_received(cx, &opening.bytes);
        }
        if let Some(http) = &mut self.http {
            return http.data_received(cx, data);
        }
        self.received_at = cx.net.now();
        self.add_input(cx, data);
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, message: Message) {
        if let Some(http) = &mut self.http {
            http.message(cx, message);
        } else if message == Message::Limits && has_input(cx) {
            self.parser = Parser::default();
            self.add_input(cx, &[]);
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(http) = &mut self.http {
            http.timed_out(cx);
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(http) = &mut self.http {
            return http.read_closed(cx);
        }
        self.reject_rest(cx);
        let has_left = cx.net.now() - self.received_at >= HALF_CLOSE_MAX;
        let client = cx.app.clients.get_mut(&cx.net.id());
        match client.map(|it| &mut it.conversation) {
            // After the last reply, the connection is closed.
            Some(it) if it.is_raw() || !it.is_idle() => {
                if has_left {
                    it.on_gone();
                }
                relay::end(cx);
            }
            _ => cx.net.lose_connection(),
        }
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        flow::regulate(cx, cx.net.id());
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        match &mut self.http {
            Some(http) => http.resume_producing(cx),
            None => flow::on_drained(cx),
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Balancer>, _: &Reason) {
        relay::leave(cx);
    }
}

/// Accepts the clients of the main port.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClientFactory {
    /// Whether they may send HTTP.
    pub accepts_http: bool,
}

impl Factory<Balancer> for ClientFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        cx.net.set_output_limits(OUTPUT);
        Some(Box::new(ClientProtocol {
            opening: Some(Box::new(Opening::new(true, self.accepts_http))),
            ..ClientProtocol::default()
        }))
    }
}
