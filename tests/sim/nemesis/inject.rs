//! The injection of each kind of fault.

use std::time::Duration;

use fastrand::Rng;
use marline::testing::failpoint::Point;
use simulation::disk::Fault;
use simulation::disk::rot::Rot;
use simulation::failpoints;

use super::super::world::World;
use super::kinds::FaultKind;
use super::{Nemesis, Step, passes};

/// Timeout of CLUSTER FORGET, in nanoseconds.
pub(super) const FORGET_NS_MAX: u64 = 10_000_000_000;
/// How long a node stays armed if it does not reach its failpoint, in milliseconds.
const ARMED_MS_MAX: u64 = 15_000;
/// Largest drift of a monotonic clock. Leases allow for 5 % between two clocks.
const DRIFT_PERCENT_MAX: i32 = 2;

impl Nemesis {
    /// Injects a fault. Returns the steps that will end it, or `None` if the state of the cluster does not allow it.
    pub(super) fn start_fault(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
        node: usize,
    ) -> Option<Vec<Step>> {
        let is_healthy = world.is_up(node) && !world.is_paused(node);
        if kind.needs_running_node() && !is_healthy {
            return None;
        }
        match kind {
            FaultKind::Crash => world.crash(node),
            FaultKind::Vanish => world.vanish(node),
            FaultKind::Kill => world.kill(node),
            FaultKind::CrashAll => {
                let up: Vec<usize> = world.nodes().filter(|&node| world.is_up(node)).collect();
                up.iter().for_each(|&node| world.crash(node));
                return Some(up.into_iter().map(Step::Down).collect());
            }
            FaultKind::Pause => {
                world.pause(node);
                return Some(vec![Step::Paused(node)]);
            }
            FaultKind::StalledTurn => {
                let time = Duration::from_millis(rng.u64(1..self.duration_ms));
                let left = world.stall_turn(node, time);
                self.note_self_ending(world, left);
                return Some(Vec::new());
            }
            FaultKind::Suspend => {
                world.isolate(node);
                world.suspend(node);
                return Some(vec![Step::Suspended(node)]);
            }
            FaultKind::WrongSecret => {
                world.set_secrets(node, &["wrong"]);
                return Some(vec![Step::Secret(node)]);
            }
            FaultKind::MemoryFull => {
                let hits_all = rng.bool();
                let nodes: Vec<usize> =
                    world.nodes().filter(|&it| hits_all || it == node).collect();
                if world.plan().has_shortages {
                    for &node in &nodes {
                        world.set_spare_bytes(node, Some(1 << rng.u32(..14)));
                    }
                    return Some(nodes.into_iter().map(Step::Spare).collect());
                }
                nodes.iter().for_each(|&node| world.set_maxmemory(node, 1));
                return Some(nodes.into_iter().map(Step::Memory).collect());
            }
            FaultKind::ElectionTimeout => return Some(change_timeouts(world, rng)),
            FaultKind::Halt => {
                self.arm_node(world, rng, node);
                return Some(Vec::new());
            }
            FaultKind::ClockDrift => {
                world.set_clock_drift(node, rng.i32(-DRIFT_PERCENT_MAX..=DRIFT_PERCENT_MAX));
                return Some(Vec::new());
            }
            FaultKind::ClockJump => {
                let wrong = 1 + world.plan().seed as usize % world.nodes().count();
                let most_ms = [1, 5_000, 10_000_000][rng.usize(..3)];
                world.set_clock(wrong, rng.i64(0..most_ms));
                return Some(Vec::new());
            }
            FaultKind::OneWayLink
            | FaultKind::LongRoundTrips
            | FaultKind::SlowCpu
            | FaultKind::Eviction
            | FaultKind::Failover
            | FaultKind::Replicas
            | FaultKind::Outage
            | FaultKind::SilentNameServer
            | FaultKind::BalancerPause
            | FaultKind::BalancerKill
            | FaultKind::BalancerLinks => {
                return self.start_surrounding_fault(world, rng, kind, node);
            }
            _ => return self.start_disk_fault(world, rng, kind, node),
        }
        Some(vec![Step::Down(node)])
    }

    fn start_disk_fault(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
        node: usize,
    ) -> Option<Vec<Step>> {
        let step = match kind {
            FaultKind::SlowDisk => {
                let most = Duration::from_millis(rng.u64(20..400));
                world.slow_disk(node, Some(most));
                Step::SlowDisk(node)
            }
            FaultKind::StallDisk => {
                let time = Duration::from_millis(rng.u64(100..self.duration_ms));
                world.stall_disk(node, time);
                self.note_self_ending(world, time);
                return Some(Vec::new());
            }
            FaultKind::DiskError | FaultKind::DiskFailure => {
                let is_sticky = kind == FaultKind::DiskFailure;
                world.fail_disk(node, rng.u64(..12), Fault::Eio, is_sticky);
                Step::Disk(node)
            }
            FaultKind::ReadError => {
                world.fail_read(node, rng.u64(..12));
                Step::Disk(node)
            }
            FaultKind::CrashInDiskCall => {
                world.crash_in_disk_call(node, rng.u64(..12));
                Step::Disk(node)
            }
            FaultKind::DiskFull => {
                world.limit_disk(node, Some(rng.u64(..20_000)));
                Step::Full(node)
            }
            FaultKind::Wipe => {
                let node = expendable_node(world, rng)?;
                world.wipe(node);
                world.start(node);
                return Some(Vec::new());
            }
            FaultKind::Rot => Step::Down(corrupt(world, rng)?),
            FaultKind::LostFiles => return self.begin_lag(world, rng),
            FaultKind::Restore => Step::Down(self.restore_backup(world, rng)?),
            _ => return self.start_link_fault(world, rng, kind, node),
        };
        Some(vec![step])
    }

