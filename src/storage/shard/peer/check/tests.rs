//! Messages that are rejected, and what raft does if they are not.

use std::panic::{AssertUnwindSafe, catch_unwind};

use raft::eraftpb::{Entry, HardState};
use raft::storage::MemStorage;
use raft::{Config, RawNode};

use super::*;

const NODE: u32 = 2;
const US: u64 = 1 << 32 | 1;
const PEER: u64 = 2 << 32 | 1;
const OTHER: u64 = 3 << 32 | 1;
/// Terms of the entries 1..=5; the first three are committed.
const LOG: [u64; 5] = [1, 1, 2, 2, 3];

type Node = RawNode<MemStorage>;

fn entry(index: u64, term: u64) -> Entry {
    Entry {
        index,
        term,
        ..Entry::default()
    }
}

fn node(term: u64, log: &[u64], commit: u64) -> Node {
    node_among(&[US, PEER, OTHER], term, log, commit)
}

fn node_among(voters: &[u64], term: u64, log: &[u64], commit: u64) -> Node {
    let storage = MemStorage::new_with_conf_state((voters.to_vec(), vec![]));
    let entries: Vec<Entry> = (1..).zip(log).map(|(at, &term)| entry(at, term)).collect();
    storage.wl().append(&entries).expect("contiguous entries");
    storage.wl().set_hardstate(HardState {
        term,
        commit,
        ..HardState::default()
    });
    let config = Config {
        id: US,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&config, storage, &logger).expect("a valid state")
}

fn follower() -> Node {
    node(3, &LOG, 3)
}

fn process_ready(node: &mut Node) {
    while node.has_ready() {
        let mut ready = node.ready();
        node.store()
            .wl()
            .append(ready.entries())
            .expect("contiguous");
        if let Some(state) = ready.hs() {
            node.store().wl().set_hardstate(state.clone());
        }
        ready.take_messages();
        node.advance(ready);
        node.advance_apply();
    }
}

fn candidate() -> Node {
    let mut node = follower();
    node.campaign().expect("a voter");
    process_ready(&mut node);
    let vote = message(MessageType::MsgRequestPreVoteResponse, 4);
    node.step(vote).expect("a member");
    process_ready(&mut node);
    assert_eq!(node.raft.state, StateRole::Candidate);
    node
}

fn leader() -> Node {
    let mut node = candidate();
    let vote = message(MessageType::MsgRequestVoteResponse, 4);
    node.step(vote).expect("a member");
    process_ready(&mut node);
    let mut accepted = message(MessageType::MsgAppendResponse, 4);
    accepted.index = 6;
    node.step(accepted).expect("a member");
    process_ready(&mut node);
    assert_eq!(node.raft.state, StateRole::Leader);
    assert_eq!(node.raft.raft_log.committed, 6);
    node
}

fn message(kind: MessageType, term: u64) -> Message {
    let mut message = Message::default();
    message.set_msg_type(kind);
    (message.from, message.to, message.term) = (PEER, US, term);
    message
}

fn append(term: u64, at: (u64, u64), commit: u64, terms: &[u64]) -> Message {
    let mut message = message(MessageType::MsgAppend, term);
    (message.index, message.log_term) = at;
    message.commit = commit;
    let entries = (at.0 + 1..).zip(terms).map(|(at, &term)| entry(at, term));
    message.set_entries(entries.collect::<Vec<_>>().into());
    message
}

fn heartbeat(term: u64, commit: u64) -> Message {
    let mut message = message(MessageType::MsgHeartbeat, term);
    let term_there = (commit as usize)
        .checked_sub(1)
        .map_or(0, |at| *LOG.get(at).unwrap_or(&3));
    (message.commit, message.commit_term) = (commit, term_there);
    message
}

fn snapshot(term: u64, at: (u64, u64), groups: [&[u64]; 4]) -> Message {
    let mut message = message(MessageType::MsgSnapshot, term);
    let meta = message.mut_snapshot().mut_metadata();
    (meta.index, meta.term) = at;
    let members = meta.mut_conf_state();
    members.set_voters(groups[0].to_vec());
    members.set_learners(groups[1].to_vec());
    members.set_voters_outgoing(groups[2].to_vec());
    members.set_learners_next(groups[3].to_vec());
    message
}

fn vote_request(kind: MessageType, term: u64, at: (u64, u64)) -> Message {
    let mut message = message(kind, term);
    (message.index, message.log_term) = at;
    message
}

fn check_for(node: &Node, message: &Message) -> Result<(), Rejection> {
    let view = View {
        raft: &node.raft,
        node: NODE,
        is_writing: false,
    };
    check(message, &view)
}

