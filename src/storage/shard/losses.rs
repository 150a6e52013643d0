//! Entries that a replica, or the majority of its group, has lost. The module `group::loss` acts on them.

use std::collections::BTreeMap;

/// What a replica has learned about lost entries since it was opened.
#[derive(Debug, Default)]
pub(super) struct Losses {
    /// Term and index of a committed entry that it had acknowledged and did not have.
    pub(super) missing: (u64, u64),
    /// The leader that had this entry.
    pub(super) witness: u64,
    /// The term whose leader has contradicted a committed entry, until a snapshot replaces the log.
    pub(super) diverged_term: Option<u64>,
    /// Whether such a snapshot was installed, until that is reported.
    pub(super) is_reverted: bool,
    /// On a leader: the other replicas that have diverged, each with the last term in which it has said so.
    pub(super) diverged: BTreeMap<u64, u64>,
}

impl Losses {
    pub(super) fn on_snapshot_installed(&mut self) {
        self.is_reverted |= self.diverged_term.take().is_some();
    }
}
