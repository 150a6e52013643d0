//! The index of one shard. Its owner only records changes: jobs on other threads do the rest.
//!
//! ```text
//!   put ─▶ tail ─▶ frozen tail ─ build ─▶ parts ─ merge ─▶ one part, which the next build installs
//! ```
//!
//! Invariant: the parts, the frozen tail and the tail, applied in this order, have the last document of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use super::cold::{Opened, Reader};
use super::definition::Definition;
use super::document::{Changes, Document};
use super::extraction::Extractor;
use super::graph::{self, Attached, Graph, Graphs};
use super::graphs::{Coded, JOB_BYTES_MAX, Pace, Progress, reloaded};
use super::long_documents::is_long;
use super::memory::{Footprint, Load, Room};
use super::part::{self, Merged, Part};
use super::tail::{Change, Tail};
use super::vectors::PRIVATE_BUILD;

/// A merge joins so many parts of a similar size.
const MERGED_PARTS: usize = 8;
/// The most documents of a merged part, and bytes of their values.
const PART_MAX: (usize, usize) = (1 << 19, 256 << 20);

/// A part is rewritten if its dead documents keep this part of its values, and more bytes than that copies.
const DEAD_DIVISOR: usize = 16;

/// A document that is left out is tried again if this part more than its memory is free.
const RETRY_MARGIN_DIVISOR: usize = 8;

/// Work for another thread.
pub type Job = Box<dyn FnOnce() + Send>;

/// Receives the result of a job.
struct Slot<T>(Arc<Mutex<Option<T>>>);

impl<T: Send + 'static> Slot<T> {
    fn new(work: impl FnOnce() -> T + Send + 'static) -> (Slot<T>, Job) {
        let slot = Arc::new(Mutex::new(None));
        let receiver = Arc::downgrade(&slot);
        let job = move || {
            if let Some(slot) = receiver.upgrade() {
                let result = work();
                *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
            }
        };
        (Slot(slot), Box::new(job))
    }

    fn take(&self) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// A build that is running.
struct Build {
    frozen: Arc<Tail>,
    load: Load,
    result: Slot<Vec<Part>>,
    installs_merge: bool,
    is_whole: bool,
    /// Whether it repeats a long document that the build before it has left out.
    is_repeated: bool,
}

/// Tests whether a view leaves out a key.
pub type Hidden = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// A change of a view that its parts lack.
#[derive(Clone)]
enum Layer {
    With(Arc<Tail>),
    Without(Hidden),
}

/// The documents of a shard at one moment.
#[derive(Clone, Default)]
pub struct View {
    parts: Vec<Part>,
    layers: Vec<Layer>,
    graphs: Graphs,
    /// The definition of its parts, if FT.ALTER has replaced that.
    former: Option<Arc<Definition>>,
    /// Keeps its cold documents readable.
    pub(super) reader: Option<Reader>,
}

impl View {
    /// The same with a reader that has begun while the store had the values of all its living documents.
    pub fn read_by(self, reader: Option<Reader>) -> View {
        View { reader, ..self }
    }

    /// The same for the queries of a later definition.
    pub fn of_former(self, definition: &Arc<Definition>) -> View {
        let former = Some(Arc::clone(definition));
        View { former, ..self }
    }

    /// The same after further changes.
    pub fn with(mut self, changes: Changes) -> View {
        let tail = changes.into_iter().map(|(key, it)| (key, it.into()));
        self.layers.push(Layer::With(Arc::new(tail.collect())));
        self
    }

    /// Leaves out some of the keys that it has so far. The query tests each key.
    pub fn without(mut self, hidden: Hidden) -> View {
        self.layers.push(Layer::Without(hidden));
        self
    }

    pub(super) fn into_parts(mut self, definition: &Definition, at_ms: u64) -> Vec<Part> {
        let definition = self.former.as_deref().unwrap_or(definition);
        for layer in &self.layers {
            match layer {
                Layer::With(changes) => {
                    part::change(definition, &mut self.parts, PRIVATE_BUILD, changes);
                }
                Layer::Without(hidden) => self.parts.iter_mut().for_each(|it| it.hide(&**hidden)),
            }
        }
        part::expire(definition, &mut self.parts, at_ms);
        for part in &mut self.parts {
            part.graphs = Some(Arc::clone(&self.graphs));
        }
        self.parts
    }

