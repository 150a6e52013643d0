//! A simulated cluster: nodes with their own disks, clients, and one network and clock for all of them.
//!
//! Nodes are numbered from 1. A node that crashes loses a random part of what its disk had not synced; a paused node
//! stands still while the others run. Clients are on a machine of their own, whose links never fail.
//!
//! A node whose disk may fail can stop by itself; if any other node does, the test fails.
//!
//! When a test fails, the seed and the latest events are printed.

mod balancer;
mod clients;
mod failpoints;
mod faults;
mod secrets;
mod status;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::data::files::Keys;
use marline::disk::encryption::{Entropy, Keyring};
use marline::node::Node;
use marline::node::peers::VERSION;
use marline::node::peers::secrets::ClusterSecrets;
use marline::reactor::Reactor;
use marline::reactor::backend::{Raw, Ready};
use marline::reactor::timer::Nanos;
use marline::reactor::transport::{TlsConfig, Transport};
use marline::server;
use marline::testing::failpoint::{self, Halted};
use simulation::disk::rot::Rot;
use simulation::disk::{Crash, SimDisk};
use simulation::net::{Faults, SimBackend, SimNet};
use simulation::tls;

/// Upper limit for every operation that is not stuck.
const TIMEOUT: Duration = Duration::from_secs(60);
const SEGMENT_BYTES: u64 = 1 << 20;
const BALLAST_BYTES: u64 = 4 << 10;
const PORT_FIRST: u16 = 8001;
/// Steps without progress of the clock after which the test fails.
const STEPS_MAX: u32 = 20_000;

thread_local! {
    static NEXT_ENTROPY: Cell<u64> = const { Cell::new(1) };
}

/// Random bytes that never repeat within a world, and are the same in each run of it.
fn entropy() -> Entropy {
    let next = NEXT_ENTROPY.replace(NEXT_ENTROPY.get() + 1);
    let mut rng = fastrand::Rng::with_seed(next);
    Box::new(move |bytes| rng.fill(bytes))
}

/// A keyring with one key.
fn keys(seed: u64) -> Keys {
    let (disk, name) = (SimDisk::new(seed), "keys");
    let keyring = Keyring::create(&disk, name, 0, &mut entropy()).unwrap();
    Keys {
        disk: Arc::new(disk),
        name: name.to_owned(),
        keyring: Arc::new(keyring),
    }
}

/// The first address of a node. Containers have an IP address each, and a name.
fn first_address(node: usize, has_containers: bool) -> SocketAddr {
    match has_containers {
        true => SocketAddr::from(([10, 0, 0, node as u8], PORT_FIRST)),
        false => SocketAddr::from(([127, 0, 0, 1], PORT_FIRST + node as u16 - 1)),
    }
}

/// The name of a container and its port.
fn container_name(node: usize) -> String {
    format!("node-{node}:{PORT_FIRST}")
}

/// The configuration of a cluster.
#[derive(Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    /// Nodes that bootstrap the cluster.
    pub nodes: usize,
    /// Nodes that may join later. They are not configured with the number of shards.
    pub joiners: usize,
    pub shards: u16,
    pub replicas: u8,
    /// `--sync`.
    pub sync: &'static str,
    /// Whether nodes persist their data.
    pub has_disks: bool,
    pub faults: Faults,
    /// Interval between snapshots; without them no follower needs one. `None`: never.
    pub snapshot_interval: Option<Duration>,
    /// Whether the files are encrypted.
    pub is_encrypted: bool,
    /// Length of a log segment in bytes.
    pub segment_bytes: u64,
    /// Whether each node runs in a container: it listens on all addresses, and is known by its name.
    pub has_containers: bool,
    /// Whether the nodes in containers accept clients.
    pub is_insecure: bool,
    /// Whether the nodes have a cluster secret. Those in containers always have.
    pub has_secret: bool,
    /// Whether connections are encrypted.
    pub has_tls: bool,
    /// Whether each process reports either the current or the next protocol version, as in a rolling upgrade.
    pub mixes_versions: bool,
    /// The database of all clients.
    pub db: u8,
}

impl Plan {
    /// Three nodes, two shards, a reliable network.
    pub fn new(seed: u64) -> Plan {
        Plan {
            seed,
            nodes: 3,
            joiners: 0,
            shards: 2,
            replicas: 3,
            sync: "always",
            has_disks: true,
            faults: Faults::calm(),
            snapshot_interval: None,
            is_encrypted: false,
            segment_bytes: SEGMENT_BYTES,
            has_containers: false,
            is_insecure: true,
            has_secret: false,
            has_tls: false,
            mixes_versions: false,
            db: 0,
        }
    }
}

