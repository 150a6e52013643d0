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
pub mod connection;
pub mod contract;
mod delays;
mod failpoints;
mod faults;
mod loops;
pub mod plan;
mod running;
mod secrets;
mod status;
pub mod troubles;
mod waiting;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use marline::directory::files::Keys;
use marline::disk::encryption::{Entropy, Keyring};
use marline::node::Node;
use marline::node::peers::secrets::ClusterSecrets;
use marline::pulse;
use marline::reactor::Reactor;
use marline::reactor::backend::{Raw, Ready};
use marline::reactor::timer::Nanos;
use marline::reactor::transport::TlsConfig;
use marline::server;
use marline::testing::buggify::{self, Size};
use marline::testing::failpoint::{self, Halted};
use simulation::disk::rot::Rot;
use simulation::disk::{Crash, SimDisk};
use simulation::net::{SimBackend, SimNet};
use simulation::tls;

use connection::Connection;
use plan::Plan;
use troubles::{BALANCER, Trouble, Troubles};

/// Upper limit for every operation that is not stuck.
const TIMEOUT: Duration = Duration::from_secs(60);
const BALLAST_BYTES: u64 = 4 << 10;
const PORT_FIRST: u16 = 8001;
/// Steps without progress of the clock after which the test fails.
const STEPS_MAX: u32 = 20_000;

thread_local! {
    static NEXT_ENTROPY: Cell<u64> = const { Cell::new(1) };
    /// The machine that runs, and the time: the prefix of its log.
    pub static TURN: Cell<(usize, Nanos)> = const { Cell::new((0, 0)) };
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
    /// When its next stalled turn begins and ends.
    stall: Option<Range<Nanos>>,
    /// The memory that its process can spare; `None`: any.
    spare_bytes: Option<usize>,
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
    /// Whether that was a failed read of a value, after which a start can repair the node.
    has_aborted: bool,
    /// Whether its process serves clients, and the shards that it leads with their terms, after its last turn.
    is_ready: bool,
    leaderships: Vec<(u16, u64)>,
    /// The members in its map.
    members: Vec<u32>,
}

impl Machine {
    /// Allows the process to stop because of its disk. Earlier errors that it has not noticed yet count too.
    fn let_fail(&mut self) {
        if !std::mem::replace(&mut self.may_fail, true) {
            self.fired = self.disk.fired();
        }
    }
}

impl Machine {
    /// The members that have left its map in its last turn.
    fn take_left(&mut self) -> Vec<u32> {
        let Some((map, _)) = self
            .process
            .as_ref()
            .and_then(|it| it.app().cluster.place())
        else {
            return Vec::new();
        };
        if map.nodes.keys().eq(&self.members) {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.members, map.nodes.keys().copied().collect());
        let has_left = |it: &u32| !self.members.contains(it);
        before.into_iter().filter(has_left).collect()
    }

