//! Replicas that have lost synced entries without noticing it at their start, which raft does not expect: the data
//! directory was replaced by an old copy, or a power failure has taken what `--sync` did not cover.
//!
//! **The leader has the entries.** It would never send them again. If a heartbeat refers to a missing entry, the
//! replica answers with the last entry that it has, and the leader lowers the match index that it keeps for it. Until
//! the entry is back, the replica does not campaign, and does not vote for a candidate that lacks it too.
//!
//! **A leader was elected without them.** A replica that has committed them is then *diverged*. It acknowledges
//! nothing, and replaces its state by a snapshot of the leader:
//!
//! ```text
//!   a message or a snapshot contradicts a committed entry ─▶ rejection: no entry matches, commit index + 1
//!   the leader extends its log up to that index ─▶ it steps back to before its log ─▶ snapshot
//! ```
//!
//! The snapshot ends after the replica's commit index, so it is installed, and loaded after a crash, like that for any
//! follower that lags behind. A leader drops all responses with a commit index beyond its log, so one of an earlier
//! release waits until clients have extended it.
//!
//! If a majority has diverged, the leader commits its first entries alone. It has accepted no write yet.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::Group;
use crate::shard::peer::check::{Rejection, may_be_committed};
use crate::shard::state::AppliedState;
use crate::topology::map::{ReplicaId, shard_name};

impl Group {
    /// Whether the log ends before an entry that this replica has acknowledged.
    pub(super) fn lacks_entry(&self) -> bool {
        (self.last_term(), self.last_index()) < self.losses.missing
    }

    /// Whether a vote for this candidate would be the same if no entry had been lost. If the leader that had the entry
    /// has lost it too, it is forgotten: waiting for it could block a group of two for ever.
    pub(super) fn may_vote_for(&mut self, request: &Message) -> bool {
        let has_entry = (request.log_term, request.index) >= self.losses.missing;
        if !has_entry && request.from == self.losses.witness && request.term > self.raft.raft.term {
            self.losses.missing = (0, 0);
        }
        has_entry || !self.lacks_entry()
    }

    /// Adds the rejections of a replica with losses to the result of the other checks.
    pub(super) fn check_losses(
        &self,
        message: &Message,
        checked: Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        if !matches!(checked, Ok(()) | Err(Rejection::MissingEntry)) {
            return checked;
        }
        let is_diverged =
            self.losses.diverged_term == Some(message.term) && message.term >= self.raft.raft.term;
        match message.get_msg_type() {
            MessageType::MsgAppend if is_diverged => Err(Rejection::Committed),
            MessageType::MsgHeartbeat if is_diverged && message.commit > 0 => {
                Err(Rejection::Committed)
            }
            MessageType::MsgTimeoutNow if is_diverged || self.lacks_entry() => {
                Err(Rejection::MissingEntry)
            }
            _ => checked,
        }
    }

    /// Answers a heartbeat whose commit index refers to an entry that this replica acknowledged and does not have. The
    /// rest of the heartbeat is checked.
    pub(in crate::shard) fn reject_missing_entry(&mut self, heartbeat: Message) {
        let log = &self.raft.raft.raft_log;
        let (committed, missing) = (log.committed, heartbeat.commit);
        // The log may have another entry at that index.
        let last = log.last_index().min(missing - 1);
        let mut answer = self.rejection(&heartbeat, missing);
        (answer.reject_hint, answer.log_term) = (last, log.term(last).unwrap_or(0));
        answer.commit = committed;
        log::error!(
            "shard {}: replica {} acknowledged entry {missing} of term {} to leader {} and does not have it: was an \
             old copy of the data directory restored? Requesting all entries after {committed} again",
            shard_name(self.number),
            ReplicaId(self.replica),
            heartbeat.commit_term,
            ReplicaId(heartbeat.from),
        );
        self.losses.missing = self.losses.missing.max((heartbeat.commit_term, missing));
        self.losses.witness = heartbeat.from;
        self.step_without_commit(heartbeat);
        self.outbox.push(answer);
    }

    /// Answers a message of the leader that contradicts a committed entry: requests a snapshot.
    pub(in crate::shard) fn reject_diverged(&mut self, message: Message) {
        let committed = self.raft.raft.raft_log.committed;
        if self.losses.diverged_term.replace(message.term) != Some(message.term) {
            log::error!(
                "shard {}: the committed log of replica {}, up to entry {committed}, differs from that of leader {} in \
                 term {}. Acknowledged writes are lost, because a replica lost entries and then voted: check the disks \
                 and --sync. Replacing this replica's data by a snapshot of the leader",
                shard_name(self.number),
                ReplicaId(self.replica),
                ReplicaId(message.from),
                message.term,
            );
        }
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let index = if is_heartbeat {
            message.commit
        } else {
            message.index
        };
        let mut answer = self.rejection(&message, index);
        answer.commit = committed + 1;
        if is_heartbeat {
            self.step_without_commit(message);
        }
        self.outbox.push(answer);
    }

