//! Encrypted connections: from the first byte to a protocol, and their input.
//!
//! A connection gets its protocol after the TLS handshake. Until then it costs memory and a deadline, which anyone who
//! reaches the port can take. Therefore the unfinished handshakes of a port are limited: if there are too many, the
//! oldest is aborted, because an honest client finishes in a few milliseconds.

use std::io::{self, Write};
use std::time::Duration;

use log::{debug, info};

use super::Turn;
use super::app::App;
use super::backend::{Backend, Raw};
use super::conn::{Eof, Origin, Phase};
use super::id::{ConnId, PortId};
use super::net::Net;
use super::protocol::Reason;
use super::timer::{after_ms, nanos};
use super::transport::{TlsError, Transport};

/// Failed handshakes of clients are logged at most once in this time, so that they cannot fill the log.
const LOG_INTERVAL_MS: u64 = 1_000;

impl<A: App> Turn<'_, A> {
    /// Begins the handshake of an accepted connection. Returns false if connections are not encrypted.
    pub(super) fn accept_encrypted(&mut self, port: PortId, id: ConnId) -> bool {
        let Some(config) = &self.core.tls else {
            return false;
        };
        match Transport::accept(&config.server) {
            Ok(mut transport) => {
                transport.accept_preamble(self.core.preamble);
                self.begin_handshake(id, transport, Duration::ZERO);
            }
            Err(error) => self.core.terminate(id, Reason::Tls(error)),
        }
        self.register(id);
        let is_open = |id: &ConnId| {
            let conn = self.core.conns.get(*id);
            conn.is_some_and(|conn| conn.phase == Phase::Handshaking)
        };
        let limit = self.core.limits.handshakes_max;
        if let Some(oldest) = self.core.ports.add_handshake(port, id, limit, is_open) {
            debug!("aborted the oldest of {limit} unfinished TLS handshakes");
            self.core.terminate(oldest, Reason::Aborted);
        }
        true
    }

    /// Begins the handshake of a connection to `host`. Returns false if connections are not encrypted.
    pub(super) fn connect_encrypted(&mut self, id: ConnId, host: &str, grace: Duration) -> bool {
        let Some(config) = &self.core.outgoing_tls else {
            return false;
        };
        match Transport::connect(config, host) {
            Ok(transport) => self.begin_handshake(id, transport, grace),
            Err(error) => self.core.terminate(id, Reason::Tls(error)),
        }
        true
    }

    fn begin_handshake(&mut self, id: ConnId, transport: Box<Transport>, grace: Duration) {
        let since = self.core.now.saturating_add(nanos(grace));
        if let Some(conn) = self.core.conns.get_mut(id) {
            conn.transport = Some(transport);
            (conn.phase, conn.since, conn.writable) = (Phase::Handshaking, since, true);
        }
        self.core.arm(id);
        self.core.mark_dirty(id);
        self.core.enqueue(id);
    }

    /// Decrypts input and delivers it. The first input after the handshake follows `connection_made`.
    pub(super) fn deliver_encrypted(&mut self, id: ConnId, data: &[u8]) {
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        let Some(transport) = &mut conn.transport else {
            return;
        };
        let mut plaintext = std::mem::take(&mut self.core.scratch.plaintext);
        let received = transport.receive(data, &mut plaintext);
        let is_established = conn.phase == Phase::Handshaking && !transport.is_handshaking();
        if transport.has_unsent() {
            self.core.mark_dirty(id);
        }
        if is_established && received.is_ok() {
            self.establish(id);
        }
        if !plaintext.is_empty() {
            let now = self.core.now;
            if let Some(conn) = self.core.conns.get_mut(id) {
                conn.since = now;
            }
            self.call_open(id, |protocol, cx| protocol.data_received(cx, &plaintext));
        }
        plaintext.clear();
        self.core.scratch.plaintext = plaintext;
        match received {
            Ok(false) => {}
            Ok(true) => {
                if let Some(conn) = self.core.conns.get_mut(id) {
                    conn.eof = Eof::Received;
                }
                self.handle_eof(id);
            }
            Err(error) => self.fail_encrypted(id, error),
        }
    }

    /// The handshake is complete: builds the protocol.
    fn establish(&mut self, id: ConnId) {
        let now = self.core.now;
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        (conn.phase, conn.since) = (Phase::Open, now);
        let peer = conn.peer;
        match conn.origin {
            Origin::Port(port) => self.admit(port, id, peer),
            Origin::Connector(connector) => self.establish_attempt(connector, id, peer),
        }
    }

    /// Terminates a connection after an error. The peer receives the reason, if the socket accepts it.
    fn fail_encrypted(&mut self, id: ConnId, error: TlsError) {
        let (now, next_log) = (self.core.now, self.core.tls_log_at);
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        let (peer, origin) = (conn.peer, conn.origin);
        if let Origin::Port(_) = origin {
            match now >= next_log {
                true => {
                    self.core.tls_log_at = after_ms(now, LOG_INTERVAL_MS);
                    info!("refused connection from {peer}: {error}");
                }
                false => debug!("refused connection from {peer}: {error}"),
            }
        }
        let reply = self.core.tls.as_ref().map(|config| config.plaintext_reply);
        if let (Origin::Port(port), TlsError::Plaintext, Some(reply)) = (origin, error, reply) {
            conn.transport = None;
            conn.phase = Phase::Open;
            let own = self.with_factory(port, id, |factory, _| factory.plaintext_reply());
            return self.refuse_with(id, own.flatten().unwrap_or(reply));
        }
        if let Some(transport) = &mut conn.transport {
            let mut socket = Socket {
                backend: &mut *self.backend,
                raw: conn.raw,
                gathered: &mut self.core.scratch.gathered,
                is_full: false,
            };
            // The alert is a courtesy.
            let _ = transport.write_to(&mut socket);
        }
        self.core.terminate(id, Reason::Tls(error));
    }
}

