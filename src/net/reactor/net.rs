//! The network operations available to callbacks.
//!
//! An operation on a connection performs no I/O: a write appends to a buffer, a close changes the state, a dial is
//! queued. The reactor acts in later phases of the turn. Therefore callbacks cannot nest, and a hundred writes of a
//! turn are one system call. Exceptions are [`Net::listen`], which returns the port number, [`Net::host`], and the
//! operations for [long callbacks](super#long-callbacks).
//!
//! Operations without a [`ConnId`] apply to the connection whose callback is running; outside of one they have no
//! effect.

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;

use super::app::{App, Cx};
use super::backend::{Backend, Background, Job, Lane, NO_ADDRESS, Raw};
use super::conn::{Congestion, End, Eof, PAUSED_BY_PROTOCOL, Phase};
use super::connector::{Connector, Target};
use super::core::{Core, Stopping};
use super::id::{ConnId, ConnectorId, PortId};
use super::limits::{ListenOptions, OutputLimits};
use super::names;
use super::protocol::{ClientFactory, Factory, Reason};
use super::remote::{Item, Remote};
use super::stats::Stats;
use super::timer::{NEVER, Nanos, TimerId, nanos};
use super::transport::{PreambleLength, TlsConfig};
use crate::shared::{DEFERRED_FREE_BYTES_MIN, Insertion};

/// The network interface of a callback.
pub struct Net<'a, A: App> {
    pub(super) core: &'a mut Core<A>,
    pub(super) backend: &'a mut dyn Backend,
    me: ConnId,
}

impl<'a, A: App> Net<'a, A> {
    pub(super) fn new(core: &'a mut Core<A>, backend: &'a mut dyn Backend, me: ConnId) -> Self {
        Net { core, backend, me }
    }

    /// The connection whose callback is running; [`ConnId::NONE`] in timers, remote calls and [`App::commit`].
    pub fn id(&self) -> ConnId {
        self.me
    }

    /// The monotonic clock in nanoseconds, read once per turn.
    pub fn now(&self) -> Nanos {
        self.core.now
    }

    /// The monotonic clock in nanoseconds, read now. For measurements within a turn.
    pub fn clock(&mut self) -> Nanos {
        self.backend.now()
    }

    /// Milliseconds since 1970-01-01 UTC, read once per turn.
    pub fn wall_ms(&self) -> u64 {
        self.core.wall_ms
    }

    /// 64 random bits from the backend's generator. Not for secrets.
    pub fn random(&mut self) -> u64 {
        self.backend.random()
    }

    /// Sends `data`, after earlier output. Dropped if the connection is closing or closed.
    pub fn write(&mut self, data: &[u8]) {
        self.core.write(self.me, data);
    }

    /// Sends `data` and clears it. A buffer of 64 KiB or more is moved instead of copied.
    pub fn write_buf(&mut self, data: &mut Vec<u8>) {
        self.core.write_buf(self.me, data);
    }

    /// [`write`](Self::write) to another connection. Returns false if the data was dropped.
    pub fn write_to(&mut self, id: ConnId, data: &[u8]) -> bool {
        self.core.write(id, data)
    }

    /// [`write_buf`](Self::write_buf) to another connection. Returns false if the data was dropped.
    pub fn write_buf_to(&mut self, id: ConnId, data: &mut Vec<u8>) -> bool {
        self.core.write_buf(id, data)
    }

    /// As [`write_buf_to`](Self::write_buf_to), with long values inserted at their positions in `data`.
    pub fn write_with_shared(
        &mut self,
        id: ConnId,
        data: &mut Vec<u8>,
        shared: Vec<Insertion>,
    ) -> bool {
        self.core.write_with_shared(id, data, shared)
    }

    /// Frees a long buffer, on another thread.
    pub fn free(&mut self, buffer: Vec<u8>) {
        if buffer.capacity() >= DEFERRED_FREE_BYTES_MIN {
            self.core.buffers.free(buffer);
        }
    }

    /// Unsent output in bytes.
    pub fn out_len(&self) -> usize {
        self.out_len_of(self.me)
    }

