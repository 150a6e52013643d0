//! Batches: what the caller holds back until entries are committed.
//!
//! ```text
//!   lane:  proposed batch │ proposed batch │ open batch        a batch ends when its entries are committed or lost
//! ```
//!
//! A standalone node has one lane: its batch spans all shards, whose entries are in one log record and commit together.
//! In a cluster each shard has a lane of its own, because its entries may commit late or never. The batches of a lane
//! end in order.

use std::collections::VecDeque;
use std::ops::Range;

use crate::engine::shard_sets::{self, PerShard};
use crate::reactor::timer::Nanos;
use crate::shard::ProposedEntries;

use super::histogram::Histogram;

/// Number of emptied batches that are kept for their capacity.
const SPARES_MAX: usize = 4;

/// How a batch has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Its entries are committed.
    Committed,
    /// Its writes were undone because the disk is full.
    NoSpace,
    /// Its writes were undone because another node leads the shard.
    NotLeader,
    /// Its writes were undone here, but another leader may have committed them.
    Unknown,
}

/// What waits for the entries of one batch. `T` is what the caller holds.
#[derive(Default)]
pub struct Batch<T> {
    /// Replies and messages.
    pub held: T,
    /// Whether some of them wait for this node's log only.
    pub acks_on_leader: bool,
    commands: usize,
    bytes: usize,
    /// The entries that are not committed, by the index of their shard.
    entries: PerShard<(usize, ProposedEntries)>,
    /// Whether some of its entries are committed.
    is_partial: bool,
    /// When its entries were proposed.
    proposed_at: Nanos,
}

#[derive(Default)]
struct Lane<T> {
    open: Batch<T>,
    proposed: VecDeque<Batch<T>>,
}

/// The batches of all shards. Shards are named by their index in the keyspace.
#[derive(Default)]
pub struct Batches<T> {
    /// The time from the proposal of each batch to its commit.
    pub commits: Histogram,
    /// The last of these times.
    pub(super) last_commit_ns: Nanos,
    is_split: bool,
    lanes: Vec<Lane<T>>,
    /// Number of commands in open batches.
    open_commands: usize,
    /// Number of commands in proposed batches.
    proposed_commands: usize,
    /// Number of proposed batches.
    proposed: usize,
    /// Number of those with [`Batch::acks_on_leader`].
    acking: usize,
    bytes: usize,
    spares: Vec<T>,
}

impl<T: Default> Batches<T> {
    /// Changes the number of shards. No batch may be pending.
    pub fn set_shards(&mut self, shards: usize) {
        assert!(self.is_empty(), "no batch is pending");
        self.lanes.resize_with(shards, Lane::default);
    }

    /// Inserts the lanes of shards with these indices.
    pub(super) fn insert(&mut self, added: &Range<usize>) {
        shard_sets::insert(&mut self.lanes, added);
        let batches = self.lanes.iter_mut().flat_map(|lane| &mut lane.proposed);
        shard_sets::shift(
            batches.flat_map(|it| &mut it.entries).map(|it| &mut it.0),
            added,
        );
    }

    /// Gives each shard a lane of its own. No batch may be pending.
    pub fn split(&mut self) {
        assert!(self.is_empty(), "no batch is pending");
        self.is_split = true;
    }

    /// Number of proposed batches, and one for the open ones.
    pub fn unfinished(&self) -> usize {
        self.proposed + 1
    }

    /// Whether each shard has a lane of its own: the node belongs to a cluster.
    #[inline]
    pub fn is_split(&self) -> bool {
        self.is_split
    }

    #[inline]
    fn lane(&self, shard: usize) -> usize {
        if self.is_split { shard } else { 0 }
    }

    /// The latest batch of a shard, to which this many commands and bytes are added: the open one if `is_open`,
    /// otherwise the last proposed one, if there is one.
    #[inline]
    pub(super) fn add(
        &mut self,
        shard: usize,
        is_open: bool,
        commands: usize,
        bytes: usize,
    ) -> Option<&mut Batch<T>> {
        let lane = self.lane(shard);
        let (batch, count) = match is_open {
            true => (&mut self.lanes[lane].open, &mut self.open_commands),
            false => (
                self.lanes[lane].proposed.back_mut()?,
                &mut self.proposed_commands,
            ),
        };
        *count += commands;
        self.bytes += bytes;
        batch.commands += commands;
        batch.bytes += bytes;
        Some(batch)
    }

