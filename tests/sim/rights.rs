//! An administrator grants and withdraws rights while nodes fail.
//!
//! ```text
//!   grant ACL SETUSER u7 … ─▶ u7 connects to the same node, and reads ─▶ withdraw ACL SETUSER u7 -get ─▶ u7 is denied
//! ```
//!
//! - A right that was withdrawn on a node is denied there at once: in a command, and in the EXEC of a command that was
//!   queued before.
//! - [`withdrawals`] checks the same on all other nodes, for deleted users and replaced functions.
//! - In the end, every acknowledged change holds on every node.
//!
//! A change without a reply may be applied later. The test never uses that user again, except to withdraw its right.

mod withdrawals;

use std::collections::BTreeMap;
use std::time::Duration;

use super::world::{Client, World};
use withdrawals::Withdrawals;

/// Number of users. Each changes the cluster map twice, which is more than administrators do in this time.
const USERS_MAX: usize = 5;
/// Longest time between two users, in nanoseconds.
const PAUSE_NS: u64 = 3_000_000_000;
/// Nanoseconds after which a connection without a reply counts as lost: its node may have disappeared.
const TIMEOUT_NS: u64 = 15_000_000_000;
/// How long nodes may take to get the last map, after all faults have ended.
const SPREAD: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The next user can be created.
    Idle,
    /// The administrator waits for the reply to the first change.
    Grant,
    /// The user waits for so many replies to its first commands.
    Use(usize),
    /// The administrator waits for the reply to the second change.
    Withdraw,
    /// The second change is repeated, possibly on another node.
    Repeat,
    /// The user waits for an error.
    Denied,
}

/// The administrator, and one user at a time.
pub struct Rights {
    step: Step,
    /// When the step began.
    since: u64,
    /// When the next user is created.
    next_at: u64,
    /// Number of the user.
    number: usize,
    administrator: Option<Client>,
    /// The connection of the user, to the same node.
    user: Option<Client>,
    /// Whether the right of each user was withdrawn. Both are acknowledged.
    acknowledged: BTreeMap<usize, bool>,
    withdrawals: Withdrawals,
}

impl Default for Rights {
    fn default() -> Rights {
        Rights {
            step: Step::Idle,
            since: 0,
            next_at: 0,
            number: 0,
            administrator: None,
            user: None,
            acknowledged: BTreeMap::new(),
            withdrawals: Withdrawals::default(),
        }
    }
}

impl Rights {
    /// Processes all replies that have arrived.
    pub fn run(&mut self, world: &mut World) {
        self.withdrawals.run(world);
        while self.step != Step::Idle || self.number < USERS_MAX {
            let step = self.step;
            if step == Step::Idle && world.net.now() < self.next_at {
                return;
            }
            if matches!(step, Step::Idle | Step::Repeat) && !self.connect(world) {
                return;
            }
            let client = match step {
                Step::Idle => {
                    self.number += 1;
                    self.next_at = world.net.now() + world.net.random() % PAUSE_NS;
                    let rules = format!("ACL SETUSER u{} on nopass ~* +@all", self.number);
                    self.send_as_administrator(world, &rules);
                    self.enter(world, Step::Grant);
                    continue;
                }
                Step::Repeat => {
                    // The new connection has not authenticated as the user.
                    self.user
                        .take()
                        .into_iter()
                        .for_each(|user| world.close(user));
                    self.withdraw(world);
                    continue;
                }
                Step::Grant | Step::Withdraw => self.administrator,
                Step::Use(_) | Step::Denied => self.user,
            };
            let reply = client.and_then(|client| world.line(client));
            let is_lost = client.is_none_or(|client| world.is_closed(client))
                || world.net.now() - self.since > TIMEOUT_NS;
            match reply {
                Some(reply) => self.on_reply(world, &reply),
                None if is_lost => return self.on_no_reply(world),
                None => return,
            }
        }
    }

    fn enter(&mut self, world: &World, step: Step) {
        (self.step, self.since) = (step, world.net.now());
    }

