//! The cluster in the terms of Redis Sentinel: every node is a sentinel, and the leader of the first shard is the
//! master.
//!
//! Every node accepts all commands, so a client that uses another node than the master loses one hop and nothing else.
//! During an election, a node that reaches a majority therefore names itself: it holds commands until there is a
//! leader. A node without a majority names no master, so that clients ask the next one.

use std::collections::BTreeSet;

use crate::config::address::Address;
use crate::node::peers::{Cluster, Peers};
use crate::node::pubsub;
use crate::node::{Config, Engine, Node};
use crate::reactor::app::Cx;
use crate::topology::map::{Map, NodeId, ReplicaId};

use crate::cluster::forwarding::forward;
use crate::cluster::route;

/// The names under which clients find the cluster.
pub fn names(config: &Config) -> impl Iterator<Item = &str> {
    let names = config.values.get("sentinel-name").split(',');
    names.map(str::trim).filter(|name| !name.is_empty())
}

/// Whether this node reaches a majority of the replicas of the first shard.
fn has_quorum(peers: &Peers, map: &Map) -> bool {
    let voters = map.voters(0);
    let is_up = |it: &&ReplicaId| it.node() == peers.own.node || peers.is_reachable(it.node());
    voters.iter().filter(is_up).count() * 2 > voters.len()
}

/// The member that clients should use; `None` if this node reaches no majority.
pub fn master(node: &Node) -> Option<NodeId> {
    let peers = node
        .cluster
        .peers()
        .filter(|_| !route::has_no_map(&node.cluster))?;
    let map = peers.map.as_ref().filter(|map| has_quorum(peers, map))?;
    // Without a replica, this node only guesses the leader, and another one each time.
    let preferred = || {
        let mut nodes = map.voters(0).iter().map(|replica| replica.node());
        nodes.find(|&id| peers.is_reachable(id))
    };
    let leader = match node.engine.keyspace.is_absent(0) {
        true => preferred(),
        false => forward::leader_of(node, 0).filter(|&id| peers.is_reachable(id)),
    };
    leader.or(Some(peers.own.node))
}

/// With `sentinel-roles yes`, the address of the master if this node is to report that it is a replica.
pub fn reported_master(node: &Node) -> Option<&Address> {
    let peers = node
        .cluster
        .peers()
        .filter(|_| node.config.values.get("sentinel-roles") == "yes")?;
    let master = master(node).filter(|&id| id != peers.own.node)?;
    Some(&peers.map.as_ref()?.nodes.get(&master)?.address)
}

/// Whether a channel is that of an event which clients of Sentinel follow.
pub fn is_channel(name: &[u8]) -> bool {
    const CHANNELS: [&str; 6] = [
        "+switch-master",
        "+slave",
        "+sdown",
        "-sdown",
        "+sentinel",
        "+replica-reconf-done",
    ];
    CHANNELS.iter().any(|it| it.as_bytes() == name)
}

/// Whether the leader of the first shard is the master that was announced last.
fn is_announced(engine: &Engine, cluster: &Cluster) -> bool {
    cluster.peers().is_none_or(|peers| {
        let leader = engine.keyspace.leader(0).map(|id| ReplicaId(id).node());
        let member = leader.and_then(|id| peers.map.as_ref()?.nodes.get(&id));
        member.is_some_and(|it| peers.transfers.master.as_ref() == Some(&it.address))
    })
}

/// Announces a new master to the subscribers of this node. In every turn: a reply may have named the old one.
pub fn announce(cx: &mut Cx<'_, Node>) {
    if is_announced(&cx.app.engine, &cx.app.cluster) {
        return;
    }
    let keyspace = &cx.app.engine.keyspace;
    let is_elected = keyspace.is_absent(0) || keyspace.leader(0).is_some();
    let (Some(master), Some(peers)) = (master(cx.app), cx.app.cluster.peers_mut()) else {
        return;
    };
    let is_substitute = master == peers.own.node && !cx.app.engine.keyspace.is_leader(0);
    let member = peers.map.as_ref().and_then(|map| map.nodes.get(&master));
    let Some(member) = member.filter(|_| is_elected && !is_substitute) else {
        return;
    };
    if peers.transfers.master.as_ref() == Some(&member.address) {
        return;
    }
    let new = member.address.clone();
    let Some(old) = peers.transfers.master.replace(new.clone()) else {
        return;
    };
    let members = peers.map.iter().flat_map(|map| map.nodes.values());
    let others = members.filter(|it| !it.is_lost && it.address != new);
    let others: Vec<Address> = others.map(|it| it.address.clone()).collect();
    publish(cx, "+switch-master", |name| {
        format!("{name} {} {}", words(&old), words(&new))
    });
    for other in others {
        publish(cx, "+slave", |name| instance(name, &other, &new));
    }
}

/// Announces the members that have joined, so that clients add them to their sentinels.
fn announce_members(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let (Some(map), Some(master)) = (&peers.map, peers.transfers.master.clone()) else {
        return;
    };
    let newest = map.nodes.keys().next_back().copied().unwrap_or_default();
    let known = peers.transfers.newest.replace(newest).unwrap_or(newest);
    let joined = map.nodes.range(known + 1..);
    let joined: Vec<Address> = joined.map(|(_, it)| it.address.clone()).collect();
    for address in joined.iter().filter(|&it| *it != master) {
        publish(cx, "+slave", |name| instance(name, address, &master));
    }
}

/// At every tick: announces the members that have joined, have become unreachable, or are back. Some clients wait for
/// nothing else.
pub fn tick(cx: &mut Cx<'_, Node>) {
    announce_members(cx);
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let (Some(map), Some(master)) = (&peers.map, peers.transfers.master.clone()) else {
        return;
    };
    let outages = peers.membership.health.outages.iter();
    let down: BTreeSet<NodeId> = outages
        .filter(|(_, it)| it.is_reported)
        .map(|it| *it.0)
        .collect();
    let changed = down.symmetric_difference(&peers.transfers.down);
    let change = |id: &NodeId| Some((map.nodes.get(id)?.address.clone(), down.contains(id)));
    let changes: Vec<(Address, bool)> = changed.filter_map(change).collect();
    peers.transfers.down = down;
    for (address, is_down) in changes {
        let channel = if is_down { "+sdown" } else { "-sdown" };
        publish(cx, channel, |name| instance(name, &address, &master));
    }
}

fn words(address: &Address) -> String {
    format!("{} {}", address.host(), address.port())
}

/// A member as the events of Sentinel describe it.
fn instance(name: &str, member: &Address, master: &Address) -> String {
    match member == master {
        true => format!("master {name} {}", words(master)),
        false => {
            let (host, port) = (member.host(), member.port());
            format!(
                "slave {host}:{port} {host} {port} @ {name} {}",
                words(master)
            )
        }
    }
}

/// Sends the subscribers of this node an event for each name of the cluster.
fn publish(cx: &mut Cx<'_, Node>, channel: &str, message: impl Fn(&str) -> String) {
    let messages: Vec<String> = names(&cx.app.config).map(message).collect();
    for message in messages {
        pubsub::announce(cx.app, &mut cx.net, channel.as_bytes(), message.as_bytes());
    }
}