    #[inline(always)]
    fn take_open(&mut self, shard: usize) -> Batch<T> {
        let (lane, held) = (self.lane(shard), self.spares.pop().unwrap_or_default());
        let batch = std::mem::replace(
            &mut self.lanes[lane].open,
            Batch {
                held,
                ..Batch::default()
            },
        );
        self.open_commands -= batch.commands;
        batch
    }

    /// Ends the open batch of a shard, whose writes were undone.
    pub(super) fn discard_open(&mut self, shard: usize) -> T {
        let batch = self.take_open(shard);
        self.bytes -= batch.bytes;
        batch.held
    }

    /// The open batch of a shard waits for these entries from now on.
    pub(super) fn propose(
        &mut self,
        now: Nanos,
        shard: usize,
        entries: PerShard<(usize, ProposedEntries)>,
    ) {
        let (lane, batch) = (self.lane(shard), self.take_open(shard));
        self.proposed += 1;
        self.proposed_commands += batch.commands;
        self.acking += usize::from(batch.acks_on_leader);
        self.lanes[lane].proposed.push_back(Batch {
            entries,
            proposed_at: now,
            ..batch
        });
    }

    fn pop(&mut self, lane: usize) -> Option<T> {
        let batch = self.lanes[lane].proposed.pop_front()?;
        self.proposed -= 1;
        self.proposed_commands -= batch.commands;
        self.acking -= usize::from(batch.acks_on_leader);
        self.bytes -= batch.bytes;
        Some(batch.held)
    }

    /// An entry of a shard is applied: passes the batches that this ends to `end`. Terms and indices never decrease in
    /// a log, so an entry that is not in the log up to here never will be.
    pub(super) fn on_applied(
        &mut self,
        now: Nanos,
        shard: usize,
        (term, index): (u64, u64),
        mut end: impl FnMut(T, Outcome),
    ) {
        let lane = self.lane(shard);
        // In a shared lane, a shard may apply its entries of several batches before another one applies any.
        for batch in &mut self.lanes[lane].proposed {
            let Some(at) = batch.entries.iter().position(|(of, _)| *of == shard) else {
                continue;
            };
            let (_, awaited) = batch.entries[at];
            if (term, index) < (awaited.term, awaited.last) {
                batch.is_partial |= term == awaited.term && index >= awaited.first;
                break;
            } else if term == awaited.term {
                batch.entries.swap_remove(at);
            }
        }
        while let Some(batch) = self.lanes[lane].proposed.front() {
            let is_lost = |(of, it): &(usize, ProposedEntries)| *of == shard && it.term < term;
            let outcome = if batch.entries.is_empty() {
                self.last_commit_ns = now.saturating_sub(batch.proposed_at);
                self.commits.add(self.last_commit_ns, 1);
                Outcome::Committed
            } else if !batch.entries.iter().any(is_lost) {
                return;
            } else if batch.is_partial {
                Outcome::Unknown
            } else {
                Outcome::NotLeader
            };
            self.pop(lane)
                .into_iter()
                .for_each(|held| end(held, outcome));
        }
    }

    /// Ends the oldest proposed batch of a shard, whatever has become of its entries.
    pub(super) fn give_up(&mut self, shard: usize) -> Option<T> {
        self.pop(self.lane(shard))
    }

    /// What the next batch holds that waits for this node's log only, if `is_persisted` returns true for the shard and
    /// the last index of its entries. Each batch is returned once.
    #[inline(always)]
    pub(super) fn next_persisted(
        &mut self,
        is_persisted: impl Fn(usize, u64) -> bool,
    ) -> Option<&mut T> {
        if self.acking == 0 {
            return None;
        }
        let is_due = |batch: &&mut Batch<T>| {
            batch.acks_on_leader
                && batch
                    .entries
                    .iter()
                    .all(|(shard, it)| is_persisted(*shard, it.last))
        };
        let batch = self
            .lanes
            .iter_mut()
            .flat_map(|lane| &mut lane.proposed)
            .find(is_due)?;
        batch.acks_on_leader = false;
        self.acking -= 1;
        Some(&mut batch.held)
    }

