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
    pub(super) vectors: Lists<u8>,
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
        self.vectors.push(&values.vectors);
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
            }
        }
        all.expiring.sort_unstable();
        all.text = texts.terms.finish();
        all.bytes = all.text.bytes
            + all.keys.seal()
            + size_of_val(&all.documents[..])
            + size_of_val(&all.measures[..]);
        for (_, mut column, tags) in columns {
            column.tags = tags.finish();
            column
                .sorted
                .sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
            column.sorted.shrink_to_fit();
            all.bytes += column.tags.bytes
                + column.numbers.seal()
                + column.vectors.seal()
                + size_of_val(&column.sorted[..]);
            all.columns.push(column);
        }
        all
    }

    /// The numbers of all its documents.
    pub(super) fn docs(&self) -> std::ops::Range<u32> {
        0..self.documents.len() as u32
    }

    pub(super) fn key(&self, doc: u32) -> &[u8] {
        self.keys.get(doc as usize)
    }

    /// The tags of a field, or without one the terms.
    pub(super) fn dictionary(&self, field: Option<usize>) -> &Dictionary {
        field.map_or(&self.text, |at| &self.columns[at].tags)
    }
}
