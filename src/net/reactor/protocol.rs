//! Protocols, and the factories that build one for each connection.
//!
//! **Order of callbacks.** `connection_made` first, `connection_lost` exactly once and last, the others any number of
//! times in between. The callbacks of a connection never nest: requests to [`Cx::net`](super::app::Cx) take effect in
//! later phases of the turn. After `lose_connection` or `abort_connection`, only `connection_lost` is called. Later
//! writes are dropped and counted in [`Stats::writes_dropped`](super::stats::Stats).
//!
//! Deliberately absent: a `Deferred` (a callback that needs a later result keeps its [`ConnId`](super::id::ConnId) and
//! receives a [`message`](Protocol::message)), and errors as return values (a protocol that fails writes an error and
//! closes the connection).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::app::{App, Cx};
use super::transport::TlsError;

/// The behaviour of a connection.
pub trait Protocol<A: App> {
    /// The connection is established, with its TLS handshake if it is encrypted, and may be written to.
    fn connection_made(&mut self, _cx: &mut Cx<'_, A>) {}

    /// Receives the next bytes of the stream, in chunks of any size, never empty. `data` is the reactor's shared
    /// buffer, valid during the call.
    fn data_received(&mut self, cx: &mut Cx<'_, A>, data: &[u8]);

    /// The peer closed its sending direction. By default, output is flushed and the connection is closed, so that `nc
    /// -N` receives every reply. A protocol that waits for results overrides this and closes when they are written.
    fn read_closed(&mut self, cx: &mut Cx<'_, A>) {
        cx.net.lose_connection();
    }

    /// Output exceeded the high-water mark during this turn. The protocol should produce less, usually by
    /// [`pause_reading`](super::net::Net::pause_reading), which the reactor does not do by itself. `resume_producing`
    /// follows, unless the connection closes first.
    fn pause_producing(&mut self, _cx: &mut Cx<'_, A>) {}

    /// Output has drained to the low-water mark.
    fn resume_producing(&mut self, _cx: &mut Cx<'_, A>) {}

    /// Nothing was received for the duration passed to [`set_timeout`](super::net::Net::set_timeout). By default the
    /// connection is aborted, with [`Reason::TimedOut`]. If it stays open, the next call follows after the same
    /// duration.
    fn timed_out(&mut self, cx: &mut Cx<'_, A>) {
        cx.net.abort_connection();
    }

    /// Receives a message [posted](super::net::Net::post) to this connection.
    fn message(&mut self, _cx: &mut Cx<'_, A>, _message: A::Message) {}

    /// The connection is closed. Called exactly once for every `connection_made`, as the last callback.
    fn connection_lost(&mut self, _cx: &mut Cx<'_, A>, _reason: &Reason) {}
}

/// Builds a protocol for each connection of a port or a connector.
pub trait Factory<A: App> {
    /// Builds the protocol of a connection from or to `peer`. `cx.net` refers to this connection, so its timeout and
    /// output limits can be set here. `None` refuses it, with the message from
    /// [`refusal_message`](Self::refusal_message).
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, A>,
        peer: SocketAddr,
    ) -> Option<Box<dyn Protocol<A>>>;

    /// Called before the first connection of the port or connector.
    fn start_factory(&mut self, _cx: &mut Cx<'_, A>) {}

    /// Called after the port was closed or the connector stopped.
    fn stop_factory(&mut self, _cx: &mut Cx<'_, A>) {}

    /// The message for a connection refused because of a limit: this factory's own, or
    /// [`Limits::connections_max`](super::limits::Limits). `None` closes it without a message.
    fn refusal_message(&mut self, _peer: SocketAddr) -> Option<&[u8]> {
        None
    }

    /// The reply to a peer that does not use TLS on an encrypted port. `None` selects that of the
    /// [`TlsConfig`](super::transport::TlsConfig).
    fn plaintext_reply(&self) -> Option<&'static [u8]> {
        None
    }
}

/// A factory of outgoing connections, which also decides about further attempts.
pub trait ClientFactory<A: App>: Factory<A> {
    /// How much longer than [`Limits::connect_ms`](super::limits::Limits) a TLS handshake may take.
    fn handshake_grace(&self) -> Duration {
        Duration::ZERO
    }

    /// Attempt `tries` (from 1) failed: refused, unreachable, unresolvable or timed out.
    fn connection_failed(&mut self, _app: &mut A, _reason: &Reason, _tries: u32) -> Retry {
        Retry::Stop
    }

    /// An established connection was lost after `uptime`. Its protocol has received `connection_lost`.
    fn client_connection_lost(
        &mut self,
        _app: &mut A,
        _reason: &Reason,
        _uptime: Duration,
    ) -> Retry {
        Retry::Stop
    }
}

/// What a connector does after a failure or a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Stop the connector and its factory.
    Stop,
    /// Dial again after this delay.
    After(Duration),
}

/// Why a connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Closed by either end after all output was sent.
    Done,
    /// The network failed: reset, broken pipe, refused, unreachable.
    Lost(io::ErrorKind),
    /// There is no encrypted connection, for this reason.
    Tls(TlsError),
    /// Aborted locally; unsent output is lost.
    Aborted,
    /// The idle timeout, the connect timeout or the deadline for flushing expired.
    TimedOut,
    /// Unsent output exceeded [`OutputLimits::hard_bytes`](super::limits::OutputLimits).
    Overflow,
    /// The reactor stopped.
    Stopped,
}
