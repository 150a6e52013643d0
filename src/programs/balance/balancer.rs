//! The state of a loop of the balancer: clients, nodes, and the connections between them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use slab::Slab;

use crate::command::multiplex::Sessions;
use crate::config::proxies::TrustedProxies;
use crate::reactor::app::{App, Cx};
use crate::reactor::id::{ConnId, ConnectorId};
use crate::reactor::protocol::ClientFactory;
use crate::reactor::timer::Nanos;
use crate::tls::expiry::Expiry;

use super::budget::Budget;
use super::buffers::Input;
use super::conversation::marks::Marks;
use super::conversation::{Conversation, Loss};
use super::fence::Fence;
use super::flow::{self, Backlog, Flow};
use super::handover::Handover;
use super::limits::Limits;
use super::lines::{Expected, Lines};
use super::loops::{Common, Siblings};
use super::metrics::Metrics;
use super::nodes::{Need, Nodes};
use super::numbering::Numbering;
use super::placement::{Leaders, Placement, SAMPLE_KEYS};
use super::scripts::Scripts;
use super::sharing::Sharing;
use crate::wire::replies::{Malformed, Replies, Responses};

/// What distinguishes the connections for HTTP to a node: the address of their clients, unless those are on the
/// balancer's own machine, and their credentials, of which a node remembers the last ones.
pub type HttpAccess = (Option<IpAddr>, Rc<str>);

/// The present request of an HTTP client.
#[derive(Debug, Clone)]
pub struct HttpRequest {
    /// Its credentials.
    pub authorization: Rc<str>,
    /// Whether the response has no body.
    pub is_head: bool,
    /// The slot of its key.
    pub slot: Option<u16>,
    /// The shard of its key, if keys are spread.
    pub shard: Option<u16>,
    /// Whether the client expects the connection to be closed afterwards.
    pub is_last: bool,
}

/// A client.
#[derive(Debug, Default)]
pub struct Client {
    /// Counts the clients, from a random number on: several balancers must not choose the same nodes.
    pub number: usize,
    /// The address of its connection, for the log.
    pub peer: Option<SocketAddr>,
    /// Its address; `None` on the balancer's own machine.
    pub address: Option<SocketAddr>,
    /// Its requests.
    pub conversation: Conversation,
    /// Its node if keys are spread.
    pub placement: Placement,
    /// `None`: it sends commands.
    pub http: Option<HttpRequest>,
    /// The connection to a node that it uses.
    pub upstream: Option<usize>,
    /// Its move to another node, if it is a subscriber.
    pub handover: Option<Box<Handover>>,
    /// Since when no node has answered its first request.
    pub failing_since: Option<Nanos>,
    /// Whether it waits for its next attempt to find a node.
    pub is_pausing: bool,
    /// Whether it is about to be disconnected: its requests are not sent.
    pub is_closing: bool,
    /// Whether it gets a connection to a node only for a request: it sends HTTP, or a node has refused it.
    pub connects_on_demand: bool,
    /// Whether it sends HTTP, also before its first request.
    pub sends_http: bool,
    /// What it has sent and is not yet a request.
    pub input: Input,
    /// Whether it is read.
    pub flow: Flow,
}

impl Client {
    /// The bytes of its buffers, without those of its connections.
    #[inline]
    pub fn memory(&self) -> usize {
        let held = self.handover.as_ref().map_or(0, |it| it.held_bytes());
        self.input.memory() + self.conversation.memory() + held
    }

    /// What the next connection for HTTP must fit; `None`: it sends commands.
    pub fn http_access(&self) -> Option<HttpAccess> {
        let ip = self.address.map(|address| address.ip());
        (self.http.as_ref()).map(|request| (ip, Rc::clone(&request.authorization)))
    }

    /// Whether it has closed its side, and its node must learn that: a blocked command would take an element that is
    /// never read.
    pub fn has_left(&self) -> bool {
        self.conversation.has_ended() && (self.http.is_some() || self.conversation.passes_on_end())
    }

    /// Whether it gets `UNKNOWN` in place of a disconnect if its requests cannot be repeated.
    pub fn takes_unknown(&self) -> bool {
        !self.has_left() && self.conversation.takes_unknown()
    }

    /// What the next request needs.
    pub fn need(&self) -> Need {
        if let Some(handover) = &self.handover {
            return Need::Node(handover.target);
        }
        match &self.http {
            Some(request) => request.shard.map_or(Need::Slot(request.slot), Need::Shard),
            None if self.conversation.settings().reads_replicas() => Need::Any(self.number),
            None => (self.placement.target).map_or(Need::Leader(self.number), Need::Node),
        }
    }
}

