//! Faults that target leaders, and the moments at which leaders or members change.
//!
//! ```text
//!   isolate leader        a leader is partitioned from all others for seconds, while clients still reach it
//!   unstable followers    a leader is partitioned from one follower, and another one restarts again and again
//!   stalled follower      a leader is partitioned from one follower, another one stalls within a turn, and the
//!                         leader is isolated when that one has renewed its lease
//!   leader clock jump     all clocks are set, and a leader's next entries are not committed: either it receives
//!                         nothing more and one of its peers restarts soon, or it loses power
//!   triggers              after a leadership transfer, an election or a membership change, links are blocked between
//!                         the nodes that know of it and the others, or a voter restarts
//! ```
//!
//! Random faults seldom hit a state that lasts for a few messages only. In clusters with many nodes and shards they
//! seldom hit the nodes that matter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use marline::node::Node;
use marline::node::stats::status::ReplicaStatus;
use marline::topology::map::ReplicaId;

use super::super::world::World;
use super::kinds::FaultKind;
use super::{Nemesis, Step};

/// Interval of trigger checks, in nanoseconds.
const CHECK_NS: u64 = 8_000_000;

/// Minimum time between two triggered faults, in nanoseconds.
const PAUSE_NS: u64 = 4_000_000_000;

/// The time that the answers of a stalled follower get to reach the leader, in nanoseconds.
const ANSWER_NS: u64 = 10_000_000;

/// How long that leader is then isolated, in milliseconds: longer than its lease and an election.
const ISOLATION_MS: u64 = 1_500;

/// Detects transitions, each only once.
#[derive(Default)]
pub(super) struct Triggers {
    /// The time of the next check; `u64::MAX`: never.
    pub(super) next_at: u64,
    /// No faults before this time: a triggered fault causes new elections and would trigger itself.
    paused_until: u64,
    /// Leadership transfers seen: shard and term.
    transfers: BTreeSet<(u16, u64)>,
    /// Leaders seen: shard and term.
    elections: BTreeSet<(u16, u64)>,
    /// Membership changes seen: shard and new voters.
    changes: BTreeSet<(u16, Vec<u64>)>,
}

impl Triggers {
    pub(super) fn new(is_enabled: bool) -> Triggers {
        Triggers {
            next_at: if is_enabled { 0 } else { u64::MAX },
            ..Triggers::default()
        }
    }
}

/// A scheduled restart of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Restart {
    node: usize,
    /// Downtime in milliseconds.
    down_ms: u64,
    /// A node from which it is partitioned after the restart.
    partition_from: Option<usize>,
    loses_power: bool,
}

/// A scheduled stall of a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stall {
    follower: usize,
    leader: usize,
    ms: u64,
}

/// A random shard with its leader.
fn random_leader(world: &World, rng: &mut Rng) -> Option<(u16, usize)> {
    let with_leader = |shard| Some((shard, world.leader(shard)?));
    let all: Vec<_> = world.shards().into_iter().filter_map(with_leader).collect();
    rng.choice(all)
}

impl Nemesis {
    /// A random node that leads a shard.
    pub(super) fn leading_node(world: &World, rng: &mut Rng) -> Option<usize> {
        random_leader(world, rng).map(|(_, node)| node)
    }

    /// Partitions a leader from all other nodes.
    pub(super) fn isolate_leader(&mut self, world: &mut World, rng: &mut Rng) -> Option<()> {
        let (_, leader) = random_leader(world, rng).filter(|_| !self.is_partitioned())?;
        world.isolate(leader);
        self.restore_links_after(world, rng.u64(800..5_000));
        Some(())
    }