    /// Connects the administrator to a running node. Returns false if there is none.
    fn connect(&mut self, world: &mut World) -> bool {
        self.disconnect(world);
        let nodes = world.members();
        let node = nodes.get(world.net.random() as usize % nodes.len().max(1));
        self.administrator = node.map(|&node| world.connect(node));
        self.user = node.map(|&node| world.connect(node));
        node.is_some()
    }

    fn disconnect(&mut self, world: &mut World) {
        for client in [self.administrator.take(), self.user.take()] {
            client.into_iter().for_each(|client| world.close(client));
        }
    }

    fn send_as_administrator(&self, world: &mut World, text: &str) {
        if let Some(client) = self.administrator {
            world.send(client, text);
        }
    }

    /// Whether the user begins a transaction before its right is withdrawn.
    fn queues(&self) -> bool {
        self.number.is_multiple_of(2)
    }

    fn withdraw(&mut self, world: &mut World) {
        let rules = format!("ACL SETUSER u{} -get", self.number);
        self.send_as_administrator(world, &rules);
        self.enter(world, Step::Withdraw);
    }

    fn on_reply(&mut self, world: &mut World, reply: &str) {
        let (number, queues) = (self.number, self.queues());
        let is_denied = reply.contains("NOPERM") || reply.contains("NOAUTH");
        match self.step {
            Step::Idle | Step::Repeat => {}
            Step::Grant if reply != "OK" => self.enter(world, Step::Idle),
            Step::Grant => {
                self.acknowledged.insert(number, false);
                let transaction: &[&str] = if queues { &["MULTI"] } else { &[] };
                let login = format!("AUTH u{number} x");
                let commands = [&[login.as_str()], transaction, &["GET k"]].concat();
                if let Some(user) = self.user {
                    commands.iter().for_each(|text| world.send(user, text));
                }
                self.enter(world, Step::Use(commands.len()));
            }
            Step::Use(left) => {
                assert!(!is_denied, "u{number} was denied what it may do: {reply}");
                match left {
                    1 => self.withdraw(world),
                    _ => self.enter(world, Step::Use(left - 1)),
                }
            }
            Step::Withdraw if reply != "OK" => self.on_no_reply(world),
            Step::Withdraw => {
                self.acknowledged.insert(number, true);
                if let Some(user) = self.user {
                    world.send(user, if queues { "EXEC" } else { "GET k" });
                }
                self.enter(world, Step::Denied);
            }
            Step::Denied => {
                let expected = if queues { "-EXECABORT" } else { "-NOPERM" };
                // Without a lease on the catalog, the node rejects the command before it checks any right.
                let has_no_lease =
                    reply.starts_with("-CLUSTERDOWN") && reply.ends_with("not executed");
                assert!(
                    reply.starts_with(expected) || has_no_lease,
                    "u{number} has used a right that was withdrawn: {reply}"
                );
                self.enter(world, Step::Idle);
            }
        }
    }

    /// The connection is lost, or the node has rejected the change.
    fn on_no_reply(&mut self, world: &mut World) {
        match self.step {
            Step::Idle | Step::Grant | Step::Denied => self.enter(world, Step::Idle),
            Step::Use(_) | Step::Withdraw | Step::Repeat => self.enter(world, Step::Repeat),
        }
    }

    /// Checks that every acknowledged change holds on every node.
    pub fn check(&mut self, world: &mut World) {
        self.withdrawals.check(world);
        self.disconnect(world);
        // The outcome of the last change is unknown.
        if matches!(self.step, Step::Withdraw | Step::Repeat) {
            self.acknowledged.remove(&self.number);
        }
        let end = world.net.now() + SPREAD.as_nanos() as u64;
        for node in world.members() {
            for (number, is_withdrawn) in &self.acknowledged {
                let request = format!("ACL DRYRUN u{number} GET k");
                while (world.request(node, &request) == "OK") == *is_withdrawn {
                    assert!(
                        world.net.now() < end,
                        "node {node} lacks a change of u{number}, withdrawn: {is_withdrawn}"
                    );
                    world.run_for(Duration::from_millis(100));
                }
            }
        }
    }
}
