//! Units on borrowed keys. The interpreter sees a node with two shards: `main`, and one with all images.
//!
//! That shard belongs to no group, and its entry is never proposed. It only shows which keys the unit has changed.

use std::collections::{BTreeMap, BTreeSet};

use super::Keyspace;
use crate::command::codec::Key;
use crate::command::encode::{self, Change, TransferKind};
use crate::command::loan::Claim;
use crate::command::ranges::MAIN;
use crate::engine::borrowed::{Borrowed, IMAGES, Missed};
use crate::shard::Shard;
use crate::store::ledger::Ledger;
use crate::store::stored_key::StoredKey;
use crate::store::{Stamp, images};

impl Keyspace {
    /// The loans of a shard.
    #[inline]
    pub fn ledger(&self, number: u16) -> &Ledger {
        self.shard(number).store().ledger()
    }

    /// Whether the keys with this name are lent.
    pub fn is_locked(&self, key: &[u8]) -> bool {
        self.ledger(self.shard_of(key)).is_locked(key)
    }

    /// The keys that the present unit has borrowed, if it is one across shards.
    #[inline]
    pub fn borrowed(&self) -> Option<&Borrowed> {
        self.borrowed.as_deref()
    }

    /// Lets the next unit run on the images of these claims, until [`end_borrowing`](Self::end_borrowing).
    pub fn begin_borrowing<'l>(
        &mut self,
        loans: impl Iterator<Item = (&'l Claim, &'l [u8])>,
        unused: Option<Key>,
        at_ms: u64,
    ) {
        assert!(self.borrowed.is_none() && self.data_shards > IMAGES);
        let store = self.shard(MAIN).store().empty_twin();
        let mut shard = self
            .spare
            .take()
            .map_or_else(|| Shard::new(IMAGES as u16, store.seed()), |it| *it);
        *shard.store_mut() = store;
        // Only the lender removes an expired key that the unit does not write.
        shard.store_mut().set_settled(0);
        let mut claim = Claim::default();
        for (part, images) in loans {
            claim.add(part);
            for change in encode::changes(images) {
                shard
                    .store_mut()
                    .change(&change, Stamp::committed(at_ms), &mut |_, _, _| {});
            }
        }
        let is_open = self.writes.open.iter().any(|index| index == IMAGES);
        let displaced = (std::mem::replace(&mut self.shards[IMAGES], shard), is_open);
        self.borrowed = Some(Box::new(Borrowed {
            claim,
            missed: Missed {
                unused,
                ..Missed::default()
            }
            .into(),
            displaced,
        }));
    }

    /// By lender: the changes that give its keys the state that the present unit has left.
    pub fn changed_images(&self, at_ms: u64) -> BTreeMap<u16, Vec<u8>> {
        let (shard, mut keys, mut of_all) = (&self.shards[IMAGES], BTreeSet::new(), Vec::new());
        for change in encode::changes(shard.open_changes()) {
            match change {
                Change::One(op) => drop(keys.insert((op.db, op.key))),
                Change::Transfer(it) => {
                    keys.insert(it.to);
                    keys.extend((it.kind != TransferKind::Copy).then_some(it.from));
                }
                Change::SwapDatabases(one, other) => {
                    let swapped = |db: u8| {
                        if db == one || db == other {
                            db ^ one ^ other
                        } else {
                            db
                        }
                    };
                    keys = keys.iter().map(|&(db, key)| (swapped(db), key)).collect();
                    encode::encode(&change, &mut of_all);
                }
                Change::Flush | Change::FlushDatabase(_) | Change::Index(..) => {
                    encode::encode(&change, &mut of_all);
                }
                Change::Reply(..)
                | Change::Transaction(_)
                | Change::Replies(_)
                | Change::Finished(..)
                | Change::Loan(_) => {
                    unreachable!("images have no sessions and no loans")
                }
            }
        }
        let mut changed = self.remote().map(|it| it.changes()).unwrap_or_default();
        for lender in (MAIN + 1..self.owners.shards()).take_while(|_| !of_all.is_empty()) {
            changed.entry(lender).or_default().extend(&of_all);
        }
        for (db, key) in keys {
            let out = changed.entry(self.owners.of_key(key)).or_default();
            match self.operations_on((db, key), at_ms) {
                Some(operations) => out.extend(operations),
                None => images::put(
                    db,
                    key,
                    shard.lookup(db, key, at_ms).map(StoredKey::read),
                    out,
                ),
            }
        }
        changed
    }

    /// Drops the images. Returns what the unit has lacked.
    pub fn end_borrowing(&mut self) -> Missed {
        let Some(borrowed) = self.borrowed.take() else {
            return Missed::default();
        };
        let (replica, is_open) = borrowed.displaced;
        let mut shard = std::mem::replace(&mut self.shards[IMAGES], replica);
        *shard.store_mut() = shard.store().empty_twin();
        shard.undo_all();
        self.spare = Some(Box::new(shard));
        self.writes
            .open
            .take_if(|index| index == IMAGES && !is_open)
            .for_each(drop);
        self.count_uncommitted();
        borrowed.missed.into_inner()
    }
}
