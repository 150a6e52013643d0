//! The memory that the clients of all [loops](super::loops) take, and the watermarks at which work has to wait.
//!
//! ```text
//!   0 ──── Pipelines ──── Replies ──── Requests ── Reading ── Disconnect ──── the overdraft, the process ──── 1
//!             1/8           1/4          3/8        7/16         1/2
//! ```
//!
//! Each loop charges the buffers of its clients by their capacity, and the unsent output of all its connections. The
//! [flow control](super::flow) compares the sum with the watermarks.
//!
//! Clients that each have a part of their requests could wait for each other for ever. So one client of the process
//! may have the *overdraft*: its requests, which have a [limit](super::limits) of their own, do not count.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::machine::allocator;
use crate::reactor::id::ConnId;

/// A loop shows the others its memory when that has changed by so many bytes.
const DRIFT_BYTES_MAX: usize = 64 << 10;

/// What stops when the clients take a part of the memory. The value is that part, in sixteenths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Watermark {
    /// Pipelines are read further ahead than a few requests.
    Pipelines = 2,
    /// Long replies are held until they are complete.
    Replies = 4,
    /// Long requests and transactions are read.
    Requests = 6,
    /// Any request is read.
    Reading = 7,
    /// The largest clients stay connected.
    Disconnect = 8,
}

/// What all loops have in common. No other memory depends on these values, so their ordering is relaxed.
#[derive(Debug, Default)]
pub struct Totals {
    bytes: AtomicUsize,
    is_overdrawn: AtomicBool,
}

/// The client that may exceed the watermarks.
#[derive(Debug, Clone, Copy)]
struct Overdraft {
    client: ConnId,
    /// The part of the loop's memory that does not count.
    bytes: usize,
}

/// The budget as one loop knows it.
#[derive(Debug)]
pub struct Budget {
    totals: Arc<Totals>,
    /// A sixteenth of the memory that the process may use, in bytes.
    sixteenth: usize,
    /// The bytes of the buffers of this loop's clients.
    charged: usize,
    /// The bytes of its unsent output.
    unsent: usize,
    /// The bytes that it has added to the totals.
    published: usize,
    overdraft: Option<Overdraft>,
    /// The bytes that its thread had freed when it last asked the allocator for its free pages.
    freed: u64,
}

impl Budget {
    /// The budget of a further loop. The memory has no limit.
    pub fn new(totals: Arc<Totals>) -> Budget {
        Budget {
            totals,
            sixteenth: usize::MAX / 16,
            charged: 0,
            unsent: 0,
            published: 0,
            overdraft: None,
            freed: 0,
        }
    }

    /// The process may use so many bytes from now on.
    pub(super) fn set_memory(&mut self, bytes: usize) {
        self.sixteenth = bytes / 16;
    }

    /// A watermark in bytes.
    #[inline]
    pub(super) fn bytes_at(&self, watermark: Watermark) -> usize {
        self.sixteenth * watermark as usize
    }

    /// The buffers of a client have changed from `before` to `after` bytes.
    #[inline]
    pub(super) fn charge(&mut self, before: usize, after: usize) {
        debug_assert!(before <= self.charged, "the client was charged");
        self.charged = self.charged - before + after;
    }

    /// The connections of this loop have so many bytes of unsent output.
    #[inline]
    pub(super) fn set_unsent(&mut self, bytes: usize) {
        self.unsent = bytes;
    }

    /// The bytes of this loop, without the overdraft.
    #[inline]
    pub(super) fn own_bytes(&self) -> usize {
        let overdrawn = self.overdraft.map_or(0, |it| it.bytes);
        (self.charged + self.unsent).saturating_sub(overdrawn)
    }

    /// The bytes of all loops, without the overdraft.
    #[inline]
    pub(super) fn used(&self) -> usize {
        self.totals.bytes.load(Ordering::Relaxed) - self.published + self.own_bytes()
    }

    /// Whether the clients take no more than a watermark.
    #[inline]
    pub(super) fn is_below(&self, watermark: Watermark) -> bool {
        self.used() <= self.bytes_at(watermark)
    }

