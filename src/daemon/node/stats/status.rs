//! The state of a node for operators, tests and the simulator.

use crate::config::address::{Address, to_connect};
use crate::config::shell;
use crate::node::peers::Cluster;
use crate::shard::Shard;
use crate::shard::members::Members;
use crate::shard::state::{AppliedState, Clocks};
use crate::topology::map::{Map, NodeId, ReplicaId};

use crate::node::Node;

/// The state of a replica on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaStatus<'n> {
    /// The shard.
    pub shard: u16,
    /// Its id.
    pub replica: u64,
    /// The members of its group, as far as it knows.
    pub members: &'n Members,
    /// Whether it leads its group.
    pub is_leader: bool,
    /// Its term.
    pub term: u64,
    /// The last applied entry.
    pub applied: AppliedState,
    /// Index of the last entry in its log.
    pub last_index: u64,
    /// Whether it is transferring its leadership.
    pub is_transferring: bool,
}

impl Node {
    /// The beginning of a command line with which a tool connects to this node.
    pub fn command_line(&self, tool: &str) -> String {
        let recorded = self
            .cluster
            .peers()
            .and_then(|it| it.own_recorded_address());
        let address = recorded.cloned().unwrap_or_else(|| {
            let local = Address::from(to_connect(self.lifecycle.listening));
            let hosts = self.lifecycle.certificate_hosts.as_ref();
            let name = hosts.filter(|it| !it.contains(local.host()));
            let name = name.and_then(|it| local.with_host(it.names.first()?));
            name.unwrap_or(local)
        });
        let connection = shell::connection(&address, &self.config.values);
        format!("marline {tool} {connection}")
    }

    /// Pending work by kind. All zero if no client waits for anything.
    pub fn pending_work(&self) -> Vec<(&'static str, usize)> {
        let mut all = vec![
            ("commands", self.engine.batches.len()),
            ("waits", self.waiting.requests.iter().len()),
            ("states of waits", self.waiting.requests.carried.len()),
            ("tasks", self.waiting.tasks.unanswered.len()),
        ];
        if let Some(peers) = self.cluster.peers() {
            let ledgers = self
                .engine
                .keyspace
                .replicas()
                .map(|it| it.store().ledger().latest());
            all.extend([
                ("requests", peers.requests.len()),
                (
                    "gatherings",
                    peers.gatherings.iter().len() - usize::from(self.moves.is_weighing()),
                ),
                ("atomic reads", self.waiting.reads.len()),
                ("publishes", peers.broadcast.publishes.len()),
                ("forwarded", peers.forwarded.len()),
                ("units that wait for keys", self.loans.aside().len()),
                ("units that borrow", self.loans.borrower.units()),
                (
                    "locks and returns",
                    ledgers.map(|it| it.locks().len() + it.outbox().len()).sum(),
                ),
            ]);
        }
        all
    }

    /// The state of each replica on this node.
    pub fn replica_statuses(&self) -> impl Iterator<Item = ReplicaStatus<'_>> {
        self.engine.keyspace.replicas().map(|shard| ReplicaStatus {
            shard: shard.number(),
            replica: shard.replica(),
            members: shard.members(),
            is_leader: shard.is_leader(),
            term: shard.hard_state().term,
            applied: shard.applied(),
            last_index: shard.last_index(),
            is_transferring: shard.is_transferring(),
        })
    }

    /// The shards that this node leads, each with its term.
    pub fn led_shards(&self) -> impl Iterator<Item = (u16, u64)> {
        let replicas = self.engine.keyspace.replicas();
        let led = replicas.filter(|shard| shard.is_leader());
        led.map(|shard| (shard.number(), shard.hard_state().term))
    }

    /// The shard whose leadership this node transfers, and the replica that shall lead it.
    pub fn transferee(&self) -> Option<(u16, ReplicaId)> {
        let transfer = self.cluster.peers()?.transfers.current?;
        Some((transfer.shard, ReplicaId(transfer.to)))
    }

    /// The shards of which this node answers reads from its own store if its clocks show this. No two nodes may do so
    /// for the same shard.
    pub fn readable_shards(&self, clocks: Clocks) -> impl Iterator<Item = u16> {
        let can_read = move |shard: &&Shard| shard.is_leader() && shard.can_read(clocks);
        let replicas = self.engine.keyspace.replicas();
        replicas.filter(can_read).map(Shard::number)
    }

    /// A digest of the live keys of a shard as of the last applied time stamp. Replicas that have applied the same
    /// entries return the same digest. `None` without a replica, and while it is loaded or has uncommitted writes.
    pub fn digest(&self, shard: u16) -> Option<u64> {
        let mut replicas = self.engine.keyspace.replicas();
        let shard =
            replicas.find(|replica| replica.number() == shard && !replica.has_uncommitted())?;
        (!shard.is_loading()).then(|| shard.store().digest(shard.applied().at_ms))
    }
}

impl Cluster {
    /// The cluster map that this node has, and its own id there; 0 if it is not a member.
    pub fn place(&self) -> Option<(&Map, NodeId)> {
        let peers = self.peers()?;
        Some((peers.map.as_ref()?, peers.own.node))
    }

    /// A member in messages, with its address.
    pub fn describe(&self, node: NodeId) -> String {
        let peers = self.peers();
        peers.map_or_else(|| "the node".to_owned(), |it| it.describe(node))
    }
}
