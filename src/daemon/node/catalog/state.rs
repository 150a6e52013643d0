//! The catalog that a node has applied, whether it is current, and the changes that the node has not stored yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::access::user::User;
use crate::catalog::{Catalog, Entries};
use crate::node::clients::ticket::Ticket;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::shard::state::Clocks;
use crate::topology::map::NodeId;

use super::lease::Lease;

/// Until when the catalog of a node has every acknowledged change, and the clients that wait for that.
pub struct Validity {
    /// The end of the lease by the monotonic clock; `Nanos::MAX` if the node needs none.
    pub until: Nanos,
    /// Ticks since it has ended.
    pub expired_ticks: u64,
    /// A reachable member that has a later map.
    pub source: Option<NodeId>,
    /// The clients whose next command waits for the lease, each with the ticks left until it is rejected.
    pub waiting: BTreeMap<ConnId, u64>,
}

impl Default for Validity {
    fn default() -> Validity {
        Validity {
            until: Nanos::MAX,
            expired_ticks: 0,
            source: None,
            waiting: BTreeMap::new(),
        }
    }
}

/// A stored change whose reply waits until its epoch is confirmed.
pub struct UnconfirmedChange {
    /// The epoch of a map that has the change.
    pub epoch: u64,
    /// The client that waits.
    pub client: Ticket,
    /// Its reply.
    pub reply: Vec<u8>,
    /// Ticks left until it gets an error instead.
    pub ticks_left: u64,
}

/// The state of a node that has a cluster map.
pub struct MemberState {
    /// The grants.
    pub lease: Lease,
    /// When [`Validity::until`] was computed.
    pub computed: Clocks,
    /// Whether it must be computed again.
    pub is_outdated: bool,
    /// The changes of this node's clients.
    pub unconfirmed: Vec<UnconfirmedChange>,
}

/// The latest report on a standby of this cluster.
pub struct StandbyReport {
    /// When it has arrived, or since when the node expects the first one.
    pub received: Nanos,
    /// The lag at that time; `None` before the first report.
    pub lag_s: Option<u64>,
}

/// The catalog in effect, and changes that are not durable yet.
#[derive(Default)]
pub struct CatalogState {
    /// The catalog in effect.
    pub current: Catalog,
    /// Whether the node has started without the cluster map that its directory has had.
    pub has_lost_map: bool,
    /// Until when it is known to be current.
    pub validity: Validity,
    /// Whether it has been current since the node's start. Until then, a change that arrives may precede the start.
    pub has_been_current: bool,
    /// The settings that `CONFIG SET` has named since then. A safer value of the node no longer holds for them.
    pub set_since_start: BTreeSet<&'static str>,
    /// The lease, if the node has a cluster map.
    pub member: Option<Box<MemberState>>,
    /// The catalog of a standalone node after all changes that are being written.
    pub proposed: Catalog,
    /// Number of these changes.
    pub writing: usize,
    /// Changes of settings that could not wait for the catalog. They are in effect on this node, and are stored as soon
    /// as possible.
    pub deferred: Entries,
    /// The names of those that a client without a password has changed before the node had a map.
    pub anonymous: BTreeSet<String>,
    /// The names of those that were changed without a lease, each with the user as the node knew it then.
    pub unverified: BTreeMap<String, Arc<User>>,
    /// Whether they are being stored.
    pub is_storing_deferred: bool,
    /// Whether this cluster is a standby that is not promoted. It is derived from `current`, and read for each request.
    pub is_standby: bool,
    /// Whether the promotion of a standby has ended the writes to this cluster. It is derived and read likewise.
    pub is_fenced: bool,
    /// By the name of the entry that lists the standby.
    pub standby_reports: BTreeMap<String, StandbyReport>,
}

impl CatalogState {
    /// The catalog that the next change is based on.
    pub fn latest(&self) -> &Catalog {
        match self.writing {
            0 => &self.current,
            _ => &self.proposed,
        }
    }
}
