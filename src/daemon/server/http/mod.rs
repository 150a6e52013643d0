//! HTTP: the same commands for programs that speak no RESP, and what monitoring and browsers ask for.
//!
//! ```text
//!   bytes ─▶ wire::http ─▶ request ─▶ [`routes`] ─▶ [`Exchange`] ─ commands ─▶ Session ─▶ dispatch …
//!   bytes ◀─ response ◀────────────── [`Exchange`] ◀─ replies ◀─ PendingReplies::unconverted ◀─┘
//! ```
//!
//! An HTTP connection is a client like any other: each request becomes commands of its [`Session`], so that rights,
//! limits, forwarding and statistics are the same. The replies are collected instead of sent, and become the response.
//! Requests of one connection are answered one after the other. A proxy sends those of many users over one connection,
//! so no request inherits anything from the previous one.
//!
//! - [`routes`]: which commands a request stands for.
//! - [`exchange`]: from the commands to the response.
//! - `parameters`: the query and the fields of a body, none of which is ignored.
//! - `headers`: the headers that a write cannot honour.
//! - `state`: the login of a request, and the reset after it.
//! - `read_only`: requests that must change nothing.
//! - [`json`]: replies and errors as JSON.
//! - [`metrics`]: INFO for Prometheus.
//! - [`page`]: the page for browsers.

mod documents;
pub mod exchange;
mod headers;
pub mod json;
pub mod metrics;
pub mod page;
mod parameters;
mod read_only;
pub mod routes;
mod state;

use std::time::Duration;

use crate::command::session::RequestId;
use crate::exec::admit;
use crate::node::clients::client::ClientAddress;
use crate::node::clients::client_memory;
use crate::node::clients::message::Message;
use crate::node::clients::pending::Unconverted;
use crate::node::peers::Cluster;
use crate::node::{Config, Node};
use crate::reactor::app::Cx;
use crate::reactor::protocol::{Protocol, Reason};
use crate::reactor::timer::Nanos;
use crate::wire::decode::{self, Decoder, Limits};
use crate::wire::encode::encode_request;
use crate::wire::http::{Parser, Progress, Rejection, Request, Response, date, problem};
use crate::wire::reply::ReplyFormat;

use super::input::Input;
use super::session::{STRANGER_BYTES_MAX, Session};
use exchange::{Action, Command, Exchange, Step};
use parameters::Query;
use state::Verified;

/// Silence after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A request must arrive in this time, and a long one at least at the rate below.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes per second.
const REQUEST_RATE_MIN: u64 = 16 << 10;
/// Time after which a client that does not read is tried again.
const CONGESTION_INTERVAL: Duration = Duration::from_secs(1);
/// The headers of a response without an end.
const STREAM_HEADERS: &str = "Content-Type: application/x-ndjson\r\nCache-Control: no-store\r\n\
    X-Content-Type-Options: nosniff\r\nConnection: close\r\n";
/// Input that is kept while a request is answered, before reading is paused.
const WAITING_BYTES_MAX: usize = 64 << 10;

/// Why a node without `http-api` refuses the paths below `/v1`.
const NO_API: &str =
    "this node serves only probes and metrics over HTTP: start it with --http-api to serve /v1";

/// The response to a connection for which there is no place.
pub(super) const UNAVAILABLE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nRetry-After: 1\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

/// What is known about the long body of the present request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LongBody {
    /// It has none, or its credentials were not checked yet.
    Unchecked,
    /// It is read.
    Admitted,
    /// It has its response, and is dropped. Many clients read no response before they have sent everything.
    Rejected,
}

/// The protocol of an HTTP connection.
pub(super) struct HttpSession {
    session: Session,
    /// Whether the client has connected to the port for commands.
    is_on_main_port: bool,
    /// Why no request is accepted.
    refusal: Option<&'static str>,
    input: Input<Parser>,
    /// The request that is being answered.
    exchange: Option<Exchange>,
    decoder: Decoder,
    /// The credentials that the session is logged in with.
    verified: Option<Verified>,
    /// When the first byte of the present request arrived, and how many have since.
    began: (Nanos, u64),
    long_body: LongBody,
    /// Whether the client has closed its side of the connection.
    has_ended: bool,
    /// Whether the response consists of lines without an end.
    is_streaming: bool,
}

