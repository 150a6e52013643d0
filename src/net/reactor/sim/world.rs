//! The simulated network: sockets, data in flight and virtual time.
//!
//! One event queue, ordered by (time, order of scheduling), and one random generator drive everything. A run is a
//! function of the seed and of the reactors' calls.
//!
//! **TCP semantics.** Each edge is reported once. A read returns all available bytes, up to the requested number (the
//! reactor relies on this for short reads), so segmentation happens on delivery. After a short or blocked write, a
//! writable edge follows. Each direction keeps its order. The receive window limits the data in flight. Closing a
//! socket with unread input resets the peer, and so does input for a closed socket. **A reset destroys data that the
//! receiver has not read**, so a server that does not linger loses its last reply.
//!
//! A link has a direction, and may be cut, slow or lossy. A lost segment is retransmitted later and delays the segments
//! after it. What a cut has held arrives with the next retransmission after its end, and each of them follows after
//! twice the time: after a cut of a minute, a connection may be silent for another. A paused node neither polls nor
//! runs jobs; its deliveries are held.
//!
//! **Half-open connections.** A machine that vanishes sends nothing to its peers. A peer that sends data retransmits it
//! after 200 ms, 400 ms and so on. If the machine is up again, it answers with a reset; after 15 s without an answer
//! the connection fails. Until then the peer can write one window of data. A peer that only receives never notices.
//! Connection attempts are repeated and time out in the same way.
//!
//! Modules: [`socket`] implements the operations of a backend, [`faults`] the injected faults, [`clock`] the monotonic
//! clock of a node, [`queue`] the event queue, [`sockets`] the table of sockets, [`threads`] the time of turns and
//! jobs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use self::clock::Clock;
use self::faults::Retry;
use self::queue::Queue;
use self::sockets::Sockets;
use super::Faults;
use crate::reactor::backend::{Job, Raw, Ready};
use crate::reactor::timer::Nanos;

mod clock;
mod faults;
mod queue;
mod socket;
mod sockets;
mod threads;

/// A scheduled event.
pub(super) enum Event {
    /// Data arrives at a socket.
    Arrive { from: Raw, to: Raw, bytes: Vec<u8> },
    /// The end of the stream arrives.
    Fin { from: Raw, to: Raw },
    /// A reset arrives.
    Reset { from: Raw, to: Raw },
    /// A connection attempt arrives at the address.
    Syn { client: Raw, to: SocketAddr },
    /// The result of a connection attempt arrives.
    ConnectAnswer {
        /// The node that answers, if any.
        from: Option<usize>,
        client: Raw,
        result: Result<(), ErrorKind>,
    },
    /// A blocked socket becomes writable.
    Unblock { raw: Raw },
    /// A job runs, unless the process of the node has ended.
    Job {
        node: usize,
        incarnation: u64,
        job: Job,
    },
    /// A connection fails without a message from its peer.
    Break { raw: Raw, kind: ErrorKind },
    /// Unacknowledged data or a connection attempt is sent again.
    Retry(Retry),
    /// A clog ends, unless it was extended.
    Unclog { link: (usize, usize), until: Nanos },
    /// A stall ends, unless it was extended.
    Unstall { node: usize, until: Nanos },
}

/// Settings of a link, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) delay_min_ns: Nanos,
    pub(super) delay_max_ns: Nanos,
    /// Percentage of deliveries that are lost and retransmitted.
    pub(super) loss_percent: u8,
}

/// Threads of the pool, as in the process of a node.
const POOL_THREADS: usize = 2;

/// Retransmission timeout.
const RETRANSMIT_NANOS: Nanos = 200_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Listening,
    Connecting,
    Up,
    /// The attempt failed, or the connection was reset.
    Broken(ErrorKind),
}