/// Whether raft panics at the message or soon after it.
fn panics(node: &mut Node, message: &Message) -> bool {
    catch_unwind(AssertUnwindSafe(|| {
        drop(node.step(message.clone()));
        process_ready(node);
    }))
    .is_err()
}

/// Asserts that the check rejects a message at which raft would panic.
fn assert_prevents_panic(mut node: Node, message: &Message, rejection: Rejection) {
    assert_eq!(check_for(&node, message), Err(rejection), "{message:?}");
    assert!(panics(&mut node, message), "{message:?}");
}

/// Asserts that the check rejects a message that raft would accept.
fn assert_rejected(mut node: Node, message: &Message, rejection: Rejection) {
    assert_eq!(check_for(&node, message), Err(rejection), "{message:?}");
    assert!(!panics(&mut node, message), "{message:?}");
}

fn assert_accepted(mut node: Node, message: &Message) {
    assert_eq!(check_for(&node, message), Ok(()), "{message:?}");
    assert!(!panics(&mut node, message), "{message:?}");
}

#[test]
fn types_that_replicas_never_send_are_rejected() {
    for kind in [MessageType::MsgPropose, MessageType::MsgReadIndex] {
        let empty = message(kind, 4);
        assert_prevents_panic(leader(), &empty, Rejection::Kind);
    }
    for kind in [MessageType::MsgTransferLeader, MessageType::MsgHup] {
        assert_rejected(leader(), &message(kind, 4), Rejection::Kind);
    }
}

#[test]
fn wrong_addresses_and_terms_are_rejected() {
    let mut misdirected = heartbeat(3, 3);
    misdirected.to = OTHER;
    assert_rejected(follower(), &misdirected, Rejection::Receiver);
    for from in [0, US, OTHER] {
        let mut stranger = heartbeat(3, 3);
        stranger.from = from;
        assert_rejected(follower(), &stranger, Rejection::Sender);
    }
    assert_prevents_panic(candidate(), &append(0, (5, 3), 3, &[]), Rejection::Term);
    let request = vote_request(MessageType::MsgRequestVote, 0, (9, 9));
    assert_prevents_panic(follower(), &request, Rejection::Term);
    assert_rejected(
        follower(),
        &heartbeat(4 + TERMS_AHEAD_MAX, 3),
        Rejection::Term,
    );
    assert_accepted(follower(), &heartbeat(3 + TERMS_AHEAD_MAX, 3));
}

#[test]
fn appends_with_wrong_positions_or_entries_are_rejected() {
    // After the log, where raft assumes term 0.
    assert_prevents_panic(follower(), &append(3, (9, 0), 3, &[3]), Rejection::Position);
    assert_prevents_panic(follower(), &append(3, (9, 0), 9, &[]), Rejection::Position);
    assert_rejected(follower(), &append(3, (0, 1), 0, &[1]), Rejection::Position);
    // Entries of term 0, which raft treats as its own.
    assert_prevents_panic(
        node(3, &[], 0),
        &append(3, (0, 0), 1, &[0]),
        Rejection::Entries,
    );
    let mut gap = append(3, (5, 3), 3, &[3]);
    gap.mut_entries()[0].index = 8;
    assert_prevents_panic(follower(), &gap, Rejection::Entries);
    gap.mut_entries()[0].index = 1;
    gap.mut_entries()[0].term = 2;
    assert_prevents_panic(follower(), &gap, Rejection::Entries);
    assert_rejected(
        follower(),
        &append(3, (4, 2), 3, &[3, 2]),
        Rejection::Entries,
    );
    assert_rejected(follower(), &append(3, (4, 2), 3, &[4]), Rejection::Entries);
    assert_rejected(follower(), &append(3, (5, 4), 3, &[]), Rejection::Entries);
}

#[test]
fn appends_that_contradict_committed_entries_are_rejected() {
    for (at, terms) in [
        ((2, 1), &[1][..]),
        ((3, 1), &[3]),
        ((5, 1), &[]),
        ((1, 1), &[1, 1, 3]),
    ] {
        assert_rejected(follower(), &append(3, at, 3, terms), Rejection::Committed);
    }
    assert_accepted(follower(), &append(3, (1, 1), 5, &[1, 2, 2, 3, 3]));
    assert_accepted(follower(), &append(3, (3, 2), 4, &[3]));
    assert_accepted(follower(), &append(3, (9, 3), 99, &[3, 3]));
    assert_accepted(follower(), &append(2, (2, 1), 3, &[1, 1]));
    assert_accepted(node(1, &[], 0), &append(3, (0, 0), 9, &[1, 2]));
}

