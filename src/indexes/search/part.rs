//! The parts of an index: segments, each with the set of its documents that were replaced or deleted since.
//!
//! Invariant: a key is alive in at most one part.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::columns::Bits;
use super::definition::Definition;
use super::document::Changes;
use super::graph::{Attached, Graphs};
use super::segment::Segment;
use super::vectors::{Entry, PRIVATE_BUILD, Vectors};

/// A segment at one moment. A clone takes constant time.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) segment: Arc<Segment>,
    pub(super) dead: Arc<Bits>,
    /// The number of its living documents, with the excluded ones.
    pub(super) alive: usize,
    /// The number of those that are indexed, and the sum of their lengths.
    pub(super) indexed: (u64, u64),
    /// The number of those that have an invalid value.
    pub(super) failed: u64,
    /// The bytes of the values of its living documents, and of the dead ones.
    pub(super) value_bytes: [usize; 2],
    /// The bytes that all its documents do not share with the store.
    pub(super) own_bytes: usize,
    /// By field: the living vectors that need a code. The list ends with the last such field.
    pub(super) living_vectors: Arc<[usize]>,
    /// During a query: the graphs of its shard.
    pub(super) graphs: Option<Graphs>,
}

impl Part {
    fn new(segment: Segment) -> Part {
        let sizes = segment
            .documents
            .iter()
            .map(|it| (it.bytes(), it.own_bytes()));
        let sizes = sizes.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        Part::with_sizes(segment, sizes)
    }

    fn with_sizes(segment: Segment, (value_bytes, own_bytes): (usize, usize)) -> Part {
        let documents = &segment.documents;
        let length = segment.measures.iter().map(|it| u64::from(it.length)).sum();
        let mut vectors = Vec::from_iter(segment.columns.iter().map(|it| it.vectors.entries.len()));
        while vectors.pop_if(|it| *it == 0).is_some() {}
        Part {
            living_vectors: vectors.into(),
            graphs: None,
            alive: documents.len(),
            indexed: (
                (documents.len() - segment.excluded.iter().count()) as u64,
                length,
            ),
            value_bytes: [value_bytes, 0],
            failed: segment.failures.len() as u64,
            own_bytes,
            dead: Arc::default(),
            segment: Arc::new(segment),
        }
    }

    /// The living document of a key.
    pub(super) fn find(&self, key: &[u8]) -> Option<u32> {
        let doc = self.segment.keys.find(key)? as u32;
        (!self.dead.contains(doc)).then_some(doc)
    }

    /// Ends the document of a key. Returns false if it has no living one.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let found = self.find(key);
        found.inspect(|&doc| self.end(doc as usize)).is_some()
    }

    /// Notes that its index does not have it any more.
    pub(super) fn retire(&self) {
        self.segment.is_retired.store(true, Ordering::Relaxed);
    }

    /// The bytes that only views keep: its segment, and by a sample the values that no other segment has.
    pub(super) fn retired_bytes(&self) -> usize {
        const SAMPLES: usize = 64;
        let documents = &self.segment.documents;
        if !self.segment.is_retired.load(Ordering::Relaxed) || documents.is_empty() {
            return 0;
        }
        let sample = documents.iter().step_by(documents.len().div_ceil(SAMPLES));
        let (count, values) = (sample.len(), self.value_bytes[0] + self.value_bytes[1]);
        let unshared = sample.filter(|it| Arc::strong_count(it) == 1).count();
        self.segment.bytes + values / count * unshared
    }

    /// Ends the documents of ascending keys. The keys without a living one remain in the list.
    fn remove_all(&mut self, keys: &mut Vec<&[u8]>) {
        let (mut at, count) = (0, self.segment.keys.count());
        let stride = 1 + count / keys.len().max(1);
        keys.retain(|&key| {
            crate::pulse::tick(1);
            let own = &self.segment.keys;
            while at + stride <= count && own.get(at + stride - 1) < key {
                at += stride;
            }
            at = own.partition_point_in(at..count.min(at + stride - 1), |it| it < key);
            let is_alive = at < count && own.get(at) == key && !self.dead.contains(at as u32);
            if is_alive {
                self.end(at);
            }
            !is_alive
        });
    }

    /// Ends the documents whose keys pass a test.
    pub(super) fn hide(&mut self, is_hidden: &dyn Fn(&[u8]) -> bool) {
        for doc in self.segment.docs() {
            if !self.dead.contains(doc) && is_hidden(self.segment.key(doc)) {
                self.end(doc as usize);
            }
        }
    }

    fn end(&mut self, at: usize) {
        let segment = &self.segment;
        Arc::make_mut(&mut self.dead).insert(at as u32);
        self.alive -= 1;
        for (living, column) in Arc::make_mut(&mut self.living_vectors)
            .iter_mut()
            .zip(&segment.columns)
        {
            *living -= column.vectors.count(at as u32);
        }
        self.indexed.0 -= u64::from(!segment.excluded.contains(at as u32));
        self.indexed.1 -= u64::from(segment.measures[at].length);
        let failure = segment
            .failures
            .binary_search_by_key(&(at as u32), |it| it.0);
        self.failed -= u64::from(failure.is_ok());
        let bytes = segment.documents[at].bytes();
        self.value_bytes = [self.value_bytes[0] - bytes, self.value_bytes[1] + bytes];
    }

    pub(super) fn vectors(&self, field: usize) -> &Vectors {
        &self.segment.columns[field].vectors
    }

    pub(super) fn vector(&self, field: usize, entry: &Entry) -> &[u8] {
        self.vectors(field)
            .get(entry, &*self.segment.documents[entry.doc as usize])
    }

    /// The vectors with a name that living documents have.
    pub(super) fn named(&self, field: usize, name: u64) -> impl Iterator<Item = &Entry> {
        self.vectors(field)
            .named(name)
            .iter()
            .filter(|it| !self.dead.contains(it.doc))
    }

    /// The graph of a field, if a query can use it.
    pub(super) fn graph(&self, field: usize) -> Option<&Attached> {
        self.graphs
            .as_ref()?
            .get(field)?
            .as_ref()
            .filter(|it| it.admitted > 0)
    }

    /// Whether two parts of a query belong to the same shard.
    pub(super) fn shares_graphs(&self, other: &Part) -> bool {
        self.graphs.as_ref().map(Arc::as_ptr) == other.graphs.as_ref().map(Arc::as_ptr)
    }

    /// Its living documents that are left out for lack of memory, with the bytes that their build needs.
    pub(super) fn left_out(&self) -> impl Iterator<Item = (u32, usize)> {
        let all = self.segment.left_out.iter().copied();
        all.filter(|it| !self.dead.contains(it.0))
    }

    pub(super) fn has_dead(&self) -> bool {
        self.alive < self.segment.documents.len()
    }

    /// The number of the living ones among some documents.
    pub(super) fn living(&self, docs: &[u32]) -> usize {
        match self.has_dead() {
            true => docs.iter().filter(|&&it| !self.dead.contains(it)).count(),
            false => docs.len(),
        }
    }

    /// The documents that queries find.
    pub(super) fn docs(&self) -> impl Iterator<Item = u32> {
        self.segment
            .docs()
            .filter(|&doc| !self.dead.contains(doc) && !self.segment.excluded.contains(doc))
    }
}

