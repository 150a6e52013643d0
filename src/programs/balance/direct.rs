//! A client that sends one command after the other gets further connections, to the leaders of its keys.
//!
//! ```text
//!   client ─┬─▶ its own connection: pipelines, transactions, scripts, commands without keys
//!           └─▶ a direct one, for one command at a time; then it comes back
//! ```
//!
//! That spares two nodes the forwarding. A client uses one connection at a time, and changes only while no request is
//! pending, so nothing is repeated or reordered. The others are *parked*.
//!
//! The [steering](super::steering) keeps these rules:
//!
//! - Requests that arrive while the client is away wait for its return. It then has to earn the next trip again.
//! - A direct connection has the settings that its client had when it was opened, so a change closes it.
//! - If a node kills any of the connections, the client is disconnected.
//! - A request whose connection is lost is repeated on a new one, as always: its guard has to be the greatest.

use std::collections::BTreeMap;

use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::request::Args;

use super::conversation::marks::Marks;
use super::routes::Routes;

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

/// When a client gets direct connections.
#[derive(Debug)]
pub struct Rules {
    /// It has so often in a row waited for all replies before it has sent more.
    pub streak_min: u32,
    /// So many of its commands were forwarded for each connection: about the cost of opening one.
    pub detours_min: u32,
    /// The balancer has fewer connections to clients and nodes together.
    pub sockets_max: usize,
    /// Until then, no client with a login gets one. Nodes lock out an address after several wrong passwords, so one
    /// login is tried at a time, and none for long after a rejection.
    pub logins_wait_until: Nanos,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            streak_min: 64,
            detours_min: 8,
            sockets_max: usize::MAX,
            logins_wait_until: 0,
        }
    }
}

/// What a node has reported for direct connections.
#[derive(Debug, Clone, Default)]
pub struct Offer {
    /// How many more it accepts; if negative, it has so many too many. `None`: it is of an earlier release.
    spare_clients: Option<i64>,
    outdated_logins: u64,
    /// When that number has last changed.
    changed_at: Option<Nanos>,
}

impl Offer {
    /// Reads the fields of INFO.
    pub fn update(&mut self, fields: &BTreeMap<&str, &str>, now: Nanos) {
        let (spare, outdated) = (
            fields.get("marline_spare_clients"),
            fields.get("marline_outdated_logins"),
        );
        self.spare_clients = spare.and_then(|it| it.parse().ok());
        let outdated = outdated.and_then(|it| it.parse().ok()).unwrap_or(0);
        if std::mem::replace(&mut self.outdated_logins, outdated) != outdated {
            self.changed_at = Some(now);
        }
    }

    /// Whether the node knows that its clients may write elsewhere.
    pub fn is_known(&self) -> bool {
        self.spare_clients.is_some()
    }

    /// Takes a place for a connection. Returns false if there is none.
    pub fn take_place(&mut self) -> bool {
        let spare = self.spare_clients.as_mut().filter(|it| **it > 0);
        spare.map(|it| *it -= 1).is_some()
    }

    /// Whether a connection that was opened at this time has to be closed: its place is needed, or its client could
    /// not log in again if it were lost with a request. It then counts as closed.
    pub fn revokes(&mut self, opened_at: Nanos) -> bool {
        let excess = self.spare_clients.as_mut().filter(|it| **it < 0);
        excess.map(|it| *it += 1).is_some() || self.changed_at >= Some(opened_at)
    }
}

/// The direct connections of a client.
#[derive(Debug, Default)]
pub struct Direct {
    /// The parked ones.
    pub(super) parked: Vec<Former>,
    /// Its own connection, while it is away.
    pub(super) home: Option<Former>,
    /// The leader of the keys of its last request, if that may go there.
    pub(super) leader: Option<usize>,
    streak: u32,
    pub(super) detours: u32,
    /// The [changes](super::conversation::Conversation::changes) that the connections know.
    pub(super) changes: u64,
    /// Whether a node has rejected one of them.
    pub(super) is_rejected: bool,
}

impl Direct {
    /// The client has sent a request. `is_idle`: it has all earlier replies. `is_first`: nothing has arrived with it.
    #[inline]
    pub fn on_request(
        &mut self,
        (routes, rules): (&Routes, &Rules),
        args: Args<'_>,
        is_idle: bool,
        is_first: bool,
    ) {
        if is_first {
            self.streak = self.streak.saturating_add(1) * u32::from(is_idle);
        }
        let is_earned = is_idle && self.streak >= rules.streak_min;
        let shard = is_earned.then(|| routes.shard_of_command(args));
        self.leader = shard.flatten().and_then(|it| routes.leader(it));
    }

    /// The key of the client's own connection, if it is away.
    pub fn home(&self) -> Option<usize> {
        self.home.as_ref().map(|it| it.key)
    }

    /// Whether the [steering](super::steering) may have something to do.
    #[inline]
    pub fn may_steer(&self) -> bool {
        self.leader.is_some() || self.home.is_some() || !self.parked.is_empty()
    }
}
