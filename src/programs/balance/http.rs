//! HTTP clients: each request goes to the leader of its key. The balancer itself answers for its own state:
//! `/health`, `/healthz`, `/readyz` and `/metrics`.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use crate::reactor::app::Cx;
use crate::reactor::protocol::{Factory, Protocol, Reason};
use crate::slot;
use crate::wire::http::{
    Method, NOT_FOR_COMMANDS, Parser, Progress, REQUIRES_TLS, Request, Response, date,
    is_other_protocol, percent_decoded, problem, site,
};
use crate::wire::opening::{Found, Opening};

use super::balancer::{Balancer, Client, HttpRequest, Message};
use super::relay::{self, OUTPUT, forward};
use super::{buffers, flow};

/// Silence after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const JSON: &str = "application/json";
/// The text format of Prometheus.
const METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The connection of an HTTP client. Its requests are answered one after the other.
#[derive(Debug, Default)]
pub(super) struct HttpProtocol {
    /// Whether the client has connected to the port for commands.
    is_on_main_port: bool,
    /// The first bytes, while they may still be the header of a proxy.
    opening: Option<Box<Opening>>,
    parser: Parser,
    /// The bytes at the beginning of the client's input that the parser has used.
    parsed: usize,
}

impl HttpProtocol {
    /// The protocol of the current connection.
    pub(super) fn new(cx: &mut Cx<'_, Balancer>, is_on_main_port: bool) -> Box<HttpProtocol> {
        cx.net.set_timeout(Some(IDLE_TIMEOUT));
        Box::new(HttpProtocol {
            is_on_main_port,
            opening: (!is_on_main_port).then(|| Box::new(Opening::new(true, false))),
            ..HttpProtocol::default()
        })
    }

    /// Reads requests until one waits for a node, or the client has to read its responses.
    fn run(&mut self, cx: &mut Cx<'_, Balancer>) {
        let id = cx.net.id();
        let Some(client) = cx.app.clients.get_mut(&id) else {
            return;
        };
        let input = std::mem::take(&mut client.input.bytes);
        let used = self.read_requests(cx, &input);
        self.parsed -= used;
        if let Some(client) = cx.app.clients.get_mut(&id) {
            client.input.bytes = input;
            client.input.consume(used);
            let missing = self.parser.head().map_or(0, |(_, bytes)| bytes);
            client.input.expect(self.parsed + missing, 0);
        }
        // Only now, so that a long request is never in three buffers.
        if used > 0 {
            forward(cx, id);
        }
        flow::regulate(cx, id);
    }

    /// Returns the bytes of the complete requests that it has taken from the beginning of `input`.
    fn read_requests(&mut self, cx: &mut Cx<'_, Balancer>, input: &[u8]) -> usize {
        let id = cx.net.id();
        let mut start = 0;
        while !cx.net.is_disconnecting() && !cx.net.is_congested() {
            let client = cx.app.clients.get(&id);
            let Some(client) = client.filter(|client| client.conversation.is_idle()) else {
                break;
            };
            let rest = &input[self.parsed..];
            let (used, progress) = match self.parser.next(rest, cx.app.limits.body_bytes()) {
                Ok(parsed) => parsed,
                Err(error) => {
                    respond(cx, &problem(error.status, error.reason), true, true);
                    break;
                }
            };
            self.parsed += used;
            // The node gets the request as it was received.
            self.parser.drop_body();
            match progress {
                Progress::Incomplete if client.conversation.has_ended() => cx.net.lose_connection(),
                Progress::Incomplete => break,
                Progress::Continue => cx.net.write(b"HTTP/1.1 100 Continue\r\n\r\n"),
                Progress::Request(mut request) => {
                    if self.is_on_main_port && request.path == "/" && !request.accepts_html() {
                        let names = cx.app.http_hosts.iter().map(String::as_str);
                        if !cx.app.http_hosts.is_empty()
                            && let Err(response) = site::check(&request, "balancer", names)
                        {
                            respond(cx, &response, request.method != Method::Head, true);
                            break;
                        }
                        "/health".clone_into(&mut request.path);
                    }
                    begin(cx, &request, &input[start..self.parsed]);
                    start = self.parsed;
                }
            }
        }
        start
    }
}

