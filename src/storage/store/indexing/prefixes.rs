//! Finds the indexes of a key, in a time that hardly depends on their number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use marline_indexes::search::definition::Definition;

/// The name of an index.
pub(super) type Name = Arc<[u8]>;

/// The indexes with one prefix.
#[derive(Default)]
pub(super) struct Group {
    pub(super) names: BTreeSet<Name>,
    /// The bytes that they take together for one document.
    pub(super) bytes: usize,
    /// The number of those whose documents cannot be cold.
    pub(super) needing_hot: usize,
}

/// The prefixes of all indexes of a database.
pub(super) struct Prefixes {
    groups: BTreeMap<Box<[u8]>, Group>,
    /// By length: the number of such prefixes.
    lengths: BTreeMap<usize, usize>,
    /// By byte: the number of prefixes that a key with this first byte may have.
    initials: [u32; 256],
}

impl Default for Prefixes {
    fn default() -> Prefixes {
        Prefixes {
            groups: BTreeMap::new(),
            lengths: BTreeMap::new(),
            initials: [0; 256],
        }
    }
}

/// The prefixes of an index that begin with no other one. A key has at most one of them.
fn shortest(definition: &Definition) -> Vec<&[u8]> {
    let mut all = Vec::from_iter(definition.prefixes.iter().map(Vec::as_slice));
    all.sort_unstable();
    all.dedup_by(|next, kept| next.starts_with(kept));
    all
}

impl Prefixes {
    /// Returns false for most keys without an index.
    #[inline]
    pub(super) fn may_cover(&self, key: &[u8]) -> bool {
        key.first()
            .is_none_or(|&it| self.initials[usize::from(it)] > 0)
    }

    /// The groups with a prefix of a key.
    pub(super) fn of(&self, key: &[u8]) -> impl Iterator<Item = &Group> {
        let heads = self.lengths.keys().map_while(|&len| key.get(..len));
        heads.filter_map(|it| self.groups.get(it))
    }

    fn count(&mut self, prefix: &[u8], change: i8) {
        let count = self.lengths.entry(prefix.len()).or_default();
        *count = count.saturating_add_signed(change.into());
        if *count == 0 {
            self.lengths.remove(&prefix.len());
        }
        for byte in prefix.first().map_or(0..=u8::MAX, |&it| it..=it) {
            let count = &mut self.initials[usize::from(byte)];
            *count = count.saturating_add_signed(change.into());
        }
    }

    pub(super) fn add(&mut self, name: &Name, definition: &Definition) {
        for prefix in shortest(definition) {
            self.count(prefix, 1);
            let group = self.groups.entry(prefix.into()).or_default();
            group.names.insert(Arc::clone(name));
            group.needing_hot += usize::from(definition.needs_hot_documents());
        }
    }

    pub(super) fn remove(&mut self, definition: &Definition) {
        for prefix in shortest(definition) {
            self.count(prefix, -1);
            let group = self.groups.get_mut(prefix).expect("the index was added");
            group.names.remove(&definition.name[..]);
            group.needing_hot -= usize::from(definition.needs_hot_documents());
            if group.names.is_empty() {
                self.groups.remove(prefix);
            }
        }
    }

    /// Changes the bytes that an index takes for one document.
    pub(super) fn resize(&mut self, definition: &Definition, old: usize, new: usize) {
        for prefix in shortest(definition) {
            let group = self.groups.get_mut(prefix).expect("the index was added");
            group.bytes = group.bytes - old + new;
        }
    }
}
