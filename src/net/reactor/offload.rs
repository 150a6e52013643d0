//! Connections that have an [I/O thread](super::io_threads): what the phases of a turn do in addition for them.

use super::app::App;
use super::backend::{Offloaded, Raw, Ready};
use super::conn::{Phase, Served};
use super::id::{ConnId, PollToken};
use super::net::Net;
use super::protocol::Reason;

impl<A: App> Net<'_, A> {
    /// Lets one of `threads` further threads read, write and encrypt this connection from now on. Its callbacks stay on
    /// the reactor's thread. No effect if it has such a thread or a keep-alive, or if the backend has no I/O threads.
    pub fn use_io_thread(&mut self, threads: usize) {
        let id = self.id();
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        if threads == 0
            || conn.served != Served::Reactor
            || conn.peer_closed
            || !conn.accepts_output()
        {
            return;
        }
        let token = PollToken::Conn(id).encode();
        conn.served = Served::ReactorOnly;
        if (self.backend).offload(conn.raw, token, &mut conn.transport, threads) {
            (conn.served, conn.writable) = (Served::IoThread, true);
            self.core.mark_dirty(id);
        }
    }

    /// The number of a connection's I/O thread, from 1.
    pub fn io_thread_of(&self, id: ConnId) -> Option<usize> {
        self.backend.io_thread_of(self.core.conns.get(id)?.raw)
    }

    /// The threads and the stream of a connection, if one of them serves it.
    fn offloaded(&mut self, id: ConnId) -> Option<(&mut dyn Offloaded, Raw)> {
        let conn = self.core.conns.get(id);
        let conn = conn.filter(|it| it.served == Served::IoThread)?;
        Some((self.backend.io_threads()?, conn.raw))
    }

    /// Hands the output of a turn to the threads.
    pub(super) fn submit_to_threads(&mut self) {
        if let Some(threads) = self.backend.io_threads() {
            threads.submit();
        }
    }

    /// Sends the output that waits for a thread.
    pub(super) fn send_offloaded(&mut self, id: ConnId) {
        if let Some((threads, raw)) = self.offloaded(id) {
            threads.send_now(raw);
        }
    }

    /// Announces the end of our stream. Returns false while a thread still has output.
    pub(super) fn end_offloaded(&mut self, id: ConnId) -> bool {
        let Some((threads, raw)) = self.offloaded(id) else {
            return true;
        };
        let ended = threads.end_output(raw);
        ended
            .inspect_err(|error| self.on_write_error(id, error.kind()))
            .unwrap_or(false)
    }

    /// Handles a writable edge: a thread has sent output, or failed to.
    pub(super) fn on_offloaded_output(&mut self, id: ConnId, ready: Ready) {
        let conn = self.core.conns.get_mut(id);
        if let Some(conn) = conn.filter(|it| ready.closed || it.is_ending()) {
            if conn.phase == Phase::Closing {
                conn.since = self.core.now;
            }
            self.core.mark_dirty(id);
        }
    }

    /// Terminates a connection whose output a thread could not send. As without threads, this follows the turn's input.
    pub(super) fn check_offloaded(&mut self, id: ConnId) {
        if let Some((threads, raw)) = self.offloaded(id)
            && let Some(kind) = threads.output_error(raw)
        {
            self.core.terminate(id, Reason::Lost(kind));
        }
    }
}
