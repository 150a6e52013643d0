//! Whether a replica has caught up with a leader since it was opened.

/// Messages of a leader after which it has sent the entries that the replica lacks, or the first of them.
const MESSAGES_MIN: u8 = 3;

/// What a replica knows about the progress of its leaders.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    messages: u8,
    /// The highest committed index in them.
    commit: u64,
    is_done: bool,
}

impl CatchUp {
    /// A leader has sent a message with this committed index. `applied`: the index of the replica's store.
    pub(super) fn on_message(&mut self, commit: u64, applied: u64) {
        self.is_done |= self.messages >= MESSAGES_MIN && applied >= self.commit && applied > 0;
        self.messages = self.messages.saturating_add(1);
        self.commit = self.commit.max(commit);
    }

    /// The replica has been the leader.
    pub(super) fn on_leading(&mut self) {
        self.is_done = true;
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }
}
