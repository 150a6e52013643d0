//! The part of a lender's keys that the commands of a unit on all keys need.
//!
//! The keys that the unit names have images of their own, so no selection has them and no window counts them.

use std::collections::BTreeSet;

use super::{LISTED_BYTES, Lent, placeholder, put};
use crate::command::glob::Glob;
use crate::command::layout::POSITIONS;
use crate::command::remote::{Listing, Selection};
use crate::slot;

/// Keys that one call of a scan examines at most.
const SCAN_KEYS_MAX: u64 = 4096;

/// The selected keys with their databases, and the bytes that further ones may have.
struct Selected<'s> {
    keys: BTreeSet<(u8, &'s [u8])>,
    bytes_left: Option<usize>,
}

impl Lent<'_> {
    /// Appends the placeholders of the selected keys to `out`. `None` if they count for more than `bytes_max`.
    pub fn select(
        &self,
        selections: &BTreeSet<Selection>,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Option<Listing> {
        let mut listing = Listing::default();
        let mut selected = Selected {
            keys: BTreeSet::new(),
            bytes_left: Some(bytes_max),
        };
        for selection in selections {
            let end = self.search(selection, &mut selected)?;
            listing.ends.insert(selection.clone(), end);
        }
        for (_, store) in self.store.iter() {
            let named = self.claim.keys.iter();
            let stored = named.filter(|key| store.lookup(key, 0).is_some());
            listing.unlisted.push((store.len() - stored.count()) as u64);
        }
        for (db, key) in selected.keys {
            let stored = self.store.lookup(db, key, self.at_ms);
            put(db, key, stored.map(placeholder), out);
            listing.unlisted[usize::from(db)] -= 1;
        }
        Some(listing)
    }

    /// Adds the keys of a selection. Returns the position at which it ends; `None` if no bytes are left.
    fn search<'s>(&'s self, selection: &Selection, selected: &mut Selected<'s>) -> Option<u64> {
        let (db, mut position, mut left, glob) = match *selection {
            Selection::Window(db, position, count) => (db, position, count, None),
            Selection::Matching(db, ref pattern) => (db, 0, u64::MAX, Some(Glob::new(pattern))),
            Selection::Slot(db, _) => (db, 0, u64::MAX, None),
        };
        let Some(store) = self.store.get(db) else {
            return Some(POSITIONS);
        };
        loop {
            let count = left.min(SCAN_KEYS_MAX) as usize;
            position = store.scan(position, count, self.at_ms, &mut |key| {
                let is_selected = match *selection {
                    Selection::Slot(_, slot) => slot == slot::of_key(key),
                    _ => glob.as_ref().is_none_or(|it| it.matches(key)),
                };
                if is_selected && !self.claim.keys.contains(key) {
                    left = left.saturating_sub(1);
                    if selected.keys.insert((db, key)) {
                        let bytes = key.len().max(LISTED_BYTES);
                        selected.bytes_left =
                            selected.bytes_left.and_then(|it| it.checked_sub(bytes));
                    }
                }
            });
            selected.bytes_left?;
            match (position, left) {
                (0, _) => return Some(POSITIONS),
                (_, 0) => return Some(position),
                _ => {}
            }
        }
    }
}