    /// The same documents at a time, all of them in segments.
    pub fn indexed(self, definition: &Definition, at_ms: u64) -> View {
        View {
            graphs: Arc::clone(&self.graphs),
            former: self.former.clone(),
            reader: self.reader.clone(),
            parts: self.into_parts(definition, at_ms),
            layers: Vec::new(),
        }
    }

    /// The bytes that it keeps although its index has given them up. It leaves out the segments that are `counted`
    /// already, by their addresses, and adds its own.
    pub fn retired_bytes(&self, counted: &mut BTreeSet<usize>) -> usize {
        let parts = self.parts.iter();
        let new = parts.filter(|it| counted.insert(Arc::as_ptr(&it.segment).addr()));
        new.map(Part::retired_bytes).sum()
    }

    /// The keys that queries find at a time.
    pub fn keys(self, definition: &Definition, at_ms: u64) -> Vec<Box<[u8]>> {
        let parts = self.into_parts(definition, at_ms);
        parts
            .iter()
            .flat_map(|part| part.docs().map(|doc| part.segment.key(doc).into()))
            .collect()
    }
}

/// Returns a function that tests whether a key with a value belongs to an index at a time: queries would find it, or
/// fail because it exceeds a limit. It reads a cold value, and returns false if that fails.
pub fn membership(definition: &Definition, at_ms: u64) -> impl Fn(&[u8], &dyn Document) -> bool {
    let extractor = Extractor::new(definition);
    let is_indexed = move |key: &[u8], document: &dyn Document| {
        let Ok(opened) = Opened::of(key, document) else {
            return false;
        };
        let Err(exclusion) = extractor.extract(key, &*opened) else {
            return true;
        };
        exclusion.is_some_and(|(_, error)| error.is_beyond_limit())
    };
    move |key, document| match document.whole_until_ms() < at_ms {
        true => document.at(at_ms).is_some_and(|it| is_indexed(key, &*it)),
        false => is_indexed(key, document),
    }
}

/// Whether a document that is left out, and whose build needs so many bytes, is tried again.
fn fits_again(needed: usize, room: &Room) -> bool {
    needed + needed / RETRY_MARGIN_DIVISOR <= room.left()
}

/// The index of one definition in one shard.
pub struct Index {
    definition: Arc<Definition>,
    parts: Vec<Part>,
    tail: Arc<Tail>,
    load: Load,
    build: Option<Build>,
    /// With the bytes of the segments that it replaces.
    merge: Option<(Slot<Merged>, usize)>,
    /// Whether the parts have changed since the last search for a merge, or that has lacked memory.
    may_merge: bool,
    builds: u64,
    /// The number of builds that have begun.
    begun: u64,
    graphs: Graphs,
    /// The field of the last job for a graph, and its result while it runs.
    linking: (usize, Option<Slot<Attached>>),
    /// The value of `builds` from which on the parts have the whole first scan.
    scanned_at: u64,
    pace: Pace,
}

impl Drop for Index {
    fn drop(&mut self) {
        self.parts.iter().for_each(Part::retire);
    }
}

impl Index {
    /// An index without documents.
    pub fn new(definition: Arc<Definition>) -> Index {
        Index {
            definition,
            parts: Vec::new(),
            tail: Arc::default(),
            load: Load::default(),
            may_merge: false,
            build: None,
            merge: None,
            builds: 0,
            begun: 0,
            graphs: Graphs::default(),
            linking: (0, None),
            scanned_at: u64::MAX,
            pace: Pace::default(),
        }
    }

    /// Its definition.
    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// Takes a definition that differs at most by its synonyms.
    pub fn redefine(&mut self, definition: Arc<Definition>) {
        assert!(definition.commands == self.definition.commands);
        self.definition = definition;
    }

    /// Some keys that probably have a document.
    pub fn witnesses(&self) -> impl Iterator<Item = &[u8]> {
        const SAMPLES: usize = 8;
        let of_tail = self
            .tail
            .iter()
            .take(SAMPLES)
            .filter(|it| it.1.document.is_some());
        let of_parts = self.parts.iter().rev().take(SAMPLES).filter_map(|part| {
            let doc = part.segment.docs().find(|&it| !part.dead.contains(it))?;
            Some(part.segment.key(doc))
        });
        of_tail.map(|it| &it.0[..]).chain(of_parts)
    }

