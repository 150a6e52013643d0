//! The bytes of one direction of a stream, between the reactor and a thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What a pipe takes while the budget lasts, in bytes.
pub(super) const LARGE_BYTES: usize = 128 << 10;
/// What a pipe always takes, in bytes.
const SMALL_BYTES: usize = 8 << 10;
/// Memory of all pipes beyond [`SMALL_BYTES`] each, from which none takes more than these.
const BUDGET_BYTES: usize = 4 << 20;
/// Memory that an empty pipe keeps, so that short requests and replies need no allocation.
const KEPT_BYTES: usize = 512;

/// The part of [`BUDGET_BYTES`] that is used.
#[derive(Default)]
pub(super) struct Budget(AtomicUsize);

impl Budget {
    pub(super) fn is_spent(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= BUDGET_BYTES
    }
}

pub(super) struct Pipe {
    bytes: VecDeque<u8>,
    budget: Arc<Budget>,
    /// The producer has more, and waits until [`consume`](Self::consume) makes room.
    pub(super) is_stalled: bool,
}

impl Pipe {
    pub(super) fn new(budget: &Arc<Budget>) -> Pipe {
        Pipe {
            bytes: VecDeque::new(),
            budget: Arc::clone(budget),
            is_stalled: false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// How many bytes may be added; never 0 if the pipe is empty.
    pub(super) fn room(&self) -> usize {
        let size = match self.budget.is_spent() {
            true => SMALL_BYTES,
            false => LARGE_BYTES,
        };
        size.saturating_sub(self.bytes.len())
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        let before = self.charged();
        self.bytes.extend(data);
        if let added @ 1.. = self.charged() - before {
            self.budget.0.fetch_add(added, Ordering::Relaxed);
        }
    }

    /// Copies the first bytes, and returns their number.
    pub(super) fn peek(&self, into: &mut [u8]) -> usize {
        let (front, back) = self.bytes.as_slices();
        let count = into.len().min(self.bytes.len());
        let (first, second) = into[..count].split_at_mut(count.min(front.len()));
        first.copy_from_slice(&front[..first.len()]);
        second.copy_from_slice(&back[..second.len()]);
        count
    }

    /// Removes the first bytes. Returns true if this ends a stall.
    pub(super) fn consume(&mut self, count: usize) -> bool {
        if count < self.bytes.len() {
            self.bytes.drain(..count);
        } else if self.bytes.capacity() <= KEPT_BYTES {
            self.bytes.clear();
        } else {
            self.free();
        }
        self.is_stalled && self.room() > 0 && std::mem::take(&mut self.is_stalled)
    }

    /// Drops the bytes and their memory.
    pub(super) fn free(&mut self) {
        if let charged @ 1.. = self.charged() {
            self.budget.0.fetch_sub(charged, Ordering::Relaxed);
        }
        self.bytes = VecDeque::new();
    }

    fn charged(&self) -> usize {
        self.bytes.capacity().saturating_sub(SMALL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_pipes_share_the_budget_and_return_it() {
        let budget = Arc::default();
        let mut pipes: Vec<Pipe> = (0..1_000).map(|_| Pipe::new(&budget)).collect();
        for pipe in &mut pipes {
            assert!(pipe.room() >= SMALL_BYTES);
            pipe.push(&vec![7; pipe.room()]);
            pipe.is_stalled = true;
        }
        let memory: usize = pipes.iter().map(|it| it.bytes.capacity()).sum();
        assert!(memory <= BUDGET_BYTES + LARGE_BYTES + 1_000 * SMALL_BYTES);
        assert!(!pipes[0].consume(1), "room although the budget is used up");
        assert!(pipes.iter_mut().all(|it| it.consume(it.bytes.len())));
        assert_eq!(budget.0.load(Ordering::Relaxed), 0);
    }
}
