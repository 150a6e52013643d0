//! The slot of a connection: its protocol, its output and its state.
//!
//! ```text
//! Connecting -> Open -> Closing (flush) -> Lingering (FIN sent, waiting for the peer's) -> Terminated
//!      |          |         |                   |                                            ^
//!      +----------+---------+-------------------+--------------------------------------------+
//! ```
//!
//! Before an encrypted connection is open, it is `Handshaking`.
//!
//! A terminated connection keeps its slot until the closing phase at the end of the turn. An idle connection costs one
//! slot (at most 192 bytes, which a test checks) and the memory of its protocol.

use std::net::SocketAddr;

use slab::Slab;

use super::app::App;
use super::backend::Raw;
use super::id::{ConnId, ConnectorId, GENERATION_MASK, PortId};
use super::limits::{Limits, OutputLimits};
use super::output::Output;
use super::protocol::{Protocol, Reason};
use super::timer::{NEVER, Nanos, after_ms};
use super::transport::Transport;

/// The protocol has paused reading.
pub(super) const PAUSED_BY_PROTOCOL: u8 = 1;
/// A policy around the protocol has paused reading.
pub(super) const PAUSED_BY_POLICY: u8 = 2;

/// State of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// An outgoing attempt is not finished.
    Connecting,
    /// The TLS handshake is not finished. There is no protocol yet.
    Handshaking,
    /// Its protocol receives input and may write.
    Open,
    /// Input and new output are ignored; earlier output is flushed.
    Closing,
    /// Flushed, and the end of stream was sent. Input is discarded until the peer's end of stream.
    Lingering,
    /// To be closed at the end of the turn.
    Terminated(Reason),
}

/// What opened a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    Port(PortId),
    Connector(ConnectorId),
}

/// The end of our stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    /// The protocol may write, unless the connection is closing.
    Open,
    /// It is sent after the flush; reading continues.
    Pending,
    /// It was sent.
    Sent,
}

/// The end of the peer's stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Eof {
    /// With TLS, it must be a `close_notify`.
    Strict,
    /// The end of the TCP stream suffices.
    Lenient,
    /// It was read.
    Received,
}

/// Whether output exceeded the high-water mark and has not drained to the low one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Congestion {
    None,
    /// It has.
    New,
    /// It has, and `pause_producing` was called.
    Paused,
}

/// How a connection is served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Served {
    Reactor,
    /// It has a keep-alive, or the backend has no thread for it.
    ReactorOnly,
    IoThread,
    /// It has no protocol and receives only the refusal message.
    Refused,
}

pub(super) struct Conn<A: App> {
    /// Taken out while one of its callbacks runs, so that callbacks cannot nest.
    pub(super) protocol: Option<Box<dyn Protocol<A>>>,
    pub(super) raw: Raw,
    pub(super) peer: SocketAddr,
    pub(super) origin: Origin,
    pub(super) phase: Phase,
    pub(super) output: Output,
    /// Encrypts the connection; `None`: it is not encrypted, or by an I/O thread.
    pub(super) transport: Option<Box<Transport>>,
    pub(super) output_limits: OutputLimits,
    /// Start of the phase, or of the last progress in it: input if open, output if closing.
    pub(super) since: Nanos,
    /// The idle timeout in nanoseconds; `NEVER` for none.
    pub(super) timeout: Nanos,
    /// Time of the heap entry that checks this connection's deadlines; `NEVER` for none.
    pub(super) alarm_at: Nanos,
    /// When `connection_made` was called; `NEVER`: not yet.
    pub(super) made_at: Nanos,
    /// Bytes discarded while lingering.
    pub(super) discarded: u32,
    generation: u32,
    /// Why reading is paused: `PAUSED_BY` bits.
    pub(super) paused: u8,
    /// A readable edge arrived, and no read has emptied the socket since.
    pub(super) readable: bool,
    /// No write was short since the last writable edge.
    pub(super) writable: bool,
    /// The peer has closed: read until the end of the stream, even after a short read.
    pub(super) peer_closed: bool,
    pub(super) eof: Eof,
    pub(super) end: End,
    /// In the queue of connections to read.
    pub(super) queued: bool,
    /// In the list of connections to flush.
    pub(super) dirty: bool,
    pub(super) congestion: Congestion,
    pub(super) served: Served,
}

impl<A: App> Conn<A> {
    pub(super) fn new(
        raw: Raw,
        peer: SocketAddr,
        origin: Origin,
        phase: Phase,
        output_limits: OutputLimits,
        now: Nanos,
    ) -> Self {
        Conn {
            protocol: None,
            raw,
            peer,
            origin,
            phase,
            output: Output::default(),
            transport: None,
            output_limits,
            since: now,
            timeout: NEVER,
            alarm_at: NEVER,
            made_at: NEVER,
            discarded: 0,
            generation: 0,
            paused: 0,
            readable: false,
            writable: phase != Phase::Connecting,
            peer_closed: false,
            eof: Eof::Strict,
            end: End::Open,
            queued: false,
            dirty: false,
            congestion: Congestion::None,
            served: Served::Reactor,
        }
    }

