//! A node that has started without keys at the address of a cluster's member.
//!
//! A member that has lost its disk may start as a standalone node, or create a cluster of its own. Its clients cannot
//! notice that, but the other members keep connecting to it. After such a handshake, the node accepts no write of a
//! client until it restarts, and no read while it has no keys.
//!
//! The node deletes nothing and joins nothing by itself: it may be an unrelated server, and the member only stopped.
//! A node that has started with keys is not affected, so that a former member cannot stop a server that is in use.

use crate::config::address::Address;
use crate::node::Node;
use crate::node::peers::Cluster;
use crate::reactor::timer::Nanos;

/// For how long after its start a member of one cluster can be found to be missed by another one. A member without
/// replicas never has keys, so the lack of keys shows no loss later on.
const NEW_MEMBER_NANOS: Nanos = 60_000_000_000;

/// A member of a cluster that expects another member at the address of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The id of its cluster.
    pub cluster: u64,
    /// Its address.
    pub address: Address,
}

impl Caller {
    /// What is the case, for messages.
    pub fn problem(&self) -> String {
        let cluster = self.cluster;
        format!("this node is not the member that cluster {cluster:016x} expects at its address")
    }

    /// The next step, for messages.
    pub fn remedy(&self) -> String {
        let address = &self.address;
        format!("start it with an empty data directory and --join {address}")
    }

    /// The error of the commands that the node refuses.
    pub fn error(&self) -> String {
        format!("CLUSTERDOWN {}: {}", self.problem(), self.remedy())
    }
}

impl Node {
    /// The member of another cluster because of which this node refuses commands.
    #[inline]
    pub fn missed_by(&self) -> Option<&Caller> {
        let caller = self.access.admission.caller.as_ref()?;
        // The node may still enter the cluster of the caller, and refuses commands until it has a map.
        let is_waiting = self.cluster.peers().is_some_and(|it| it.map.is_none());
        (!is_waiting && self.cluster.is_foreign(caller.cluster)).then_some(caller)
    }

    /// Whether a call from this cluster is the first sign that this node has lost the data of one of its members.
    pub fn may_be_missed_by(&self, now: Nanos, cluster: u64) -> bool {
        let age = now.saturating_sub(self.lifecycle.started);
        let is_established = self.cluster.place().is_some() && age > NEW_MEMBER_NANOS;
        self.access.admission.has_started_empty
            && !is_established
            && self.cluster.is_foreign(cluster)
            && self.missed_by().is_none()
    }
}

impl Cluster {
    /// Whether a cluster is neither that of this node, nor one that a recovery has replaced by it.
    fn is_foreign(&self, cluster: u64) -> bool {
        self.place().is_none_or(|(map, _)| {
            map.cluster != cluster && map.former_clusters().all(|former| former != cluster)
        })
    }
}