#[test]
fn messages_of_a_second_leader_in_a_term_are_rejected() {
    let mut follower = follower();
    let mut first = heartbeat(3, 3);
    first.from = OTHER;
    follower.step(first).expect("a heartbeat");
    assert_eq!(follower.raft.leader_id, OTHER);
    for message in [
        append(3, (5, 3), 3, &[]),
        heartbeat(3, 3),
        snapshot(3, (9, 3), [&[US], &[], &[], &[]]),
        message(MessageType::MsgTimeoutNow, 3),
    ] {
        assert_eq!(check_for(&follower, &message), Err(Rejection::Leader));
        let mut later = message;
        later.term = 4;
        let is_accepted = later.get_msg_type() != MessageType::MsgTimeoutNow;
        assert_eq!(
            check_for(&follower, &later).is_ok(),
            is_accepted,
            "{later:?}"
        );
    }
    assert_rejected(leader(), &append(4, (5, 3), 3, &[4]), Rejection::Leader);
}

#[test]
fn heartbeats_with_a_commit_index_beyond_the_log_are_rejected() {
    assert_prevents_panic(follower(), &heartbeat(3, 6), Rejection::MissingEntry);
    assert_prevents_panic(node(0, &[], 0), &heartbeat(3, 1), Rejection::MissingEntry);
    assert_accepted(follower(), &heartbeat(3, 5));
    assert_accepted(follower(), &heartbeat(2, 6));
}

#[test]
fn heartbeats_that_commit_an_entry_of_another_term_are_rejected() {
    let mut other = heartbeat(3, 5);
    other.commit_term = 2;
    assert_rejected(follower(), &other, Rejection::MissingEntry);
    // This entry is committed here already.
    let mut old = heartbeat(3, 2);
    old.commit_term = 2;
    assert_rejected(follower(), &old, Rejection::Committed);
    assert_accepted(follower(), &heartbeat(3, 2));
    let mut no_term = heartbeat(3, 5);
    no_term.commit_term = 0;
    assert_rejected(follower(), &no_term, Rejection::Position);
}

#[test]
fn timeout_now_is_accepted_from_the_leader_only() {
    let now = message(MessageType::MsgTimeoutNow, 3);
    assert_rejected(follower(), &now, Rejection::Leader);
    let mut follower = follower();
    follower.step(heartbeat(3, 3)).expect("a heartbeat");
    process_ready(&mut follower);
    assert_accepted(follower, &now);
    // The only voter would become leader at once, before its log is persisted.
    let mut single = node_among(&[US], 3, &LOG, 3);
    single.step(append(3, (5, 3), 3, &[3])).expect("an append");
    assert_prevents_panic(single, &now, Rejection::Busy);
}

#[test]
fn timeout_now_is_rejected_while_a_snapshot_is_installed() {
    let mut node = follower();
    let install = snapshot(3, (9, 3), [&[US, PEER], &[], &[], &[]]);
    assert_eq!(check_for(&node, &install), Ok(()));
    node.step(install).expect("a snapshot");
    let ready = node.ready();
    let taken = node.store().wl().apply_snapshot(ready.snapshot().clone());
    taken.expect("a later snapshot");
    let number = ready.number();
    node.advance_append_async(ready);
    node.on_persist_ready(number);
    // The snapshot is persisted and not installed: the log lacks entries that are committed and not applied.
    let now = message(MessageType::MsgTimeoutNow, 3);
    assert_prevents_panic(node, &now, Rejection::Busy);
}

#[test]
fn empty_and_foreign_snapshots_are_rejected() {
    let group: [&[u64]; 4] = [&[US, PEER], &[], &[], &[]];
    assert_prevents_panic(
        node(1, &[], 0),
        &snapshot(3, (0, 1), group),
        Rejection::Snapshot,
    );
    assert_prevents_panic(follower(), &snapshot(3, (9, 0), group), Rejection::Snapshot);
    assert_rejected(follower(), &snapshot(3, (9, 4), group), Rejection::Snapshot);
    let stranger = snapshot(3, (9, 3), [&[PEER], &[OTHER], &[], &[]]);
    assert_rejected(follower(), &stranger, Rejection::Membership);
    assert_accepted(follower(), &snapshot(3, (5, 3), group));
    assert_accepted(follower(), &snapshot(3, (2, 1), group));
}