impl HttpSession {
    /// Continues a session that has received nothing yet.
    pub(super) fn new(
        cx: &mut Cx<'_, Node>,
        session: Session,
        is_on_main_port: bool,
    ) -> Box<HttpSession> {
        cx.net.set_timeout(Some(IDLE_TIMEOUT));
        let bytes_max = cx.app.config.options.output_bytes_max;
        if let Some(client) = cx.app.clients.get_mut(cx.net.id()) {
            if let (ClientAddress::Tcp(local), false) =
                (&mut client.connection.local, is_on_main_port)
            {
                local.set_port(cx.app.lifecycle.http_port);
            }
            client.pending.unconverted = Some(Unconverted {
                bytes_max,
                ..Unconverted::default()
            });
        }
        Box::new(HttpSession {
            refusal: session.refusal(),
            session,
            is_on_main_port,
            input: Input::default(),
            exchange: None,
            decoder: Decoder::new(Limits::default()),
            verified: None,
            began: (cx.net.now(), 0),
            long_body: LongBody::Unchecked,
            has_ended: false,
            is_streaming: false,
        })
    }

    /// Answers requests as long as nothing is missing.
    fn run(&mut self, cx: &mut Cx<'_, Node>) {
        while !cx.net.is_disconnecting() {
            if let Some(mut exchange) = self.exchange.take() {
                if exchange.is_resting || !self.take_replies(cx, &mut exchange) {
                    self.exchange = Some(exchange);
                    return;
                }
                if let Some(header) = exchange.accepted_authorization() {
                    self.verified = Verified::new(cx, header);
                }
                let step = exchange.advance();
                self.continue_with(cx, exchange, step);
                continue;
            }
            if cx.net.is_congested() {
                // The client does not read its responses.
                return cx.net.pause_reading();
            }
            let (rest, parser) = self.input.rest();
            let options = &cx.app.config.options;
            let bytes_max = options.argument_bytes_max.min(options.request_bytes_max);
            let (used, progress) = match parser.next(rest, bytes_max) {
                Ok(parsed) => parsed,
                Err(Rejection { status, reason }) => return self.reject(cx, status, reason),
            };
            self.input.advance(used);
            let is_rejected = self.long_body == LongBody::Rejected;
            if is_rejected {
                self.input.parser.drop_body();
            }
            self.report_input(cx);
            match progress {
                Progress::Request(_) if is_rejected => cx.net.lose_connection(),
                Progress::Request(mut request) => self.begin(cx, &mut request),
                _ if let Some(exchange) = self.check_head(cx, progress == Progress::Continue) => {
                    self.start(cx, exchange);
                }
                Progress::Continue => cx.net.write(b"HTTP/1.1 100 Continue\r\n\r\n"),
                Progress::Incomplete if self.has_ended => cx.net.lose_connection(),
                Progress::Incomplete => return,
            }
        }
    }

    /// Counts the incomplete request as memory of the client.
    fn report_input(&self, cx: &mut Cx<'_, Node>) {
        if let Some(client) = cx.app.clients.get_mut(cx.net.id()) {
            client.connection.input_bytes = self.input.len() + self.input.parser.body_bytes();
        }
    }

    /// Whether this node answers a request, whatever its credentials are.
    fn admit(&self, cluster: &Cluster, config: &Config, request: &Request) -> Result<(), Response> {
        let is_for_disabled_api = request.path.starts_with("/v1/") && !config.options.has_http_api;
        match self.refusal {
            Some(reason) => Err(json::error(reason.as_bytes())),
            None if is_for_disabled_api => Err(problem(403, NO_API)),
            None => routes::check_site(request, cluster, config),
        }
    }

    /// The exchange that decides whether the body of the present request is read, if that is long.
    fn check_head(&self, cx: &Cx<'_, Node>, is_awaited: bool) -> Option<Exchange> {
        let is_unchecked = self.long_body == LongBody::Unchecked;
        let head = self.input.parser.head().filter(|_| is_unchecked);
        let (request, bytes) = head.filter(|&(_, bytes)| bytes > STRANGER_BYTES_MAX)?;
        let found = self
            .admit(&cx.app.cluster, &cx.app.config, request)
            .and_then(|()| {
                // The body is kept until it is complete, and then copied into a command.
                let error = admit::length_error(cx.app, bytes + bytes / 2);
                error.map_or(Ok(()), |text| Err(json::error(text.as_bytes())))
            });
        let action = found.map(|()| Action::ReadBody { is_awaited });
        Some(Exchange::new(request, action))
    }

