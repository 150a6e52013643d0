//! The reactor's state without its backend: slots, queues and counters.
//!
//! [`Net`](super::net::Net) adds requests to the queues, and the phases of [`Reactor`](super::Reactor) process them.
//! Each queue belongs to one phase. A flag in its slot keeps a connection from being queued twice. Queues contain ids,
//! so a connection that was closed meanwhile is skipped.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use rustls::ClientConfig;
use slab::Slab;

use super::app::{App, Cx};
use super::backend::Ready;
use super::conn::{Congestion, Conn, Conns, Phase};
use super::connector::Connectors;
use super::id::{ConnId, ConnectorId, PortId};
use super::limits::Limits;
use super::names::Names;
use super::output::BufferPool;
use super::pacemaker::Pacemaker;
use super::port::Ports;
use super::protocol::Reason;
use super::remote::{Inbox, Item};
use super::stats::Stats;
use super::timer::{Due, Entry, NEVER, Nanos, Timers};
use super::transport::{PreambleLength, TlsConfig};
use crate::shared::Insertion;

/// Size of the read buffer that all connections share.
pub(super) const READ_BUFFER_BYTES: usize = 64 << 10;

/// Receives the result of a job.
pub(super) type Then<A> = Box<dyn FnOnce(&mut Cx<'_, A>, Box<dyn Any + Send>)>;

/// Progress of a stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stopping {
    No,
    /// Requested; it begins at the end of the turn.
    Asked {
        drain_ms: u64,
    },
    /// Closing all connections until this deadline.
    Draining(Nanos),
}

/// Buffers that are kept for their capacity. A phase takes one out while it calls the application.
pub(super) struct Scratch<A: App> {
    /// Shared by all connections.
    pub(super) read_buffer: Box<[u8]>,
    /// Decrypted input.
    pub(super) plaintext: Vec<u8>,
    /// Encrypted records to be written together.
    pub(super) gathered: Vec<u8>,
    pub(super) events: Vec<Ready>,
    pub(super) ids: Vec<ConnId>,
    pub(super) due: Vec<Entry>,
    pub(super) items: Vec<Item<A>>,
}

