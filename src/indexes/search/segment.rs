//! A segment: the index of some documents, which never changes. They are numbered in the order of their keys.

use std::sync::Arc;

use frostem::Algorithm;

use super::columns::{Bits, Lists};
use super::definition::Definition;
use super::document::Document;
use super::error::Error;
use super::extraction::{Extract, Extractor, Values};
use super::postings::{Builder, Dictionary};
use super::schema::{Field, Flag, Type};
use super::text::{self, STEMMED_BYTES, VALUE_GAP};
use super::vectors::Vectors;
use crate::command::geohash::Position;

/// What the occurrence of a stem counts, relative to that of a word.
const STEM_WEIGHT: f32 = 0.2;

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
}

/// What scores need of a document.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Measures {
    /// The number of its words, each times its weight.
    pub(super) length: u32,
    /// The greatest frequency of a term.
    pub(super) peak: u32,
    pub(super) score: f32,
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
    /// The documents of which something expires, by that time.
    pub(super) expiring: Vec<(u64, u32)>,
    pub(super) text: Dictionary,
    pub(super) columns: Vec<Column>,
    /// The bytes of its memory, without the documents.
    pub(super) bytes: usize,
}

#[derive(Clone, Copy)]
struct Occurrence {
    term: u32,
    position: u32,
    weight: u32,
    bit: u8,
}

/// Builds the dictionary of the text fields.
#[derive(Default)]
struct Texts {
    terms: Builder,
    /// The terms below this number are the stop words.
    stop_words: u32,
    /// By term: the language in which it was last stemmed, and its stem if that differs.
    stems: Vec<Option<(Algorithm, Option<u32>)>>,
    /// Those of the current document.
    occurrences: Vec<Occurrence>,
}

impl Texts {
    fn stem(&mut self, language: Algorithm, term: usize, word: &[u8]) -> Option<u32> {
        self.stems.resize(self.stems.len().max(term + 1), None);
        if self.stems[term].is_none_or(|it| it.0 != language) {
            let stem = text::stem(language, word);
            self.stems[term] = Some((
                language,
                (stem[1..] != *word).then(|| self.terms.number(&stem)),
            ));
        }
        self.stems[term]?.1
    }

    /// Adds the occurrences in one field. Returns their length.
    fn add_field(&mut self, field: &Field, texts: &[&[u8]], language: Algorithm) -> u32 {
        let (Type::Text { weight, bit }, false) = (&field.kind, field.is(Flag::NoIndex)) else {
            return 0;
        };
        let [weight, of_stem] =
            [1.0, STEM_WEIGHT].map(|share| ((share * *weight as f32) as u32).max(1));
        let (mut position, mut length) =
            (self.occurrences.last().map_or(0, |it| it.position), 0u32);
        for text in texts {
            let mut add = |word: &[u8]| {
                let term = self.terms.number(word);
                if term < self.stop_words {
                    return;
                }
                (position, length) = (position.saturating_add(1), length.saturating_add(weight));
                let occurrence = Occurrence {
                    term,
                    position,
                    weight,
                    bit: *bit,
                };
                self.occurrences.push(occurrence);
                if !field.is(Flag::NoStem)
                    && STEMMED_BYTES.contains(&word.len())
                    && let Some(term) = self.stem(language, term as usize, word)
                {
                    self.occurrences.push(Occurrence {
                        term,
                        weight: of_stem,
                        ..occurrence
                    });
                }
            };
            match text.is_empty() && field.is(Flag::Empty) {
                true => add(b""),
                false => text::each_word(text, add),
            }
            position = position.saturating_add(VALUE_GAP - 1);
        }
        length
    }

