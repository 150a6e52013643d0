//! The ports of clients: decides from the [first bytes](crate::wire::opening) of a connection which address it has, and
//! whether it sends commands or HTTP.
//!
//! A connection has a session from the start, so that all limits apply to a silent one too. If a trusted proxy names
//! its client, the session is replaced by one with that address, before any request is read. The header of another
//! sender is skipped: its own address counts.

use std::net::SocketAddr;

use crate::node::Node;
use crate::node::clients::message::Message;
use crate::reactor::app::Cx;
use crate::reactor::protocol::{Factory, Protocol, Reason};
use crate::wire::http::{NOT_FOR_COMMANDS, REQUIRES_TLS, is_other_protocol};
use crate::wire::opening::{Found, Opening};
use crate::wire::proxy;

use super::http::{self, HttpSession};
use super::session::Session;
use super::session_factory::SessionFactory;

const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";
const TOO_MANY_OF_ADDRESS: &[u8] = b"-ERR max number of clients per address reached\r\n";

/// What a port answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// Commands.
    Commands,
    /// Commands, or HTTP if a connection begins with it.
    Both,
    /// HTTP.
    Http,
    /// Commands from the SQL engine for a client of PostgreSQL's protocol, after a header with its address.
    Relayed,
}

/// The protocol that gets the input.
enum Front {
    Commands(Session),
    Http(Box<HttpSession>),
    /// The connection was refused after the header of a proxy.
    Refused(Refused),
}

struct Refused;

impl Protocol<Node> for Refused {
    fn data_received(&mut self, _: &mut Cx<'_, Node>, _: &[u8]) {}
}

/// The protocol of a client's connection.
struct Entrance {
    front: Front,
    port: Port,
    /// The first bytes, until they are known.
    opening: Option<Box<Opening>>,
}

impl Port {
    /// The protocol of a new client; `None`: it is refused.
    fn accept(self, cx: &mut Cx<'_, Node>, peer: SocketAddr) -> Option<Front> {
        let session = SessionFactory::default().accept(cx, peer)?;
        Some(match self {
            Port::Http => Front::Http(HttpSession::new(cx, session, false)),
            Port::Commands | Port::Both | Port::Relayed => Front::Commands(session),
        })
    }
}

impl Entrance {
    fn front(&mut self) -> &mut dyn Protocol<Node> {
        match &mut self.front {
            Front::Commands(session) => session,
            Front::Http(session) => &mut **session,
            Front::Refused(refused) => refused,
        }
    }

    fn open(&mut self, cx: &mut Cx<'_, Node>, mut opening: Box<Opening>) {
        loop {
            match opening.find() {
                Found::Incomplete => return self.opening = Some(opening),
                Found::Proxy(client) => {
                    client
                        .into_iter()
                        .for_each(|client| self.set_address(cx, client));
                    if let Some(client) = cx.app.clients.get_mut(cx.net.id()) {
                        client.connection.is_proxied = self.port != Port::Relayed;
                    }
                }
                Found::Other if self.port == Port::Http && is_other_protocol(&opening.bytes) => {
                    cx.net.write(NOT_FOR_COMMANDS);
                    return cx.net.lose_connection();
                }
                Found::Other => break,
                Found::Http => {
                    self.front = match std::mem::replace(&mut self.front, Front::Refused(Refused)) {
                        Front::Commands(session) => {
                            Front::Http(HttpSession::new(cx, session, true))
                        }
                        front => front,
                    };
                    break;
                }
            }
        }
        self.deliver(cx, &opening.bytes);
    }

    fn deliver(&mut self, cx: &mut Cx<'_, Node>, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.front().data_received(cx, bytes);
        }
    }

    /// A proxy has named its client.
    fn set_address(&mut self, cx: &mut Cx<'_, Node>, client: SocketAddr) {
        let trusted = &cx.app.config.options.trusted_proxies;
        if self.port != Port::Relayed && !trusted.accepts(cx.net.peer().ip(), client) {
            return;
        }
        self.front().connection_lost(cx, &Reason::Done);
        let stats = &mut cx.app.metrics.stats;
        stats.connections = stats.connections.saturating_sub(1);
        self.front = self.port.accept(cx, client).unwrap_or_else(|| {
            cx.net.write(match self.port {
                Port::Http => http::UNAVAILABLE,
                Port::Commands | Port::Both | Port::Relayed => TOO_MANY_OF_ADDRESS,
            });
            cx.net.lose_connection();
            Front::Refused(Refused)
        });
    }
}

/// Whether another node has opened this connection. Its frames are batches, which an I/O thread would only delay.
fn is_of_node(cx: &Cx<'_, Node>) -> bool {
    let conn = cx.net.id();
    cx.app.clients.get(conn).is_some_and(|it| it.peer.is_some())
        || cx.app.access.admission.candidates.contains_key(&conn)
}

impl Protocol<Node> for Entrance {
    fn connection_made(&mut self, cx: &mut Cx<'_, Node>) {
        cx.net.waive_close_notify();
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        match (self.opening.take(), &mut self.front) {
            (Some(mut opening), _) => {
                opening.bytes.extend_from_slice(data);
                self.open(cx, opening);
            }
            (None, Front::Commands(session)) => session.data_received(cx, data),
            (None, _) => self.front().data_received(cx, data),
        }
        let threads = cx.app.config.options.io_threads;
        if threads > 0 && self.opening.is_none() && !is_of_node(cx) {
            cx.net.use_io_thread(threads);
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Node>) {
        if let Some(opening) = self.opening.take() {
            self.deliver(cx, &opening.bytes);
        }
        self.front().read_closed(cx);
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Node>) {
        self.front().pause_producing(cx);
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Node>) {
        self.front().resume_producing(cx);
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Node>) {
        self.front().timed_out(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_, Node>, message: Message) {
        self.front().message(cx, message);
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Node>, reason: &Reason) {
        self.front().connection_lost(cx, reason);
    }
}

impl Factory<Node> for Port {
    fn start_factory(&mut self, cx: &mut Cx<'_, Node>) {
        cx.net.accept_preambles(proxy::length);
    }

    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Node>,
        peer: SocketAddr,
    ) -> Option<Box<dyn Protocol<Node>>> {
        Some(Box::new(Entrance {
            front: self.accept(cx, peer)?,
            port: *self,
            opening: Some(Box::new(Opening::new(true, *self == Port::Both))),
        }))
    }

    fn plaintext_reply(&self) -> Option<&'static [u8]> {
        (*self == Port::Http).then_some(REQUIRES_TLS)
    }

    fn refusal_message(&mut self, _peer: SocketAddr) -> Option<&[u8]> {
        Some(match self {
            Port::Http => http::UNAVAILABLE,
            Port::Commands | Port::Both | Port::Relayed => TOO_MANY_CLIENTS,
        })
    }
}
