//! Listening ports, and the accepting phase.
//!
//! The number of connections accepted per turn is limited; a port with more waiting connections continues in the next
//! turn. **Out of descriptors**, an edge-triggered listener would either stall (no new edge arrives for connections
//! that are already waiting) or spin. Therefore the backend reserves one descriptor, with which waiting connections are
//! accepted and closed. If even that fails, the port is paused until a connection closes or a timer fires.
//!
//! A refused connection (the factory returned `None`, or there are too many) may receive a message. It gets a slot
//! without a protocol, and lingers when closed, so that no reset destroys the message.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

use log::{debug, warn};
use slab::Slab;

use super::Turn;
use super::app::{App, Cx};
use super::backend::{AcceptError, NO_ADDRESS, Raw};
use super::conn::{Conn, Origin, Phase, Served};
use super::id::{ConnId, PollToken, PortId};
use super::protocol::{Factory, Reason};
use super::timer::{Due, after_ms};

pub(super) struct Port<A: App> {
    raw: Raw,
    generation: u32,
    /// Taken out while one of its callbacks runs.
    factory: Option<Box<dyn Factory<A>>>,
    /// In the queue of ports to accept from.
    queued: bool,
    /// Connections whose TLS handshake was not finished when this was last checked, the oldest first.
    handshakes: VecDeque<ConnId>,
}

/// All ports of a reactor.
pub(super) struct Ports<A: App> {
    slots: Slab<Port<A>>,
}

impl<A: App> Ports<A> {
    pub(super) fn new() -> Self {
        Ports { slots: Slab::new() }
    }

    pub(super) fn open(
        &mut self,
        factory: Box<dyn Factory<A>>,
        generation: u32,
        listen: impl FnOnce(u64) -> io::Result<(Raw, SocketAddr)>,
    ) -> io::Result<(PortId, SocketAddr)> {
        let id = PortId::new(self.slots.vacant_key(), generation);
        let (raw, addr) = listen(PollToken::Port(id).encode())?;
        self.slots.insert(Port {
            raw,
            generation,
            factory: Some(factory),
            queued: false,
            handshakes: VecDeque::new(),
        });
        Ok((id, addr))
    }

    fn get_mut(&mut self, id: PortId) -> Option<&mut Port<A>> {
        self.slots
            .get_mut(id.index())
            .filter(|port| port.generation == id.generation())
    }

