//! The flushing phase: one write per connection for all output of the turn.
//!
//! A short write means that the socket is full: the connection is flushed again after a writable edge. The number of
//! bytes per connection and turn is limited, so that one fast reader does not delay the others.
//!
//! After the flush, a half-closed connection sends its end of stream, and a closing one starts to linger.

use std::io::ErrorKind;

use super::Turn;
use super::app::App;
use super::backend::Lane;
use super::conn::{Congestion, Conn, End, Eof, Phase};
use super::id::ConnId;
use super::net::Net;
use super::protocol::Reason;

impl<A: App> Turn<'_, A> {
    pub(super) fn flush_dirty(&mut self) {
        let mut ids = std::mem::take(&mut self.core.scratch.ids);
        std::mem::swap(&mut ids, &mut self.core.dirty);
        for id in ids.drain(..) {
            self.flush_one(id);
        }
        self.core.scratch.ids = ids;
        self.core.buffers.age(self.core.now);
        let freed = self.core.buffers.take_freed();
        if !freed.is_empty() {
            self.backend
                .spawn(Lane::Pool, Box::new(move || drop(freed)));
        }
    }

    pub(super) fn flush_one(&mut self, id: ConnId) {
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        conn.dirty = false;
        if conn.is_terminated() || conn.phase == Phase::Connecting {
            return;
        }
        let may_have_failed = conn.peer_closed;
        if conn.congestion == Congestion::New {
            conn.congestion = Congestion::Paused;
            self.call_open(id, |protocol, cx| protocol.pause_producing(cx));
        }
        self.net().write_to_socket(id);
        if self.core.conns.get_mut(id).is_some_and(Conn::end_transport) {
            self.net().write_to_socket(id);
        }
        if may_have_failed {
            self.net().check_offloaded(id);
        }
        self.after_write(id);
    }

    /// Schedules the next flush, or resumes the producer if enough output was sent.
    fn after_write(&mut self, id: ConnId) {
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        if conn.is_terminated() {
            return;
        }
        let left = conn.output.len();
        match conn.has_unsent() {
            true if conn.writable => self.core.mark_dirty(id),
            false if conn.is_ending() => self.after_flush(id),
            _ => {}
        }
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        if conn.congestion != Congestion::None && left <= conn.output_limits.low_bytes {
            conn.congestion = Congestion::None;
            self.call_open(id, |protocol, cx| protocol.resume_producing(cx));
        }
    }

    /// Continues a close or half-close once all output is sent.
    fn after_flush(&mut self, id: ConnId) {
        if !self.net().end_offloaded(id) {
            return;
        }
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        let closing = conn.phase == Phase::Closing;
        if conn.eof == Eof::Received {
            self.core.terminate(id, self.core.clean_end());
            return;
        }
        if conn.end != End::Sent {
            conn.end = End::Sent;
            self.backend.shutdown_write(conn.raw);
        }
        if closing {
            conn.phase = Phase::Lingering;
            conn.since = self.core.now;
            self.core.arm(id);
            self.core.enqueue(id);
        }
    }
}

impl<A: App> Net<'_, A> {
    /// Gives the output of a connection to its socket now, so that it precedes what other connections get in this turn.
    pub fn send_now(&mut self, id: ConnId) {
        let conn = self.core.conns.get_mut(id);
        if conn.is_some_and(|conn| conn.dirty && conn.phase != Phase::Connecting) {
            self.write_to_socket(id);
        }
        self.send_offloaded(id);
    }

    /// Writes until the socket is full, the limit per turn is reached or all output is sent.
    pub(super) fn write_out(&mut self, id: ConnId) {
        let mut left = self.core.limits.write_bytes_per_connection;
        loop {
            let Some(conn) = self.core.conns.get_mut(id) else {
                return;
            };
            let piece = conn.output.next(left);
            if piece.is_empty() || !conn.writable || conn.is_terminated() {
                return;
            }
            self.core.stats.writes += 1;
            let requested = piece.len();
            match self.backend.write(conn.raw, piece) {
                Ok(n) => {
                    conn.writable = n == requested;
                    conn.output.advance(n, &mut self.core.buffers);
                    if conn.phase == Phase::Closing {
                        conn.since = self.core.now;
                    }
                    left -= n;
                    self.core.stats.bytes_written += n as u64;
                }
                Err(error) => self.on_write_error(id, error.kind()),
            }
        }
    }

    pub(super) fn on_write_error(&mut self, id: ConnId, kind: ErrorKind) {
        match kind {
            ErrorKind::WouldBlock => {
                if let Some(conn) = self.core.conns.get_mut(id) {
                    conn.writable = false;
                }
            }
            ErrorKind::Interrupted => {}
            kind => self.core.terminate(id, Reason::Lost(kind)),
        }
    }
}
