//! What a dictionary keeps for its indexes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use marline_indexes::search::catalog::Catalog;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::graph::Graph;
use marline_indexes::search::index::Index;
use marline_indexes::search::memory::Footprint;

use super::prefixes::{Name, Prefixes};
use crate::command::layout::POSITIONS;
use crate::store::undo::undo_log::{Mark, UndoLog};

/// The index of a committed definition.
pub(super) struct Live {
    pub(super) index: Index,
    /// Whether its tail is indexed now, however short it is.
    pub(super) is_wanted: bool,
    /// Whether its graphs have begun to follow its documents.
    pub(super) is_linking: bool,
    /// Its memory at its last visit.
    pub(super) footprint: Footprint,
    /// See [`former`](super::former).
    pub(super) former: Option<Former>,
    /// The term in which this leader of a lender knows that `main` asks it for documents.
    pub(super) occupied_in: Option<u64>,
}

/// A complete index with the fields from before FT.ALTER.
pub(super) struct Former {
    pub(super) index: Index,
    /// See [`Live::is_wanted`].
    pub(super) is_wanted: bool,
}

/// The last file that was read or begun for the graphs of an index.
#[derive(Debug, Clone, Copy, Default)]
pub struct Saved {
    /// The database in its name.
    pub db: u8,
    /// The id of its encryption key; 0: not encrypted.
    pub key_id: u32,
    /// The number of changes that its graphs had.
    pub changes: u64,
    /// When it was read or begun, in nanoseconds.
    pub at: u64,
    /// The time of the last snapshot that has found it up to date.
    pub snapshot_ms: u64,
}

/// The state of the file with the graphs of an index.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cache {
    /// Whether the node has looked for the file. The graphs do not change before.
    pub is_loaded: bool,
    /// The attempts to load the file.
    pub loads: u8,
    /// Whether the file is being written. The graphs do not change meanwhile, which would copy their pages.
    pub is_saving: bool,
    /// Whether the last save has failed.
    pub has_failed: bool,
    /// What the file has.
    pub saved: Option<Saved>,
    /// The number of changes that the graphs had when the node last examined them.
    pub seen_changes: u64,
}

/// The indexes by what they wait for. A turn visits only the due ones.
#[derive(Default)]
pub(super) struct Agenda {
    /// Those that wait for a visit.
    pub(super) due: BTreeSet<Name>,
    /// The last one that has had a visit.
    pub(super) visited: Name,
    /// Those of which a job has ended. Other threads add them.
    pub(super) finished: Arc<Mutex<Vec<Name>>>,
    /// Those with a short tail or a postponed merge.
    pub(super) untidy: BTreeSet<Name>,
    /// Those whose build lacks memory.
    pub(super) starved: BTreeSet<Name>,
    /// Those that wait for the next scan, and take no changes until then.
    pub(super) unscanned: BTreeSet<Name>,
    /// Those of the current scan.
    pub(super) scanning: BTreeSet<Name>,
    /// Those for whose builds that scan waits.
    pub(super) filled: BTreeSet<Name>,
    /// Those for whose builds writes wait.
    pub(super) congested: BTreeSet<Name>,
}

/// Why a key is captured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The first scan of some indexes has reached it.
    Scan,
    Write,
    /// Its value was spilled or loaded, and has not changed.
    Relocation,
}

#[derive(Default)]
pub(in crate::store) struct Indexing {
    pub(super) latest: Catalog,
    /// What uncommitted writes have replaced, the oldest first.
    pub(super) replaced: VecDeque<(Mark, Catalog)>,
    /// Whether `live` has the committed definitions.
    pub(super) is_current: bool,
    pub(super) live: BTreeMap<Name, Live>,
    /// For each index that has a field with a graph.
    pub(super) caches: BTreeMap<Name, Cache>,
    /// The indexes that another thread has to drop.
    pub(super) outdated: Vec<Index>,
    pub(super) prefixes: Prefixes,
    pub(super) agenda: Agenda,
    /// The cursor of the current scan, and the most indexes that it has found for one key.
    pub(super) scan: (u64, usize),
    /// The keys whose committed state has changed since their capture.
    pub(super) marked: BTreeMap<Box<[u8]>, Cause>,
    /// Whether the last turn has left some of them.
    pub(super) is_lagging: bool,
    /// The bytes of the marked keys in the indexes.
    pub(super) marked_bytes: usize,
    /// The number of uncommitted evictions, and their bytes in the indexes.
    pub(super) evicted: (usize, usize),
    /// The bytes that the indexes will take for the long documents of uncommitted writes, the oldest first.
    pub(super) promised: VecDeque<(Mark, usize)>,
    /// The sums of the footprints.
    pub(super) living_bytes: usize,
    pub(super) dead_bytes: usize,
}

