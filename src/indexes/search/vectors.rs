//! The vectors of one field in a segment, by document and by name. The *name* of a vector is the hash of its bytes.

use twox_hash::XxHash3_64;

use super::columns::Lists;
use super::document::Document;
use super::vector::Space;

/// The number of a build that only one query sees. No graph gets its vectors.
pub(super) const PRIVATE_BUILD: u64 = u64::MAX;

pub(super) fn name_of(vector: &[u8]) -> u64 {
    XxHash3_64::oneshot(vector)
}

/// One vector of a document.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) name: u64,
    /// The number of the build that has indexed it.
    pub(super) build: u64,
    pub(super) doc: u32,
    /// Its position among the vectors of its document.
    position: u32,
}

impl Entry {
    /// Its place in the order in which a graph admits vectors. A merge keeps it.
    pub(super) fn arrival(&self) -> u128 {
        u128::from(self.build) << 64 | u128::from(self.name)
    }
}

#[derive(Default)]
pub(super) struct Vectors {
    /// The bytes of one vector.
    width: usize,
    /// The field of the hashes, if the vectors are read from there.
    source: Option<Box<[u8]>>,
    /// By document: its vectors, or with a source one byte if it has a vector.
    copies: Lists<u8>,
    /// By name and document. It is empty if the field has no codes.
    pub(super) entries: Vec<Entry>,
    /// The first entry in each of equal ranges of names.
    buckets: Vec<u32>,
    /// The positions of the entries in the order of their arrival.
    arrivals: Vec<u32>,
}

fn bucket(name: u64, count: usize) -> usize {
    ((u128::from(name) * count as u128) >> 64) as usize
}

impl Vectors {
    /// Adds the next document. `source` is the field's name in a hash.
    pub(super) fn push(
        &mut self,
        space: &Space,
        source: Option<&[u8]>,
        build: u64,
        vectors: &[u8],
    ) {
        let doc = self.copies.count() as u32;
        if doc == 0 {
            self.width = space.bytes();
            self.source = source.filter(|_| space.is_shared()).map(Box::from);
        }
        let kept = self.source.as_ref().and(vectors.get(..1));
        self.copies.push(kept.unwrap_or(vectors));
        if space.has_codes() {
            let all = (0..).zip(vectors.chunks(self.width));
            self.entries.extend(all.map(|(position, it)| Entry {
                name: name_of(it),
                build,
                doc,
                position,
            }));
        }
    }

    /// Adds a document of another segment, without its entries.
    pub(super) fn copy(&mut self, other: &Vectors, doc: u32) {
        if other.width > 0 {
            self.copies.push(other.copies.get(doc as usize));
        }
    }

    /// Adds the entries of another segment, whose documents have these new numbers.
    pub(super) fn merge(&mut self, other: &Vectors, numbers: &[Option<u32>]) {
        (self.width, self.source) = (other.width, other.source.clone());
        let renumbered = |it: &Entry| {
            Some(Entry {
                doc: numbers[it.doc as usize]?,
                ..*it
            })
        };
        self.entries
            .extend(other.entries.iter().filter_map(renumbered));
    }

    /// Sorts the entries, and returns the bytes of its memory.
    pub(super) fn seal(&mut self) -> usize {
        self.copies.seal();
        let entries = &mut self.entries;
        if !entries.is_empty() {
            entries.sort_unstable_by_key(|it| (it.name, it.doc));
            entries.shrink_to_fit();
            self.arrivals = (0..entries.len() as u32).collect();
            self.arrivals
                .sort_unstable_by_key(|&it| (entries[it as usize].build, it));
            self.buckets.reserve_exact(entries.len() + 1);
            for (at, entry) in (0..).zip(&*entries) {
                self.buckets
                    .resize(bucket(entry.name, entries.len()) + 1, at);
            }
            self.buckets.resize(entries.len() + 1, entries.len() as u32);
        }
        self.bytes()
    }

    pub(super) fn bytes(&self) -> usize {
        self.copies.bytes() + self.entries.len() * size_of::<(Entry, [u32; 2])>()
    }

    /// The number of a document's entries.
    pub(super) fn count(&self, doc: u32) -> usize {
        match self.source {
            _ if self.entries.is_empty() => 0,
            Some(_) => self.copies.get(doc as usize).len(),
            None => self.copies.get(doc as usize).len() / self.width,
        }
    }

    /// The vectors of a document, one after the other.
    #[inline]
    pub(super) fn of<'d>(&'d self, doc: u32, document: &'d dyn Document) -> &'d [u8] {
        match (&self.source, self.copies.get(doc as usize)) {
            (Some(source), [_]) => document.field(source).expect("a document never changes"),
            (_, copy) => copy,
        }
    }

    /// The vector of an entry.
    pub(super) fn get<'d>(&'d self, entry: &Entry, document: &'d dyn Document) -> &'d [u8] {
        &self.of(entry.doc, document)[entry.position as usize * self.width..][..self.width]
    }

    /// The entries with a name, by document.
    #[inline]
    pub(super) fn named(&self, name: u64) -> &[Entry] {
        let [start, end, ..] = self.buckets[bucket(name, self.entries.len())..] else {
            return &[];
        };
        let near = &self.entries[start as usize..end as usize];
        &near[near.partition_point(|it| it.name < name)..near.partition_point(|it| it.name <= name)]
    }

    /// The entries from an arrival on, in that order.
    pub(super) fn since(&self, arrival: u128) -> impl ExactSizeIterator<Item = &Entry> {
        let is_earlier = |&at: &u32| self.entries[at as usize].arrival() < arrival;
        let start = match self.arrivals.last().is_none_or(is_earlier) {
            true => self.arrivals.len(),
            false => self.arrivals.partition_point(is_earlier),
        };
        self.arrivals[start..]
            .iter()
            .map(|&at| &self.entries[at as usize])
    }
}
