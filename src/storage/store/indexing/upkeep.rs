//! Keeps indexes up to date, and opens their views.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, PoisonError};

use marline_indexes::search::build_bound::build_bytes;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::document::Changes;
use marline_indexes::search::error::{NO_MEMORY, Result};
use marline_indexes::search::graphs::Pace;
use marline_indexes::search::index::{Index, Job, View};
use marline_indexes::search::memory::{Footprint, Room};

use super::captured::Captured;
use super::prefixes::Name;
use super::state::{Cause, Former, Indexing, Live};
use crate::command::layout::POSITIONS;
use crate::pulse;
use crate::store::databases::Databases;
use crate::store::structures::dict::Dict;
use crate::store::undo::undo_log::{Mark, REWIND};
use crate::store::{KeyHash, working};
use crate::testing::buggify::{self, Size};

/// The progress of a scanned index while some of its marked keys await their capture.
pub const LAGGING: f64 = 1.0 - f64::EPSILON;

/// The keys that a scan examines in one turn: about half a millisecond.
const SLICE_KEYS: usize = 200;
/// The changes that all tails get from marked keys in one turn: about a millisecond.
const SLICE_CHANGES: usize = 1_500;
/// The indexes that are visited in one turn.
const SLICE_VISITS: usize = 128;
/// The changes for which a build waits, unless a query does.
const TAIL_MIN: usize = 1 << 10;
/// The same during a scan, which pauses at so many until the build has begun.
const SCANNED_TAIL: usize = 1 << 15;
/// The further changes in a tail at which writes wait.
const TAIL_MAX: usize = 10_000;
/// The cold documents of an index whose build is tried again at once.
const RETRIES_MAX: usize = 1 << 10;
/// An index is scanned again if it is behind by so many times that, and by a quarter of all keys.
const LAG_TAILS_MAX: usize = 16;

fn size(default: usize) -> usize {
    buggify::size(Size::Job, default)
}

/// The upkeep of all indexes in one turn.
#[derive(Default)]
pub struct Upkeep {
    /// Whether short tails are indexed too.
    pub is_thorough: bool,
    /// Whether builds that have lacked memory may find it now.
    pub has_more_room: bool,
    /// The memory for jobs.
    pub room: Room,
    /// Whether scans lack memory.
    is_full: bool,
    /// Whether a scan may still have its slice.
    pub has_scan_left: bool,
    changes_left: usize,
    visits_left: usize,
    /// Whether work is left for the next turn.
    pub has_more: bool,
    /// The jobs that the caller has to run: builds, merges, and changes of graphs.
    pub jobs: [Vec<Job>; 3],
    /// The most bytes that the unfinished changes of graphs take.
    pub graph_bytes: usize,
    /// The number of reasons for which writes wait.
    pub congestions: usize,
    /// The bytes of the indexes that do not count as data.
    pub dead_bytes: usize,
    /// The bytes of the indexes that the jobs drop.
    pub dropped_bytes: usize,
}

impl Upkeep {
    /// An upkeep that only exchanges work with other threads.
    pub fn of_jobs(room: Room) -> Upkeep {
        Upkeep {
            room,
            visits_left: size(SLICE_VISITS),
            ..Upkeep::default()
        }
    }

    /// The same with the slices of a turn.
    pub fn of_turn(room: Room, may_scan: bool) -> Upkeep {
        Upkeep {
            is_full: !may_scan,
            has_scan_left: may_scan,
            changes_left: size(SLICE_CHANGES),
            ..Upkeep::of_jobs(room)
        }
    }

    /// Exchanges the work of a [former](super::former) index with other threads, or ends it. Returns its bytes.
    fn keep_former(
        &mut self,
        former: &mut Option<Former>,
        is_needed: bool,
        lag_max: usize,
        jobs: &mut [Vec<Job>; 2],
    ) -> usize {
        let Some(Former { index, is_wanted }) = former else {
            return 0;
        };
        let tail_min = if *is_wanted { 1 } else { size(TAIL_MIN) };
        if is_needed
            && !self.is_full
            && index.tail_len() <= lag_max
            && index.advance(tail_min, &mut self.room, jobs)
        {
            *is_wanted &= index.tail_len() > 0;
            let Footprint { living, dead, .. } = index.footprint();
            return living + dead;
        }
        let ended = former.take();
        jobs[0].push(Box::new(move || drop(ended)));
        0
    }

