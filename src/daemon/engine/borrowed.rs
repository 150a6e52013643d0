//! The keys of other shards while a unit in `main` runs on their [images](crate::store::images).

use std::cell::{RefCell, RefMut};

use super::remote::Remote;
use crate::command::codec::Key;
use crate::command::loan::{Claim, Extent};
use crate::shard::Shard;

/// The index in the keyspace of the shard that holds all images. It follows that of `main`.
pub(super) const IMAGES: usize = 1;

/// What a run of a unit has lacked.
#[derive(Default)]
pub struct Missed {
    /// The keys that were not locked.
    pub claim: Claim,
    /// The first key. The names of later ones may follow from its absence.
    pub first: Option<Key>,
    /// The first key that the run before has lacked, unless this one has used it.
    pub unused: Option<Key>,
    /// Its calls on remote keys, and its selections.
    pub remote: Remote,
    /// Whether it has lacked the lenders' parts of a query on an index.
    pub lacks_parts: bool,
}

impl Missed {
    /// Whether the run has lacked nothing.
    pub fn is_empty(&self) -> bool {
        !self.lacks_keys() && !self.lacks_parts
    }

    /// Whether it needs another grant.
    pub fn lacks_keys(&self) -> bool {
        !self.claim.is_empty() || self.remote.has_missed()
    }
}

/// What the present unit has borrowed, and what it lacks.
pub struct Borrowed {
    pub(super) claim: Claim,
    pub(super) missed: RefCell<Missed>,
    /// This node's replica whose place the images have, and whether it is among the shards with open writes.
    pub(super) displaced: (Shard, bool),
}

impl Borrowed {
    /// Notes an access to a key of another shard. Unless that is borrowed, it seems absent and the unit runs again.
    #[cold]
    pub(super) fn access(&self, key: &[u8]) {
        let mut missed = self.missed.borrow_mut();
        missed.unused.take_if(|it| **it == *key);
        if !self.claim.keys.contains(key) {
            missed.first.get_or_insert_with(|| key.into());
            missed.claim.keys.insert(key.into());
        }
    }

    /// Notes that a command needs so much of all shards.
    pub fn require(&self, extent: Extent) {
        if extent > self.claim.extent {
            let mut missed = self.missed.borrow_mut();
            missed.claim.extent = missed.claim.extent.max(extent);
        }
    }

    /// What the unit has lacked so far.
    pub fn missed(&self) -> RefMut<'_, Missed> {
        self.missed.borrow_mut()
    }

    /// Whether the unit has lacked a key or an answer.
    pub fn has_missed(&self) -> bool {
        !self.missed.borrow().is_empty()
    }
}