    /// Unsent output of another connection in bytes; 0 if it is closed.
    pub fn out_len_of(&self, id: ConnId) -> usize {
        self.core.conns.get(id).map_or(0, |conn| conn.output.len())
    }

    /// Memory that the unsent output of a connection takes, in bytes. A value that is shared with the store or with
    /// other connections counts in part.
    pub fn out_memory_of(&self, id: ConnId) -> usize {
        let conn = self.core.conns.get(id);
        conn.map_or(0, |conn| conn.output.memory())
    }

    /// Unsent output of all connections in bytes.
    pub fn unsent_bytes(&self) -> usize {
        self.core.buffers.unsent
    }

    /// Returns true if output exceeded the high-water mark and has not drained to the low one. `resume_producing` is
    /// called when it has.
    pub fn is_congested(&self) -> bool {
        self.is_congested_of(self.me)
    }

    /// [`is_congested`](Self::is_congested) of another connection.
    pub fn is_congested_of(&self, id: ConnId) -> bool {
        let conn = self.core.conns.get(id);
        conn.is_some_and(|conn| conn.congestion != Congestion::None)
    }

    /// Returns true if the connection is closing or closed: it delivers no input and drops writes.
    pub fn is_disconnecting(&self) -> bool {
        self.is_disconnecting_of(self.me)
    }

    /// [`is_disconnecting`](Self::is_disconnecting) of another connection.
    pub fn is_disconnecting_of(&self, id: ConnId) -> bool {
        let conn = self.core.conns.get(id);
        conn.is_none_or(|conn| conn.phase != Phase::Open)
    }

    /// Stops reading, flushes, then closes the connection, within the deadlines of [`Limits`](super::limits::Limits).
    pub fn lose_connection(&mut self) {
        self.core.lose(self.me);
    }

    /// [`lose_connection`](Self::lose_connection) for another connection.
    pub fn lose(&mut self, id: ConnId) {
        self.core.lose(id);
    }

    /// Lets the peer end its TLS stream without a `close_notify`, as many clients do. Only for protocols that notice
    /// an incomplete message.
    pub fn waive_close_notify(&mut self) {
        if let Some(conn) = self.core.conns.get_mut(self.me)
            && conn.eof == Eof::Strict
        {
            conn.eof = Eof::Lenient;
        }
    }

    /// Drops unsent output and resets the connection.
    pub fn abort_connection(&mut self) {
        self.core.terminate(self.me, Reason::Aborted);
    }

    /// [`abort_connection`](Self::abort_connection) for another connection.
    pub fn abort(&mut self, id: ConnId) {
        self.core.terminate(id, Reason::Aborted);
    }

    /// Flushes, then closes the sending direction. Reading continues.
    pub fn lose_write_connection(&mut self) {
        self.lose_write(self.me);
    }

    /// [`lose_write_connection`](Self::lose_write_connection) for another connection.
    pub fn lose_write(&mut self, id: ConnId) {
        if let Some(conn) = self.core.conns.get_mut(id)
            && conn.accepts_output()
        {
            conn.end = End::Pending;
            self.core.mark_dirty(id);
        }
    }

    /// Pauses input until [`resume_reading`](Self::resume_reading). TCP flow control then slows the peer down.
    pub fn pause_reading(&mut self) {
        self.pause_reading_of(self.me);
    }

    /// Resumes input.
    pub fn resume_reading(&mut self) {
        self.resume_reading_of(self.me);
    }

    /// [`pause_reading`](Self::pause_reading) for another connection.
    pub fn pause_reading_of(&mut self, id: ConnId) {
        self.pause(id, PAUSED_BY_PROTOCOL);
    }

    /// [`resume_reading`](Self::resume_reading) for another connection, e.g. from a timer.
    pub fn resume_reading_of(&mut self, id: ConnId) {
        self.resume(id, PAUSED_BY_PROTOCOL);
    }

    /// Pauses input for one of the `PAUSED_BY` reasons, which are independent of each other.
    pub(super) fn pause(&mut self, id: ConnId, reason: u8) {
        if let Some(conn) = self.core.conns.get_mut(id) {
            conn.paused |= reason;
        }
    }

