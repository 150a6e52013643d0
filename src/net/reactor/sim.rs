//! The simulator's backend: several reactors on one network, in memory and in virtual time.
//!
//! The code above [`Backend`] is the production code: fairness, flushing, closing, timers and line parsing are not
//! stubbed. Runs with the same seed are identical, byte for byte. [`SimNet::trace`] is a hash of all deliveries, with
//! which two runs can be compared.
//!
//! **Driver.** A simulated poll never waits. The driver runs a turn of each reactor, then advances the time:
//!
//! ```text
//! loop {
//!     for reactor in &mut reactors { reactor.turn(None)?; }
//!     let wake = reactors.iter_mut().filter_map(Reactor::next_wake).min();
//!     if !net.advance(wake) { break; } // at rest
//! }
//! ```
//!
//! With [`SimNet::solo`], the polls of a single reactor advance the time, so it can
//! [`run`](crate::reactor::Reactor::run) without a driver.
//!
//! The network is flat: every listening address is reachable from every node.
//!
//! **Clusters.** Each reactor runs on its own [`node`](SimNet::node), which has a number. Links between nodes can be
//! [cut](SimNet::cut), [clogged](SimNet::clog) or [slow](SimNet::set_link), and their connections
//! [reset](SimNet::reset). A process can [crash](SimNet::crash), its machine can [vanish](SimNet::vanish), and a new
//! process can [start](SimNet::restart). A process can be [paused](SimNet::pause), or only its threads can
//! [stall](SimNet::stall), as with a hanging disk. [`SimNet::fired`] counts these faults.
//!
//! **Time.** The network has one time: [`SimNet::now`], [`SimNet::advance`] and all scheduled events. A node's
//! monotonic clock is a function of it; [`SimNet::set_drift`] changes its rate.
//! [`Reactor::next_wake`](crate::reactor::Reactor::next_wake) returns a time of the node's clock, which
//! [`SimNet::network_time_of`] converts. Without drift both are equal. In a [suspended](SimNet::suspend) machine the
//! monotonic clock stands still. Wall clocks neither drift nor stop; they have an [offset](SimNet::set_wall_skew_ms).
//!
//! **CPU time.** Code takes no time, unless [`SimNet::set_step_time_max`] is set. Then a node's clocks run ahead of
//! the network during its turn; what it sends leaves at its own time, and it has no events until the network has caught
//! up. A turn can also [stall](SimNet::stall_turn) after it has read its clocks, while the network goes on.
//!
//! **Failpoints.** A job runs as code of its node ([`failpoint::enter`]), under the same number. For turns, the driver
//! has to do this.
//!
//! Deliberately absent: disks, datagrams, corruption in transit,
//! keepalives. Threads are virtual: jobs run inline, after a delay.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use self::world::{Link, World};
use crate::reactor::backend::{AcceptError, Backend, Job, Lane, Lookup, Raw, Ready, Wake};
use crate::reactor::limits::ListenOptions;
use crate::reactor::timer::{Nanos, nanos};
use crate::testing::failpoint;

mod world;

/// Behaviour of the network.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// Minimum delay of a delivery, in nanoseconds.
    pub delay_min_ns: u64,
    /// Maximum delay of a delivery, in nanoseconds.
    pub delay_max_ns: u64,
    /// Maximum size of a segment. Each segment has its own delay.
    pub segment_max_bytes: usize,
    /// Approximate maximum number of such segments per write. They begin at a random offset; the bytes before and after
    /// them arrive in one piece each. `None`: the whole write is segmented.
    pub segments_max: Option<usize>,
    /// Receive window: bytes in flight to a receiver or not yet read by it.
    pub window_bytes: usize,
    /// Percentage of writes that are short.
    pub short_write_percent: u8,
    /// Percentage of writes that would block.
    pub would_block_percent: u8,
    /// Percentage of connection attempts that are refused although the address is listening.
    pub refuse_percent: u8,
    /// After a socket was closed, one more event with its token is reported.
    pub stale_events: bool,
    /// Maximum delay of a job, in nanoseconds.
    pub job_delay_max_ns: u64,
}

impl Faults {
    /// A fast network without faults.
    pub const fn calm() -> Self {
        Faults {
            delay_min_ns: 20_000,
            delay_max_ns: 100_000,
            segment_max_bytes: 16 << 10,
            segments_max: None,
            window_bytes: 64 << 10,
            short_write_percent: 0,
            would_block_percent: 0,
            refuse_percent: 0,
            stale_events: true,
            job_delay_max_ns: 1_000_000,
        }
    }

