//! Progress of the shards: from proposed changes over the log record that all shards share to committed entries.

use crate::command::ranges::MAIN;
use crate::engine::shard_sets::PerShard;
use crate::shard::recovery::AfterChange;
use crate::shard::section::{self, HardState, RecordBuffer};
use crate::shard::state::Ready;
use crate::shard::{ProposedEntries, Shard};
use crate::topology::map::META;

use super::{KeyChanges, Keyspace};

impl Keyspace {
    /// Upper bound of the log record that holds everything executed since the last batch, in bytes.
    pub fn record_bytes_max(&self) -> usize {
        let open = self.writes.open.iter();
        open.map(|index| self.shards[index].record_bytes_max())
            .sum()
    }

    /// The next shard whose writes since the last batch were all undone, each once.
    pub fn take_undone(&mut self) -> Option<usize> {
        self.writes
            .open
            .take_if(|index| !self.shards[index].has_open_entry())
            .next()
    }

    /// Shards with writes since the last batch. The caller [proposes](Self::propose) or [undoes](Self::undo_open) those
    /// of each.
    #[inline(always)]
    pub fn close_batch(&mut self) -> PerShard<usize> {
        self.begin_unit();
        self.writes.open.take_if(|_| true).collect()
    }

    /// See [`Shard::propose`](crate::shard::Shard::propose).
    pub fn propose(&mut self, index: usize) -> Option<ProposedEntries> {
        self.mark_dirty(index);
        self.shards[index].propose()
    }

    /// Undoes the writes to a shard since the last batch.
    pub fn undo_open(&mut self, index: usize) {
        self.shards[index].undo_open();
    }

    /// Whether Raft may have work in a shard, such as the renewal of a lease.
    pub fn has_ready(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Whether a shard may have anything to propose, to process or to apply.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.writes.open.is_empty()
            || self.has_ready()
            || self.has_committed()
            || !self.installed.is_empty()
    }

    /// Whether a shard has committed entries that are not applied.
    pub fn has_committed(&self) -> bool {
        !self.committed.is_empty()
    }

    /// Notes that Raft may have work in a shard.
    pub fn mark_dirty(&mut self, index: usize) {
        self.dirty.add(index);
    }

    /// Processes what Raft has ready in the marked shards. What must be persisted is appended to `record`, which has
    /// this number. Returns true if there was anything.
    pub fn process_ready(
        &mut self,
        mut record: Option<&mut dyn RecordBuffer>,
        number: u64,
    ) -> bool {
        let mut has_processed = false;
        for index in self.dirty.take_if(|_| true) {
            let shard = &mut self.shards[index];
            if !shard.has_ready() {
                continue;
            }
            has_processed = true;
            let record: Option<&mut dyn RecordBuffer> = match &mut record {
                Some(record) => Some(&mut **record),
                None => None,
            };
            let is_lending = shard.has_loan_ready() && shard.number() != MAIN;
            let ready = shard.process_ready(record, number);
            if ready != Ready::Nothing {
                self.record.is_of_lenders =
                    is_lending && (self.record.is_of_lenders || self.record.open.is_empty());
                self.record.open.push(index);
                self.record.open_state[index] = shard.hard_state();
            }
            self.record.must_sync |= match ready {
                Ready::Nothing => false,
                // Nodes delete replicas because of the cluster map, so it must never go back.
                Ready::Written => shard.number() == META,
                Ready::Synced | Ready::SnapshotInstalled(_) => true,
            };
            if let Ready::SnapshotInstalled(last_index) = ready {
                let (number, replaced) = (shard.number(), shard.take_replaced());
                self.installed.push((number, last_index));
                self.removed.waiting.extend(replaced);
            }
            if shard.next_committed().is_some() {
                self.committed.push(index);
            }
            if shard.has_messages() {
                self.outboxes.push(index);
            }
        }
        has_processed
    }

    /// The open record is handed to the log. Returns the last log index of each shard with data in it, by number.
    pub fn begin_write(&mut self) -> PerShard<(u16, u64)> {
        let record = &mut self.record;
        assert!(record.writing.is_empty(), "one record is written at a time");
        std::mem::swap(&mut record.open, &mut record.writing);
        record.writing.sort_unstable();
        record.writing.dedup();
        for &index in &record.writing {
            record.written_state[index] = record.open_state[index];
        }
        let last_index = |&index: &usize| {
            let shard = &self.shards[index];
            (shard.number(), shard.last_index())
        };
        self.record.writing.iter().map(last_index).collect()
    }

