//! The configuration of a world, and the options that its nodes get.

use std::time::Duration;

use marline::config::Options;
use marline::config::values::{Origin, Values};
use simulation::net::Faults;

use super::{World, container_name, first_address};

const SEGMENT_BYTES: u64 = 1 << 20;

/// The configuration of a cluster.
#[derive(Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    /// Nodes that bootstrap the cluster.
    pub nodes: usize,
    /// Whether the first node is no member of a cluster until another one joins it.
    pub is_standalone: bool,
    /// Nodes that may join later. They are not configured with the number of shards.
    pub joiners: usize,
    pub shards: u16,
    pub replicas: u8,
    /// Number of zones, to which the nodes belong in pairs; 0: they name none.
    pub zones: usize,
    /// `--replace-after`.
    pub replace_after: &'static str,
    /// `--keep-history`.
    pub keep_history: &'static str,
    /// `--sync`.
    pub sync: &'static str,
    /// Whether a crash loses what was not synced. Otherwise only the process ends.
    pub has_power_failures: bool,
    /// `--maxmemory-policy`.
    pub eviction: &'static str,
    /// `--unknown-outcome`.
    pub unknown_outcome: &'static str,
    /// Whether nodes persist their data.
    pub has_disks: bool,
    pub faults: Faults,
    /// See [`SimNet::set_resolution`].
    pub resolution_ns: u64,
    /// Interval between snapshots; without them no follower needs one. `None`: never.
    pub snapshot_interval: Option<Duration>,
    /// Whether the files are encrypted.
    pub is_encrypted: bool,
    /// Length of a log segment in bytes.
    pub segment_bytes: u64,
    /// Whether each node runs in a container: it listens on all addresses, and is known by its name.
    pub has_containers: bool,
    /// Whether the nodes in containers accept clients.
    pub is_insecure: bool,
    /// Whether the nodes have a cluster secret. Those in containers always have.
    pub has_secret: bool,
    /// Whether connections are encrypted.
    pub has_tls: bool,
    /// Whether each process reports either its first or the next protocol version, as in a rolling upgrade.
    pub mixes_versions: bool,
    /// Whether processes run short of memory, and refuse reservations.
    pub has_shortages: bool,
    /// The version of the protocol between nodes with which they start.
    pub version: u32,
    /// Whether clients send units with keys of several shards.
    pub has_loans: bool,
    /// Whether an operator moves keys between shards.
    pub has_moves: bool,
    /// The database of all clients.
    pub db: u8,
}

impl Plan {
    /// Three nodes, two shards, a reliable network.
    pub fn new(seed: u64) -> Plan {
        Plan {
            seed,
            nodes: 3,
            is_standalone: false,
            joiners: 0,
            shards: 2,
            replicas: 3,
            zones: 0,
            replace_after: "10m",
            keep_history: "0",
            sync: "always",
            has_power_failures: true,
            eviction: "noeviction",
            // A closed connection would say less.
            unknown_outcome: "error",
            has_disks: true,
            faults: Faults::calm(),
            resolution_ns: 0,
            snapshot_interval: None,
            is_encrypted: false,
            segment_bytes: SEGMENT_BYTES,
            has_containers: false,
            is_insecure: true,
            has_secret: false,
            has_tls: false,
            mixes_versions: false,
            has_shortages: false,
            version: marline::node::peers::VERSION,
            has_loans: false,
            has_moves: false,
            db: 0,
        }
    }
}

impl World {
    pub(super) fn options(&self, node: usize) -> (Values, Options) {
        let has_containers = self.plan.has_containers;
        let name = |node: usize| match has_containers {
            true => container_name(node),
            false => first_address(node, false).to_string(),
        };
        let initial: Vec<String> = (1..=self.plan.nodes).map(name).collect();
        let mut values = Values::default();
        let mut set = |name: &str, text: &str| values.set(name, text, Origin::Flag).unwrap();
        let machine = &self.machines[node - 1];
        set("port", &machine.address.port().to_string());
        if has_containers {
            set("bind", "0.0.0.0");
            set(
                "insecure",
                ["no", "yes"][usize::from(self.plan.is_insecure)],
            );
        }
        if machine.secrets.is_some() {
            set("cluster-secret-file", "simulated");
        }
        match machine.joins {
            false if self.plan.is_standalone => set("shards", &self.plan.shards.to_string()),
            true => set("join", &self.address(self.join_target(node)).to_string()),
            false => {
                set("cluster", &initial.join(","));
                set("shards", &self.plan.shards.to_string());
                set("replicas", &self.plan.replicas.to_string());
            }
        }
        let data = ["none", "simulated"][usize::from(self.plan.has_disks)];
        if let Some(zone) = ((node - 1) / 2).checked_rem(self.plan.zones) {
            set("zone", &format!("zone {zone}"));
        }
        set("replace-after", self.plan.replace_after);
        set("keep-history", self.plan.keep_history);
        set("data", data);
        set("sync", self.plan.sync);
        set("maxmemory-policy", self.plan.eviction);
        set("unknown-outcome", self.plan.unknown_outcome);
        let mut options = Options::read(&values).unwrap();
        options.snapshot_interval = self.plan.snapshot_interval;
        (values, options)
    }
}
