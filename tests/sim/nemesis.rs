//! The nemesis: injects faults. Each fault is drawn from the seed and its own number, so that leaving one out does not
//! change the others. Number 0 means that every node stops once at the failpoint of the seed.
//!
//! Limits: acknowledged data must survive on a node that can return. A node loses its disk only if all others have its
//! data, and files only in ways that it can notice; a machine with a failed disk loses what was not synced, and
//! returns.

mod inject;
pub mod kinds;
mod losses;
mod surroundings;
mod targeted;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use marline::testing::failpoint::Point;

use super::swarm::Swarm;
use super::world::{Backup, Client, World};
use kinds::FaultKind;
use targeted::{Restart, Stall, Triggers};

/// Longest downtime of a node that has stopped at the failpoint of the seed, in milliseconds.
const STOPPED_MS_MAX: u64 = 3_000;
/// Timeout of the bootstrap, in nanoseconds.
const BOOTSTRAP_NS_MAX: u64 = 60_000_000_000;
/// Interval of checks for stopped nodes during the bootstrap.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_millis(100);
/// How long the end of a partition may be delayed by other partitions, in nanoseconds.
const PARTITION_DELAY_NS_MAX: u64 = 3_000_000_000;
/// How long a resumed machine stays disconnected, in nanoseconds: its peers retransmit with a delay.
const RECONNECT_NS: u64 = 300_000_000;
/// Interval and timeout of retries, in nanoseconds.
const RETRY_NS: u64 = 50_000_000;
const RETRY_NS_MAX: u64 = 8_000_000_000;

/// The next step of an active fault, usually its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Links,
    Paused(usize),
    Suspended(usize),
    Down(usize),
    SlowDisk(usize),
    Disk(usize),
    Full(usize),
    Memory(usize),
    Spare(usize),
    ElectionTimeout(usize),
    Secret(usize),
    SlowCpu(usize),
    Names,
    BalancerPaused,
    BalancerDown,
    /// The connection of an operator is closed.
    Close(Client),
    /// A node is armed. After it has stopped, it is down for this many nanoseconds.
    Armed(usize, u64),
    /// Links of a node are blocked or restored this many more times.
    Flap(usize, u32),
    Restart(Restart),
    Stall(Stall),
    /// A node will be isolated for this many milliseconds.
    IsolateLater(usize, u64),
    /// A member other than this lagging one loses files, as drawn from this seed.
    LoseFiles(usize, u64),
}

/// A fault that needs a certain state of the cluster and is retried for a while.
struct Retry {
    kind: FaultKind,
    node: usize,
    duration_ns: u64,
    next_at: u64,
    until: u64,
    rng: Rng,
}

/// The state of fault injection.
pub struct Nemesis {
    seed: u64,
    weights: Vec<(FaultKind, u32)>,
    gap_ms: (u64, u64),
    duration_ms: u64,
    /// Faults so far, including those left out.
    count: usize,
    without: BTreeSet<usize>,
    next: (u64, Rng),
    steps: Vec<(u64, Step)>,
    /// When the last fault ends that needs no further step.
    last_end: u64,
    /// Connections that have sent CLUSTER FORGET, and when.
    forget_requests: Vec<(Client, u64)>,
    /// A copy of a disk, with its node and the number of the node in the cluster.
    backup: Option<(usize, Option<u32>, Backup)>,
    /// The failpoint of the seed.
    failpoint: Option<Point>,
    /// How often nodes have stopped at a failpoint.
    halted: usize,
    /// How many of ten faults hit a leader.
    leader_faults: u32,
    /// Since when the end of a partition is delayed.
    partitioned_since: Option<u64>,
    triggers: Triggers,
    /// The fault to retry.
    retry: Option<Retry>,
    /// Injected faults by kind.
    pub fired: BTreeMap<FaultKind, u64>,
}

impl Nemesis {
    /// Prepares a cluster whose nodes are not started yet.
    pub fn new(swarm: &Swarm, without: &BTreeSet<usize>, world: &mut World) -> Nemesis {
        let failpoint = swarm.failpoint.filter(|_| !without.contains(&0));
        Nemesis {
            seed: swarm.plan.seed,
            weights: swarm.weights.clone(),
            gap_ms: swarm.gap_ms,
            duration_ms: swarm.duration_ms,
            count: 0,
            without: without.clone(),
            next: (0, Rng::with_seed(0)),
            steps: failpoint.map_or_else(Vec::new, |point| arm_all(world, point)),
            last_end: 0,
            forget_requests: Vec::new(),
            backup: None,
            failpoint: swarm.failpoint,
            halted: 0,
            leader_faults: swarm.leader_faults,
            partitioned_since: None,
            triggers: Triggers::new(swarm.has_triggers),
            retry: None,
            fired: BTreeMap::new(),
        }
    }

