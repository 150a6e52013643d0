//! Sets of shards, by their index in the keyspace.

use std::ops::Range;

use smallvec::SmallVec;

use crate::shard::Shard;
use crate::shard::section::HardState;

/// An item for each shard of a batch or record. Most have one shard, which needs no allocation.
pub(super) type PerShard<T> = SmallVec<[T; 1]>;

/// Shards in the order in which they were added, each once.
pub(super) struct ShardSet {
    shards: Vec<usize>,
    is_member: Vec<bool>,
}

impl ShardSet {
    pub(super) fn empty(count: usize) -> ShardSet {
        ShardSet {
            shards: Vec::new(),
            is_member: vec![false; count],
        }
    }

    pub(super) fn all(count: usize) -> ShardSet {
        ShardSet {
            shards: (0..count).collect(),
            is_member: vec![true; count],
        }
    }

    #[inline]
    pub(super) fn add(&mut self, index: usize) {
        if !std::mem::replace(&mut self.is_member[index], true) {
            self.shards.push(index);
        }
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        self.shards.iter().copied()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Makes room for shards with these indices.
    pub(super) fn insert(&mut self, added: &Range<usize>) {
        shift(&mut self.shards, added);
        insert(&mut self.is_member, added);
    }

    /// The shards for which `is_taken` returns true. Each is removed when the iterator returns it.
    pub(super) fn take_if(
        &mut self,
        is_taken: impl Fn(usize) -> bool,
    ) -> impl Iterator<Item = usize> {
        let taken = self.shards.extract_if(.., move |index| is_taken(*index));
        taken.inspect(|&index| self.is_member[index] = false)
    }
}

/// Corrects indices after shards were inserted.
pub(super) fn shift<'i>(indices: impl IntoIterator<Item = &'i mut usize>, added: &Range<usize>) {
    indices
        .into_iter()
        .filter(|it| **it >= added.start)
        .for_each(|it| *it += added.len());
}

/// Inserts the default values of shards with these indices.
pub(super) fn insert<T: Default>(by_shard: &mut Vec<T>, added: &Range<usize>) {
    by_shard.splice(
        added.start..added.start,
        added.clone().map(|_| T::default()),
    );
}

/// What the open log record and the one that is being written hold of each shard.
pub(super) struct RecordProgress {
    /// Shards with data in the open record.
    pub(super) open: Vec<usize>,
    /// Shards with data in the record that is being written.
    pub(super) writing: Vec<usize>,
    /// By shard: the hard state after the open record.
    pub(super) open_state: Vec<HardState>,
    /// By shard: the hard state after the last record that was handed to the log.
    pub(super) written_state: Vec<HardState>,
    /// Whether the open record is synced whatever `--sync` is.
    pub(super) must_sync: bool,
    /// Whether each shard in it has a lock or a return.
    pub(super) is_of_lenders: bool,
}

impl RecordProgress {
    pub(super) fn new(shards: &[Shard]) -> RecordProgress {
        let states: Vec<HardState> = shards.iter().map(Shard::hard_state).collect();
        RecordProgress {
            open: Vec::new(),
            writing: Vec::new(),
            open_state: states.clone(),
            written_state: states,
            must_sync: false,
            is_of_lenders: false,
        }
    }
}
