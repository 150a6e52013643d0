//! The Raft state machine of one shard: its input (proposals, messages, ticks) and its output.
//!
//! ```text
//!   propose ─┐                          ┌─▶ section of the record ─ disk ─▶ on_persisted
//!   step    ─┼─▶ raft ─ process_ready ──┼─▶ outbox:      messages to send at once
//!   tick    ─┘                          ├─▶ unpersisted: messages to send once the record is persisted, in order
//!                                       ├─▶ committed entries
//!                                       └─▶ a snapshot that replaces the log
//! ```
//!
//! Each [`Ready`](raft::Ready) of raft is written to the record that the node is filling; a [`PendingReady`] remembers
//! the number of that record. A `Ready` with nothing to persist still waits for the earlier ones. A leader sends its
//! messages at once, so that the followers write to disk in parallel with it (Ongaro's thesis, 10.2.1).

mod busy;
mod election;
mod feeds;
mod loss;
mod outbox;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb::{ConfChangeV2, Entry as RaftEntry, EntryType, Message, MessageType, Snapshot};
use raft::{Config, GetEntriesContext, ProgressTracker, RawNode, SnapshotStatus, StateRole};

use super::fragment::{self, Fragment, Joiner};
use super::lease::{Lease, Promise};
use super::log::Log;
use super::losses::Losses;
use super::members::Members;
use super::peer::check::{Rejection, View, check, term_of};
use super::section::{self, Base, Committed, HardState, RecordBuffer, STAMP_BYTES};
use super::state::{AppliedState, Clocks, ELECTION_TICKS, Ready, TICK_NANOS};
use crate::compact::CollectMap;
use crate::testing::buggify::{self, Size};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{META, ReplicaId, shard_name};

/// Bytes of committed entries in one `Ready` of raft.
const COMMITTED_BYTES_MAX: usize = 16 << 20;
/// Ticks between two heartbeats of a leader.
const HEARTBEAT_TICKS: usize = 2;
/// Bytes of entries in one message, unless a single entry is longer.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Append messages in flight to one follower.
const INFLIGHT_MAX: usize = 64;
/// How long entries are kept for a follower that is away, in nanoseconds. Most restarts take less.
const SILENT_NANOS_MAX: u64 = 30_000_000_000;

/// A `Ready` of raft whose record is not persisted yet.
struct PendingReady {
    number: u64,
    /// Number of the record that it was written to.
    record: u64,
    /// To be sent when the record is persisted.
    messages: Vec<Message>,
    /// Index of the snapshot that replaced the log.
    snapshot: Option<u64>,
    /// Whether it changes the log, and not only the hard state.
    changes_log: bool,
    /// The term at that time.
    term: u64,
}

/// See the module.
pub(super) struct Group {
    number: u16,
    replica: u64,
    raft: RawNode<Log>,
    unpersisted: VecDeque<PendingReady>,
    /// The term of the hard state that is persisted.
    persisted_term: u64,
    /// The term in which it has elected itself at its start, as the only member.
    sole_term: Option<u64>,
    /// Index of the latest change of the members, until a synced record has its commit.
    unsynced_change: Option<u64>,
    outbox: Vec<Message>,
    /// The commit index in the last appends to all followers.
    announced: u64,
    /// Commits up to this index are announced at once.
    requested: u64,
    committed: VecDeque<Committed>,
    /// Index of the last committed entry that is complete: the fragments after it have no effect yet.
    complete: u64,
    /// Holds the fragments of a committed entry until the last one is committed.
    joiner: Joiner,
    lease: Lease,
    /// The term in which this replica is leader. The lease is valid in that term only.
    leader_term: Option<u64>,
    /// While it binds this replica, it neither votes nor campaigns.
    promise: Promise,
    /// Ticks in which it repeats its pre-vote: other voters may not have noticed the end of the leader's process.
    early_ticks: usize,
    /// The length of its ticks.
    tick_nanos: u64,
    /// The leader term in which a leadership transfer was started.
    transfer_term: Option<u64>,
    /// Whether the file of an installed snapshot is being loaded. The replica votes meanwhile, but does not campaign.
    pub(super) is_loading: bool,
    /// On a leader: the time since each follower was last active.
    silent_nanos: BTreeMap<u64, u64>,
    /// On a leader: the followers that are fed, with the term and the last entry that was sent.
    feeds: BTreeMap<u64, (u64, u64)>,
    losses: Losses,
}

