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

use super::balancer::{Balancer, HttpRequest, Message};
use super::relay::{self, OUTPUT, forward};
use super::{connections, eviction};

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
    input: Vec<u8>,
    /// The present request as it was received.
    request: Vec<u8>,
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

    /// Reads requests until one waits for a node, and notes the memory of the rest.
    fn run(&mut self, cx: &mut Cx<'_, Balancer>) {
        self.read_requests(cx);
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        if let Some(client) = cx.app.clients.get_mut(&cx.net.id()) {
            client.input_bytes = self.input.len() + self.request.len();
        }
    }

    fn read_requests(&mut self, cx: &mut Cx<'_, Balancer>) {
        let id = cx.net.id();
        while !cx.net.is_disconnecting() {
            let client = cx.app.clients.get(&id);
            let Some(client) = client.filter(|client| client.conversation.is_idle()) else {
                return;
            };
            let (used, progress) = match self.parser.next(&self.input, cx.app.limits.body_bytes()) {
                Ok(parsed) => parsed,
                Err(error) => return respond(cx, &problem(error.status, error.reason), true, true),
            };
            self.request.extend(self.input.drain(..used));
            match progress {
                Progress::Incomplete if client.conversation.has_ended() => {
                    return cx.net.lose_connection();
                }
                Progress::Incomplete => return,
                Progress::Continue => cx.net.write(b"HTTP/1.1 100 Continue\r\n\r\n"),
                Progress::Request(mut request) => {
                    if self.is_on_main_port && request.path == "/" && !request.accepts_html() {
                        let names = cx.app.http_hosts.iter().map(String::as_str);
                        if !cx.app.http_hosts.is_empty()
                            && let Err(response) = site::check(&request, "balancer", names)
                        {
                            return respond(cx, &response, request.method != Method::Head, true);
                        }
                        "/health".clone_into(&mut request.path);
                    }
                    let bytes = std::mem::take(&mut self.request);
                    begin(cx, &request, &bytes);
                }
            }
        }
    }
}

/// Answers a request, or sends it to a node.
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
        forward(cx, id);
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
        self.input.extend_from_slice(data);
        self.run(cx);
        eviction::evict(cx);
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        // Requests that have arrived are answered first.
        relay::end(cx);
        self.run(cx);
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        connections::pause(cx, cx.net.id());
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        connections::resume(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, _: Message) {
        self.run(cx);
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        let client = cx.app.clients.get(&cx.net.id());
        if client.is_none_or(|client| client.conversation.is_idle()) {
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