    /// Whether it has no document, also none that is excluded or awaits its build.
    pub fn is_empty(&self) -> bool {
        self.backlog() == 0 && self.parts.iter().all(|it| it.alive == 0)
    }

    /// Gives a key a hot document, or none.
    pub fn put(&mut self, key: &[u8], document: Option<Arc<dyn Document>>) {
        self.change(key, document.into());
    }

    /// Gives a key any new state.
    pub fn change(&mut self, key: &[u8], mut change: Change) {
        // The earlier change that this one replaces may still need its build.
        change.is_relocation =
            change.is_relocation && self.tail.get(key).is_none_or(|it| it.is_relocation);
        self.load.add(Load::of(&self.definition, key, &change));
        if let Some(old) = Arc::make_mut(&mut self.tail).insert(key.into(), change) {
            self.load.remove(Load::of(&self.definition, key, &old));
        }
    }

    /// Whether queries find a key, if a segment has its last write and does not omit it. This reads no value.
    pub fn finds(&self, key: &[u8]) -> Option<bool> {
        let mut backlog = self.build.iter().map(|it| &it.frozen).chain([&self.tail]);
        if backlog.any(|all| all.get(key).is_some_and(|it| !it.is_relocation)) {
            return None;
        }
        let (part, doc) = self.parts.iter().find_map(|it| Some((it, it.find(key)?)))?;
        let is_omitted = part.omitted().any(|it| it == doc);
        (!is_omitted).then(|| !part.segment.excluded.contains(doc))
    }

    /// Its memory, without that of running jobs.
    pub fn footprint(&self) -> Footprint {
        let mut backlog = self.build.as_ref().map(|it| it.load).unwrap_or_default();
        backlog.add(self.load);
        let graphs = self
            .coded()
            .map(Coded::bytes)
            .fold([0; 2], |sum, it| [sum[0] + it[0], sum[1] + it[1]]);
        let mut footprint = Footprint::of(&self.parts, graphs, self.backlog(), backlog);
        footprint.dead += self.merge.as_ref().map_or(0, |it| it.1);
        footprint
    }

    /// An upper bound of the number of documents that queries find.
    pub fn documents_max(&self) -> usize {
        self.parts
            .iter()
            .map(|it| it.indexed.0 as usize)
            .sum::<usize>()
            + self.backlog()
    }

    /// The most bytes that the build of its tail takes.
    pub fn tail_bytes(&self) -> usize {
        self.load.build_bytes
    }

    /// The same for its backlog.
    pub fn backlog_bytes(&self) -> usize {
        self.tail_bytes() + self.build.as_ref().map_or(0, |it| it.load.build_bytes)
    }

    /// Whether the running build has left a part of the tail.
    pub fn builds_in_parts(&self) -> bool {
        self.build.as_ref().is_some_and(|it| !it.is_whole)
    }

    /// Whether it has neither a tail nor a postponed job.
    pub fn is_tidy(&self) -> bool {
        self.tail.is_empty()
            && self.left_out().next().is_none()
            && self.parts.iter().all(|it| it.unreadable().next().is_none())
            && !self.may_merge
            && (self.linking.1.is_some()
                || !self
                    .coded()
                    .any(|it| it.has_work(self.pace) || it.reload_bytes().is_some()))
    }

    /// The number of changes that no build has begun with.
    pub fn tail_len(&self) -> usize {
        self.tail.len()
    }

    /// The number of changes that a query would have to index itself.
    pub fn backlog(&self) -> usize {
        self.tail.len() + self.build.as_ref().map_or(0, |it| it.frozen.len())
    }

    /// The numbers of its documents and of its keys with an invalid value, without the backlog.
    pub fn counts(&self) -> (u64, u64) {
        let add = |sum: (u64, u64), it: &Part| (sum.0 + it.indexed.0, sum.1 + it.failed);
        self.parts.iter().fold((0, 0), add)
    }

    /// The keys that are left out for lack of memory.
    pub fn left_out(&self) -> impl Iterator<Item = &[u8]> {
        let parts = self.parts.iter();
        parts.flat_map(|part| part.left_out().map(|it| part.segment.key(it.0)))
    }

    /// The keys for which queries fail: those that are left out, and those whose values exceed a limit.
    pub fn omitted(&self) -> impl Iterator<Item = &[u8]> {
        let parts = self.parts.iter();
        parts.flat_map(|part| part.omitted().map(|doc| part.segment.key(doc)))
    }