    /// Small windows and segments, short and blocked writes.
    pub const fn rough() -> Self {
        Faults {
            delay_max_ns: 5_000_000,
            segment_max_bytes: 7,
            window_bytes: 300,
            short_write_percent: 30,
            would_block_percent: 20,
            ..Faults::calm()
        }
    }
}

/// A handle of a simulated network and its clock.
#[derive(Clone)]
pub struct SimNet {
    world: Rc<RefCell<World>>,
}

/// Maximum drift of a monotonic clock, in parts per million.
pub const DRIFT_MAX_PPM: i32 = 200_000;

/// The wall clock at the start of a simulation, in milliseconds since 1970-01-01 UTC.
const WALL_START_MS: u64 = 1_700_000_000_000;

impl SimNet {
    /// A network without nodes, at time 0.
    pub fn new(seed: u64, faults: Faults) -> Self {
        SimNet {
            world: Rc::new(RefCell::new(World::new(seed, faults))),
        }
    }

    /// Adds a node.
    pub fn node(&self) -> SimBackend {
        let woken = Arc::new(AtomicBool::new(false));
        let node = self.world.borrow_mut().add_node(&woken);
        SimBackend {
            net: self.clone(),
            node,
            woken,
            solo: false,
        }
    }

    /// Starts a new process on a node that has [crashed](Self::crash) or [vanished](Self::vanish).
    pub fn restart(&self, node: usize) -> SimBackend {
        let woken = Arc::new(AtomicBool::new(false));
        self.world.borrow_mut().restart_node(node, &woken);
        SimBackend {
            net: self.clone(),
            node,
            woken,
            solo: false,
        }
    }

    /// A network with one node, whose polls advance the time.
    pub fn solo(seed: u64, faults: Faults) -> SimBackend {
        SimBackend {
            solo: true,
            ..SimNet::new(seed, faults).node()
        }
    }

    /// Advances the time to the next event, or to `wake` (in network time) if that is earlier, and processes the events
    /// that are due. The time does not advance while a node has events to poll. Returns false if no event is scheduled.
    pub fn advance(&self, wake: Option<Nanos>) -> bool {
        let mut world = self.world.borrow_mut();
        if (0..world.nodes.len()).any(|node| world.has_events(node)) {
            return true;
        }
        let Some(at) = world.next_at().into_iter().chain(wake).min() else {
            return false;
        };
        world.now = world.now.max(at);
        drop(world);
        self.settle();
        true
    }

    /// Advances the time by `time` and processes all events until then.
    pub fn run_for(&self, time: Duration) {
        let until = self.now().saturating_add(nanos(time));
        loop {
            let mut world = self.world.borrow_mut();
            let at = world.next_at().map_or(until, |at| at.min(until));
            world.now = world.now.max(at);
            drop(world);
            self.settle();
            if at == until {
                return;
            }
        }
    }

    /// Processes the events that are due.
    fn settle(&self) {
        loop {
            // A separate statement, so that the world is not borrowed while a job runs.
            let step = self.world.borrow_mut().step();
            match step {
                None => return,
                Some(None) => {}
                // The job may unwind if a failpoint stops its node. The world stays consistent.
                Some(Some((node, job))) => {
                    failpoint::enter(node);
                    job();
                    failpoint::leave();
                }
            }
        }
    }

    /// Nanoseconds since the simulation began.
    pub fn now(&self) -> Nanos {
        self.world.borrow().now
    }

    /// A hash of all deliveries and their times.
    pub fn trace(&self) -> u64 {
        self.world.borrow().trace
    }

    /// 64 random bits from the simulation's generator, for decisions of the driver.
    pub fn random(&self) -> u64 {
        self.world.borrow_mut().rng.u64(..)
    }

    /// Delays each delivery and job until a multiple of this many nanoseconds. A turn then has several events, as on a
    /// busy machine, and a run needs fewer turns.
    pub fn set_resolution(&self, resolution_ns: u64) {
        self.world.borrow_mut().set_resolution(resolution_ns);
    }

    /// Replaces the behaviour of the network.
    pub fn set_faults(&self, faults: Faults) {
        self.world.borrow_mut().faults = faults;
    }

    /// Stops deliveries from one node to another (one direction) until [`heal`](Self::heal).
    pub fn cut(&self, from: usize, to: usize) {
        self.world.borrow_mut().cut(from, to);
    }

    /// Ends all cuts. Held deliveries arrive with the next retransmission, in order: the longer the cut, the later.
    /// Clogged links stay clogged.
    pub fn heal(&self) {
        self.world.borrow_mut().heal();
    }