/// The machine of a node: its disk, and its process if one runs.
struct Machine {
    disk: SimDisk,
    process: Option<Reactor<SimBackend, Node>>,
    /// Its number in the simulated network.
    at: usize,
    /// Where its process can be reached.
    address: SocketAddr,
    is_paused: bool,
    /// Until then it may serve stale reads: its wall clock was set during its pause, which neither clock may show.
    hidden_until: Nanos,
    /// The version of the protocol between nodes that its program speaks.
    version: u32,
    /// Whether the node joins a cluster when it starts without data.
    joins: bool,
    /// Processes so far.
    incarnation: u64,
    /// The keys of encrypted files.
    keys: Option<Keys>,
    /// The cluster secrets.
    secrets: Option<ClusterSecrets>,
    /// Whether a disk error may stop the process.
    may_fail: bool,
    /// Injected disk errors before `may_fail` was set.
    fired: BTreeMap<&'static str, u64>,
    /// The number of its current disk, and how many it has had.
    disk_number: u64,
    disks: u64,
    /// The kind of corruption on its disk.
    rot: Option<Rot>,
    /// Whether a process has waited for the repair of that corruption.
    awaits_repair: bool,
    /// How often its disk was replaced by a backup.
    restore_count: u64,
    /// Whether its last process was stopped by a disk error.
    has_failed: bool,
}

impl Machine {
    /// Allows the process to stop because of its disk. Earlier errors that it has not noticed yet count too.
    fn let_fail(&mut self) {
        if !std::mem::replace(&mut self.may_fail, true) {
            self.fired = self.disk.fired();
        }
    }
}

/// A copy of a disk, and its number.
pub struct Backup {
    disk: SimDisk,
    number: u64,
}

/// A client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client(Raw);

/// An entry of the event log.
pub struct Event {
    pub at: Nanos,
    /// The node that the event belongs to, if any.
    pub node: Option<usize>,
    pub text: String,
}

/// The buffers of a client connection.
#[derive(Default)]
struct Connection {
    received: Vec<u8>,
    /// Data that was not sent yet.
    unsent: Vec<u8>,
    /// Encrypts the connection.
    transport: Option<Box<Transport>>,
    /// Encrypted data that the connection has not accepted yet.
    ciphertext: Vec<u8>,
    /// Lines still to be ignored: the reply to HELLO.
    ignored_lines: usize,
    is_closed: bool,
}

pub struct World {
    pub net: SimNet,
    plan: Plan,
    machines: Vec<Machine>,
    balancer: Option<balancer::BalancerMachine>,
    client_net: SimBackend,
    tls: Option<TlsConfig>,
    /// Clients by the token of their connection.
    tokens: BTreeMap<u64, Client>,
    ready: Vec<Ready>,
    /// Whether a client has received data since [`take_has_received`](Self::take_has_received).
    has_received: bool,
    connections: BTreeMap<Client, Connection>,
    /// The connections of [`request`](Self::request), by node.
    request_clients: BTreeMap<usize, Client>,
    events: Vec<Event>,
    load: Vec<Counter>,
    /// The current time, and the steps since it last changed.
    steps_without_time: (Nanos, u32),
    /// Whether a node that its disk has stopped is restarted at once: it may notice an earlier error late.
    pub recovers_failed_nodes: bool,
}

/// A client that increments a counter, one command after the other.
struct Counter {
    node: usize,
    client: Client,
    key: String,
    count: u64,
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            super::report(self);
        }
    }
}

impl World {
    /// Creates a cluster whose nodes are not started yet.
    pub fn new(plan: Plan) -> World {
        super::init_log();
        NEXT_ENTROPY.set(1);
        failpoint::reset();
        let net = SimNet::new(plan.seed, plan.faults);
        let machine = |number: usize| Machine {
            disk: SimDisk::new(plan.seed + number as u64),
            process: None,
            at: net.node().node(),
            address: first_address(number + 1, plan.has_containers),
            is_paused: false,
            hidden_until: 0,
            version: VERSION,
            joins: number >= plan.nodes,
            incarnation: 0,
            keys: plan.is_encrypted.then(|| keys(plan.seed + number as u64)),
            secrets: (plan.has_secret || plan.has_containers).then(|| secrets::named(&["right"])),
            may_fail: false,
            fired: BTreeMap::new(),
            disk_number: 1,
            disks: 1,
            rot: None,
            awaits_repair: false,
            restore_count: 0,
            has_failed: false,
        };
        let machines = (0..plan.nodes + plan.joiners).map(machine).collect();
        let client_net = net.node();
        World {
            net,
            plan,
            machines,
            balancer: None,
            client_net,
            tls: plan.has_tls.then(|| tls::config(plan.seed)),
            tokens: BTreeMap::new(),
            ready: Vec::new(),
            has_received: false,
            connections: BTreeMap::new(),
            request_clients: BTreeMap::new(),
            events: Vec::new(),
            load: Vec::new(),
            steps_without_time: (0, 0),
            recovers_failed_nodes: false,
        }
    }

