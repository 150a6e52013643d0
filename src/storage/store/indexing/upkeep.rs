//! Keeps indexes up to date, and opens their views.

use std::sync::Arc;

use marline_indexes::search::definition::Definition;
use marline_indexes::search::document::Changes;
use marline_indexes::search::index::{Index, Job, View};

use super::captured::Captured;
use super::state::{Indexing, Live};
use crate::command::layout::POSITIONS;
use crate::pulse;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::undo::undo_log::REWIND;

/// The keys that a scan examines in one turn: about a millisecond.
const SLICE_KEYS: usize = 500;
/// The changes for which a build waits, unless a query does.
const TAIL_MIN: usize = 1 << 10;
/// The same during a scan, which pauses at so many until the build has begun.
const SCANNED_TAIL: usize = 1 << 15;

/// The upkeep of all indexes in one turn.
#[derive(Default)]
pub struct Upkeep {
    /// Whether short tails are indexed too.
    pub is_thorough: bool,
    /// Whether a scan has had its slice, and so needs another turn.
    pub has_scanned: bool,
    /// The builds and the merges that the caller has to run.
    pub jobs: [Vec<Job>; 2],
}

/// The committed value of a key.
fn capture(dict: &mut Dict, key: &[u8]) -> Option<Arc<Captured>> {
    pulse::tick(1);
    dict.rewind(dict.seed().hash(key), key, None);
    let captured = Captured::of(dict, key);
    dict.undo(REWIND);
    captured
}

/// The next keys with a prefix of an index, and the cursor after them.
fn scan(
    dict: &Dict,
    definition: &Definition,
    cursor: u64,
    keys: &mut Vec<Box<[u8]>>,
) -> Option<u64> {
    let next = dict.scan(cursor, SLICE_KEYS, 0, &mut |key| {
        keys.extend(definition.covers(key).then(|| key.into()));
    });
    (next > 0).then_some(next)
}

/// The keys of an index that have an uncommitted write.
fn pending(dict: &Dict, definition: &Definition) -> Vec<Box<[u8]>> {
    dict.undo_log
        .keys_until(REWIND)
        .filter(|it| definition.covers(it))
        .map(Box::from)
        .collect()
}

impl Indexing {
    /// Begins the indexes of new definitions, and returns the outdated ones.
    fn follow_catalog(&mut self) -> impl Send + use<> {
        let mut old = std::mem::take(&mut self.live);
        let live = self.committed().definitions().map(|definition| {
            let is_same = old
                .get(&definition.name)
                .is_some_and(|it| Arc::ptr_eq(it.index.definition(), definition));
            let new = || Live {
                index: Index::new(Arc::clone(definition)),
                scan: Some(0),
                is_wanted: false,
            };
            (
                definition.name.clone(),
                is_same
                    .then(|| old.remove(&definition.name))
                    .flatten()
                    .unwrap_or_else(new),
            )
        });
        (self.live, self.is_current) = (live.collect(), true);
        old
    }

    fn advance(&mut self, dict: &mut Dict, upkeep: &mut Upkeep) {
        if !self.is_current {
            let outdated = self.follow_catalog();
            upkeep.jobs[0].push(Box::new(move || drop(outdated)));
        }
        for key in std::mem::take(&mut self.marked) {
            let captured = capture(dict, &key);
            for Live { index, .. } in self
                .live
                .values_mut()
                .filter(|it| it.index.definition().covers(&key))
            {
                index.put(
                    &key,
                    captured
                        .as_ref()
                        .and_then(|it| it.for_index(index.definition())),
                );
            }
        }
        for Live {
            index,
            scan: cursor,
            is_wanted,
        } in self.live.values_mut()
        {
            *is_wanted = (*is_wanted || upkeep.is_thorough) && index.tail_len() > 0;
            let tail_min = if *is_wanted { 1 } else { TAIL_MIN };
            index.advance(cursor.map_or(tail_min, |_| SCANNED_TAIL), &mut upkeep.jobs);
            *is_wanted &= index.tail_len() > 0;
            if let Some(start) =
                cursor.filter(|_| !upkeep.has_scanned && index.tail_len() < SCANNED_TAIL)
            {
                // The scan would miss a key whose deletion is undone later.
                let mut keys = pending(dict, index.definition());
                (*cursor, upkeep.has_scanned) =
                    (scan(dict, index.definition(), start, &mut keys), true);
                for key in keys {
                    if let Some(document) =
                        capture(dict, &key).and_then(|it| it.for_index(index.definition()))
                    {
                        index.put(&key, Some(document));
                    }
                }
            }
        }
    }
}

impl Databases {
    /// The dictionary with the committed keys of a database, apart from those in its undo log.
    pub(super) fn committed_dict(&mut self, db: u8) -> &mut Dict {
        let swapped = |db, &(_, one, other): &(_, u8, u8)| {
            if db == one || db == other {
                db ^ one ^ other
            } else {
                db
            }
        };
        let store = self.get_mut(self.swaps.iter().fold(db, swapped));
        store
            .replaced
            .front_mut()
            .map_or(&mut store.dict, |it| &mut it.1)
    }

    /// Captures the marked keys, continues a scan, and exchanges work with other threads.
    pub fn keep_indexes(&mut self, upkeep: &mut Upkeep) {
        for db in 0..self.stores.len() as u8 {
            let dict = self.committed_dict(db);
            if let Some(mut indexing) = dict.indexing.take() {
                indexing.advance(dict, upkeep);
                dict.indexing = Some(indexing);
            }
        }
    }

    /// The index with a name or an alias for a query, and the share of the keys that its first scan has passed. It must
    /// follow [`keep_indexes`](Self::keep_indexes), whose next call indexes the tail.
    pub fn committed_index(&mut self, db: u8, name: &[u8]) -> Option<(&Index, f64)> {
        let indexing = self.committed_dict(db).indexing.as_mut()?;
        assert!(
            indexing.is_current && indexing.marked.is_empty(),
            "a view has every committed write"
        );
        let definition = Arc::clone(indexing.committed().find(name).ok()?);
        let live = indexing.live.get_mut(&definition.name)?;
        live.is_wanted = true;
        Some((
            &live.index,
            live.scan.map_or(1.0, |it| it as f64 / POSITIONS as f64),
        ))
    }

    /// The documents of an index with all uncommitted writes. If it is not ready, all keys are scanned.
    pub fn latest_view(&mut self, db: u8, name: &[u8]) -> Option<View> {
        let definition = Arc::clone(self.catalog(db).find(name).ok()?);
        Some(self.view_of(db, &definition))
    }

    /// The same for any definition.
    pub fn view_of(&mut self, db: u8, definition: &Definition) -> View {
        let dict = &mut self.get_mut(db).dict;
        let indexing = dict.indexing.as_ref();
        let live = indexing.and_then(|it| it.live.get(&definition.name));
        let live = live.filter(|it| {
            it.scan.is_none() && it.index.definition().commands == definition.commands
        });
        let (view, mut cursor) =
            live.map_or((View::default(), Some(0)), |it| (it.index.view(true), None));
        let mut keys = pending(dict, definition);
        keys.extend(
            indexing
                .iter()
                .flat_map(|it| &it.marked)
                .filter(|it| definition.covers(it))
                .cloned(),
        );
        while let Some(start) = cursor {
            cursor = scan(dict, definition, start, &mut keys);
        }
        let changes = keys.into_iter().map(|key| {
            pulse::tick(1);
            let document = Captured::of(dict, &key).and_then(|it| it.for_index(definition));
            (key, document)
        });
        let view = view.with(Changes::from_iter(changes));
        self.ledger().latest().without_hidden(view)
    }
}
