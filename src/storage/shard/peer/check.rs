//! Validation of raft's messages from peers, before raft sees them.
//!
//! Raft trusts its messages, and panics if one contradicts its own state: a commit index beyond its log, a
//! configuration without voters. A peer whose disk was wiped, a flipped bit or a stranger must not stop a node with one
//! message, so [`check`] validates each first.
//!
//! ```text
//!   bytes ─ decode ─▶ message ─ check ─▶ RawNode::step
//! ```
//!
//! It rejects every message at which raft would panic, at once or later, and every message that a correct replica never
//! sends: one that contradicts committed entries, a second leader in a term, a leadership transfer by a replica that
//! does not lead. It cannot detect a plausible lie: Raft does not tolerate Byzantine faults.
//!
//! The caller drops a rejected message, as if the network had lost it, and keeps the link. Some messages of correct
//! replicas are rejected as well: those for a replica that was replaced (its id is never used again), those of a
//! deposed leader, and votes for a candidate whose candidacy is not persisted yet.
//!
//! A message of an earlier term is validated only as far as raft reads it, to answer or ignore it.
//!
//! Some conditions do not depend on a message, and are the caller's part: while its log is being written or a snapshot
//! is being installed, a replica is ticked only if it leads; only a leader is asked to transfer the leadership or to
//! confirm reads, because another replica would forward the request; and a leader that applies its own removal becomes
//! a follower at once.
//!
//! Deliberately absent: whether the sender is a member, because its messages may arrive before the receiver applies the
//! membership change (`RawNode::step` rejects responses of non-members); the data of normal entries and snapshots.

use std::fmt;

use raft::eraftpb::{ConfState, Message, MessageType, Snapshot};
use raft::{Raft, StateRole, Storage};

/// How many terms a peer can be ahead. Otherwise a single message with a wrong high bit in its term would use up all
/// terms of the group for good.
pub const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// What a message is checked against.
pub struct View<'v, T: Storage> {
    /// The state of the receiving replica, between two of its `Ready`s.
    pub raft: &'v Raft<T>,
    /// The node at the other end of the link: the upper half of its replica ids.
    pub node: u32,
    /// Whether entries or a snapshot of this replica are being written.
    pub is_writing: bool,
}

/// Why a message was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// No replica sends messages of this type.
    Kind,
    /// The message is for another replica.
    Receiver,
    /// The sender is missing, is the receiver itself, or is not on the node at the other end of the link.
    Sender,
    /// The term is 0 or too far ahead.
    Term,
    /// An index without its term, or a term that the entry at the index cannot have.
    Position,
    /// Entries with gaps, or with decreasing terms.
    Entries,
    /// Entries with changes that cannot be applied. Reported by [`Shard::step`](crate::shard::Shard::step).
    Changes,
    /// An empty snapshot, one with an invalid group, or one that is not staged.
    Snapshot,
    /// A snapshot of a group that the receiver does not belong to.
    Membership,
    /// The sender does not lead in this term.
    Leader,
    /// A contradiction to an entry that is committed here.
    Committed,
    /// A reference to an entry that the receiver should have, but does not.
    MissingEntry,
    /// A vote for a candidacy that was not announced yet.
    Vote,
    /// A pre-vote request that a replica at term 0 would have to deny, which raft cannot encode.
    PreVote,
    /// A request to campaign while the receiver writes its log or installs a snapshot.
    Busy,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rejection::Kind => "its type is never sent between replicas",
            Rejection::Receiver => "it is for another replica",
            Rejection::Sender => "its sender is not a replica of the connected node",
            Rejection::Term => "its term is 0 or too far ahead",
            Rejection::Position => "its index and term do not match",
            Rejection::Entries => "its entries are not contiguous",
            Rejection::Changes => "its entries contain invalid changes",
            Rejection::Snapshot => "its snapshot is invalid or not staged",
            Rejection::Membership => "its snapshot is of a group without this replica",
            Rejection::Leader => "its sender does not lead in this term",
            Rejection::Committed => "it contradicts a committed entry",
            Rejection::MissingEntry => "it refers to an entry that is missing here",
            Rejection::Vote => "it votes for a candidacy that was not announced",
            Rejection::PreVote => "a replica at term 0 cannot deny this pre-vote",
            Rejection::Busy => {
                "this replica cannot campaign while it writes its log or installs a snapshot"
            }
        })
    }
}

impl std::error::Error for Rejection {}

