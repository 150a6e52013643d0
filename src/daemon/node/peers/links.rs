//! The links that this node opened, and which of them leads to which member.
//!
//! A link is opened to an address. The handshake reports which node answers there, and only this decides to which
//! member the link belongs: addresses change, and are taken over by other nodes. If several links lead to one member,
//! the first is used; the others stay idle until their address is not needed any more. An address has a second link if
//! its first one is in use, and another member may be there by now.

use std::collections::BTreeMap;

use crate::config::address::Address;
use crate::reactor::id::ConnectorId;
use crate::topology::map::{Map, NodeId};

use super::link::Link;

/// Number of a link; never reused.
pub type LinkId = u64;

/// All links that this node opened.
#[derive(Default)]
pub struct Links {
    /// Sorted by their ids. Each turn walks them several times.
    all: Vec<(LinkId, Link)>,
    /// The link that is used for each member. Its handshake is complete.
    members: BTreeMap<NodeId, LinkId>,
    last_id: LinkId,
    /// Addresses that members have announced, by name. The map may not have them yet.
    pub announced: BTreeMap<String, Address>,
}

fn position(all: &[(LinkId, Link)], id: LinkId) -> Option<usize> {
    all.binary_search_by_key(&id, |it| it.0).ok()
}

impl Links {
    /// Adds a link; `open` connects to the address.
    pub fn add(&mut self, address: Address, open: impl FnOnce(LinkId, &Address) -> ConnectorId) {
        self.last_id += 1;
        let connector = open(self.last_id, &address);
        self.all.push((self.last_id, Link::new(address, connector)));
    }

    /// A link.
    pub fn get(&self, id: LinkId) -> Option<&Link> {
        position(&self.all, id).map(|at| &self.all[at].1)
    }

    /// As [`get`](Self::get), to be changed.
    pub fn get_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        position(&self.all, id).map(|at| &mut self.all[at].1)
    }

    /// The links to an address.
    pub fn all_at(&self, address: &Address) -> impl Iterator<Item = &Link> {
        self.all
            .iter()
            .map(|it| &it.1)
            .filter(move |it| it.address == *address)
    }

    /// The link that shows which node is at an address: of several ready ones, that with the latest connection.
    pub fn at(&self, address: &Address) -> Option<&Link> {
        let links = self
            .all
            .iter()
            .map(|it| &it.1)
            .filter(|it| it.address == *address);
        links.max_by_key(|it| (it.is_ready(), it.ticks.opened))
    }

    /// All links.
    pub fn iter(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.all.iter().map(|(id, link)| (*id, link))
    }

    /// All links, to be changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut Link)> {
        self.all.iter_mut().map(|(id, link)| (*id, link))
    }

    /// The link that is used for a member.
    pub fn to(&self, node: NodeId) -> Option<&Link> {
        self.get(*self.members.get(&node)?)
    }

    /// As [`to`](Self::to), to be changed.
    pub fn to_mut(&mut self, node: NodeId) -> Option<&mut Link> {
        self.get_mut(*self.members.get(&node)?)
    }

    /// The links that are used for members.
    pub fn members_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut Link)> {
        self.all
            .iter_mut()
            .filter_map(|(_, link)| Some((link.member?, link)))
    }

    /// Uses ready links for the members of `map` that have none. Returns these links.
    pub fn assign(&mut self, map: &Map) -> Vec<LinkId> {
        let mut assigned = Vec::new();
        for &mut (id, ref mut link) in &mut self.all {
            let name = link.identity().map(|identity| &identity.name);
            let node = name.and_then(|name| map.node_by_name(name));
            if let Some(node) = node.filter(|node| !self.members.contains_key(node)) {
                self.members.insert(node, id);
                link.member = Some(node);
                assigned.push(id);
            }
        }
        assigned
    }

    /// The connection of a link is closed. Returns the member that the link was used for.
    pub fn release(&mut self, id: LinkId) -> Option<NodeId> {
        let node = self.get_mut(id)?.member.take()?;
        self.members.remove(&node);
        Some(node)
    }

    /// Removes the links that `is_needed` rejects, and returns their connectors.
    pub fn retain(&mut self, is_needed: impl Fn(&Link) -> bool) -> Vec<ConnectorId> {
        let removed = self.all.extract_if(.., |(_, link)| !is_needed(link));
        let removed: Vec<ConnectorId> = removed.map(|(_, link)| link.connector).collect();
        self.members
            .retain(|_, id| position(&self.all, *id).is_some());
        removed
    }
}