    fn start_link_fault(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
        node: usize,
    ) -> Option<Vec<Step>> {
        match kind {
            FaultKind::SlowLinks => {
                let most = Duration::from_millis(rng.u64(1..150));
                let loss = rng.u8(..30);
                for (from, to) in links_of(world, node) {
                    world.delay_link(from, to, most, loss);
                }
            }
            FaultKind::Partition if rng.bool() => {
                // From one other node only.
                let others = world.nodes().filter(|&other| other != node);
                let other = rng.choice(others.collect::<Vec<_>>())?;
                world.partition(node, other);
            }
            FaultKind::Partition => block_links(world, node, rng.u8(1..4)),
            FaultKind::Split => {
                let sides: Vec<bool> = world.nodes().map(|_| rng.bool()).collect();
                for node in world.nodes() {
                    let links = links_of(world, node).into_iter();
                    links
                        .filter(|(from, to)| sides[from - 1] != sides[to - 1])
                        .for_each(|(from, to)| world.cut(from, to));
                }
            }
            FaultKind::FlapLinks => {
                block_links(world, node, rng.u8(1..4));
                let at = world.net.now() + rng.u64(20..300) * 1_000_000;
                self.steps.push((at, Step::Flap(node, rng.u32(3..12))));
                return Some(Vec::new());
            }
            FaultKind::ClogLinks => {
                let most = Duration::from_millis(rng.u64(20..self.duration_ms));
                for (from, to) in links_of(world, node) {
                    if rng.bool() {
                        world.clog(from, to, most);
                    }
                }
                self.note_self_ending(world, most);
                return Some(Vec::new());
            }
            FaultKind::ResetConnections => {
                for other in world.nodes().filter(|&other| other != node) {
                    world.reset_connections(node, other);
                }
                return Some(Vec::new());
            }
            _ => {
                return self
                    .start_cluster_fault(world, rng, kind)
                    .map(|()| Vec::new());
            }
        }
        Some(vec![Step::Links])
    }

    fn start_cluster_fault(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
    ) -> Option<()> {
        match kind {
            FaultKind::Join => {
                let node = rng.choice(self.joinable_nodes(world))?;
                world.wipe(node);
                world.join_on_start(node);
                world.start(node);
                Some(())
            }
            FaultKind::Leave => self.forget_member(world, rng),
            FaultKind::IsolateLeader => self.isolate_leader(world, rng),
            FaultKind::UnstableFollowers => self.unstable_followers(world, rng),
            FaultKind::StalledFollower => self.stalled_follower(world, rng),
            FaultKind::LeaderClockJump => self.leader_clock_jump(world, rng),
            _ => panic!("{kind:?} is triggered, not drawn"),
        }
    }

    /// Copies the disk of a member, or replaces a disk by the copy of an earlier call and returns its node.
    fn restore_backup(&mut self, world: &mut World, rng: &mut Rng) -> Option<usize> {
        let Some((node, number, backup)) = self.backup.take() else {
            let node = rng.choice(world.members())?;
            let number = number_of(world, node);
            self.backup = Some((node, number, world.back_up(node)));
            return None;
        };
        let is_same_member = number.is_some() && number_of(world, node) == number;
        expendable_node(world, rng).filter(|_| replicas_are_equal(world) && is_same_member)?;
        world.crash(node);
        world.restore(node, &backup);
        Some(node)
    }

    /// Arms a node for a limited time. For points that are only reached at a start, the node is restarted.
    fn arm_node(&mut self, world: &mut World, rng: &mut Rng, node: usize) {
        let drawn = Point::ALL[rng.usize(..Point::ALL.len())];
        let (point, passes) = match rng.u8(..4) {
            0 => (None, rng.u64(..200)),
            1 => (Some(drawn), passes(rng)),
            _ => (Some(self.failpoint.unwrap_or(drawn)), passes(rng)),
        };
        world.arm_failpoint(node, point, passes);
        if point.is_some_and(failpoints::is_at_start) || rng.u8(..6) == 0 {
            world.kill(node);
            world.start(node);
        }
        let down_ns = rng.u64(1..self.duration_ms) * 1_000_000;
        let until = world.net.now() + rng.u64(1_000..ARMED_MS_MAX) * 1_000_000;
        self.steps.push((until, Step::Armed(node, down_ns)));
    }