    /// Creates a cluster, and starts and bootstraps it.
    pub fn bootstrapped(plan: Plan) -> World {
        let mut world = World::new(plan);
        (1..=plan.nodes).for_each(|node| world.start(node));
        world.run_until("all shards have leaders", |world| world.has_leaders());
        world
    }

    /// The numbers of all nodes, running or not.
    pub fn nodes(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.plan.nodes + self.plan.joiners
    }

    /// Adds an event to the log that is printed when a test fails.
    pub fn log(&mut self, text: &str) {
        self.add_event(None, text);
    }

    /// Adds an event of a node.
    pub fn log_node(&mut self, node: usize, text: &str) {
        self.add_event(Some(node), text);
    }

    fn add_event(&mut self, node: Option<usize>, text: &str) {
        self.events.push(Event {
            at: self.net.now(),
            node,
            text: text.to_owned(),
        });
    }

    pub fn events(&self) -> &[Event] {
        &self.events
    }

    pub fn plan(&self) -> Plan {
        self.plan
    }

    fn machine(&mut self, node: usize) -> &mut Machine {
        &mut self.machines[node - 1]
    }

    /// The state of a running node.
    pub fn node(&self, node: usize) -> Option<&Node> {
        self.machines[node - 1].process.as_ref().map(Reactor::app)
    }

    pub fn is_up(&self, node: usize) -> bool {
        self.node(node).is_some()
    }

    /// Whether the node was ever started.
    pub fn was_started(&self, node: usize) -> bool {
        self.incarnation(node) > 0
    }

    /// How often the node was started.
    pub fn incarnation(&self, node: usize) -> u64 {
        self.machines[node - 1].incarnation
    }

    pub fn is_paused(&self, node: usize) -> bool {
        self.machines[node - 1].is_paused
    }

    /// The node that another one joins through: a running member if possible. Two nodes that are no members would wait
    /// for each other.
    fn join_target(&self, node: usize) -> usize {
        let map = self.map();
        let is_member = |&other: &usize| {
            let place = self.node(other).and_then(Node::place);
            place.is_some_and(|(_, number)| {
                map.as_ref()
                    .is_some_and(|map| map.nodes.contains_key(&number))
            })
        };
        let others = || self.nodes().filter(|&other| other != node);
        let down = || others().find(|&other| !self.is_up(other) && self.was_started(other));
        let host = others().find(is_member).or_else(down);
        host.unwrap_or(1 + node % 2)
    }

    /// Where a node can be reached.
    pub fn address(&self, node: usize) -> SocketAddr {
        self.machines[node - 1].address
    }

    /// Gives a node another address, from its next start on.
    pub fn set_address(&mut self, node: usize, address: SocketAddr) {
        self.log_node(node, &format!("moves to {address}"));
        self.machine(node).address = address;
    }

    fn options(&self, node: usize) -> (Values, Options) {
        let has_containers = self.plan.has_containers;
        let name = |node: usize| match has_containers {
            true => container_name(node),
            false => first_address(node, false).to_string(),
        };
        let initial: Vec<String> = (1..=self.plan.nodes).map(name).collect();
        let mut values = Values::default();
        let mut set = |name: &str, text: &str| values.set(name, text, Origin::Flag).unwrap();
        let machine = &self.machines[node - 1];
        set("port", &machine.address.port().to_string());
        if has_containers {
            set("bind", "0.0.0.0");
            set(
                "insecure",
                ["no", "yes"][usize::from(self.plan.is_insecure)],
            );
        }
        if machine.secrets.is_some() {
            set("cluster-secret-file", "simulated");
        }
        match machine.joins {
            true => set("join", &self.address(self.join_target(node)).to_string()),
            false => {
                set("cluster", &initial.join(","));
                set("shards", &self.plan.shards.to_string());
                set("replicas", &self.plan.replicas.to_string());
            }
        }
        let data = ["none", "simulated"][usize::from(self.plan.has_disks)];
        set("data", data);
        set("sync", self.plan.sync);
        // A closed connection would say less.
        set("unknown-outcome", "error");
        let mut options = Options::read(&values).unwrap();
        options.snapshot_interval = self.plan.snapshot_interval;
        (values, options)
    }

