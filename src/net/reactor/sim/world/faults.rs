//! Injected faults of the simulated network, in addition to the random ones of [`Faults`](crate::reactor::sim::Faults).
//!
//! Some faults hold events: a cut or clogged link, a paused node, stalled threads. Held events are processed in their
//! original order when nothing holds them any more, those of a cut link with the next retransmission. A clog and a
//! stall end by an event of their own, without the driver.
//!
//! Other faults end connections. A crash resets all peers, as a kernel does when a process dies. A vanished machine
//! sends nothing. A reset between two nodes reaches both ends; data in flight on such a connection finds no peer and is
//! dropped.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use super::{Event, RETRANSMIT_NANOS, State, World, receiver};
use crate::reactor::backend::Raw;
use crate::reactor::sim::DRIFT_MAX_PPM;
use crate::reactor::timer::Nanos;

/// How long a sender retransmits without an answer.
const RETRY_TIMEOUT_NANOS: Nanos = 15_000_000_000;
/// Delay before a connection attempt is repeated for the first time.
const CONNECT_RETRY_NANOS: Nanos = 1_000_000_000;

/// Longest time between two retransmissions.
const RETRANSMIT_NANOS_MAX: Nanos = 120_000_000_000;

/// A retransmission to a machine that did not answer.
#[derive(Clone, Copy)]
pub(crate) struct Retry {
    /// The sending socket.
    raw: Raw,
    /// The node that did not answer.
    node: usize,
    /// The address, for a connection attempt.
    connects_to: Option<SocketAddr>,
    /// Time of the first transmission.
    begun: Nanos,
    /// The last retransmission timeout.
    waited: Nanos,
}

/// When a segment is sent again that was lost at `since`, after `now`: the time between two retransmissions doubles.
fn next_retransmission(since: Nanos, first_nanos: Nanos, now: Nanos) -> Nanos {
    let (mut at, mut timeout) = (since, first_nanos);
    while at <= now {
        at += timeout;
        timeout = (timeout * 2).min(RETRANSMIT_NANOS_MAX);
    }
    at
}

impl World {
    /// Counts a fault.
    pub(crate) fn count(&mut self, kind: &'static str) {
        *self.fired.entry(kind).or_default() += 1;
    }

    /// Cuts a link, in one direction.
    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    /// Ends all cuts.
    pub(crate) fn heal(&mut self) {
        self.cut.clear();
        self.release();
    }

    /// Ends the cut of one direction.
    pub(crate) fn heal_link(&mut self, from: usize, to: usize) {
        self.cut.remove(&(from, to));
        self.release();
    }

    /// Drops what a socket that was reset has sent over a cut link: it is not retransmitted any more. Later data are
    /// dropped too, because the receiver would wait for the gap to be filled.
    pub(super) fn forget_held(&mut self, raw: Raw) {
        let is_own = |event: &Event| match event {
            Event::Arrive { from, .. } | Event::Fin { from, .. } => *from == raw,
            Event::Syn { client, .. } => *client == raw,
            _ => false,
        };
        if self.held.iter().any(|(_, event)| is_own(event)) {
            self.held.retain(|(_, event)| !is_own(event));
            self.queue.extract(is_own);
        }
    }

    /// Pauses or resumes a node.
    pub(crate) fn pause(&mut self, node: usize, is_paused: bool) {
        if is_paused {
            self.count("pause");
        }
        self.nodes[node].is_paused = is_paused;
        self.release();
    }