    pub(super) fn resume(&mut self, id: ConnId, reason: u8) {
        if let Some(conn) = self.core.conns.get_mut(id) {
            conn.paused &= !reason;
            self.core.enqueue(id);
        }
    }

    /// The remote address.
    pub fn peer(&self) -> SocketAddr {
        self.core
            .conns
            .get(self.me)
            .map_or(NO_ADDRESS, |conn| conn.peer)
    }

    /// The local address (a system call).
    pub fn host(&self) -> SocketAddr {
        let raw = self.core.conns.get(self.me).map(|conn| conn.raw);
        raw.and_then(|raw| self.backend.host(raw).ok())
            .unwrap_or(NO_ADDRESS)
    }

    /// Calls `call` after `delay`. Timers with equal deadlines fire in the order of arming; a timer armed by a timer
    /// fires in the next turn at the earliest.
    pub fn call_later(
        &mut self,
        delay: Duration,
        call: impl FnOnce(&mut Cx<'_, A>) + 'static,
    ) -> TimerId {
        self.core
            .timers
            .call(self.core.now.saturating_add(nanos(delay)), Box::new(call))
    }

    /// As [`call_later`](Self::call_later), whose delay begins with the turn. This one begins now, so it is never
    /// shortened by a long or stalled turn.
    pub fn call_later_from_now(
        &mut self,
        delay: Duration,
        call: impl FnOnce(&mut Cx<'_, A>) + 'static,
    ) -> TimerId {
        let at = self.clock().saturating_add(nanos(delay));
        self.core.timers.call(at, Box::new(call))
    }

    /// Lets another turn follow at once, so that [`App::commit`] runs again.
    pub fn request_turn(&mut self) {
        self.call_later(Duration::ZERO, |_| {});
    }

    /// Lets a turn begin at this time at the latest.
    pub fn request_turn_at(&mut self, time: Nanos) {
        self.core
            .timers
            .call(time.max(self.core.now), Box::new(|_| {}));
    }

    /// Cancels a timer. Returns false if it has fired or was cancelled before.
    pub fn cancel(&mut self, timer: TimerId) -> bool {
        self.core.timers.cancel(timer)
    }

    /// Calls `timed_out` if nothing was received for `timeout`; `None` disables it. Output does not restart the
    /// timeout: a protocol that may be sending a long reply overrides `timed_out` and checks
    /// [`out_len`](Self::out_len).
    pub fn set_timeout(&mut self, timeout: Option<Duration>) {
        let now = self.core.now;
        if let Some(conn) = self.core.conns.get_mut(self.me) {
            conn.timeout = timeout.map_or(NEVER, nanos);
            if conn.phase == Phase::Open {
                conn.since = now;
                self.core.arm(self.me);
            }
        }
    }

    /// Replaces the default [`Limits::output`](super::limits::Limits) for this connection.
    pub fn set_output_limits(&mut self, limits: OutputLimits) {
        if let Some(conn) = self.core.conns.get_mut(self.me) {
            conn.output_limits = limits;
        }
    }

    /// Replaces [`OutputLimits::hard_bytes`] of a connection.
    #[doc(hidden)]
    pub fn set_output_hard_limit_of(&mut self, id: ConnId, bytes: usize) {
        if let Some(conn) = self.core.conns.get_mut(id) {
            conn.output_limits.hard_bytes = bytes;
        }
    }

    /// Sends a message to a connection's protocol. It is delivered in this turn or the next.
    pub fn post(&mut self, id: ConnId, message: A::Message) {
        self.core.posted.push_back((id, message));
    }

    /// Connects to `target`; `factory` decides about further attempts. The first attempt begins in the next turn. A
    /// host name is resolved on the thread pool before every attempt.
    pub fn connect(
        &mut self,
        target: impl Into<Target>,
        factory: Box<dyn ClientFactory<A>>,
    ) -> ConnectorId {
        let target = target.into();
        self.add_connector(Connector::new(Some(target.host()), target, factory))
    }

    /// The same for a host whose address is known. Its certificate must have the name `host`.
    pub fn connect_at(
        &mut self,
        address: SocketAddr,
        host: String,
        factory: Box<dyn ClientFactory<A>>,
    ) -> ConnectorId {
        self.add_connector(Connector::new(Some(host), address.into(), factory))
    }

    /// The same as [`connect`](Self::connect), without TLS even if other connections have it.
    pub fn connect_plain(
        &mut self,
        target: impl Into<Target>,
        factory: Box<dyn ClientFactory<A>>,
    ) -> ConnectorId {
        self.add_connector(Connector::new(None, target.into(), factory))
    }

    fn add_connector(&mut self, connector: Connector<A>) -> ConnectorId {
        let generation = self.core.conns.next_generation();
        let id = self.core.connectors.insert(connector, generation);
        self.core.dialing.push(id);
        id
    }

    /// Stops a connector: no further attempts, and its connection is closed.
    pub fn disconnect(&mut self, connector: ConnectorId) {
        self.core.stopping_connectors.push(connector);
    }

    /// Accepts connections on `options.addr` for `factory`. Returns the bound address.
    pub fn listen(
        &mut self,
        options: &ListenOptions,
        factory: Box<dyn Factory<A>>,
    ) -> io::Result<(PortId, SocketAddr)> {
        self.open_port(factory, |backend, token| backend.listen(options, token))
    }

    /// Accepts connections on a listening Unix socket for `factory`.
    pub fn listen_unix(
        &mut self,
        listener: UnixListener,
        factory: Box<dyn Factory<A>>,
    ) -> io::Result<PortId> {
        let listen = |backend: &mut dyn Backend, token| {
            let raw = backend.listen_unix(listener, token)?;
            Ok((raw, NO_ADDRESS))
        };
        self.open_port(factory, listen).map(|(id, _)| id)
    }

    fn open_port(
        &mut self,
        factory: Box<dyn Factory<A>>,
        listen: impl FnOnce(&mut dyn Backend, u64) -> io::Result<(Raw, SocketAddr)>,
    ) -> io::Result<(PortId, SocketAddr)> {
        let generation = self.core.conns.next_generation();
        let ports = &mut self.core.ports;
        let (id, addr) = ports.open(factory, generation, |token| listen(self.backend, token))?;
        self.core.new_ports.push(id);
        Ok((id, addr))
    }

    /// Encrypts all TCP connections that begin from now on, or none. Those that exist stay as they are.
    pub fn set_tls(&mut self, config: Option<TlsConfig>) {
        self.core.outgoing_tls = config.as_ref().map(|config| Arc::clone(&config.client));
        self.core.tls = config;
    }

    /// Lets accepted connections begin with unencrypted bytes before TLS, such as the header of a proxy. Their protocol
    /// receives them as its first input.
    pub fn accept_preambles(&mut self, length: PreambleLength) {
        self.core.preamble = Some(length);
    }

    /// Encrypts the TCP connections that the reactor opens from now on, or does not, whatever accepted ones do.
    pub fn set_outgoing_tls(&mut self, config: Option<Arc<ClientConfig>>) {
        self.core.outgoing_tls = config;
    }

    /// A value that only the two ends of this encrypted connection know (RFC 9266, `tls-exporter`); `None` if the
    /// connection is not encrypted. A proof that includes it cannot be relayed to another connection.
    pub fn channel_binding(&self) -> Option<[u8; 32]> {
        let conn = self.core.conns.get(self.me)?;
        match &conn.transport {
            Some(transport) => transport.channel_binding(),
            None => self.backend.channel_binding(conn.raw),
        }
    }

    /// Closes a port at the end of this turn. Its connections stay open.
    pub fn stop_listening(&mut self, port: PortId) {
        self.core.closing_ports.push(port);
    }

    /// Runs `job` on the thread pool, then `then` with its result on the reactor's thread. The number of waiting jobs
    /// is not limited: a connection should pause reading while its job runs.
    pub fn defer_to_thread<T: Send + 'static>(
        &mut self,
        job: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut Cx<'_, A>, T) + 'static,
    ) {
        let job = self.defer(job, then);
        self.backend.spawn(Lane::Pool, job);
    }

    /// Same as [`defer_to_thread`](Self::defer_to_thread), on the single thread for disk I/O. Jobs run one after the
    /// other, in order.
    pub fn defer_to_disk<T: Send + 'static>(
        &mut self,
        job: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut Cx<'_, A>, T) + 'static,
    ) {
        let job = self.defer(job, then);
        self.backend.spawn(Lane::Disk, job);
    }

