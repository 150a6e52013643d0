//! Invariants of the replicas, checked continuously.
//!
//! - Election safety: a shard has at most one leader in each term (Raft, figure 3).
//! - One reader: at most one node would serve reads of a shard at any time. Otherwise one of them could return a value
//!   that the other has overwritten. No client needs to read for this check.
//! - State machine safety: replicas that have applied the same entry have the same state. This includes log matching
//!   and leader completeness, as far as they are visible from outside. Each cold value is read from its file for that.
//! - Durability: a process never reverts an applied entry, and after any restart or crash a replica still has every
//!   entry in its log or snapshot that it had applied before.
//! - Bounded resources: a node has few unsent bytes, timers and jobs, and no more pending commands than its clients can
//!   have sent.
//! - A node number is never reused: a node with another disk has another number.
//!
//! Exceptions: a replica may have lost entries after a power failure without `--sync always`, and if its disk was
//! replaced by a backup. So may one with a corrupted disk, at the end of its log, where corruption looks like a torn
//! write. But it keeps the entries that it had applied before it appended something else: the next record proves that
//! they were durable (`marline::disk::wal`).
//!
//! Terms are not checked: a term that is neither persisted nor sent may be lost.

use std::collections::BTreeMap;

use marline::engine::tiers::reads::READ_JOBS_MAX;
use marline::node::Node;
use marline::node::stats::status::ReplicaStatus;
use marline::shard::state::AppliedState;
use marline::topology::map::{NodeId, ReplicaId};
use simulation::disk::rot::Rot;

use super::world::World;

/// Interval of all checks, in nanoseconds.
const CHECK_NS: u64 = 250_000_000;
/// Limits of pending commands of each kind, of unsent bytes, and of timers and jobs. Clients send some dozens of small
/// commands at once, and four of them wait for elements.
const UNDERWAY_MAX: usize = 500;
/// A link takes appends until it has more than 256 KiB. A follower whose disk has hung asks for that much at once.
const UNSENT_BYTES_MAX: usize = 1 << 20;
const TIMERS_MAX: usize = 20;
/// While a disk hangs, the jobs that free and replace each removed replica wait.
const JOBS_PER_SHARD: usize = 2;
/// Interval of the checks for readers and for new processes, in nanoseconds.
const FREQUENT_CHECK_NS: u64 = 40_000_000;
/// How long a process counts as new. Its replicas are checked often, before other nodes send them missing entries.
const NEW_NS: u64 = 3_000_000_000;
/// Number of states to keep for each shard.
const STATES_MAX: usize = 64;

/// The index of an entry, and its term if a power failure may lose committed entries; otherwise 0.
type Entry = (u64, u64);

/// The entries that a replica must have.
#[derive(Default)]
struct ReplicaHistory {
    /// Its node, and the incarnation of the node at the last check.
    incarnation: (usize, u64),
    /// How often its disk had been replaced by a backup then.
    restores: u64,
    /// The last applied entry.
    applied: u64,
    /// The last applied entry at an earlier check, and the last entry of the log then.
    checkpoint: (u64, u64),
    /// The last applied entry that later entries prove to be durable.
    proven: u64,
}

/// The observations of earlier checks.
#[derive(Default)]
pub struct Invariants {
    /// Pending commands that long pipelines add to [`UNDERWAY_MAX`].
    pipelined_max: usize,
    next_at: u64,
    next_frequent_at: u64,
    /// The leader by shard and term.
    leaders: BTreeMap<(u16, u64), u64>,
    /// By shard: the digest after each entry, and the node that had it first.
    states: BTreeMap<u16, BTreeMap<Entry, (u64, usize)>>,
    /// By node, incarnation, shard and replica.
    applied: BTreeMap<(usize, u64, u16, u64), AppliedState>,
    /// By shard and replica.
    histories: BTreeMap<(u16, u64), ReplicaHistory>,
    /// By node number: the node, and the number of its disk.
    numbers: BTreeMap<NodeId, (usize, u64)>,
    /// By node: the incarnation, and until when it counts as new.
    incarnations: BTreeMap<usize, (u64, u64)>,
}

impl Invariants {
    pub fn new(pipelined_max: usize) -> Invariants {
        Invariants {
            pipelined_max,
            ..Invariants::default()
        }
    }

    /// The time of the next check.
    pub fn next_at(&self) -> u64 {
        self.next_at.min(self.next_frequent_at)
    }

    /// Runs the checks that are due.
    pub fn check(&mut self, world: &mut World) {
        let now = world.net.now();
        if now >= self.next_frequent_at {
            self.next_frequent_at = now + FREQUENT_CHECK_NS;
            self.check_readers(world);
            for node in world.nodes() {
                self.check_new_process(world, node);
            }
        }
        if now < self.next_at {
            return;
        }
        self.next_at = now + CHECK_NS;
        world.check_silences();
        for node in world.nodes() {
            check_resources(world, node, UNDERWAY_MAX + self.pipelined_max);
            let incarnation = world.incarnation(node);
            self.check_node_number(world, node);
            let mut leaders = Vec::new();
            for status in world
                .node(node)
                .into_iter()
                .flat_map(Node::replica_statuses)
            {
                self.check_entries(world, node, &status);
                let (shard, replica) = (status.shard, status.replica);
                let applied = self
                    .applied
                    .entry((node, incarnation, shard, replica))
                    .or_insert(status.applied);
                assert!(
                    status.applied.index >= applied.index,
                    "shard {shard}: node {node} has reverted applied entries: {status:?}"
                );
                let has_moved = status.applied.index > applied.index;
                *applied = status.applied;
                // A standalone node removes expired keys without an entry.
                if has_moved && !world.plan().is_standalone {
                    self.check_state(world, node, shard, status.applied);
                    super::moves::check_owners(world, node, shard);
                    super::moves::bundles::check_tags(world, node, shard);
                }
                if status.is_leader {
                    leaders.push((shard, status.term, replica));
                }
            }
            for (shard, term, replica) in leaders {
                self.check_leader(world, node, shard, (term, replica));
            }
        }
    }