/// The keep-alives of long turns.
pub(super) struct Keepalives {
    pub(super) messages: Vec<(ConnId, &'static [u8])>,
    /// Length of a turn at which they end.
    pub(super) limit: Nanos,
    /// When the current turn began; a nested turn does not change it.
    pub(super) turn_started: Nanos,
    pub(super) sent_at: Nanos,
    /// Started with the first keep-alive, if the backend has real sockets.
    pub(super) pacemaker: Option<Arc<Pacemaker>>,
}

pub(super) struct Core<A: App> {
    pub(super) keepalives: Keepalives,
    /// Finds the bytes that may precede the TLS handshake of an accepted connection.
    pub(super) preamble: Option<PreambleLength>,
    pub(super) scratch: Scratch<A>,
    /// A nested turn has polled, and may have consumed the wake-up for an item in the inbox.
    pub(super) may_have_missed_wake: bool,
    pub(super) conns: Conns<A>,
    pub(super) ports: Ports<A>,
    pub(super) connectors: Connectors<A>,
    pub(super) timers: Timers<A>,
    pub(super) deferred: Slab<Then<A>>,
    pub(super) inbox: Arc<Inbox<A>>,
    pub(super) buffers: BufferPool,
    pub(super) limits: Limits,
    pub(super) stats: Stats,
    pub(super) now: Nanos,
    /// When this turn had to begin at the latest.
    pub(super) due: Nanos,
    /// Until when input may be from peers that gave up while this process stood still.
    pub(super) stale_input_until: Nanos,
    pub(super) wall_ms: u64,
    pub(super) stopping: Stopping,
    /// Encrypts the connections that begin from now on.
    pub(super) tls: Option<TlsConfig>,
    /// For connections that the reactor opens.
    pub(super) outgoing_tls: Option<Arc<ClientConfig>>,
    /// When the next failed handshake of a client may be logged.
    pub(super) tls_log_at: Nanos,
    /// TLS handshakes whose input the last turn has left unread.
    pub(super) queued_handshakes: usize,
    /// Connections to read, round-robin.
    pub(super) ready: VecDeque<ConnId>,
    /// Connections to flush.
    pub(super) dirty: Vec<ConnId>,
    /// Connections to close.
    pub(super) terminated: Vec<ConnId>,
    /// Number of connections that only receive a refusal message.
    pub(super) refusals: usize,
    /// Messages to protocols.
    pub(super) posted: VecDeque<(ConnId, A::Message)>,
    /// Ports with waiting connections.
    pub(super) accepting: VecDeque<PortId>,
    /// Ports whose factory was not started yet.
    pub(super) new_ports: Vec<PortId>,
    /// Ports to close.
    pub(super) closing_ports: Vec<PortId>,
    /// Ports that do not accept until a descriptor is free.
    pub(super) paused_ports: Vec<PortId>,
    /// Connectors to dial.
    pub(super) dialing: Vec<ConnectorId>,
    /// Host names, and the results of their lookups.
    pub(super) names: Names,
    /// Connecting sockets with an event.
    pub(super) connect_events: Vec<ConnId>,
    /// Connectors to stop.
    pub(super) stopping_connectors: Vec<ConnectorId>,
    /// Attempts that failed before they had a socket.
    pub(super) failed_attempts: Vec<(ConnectorId, Reason)>,
}

impl<A: App> Core<A> {
    pub(super) fn new(limits: Limits, inbox: Arc<Inbox<A>>) -> Self {
        Core {
            preamble: None,
            keepalives: Keepalives {
                messages: Vec::new(),
                limit: NEVER,
                turn_started: 0,
                sent_at: 0,
                pacemaker: None,
            },
            scratch: Scratch {
                read_buffer: vec![0; READ_BUFFER_BYTES].into_boxed_slice(),
                plaintext: Vec::new(),
                gathered: Vec::new(),
                events: Vec::new(),
                ids: Vec::new(),
                due: Vec::new(),
                items: Vec::new(),
            },
            may_have_missed_wake: false,
            conns: Conns::new(),
            ports: Ports::new(),
            connectors: Connectors::new(),
            timers: Timers::new(),
            deferred: Slab::new(),
            inbox,
            buffers: BufferPool::default(),
            limits,
            stats: Stats::default(),
            now: 0,
            due: NEVER,
            stale_input_until: 0,
            wall_ms: 0,
            stopping: Stopping::No,
            tls: None,
            outgoing_tls: None,
            tls_log_at: 0,
            queued_handshakes: 0,
            ready: VecDeque::new(),
            dirty: Vec::new(),
            terminated: Vec::new(),
            refusals: 0,
            posted: VecDeque::new(),
            accepting: VecDeque::new(),
            new_ports: Vec::new(),
            closing_ports: Vec::new(),
            paused_ports: Vec::new(),
            dialing: Vec::new(),
            names: Names::default(),
            connect_events: Vec::new(),
            stopping_connectors: Vec::new(),
            failed_attempts: Vec::new(),
        }
    }

    /// Returns true if the next turn must not wait for events.
    pub(super) fn has_work(&self) -> bool {
        !(self.ready.is_empty()
            && self.dirty.is_empty()
            && self.terminated.is_empty()
            && self.posted.is_empty()
            && self.accepting.is_empty()
            && self.new_ports.is_empty()
            && self.closing_ports.is_empty()
            && self.dialing.is_empty()
            && self.names.resolved.is_empty()
            && self.connect_events.is_empty()
            && self.stopping_connectors.is_empty()
            && self.failed_attempts.is_empty()
            && !self.may_have_missed_wake
            && !matches!(self.stopping, Stopping::Asked { .. }))
    }

    /// When the next turn has work to do if no event arrives, not before `now`.
    pub(super) fn next_wake(&self, now: Nanos) -> Option<Nanos> {
        if self.has_work() {
            return Some(now);
        }
        self.timers.next_at().map(|at| at.max(now))
    }

    /// Returns true from the request to stop until the stop is complete.
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping != Stopping::No
    }

    /// Appends to a connection's output. Returns false if the data was dropped.
    pub(super) fn write(&mut self, id: ConnId, data: &[u8]) -> bool {
        if data.is_empty() {
            return self.conns.get(id).is_some_and(Conn::accepts_output);
        }
        match self.conns.get_mut(id) {
            Some(conn) if conn.accepts_output() => conn.output.push(data, &mut self.buffers),
            _ => {
                self.stats.writes_dropped += 1;
                return false;
            }
        }
        self.on_output_added(id)
    }