struct Socket {
    node: usize,
    state: State,
    token: Option<u64>,
    local: SocketAddr,
    peer: Option<Raw>,
    /// A listener's connections that were not accepted yet.
    waiting: VecDeque<Raw>,
    backlog: usize,
    /// Received, not read yet.
    inbox: VecDeque<u8>,
    /// Bytes sent to this socket, not received yet.
    in_flight: usize,
    /// Bytes sent by this socket to a machine that has vanished.
    unacked: usize,
    /// A retransmission is scheduled.
    is_retrying: bool,
    /// The peer's end of stream has arrived.
    fin_in: bool,
    /// Our end of stream was sent.
    fin_out: bool,
    /// Earliest time of the next delivery to this socket, because each direction keeps its order.
    not_before: Nanos,
    /// A write was short or blocked: a writable edge must follow.
    blocked: bool,
    /// Edges since the last poll.
    readable: bool,
    writable: bool,
    queued: bool,
}

/// State of a node.
pub(super) struct Node {
    /// Sockets with edges to report.
    edges: Vec<Raw>,
    /// Additional events of closed sockets ([`Faults::stale_events`]).
    stale: Vec<Ready>,
    pub(super) ip: Option<IpAddr>,
    pub(super) descriptors_max: usize,
    descriptors: usize,
    pub(super) wall_skew_ms: i64,
    /// When the disk thread will have finished its jobs.
    pub(super) disk_free_at: Nanos,
    /// Maximum delay of its jobs, if not that of [`Faults`].
    pub(super) job_delay_max_ns: Option<Nanos>,
    /// What is added to the random delay of each job on the disk thread.
    pub(super) disk_delay_ns: Nanos,
    /// What is added to the random delay of each read.
    pub(super) read_delay_ns: Nanos,
    /// When each thread of its pool is no longer blocked.
    pool_free_at: [Nanos; POOL_THREADS],
    /// How long its next job blocks a thread.
    next_job_blocks_ns: Nanos,
    /// Maximum time between two readings of its clock in a turn.
    pub(super) step_time_max_ns: Nanos,
    pub(super) is_in_turn: bool,
    /// The network time at which its last turn ends, if turns take time.
    pub(super) busy_until: Nanos,
    /// What its next turn has read from the wall clock and the monotonic clock, if that turn has stalled afterwards.
    pub(super) stalled_wall_ms: Option<u64>,
    pub(super) stalled_clock: Option<Nanos>,
    pub(super) is_paused: bool,
    /// End of the current stall.
    stalled_until: Option<Nanos>,
    /// Its machine has vanished and is not up again.
    is_off: bool,
    pub(super) clock: Clock,
    /// Number of the current process.
    pub(super) incarnation: u64,
    /// The waker was called since the last poll.
    woken: Arc<AtomicBool>,
}

pub(super) struct World {
    pub(super) now: Nanos,
    pub(super) rng: fastrand::Rng,
    pub(super) faults: Faults,
    pub(super) nodes: Vec<Node>,
    pub(super) names: BTreeMap<String, Vec<SocketAddr>>,
    /// After how long a lookup fails, while the name server is silent.
    pub(super) lookup_timeout_ns: Option<Nanos>,
    pub(super) trace: u64,
    queue: Queue,
    sockets: Sockets,
    next_port: u16,
    listeners: BTreeMap<SocketAddr, Raw>,
    /// Links with their own settings.
    pub(super) links: BTreeMap<(usize, usize), Link>,
    /// Cut links, by direction.
    cut: BTreeSet<(usize, usize)>,
    /// Clogged links, by direction, with the end of the clog.
    clogs: BTreeMap<(usize, usize), Nanos>,
    /// Events held by a fault, in order, each with the time at which it was due.
    held: Vec<(Nanos, Event)>,
    /// Former sockets of machines that vanished.
    vanished: BTreeSet<Raw>,
    /// Listening addresses of machines that vanished.
    off_listeners: BTreeMap<SocketAddr, usize>,
    /// Number of faults by kind.
    pub(super) fired: BTreeMap<&'static str, u64>,
}

