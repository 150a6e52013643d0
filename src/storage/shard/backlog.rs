//! The *backlog* of a shard: applied entries that have left the memory, and that a follower may get from the files.
//!
//! Only their terms are known here. The files also have entries that were replaced later, and these have other terms.

use std::collections::VecDeque;

/// The oldest entries are forgotten in so many steps.
const RUNS: usize = 64;

/// Successive entries of one term.
struct Run {
    last: u64,
    term: u64,
    bytes: usize,
}

/// See the module.
pub(super) struct Backlog {
    /// The index and the term of the entry before the first one.
    before: (u64, u64),
    runs: VecDeque<Run>,
    bytes: usize,
    bytes_max: usize,
}

impl Backlog {
    /// An empty one, which takes no entries until it has a length.
    pub(super) fn after(index: u64, term: u64) -> Backlog {
        Backlog {
            before: (index, term),
            runs: VecDeque::new(),
            bytes: 0,
            bytes_max: 0,
        }
    }

    /// Sets the bytes of its entries above which the oldest are forgotten.
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.trim();
    }

    /// Adds the next entry.
    pub(super) fn push(&mut self, index: u64, term: u64, bytes: usize) {
        if self.bytes_max == 0 {
            self.before = (index, term);
            return;
        }
        let has_room = |it: &&mut Run| it.term == term && it.bytes < self.bytes_max / RUNS;
        match self.runs.back_mut().filter(has_room) {
            Some(run) => (run.last, run.bytes) = (index, run.bytes + bytes),
            None => self.runs.push_back(Run {
                last: index,
                term,
                bytes,
            }),
        }
        self.bytes += bytes;
        self.trim();
    }

    fn trim(&mut self) {
        while self.bytes > self.bytes_max {
            self.forget_up_to(self.runs[0].last);
        }
    }

    /// Forgets the entries up to this one.
    pub(super) fn forget_up_to(&mut self, index: u64) {
        while let Some(run) = self.runs.pop_front_if(|it| it.last <= index) {
            (self.before, self.bytes) = ((run.last, run.term), self.bytes - run.bytes);
        }
        if let Some(run) = self.runs.front().filter(|_| self.before.0 < index) {
            self.before = (index, run.term);
        }
    }

    /// No entry after the returned one has this term or an earlier one, as far as the backlog goes.
    pub(super) fn last_up_to_term(&self, term: u64) -> u64 {
        let run = self.runs.iter().rfind(|it| it.term <= term);
        run.map_or(self.before.0, |it| it.last)
    }

    /// The term of an entry, or of the one before the first. It is known if all later entries are.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index <= self.before.0 {
            return (index == self.before.0).then_some(self.before.1);
        }
        let at = self.runs.partition_point(|it| it.last < index);
        self.runs.get(at).map(|it| it.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_has_the_terms_of_the_latest_entries_that_fit() {
        let mut backlog = Backlog::after(10, 1);
        backlog.set_bytes_max(6_400);
        (11..=1_000).for_each(|index| backlog.push(index, 2 + index / 700, 10));
        let known: Vec<u64> = (0..2_000)
            .filter(|&it| backlog.term(it).is_some())
            .collect();
        assert_eq!(known, Vec::from_iter(360..=1_000));
        let terms = [360, 699, 700, 1_000].map(|it| backlog.term(it));
        assert_eq!(terms, [2, 2, 3, 3].map(Some));
        assert_eq!(
            [1, 2, 3].map(|it| backlog.last_up_to_term(it)),
            [360, 699, 1_000]
        );
        backlog.forget_up_to(995);
        assert_eq!((backlog.term(994), backlog.term(995)), (None, Some(3)));
        backlog.set_bytes_max(0);
        backlog.push(1_001, 4, 10);
        assert_eq!((backlog.term(1_000), backlog.term(1_001)), (None, Some(4)));
    }
}