/// Finds the ends of replies.
#[derive(Debug)]
pub enum Scanner {
    /// Of commands, in RESP.
    Replies(Replies),
    /// Of commands, in any format.
    Lines(Lines),
    /// Of HTTP requests.
    Responses(Responses),
}

impl Scanner {
    /// The replies to commands may be in a line format from now on.
    pub fn accept_lines(&mut self) {
        if let Scanner::Replies(replies) = self {
            *self = Scanner::Lines(Lines::after(std::mem::take(replies)));
        }
    }

    /// See [`Replies::next`].
    pub fn next(&mut self, input: &[u8], expected: Expected) -> Result<(usize, bool), Malformed> {
        match self {
            Scanner::Replies(replies) => replies.next(input),
            Scanner::Lines(lines) => lines.next(input, expected),
            Scanner::Responses(responses) => responses.next(input, expected == Expected::Head),
        }
    }

    /// See [`Lines::begins_rows`].
    pub fn begins_rows(&self, input: &[u8], expected: Expected) -> bool {
        matches!(self, Scanner::Lines(lines) if lines.begins_rows(input, expected))
    }
}

/// A connection that a client has left, and to which it may return.
#[derive(Debug)]
pub struct Former {
    /// Its key among the connections to nodes.
    pub key: usize,
    /// Its id, because the key may be used again.
    pub conn: ConnId,
    /// The state of its marks.
    pub marks: Marks,
}

/// A client's own connection to a node.
#[derive(Debug)]
pub struct Upstream {
    /// The number of the node.
    pub node: usize,
    /// What that was chosen for.
    pub need: Need,
    /// Which HTTP requests it fits; `None`: it is for commands.
    pub http: Option<HttpAccess>,
    /// Its client; `None`: it is being closed, or kept for the next HTTP request.
    pub owner: Option<ConnId>,
    /// The subscriber that is leaving it in a handover, and still gets its messages.
    pub former_owner: Option<ConnId>,
    /// Its outgoing connection with all attempts.
    pub connector: Option<ConnectorId>,
    /// Its connection while the replies to settings are missing. Requests would run even if one of those fails.
    pub opening: Option<ConnId>,
    /// `None`: it is being established.
    pub conn: Option<ConnId>,
    /// Finds the ends of replies.
    pub scanner: Scanner,
    /// The present reply so far. The client gets it when it is complete, so that another node can send it instead.
    pub partial: Vec<u8>,
    /// Whether the client has got the beginning of the present reply, which is long.
    pub is_streaming: bool,
    /// Its guard, while it is open.
    pub guard: Option<u64>,
    /// Whether the node has accepted its settings, also if it has ended since.
    pub was_established: bool,
    /// Whether it is not read, because its client does not read.
    pub is_paused: bool,
    /// Until when its client counts as one that reads too slowly.
    pub lags_until: Nanos,
    /// When it was last sent a request.
    pub sent_at: Nanos,
    /// When it last had a reply or a request while none was pending, or its client has had a shared request.
    pub active_at: Nanos,
    /// Whether its node is not ready, so that it gets no further requests.
    pub is_draining: bool,
    /// The doubts of its node when it was opened.
    pub doubts: Option<i64>,
    /// Whether the node was sent the end of its client's input. Further requests need another connection.
    pub is_half_closed: bool,
    /// Whether the node has closed it in order.
    pub has_ended: bool,
    /// Why it is being closed.
    pub loss: Loss,
    /// The working connection that its client has left for it, until the node has accepted the client.
    pub former: Option<Former>,
}

/// Creates the factory of the connection to a node with this key, for the client with this address.
pub type UpstreamFactory = fn(usize, Option<SocketAddr>) -> Box<dyn ClientFactory<Balancer>>;