    pub(super) fn is_terminated(&self) -> bool {
        matches!(self.phase, Phase::Terminated(_))
    }

    /// Returns true if the protocol may write.
    pub(super) fn accepts_output(&self) -> bool {
        self.phase == Phase::Open && self.end == End::Open
    }

    /// Returns true if a read may return something.
    pub(super) fn should_read(&self) -> bool {
        let is_reading = match self.phase {
            Phase::Open => self.paused == 0,
            Phase::Handshaking | Phase::Lingering => true,
            _ => false,
        };
        is_reading && self.readable && self.eof != Eof::Received
    }

    /// Returns true during a TLS handshake that may wait behind others: an accepted one, or one within its grace.
    pub(super) fn is_patient_handshake(&self, now: Nanos) -> bool {
        self.phase == Phase::Handshaking
            && (matches!(self.origin, Origin::Port(_)) || self.since > now)
    }

    /// Returns true if output waits for the socket.
    pub(super) fn has_unsent(&self) -> bool {
        let transport = self.transport.as_ref();
        !self.output.is_empty() || transport.is_some_and(|transport| transport.has_unsent())
    }

    /// Returns true if our stream ends after the present output.
    pub(super) fn is_ending(&self) -> bool {
        self.phase == Phase::Closing || self.phase == Phase::Open && self.end != End::Open
    }

    /// Ends the encrypted stream if it is to end and all output is sent. Returns true if this must be flushed, too.
    pub(super) fn end_transport(&mut self) -> bool {
        let is_ending = self.is_ending();
        match &mut self.transport {
            Some(transport) if is_ending && self.output.is_empty() => transport.end(),
            _ => false,
        }
    }

    /// The deadline of the current phase.
    pub(super) fn deadline(&self, limits: &Limits, stopping: bool) -> Nanos {
        let linger_ms = if stopping {
            limits.linger_stopping_ms
        } else {
            limits.linger_ms
        };
        match self.phase {
            Phase::Connecting => after_ms(self.since, limits.connect_ms),
            Phase::Handshaking => match self.origin {
                Origin::Port(_) => after_ms(self.since, limits.handshake_ms),
                Origin::Connector(_) => after_ms(self.since, limits.connect_ms),
            },
            Phase::Open => self.since.saturating_add(self.timeout),
            Phase::Closing => after_ms(self.since, limits.flush_ms),
            Phase::Lingering => after_ms(self.since, linger_ms),
            Phase::Terminated(_) => NEVER,
        }
    }
}

/// All connections of a reactor.
pub(super) struct Conns<A: App> {
    slots: Slab<Conn<A>>,
    generation: u32,
}

impl<A: App> Conns<A> {
    pub(super) fn new() -> Self {
        Conns {
            slots: Slab::new(),
            generation: 0,
        }
    }

    /// The next generation. Connections, ports and connectors share the counter.
    pub(super) fn next_generation(&mut self) -> u32 {
        self.generation = (self.generation + 1) & GENERATION_MASK;
        self.generation
    }

    pub(super) fn insert(&mut self, mut conn: Conn<A>) -> ConnId {
        conn.generation = self.next_generation();
        let generation = conn.generation;
        ConnId::new(self.slots.insert(conn), generation)
    }

    /// The id of the next connection to be inserted.
    pub(super) fn next_id(&self) -> ConnId {
        ConnId::new(
            self.slots.vacant_key(),
            (self.generation + 1) & GENERATION_MASK,
        )
    }

    pub(super) fn get(&self, id: ConnId) -> Option<&Conn<A>> {
        self.slots
            .get(id.index())
            .filter(|conn| conn.generation == id.generation())
    }

    pub(super) fn get_mut(&mut self, id: ConnId) -> Option<&mut Conn<A>> {
        self.slots
            .get_mut(id.index())
            .filter(|conn| conn.generation == id.generation())
    }

    pub(super) fn remove(&mut self, id: ConnId) -> Option<Conn<A>> {
        self.get(id)?;
        self.slots.try_remove(id.index())
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The ids of all connections, in slot order.
    pub(super) fn ids(&self) -> Vec<ConnId> {
        self.slots
            .iter()
            .map(|(index, conn)| ConnId::new(index, conn.generation))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nothing;
    impl App for Nothing {
        type Message = ();
    }

    #[test]
    fn a_slot_takes_at_most_192_bytes() {
        let bytes = size_of::<Conn<Nothing>>();
        assert!(bytes <= 192, "{bytes} bytes");
    }

    #[test]
    fn an_id_is_invalid_after_its_connection_was_removed() {
        let mut conns = Conns::<Nothing>::new();
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        let origin = Origin::Port(PortId::new(0, 0));
        let new = || Conn::new(0, peer, origin, Phase::Open, OutputLimits::default(), 0);
        let first = conns.insert(new());
        assert!(conns.remove(first).is_some());
        let next_id = conns.next_id();
        let second = conns.insert(new());
        assert_eq!((next_id, second.index()), (second, first.index()));
        assert!(
            conns.get(first).is_none()
                && conns.get_mut(first).is_none()
                && conns.remove(first).is_none()
        );
        assert!(conns.get(second).is_some());
    }
}