impl Group {
    /// The group of shard `number` as seen by `replica`, whose store contains `log` up to the entry `applied`.
    pub(super) fn new(number: u16, replica: u64, log: Log, applied: u64) -> Group {
        let members = log.members().clone();
        let is_alone = members.is_alone(replica);
        let config = Config {
            id: replica,
            election_tick: ELECTION_TICKS,
            min_election_tick: ELECTION_TICKS,
            max_election_tick: TIMEOUT_TICKS_MAX + 1,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: buggify::size(Size::Message, MESSAGE_BYTES_MAX) as u64,
            max_inflight_msgs: buggify::size(Size::Inflight, INFLIGHT_MAX),
            check_quorum: true,
            pre_vote: true,
            skip_bcast_commit: true,
            max_committed_size_per_ready: buggify::size(Size::Committed, COMMITTED_BYTES_MAX)
                as u64,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut raft = RawNode::new(&config, log, &logger).expect("recovery checked the state");
        let persisted_term = raft.raft.term;
        if is_alone {
            raft.campaign()
                .expect("a group of one elects its only member");
        }
        Group {
            number,
            replica,
            sole_term: is_alone.then_some(raft.raft.term),
            raft,
            unpersisted: VecDeque::new(),
            persisted_term,
            unsynced_change: None,
            outbox: Vec::new(),
            announced: 0,
            requested: if number == META { u64::MAX } else { 0 },
            committed: VecDeque::new(),
            complete: applied,
            joiner: Joiner::default(),
            lease: Lease::default(),
            leader_term: None,
            transfer_term: None,
            is_loading: false,
            silent_nanos: BTreeMap::new(),
            feeds: BTreeMap::new(),
            losses: Losses::default(),
            early_ticks: 0,
            promise: if is_alone {
                Promise::default()
            } else {
                Promise::after_start()
            },
            tick_nanos: TICK_NANOS,
        }
    }

    pub(super) fn replica(&self) -> u64 {
        self.replica
    }

    pub(super) fn members(&self) -> &Members {
        self.raft.store().members()
    }

    #[inline]
    pub(super) fn is_alone(&self) -> bool {
        self.members().is_alone(self.replica)
    }

    /// A follower may also become the only member, by a change that was pending at its restart.
    pub(super) fn leads_alone(&self) -> bool {
        self.is_alone() && self.is_leader()
    }

    /// Whether it is the only member and has led since its start, which has applied its whole log.
    #[inline]
    pub(super) fn has_started_alone(&self) -> bool {
        self.is_alone() && self.sole_term == Some(self.raft.raft.term)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// The leader of the current term, if there is one and it has sent a message.
    pub(super) fn leader(&self) -> Option<u64> {
        Some(self.raft.raft.leader_id).filter(|&leader| leader != 0)
    }

    pub(super) fn hard_state(&self) -> HardState {
        let raft = &self.raft.raft;
        HardState {
            term: raft.term,
            vote: raft.vote,
            commit: raft.raft_log.committed,
        }
    }

    #[inline]
    pub(super) fn last_index(&self) -> u64 {
        self.raft.raft.raft_log.last_index()
    }

    pub(super) fn last_term(&self) -> u64 {
        self.raft.raft.raft_log.last_term()
    }

    /// Index of the last entry that is persisted here as `--sync` asks for.
    pub(super) fn persisted_index(&self) -> u64 {
        self.raft.raft.raft_log.persisted
    }

    /// Index of the last entry that was removed from the front of the log.
    pub(super) fn base(&self) -> u64 {
        self.raft.raft.raft_log.first_index() - 1
    }

    /// A leader's progress of each replica.
    pub(super) fn progress(&self) -> &ProgressTracker {
        self.raft.raft.prs()
    }

    pub(super) fn log(&self) -> &Log {
        self.raft.store()
    }

    pub(super) fn log_mut(&mut self) -> &mut Log {
        self.raft.mut_store()
    }

    /// Proposes entries; returns the indices of the first and the last one, or `None` if this replica does not lead or
    /// raft drops the proposal.
    pub(super) fn propose(&mut self, entries: &[Bytes]) -> Option<(u64, u64)> {
        if !self.is_leader() || entries.is_empty() {
            return None;
        }
        let (before, term) = (self.last_index(), self.raft.raft.term);
        let (mut fragments, mut split) = (Vec::with_capacity(entries.len()), Vec::new());
        for data in entries {
            let first = before + fragments.len() as u64 + 1;
            fragment::split(data.clone(), &mut fragments);
            let last = before + fragments.len() as u64;
            if first < last {
                split.push(((term, first)..=(term, last), data));
            }
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.replica;
        message.set_entries(fragments.into());
        self.raft.step(message).ok()?;
        self.announced = self.raft.raft.raft_log.committed;
        for (range, data) in split {
            self.joiner.keep(range, data.clone());
        }
        Some((before + 1, self.last_index()))
    }

    /// Proposes a membership change, unless another one is pending.
    pub(super) fn propose_change(&mut self, change: ConfChangeV2) {
        let raft = &self.raft.raft;
        let can = self.is_leader() && !raft.has_pending_conf() && raft.commit_to_current_term();
        if can {
            // The caller compares the members with its target, and proposes a dropped change again.
            let _ = self.raft.propose_conf_change(Vec::new(), change);
        }
    }

    /// Applies a committed membership change.
    pub(super) fn apply_change(&mut self, change: &ConfChangeV2) {
        // An error means that every replica ignores the entry.
        if let Ok(state) = self.raft.apply_conf_change(change) {
            let members = Members::from_conf_state(&state);
            failpoint::reach(match members.is_joint() {
                true => Point::JointConfigEntered,
                false => Point::JointConfigLeft,
            });
            self.raft.mut_store().set_members(members);
            // Raft leaves a removed leader in office, where it can commit nothing.
            if self.is_leader() && !self.raft.raft.promotable() {
                self.step_down();
            }
        }
    }

    /// Checks a message from the node `from`.
    ///
    /// # Errors
    /// The message must not be passed to [`step`](Self::step).
    pub(super) fn check(&self, message: &Message, from: u32) -> Result<(), Rejection> {
        let view = View {
            raft: &self.raft.raft,
            node: from,
            is_writing: self.is_writing(),
        };
        self.check_losses(message, check(message, &view))
    }

    /// Passes a [checked](Self::check) message of a peer to raft.
    pub(super) fn step(&mut self, mut message: Message) {
        let is_vote_request = matches!(
            message.get_msg_type(),
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
        );
        if is_vote_request && !self.considers(&message) {
            return;
        }
        self.give_promise(&message);
        self.reset_match_index(&message);
        self.note_response(&mut message);
        let vote = self.raft.raft.vote;
        self.step_raft(message);
        self.send_requested_notice();
        if is_vote_request && self.raft.raft.vote != vote {
            failpoint::reach(Point::VoteGranted);
        }
    }

    /// Passes on a reading of the monotonic clock, before each message and tick.
    pub(super) fn set_time(&mut self, now: u64) {
        self.promise.advance(now);
    }

    /// Advances raft's clock by one tick of this length.
    pub(super) fn tick(&mut self, tick_nanos: u64) {
        self.tick_nanos = tick_nanos;
        self.measure_silence();
        self.trim_log();
        self.step_down_after_failed_transfer();
        if self.is_leader() {
            self.raft.tick();
        } else if !self.is_writing() {
            // Raft must not campaign while a part of its log is being written.
            self.tick_election();
        }
    }

    /// Steps down if a leadership transfer has timed out. The transferee may receive its `TimeoutNow` message at any
    /// later time and then be elected during a lease, so no further lease is taken in this term.
    fn step_down_after_failed_transfer(&mut self) {
        let is_over = self.transfer_term.is_some() && !self.is_transferring();
        if is_over && self.transfer_term.take() == self.leader_term && self.is_leader() {
            self.step_down();
        }
    }

    /// Starts to transfer the leadership to the replica `to`.
    pub(super) fn transfer(&mut self, to: u64) {
        if self.is_leader() {
            self.lease.end();
            self.transfer_term = self.leader_term;
            self.raft.transfer_leader(to);
            failpoint::reach(Point::TransferRequested);
        }
    }

    /// Whether a leadership transfer is in progress.
    pub(super) fn is_transferring(&self) -> bool {
        self.raft.raft.lead_transferee.is_some()
    }

    /// Reports that messages to a replica may have been lost.
    pub(super) fn report_unreachable(&mut self, replica: u64) {
        self.raft.report_unreachable(replica);
        self.raft.report_snapshot(replica, SnapshotStatus::Failure);
    }

    /// Asks a replica that was sent a snapshot whether it has installed that: its answer may have been lost.
    pub(super) fn probe_snapshot(&mut self, replica: u64) {
        self.raft.report_snapshot(replica, SnapshotStatus::Finish);
    }

    /// Whether a store whose last applied entry has this term may answer linearizable reads. It has all entries of
    /// earlier terms then, and every entry of this term that was acknowledged.
    pub(super) fn can_read(&self, applied_term: u64, clocks: Clocks) -> bool {
        self.has_started_alone()
            || self.raft.raft.term == applied_term && (self.leads_alone() || self.has_lease(clocks))
    }

    /// Whether this replica leads and no other one could be leader when the clocks were read.
    fn has_lease(&self, clocks: Clocks) -> bool {
        self.is_leader() && !self.is_transferring() && self.lease.is_valid(clocks)
    }

    /// Starts a heartbeat round to renew the lease, if it needs to be renewed; returns whether it did.
    pub(super) fn renew_lease(&mut self, clocks: Clocks) -> bool {
        if self.is_alone() || !self.is_leader() || self.is_transferring() {
            return false;
        }
        if !self.raft.raft.commit_to_current_term() {
            return false;
        }
        match self.lease.begin(clocks, self.tick_nanos) {
            Some(context) => {
                self.raft.read_index(context);
                true
            }
            None => false,
        }
    }

    /// Whether [`process_ready`](Self::process_ready) has something to do.
    #[inline]
    pub(super) fn has_ready(&self) -> bool {
        self.raft.has_ready()
    }

    /// Processes the output of raft and appends what must be persisted to `record`, whose number is `number`. Without
    /// a record nothing is persisted, and everything counts as persisted at once.
    /// `staged` is the state of the staged snapshot; [`check`](Self::check) has let pass no message about another one.
    pub(super) fn process_ready(
        &mut self,
        mut record: Option<&mut dyn RecordBuffer>,
        number: u64,
        staged: Option<AppliedState>,
    ) -> Ready {
        let (mut is_written, mut must_sync, mut installed) = (false, false, None);
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            self.update_leader_term();
            failpoint::reach(Point::ReadyTaken);
            self.outbox.append(&mut ready.take_messages());
            if let Some(state) = ready.hs() {
                self.raft.mut_store().set_hard_state(state.clone());
            }
            for state in ready.take_read_states() {
                self.lease.confirm(&state.request_ctx);
            }
            let entries = ready.take_entries();
            let snapshot = Some(ready.snapshot().get_metadata().index).filter(|&index| index > 0);
            if snapshot.is_some() {
                let base = self.restart_log(ready.snapshot(), staged);
                if let Some(record) = record.as_deref_mut() {
                    section::put_base(record.bytes(), self.number, self.hard_state(), &base);
                }
                installed = snapshot;
            }
            let changes_members = self.note_changes(&entries, ready.committed_entries());
            let changes_log = !entries.is_empty() || snapshot.is_some();
            let mut written_to = None;
            if let Some(record) = record.as_deref_mut()
                && (changes_log || ready.must_sync())
            {
                let state = self.hard_state();
                section::begin(record.bytes(), self.number, state, entries.len());
                entries
                    .iter()
                    .for_each(|entry| section::put_entry(record, entry));
                (is_written, written_to) = (true, Some(number));
                let commits_change = self.unsynced_change.take_if(|it| *it <= state.commit);
                must_sync |= !changes_log && !self.is_alone();
                must_sync |= changes_members || commits_change.is_some();
            }
            failpoint::reach(Point::RecordFilled);
            self.raft.mut_store().append(entries);
            self.take_committed(ready.take_committed_entries());
            self.await_record(ready, written_to, snapshot, changes_log);
        }
        match installed {
            Some(index) => Ready::SnapshotInstalled(index),
            None if must_sync => Ready::Synced,
            None if is_written => Ready::Written,
            None => Ready::Nothing,
        }
    }

    /// Notes the latest change of the members, and returns whether one is `appended`. A replica that forgets it in a
    /// power failure waits for the votes of replicas that may have been deleted.
    fn note_changes(&mut self, appended: &[RaftEntry], committed: &[RaftEntry]) -> bool {
        let is_change = |it: &&RaftEntry| it.get_entry_type() != EntryType::EntryNormal;
        let latest = |entries: &[RaftEntry]| entries.iter().rfind(is_change).map(|it| it.index);
        let appended = latest(appended);
        self.unsynced_change = appended.or(self.unsynced_change).or(latest(committed));
        appended.is_some()
    }

    /// Holds a `Ready` back until the record that it was written to is persisted, and those of all earlier ones. The
    /// responses to heartbeats say nothing about the log: the lease of the leader must not depend on a slow disk or a
    /// long entry.
    fn await_record(
        &mut self,
        mut ready: raft::Ready,
        written_to: Option<u64>,
        snapshot: Option<u64>,
        changes_log: bool,
    ) {
        let (term, number) = (self.raft.raft.term, ready.number());
        let mut messages = ready.take_persisted_messages();
        let alive = messages.extract_if(.., |it| {
            it.get_msg_type() == MessageType::MsgHeartbeatResponse && it.term == self.persisted_term
        });
        self.outbox.extend(alive);
        self.raft.advance_append_async(ready);
        let earlier = self.unpersisted.back().map(|ready| ready.record);
        match written_to.or(earlier) {
            Some(record) => self.unpersisted.push_back(PendingReady {
                number,
                record,
                messages,
                snapshot,
                changes_log,
                term,
            }),
            None => {
                self.persisted_term = term;
                self.outbox.extend(messages);
                self.report_persisted(number, snapshot);
            }
        }
    }

    /// Replaces the log by a snapshot; returns where the new log begins.
    fn restart_log(&mut self, snapshot: &Snapshot, staged: Option<AppliedState>) -> Base {
        let metadata = snapshot.get_metadata();
        let base = Base {
            replica: self.replica,
            index: metadata.index,
            term: metadata.term,
            at_ms: staged.map_or(0, |at| at.at_ms),
            members: Members::from_conf_state(metadata.get_conf_state()),
            changes: None,
        };
        let members = base.members.clone();
        failpoint::reach(Point::LogReplaced);
        self.raft
            .mut_store()
            .restart(base.index, base.term, members);
        self.losses.on_snapshot_installed();
        self.committed.clear();
        self.complete = base.index;
        self.joiner = Joiner::default();
        base
    }

    /// Ends the lease if the leadership or its term has changed.
    fn update_leader_term(&mut self) {
        let leader_term = self.is_leader().then_some(self.raft.raft.term);
        if self.leader_term != leader_term {
            failpoint::reach(match leader_term {
                Some(_) => Point::LeaderElected,
                None => Point::LeaderSteppedDown,
            });
            self.leader_term = leader_term;
            self.lease.end();
        }
    }

    fn take_committed(&mut self, entries: Vec<RaftEntry>) {
        for entry in entries {
            let Some(entry) = self.joiner.add(entry) else {
                continue;
            };
            self.complete = entry.index;
            let is_members = entry.get_entry_type() != EntryType::EntryNormal;
            let (at_ms, changes) = match section::body(&entry.data) {
                _ if is_members => (0, entry.data.clone()),
                Ok(Some((at_ms, _))) => (at_ms, entry.data.slice(STAMP_BYTES..)),
                _ => (0, Bytes::new()),
            };
            self.committed.push_back(Committed {
                index: entry.index,
                term: entry.term,
                at_ms,
                is_members,
                changes,
                allocated: entry.data.len(),
            });
        }
    }

    /// Reports that all records up to this one are persisted.
    pub(super) fn on_persisted(&mut self, record: u64) {
        while let Some(ready) = self
            .unpersisted
            .pop_front_if(|ready| ready.record <= record)
        {
            failpoint::reach(Point::ReadyPersisted);
            self.persisted_term = ready.term;
            self.outbox.extend(ready.messages);
            self.report_persisted(ready.number, ready.snapshot);
        }
    }

    fn report_persisted(&mut self, number: u64, snapshot: Option<u64>) {
        self.raft.on_persist_ready(number);
        self.send_requested_notice();
        if let Some(index) = snapshot {
            self.raft.advance_apply_to(index);
        }
    }

    /// Whether a part of the log is being written.
    fn is_writing(&self) -> bool {
        self.unpersisted.iter().any(|ready| ready.changes_log)
    }

    pub(super) fn committed(&self) -> Option<&Committed> {
        self.committed.front()
    }

    pub(super) fn all_committed(&self) -> impl Iterator<Item = &Committed> {
        self.committed.iter()
    }

    pub(super) fn complete(&self) -> u64 {
        self.complete
    }

    /// Removes the first committed entry, which has been applied.
    pub(super) fn pop_committed(&mut self) -> Option<Committed> {
        let entry = self.committed.pop_front()?;
        self.raft.advance_apply_to(entry.index);
        self.raft.mut_store().on_applied(entry.index);
        self.trim_log();
        Some(entry)
    }

    /// Measures how long each follower has been away.
    fn measure_silence(&mut self) {
        let progress = self.progress().iter();
        let followers = progress.filter(|(id, _)| self.is_leader() && **id != self.replica);
        let silent_nanos = followers.map(|(&replica, it)| {
            let before = self
                .silent_nanos
                .get(&replica)
                .map_or(0, |nanos| nanos + self.tick_nanos);
            (replica, if it.recent_active { 0 } else { before })
        });
        self.silent_nanos = silent_nanos.collect_map();
    }

    /// The last entry that all followers have or will have with a snapshot or a feed, and a follower that has no later
    /// one. Only followers count that lack nothing before the base and have not been away for long.
    fn last_common(&self) -> Option<(u64, u64)> {
        let base = self.base();
        let followers = self.silent_nanos.iter();
        let present = followers.filter(|&(_, &nanos)| nanos <= SILENT_NANOS_MAX);
        let last_indices = present.filter_map(|(&replica, _)| {
            let sent = self.fed(replica).map_or(0, |it| it.sent);
            Some((self.expected(replica)?.max(sent), replica))
        });
        last_indices.filter(|(index, _)| *index >= base).min()
    }

    /// Removes applied entries that no follower needs.
    fn trim_log(&mut self) {
        if !self.raft.store().has_excess() {
            return;
        }
        let common = self.last_common();
        let needed_after = common.map_or(u64::MAX, |(index, _)| index);
        self.raft.mut_store().trim(needed_after);
        if let Some((_, replica)) = common.filter(|_| !self.log().continues(needed_after)) {
            log::warn!(
                "shard {}: node {} needs a snapshot: it receives the log more slowly than clients write",
                shard_name(self.number),
                ReplicaId(replica).node(),
            );
        }
    }

    /// The fragments before the first entry of an append, if that continues them; `None` if the log does not match the
    /// message, which raft then rejects.
    pub(super) fn fragments_before(&self, message: &Message) -> Option<Vec<RaftEntry>> {
        let (log, mut fragments) = (&self.raft.raft.raft_log, Vec::new());
        if term_of(&self.raft.raft, message.index) != Some(message.log_term) {
            return None;
        }
        for index in (log.first_index()..=message.index).rev() {
            let context = GetEntriesContext::empty(false);
            let entry = log.slice(index, index + 1, None, context).ok()?.pop()?;
            let kind = Fragment::of(&entry);
            fragments.push(entry);
            if matches!(kind, Fragment::Whole | Fragment::First) {
                break;
            }
        }
        fragments.reverse();
        Some(fragments)
    }

    /// Committed entries after `index` that are still in the log, about `bytes_max` bytes of them.
    pub(super) fn entries_after(&self, index: u64, bytes_max: usize) -> Vec<RaftEntry> {
        let committed = self.raft.raft.raft_log.committed;
        let (mut joiner, mut bytes) = (Joiner::default(), 0);
        let entries = self.raft.store().after(index);
        let committed = entries.take_while(|entry| entry.index <= committed);
        let complete = committed.cloned().filter_map(|entry| joiner.add(entry));
        let has_room = |entry: &RaftEntry| {
            let has_room = bytes < bytes_max;
            bytes += entry.data.len() + 1;
            has_room
        };
        complete.take_while(has_room).collect()
    }
}

/// Ticks between the timeouts of two ranks: the first candidate has repeated its pre-vote before the second one begins.
pub(super) const RANK_TICKS: usize = 2;

/// The timeout of the last rank.
pub(super) const TIMEOUT_TICKS_MAX: usize = ELECTION_TICKS + 9 * RANK_TICKS;