    /// Ends the cut of one direction.
    pub fn heal_link(&self, from: usize, to: usize) {
        self.world.borrow_mut().heal_link(from, to);
    }

    /// Sets the delay and the loss of a link (one direction). A lost delivery is retransmitted and delays the later
    /// ones.
    pub fn set_link(&self, from: usize, to: usize, delay: RangeInclusive<Nanos>, loss_percent: u8) {
        let link = Link {
            delay_min_ns: *delay.start(),
            delay_max_ns: *delay.end(),
            loss_percent,
        };
        let mut world = self.world.borrow_mut();
        world.links.insert((from, to), link);
        world.count("slow link");
    }

    /// Stops deliveries from one node to another (one direction) until the time `until`. Then all held deliveries
    /// arrive at once, in order. The longest of several clogs applies.
    pub fn clog(&self, from: usize, to: usize, until: Nanos) {
        self.world.borrow_mut().clog((from, to), until);
    }

    /// Resets all connections between two nodes, like a middlebox. Data in flight is lost, except for a random part of
    /// the first segment, so a frame may be truncated. Each end notices the reset after its own random delay, up to the
    /// maximum delay of the network.
    pub fn reset(&self, one: usize, other: usize) {
        self.world.borrow_mut().reset_between(one, other);
    }

    /// Removes the settings of all links.
    pub fn reset_links(&self) {
        self.world.borrow_mut().links.clear();
    }

    /// Pauses a node, like SIGSTOP, until [`resume`](Self::resume). Its jobs do not run and its deliveries are held.
    /// The driver must not run turns of its reactor.
    pub fn pause(&self, node: usize) {
        self.world.borrow_mut().pause(node, true);
    }

    /// Suspends the machine of a node until [`resume`](Self::resume): a [pause](Self::pause) during which the monotonic
    /// clock stands still, and the wall clock does not.
    pub fn suspend(&self, node: usize) {
        let mut world = self.world.borrow_mut();
        world.pause(node, true);
        world.stop_clock(node, true);
        // Within a turn, it would be hidden from both clocks: the wall clock is only read when a turn begins.
        world.nodes[node].stalled_wall_ms = None;
        world.nodes[node].stalled_clock = None;
    }

    /// Resumes a paused or suspended node.
    pub fn resume(&self, node: usize) {
        let mut world = self.world.borrow_mut();
        world.stop_clock(node, false);
        world.pause(node, false);
    }

    /// Returns true if a poll of this node would report events or a wake-up.
    pub fn has_events(&self, node: usize) -> bool {
        self.world.borrow().has_events(node)
    }

    /// Sets the maximum delay of a node's jobs in nanoseconds, e.g. for a slow disk. `None`: as in [`Faults`].
    pub fn set_job_delay_max(&self, node: usize, delay_max_ns: Option<u64>) {
        self.world.borrow_mut().nodes[node].job_delay_max_ns = delay_max_ns;
    }

    /// Adds a fixed time in nanoseconds to each job on the disk thread of a node.
    pub fn set_disk_delay(&self, node: usize, delay_ns: u64) {
        self.world.borrow_mut().nodes[node].disk_delay_ns = delay_ns;
    }

    /// Adds a fixed time in nanoseconds to each job on the threads that read from the disk of a node.
    pub fn set_read_delay(&self, node: usize, delay_ns: u64) {
        self.world.borrow_mut().nodes[node].read_delay_ns = delay_ns;
    }

    /// Runs no jobs of a node until the time `until`, like a hanging disk; its reactor continues. Then the held jobs
    /// run, in order. The longest of several stalls applies, also to the next process of the node.
    pub fn stall(&self, node: usize, until: Nanos) {
        self.world.borrow_mut().stall(node, until);
    }

    /// Ends the process of a node: its connections are reset, its waiting jobs are dropped. The driver must drop its
    /// reactor.
    pub fn crash(&self, node: usize) {
        self.world.borrow_mut().crash(node);
    }

    /// Disconnects the machine of a node without notice, as after a power failure. The driver must drop its reactor.
    /// Until the next process [starts](Self::restart), the node does not answer. Peers notice when they send: by a
    /// reset when the machine is up again, or by a timeout after 15 s.
    pub fn vanish(&self, node: usize) {
        self.world.borrow_mut().vanish(node);
    }

    /// Lets up to this many nanoseconds pass before each reading of a node's clock within a turn; seldom a thousand
    /// times as many. The driver must call [`end_turn`](Self::end_turn) and heed [`busy_until`](Self::busy_until).
    pub fn set_step_time_max(&self, node: usize, time_max_ns: u64) {
        self.world.borrow_mut().nodes[node].step_time_max_ns = time_max_ns;
    }