/// The state of a loop.
#[derive(Debug)]
pub struct Balancer {
    /// The nodes.
    pub nodes: Nodes,
    /// Clients by their connection.
    pub clients: BTreeMap<ConnId, Client>,
    /// Connections to nodes.
    pub upstreams: Slab<Upstream>,
    /// Those for HTTP that no client uses, the last one used at the end.
    pub idle: Vec<usize>,
    /// The nodes among which clients are divided.
    pub leaders: Leaders,
    /// Keys by which the node of a client is chosen, at least 1. With fewer, simulated clients move more often.
    pub sample_keys: usize,
    /// The connections that clients share.
    pub sharing: Sharing,
    /// The other loops.
    pub siblings: Siblings,
    /// The number of the last client.
    accepted: usize,
    /// Opens them.
    pub upstream_factory: UpstreamFactory,
    /// For requests and replies on their way; empty between two calls.
    pub buffer: Vec<u8>,
    /// The numbers of requests.
    pub numbering: Numbering,
    /// The scripts of clients.
    pub scripts: Scripts,
    /// The limits on clients.
    pub limits: Limits,
    /// The memory of the clients.
    pub budget: Budget,
    /// The clients that wait for it.
    pub backlog: Backlog,
    /// The guards of connections.
    pub fence: Fence,
    /// The connections on which nodes are asked, by node.
    pub watches: BTreeMap<usize, ConnId>,
    /// Counters.
    pub metrics: Metrics,
    /// The request with which the balancer itself authenticates; empty: it does not.
    pub login: Vec<u8>,
    /// Host names under which it answers `/`, besides addresses and `localhost`; empty: all, as for `/health`.
    pub http_hosts: Vec<String>,
    /// I/O threads besides the reactor's own.
    pub io_threads: usize,
    /// The proxies that may name the address of a client.
    pub trusted_proxies: TrustedProxies,
    /// When the certificates in use expire.
    pub certificates: Expiry,
    /// Whether its clients use TLS.
    pub encrypts_clients: bool,
    /// Whether clients are disconnected as soon as they have their replies.
    pub is_draining: bool,
}

/// A message to a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// To that of a node: it is time for the next questions.
    Ask,
    /// To the same: an acknowledgement to send.
    Acknowledge(Rc<[u8]>),
    /// To the same: the fence was raised.
    Fence,
    /// To the same: this client waits for a sign of life.
    Confirm(ConnId),
    /// To that of an HTTP client: its request was answered.
    Answered,
    /// To that of a client with an incomplete request: the limits have changed.
    Limits,
}

impl App for Balancer {
    type Message = Message;

    fn begin(cx: &mut Cx<'_, Balancer>) {
        flow::begin_turn(cx);
    }

    fn commit(cx: &mut Cx<'_, Balancer>) {
        cx.app.sharing.flush(&mut cx.net);
    }
}

impl Balancer {
    /// A further loop for these nodes. `session` is a random number that no client can guess, and no other loop has.
    pub fn new(
        mut nodes: Nodes,
        session: u64,
        common: &Common,
        upstream_factory: UpstreamFactory,
    ) -> Balancer {
        let siblings = common.join();
        nodes
            .admission
            .share(Arc::clone(&common.choice), siblings.is_first());
        let sessions = Sessions {
            of_numbers: session,
            of_guards: common.guards.session(),
        };
        Balancer {
            nodes,
            clients: BTreeMap::new(),
            upstreams: Slab::new(),
            idle: Vec::new(),
            leaders: Leaders::default(),
            sample_keys: SAMPLE_KEYS,
            sharing: Sharing::new(sessions),
            siblings,
            accepted: (session >> 48) as usize,
            upstream_factory,
            buffer: Vec::new(),
            numbering: Numbering::new(session),
            scripts: common.scripts.clone(),
            limits: Limits::default(),
            budget: Budget::new(Arc::clone(&common.totals)),
            backlog: Backlog::default(),
            fence: Fence::new(Arc::clone(&common.guards)),
            watches: BTreeMap::new(),
            metrics: Metrics::new(common.counters.clone()),
            login: Vec::new(),
            http_hosts: Vec::new(),
            io_threads: 0,
            trusted_proxies: TrustedProxies::default(),
            certificates: Expiry::default(),
            encrypts_clients: false,
            is_draining: false,
        }
    }

    /// The process may use so many bytes of memory from now on.
    pub fn set_memory(&mut self, bytes: usize) {
        self.limits.memory_bytes = bytes;
        self.budget.set_memory(bytes);
    }

    /// A client has connected.
    pub fn add_client(&mut self, id: ConnId, peer: SocketAddr) {
        self.accepted += 1;
        let number = self.accepted;
        let client = Client {
            number,
            peer: Some(peer),
            address: Some(peer).filter(|peer| !peer.ip().to_canonical().is_loopback()),
            ..Client::default()
        };
        self.clients.insert(id, client);
    }

    /// Number of its connections to clients and for them.
    pub fn sockets(&self) -> usize {
        self.clients.len() + self.upstreams.len() + self.sharing.connections()
    }

    /// Takes an idle connection to a node.
    pub fn take_idle(&mut self, node: usize, access: &HttpAccess) -> Option<usize> {
        let upstreams = &self.upstreams;
        let fits = |&key: &usize| {
            upstreams[key].node == node && upstreams[key].http.as_ref() == Some(access)
        };
        let at = self.idle.iter().rposition(fits)?;
        Some(self.idle.remove(at))
    }
}
