//! The state of the cluster: leaders, placement, and whether the replicas are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use marline::command::layout::Layout;
use marline::config::address::Address;
use marline::disk::snapshot_file::read::verify;
use marline::node::Node;
use marline::node::stats::status::ReplicaStatus;
use marline::reactor::stats::ResourceUsage;
use marline::shard::state::Clocks;
use marline::slot;
use marline::topology::map::{Map, ReplicaId};
use marline::topology::plan;
use marline::topology::target::Absences;

use super::World;
use super::troubles::Trouble;

impl World {
    /// The files of a node.
    pub fn files(&self, node: usize) -> BTreeMap<String, Vec<u8>> {
        self.machines[node - 1].disk.contents()
    }

    /// The resources that the reactor of a running node holds.
    pub fn resource_usage(&self, node: usize) -> Option<ResourceUsage> {
        let process = self.machines[node - 1].process.as_ref()?;
        Some(process.resource_usage())
    }

    /// The number of open sockets of a node.
    pub fn sockets(&self, node: usize) -> usize {
        self.net.sockets(self.machines[node - 1].at)
    }

    /// The replicas of a shard on the running members, each with its node.
    pub fn replicas(&self, shard: u16) -> Vec<(usize, ReplicaStatus<'_>)> {
        let of_node = |node| {
            let mut replicas = self.node(node)?.replica_statuses();
            Some((node, replicas.find(|status| status.shard == shard)?))
        };
        let members = self.members();
        let members = members.into_iter();
        members.filter_map(of_node).collect()
    }

    /// The running nodes with a replica of a shard.
    pub fn nodes_with_replica(&self, shard: u16) -> Vec<usize> {
        let replicas = self.replicas(shard).into_iter();
        replicas.map(|(node, _)| node).collect()
    }

    /// The shard of a key.
    pub fn shard_of(&self, key: &str) -> u16 {
        let first = || slot::shard_of(slot::of_key(key.as_bytes()), self.plan.shards);
        self.layout()
            .map_or_else(first, |it| it.owner(key.as_bytes()))
    }

    /// The latest layout of all running nodes.
    pub fn layout(&self) -> Option<&Layout> {
        let layouts = self
            .nodes()
            .filter_map(|node| self.node(node)?.engine.owners().layout());
        layouts.max_by_key(|it| it.boundary.version).map(|it| &**it)
    }

    /// Number of shards, with those that were added.
    pub fn shard_count(&self) -> u16 {
        self.map().map_or(0, |it| it.shards).max(self.plan.shards)
    }

    /// The running node that leads a shard in the latest term.
    pub fn leader(&self, shard: u16) -> Option<usize> {
        let leaders = self.replicas(shard).into_iter();
        let leaders = leaders.filter(|(_, status)| status.is_leader);
        let latest = leaders.max_by_key(|(_, status)| status.term);
        latest.map(|(node, _)| node)
    }

    /// All pairs of a node and a shard for which the node would serve reads from its own store now.
    pub fn readers(&self) -> impl Iterator<Item = (usize, u16)> {
        let of_node = |node: usize| {
            let at = self.machines[node - 1].at;
            let clocks = Clocks {
                now: self.net.clock(at),
                wall_ms: self.net.wall_ms(at),
            };
            // A sole replica leads before its node has loaded the layout, but the node returns LOADING until then.
            let loaded = self.node(node).filter(|it| !it.engine.is_loading());
            let shards = loaded.map(|it| it.readable_shards(clocks));
            shards.into_iter().flatten().map(move |shard| (node, shard))
        };
        let has_clocks = |node: &usize| self.machines[node - 1].hidden_until <= self.net.now();
        self.nodes().filter(has_clocks).flat_map(of_node)
    }

    /// Whether the clocks of a node may not show a recent pause, so that its leases last too long.
    pub fn has_hidden_pause(&self, node: usize) -> bool {
        self.machines[node - 1].hidden_until > self.net.now()
    }

    /// Whether a running node knows of an unfinished membership change.
    pub fn is_reconfiguring(&self) -> bool {
        self.nodes().any(|node| {
            let place = self.node(node).and_then(|it| it.cluster.place());
            place.is_some_and(|(map, _)| map.every_placement().any(|(_, it)| it.next.is_some()))
        })
    }

    /// Whether all shards have leaders.
    pub fn has_leaders(&self) -> bool {
        let shards = self.shards();
        let meta = usize::from(!self.plan.is_standalone);
        shards.len() >= usize::from(self.shard_count()) + meta
            && shards.iter().all(|&shard| self.leader(shard).is_some())
    }

