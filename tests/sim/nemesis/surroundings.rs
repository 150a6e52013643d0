//! Faults of what surrounds the nodes: the balancer, the name server, single links, the CPU, and operators.

use std::time::Duration;

use fastrand::Rng;

use super::super::world::World;
use super::super::world::troubles::BALANCER;
use super::kinds::FaultKind;
use super::{Nemesis, Step};

/// Duration of a fault that outlasts the ten seconds for which commands wait, in milliseconds.
const LONG_MS: std::ops::Range<u64> = 10_500..15_000;

/// The commands of [`FaultKind::Failover`] and of [`FaultKind::Replicas`].
const OPERATIONS: [[&str; 3]; 2] = [
    ["FAILOVER", "CLUSTER FAILOVER", "FAILOVER BALANCE"],
    [
        "CONFIG SET replicas 3",
        "CONFIG SET replicas 4",
        "CONFIG SET replicas 5",
    ],
];

impl Nemesis {
    /// Injects a fault. Returns the steps that will end it, or `None` if the state of the cluster does not allow it.
    pub(super) fn start_surrounding_fault(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
        node: usize,
    ) -> Option<Vec<Step>> {
        let others: Vec<usize> = world.nodes().filter(|&other| other != node).collect();
        let step = match kind {
            FaultKind::OneWayLink => {
                let mut ends = [node, rng.choice(others)?];
                rng.shuffle(&mut ends);
                world.cut(ends[0], ends[1]);
                Step::Links
            }
            FaultKind::LongRoundTrips => {
                world.set_round_trips(Duration::from_millis(rng.u64(100..500)));
                Step::Links
            }
            FaultKind::SlowCpu => {
                let most_us = [5, 50, 500][rng.usize(..3)];
                world.slow_cpu(node, Duration::from_micros(most_us));
                Step::SlowCpu(node)
            }
            FaultKind::Eviction => {
                let hits_all = rng.bool();
                let nodes: Vec<usize> =
                    world.nodes().filter(|&it| hits_all || it == node).collect();
                for &node in &nodes {
                    let used = world
                        .node(node)
                        .map(|it| it.engine.keyspace.dataset_bytes());
                    let bytes = used.unwrap_or(0).saturating_sub(rng.usize(..1_000));
                    world.set_maxmemory(node, bytes.max(1));
                }
                return Some(nodes.into_iter().map(Step::Memory).collect());
            }
            FaultKind::Failover | FaultKind::Replicas => {
                let text = OPERATIONS[usize::from(kind == FaultKind::Replicas)][rng.usize(..3)];
                world.log_node(node, text);
                let client = world.connect(node);
                world.send(client, text);
                Step::Close(client)
            }
            FaultKind::Outage | FaultKind::SilentNameServer => {
                return self.start_long_fault(world, rng, kind, node);
            }
            FaultKind::BalancerPause if world.is_balancer_running() => {
                world.pause_balancer(true);
                Step::BalancerPaused
            }
            FaultKind::BalancerKill if world.is_balancer_running() => {
                world.stop_balancer();
                Step::BalancerDown
            }
            FaultKind::BalancerLinks => {
                let hits_all = rng.u8(..4) == 0;
                let how = rng.u8(..5);
                let time = Duration::from_millis(rng.u64(20..self.duration_ms));
                for node in world.nodes().filter(|&it| hits_all || it == node) {
                    match how {
                        0 => world.cut(BALANCER, node),
                        1 => world.cut(node, BALANCER),
                        2 => world.partition(BALANCER, node),
                        3 => world.reset_connections(BALANCER, node),
                        _ => world.clog(BALANCER, node, time),
                    }
                }
                self.note_self_ending(world, time);
                Step::Links
            }
            _ => return None,
        };
        Some(vec![step])
    }

    /// Kills a majority, or kills one node while the name server is silent. Each happens once in a run at most, because
    /// little else can be tested meanwhile.
    fn start_long_fault(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        kind: FaultKind,
        node: usize,
    ) -> Option<Vec<Step>> {
        if self.fired.contains_key(&kind) {
            return None;
        }
        let until = world.net.now() + rng.u64(LONG_MS) * 1_000_000;
        let is_outage = kind == FaultKind::Outage;
        if !is_outage {
            world.silence_names(true);
            self.steps.push((until, Step::Names));
        }
        let spared = Some(node).filter(|_| world.nodes().count() > 1);
        let is_hit = |&it: &usize| {
            if is_outage {
                Some(it) != spared
            } else {
                it == node
            }
        };
        for node in world.nodes().filter(is_hit) {
            if world.is_up(node) && !world.is_paused(node) {
                world.kill(node);
                self.steps.push((until, Step::Down(node)));
            }
        }
        // The next fault would hide the effect.
        self.next.0 = until;
        Some(Vec::new())
    }
}
