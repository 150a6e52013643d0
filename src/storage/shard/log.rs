//! The storage that raft reads: the part of a shard's log that is in memory.
//!
//! ```text
//!   1 ........ base | base+1 ....... applied | applied+1 ....... last
//!   in a snapshot   | kept for followers     | not applied yet, or
//!   or the files    | that lag behind        | not persisted yet
//! ```
//!
//! Applied entries are removed from memory: at once if there are no followers, otherwise when they exceed their
//! [budget](LogBudget). They then join the [`Backlog`], which a leader can send from its files. A restart reads them
//! too. The term of entry `base` stays known, because raft needs it to append the next one.
//!
//! Entries that a follower lacks have a larger budget: while it is connected, for 30 s after that, and while a snapshot
//! is sent to it. Otherwise the receiver of a snapshot would need a second one under load, then a third, and long
//! values would force every follower but the fastest to fetch one.
//!
//! A follower that lags behind the backlog needs a snapshot. Its data is transferred outside of raft. When the
//! transfer is complete, raft is given the position of the snapshot ([`Log::set_staged`]).
//!
//! Invariants: entries are contiguous from `base + 1`; appending at an existing index removes that entry and all later
//! ones, and never replaces an applied entry.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::backlog::Backlog;
use super::members::Members;
use super::section::ENTRY_BYTES_MAX;
use super::state::{AppliedState, LogBudget};
use crate::testing::buggify::{self, Size};

/// Bytes of an entry besides its data.
const ENTRY_BYTES: usize = size_of::<Entry>();

/// A snapshot that a follower has received completely.
pub(super) struct Staged {
    /// The follower.
    pub(super) replica: u64,
    /// The last entry that the snapshot contains.
    pub(super) at: AppliedState,
    /// The members of the group as of that entry.
    pub(super) members: Members,
}

/// See the module.
pub(super) struct Log {
    hard_state: HardState,
    members: Members,
    base: u64,
    base_term: u64,
    /// The first entry that is known to have `base_term`.
    base_term_start: u64,
    entries: VecDeque<Entry>,
    /// The entries up to `base`.
    pub(super) backlog: Backlog,
    /// Bytes of the applied entries.
    kept_bytes: usize,
    budget: LogBudget,
    applied: u64,
    /// The follower that a snapshot is being sent to, and the last entry in it.
    receiver: Option<(u64, u64)>,
    /// Followers that raft has requested a snapshot for.
    snapshot_requests: RefCell<BTreeSet<u64>>,
    staged: Option<Staged>,
}