    /// Whether a batch of a shard is proposed.
    pub fn is_awaited(&self, shard: usize) -> bool {
        !self.lanes[self.lane(shard)].proposed.is_empty()
    }

    /// Whether a batch of a shard is proposed, or commands wait for its open one.
    pub(super) fn is_busy(&self, shard: usize) -> bool {
        self.is_awaited(shard) || self.lanes[self.lane(shard)].open.commands > 0
    }

    /// Keeps what an ended batch has held, which is empty, for its capacity.
    #[inline(always)]
    pub fn recycle(&mut self, held: T) {
        if self.spares.len() < SPARES_MAX {
            self.spares.push(held);
        }
    }

    /// Number of commands whose entries are proposed.
    pub(super) fn proposed_commands(&self) -> usize {
        self.proposed_commands
    }

    /// Bytes of everything that is held.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether no batch is proposed and no command is held.
    pub fn is_empty(&self) -> bool {
        self.open_commands == 0 && self.proposed == 0
    }

    /// Number of held commands.
    pub fn len(&self) -> usize {
        self.open_commands + self.proposed_commands
    }
}

#[cfg(test)]
mod tests {
    use smallvec::smallvec;

    use super::*;

    /// Batches 1 and 2 of term 1, with the entries 1 to 2 and 3 to 4.
    fn two_batches() -> Batches<u8> {
        let mut batches = Batches::default();
        batches.set_shards(2);
        batches.split();
        for (held, first) in [(1, 1), (2, 3)] {
            batches.add(0, true, 1, 10).unwrap().held = held;
            batches.propose(
                0,
                0,
                smallvec![(
                    0,
                    ProposedEntries {
                        first,
                        last: first + 1,
                        term: 1,
                    },
                )],
            );
        }
        batches
    }

    fn apply(batches: &mut Batches<u8>, term: u64, index: u64) -> Vec<(u8, Outcome)> {
        let mut ended = Vec::new();
        batches.on_applied(0, 0, (term, index), |held, outcome| {
            ended.push((held, outcome));
        });
        ended
    }

    #[test]
    fn a_batch_ends_with_its_last_entry() {
        let mut batches = two_batches();
        assert_eq!(apply(&mut batches, 1, 1), []);
        assert_eq!(apply(&mut batches, 1, 2), [(1, Outcome::Committed)]);
        assert_eq!((batches.len(), batches.bytes()), (1, 10));
    }

    #[test]
    fn an_entry_of_a_later_term_ends_all_batches_and_one_that_is_partly_committed_as_unknown() {
        let mut batches = two_batches();
        assert_eq!(apply(&mut batches, 1, 1), []);
        assert_eq!(
            apply(&mut batches, 2, 2),
            [(1, Outcome::Unknown), (2, Outcome::NotLeader)]
        );
        assert!(batches.is_empty() && batches.bytes() == 0);
    }

    #[test]
    fn batches_of_several_shards_end_although_one_shard_applies_its_entries_of_all_first() {
        let (mut batches, mut ended) = (Batches::<u64>::default(), Vec::new());
        batches.set_shards(2);
        for index in [1, 2] {
            let entries = ProposedEntries {
                first: index,
                last: index,
                term: 1,
            };
            batches.add(0, true, 1, 10).unwrap().held = index;
            batches.propose(0, 0, smallvec![(0, entries), (1, entries)]);
        }
        for (shard, index) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
            batches.on_applied(0, shard, (1, index), |held, outcome| {
                ended.push((held, outcome));
            });
        }
        assert_eq!(ended, [(1, Outcome::Committed), (2, Outcome::Committed)]);
        assert!(batches.is_empty());
    }

    #[test]
    fn a_read_joins_the_last_proposed_batch_if_none_is_open() {
        let mut batches = two_batches();
        assert_eq!(batches.add(0, false, 1, 0).map(|batch| batch.held), Some(2));
        assert!(batches.add(1, false, 1, 0).is_none());
        assert_eq!(batches.len(), 3);
    }
}
