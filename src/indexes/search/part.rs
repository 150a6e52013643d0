//! The parts of an index: segments, each with the set of its documents that were replaced or deleted since.
//!
//! Invariant: a key is alive in at most one part.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::columns::Bits;
use super::definition::Definition;
use super::document::Document;
use super::error::Error;
use super::extraction::Extractor;
use super::graph::{Attached, Graphs};
use super::revisions::Revisions;
use super::segment::Segment;
use super::tail::{Change, Tail};
use super::vectors::{Entry, PRIVATE_BUILD, Vectors};

/// A key with its new state.
type Changed<'c> = (&'c [u8], &'c Change);

/// The bytes of the value that a document keeps in memory.
fn hot_bytes(document: &Arc<dyn Document>) -> usize {
    document.cold().map_or_else(|| document.bytes(), |_| 0)
}

/// A segment at one moment. A clone takes constant time.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) segment: Arc<Segment>,
    pub(super) dead: Arc<Bits>,
    /// Only living documents have one.
    pub(super) revisions: Revisions,
    /// The number of its living documents, with the excluded ones.
    pub(super) alive: usize,
    /// The number of those that are indexed, and the sum of their lengths.
    pub(super) indexed: (u64, u64),
    /// The number of those that have an invalid value.
    pub(super) failed: u64,
    /// The bytes of the hot values of its living documents, and of the dead or revised ones in its segment.
    pub(super) value_bytes: [usize; 2],
    /// Whether it has had a cold document.
    pub(super) has_cold: bool,
    /// The bytes that all its [documents](Part::document) do not share with the store.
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
            .map(|it| (hot_bytes(it), it.own_bytes()));
        let sizes = sizes.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        Part {
            has_cold: segment.documents.iter().any(|it| it.cold().is_some()),
            ..Part::with_sizes(segment, sizes)
        }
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
            has_cold: false,
            failed: segment.failures.len() as u64,
            own_bytes,
            dead: Arc::default(),
            revisions: Revisions::default(),
            segment: Arc::new(segment),
        }
    }

    /// The latest version of a document.
    #[inline]
    pub(super) fn document(&self, doc: u32) -> &Arc<dyn Document> {
        (self.revisions.get(doc)).unwrap_or(&self.segment.documents[doc as usize])
    }

    /// Replaces a living document with one that has the same indexed values.
    fn revise(&mut self, doc: u32, new: &Arc<dyn Document>) {
        self.drop_revision(doc);
        let old = &self.segment.documents[doc as usize];
        self.own_bytes = self.own_bytes + new.own_bytes() - old.own_bytes();
        self.value_bytes[0] = self.value_bytes[0] + hot_bytes(new) - hot_bytes(old);
        self.value_bytes[1] += hot_bytes(old);
        self.has_cold |= new.cold().is_some();
        self.revisions.insert(doc, Arc::clone(new));
    }

    fn drop_revision(&mut self, doc: u32) {
        if let Some(revised) = self.revisions.remove(doc) {
            let old = &self.segment.documents[doc as usize];
            self.own_bytes = self.own_bytes + old.own_bytes() - revised.own_bytes();
            self.value_bytes[0] = self.value_bytes[0] + hot_bytes(old) - hot_bytes(&revised);
            self.value_bytes[1] -= hot_bytes(old);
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

    /// Ends or revises the documents of ascending keys. The changes of keys without a living one remain in their list.
    /// Those that have ended one move to the `ended` ones.
    fn change_all<'c>(
        &mut self,
        extractor: &Extractor<'_>,
        changes: &mut Vec<Changed<'c>>,
        ended: &mut Vec<Changed<'c>>,
    ) {
        let (mut at, count) = (0, self.segment.keys.count());
        let stride = 1 + count / changes.len().max(1);
        changes.retain(|&(key, change)| {
            crate::pulse::tick(1);
            let own = &self.segment.keys;
            while at + stride <= count && own.get(at + stride - 1) < key {
                at += stride;
            }
            at = own.partition_point_in(at..count.min(at + stride - 1), |it| it < key);
            let doc = at as u32;
            if at == count || own.get(at) != key || self.dead.contains(doc) {
                return true;
            }
            let is_alike = |new: &&Arc<dyn Document>| {
                change.is_relocation
                    || !self.segment.excluded.contains(doc)
                        && extractor.are_alike(key, [&**self.document(doc), &***new])
            };
            match change.document.as_ref().filter(is_alike) {
                Some(new) => self.revise(doc, new),
                None => {
                    self.end(at);
                    ended.push((key, change));
                }
            }
            false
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
        self.drop_revision(at as u32);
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
        let bytes = hot_bytes(&segment.documents[at]);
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

    /// Its living documents that their build could not read.
    pub(super) fn unreadable(&self) -> impl Iterator<Item = u32> {
        let all = self.segment.unreadable.iter().copied();
        all.filter(|&it| !self.dead.contains(it))
    }

    /// The error of the first of those.
    pub(super) fn read_error(&self) -> Option<&Error> {
        Some(self.failure(self.unreadable().next()?))
    }

    /// Its living documents that queries might match, but that are not indexed: for lack of memory, or because their
    /// values exceed a limit.
    pub(super) fn omitted(&self) -> impl Iterator<Item = u32> {
        let oversized = self.segment.oversized.iter().copied();
        let living = oversized.filter(|&it| !self.dead.contains(it));
        self.left_out().map(|it| it.0).chain(living)
    }

    /// The error that names the first of those.
    pub(super) fn omission_error(&self) -> Option<Error> {
        let doc = self.omitted().next()?;
        Some(self.failure(doc).omission(self.segment.key(doc)))
    }

    /// Why the build of a document has failed.
    fn failure(&self, doc: u32) -> &Error {
        let failures = &self.segment.failures;
        let at = failures.binary_search_by_key(&doc, |it| it.0);
        &failures[at.expect("the document has failed")].2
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
pub(super) fn change(definition: &Definition, parts: &mut Vec<Part>, build: u64, changes: &Tail) {
    let mut left = Vec::from_iter(changes.iter().map(|(key, it)| (&key[..], it)));
    let (extractor, mut ended) = (Extractor::new(definition), Vec::new());
    for part in parts.iter_mut().rev() {
        part.change_all(&extractor, &mut left, &mut ended);
    }
    let all = left.into_iter().chain(ended);
    let mut documents =
        Vec::from_iter(all.filter_map(|(key, it)| Some((key, it.document.as_ref()?))));
    documents.sort_by_key(|it| it.0);
    parts.extend(
        (!documents.is_empty()).then(|| Part::new(Segment::new(definition, build, &documents))),
    );
    parts.retain(|it| it.alive > 0);
}

/// Removes the keys and the fields that have expired at a time. Replicas sweep them at different times.
pub(super) fn expire(definition: &Definition, parts: &mut Vec<Part>, at_ms: u64) {
    let mut changes = Tail::new();
    for part in parts.iter() {
        let is_due = |it: &(u64, u32)| it.0 < at_ms;
        let original = part.segment.expiring.iter().copied().take_while(is_due);
        let due = original
            .filter(|it| !part.dead.contains(it.1) && part.revisions.get(it.1).is_none())
            .chain(part.revisions.expiring().take_while(is_due));
        let change = |(_, doc)| {
            (
                part.segment.key(doc).into(),
                part.document(doc).at(at_ms).into(),
            )
        };
        changes.extend(due.map(change));
    }
    if !changes.is_empty() {
        change(definition, parts, PRIVATE_BUILD, &changes);
    }
}

/// One part with the living documents of several.
pub(super) struct Merged {
    sources: Vec<Part>,
    result: Part,
}

impl Merged {
    pub(super) fn new(sources: Vec<Part>) -> Merged {
        let segments = Vec::from_iter(
            sources
                .iter()
                .map(|it| (&*it.segment, &*it.dead, &it.revisions)),
        );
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
            result: Part {
                has_cold: sources.iter().any(|it| it.has_cold),
                ..Part::with_sizes(Segment::merged(&segments), sizes)
            },
            sources,
        }
    }

    /// Replaces its sources, with the deaths and the revisions that they have had meanwhile.
    pub(super) fn install(mut self, parts: &mut Vec<Part>) {
        for source @ Part { segment, dead, .. } in &self.sources {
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
            for (doc, latest) in now.iter().flat_map(|it| it.revisions.iter()) {
                if !Arc::ptr_eq(latest, source.document(doc)) {
                    let doc = self.result.find(segment.key(doc));
                    self.result.revise(doc.expect("it is alive"), latest);
                }
            }
        }
        parts.insert(0, self.result);
    }
}
