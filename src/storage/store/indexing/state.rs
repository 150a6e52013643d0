//! What a dictionary keeps for its indexes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use marline_indexes::search::catalog::Catalog;
use marline_indexes::search::index::Index;

use crate::store::undo::undo_log::{Mark, UndoLog};

/// The index of a committed definition.
pub(super) struct Live {
    pub(super) index: Index,
    /// The cursor of the first scan, until that is complete.
    pub(super) scan: Option<u64>,
    /// Whether its tail is indexed now, however short it is.
    pub(super) is_wanted: bool,
}

#[derive(Default)]
pub(in crate::store) struct Indexing {
    pub(super) latest: Catalog,
    /// What uncommitted writes have replaced, the oldest first.
    pub(super) replaced: VecDeque<(Mark, Catalog)>,
    /// Whether `live` has the committed definitions.
    pub(super) is_current: bool,
    pub(super) live: BTreeMap<Vec<u8>, Live>,
    /// The keys whose committed state has changed since their capture.
    pub(super) marked: BTreeSet<Box<[u8]>>,
}

impl Indexing {
    pub(super) fn committed(&self) -> &Catalog {
        self.replaced.front().map_or(&self.latest, |it| &it.1)
    }

    /// The committed state of a key changes.
    #[inline(never)]
    pub(in crate::store) fn mark(&mut self, key: &[u8]) {
        if self
            .live
            .values()
            .any(|it| it.index.definition().covers(key))
        {
            self.marked.insert(key.into());
        }
    }

    /// The writes up to `mark` are committed. The log still has their records.
    pub(in crate::store) fn commit(&mut self, mark: Mark, log: &UndoLog) {
        log.keys_until(mark).for_each(|key| self.mark(key));
        while self.replaced.pop_front_if(|it| it.0 <= mark).is_some() {
            self.is_current = false;
        }
    }

    /// Undoes the definitions with this mark and later ones.
    pub(in crate::store) fn undo(&mut self, mark: Mark) {
        while let Some((_, catalog)) = self.replaced.pop_back_if(|it| it.0 >= mark) {
            self.latest = catalog;
        }
    }

    /// The keys have another order, so incomplete scans begin again.
    pub(in crate::store) fn on_rehash(&mut self) {
        self.live
            .values_mut()
            .flat_map(|it| &mut it.scan)
            .for_each(|it| *it = 0);
    }
}
