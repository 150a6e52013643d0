//! The shards as replicas of Raft groups, addressed by shard number.

use raft::eraftpb::Message;

use crate::command::session::RequestId;
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::shard::feeding::ReadEntries;
use crate::shard::members::Change;
use crate::shard::meta::Part;
use crate::shard::peer::check::Rejection;
use crate::shard::recovery::Recovery;
use crate::shard::state::Clocks;
use crate::store::HashSeed;
use crate::store::Taker;
use crate::store::database::DeferredFree;
use crate::store::databases::Databases;
use crate::testing::buggify::{self, Size};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::META;

use super::Keyspace;

/// Entries that one slice of a snapshot visits.
const SLICE_ENTRIES: usize = 250;
/// Bytes of a snapshot block before compression.
const BLOCK_BYTES: usize = 256 << 10;
/// Bytes in a block of a scan, or up to one entry more.
const SCAN_BLOCK_BYTES: usize = 16 << 10;
/// Slices that a scan takes in one turn until it has a block. Keys without its prefix cost little.
const SCAN_SLICES_MAX: usize = 4;

/// How the reply to a numbered request is kept. By default it waits for the next entry.
#[derive(Debug, Clone, Copy, Default)]
pub struct Keeping {
    /// Whether an entry is opened for it.
    pub is_due: bool,
    /// Whether it may depend on uncommitted writes.
    pub is_latest: bool,
}

impl Keyspace {
    /// The meta shard, if the node belongs to a cluster.
    pub fn meta(&self) -> Option<&Shard> {
        self.shards().last().filter(|shard| shard.number() == META)
    }

    /// The numbers of all shards.
    pub fn numbers(&self) -> Vec<u16> {
        self.shards().iter().map(Shard::number).collect()
    }

    /// The shards that this node holds a replica of.
    pub fn replicas(&self) -> impl Iterator<Item = &Shard> {
        self.shards().iter().filter(|shard| !shard.is_absent())
    }

    fn replica(&self, number: u16) -> Option<&Shard> {
        self.shards().get(self.index_of(number))
    }

    /// Index of the last entry of a shard that is applied on this node.
    pub fn applied(&self, number: u16) -> u64 {
        let replica = self.replica(number);
        replica.map_or(0, |shard| shard.applied().index)
    }

    /// Whether this node holds no replica of a shard.
    pub fn is_absent(&self, number: u16) -> bool {
        self.replica(number).is_none_or(Shard::is_absent)
    }

    /// The term of a shard that this node's replica is in.
    pub fn term(&self, number: u16) -> u64 {
        let replica = self.replica(number);
        replica.map_or(0, |shard| shard.hard_state().term)
    }

    /// Whether this node's replica leads a shard.
    pub fn is_leader(&self, number: u16) -> bool {
        self.replica(number).is_some_and(Shard::is_leader)
    }

    /// Whether this node's replica leads a shard and has applied the entries of all earlier leaders.
    pub fn can_execute(&self, number: u16) -> bool {
        let replica = self.replica(number);
        replica.is_some_and(|shard| shard.is_leader() && shard.has_earlier_terms())
    }

    /// Whether this node is transferring the leadership of a shard.
    pub fn is_transferring(&self, number: u16) -> bool {
        self.replica(number).is_some_and(Shard::is_transferring)
    }

    /// The replica that leads a shard, as far as this node's replica knows.
    pub fn leader(&self, number: u16) -> Option<u64> {
        // A replica without members has no election timer: if its copy is given up, it keeps a leader for ever.
        self.replica(number).filter(|it| !it.is_absent())?.leader()
    }

    /// All replicas of a shard, as far as this node's replica knows.
    pub fn members(&self, number: u16) -> Vec<u64> {
        let replica = self.replica(number);
        replica.map_or_else(Vec::new, |shard| shard.members().all())
    }

    /// Whether this node's replica of a shard has this id.
    pub fn has_replica(&self, number: u16, id: u64) -> bool {
        let replica = self.replica(number);
        replica.is_some_and(|shard| shard.replica() == id)
    }

    /// Processes a Raft message from node `from` to this node's replica of a shard. `now` must have been read after its
    /// arrival.
    ///
    /// # Errors
    /// The message is not valid in the present state of the replica, or there is no such shard.
    pub fn step(
        &mut self,
        now: Nanos,
        number: u16,
        message: Message,
        from: u32,
    ) -> Result<(), Rejection> {
        let index = self.index_of(number);
        if index >= self.shards().len() {
            return Err(Rejection::Receiver);
        }
        let entry_bytes: usize = message.entries.iter().map(|it| it.data.len()).sum();
        self.writes.received += entry_bytes as u64;
        self.shard_mut(number).step(now, message, from)?;
        self.mark_dirty(index);
        Ok(())
    }

    /// Proposes time stamps in the shards whose expired keys wait for one. Returns whether there were any.
    pub fn propose_timestamp(&mut self, at_ms: u64) -> bool {
        let mut has_proposed = false;
        for index in 0..self.shards.len() {
            if self.shards[index].propose_timestamp(at_ms) {
                self.mark_dirty(index);
                has_proposed = true;
            }
        }
        has_proposed
    }

