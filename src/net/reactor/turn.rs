//! One turn of the event loop: the order of its phases, and the short phases.

use std::io;
use std::time::Duration;

use super::Turn;
use super::app::{App, Cx};
use super::backend::Ready;
use super::conn::{Phase, Served};
use super::core::Stopping;
use super::id::{ConnId, PollToken};
use super::protocol::{Protocol, Reason};
use super::remote::Item;
use super::timer::{Due, Entry, NEVER, Nanos, after_ms};

impl<A: App> Turn<'_, A> {
    /// Waits for events, at most for `wait`, and runs all phases. Returns false when a stop is complete.
    pub(super) fn run(&mut self, wait: Option<Duration>) -> io::Result<bool> {
        self.poll(wait)?;
        self.core.may_have_missed_wake = false;
        let started = self.core.now;
        self.core.keepalives.turn_started = started;
        self.net().set_busy(true);
        self.core.due = self.core.due.min(self.core.now);
        self.check_standstill(started);
        let timers_end = self.core.timers.next_seq();

        A::begin(&mut self.cx(ConnId::NONE));
        self.handle_events();
        self.start_ports();
        self.accept_waiting();
        self.dial_waiting();
        self.read_ready();
        self.deliver_posts();
        self.fire_timers(timers_end);
        A::commit(&mut self.cx(ConnId::NONE));
        self.flush_dirty();
        self.net().submit_to_threads();
        self.close_terminated();
        let running = self.advance_stop();
        self.net().set_busy(false);

        let length = self.backend.now().saturating_sub(started);
        let stats = &mut self.core.stats;
        stats.turns += 1;
        stats.turn_ns_last = length;
        stats.turn_ns_max = stats.turn_ns_max.max(length);
        Ok(running)
    }

    /// Waits for events, then reads the clocks.
    pub(super) fn poll(&mut self, wait: Option<Duration>) -> io::Result<()> {
        self.core.scratch.events.clear();
        self.backend.poll(wait, &mut self.core.scratch.events)?;
        self.read_clocks();
        Ok(())
    }

    /// Updates the slots from the poll events.
    pub(super) fn handle_events(&mut self) {
        for at in 0..self.core.scratch.events.len() {
            let ready = self.core.scratch.events[at];
            match PollToken::decode(ready.token) {
                PollToken::Port(id) => self.queue_accept(id),
                PollToken::Conn(id) => self.handle_event(id, ready),
            }
        }
    }

    fn handle_event(&mut self, id: ConnId, ready: Ready) {
        let Some(conn) = self.core.conns.get_mut(id) else {
            self.core.stats.stale_events += 1;
            return;
        };
        conn.readable |= ready.readable || ready.closed;
        conn.peer_closed |= ready.closed;
        if conn.phase == Phase::Connecting {
            if ready.writable || ready.closed {
                self.core.connect_events.push(id);
            }
            return;
        }
        conn.writable |= ready.writable;
        let is_offloaded = conn.served == Served::IoThread;
        if ready.writable && conn.has_unsent() {
            self.core.mark_dirty(id);
        }
        if ready.writable && is_offloaded {
            self.net().on_offloaded_output(id, ready);
        }
        self.core.enqueue(id);
    }

    /// Calls a protocol, which is taken out of its slot for that time.
    pub(super) fn call(
        &mut self,
        id: ConnId,
        call: impl FnOnce(&mut dyn Protocol<A>, &mut Cx<'_, A>),
    ) {
        let Some(mut protocol) = self
            .core
            .conns
            .get_mut(id)
            .and_then(|conn| conn.protocol.take())
        else {
            return;
        };
        call(protocol.as_mut(), &mut self.cx(id));
        if let Some(conn) = self.core.conns.get_mut(id) {
            conn.protocol = Some(protocol);
        }
        self.net().keep_alive();
    }

    /// Same as [`call`](Self::call), but only if the connection is open.
    pub(super) fn call_open(
        &mut self,
        id: ConnId,
        call: impl FnOnce(&mut dyn Protocol<A>, &mut Cx<'_, A>),
    ) {
        if self
            .core
            .conns
            .get(id)
            .is_some_and(|conn| conn.phase == Phase::Open)
        {
            self.call(id, call);
        }
    }

    /// Stores the protocol of a new connection and calls `connection_made`.
    pub(super) fn install(&mut self, id: ConnId, protocol: Box<dyn Protocol<A>>) {
        let now = self.core.now;
        if let Some(conn) = self.core.conns.get_mut(id) {
            (conn.protocol, conn.made_at) = (Some(protocol), now);
        }
        self.call(id, |protocol, cx| protocol.connection_made(cx));
        self.core.enqueue(id);
    }

    /// Registers an accepted connection for events.
    pub(super) fn register(&mut self, id: ConnId) {
        let Some(conn) = self.core.conns.get(id) else {
            return;
        };
        if let Err(error) = self
            .backend
            .register(conn.raw, PollToken::Conn(id).encode())
        {
            self.core.terminate(id, Reason::Lost(error.kind()));
        }
    }

    /// Delivers messages to protocols, then remote calls and job results. Items that arrive meanwhile wait for the next
    /// turn.
    fn deliver_posts(&mut self) {
        for _ in 0..self.core.posted.len() {
            let Some((id, message)) = self.core.posted.pop_front() else {
                break;
            };
            self.call_open(id, |protocol, cx| protocol.message(cx, message));
        }
        let mut items = std::mem::take(&mut self.core.scratch.items);
        self.core.inbox.take(&mut items);
        for item in items.drain(..) {
            match item {
                Item::Call(call) => call(&mut self.cx(ConnId::NONE)),
                Item::Finished(key, result) => {
                    self.core.stats.jobs_pending -= 1;
                    if let Some(then) = self.core.deferred.try_remove(key) {
                        then(&mut self.cx(ConnId::NONE), result);
                    }
                }
            }
        }
        self.core.scratch.items = items;
    }

    /// Fires the timers that are due and were armed before the turn.
    fn fire_timers(&mut self, seq_end: u64) {
        let mut due = std::mem::take(&mut self.core.scratch.due);
        self.core.timers.take_due(self.core.now, seq_end, &mut due);
        for entry in due.drain(..) {
            self.fire(entry);
        }
        self.core.scratch.due = due;
        let (timers, conns) = (&mut self.core.timers, &self.core.conns);
        timers.sweep(|entry| match entry.due {
            Due::Conn(id) => conns.get(id).is_some_and(|conn| conn.alarm_at == entry.at),
            _ => true,
        });
    }

    fn fire(&mut self, entry: Entry) {
        match entry.due {
            Due::Call(index) => {
                if let Some(call) = self.core.timers.take_call(index, entry.seq) {
                    call(&mut self.cx(ConnId::NONE));
                }
            }
            Due::Conn(id) => self.check_deadline(id, entry),
            Due::Redial(id) => self.core.dialing.push(id),
            Due::Accept(_) => self.resume_ports(),
        }
    }

    /// Checks a connection's deadline, which may have been moved since the entry was armed.
    fn check_deadline(&mut self, id: ConnId, entry: Entry) {
        let stopping = self.core.is_stopping();
        match self.core.conns.get_mut(id) {
            Some(conn) if conn.alarm_at == entry.at => {
                conn.alarm_at = NEVER;
                if conn.deadline(&self.core.limits, stopping) > self.core.now {
                    self.core.arm(id);
                } else {
                    self.expire(id);
                }
            }
            _ => self.core.timers.remove_stale(),
        }
    }

    /// Handles an expired deadline.
    fn expire(&mut self, id: ConnId) {
        let now = self.core.now;
        let Some(conn) = self.core.conns.get_mut(id) else {
            return;
        };
        match conn.phase {
            Phase::Connecting | Phase::Handshaking | Phase::Closing => {
                self.core.terminate(id, Reason::TimedOut);
            }
            Phase::Lingering => self.core.terminate(id, self.core.clean_end()),
            Phase::Terminated(_) => {}
            // After a long turn, input may have arrived that the budget for reading has not reached.
            Phase::Open if conn.should_read() => {
                conn.since = now;
                self.core.arm(id);
            }
            Phase::Open => {
                conn.since = now;
                self.call(id, |protocol, cx| protocol.timed_out(cx));
                if let Some(conn) = self.core.conns.get_mut(id)
                    && conn.phase == Phase::Terminated(Reason::Aborted)
                {
                    conn.phase = Phase::Terminated(Reason::TimedOut);
                }
                self.core.arm(id);
            }
        }
    }

    /// Begins or continues a stop. Returns false when it is complete.
    fn advance_stop(&mut self) -> bool {
        match self.core.stopping {
            Stopping::No => true,
            Stopping::Asked { drain_ms } => {
                let until = after_ms(self.core.now, drain_ms);
                self.begin_stop(until);
                self.continue_stop(until)
            }
            Stopping::Draining(until) => self.continue_stop(until),
        }
    }

    fn begin_stop(&mut self, until: Nanos) {
        self.core.stopping = Stopping::Draining(until);
        // Wakes the loop at the deadline.
        self.core.timers.call(until, Box::new(|_| ()));
        for id in self.core.conns.ids() {
            self.core.lose(id);
            // Lingering connections now have a shorter deadline.
            self.core.arm(id);
        }
    }

    fn continue_stop(&mut self, until: Nanos) -> bool {
        // In every turn, because ports and connectors may be opened while stopping.
        self.close_ports_and_connectors();
        let core = &mut self.core;
        if core.conns.len() == 0 && core.ports.is_empty() && core.connectors.is_empty() {
            core.stopping = Stopping::No;
            return false;
        }
        if core.now >= until {
            for id in core.conns.ids() {
                core.terminate(id, Reason::Stopped);
            }
        }
        true
    }

    /// Closes the ports and stops the connectors, so that no new connection replaces a closed one.
    fn close_ports_and_connectors(&mut self) {
        self.core.closing_ports.extend(self.core.ports.ids());
        self.core
            .stopping_connectors
            .extend(self.core.connectors.running());
        self.close_ports();
        self.remove_stopped_connectors();
    }
}