    /// Whether its backlog has a long document. Only the build can tell whether that is [omitted](Self::omitted).
    pub fn has_long_backlog(&self) -> bool {
        if !is_long(self.backlog_bytes()) {
            return false;
        }
        let backlog = self.build.iter().map(|it| &it.frozen).chain([&self.tail]);
        backlog
            .flat_map(|changes| changes.iter())
            .any(|(key, change)| is_long(Load::of(&self.definition, key, change).build_bytes))
    }

    /// The keys that need another build, and for it a new [`Reader`]: the unreadable ones, and the cold ones that are
    /// left out and have room now. None are due while a build runs.
    pub fn cold_retries(&self, room: &Room) -> impl Iterator<Item = &[u8]> {
        let parts = self.parts.iter().filter(|_| self.build.is_none());
        let all = parts.flat_map(|part| {
            let left_out = part.left_out().filter(|&(doc, needed)| {
                part.document(doc).cold().is_some() && fits_again(needed, room)
            });
            let docs = part.unreadable().chain(left_out.map(|it| it.0));
            docs.map(|doc| part.segment.key(doc))
        });
        all.filter(|&key| self.tail.get(key).is_none_or(|it| it.is_relocation))
    }

    /// Puts the hot documents that are left out into the tail again, if `is_due` for their key and the bytes that they
    /// need. Returns whether there was one.
    fn put_left_out(&mut self, is_due: impl Fn(&[u8], usize) -> bool) -> bool {
        assert!(self.build.is_none(), "it might have a later document");
        let mut due = Vec::new();
        for part in &self.parts {
            for (doc, needed) in part.left_out() {
                let (key, document) = (part.segment.key(doc), part.document(doc));
                if is_due(key, needed) && !self.tail.contains_key(key) && document.cold().is_none()
                {
                    due.push((key.to_vec(), Arc::clone(document)));
                }
            }
        }
        for (key, document) in &due {
            self.put(key, Some(Arc::clone(document)));
        }
        !due.is_empty()
    }

    /// Installs the result of the running build, if it has ended. Returns whether a document of it is repeated.
    fn end_build(&mut self, builds: &mut Vec<Job>) -> Option<bool> {
        let parts = self.build.as_ref()?.result.take()?;
        let build = self.build.take()?;
        let replaced = std::mem::replace(&mut self.parts, parts);
        let is_kept =
            |old: &&Part| (self.parts.iter()).any(|it| Arc::ptr_eq(&it.segment, &old.segment));
        replaced
            .iter()
            .filter(|it| !is_kept(it))
            .for_each(Part::retire);
        self.merge.take_if(|_| build.installs_merge);
        self.may_merge = self.merge.is_none();
        // The memory may suffice once the former version of the document is freed. Queries wait for that attempt.
        let repeats =
            !build.is_repeated && self.put_left_out(|key, _| build.frozen.contains_key(key));
        self.builds += u64::from(build.is_whole && !repeats);
        builds.push(Box::new(move || drop((replaced, build))));
        Some(repeats)
    }

    /// The number of builds that have ended. The second next one has all changes so far: one that
    /// leaves a part of the tail does not count.
    pub fn builds(&self) -> u64 {
        self.builds
    }

    /// Its documents as they are now. Unless the view `is_whole`, it lacks the backlog.
    pub fn view(&self, is_whole: bool) -> View {
        let frozen = self.build.iter().map(|it| &it.frozen);
        let changes = frozen
            .chain([&self.tail])
            .filter(|it| is_whole && !it.is_empty());
        View {
            parts: self.parts.clone(),
            graphs: Arc::clone(&self.graphs),
            layers: changes.cloned().map(Layer::With).collect(),
            former: None,
            reader: None,
        }
    }