    /// Appends `data` and clears it. A large buffer is moved instead of copied.
    pub(super) fn write_buf(&mut self, id: ConnId, data: &mut Vec<u8>) -> bool {
        let is_accepted = match self.conns.get_mut(id) {
            Some(conn) if data.len() >= MOVE_MIN_BYTES && conn.accepts_output() => {
                let data = std::mem::take(data);
                conn.output.push_buffer(data, &mut self.buffers);
                self.on_output_added(id)
            }
            _ => self.write(id, data),
        };
        data.clear();
        is_accepted
    }

    /// Appends `data`, with the long values inserted at their positions, and clears it.
    pub(super) fn write_with_shared(
        &mut self,
        id: ConnId,
        data: &mut Vec<u8>,
        shared: Vec<Insertion>,
    ) -> bool {
        let mut written = 0;
        for (at, value) in shared {
            self.write(id, &data[written..at]);
            written = at;
            match self.conns.get_mut(id) {
                Some(conn) if conn.accepts_output() => {
                    conn.output.push_shared(value, &mut self.buffers);
                    self.on_output_added(id);
                }
                _ => break,
            }
        }
        match written {
            0 => self.write_buf(id, data),
            _ => {
                let is_accepted = self.write(id, &data[written..]);
                data.clear();
                is_accepted
            }
        }
    }

    /// Checks the output limits and schedules a flush. Returns false if the connection was terminated.
    fn on_output_added(&mut self, id: ConnId) -> bool {
        let Some(conn) = self.conns.get_mut(id) else {
            return false;
        };
        let unsent = conn.output.len();
        if unsent > conn.output_limits.high_bytes {
            if conn.congestion == Congestion::None {
                conn.congestion = Congestion::New;
            }
            if unsent > conn.output_limits.hard_bytes {
                self.stats.overflowed += 1;
                self.terminate(id, Reason::Overflow);
                return false;
            }
        }
        self.mark_dirty(id);
        true
    }

    /// Adds a connection to the list to flush.
    pub(super) fn mark_dirty(&mut self, id: ConnId) {
        if let Some(conn) = self.conns.get_mut(id)
            && !conn.dirty
        {
            conn.dirty = true;
            self.dirty.push(id);
        }
    }

    /// Adds a connection to the queue to read, if a read may return something.
    pub(super) fn enqueue(&mut self, id: ConnId) {
        if let Some(conn) = self.conns.get_mut(id)
            && !conn.queued
            && conn.should_read()
        {
            conn.queued = true;
            self.ready.push_back(id);
        }
    }

    /// Stops input, flushes, then closes.
    pub(super) fn lose(&mut self, id: ConnId) {
        let now = self.now;
        match self.conns.get_mut(id) {
            Some(conn) if conn.phase == Phase::Open => {
                conn.phase = Phase::Closing;
                conn.since = now;
                self.mark_dirty(id);
                self.arm(id);
            }
            Some(conn) if matches!(conn.phase, Phase::Connecting | Phase::Handshaking) => {
                self.terminate(id, Reason::Aborted);
            }
            _ => {}
        }
    }

    /// Terminates a connection. It is closed at the end of the turn; the first reason is kept.
    pub(super) fn terminate(&mut self, id: ConnId, reason: Reason) {
        let Some(conn) = self.conns.get_mut(id) else {
            return;
        };
        if conn.is_terminated() {
            return;
        }
        conn.phase = Phase::Terminated(reason);
        conn.output.discard(&mut self.buffers);
        self.terminated.push(id);
    }

    /// The reason for a clean close at this time.
    pub(super) fn clean_end(&self) -> Reason {
        if self.is_stopping() {
            Reason::Stopped
        } else {
            Reason::Done
        }
    }

    /// Makes sure that a timer fires no later than the connection's deadline.
    pub(super) fn arm(&mut self, id: ConnId) {
        let stopping = self.is_stopping();
        let Some(conn) = self.conns.get_mut(id) else {
            return;
        };
        let at = conn.deadline(&self.limits, stopping);
        if at < conn.alarm_at {
            if conn.alarm_at != NEVER {
                self.timers.add_stale();
            }
            conn.alarm_at = at;
            self.timers.arm(at, Due::Conn(id));
        }
    }
}

/// Minimum length of a buffer that is moved instead of copied.
const MOVE_MIN_BYTES: usize = 64 << 10;
