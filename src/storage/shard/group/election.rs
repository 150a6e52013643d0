//! When a replica campaigns, and when it votes.
//!
//! Timeouts differ by the replica's rank in its group instead of by chance, so that two candidates do not collide again
//! and again, and nothing here is random. After the death of a leader, the first candidate may fail in two ways, and
//! neither costs another timeout:
//!
//! - The ticks of the other replica end later, so it still ignores requests. The candidate repeats its pre-vote.
//! - The other replica has a longer log. In a group of three it campaigns at once.
//!
//! If the process of the leader has ended, the timeout is over when the promise is. Silence waits for all of it.

use raft::eraftpb::{Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, StateRole};

use super::Group;
use super::{RANK_TICKS, TIMEOUT_TICKS_MAX};
use crate::shard::lease::Promise;
use crate::shard::state::ELECTION_TICKS;
use crate::topology::map::{NodeId, ReplicaId};

/// Ticks after a pre-vote at which it is repeated.
const REPEAT_TICKS: usize = 2;

impl Group {
    /// A tick of a replica that does not lead.
    pub(super) fn tick_election(&mut self) {
        let (own, leader) = (self.replica, self.leader());
        let is_before = |&&other: &&u64| other < own && Some(other) != leader;
        // Two replicas with one rank could split their votes for ever, so those that are leaving count too.
        let members = self.members();
        let leaving = members
            .outgoing
            .iter()
            .filter(|it| !members.voters.contains(it));
        let rank = members
            .voters
            .iter()
            .chain(leaving)
            .filter(is_before)
            .count();
        let abstains = self.lacks_entry() || self.is_loading;
        let raft = &mut self.raft.raft;
        raft.set_randomized_election_timeout(
            TIMEOUT_TICKS_MAX.min(ELECTION_TICKS + rank * RANK_TICKS),
        );
        if self.promise.is_binding() {
            // The timer stops just before the timeout.
            raft.election_elapsed = raft.election_elapsed.min(ELECTION_TICKS - 2);
        }
        if abstains && raft.election_elapsed + 1 >= ELECTION_TICKS {
            let term = raft.term;
            return raft.become_follower(term, 0);
        }
        raft.tick();
        self.early_ticks = self.early_ticks.saturating_sub(1);
        let is_repeated =
            self.early_ticks > 0 || (1..=REPEAT_TICKS).contains(&raft.election_elapsed);
        if raft.state == StateRole::PreCandidate && is_repeated {
            let _ = self.raft.campaign();
        }
    }

    /// See [`Shard::on_process_ended`](crate::shard::Shard::on_process_ended). That may be an error, so the promise
    /// stays: [`tick_election`](Self::tick_election) holds the timer back until its end.
    pub(in crate::shard) fn on_process_ended(&mut self, node: NodeId) {
        if self.leader().is_some_and(|it| ReplicaId(it).node() == node) && !self.is_leader() {
            let elapsed = &mut self.raft.raft.election_elapsed;
            *elapsed = (ELECTION_TICKS - 1).max(*elapsed);
            self.early_ticks = ELECTION_TICKS + REPEAT_TICKS;
        }
    }

    /// Passes a message to raft. A candidate that a majority rejects keeps its timer: restarted one round trip late, it
    /// could cancel the difference of two ranks, and the same replicas would split their votes in every term.
    pub(super) fn step_raft(&mut self, message: Message) {
        let raft = &self.raft.raft;
        let (term, elapsed) = (raft.term, raft.election_elapsed);
        let is_response = message.get_msg_type() == MessageType::MsgRequestVoteResponse;
        let was_candidate = raft.state == StateRole::Candidate;
        // An error is a message that raft drops, for example a response of a removed replica.
        let _ = self.raft.step(message);
        let raft = &mut self.raft.raft;
        if is_response && was_candidate && (raft.state, raft.term) == (StateRole::Follower, term) {
            raft.election_elapsed = elapsed;
        }
    }

    /// Keeps the promise that a heartbeat asks for.
    pub(super) fn give_promise(&mut self, message: &Message) {
        let is_current = message.term >= self.raft.raft.term;
        if message.get_msg_type() == MessageType::MsgHeartbeat && is_current {
            self.promise.give(&message.context);
        }
    }

    /// Whether raft may process a request for a vote or a pre-vote. A leader that transfers its leadership has ended
    /// its lease, so no promise hinders its transferee.
    pub(super) fn considers(&mut self, request: &Message) -> bool {
        if !self.may_vote_for(request) {
            return false;
        }
        if self.promise.is_binding() {
            return request.context == CAMPAIGN_TRANSFER;
        }
        let raft = &self.raft.raft;
        let has_lost_leader =
            self.leader().is_some() && !self.is_leader() && raft.election_elapsed >= ELECTION_TICKS;
        let is_ahead = !raft.raft_log.is_up_to_date(request.index, request.log_term);
        // In a larger group, several replicas would campaign at the same moment.
        let is_only_choice = self.members().voters.len() <= 3
            && raft.promotable()
            && !self.lacks_entry()
            && !self.is_loading;
        let is_pre_vote = request.get_msg_type() == MessageType::MsgRequestPreVote;
        if is_pre_vote && has_lost_leader && is_ahead && is_only_choice && !self.is_writing() {
            self.raft.raft.election_elapsed = 0;
            let _ = self.raft.campaign();
        }
        true
    }

    /// Starts an election now, if this replica is a voter that knows no leader and is bound by no promise.
    pub(in crate::shard) fn campaign(&mut self) {
        let is_free = self.leader().is_none() && !self.promise.is_binding() && !self.lacks_entry();
        if is_free && self.raft.raft.promotable() && !self.is_loading {
            let _ = self.raft.campaign();
        }
    }

    /// Stops leading.
    pub(in crate::shard) fn step_down(&mut self) {
        let term = self.raft.raft.term;
        self.raft.raft.become_follower(term, 0);
    }

    /// Grants votes from now on. Only for a replica that has never promised anything to a leader.
    pub(in crate::shard) fn end_vote_delay(&mut self) {
        self.promise = Promise::default();
    }
}
