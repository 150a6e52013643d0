//! How many shards each member leads, and the keys in them.
//!
//! A node knows the leaders only of the shards of which it has a replica. For the others it relies on the
//! [states](Node::state) that the members send. The keys of a cluster are counted at their leaders, so that each counts
//! once, whatever the number of replicas is.

use std::collections::BTreeMap;

use super::overview::number_in;
use crate::compact::CollectMap;
use crate::node::{Engine, Node};
use crate::topology::map::{META, NodeId, ReplicaId};

impl Node {
    /// The node that leads a shard, according to the own replica or to the last node that has rejected a request.
    pub fn known_leader(&self, shard: u16) -> Option<NodeId> {
        let peers = self.cluster.peers()?;
        let leader = self
            .engine
            .keyspace
            .leader(shard)
            .map(|id| ReplicaId(id).node());
        leader.or_else(|| {
            peers
                .requests
                .hint(shard)
                .filter(|&it| peers.is_reachable(it))
        })
    }

    /// The number of shards with keys that each member leads; empty for a standalone node.
    pub fn leaders(&self) -> BTreeMap<NodeId, u64> {
        let Some((peers, (map, own))) = self.cluster.peers().zip(self.cluster.place()) else {
            return BTreeMap::new();
        };
        let keyspace = &self.engine.keyspace;
        let mut counts: BTreeMap<NodeId, u64> = map.nodes.keys().map(|&id| (id, 0)).collect_map();
        for leader in (0..map.shards).filter_map(|shard| keyspace.leader(shard)) {
            counts
                .entry(ReplicaId(leader).node())
                .and_modify(|count| *count += 1);
        }
        if (0..map.shards).any(|shard| keyspace.is_absent(shard)) {
            let others = counts.iter_mut().filter(|(id, _)| **id != own);
            for (&id, count) in others.filter(|(id, _)| peers.is_reachable(**id)) {
                // The first state of a member may not have arrived yet.
                *count = number_in(&self.state_of(id), "led_shards").unwrap_or(*count);
            }
        }
        counts
    }
}

impl Engine {
    /// The fields of the state with the keys of this node, and with the shards that it leads and their keys.
    pub fn key_fields(&self) -> String {
        let keyspace = &self.keyspace;
        let led = keyspace
            .replicas()
            .filter(|it| it.is_leader() && it.number() != META);
        let (shards, keys) = led.fold((0, 0), |(shards, keys), it| {
            (shards + 1, keys + it.store().len())
        });
        format!(
            "keys={},led_shards={shards},led_keys={keys}",
            keyspace.len()
        )
    }
}
