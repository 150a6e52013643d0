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
