//! The reading phase.
//!
//! Connections with input are read round-robin. Bytes per turn are limited for each connection and in total. A
//! connection with more input returns to the end of the queue, so that busy connections delay neither the others nor
//! the turn.
//!
//! **When to stop.** A read that returned less than requested has emptied the socket; another one would only cost a
//! system call. Exception: if the peer has closed, only another read returns the end of the stream.
//!
//! **Input before a reset** is delivered: a client may send commands and exit without reading the replies. Exception:
//! if this process stood still meanwhile (`SIGSTOP`, a paused machine), the peer may have given up and repeated
//! its requests elsewhere. Executing them late could undo newer ones.

use std::io::ErrorKind;

use super::Turn;
use super::app::App;
use super::conn::{End, Eof, Phase};
use super::id::ConnId;
use super::protocol::Reason;
use super::timer::Nanos;

/// A process that is late by this time stood still.
const STANDSTILL_NS: Nanos = 1_000_000_000;

/// Connections whose TLS handshake continues in one turn. Each step costs as much as hundreds of requests, and a crowd
/// of new clients must not make the process look dead to its open connections.
const HANDSHAKES_PER_TURN: usize = 4;

/// Result of a read.
enum Outcome {
    /// Number of bytes in the buffer.
    Data(usize),
    /// The end of the stream.
    End,
    /// No input at this time.
    Nothing,
    /// Interrupted: try again.
    Again,
    /// The connection failed.
    Failed(ErrorKind),
}

impl<A: App> Turn<'_, A> {
    pub(super) fn read_ready(&mut self) {
        let mut buffer = std::mem::take(&mut self.core.scratch.read_buffer);
        self.read_selected(&mut buffer, |_, _| true);
        self.core.scratch.read_buffer = buffer;
    }

    /// Reads the connections that `is_selected` accepts. The others stay in the queue.
    pub(super) fn read_selected(
        &mut self,
        buffer: &mut [u8],
        is_selected: impl Fn(&Self, ConnId) -> bool,
    ) {
        let mut left = self.core.limits.read_bytes_per_turn;
        let mut handshakes = 0;
        for _ in 0..self.core.ready.len() {
            if left == 0 {
                break;
            }
            let Some(id) = self.core.ready.pop_front() else {
                break;
            };
            let conn = self.core.conns.get(id);
            let is_handshake = conn.is_some_and(|it| it.is_patient_handshake(self.core.now));
            handshakes += usize::from(is_handshake);
            if !is_selected(self, id) || is_handshake && handshakes > HANDSHAKES_PER_TURN {
                self.core.ready.push_back(id);
            } else if let Some(conn) = self.core.conns.get_mut(id) {
                conn.queued = false;
                let share = left.min(self.core.limits.read_bytes_per_connection);
                left -= self.read_one(id, buffer, share);
                self.core.enqueue(id);
            }
        }
        self.core.queued_handshakes = handshakes.saturating_sub(HANDSHAKES_PER_TURN);
    }

    /// Reads at most `share` bytes from one connection. Returns the number of bytes read.
    fn read_one(&mut self, id: ConnId, buffer: &mut [u8], share: usize) -> usize {
        if self.is_abandoned(id) {
            self.core
                .terminate(id, Reason::Lost(ErrorKind::ConnectionReset));
        }
        let mut left = share;
        while left > 0 {
            let requested = left.min(buffer.len());
            match self.try_read(id, &mut buffer[..requested]) {
                None => break,
                Some(Outcome::Data(n)) => {
                    left -= n;
                    self.deliver_input(id, &buffer[..n]);
                }
                Some(Outcome::End) => self.handle_eof(id),
                Some(Outcome::Failed(kind)) => self.handle_read_error(id, kind),
                Some(Outcome::Nothing | Outcome::Again) => {}
            }
        }
        share - left
    }

    /// Notes whether this process has stood still. The turn after `SIGCONT` may have no events, and thus no reads.
    pub(super) fn check_standstill(&mut self, now: Nanos) {
        if now.saturating_sub(self.core.due) > STANDSTILL_NS {
            self.core.stale_input_until = now + STANDSTILL_NS;
        }
    }

    /// Returns true if the peer has reset the connection while this process stood still.
    fn is_abandoned(&mut self, id: ConnId) -> bool {
        let now = self.backend.now();
        self.check_standstill(now);
        now < self.core.stale_input_until
            && self.core.conns.get(id).is_some_and(|conn| {
                let result = self.backend.connect_result(conn.raw);
                result.is_err_and(|error| {
                    matches!(
                        error.kind(),
                        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
                    )
                })
            })
    }

    /// Reads once and updates the connection's flags. Returns `None` if there is nothing to read.
    fn try_read(&mut self, id: ConnId, into: &mut [u8]) -> Option<Outcome> {
        let conn = self
            .core
            .conns
            .get_mut(id)
            .filter(|conn| conn.should_read())?;
        self.core.stats.reads += 1;
        let outcome = match self.backend.read(conn.raw, into) {
            Ok(0) if conn.transport.is_some() && conn.eof == Eof::Strict => {
                Outcome::Failed(ErrorKind::UnexpectedEof)
            }
            Ok(0) => Outcome::End,
            Ok(n) => Outcome::Data(n),
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock => Outcome::Nothing,
                ErrorKind::Interrupted => Outcome::Again,
                // From an I/O thread.
                ErrorKind::UnexpectedEof if conn.eof == Eof::Lenient => Outcome::End,
                kind => Outcome::Failed(kind),
            },
        };
        match outcome {
            Outcome::Data(n) => {
                conn.readable = n == into.len() || conn.peer_closed;
                self.core.stats.bytes_read += n as u64;
            }
            Outcome::End => conn.eof = Eof::Received,
            Outcome::Nothing => conn.readable = false,
            Outcome::Again | Outcome::Failed(_) => {}
        }
        Some(outcome)
    }

    fn deliver_input(&mut self, id: ConnId, data: &[u8]) {
        let now = self.core.now;
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        if conn.phase == Phase::Lingering {
            let bytes = u32::try_from(data.len()).unwrap_or(u32::MAX);
            conn.discarded = conn.discarded.saturating_add(bytes);
            if conn.discarded > self.core.limits.linger_bytes {
                self.core.terminate(id, self.core.clean_end());
            }
            return;
        }
        if conn.transport.is_some() {
            return self.deliver_encrypted(id, data);
        }
        conn.since = now;
        self.call(id, |protocol, cx| protocol.data_received(cx, data));
    }

    /// Handles the end of the peer's stream.
    pub(super) fn handle_eof(&mut self, id: ConnId) {
        let Some(conn) = self.core.conns.get(id) else {
            return;
        };
        if conn.phase == Phase::Lingering {
            self.core.terminate(id, self.core.clean_end());
            return;
        }
        self.call_open(id, |protocol, cx| protocol.read_closed(cx));
        // Both directions have ended.
        if self
            .core
            .conns
            .get(id)
            .is_some_and(|conn| conn.phase == Phase::Open && conn.end == End::Sent)
        {
            self.core.terminate(id, Reason::Done);
        }
    }

    fn handle_read_error(&mut self, id: ConnId, kind: ErrorKind) {
        let lingering = self
            .core
            .conns
            .get(id)
            .is_some_and(|conn| conn.phase == Phase::Lingering);
        let reason = if lingering {
            self.core.clean_end()
        } else {
            Reason::Lost(kind)
        };
        self.core.terminate(id, reason);
    }
}
