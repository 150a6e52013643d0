//! The other members of a client's cluster, so that it outlives the nodes that it was given.

use std::net::{SocketAddr, ToSocketAddrs};

use crate::config::address::Address;

/// The members in a reply to `CLUSTER NODES`, each `host:port`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Members {
    /// The one that has replied.
    own: String,
    /// All that have an address.
    pub(super) all: Vec<String>,
}

impl Members {
    /// Reads the lines `name host:port@port flags …`. Returns `None` if the node is not among them.
    pub(super) fn parse(text: &str) -> Option<Members> {
        let member = |line: &str| {
            let mut words = line.split(' ').skip(1);
            let (host, port) = words.next()?.split_once('@')?.0.rsplit_once(':')?;
            let port = port.parse().ok().filter(|&it| it > 0)?;
            let is_own = words.next()?.split(',').any(|it| it == "myself");
            Some((Address::new(host, port)?.to_string(), is_own))
        };
        let members: Vec<(String, bool)> = text.lines().filter_map(member).collect();
        Some(Members {
            own: members.iter().find(|it| it.1)?.0.clone(),
            all: members.into_iter().map(|it| it.0).collect(),
        })
    }

    /// Whether `peer` is the announced address of the node that has replied. Otherwise a balancer or a mapped port is
    /// in between, and the client may be unable or forbidden to use the addresses of the members.
    pub(super) fn is_reached_at(&self, peer: SocketAddr) -> bool {
        let addresses = self.own.to_socket_addrs();
        addresses.is_ok_and(|mut it| it.any(|address| address == peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_with_an_address_are_listed() {
        let text = "a 127.0.0.1:1@1 myself,slave b 0 0 1 connected\n\
            b fd00::3:2@2 master - 0 0 1 connected 0-16383\n\
            c :0@0 slave,fail,noaddr b 0 0 1 disconnected\n";
        let members = Members::parse(text).unwrap();
        assert_eq!(members.all, ["127.0.0.1:1", "[fd00::3]:2"]);
        assert!(members.is_reached_at(([127, 0, 0, 1], 1).into()));
        assert!(!members.is_reached_at(([127, 0, 0, 1], 9000).into()));
        assert_eq!(Members::parse("OK"), None);
    }
}
