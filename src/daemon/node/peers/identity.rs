//! Who this node is, and who another one has proved to be.

use crate::config::address::Address;
use crate::topology::map::NodeId;

use super::secrets::Transcript;

/// The node at the other end of a session, after the handshake.
#[derive(Debug, Clone)]
pub struct PeerIdentity {
    /// Its name.
    pub name: String,
    /// The address that it has announced.
    pub address: Address,
    /// Whether it has announced no host, so that `address` has the one from which it has connected.
    pub is_host_unknown: bool,
    /// Whether it sends its messages and requests here, after `REPL OPEN`.
    pub is_open: bool,
    /// Its id in the cluster map of `epoch`; 0 if it is not a member.
    pub node: NodeId,
    /// The epoch.
    pub epoch: u64,
    /// The arguments of `REPL PLAN`: the cluster that it wants to bootstrap.
    pub plan: String,
    /// The beginning of the next frame, which arrives in pieces.
    pub part: Vec<u8>,
    /// Its proof that it knows the cluster secret, if there is one.
    pub proven: Option<Proven>,
}

impl PeerIdentity {
    /// The node with this name, after the handshake.
    pub fn new(name: String, address: Address, proven: Option<Proven>) -> PeerIdentity {
        PeerIdentity {
            name,
            address,
            is_host_unknown: false,
            is_open: false,
            node: 0,
            epoch: 0,
            plan: String::new(),
            part: Vec::new(),
            proven,
        }
    }
}

/// This node as the others know it.
pub struct SelfIdentity {
    /// Its name, which lasts as long as its data.
    pub name: String,
    /// Where other nodes reach it. An unspecified host stands for the one from which it connects.
    pub address: Address,
    /// Whether the node learns `address` from others, which know where they have reached it.
    pub learns_address: bool,
    /// Its id in the cluster map; 0 if it is not a member.
    pub node: NodeId,
    /// Whether it was started empty and with `--join`.
    pub is_joining: bool,
    /// Whether another process may run with the same name: until this node has tried its last known address.
    pub may_be_copy: bool,
    /// Whether a member has refused this node because it was removed from the cluster.
    pub is_removed: bool,
}

/// What a proof of the other node is valid for. It can be checked again when the secrets change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    /// The connection.
    pub transcript: Transcript,
    /// The proof.
    pub proof: Vec<u8>,
}