    /// Partitions a leader from one of its followers, and restarts another one repeatedly.
    pub(super) fn unstable_followers(&mut self, world: &mut World, rng: &mut Rng) -> Option<()> {
        let (shard, leader) = random_leader(world, rng).filter(|_| !self.is_partitioned())?;
        let mut followers = world.nodes_with_replica(shard);
        followers.retain(|&node| node != leader && !world.is_paused(node));
        rng.shuffle(&mut followers);
        let &[lost, other, ..] = &followers[..] else {
            return None;
        };
        world.partition(leader, lost);
        let mut at = rng.u64(800..1_800);
        for _ in 0..rng.u32(2..5) {
            let restart = Restart {
                node: other,
                down_ms: rng.u64(1..80),
                partition_from: (rng.u8(..3) > 0).then_some(leader),
                loses_power: rng.bool(),
            };
            self.restart_after(world, at, restart);
            at += rng.u64(300..1_500);
        }
        self.restore_links_after(world, at + rng.u64(500..1_500));
        Some(())
    }

    /// Partitions a leader from one of its followers, and later [stalls](Self::stall_follower) another one.
    pub(super) fn stalled_follower(&mut self, world: &mut World, rng: &mut Rng) -> Option<()> {
        if self.is_partitioned() {
            return None;
        }
        let (shard, leader) = random_leader(world, rng)?;
        let mut followers = world.nodes_with_replica(shard);
        followers.retain(|&node| node != leader);
        rng.shuffle(&mut followers);
        let &[lost, follower, ..] = &followers[..] else {
            return None;
        };
        world.partition(leader, lost);
        let stall = Stall {
            follower,
            leader,
            ms: rng.u64(100..600),
        };
        // By then, the lost follower votes for any candidate.
        let after_ms = rng.u64(400..1_200);
        let at = world.net.now() + after_ms * 1_000_000;
        self.steps.push((at, Step::Stall(stall)));
        self.restore_links_after(world, after_ms + stall.ms + ISOLATION_MS);
        Some(())
    }

    /// Stalls a turn of a follower, and isolates the leader just after the answers of that turn have arrived.
    pub(super) fn stall_follower(&mut self, world: &mut World, stall: Stall) {
        if !world.is_up(stall.follower) || world.is_paused(stall.follower) {
            return;
        }
        let left = world.stall_turn(stall.follower, Duration::from_millis(stall.ms));
        self.note_self_ending(world, left);
        let at = world.net.now() + left.as_nanos() as u64 + ANSWER_NS;
        let isolation = Step::IsolateLater(stall.leader, ISOLATION_MS);
        self.steps.push((at, isolation));
    }

    /// Sets all clocks, and prevents the next entries of a leader from being committed: it receives nothing from other
    /// nodes, or loses power.
    pub(super) fn leader_clock_jump(&mut self, world: &mut World, rng: &mut Rng) -> Option<()> {
        let (_, node) = random_leader(world, rng)?;
        let skew_ms = rng.i64(-1_000..12_000);
        world
            .nodes()
            .for_each(|node| world.set_clock(node, skew_ms));
        if rng.u8(..4) > 0 {
            for other in world.nodes().filter(|&other| other != node) {
                world.cut(other, node);
            }
            let most = Duration::from_millis(rng.u64(1..70));
            let others = world.nodes().filter(|&other| other != node);
            let others: Vec<usize> = others.collect();
            for &from in &others {
                for &to in others.iter().filter(|&&to| to != from) {
                    world.delay_link(from, to, most, 0);
                }
            }
            let partition_ms = rng.u64(1_500..5_000);
            self.restore_links_after(world, partition_ms);
            // One node reads again what it has received from the old and the new leader.
            let restart = Restart {
                node: rng.choice(others)?,
                down_ms: rng.u64(1..80),
                partition_from: None,
                loses_power: rng.bool(),
            };
            self.restart_after(world, rng.u64(1_200..partition_ms + 1_000), restart);
            return Some(());
        }
        let restart = Restart {
            node,
            down_ms: rng.u64(1_500..4_000),
            partition_from: None,
            loses_power: rng.bool(),
        };
        self.restart_after(world, rng.u64(1..100), restart);
        Some(())
    }

