//! Replication of a shard: leadership, membership, messages between the replicas, and snapshots for followers that lag
//! behind.
//!
//! ```text
//!   leader                                           follower that lags behind the leader's log
//!   take_snapshot_requests ─ snapshot, in blocks ──▶ receives and persists it     (transferred by the caller)
//!   on_snapshot_staged ◀──── "complete" ───────────  stage
//!   raft's snapshot message, without data ─────────▶ installs it: store and log are replaced
//!   entries after it, which were kept ─────────────▶ has caught up
//! ```
//!
//! The data is transferred outside of raft, at a pace that suits both nodes. For raft a snapshot takes no time:
//! replication to the follower is not paused for it, and a failed transfer need not be reported.

use bytes::Bytes;
use raft::eraftpb::{Entry as RaftEntry, EntryType, Message, MessageType};

use super::Shard;
use super::fragment::{Fragment, Joiner};
use super::log::Staged;
use super::members::{Change, Members};
use super::peer::check::Rejection;
use super::recovery::{Received, Recovery};
use super::state::{AppliedState, Clocks, LogBudget};
use super::{section, uncommitted};
use crate::store::database::DeferredFree;
use crate::store::databases::Databases;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{ReplicaId, shard_name};

/// Most entries that a leader adds for one response of a diverged replica.
const PADDING_MAX: u64 = 4_096;

/// A leader's view of another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// Its replica id.
    pub replica: u64,
    /// Raft's match index: up to this entry its log is equal to the leader's.
    pub matched: u64,
    /// Whether it has answered recently.
    pub is_active: bool,
    /// Whether it has all entries that the leader's log in memory lacks, and so needs no snapshot.
    pub has_base: bool,
}

impl Shard {
    /// The shard's number; [`META`](crate::topology::map::META) for the meta shard.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// The id of this replica.
    pub fn replica(&self) -> u64 {
        self.group.replica()
    }

    /// The members of the group, as of the last applied entry.
    pub fn members(&self) -> &Members {
        self.group.members()
    }

    /// Whether this replica is the only member of its group.
    #[inline]
    pub fn is_alone(&self) -> bool {
        self.group.is_alone()
    }

    /// Whether this node has no data of the shard: other nodes hold it, or its replica here waits for a snapshot.
    pub fn is_absent(&self) -> bool {
        self.members().voters.is_empty()
    }

    /// Whether this replica leads the group.
    pub fn is_leader(&self) -> bool {
        self.group.is_leader()
    }

    /// Whether this replica has applied all entries of earlier terms. Before that, a new leader does not know what the
    /// former one has acknowledged.
    #[inline]
    pub fn has_earlier_terms(&self) -> bool {
        self.group.has_started_alone() || self.applied.term == self.hard_state().term
    }

    /// The leader of the current term, if there is one and it has sent a message.
    pub fn leader(&self) -> Option<u64> {
        self.group.leader()
    }

    /// The other replicas, ordered by id, if this one leads; otherwise none.
    pub fn followers(&self) -> Vec<Follower> {
        if !self.is_leader() {
            return Vec::new();
        }
        let (own, progress, base) = (self.replica(), self.group.progress(), self.group.base());
        let others = progress.iter().filter(|&(&replica, _)| replica != own);
        let mut followers: Vec<Follower> = others
            .map(|(&replica, progress)| Follower {
                replica,
                matched: progress.matched,
                is_active: progress.recent_active,
                has_base: progress.matched >= base,
            })
            .collect();
        followers.sort_unstable_by_key(|follower| follower.replica);
        followers
    }

    /// Whether its store has reached that of a leader since the replica was opened.
    pub fn has_caught_up(&self) -> bool {
        self.catch_up.is_done() || self.is_alone()
    }

    /// Whether it votes, and its store is complete as of some entry.
    pub fn was_complete(&self) -> bool {
        self.applied.index > 0
            && !self.group.is_loading
            && !self.members().learners.contains(&self.replica())
    }