    /// Proposes a time stamp in the first shard. When a node starts, the latest one of all shards counts.
    pub fn record_time(&mut self, at_ms: u64) {
        if self.shards[0].record_time(at_ms) {
            self.mark_dirty(0);
        }
    }

    /// Advances Raft's clock by one tick of this length in all shards.
    pub fn tick(&mut self, clocks: Clocks, tick_nanos: Nanos) {
        for index in 0..self.shards.len() {
            let was_read = std::mem::take(&mut self.was_read[index]);
            let shard = &mut self.shards[index];
            if was_read {
                shard.renew_lease(clocks);
            }
            shard.tick(clocks.now, tick_nanos);
            if shard.has_ready() {
                self.mark_dirty(index);
            }
        }
    }

    /// Whether this node may answer a read of a shard from its own store. The clocks must have been read after the
    /// request had arrived. If not, the lease is renewed.
    #[inline]
    pub fn can_read(&mut self, number: u16, clocks: Clocks) -> bool {
        let index = self.index_of(number);
        self.was_read[index] = true;
        let shard = &mut self.shards[index];
        if shard.can_read(clocks) {
            return true;
        }
        if shard.renew_lease(clocks) {
            self.mark_dirty(index);
        }
        false
    }

    /// Passes the shard and each message for other replicas to `send`, which returns false if it drops the message.
    pub fn send_messages(&mut self, mut send: impl FnMut(u16, &Message) -> bool) {
        let mut outboxes = std::mem::take(&mut self.outboxes);
        for index in outboxes.drain(..) {
            let number = self.shards[index].number();
            for message in &self.shards[index].take_outbox() {
                if !send(number, message) {
                    self.report_unreachable(number, message.to);
                }
            }
        }
        self.outboxes = outboxes;
    }

    /// Sends a replica the next entries that were read for it: see [`Shard::feed`](crate::shard::Shard::feed).
    pub fn feed(&mut self, number: u16, to: u64, read: &mut ReadEntries) -> Option<(u64, usize)> {
        let index = self.index_of(number);
        let append = self.shards[index].feed(to, read)?;
        self.outboxes.push(index);
        Some(append)
    }

    /// Replicas that need a snapshot of a shard that this node leads, since the last call: shard and replica id.
    pub fn take_snapshot_requests(&mut self) -> Vec<(u16, u64)> {
        let mut requests = Vec::new();
        for shard in self.shards.iter_mut().filter(|shard| shard.is_leader()) {
            let number = shard.number();
            let wanted = shard.take_snapshot_requests();
            requests.extend(wanted.into_iter().map(|to| (number, to)));
        }
        requests
    }

    /// Starts a snapshot of the committed state of a shard. Returns its description.
    pub fn begin_snapshot(&mut self, number: u16) -> Part {
        let shard = self.shard_mut(number);
        shard.store_mut().begin_snapshot();
        shard.part()
    }

    /// On the leader of a shard: keeps the reply to a numbered request.
    #[inline]
    pub fn keep_reply(
        &mut self,
        number: u16,
        id: RequestId,
        reply: &[u8],
        at_ms: u64,
        Keeping { is_due, is_latest }: Keeping,
    ) {
        self.write(self.index_of(number), at_ms, |shard, at| {
            if is_due {
                shard.open_entry(at);
            }
            let is_settled = !(is_latest && shard.has_open_entry());
            shard.sessions_mut().keep(id, reply, is_settled, at_ms);
        });
    }

    /// Lets old replies of client sessions expire in all shards.
    pub fn expire_sessions(&mut self, at_ms: u64) {
        for shard in &mut self.shards {
            shard.store_mut().sessions_mut().expire(at_ms);
        }
    }

    /// Starts a snapshot of the keys of one database in a shard that begin with `prefix`. Returns the index of the last
    /// applied entry. Its blocks follow from [`next_scan_block`](Self::next_scan_block).
    pub fn begin_scan(&mut self, number: u16, db: u8, prefix: &[u8]) -> u64 {
        let shard = self.shard_mut(number);
        shard.store_mut().begin_scan(db, prefix);
        shard.applied().index
    }

    /// The next short block of a scan, if one is complete, and whether it is the last one.
    pub fn next_scan_block(&mut self, number: u16) -> (Vec<Vec<u8>>, bool) {
        let store = self.shard_mut(number).store_mut();
        let has_block = |store: &Databases| store.snapshot_bytes(Taker::Query) >= SCAN_BLOCK_BYTES;
        let mut is_gathered = false;
        for _ in 0..SCAN_SLICES_MAX {
            if is_gathered || has_block(store) {
                break;
            }
            is_gathered = store.advance_snapshot(Taker::Query, SLICE_ENTRIES);
        }
        // A block may cost a job on another thread, so the few keys of a rare prefix are collected first.
        if !is_gathered && !has_block(store) {
            return (Vec::new(), false);
        }
        let block = store.take_snapshot_block(Taker::Query, SCAN_BLOCK_BYTES);
        let is_last = !store.is_snapshotting(Taker::Query);
        if is_last {
            let freed = store.take_deferred_free();
            self.defer_free(freed);
        }
        (vec![block], is_last)
    }

