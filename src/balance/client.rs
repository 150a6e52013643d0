//! Clients of the main port. They send commands, or HTTP if they begin with it and the port accepts that.

use std::net::SocketAddr;

use crate::reactor::app::Cx;
use crate::reactor::protocol::{Factory, Protocol, Reason};
use crate::wire::opening::{Found, Opening};
use crate::wire::request::{Limits, Parser, Progress};

use super::balancer::{Balancer, Message};
use super::conversation::Conversation;
use super::http::HttpProtocol;
use super::relay::{self, ARGUMENT_BYTES_MAX, OUTPUT, forward};

/// Bytes of the requests of a client that are kept until their replies arrive.
const UNANSWERED_BYTES_MAX: usize = 1 << 30;

/// The connection of a client.
#[derive(Debug, Default)]
struct ClientProtocol {
    parser: Parser,
    /// The beginning of a request that is incomplete.
    input: Vec<u8>,
    /// The first bytes, while they may still be HTTP.
    opening: Option<Box<Opening>>,
    /// The protocol of a client that has begun with HTTP.
    http: Option<Box<HttpProtocol>>,
}

impl ClientProtocol {
    /// Adds the requests at the beginning of `input` to the conversation. Returns how many there are, and their length.
    fn parse(&mut self, conversation: &mut Conversation, input: &[u8]) -> (u64, usize) {
        let (limits, mut at, mut count) = (Limits::trusted(ARGUMENT_BYTES_MAX), 0, 0);
        while at < input.len() {
            let rest = &input[at..];
            if conversation.is_raw() {
                conversation.on_raw(rest);
                return (count, input.len());
            }
            match self.parser.next(rest, &limits, false) {
                Ok(Progress::Incomplete) => break,
                Ok(Progress::Skipped { consumed }) => at += consumed,
                Ok(Progress::Request { consumed }) => {
                    let args = self.parser.args(rest);
                    conversation.on_request(args, &rest[..consumed]);
                    (at, count) = (at + consumed, count + 1);
                }
                // The node answers with the error.
                Ok(Progress::Telnet { .. }) | Err(_) => conversation.pass_on(),
            }
        }
        (count, at)
    }
}

impl Protocol<Balancer> for ClientProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Balancer>) {
        cx.app.add_client(cx.net.id(), cx.net.peer());
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Balancer>, data: &[u8]) {
        if let Some(mut opening) = self.opening.take() {
            opening.bytes.extend_from_slice(data);
            match opening.find() {
                Found::Incomplete => return self.opening = Some(opening),
                Found::Http => self.http = Some(HttpProtocol::new(cx, true)),
                Found::Proxy(_) | Found::Other => {}
            }
            return self.data_received(cx, &opening.bytes);
        }
        if let Some(http) = &mut self.http {
            return http.data_received(cx, data);
        }
        let id = cx.net.id();
        let Some(client) = cx.app.clients.get_mut(&id) else {
            return;
        };
        let mut kept = std::mem::take(&mut self.input);
        if !kept.is_empty() {
            kept.extend_from_slice(data);
        }
        let input = if kept.is_empty() { data } else { &kept };
        let (count, used) = self.parse(&mut client.conversation, input);
        if client.conversation.bytes() > UNANSWERED_BYTES_MAX {
            log::warn!(
                "closing client {}: 1 GiB of requests without a reply",
                cx.net.peer()
            );
            return cx.net.abort_connection();
        }
        cx.app.metrics.requests.inc_by(count);
        match kept.is_empty() {
            true => kept.extend_from_slice(&data[used..]),
            false => drop(kept.drain(..used)),
        }
        self.input = kept;
        forward(cx, id);
    }

    fn message(&mut self, cx: &mut Cx<'_, Balancer>, message: Message) {
        if let Some(http) = &mut self.http {
            http.message(cx, message);
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Balancer>) {
        if let Some(http) = &mut self.http {
            http.timed_out(cx);
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Balancer>) {
        match cx.app.clients.get(&cx.net.id()).map(|it| &it.conversation) {
            // After the last reply, the connection is closed.
            Some(it) if it.is_raw() || !it.is_idle() => relay::end(cx),
            _ => cx.net.lose_connection(),
        }
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        relay::pause(cx);
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Balancer>) {
        relay::resume(cx);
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
            opening: self
                .accepts_http
                .then(|| Box::new(Opening::new(false, true))),
            ..ClientProtocol::default()
        }))
    }
}
