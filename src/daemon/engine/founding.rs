//! The shard of a standalone node becomes the first replica of a cluster.

use crate::shard::members::Members;
use crate::shard::recovery::Recovery;
use crate::shard::section::RecordBuffer;
use crate::topology::map::META;

use super::Engine;

impl<T: Default + 'static> Engine<T> {
    /// Whether every write is committed and applied.
    pub fn can_found(&self) -> bool {
        let has_record = !self.record.open.is_empty() || self.record.writing.is_some();
        let is_idle = self.batches.is_empty() && !self.keyspace.has_open() && !has_record;
        is_idle && self.keyspace.shard(0).is_fully_applied()
    }

    /// Gives the only shard this replica id, and adds a meta shard that begins with `changes`, in one record.
    pub fn found(&mut self, replica: u64, changes: Vec<u8>) {
        assert!(
            self.can_found() && self.keyspace.numbers() == [0],
            "the node is standalone and idle"
        );
        self.keyspace
            .shard_mut(0)
            .continue_as(replica, self.record.open.bytes());
        self.keyspace.add_meta(self.hash_seed);
        let numbers = self.keyspace.numbers();
        self.batches.set_shards(numbers.len());
        self.snapshots.set_shards(&numbers, self.clock.now);
        let base = Recovery::bootstrap(replica, &Members::from_voters(&[replica]), changes);
        self.record.founding = Some(self.bootstrap_replica(META, &base));
    }

    /// Whether the record of [`found`](Self::found) is not durable yet. No other file may show a member meanwhile.
    pub fn is_founding(&self) -> bool {
        self.record
            .founding
            .is_some_and(|record| !self.is_persisted(record))
    }
}
