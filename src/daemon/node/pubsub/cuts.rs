//! Which messages a subscriber gets while a balancer moves it to another node, as a state machine without I/O.
//!
//! For a moment, the subscriber has a connection to both nodes. Each node sends its messages to both in the same order,
//! and puts a *marker* between two of them. The former connection gets those before it, the new one those after:
//!
//! ```text
//!   messages of one origin    1   2   marker   3   4
//!   former connection         1   2
//!   new connection                             3   4
//! ```
//!
//! The cut is complete when the markers of all origins have arrived. It is named by the guard of the former connection,
//! which only the balancer and the nodes know.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::topology::map::NodeId;

/// The origin of the messages that are published on this node.
pub const OWN: NodeId = 0;

/// How long a node remembers that it has sent a marker: much longer than a balancer waits for a cut.
const SENT_NANOS: Nanos = 60_000_000_000;

/// The session and the number of a guard.
pub type Guard = (u64, u64);

/// The cut on one connection.
#[derive(Debug, Default)]
struct Cut {
    /// If this is the new connection: the guard of the former one.
    former: Option<Guard>,
    /// If this is the new connection: the nodes that have yet to confirm the announcement of the cut.
    unconfirmed: BTreeSet<NodeId>,
    /// The origins whose markers have arrived.
    passed: BTreeSet<NodeId>,
}

/// The subscribers of balancers on this node, and their cuts.
#[derive(Debug, Default)]
pub struct Cuts {
    /// The connection that a marker with this guard concerns.
    by_guard: BTreeMap<Guard, ConnId>,
    /// The guard of each subscriber.
    guards: BTreeMap<ConnId, Guard>,
    cuts: BTreeMap<ConnId, Cut>,
    /// The cuts that this node announces at the end of the turn.
    pub requested: Vec<Guard>,
    /// The cuts for which this node has sent its marker.
    sent: BTreeSet<Guard>,
    /// The same with their times, the oldest first.
    sent_at: VecDeque<(Nanos, Guard)>,
}

impl Cuts {
    /// A connection with this guard has subscribed.
    pub fn add(&mut self, conn: ConnId, guard: Guard) {
        self.guards.insert(conn, guard);
        self.by_guard.insert(guard, conn);
    }

    /// A connection is closed.
    pub fn remove(&mut self, conn: ConnId) {
        let former = self.cuts.remove(&conn).and_then(|it| it.former);
        for guard in self.guards.remove(&conn).into_iter().chain(former) {
            self.by_guard.remove(&guard);
        }
    }

    /// Lets a subscriber continue the connection with the guard `former`. Returns false if it cannot.
    pub fn take_over(&mut self, conn: ConnId, former: Guard) -> bool {
        let is_free = !self.cuts.contains_key(&conn) && !self.by_guard.contains_key(&former);
        if !is_free || !self.guards.contains_key(&conn) {
            return false;
        }
        self.by_guard.insert(former, conn);
        self.cuts.entry(conn).or_default().former = Some(former);
        self.requested.push(former);
        true
    }

    /// The cut with this guard was announced to these nodes.
    pub fn on_announced(&mut self, guard: Guard, nodes: BTreeSet<NodeId>) {
        if let Some(cut) = self.cut_mut(guard) {
            cut.unconfirmed = nodes;
        }
    }

    /// A node has confirmed that announcement. Returns true if it is the last one.
    pub fn on_confirmed(&mut self, guard: Guard, node: NodeId) -> bool {
        let cut = self.cut_mut(guard);
        cut.is_some_and(|it| it.unconfirmed.remove(&node) && it.unconfirmed.is_empty())
    }

    fn cut_mut(&mut self, guard: Guard) -> Option<&mut Cut> {
        self.cuts.get_mut(self.by_guard.get(&guard)?)
    }

    /// Notes that this node sends its marker for a cut. Returns false if it has done so before.
    pub fn note_sent(&mut self, now: Nanos, guard: Guard) -> bool {
        while let Some(&(at, old)) = self.sent_at.front()
            && now.saturating_sub(at) > SENT_NANOS
        {
            self.sent_at.pop_front();
            self.sent.remove(&old);
        }
        let is_first = self.sent.insert(guard);
        if is_first {
            self.sent_at.push_back((now, guard));
        }
        is_first
    }

    /// Whether a subscriber gets the next message of an origin.
    #[inline]
    pub fn admits(&self, conn: ConnId, origin: NodeId) -> bool {
        let cut = self.cuts.get(&conn);
        cut.is_none_or(|it| it.passed.contains(&origin) == it.former.is_some())
    }

    /// The marker of an origin has arrived. Returns the connection whose cut it completes, if there is one.
    pub fn on_marker(
        &mut self,
        guard: Guard,
        origin: NodeId,
        origins: &BTreeSet<NodeId>,
    ) -> Option<ConnId> {
        let conn = *self.by_guard.get(&guard)?;
        let cut = self.cuts.entry(conn).or_default();
        cut.passed.insert(origin);
        if !cut.passed.is_superset(origins) {
            return None;
        }
        if cut.former.is_some() {
            self.cuts.remove(&conn);
        }
        self.by_guard.remove(&guard);
        Some(conn)
    }
}