/// Checks a message that was received over a link.
///
/// # Errors
/// Raft must not see the message.
pub fn check<T: Storage>(message: &Message, view: &View<'_, T>) -> Result<(), Rejection> {
    let raft = view.raft;
    check_addresses(message, view)?;
    check_shape(message, raft.id)?;
    if message.term < raft.term {
        return Ok(());
    }
    match message.get_msg_type() {
        MessageType::MsgAppend => {
            check_leader(message, raft)?;
            check_append(message, raft)
        }
        MessageType::MsgHeartbeat => {
            check_leader(message, raft)?;
            check_heartbeat(message, raft)
        }
        MessageType::MsgSnapshot => {
            check_leader(message, raft)?;
            check_snapshot(message.get_snapshot(), raft)
        }
        MessageType::MsgTimeoutNow => check_timeout_now(message, view),
        MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse => {
            check_progress(message, raft)
        }
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            check_vote(message, view)
        }
        MessageType::MsgRequestPreVote => {
            let is_denied = raft.term == 0 && !would_vote(message, raft);
            require(!is_denied, Rejection::PreVote)
        }
        _ => Ok(()),
    }
}

fn require(holds: bool, rejection: Rejection) -> Result<(), Rejection> {
    if holds { Ok(()) } else { Err(rejection) }
}

fn check_addresses<T: Storage>(message: &Message, view: &View<'_, T>) -> Result<(), Rejection> {
    let raft = view.raft;
    require(message.to == raft.id, Rejection::Receiver)?;
    let is_of_link = message.from >> 32 == u64::from(view.node);
    let is_other = message.from != 0 && message.from != raft.id;
    require(is_of_link && is_other, Rejection::Sender)?;
    // Raft treats a message without a term as one of its own.
    let terms = 1..=raft.term + TERMS_AHEAD_MAX;
    require(terms.contains(&message.term), Rejection::Term)
}

/// Checks everything that does not depend on the receiver's log.
fn check_shape(message: &Message, replica: u64) -> Result<(), Rejection> {
    match message.get_msg_type() {
        MessageType::MsgAppend => {
            check_position(message.index, message.log_term)?;
            check_entries(message)
        }
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
            check_position(message.index, message.log_term)?;
            check_position(message.commit, message.commit_term)?;
            let is_ordered = message.commit <= message.index
                && message.commit_term <= message.log_term
                && message.log_term < message.term;
            require(is_ordered, Rejection::Position)
        }
        MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
            check_position(message.commit, message.commit_term)?;
            require(message.commit_term <= message.term, Rejection::Position)
        }
        MessageType::MsgSnapshot => {
            let meta = message.get_snapshot().get_metadata();
            let is_one = meta.index > 0 && (1..=message.term).contains(&meta.term);
            let members = meta.get_conf_state();
            require(is_one && is_valid(members), Rejection::Snapshot)?;
            let groups = [
                members.get_voters(),
                members.get_learners(),
                members.get_voters_outgoing(),
            ];
            let is_member = groups.iter().any(|ids| ids.contains(&replica));
            require(is_member, Rejection::Membership)
        }
        MessageType::MsgHeartbeat => check_position(message.commit, message.commit_term),
        MessageType::MsgAppendResponse
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgTimeoutNow => Ok(()),
        _ => Err(Rejection::Kind),
    }
}

/// Only the position before the first entry has term 0. Raft also assigns term 0 to positions after its last entry, so
/// an append without a term would match there.
fn check_position(index: u64, term: u64) -> Result<(), Rejection> {
    require((index == 0) == (term == 0), Rejection::Position)
}

fn check_entries(message: &Message) -> Result<(), Rejection> {
    let (mut index, mut term) = (message.index, message.log_term);
    for entry in message.entries.iter() {
        let follows = entry.index == index + 1 && entry.term >= term.max(1);
        require(follows, Rejection::Entries)?;
        (index, term) = (entry.index, entry.term);
    }
    require(term <= message.term, Rejection::Entries)
}

/// Whether raft can build this configuration, and considers the result equal to it.
fn is_valid(members: &ConfState) -> bool {
    let (voters, learners) = (members.get_voters(), members.get_learners());
    let (outgoing, next) = (members.get_voters_outgoing(), members.get_learners_next());
    let is_joint = !outgoing.is_empty();
    let mut now = [voters, learners, next].concat();
    now.sort_unstable();
    let mut before = [learners, outgoing].concat();
    before.sort_unstable();
    let are_distinct = |ids: &[u64]| ids.windows(2).all(|pair| pair[0] != pair[1]);
    !voters.is_empty()
        && !now.contains(&0)
        && !before.contains(&0)
        && are_distinct(&now)
        && are_distinct(&before)
        && next.iter().all(|id| outgoing.contains(id))
        && (is_joint || !members.auto_leave)
}

/// Checks that the sender is the only leader of the term.
fn check_leader<T: Storage>(message: &Message, raft: &Raft<T>) -> Result<(), Rejection> {
    let leader = match raft.leader_id {
        _ if message.term > raft.term => 0,
        leader => leader,
    };
    require(leader == 0 || leader == message.from, Rejection::Leader)
}