    /// Bytes of memory of the applied entries, which are kept for followers, and of received ones that are not applied.
    pub fn kept_log_bytes(&self) -> usize {
        let log = self.group.log();
        // The entries of a leader count as its uncommitted writes.
        let unapplied =
            (!self.has_uncommitted()).then(|| log.unapplied().map(|entry| entry.data.len()).sum());
        log.kept_bytes() + unapplied.unwrap_or(0)
    }

    /// Bytes of memory of the applied entries alone.
    pub fn applied_log_bytes(&self) -> usize {
        self.group.log().kept_bytes()
    }

    /// Sets the memory that applied entries may take.
    pub fn set_log_budget(&mut self, budget: LogBudget) {
        self.group.log_mut().set_budget(budget);
    }

    /// Removes the next applied entry that each of these followers lacks, so that they are sent a snapshot.
    pub fn leave_behind(&mut self, is_meant: impl Fn(u64) -> bool) {
        for follower in self.followers().iter().filter(|it| is_meant(it.replica)) {
            self.group.log_mut().remove_up_to(follower.matched + 1);
            self.forget_backlog(follower.matched + 1);
        }
    }

    /// Stops leading, and undoes the uncommitted writes.
    pub fn step_down(&mut self) {
        self.group.step_down();
        self.undo_if_deposed();
    }

    /// Advances raft's clock by one tick. `now`: the monotonic clock. `tick_nanos`: the length of ticks, a tenth of the
    /// election timeout.
    pub fn tick(&mut self, now: u64, tick_nanos: u64) {
        self.group.set_time(now);
        if !self.group.leads_alone() {
            self.limit_backlog();
            self.group.tick(tick_nanos);
            if self.is_leader() && self.has_earlier_terms() {
                self.catch_up.on_leading();
            }
            self.undo_if_deposed();
        }
    }

    /// Excuses the silence of a busy node during the next tick: its followers do not approach an election, and its
    /// leaders count it as active.
    pub fn on_busy(&mut self, node: u32) {
        self.group.on_busy(node);
    }

    /// Before a tick: the process of a node seems to have ended. Its followers do not wait for their timeout.
    pub fn on_process_ended(&mut self, node: u32) {
        self.group.on_process_ended(node);
    }

