//! A group that has lost its majority gets other members, while none of its replicas runs.
//!
//! The replica with the latest log passes its [`Tail`] to the others. Those that it brings to the same entry write the
//! same [takeover](Recovery::write_takeover), so they form a group with equal logs.

use std::collections::VecDeque;

use raft::Storage;
use raft::eraftpb::Entry as RaftEntry;

use super::Recovery;
use crate::shard::members::Members;
use crate::shard::section::{self, Base, ENTRY_BYTES_MAX, HardState};
use crate::shard::state::LastEntry;

/// Most bytes of a tail. Each node reads the tails of all replicas of the cluster.
pub const TAIL_BYTES_MAX: usize = 256 << 10;

/// The last entries of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tail {
    /// The entry before them.
    pub base: LastEntry,
    /// The entries, as one [section](section::read).
    pub section: Vec<u8>,
}

impl Tail {
    /// Whether it continues a log that ends with `last`, and is known to be committed up to the index `committed`.
    pub fn continues(&self, committed: u64, last: LastEntry) -> bool {
        let sections = section::read(&self.section).unwrap_or_default();
        let mut entries = sections.iter().flat_map(|it| &it.entries);
        committed >= self.base.index
            || last == self.base
            || entries.any(|it| (it.term, it.index) == (last.term, last.index))
    }
}

impl Recovery {
    /// The last entries that are still in memory, up to [`TAIL_BYTES_MAX`].
    pub fn tail(&self) -> Tail {
        let mut index = self.log.first_index().unwrap_or(1) - 1;
        let mut entries: VecDeque<&RaftEntry> = self.log.after(index).collect();
        let size = |entry: &RaftEntry| ENTRY_BYTES_MAX + entry.data.len();
        let mut total: usize = entries.iter().copied().map(size).sum();
        while let Some(entry) = entries.pop_front_if(|_| total > TAIL_BYTES_MAX) {
            (index, total) = (entry.index, total - size(entry));
        }
        let term = self
            .log
            .term(index)
            .expect("the log has the entry before its tail");
        let mut bytes = Vec::new();
        section::begin(&mut bytes, self.number, self.state, entries.len());
        for entry in entries {
            section::put_entry(&mut bytes, entry);
        }
        Tail {
            base: LastEntry { term, index },
            section: bytes,
        }
    }

    /// Replaces the entries that are not applied by those of a tail that [continues](Tail::continues) the log. Appends
    /// a section of this term with the same effect to `record`.
    ///
    /// # Errors
    /// The tail is malformed, or does not continue the log.
    pub fn take_tail(
        &mut self,
        tail: &Tail,
        term: u64,
        record: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.log
            .truncate_after(self.applied.index.max(tail.base.index));
        for section in section::read(&tail.section)? {
            section
                .entries
                .iter()
                .try_for_each(|it| self.add_entry(it, term))?;
        }
        self.state = HardState {
            term,
            vote: 0,
            commit: self.applied.index,
        };
        self.write_tail(record);
        Ok(())
    }

    /// Appends sections after which `replica` belongs to a group of these voters, with the store as it is and one more
    /// committed entry, which has these changes. `term` is later than that of any entry. The new entry also keeps the
    /// record in the log until a snapshot has the new members.
    pub fn write_takeover(
        &self,
        (replica, voters): (u64, &[u64]),
        term: u64,
        changes: &[u8],
        record: &mut Vec<u8>,
    ) {
        let (members, applied) = (Members::from_voters(voters), self.applied);
        let base = match applied.index {
            0 => Recovery::bootstrap(replica, &members, Vec::new()),
            index => Base {
                replica,
                index,
                term: applied.term,
                at_ms: applied.at_ms,
                changes: None,
                members,
            },
        };
        assert!(term > base.term && term >= self.term(), "terms increase");
        let state = |commit| HardState {
            term,
            vote: 0,
            commit,
        };
        let entry = RaftEntry {
            index: base.index + 1,
            term,
            data: [&applied.at_ms.to_le_bytes()[..], changes].concat().into(),
            ..RaftEntry::default()
        };
        section::put_base(record, self.number, state(base.index), &base);
        section::begin(record, self.number, state(entry.index), 1);
        section::put_entry(record, &entry);
    }
}