    /// Whether a message is the rejection of a diverged replica for which this leader has no snapshot yet that is late
    /// enough. If the entries before it can get no majority, they are committed.
    pub(in crate::shard) fn delays_snapshot(&mut self, message: &Message, applied: u64) -> bool {
        let raft = &mut self.raft.raft;
        let is_diverged = message.get_msg_type() == MessageType::MsgAppendResponse
            && (message.reject, message.reject_hint) == (true, 0)
            && message.commit > 0;
        if !is_diverged || raft.state != StateRole::Leader || message.term != raft.term {
            return false;
        }
        let diverged = &mut self.losses.diverged;
        diverged.retain(|_, term| *term == raft.term);
        diverged.insert(message.from, raft.term);
        let replicas = raft.prs().iter().map(|(&id, _)| id);
        let others = replicas.filter(|id| !diverged.contains_key(id)).collect();
        let last = raft.raft_log.last_index();
        if !raft.prs().has_quorum(&others)
            && !raft.commit_to_current_term()
            && raft.raft_log.persisted == last
        {
            raft.raft_log.commit_to(last);
        }
        applied < message.commit
    }

    /// The rejection of the entry `index` for the sender of `message`, with the hint that no entry matches.
    fn rejection(&self, message: &Message, index: u64) -> Message {
        let mut answer = Message::default();
        answer.set_msg_type(MessageType::MsgAppendResponse);
        (answer.from, answer.to, answer.term) = (self.replica, message.from, message.term);
        (answer.reject, answer.index) = (true, index);
        answer
    }

    /// Passes a heartbeat to raft, but not its commit index: the entries up to there may differ from the leader's.
    fn step_without_commit(&mut self, mut heartbeat: Message) {
        (heartbeat.commit, heartbeat.commit_term) = (0, 0);
        self.give_promise(&heartbeat);
        let _ = self.raft.step(heartbeat);
    }

    /// Whether a snapshot that ends at `at` is later than the committed entries, or agrees with them.
    pub(in crate::shard) fn accepts_snapshot(&self, at: AppliedState) -> bool {
        let raft = &self.raft.raft;
        at.index > raft.raft_log.committed || may_be_committed(raft, at.index, at.term)
    }

    /// A node offers a snapshot that ends at `at`. If it leads and contradicts a committed entry, requests a later one:
    /// a leader that has shortened its log sends no append that could show the difference.
    pub(in crate::shard) fn on_snapshot_offered(&mut self, at: AppliedState, from: u32) {
        let (leader, term) = (self.raft.raft.leader_id, self.raft.raft.term);
        if !self.accepts_snapshot(at) && ReplicaId(leader).node() == from && at.term <= term {
            let mut offer = Message::default();
            (offer.from, offer.term, offer.index) = (leader, term, at.index);
            self.reject_diverged(offer);
        }
    }

    /// Whether a snapshot has replaced a diverged log since the last call.
    pub(in crate::shard) fn take_reverted(&mut self) -> bool {
        std::mem::take(&mut self.losses.is_reverted)
    }

    /// Lowers the match index of a replica that rejects an entry which it has acknowledged to this leader. If the
    /// rejection is only late, this costs one more probe. The new match index is at most the replica's commit index:
    /// later entries may have been replaced in all other logs, and must not count as stored.
    pub(super) fn reset_match_index(&mut self, message: &Message) {
        let raft = &mut self.raft.raft;
        let is_rejection =
            message.get_msg_type() == MessageType::MsgAppendResponse && message.reject;
        if !is_rejection || raft.state != StateRole::Leader || message.term != raft.term {
            return;
        }
        let Some(progress) = raft.mut_prs().get_mut(message.from) else {
            return;
        };
        if message.index <= progress.matched && message.reject_hint < progress.matched {
            log::warn!(
                "shard {}: replica {} has acknowledged entry {} and now rejects it: sending the entries again",
                shard_name(self.number),
                ReplicaId(message.from),
                progress.matched,
            );
            progress.matched = message.reject_hint.min(message.commit);
            progress.become_probe();
        }
    }
}
