//! Finds the committed entries among the sections of a shard, in a log that may have gaps.
//!
//! A section may replace entries of earlier ones, so an entry counts only when a commit index covers it. After a gap, a
//! snapshot of the leader has replaced the log. Entries before it count only if the log has the last entry of that
//! snapshot (Raft, 5.3: then all earlier ones are equal, too).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb::Entry as RaftEntry;

use super::fragment::Joiner;
use super::section::{self, Section};

/// A step of a shard's log.
pub struct Step<'c> {
    /// Index of the state that it continues.
    pub after: u64,
    /// Index of the state that results.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Its time in Unix milliseconds; 0 if it has none.
    pub at_ms: u64,
    /// Its encoded changes.
    pub changes: &'c [u8],
    /// Whether a commit index in the log covers it. If not, a later leader may have discarded it.
    pub is_confirmed: bool,
}

/// Receives the steps of a shard, in order.
pub type OnStep<'s> = &'s mut dyn FnMut(&Step<'_>) -> Result<(), String>;

/// The entries of a shard that are not known to be committed yet.
#[derive(Default)]
pub struct Committed {
    /// Index of the last step.
    done: u64,
    pending: VecDeque<RaftEntry>,
    /// Index and term of entries that are known to be committed.
    snapshots: BTreeMap<u64, u64>,
    joiner: Joiner,
    /// Whether the last section has been added.
    has_ended: bool,
}

impl Committed {
    /// Notes a snapshot that ends with this entry.
    pub fn add_snapshot(&mut self, index: u64, term: u64) {
        self.snapshots.insert(index, term);
    }

    /// Adds the next section.
    ///
    /// # Errors
    /// An entry is malformed, or that of `on_step`.
    pub fn add(&mut self, section: &Section<'_>, on_step: OnStep<'_>) -> Result<(), String> {
        if let Some(base) = &section.base {
            if self.has(base.index, base.term) {
                self.commit(base.index, on_step)?;
            }
            self.pending.clear();
            if let Some(changes) = base.changes.as_deref().filter(|_| self.done == 0) {
                self.done = base.index;
                on_step(&Step {
                    after: 0,
                    index: base.index,
                    term: base.term,
                    at_ms: base.at_ms,
                    changes,
                    is_confirmed: true,
                })?;
            }
        }
        for entry in section.entries.iter().filter(|it| it.index > self.done) {
            while self
                .pending
                .pop_back_if(|last| last.index + 1 != entry.index)
                .is_some()
            {}
            let data = if entry.is_members { &[] } else { entry.data };
            let mut new = RaftEntry {
                index: entry.index,
                term: entry.term,
                data: Bytes::copy_from_slice(data),
                ..RaftEntry::default()
            };
            entry.fragment.mark(&mut new);
            self.pending.push_back(new);
        }
        match self.pending.back() {
            Some(last) if last.index < section.state.commit => self.pending.clear(),
            _ => self.commit(section.state.commit, on_step)?,
        }
        Ok(())
    }

    /// Ends the log. Its last entries count as committed: no record follows that could state it.
    ///
    /// # Errors
    /// Those of [`add`](Self::add).
    pub fn finish(&mut self, on_step: OnStep<'_>) -> Result<(), String> {
        self.has_ended = true;
        self.commit(u64::MAX, on_step)
    }

    fn has(&self, index: u64, term: u64) -> bool {
        let at = self.pending.binary_search_by_key(&index, |it| it.index);
        at.is_ok_and(|at| self.pending[at].term == term)
    }

    fn commit(&mut self, index: u64, on_step: OnStep<'_>) -> Result<(), String> {
        let first = self.pending.front().map_or(u64::MAX, |it| it.index);
        let covered = self
            .snapshots
            .range(first..)
            .take_while(|it| *it.0 <= index);
        if covered
            .last()
            .is_some_and(|(&index, &term)| !self.has(index, term))
        {
            self.pending.clear();
        }
        while let Some(entry) = self.pending.pop_front_if(|it| it.index <= index) {
            let (after, index, term) = (entry.index - 1, entry.index, entry.term);
            if std::mem::replace(&mut self.done, index) != after {
                self.joiner = Joiner::default();
            }
            let data = self.joiner.add(entry).map(|it| it.data).unwrap_or_default();
            let (at_ms, changes) = section::body(&data)?.unwrap_or_default();
            on_step(&Step {
                after,
                index,
                term,
                at_ms,
                changes,
                is_confirmed: !self.has_ended,
            })?;
        }
        Ok(())
    }
}