    /// The next change of the graphs of an index. Queries do not need it, so it leaves memory for builds and merges.
    fn graph_job(&mut self, index: &mut Index) -> Option<Job> {
        let left = self.room.spare.saturating_sub(self.room.taken.iter().sum());
        let mut room = Room {
            spare: if self.is_full { 0 } else { left / 2 },
            taken: [0, self.graph_bytes],
            ..self.room
        };
        let Pace { vectors_min, steps } = Pace::default();
        let pace = Pace {
            vectors_min: size(4 * vectors_min).div_ceil(4),
            steps: size(steps),
        };
        let job = index.advance_graphs(pace, &mut room);
        self.graph_bytes = room.taken[1];
        job
    }
}

fn include(names: &mut BTreeSet<Name>, name: &Name, is_member: bool) {
    match is_member {
        true => names.insert(Arc::clone(name)),
        false => names.remove(name),
    };
}

/// The committed value of a key. If an index `needs_hot` documents, a cold hash is loaded.
pub(super) fn capture(dict: &mut Dict, key: &[u8], needs_hot: bool) -> Option<Captured> {
    pulse::tick(1);
    dict.rewind(dict.seed().hash(key), key, None);
    if needs_hot {
        dict.load_hash(key);
    }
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
    fn advance(&mut self, dict: &mut Dict, upkeep: &mut Upkeep) {
        self.follow_catalog();
        if dict.undo_log.len() == 0 {
            self.evicted = (0, 0);
        }
        let lag_max = match upkeep.room.spare {
            0 => size(SCANNED_TAIL) + size(TAIL_MAX),
            _ => (LAG_TAILS_MAX * size(TAIL_MAX)).max(dict.keys() / 4),
        };
        self.capture_marked(dict, upkeep, lag_max);
        self.continue_scan(dict, upkeep);
        if upkeep.is_thorough {
            self.retry_cold(dict, &upkeep.room);
        }
        let agenda = &mut self.agenda;
        agenda.due.extend(
            agenda
                .finished
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .drain(..),
        );
        if upkeep.is_thorough {
            for name in std::mem::take(&mut agenda.untidy) {
                self.live
                    .entry(Arc::clone(&name))
                    .and_modify(|it| it.is_wanted = true);
                agenda.due.insert(name);
            }
        } else if upkeep.has_more_room {
            agenda.due.extend(agenda.starved.iter().cloned());
        }
        while upkeep.visits_left > 0
            && let Some(first) = self.agenda.due.first()
        {
            let mut later = self
                .agenda
                .due
                .range::<Name, _>((Bound::Excluded(&self.agenda.visited), Bound::Unbounded));
            let name = Arc::clone(later.next().unwrap_or(first));
            self.agenda.due.remove(&name);
            self.visit(upkeep, &name, lag_max);
            (self.agenda.visited, upkeep.visits_left) = (name, upkeep.visits_left - 1);
        }
        for index in self.outdated.drain(..) {
            upkeep.dropped_bytes += index.footprint().living;
            upkeep.jobs[0].push(Box::new(move || drop(index)));
        }
        upkeep.has_more |= self.is_lagging
            || !self.agenda.due.is_empty()
            || upkeep.has_scan_left && self.can_scan();
        upkeep.congestions += self.agenda.congested.len() + usize::from(self.is_lagging);
        upkeep.dead_bytes += self.dead_bytes + self.living_bytes - self.indexed_bytes();
    }

    /// Gives the committed value of a key to its indexes, or to those of the scan. Returns the number of its indexes.
    fn put(&mut self, dict: &mut Dict, key: &[u8], cause: Cause) -> usize {
        let is_scanned = cause == Cause::Scan;
        let needs_hot = dict.cold.is_some() && self.needs_hot(key);
        // The capture loads the value, and the indexes that the scan does not serve have to follow.
        if is_scanned && needs_hot && dict.is_cold(key) {
            self.mark_relocated(key);
        }
        let (agenda, mut captured, mut count) = (&mut self.agenda, None, 0);
        for name in self.prefixes.of(key).flat_map(|it| &it.names) {
            count += 1;
            let is_scanning = agenda.scanning.contains(name);
            let is_due = !agenda.unscanned.contains(name) && (!is_scanned || is_scanning);
            let live = self.live.get_mut(name).expect("the index has begun");
            let former = live.former.as_mut().filter(|_| !is_scanned);
            let own = is_due.then_some(&mut live.index);
            for index in own.into_iter().chain(former.map(|it| &mut it.index)) {
                let captured = captured.get_or_insert_with(|| capture(dict, key, needs_hot));
                let document = captured
                    .as_ref()
                    .and_then(|it| it.for_index(index.definition()));
                if document.is_some() || cause == Cause::Write {
                    // A scan may not have reached the key yet.
                    let is_relocation = cause == Cause::Relocation && !is_scanning;
                    index.change(key, dict.change_to(document, is_relocation));
                    agenda.due.insert(Arc::clone(name));
                }
            }
        }
        count
    }

    /// Captures the cold documents again whose builds have failed.
    fn retry_cold(&mut self, dict: &mut Dict, room: &Room) {
        for name in &self.agenda.untidy {
            let index = &mut self.live.get_mut(name).expect("the index has begun").index;
            let keys = index.cold_retries(room).take(RETRIES_MAX);
            for key in Vec::from_iter(keys.map(Box::<[u8]>::from)) {
                let captured = capture(dict, &key, index.definition().needs_hot_documents());
                let document = captured.and_then(|it| it.for_index(index.definition()));
                index.change(&key, dict.change_to(document, false));
            }
        }
    }

    fn capture_marked(&mut self, dict: &mut Dict, upkeep: &mut Upkeep, lag_max: usize) {
        let count = self.marked.len();
        if count > lag_max {
            let all = self.live.values().map(|it| it.index.definition());
            for definition in Vec::from_iter(all.filter(|it| self.has_marked(it)).cloned()) {
                self.scan_again(&definition);
            }
            let marked = std::mem::take(&mut self.marked);
            upkeep.jobs[0].push(Box::new(move || drop(marked)));
        }
        while upkeep.changes_left > 0
            && let Some((key, cause)) = self.marked.pop_first()
        {
            upkeep.changes_left = upkeep
                .changes_left
                .saturating_sub(self.put(dict, &key, cause).max(1));
        }
        self.marked_bytes = self.marked_bytes / count.max(1) * self.marked.len();
        self.is_lagging = !self.marked.is_empty();
    }

    /// Gives up an index that is too far behind. Followers and deletions do not wait for it.
    fn scan_again(&mut self, definition: &Arc<Definition>) {
        self.begin(definition);
    }

    fn can_scan(&self) -> bool {
        let agenda = &self.agenda;
        agenda.filled.is_empty() && !(agenda.scanning.is_empty() && agenda.unscanned.is_empty())
    }

    /// One scan serves all indexes that have waited at its start.
    fn continue_scan(&mut self, dict: &mut Dict, upkeep: &mut Upkeep) {
        if !upkeep.has_scan_left || !self.can_scan() {
            return;
        }
        (upkeep.has_scan_left, upkeep.has_more) = (false, true);
        if self.agenda.scanning.is_empty() {
            self.agenda.scanning = std::mem::take(&mut self.agenda.unscanned);
            self.scan = (0, self.live.len());
        }
        let ((start, width), mut keys) = (self.scan, Vec::<Box<[u8]>>::new());
        let is_covered = |key: &[u8]| self.prefixes.may_cover(key);
        let next = dict.scan(start, size(SLICE_KEYS) / width, 0, &mut |key| {
            keys.extend(is_covered(key).then(|| key.into()));
        });
        // The scan would miss a key whose deletion is not committed.
        let passed = start..if next == 0 { POSITIONS } else { next };
        for (hash, key) in dict.undo_log.numbers().map(|it| dict.undo_log.key(it)) {
            keys.extend(
                (passed.contains(&KeyHash(hash).position()) && is_covered(key)).then(|| key.into()),
            );
        }
        let widest = keys
            .iter()
            .map(|key| self.put(dict, key, Cause::Scan))
            .max();
        self.scan = (next, widest.unwrap_or(0).max(width.div_ceil(2)));
        if next == 0 {
            self.agenda.due.append(&mut self.agenda.scanning);
        }
    }

    /// Whether the graphs of an index may change. They drop the nodes of all vectors that the index lacks.
    fn may_link(&self, name: &Name) -> bool {
        let is_complete = |it: &Live| {
            it.is_linking || self.is_scanned(name) && !self.has_marked(it.index.definition())
        };
        self.live.get(name).is_some_and(is_complete)
            && self
                .caches
                .get(name)
                .is_none_or(|it| it.is_loaded && !it.is_saving)
    }

    /// Exchanges the work of an index with other threads, and notes what it waits for.
    fn visit(&mut self, upkeep: &mut Upkeep, name: &Name, lag_max: usize) {
        let (may_link, is_scanned) = (self.may_link(name), self.is_scanned(name));
        let Some(Live {
            index,
            former,
            is_wanted,
            is_linking,
            ..
        }) = self.live.get_mut(name)
        else {
            return;
        };
        if index.tail_len() > lag_max {
            let definition = Arc::clone(index.definition());
            return self.scan_again(&definition);
        }
        let (agenda, mut jobs) = (&mut self.agenda, [Vec::new(), Vec::new()]);
        let is_scanning = agenda.scanning.contains(name);
        let tail_min = match () {
            () if is_scanning && !upkeep.is_full => size(SCANNED_TAIL),
            () if *is_wanted => 1,
            () => size(TAIL_MIN),
        };
        let has_room = index.advance(tail_min, &mut upkeep.room, &mut jobs);
        let is_complete = is_scanned && index.backlog() <= size(TAIL_MAX);
        let former_bytes = upkeep.keep_former(former, has_room && !is_complete, lag_max, &mut jobs);
        *is_linking |= may_link;
        let linking = Vec::from_iter(may_link.then(|| upkeep.graph_job(index)).flatten());
        for (all, own) in upkeep
            .jobs
            .iter_mut()
            .zip(jobs.into_iter().chain([linking]))
            .filter(|it| !it.1.is_empty())
        {
            let (finished, name) = (Arc::clone(&agenda.finished), Arc::clone(name));
            all.extend(own);
            all.push(Box::new(move || {
                finished
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(name);
            }));
        }
        let (len, bytes, job_max) = (index.tail_len(), index.tail_bytes(), upkeep.room.job_max);
        *is_wanted &= len > 0;
        let is_filled = len >= size(SCANNED_TAIL) || bytes >= job_max / 2;
        // Queries wait for builds of a whole tail.
        let is_long = len >= tail_min + size(TAIL_MAX)
            || bytes >= job_max
            || !is_scanning && index.builds_in_parts();
        // Without a job that will end, a write gets the error of a full node.
        let will_end = has_room || upkeep.room.taken != [0; 2];
        include(
            &mut agenda.untidy,
            name,
            !index.is_tidy() || former.is_some(),
        );
        include(&mut agenda.starved, name, !has_room);
        include(
            &mut agenda.filled,
            name,
            is_scanning && is_filled && will_end,
        );
        include(&mut agenda.congested, name, is_long && will_end);
        let mut footprint = index.footprint();
        footprint.dead += former_bytes;
        self.resize(name, footprint);
    }
}

