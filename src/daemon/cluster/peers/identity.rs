//! The name, address and membership of this node.
//!
//! A node that listens on all addresses takes the one at which other nodes reach it. After a stale lookup, that may be
//! the host name of another member, or an IP address in place of its name, and the cluster map would lose a name that
//! soon works again. Such an address is *contested*: the node tries its recorded address, and gives that up only if it
//! has not led here for [`CONTESTED_TICKS`].

use crate::config::address::Address;
use crate::node::peers::Cluster;
use crate::node::peers::identity::SelfIdentity;
use crate::node::peers::link::Link;
use crate::node::{Config, Lifecycle, Node};
use crate::reactor::app::Cx;

use super::links;

/// Ticks for which a lookup may be stale: five minutes.
const CONTESTED_TICKS: u64 = 3_000;
/// Ticks of that time after which the log has a warning.
const WARNING_TICKS: u64 = 100;
/// Ticks after that time in which the other nodes connect again.
const RECONNECT_TICKS: u64 = 200;

pub(in crate::cluster) fn own_identity(config: &Config, lifecycle: &Lifecycle) -> SelfIdentity {
    let options = &config.options;
    let port = lifecycle.listening.port();
    let address = options.announce.clone();
    let address = address.unwrap_or_else(|| {
        let address = options.bind.clone().with_port(port);
        address.or_peer_port(options.peer_port)
    });
    SelfIdentity {
        name: lifecycle.name.clone(),
        learns_address: address.is_unspecified(),
        address,
        node: 0,
        is_joining: false,
        may_be_copy: false,
        is_removed: false,
    }
}

/// Whether this node takes the address `target`, at which the node with this name has reached it.
fn takes_address(cluster: &Cluster, lifecycle: &Lifecycle, name: &str, target: &Address) -> bool {
    cluster.peers().is_none_or(|peers| {
        let since = peers.membership.contested_since;
        let is_due = since.is_some_and(|since| peers.ticks - since >= CONTESTED_TICKS);
        peers.learns_address_from(name) && (is_due || !is_contested(cluster, lifecycle, target))
    })
}

/// Whether an address would replace the host name of this node by an IP address, or is the host name of another member
/// that this node does not replace.
fn is_contested(cluster: &Cluster, lifecycle: &Lifecycle, target: &Address) -> bool {
    let Some((peers, (map, own))) = cluster.peers().zip(cluster.place()) else {
        return false;
    };
    let Some(recorded) = peers.own_recorded_address() else {
        return false;
    };
    let hosts = lifecycle.certificate_hosts.as_ref();
    let has_moved = hosts.is_some_and(|it| !it.contains(recorded.host()));
    if has_moved || [recorded, &peers.own.address].contains(&target) {
        return false;
    }
    let mut voters = map.every_placement().flat_map(|(_, it)| &it.replicas);
    let is_empty = voters.all(|it| it.node() != own);
    let mut owners = map.nodes.iter().filter(|(_, it)| it.address == *target);
    match target.ip() {
        Some(_) => recorded.ip().is_none(),
        None => owners.any(|(&id, it)| !it.is_lost && (!is_empty || id > own)),
    }
}

/// The node with this name has proven its identity, and has reached this one at `target`.
pub(in crate::cluster) fn on_reached(
    cluster: &mut Cluster,
    lifecycle: &Lifecycle,
    name: &str,
    target: Address,
) {
    let is_taken = takes_address(cluster, lifecycle, name, &target);
    let peers = cluster.peers_mut();
    let Some(peers) = peers.filter(|it| it.learns_address_from(name)) else {
        return;
    };
    let is_local = target.ip().is_some_and(|ip| ip.is_loopback());
    let (is_known, since) = (
        !peers.own.address.is_unspecified(),
        &mut peers.membership.contested_since,
    );
    if is_taken && !(is_local && is_known) {
        (peers.own.address, *since) = (target, None);
    } else if !is_taken && (!is_known || target.ip().is_none()) {
        since.get_or_insert(peers.ticks);
    }
}

/// The address that this node reports to the node with this name, which has reached it at `target`.
pub(in crate::cluster) fn reported_address<'a>(
    cluster: &'a Cluster,
    lifecycle: &'a Lifecycle,
    name: &str,
    target: &'a Address,
) -> &'a Address {
    match cluster.peers() {
        Some(peers) if !takes_address(cluster, lifecycle, name, target) => {
            let recorded = peers.own_recorded_address();
            let recorded = recorded.filter(|_| peers.own.address.is_unspecified());
            recorded.unwrap_or(&peers.own.address)
        }
        _ => target,
    }
}

/// At every tick while an address is contested: keeps the recorded one if it leads to this node. When the time is over,
/// closes the links of the other nodes, so that they look their addresses up again.
pub(in crate::cluster) fn tick(cx: &mut Cx<'_, Node>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let since = peers.membership.contested_since;
    let Some((since, recorded)) = since.zip(peers.own_recorded_address()) else {
        return;
    };
    let (recorded, ticks) = (recorded.clone(), peers.ticks - since);
    let link = peers.links.at(&recorded);
    let answering = link
        .filter(|it| it.ticks.opened >= since)
        .and_then(Link::identity);
    if answering.is_some_and(|it| it.name == peers.own.name) {
        (peers.own.address, peers.membership.contested_since) = (recorded, None);
    } else if ticks == WARNING_TICKS {
        log::warn!(
            "{recorded} does not lead to this node: check the name server; if this node has moved, it takes its new \
             address in five minutes, or at once with --announce HOST:PORT"
        );
    } else if ticks == CONTESTED_TICKS {
        let links = cx.app.clients.iter().filter(|it| it.peer.is_some());
        links.for_each(|it| cx.net.abort(it.conn));
    } else if ticks > CONTESTED_TICKS + RECONNECT_TICKS {
        peers.membership.contested_since = None;
    }
    links::reconcile(cx);
}

/// Whether this node knows that it was removed from the cluster.
pub(in crate::cluster) fn is_removed(cluster: &Cluster) -> bool {
    cluster.peers().is_some_and(|peers| peers.own.is_removed)
}

/// Why the other nodes could not connect to the address that this one announces.
pub(in crate::cluster) fn certificate_error(
    config: &Config,
    lifecycle: &Lifecycle,
) -> Option<String> {
    let (hosts, own) = (
        lifecycle.certificate_hosts.as_ref()?,
        own_identity(config, lifecycle),
    );
    let (host, port) = (own.address.host(), own.address.port());
    let name = hosts.names.first().map_or("HOST", String::as_str);
    (!own.learns_address && !hosts.contains(host))
        .then(|| format!("the certificate of the node is not valid for {host}: start it with --announce {name}:{port}"))
}
