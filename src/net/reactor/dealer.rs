//! One port for several reactors of a process: the first one accepts all connections, and deals them out in turn.
//!
//! `SO_REUSEPORT` would divide them by a hash, which is uneven for a few dozen clients. It would also let a second
//! process take connections from the same port, instead of failing at its start.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mio::net::TcpStream;

use super::backend::Wake;

/// An accepted connection, and the address of its client.
pub(super) type Accepted = (TcpStream, SocketAddr);

/// The connections that have been dealt to a reactor, until it takes them.
pub(super) struct Backlog {
    streams: Mutex<VecDeque<Accepted>>,
    wake: Wake,
}

impl Backlog {
    /// `wake` ends the wait of its reactor.
    pub(super) fn new(wake: Wake) -> Arc<Backlog> {
        let streams = Mutex::default();
        Arc::new(Backlog { streams, wake })
    }

    /// Takes the oldest connection.
    pub(super) fn take(&self) -> Option<Accepted> {
        self.lock().pop_front()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Accepted>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The other reactors of a port, as the first one sees them.
pub(super) struct Dealer {
    others: Vec<Arc<Backlog>>,
    /// The reactor that gets the next connection; the first one comes after all others.
    next: usize,
}

impl Dealer {
    /// The first connection stays with the first reactor.
    pub(super) fn new(others: Vec<Arc<Backlog>>) -> Dealer {
        let next = others.len();
        Dealer { others, next }
    }

    /// Gives a connection to the next reactor. Returns it if that is the first one.
    pub(super) fn deal(&mut self, accepted: Accepted) -> Option<Accepted> {
        let at = self.next;
        self.next = (at + 1) % (self.others.len() + 1);
        let Some(other) = self.others.get(at) else {
            return Some(accepted);
        };
        other.lock().push_back(accepted);
        (other.wake)();
        None
    }
}

/// The part of a reactor in a shared port.
pub(super) enum Role {
    /// It listens.
    Deals(Dealer),
    /// It gets its connections from the one that listens.
    Receives(Arc<Backlog>),
}