    /// Shows the other loops the memory of this one, unless it has hardly changed.
    #[inline]
    pub(super) fn publish(&mut self) {
        let own = self.own_bytes();
        if own.abs_diff(self.published) < DRIFT_BYTES_MAX {
            return;
        }
        // The addition wraps, so it also subtracts.
        let change = own.wrapping_sub(self.published);
        self.totals.bytes.fetch_add(change, Ordering::Relaxed);
        self.published = own;
    }

    /// Returns true if so many further bytes stay below a watermark. No other loop gets the same room. The caller
    /// allocates and charges them before the end of the turn.
    pub(super) fn reserve(&mut self, bytes: usize, watermark: Watermark) -> bool {
        self.publish();
        let bytes_max = self.bytes_at(watermark);
        let add = |total: usize| total.checked_add(bytes).filter(|&it| it <= bytes_max);
        let total = &self.totals.bytes;
        let has_room = total
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .is_ok();
        if has_room {
            self.published += bytes;
        }
        has_room
    }

    /// Lets the allocator keep no more than a sixteenth of the memory in free pages. A growing buffer leaves pages that
    /// are too small for its next size, and they would count against the limit of the process for ten seconds.
    #[inline]
    pub(super) fn return_free_pages(&mut self) {
        let freed = allocator::freed_bytes();
        if freed - self.freed < self.sixteenth as u64 / 4 {
            return;
        }
        self.freed = freed;
        if allocator::excess().free > self.sixteenth {
            allocator::return_free_pages();
        }
    }

    /// The client of this loop that has the overdraft.
    #[inline]
    pub(super) fn overdrawing(&self) -> Option<ConnId> {
        self.overdraft.map(|it| it.client)
    }

    /// Gives a client the overdraft, unless another one has it.
    pub(super) fn offer_overdraft(&mut self, client: ConnId) {
        if !self.totals.is_overdrawn.swap(true, Ordering::Relaxed) {
            self.overdraft = Some(Overdraft { client, bytes: 0 });
        }
    }

    /// The client with the overdraft takes so many bytes. A quarter of the memory does not count: the longest request
    /// and its copy.
    pub(super) fn set_overdrawn(&mut self, bytes: usize) {
        let bytes_max = 4 * self.sixteenth;
        let overdraft = self.overdraft.as_mut().expect("a client overdraws");
        overdraft.bytes = bytes.min(bytes_max);
    }

    /// Whether the clients would stay below [`Watermark::Requests`] if the overdraft counted.
    pub(super) fn covers_overdraft(&self) -> bool {
        let overdrawn = self.overdraft.map_or(0, |it| it.bytes);
        self.used() + overdrawn <= self.bytes_at(Watermark::Requests)
    }

    /// The client with the overdraft counts like any other again.
    pub(super) fn end_overdraft(&mut self) {
        assert!(self.overdraft.take().is_some(), "a client overdraws");
        self.publish();
        self.totals.is_overdrawn.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEBIBYTE: usize = 1 << 20;

    fn two_loops() -> [Budget; 2] {
        let totals = Arc::<Totals>::default();
        [(); 2].map(|()| {
            let mut budget = Budget::new(Arc::clone(&totals));
            budget.set_memory(16 * MEBIBYTE);
            budget
        })
    }

    #[test]
    fn two_loops_do_not_get_the_same_room() {
        let [mut first, mut second] = two_loops();
        assert!(first.reserve(4 * MEBIBYTE, Watermark::Requests));
        assert!(!second.reserve(4 * MEBIBYTE, Watermark::Requests));
        first.charge(0, 4 * MEBIBYTE);
        first.charge(4 * MEBIBYTE, MEBIBYTE);
        first.publish();
        assert!(second.reserve(4 * MEBIBYTE, Watermark::Requests));
    }

    #[test]
    fn one_client_of_the_process_has_the_overdraft() {
        let [mut first, mut second] = two_loops();
        first.offer_overdraft(ConnId::NONE);
        second.offer_overdraft(ConnId::NONE);
        assert!(first.overdrawing().is_some() && second.overdrawing().is_none());
        first.charge(0, 3 * MEBIBYTE);
        first.set_overdrawn(3 * MEBIBYTE);
        first.publish();
        assert_eq!(second.used(), 0);
        first.end_overdraft();
        second.offer_overdraft(ConnId::NONE);
        assert_eq!(second.used(), 3 * MEBIBYTE);
        assert!(second.overdrawing().is_some());
    }
}