/// The number of a database on the other side of an exchange.
fn swapped(db: u8, &(_, one, other): &(Mark, u8, u8)) -> u8 {
    if db == one || db == other {
        db ^ one ^ other
    } else {
        db
    }
}

impl Databases {
    /// The number that a database has without the uncommitted exchanges.
    pub fn committed_number(&self, db: u8) -> u8 {
        self.swaps.iter().rev().fold(db, swapped)
    }

    /// The dictionary with the committed keys of a database, apart from those in its undo log.
    pub(super) fn committed_dict(&mut self, db: u8) -> &mut Dict {
        let store = self.get_mut(self.swaps.iter().fold(db, swapped));
        store
            .replaced
            .front_mut()
            .map_or(&mut store.dict, |it| &mut it.1)
    }

    /// Whether an index needs an upkeep, although no job has ended.
    #[inline]
    pub fn has_index_work(&self) -> bool {
        let has_work = |dict: &Dict| {
            dict.indexing.as_ref().is_some_and(|it| {
                !it.is_current
                    || !it.marked.is_empty()
                    || !it.agenda.due.is_empty()
                    || it.can_scan()
            })
        };
        self.may_have_indexes
            && self
                .stores
                .iter()
                .any(|it| has_work(it.replaced.front().map_or(&it.dict, |it| &it.1)))
    }