    /// Begins to answer a request.
    fn begin(&mut self, cx: &mut Cx<'_, Node>, request: &mut Request) {
        (self.began, self.long_body) = ((cx.net.now(), 0), LongBody::Unchecked);
        if let (Some(client), Some(guard)) =
            (cx.app.clients.get_mut(cx.net.id()), &request.headers.guard)
        {
            client.connection.guard = RequestId::parse(guard.as_bytes());
        }
        let mut db = None;
        let mut tags_maps = false;
        let found = self
            .admit(&cx.app.cluster, &cx.app.config, request)
            .and_then(|()| {
                let mut query = Query::of(request)?;
                let action = routes::route(request, &mut query, cx.app, self.is_on_main_port)?;
                db = query.database(request)?;
                if matches!(action, Action::Commands(_) | Action::Stream(..)) {
                    tags_maps = query.tags_maps()?;
                }
                let action = read_only::check(request, &mut query, action)?;
                query.finish()?;
                parameters::check_unused_body(request)?;
                Ok(action)
            });
        request.body = Vec::new();
        let mut exchange = Exchange::new(request, found);
        exchange.db = db;
        exchange.tags_maps = tags_maps;
        self.start(cx, exchange);
    }

    /// Takes the first step of a request, or of a round of a stream, as the user that its credentials name.
    fn start(&mut self, cx: &mut Cx<'_, Node>, mut exchange: Exchange) {
        let header = exchange.authorization.as_deref();
        let is_valid = |verified: &Verified| verified.is_valid_for(cx, header);
        let step = if !exchange.has_commands() || self.verified.as_ref().is_some_and(is_valid) {
            exchange.start()
        } else {
            self.verified = None;
            let is_open = state::log_out(cx);
            exchange.authenticate(is_open)
        };
        self.continue_with(cx, exchange, step);
    }

    fn continue_with(&mut self, cx: &mut Cx<'_, Node>, mut exchange: Exchange, step: Step) {
        match step {
            Step::Run(commands) => {
                exchange.replies.clear();
                exchange.expected = commands.len();
                self.exchange = Some(exchange);
                self.send(cx, commands);
            }
            Step::ReadBody { is_awaited } => {
                self.long_body = LongBody::Admitted;
                if is_awaited {
                    cx.net.write(b"HTTP/1.1 100 Continue\r\n\r\n");
                }
                cx.net.resume_reading();
            }
            Step::Continue(line, interval) => self.send_line(cx, exchange, &line, interval),
            // The credentials of a stream are no longer valid, and its status is already sent.
            Step::Respond(_) if self.is_streaming => cx.net.lose_connection(),
            Step::Respond(response) => self.respond(cx, &exchange, response),
        }
    }

    /// Sends a line of a response that has no end, and waits for the next round.
    fn send_line(
        &mut self,
        cx: &mut Cx<'_, Node>,
        exchange: Exchange,
        line: &[u8],
        interval: Duration,
    ) {
        if !std::mem::replace(&mut self.is_streaming, true) {
            let date = date(cx.net.wall_ms());
            let head = format!("HTTP/1.1 200 OK\r\nDate: {date}\r\n{STREAM_HEADERS}\r\n");
            cx.net.write(head.as_bytes());
        }
        cx.net.write(line);
        state::reset(cx);
        self.rest(cx, exchange, interval);
    }

    fn rest(&mut self, cx: &mut Cx<'_, Node>, mut exchange: Exchange, interval: Duration) {
        exchange.is_resting = true;
        self.exchange = Some(exchange);
        let id = cx.net.id();
        cx.net
            .call_later(interval, move |cx| cx.net.post(id, Message::TimeReached));
    }

    /// Begins the next round, unless the client does not read.
    fn continue_stream(&mut self, cx: &mut Cx<'_, Node>, mut exchange: Exchange) {
        if cx.net.is_congested() {
            return self.rest(cx, exchange, CONGESTION_INTERVAL);
        }
        exchange.is_resting = false;
        self.start(cx, exchange);
    }

    /// Runs commands.
    fn send(&mut self, cx: &mut Cx<'_, Node>, commands: Vec<Command>) {
        if let Some(client) = cx.app.clients.get_mut(cx.net.id()) {
            client.modes.format = ReplyFormat::Resp3;
        }
        let mut bytes = Vec::new();
        for command in commands {
            encode_request(&command, &mut bytes);
        }
        self.session.data_received(cx, &bytes);
    }

