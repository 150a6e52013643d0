//! A segment: the index of some documents, which never changes. They are numbered in the order of their keys.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use super::build_bound::{BUILD_COPIES, PIECE_BYTES_MIN, PIECE_COPIES, build_bytes};
use super::cold::Opened;
use super::columns::{Bits, Lists};
use super::definition::Definition;
use super::document::Document;
use super::error::{Error, LEFT_OUT};
use super::extraction::{Extract, Extractor, Values};
use super::long_documents::{self, PIECE_WORDS};
use super::postings::Dictionary;
use super::postings::building::{Budget, Builder, Frequencies};
use super::revisions::Revisions;
use super::schema::{Field, Flag, Type};
use super::text;
use super::texts::{Measures, Texts};
use super::vectors::Vectors;
use crate::command::geohash::Position;
use crate::machine::account;
use crate::machine::reservation::Reservation;

/// The [order](super::sort_ranks) of the documents by a field.
pub(super) struct Ranks {
    pub(super) by_document: Box<[u32]>,
    /// Whether some ranks are unknown.
    pub(super) has_gaps: bool,
}

/// One field of all documents. Its type decides which parts are filled.
#[derive(Default)]
pub(super) struct Column {
    pub(super) missing: Bits,
    pub(super) tags: Dictionary,
    /// By document: its numbers, or the geohashes of its places.
    pub(super) numbers: Lists<f64>,
    /// The same numbers, or the latitudes, in ascending order and with their documents.
    pub(super) sorted: Vec<(f64, u32)>,
    pub(super) vectors: Vectors,
    /// See [`sort_ranks`](super::sort_ranks).
    pub(super) sort_ranks: OnceLock<Ranks>,
}

#[derive(Default)]
pub(super) struct Segment {
    pub(super) keys: Lists<u8>,
    pub(super) documents: Vec<Arc<dyn Document>>,
    pub(super) measures: Vec<Measures>,
    /// Their lengths again, up to the greatest `u16`. Scores read these, which stay in the CPU cache.
    lengths: Vec<u16>,
    /// The documents that are not indexed. The expiry of a field may change that.
    pub(super) excluded: Bits,
    /// Those of them that have an invalid value, with its field.
    pub(super) failures: Vec<(u32, usize, Error)>,
    /// Those of them that are left out for lack of memory, with the bytes that their build needs.
    pub(super) left_out: Vec<(u32, usize)>,
    /// Those of them that are cold, and could not be read. A query cannot know whether they match.
    pub(super) unreadable: Vec<u32>,
    /// Those of them whose values exceed a limit.
    pub(super) oversized: Vec<u32>,
    /// The documents of which something expires, by that time.
    pub(super) expiring: Vec<(u64, u32)>,
    pub(super) text: Dictionary,
    pub(super) columns: Vec<Column>,
    /// The bytes of its memory, without the documents.
    pub(super) bytes: usize,
    /// Whether its index has replaced or dropped it, so that only views keep it.
    pub(super) is_retired: AtomicBool,
}

impl Column {
    fn add(
        &mut self,
        field: &Field,
        tags: &mut Builder,
        doc: u32,
        values: &Values<'_>,
        budget: &mut Budget,
    ) {
        self.numbers.push(&values.numbers);
        if values.is_missing && field.is(Flag::Missing) {
            self.missing.insert(doc);
        }
        match field.kind {
            _ if field.is(Flag::NoIndex) => {}
            Type::Tag { separator } => {
                let all = values.texts.iter().flat_map(|it| text::tags(it, separator));
                for (count, tag) in
                    (1_usize..).zip(all.filter(|it| !it.is_empty() || field.is(Flag::Empty)))
                {
                    let term = tags.number(&field.tag(tag));
                    tags.add((term, doc), (1, 1), std::iter::empty());
                    if count.is_multiple_of(PIECE_WORDS) && tags.piece_bytes() > budget.piece_bytes
                    {
                        tags.cut(budget);
                    }
                }
            }
            Type::Numeric => self
                .sorted
                .extend(values.numbers.iter().map(|&it| (it, doc))),
            Type::Geo => self.sorted.extend(
                values
                    .numbers
                    .iter()
                    .map(|&it| (Position::of_score(it).latitude, doc)),
            ),
            Type::Text { .. } | Type::Vector(_) => {}
        }
    }
}