    /// All shards with a replica on a running node.
    pub fn shards(&self) -> BTreeSet<u16> {
        let members = self.members();
        let nodes = members.iter().filter_map(|&node| self.node(node));
        nodes
            .flat_map(|node| node.replica_statuses().map(|it| it.shard))
            .collect()
    }

    /// The latest cluster map of all running nodes.
    pub fn map(&self) -> Option<&Map> {
        let maps = self
            .nodes()
            .filter_map(|node| Some(self.node(node)?.cluster.place()?.0));
        maps.max_by_key(|map| map.epoch)
    }

    /// Whether the latest map contains a node, running or not.
    pub fn is_in_map(&self, node: usize) -> bool {
        let (address, name) = (
            Address::from(self.address(node)),
            super::container_name(node),
        );
        let map = self.map();
        map.is_some_and(|map| {
            let mut members = map.nodes.values();
            members.any(|it| {
                let is_at = it.address == address || it.address.to_string() == name;
                is_at && !it.is_lost
            })
        })
    }

    /// Records that members which have left a map are not ready: the others may close their links before they know.
    pub(super) fn note_left(&mut self, members: &[u32]) {
        const NOTICED_NS: u64 = 5_000_000_000;
        let now = self.net.now();
        for node in self.nodes() {
            let place = self.node(node).and_then(|it| it.cluster.place());
            if place.is_some_and(|(_, number)| members.contains(&number)) {
                (self.troubles).add(Trouble::Unready(node), now, now + NOTICED_NS);
            }
        }
    }

    /// Removes the members that no node is any more, as the log of the others advises: a wiped node has joined by
    /// another address than its former name. Returns whether there were any.
    pub fn forget_replaced(&mut self) -> bool {
        let members = self.members();
        let number = |&node: &usize| Some(self.node(node)?.cluster.place()?.1);
        let Some(present) = members.iter().map(number).collect::<Option<Vec<u32>>>() else {
            return false;
        };
        let mut replaced = self.map().map(Map::active_nodes).unwrap_or_default();
        replaced.retain(|it| !present.contains(it));
        for number in &replaced {
            let client = self.connect(members[0]);
            self.send(client, &format!("CLUSTER FORGET {number}"));
            self.run_for(Duration::from_secs(1));
            self.close(client);
        }
        !replaced.is_empty()
    }

    /// The running nodes that are members or may become members.
    pub fn members(&self) -> Vec<usize> {
        let map = self.map();
        let is_member = |&node: &usize| {
            let place = self.node(node).and_then(|it| it.cluster.place());
            let number = place.map(|(_, number)| number);
            match (&map, number) {
                (Some(map), Some(number)) => map.nodes.contains_key(&number),
                _ => true,
            }
        };
        let running = self.nodes().filter(|&node| self.is_up(node));
        running.filter(is_member).collect()
    }

    /// Describes why the placement of the replicas is not final; `None`: it is.
    pub fn placement_error(&self) -> Option<String> {
        if self.plan.is_standalone && self.plan.joiners == 0 {
            let is_loaded = self.node(1).is_some_and(|node| !node.engine.is_loading());
            return (!is_loaded).then(|| "the node has not loaded its data".to_owned());
        }
        let Some(map) = self.map() else {
            return Some("no node has a map".to_owned());
        };
        if let Some((shard, _)) = map.every_placement().find(|(_, it)| it.next.is_some()) {
            return Some(format!("the members of shard {shard} are changing"));
        }
        if let Some(next) = plan::next(map, &Absences::default()) {
            return Some(format!("the next map is due: {}", next.encode()));
        }
        let staying = map.active_nodes();
        let count = staying.len().min(map.replicas.into());
        for (shard, placement) in map.every_placement() {
            let nodes: BTreeSet<_> = placement.replicas.iter().map(|it| it.node()).collect();
            if nodes.len() != count || !nodes.iter().all(|node| staying.contains(node)) {
                return Some(format!("shard {shard} is at {nodes:?}"));
            }
        }
        self.members()
            .into_iter()
            .find_map(|node| self.placement_error_on(node, map))
    }

