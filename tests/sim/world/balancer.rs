//! A balancer in front of the cluster, on a machine of its own.

use std::net::SocketAddr;

use marline::balance::balancer::Balancer;
use marline::balance::client::ClientFactory;
use marline::balance::nodes::Nodes;
use marline::balance::{upstream, watch};
use marline::reactor::Reactor;

use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::timer::Nanos;
use simulation::net::SimBackend;

use super::troubles::{BALANCER, Trouble};
use super::{Client, World};

/// The machine of the balancer.
pub(super) struct BalancerMachine {
    process: Option<Reactor<SimBackend, Balancer>>,
    /// Its number in the simulated network.
    pub(super) at: usize,
    is_paused: bool,
}

fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9000))
}

impl World {
    /// Starts the balancer, with the addresses of all nodes.
    pub fn start_balancer(&mut self) {
        self.log("balancer: start");
        self.note(Trouble::Down(BALANCER), false);
        let addresses = self.nodes().map(|node| self.address(node).into());
        let backend = match &self.balancer {
            Some(machine) => self.net.restart(machine.at),
            None => self.net.node(),
        };
        let nodes = Nodes::new(addresses.collect());
        let (at, session) = (backend.node(), self.net.random());
        let mut balancer = Balancer::new(nodes, session, upstream::factory);
        // In half of these runs, the clients of spread keys move all the time.
        if self.plan().has_moves && session.is_multiple_of(2) {
            balancer.sample_keys = 1;
        }
        // In half of all runs, their single commands go to the leaders from the start.
        if session & 2 == 0 {
            (balancer.direct.streak_min, balancer.direct.detours_min) = (1, 1);
        }
        let mut process = Reactor::new(backend, balancer, Limits::default());
        let options = ListenOptions::new(address());
        let factory = Box::new(ClientFactory::default());
        process.listen(&options, factory).unwrap();

        process.with(watch::start);
        self.balancer = Some(BalancerMachine {
            process: Some(process),
            at,
            is_paused: false,
        });
    }

    pub fn has_balancer(&self) -> bool {
        self.balancer.is_some()
    }

    /// The state of the running balancer.
    pub fn balancer(&self) -> &Balancer {
        let machine = self.balancer.as_ref().unwrap();
        machine.process.as_ref().unwrap().app()
    }

    /// The node that each client of the balancer uses, in the order in which they have connected.
    pub fn nodes_of_balanced_clients(&self) -> Vec<usize> {
        let balancer = self.balancer();
        let mut clients: Vec<_> = balancer.clients.values().collect();
        clients.sort_by_key(|it| it.number);
        let keys = clients
            .iter()
            .map(|it| it.direct.home().or(it.upstream).unwrap());
        keys.map(|key| balancer.upstreams[key].node + 1).collect()
    }

    /// Whether the balancer runs and is not paused.
    pub fn is_balancer_running(&self) -> bool {
        let machine = self.balancer.as_ref();
        machine.is_some_and(|it| it.process.is_some() && !it.is_paused)
    }

    /// Pauses or resumes the balancer.
    pub fn pause_balancer(&mut self, is_paused: bool) {
        self.log(["balancer: resume", "balancer: pause"][usize::from(is_paused)]);
        self.note(Trouble::Paused(BALANCER), is_paused);
        let machine = self.balancer.as_mut().unwrap();
        machine.is_paused = is_paused;
        match is_paused {
            true => self.net.pause(machine.at),
            false => self.net.resume(machine.at),
        }
    }

    /// Ends the process of the balancer.
    pub fn stop_balancer(&mut self) {
        if let Some(machine) = &mut self.balancer {
            machine.process = None;
            self.net.crash(machine.at);
            self.log("balancer: kill");
            self.note(Trouble::Down(BALANCER), true);
        }
    }

    /// Connects a client to the balancer.
    pub fn connect_to_balancer(&mut self) -> Client {
        self.connect_to(address())
    }

    /// Runs a turn of the balancer if it has events. Returns when it needs the next one.
    pub(super) fn step_balancer(&mut self, now: Nanos) -> Option<Nanos> {
        let machine = self.balancer.as_mut().filter(|it| !it.is_paused)?;
        let (process, at) = (machine.process.as_mut()?, &machine.at);
        let due = |time: Option<Nanos>| time.map(|time| self.net.network_time_of(*at, time));
        if self.net.has_events(*at) || due(process.next_wake()).is_some_and(|time| time <= now) {
            assert!(process.turn(None).unwrap(), "the balancer has stopped");
        }
        due(process.next_wake())
    }
}
