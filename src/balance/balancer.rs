//! The state of the balancer: clients, nodes, and the connections between them.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use slab::Slab;

use crate::reactor::app::App;
use crate::reactor::id::{ConnId, ConnectorId};
use crate::reactor::timer::Nanos;

use super::conversation::{Conversation, Settings};
use super::metrics::Metrics;
use super::nodes::{Need, Nodes};
use super::replies::{Malformed, Replies, Responses};

/// What distinguishes the connections to a node from each other. Requests may use any one that fits. Each belongs
/// to the address of a client on another machine, or to the balancer's own machine (`None`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// For commands, after these settings.
    Commands(Option<IpAddr>, Rc<Settings>),
    /// For HTTP, with these credentials: a node remembers the last ones.
    Http(Option<IpAddr>, Rc<str>),
}

/// The present request of an HTTP client.
#[derive(Debug, Clone)]
pub struct HttpRequest {
    /// Its credentials.
    pub authorization: Rc<str>,
    /// Whether the response has no body.
    pub is_head: bool,
    /// The slot of its key.
    pub slot: Option<u16>,
    /// Whether the client expects the connection to be closed afterwards.
    pub is_last: bool,
}

/// A client.
#[derive(Debug, Default)]
pub struct Client {
    /// How many clients came before it.
    pub number: usize,
    /// Its address; `None` on the balancer's own machine.
    pub address: Option<SocketAddr>,
    /// Its requests.
    pub conversation: Conversation,
    /// `None`: it sends commands.
    pub http: Option<HttpRequest>,
    /// The connection to a node that it uses.
    pub upstream: Option<usize>,
    /// Since when no node can be reached.
    pub waiting_since: Option<Nanos>,
    /// Whether it has closed its side of the connection.
    pub has_ended: bool,
}

impl Client {
    /// What the next connection must fit.
    pub fn access(&self) -> Access {
        let ip = self.address.map(|address| address.ip());
        match &self.http {
            Some(request) => Access::Http(ip, Rc::clone(&request.authorization)),
            None => Access::Commands(ip, Rc::clone(self.conversation.settings())),
        }
    }

    /// What the next request needs.
    pub fn need(&self) -> Need {
        let shareable = self.conversation.shareable();
        let reads_replicas = self.conversation.settings().reads_replicas()
            && shareable.is_none_or(|(_, is_read)| is_read);
        Need {
            slot: match &self.http {
                Some(request) => request.slot,
                None => shareable.and_then(|(slot, _)| slot),
            },
            replica: reads_replicas.then_some(self.number),
        }
    }
}

/// Finds the ends of replies.
#[derive(Debug)]
pub enum Scanner {
    /// Of commands.
    Replies(Replies),
    /// Of HTTP requests.
    Responses(Responses),
}

impl Scanner {
    /// Whether no reply has begun.
    pub fn is_between(&self) -> bool {
        match self {
            Scanner::Replies(replies) => replies.is_between(),
            Scanner::Responses(responses) => responses.is_between(),
        }
    }

    /// See [`Replies::next`].
    pub fn next(&mut self, input: &[u8], is_head: bool) -> Result<(usize, bool), Malformed> {
        match self {
            Scanner::Replies(replies) => replies.next(input),
            Scanner::Responses(responses) => responses.next(input, is_head),
        }
    }

    /// Whether the last reply is an error reply to a command.
    pub fn is_error(&self) -> bool {
        matches!(self, Scanner::Replies(replies) if replies.is_error())
    }
}

/// A connection to a node.
#[derive(Debug)]
pub struct Upstream {
    /// The number of the node.
    pub node: usize,
    /// Which requests it fits.
    pub access: Access,
    /// The client that has it for itself; `None`: clients share it.
    pub owner: Option<ConnId>,
    /// Its outgoing connection with all attempts.
    pub connector: Option<ConnectorId>,
    /// Its connection while the replies to settings are missing. Requests would run even if one of those fails.
    pub opening: Option<ConnId>,
    /// `None`: it is being established.
    pub conn: Option<ConnId>,
    /// Clients whose requests were sent through a shared connection, in order, and how many replies each gets.
    pub waiting: VecDeque<(ConnId, usize)>,
    /// Replies to settings that are missing. No client gets them.
    pub skipped: usize,
    /// Finds the ends of replies.
    pub scanner: Scanner,
    /// Length of the present reply so far.
    pub reply_bytes: usize,
}

/// The state of the balancer.
#[derive(Debug)]
pub struct Balancer {
    /// The nodes.
    pub nodes: Nodes,
    /// Clients by their connection.
    pub clients: BTreeMap<ConnId, Client>,
    /// Connections to nodes.
    pub upstreams: Slab<Upstream>,
    /// Those that clients share, by node.
    pub shared: BTreeMap<(usize, Access), usize>,
    /// Those for HTTP that no client uses, the last one used at the end.
    pub idle: Vec<usize>,
    /// Clients that have ever connected.
    accepted: usize,
    /// Counters.
    pub metrics: Metrics,
    /// The request with which the balancer itself authenticates; empty: it does not.
    pub login: Vec<u8>,
    /// When the certificate in use expires, in Unix milliseconds.
    pub certificate_expires_ms: Option<u64>,
    /// Whether clients are disconnected as soon as they have their replies.
    pub is_draining: bool,
}

/// A message to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message {
    /// To that of a node: the client has closed its side.
    End,
    /// To that of a node: it is time for the next questions.
    Ask,
    /// To that of an HTTP client: its request was answered.
    Answered,
}

impl App for Balancer {
    type Message = Message;
}

impl Balancer {
    /// A balancer for these nodes.
    pub fn new(nodes: Nodes) -> Balancer {
        Balancer {
            nodes,
            clients: BTreeMap::new(),
            upstreams: Slab::new(),
            shared: BTreeMap::new(),
            idle: Vec::new(),
            accepted: 0,
            metrics: Metrics::default(),
            login: Vec::new(),
            certificate_expires_ms: None,
            is_draining: false,
        }
    }

    /// A client has connected.
    pub fn add_client(&mut self, id: ConnId, peer: SocketAddr) {
        self.accepted += 1;
        let number = self.accepted;
        let client = Client {
            number,
            address: Some(peer).filter(|peer| !peer.ip().to_canonical().is_loopback()),
            ..Client::default()
        };
        self.clients.insert(id, client);
    }

    /// Takes an idle connection to a node.
    pub fn take_idle(&mut self, node: usize, access: &Access) -> Option<usize> {
        let upstreams = &self.upstreams;
        let fits = |&key: &usize| upstreams[key].node == node && upstreams[key].access == *access;
        let at = self.idle.iter().rposition(fits)?;
        Some(self.idle.remove(at))
    }
}