/// First port assigned automatically.
const FIRST_PORT: u16 = 20_000;

/// The socket that an event of its peer is delivered to.
fn receiver(event: &Event) -> Option<Raw> {
    match event {
        Event::Arrive { to, .. } | Event::Fin { to, .. } | Event::Reset { to, .. } => Some(*to),
        Event::ConnectAnswer { client, .. } => Some(*client),
        _ => None,
    }
}

impl World {
    pub(super) fn new(seed: u64, faults: Faults) -> Self {
        World {
            now: 0,
            rng: fastrand::Rng::with_seed(seed),
            faults,
            nodes: Vec::new(),
            names: BTreeMap::new(),
            lookup_timeout_ns: None,
            trace: seed,
            queue: Queue::default(),
            sockets: Sockets::default(),
            next_port: FIRST_PORT,
            listeners: BTreeMap::new(),
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            clogs: BTreeMap::new(),
            held: Vec::new(),
            vanished: BTreeSet::new(),
            off_listeners: BTreeMap::new(),
            fired: BTreeMap::new(),
        }
    }

    pub(super) fn add_node(&mut self, woken: &Arc<AtomicBool>) -> usize {
        self.nodes.push(Node {
            edges: Vec::new(),
            stale: Vec::new(),
            ip: None,
            descriptors_max: usize::MAX,
            descriptors: 0,
            wall_skew_ms: 0,
            disk_free_at: 0,
            job_delay_max_ns: None,
            disk_delay_ns: 0,
            read_delay_ns: 0,
            pool_free_at: [0; POOL_THREADS],
            next_job_blocks_ns: 0,
            step_time_max_ns: 0,
            is_in_turn: false,
            busy_until: 0,
            stalled_wall_ms: None,
            stalled_clock: None,
            is_paused: false,
            stalled_until: None,
            is_off: false,
            clock: Clock::default(),
            incarnation: 0,
            woken: Arc::clone(woken),
        });
        self.nodes.len() - 1
    }

    /// Starts a new process on a node, with its own waker.
    pub(super) fn restart_node(&mut self, node: usize, woken: &Arc<AtomicBool>) {
        self.nodes[node].woken = Arc::clone(woken);
        self.nodes[node].is_off = false;
    }

    // Time.

    pub(super) fn set_resolution(&mut self, resolution_ns: Nanos) {
        self.queue.resolution_ns = resolution_ns;
    }

    /// Time of the next event.
    pub(super) fn next_at(&self) -> Option<Nanos> {
        self.queue.next_at()
    }

    /// Processes an event that is due. A job is returned with its node, to be run by the caller.
    pub(super) fn step(&mut self) -> Option<Option<(usize, Job)>> {
        let event = self.queue.pop_due(self.now)?;
        Some(self.process(event))
    }

    pub(super) fn schedule(&mut self, delay: Nanos, event: Event) {
        self.queue.push(self.now + delay, event);
    }

    fn delay(&mut self) -> Nanos {
        let (min, max) = (self.faults.delay_min_ns, self.faults.delay_max_ns);
        self.rng.u64(min..=max.max(min))
    }

    /// A random delay from one node to another.
    fn delay_of(&mut self, from: Option<usize>, to: Option<usize>) -> Nanos {
        let link = from.zip(to).and_then(|pair| self.links.get(&pair).copied());
        let Some(link) = link else {
            return self.delay();
        };
        let least = link.delay_min_ns;
        let mut delay = self.rng.u64(least..=link.delay_max_ns.max(least));
        while self.rng.u8(..100) < link.loss_percent.min(90) {
            delay += RETRANSMIT_NANOS;
            self.count("loss");
        }
        delay
    }

    /// The node of a socket, open or closed.
    fn owner(&self, raw: Raw) -> Option<usize> {
        self.sockets.owner(raw)
    }