    /// Starts and bootstraps the cluster. The only fault so far is that nodes stop at the failpoint of the seed.
    pub fn bootstrap(&mut self, world: &mut World) {
        let nodes = world.plan().nodes;
        (1..=nodes).for_each(|node| world.start(node));
        let end = world.net.now() + BOOTSTRAP_NS_MAX;
        while !world.run_within(BOOTSTRAP_INTERVAL, |world| {
            world.has_leaders() && (1..=nodes).all(|node| world.is_up(node))
        }) {
            assert!(
                world.net.now() < end,
                "timeout: the cluster is not bootstrapped"
            );
            self.schedule_restarts(world);
            let now = world.net.now();
            self.end(world, |until| until <= now);
        }
        self.next = self.draw(world.net.now());
    }

    fn draw(&self, now: u64) -> (u64, Rng) {
        let number = self.count as u64 + 1;
        let mut rng = Rng::with_seed(self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ number);
        let (least, most) = self.gap_ms;
        (now + rng.u64(least..most) * 1_000_000, rng)
    }

    /// The number of faults drawn.
    pub fn count(&self) -> usize {
        self.count
    }

    /// An upper limit for the number of processes that died.
    pub fn deaths(&self) -> usize {
        let died = |(kind, count): (&FaultKind, &u64)| match kind {
            FaultKind::CrashAll | FaultKind::Outage => 5 * *count as usize,
            FaultKind::LostFiles => 2 * *count as usize,
            FaultKind::UnstableFollowers => 4 * *count as usize,
            FaultKind::Crash
            | FaultKind::Vanish
            | FaultKind::CrashInDiskCall
            | FaultKind::Kill
            | FaultKind::SilentNameServer
            | FaultKind::DiskError
            | FaultKind::ReadError
            | FaultKind::DiskFailure
            | FaultKind::Wipe
            | FaultKind::Rot
            | FaultKind::Restore
            | FaultKind::ElectionPartition
            | FaultKind::LeaderClockJump
            // Some nodes are restarted to reach their failpoint.
            | FaultKind::Halt => *count as usize,
            _ => 0,
        };
        self.fired.iter().map(died).sum::<usize>() + self.halted
    }