impl Indexing {
    pub(super) fn committed(&self) -> &Catalog {
        self.replaced.front().map_or(&self.latest, |it| &it.1)
    }

    /// The committed state of a key changes.
    #[inline]
    pub(in crate::store) fn mark(&mut self, key: &[u8]) {
        if self.prefixes.may_cover(key) {
            self.mark_if_covered(key);
        }
    }

    #[inline(never)]
    fn mark_if_covered(&mut self, key: &[u8]) {
        if let Some(bytes) = self.bytes_of(key)
            && self.marked.insert(key.into(), Cause::Write) != Some(Cause::Write)
        {
            self.marked_bytes += bytes;
        }
    }

    /// The bytes that the indexes take for an average document with this key; `None` if it has no index.
    pub(in crate::store) fn bytes_of(&self, key: &[u8]) -> Option<usize> {
        self.prefixes
            .of(key)
            .map(|it| it.bytes)
            .reduce(|sum, it| sum + it)
    }

    /// The bytes of the indexes that count as data. Keys that may be gone do not: others would be evicted for them.
    #[inline]
    pub(in crate::store) fn bytes(&self) -> usize {
        self.indexed_bytes() + self.latest.bytes()
    }

    /// The same without synonyms and dictionaries.
    #[inline]
    pub(super) fn indexed_bytes(&self) -> usize {
        self.living_bytes
            .saturating_sub(self.marked_bytes + self.evicted.1)
    }

    /// Whether the first scan of an index is complete.
    pub(super) fn is_scanned(&self, name: &[u8]) -> bool {
        !self.agenda.unscanned.contains(name) && !self.agenda.scanning.contains(name)
    }

    pub(super) fn has_marked(&self, definition: &Definition) -> bool {
        definition.prefixes.iter().any(|prefix| {
            let mut later = self
                .marked
                .range::<[u8], _>((Bound::Included(&prefix[..]), Bound::Unbounded));
            later.next().is_some_and(|it| it.0.starts_with(prefix))
        })
    }

    /// The share of the keys that the first scan of an index has passed.
    pub(super) fn progress(&self, name: &[u8]) -> f64 {
        match self.agenda.scanning.contains(name) {
            true => self.scan.0 as f64 / POSITIONS as f64,
            false => u8::from(self.is_scanned(name)).into(),
        }
    }

    /// The index of this definition, if its first scan is complete.
    pub(super) fn scanned(&self, definition: &Definition) -> Option<&Index> {
        let index = &self.live.get(&definition.name[..])?.index;
        (self.is_scanned(&definition.name) && index.definition().commands == definition.commands)
            .then_some(index)
    }

    /// The writes up to `mark` are committed. The log still has their records.
    pub(in crate::store) fn commit(&mut self, mark: Mark, log: &UndoLog) {
        log.keys_until(mark).for_each(|key| self.mark(key));
        if let (count @ 1.., bytes) = self.evicted {
            let left = count.saturating_sub(log.keys_until(mark).count());
            self.evicted = (left, bytes / count * left);
        }
        while self.promised.pop_front_if(|it| it.0 <= mark).is_some() {}
        while self.replaced.pop_front_if(|it| it.0 <= mark).is_some() {
            self.is_current = false;
        }
    }

    /// Undoes the definitions with this mark and later ones.
    pub(in crate::store) fn undo(&mut self, mark: Mark) {
        while self.promised.pop_back_if(|it| it.0 >= mark).is_some() {}
        while let Some((_, catalog)) = self.replaced.pop_back_if(|it| it.0 >= mark) {
            self.latest = catalog;
        }
    }

    /// The keys have another order, so an incomplete scan begins again.
    pub(in crate::store) fn on_rehash(&mut self) {
        self.scan.0 = 0;
    }