    fn check_readers(&self, world: &World) {
        let mut readers: Vec<(usize, u16)> = Vec::new();
        for (node, shard) in world.readers() {
            if let Some((other, _)) = readers.iter().find(|(_, it)| *it == shard) {
                panic!("shard {shard}: both node {other} and node {node} serve reads");
            }
            readers.push((node, shard));
        }
    }

    fn check_node_number(&mut self, world: &World, node: usize) {
        let place = world.node(node).and_then(|it| it.cluster.place());
        let Some((_, number)) = place.filter(|(_, number)| *number > 0) else {
            return;
        };
        let disk = (node, world.disk_number(node));
        let known = *self.numbers.entry(number).or_insert(disk);
        assert!(
            known == disk,
            "number {number} is used by disk {} of node {} and by disk {} of node {node}",
            known.1,
            known.0,
            disk.1
        );
    }

    fn check_new_process(&mut self, world: &World, node: usize) {
        let (incarnation, now) = (world.incarnation(node), world.net.now());
        let (of, until) = self.incarnations.entry(node).or_default();
        if *of != incarnation {
            (*of, *until) = (incarnation, now + NEW_NS);
        }
        if now < *until
            && let Some(process) = world.node(node)
        {
            for status in process.replica_statuses() {
                self.check_entries(world, node, &status);
            }
        }
    }

    /// Checks that a replica has every entry that it had applied before.
    fn check_entries(&mut self, world: &World, node: usize, status: &ReplicaStatus<'_>) {
        let plan = world.plan();
        let is_loading = world.node(node).is_some_and(|it| it.engine.is_loading());
        if plan.is_standalone && is_loading {
            return;
        }
        let (shard, replica) = (status.shard, status.replica);
        let history = self.histories.entry((shard, replica)).or_default();
        let incarnation = (node, world.incarnation(node));
        let is_new = history.incarnation != incarnation;
        let restores = world.restore_count(node);
        let required = match world.rot_of(node) {
            _ if restores != history.restores => 0,
            _ if is_new && plan.sync != "always" && plan.has_power_failures => 0,
            Some(Rot::Bit) if is_new => history.proven,
            Some(_) if is_new => 0,
            _ => history.applied,
        };
        let (applied, last) = (status.applied.index, status.last_index);
        assert!(
            last >= required,
            "shard {shard}: replica {} on node {node} has lost entries: {required} was applied, {last} is the last",
            ReplicaId(replica)
        );
        if is_new {
            *history = ReplicaHistory {
                incarnation,
                restores,
                checkpoint: (applied, last),
                ..ReplicaHistory::default()
            };
        } else if applied > history.checkpoint.1 {
            history.proven = history.checkpoint.0;
            history.checkpoint = (applied, last);
        }
        history.applied = applied;
    }

    fn check_leader(
        &mut self,
        world: &mut World,
        node: usize,
        shard: u16,
        (term, replica): (u64, u64),
    ) {
        let before = self.leaders.insert((shard, term), replica);
        match before {
            None => world.log_node(node, &format!("leads {shard}, term {term}")),
            Some(before) => assert!(
                before == replica,
                "shard {shard}: both {} and {} are leaders in term {term}",
                ReplicaId(before),
                ReplicaId(replica)
            ),
        }
    }

    fn check_state(&mut self, world: &World, node: usize, shard: u16, applied: AppliedState) {
        let Some(digest) = world.digest(node, shard) else {
            return;
        };
        let states = self.states.entry(shard).or_default();
        let (plan, index) = (world.plan(), applied.index);
        let reuses_indices = plan.sync != "always" && plan.has_power_failures;
        let entry = (index, if reuses_indices { applied.term } else { 0 });
        let (known, other) = *states.entry(entry).or_insert((digest, node));
        assert!(
            known == digest,
            "shard {shard}: after entry {index}, nodes {node} and {other} have different states"
        );
        while states.len() > STATES_MAX {
            states.pop_first();
        }
    }
}

fn check_resources(world: &World, node: usize, underway_max: usize) {
    let (Some(holdings), Some(state)) = (world.resource_usage(node), world.node(node)) else {
        return;
    };
    let underway = state.pending_work();
    let reads = READ_JOBS_MAX * usize::from(state.engine.has_value_files());
    let is_bounded = underway.iter().all(|(_, count)| *count <= underway_max)
        && holdings.unsent_bytes <= UNSENT_BYTES_MAX
        && holdings.timers <= TIMERS_MAX
        && holdings.deferred
            <= TIMERS_MAX + JOBS_PER_SHARD * usize::from(world.shard_count()) + reads;
    assert!(
        is_bounded,
        "node {node} exceeds a resource limit: {underway:?}, {holdings:?}"
    );
}
