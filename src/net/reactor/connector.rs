//! Outgoing connections with all their attempts, and the dialing phase.
//!
//! A connector exists from [`Net::connect`](super::net::Net::connect) until its factory returns [`Retry::Stop`] or
//! [`Net::disconnect`](super::net::Net::disconnect) is called. Each attempt ends with exactly one call: of
//! `connection_failed`, or of `client_connection_lost` if a protocol was built. Neither runs inside `Net::connect`.
//!
//! A host name is [resolved](super::names) before every attempt. Successive attempts use its addresses in turn.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use slab::Slab;

use super::Turn;
use super::app::{App, Cx};
use super::conn::{Conn, Origin, Phase};
use super::id::{ConnId, ConnectorId, PollToken};
use super::protocol::{ClientFactory, Reason, Retry};
use super::timer::{Due, nanos};

/// The destination of a connector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// An address.
    Addr(SocketAddr),
    /// `host:port`, to be resolved.
    Name(String),
}

impl Target {
    /// The host, without the port.
    pub(super) fn host(&self) -> String {
        match self {
            Target::Addr(addr) => addr.ip().to_string(),
            Target::Name(name) => match name.rsplit_once(':') {
                Some((host, _)) => host.to_owned(),
                None => name.clone(),
            },
        }
    }
}

impl From<SocketAddr> for Target {
    fn from(addr: SocketAddr) -> Self {
        Target::Addr(addr)
    }
}

impl From<&str> for Target {
    fn from(name: &str) -> Self {
        name.parse()
            .map_or_else(|_| Target::Name(name.to_owned()), Target::Addr)
    }
}

impl From<String> for Target {
    fn from(name: String) -> Self {
        Target::from(name.as_str())
    }
}

/// State of a connector.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// Waiting to be dialed, in the next turn or by a timer.
    Waiting,
    /// Its host name is being resolved.
    LookingUp,
    /// It has a connection, established or not.
    Busy(ConnId),
}

pub(super) struct Connector<A: App> {
    /// The name that its certificate must have; `None`: it is never encrypted.
    host: Option<String>,
    target: Target,
    /// Taken out while one of its callbacks runs.
    factory: Option<Box<dyn ClientFactory<A>>>,
    state: State,
    /// Attempts since the last established connection.
    tries: u32,
    started: bool,
    stopping: bool,
    generation: u32,
}

impl<A: App> Connector<A> {
    pub(super) fn new(
        host: Option<String>,
        target: Target,
        factory: Box<dyn ClientFactory<A>>,
    ) -> Self {
        Connector {
            host,
            target,
            factory: Some(factory),
            state: State::Waiting,
            tries: 0,
            started: false,
            stopping: false,
            generation: 0,
        }
    }
}

/// All connectors of a reactor.
pub(super) struct Connectors<A: App> {
    slots: Slab<Connector<A>>,
}

impl<A: App> Connectors<A> {
    pub(super) fn new() -> Self {
        Connectors { slots: Slab::new() }
    }

    pub(super) fn insert(&mut self, mut connector: Connector<A>, generation: u32) -> ConnectorId {
        connector.generation = generation;
        ConnectorId::new(self.slots.insert(connector), generation)
    }

    fn get_mut(&mut self, id: ConnectorId) -> Option<&mut Connector<A>> {
        self.slots
            .get_mut(id.index())
            .filter(|connector| connector.generation == id.generation())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The connectors that are not stopping.
    pub(super) fn running(&self) -> Vec<ConnectorId> {
        let running = self
            .slots
            .iter()
            .filter(|(_, connector)| !connector.stopping);
        running
            .map(|(index, connector)| ConnectorId::new(index, connector.generation))
            .collect()
    }
}

impl<A: App> Turn<'_, A> {
    /// The dialing phase.
    pub(super) fn dial_waiting(&mut self) {
        for id in std::mem::take(&mut self.core.dialing) {
            self.dial(id);
        }
        for (id, addrs) in std::mem::take(&mut self.core.names.resolved) {
            self.begin_attempt(id, addrs);
        }
        for id in std::mem::take(&mut self.core.connect_events) {
            self.check_connect(id);
        }
    }

    fn dial(&mut self, id: ConnectorId) {
        let Some(connector) = self.core.connectors.get_mut(id) else {
            return;
        };
        if connector.state != State::Waiting || connector.stopping {
            return;
        }
        connector.tries = connector.tries.saturating_add(1);
        let started = std::mem::replace(&mut connector.started, true);
        let target = connector.target.clone();
        if !started {
            self.with_connector(id, ConnId::NONE, |factory, cx| factory.start_factory(cx));
        }
        match target {
            Target::Addr(addr) => self.begin_attempt(id, Ok(vec![addr])),
            Target::Name(name) => self.look_up(id, name),
        }
    }

    fn look_up(&mut self, id: ConnectorId, name: String) {
        if let Some(connector) = self.core.connectors.get_mut(id) {
            connector.state = State::LookingUp;
        }
        self.cx(ConnId::NONE).net.look_up(id, name);
    }

