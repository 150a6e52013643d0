//! An acknowledged change of the catalog holds for every later command on every node.
//!
//! ```text
//!   ACL SETUSER d3 ─▶ d3 logs in on every node ─▶ ACL DELUSER d3        ─▶ each connection sends SET leak3
//!   FUNCTION LOAD f4, which sets its key       ─▶ FUNCTION LOAD REPLACE ─▶ each connection sends FCALL f4 1 leak4
//! ```
//!
//! These probes also go to nodes that are paused or cut off, and stay there. None may succeed, and none of their keys
//! may exist in the end: a write can take effect although its connection is closed before the reply.

use std::collections::BTreeSet;

use super::super::world::{Client, World};
use super::TIMEOUT_NS;

/// Number of users and functions together.
const ROUNDS_MAX: usize = 6;
/// Longest time between the logins and the withdrawal, in nanoseconds. Faults begin meanwhile.
const PAUSE_NS: u64 = 4_000_000_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Idle,
    /// The administrator waits for the reply to the first change.
    Create,
    /// The second change is sent, or sent again, at this time.
    Pause(u64),
    /// The administrator waits for the reply to the second change.
    Withdraw,
}

/// A connection to one node.
struct Probe {
    round: usize,
    node: usize,
    client: Client,
}

/// The administrator, and the connections that try what it has withdrawn.
#[derive(Default)]
pub struct Withdrawals {
    step: Step,
    /// Odd rounds have a user, even ones a function.
    round: usize,
    /// The connection of the administrator, and when it has sent its command.
    administrator: Option<(Client, u64)>,
    /// The connections that wait for the withdrawal.
    ready: Vec<Probe>,
    /// Those that have sent their command.
    sent: Vec<Probe>,
    /// The rounds whose keys must not exist.
    probed: BTreeSet<usize>,
}

impl Withdrawals {
    /// Processes all replies that have arrived, and sends what is due.
    pub fn run(&mut self, world: &mut World) {
        self.receive(world);
        let (now, round) = (world.net.now(), self.round);
        match self.step {
            Step::Idle if round < ROUNDS_MAX => {
                self.round += 1;
                self.send(world, Step::Create);
            }
            Step::Pause(until) if now >= until => self.send(world, Step::Withdraw),
            Step::Idle | Step::Pause(_) => {}
            Step::Create | Step::Withdraw => match (self.step, self.is_acknowledged(world)) {
                (_, None) => {}
                // A creation with an unknown outcome may follow the withdrawal.
                (Step::Create, Some(false)) => self.step = Step::Idle,
                (Step::Create, Some(true)) => {
                    self.log_in(world);
                    self.step = Step::Pause(now + world.net.random() % PAUSE_NS);
                }
                (_, Some(false)) => self.step = Step::Pause(now + PAUSE_NS / 8),
                (_, Some(true)) => {
                    self.probe(world);
                    self.step = Step::Idle;
                }
            },
        }
    }

    fn has_user(&self) -> bool {
        self.round % 2 == 1
    }

    /// Sends the change of a step to a running node, if there is one.
    fn send(&mut self, world: &mut World, step: Step) {
        let round = self.round;
        let library = |body: &str| {
            let code = format!("redis.register_function('f{round}', function(keys) {body} end)");
            format!(r##"FUNCTION LOAD REPLACE "#!lua name=f{round}\n{code}""##)
        };
        let command = match (self.has_user(), step == Step::Create) {
            (true, true) => format!("ACL SETUSER d{round} on nopass ~* +@all"),
            (true, false) => format!("ACL DELUSER d{round}"),
            (false, true) => library("return redis.call('SET', keys[1], 'old function')"),
            (false, false) => library("return 'new'"),
        };
        let mut nodes = world.members();
        nodes.retain(|&node| !world.is_paused(node) && !world.has_hidden_pause(node));
        if let Some(&node) = nodes.get(world.net.random() as usize % nodes.len().max(1)) {
            let client = world.connect(node);
            world.send(client, &command);
            (self.step, self.administrator) = (step, Some((client, world.net.now())));
        }
    }

    /// Whether the change has succeeded; `None` while its reply may still arrive.
    fn is_acknowledged(&mut self, world: &mut World) -> Option<bool> {
        let (client, since) = self.administrator?;
        let reply = world.line(client);
        if reply.is_none() && !world.is_closed(client) && world.net.now() - since < TIMEOUT_NS {
            return None;
        }
        world.close(client);
        self.administrator = None;
        Some(reply.is_some_and(|reply| !reply.starts_with('-')))
    }

    fn log_in(&mut self, world: &mut World) {
        for node in world.members() {
            let (round, client) = (self.round, world.connect(node));
            if self.has_user() {
                world.send(client, &format!("AUTH d{round} x"));
            }
            self.ready.push(Probe {
                round,
                node,
                client,
            });
        }
    }

    /// Tries the withdrawn user or function on each connection that has logged in.
    fn probe(&mut self, world: &mut World) {
        let round = self.round;
        let command = match self.has_user() {
            true => format!("SET leak{round} 'deleted user'"),
            false => format!("FCALL f{round} 1 leak{round}"),
        };
        self.probed.insert(round);
        for probe in std::mem::take(&mut self.ready) {
            if self.has_user() && world.line(probe.client).is_none_or(|reply| reply != "OK") {
                world.close(probe.client);
                continue;
            }
            world.log_node(probe.node, &format!("receives {command}"));
            world.send(probe.client, &command);
            self.sent.push(probe);
        }
    }

    fn receive(&mut self, world: &mut World) {
        for probe in std::mem::take(&mut self.sent) {
            let (round, node) = (probe.round, probe.node);
            if world.has_hidden_pause(node) {
                self.probed.remove(&round);
            }
            let reply = world.line(probe.client);
            assert!(
                reply.as_deref() != Some("OK") || !self.probed.contains(&round),
                "node {node} has written leak{round} with a user or function that was withdrawn"
            );
            match reply.is_some() || world.is_closed(probe.client) {
                true => world.close(probe.client),
                false => self.sent.push(probe),
            }
        }
    }

    /// Checks that no probe has written its key.
    pub fn check(&mut self, world: &mut World) {
        self.receive(world);
        let probes = self.ready.drain(..).chain(self.sent.drain(..));
        let administrator = self.administrator.take().map(|(client, _)| client);
        for client in probes.map(|probe| probe.client).chain(administrator) {
            world.close(client);
        }
        let node = world.members()[0];
        for round in &self.probed {
            let value = world.request(node, &format!("GET leak{round}"));
            assert_eq!(value, "(nil)", "leak{round} was written after a withdrawal");
        }
    }
}
