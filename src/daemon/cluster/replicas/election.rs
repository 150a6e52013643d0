//! The ticks of Raft, whose length is a tenth of `election-timeout`.
//!
//! With the default timeout they are those of the node, so that an idle node wakes up once for both. Otherwise they
//! have a timer of their own. Leases stay safe while the timeout changes: see the module `shard::lease`.

use crate::config::address::Address;
use crate::node::{Config, Node};
use crate::reactor::app::Cx;
use crate::shard::Shard;
use crate::shard::state::{ELECTION_TICKS, TICK_NANOS};
use crate::topology::map::{NodeId, ReplicaId};

/// The election timeout in ticks of the node, rounded up.
pub fn timeout_ticks(config: &Config) -> u64 {
    let timeout = config.options.busy.election_timeout;
    (timeout.as_nanos() as u64).div_ceil(TICK_NANOS)
}

/// At every tick of the node.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let peers = cx.app.cluster.peers();
    if peers.is_some_and(|peers| !peers.has_raft_timer) {
        tick_raft(cx);
    }
}

/// The leaders whose processes seem to have ended: their ports refuse connections, and their own links are closed.
fn ended_leaders(node: &Node) -> Vec<NodeId> {
    let Some((peers, map)) = node
        .cluster
        .peers()
        .and_then(|it| Some((it, it.map.as_ref()?)))
    else {
        return Vec::new();
    };
    let refuses = |address: &Address| peers.links.all_at(address).any(|it| it.failures.is_refused);
    let leads = |id: NodeId| {
        let mut leaders = node.engine.keyspace.replicas().filter_map(Shard::leader);
        leaders.any(|it| ReplicaId(it).node() == id)
    };
    let ended = map.nodes.iter().filter(|&(&id, member)| {
        peers.links.to(id).is_none()
            && refuses(
                peers
                    .links
                    .announced
                    .get(&member.name)
                    .unwrap_or(&member.address),
            )
            && leads(id)
            && node.clients.links_of(&member.name).is_empty()
    });
    ended.map(|(&id, _)| id).collect()
}

fn tick_raft(cx: &mut Cx<'_, Node>) {
    let length = cx.app.config.options.busy.election_timeout / ELECTION_TICKS as u32;
    let length_nanos = length.as_nanos() as u64;
    let clocks = cx.app.engine.clocks(cx.net.clock());
    let ended = ended_leaders(cx.app);
    let (keyspace, Some(peers)) = (&mut cx.app.engine.keyspace, cx.app.cluster.peers_mut()) else {
        return;
    };
    for &busy in peers.busy.keys() {
        for shard in keyspace.numbers() {
            keyspace.shard_mut(shard).on_busy(busy);
        }
    }
    for node in ended {
        for shard in keyspace.numbers() {
            keyspace.shard_mut(shard).on_process_ended(node);
        }
    }
    if !peers.own.is_removed {
        keyspace.tick(clocks, length_nanos);
    }
    peers.has_raft_timer = length_nanos != TICK_NANOS;
    if peers.has_raft_timer {
        cx.net.call_later_from_now(length, tick_raft);
    }
}