/// The memory for the build of some documents.
///
/// # Errors
/// The bytes that a single long one needs, if the process cannot spare them.
fn budget(
    definition: &Definition,
    documents: &[(&[u8], &Arc<dyn Document>)],
) -> Result<Budget, usize> {
    let bound = documents
        .iter()
        .map(|it| build_bytes(definition, it.0, &**it.1))
        .sum();
    match documents {
        // Only its indexed values decide whether it is long. If it cannot be read, the build finds that too.
        [(key, document)]
            if long_documents::is_long(bound)
                && let Some(cold) = document.cold() =>
        {
            budget(definition, &[(key, &cold.read(key).or(Err(0_usize))?)])
        }
        [(key, document)] if long_documents::is_long(bound) => {
            let need = long_documents::count(definition, key, &***document, &account::can_spare);
            let reservation =
                account::can_spare(need.total()).then(|| Reservation::new(need.reserved));
            Ok(Budget {
                piece_bytes: 0,
                reservation: reservation.flatten().ok_or(need.total())?,
            })
        }
        _ => Ok(Budget {
            piece_bytes: PIECE_BYTES_MIN.max(bound / BUILD_COPIES * PIECE_COPIES),
            reservation: Reservation::default(),
        }),
    }
}

impl Segment {
    /// Indexes documents with ascending keys.
    pub(super) fn new(
        definition: &Definition,
        build: u64,
        documents: &[(&[u8], &Arc<dyn Document>)],
    ) -> Segment {
        Segment::within(definition, build, documents, budget(definition, documents))
    }

    /// As [`new`](Self::new), with this memory. Without it, the only document is left out.
    pub(super) fn within(
        definition: &Definition,
        build: u64,
        documents: &[(&[u8], &Arc<dyn Document>)],
        budget: Result<Budget, usize>,
    ) -> Segment {
        debug_assert!(
            documents.is_sorted_by(|one, next| one.0 < next.0),
            "each key is in a segment once"
        );
        let (extractor, mut all) = (Extractor::new(definition), Segment::default());
        let mut budget = budget.unwrap_or_else(|needed| {
            assert_eq!(documents.len(), 1, "a long document is built alone");
            all.left_out.push((0, needed));
            Budget::default()
        });
        let mut texts = Texts::new(definition);
        let fields = definition.fields.iter();
        let mut columns =
            Vec::from_iter(fields.map(|it| (it, Column::default(), Builder::default())));
        all.documents = documents.iter().map(|it| Arc::clone(it.1)).collect();
        all.measures.reserve_exact(documents.len());
        for (doc, &(key, document)) in (0..).zip(documents) {
            crate::pulse::tick(document.bytes() / 8);
            let opened = Opened::of(key, &**document);
            (all.expiring)
                .extend(Some((document.whole_until_ms(), doc)).filter(|it| it.0 < u64::MAX));
            let extract = all.add_key(definition, &extractor, key, opened.as_deref());
            all.measures.push(texts.add(doc, &extract, &mut budget));
            let mut piece_bytes = texts.piece_bytes();
            for ((field, column, tags), values) in columns.iter_mut().zip(&extract.fields) {
                column.add(field, tags, doc, values, &mut budget);
                piece_bytes += tags.piece_bytes();
                if let Type::Vector(space) = &field.kind {
                    let source = (!definition.is_json).then_some(&field.identifier[..]);
                    column.vectors.push(space, source, build, &values.vectors);
                }
            }
            if piece_bytes > budget.piece_bytes && doc as usize + 1 < documents.len() {
                texts.cut(&mut budget);
                columns.iter_mut().for_each(|it| it.2.cut(&mut budget));
            }
        }
        all.text = texts.finish(&mut all.measures, &mut budget);
        for (_, column, tags) in columns {
            let frequencies = Frequencies {
                are_kept: false,
                on_sum: &mut |_, _| {},
            };
            let tags = tags.finish(&mut budget, frequencies);
            all.columns.push(Column { tags, ..column });
        }
        all.sealed()
    }

