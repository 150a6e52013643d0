//! The guards of the connections to the nodes, and the fence that ends those of closed ones.
//!
//! If a client is disconnected while a node may still have its write, the balancer raises its fence. Until a node has
//! confirmed that, it gets no request; afterwards no write of a closed connection is executed behind a later request.
//! That holds for all loops: they number their guards together, and each sends the fence to the nodes itself.
//! See the daemon's `cluster::forwarding::fence`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::command::session::{encode_numbers, finished_numbers};
use crate::reactor::id::ConnId;
use crate::wire::encode::encode_request;

use super::lock;
use super::numbering::RANGES_MAX;

/// A client whose node has closed its connection in order. It is disconnected when that node has shown that it is alive
/// and has no doubts; otherwise the fence is raised first.
#[derive(Debug, Clone, Copy)]
pub struct Closing {
    /// The client.
    pub client: ConnId,
    /// Its node.
    pub node: usize,
    /// The doubts of that node when the connection was opened.
    pub doubts: Option<i64>,
    /// Whether the client misses replies or messages that no other node can send.
    pub is_cut: bool,
    /// Whether it has got a part of a reply.
    pub is_streaming: bool,
}

/// What a node has answered to the last fence.
#[derive(Debug, Clone, Copy, Default)]
pub struct Confirmed {
    /// The height of that fence.
    pub height: u64,
    /// How many connections it has closed while their writes had no reply; `None`: it has not answered.
    pub doubts: Option<i64>,
}

/// The guards so far.
#[derive(Debug, Default)]
struct Issued {
    last: u64,
    /// Those of open connections.
    open: BTreeSet<u64>,
}

/// The guards of all loops. They have a session of their own: its numbers are never acknowledged otherwise.
#[derive(Debug)]
pub struct Guards {
    session: u64,
    issued: Mutex<Issued>,
    /// How often the fence was raised.
    height: AtomicU64,
}

impl Guards {
    /// No guards. The session is a secret between the balancer and the nodes.
    pub fn new(session: u64) -> Guards {
        Guards {
            session,
            issued: Mutex::default(),
            height: AtomicU64::new(0),
        }
    }

    /// Their session.
    pub fn session(&self) -> u64 {
        self.session
    }
}

/// The fence as one loop knows it.
#[derive(Debug)]
pub struct Fence {
    guards: Arc<Guards>,
    /// The height that its watches have been asked to send.
    pub announced: u64,
    /// By node, since its connection for questions was opened.
    pub confirmed: BTreeMap<usize, Confirmed>,
    /// Clients that wait for a sign of life of their node.
    pub closing: Vec<Closing>,
}

impl Fence {
    /// A fence that no node has confirmed.
    pub fn new(guards: Arc<Guards>) -> Fence {
        Fence {
            guards,
            announced: 0,
            confirmed: BTreeMap::new(),
            closing: Vec::new(),
        }
    }

    /// How often any loop has raised it.
    #[inline]
    pub fn height(&self) -> u64 {
        self.guards.height.load(Ordering::SeqCst)
    }

    /// Raises it. Another loop may send it at once, so the guards that it must end are closed before.
    pub fn raise(&self) {
        self.guards.height.fetch_add(1, Ordering::SeqCst);
    }

    /// The guard of a new connection.
    pub fn next_guard(&self) -> u64 {
        let mut issued = lock(&self.guards.issued);
        let guard = issued.last + 1;
        issued.last = guard;
        issued.open.insert(guard);
        guard
    }

    /// The connection with this guard is closed.
    pub fn close_guard(&self, guard: u64) {
        lock(&self.guards.issued).open.remove(&guard);
    }

    /// A guard as nodes read it.
    pub fn text(&self, guard: u64) -> String {
        format!("{}:{guard}", self.guards.session)
    }

    /// The request that gives a connection its guard, and names the numbers of the requests that it repeats.
    pub fn announcement(&self, guard: u64, pipeline: &[Range<u64>]) -> Vec<u8> {
        let (mut text, guard, numbers) = (Vec::new(), self.text(guard), encode_numbers(pipeline));
        let words = [&b"REPL"[..], b"GUARD", guard.as_bytes(), &numbers];
        encode_request(&words[..3 + usize::from(!pipeline.is_empty())], &mut text);
        text
    }

    /// What a node has confirmed.
    pub fn of(&self, node: usize) -> Confirmed {
        self.confirmed.get(&node).copied().unwrap_or_default()
    }

    /// Whether a node may get requests.
    #[inline]
    pub fn admits(&self, node: usize) -> bool {
        let height = self.height();
        height == 0 || self.of(node).height == height
    }

    /// The requests that end the guards of all closed connections; at least one.
    pub fn requests(&self) -> Vec<Vec<u8>> {
        let issued = lock(&self.guards.issued);
        let ranges = finished_numbers(issued.last, issued.open.iter().copied().collect());
        drop(issued);
        let requests: Vec<_> = ranges
            .chunks(RANGES_MAX)
            .map(|it| self.request(&encode_numbers(it)))
            .collect();
        if requests.is_empty() {
            vec![self.probe()]
        } else {
            requests
        }
    }

    /// The request that ends no guard. Its reply is the doubts of the node.
    pub fn probe(&self) -> Vec<u8> {
        self.request(&[])
    }

    fn request(&self, numbers: &[u8]) -> Vec<u8> {
        let (mut text, session) = (Vec::new(), self.guards.session.to_string());
        encode_request(
            &[&b"REPL"[..], b"FENCE", session.as_bytes(), numbers],
            &mut text,
        );
        text
    }
}