    /// Records whether the process has become ready or lost a leadership in its last turn.
    fn observe(&mut self, node: usize, troubles: &mut Troubles, now: Nanos) {
        let Some(state) = self.process.as_ref().map(Reactor::app) else {
            return;
        };
        let is_member = state.cluster.peers().is_none_or(|peers| {
            let map = peers.map.as_ref().filter(|_| !peers.own.is_removed);
            map.is_some_and(|map| map.nodes.contains_key(&peers.own.node))
        });
        let is_ready = is_member && !state.engine.is_loading();
        if std::mem::replace(&mut self.is_ready, is_ready) != is_ready {
            troubles.set(Trouble::Unready(node), !is_ready, now);
        }
        let transferred = state.transferee().map(|(shard, _)| shard);
        let led = || state.led_shards().filter(|it| Some(it.0) != transferred);
        if !led().eq(self.leaderships.iter().copied()) {
            let before = std::mem::replace(&mut self.leaderships, led().collect());
            if before.iter().any(|it| !self.leaderships.contains(it)) {
                troubles.add(Trouble::Deposed(node), now, now);
            }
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

/// Where a client connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entrance {
    Balancer,
    Node(usize),
}

impl Entrance {
    /// The number of its machine.
    pub fn machine(self) -> usize {
        match self {
            Entrance::Balancer => BALANCER,
            Entrance::Node(node) => node,
        }
    }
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
    pub troubles: Troubles,
    late_results: contract::LateResults,
    delays: delays::Delays,
    /// When the waiting requests are logged next.
    next_trace_at: Nanos,
    /// Whether every shard keeps a majority if any one node fails, at all times.
    pub survives_loss: bool,
    /// Replies that clients have received, except those to the first commands of a connection.
    pub replies: u64,
    /// Turns of all nodes. They take most of the CPU time.
    pub turns: u64,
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
        // The work that an earlier world on this thread has left would move the readings of the clock.
        pulse::tick(pulse::INTERVAL);
        NEXT_ENTROPY.set(1);
        failpoint::reset();
        let net = SimNet::new(plan.seed, plan.faults);
        net.set_resolution(plan.resolution_ns);
        let machine = |number: usize| Machine {
            disk: SimDisk::new(plan.seed + number as u64),
            process: None,
            at: net.node().node(),
            address: first_address(number + 1, plan.has_containers),
            is_paused: false,
            hidden_until: 0,
            stall: None,
            version: plan.version,
            joins: number >= plan.nodes,
            incarnation: 0,
            keys: plan.is_encrypted.then(|| keys(plan.seed + number as u64)),
            secrets: (plan.has_secret || plan.has_containers).then(|| secrets::named(&["right"])),
            may_fail: false,
            fired: BTreeMap::new(),
            disk_number: 1,
            disks: 1,
            rot: None,
            has_aborted: false,
            spare_bytes: None,
            awaits_repair: false,
            restore_count: 0,
            has_failed: false,
            is_ready: false,
            leaderships: Vec::new(),
            members: Vec::new(),
        };
        let machines = (0..plan.nodes + plan.joiners).map(machine).collect();
        let client_net = net.node();
        let mut troubles = Troubles::default();
        (1..=plan.nodes + plan.joiners).for_each(|node| troubles.begin(Trouble::Down(node), 0));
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
            troubles,
            late_results: contract::LateResults::default(),
            delays: delays::Delays::default(),
            next_trace_at: 0,
            survives_loss: false,
            replies: 0,
            turns: 0,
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
        match node {
            BALANCER => self.log(&format!("balancer: {text}")),
            node => self.add_event(Some(node), text),
        }
    }

    fn add_event(&mut self, node: Option<usize>, text: &str) {
        self.events.push(Event {
            at: self.net.now(),
            node,
            text: text.to_owned(),
        });
    }

    /// Records the beginning or the end of a trouble.
    fn note(&mut self, trouble: Trouble, is_present: bool) {
        self.troubles.set(trouble, is_present, self.net.now());
    }

    /// Records a trouble that ends by itself.
    fn note_for(&mut self, trouble: Trouble, time: Duration) {
        let now = self.net.now();
        self.troubles
            .add(trouble, now, now + time.as_nanos() as Nanos);
    }

    pub fn events(&self) -> &[Event] {
        &self.events
    }

    pub fn plan(&self) -> Plan {
        self.plan
    }

    /// Changes `--shards` for the nodes that start from now on.
    pub fn set_shards(&mut self, shards: u16) {
        self.plan.shards = shards;
    }

    fn machine(&mut self, node: usize) -> &mut Machine {
        &mut self.machines[node - 1]
    }

    /// The state of a running node.
    pub fn node(&self, node: usize) -> Option<&Node> {
        self.machines[node - 1].process.as_ref().map(Reactor::app)
    }

    pub fn node_mut(&mut self, node: usize) -> Option<&mut Node> {
        self.machines[node - 1]
            .process
            .as_mut()
            .map(Reactor::app_mut)
    }

    /// Pauses the commands that one node executes, and no other node, as if they had all missed a CLIENT PAUSE.
    pub fn pause_commands(&mut self, node: usize, time: Duration, includes_reads: bool) {
        let process = self.machine(node).process.as_mut().unwrap();
        let nanos = time.as_nanos() as Nanos;
        process.with(|cx| {
            cx.app
                .waiting
                .pause_clients(&mut cx.net, nanos, includes_reads);
        });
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
            let place = self.node(other).and_then(|it| it.cluster.place());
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

    /// Starts the process of a node.
    pub fn start(&mut self, node: usize) {
        self.log_node(node, "start");
        self.note(Trouble::Down(node), false);
        self.note(Trouble::Unready(node), true);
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
                version,
                ..
            },
            net,
        ) = (self.plan, self.net.clone());
        let tls = self.tls.clone();
        let is_required = self.map().is_some_and(|map| map.version > version);
        let files = self.open_files(node);
        let machine = self.machine(node);
        assert!(machine.process.is_none(), "node {node} is running");
        machine.incarnation += 1;
        (machine.has_failed, machine.has_aborted) = (false, false);
        let process_id = node as u64 * 1_000 + machine.incarnation;
        let seed = seed.wrapping_mul(1_000_000).wrapping_add(process_id);
        let mut state = Node::new(values, options, seed);
        if mixes_versions && (is_required || net.random().is_multiple_of(4)) {
            // A node is never downgraded.
            machine.version = version + 1;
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
        if self.has_stopped_by_rot(node) && !self.machine(node).has_aborted {
            self.wipe(node);
        }
        if !self.is_up(node) && self.was_started(node) {
            self.start(node);
        }
    }

    /// Restarts nodes that are not admitted: the node that they ask was removed, or the cluster was upgraded meanwhile.
    pub fn redirect_joining_nodes(&mut self) {
        let Some(map) = self.map().cloned() else {
            return;
        };
        let is_lost = |world: &World, node: usize| {
            let state = world
                .node(node)
                .filter(|state| state.cluster.place().is_none());
            let target = state.and_then(|state| state.config.options.join.as_ref());
            let is_old = world.machines[node - 1].version < map.version;
            is_old && world.is_up(node)
                || target.is_some_and(|to| !map.nodes.values().any(|it| it.address == *to))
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
        self.note_for(Trouble::Wipe, Duration::ZERO);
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
        let (net, has_power_failures) = (self.net.clone(), self.plan.has_power_failures);
        self.note(Trouble::Down(node), true);
        self.note(Trouble::Unready(node), false);
        self.note(Trouble::Paused(node), false);
        if has_power_failures && how != Crash::KeepAll {
            self.note_for(Trouble::PowerFailure, Duration::ZERO);
        }
        let machine = self.machine(node);
        machine.process = None;
        machine.stall = None;
        machine.is_ready = false;
        machine.leaderships.clear();
        (machine.is_paused, machine.hidden_until, machine.may_fail) = (false, 0, false);
        leave(&net, machine.at);
        match has_power_failures {
            true => machine.disk.crash(how),
            false => machine.disk.restart(),
        }
        self.request_clients.remove(&node);
    }

    /// Pauses a node until [`resume`](Self::resume).
    pub fn pause(&mut self, node: usize) {
        self.log_node(node, "pause");
        self.note(Trouble::Paused(node), true);
        let machine = self.machine(node);
        machine.is_paused = true;
        let at = machine.at;
        self.net.pause(at);
    }

    pub fn resume(&mut self, node: usize) {
        self.log_node(node, "resume");
        self.note(Trouble::Paused(node), false);
        // The lease on the catalog is the longest.
        let lease_end = self.net.now() + marline::node::catalog::lease::LEASE_NANOS;
        let machine = self.machine(node);
        (machine.is_paused, machine.hidden_until) = (false, machine.hidden_until.min(lease_end));
        let at = machine.at;
        self.net.resume(at);
    }

    /// Runs one turn of each node that has events, and advances the time to the next event, or to `end`.
    fn step(&mut self, end: Nanos) {
        let now = self.net.now();
        TURN.set((BALANCER, now));
        let mut wake = end.min(self.step_balancer(now).unwrap_or(end));
        let first = self.net.random() as usize % self.machines.len();
        let mut has_run = false;
        self.check_time_advances(now);
        let (mut stopped, mut halted): (_, Vec<Halted>) = (Vec::new(), Vec::new());
        let mut left = Vec::new();
        for at in 0..self.machines.len() {
            let number = (first + at) % self.machines.len();
            let machine = &mut self.machines[number];
            let Some(process) = machine.process.as_mut().filter(|_| !machine.is_paused) else {
                continue;
            };
            if let Some(stall) = machine.stall.take_if(|it| it.start <= now) {
                let time = Duration::from_nanos(stall.end.saturating_sub(now));
                self.net.stall_turn(machine.at, time);
            }
            // The node sets its wake-up time by its own clock, which may drift.
            let due = |at: Option<Nanos>| at.map(|at| self.net.network_time_of(machine.at, at));
            let mut next = due(process.next_wake());
            if self.net.has_events(machine.at) || next.is_some_and(|at| at <= now) {
                has_run = true;
                self.turns += 1;
                TURN.set((number + 1, now));
                buggify::set(Size::SpareBytes, machine.spare_bytes);
                let result = failpoints::turn(process, machine.at);
                buggify::set(Size::SpareBytes, None);
                self.net.end_turn(machine.at);
                let result = match result {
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
                    stopped.push((number + 1, text));
                    continue;
                }
                next = due(process.next_wake());
                machine.observe(number + 1, &mut self.troubles, now);
                left.extend(machine.take_left());
            }
            let busy_until = self.net.busy_until(machine.at);
            next = next.into_iter().chain(busy_until).min();
            wake = wake.min(next.unwrap_or(end));
        }
        if !left.is_empty() {
            self.note_left(&left);
        }
        for (node, text) in stopped {
            self.end_failed(node, &text);
        }
        if !has_run || wake > now {
            let advanced = failpoint::catch(|| self.net.advance(Some(wake)));
            halted.extend(advanced.err());
        }
        halted.into_iter().for_each(|halted| self.halted(halted));
        self.follow_repairs();
        self.receive();
    }

    /// Removes the process of a node that has stopped by itself. Only a fault of its disk may cause that.
    fn end_failed(&mut self, node: usize, text: &str) {
        let machine = self.machine(node);
        assert!(
            machine.may_fail || machine.rot.is_some(),
            "node {node} {text}"
        );
        machine.has_failed = true;
        if (self.node(node)).is_some_and(|it| it.lifecycle.restarts && it.fatal().is_none()) {
            self.log_node(node, "restarts for its repair");
            self.remove_process(node, Crash::KeepAll, SimNet::crash);
            return self.start(node);
        }
        self.log_node(node, text);
        let chance = self.net.random();
        self.remove_process(node, Crash::Random(chance), SimNet::crash);
        if self.recovers_failed_nodes {
            self.recover(node);
        }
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
}
