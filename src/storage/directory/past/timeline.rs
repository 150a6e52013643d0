//! Which states of one shard the files of a node contain. A state has the index of its last entry.

use std::ops::RangeInclusive;

use crate::shard::committed::Step;
use crate::shard::state::AppliedState;

/// The snapshots and the log of a shard.
#[derive(Debug, Default)]
pub struct Timeline {
    /// The snapshots with data, the oldest first.
    pub(super) snapshots: Vec<AppliedState>,
    /// Whether the node has no replica at the end of its log.
    pub is_absent: bool,
    /// The states between which the log has no gap.
    runs: Vec<RangeInclusive<u64>>,
    /// The state before the first entry that is too late for the restore.
    pub(super) before_late: Option<u64>,
    /// Time of the first entry that has one.
    first_ms: Option<u64>,
    /// Time of the last entry.
    last_ms: u64,
    /// The latest term of an entry or a snapshot.
    pub(super) term: u64,
    /// Index and time of the first entry with changes that neither a commit index nor a snapshot covers.
    pub first_unconfirmed: Option<(u64, u64)>,
}

impl Timeline {
    /// Adds the next step of the log. From `until_ms` on, steps are too late.
    pub(super) fn add(&mut self, step: &Step<'_>, until_ms: u64) {
        let continued = self.runs.pop_if(|run| *run.end() == step.after);
        self.runs
            .push(continued.map_or(step.after, |run| *run.start())..=step.index);
        if step.at_ms >= until_ms {
            self.before_late.get_or_insert(step.after);
        }
        let is_saved = self
            .snapshots
            .last()
            .is_some_and(|it| it.index >= step.index);
        if !step.is_confirmed && !is_saved && !step.changes.is_empty() {
            self.first_unconfirmed
                .get_or_insert((step.index, step.at_ms));
        }
        self.first_ms = self
            .first_ms
            .or(Some(step.at_ms).filter(|&at_ms| at_ms > 0));
        self.term = self.term.max(step.term);
        self.last_ms = self.last_ms.max(step.at_ms);
    }

    /// The latest state.
    pub(super) fn end(&self) -> u64 {
        let saved = self.snapshots.last().map(|it| it.index);
        self.runs
            .last()
            .map(|run| *run.end())
            .max(saved)
            .unwrap_or(0)
    }

    /// The time of the latest write.
    pub fn end_ms(&self) -> u64 {
        self.snapshots
            .last()
            .map_or(0, |it| it.at_ms)
            .max(self.last_ms)
    }

    /// The snapshots from which the log leads to the state `index`, the oldest first. The empty shard counts as one.
    pub fn origins(&self, index: u64) -> impl Iterator<Item = AppliedState> {
        let run = self.runs.iter().find(|run| run.contains(&index));
        let reaching = run.map_or(index, |run| *run.start())..=index;
        let all = [AppliedState::default()]
            .into_iter()
            .chain(self.snapshots.iter().copied());
        all.filter(move |it| reaching.contains(&it.index))
    }

    /// The earliest time from which on every state can be restored; 0 if the log is complete.
    pub fn since_ms(&self) -> Option<u64> {
        let origin = self
            .origins(self.end())
            .next()
            .filter(|_| !self.is_absent)?;
        Some(origin.at_ms + u64::from(origin.at_ms > 0))
    }

    /// The time of the earliest write or snapshot.
    pub fn first_ms(&self) -> Option<u64> {
        let saved = self
            .snapshots
            .iter()
            .map(|it| it.at_ms)
            .find(|&at_ms| at_ms > 0);
        saved.into_iter().chain(self.first_ms).min()
    }
}