    /// Begins a turn of a node now, and stalls it for `time` just after it has read its clocks, as if the process were
    /// preempted there. The turn then has the input that has arrived meanwhile, but the former time. The driver must
    /// run it at [`busy_until`](Self::busy_until).
    pub fn stall_turn(&self, node: usize, time: Duration) {
        let wall_ms = self.wall_ms(node);
        let clock = self.clock(node);
        let mut world = self.world.borrow_mut();
        world.count("stalled turn");
        let end = world.now_of(node) + nanos(time);
        let state = &mut world.nodes[node];
        state.stalled_wall_ms.get_or_insert(wall_ms);
        state.stalled_clock.get_or_insert(clock);
        state.busy_until = end;
    }

    /// Ends the turn that a poll of the node has begun.
    pub fn end_turn(&self, node: usize) {
        self.world.borrow_mut().nodes[node].is_in_turn = false;
    }

    /// The network time at which the last turn of a node ends, if that is in the future.
    pub fn busy_until(&self, node: usize) -> Option<Nanos> {
        let world = self.world.borrow();
        Some(world.nodes[node].busy_until).filter(|until| *until > world.now)
    }

    /// Lets each lookup of a name block its thread for `timeout` and then fail. `None`: lookups succeed again.
    pub fn silence_names(&self, timeout: Option<Duration>) {
        self.world.borrow_mut().lookup_timeout_ns = timeout.map(nanos);
    }

    /// Sets the maximum number of open sockets of a node.
    pub fn set_descriptors_max(&self, node: usize, max: usize) {
        self.world.borrow_mut().nodes[node].descriptors_max = max;
    }

    /// Sets the offset of a node's wall clock, in milliseconds.
    pub fn set_wall_skew_ms(&self, node: usize, skew_ms: i64) {
        let mut world = self.world.borrow_mut();
        world.nodes[node].wall_skew_ms = skew_ms;
        world.count("wrong wall clock");
    }

    /// Changes the rate of a node's monotonic clock by parts per million, from now on. The clock neither steps nor goes
    /// back. Panics if the drift exceeds [`DRIFT_MAX_PPM`].
    pub fn set_drift(&self, node: usize, parts_per_million: i32) {
        self.world.borrow_mut().set_drift(node, parts_per_million);
    }

    /// A node's monotonic clock.
    pub fn clock(&self, node: usize) -> Nanos {
        let world = self.world.borrow();
        world.nodes[node].clock.read(world.now_of(node))
    }

    /// A node's wall clock, in milliseconds since 1970-01-01 UTC.
    pub fn wall_ms(&self, node: usize) -> u64 {
        let world = self.world.borrow();
        (WALL_START_MS + world.now_of(node) / 1_000_000)
            .saturating_add_signed(world.nodes[node].wall_skew_ms)
    }

    /// The network time at which a node's clock reaches `at`, at its current rate; now if it already has. Converts the
    /// result of [`Reactor::next_wake`](crate::reactor::Reactor::next_wake) for [`advance`](Self::advance).
    pub fn network_time_of(&self, node: usize, at: Nanos) -> Nanos {
        let world = self.world.borrow();
        world.nodes[node]
            .clock
            .network_time_of(at)
            .max(world.now_of(node))
    }

    /// Number of faults by kind. Faults without an effect are not counted: a cut or a clog counts the deliveries it
    /// held (each time). A pause or a stall also counts the jobs it held; a reset or a timeout counts the ends of
    /// connections.
    pub fn fired(&self) -> BTreeMap<&'static str, u64> {
        self.world.borrow().fired.clone()
    }

    /// Number of open sockets of a node.
    pub fn sockets(&self, node: usize) -> usize {
        self.world.borrow().sockets(node)
    }

    /// Gives a node an IP address of its own: its connections come from there, and other nodes reach there what listens
    /// on `0.0.0.0`.
    pub fn set_ip(&self, node: usize, ip: IpAddr) {
        self.world.borrow_mut().nodes[node].ip = Some(ip);
    }

    /// Sets the addresses to which `name` (`host:port`) resolves.
    pub fn set_name(&self, name: &str, addrs: &[SocketAddr]) {
        self.world
            .borrow_mut()
            .names
            .insert(name.to_owned(), addrs.to_vec());
    }
}

/// The backend of one node.
pub struct SimBackend {
    net: SimNet,
    node: usize,
    woken: Arc<AtomicBool>,
    solo: bool,
}