    /// Adds an unfinished handshake. Returns the oldest if there are more than `limit` now.
    pub(super) fn add_handshake(
        &mut self,
        port: PortId,
        id: ConnId,
        limit: usize,
        is_unfinished: impl Fn(&ConnId) -> bool,
    ) -> Option<ConnId> {
        let handshakes = &mut self.get_mut(port)?.handshakes;
        handshakes.push_back(id);
        if handshakes.len() > limit {
            handshakes.retain(is_unfinished);
        }
        match handshakes.len() > limit {
            true => handshakes.pop_front(),
            false => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn ids(&self) -> Vec<PortId> {
        self.slots
            .iter()
            .map(|(index, port)| PortId::new(index, port.generation))
            .collect()
    }
}

/// Result of an attempt to accept.
enum Accepted {
    /// A connection was handled: try again.
    More,
    /// No connection is waiting.
    Drained,
    /// Accepting is impossible at this time.
    Blocked,
}

impl<A: App> Turn<'_, A> {
    /// Queues a port with waiting connections.
    pub(super) fn queue_accept(&mut self, id: PortId) {
        if let Some(port) = self.core.ports.get_mut(id)
            && !port.queued
        {
            port.queued = true;
            self.core.accepting.push_back(id);
        }
    }

    /// Starts the factories of new ports.
    pub(super) fn start_ports(&mut self) {
        for id in std::mem::take(&mut self.core.new_ports) {
            self.with_factory(id, ConnId::NONE, |factory, cx| factory.start_factory(cx));
        }
    }

    /// The accepting phase.
    pub(super) fn accept_waiting(&mut self) {
        // Clients wait in the backlog for their handshakes: there they have no deadline, and abort no other one.
        let mut budget =
            (self.core.limits.accepts_per_turn).saturating_sub(self.core.queued_handshakes);
        for _ in 0..self.core.accepting.len() {
            let Some(id) = self.core.accepting.pop_front() else {
                break;
            };
            let Some(port) = self.core.ports.get_mut(id) else {
                continue;
            };
            // The callback that runs a nested turn may be one of this factory.
            if port.factory.is_none() {
                self.core.accepting.push_back(id);
                continue;
            }
            port.queued = false;
            let raw = port.raw;
            let mut last = Accepted::More;
            while budget > 0 && matches!(last, Accepted::More) {
                budget -= 1;
                last = self.accept_one(id, raw);
            }
            match last {
                Accepted::More => self.queue_accept(id),
                Accepted::Drained => {}
                Accepted::Blocked => self.pause_port(id),
            }
        }
    }

    fn accept_one(&mut self, id: PortId, listener: Raw) -> Accepted {
        match self.backend.accept(listener) {
            Ok((raw, peer)) => {
                self.open(id, raw, peer);
                Accepted::More
            }
            Err(AcceptError::Aborted) => Accepted::More,
            Err(AcceptError::Empty) => Accepted::Drained,
            Err(AcceptError::Exhausted) => self.shed_one(listener),
            Err(AcceptError::Broken(error)) => {
                let ms = self.core.limits.accept_retry_ms;
                warn!("accepting connections failed, next attempt in {ms} ms: {error}");
                Accepted::Blocked
            }
        }
    }

    fn shed_one(&mut self, listener: Raw) -> Accepted {
        match self.backend.shed(listener) {
            Ok(()) | Err(AcceptError::Aborted) => {
                warn!("refused a connection: out of file descriptors (see ulimit -n)");
                self.core.stats.refused += 1;
                Accepted::More
            }
            Err(AcceptError::Empty) => Accepted::Drained,
            Err(AcceptError::Exhausted | AcceptError::Broken(_)) => Accepted::Blocked,
        }
    }

    fn pause_port(&mut self, id: PortId) {
        self.core.paused_ports.push(id);
        let at = after_ms(self.core.now, self.core.limits.accept_retry_ms);
        self.core.timers.arm(at, Due::Accept(id));
    }

    /// Resumes paused ports, because a descriptor may be free.
    pub(super) fn resume_ports(&mut self) {
        for id in std::mem::take(&mut self.core.paused_ports) {
            self.queue_accept(id);
        }
    }

    /// Creates the slot of a new connection.
    fn open(&mut self, port: PortId, raw: Raw, peer: SocketAddr) {
        let conn = Conn::new(
            raw,
            peer,
            Origin::Port(port),
            Phase::Open,
            self.core.limits.output,
            self.core.now,
        );
        let id = self.core.conns.insert(conn);
        if peer == NO_ADDRESS || !self.accept_encrypted(port, id) {
            self.register(id);
            self.admit(port, id, peer);
        }
    }

    /// Creates the protocol of a new connection, after its TLS handshake if it is encrypted.
    pub(super) fn admit(&mut self, port: PortId, id: ConnId, peer: SocketAddr) {
        let open = self.core.conns.len() - self.core.refusals;
        let is_full = open > self.core.limits.connections_max;
        let mut protocol = None;
        if !is_full {
            protocol = self
                .with_factory(port, id, |factory, cx| factory.build_protocol(cx, peer))
                .flatten();
        }
        match protocol {
            Some(protocol) => {
                self.core.stats.accepted += 1;
                self.install(id, protocol);
            }
            None => self.refuse(port, id, peer),
        }
    }

    /// Refuses a connection, with a message if the factory has one.
    fn refuse(&mut self, port: PortId, id: ConnId, peer: SocketAddr) {
        self.core.stats.refused += 1;
        let mut message = Vec::new();
        if self.core.refusals < self.core.limits.refusals_max {
            let refusal = self.with_factory(port, id, |factory, _| {
                factory.refusal_message(peer).map(<[u8]>::to_vec)
            });
            message = refusal.flatten().unwrap_or_default();
        }
        debug!("refused connection from {peer}");
        self.refuse_with(id, &message);
    }

    /// Closes a connection without a protocol, after sending `message`.
    pub(super) fn refuse_with(&mut self, id: ConnId, message: &[u8]) {
        self.core.refusals += 1;
        if let Some(conn) = self.core.conns.get_mut(id) {
            conn.served = Served::Refused;
        }
        if message.is_empty() {
            self.core.terminate(id, Reason::Done);
        } else {
            self.core.write(id, message);
            self.core.lose(id);
        }
    }

    /// Closes the ports for which `stop_listening` was called.
    pub(super) fn close_ports(&mut self) {
        for id in std::mem::take(&mut self.core.closing_ports) {
            self.with_factory(id, ConnId::NONE, |factory, cx| factory.stop_factory(cx));
            if self.core.ports.get_mut(id).is_some() {
                let port = self.core.ports.slots.remove(id.index());
                self.backend.close(port.raw, false);
            }
        }
    }

    pub(super) fn with_factory<R>(
        &mut self,
        id: PortId,
        me: ConnId,
        call: impl FnOnce(&mut dyn Factory<A>, &mut Cx<'_, A>) -> R,
    ) -> Option<R> {
        let mut factory = self.core.ports.get_mut(id)?.factory.take()?;
        let result = call(factory.as_mut(), &mut self.cx(me));
        if let Some(port) = self.core.ports.get_mut(id) {
            port.factory = Some(factory);
        }
        Some(result)
    }
}
