//! The name, address and membership of this node.

use crate::node::Node;
use crate::node::peers::identity::SelfIdentity;

pub(super) fn own_identity(node: &Node) -> SelfIdentity {
    let options = &node.config.options;
    let port = node.lifecycle.listening.port();
    let address = options.announce.clone();
    let address = address.unwrap_or_else(|| {
        let address = options.bind.clone().with_port(port);
        address.or_peer_port(options.peer_port)
    });
    SelfIdentity {
        name: node.lifecycle.name.clone(),
        learns_address: address.is_unspecified(),
        address,
        node: 0,
        is_joining: false,
        may_be_copy: false,
        is_removed: false,
    }
}

/// Whether this node knows that it was removed from the cluster.
pub(super) fn is_removed(node: &Node) -> bool {
    node.peers
        .as_ref()
        .is_some_and(|peers| peers.own.is_removed)
}

/// Why the other nodes could not connect to the address that this one announces.
pub(super) fn certificate_error(node: &Node) -> Option<String> {
    let (hosts, own) = (
        node.lifecycle.certificate_hosts.as_ref()?,
        own_identity(node),
    );
    let (host, port) = (own.address.host(), own.address.port());
    let name = hosts.names.first().map_or("HOST", String::as_str);
    (!own.learns_address && !hosts.contains(host))
        .then(|| format!("the certificate of the node is not valid for {host}: start it with --announce {name}:{port}"))
}