    /// Starts the process of a node.
    pub fn start(&mut self, node: usize) {
        self.log_node(node, "start");
        let (values, options) = self.options(node);
        if self.plan.has_containers {
            let address = self.address(node);
            self.net.set_ip(self.machines[node - 1].at, address.ip());
            self.net.set_name(&container_name(node), &[address]);
        }
        let (
            Plan {
                seed,
                has_disks,
                mixes_versions,
                ..
            },
            net,
        ) = (self.plan, self.net.clone());
        let tls = self.tls.clone();
        let is_required = self.map().is_some_and(|map| map.version > VERSION);
        let files = self.open_files(node);
        let machine = self.machine(node);
        assert!(machine.process.is_none(), "node {node} is running");
        machine.incarnation += 1;
        machine.has_failed = false;
        let process_id = node as u64 * 1_000 + machine.incarnation;
        let seed = seed.wrapping_mul(1_000_000).wrapping_add(process_id);
        let mut state = Node::new(values, options, seed);
        if mixes_versions && (is_required || net.random().is_multiple_of(4)) {
            // A node is never downgraded.
            machine.version = VERSION + 1;
        }
        state = state.with_peer_version(machine.version);
        // The balancer receives them, and the length of a message changes the run.
        (state.lifecycle.process_id, state.lifecycle.executable) = Default::default();
        if has_disks {
            state = state.with_files(files);
        }
        if let Some(secrets) = &machine.secrets {
            state = state.with_cluster_secrets(secrets.clone());
        }
        let (mut process, _) = server::start(net.restart(machine.at), state).unwrap();
        process.with(|cx| cx.net.set_tls(tls));
        machine.process = Some(process);
    }

    /// From its next start on, the program of a node speaks this version with the others.
    pub fn set_version(&mut self, node: usize, version: u32) {
        self.machine(node).version = version;
    }

    /// Starts a node that has run before, unless it is running. Wipes its disk first if corrupted data have stopped it.
    pub fn recover(&mut self, node: usize) {
        if self.has_stopped_by_rot(node) {
            self.wipe(node);
        }
        if !self.is_up(node) && self.was_started(node) {
            self.start(node);
        }
    }

    /// Restarts nodes that cannot join: the node that they ask was removed, or the cluster was upgraded meanwhile.
    pub fn redirect_joining_nodes(&mut self) {
        let Some(map) = self.map().cloned() else {
            return;
        };
        let is_lost = |world: &World, node: usize| {
            let state = world.node(node).filter(|state| state.place().is_none());
            let target = state.and_then(|state| state.config.options.join.as_ref());
            let is_old = world.machines[node - 1].version < map.version;
            target.is_some_and(|to| is_old || !map.nodes.values().any(|it| it.address == *to))
        };
        for node in self.nodes() {
            if is_lost(self, node) {
                self.kill(node);
                self.start(node);
            }
        }
    }

    /// The machine of a node loses power. Of what was not synced, its disk keeps a random part.
    pub fn crash(&mut self, node: usize) {
        self.log_node(node, "crash");
        let chance = self.net.random();
        self.remove_process(node, Crash::Random(chance), SimNet::crash);
    }

    /// Kills the process of a node (SIGKILL). Its disk keeps everything.
    pub fn kill(&mut self, node: usize) {
        self.log_node(node, "kill");
        self.remove_process(node, Crash::KeepAll, SimNet::crash);
    }

    /// Replaces the disk of a node by an empty one. If the node is running, it crashes first.
    pub fn wipe(&mut self, node: usize) {
        if self.is_up(node) {
            self.crash(node);
        }
        self.log_node(node, "wipe");
        let chance = self.net.random();
        let machine = self.machine(node);
        machine.disk = SimDisk::new(chance);
        machine.disks += 1;
        machine.disk_number = machine.disks;
        (machine.rot, machine.awaits_repair, machine.has_failed) = (None, false, false);
    }

    /// From now on, the node joins the cluster when it starts without data.
    pub fn join_on_start(&mut self, node: usize) {
        self.machine(node).joins = true;
    }