/// Answers a request, or adds it to those for a node.
fn begin(cx: &mut Cx<'_, Balancer>, request: &Request, bytes: &[u8]) {
    let (id, now) = (cx.net.id(), cx.net.now());
    let app = &mut *cx.app;
    app.metrics.counters.requests.inc();
    let is_read = matches!(request.method, Method::Get | Method::Head);
    let own = match request.path.as_str() {
        _ if !is_read => None,
        "/healthz" | "/livez" => Some(Response::new(200, JSON, "{\"status\":\"ok\"}\n")),
        "/health" | "/readyz" => {
            let (is_healthy, state) = app.nodes.health(now);
            let is_ok = match request.path.as_str() {
                "/readyz" => app.nodes.is_ready(now),
                _ => is_healthy,
            };
            let status = if is_ok { 200 } else { 503 };
            Some(Response::new(status, JSON, format!("{state}\n")))
        }
        "/metrics" => {
            (app.metrics).set_certificates(&app.certificates, cx.net.wall_ms());
            let others = app.siblings.of_others();
            let connections = app.sockets() - app.clients.len() + others.connections;
            let clients = app.clients.len() + others.clients;
            let text = app.metrics.text(&app.nodes, clients, connections);
            Some(Response::new(200, METRICS, text))
        }
        _ => None,
    };
    if let Some(response) = own {
        let has_body = request.method != Method::Head;
        let response = response.with_keep_alive(request.keeps_alive && request.is_old);
        return respond(cx, &response, has_body, !request.keeps_alive);
    }
    let path = request.path.strip_prefix("/v1/");
    let key = path.map(|path| path.strip_prefix("kv/").unwrap_or(path));
    let key = key.and_then(percent_decoded);
    if let Some(client) = app.clients.get_mut(&id) {
        let authorization = request.headers.authorization.as_deref().unwrap_or_default();
        client.http = Some(HttpRequest {
            authorization: Rc::from(authorization),
            is_head: request.method == Method::Head,
            slot: key.as_deref().map(slot::of_key),
            shard: (app.nodes.routes.as_ref().zip(key)).map(|(it, key)| it.shard_of(&key)),
            is_last: !request.keeps_alive,
        });
        client.conversation.on_http_request(request.method, bytes);
    }
}

fn respond(cx: &mut Cx<'_, Balancer>, response: &Response, has_body: bool, is_last: bool) {
    let head = response.head(&date(cx.net.wall_ms()), !is_last);
    cx.net.write(head.as_bytes());
    if has_body {
        cx.net.write(&response.body);
    }
    if is_last {
        cx.net.lose_connection();
    }
}

impl Protocol<Balancer> for HttpProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.net.waive_close_notify();
        cx.net.use_io_thread(cx.app.io_threads);
        cx.app.add_client(cx.net.id(), cx.net.peer());
        relay::become_http(cx);
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        if let Some(mut opening) = self.opening.take() {
            opening.bytes.extend_from_slice(data);
            return match relay::find_opening(cx, &mut opening) {
                Found::Incomplete => self.opening = Some(opening),
                _ if is_other_protocol(&opening.bytes) => {
                    cx.net.write(NOT_FOR_COMMANDS);
                    cx.net.lose_connection();
                }
                _ => self.data_received(cx, &opening.bytes),
            };
        }
        if let Some(client) = cx.app.clients.get_mut(&cx.net.id()) {
            buffers::append(&mut client.input.bytes, data);
            client.flow.active_at = cx.net.now();
        }
        self.run(cx);
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        // Requests that have arrived are answered first.
        relay::end(cx);
        self.run(cx);
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        flow::regulate(cx, cx.net.id());
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        flow::on_drained(cx);
        self.run(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, _: Message) {
        self.run(cx);
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        let client = cx.app.clients.get(&cx.net.id());
        let is_waiting = |it: &Client| !it.conversation.is_idle() || it.flow.awaits_room();
        if !client.is_some_and(is_waiting) {
            cx.net.lose_connection();
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Balancer>, _: &Reason) {
        relay::leave(cx);
    }
}

/// Accepts HTTP clients.
#[derive(Debug, Clone, Copy, Default)]
pub struct HttpFactory;

impl Factory<Balancer> for HttpFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Balancer>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Balancer>>> {
        cx.net.set_output_limits(OUTPUT);
        Some(HttpProtocol::new(cx, false))
    }

    fn plaintext_reply(&self) -> Option<&'static [u8]> {
        Some(REQUIRES_TLS)
    }
}
