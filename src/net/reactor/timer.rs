//! The clock type, and the heap of timers.
//!
//! Timers fire by (deadline, order of arming), so equal deadlines are first in, first out, in production and in tests.
//! A timer armed by a timer fires in the next turn at the earliest, even with a delay of zero. Cancelling drops the
//! closure at once. Unless the timer is the next one, it leaves a stale heap entry. Stale entries are removed when they
//! are the majority.
//!
//! A connection's deadlines (idle, connect, flush, linger) need no timers of their own: the slot stores the deadline,
//! and one heap entry per connection checks it. Restarting the idle timeout after a read is therefore a single store.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use slab::Slab;

use super::app::{App, Cx};
use super::id::{ConnId, ConnectorId, PortId};

/// Nanoseconds of a monotonic clock, with an arbitrary origin.
pub type Nanos = u64;

/// No deadline.
pub(super) const NEVER: Nanos = u64::MAX;

/// Minimum number of stale entries to remove at once.
const SWEEP_MIN: usize = 64;

/// A timer armed by [`Net::call_later`](super::net::Net::call_later).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TimerId {
    index: usize,
    seq: u64,
}

/// The callback of a timer.
pub(super) type Call<A> = Box<dyn FnOnce(&mut Cx<'_, A>)>;

/// What a heap entry triggers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Due {
    Call(usize),
    Conn(ConnId),
    Redial(ConnectorId),
    Accept(PortId),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) at: Nanos,
    pub(super) seq: u64,
    pub(super) due: Due,
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.seq).cmp(&(self.at, self.seq))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// All timers of a reactor.
pub(super) struct Timers<A: App> {
    heap: BinaryHeap<Entry>,
    calls: Slab<(u64, Call<A>)>,
    next_seq: u64,
    stale: usize,
}

impl<A: App> Timers<A> {
    pub(super) fn new() -> Self {
        Timers {
            heap: BinaryHeap::new(),
            calls: Slab::new(),
            next_seq: 0,
            stale: 0,
        }
    }

    /// Arms `due` for `at`. Returns its sequence number.
    pub(super) fn arm(&mut self, at: Nanos, due: Due) -> u64 {
        let seq = self.next_seq;
        self.next_seq += 1;
        self.heap.push(Entry { at, seq, due });
        seq
    }

    /// Arms a callback for `at`.
    pub(super) fn call(&mut self, at: Nanos, call: Call<A>) -> TimerId {
        let index = self.calls.vacant_key();
        let seq = self.arm(at, Due::Call(index));
        self.calls.insert((seq, call));
        TimerId { index, seq }
    }

    /// Cancels a timer. Returns false if it has fired or was cancelled before.
    pub(super) fn cancel(&mut self, id: TimerId) -> bool {
        let pending = self
            .calls
            .get(id.index)
            .is_some_and(|call| call.0 == id.seq);
        if pending {
            drop(self.calls.remove(id.index));
            // The next entry would wake the loop in vain.
            match self.heap.peek().is_some_and(|next| next.seq == id.seq) {
                true => _ = self.heap.pop(),
                false => self.stale += 1,
            }
        }
        pending
    }

    /// The callback of a due entry, or `None` if it was cancelled.
    pub(super) fn take_call(&mut self, index: usize, seq: u64) -> Option<Call<A>> {
        if self.calls.get(index).is_some_and(|call| call.0 == seq) {
            return Some(self.calls.remove(index).1);
        }
        self.stale = self.stale.saturating_sub(1);
        None
    }

    /// Number of pending callbacks.
    pub(super) fn pending(&self) -> usize {
        self.calls.len()
    }

    /// The next deadline.
    pub(super) fn next_at(&self) -> Option<Nanos> {
        self.heap.peek().map(|entry| entry.at)
    }

    /// The sequence number of the next entry.
    pub(super) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Moves the entries that are due at `now` and have a sequence number below `seq_end` to `out`, in order.
    pub(super) fn take_due(&mut self, now: Nanos, seq_end: u64, out: &mut Vec<Entry>) {
        while self
            .heap
            .peek()
            .is_some_and(|entry| entry.at <= now && entry.seq < seq_end)
        {
            out.extend(self.heap.pop());
        }
    }

    /// Counts a heap entry that has become useless, because its connection was closed or has an earlier one.
    pub(super) fn add_stale(&mut self) {
        self.stale += 1;
    }

    /// Counts a stale heap entry that was popped.
    pub(super) fn remove_stale(&mut self) {
        self.stale = self.stale.saturating_sub(1);
    }

    /// Removes stale entries if they are the majority. `is_live` is called for entries that are not callbacks.
    pub(super) fn sweep(&mut self, is_live: impl Fn(&Entry) -> bool) {
        if self.stale < SWEEP_MIN || self.stale * 2 < self.heap.len() {
            return;
        }
        let calls = &self.calls;
        self.heap.retain(|entry| match entry.due {
            Due::Call(index) => calls.get(index).is_some_and(|call| call.0 == entry.seq),
            _ => is_live(entry),
        });
        self.stale = 0;
    }
}

/// `at` plus `ms` milliseconds, saturating.
pub(super) fn after_ms(at: Nanos, ms: u64) -> Nanos {
    at.saturating_add(ms.saturating_mul(1_000_000))
}

/// A duration in nanoseconds, saturating.
pub fn nanos(duration: std::time::Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(NEVER)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nothing;
    impl App for Nothing {
        type Message = ();
    }

    #[test]
    fn equal_deadlines_fire_in_the_order_of_arming_and_stale_entries_are_removed() {
        let mut timers = Timers::<Nothing>::new();
        let ids: Vec<TimerId> = (0..200)
            .map(|i| timers.call(5 + i / 100, Box::new(|_| ())))
            .collect();
        for id in ids[..150].iter().rev() {
            assert!(timers.cancel(*id));
            assert!(!timers.cancel(*id));
        }
        timers.sweep(|_| false);
        assert_eq!(timers.heap.len(), 50);
        let mut due = Vec::new();
        timers.take_due(6, timers.next_seq(), &mut due);
        let seqs: Vec<u64> = due.iter().map(|entry| entry.seq).collect();
        assert_eq!(seqs, (150..200).collect::<Vec<u64>>());
    }

    #[test]
    fn the_next_timer_does_not_wake_the_loop_after_it_was_cancelled() {
        let mut timers = Timers::<Nothing>::new();
        let [_, next] = [9, 3].map(|at| timers.call(at, Box::new(|_| ())));
        assert!(timers.cancel(next));
        assert_eq!((timers.next_at(), timers.stale), (Some(9), 0));
    }

    #[test]
    fn an_entry_armed_later_is_not_due_yet() {
        let mut timers = Timers::<Nothing>::new();
        timers.arm(1, Due::Call(0));
        let seq_end = timers.next_seq();
        timers.arm(1, Due::Call(1));
        let mut due = Vec::new();
        timers.take_due(1, seq_end, &mut due);
        assert_eq!(
            due.iter().map(|entry| entry.due).collect::<Vec<_>>(),
            [Due::Call(0)]
        );
        assert_eq!(timers.next_at(), Some(1));
    }
}
