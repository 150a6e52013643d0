//! The index of one shard. Its owner only records changes: jobs on other threads do the rest.
//!
//! ```text
//!   put ─▶ tail ─▶ frozen tail ─ build ─▶ parts ─ merge ─▶ one part, which the next build installs
//! ```
//!
//! Invariant: the parts, the frozen tail and the tail, applied in this order, have the last document of each key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::definition::Definition;
use super::document::{Changes, Document};
use super::part::{self, Merged, Part};

/// A merge joins so many parts of a similar size. It indexes their documents again.
const MERGED_PARTS: usize = 8;
/// The most documents of a merged part, and bytes of their values.
const PART_MAX: (usize, usize) = (1 << 19, 256 << 20);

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
    frozen: Arc<Changes>,
    result: Slot<Vec<Part>>,
    installs_merge: bool,
}

/// Tests whether a view leaves out a key.
pub type Hidden = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// A change of a view that its parts lack.
#[derive(Clone)]
enum Layer {
    With(Arc<Changes>),
    Without(Hidden),
}

/// The documents of a shard at one moment.
#[derive(Clone, Default)]
pub struct View {
    parts: Vec<Part>,
    layers: Vec<Layer>,
}

impl View {
    /// The same after further changes.
    pub fn with(mut self, changes: Changes) -> View {
        self.layers.push(Layer::With(Arc::new(changes)));
        self
    }

    /// Leaves out some of the keys that it has so far. The query tests each key.
    pub fn without(mut self, hidden: Hidden) -> View {
        self.layers.push(Layer::Without(hidden));
        self
    }

    pub(super) fn into_parts(mut self, definition: &Definition, at_ms: u64) -> Vec<Part> {
        for layer in &self.layers {
            match layer {
                Layer::With(changes) => part::change(definition, &mut self.parts, changes),
                Layer::Without(hidden) => self.parts.iter_mut().for_each(|it| it.hide(&**hidden)),
            }
        }
        part::expire(definition, &mut self.parts, at_ms);
        self.parts
    }

    /// The same documents at a time, all of them in segments.
    pub fn indexed(self, definition: &Definition, at_ms: u64) -> View {
        View {
            parts: self.into_parts(definition, at_ms),
            layers: Vec::new(),
        }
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

/// The index of one definition in one shard.
pub struct Index {
    definition: Arc<Definition>,
    parts: Vec<Part>,
    tail: Arc<Changes>,
    build: Option<Build>,
    merge: Option<Slot<Merged>>,
    builds: u64,
}

impl Index {
    /// An index without documents.
    pub fn new(definition: Arc<Definition>) -> Index {
        Index {
            definition,
            parts: Vec::new(),
            tail: Arc::default(),
            build: None,
            merge: None,
            builds: 0,
        }
    }

    /// Its definition.
    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// Gives a key a document, or none.
    pub fn put(&mut self, key: &[u8], document: Option<Arc<dyn Document>>) {
        Arc::make_mut(&mut self.tail).insert(key.into(), document);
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

    /// The number of builds that have ended. The second next one has all changes so far.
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
            layers: changes.cloned().map(Layer::With).collect(),
        }
    }

    /// Takes the results of its jobs, and adds the next ones: short ones to the first list, and merges to the second.
    /// A build waits for a tail of at least `tail_min` changes.
    pub fn advance(&mut self, tail_min: usize, [builds, merges]: &mut [Vec<Job>; 2]) {
        if let Some(build) = &self.build {
            let Some(parts) = build.result.take() else {
                return;
            };
            self.merge.take_if(|_| build.installs_merge);
            let replaced = (std::mem::replace(&mut self.parts, parts), self.build.take());
            builds.push(Box::new(move || drop(replaced)));
            self.builds += 1;
            if self.merge.is_none()
                && let Some(sources) = self.to_merge()
            {
                let definition = Arc::clone(&self.definition);
                let (slot, job) = Slot::new(move || Merged::new(&definition, sources));
                self.merge = Some(slot);
                merges.push(job);
            }
        }
        let merged = self.merge.as_ref().and_then(Slot::take);
        if self.tail.len() >= tail_min.max(1) || merged.is_some() {
            let (frozen, installs_merge) = (std::mem::take(&mut self.tail), merged.is_some());
            let (definition, changes, mut parts) = (
                Arc::clone(&self.definition),
                Arc::clone(&frozen),
                self.parts.clone(),
            );
            let (result, job) = Slot::new(move || {
                merged.into_iter().for_each(|it| it.install(&mut parts));
                part::change(&definition, &mut parts, &changes);
                parts
            });
            self.build = Some(Build {
                frozen,
                result,
                installs_merge,
            });
            builds.push(job);
        }
    }

    /// The smallest parts of which there are too many, or else one of which a quarter is dead.
    fn to_merge(&self) -> Option<Vec<Part>> {
        let mut levels = BTreeMap::<u32, Vec<&Part>>::new();
        for part in &self.parts {
            let size = part
                .alive
                .max(part.value_bytes[0] / (PART_MAX.1 / PART_MAX.0));
            if size * MERGED_PARTS <= PART_MAX.0 {
                levels
                    .entry(size.ilog(MERGED_PARTS))
                    .or_default()
                    .push(part);
            }
        }
        if let Some((level, full)) = levels.into_iter().find(|it| it.1.len() >= MERGED_PARTS) {
            let count = MERGED_PARTS.max(PART_MAX.0 / MERGED_PARTS.pow(level + 1));
            return Some(full.into_iter().take(count).cloned().collect());
        }
        let is_sparse = |it: &&Part| {
            3 * it.value_bytes[1] > it.value_bytes[0]
                || 4 * it.alive < 3 * it.segment.documents.len()
        };
        Some(vec![self.parts.iter().find(is_sparse)?.clone()])
    }
}
