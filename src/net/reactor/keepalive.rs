//! Keep-alives: messages that show a peer that the loop is busy with a long turn, and not dead.
//!
//! They are sent between two callbacks, and within one that calls [`Net::keep_alive`]. No protocol is called for them.
//! If the loop reaches neither, the [pacemaker](super::pacemaker) sends them on each connection without unsent output.

use std::sync::Arc;
use std::time::Duration;

use super::app::App;
use super::conn::Served;
use super::core::Keepalives;
use super::id::ConnId;
use super::net::Net;
use super::pacemaker::{Line, Pacemaker};
use super::protocol::Reason;
use super::timer::{Nanos, nanos};
use crate::pulse;

/// Length of a turn from which keep-alives are sent, and the time between two.
const INTERVAL: Nanos = 100_000_000;

impl<A: App> Net<'_, A> {
    /// Sends `message` on a connection about every 100 ms while a turn lasts longer than that. The connection's earlier
    /// output is sent with it, although [`App::commit`] has not run.
    pub fn set_keepalive(&mut self, id: ConnId, message: &'static [u8]) {
        let (conns, messages) = (&mut self.core.conns, &mut self.core.keepalives.messages);
        messages.retain(|&(other, _)| other != id && conns.get(other).is_some());
        messages.push((id, message));
        let Some(conn) = conns
            .get_mut(id)
            .filter(|it| matches!(it.served, Served::Reactor | Served::ReactorOnly))
        else {
            return;
        };
        conn.served = Served::ReactorOnly;
        let Some(socket) = self.backend.duplicate(conn.raw) else {
            return;
        };
        let line = Line {
            socket,
            encryption: conn.transport.as_ref().map(|it| it.encryption()),
            message,
            is_between: false,
            is_broken: false,
        };
        let start = || Pacemaker::start(Duration::from_nanos(INTERVAL));
        let pacemaker = self.core.keepalives.pacemaker.get_or_insert_with(start);
        pacemaker.lines().insert(id, line);
        self.core.mark_dirty(id);
    }

    /// Runs `work` that may wait for a device, without keep-alives: to its peers, a loop that hangs there has failed.
    #[doc(hidden)]
    pub fn without_keepalives<R>(&mut self, work: impl FnOnce() -> R) -> R {
        self.set_busy(false);
        let result = work();
        self.set_busy(true);
        result
    }

    /// Records for the pacemaker whether the loop is working on a turn.
    pub(super) fn set_busy(&mut self, is_busy: bool) {
        let keepalives = &self.core.keepalives;
        if let Some(pacemaker) = &keepalives.pacemaker {
            pacemaker.set_work(
                u64::from(is_busy) * (self.core.stats.turns + 1),
                keepalives.limit,
            );
        }
    }

    /// Gives the output of a connection to its socket, as far as that takes it.
    pub(super) fn write_to_socket(&mut self, id: ConnId) {
        let pacemaker = self.core.keepalives.pacemaker.as_ref().map(Arc::clone);
        let mut lines = pacemaker.as_deref().map(Pacemaker::lines);
        let line = lines.as_mut().and_then(|lines| lines.get_mut(&id));
        match self.core.conns.get(id) {
            _ if line.as_ref().is_some_and(|it| it.is_broken) => {
                self.core.terminate(id, Reason::Aborted);
            }
            Some(conn) if conn.transport.is_some() => self.write_encrypted(id),
            _ => self.write_out(id),
        }
        if let (Some(line), Some(conn)) = (line, self.core.conns.get(id)) {
            line.is_between = conn.output.is_empty() && conn.accepts_output();
        }
    }

    /// Ends the keep-alives of a turn that has lasted for `limit`. By default they never end.
    pub fn set_keepalive_limit(&mut self, limit: Duration) {
        self.core.keepalives.limit = nanos(limit);
    }

    /// Sends the keep-alives if they are due, and returns whether they were. A long callback calls this often. The
    /// output of each connection with a keep-alive must end with a complete message at that time.
    #[inline]
    pub fn keep_alive(&mut self) -> bool {
        !self.core.keepalives.messages.is_empty() && self.send_due_keepalives()
    }

    /// Runs `work`, whose loops send keep-alives through [`pulse`].
    #[doc(hidden)]
    #[inline]
    pub fn keep_alive_during<R>(&mut self, work: impl FnOnce() -> R) -> R {
        if self.core.keepalives.messages.is_empty() {
            return work();
        }
        let mut send = || {
            self.send_due_keepalives();
        };
        pulse::scope(&mut send, work)
    }

    fn send_due_keepalives(&mut self) -> bool {
        let now = self.backend.now();
        let Keepalives {
            turn_started,
            sent_at,
            limit,
            ..
        } = self.core.keepalives;
        let is_due = now.saturating_sub(sent_at.max(turn_started)) >= INTERVAL;
        if !is_due || now.saturating_sub(turn_started) > limit {
            return false;
        }
        self.core.keepalives.sent_at = now;
        for at in 0..self.core.keepalives.messages.len() {
            let (id, message) = self.core.keepalives.messages[at];
            let Some(conn) = self
                .core
                .conns
                .get_mut(id)
                .filter(|conn| conn.accepts_output())
            else {
                continue;
            };
            // A full socket may have drained since the last poll.
            conn.writable = true;
            self.core.write(id, message);
            self.write_to_socket(id);
            self.send_offloaded(id);
        }
        true
    }
}