    /// Schedules the held events that nothing holds any more, in order.
    fn release(&mut self) {
        // When the first held segment for each socket is retransmitted. All others for it follow that one.
        let (mut resumed, mut released) = (BTreeMap::new(), Vec::new());
        for (since, event) in std::mem::take(&mut self.held) {
            if self.blocked_by(&event).is_some() {
                self.held.push((since, event));
                continue;
            }
            let first_nanos = match event {
                Event::Syn { .. } | Event::ConnectAnswer { .. } => CONNECT_RETRY_NANOS,
                _ => RETRANSMIT_NANOS,
            };
            let at = match event {
                Event::Job { .. } => self.now,
                _ => next_retransmission(since, first_nanos, self.now),
            };
            let at = receiver(&event).map_or(at, |raw| *resumed.entry(raw).or_insert(at));
            released.push((at, event));
        }
        let resumes_at = |event: &Event| resumed.get(&receiver(event)?).copied();
        // Later jobs of the disk may be due at this very moment.
        let is_job = |event: &Event| matches!(event, Event::Job { .. });
        let has_jobs = released.iter().any(|(_, event)| is_job(event));
        let follows = |event: &Event| resumes_at(event).is_some() || has_jobs && is_job(event);
        let on_their_way = self.queue.extract(follows);
        for (at, event) in released.into_iter().chain(on_their_way) {
            let at = resumes_at(&event).map_or(at, |first| first.max(at));
            if let Some(sock) = receiver(&event).and_then(|raw| self.sockets.get_mut(raw)) {
                sock.not_before = sock.not_before.max(at);
            }
            self.queue.push(at, event);
        }
    }

