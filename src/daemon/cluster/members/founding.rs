//! A standalone node becomes a cluster of one, because another node wants to join it.
//!
//! ```text
//!   handshake ─▶ new writes wait ─▶ all earlier ones are committed ─▶ one synced record ─▶ the map file, snapshots
//! ```
//!
//! The record gives the shard a replica id, and creates the meta shard with the first map. No other file shows a member
//! before it is durable, so after a crash the node is either standalone or a cluster, with all its data.
//!
//! Clients stay connected. Their watches break and a WAIT ends, as after an election.

use crate::catalog::settings::{self, MAXMEMORY};
use crate::client::cluster_id::ClusterId;
use crate::client::identity::Details;
use crate::config::address::Address;
use crate::directory::recover::FORMER_KEY;
use crate::node::{Config, Lifecycle, Node, Stopping};
use crate::reactor::app::Cx;
use crate::topology::map::Map;
use crate::topology::plan;

use super::bootstrap;
use crate::cluster::forwarding::wait;
use crate::cluster::peers::identity;
use crate::cluster::transaction;

/// The id by which programs recognize the data of this node. `None`: it loads them, or waits for its cluster.
pub fn cluster_id(node: &Node) -> Option<ClusterId> {
    match node.cluster.place() {
        _ if node.engine.is_loading() => None,
        Some((map, _)) => Some(ClusterId::of_cluster(map.cluster)),
        None => (!node.is_clustered()).then(|| standalone_id(&node.config, &node.lifecycle)),
    }
}

/// The reply to `CLUSTER ID DETAILS`.
pub fn details(node: &Node) -> Details {
    // A recovery by an earlier release has listed the former id only in the meta shard.
    let meta = node.engine.keyspace.meta();
    let stored = meta.and_then(|meta| meta.lookup(0, FORMER_KEY, node.engine.at_ms()));
    let stored = stored
        .and_then(|it| String::from_utf8(it.read().value.to_vec()).ok())
        .unwrap_or_default();
    let mut former: Vec<ClusterId> = stored.lines().filter_map(|it| it.parse().ok()).collect();
    let listed = node
        .cluster
        .place()
        .into_iter()
        .flat_map(|(map, _)| map.former_clusters());
    for id in listed.map(ClusterId::of_cluster) {
        former.retain(|it| *it != id);
        former.push(id);
    }
    Details {
        former,
        is_in_memory: node.config.options.data.is_none(),
    }
}

fn standalone_id(config: &Config, lifecycle: &Lifecycle) -> ClusterId {
    let directory = config.options.data.as_ref();
    ClusterId::of_standalone(directory.map(|_| lifecycle.name.as_str()))
}

/// Creates the replicas of the new cluster and returns its map, as soon as nothing is pending.
pub(in crate::cluster) fn create_replicas(cx: &mut Cx<'_, Node>) -> Option<Map> {
    let node = &mut *cx.app;
    if node.lifecycle.stopping != Stopping::No || node.engine.log.is_full() {
        node.waiting.founding = None;
    }
    let is_ready = node.engine.can_found() && node.catalog.writing == 0;
    let target = node.waiting.founding.take_if(|_| is_ready)?;
    let map = first_map(
        node,
        standalone_id(&node.config, &node.lifecycle).founded(cx.net.random()),
        target,
    );
    let map = map
        .inspect_err(|reason| log::error!("cannot become a cluster: {reason}"))
        .ok()?;
    node.engine
        .found(map.meta.replicas[0].0, bootstrap::first_entry(&map));
    transaction::route_open(&node.engine, &mut node.clients);
    for conn in node
        .clients
        .iter()
        .map(|client| client.conn)
        .collect::<Vec<_>>()
    {
        wait::end_standalone(&mut node.clients, &mut cx.net, conn, false);
    }
    Some(map)
}

/// The map with this node alone and its catalog. `target`: where the other node has reached it.
fn first_map(node: &Node, cluster: u64, target: Address) -> Result<Map, String> {
    let own = identity::own_identity(&node.config, &node.lifecycle);
    let address = if own.learns_address {
        target
    } else {
        own.address
    };
    let member = (own.name.clone(), address);
    let mut map = plan::bootstrap(cluster, 1, node.config.options.replicas, vec![member])?;
    (map.version, map.catalog) = (node.lifecycle.peer_version, node.catalog.current.clone());
    let entries = &mut map.catalog.settings;
    // Clients that choose their mode by INFO must not become cluster clients at their next connection.
    settings::set(entries, "redis-mode", "standalone");
    if let Some(ceiling) = entries.remove(&settings::of_node(MAXMEMORY, node.name_in_catalog())) {
        entries.insert(settings::of_node(MAXMEMORY, &own.name), ceiling);
    }
    map.check().map(|()| map)
}