    /// Captures marked keys, continues a scan, and exchanges work with other threads.
    pub fn keep_indexes(&mut self, upkeep: &mut Upkeep) {
        for db in 0..self.stores.len() as u8 {
            let dict = self.committed_dict(db);
            if let Some(mut indexing) = dict.indexing.take() {
                indexing.advance(dict, upkeep);
                dict.indexing = Some(indexing);
                self.may_have_indexes = true;
            }
        }
    }

    /// The index with a name or an alias for a query, and its progress: the share of the keys that its first scan has
    /// passed, or [`LAGGING`]. At 1, it has every committed write. The next upkeep indexes its tail.
    pub fn committed_index(&mut self, db: u8, name: &[u8]) -> Option<(&Index, f64)> {
        let indexing = self.committed_dict(db).indexing.as_mut()?;
        indexing.follow_catalog();
        let definition = Arc::clone(indexing.committed().find(name).ok()?);
        let name = &definition.name[..];
        let most = if indexing.has_marked(&definition) {
            LAGGING
        } else {
            1.0
        };
        let (progress, live) = (
            indexing.progress(name).min(most),
            indexing.live.get_mut(name)?,
        );
        if live.index.tail_len() > 0 && !std::mem::replace(&mut live.is_wanted, true) {
            indexing.agenda.due.insert(name.into());
        }
        Some((&live.index, progress))
    }

