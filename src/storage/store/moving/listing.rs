//! The tagged keys that leave a shard, in the order of their tags. A store orders keys by their whole names.
//!
//! One pass over the store fills it, and keys that are created meanwhile are added. To bound its memory it has only a
//! window of positions; the next window takes another pass.
//!
//! Invariant: after the pass, each such key whose tag is in the window is listed, or its tag is crowded. Keys that were
//! removed may stay listed, and a key may be listed repeatedly.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::budget::Budget;
use super::slices;
use crate::command::codec::Key;
use crate::command::layout::{Layout, POSITION_BITS, POSITIONS};
use crate::slot;
use crate::store::database::Store;

/// A window has at least the keys of so many steps, and this part of all keys of the shard.
const WINDOW_FACTOR: usize = 16;

/// The keys of one tag.
#[derive(Default)]
pub(in crate::store) struct Listed {
    /// The names of its keys, up to the limit of a step.
    pub(in crate::store) keys: Vec<Key>,
    /// Number of its keys, with those above that limit.
    pub(in crate::store) count: usize,
    /// Whether most of the names were those of existing keys when they last reached the limit.
    is_dense: bool,
}

impl Listed {
    /// Removes repeated names, and those of removed keys. An undo may bring back a pending key, so that stays.
    fn compact(&mut self, stores: &[Store]) {
        let before = self.keys.len();
        self.keys.sort_unstable();
        self.keys.dedup();
        self.keys.retain(|key| {
            let hash = stores[0].hash(key);
            (stores.iter())
                .any(|it| it.is_pending(hash, key) || it.lookup_hashed(hash, key, 0).is_some())
        });
        (self.count, self.is_dense) = (self.keys.len(), 4 * self.keys.len() > 3 * before);
    }

    /// Whether the tag has too many keys for one step. Not all of them are listed then.
    pub(in crate::store) fn is_crowded(&self) -> bool {
        self.count > self.keys.len()
    }
}

/// The listing of one shard in one move.
pub(in crate::store) struct TagListing {
    shard: u16,
    layout: Arc<Layout>,
    budget: Budget,
    window: Range<u64>,
    /// The position in the store that the pass has reached.
    cursor: u64,
    /// By the hash of the tag.
    tags: BTreeMap<u64, Listed>,
    /// Number of the listed keys, and its limit.
    len: usize,
    len_max: usize,
}

fn position(hash: u64) -> u64 {
    hash >> (64 - POSITION_BITS)
}

fn has_tag(key: &[u8]) -> bool {
    slot::hash_tag(key).len() < key.len()
}

impl TagListing {
    /// An empty listing for the positions from `start` on, in a shard with so many keys.
    pub(in crate::store) fn new(
        (shard, layout): (u16, &Arc<Layout>),
        start: u64,
        budget: Budget,
        keys: usize,
    ) -> TagListing {
        TagListing {
            shard,
            layout: Arc::clone(layout),
            budget,
            window: start..POSITIONS,
            cursor: 0,
            tags: BTreeMap::new(),
            len: 0,
            len_max: (WINDOW_FACTOR * budget.keys).max(keys / WINDOW_FACTOR),
        }
    }

    /// The positions whose tags it lists.
    pub(in crate::store) fn window(&self) -> &Range<u64> {
        &self.window
    }

    /// Forgets the tags before `start`, and continues the pass. Returns whether that is complete.
    pub(in crate::store) fn advance(&mut self, stores: &[Store], start: u64) -> bool {
        self.window.start = start;
        while let Some(first) = self
            .tags
            .first_entry()
            .filter(|it| position(*it.key()) < start)
        {
            self.len -= first.remove().keys.len();
        }
        if self.cursor < POSITIONS {
            let is_wanted = |key: &[u8]| self.hash_if_wanted(key).is_some();
            let (keys, end) = slices::search(stores, self.cursor, self.budget, &is_wanted);
            self.cursor = end;
            keys.iter().for_each(|key| self.add(stores, key));
        }
        self.cursor == POSITIONS
    }

    fn hash_if_wanted(&self, key: &[u8]) -> Option<u64> {
        let hash = has_tag(key).then(|| self.layout.hash(key))?;
        (self.window.contains(&position(hash)) && self.layout.leaves(self.shard, key))
            .then_some(hash)
    }

    /// Lists a key of the store, if it belongs here.
    pub(in crate::store) fn add(&mut self, stores: &[Store], key: &[u8]) {
        let Some(hash) = self.hash_if_wanted(key) else {
            return;
        };
        let listed = self.tags.entry(hash).or_default();
        if listed.keys.len() == self.budget.keys && !listed.is_dense {
            self.len -= listed.keys.len();
            listed.compact(stores);
            self.len += listed.keys.len();
        }
        listed.count += 1;
        if listed.keys.len() < self.budget.keys {
            listed.keys.push(key.into());
            self.len += 1;
        }
        while self.len > self.len_max
            && let Some(last) = self.tags.last_entry()
            && position(*last.key()) > self.window.start
        {
            self.window.end = position(*last.key());
            self.len -= last.remove().keys.len();
        }
    }

    /// The tags from the start of the window on, each with its position.
    pub(in crate::store) fn tags(&self) -> impl Iterator<Item = (u64, &Listed)> {
        self.tags.iter().map(|(&hash, it)| (position(hash), it))
    }

    /// The keys with this tag, which is in the window.
    pub(in crate::store) fn get(&self, tag: &[u8]) -> Option<&Listed> {
        self.tags.get(&self.layout.hash(tag))
    }
}