    /// Adds the key of the next document, and returns its values. One that is excluded has none.
    fn add_key<'d>(
        &mut self,
        definition: &Definition,
        extractor: &'d Extractor<'_>,
        key: &[u8],
        document: Result<&'d dyn Document, &Error>,
    ) -> Extract<'d> {
        let doc = self.keys.count() as u32;
        self.keys.push(key);
        let extract = match document {
            Ok(document) if self.left_out.is_empty() => extractor.extract(key, document),
            Ok(document) => Err(Some((extractor.sizes(document).largest_field, LEFT_OUT))),
            Err(error) => {
                self.left_out.clear();
                self.unreadable.push(doc);
                Err(Some((0, error.clone())))
            }
        };
        extract.unwrap_or_else(|failure| {
            self.excluded.insert(doc);
            if let Some((field, error)) = failure {
                if error.is_beyond_limit() {
                    self.oversized.push(doc);
                }
                self.failures.push((doc, field, error));
            }
            Extract {
                fields: definition
                    .fields
                    .iter()
                    .map(|_| Values::default())
                    .collect(),
                language: definition.language,
                score: 0.0,
            }
        })
    }

    /// Joins segments without their dead documents, and with the revised ones. It reads no value.
    pub(super) fn merged(sources: &[(&Segment, &Bits, &Revisions)]) -> Segment {
        let (mut all, mut order) = (Segment::default(), Vec::new());
        for (source, &(segment, dead, _)) in sources.iter().enumerate() {
            order.extend(
                segment
                    .docs()
                    .filter(|&it| !dead.contains(it))
                    .map(|it| (source, it)),
            );
        }
        order.sort_by_key(|&(source, doc)| sources[source].0.key(doc));
        let mut numbers = Vec::from_iter(sources.iter().map(|it| vec![None; it.0.documents.len()]));
        all.columns
            .resize_with(sources[0].0.columns.len(), Column::default);
        for (new, (source, doc)) in (0..).zip(order) {
            numbers[source][doc as usize] = Some(new);
            all.copy(sources[source].0, doc, sources[source].2.get(doc));
        }
        for ((segment, _, revisions), numbers) in sources.iter().zip(&numbers) {
            let new = |doc: u32| numbers[doc as usize];
            segment
                .excluded
                .iter()
                .filter_map(new)
                .for_each(|it| all.excluded.insert(it));
            all.failures.extend(
                segment
                    .failures
                    .iter()
                    .filter_map(|it| Some((new(it.0)?, it.1, it.2.clone()))),
            );
            let left_out = segment.left_out.iter();
            all.left_out
                .extend(left_out.filter_map(|it| Some((new(it.0)?, it.1))));
            (all.unreadable).extend(segment.unreadable.iter().filter_map(|&it| new(it)));
            (all.oversized).extend(segment.oversized.iter().filter_map(|&it| new(it)));
            let original = (segment.expiring.iter()).filter(|it| revisions.get(it.1).is_none());
            let expiring = original.copied().chain(revisions.expiring());
            (all.expiring).extend(expiring.filter_map(|it| Some((it.0, new(it.1)?))));
            for (column, old) in all.columns.iter_mut().zip(&segment.columns) {
                column.vectors.merge(&old.vectors, numbers);
                old.missing
                    .iter()
                    .filter_map(new)
                    .for_each(|it| column.missing.insert(it));
                column
                    .sorted
                    .extend(old.sorted.iter().filter_map(|it| Some((it.0, new(it.1)?))));
            }
        }
        let dictionary = |field| {
            Dictionary::merged(
                &Vec::from_iter(sources.iter().map(|it| it.0.dictionary(field))),
                &numbers,
            )
        };
        all.text = dictionary(None);
        for (at, column) in all.columns.iter_mut().enumerate() {
            column.tags = dictionary(Some(at));
        }
        all.failures.sort_by_key(|it| it.0);
        all.sealed()
    }

    /// Appends a document of another segment to the lists that have an entry for each one.
    fn copy(&mut self, other: &Segment, doc: u32, revised: Option<&Arc<dyn Document>>) {
        crate::pulse::tick(1);
        let at = doc as usize;
        self.keys.push(other.key(doc));
        self.documents
            .push(Arc::clone(revised.unwrap_or(&other.documents[at])));
        self.measures.push(other.measures[at]);
        for (column, old) in self.columns.iter_mut().zip(&other.columns) {
            column.numbers.push(old.numbers.get(at));
            column.vectors.copy(&old.vectors, doc);
        }
    }

    fn sealed(mut self) -> Segment {
        self.expiring.sort_unstable();
        self.documents.shrink_to_fit();
        self.measures.shrink_to_fit();
        self.lengths = self
            .measures
            .iter()
            .map(|it| it.length.try_into().unwrap_or(u16::MAX))
            .collect();
        self.bytes = self.text.bytes
            + size_of_val(&self.lengths[..])
            + self.keys.seal()
            + size_of_val(&self.documents[..])
            + size_of_val(&self.measures[..]);
        for column in &mut self.columns {
            column
                .sorted
                .sort_by(|one, other| one.0.total_cmp(&other.0));
            column.sorted.shrink_to_fit();
            self.bytes += column.tags.bytes
                + column.numbers.seal()
                + column.vectors.seal()
                + size_of_val(&column.sorted[..]);
        }
        self
    }

    /// The numbers of all its documents.
    pub(super) fn docs(&self) -> std::ops::Range<u32> {
        0..self.documents.len() as u32
    }

    #[inline]
    pub(super) fn length(&self, doc: u32) -> u32 {
        match self.lengths[doc as usize] {
            u16::MAX => self.measures[doc as usize].length,
            length => length.into(),
        }
    }

    /// Fetches the lengths of documents side by side, if they are so far apart that each would miss the CPU cache.
    pub(super) fn prefetch_lengths(&self, docs: &[u32]) {
        if 64 * docs.len() < self.lengths.len() {
            docs.iter()
                .for_each(|&doc| prefetch_index::prefetch_index(&self.lengths, doc as usize));
        }
    }

    pub(super) fn key(&self, doc: u32) -> &[u8] {
        self.keys.get(doc as usize)
    }

    /// The tags of a field, or without one the terms.
    pub(super) fn dictionary(&self, field: Option<usize>) -> &Dictionary {
        field.map_or(&self.text, |at| &self.columns[at].tags)
    }
}