    fn add(&mut self, definition: &Definition, doc: u32, extract: &Extract<'_>) -> Measures {
        let (mut length, mut peak) = (0u32, 0);
        for (field, values) in definition.fields.iter().zip(&extract.fields) {
            length = length.saturating_add(self.add_field(field, &values.texts, extract.language));
        }
        let (has_frequencies, has_positions) =
            (!definition.has("NOFREQS"), !definition.has("NOOFFSETS"));
        self.occurrences
            .sort_unstable_by_key(|it| u64::from(it.term) << 32 | u64::from(it.position));
        for all in self.occurrences.chunk_by(|one, next| one.term == next.term) {
            let frequency = all
                .iter()
                .fold(0u32, |sum, it| sum.saturating_add(it.weight));
            let fields = all.iter().fold(0, |mask, it| mask | 1 << it.bit);
            let positions = all.iter().filter(|_| has_positions).map(|it| it.position);
            self.terms.add(
                (all[0].term, doc),
                (if has_frequencies { frequency } else { 1 }, fields),
                positions,
            );
            peak = peak.max(frequency);
        }
        self.occurrences.clear();
        Measures {
            length,
            peak,
            score: extract.score,
        }
    }
}

impl Column {
    fn add(&mut self, field: &Field, tags: &mut Builder, doc: u32, values: &Values<'_>) {
        self.numbers.push(&values.numbers);
        if values.is_missing && field.is(Flag::Missing) {
            self.missing.insert(doc);
        }
        match field.kind {
            _ if field.is(Flag::NoIndex) => {}
            Type::Tag { separator } => {
                let all = values.texts.iter().flat_map(|it| text::tags(it, separator));
                for tag in all.filter(|it| !it.is_empty() || field.is(Flag::Empty)) {
                    let term = tags.number(&field.tag(tag));
                    tags.add((term, doc), (1, 1), std::iter::empty());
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

impl Segment {
    /// Indexes documents with ascending keys.
    pub(super) fn new(
        definition: &Definition,
        build: u64,
        documents: &[(&[u8], &Arc<dyn Document>)],
    ) -> Segment {
        debug_assert!(
            documents.is_sorted_by(|one, next| one.0 < next.0),
            "each key is in a segment once"
        );
        let (extractor, mut all, mut texts) = (
            Extractor::new(definition),
            Segment::default(),
            Texts::default(),
        );
        for word in &definition.stop_words {
            texts.stop_words = texts.terms.number(word) + 1;
        }
        let mut columns = Vec::from_iter(
            definition
                .fields
                .iter()
                .map(|it| (it, Column::default(), Builder::default())),
        );
        all.documents = documents.iter().map(|it| Arc::clone(it.1)).collect();
        all.measures.reserve_exact(documents.len());
        for (doc, &(key, document)) in (0..).zip(documents) {
            crate::pulse::tick(document.bytes() / 8);
            all.keys.push(key);
            all.expiring
                .extend(Some((document.whole_until_ms(), doc)).filter(|it| it.0 < u64::MAX));
            let extract = extractor
                .extract(key, &**document)
                .unwrap_or_else(|failure| {
                    all.excluded.insert(doc);
                    all.failures
                        .extend(failure.map(|(field, error)| (doc, field, error)));
                    Extract {
                        fields: columns.iter().map(|_| Values::default()).collect(),
                        language: definition.language,
                        score: 0.0,
                    }
                });
            all.measures.push(texts.add(definition, doc, &extract));
            for ((field, column, tags), values) in columns.iter_mut().zip(&extract.fields) {
                column.add(field, tags, doc, values);
                if let Type::Vector(space) = &field.kind {
                    let source = (!definition.is_json).then_some(&field.identifier[..]);
                    column.vectors.push(space, source, build, &values.vectors);
                }
            }
        }
        all.text = texts.terms.finish();
        all.columns
            .extend(columns.into_iter().map(|(_, column, tags)| Column {
                tags: tags.finish(),
                ..column
            }));
        all.sealed()
    }

    /// Joins segments without their dead documents. It reads no value.
    pub(super) fn merged(sources: &[(&Segment, &Bits)]) -> Segment {
        let (mut all, mut order) = (Segment::default(), Vec::new());
        for (source, &(segment, dead)) in sources.iter().enumerate() {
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
            all.copy(sources[source].0, doc);
        }
        for ((segment, _), numbers) in sources.iter().zip(&numbers) {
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
            all.expiring.extend(
                segment
                    .expiring
                    .iter()
                    .filter_map(|it| Some((it.0, new(it.1)?))),
            );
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
    fn copy(&mut self, other: &Segment, doc: u32) {
        crate::pulse::tick(1);
        let at = doc as usize;
        self.keys.push(other.key(doc));
        self.documents.push(Arc::clone(&other.documents[at]));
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
