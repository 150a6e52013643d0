//! Nodes that are stopped at a failpoint.
//!
//! `failpoint` identifies a node by its number in the simulated network. A node may stop in a turn or in a job of one
//! of its threads. Then either its machine loses power or only the process ends, at random.

use std::io;

use marline::node::Node;
use marline::reactor::Reactor;
use marline::testing::failpoint::{self, Halted, Point};
use simulation::disk::Crash;
use simulation::net::{SimBackend, SimNet};

use super::World;

/// Runs one turn of the node with this number in the network.
pub(super) fn turn(
    process: &mut Reactor<SimBackend, Node>,
    at: usize,
) -> Result<io::Result<bool>, Halted> {
    failpoint::enter(at);
    let result = failpoint::catch(|| process.turn(None));
    failpoint::leave();
    result
}

impl World {
    /// Arms a node: it stops at this point (`None`: any point) after `passes` ignored hits, in the current process or a
    /// later one.
    pub fn arm_failpoint(&mut self, node: usize, point: Option<Point>, passes: u64) {
        let name = point.map_or("any point", Point::name);
        self.log_node(node, &format!("armed: {name} after {passes}"));
        failpoint::arm(self.machines[node - 1].at, point, passes);
    }

    /// Disarms a node.
    pub fn disarm_failpoint(&mut self, node: usize) {
        failpoint::disarm(self.machines[node - 1].at);
    }

    /// Whether a node is armed and has not stopped yet.
    pub fn is_failpoint_armed(&self, node: usize) -> bool {
        failpoint::is_armed(self.machines[node - 1].at)
    }

    /// Handles a node that has stopped at a failpoint, or has aborted.
    pub(super) fn halted(&mut self, halted: Halted) {
        let mut machines = self.machines.iter();
        let index = machines.position(|machine| machine.at == halted.node);
        let node = index.expect("only nodes of this cluster are armed") + 1;
        let Some(point) = halted.point else {
            self.machine(node).has_aborted = true;
            return self.end_failed(node, "stopped: it cannot read a value");
        };
        let chance = self.net.random();
        let (how, what) = match chance % 2 {
            0 => (Crash::Random(chance), "crash"),
            _ => (Crash::KeepAll, "kill"),
        };
        self.log_node(node, &format!("{what} at {}", point.name()));
        self.remove_process(node, how, SimNet::crash);
    }
}
