//! Zones: the members that may fail together.
//!
//! The zone of a member is its `availability-zone`, or else its host. The map keeps the former as the setting
//! `availability-zone@NAME`, so that earlier tools still read it.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::settings::{self, ZONE};
use crate::compact::CollectMap;

use super::map::{Map, Member, NodeId, Placement};

/// With fewer zones, one of them has a majority of each shard.
pub const ZONES_MIN: usize = 3;

/// The zone of each node. Without entries, every node fails alone.
pub type Zones<'m> = BTreeMap<NodeId, &'m str>;

impl Map {
    /// The `availability-zone` of a member; empty if it has none.
    pub fn named_zone(&self, member: &Member) -> &str {
        let name = settings::of_node(ZONE, &member.name);
        self.catalog.settings.get(&name).map_or("", String::as_str)
    }

    /// Records the `availability-zone` of the member with this name.
    pub fn set_zone(&mut self, name: &str, zone: &str) {
        let name = settings::of_node(ZONE, name);
        match zone {
            "" => self.catalog.settings.remove(&name),
            _ => self.catalog.settings.insert(name, zone.to_owned()),
        };
    }

    /// The zones of all members.
    pub fn zones(&self) -> Zones<'_> {
        let zones = self
            .nodes
            .iter()
            .map(|(&node, member)| match self.named_zone(member) {
                "" => (node, member.address.host()),
                zone => (node, zone),
            });
        zones.collect_map()
    }

    /// What separates the replicas on these members: their zones or, if those are too few, their hosts.
    pub(super) fn separation(&self, nodes: &[NodeId]) -> Zones<'_> {
        let hosts = self
            .nodes
            .iter()
            .map(|(&node, it)| (node, it.address.host()));
        let is_enough = |zones: &Zones<'_>| {
            let names: BTreeSet<&str> = nodes.iter().map(|node| zones[node]).collect();
            names.len() >= ZONES_MIN
        };
        [self.zones(), hosts.collect()]
            .into_iter()
            .find(is_enough)
            .unwrap_or_default()
    }
}

/// The zone with several replicas of a shard, without which the others are no majority.
pub fn indispensable<'m>(zones: &Zones<'m>, placement: &Placement) -> Option<&'m str> {
    let all = || {
        placement
            .replicas
            .iter()
            .map(|replica| zones[&replica.node()])
    };
    all().find(|&zone| {
        let count = all().filter(|&other| other == zone).count();
        count > 1 && count * 2 >= placement.replicas.len()
    })
}