impl SimBackend {
    /// The node's number, for the methods of [`SimNet`].
    pub fn node(&self) -> usize {
        self.node
    }

    /// The network of this node.
    pub fn net(&self) -> SimNet {
        self.net.clone()
    }

    /// Advances the time until there are events or `until` is reached.
    fn wait_solo(&self, until: Option<Nanos>) -> io::Result<()> {
        while !self.net.world.borrow().has_events(self.node) {
            if until.is_some_and(|until| until <= self.net.now()) {
                return Ok(());
            }
            if !self.net.advance(until) {
                return Err(io::Error::other(
                    "the simulated network is idle: no event is scheduled",
                ));
            }
        }
        Ok(())
    }
}

impl Backend for SimBackend {
    fn poll(&mut self, wait: Option<Duration>, ready: &mut Vec<Ready>) -> io::Result<()> {
        if self.solo {
            let until = wait.map(|wait| self.now().saturating_add(nanos(wait)));
            let until = until.map(|until| self.net.network_time_of(self.node, until));
            self.wait_solo(until)?;
        }
        let mut world = self.net.world.borrow_mut();
        world.nodes[self.node].is_in_turn = true;
        world.take_edges(self.node, ready);
        Ok(())
    }

    fn now(&mut self) -> Nanos {
        self.net.world.borrow_mut().read_clock(self.node)
    }

    fn wall_ms(&mut self) -> u64 {
        let present = self.net.wall_ms(self.node);
        let state = &mut self.net.world.borrow_mut().nodes[self.node];
        if !state.is_in_turn {
            // `Reactor::with` reads the clocks. The stalled turn must not set them back afterwards.
            state.stalled_wall_ms = None;
            state.stalled_clock = None;
        }
        state.stalled_wall_ms.take().unwrap_or(present)
    }

    fn random(&mut self) -> u64 {
        self.net.random()
    }

    fn listen(&mut self, options: &ListenOptions, token: u64) -> io::Result<(Raw, SocketAddr)> {
        self.net
            .world
            .borrow_mut()
            .listen(self.node, options.addr, options.backlog as usize, token)
    }

    fn accept(&mut self, listener: Raw) -> Result<(Raw, SocketAddr), AcceptError> {
        self.net.world.borrow_mut().accept(listener, false)
    }

    fn shed(&mut self, listener: Raw) -> Result<(), AcceptError> {
        let mut world = self.net.world.borrow_mut();
        let (raw, _) = world.accept(listener, true)?;
        world.close(raw, false);
        Ok(())
    }

    fn connect(&mut self, to: SocketAddr, token: u64) -> io::Result<Raw> {
        self.net.world.borrow_mut().connect(self.node, to, token)
    }

    fn connect_result(&mut self, stream: Raw) -> io::Result<()> {
        self.net.world.borrow().connect_result(stream)
    }

    fn register(&mut self, stream: Raw, token: u64) -> io::Result<()> {
        self.net.world.borrow_mut().register(stream, token)
    }

    fn host(&self, stream: Raw) -> io::Result<SocketAddr> {
        self.net.world.borrow().local(stream)
    }

    fn read(&mut self, stream: Raw, into: &mut [u8]) -> io::Result<usize> {
        self.net.world.borrow_mut().read(stream, into)
    }

    fn write(&mut self, stream: Raw, from: &[u8]) -> io::Result<usize> {
        self.net.world.borrow_mut().write(stream, from)
    }

    fn shutdown_write(&mut self, stream: Raw) {
        self.net.world.borrow_mut().shutdown_write(stream);
    }

    fn close(&mut self, socket: Raw, reset: bool) {
        self.net.world.borrow_mut().close(socket, reset);
    }

    fn spawn(&mut self, lane: Lane, job: Job) {
        let mut world = self.net.world.borrow_mut();
        world.spawn(self.node, Some(lane), job);
    }

    fn spawn_read(&mut self, job: Job) {
        self.net.world.borrow_mut().spawn_read(self.node, job);
    }

    fn spawn_lookup(&mut self, job: Job) {
        self.net.world.borrow_mut().spawn(self.node, None, job);
    }

    fn lookup(&mut self, name: &str) -> Lookup {
        let found = self.net.world.borrow_mut().look_up(self.node, name);
        Box::new(move || found.map_err(io::Error::from))
    }

    fn waker(&self) -> Wake {
        let woken = Arc::clone(&self.woken);
        Arc::new(move || woken.store(true, Ordering::Release))
    }
}
