//! A balancer in front of the cluster, on a machine of its own whose links never fail.

use std::net::SocketAddr;

use marline::balance::balancer::Balancer;
use marline::balance::client::ClientFactory;
use marline::balance::nodes::Nodes;
use marline::balance::{upstream, watch};
use marline::reactor::Reactor;

use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::timer::Nanos;
use simulation::net::SimBackend;

use super::{Client, World};

/// The process of the balancer, and its number in the simulated network.
pub(super) type BalancerMachine = (Reactor<SimBackend, Balancer>, usize);

fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9000))
}

impl World {
    /// Starts the balancer, with the addresses of the first nodes.
    pub fn start_balancer(&mut self) {
        let addresses = (1..=self.plan.nodes).map(|node| self.address(node).into());
        let (nodes, backend) = (Nodes::new(addresses.collect()), self.net.node());
        let (at, session) = (backend.node(), self.net.random());
        let balancer = Balancer::new(nodes, session, upstream::factory);
        let mut process = Reactor::new(backend, balancer, Limits::default());
        let options = ListenOptions::new(address());
        let factory = Box::new(ClientFactory::default());
        process.listen(&options, factory).unwrap();

        process.with(watch::start);
        self.balancer = Some((process, at));
    }

    /// Ends the process of the balancer.
    pub fn stop_balancer(&mut self) {
        if let Some((_, at)) = self.balancer.take() {
            self.net.crash(at);
        }
    }

    /// Connects a client to the balancer.
    pub fn connect_to_balancer(&mut self) -> Client {
        self.connect_to(address())
    }

    /// Runs a turn of the balancer if it has events. Returns when it needs the next one.
    pub(super) fn step_balancer(&mut self, now: Nanos) -> Option<Nanos> {
        let (process, at) = self.balancer.as_mut()?;
        let due = |time: Option<Nanos>| time.map(|time| self.net.network_time_of(*at, time));
        if self.net.has_events(*at) || due(process.next_wake()).is_some_and(|time| time <= now) {
            assert!(process.turn(None).unwrap(), "the balancer has stopped");
        }
        due(process.next_wake())
    }
}