/// Gives keys their new documents.
pub(super) fn change(
    definition: &Definition,
    parts: &mut Vec<Part>,
    build: u64,
    changes: &Changes,
) {
    let mut keys = Vec::from_iter(changes.keys().map(|it| &it[..]));
    parts
        .iter_mut()
        .rev()
        .for_each(|part| part.remove_all(&mut keys));
    let documents = Vec::from_iter(
        changes
            .iter()
            .filter_map(|(key, it)| Some((&key[..], it.as_ref()?))),
    );
    parts.extend(
        (!documents.is_empty()).then(|| Part::new(Segment::new(definition, build, &documents))),
    );
    parts.retain(|it| it.alive > 0);
}

/// Removes the keys and the fields that have expired at a time. Replicas sweep them at different times.
pub(super) fn expire(definition: &Definition, parts: &mut Vec<Part>, at_ms: u64) {
    let mut changes = Changes::new();
    for Part { segment, dead, .. } in parts.iter() {
        let due = segment
            .expiring
            .iter()
            .take_while(|it| it.0 < at_ms)
            .filter(|it| !dead.contains(it.1))
            .filter(|it| segment.left_out.iter().all(|out| out.0 != it.1));
        changes.extend(due.map(|&(_, doc)| {
            (
                segment.key(doc).into(),
                segment.documents[doc as usize].at(at_ms),
            )
        }));
    }
    change(definition, parts, PRIVATE_BUILD, &changes);
}

/// One part with the living documents of several.
pub(super) struct Merged {
    sources: Vec<Part>,
    result: Part,
}

impl Merged {
    pub(super) fn new(sources: Vec<Part>) -> Merged {
        let segments = Vec::from_iter(sources.iter().map(|it| (&*it.segment, &*it.dead)));
        let sizes = sources.iter().fold((0, 0), |sum, it| {
            let dead = it
                .dead
                .iter()
                .map(|doc| it.segment.documents[doc as usize].own_bytes());
            (
                sum.0 + it.value_bytes[0],
                sum.1 + it.own_bytes - dead.sum::<usize>(),
            )
        });
        Merged {
            result: Part::with_sizes(Segment::merged(&segments), sizes),
            sources,
        }
    }

    /// Replaces its sources, without the documents that have died in them meanwhile.
    pub(super) fn install(mut self, parts: &mut Vec<Part>) {
        for Part { segment, dead, .. } in &self.sources {
            let at = parts
                .iter()
                .position(|it| Arc::ptr_eq(&it.segment, segment));
            let now = at.map(|at| parts.remove(at));
            for doc in segment.docs().filter(|&doc| !dead.contains(doc)) {
                if now.as_ref().is_none_or(|it| it.dead.contains(doc)) {
                    assert!(
                        self.result.remove(segment.key(doc)),
                        "a merge has all living documents"
                    );
                }
            }
        }
        parts.insert(0, self.result);
    }
}
