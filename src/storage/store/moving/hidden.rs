//! The marked bundle of one database: its keys are counted, hidden and purged.
//!
//! A shard hides and shows a bundle of any size at once, because the keys stay in its dictionary. To report its size
//! without them, it has to know their number. The source counts them while they are copied.

use std::ops::Range;

use crate::command::binary::Reader;
use crate::command::codec::Key;
use crate::command::layout::POSITIONS;
use crate::command::layout::bundle::Bundle;
use crate::command::op::Event;
use crate::store::database::Store;
use crate::store::structures::dict::Dict;
use crate::store::structures::marked::MarkedKeys;
use crate::store::structures::table::Table;
use crate::store::{Stamp, snapshot};

/// Keys that one call of a scan examines during a purge.
const SCAN_KEYS: usize = 2048;

impl Dict {
    /// Whether a key belongs to the marked bundle.
    #[inline]
    pub(in crate::store) fn marks(&self, key: &[u8]) -> bool {
        (self.marked.as_ref()).is_some_and(|it| it.bundle.contains(key))
    }

    /// Whether a key belongs to a hidden bundle.
    #[inline]
    pub(in crate::store) fn hides(&self, key: &[u8]) -> bool {
        (self.marked.as_ref()).is_some_and(|it| it.is_hidden && it.bundle.contains(key))
    }

    /// Number of the hidden keys.
    #[inline]
    pub(in crate::store) fn hidden_keys(&self) -> usize {
        let hidden = self.marked.as_ref().filter(|it| it.is_hidden);
        hidden.map_or(0, |it| it.keys)
    }

    /// Marks another bundle, or none. If it is hidden from the start, the dictionary has only such keys of it as an
    /// earlier move has left behind: they had expired at `at_ms`.
    pub(in crate::store) fn mark(&mut self, bundle: Option<&Bundle>, is_hidden: bool, at_ms: u64) {
        if self.marked.as_ref().map(|it| &it.bundle) != bundle {
            self.marked = bundle.map(|bundle| {
                let keys = match bundle {
                    Bundle::Key(key) => Some(self.find(self.place(key), key).iter().count()),
                    Bundle::Tag(_) if self.keys() == 0 => Some(0),
                    Bundle::Tag(_) => is_hidden.then(|| self.count_expired(bundle, at_ms)),
                };
                Box::new(MarkedKeys {
                    bundle: bundle.clone(),
                    is_hidden,
                    counted_to: keys.map_or(0, |_| POSITIONS),
                    keys: keys.unwrap_or(0),
                })
            });
        }
        self.set_hidden(is_hidden);
    }

    /// Number of the keys of a bundle in the tables that have not been swept since a time.
    fn count_expired(&self, bundle: &Bundle, at_ms: u64) -> usize {
        let tables = (0..self.tables()).map(|number| self.table(number));
        tables
            .filter(|it| it.earliest_ms() <= at_ms)
            .flat_map(Table::addresses)
            .filter(|&at| bundle.contains(self.key(at)))
            .count()
    }

    /// Hides or shows the marked bundle, if there is one.
    pub(in crate::store) fn set_hidden(&mut self, is_hidden: bool) {
        while is_hidden && !self.count_marked(usize::MAX) {}
        if let Some(marked) = &mut self.marked {
            marked.is_hidden = is_hidden;
        }
    }

    /// Continues the count over about so many keys. Returns whether it is complete.
    pub(in crate::store) fn count_marked(&mut self, most: usize) -> bool {
        let Some(mut marked) = self.marked.take_if(|it| it.counted_to < POSITIONS) else {
            return true;
        };
        let next = self.scan(marked.counted_to, most, 0, &mut |key| {
            marked.keys += usize::from(marked.bundle.contains(key));
        });
        marked.counted_to = if next == 0 { POSITIONS } else { next };
        self.marked = Some(marked);
        next == 0
    }
}

impl Store {
    /// Removes the hidden keys at these positions, without events.
    pub(in crate::store) fn purge(&mut self, positions: &Range<u64>, at: Stamp) {
        for key in self.hidden_at(positions) {
            self.visit(&key, at).remove(Event::Del);
        }
    }

    /// The names of the hidden keys at these positions. That of a single key may be absent.
    pub fn hidden_at(&self, positions: &Range<u64>) -> Vec<Key> {
        let (mut cursor, mut keys) = (positions.start, Vec::<Key>::new());
        if let Some(Bundle::Key(key)) = self.dict.marked.as_ref().map(|it| &it.bundle) {
            (cursor, keys) = (POSITIONS, vec![key.clone()]);
        }
        while cursor < positions.end && self.dict.hidden_keys() > 0 {
            let next = self.dict.scan(cursor, SCAN_KEYS, 0, &mut |key| {
                keys.extend(self.dict.marks(key).then(|| key.into()));
            });
            cursor = if next == 0 { POSITIONS } else { next };
        }
        keys.retain(|key| self.dict.hides(key) && positions.contains(&self.hash(key).position()));
        keys
    }
}

/// The entries of a snapshot that do not belong to a bundle.
pub(in crate::store) fn without(bundle: &Bundle, entries: &[u8]) -> Vec<u8> {
    let (mut reader, mut out) = (Reader::new(entries), Vec::new());
    while reader.left() > 0 {
        let start = entries.len() - reader.left();
        let record = snapshot::read_record(&mut reader).expect("a snapshot gathers whole entries");
        if !bundle.contains(record.key) {
            out.extend_from_slice(&entries[start..entries.len() - reader.left()]);
        }
    }
    out
}