    /// The time of the next action.
    pub fn next_at(&self) -> u64 {
        let ends = self.steps.iter().map(|(until, _)| *until);
        let retry = self.retry.iter().map(|it| it.next_at);
        ends.chain(retry)
            .chain([self.next.0, self.triggers.next_at])
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Ends and starts the faults that are due.
    pub fn run(&mut self, world: &mut World) {
        let now = world.net.now();
        self.schedule_restarts(world);
        self.end(world, |until| until <= now);
        self.check_triggers(world);
        self.retry_fault(world);
        if now < self.next.0 {
            return;
        }
        let mut rng = self.next.1.clone();
        self.count += 1;
        let is_left_out = self.without.contains(&self.count);
        self.next = self.draw(now);
        if !is_left_out {
            self.begin(world, &mut rng);
        }
    }

    /// Ends all faults, and waits for those that end by themselves.
    pub fn end_all(&mut self, world: &mut World) {
        let left = self.last_end.saturating_sub(world.net.now());
        world.run_for(Duration::from_nanos(left));
        self.schedule_restarts(world);
        world.recovers_failed_nodes = true;
        self.end(world, |_| true);
    }

    /// Waits for the replies to CLUSTER FORGET, so that no member leaves while the final state is checked.
    pub fn finish_removals(&mut self, world: &mut World) {
        for (client, _) in std::mem::take(&mut self.forget_requests) {
            world.wait_for_line(client, Duration::from_nanos(inject::FORGET_NS_MAX));
            world.close(client);
        }
    }

    fn begin(&mut self, world: &mut World, rng: &mut Rng) {
        let total: u32 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut chosen = rng.u32(..total);
        let kind = self.weights.iter().find(|(_, weight)| {
            let is_chosen = chosen < *weight;
            chosen = chosen.saturating_sub(*weight);
            is_chosen
        });
        let Some(&(kind, _)) = kind else { return };
        let now = world.net.now();
        let any = rng.usize(world.nodes());
        let node = match rng.u32(..10) < self.leader_faults {
            true => Nemesis::leading_node(world, rng).unwrap_or(any),
            false => any,
        };
        let duration_ms = match rng.u8(..4) {
            0 => rng.u64(1..50),
            _ => rng.u64(20..self.duration_ms),
        };
        let until = now + duration_ms * 1_000_000;
        world.log(&format!("fault {}: {kind:?}", self.count));
        if !self.inject(world, rng, kind, node, until)
            && matches!(
                kind,
                FaultKind::Wipe | FaultKind::Rot | FaultKind::LostFiles
            )
        {
            self.retry = Some(Retry {
                kind,
                node,
                duration_ns: until - now,
                next_at: now + RETRY_NS,
                until: now + RETRY_NS_MAX,
                rng: rng.clone(),
            });
        }
    }

    /// Injects a fault that ends at `until`. Returns false if the state of the cluster does not allow it.
    fn inject(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
        node: usize,
        until: u64,
    ) -> bool {
        let Some(steps) = self.start_fault(world, rng, kind, node) else {
            return false;
        };
        *self.fired.entry(kind).or_default() += 1;
        let steps = steps.into_iter().map(|it| (until, it));
        self.steps.extend(steps);
        true
    }

    /// Retries the fault that was not possible before.
    fn retry_fault(&mut self, world: &mut World) {
        let now = world.net.now();
        let Some(mut retry) = self.retry.take_if(|it| it.next_at <= now) else {
            return;
        };
        retry.next_at = now + RETRY_NS;
        let until = now + retry.duration_ns;
        let is_done = self.inject(world, &mut retry.rng, retry.kind, retry.node, until);
        self.retry = Some(retry).filter(|it| !is_done && now < it.until);
    }

    /// Schedules the restart of nodes that have stopped at a failpoint.
    fn schedule_restarts(&mut self, world: &World) {
        let now = world.net.now();
        for (until, step) in &mut self.steps {
            if let Step::Armed(node, down_ns) = *step
                && !world.is_failpoint_armed(node)
            {
                self.halted += 1;
                (*until, *step) = (now + down_ns, Step::Down(node));
            }
        }
    }

    /// Restores the links, unless another partition is active; but delays this only for a limited time.
    fn restore_links(&mut self, world: &mut World) {
        let now = world.net.now();
        let since = *self.partitioned_since.get_or_insert(now);
        let is_last = !self.steps.iter().any(|(_, it)| *it == Step::Links);
        if is_last || now > since + PARTITION_DELAY_NS_MAX {
            self.partitioned_since = None;
            world.heal();
        }
    }

    fn end(&mut self, world: &mut World, is_over: impl Fn(u64) -> bool) {
        let over = self.steps.extract_if(.., |(until, _)| is_over(*until));
        let over: Vec<(u64, Step)> = over.collect();
        let is_last = is_over(u64::MAX);
        for (_, step) in over {
            match step {
                Step::Links => self.restore_links(world),
                Step::Paused(node) if world.is_paused(node) => world.resume(node),
                Step::Suspended(node) => {
                    if world.is_paused(node) {
                        world.resume(node);
                    }
                    let at = world.net.now() + RECONNECT_NS;
                    self.steps.push((at, Step::Links));
                }
                Step::SlowDisk(node) => world.slow_disk(node, None),
                Step::Full(node) => world.limit_disk(node, None),
                Step::Memory(node) => world.set_maxmemory(node, 0),
                Step::Spare(node) => world.set_spare_bytes(node, None),
                Step::ElectionTimeout(node) => world.set_election_timeout(node, 1_000),
                Step::Secret(node) => world.set_secrets(node, &["right"]),
                Step::SlowCpu(node) => world.slow_cpu(node, Duration::ZERO),
                Step::Names => world.silence_names(false),
                Step::BalancerPaused => world.pause_balancer(false),
                Step::BalancerDown => world.start_balancer(),
                Step::Close(client) => world.close(client),
                Step::Disk(node) => {
                    world.repair_disk(node);
                    world.recover(node);
                }
                Step::Down(node) => world.recover(node),
                Step::Armed(node, _) => world.disarm_failpoint(node),
                Step::Flap(_, 0) => world.heal(),
                Step::Flap(..) if is_last => world.heal(),
                Step::Flap(node, left) => {
                    match left % 2 {
                        0 => world.isolate(node),
                        _ => world.heal(),
                    }
                    let at = world.net.now() + 20_000_000 * (1 + u64::from(left));
                    self.steps.push((at, Step::Flap(node, left - 1)));
                }
                Step::Restart(_)
                | Step::Stall(_)
                | Step::IsolateLater(..)
                | Step::LoseFiles(..)
                    if is_last => {}
                Step::Stall(stall) => self.stall_follower(world, stall),
                Step::LoseFiles(lagging, seed) => self.lose_files(world, lagging, seed),
                Step::IsolateLater(node, ms) => self.isolate_node(world, node, ms),
                Step::Restart(restart) => self.restart(world, restart),
                Step::Paused(_) => {}
            }
        }
        if is_last {
            self.steps.clear();
            world.heal();
            // Some nodes may still be down: their disk has stopped them at the last moment, or they have left.
            world.nodes().for_each(|node| world.recover(node));
        }
    }
}

/// A random number of hits to ignore before a node stops.
fn passes(rng: &mut Rng) -> u64 {
    match rng.u8(..4) {
        0 => rng.u64(..30),
        _ => 0,
    }
}

/// Arms all nodes for the failpoint of the seed, starting with the bootstrap.
fn arm_all(world: &mut World, point: Point) -> Vec<(u64, Step)> {
    let mut rng = Rng::with_seed(world.plan().seed);
    let mut all = Vec::new();
    for node in world.nodes() {
        world.arm_failpoint(node, Some(point), passes(&mut rng));
        let down_ns = rng.u64(1..STOPPED_MS_MAX) * 1_000_000;
        all.push((u64::MAX, Step::Armed(node, down_ns)));
    }
    all
}