    fn placement_error_on(&self, node: usize, map: &Map) -> Option<String> {
        let Some((known, number)) = self.node(node)?.cluster.place() else {
            return Some(format!("node {node} is not a member"));
        };
        if known.epoch != map.epoch {
            return Some(format!("node {node} has the map of epoch {}", known.epoch));
        }
        let replicas = || self.node(node).into_iter().flat_map(Node::replica_statuses);
        let held = replicas()
            .map(|it| (it.shard, ReplicaId(it.replica)))
            .collect::<Vec<_>>();
        if held != map.replicas_on(number) {
            return Some(format!("node {node} has replicas {held:?}"));
        }
        let wrong = replicas().find(|it| {
            let mut voters: Vec<u64> = map.voters(it.shard).iter().map(|it| it.0).collect();
            voters.sort_unstable();
            it.members.voters != voters || it.members.all() != voters
        });
        wrong.map(|it| format!("node {node}: {it:?}"))
    }

    /// Runs until the placement is final, and fails if that takes too long.
    pub fn wait_until_balanced(&mut self, time: Duration) {
        let rounds = time.as_millis() / 50;
        let is_balanced = (0..rounds).any(|_| {
            self.run_for(Duration::from_millis(50));
            self.placement_error().is_none()
        });
        if !is_balanced {
            let map = self.map().map(Map::encode).unwrap_or_default();
            panic!("{}\n{map}", self.placement_error().unwrap_or_default());
        }
    }

    /// The digest of a replica, which reads its cold values from the disk. `None` if such a read may fail.
    pub fn digest(&self, node: usize, shard: u16) -> Option<u64> {
        let process = self.node(node)?;
        match self.may_fail_cold_reads(node) {
            true => None,
            false => process.digest(shard),
        }
    }

    /// Whether a running node has cold values, and the read of one may fail.
    pub fn may_fail_cold_reads(&self, node: usize) -> bool {
        let process = self.node(node);
        let mut replicas = process.iter().flat_map(|it| it.engine.keyspace.replicas());
        replicas.any(|it| it.store().value_files().is_some())
            && (self.machines[node - 1].disk.may_fail_reads() || self.has_damaged_values(node))
    }

    /// Whether a running node reads from a corrupted value file. The node does not learn of it by this call.
    pub fn has_damaged_values(&self, node: usize) -> bool {
        let process = self.node(node).filter(|_| self.has_rot(node));
        let replicas = process.iter().flat_map(|it| it.engine.keyspace.replicas());
        let mut files = replicas
            .filter_map(|it| it.store().value_files())
            .flat_map(|it| it.current());
        let disk = &self.machines[node - 1].disk;
        files.any(|it| verify(Arc::new(disk.clone()), &it.name.text(), None).is_err())
    }

    /// Describes how the replicas of a shard on running nodes differ; `None`: they are equal.
    pub fn replica_difference(&self, shard: u16) -> Option<String> {
        let replicas = self.replicas(shard);
        let what = |&(node, ref status): &(usize, ReplicaStatus<'_>)| {
            let digest = self.digest(node, shard);
            (status.applied, status.last_index, digest)
        };
        let first = what(replicas.first()?);
        let are_equal = first.0.index == first.1 && replicas.iter().all(|it| what(it) == first);
        (!are_equal).then(|| {
            let all: Vec<_> = replicas.iter().map(|it| (it.0, what(it))).collect();
            format!("shard {shard}: {all:?}")
        })
    }

    /// Runs until all replicas on running nodes are equal, and fails if that takes too long.
    pub fn wait_until_replicas_are_equal(&mut self) {
        // Not after every event, because digests are slow.
        let are_equal = (0..400).any(|_| {
            self.run_for(Duration::from_millis(50));
            let mut shards = self.shards().into_iter();
            self.has_leaders() && shards.all(|shard| self.replica_difference(shard).is_none())
        });
        if !are_equal {
            let shards = self.shards();
            let differences = shards
                .iter()
                .filter_map(|&shard| self.replica_difference(shard));
            let differences: Vec<String> = differences.collect();
            panic!("the replicas stay different: {differences:#?}");
        }
    }

    /// Describes each node, with a line for each of its replicas.
    pub fn status(&self) -> String {
        let mut lines = format!("at {:.3} s\n", self.net.now() as f64 / 1e9);
        for node in self.nodes() {
            let state = match &self.machines[node - 1] {
                machine if machine.process.is_none() => "down",
                machine if machine.is_paused => "paused",
                _ => "up",
            };
            let mut pending = self.node(node).map(Node::pending_work).unwrap_or_default();
            pending.retain(|(_, count)| *count > 0);
            lines.push_str(&format!("node {node}: {state}, pending: {pending:?}\n"));
            for status in self.node(node).into_iter().flat_map(Node::replica_statuses) {
                lines.push_str(&format!("  {status:?}\n"));
            }
        }
        lines
    }
}
