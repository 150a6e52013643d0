//! Keep-alives: messages that show a peer that the loop is busy with a long turn, and not dead.
//!
//! They are sent between two callbacks, and within one that calls [`Net::keep_alive`]. No protocol is called for them.

use std::time::Duration;

use super::app::App;
use super::core::Keepalives;
use super::id::ConnId;
use super::net::Net;
use super::timer::{Nanos, nanos};
use crate::pulse;

/// Length of a turn from which keep-alives are sent, and the time between two.
const INTERVAL: Nanos = 100_000_000;

impl<A: App> Net<'_, A> {
    /// Sends `message` on a connection about every 100 ms while a turn lasts longer than that. The connection's earlier
    /// output is sent with it, although [`App::commit`] has not run.
    pub fn set_keepalive(&mut self, id: ConnId, message: &'static [u8]) {
        let (conns, messages) = (&self.core.conns, &mut self.core.keepalives.messages);
        messages.retain(|&(other, _)| other != id && conns.get(other).is_some());
        messages.push((id, message));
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
            let is_encrypted = conn.transport.is_some();
            self.core.write(id, message);
            match is_encrypted {
                true => self.write_encrypted(id),
                false => self.write_out(id),
            }
        }
        true
    }
}