    /// Whether a taker cannot begin a snapshot of a shard: it has one in progress, or one is being loaded.
    pub fn is_snapshotting(&self, number: u16, taker: Taker) -> bool {
        let replica = self.replica(number);
        replica.is_some_and(|shard| shard.store().is_snapshotting(taker) || shard.is_loading())
    }

    /// The next blocks of a snapshot, and whether they are the last ones. Visits a bounded number of entries, so that
    /// commands are served in between.
    pub fn next_snapshot_blocks(&mut self, number: u16) -> (Vec<Vec<u8>>, bool) {
        let store = self.shard_mut(number).store_mut();
        let is_done = store.advance_snapshot(
            Taker::Saver,
            buggify::size(Size::SnapshotSlice, SLICE_ENTRIES),
        );
        let mut blocks = store.take_session_blocks();
        let block_bytes = buggify::size(Size::SnapshotBlock, BLOCK_BYTES);
        while store.snapshot_bytes(Taker::Saver) >= block_bytes
            || is_done && store.snapshot_bytes(Taker::Saver) > 0
        {
            blocks.push(store.take_snapshot_block(Taker::Saver, block_bytes));
        }
        if is_done {
            let freed = store.take_deferred_free();
            self.defer_free(freed);
        }
        (blocks, is_done)
    }

    /// Whether the snapshot or scan of a shard has failed for lack of memory. Its reader has to abandon it.
    pub fn has_snapshot_failed(&self, number: u16, taker: Taker) -> bool {
        self.shard(number).store().has_snapshot_failed(taker)
    }

    /// Ends a snapshot of a shard that is not complete.
    pub fn abandon_snapshot(&mut self, number: u16, taker: Taker) {
        let store = self.shard_mut(number).store_mut();
        store.abandon_snapshot(taker);
        let freed = store.take_deferred_free();
        self.defer_free(freed);
    }

    /// Removes this node's replica of a shard and leaves a tombstone. Returns what it held.
    pub fn remove_replica(&mut self, number: u16, seed: HashSeed) -> DeferredFree {
        let shard = self.shard_mut(number);
        let (applied, state) = (shard.applied(), shard.hard_state());
        shard.undo_all();
        let held = shard.store_mut().clear();
        failpoint::reach(Point::ReplicaRemoved);
        let tombstone = Recovery::tombstone(number, applied, state, seed).finish();
        self.install(number, tombstone);
        held
    }

    /// Creates an empty replica with this id, which waits for the log or a snapshot from its leader.
    pub fn create_replica(&mut self, number: u16, id: u64, seed: HashSeed) {
        let shard = self.shard_mut(number);
        let joining = Recovery::joining(number, id, seed);
        let joining = joining.with_hard_state(shard.hard_state(), shard.replica());
        failpoint::reach(Point::ReplicaCreated);
        self.install(number, joining.finish());
    }

    fn install(&mut self, number: u16, shard: Shard) {
        let index = self.index_of(number);

        self.shards[index] = shard;
        self.mark_dirty(index);
    }

    /// Proposes a change of the members of a shard's group.
    pub fn change_members(&mut self, number: u16, change: &Change) {
        self.shard_mut(number).change_members(change);
        self.mark_dirty(self.index_of(number));
    }

    /// Whether replicas that no longer belong to a shard's group [may be removed](Shard::confirm_members).
    pub fn confirm_members(&mut self, number: u16) -> bool {
        let is_confirmed = self.shard_mut(number).confirm_members();
        self.mark_dirty(self.index_of(number));
        is_confirmed
    }

    /// Reports to Raft that messages to a replica may have been lost.
    pub fn report_unreachable(&mut self, number: u16, replica: u64) {
        self.shard_mut(number).report_unreachable(replica);
    }

    /// Starts an election in a shard that was bootstrapped just now.
    pub fn campaign(&mut self, number: u16) {
        self.shard_mut(number).campaign();
        self.mark_dirty(self.index_of(number));
    }

    /// Gives up the leadership of a shard.
    pub fn step_down(&mut self, number: u16) {
        self.shard_mut(number).step_down();
        self.mark_dirty(self.index_of(number));
    }

    /// Gives a shard the snapshot that it has [waited for](Shard::is_loading).
    pub fn on_loaded(&mut self, number: u16, snapshot: Recovery) {
        self.shard_mut(number).on_loaded(snapshot);
        self.committed.push(self.index_of(number));
    }

    /// The next committed entry of a shard need not wait any longer.
    pub fn resume_applying(&mut self, number: u16) {
        self.committed.push(self.index_of(number));
    }

    /// Transfers the leadership of a shard to another replica.
    pub fn transfer_leader(&mut self, number: u16, to: u64) {
        self.shard_mut(number).transfer_leader(to);
        self.mark_dirty(self.index_of(number));
    }
}