    /// The fault that keeps a link from delivering, if any.
    pub(super) fn link_fault(&self, link: (usize, usize)) -> Option<&'static str> {
        if self.cut.contains(&link) {
            return Some("cut");
        }
        self.clogs.contains_key(&link).then_some("clog")
    }

    // Faults with a duration.

    /// Clogs a link until `until`.
    pub(crate) fn clog(&mut self, link: (usize, usize), until: Nanos) {
        let until = until.max(self.now);
        if self.clogs.get(&link).is_none_or(|old| *old < until) {
            self.clogs.insert(link, until);
            self.queue.push(until, Event::Unclog { link, until });
        }
    }

    /// Ends a clog. Held events are processed at once, before later events that are due now.
    pub(super) fn unclog(&mut self, link: (usize, usize), until: Nanos) {
        if self.clogs.get(&link) != Some(&until) {
            return;
        }
        self.clogs.remove(&link);
        for (since, event) in std::mem::take(&mut self.held) {
            match event {
                // Jobs may belong to any node and are run by the caller of `step`.
                Event::Job { .. } => self.held.push((since, event)),
                _ if self.blocked_by(&event).is_some() => self.held.push((since, event)),
                _ => drop(self.process(event)),
            }
        }
    }

    /// Stalls the jobs of a node until `until`.
    pub(crate) fn stall(&mut self, node: usize, until: Nanos) {
        self.count("stall");
        let until = until.max(self.now);
        let state = &mut self.nodes[node];
        if state.stalled_until.is_none_or(|old| old < until) {
            state.stalled_until = Some(until);
            // New disk jobs come after those released by the end of the stall.
            state.disk_free_at = state.disk_free_at.max(until + 1);
            self.queue.push(until, Event::Unstall { node, until });
        }
    }

    /// Returns true if the jobs of a node are stalled.
    pub(crate) fn stalls(&self, node: usize) -> bool {
        self.nodes[node].stalled_until.is_some()
    }

    pub(super) fn unstall(&mut self, node: usize, until: Nanos) {
        if self.nodes[node].stalled_until == Some(until) {
            self.nodes[node].stalled_until = None;
            self.release();
        }
    }

    // Faults that end connections.

    fn sockets_of(&self, node: usize) -> Vec<Raw> {
        let all = self.sockets.iter();
        all.filter(|(_, sock)| sock.node == node)
            .map(|(raw, _)| raw)
            .collect()
    }

    /// Closes all sockets of a node with a reset, as the kernel does when a process dies.
    pub(crate) fn crash(&mut self, number: usize) {
        self.count("crash");
        for raw in self.sockets_of(number) {
            self.close(raw, true);
        }
        self.end_process(number);
    }

    /// Clears the state of a process that has ended.
    fn end_process(&mut self, number: usize) {
        let (now, node) = (self.now_of(number), &mut self.nodes[number]);
        node.pool_free_at.fill(0);
        node.edges.clear();
        node.stale.clear();
        node.woken.store(false, Ordering::Release);
        node.incarnation += 1;
        node.disk_free_at = node.stalled_until.map_or(0, |until| until + 1);
        node.is_paused = false;
        node.stalled_wall_ms = None;
        node.stalled_clock = None;
        node.clock.set_stopped(now, false);
        // The process is gone, so its held deliveries are never retransmitted.
        let held = std::mem::take(&mut self.held).into_iter();
        let of_others = |(_, event): &(Nanos, Event)| self.sender(event) != Some(number);
        self.held = held.filter(of_others).collect();
        self.release();
    }

    /// Number of open sockets of a node, including those not accepted yet.
    pub(crate) fn sockets(&self, node: usize) -> usize {
        self.sockets_of(node).len()
    }

    /// Removes all sockets of a node without informing its peers.
    pub(crate) fn vanish(&mut self, number: usize) {
        self.count("vanish");
        for raw in self.sockets_of(number) {
            let Some(sock) = self.sockets.remove(raw) else {
                continue;
            };
            self.vanished.insert(raw);
            if sock.state == State::Listening {
                self.listeners.remove(&sock.local);
                self.off_listeners.insert(sock.local, number);
            }
            let peer = sock.peer.filter(|peer| self.sockets.contains(*peer));
            if let Some(peer) = peer {
                self.lose_peer(peer, raw, sock.in_flight);
            }
        }
        let node = &mut self.nodes[number];
        (node.is_off, node.descriptors) = (true, 0);
        self.end_process(number);
    }

    /// Detaches `raw` from a peer that vanished. If a write is blocked, it probes the peer's window from now on.
    fn lose_peer(&mut self, raw: Raw, peer: Raw, in_flight: usize) {
        let Some(sock) = self.sockets.get_mut(raw) else {
            return;
        };
        sock.unacked = in_flight;
        if sock.blocked {
            self.retransmit(raw, peer);
        }
    }

    /// Resets all connections between two nodes.
    pub(crate) fn reset_between(&mut self, one: usize, other: usize) {
        for (node, far) in [(one, other), (other, one)] {
            for raw in self.sockets_of(node) {
                let peer = self.sockets.get(raw).and_then(|sock| sock.peer);
                if peer.is_some_and(|peer| self.owner(peer) == Some(far)) {
                    self.detach(raw, (far, node));
                }
            }
            if one == other {
                return;
            }
        }
    }

    /// Detaches one end of a connection from its peer. The data in flight to it over `link` is lost, except for a
    /// random part of the first segment.
    fn detach(&mut self, raw: Raw, link: (usize, usize)) {
        let mut head = match self.link_fault(link) {
            None => self.next_arrival(raw),
            Some(_) => Vec::new(),
        };
        head.truncate(self.rng.usize(..=head.len()));
        if let Some(sock) = self.sockets.get_mut(raw) {
            sock.peer = None;
            sock.in_flight = 0;
            if sock.state == State::Up && !head.is_empty() {
                sock.inbox.extend(&head);
                self.edge(raw, true, false);
            }
        }
        let delay = self.rng.u64(0..=self.faults.delay_max_ns);
        let kind = ErrorKind::ConnectionReset;
        self.schedule(delay, Event::Break { raw, kind });
        self.count("reset");
    }

    /// The next segment that will arrive at a socket.
    fn next_arrival(&self, socket: Raw) -> Vec<u8> {
        let is_for_it = |event: &Event| matches!(event, Event::Arrive { to, .. } if *to == socket);
        match self.queue.first(is_for_it) {
            Some(Event::Arrive { bytes, .. }) => bytes.clone(),
            _ => Vec::new(),
        }
    }

    /// Fails a connection without a message from its peer.
    pub(super) fn fail_silently(&mut self, raw: Raw, kind: ErrorKind) {
        self.hash_event(8, raw, 0);
        self.fail(raw, kind);
    }

    // Machines that do not answer.

    /// Returns true if the machine of a socket, open or closed, is off.
    pub(super) fn is_off(&self, raw: Raw) -> bool {
        self.owner(raw).is_some_and(|node| self.nodes[node].is_off)
    }

    /// The machine that listened at an address, if it is off.
    pub(super) fn off_machine_at(&self, at: SocketAddr) -> Option<usize> {
        let machine = self.off_listeners.get(&at).copied();
        machine.filter(|node| self.nodes[*node].is_off)
    }

    /// Schedules a retransmission of unacknowledged data from `from` to `to`.
    pub(super) fn retransmit(&mut self, from: Raw, to: Raw) {
        let Some(node) = self.owner(to) else { return };
        match self.sockets.get_mut(from) {
            Some(sock) if !sock.is_retrying => sock.is_retrying = true,
            _ => return,
        }
        let retry = Retry {
            raw: from,
            node,
            connects_to: None,
            begun: self.now,
            waited: RETRANSMIT_NANOS,
        };
        self.schedule(RETRANSMIT_NANOS, Event::Retry(retry));
    }

    /// Schedules a repeated connection attempt.
    pub(super) fn retry_connect(&mut self, client: Raw, node: usize, to: SocketAddr) {
        let retry = Retry {
            raw: client,
            node,
            connects_to: Some(to),
            begun: self.now,
            waited: CONNECT_RETRY_NANOS,
        };
        self.schedule(CONNECT_RETRY_NANOS, Event::Retry(retry));
    }

    /// Sends again and schedules the next retransmission, until there is an answer or the timeout expires.
    pub(super) fn retry(&mut self, retry: Retry) {
        let Some(sock) = self.sockets.get(retry.raw) else {
            return;
        };
        let waits = match retry.connects_to {
            Some(_) => sock.state == State::Connecting,
            None => !matches!(sock.state, State::Broken(_)),
        };
        if !waits {
            return;
        }
        let (link, peer) = ((sock.node, retry.node), sock.peer);
        let end = retry.begun + RETRY_TIMEOUT_NANOS;
        self.hash_event(9, retry.raw, 0);
        if self.now >= end {
            self.count("timeout");
            return self.fail_silently(retry.raw, ErrorKind::TimedOut);
        }
        if !self.nodes[retry.node].is_off && self.link_fault(link).is_none() {
            match (retry.connects_to, peer) {
                (Some(to), _) => return self.syn(retry.raw, to),
                (None, Some(peer)) => self.reset_unknown(retry.raw, peer),
                (None, None) => return,
            }
        }
        let waited = retry.waited * 2;
        let at = end.min(self.now + waited);
        self.queue.push(at, Event::Retry(Retry { waited, ..retry }));
    }

    /// Resets a sender whose connection is unknown to the restarted machine.
    fn reset_unknown(&mut self, sender: Raw, gone: Raw) {
        self.count("reset by the next process");
        let (from, to) = (gone, sender);
        self.deliver(sender, Event::Reset { from, to });
    }

    // Clocks.

    /// Stops the monotonic clock of a node or lets it go on.
    pub(crate) fn stop_clock(&mut self, node: usize, is_stopped: bool) {
        let now = self.now_of(node);
        self.nodes[node].clock.set_stopped(now, is_stopped);
    }

    /// Changes the drift of a node's clock.
    pub(crate) fn set_drift(&mut self, node: usize, parts_per_million: i32) {
        assert!(
            parts_per_million.abs() <= DRIFT_MAX_PPM,
            "drift of {parts_per_million} ppm exceeds {DRIFT_MAX_PPM}"
        );
        self.count("drift");
        let now = self.now_of(node);
        self.nodes[node].clock.set_drift(now, parts_per_million);
    }
}