    /// Adds the replies that have arrived. Returns whether that is all of them.
    fn take_replies(&mut self, cx: &mut Cx<'_, Node>, exchange: &mut Exchange) -> bool {
        let client = cx.app.clients.get_mut(cx.net.id());
        let Some(unconverted) = client.and_then(|client| client.pending.unconverted.as_mut())
        else {
            return false;
        };
        if !unconverted.bytes.is_empty() {
            unconverted.decoded_bytes += unconverted.bytes.len();
            if unconverted.decoded_bytes > decode::SHORT_BYTES_MAX
                && (cx.app.memory.account).is_critical(decode::decoded_bytes(&unconverted.bytes))
            {
                log::warn!("closing an HTTP connection: the process has no memory for its reply");
                cx.net.abort_connection();
                return false;
            }
            self.decoder.feed(&std::mem::take(&mut unconverted.bytes));
        }
        while !exchange.has_all_replies() {
            match self.decoder.next_value() {
                Ok(Some(value)) => exchange.replies.push(value),
                Ok(None) => return false,
                Err(error) => {
                    log::error!("closing an HTTP connection: a reply is malformed: {error}");
                    cx.net.abort_connection();
                    return false;
                }
            }
        }
        unconverted.decoded_bytes = 0;
        // An idle connection must not keep a buffer as long as its longest reply.
        if self.decoder.is_between_values() {
            self.decoder = Decoder::new(Limits::default());
        }
        true
    }

    fn respond(&mut self, cx: &mut Cx<'_, Node>, exchange: &Exchange, response: Response) {
        state::reset(cx);
        // Only the check of a long body ends before its request.
        if self.input.parser.head().is_some() {
            self.long_body = LongBody::Rejected;
            write(cx, response, !exchange.is_head, false);
            return cx.net.resume_reading();
        }
        let keeps_alive = exchange.keeps_alive && self.refusal.is_none();
        let response = response.with_keep_alive(keeps_alive && exchange.is_old);
        send(cx, response, !exchange.is_head, keeps_alive);
    }

    /// Answers a request that violates the protocol, and closes the connection.
    fn reject(&mut self, cx: &mut Cx<'_, Node>, status: u16, reason: &str) {
        match self.long_body {
            LongBody::Rejected => cx.net.lose_connection(),
            _ => send(cx, problem(status, reason), true, false),
        }
    }

    /// Whether the present request arrives too slowly.
    fn is_slow(&self, now: Nanos) -> bool {
        let (since, bytes) = self.began;
        let allowed = REQUEST_TIMEOUT + Duration::from_secs(bytes / REQUEST_RATE_MIN);
        Duration::from_nanos(now.saturating_sub(since)) > allowed
    }
}

fn write(cx: &mut Cx<'_, Node>, mut response: Response, has_body: bool, keeps_alive: bool) {
    let head = response.head(&date(cx.net.wall_ms()), keeps_alive);
    cx.net.write(head.as_bytes());
    if has_body {
        cx.net.write_buf(&mut response.body);
    }
}

/// Sends a response. The connection stays open or is closed afterwards.
fn send(cx: &mut Cx<'_, Node>, response: Response, has_body: bool, keeps_alive: bool) {
    write(cx, response, has_body, keeps_alive);
    match keeps_alive {
        true => cx.net.resume_reading(),
        false => cx.net.lose_connection(),
    }
}

impl Protocol<Node> for HttpSession {
    fn data_received(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        let is_waiting = self.exchange.is_some();
        if !is_waiting && self.input.parser.is_at_start() && self.input.len() == 0 {
            self.began = (cx.net.now(), 0);
        }
        self.began.1 += data.len() as u64;
        self.input.bytes.extend_from_slice(data);
        match is_waiting {
            true if self.input.len() > WAITING_BYTES_MAX => cx.net.pause_reading(),
            true => {}
            false if self.is_slow(cx.net.now()) => {
                self.reject(cx, 408, "the request arrives too slowly");
            }
            false => self.run(cx),
        }
        client_memory::evict(cx.app, &mut cx.net);
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Node>) {
        self.has_ended = true;
        if cx.app.waiting.blocked.commands.contains_key(&cx.net.id()) {
            self.session.read_closed(cx);
        } else if self.exchange.is_none() || self.is_streaming {
            cx.net.lose_connection();
        }
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Node>) {
        self.session.pause_producing(cx);
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Node>) {
        self.session.resume_producing(cx);
        cx.net.resume_reading();
        self.run(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_, Node>, message: Message) {
        if message == Message::TimeReached
            && let Some(exchange) = self.exchange.take_if(|exchange| exchange.is_resting)
        {
            self.continue_stream(cx, exchange);
        } else if message != Message::Replied {
            self.session.message(cx, message);
        }
        if self.exchange.is_some() {
            self.run(cx);
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Node>) {
        match &self.exchange {
            Some(_) => {}
            None if self.input.parser.is_at_start() => cx.net.lose_connection(),
            None => {
                self.reject(cx, 408, "the request is incomplete");
            }
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Node>, reason: &Reason) {
        self.session.connection_lost(cx, reason);
    }
}