    /// Removes the process of a node; `leave` is what the network does to its connections.
    fn remove_process(&mut self, node: usize, how: Crash, leave: fn(&SimNet, usize)) {
        let net = self.net.clone();
        let machine = self.machine(node);
        machine.process = None;
        (machine.is_paused, machine.hidden_until, machine.may_fail) = (false, 0, false);
        leave(&net, machine.at);
        machine.disk.crash(how);
        self.request_clients.remove(&node);
    }

    /// Pauses a node until [`resume`](Self::resume).
    pub fn pause(&mut self, node: usize) {
        self.log_node(node, "pause");
        let machine = self.machine(node);
        machine.is_paused = true;
        let at = machine.at;
        self.net.pause(at);
    }

    pub fn resume(&mut self, node: usize) {
        self.log_node(node, "resume");
        // A lease lasts less than a second.
        let lease_end = self.net.now() + 1_000_000_000;
        let machine = self.machine(node);
        (machine.is_paused, machine.hidden_until) = (false, machine.hidden_until.min(lease_end));
        let at = machine.at;
        self.net.resume(at);
    }

    /// Runs one turn of each node that has events, and advances the time to the next event, or to `end`.
    fn step(&mut self, end: Nanos) {
        let now = self.net.now();
        let mut wake = end.min(self.step_balancer(now).unwrap_or(end));
        let first = self.net.random() as usize % self.machines.len();
        let mut has_run = false;
        self.check_time_advances(now);
        let (mut stopped, mut halted): (_, Vec<Halted>) = (Vec::new(), Vec::new());
        for at in 0..self.machines.len() {
            let number = (first + at) % self.machines.len();
            let machine = &mut self.machines[number];
            let Some(process) = machine.process.as_mut().filter(|_| !machine.is_paused) else {
                continue;
            };
            // The node sets its wake-up time by its own clock, which may drift.
            let due = |at: Option<Nanos>| at.map(|at| self.net.network_time_of(machine.at, at));
            let mut next = due(process.next_wake());
            if self.net.has_events(machine.at) || next.is_some_and(|at| at <= now) {
                has_run = true;
                let result = match failpoints::turn(process, machine.at) {
                    Ok(result) => result,
                    Err(at) => {
                        halted.push(at);
                        continue;
                    }
                };
                let is_running = result.unwrap();
                let fatal = process.app().fatal();
                if !is_running || fatal.is_some() {
                    let text = format!("stopped: {}", fatal.unwrap_or("by itself"));
                    assert!(
                        machine.may_fail || machine.rot.is_some(),
                        "node {} {text}",
                        number + 1
                    );
                    machine.has_failed = true;
                    stopped.push((number + 1, text));
                    continue;
                }
                next = due(process.next_wake());
            }
            wake = wake.min(next.unwrap_or(end));
        }
        for (node, text) in stopped {
            self.log_node(node, &text);
            let chance = self.net.random();
            self.remove_process(node, Crash::Random(chance), SimNet::crash);
            if self.recovers_failed_nodes {
                self.recover(node);
            }
        }
        if !has_run || wake > now {
            let advanced = failpoint::catch(|| self.net.advance(Some(wake)));
            halted.extend(advanced.err());
        }
        halted.into_iter().for_each(|halted| self.halted(halted));
        self.follow_repairs();
        self.receive();
    }

    /// Fails if the nodes keep running without letting the time advance.
    fn check_time_advances(&mut self, now: Nanos) {
        let (since, steps) = &mut self.steps_without_time;
        if *since != now {
            (*since, *steps) = (now, 0);
        }
        *steps += 1;
        assert!(
            *steps < STEPS_MAX,
            "the simulated time does not advance: a node never becomes idle"
        );
    }

    /// Runs until `condition` returns true. Returns false if it does not within this time.
    pub fn run_within(
        &mut self,
        time: Duration,
        mut condition: impl FnMut(&mut World) -> bool,
    ) -> bool {
        let end = self.net.now() + time.as_nanos() as u64;
        while !condition(self) {
            if self.net.now() >= end {
                return false;
            }
            self.step(end);
            self.continue_load();
        }
        true
    }

    /// Runs until `condition` returns true. Fails if that takes too long.
    pub fn run_until(&mut self, what: &str, condition: impl FnMut(&mut World) -> bool) {
        assert!(self.run_within(TIMEOUT, condition), "timeout: {what}");
    }

    /// Runs for this long.
    pub fn run_for(&mut self, time: Duration) {
        self.run_within(time, |_| false);
    }
}