    /// Takes the results of its jobs, and adds the next ones: short ones to the first list, and merges to the second.
    /// A build waits for a tail of at least `tail_min` changes, or of the largest size.
    /// Returns false if it lacks memory.
    pub fn advance(
        &mut self,
        tail_min: usize,
        room: &mut Room,
        [builds, merges]: &mut [Vec<Job>; 2],
    ) -> bool {
        let repeats = self.end_build(builds) == Some(true);
        if self.build.is_some() {
            return true;
        }
        if tail_min <= 1 {
            self.put_left_out(|_, needed| fits_again(needed, room));
        }
        if self.may_merge {
            merges.extend(self.begin_merge(room));
        }
        let merged = self.merge.as_ref().and_then(|it| it.0.take());
        if self.tail.len() < tail_min.max(1)
            && self.tail_bytes() < room.job_max / 2
            && self.left_out().all(|key| !self.tail.contains_key(key))
            && merged.is_none()
        {
            return true;
        }
        let ((frozen, load), installs_merge) = (self.freeze(room), merged.is_some());
        if frozen.is_empty() && !installs_merge {
            return false;
        }
        room.taken[0] += load.build_bytes.min(room.left());
        self.begun += 1;
        let number = self.begun;
        let (definition, changes, mut parts) = (
            Arc::clone(&self.definition),
            Arc::clone(&frozen),
            self.parts.clone(),
        );
        let (result, job) = Slot::new(move || {
            merged.into_iter().for_each(|it| it.install(&mut parts));
            part::change(&definition, &mut parts, number, &changes);
            parts
        });
        self.build = Some(Build {
            frozen,
            load,
            result,
            installs_merge,
            is_whole: self.tail.is_empty(),
            is_repeated: repeats,
        });
        builds.push(job);
        true
    }