    /// The documents of an index with all uncommitted writes. If it is not ready, all keys are scanned.
    pub fn latest_view(&mut self, db: u8, name: &[u8]) -> Option<View> {
        let definition = Arc::clone(self.catalog(db).find(name).ok()?);
        self.view_of(db, &definition).ok()
    }

    /// The same for any definition.
    ///
    /// # Errors
    /// The process lacks the memory to index the documents that are in no segment.
    pub fn view_of(&mut self, db: u8, definition: &Definition) -> Result<View> {
        let dict = &mut self.get_mut(db).dict;
        let indexing = dict.indexing.as_ref();
        let index = indexing.and_then(|it| it.scanned(definition));
        let (view, mut cursor, mut bytes) = index.map_or((View::default(), Some(0), 0), |it| {
            (it.view(true), None, it.backlog_bytes())
        });
        let (mut keys, mut changes) = (pending(dict, definition), Changes::new());
        let marked = indexing.iter().flat_map(|it| it.marked.keys());
        keys.extend(marked.filter(|it| definition.covers(it)).cloned());
        let needs_hot = definition.needs_hot_documents();
        loop {
            for key in keys.drain(..) {
                pulse::tick(1);
                changes.entry(key).or_insert_with_key(|key| {
                    if needs_hot {
                        dict.load_hash(key);
                    }
                    let document = Captured::of(dict, key)?.for_index(definition)?;
                    bytes += build_bytes(definition, key, &*document);
                    Some(document)
                });
            }
            if !working::is_available(bytes) {
                return Err(NO_MEMORY);
            }
            let Some(start) = cursor else {
                let view = view.with(changes).read_by(self.document_reader());
                return Ok(self.ledger().latest().without_hidden(view));
            };
            cursor = scan(dict, definition, start, &mut keys);
        }
    }
}