    /// Whether a partition is active. With more partitions, shards have no leader and there are no replies to check.
    fn is_partitioned(&self) -> bool {
        self.steps.iter().any(|(_, it)| *it == Step::Links)
    }

    fn restore_links_after(&mut self, world: &World, ms: u64) {
        let until = world.net.now() + ms * 1_000_000;
        self.steps.push((until, Step::Links));
    }

    fn restart_after(&mut self, world: &World, ms: u64, restart: Restart) {
        let when = world.net.now() + ms * 1_000_000;
        self.steps.push((when, Step::Restart(restart)));
    }

    /// Restarts a node, unless it is down already.
    pub(super) fn restart(&mut self, world: &mut World, restart: Restart) {
        let node = restart.node;
        if !world.is_up(node) || world.is_paused(node) {
            return;
        }
        match restart.loses_power {
            true => world.crash(node),
            false => world.kill(node),
        }
        if let Some(other) = restart.partition_from {
            world.partition(node, other);
        }
        let until = world.net.now() + restart.down_ms * 1_000_000;
        self.steps.push((until, Step::Down(node)));
    }

    /// Isolates a node for this many milliseconds.
    pub(super) fn isolate_node(&mut self, world: &mut World, node: usize, ms: u64) {
        world.isolate(node);
        self.restore_links_after(world, ms);
    }

    /// Checks for transitions, and injects a fault at some of them.
    pub(super) fn check_triggers(&mut self, world: &mut World) {
        let now = world.net.now();
        if now < self.triggers.next_at {
            return;
        }
        self.triggers.next_at = now + CHECK_NS;
        let transfer = |node| Some((node, world.node(node)?.transferee()?));
        let transfers: Vec<(usize, (u16, ReplicaId))> =
            world.nodes().filter_map(transfer).collect();
        for (node, (shard, transferee)) in transfers {
            let mut replicas = world
                .node(node)
                .into_iter()
                .flat_map(Node::replica_statuses);
            let term = replicas
                .find(|it| it.shard == shard && it.is_transferring)
                .map(|it| it.term);
            drop(replicas);
            if let Some(term) = term
                && self.triggers.transfers.insert((shard, term))
            {
                self.trigger(world, FaultKind::TransferPartition, |world, rng| {
                    partition_transfer(world, rng, node, transferee)
                });
            }
        }
        for node in world.nodes() {
            let mut leaderships = world.node(node).into_iter().flat_map(Node::led_shards);
            let new = leaderships.find(|leadership| !self.triggers.elections.contains(leadership));
            drop(leaderships);
            if let Some(leadership) = new {
                self.triggers.elections.insert(leadership);
                self.trigger(world, FaultKind::ElectionPartition, |world, rng| {
                    partition_election(world, rng, leadership.0, node)
                });
            }
        }
        if world.is_reconfiguring() {
            for (shard, voters, group) in divided_shards(world) {
                if self.triggers.changes.insert((shard, voters)) {
                    self.trigger(world, FaultKind::MembershipPartition, |world, _| {
                        partition_groups(world, &group);
                        None
                    });
                }
            }
        }
    }

    /// Injects a fault at a transition, with some probability.
    fn trigger(
        &mut self,
        world: &mut World,
        kind: FaultKind,
        inject: impl FnOnce(&mut World, &mut Rng) -> Option<(u64, Step)>,
    ) {
        let now = world.net.now();
        if now < self.triggers.paused_until {
            return;
        }
        let is_frequent = kind == FaultKind::ElectionPartition;
        let (_, mut rng) = self.draw(now);
        self.count += 1;
        // The fault that is due next gets a new number.
        self.next.1 = self.draw(now).1;
        if self.without.contains(&self.count) || rng.u8(..if is_frequent { 4 } else { 2 }) > 0 {
            return;
        }
        world.log(&format!("fault {}: {kind:?}", self.count));
        self.triggers.paused_until = now + PAUSE_NS;
        let step = inject(world, &mut rng);
        self.steps.extend(step);
        *self.fired.entry(kind).or_default() += 1;
        let ms = match kind {
            FaultKind::TransferPartition => rng.u64(20..1_500),
            _ => rng.u64(1_500..5_000),
        };
        self.restore_links_after(world, ms);
    }
}

