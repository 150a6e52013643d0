//! The closing phase: calls `connection_lost`, closes the socket and frees the slot. No other code does any of these.
//!
//! It runs at the end of the turn, so that no event of this turn can refer to a slot that is in use again.

use std::time::Duration;

use super::Turn;
use super::app::App;
use super::conn::{Origin, Phase, Served};
use super::id::ConnId;
use super::protocol::Reason;
use super::timer::NEVER;

impl<A: App> Turn<'_, A> {
    pub(super) fn close_terminated(&mut self) {
        if !self.core.closing_ports.is_empty() {
            self.close_ports();
        }
        self.report_failed_attempts();
        let mut ids = std::mem::take(&mut self.core.scratch.ids);
        std::mem::swap(&mut ids, &mut self.core.terminated);
        let any_closed = !ids.is_empty();
        for id in ids.drain(..) {
            self.close_one(id);
        }
        self.core.scratch.ids = ids;
        if any_closed {
            self.resume_ports();
        }
        if !self.core.stopping_connectors.is_empty() {
            self.remove_stopped_connectors();
        }
    }

    fn close_one(&mut self, id: ConnId) {
        let Some(conn) = self.core.conns.get(id) else {
            return;
        };
        let Phase::Terminated(reason) = conn.phase else {
            return;
        };
        if conn.made_at != NEVER {
            self.call(id, |protocol, cx| protocol.connection_lost(cx, &reason));
        }
        let Some(conn) = self.core.conns.remove(id) else {
            return;
        };
        let reset = matches!(
            reason,
            Reason::Aborted | Reason::TimedOut | Reason::Overflow
        );
        if let Some(pacemaker) = &self.core.keepalives.pacemaker {
            pacemaker.lines().remove(&id);
        }
        self.backend.close(conn.raw, reset);
        if conn.alarm_at != NEVER {
            self.core.timers.add_stale();
        }
        if conn.served == Served::Refused {
            self.core.refusals -= 1;
        }
        self.core.stats.closed += 1;
        if reason == Reason::TimedOut {
            self.core.stats.timed_out += 1;
        }
        if let Origin::Connector(connector) = conn.origin {
            let uptime = (conn.made_at != NEVER)
                .then(|| Duration::from_nanos(self.core.now.saturating_sub(conn.made_at)));
            self.finish_attempt(connector, reason, uptime);
        }
    }
}