    /// Starts to connect to one of the addresses of a connector.
    fn begin_attempt(&mut self, id: ConnectorId, addrs: io::Result<Vec<SocketAddr>>) {
        let Some(connector) = self.core.connectors.get_mut(id) else {
            return;
        };
        connector.state = State::Waiting;
        let tries = connector.tries as usize;
        let next_id = self.core.conns.next_id();
        let started = addrs.and_then(|addrs| {
            let addr = addrs.get(tries % addrs.len().max(1));
            let addr = *addr.ok_or(io::ErrorKind::NotFound)?;
            let token = PollToken::Conn(next_id).encode();
            Ok((self.backend.connect(addr, token)?, addr))
        });
        match started {
            Ok((raw, peer)) => {
                let conn = Conn::new(
                    raw,
                    peer,
                    Origin::Connector(id),
                    Phase::Connecting,
                    self.core.limits.output,
                    self.core.now,
                );
                let conn_id = self.core.conns.insert(conn);
                assert_eq!(conn_id, next_id, "the poll token refers to another slot");
                if let Some(connector) = self.core.connectors.get_mut(id) {
                    connector.state = State::Busy(conn_id);
                }
                self.core.arm(conn_id);
            }
            Err(error) => self
                .core
                .failed_attempts
                .push((id, Reason::Lost(error.kind()))),
        }
    }

    /// Handles an event of a connecting socket.
    fn check_connect(&mut self, conn_id: ConnId) {
        let Some(conn) = self.core.conns.get(conn_id) else {
            return;
        };
        let (raw, peer, origin) = (conn.raw, conn.peer, conn.origin);
        match self.backend.connect_result(raw) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => self.core.terminate(conn_id, Reason::Lost(error.kind())),
            Ok(()) => {
                let Origin::Connector(id) = origin else {
                    return;
                };
                let connector = self.core.connectors.get_mut(id);
                let factory = connector.as_ref().and_then(|it| it.factory.as_ref());
                let grace = factory.map(|it| it.handshake_grace()).unwrap_or_default();
                let host = connector.map_or(Some(String::new()), |it| it.host.clone());
                if !host.is_some_and(|host| self.connect_encrypted(conn_id, &host, grace)) {
                    let now = self.core.now;
                    if let Some(conn) = self.core.conns.get_mut(conn_id) {
                        (conn.phase, conn.since, conn.writable) = (Phase::Open, now, true);
                    }
                    self.establish_attempt(id, conn_id, peer);
                }
            }
        }
    }

    /// Creates the protocol of a connection that is established.
    pub(super) fn establish_attempt(&mut self, id: ConnectorId, conn_id: ConnId, peer: SocketAddr) {
        match self
            .with_connector(id, conn_id, |factory, cx| factory.build_protocol(cx, peer))
            .flatten()
        {
            Some(protocol) => {
                self.core.stats.connected += 1;
                if let Some(connector) = self.core.connectors.get_mut(id) {
                    connector.tries = 0;
                }
                self.install(conn_id, protocol);
            }
            None => self.core.terminate(conn_id, Reason::Aborted),
        }
    }

    /// Reports the attempts that failed before they had a socket.
    pub(super) fn report_failed_attempts(&mut self) {
        for (id, reason) in std::mem::take(&mut self.core.failed_attempts) {
            self.finish_attempt(id, reason, None);
        }
    }

    /// Reports the end of an attempt or a connection to the factory, and schedules the next attempt. `uptime` is `None`
    /// if the connection was never established.
    pub(super) fn finish_attempt(
        &mut self,
        id: ConnectorId,
        reason: Reason,
        uptime: Option<Duration>,
    ) {
        let Some(connector) = self.core.connectors.get_mut(id) else {
            return;
        };
        connector.state = State::Waiting;
        let tries = connector.tries;
        let Some(mut factory) = connector.factory.take() else {
            return;
        };
        let app = &mut *self.app;
        let retry = match uptime {
            Some(uptime) => factory.client_connection_lost(app, &reason, uptime),
            None => {
                self.core.stats.connects_failed += 1;
                factory.connection_failed(app, &reason, tries)
            }
        };
        let stopping = self.core.is_stopping();
        let Some(connector) = self.core.connectors.get_mut(id) else {
            return;
        };
        connector.factory = Some(factory);
        match retry {
            Retry::After(delay) if !connector.stopping && !stopping => {
                let at = self.core.now.saturating_add(nanos(delay));
                self.core.timers.arm(at, Due::Redial(id));
            }
            _ => self.core.stopping_connectors.push(id),
        }
    }

    /// Removes the connectors that are to stop, or whose factory returned [`Retry::Stop`].
    pub(super) fn remove_stopped_connectors(&mut self) {
        for id in std::mem::take(&mut self.core.stopping_connectors) {
            let Some(connector) = self.core.connectors.get_mut(id) else {
                continue;
            };
            connector.stopping = true;
            let started = connector.started;
            if let State::Busy(conn) = connector.state {
                self.core.lose(conn);
                continue;
            }
            // A factory may wait for its stop, also if it was never dialed.
            if !started {
                self.with_connector(id, ConnId::NONE, |factory, cx| factory.start_factory(cx));
            }
            self.with_connector(id, ConnId::NONE, |factory, cx| factory.stop_factory(cx));
            self.core.connectors.slots.try_remove(id.index());
        }
    }

    fn with_connector<R>(
        &mut self,
        id: ConnectorId,
        me: ConnId,
        call: impl FnOnce(&mut dyn ClientFactory<A>, &mut Cx<'_, A>) -> R,
    ) -> Option<R> {
        let mut factory = self.core.connectors.get_mut(id)?.factory.take()?;
        let result = call(factory.as_mut(), &mut self.cx(me));
        if let Some(connector) = self.core.connectors.get_mut(id) {
            connector.factory = Some(factory);
        }
        Some(result)
    }
}
