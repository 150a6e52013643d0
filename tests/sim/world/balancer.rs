//! A balancer in front of the cluster, on a machine of its own.

use std::net::SocketAddr;
use std::time::Duration;

use marline::balance::balancer::Balancer;
use marline::balance::client::ClientFactory;
use marline::balance::loops::Common;
use marline::balance::metrics::Counters;
use marline::balance::nodes::Nodes;
use marline::balance::{upstream, watch};
use marline::client::choice::Choice;
use marline::reactor::Reactor;
use marline::reactor::limits::{Limits, ListenOptions};
use marline::reactor::timer::Nanos;
use marline::wire::decode::Value;

use super::loops::LoopBackend;
use super::troubles::{BALANCER, Trouble};
use super::{Client, World};

/// The machine of the balancer.
pub(super) struct BalancerMachine {
    /// Its loops; none while it is down.
    loops: Vec<Reactor<LoopBackend, Balancer>>,
    /// Number of the clients that have connected.
    clients: usize,
    /// Its number in the simulated network.
    pub(super) at: usize,
    is_paused: bool,
}

/// Each loop has a port of its own.
fn address(number: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9000 + number as u16))
}

impl World {
    /// Starts the balancer, with the addresses of all nodes. In half of all runs it has two loops.
    pub fn start_balancer(&mut self) {
        self.start_balancer_with(1 + self.net.random() as usize % 2);
    }

    /// Starts a balancer with so many loops. Its clients connect to them in turn.
    pub fn start_balancer_with(&mut self, loops: usize) {
        self.log("balancer: start");
        self.note(Trouble::Down(BALANCER), false);
        let backend = match &self.balancer {
            Some(machine) => self.net.restart(machine.at),
            None => self.net.node(),
        };
        let (at, session) = (backend.node(), self.net.random());
        let common = Common::new(loops, session, Choice::default());
        let backends = LoopBackend::split(backend, loops).into_iter().enumerate();
        let loops = backends.map(|(number, backend)| {
            let nodes = Nodes::new(self.nodes().map(|it| self.address(it).into()).collect());
            let mut balancer = Balancer::new(nodes, self.net.random(), &common, upstream::factory);
            // In half of these runs, the clients of spread keys move all the time.
            if self.plan().has_moves && session.is_multiple_of(2) {
                balancer.sample_keys = 1;
            }
            // In three of four runs, clients use shared connections from their first reply on.
            if session & 6 != 0 {
                balancer.sharing.rules.credit_min = 1;
            }
            let mut process = Reactor::new(backend, balancer, Limits::default());
            let options = ListenOptions::new(address(number));
            let factory = Box::new(ClientFactory::default());
            process.listen(&options, factory).unwrap();
            process.with(watch::start);
            process
        });
        self.balancer = Some(BalancerMachine {
            loops: loops.collect(),
            clients: 0,
            at,
            is_paused: false,
        });
    }

    pub fn has_balancer(&self) -> bool {
        self.balancer.is_some()
    }

    /// The state of the first loop of the running balancer.
    fn balancer(&self) -> &Balancer {
        self.balancer.as_ref().unwrap().loops[0].app()
    }

    /// The counters of the running balancer.
    pub fn balancer_counters(&self) -> &Counters {
        &self.balancer().metrics.counters
    }

    /// The node that each client of a balancer with one loop uses, in the order in which they have connected.
    pub fn nodes_of_balanced_clients(&self) -> Vec<usize> {
        let balancer = self.balancer();
        assert_eq!(balancer.siblings.loops(), 1);
        let mut clients: Vec<_> = balancer.clients.values().collect();
        clients.sort_by_key(|it| it.number);
        let keys = clients.iter().map(|it| it.upstream.unwrap());
        keys.map(|key| balancer.upstreams[key].node + 1).collect()
    }

    /// Runs for this long while the balancer takes a node for unready, although that answers.
    pub fn run_while_unready(&mut self, node: usize, time: Duration) {
        for _ in 0..time.as_millis() {
            self.balancer.as_mut().unwrap().loops[0].with(|cx| {
                let no_slots = Value::Error(Vec::new());
                (cx.app.nodes).on_report(node - 1, "marline_ready:0", &no_slots, cx.net.now());
            });
            self.run_for(Duration::from_millis(1));
        }
    }

    /// Whether the balancer runs and is not paused.
    pub fn is_balancer_running(&self) -> bool {
        let machine = self.balancer.as_ref();
        machine.is_some_and(|it| !it.loops.is_empty() && !it.is_paused)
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
            machine.loops.clear();
            self.net.crash(machine.at);
            self.log("balancer: kill");
            self.note(Trouble::Down(BALANCER), true);
        }
    }

    /// Connects a client to the balancer.
    pub fn connect_to_balancer(&mut self) -> Client {
        let machine = self.balancer.as_mut().unwrap();
        let number = machine.clients % machine.loops.len().max(1);
        machine.clients += 1;
        self.connect_to(address(number))
    }

    /// Runs a turn of the balancer if it has events. Returns when it needs the next one.
    pub(super) fn step_balancer(&mut self, now: Nanos) -> Option<Nanos> {
        let machine = self.balancer.as_mut().filter(|it| !it.is_paused)?;
        let (net, at) = (&self.net, machine.at);
        let due = |it: &mut Reactor<LoopBackend, Balancer>| match it.backend_mut().has_events() {
            true => Some(now),
            false => it.next_wake().map(|time| net.network_time_of(at, time)),
        };
        // The end of a job does not show whose it was.
        let has_events = net.has_events(at);
        for process in &mut machine.loops {
            if has_events || due(process).is_some_and(|time| time <= now) {
                assert!(process.turn(None).unwrap(), "the balancer has stopped");
            }
        }
        machine.loops.iter_mut().filter_map(due).min()
    }
}