/// A partition during a leadership transfer. Either the transferee is isolated, so that the transfer fails and the
/// leader may lead again; or the leader receives nothing from some or all nodes, so that it does not learn the outcome.
fn partition_transfer(
    world: &mut World,
    rng: &mut Rng,
    leader: usize,
    transferee: ReplicaId,
) -> Option<(u64, Step)> {
    let is_transferee =
        |&node: &usize| super::inject::number_of(world, node) == Some(transferee.node());
    if rng.bool()
        && let Some(transferee) = world.nodes().find(is_transferee)
    {
        world.isolate(transferee);
        let until = world.net.now() + rng.u64(1_100..3_000) * 1_000_000;
        return Some((until, Step::Links));
    }
    let from_all = rng.bool();
    for other in world.nodes().filter(|&other| other != leader) {
        if from_all || rng.bool() {
            world.cut(other, leader);
        }
    }
    None
}

/// A fault right after an election. Either a follower is isolated for a moment, or the new leader is isolated and a
/// follower, which may have voted for it, restarts.
fn partition_election(
    world: &mut World,
    rng: &mut Rng,
    shard: u16,
    leader: usize,
) -> Option<(u64, Step)> {
    let mut followers = world.nodes_with_replica(shard);
    followers.retain(|&node| node != leader);
    let node = rng.choice(followers)?;
    let now = world.net.now();
    if rng.bool() {
        let step = Step::IsolateLater(node, rng.u64(100..600));
        return Some((now + rng.u64(..80) * 1_000_000, step));
    }
    world.isolate(leader);
    let restart = Restart {
        node,
        down_ms: rng.u64(1..80),
        partition_from: None,
        loses_power: rng.bool(),
    };
    Some((now, Step::Restart(restart)))
}

/// Shards whose replicas have different voters in their configuration: the shard, the voters according to the leader,
/// and the nodes of the leader and of the new voters.
fn divided_shards(world: &World) -> Vec<(u16, Vec<u64>, Vec<usize>)> {
    let mut all = Vec::new();
    let mut by_shard: BTreeMap<u16, Vec<(usize, ReplicaStatus<'_>)>> = BTreeMap::new();
    for node in world.nodes() {
        for status in world
            .node(node)
            .into_iter()
            .flat_map(Node::replica_statuses)
        {
            let of_shard = by_shard.entry(status.shard).or_default();
            of_shard.push((node, status));
        }
    }
    for (shard, replicas) in by_shard {
        let leaders = replicas.iter().filter(|(_, it)| it.is_leader);
        let Some((leader, status)) = leaders.max_by_key(|(_, it)| it.term) else {
            continue;
        };
        let voters = &status.members.voters;
        let is_outdated = |(_, it): &&(usize, ReplicaStatus<'_>)| {
            it.members.voters != *voters && voters.contains(&it.replica)
        };
        let Some((_, outdated)) = replicas.iter().find(is_outdated) else {
            continue;
        };
        let is_new_voter = |(_, it): &&(usize, ReplicaStatus<'_>)| {
            voters.contains(&it.replica) && !outdated.members.voters.contains(&it.replica)
        };
        let mut group: Vec<usize> = replicas
            .iter()
            .filter(is_new_voter)
            .map(|it| it.0)
            .collect();
        group.push(*leader);
        all.push((shard, voters.clone(), group));
    }
    all
}

/// Partitions these nodes from the others.
fn partition_groups(world: &mut World, group: &[usize]) {
    for one in world.nodes().filter(|node| group.contains(node)) {
        for other in world.nodes().filter(|node| !group.contains(node)) {
            world.partition(one, other);
        }
    }
}