    fn coded(&self) -> impl Iterator<Item = Coded<'_>> {
        Coded::all(&self.definition, &self.parts, &self.graphs)
    }

    /// Its graphs as they are now.
    pub fn graphs(&self) -> Vec<Arc<Graph>> {
        self.graphs
            .iter()
            .flatten()
            .map(|it| Arc::clone(&it.graph))
            .collect()
    }

    /// The state of its graphs.
    pub fn graph_progress(&self) -> Progress {
        Progress::of(&self.definition, &self.parts, &self.graphs, self.pace)
    }

    fn replace_graph(&mut self, field: usize, new: Option<Attached>) -> Option<Attached> {
        let graphs = Arc::make_mut(&mut self.graphs);
        graphs.resize(graphs.len().max(field + 1), None);
        std::mem::replace(&mut graphs[field], new)
    }

    /// Continues with a graph that was loaded, or taken from another index. It is dropped unless a field has its
    /// identity and fewer linked nodes.
    pub fn restore(&mut self, graph: Arc<Graph>) {
        let new = Attached::new(graph);
        let fits = |it: &Coded<'_>| {
            graph::coded(&self.definition.fields[it.field])
                .is_some_and(|it| it.1 == new.graph.identity())
                && it
                    .attached
                    .is_none_or(|old| old.graph.linked() < new.graph.linked())
        };
        for field in Vec::from_iter(self.coded().filter(fits).map(|it| it.field)) {
            self.linking.1.take_if(|_| self.linking.0 == field);
            self.replace_graph(field, Some(new.clone()));
        }
    }

    /// Takes the result of the last job for a graph, and returns the next one. Its bytes count as those of a merge.
    /// The first scan must be complete, because jobs remove the nodes that have no document.
    pub fn advance_graphs(&mut self, pace: Pace, room: &mut Room) -> Option<Job> {
        let builds_left = u64::from(self.build.is_some()) + u64::from(!self.tail.is_empty());
        (self.scanned_at, self.pace) = (self.scanned_at.min(self.builds + builds_left), pace);
        if self.builds < self.scanned_at {
            return None;
        }
        let mut outdated = Vec::new();
        if let (field, Some(slot)) = &self.linking {
            outdated.push(self.replace_graph(*field, Some(slot.take()?)));
            self.linking.1 = None;
        }
        let needless = self
            .coded()
            .filter(|it| it.attached.is_some() && !it.needs_graph(pace));
        for field in Vec::from_iter(needless.map(|it| it.field)) {
            outdated.push(self.replace_graph(field, None));
        }
        let job = self.begin_linking(room);
        if outdated.is_empty() {
            return job;
        }
        Some(Box::new(move || {
            drop(outdated);
            job.into_iter().for_each(|job| job());
        }))
    }

    /// The fields take turns.
    fn begin_linking(&mut self, room: &mut Room) -> Option<Job> {
        let (pace, written_max) = (self.pace, JOB_BYTES_MAX.min(room.job_max / 2));
        let fits = |bytes: &usize| *bytes <= room.left_for_merge();
        let due = self.coded().filter_map(|it| {
            let reload = it.reload_bytes().filter(fits);
            let other = it
                .has_work(pace)
                .then(|| it.job_bytes(written_max))
                .filter(fits);
            Some((it.field, reload.or(other)?, reload.is_some()))
        });
        let (field, bytes, is_reload) = due.min_by_key(|it| it.0 <= self.linking.0)?;
        room.taken[1] += bytes;
        let (definition, view) = (Arc::clone(&self.definition), self.view(false));
        let (slot, job) = Slot::new(move || {
            let coded =
                Coded::all(&definition, &view.parts, &view.graphs).find(|it| it.field == field);
            let coded = coded.expect("the field has codes");
            match coded.attached.filter(|_| is_reload) {
                Some(old) => Attached::new(Arc::new(reloaded(&definition, &old.graph))),
                None => coded.work(&definition, pace, written_max),
            }
        });
        self.linking = (field, Some(slot));
        Some(job)
    }

    /// Removes the changes from the tail for which a build has room. Deletions need none.
    fn freeze(&mut self, room: &Room) -> (Arc<Tail>, Load) {
        let most = room.left().min(room.job_max);
        if self.tail_bytes() <= most {
            return (
                std::mem::take(&mut self.tail),
                std::mem::take(&mut self.load),
            );
        }
        let mut load = Load::default();
        let fitting = Arc::make_mut(&mut self.tail).extract_if(.., |key, change| {
            let own = Load::of(&self.definition, key, change);
            let most = match load.build_bytes {
                // The build of a single long document counts its memory itself.
                0 if is_long(own.build_bytes) => usize::MAX,
                0 => room.left(),
                _ => most,
            };
            let fits = own.build_bytes <= most.saturating_sub(load.build_bytes);
            if fits {
                load.add(own);
            }
            fits
        });
        let frozen = Arc::new(fitting.collect());
        self.load.remove(load);
        (frozen, load)
    }

    fn begin_merge(&mut self, room: &mut Room) -> Option<Job> {
        let Some(sources) = self.to_merge(room.job_max, room.left_for_merge()) else {
            self.may_merge = self.to_merge(room.job_max, usize::MAX).is_some();
            return None;
        };
        room.taken[1] += sources.iter().map(Part::merge_bytes).sum::<usize>();
        let bytes = sources.iter().map(|it| it.segment.bytes).sum();
        let (slot, job) = Slot::new(move || Merged::new(sources));
        (self.merge, self.may_merge) = (Some((slot, bytes)), false);
        Some(job)
    }

    /// The smallest parts of which there are too many, or else one with many dead documents. Their merge takes at
    /// most the `spare` bytes, and that of several at most `job_max`.
    fn to_merge(&self, job_max: usize, spare: usize) -> Option<Vec<Part>> {
        let mut left = job_max.min(spare);
        let mut levels = BTreeMap::<u32, Vec<&Part>>::new();
        for part in &self.parts {
            let size = part
                .alive
                .max(part.value_bytes[0] / (PART_MAX.1 / PART_MAX.0));
            if size * MERGED_PARTS <= PART_MAX.0 && part.merge_bytes() <= left / 2 {
                levels
                    .entry(size.ilog(MERGED_PARTS))
                    .or_default()
                    .push(part);
            }
        }
        if let Some((level, full)) = levels.into_iter().find(|it| it.1.len() >= MERGED_PARTS) {
            let count = MERGED_PARTS.max(PART_MAX.0 / MERGED_PARTS.pow(level + 1));
            let fitting = full.into_iter().take(count).map_while(|it| {
                left = left.checked_sub(it.merge_bytes())?;
                Some(it.clone())
            });
            return Some(fitting.collect());
        }
        let is_sparse = |it: &&Part| {
            let [living, dead] = it.value_bytes;
            // Cold documents keep no values, but their postings are copied too.
            let copied = usize::from(it.has_cold) * it.segment.bytes / 2;
            3 * dead > living.max(copied)
                || dead > it.segment.bytes.max(living / DEAD_DIVISOR)
                || 4 * it.alive < 3 * it.segment.documents.len()
        };
        let mut sparse = self.parts.iter().filter(is_sparse);
        Some(vec![sparse.find(|it| it.merge_bytes() <= spare)?.clone()])
    }
}
