//! The replicas with which this node exchanges messages about eviction.

use crate::node::Engine;
use crate::node::peers::Cluster;
use crate::topology::map::{NodeId, ReplicaId};

/// The ticks since this node has started.
pub(super) fn ticks(cluster: &Cluster) -> u64 {
    cluster.peers().map_or(0, |peers| peers.ticks)
}

/// The node of a replica, if it is another one that can be sent messages now.
pub(super) fn receiver(cluster: &Cluster, replica: u64) -> Option<NodeId> {
    let (peers, to) = (cluster.peers()?, ReplicaId(replica).node());
    let link = peers.links.to(to).filter(|_| to != peers.own.node)?;
    link.is_ready().then_some(to)
}

/// The leader of a shard, if it is another node that can be sent messages now.
pub(super) fn remote_leader(engine: &Engine, cluster: &Cluster, shard: u16) -> Option<NodeId> {
    receiver(cluster, engine.keyspace.leader(shard)?)
}

/// Whether this node has a replica of a data shard.
pub(super) fn holds(engine: &Engine, shard: u16) -> bool {
    shard < engine.keyspace.count() && !engine.keyspace.is_absent(shard)
}

/// Whether the map gives a node a vote in a shard.
pub(super) fn is_voter(cluster: &Cluster, other: NodeId, shard: u16) -> bool {
    cluster
        .place()
        .is_some_and(|(map, _)| map.voters(shard).iter().any(|it| it.node() == other))
}