    /// The node that sent an event.
    fn sender(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Arrive { from, .. } | Event::Fin { from, .. } | Event::Reset { from, .. } => {
                self.owner(*from)
            }
            Event::ConnectAnswer { from, .. } => *from,
            Event::Syn { client, .. } => self.owner(*client),
            Event::Unblock { .. }
            | Event::Job { .. }
            | Event::Break { .. }
            | Event::Retry(_)
            | Event::Unclog { .. }
            | Event::Unstall { .. } => None,
        }
    }

    /// Schedules a delivery to `to`, after earlier ones.
    fn deliver(&mut self, to: Raw, event: Event) {
        let from = self.sender(&event);
        let sent_at = from.map_or(self.now, |node| self.now_of(node));
        let mut at = sent_at + self.delay_of(from, self.owner(to));
        if let Some(sock) = self.sockets.get_mut(to) {
            at = at.max(sock.not_before);
            sock.not_before = at;
        }
        self.queue.push(at, event);
    }

    fn hash_event(&mut self, kind: u64, raw: Raw, what: u64) {
        for word in [self.now, kind, raw as u64, what] {
            self.trace = (self.trace ^ word)
                .wrapping_mul(0x0000_0100_0000_01b3)
                .rotate_left(17);
        }
    }

    // Events.

    fn process(&mut self, event: Event) -> Option<(usize, Job)> {
        if let Some(why) = self.blocked_by(&event) {
            self.count(why);
            self.held.push((self.now, event));
            return None;
        }
        match event {
            Event::Arrive { from, to, bytes } => self.arrive(from, to, &bytes),
            Event::Fin { from, to } => self.end_of_stream(from, to),
            Event::Reset { to, .. } => self.reset(to),
            Event::Syn { client, to } => self.syn(client, to),
            Event::ConnectAnswer { client, result, .. } => self.answer_connect(client, result),
            Event::Unblock { raw } => self.unblock(raw),
            Event::Break { raw, kind } => self.fail_silently(raw, kind),
            Event::Retry(retry) => self.retry(retry),
            Event::Unclog { link, until } => self.unclog(link, until),
            Event::Unstall { node, until } => self.unstall(node, until),
            Event::Job {
                node,
                incarnation,
                job,
            } => {
                self.hash_event(7, 0, 0);
                return (self.nodes[node].incarnation == incarnation).then_some((node, job));
            }
        }
        None
    }

    /// The fault that currently holds an event, if any.
    fn blocked_by(&self, event: &Event) -> Option<&'static str> {
        let (from, to) = match event {
            Event::Arrive { from, to, .. }
            | Event::Fin { from, to }
            | Event::Reset { from, to } => (self.owner(*from), self.owner(*to)),
            Event::Syn { client, to } => {
                let listener = self.listeners.get(to);
                (
                    self.owner(*client),
                    listener.and_then(|raw| self.owner(*raw)),
                )
            }
            Event::ConnectAnswer { from, client, .. } => (*from, self.owner(*client)),
            Event::Job {
                node, incarnation, ..
            } => {
                let node = &self.nodes[*node];
                let lives = node.incarnation == *incarnation;
                let pause = (lives && node.is_paused).then_some("paused job");
                let stall = (lives && node.stalled_until.is_some()).then_some("stalled job");
                return pause.or(stall);
            }
            Event::Unblock { .. }
            | Event::Break { .. }
            | Event::Retry(_)
            | Event::Unclog { .. }
            | Event::Unstall { .. } => return None,
        };
        self.link_fault(from.zip(to)?)
    }

    fn arrive(&mut self, from: Raw, to: Raw, bytes: &[u8]) {
        self.hash_event(1, to, crc32c::crc32c(bytes).into());
        let is_off = self.is_off(to);
        match self.sockets.get_mut(to) {
            Some(sock) if sock.state == State::Up && sock.peer.is_some() => {
                sock.in_flight -= bytes.len();
                sock.inbox.extend(bytes);
                self.edge(to, true, false);
            }
            Some(_) => {}
            None if is_off => self.retransmit(from, to),
            // The socket is closed: reset the sender.
            None => self.deliver(from, Event::Reset { from: to, to: from }),
        }
    }

    fn end_of_stream(&mut self, from: Raw, to: Raw) {
        self.hash_event(2, to, 0);
        let is_off = self.is_off(to);
        match self.sockets.get_mut(to) {
            Some(sock) if sock.state == State::Up && sock.peer.is_none() => {}
            Some(sock) => {
                sock.fin_in = true;
                self.edge(to, true, false);
            }
            None if is_off => self.retransmit(from, to),
            None => {}
        }
    }

    fn reset(&mut self, to: Raw) {
        self.hash_event(3, to, 0);
        self.fail(to, ErrorKind::ConnectionReset);
    }

    /// Fails a connection and drops its unread input.
    fn fail(&mut self, to: Raw, kind: ErrorKind) {
        if let Some(sock) = self.sockets.get_mut(to)
            && sock.state != State::Listening
        {
            sock.state = State::Broken(kind);
            sock.inbox.clear();
            sock.in_flight = 0;
            sock.peer = None;
            self.edge(to, true, true);
        }
    }

    fn syn(&mut self, client: Raw, to: SocketAddr) {
        self.hash_event(4, client, u64::from(to.port()));
        if let Some(node) = self.off_machine_at(to) {
            return self.retry_connect(client, node, to);
        }
        let is_refused = self.rng.u8(..100) < self.faults.refuse_percent;
        if is_refused {
            self.count("refusal");
        }
        let listener = self.listeners.get(&to).copied().filter(|_| !is_refused);
        let room = listener
            .and_then(|raw| self.sockets.get(raw))
            .map(|sock| (sock.waiting.len() < sock.backlog, sock.node));
        let (Some(listener), Some((true, node)), true) =
            (listener, room, self.sockets.contains(client))
        else {
            let delay = self.delay();
            let from = listener.and_then(|raw| self.owner(raw));
            let result = Err(ErrorKind::ConnectionRefused);
            let answer = Event::ConnectAnswer {
                from,
                client,
                result,
            };
            return self.schedule(delay, answer);
        };
        let server = self.insert(node, State::Up, to);
        self.link(client, server);
        if let Some(sock) = self.sockets.get_mut(listener) {
            sock.waiting.push_back(server);
        }
        self.edge(listener, true, false);
        self.deliver(
            client,
            Event::ConnectAnswer {
                from: Some(node),
                client,
                result: Ok(()),
            },
        );
    }

    fn link(&mut self, a: Raw, b: Raw) {
        for (one, other) in [(a, b), (b, a)] {
            if let Some(sock) = self.sockets.get_mut(one) {
                sock.peer = Some(other);
            }
        }
    }

    fn answer_connect(&mut self, client: Raw, result: Result<(), ErrorKind>) {
        self.hash_event(5, client, u64::from(result.is_ok()));
        if let Some(sock) = self.sockets.get_mut(client)
            && sock.state == State::Connecting
        {
            sock.state = result.map_or_else(State::Broken, |()| State::Up);
            self.edge(client, result.is_err(), true);
        }
    }

    fn unblock(&mut self, raw: Raw) {
        self.hash_event(6, raw, 0);
        if let Some(sock) = self.sockets.get_mut(raw)
            && sock.blocked
        {
            sock.blocked = false;
            self.edge(raw, false, true);
        }
    }

    /// Records an edge for the next poll.
    fn edge(&mut self, raw: Raw, readable: bool, writable: bool) {
        let Some(sock) = self.sockets.get_mut(raw) else {
            return;
        };
        sock.readable |= readable;
        sock.writable |= writable;
        if sock.token.is_some() && !sock.queued {
            sock.queued = true;
            self.nodes[sock.node].edges.push(raw);
        }
    }
}
