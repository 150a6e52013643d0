//! The keys of a transaction or script after its commands so far: a small store above the keyspace.

use std::collections::BTreeSet;

use crate::command::encode::Change;
use crate::command::op::{Action, Op};
use crate::config::DATABASES;
use crate::store::databases::Databases;
use crate::store::{Entry, HashSeed};
use crate::wire::reply::Reply;

/// A store that takes more memory is not kept for the next transaction.
const KEPT_BYTES_MAX: usize = 2 << 20;

/// See the module.
pub(super) struct Overlay {
    seed: HashSeed,
    pub(super) store: Databases,
    /// By database: keys that were copied into `store` or changed there.
    pub(super) keys: [BTreeSet<Box<[u8]>>; DATABASES as usize],
    /// By database: which one of the keyspace has its other keys; `None`: they were deleted.
    pub(super) below: [Option<u8>; DATABASES as usize],
}

impl Overlay {
    pub(super) fn new(seed: HashSeed) -> Overlay {
        Overlay {
            seed,
            store: Databases::new(seed),
            keys: Default::default(),
            below: std::array::from_fn(|db| Some(db as u8)),
        }
    }

    /// Discards all changes. The pages of the store remain: allocating them takes longer than most scripts.
    pub(super) fn reset(&mut self) {
        self.below = std::array::from_fn(|db| Some(db as u8));
        let mut unread = Vec::new();
        for (db, keys) in (0..)
            .zip(&mut self.keys)
            .filter(|(_, keys)| !keys.is_empty())
        {
            while let Some(key) = &keys.pop_last() {
                let (action, reply) = (Action::Del, &mut Reply::discarded(&mut unread));
                self.store.apply(&Op { db, key, action }, 0, reply);
            }
            drop(self.store.take_deferred_free());
        }
        debug_assert!(self.store.is_empty(), "all keys of the store are listed");
        if self.store.memory_bytes() > KEPT_BYTES_MAX {
            self.store = Databases::new(self.seed);
        }
    }

    /// The database of the keyspace that has this key; `None`: the key is here, or does not exist.
    pub(super) fn below(&self, db: u8, key: &[u8]) -> Option<u8> {
        let is_here = self.keys[usize::from(db)].contains(key);
        self.below[usize::from(db)].filter(|_| !is_here)
    }

    pub(super) fn change_all(&mut self, change: &Change<'_>) {
        match *change {
            Change::Flush => {
                *self = Overlay {
                    below: Default::default(),
                    ..Overlay::new(self.seed)
                };
            }
            Change::FlushDatabase(db) => {
                drop(self.store.clear_one(db));
                let db = usize::from(db);
                self.keys[db].clear();
                self.below[db] = None;
            }
            Change::SwapDatabases(one, other) => {
                self.store.swap(one, other);
                let (one, other) = (one.into(), other.into());
                self.keys.swap(one, other);
                self.below.swap(one, other);
            }
            Change::One(_) | Change::Reply(..) | Change::Transaction(_) => {}
        }
    }

    /// Applies an operation. `lookup` returns the entry of its key in a database of the keyspace.
    pub(super) fn apply<'k>(
        &mut self,
        op: &Op<'_>,
        lookup: impl FnOnce(u8) -> Option<Entry<'k>>,
        at_ms: u64,
        reply: &mut Reply<'_>,
    ) {
        if let Some(entry) = self.below(op.db, op.key).and_then(lookup) {
            self.store.copy_entry(op.db, op.key, entry, at_ms);
        }
        self.keys[usize::from(op.db)].insert(op.key.into());
        self.store.apply(op, at_ms, reply);
    }
}