    /// Notes a fault that ends by itself after this time.
    pub(super) fn note_self_ending(&mut self, world: &World, time: Duration) {
        let end = world.net.now() + time.as_nanos() as u64;
        self.last_end = self.last_end.max(end);
    }

    /// Nodes that are not members and will not be restarted by the end of a fault.
    fn joinable_nodes(&self, world: &World) -> Vec<usize> {
        let members = world.members();
        let is_down = |node: usize| {
            let mut steps = self.steps.iter().map(|(_, step)| *step);
            steps.any(|it| it == Step::Down(node) || it == Step::Disk(node))
        };
        let is_joinable =
            |node: &usize| !members.contains(node) && !is_down(*node) && !world.is_in_map(*node);
        world.nodes().filter(is_joinable).collect()
    }

    /// Requests that a member leaves. At least three stay, of which one may have to be wiped because of its corrupted
    /// disk.
    fn forget_member(&mut self, world: &mut World, rng: &mut Rng) -> Option<()> {
        let now = world.net.now();
        self.forget_requests.retain(|&(client, since)| {
            let is_done = world.line(client).is_some()
                || world.is_closed(client)
                || now > since + FORGET_NS_MAX;
            if is_done {
                world.close(client);
            }
            !is_done
        });
        let map = world.map()?;
        let staying = map.active_nodes();
        let node = rng.choice(world.members())?;
        let pending = self.forget_requests.len();
        let number = rng
            .choice(&staying)
            .filter(|_| staying.len() > 3 + pending)?;
        let text = format!("CLUSTER FORGET {number}");
        world.log_node(node, &text);
        let client = world.connect(node);
        world.send(client, &text);
        self.forget_requests.push((client, now));
        Some(())
    }
}

/// Gives most nodes another election timeout. In half of all cases the leader of a shard keeps its longer one, and
/// loses its followers.
fn change_timeouts(world: &mut World, rng: &mut Rng) -> Vec<Step> {
    let leader = Nemesis::leading_node(world, rng).filter(|_| rng.bool());
    let mut steps = Vec::new();
    for node in world.nodes().filter(|&node| Some(node) != leader) {
        if let Some(ms) = [None, Some(300), Some(300), Some(450), Some(2_000)][rng.usize(..5)] {
            world.set_election_timeout(node, ms);
            steps.push(Step::ElectionTimeout(node));
        }
    }
    if let Some(leader) = leader {
        world.isolate(leader);
        steps.push(Step::Links);
    }
    steps
}

/// The links of a node, in both directions.
fn links_of(world: &World, node: usize) -> Vec<(usize, usize)> {
    let others = world.nodes().filter(|&other| other != node);
    let both = others.flat_map(|other| [(node, other), (other, node)]);
    both.collect()
}

/// Blocks the links of a node: bit 0 the incoming ones, bit 1 the outgoing ones.
fn block_links(world: &mut World, node: usize, directions: u8) {
    for (from, to) in links_of(world, node) {
        if directions & (1 << u8::from(from == node)) != 0 {
            world.cut(from, to);
        }
    }
}

/// The number of a node in the cluster.
pub(super) fn number_of(world: &World, node: usize) -> Option<u32> {
    let (map, number) = world.node(node)?.cluster.place()?;
    map.nodes.contains_key(&number).then_some(number)
}

/// Returns a node that may lose its disk: all others have its data, and no other disk is corrupted.
pub(super) fn expendable_node(world: &World, rng: &mut Rng) -> Option<usize> {
    let members = world.members();
    let map = world.map()?;
    let is_allowed = members.len() >= 3
        && map.nodes.len() == members.len()
        && world.placement_error().is_none()
        && !world.nodes().any(|node| world.has_rot(node));
    rng.choice(members).filter(|_| is_allowed)
}

/// Corrupts a file of a node, which is returned. A value file is damaged while the node runs; otherwise it is killed.
fn corrupt(world: &mut World, rng: &mut Rng) -> Option<usize> {
    let node = expendable_node(world, rng).filter(|_| replicas_are_equal(world))?;
    let kind = match rng.bool() {
        true => Rot::Bit,
        false => Rot::ALL[rng.usize(..Rot::ALL.len())],
    };
    let has_values = world.files(node).keys().any(|it| it.starts_with("values-"));
    let prefixes = ["", "wal-", "values-", "values-"];
    let prefix = prefixes[rng.usize(..if has_values { 4 } else { 2 })];
    if prefix != "values-" {
        world.kill(node);
    }
    world.rot(node, kind, prefix, rng);
    Some(node)
}

/// Whether all replicas have the same entries. Then one may lose some without any other needing them.
fn replicas_are_equal(world: &World) -> bool {
    let mut shards = world.shards().into_iter();
    shards.all(|shard| world.replica_difference(shard).is_none())
}
