//! What the loops of one balancer have in common.
//!
//! Each loop is a reactor with its own clients, client session, watches and connections, like a further balancer. They
//! share what a client would notice if it connected to another loop: the guards and their [fence](super::fence), the
//! choice of the cluster, scripts, the [budget](super::budget) of memory, and the metrics.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::client::choice::Choice;

use super::budget::Totals;
use super::fence::Guards;
use super::metrics::Counters;
use super::scripts::Scripts;

/// What a loop has, as of its last tick.
#[derive(Debug, Clone, Copy, Default)]
pub struct Holdings {
    /// Its clients.
    pub clients: usize,
    /// Its connections to nodes.
    pub connections: usize,
    /// Whether one of its clients waits for the [overdraft](super::budget).
    pub needs_overdraft: bool,
}

/// The state that all loops share.
#[derive(Debug, Clone)]
pub struct Common {
    pub(super) guards: Arc<Guards>,
    pub(super) choice: Arc<Mutex<Choice>>,
    pub(super) scripts: Scripts,
    pub(super) counters: Counters,
    pub(super) totals: Arc<Totals>,
    holdings: Arc<[Mutex<Holdings>]>,
    /// Number of the loops that have been started.
    started: Arc<AtomicUsize>,
}

impl Common {
    /// The state of so many loops. `session` is a random number that no client can guess.
    pub fn new(loops: usize, session: u64, choice: Choice) -> Common {
        assert!(loops > 0, "a balancer has a loop");
        Common {
            guards: Arc::new(Guards::new(session)),
            choice: Arc::new(Mutex::new(choice)),
            scripts: Scripts::default(),
            counters: Counters::default(),
            totals: Arc::default(),
            holdings: (0..loops).map(|_| Mutex::default()).collect(),
            started: Arc::default(),
        }
    }

    /// Takes the place of a further loop.
    pub(super) fn join(&self) -> Siblings {
        let own = self.started.fetch_add(1, Ordering::Relaxed);
        assert!(own < self.holdings.len(), "too many loops");
        Siblings {
            own,
            holdings: Arc::clone(&self.holdings),
        }
    }
}

/// The other loops, as one of them sees them.
#[derive(Debug)]
pub struct Siblings {
    own: usize,
    holdings: Arc<[Mutex<Holdings>]>,
}

impl Siblings {
    /// Number of all loops.
    pub fn loops(&self) -> usize {
        self.holdings.len()
    }

    /// Whether this loop logs what all of them notice.
    pub fn is_first(&self) -> bool {
        self.own == 0
    }

    /// Shows the others what this loop has.
    pub(super) fn publish(&self, holdings: Holdings) {
        *super::lock(&self.holdings[self.own]) = holdings;
    }

    /// What the others have together.
    pub(super) fn of_others(&self) -> Holdings {
        let others = self
            .holdings
            .iter()
            .enumerate()
            .filter(|(at, _)| *at != self.own);
        let others = others.map(|(_, it)| *super::lock(it));
        others.fold(Holdings::default(), |all, it| Holdings {
            clients: all.clients + it.clients,
            connections: all.connections + it.connections,
            needs_overdraft: all.needs_overdraft || it.needs_overdraft,
        })
    }
}