    /// As [`begin_write`](Self::begin_write) for the first record after a start, which holds data of every shard.
    pub fn begin_first_write(&mut self) -> Vec<(u16, u64)> {
        self.record.open = (0..self.shards.len()).collect();
        self.begin_write().into_vec()
    }

    /// The records up to this number are durable.
    pub fn on_persisted(&mut self, number: u64) {
        let mut written = std::mem::take(&mut self.record.writing);
        for index in written.drain(..) {
            self.shards[index].on_persisted(number);
            if self.shards[index].has_messages() {
                self.outboxes.push(index);
            }
            self.mark_dirty(index);
        }
        self.record.writing = written;
    }

    /// Whether each shard in the open record has a lock or a return.
    pub fn is_record_of_lenders(&self) -> bool {
        self.record.is_of_lenders && !self.record.open.is_empty()
    }

    /// Whether the open record is synced whatever `--sync` is. Resets the flag.
    pub fn take_must_sync(&mut self) -> bool {
        std::mem::take(&mut self.record.must_sync)
    }

    /// Hard states of all replicas that belong to a group, as sections of a record that stands after the records that
    /// were handed to the log and before the open one.
    pub fn hard_states(&self) -> Vec<u8> {
        let mut record = Vec::new();
        let all = self.shards.iter().zip(&self.record.written_state);
        for (shard, &written) in all.filter(|(shard, _)| !shard.is_alone()) {
            // The committed entries may not be in the log yet.
            let state = HardState {
                commit: 0,
                ..written
            };
            section::begin(&mut record, shard.number(), state, 0);
        }
        record
    }

    /// Replaces a shard; its initial state is part of the open record.
    pub fn replace(&mut self, number: u16, shard: Shard) {
        let index = self.index_of(number);
        self.record.open_state[index] = shard.hard_state();
        self.record.open.push(index);
        self.shards[index] = shard;
        self.mark_dirty(index);
    }

    /// Shards that were replaced by a snapshot since the last call, with the index of its last entry.
    pub fn take_installed(&mut self) -> Vec<(u16, u64)> {
        std::mem::take(&mut self.installed)
    }

    /// Shards whose store has reached a received snapshot without installing it, since the last call.
    pub fn take_unused_snapshots(&mut self) -> Vec<u16> {
        let mut numbers = Vec::new();
        for shard in &mut self.shards {
            if shard.take_unused_snapshot() {
                numbers.push(shard.number());
                self.removed.waiting.extend(shard.take_replaced());
            }
        }
        numbers
    }

    /// Indices of shards with committed entries that are not applied, since the last call.
    #[inline(always)]
    pub fn take_committed(&mut self) -> PerShard<usize> {
        self.committed.drain(..).collect()
    }

    /// Applies the next committed entry of a shard.
    #[inline(always)]
    pub fn apply_entry(
        &mut self,
        index: usize,
        changes: &mut KeyChanges,
        after_change: AfterChange<'_>,
    ) {
        let shard = &mut self.shards[index];
        // Only the leader reports changes.
        let is_reported = changes.recording && shard.is_leader();
        let recording = std::mem::replace(&mut changes.recording, is_reported);
        // A lookup counts only on the node that has executed its command.
        let (first, misses) = (changes.begin_fields(shard), changes.misses);
        shard.apply_entry(
            &mut |db, key, effect| changes.add(db, key, effect),
            after_change,
        );
        changes.end_fields(shard, first);
        (changes.recording, changes.misses) = (recording, misses);
    }

    /// All committed entries of a shard have been applied.
    pub fn finish_apply(&mut self, index: usize) {
        self.shards[index].advance_expiry();
    }

    /// Applies all committed entries, in a keyspace without an engine.
    pub fn apply_committed(&mut self) {
        for index in self.take_committed() {
            while self.shards[index].next_committed().is_some() {
                self.apply_entry(index, &mut KeyChanges::default(), &mut |_, _| {});
            }
            self.finish_apply(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::encode::Change;
    use crate::store::HashSeed;

    #[test]
    fn standalone_shards_have_no_messages_for_other_replicas() {
        let mut keyspace = Keyspace::new(4, HashSeed(1, 2));
        for number in 1..100 {
            keyspace.change(0, &Change::Flush, number, &mut KeyChanges::default());
            assert_eq!(*keyspace.close_batch(), [0]);
            assert!(keyspace.propose(0).is_some());
            let mut record = Vec::new();
            keyspace.process_ready(Some(&mut record), number);
            keyspace.begin_write();
            keyspace.on_persisted(number);
            keyspace.process_ready(Some(&mut record), number + 1);
            keyspace.apply_committed();
        }
        assert!(keyspace.outboxes.is_empty());
    }
}