#[test]
fn snapshots_with_invalid_groups_are_rejected() {
    for groups in [
        [&[][..], &[US], &[], &[]],
        [&[], &[], &[US], &[]],
        [&[US, 0], &[], &[], &[]],
        [&[US], &[US], &[], &[]],
        [&[US, PEER], &[PEER], &[OTHER], &[]],
        [&[US], &[OTHER], &[OTHER], &[]],
        [&[US], &[], &[], &[PEER]],
        [&[US], &[], &[OTHER], &[PEER]],
        [&[US, PEER], &[], &[PEER], &[PEER]],
    ] {
        assert_prevents_panic(
            follower(),
            &snapshot(3, (9, 3), groups),
            Rejection::Snapshot,
        );
    }
    let mut auto_leave = snapshot(3, (9, 3), [&[US], &[], &[], &[]]);
    let meta = auto_leave.mut_snapshot().mut_metadata();
    meta.mut_conf_state().auto_leave = true;
    assert_prevents_panic(follower(), &auto_leave, Rejection::Snapshot);
    let twice = snapshot(3, (9, 3), [&[US, US], &[], &[], &[]]);
    assert_eq!(check_for(&follower(), &twice), Err(Rejection::Snapshot));
    let joint = [&[PEER, OTHER][..], &[7], &[US, PEER], &[US]];
    assert_eq!(check_for(&follower(), &snapshot(3, (9, 3), joint)), Ok(()));
    assert!(follower().step(snapshot(3, (9, 3), joint)).is_ok());
}

#[test]
fn snapshots_that_contradict_committed_entries_are_rejected() {
    let group: [&[u64]; 4] = [&[US, PEER], &[], &[], &[]];
    for at in [(3, 1), (3, 3), (9, 1), (2, 2)] {
        let message = snapshot(3, at, group);
        assert_eq!(check_for(&follower(), &message), Err(Rejection::Committed));
    }
}

#[test]
fn progress_beyond_the_leaders_log_is_rejected() {
    let last = 6;
    let mut accepted = message(MessageType::MsgAppendResponse, 4);
    accepted.index = last;
    assert_accepted(leader(), &accepted);
    accepted.index = last + 1;
    assert_rejected(leader(), &accepted, Rejection::MissingEntry);
    assert_accepted(follower(), &accepted);
    let mut alive = message(MessageType::MsgHeartbeatResponse, 4);
    alive.commit = last + 1;
    assert_rejected(leader(), &alive, Rejection::MissingEntry);
    let mut request = message(MessageType::MsgAppendResponse, 4);
    (request.reject, request.index, request.request_snapshot) = (true, 3, last + 1);
    assert_eq!(check_for(&leader(), &request), Err(Rejection::MissingEntry));
    let mut hint = message(MessageType::MsgAppendResponse, 4);
    (hint.reject, hint.index, hint.reject_hint, hint.log_term) = (true, 5, 1 << 62, 9);
    assert_accepted(leader(), &hint);
}

#[test]
fn votes_that_were_not_requested_are_rejected() {
    let (vote, pre_vote) = (
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgRequestPreVoteResponse,
    );
    // The vote request is sent after the log is persisted, which it is not yet.
    let mut campaigning = follower();
    campaigning
        .step(append(3, (5, 3), 3, &[3]))
        .expect("an append");
    campaigning.campaign().expect("a voter");
    let early = message(pre_vote, 4);
    assert_eq!(check_for(&campaigning, &early), Err(Rejection::Vote));
    campaigning.step(early).expect("a member");
    assert_prevents_panic(campaigning, &message(vote, 4), Rejection::Vote);
    // Raft considers the log persisted, while an earlier record is still being written.
    let writing = candidate();
    let view = View {
        raft: &writing.raft,
        node: NODE,
        is_writing: true,
    };
    assert_eq!(check(&message(vote, 4), &view), Err(Rejection::Vote));

    assert_rejected(candidate(), &message(vote, 5), Rejection::Vote);
    assert_rejected(follower(), &message(pre_vote, 5), Rejection::Vote);
    assert_accepted(candidate(), &message(vote, 4));
    let mut denied = message(vote, 9);
    denied.reject = true;
    assert_accepted(candidate(), &denied);
}

#[test]
fn vote_requests_with_impossible_positions_are_rejected() {
    for kind in [MessageType::MsgRequestVote, MessageType::MsgRequestPreVote] {
        assert_accepted(follower(), &vote_request(kind, 4, (5, 3)));
        for at in [(5, 0), (0, 3), (5, 4)] {
            assert_rejected(follower(), &vote_request(kind, 4, at), Rejection::Position);
        }
        for commit in [(1, 0), (0, 1), (6, 3), (5, 4)] {
            let mut request = vote_request(kind, 5, (5, 3));
            (request.commit, request.commit_term) = commit;
            assert_rejected(follower(), &request, Rejection::Position);
        }
    }
}

#[test]
fn pre_votes_that_a_replica_at_term_0_would_deny_are_rejected() {
    let mut request = vote_request(MessageType::MsgRequestPreVote, 1, (0, 0));
    assert_accepted(node(0, &[], 0), &request);
    request.priority = -1;
    assert_prevents_panic(node(0, &[], 0), &request, Rejection::PreVote);
    assert_accepted(node(1, &[], 0), &request);
    assert_prevents_panic(
        node(0, &[1, 1], 0),
        &vote_request(MessageType::MsgRequestPreVote, 2, (1, 1)),
        Rejection::PreVote,
    );
}