/// The term of entry `index`; `None` if the log does not contain the entry any more, or not yet.
pub fn term_of<T: Storage>(raft: &Raft<T>, index: u64) -> Option<u64> {
    let log = &raft.raft_log;
    let known = log.first_index() - 1..=log.last_index();
    let term = log.term(index).ok();
    term.filter(|_| known.contains(&index))
}

/// Checks the commit index. It never exceeds what this replica has acknowledged, but the replica may have lost those
/// entries: then its log ends earlier, where raft would panic, or has an entry there that was never committed.
fn check_heartbeat<T: Storage>(message: &Message, raft: &Raft<T>) -> Result<(), Rejection> {
    let (index, term) = (message.commit, message.commit_term);
    match index > raft.raft_log.committed {
        true => require(term_of(raft, index) == Some(term), Rejection::MissingEntry),
        false => require(may_be_committed(raft, index, term), Rejection::Committed),
    }
}

/// Whether the committed entry `index` may have this term. One that has left the log has no later term than its base.
pub fn may_be_committed<T: Storage>(raft: &Raft<T>, index: u64, term: u64) -> bool {
    match term_of(raft, index) {
        Some(known) => known == term,
        None => term_of(raft, raft.raft_log.first_index() - 1).is_none_or(|base| term <= base),
    }
}

/// Checks an append against the committed entries, which the log of every leader contains.
fn check_append<T: Storage>(message: &Message, raft: &Raft<T>) -> Result<(), Rejection> {
    let committed = raft.raft_log.committed;
    let is_at_least = match term_of(raft, committed) {
        Some(term) => message.index < committed || message.log_term >= term,
        None => true,
    };
    require(is_at_least, Rejection::Committed)?;
    let first = (message.index, message.log_term);
    let entries = message.entries.iter().map(|it| (it.index, it.term));
    let mut places = std::iter::once(first)
        .chain(entries)
        .take_while(|(index, _)| *index <= committed);
    let agrees = places.all(|(index, term)| may_be_committed(raft, index, term));
    require(agrees, Rejection::Committed)
}

fn check_snapshot<T: Storage>(snapshot: &Snapshot, raft: &Raft<T>) -> Result<(), Rejection> {
    let (index, term) = (snapshot.get_metadata().index, snapshot.get_metadata().term);
    let committed = raft.raft_log.committed;
    let fits = match index > committed {
        true => term_of(raft, committed).is_none_or(|known| term >= known),
        false => may_be_committed(raft, index, term),
    };
    require(fits, Rejection::Committed)
}

/// Checks that the message is from the leader, and that this replica can campaign now.
fn check_timeout_now<T: Storage>(message: &Message, view: &View<'_, T>) -> Result<(), Rejection> {
    let raft = view.raft;
    let is_led = raft.term == message.term && raft.leader_id == message.from;
    require(is_led, Rejection::Leader)?;
    // A candidate reads all entries that are committed and not applied, which must be in its log.
    let is_readable = raft.raft_log.applied + 1 >= raft.raft_log.first_index();
    require(is_readable && is_log_persisted(view), Rejection::Busy)
}

/// Whether the whole log is persisted. A replica requests votes only then.
fn is_log_persisted<T: Storage>(view: &View<'_, T>) -> bool {
    let log = &view.raft.raft_log;
    !view.is_writing && log.persisted == log.last_index()
}

/// Checks that a response refers to no entry beyond the leader's own log.
fn check_progress<T: Storage>(message: &Message, raft: &Raft<T>) -> Result<(), Rejection> {
    if raft.state != StateRole::Leader || message.term > raft.term {
        return Ok(());
    }
    let last = raft.raft_log.last_index();
    let most = message
        .index
        .max(message.commit)
        .max(message.request_snapshot);
    require(most <= last, Rejection::MissingEntry)
}

/// Checks that the vote was requested. A candidate requests votes after its candidacy is persisted.
fn check_vote<T: Storage>(message: &Message, view: &View<'_, T>) -> Result<(), Rejection> {
    let raft = view.raft;
    let is_pre = message.get_msg_type() == MessageType::MsgRequestPreVoteResponse;
    let asked = raft.term + u64::from(is_pre);
    if message.term > raft.term && message.reject {
        return Ok(());
    }
    require(message.term <= asked, Rejection::Vote)?;
    let is_candidate = matches!(raft.state, StateRole::Candidate | StateRole::PreCandidate);
    require(!is_candidate || is_log_persisted(view), Rejection::Vote)
}

/// Whether raft grants this pre-vote at term 0.
fn would_vote<T: Storage>(message: &Message, raft: &Raft<T>) -> bool {
    let log = &raft.raft_log;
    log.is_up_to_date(message.index, message.log_term)
        && (message.index > log.last_index() || raft.priority <= message.priority)
}

#[cfg(test)]
mod tests;