impl<A: App> Net<'_, A> {
    /// Encrypts and writes output until the socket is full, the limit per turn is reached or all output is sent.
    pub(super) fn write_encrypted(&mut self, id: ConnId) {
        let mut left = self.core.limits.write_bytes_per_connection;
        loop {
            let Some(conn) = self.core.conns.get_mut(id) else {
                return;
            };
            let Some(transport) = &mut conn.transport else {
                return;
            };
            if !conn.writable || matches!(conn.phase, Phase::Terminated(_)) {
                return;
            }
            loop {
                let taken = match conn.output.next(left) {
                    [] => break,
                    piece => transport.encrypt(piece),
                };
                if taken == 0 {
                    break;
                }
                left -= taken;
                conn.output.advance(taken, &mut self.core.buffers);
            }
            if !transport.has_unsent() {
                return;
            }
            self.core.stats.writes += 1;
            let mut socket = Socket {
                backend: &mut *self.backend,
                raw: conn.raw,
                gathered: &mut self.core.scratch.gathered,
                is_full: false,
            };
            let written = transport.write_to(&mut socket);
            conn.writable = !socket.is_full;
            match written {
                Ok(bytes) => {
                    if conn.phase == Phase::Closing {
                        conn.since = self.core.now;
                    }
                    self.core.stats.bytes_written += bytes as u64;
                }
                Err(error) => self.on_write_error(id, error.kind()),
            }
        }
    }
}

/// A socket to write ciphertext to.
struct Socket<'s> {
    backend: &'s mut dyn Backend,
    raw: Raw,
    /// Several records become one system call here. Kept for its capacity.
    gathered: &'s mut Vec<u8>,
    /// A write was short.
    is_full: bool,
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.backend.write(self.raw, bytes)?;
        self.is_full |= written < bytes.len();
        Ok(written)
    }

    fn write_vectored(&mut self, records: &[io::IoSlice<'_>]) -> io::Result<usize> {
        if let [record] = records {
            return self.write(record);
        }
        let mut gathered = std::mem::take(self.gathered);
        gathered.clear();
        records
            .iter()
            .for_each(|record| gathered.extend_from_slice(record));
        let written = self.write(&gathered);
        *self.gathered = gathered;
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