    /// Processes a raft message from the node `from`. `now`: the monotonic clock, read after the message has arrived.
    ///
    /// # Errors
    /// The message is invalid or not meant for this replica, and was dropped.
    pub fn step(&mut self, now: u64, message: Message, from: u32) -> Result<(), Rejection> {
        self.group.set_time(now);
        match self.group.check(&message, from) {
            Err(Rejection::MissingEntry) if message.get_msg_type() == MessageType::MsgHeartbeat => {
                self.group.reject_missing_entry(message);
                self.undo_if_deposed();
                return Ok(());
            }
            Err(Rejection::MissingEntry) => {
                self.pad_log_for(&message);
                return Err(Rejection::MissingEntry);
            }
            Err(Rejection::Committed) => {
                self.group.reject_diverged(message);
                self.undo_if_deposed();
                return Err(Rejection::Committed);
            }
            checked => checked?,
        }
        if self.group.delays_snapshot(&message, self.applied.index) {
            return Ok(());
        }
        if !self.has_valid_changes(&message) {
            return Err(Rejection::Changes);
        }
        // Raft only acknowledges a snapshot of committed entries. The first acknowledgement may have been lost.
        if message.get_msg_type() == MessageType::MsgSnapshot
            && message.get_snapshot().get_metadata().index > self.hard_state().commit
            && !self.is_staged(&message)
        {
            return Err(Rejection::Snapshot);
        }
        if matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat
        ) {
            self.catch_up.on_message(message.commit, self.applied.index);
        }
        self.group.step(message);
        self.undo_if_deposed();
        Ok(())
    }

    /// Extends a leader's log by entries without changes, if a response shows that its sender has committed more: that
    /// replica has diverged, and needs a snapshot that ends later.
    fn pad_log_for(&mut self, response: &Message) {
        let missing = response.commit.saturating_sub(self.last_index());
        if missing == 0 || self.has_open_entry() {
            return;
        }
        let entry = Bytes::copy_from_slice(&uncommitted::stamp(self.applied.at_ms));
        let entries = vec![entry; missing.min(PADDING_MAX) as usize];
        if self.group.propose(&entries).is_some() {
            log::error!(
                "shard {}: replica {} has committed entries that this leader lacks: acknowledged writes are lost",
                shard_name(self.number),
                ReplicaId(response.from),
            );
        }
    }

    /// Whether a snapshot that ends at `at` may be written beside the log: it does not contradict a committed entry,
    /// and no other one is being loaded.
    pub fn accepts_snapshot(&self, at: AppliedState) -> bool {
        !self.group.is_loading && self.group.accepts_snapshot(at)
    }

    /// The node `from` offers a snapshot that ends at `at`. A replica that has diverged asks for a later one.
    pub fn on_snapshot_offered(&mut self, at: AppliedState, from: u32) {
        self.group.on_snapshot_offered(at, from);
    }

    /// Whether a snapshot has replaced committed entries that the leader lacks, since the last call.
    pub fn take_reverted(&mut self) -> bool {
        self.group.take_reverted()
    }

    /// Index of the first entry that is known to have the term of the last one.
    pub fn last_term_start(&self) -> u64 {
        self.group.log().last_term_start()
    }

    /// Term of the last entry of the log.
    pub fn last_term(&self) -> u64 {
        self.group.last_term()
    }

    /// Whether the entries of a message can be applied once they are committed. Membership changes were checked when
    /// they were decoded. An entry in fragments is checked when its last one arrives.
    fn has_valid_changes(&mut self, message: &Message) -> bool {
        let (mut joiner, entries) = (Joiner::default(), message.get_entries());
        // Joined once, when the last fragment arrives: each message has only a few of them.
        let mut kinds = entries.iter().map(Fragment::of);
        if kinds.find(|kind| *kind != Fragment::Middle) == Some(Fragment::Last) {
            let Some(before) = self.group.fragments_before(message) else {
                return true;
            };
            before.into_iter().for_each(|entry| drop(joiner.add(entry)));
        }
        let mut complete = entries.iter().filter_map(|entry| joiner.add(entry.clone()));
        complete.all(|entry| {
            entry.get_entry_type() != EntryType::EntryNormal
                || section::check_body(&entry.data)
                    .map(|has_loan| self.must_sync |= has_loan)
                    .is_ok()
        })
    }

    /// Whether there are messages for other replicas.
    pub fn has_messages(&self) -> bool {
        self.group.has_messages()
    }

    /// Whether this replica leads others, and has not sent them the commit of the entry `index`.
    #[inline]
    pub fn is_unannounced(&self, index: u64) -> bool {
        self.group.is_unannounced(index)
    }

    /// Sends the followers each commit up to `index`, without waiting for an append or a heartbeat.
    pub fn announce(&mut self, index: u64) {
        self.group.announce(index);
    }

    /// Takes the messages for other replicas, in order.
    pub fn take_outbox(&mut self) -> Vec<Message> {
        self.group.take_outbox()
    }

    /// Starts the first election of a group at once. Has no effect if the group has meanwhile found a leader, or has
    /// replaced this replica.
    pub fn campaign(&mut self) {
        self.group.campaign();
    }

    /// Grants votes at once instead of after an election timeout. Only for a replica that was bootstrapped just now: it
    /// has made no promise to a leader yet.
    pub fn end_vote_delay(&mut self) {
        self.group.end_vote_delay();
    }

    /// Starts to transfer the leadership to another replica.
    pub fn transfer_leader(&mut self, to: u64) {
        self.group.transfer(to);
    }

    /// Whether a leadership transfer is in progress. Raft drops proposals meanwhile.
    pub fn is_transferring(&self) -> bool {
        self.group.is_transferring()
    }

    /// Reports that messages to a replica may have been lost.
    pub fn report_unreachable(&mut self, replica: u64) {
        self.group.report_unreachable(replica);
    }

    /// Whether this replica may answer linearizable reads: its store contains every write that was acknowledged until
    /// the clocks were read. They must have been read after the request had arrived.
    pub fn can_read(&self, clocks: Clocks) -> bool {
        self.group.can_read(self.applied.term, clocks)
    }

    /// Starts to renew the lease that [`can_read`](Self::can_read) depends on, if necessary; returns whether it did.
    pub fn renew_lease(&mut self, clocks: Clocks) -> bool {
        self.group.renew_lease(clocks)
    }

    /// Proposes a membership change, unless another one is pending.
    pub fn change_members(&mut self, change: &Change) {
        self.group.propose_change(change.to_conf_change());
    }

    /// Whether the data of replicas that have left the group may be deleted. It may if a majority of the members has
    /// persisted that the last membership change is committed. Otherwise this proposes the entry that achieves it, with
    /// the timestamp `at_ms`, and the caller asks again later.
    ///
    /// An entry proposed after the change comes with the leader's commit index and is persisted in the same record. A
    /// replica without such an entry may find after a crash that it has the change, but not whether it is committed. To
    /// decide that, it needs a majority of the former members, whose data must exist until then. (A change takes effect
    /// here when it is applied, and not when it is appended as in the Raft paper, section 6.)
    pub fn confirm_members(&mut self) -> bool {
        let (term, last) = (self.hard_state().term, self.last_index());
        let begun = self.confirming.take();
        let begun = begun.filter(|(members, at, _)| members == self.members() && *at == term);
        let (_, _, index) = *self
            .confirming
            .insert(begun.unwrap_or_else(|| (self.group.members().clone(), term, last + 1)));
        if last < index {
            self.record_time(self.applied.at_ms);
        }
        self.applied.index >= index
    }

    /// Whether the whole log is committed and applied, and its last entry is of the current term. A leader then has all
    /// that was ever committed.
    pub fn is_fully_applied(&self) -> bool {
        self.applied.index == self.last_index() && self.applied.term == self.hard_state().term
    }

    /// Committed entries after `index` that are still in memory, about `bytes_max` bytes of them.
    pub fn entries_after(&self, index: u64, bytes_max: usize) -> Vec<RaftEntry> {
        self.group.entries_after(index, bytes_max)
    }

    /// Timestamp and encoded changes of an entry of the log; `None` if it has no changes.
    pub fn changes_of<'e>(&self, entry: &'e RaftEntry) -> Option<(u64, &'e [u8])> {
        let is_normal = entry.get_entry_type() == EntryType::EntryNormal;
        section::body(&entry.data).ok()?.filter(|_| is_normal)
    }

    /// Followers that have come to need a snapshot since the last call.
    pub fn take_snapshot_requests(&mut self) -> Vec<u64> {
        let mut requests = self.group.log_mut().take_snapshot_requests();
        // A feed may have brought the follower up to the entries in memory since raft's request.
        requests.retain(|&replica| self.group.lags_behind_memory(replica));
        requests.into_iter().collect()
    }

    /// To be called when a snapshot of the current store is taken for a follower. Keeps the entries after it in memory
    /// for that follower.
    pub fn begin_snapshot_send(&mut self, replica: u64) {
        let receiver = (replica, self.applied.index);
        self.group.log_mut().set_receiver(Some(receiver));
    }

    /// Whether the log continues a snapshot that ends at `index`. Otherwise a follower cannot use it.
    pub fn continues(&self, index: u64) -> bool {
        self.group.log().continues(index)
    }

    /// Reports that a follower has a complete snapshot, which ends at `at`, when the group had these members. Raft then
    /// has the follower install it.
    pub fn on_snapshot_staged(&mut self, replica: u64, at: AppliedState, members: Members) {
        let staged = Staged {
            replica,
            at,
            members,
        };
        self.group.log_mut().set_staged(Some(staged));
    }

    /// Asks a replica whether it has installed its staged snapshot. If not, Raft refers to that again.
    pub fn probe_snapshot(&mut self, replica: u64) {
        self.group.probe_snapshot(replica);
    }

    /// Ends the transfer of a snapshot, which the follower has installed or will never install.
    pub fn end_snapshot_send(&mut self) {
        self.group.log_mut().set_receiver(None);
        self.group.log_mut().set_staged(None);
    }

    /// Stages a complete snapshot of the leader, which is persisted. Raft installs it when the leader refers to it.
    pub fn stage(&mut self, snapshot: Received) {
        let replaced = self.staged.replace(snapshot);
        self.unused_snapshot = self
            .unused_snapshot
            .max(replaced.map(|it| it.applied().index));
    }

    /// Whether the store has reached a staged snapshot that was never installed, since the last call. The next start
    /// would load its file, which after a loss of committed entries may be of another history.
    pub fn take_unused_snapshot(&mut self) -> bool {
        let applied = self.applied.index;
        let staged = self.staged.take_if(|it| it.applied().index <= applied);
        let is_passed = staged.is_some();
        if let Some(Received::Loaded(recovery)) = staged {
            self.replaced = Some(recovery.into_store().0.clear());
        }
        self.unused_snapshot.take_if(|it| *it <= applied).is_some() || is_passed
    }

    /// Whether this node has no data of the shard, and no snapshot that Raft may install.
    pub fn needs_no_file(&self) -> bool {
        self.is_absent() && self.staged.is_none()
    }

    /// Whether the snapshot that a message refers to is staged.
    fn is_staged(&self, message: &Message) -> bool {
        let metadata = message.get_snapshot().get_metadata();
        let staged = self.staged.as_ref().map(Received::applied);
        staged.is_some_and(|at| (at.index, at.term) == (metadata.index, metadata.term))
    }

    /// Replaces the store by the staged snapshot. Raft has replaced the log already.
    pub(super) fn install_snapshot(&mut self) {
        let staged = self.staged.take();
        let staged = staged.expect("raft receives no message about another snapshot");
        assert!(
            self.uncommitted.is_empty(),
            "a follower has undone its own writes"
        );
        self.replaced = Some(self.store.clear());
        self.group.is_loading = matches!(staged, Received::InFile(_));
        (self.store, self.applied) = match staged {
            Received::Loaded(recovery) => recovery.into_store(),
            Received::InFile(applied) => (Databases::new(self.store.seed()), applied),
        };
        failpoint::reach(Point::SnapshotInstalled);

        self.advance_expiry();
    }

    /// Whether the store waits for the file of the installed snapshot. No entry is applied meanwhile, and nothing may
    /// be read.
    pub fn is_loading(&self) -> bool {
        self.group.is_loading
    }

    /// Whether the store waits for a snapshot's file, or will when the staged snapshot is installed.
    pub fn awaits_file(&self) -> bool {
        self.group.is_loading || matches!(self.staged, Some(Received::InFile(_)))
    }

    /// Replaces the empty store by the contents of the installed snapshot's file.
    pub fn on_loaded(&mut self, snapshot: Recovery) {
        assert!(
            self.group.is_loading && snapshot.applied() == self.applied,
            "the snapshot is the awaited one"
        );
        (self.store, self.group.is_loading) = (snapshot.into_store().0, false);
        self.advance_expiry();
    }

    /// Takes the former contents of the store, if a snapshot has replaced them since the last call.
    pub fn take_replaced(&mut self) -> Option<DeferredFree> {
        self.replaced.take()
    }
}