    /// Same as [`defer_to_thread`](Self::defer_to_thread), on the threads for reads from a disk.
    pub fn defer_read<T: Send + 'static>(
        &mut self,
        job: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut Cx<'_, A>, T) + 'static,
    ) {
        let job = self.defer(job, then);
        self.backend.spawn_read(job);
    }

    /// Same as [`defer_to_thread`](Self::defer_to_thread), on the single thread for jobs that never wait.
    pub fn defer_computation<T: Send + 'static>(
        &mut self,
        job: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut Cx<'_, A>, T) + 'static,
    ) {
        let job = self.defer(job, then);
        self.backend.spawn_computation(job);
    }

    /// Same as [`defer_to_thread`](Self::defer_to_thread), on the threads for long computations of one kind.
    pub fn defer_to_background<T: Send + 'static>(
        &mut self,
        kind: Background,
        job: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut Cx<'_, A>, T) + 'static,
    ) {
        let job = self.defer(job, then);
        self.backend.spawn_background(kind, job);
    }

    /// Returns a job for another thread, whose result is passed to `then`.
    fn defer<T: Send + 'static>(
        &mut self,
        job: impl FnOnce() -> T + Send + 'static,
        then: impl FnOnce(&mut Cx<'_, A>, T) + 'static,
    ) -> Job {
        let key = self
            .core
            .deferred
            .insert(Box::new(move |cx, result: Box<dyn Any + Send>| {
                if let Ok(result) = result.downcast() {
                    then(cx, *result);
                }
            }));
        self.core.stats.jobs_pending += 1;
        let inbox = Arc::clone(&self.core.inbox);
        Box::new(move || {
            inbox.put(Item::Finished(key, Box::new(job())));
        })
    }

    /// Resolves the host name of a connector on another thread.
    pub(super) fn look_up(&mut self, id: ConnectorId, name: String) {
        if !self.core.names.request(id, &name) {
            return;
        }
        let (lookup, same) = (self.backend.lookup(&name), name.clone());
        let overdue = self.call_later(names::PATIENCE, move |cx| {
            cx.net.core.names.on_overdue(&same);
        });
        let job = self.defer(lookup, move |cx, addrs| {
            cx.net.cancel(overdue);
            cx.net.core.names.on_result(&name, addrs);
        });
        self.backend.spawn_lookup(job);
    }

    /// A handle for other threads.
    pub fn remote(&self) -> Remote<A> {
        Remote::new(Arc::clone(&self.core.inbox))
    }

    /// Stops gracefully: closes all ports and connections, with at most [`Limits::drain_ms`](super::limits::Limits) for
    /// flushing.
    pub fn stop(&mut self) {
        if self.core.stopping == Stopping::No {
            self.core.stopping = Stopping::Asked {
                drain_ms: self.core.limits.drain_ms,
            };
        }
    }

    /// Stops at the end of this turn, even during a graceful stop. Unsent output is lost.
    pub fn stop_now(&mut self) {
        self.core.stopping = Stopping::Asked { drain_ms: 0 };
    }

    /// Number of connections, incoming and outgoing, in any state.
    pub fn connections(&self) -> usize {
        self.core.conns.len()
    }

    /// The reactor's counters.
    pub fn stats(&self) -> &Stats {
        &self.core.stats
    }

    /// Resets [`Stats::turn_ns_max`].
    pub fn reset_turn_max(&mut self) {
        self.core.stats.turn_ns_max = 0;
    }
}