    /// Begins the indexes of new definitions, and ends the outdated ones.
    pub(super) fn follow_catalog(&mut self) {
        if std::mem::replace(&mut self.is_current, true) {
            return;
        }
        let (mut ended, mut new) = (Vec::new(), Vec::new());
        let mut old = self
            .live
            .values()
            .map(|it| it.index.definition())
            .peekable();
        for definition in self.committed().definitions() {
            let is_same = |it: &&Arc<Definition>| Arc::ptr_eq(it, definition);
            while let Some(earlier) = old.next_if(|it| !is_same(it) && it.name <= definition.name) {
                ended.push(Arc::clone(earlier));
            }
            new.extend(
                old.next_if(is_same)
                    .is_none()
                    .then(|| Arc::clone(definition)),
            );
        }
        ended.extend(old.cloned());
        for definition in ended {
            if new
                .binary_search_by(|it: &Arc<Definition>| it.name.cmp(&definition.name))
                .is_err()
            {
                self.end(&definition);
            }
        }
        for definition in new {
            self.redefine(definition);
        }
    }

    /// Gives an index a new definition, or begins it.
    fn redefine(&mut self, definition: Arc<Definition>) {
        let is_scanned = self.is_scanned(&definition.name);
        let Some(old) = self.live.get_mut(&definition.name[..]) else {
            return self.begin(&definition);
        };
        if old.index.definition().commands == definition.commands {
            return old.index.redefine(definition);
        }
        let is_altered = (definition.commands).starts_with(&old.index.definition().commands);
        let earlier = old.former.take_if(|_| is_altered).map(|it| it.index);
        self.begin(&definition);
        let former = earlier.or_else(|| self.outdated.pop_if(|_| is_altered && is_scanned));
        let live = self
            .live
            .get_mut(&definition.name[..])
            .expect("it has begun");
        live.former = former.map(|index| Former {
            index,
            is_wanted: false,
        });
    }

    /// Adds an empty index, which waits for the next scan. It replaces one with the same name, and keeps its graphs.
    pub(super) fn begin(&mut self, definition: &Arc<Definition>) {
        let name = Name::from(&definition.name[..]);
        let (mut index, cache) = (
            Index::new(Arc::clone(definition)),
            self.caches.remove(&name),
        );
        let mut cache = cache.unwrap_or_default();
        if let Some(old) = self.live.get(&name).map(|it| &it.index) {
            for graph in old.graphs() {
                index.restore(graph);
            }
            let old = Arc::clone(old.definition());
            cache
                .saved
                .take_if(|_| Graph::identities(&old) != Graph::identities(definition));
            self.end(&old);
        }
        if !Graph::identities(definition).is_empty() {
            self.caches.insert(Arc::clone(&name), cache);
        }
        self.prefixes.add(&name, definition);
        self.agenda.unscanned.insert(Arc::clone(&name));
        let live = Live {
            index,
            is_wanted: false,
            is_linking: false,
            footprint: Footprint::default(),
            former: None,
            occupied_in: None,
        };
        self.live.insert(name, live);
    }

    /// Removes an index. It becomes the last of the outdated ones.
    fn end(&mut self, definition: &Definition) {
        let name = &definition.name[..];
        self.resize(name, Footprint::default());
        self.prefixes.remove(definition);
        self.caches.remove(name);
        let live = self.live.remove(name).expect("the index has begun");
        self.outdated.extend(live.former.map(|it| it.index));
        self.outdated.push(live.index);
        let Agenda {
            untidy,
            starved,
            unscanned,
            scanning,
            filled,
            congested,
            ..
        } = &mut self.agenda;
        for names in [untidy, starved, unscanned, scanning, filled, congested] {
            names.remove(name);
        }
    }

    /// Notes the memory of an index.
    pub(super) fn resize(&mut self, name: &[u8], new: Footprint) {
        let live = self.live.get_mut(name).expect("the index has begun");
        let old = std::mem::replace(&mut live.footprint, new);
        self.living_bytes = self.living_bytes - old.living + new.living;
        self.dead_bytes = self.dead_bytes - old.dead + new.dead;
        if old.per_document != new.per_document {
            self.prefixes
                .resize(live.index.definition(), old.per_document, new.per_document);
        }
    }
}