impl Log {
    /// An empty log after entry `base` of term `base_term`, which is applied.
    pub(super) fn new(members: Members, base: u64, base_term: u64) -> Log {
        Log {
            hard_state: HardState::default(),
            members,
            base,
            base_term,
            base_term_start: base,
            entries: VecDeque::new(),
            backlog: Backlog::after(base, base_term),
            kept_bytes: 0,
            budget: LogBudget::of_data(0),
            applied: base,
            receiver: None,
            snapshot_requests: RefCell::default(),
            staged: None,
        }
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn set_members(&mut self, members: Members) {
        self.members = members;
    }

    /// Appends entries, which replace those at the same and all higher indices.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(
            self.applied < first.index && first.index <= self.last() + 1,
            "entries are contiguous and never replace an applied one"
        );
        self.truncate_after(first.index - 1);
        self.entries.extend(entries);
    }

    /// Removes all entries after `index`.
    pub(super) fn truncate_after(&mut self, index: u64) {
        assert!(self.applied <= index, "applied entries are never removed");
        self.entries.truncate((index - self.base) as usize);
    }

    /// The first entry that is not applied.
    fn next_unapplied(&self) -> Option<&Entry> {
        self.entries.get((self.applied - self.base) as usize)
    }

    /// The entries after `index`; none if some of them are no longer in the log.
    pub(super) fn after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        let first = index.checked_sub(self.base);
        let first = first.map_or(self.entries.len(), |at| at as usize);
        self.entries.range(first.min(self.entries.len())..)
    }

    /// The entries that are not applied.
    pub(super) fn unapplied(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.range((self.applied - self.base) as usize..)
    }

    /// Marks the entries up to `index` as applied.
    pub(super) fn on_applied(&mut self, index: u64) {
        while self.applied < index {
            let Some(entry) = self.next_unapplied() else {
                break;
            };
            self.kept_bytes += entry.data.len() + ENTRY_BYTES;
            self.applied += 1;
        }
    }

    /// Whether the applied entries take more memory than intended.
    pub(super) fn has_excess(&self) -> bool {
        let kept_bytes_max = match self.members.is_one() {
            true => 0,
            false => buggify::size(Size::LogRetained, self.budget.kept),
        };
        self.kept_bytes > kept_bytes_max
    }

    /// Removes excess entries: those up to `needed_after`, and later ones if they take too much memory.
    pub(super) fn trim(&mut self, needed_after: u64) {
        let size = match self.receiver {
            Some(_) => Size::LogSnapshot,
            None => Size::LogRetained,
        };
        let needed_bytes_max = buggify::size(size, self.budget.needed);
        while self.has_excess() && (self.base < needed_after || self.kept_bytes > needed_bytes_max)
        {
            self.remove_up_to(self.base + 1);
        }
    }

    /// Removes the applied entries up to `index`.
    pub(super) fn remove_up_to(&mut self, index: u64) {
        while self.base < index.min(self.applied) {
            let entry = self
                .entries
                .pop_front()
                .expect("applied entries are in the log");
            if entry.term != self.base_term {
                self.base_term_start = entry.index;
            }
            (self.base, self.base_term) = (entry.index, entry.term);
            self.kept_bytes -= entry.data.len() + ENTRY_BYTES;
            (self.backlog).push(entry.index, entry.term, entry.data.len() + ENTRY_BYTES_MAX);
        }
    }

    /// Replaces the log by an empty one after a snapshot.
    pub(super) fn restart(&mut self, index: u64, term: u64, members: Members) {
        self.entries.clear();
        self.backlog = Backlog::after(index, term);
        (self.base, self.base_term, self.applied) = (index, term, index);
        self.base_term_start = index;
        (self.kept_bytes, self.receiver) = (0, None);
        self.members = members;
    }

    pub(super) fn set_budget(&mut self, budget: LogBudget) {
        self.budget = budget;
    }

    /// Sets the length of the backlog, if the node has files.
    pub(super) fn limit_backlog(&mut self, bytes: usize) {
        (self.backlog).set_bytes_max(if self.budget.has_files { bytes } else { 0 });
    }

    /// Bytes of the applied entries, which are kept for followers.
    pub(super) fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    /// The follower that a snapshot is being sent to, and the last entry in it.
    pub(super) fn receiver(&self) -> Option<(u64, u64)> {
        self.receiver
    }

    pub(super) fn set_receiver(&mut self, receiver: Option<(u64, u64)>) {
        self.receiver = receiver;
    }

    /// Followers for which raft has requested a snapshot since the last call.
    pub(super) fn take_snapshot_requests(&mut self) -> BTreeSet<u64> {
        std::mem::take(self.snapshot_requests.get_mut())
    }

    /// Sets the snapshot that raft may refer a follower to.
    pub(super) fn set_staged(&mut self, staged: Option<Staged>) {
        self.staged = staged;
    }

    /// A follower has the entries up to `index`. It may still lag behind the base, but needs no snapshot before that.
    pub(super) fn on_acknowledged(&mut self, replica: u64, index: u64) {
        (self.staged).take_if(|it| it.replica == replica && it.at.index <= index);
    }

    /// Whether the entries after `index` are in memory, or in the backlog.
    pub(super) fn continues(&self, index: u64) -> bool {
        index >= self.base || self.backlog.term(index).is_some()
    }

    /// Index of the last entry.
    pub(super) fn last(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    /// Index of the first entry that is known to have the term of the last one.
    pub(super) fn last_term_start(&self) -> u64 {
        let term = self.last_term();
        match term == self.base_term {
            true => self.base_term_start,
            false => self.base + 1 + self.entries.partition_point(|it| it.term < term) as u64,
        }
    }

    /// Term of the last entry.
    pub(super) fn last_term(&self) -> u64 {
        self.entries
            .back()
            .map_or(self.base_term, |entry| entry.term)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<RaftState> {
        let conf_state = self.members.to_conf_state();
        Ok(RaftState::new(self.hard_state.clone(), conf_state))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        bytes_max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base {
            return Err(Error::Store(StorageError::Compacted));
        }
        let bytes_max = bytes_max.into().unwrap_or(u64::MAX);
        let range = (low - self.base - 1) as usize..(high - self.base - 1) as usize;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += entry.data.len() as u64 + 1;
            is_first || bytes <= bytes_max
        };
        Ok(self
            .entries
            .range(range)
            .take_while(fits)
            .cloned()
            .collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.base {
            return Ok(self.base_term);
        }
        match index.checked_sub(self.base + 1) {
            None => Err(Error::Store(StorageError::Compacted)),
            Some(at) => match self.entries.get(at as usize) {
                Some(entry) => Ok(entry.term),
                None => Err(Error::Store(StorageError::Unavailable)),
            },
        }
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _: u64, to: u64) -> Result<Snapshot> {
        match &self.staged {
            // A snapshot that ends before the backlog would leave a gap in the follower's log.
            Some(staged) if staged.replica == to && self.continues(staged.at.index) => {
                let mut snapshot = Snapshot::default();
                let metadata = snapshot.mut_metadata();
                (metadata.index, metadata.term) = (staged.at.index, staged.at.term);
                metadata.set_conf_state(staged.members.to_conf_state());
                Ok(snapshot)
            }
            _ => {
                self.snapshot_requests.borrow_mut().insert(to);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// The first entry that is in memory after so many entries of 6 MiB were applied to a store of `store_bytes`, if a
    /// follower needs those after `needed_after`.
    fn first_kept(entries: u64, store_bytes: usize, needed_after: u64) -> u64 {
        let mut log = Log::new(Members::from_voters(&[1, 2, 3]), 0, 0);
        log.set_budget(LogBudget::of_data(store_bytes));
        let data = Bytes::from(vec![0; 6 << 20]);
        let entry = |index| Entry {
            index,
            term: 1,
            data: data.clone(),
            ..Entry::default()
        };
        log.append((1..=entries).map(entry).collect());
        log.on_applied(entries);
        log.trim(needed_after);
        log.base + 1
    }

    #[test]
    fn more_entries_are_kept_for_the_followers_of_a_larger_store() {
        assert_eq!(first_kept(3, 0, 3), 2);
        assert_eq!(first_kept(3, 1 << 30, 3), 1);
    }

    #[test]
    fn entries_that_a_follower_lacks_are_kept_up_to_half_of_the_store() {
        assert_eq!(first_kept(40, 0, 1), 2);
        assert_eq!(first_kept(50, 0, 1), 9);
        assert_eq!(first_kept(50, 1 << 30, 1), 2);
    }
}
