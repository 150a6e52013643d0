//! Builds the dictionary of the text fields of a [segment](super::segment).

use frostem::Algorithm;

use super::definition::Definition;
use super::extraction::Extract;
use super::long_documents::PIECE_WORDS;
use super::postings::Dictionary;
use super::postings::building::{Budget, Builder, Frequencies};
use super::schema::{Field, Flag, Type};
use super::text::{self, STEMMED_BYTES, VALUE_GAP};

/// What the occurrence of a stem counts, relative to that of a word.
const STEM_WEIGHT: f32 = 0.2;

/// What scores need of a document.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Measures {
    /// The number of its words, each times its weight.
    pub(super) length: u32,
    /// The greatest frequency of a term.
    pub(super) peak: u32,
    pub(super) score: f32,
}

#[derive(Clone, Copy)]
struct Occurrence {
    term: u32,
    position: u32,
    weight: u32,
    bit: u8,
}

/// The document that is being added.
#[derive(Default)]
struct Current {
    doc: u32,
    /// The number of its words so far, without stop words.
    words: usize,
    /// The position of the last of them.
    position: u32,
    measures: Measures,
    /// Whether an earlier piece has a part of it.
    is_divided: bool,
}

/// The words of the documents so far.
pub(super) struct Texts<'a> {
    definition: &'a Definition,
    has_frequencies: bool,
    terms: Builder,
    /// The terms below this number are the stop words.
    stop_words: u32,
    /// The bytes that they take in each piece.
    stop_bytes: usize,
    /// By term: the language in which it was last stemmed, and its stem if that differs.
    stems: Vec<Option<(Algorithm, Option<u32>)>>,
    current: Current,
    /// Those of the current document in the current piece.
    occurrences: Vec<Occurrence>,
}

impl<'a> Texts<'a> {
    pub(super) fn new(definition: &'a Definition) -> Texts<'a> {
        let mut texts = Texts {
            definition,
            has_frequencies: !definition.has("NOFREQS"),
            terms: Builder::default(),
            stop_words: 0,
            stop_bytes: 0,
            stems: Vec::new(),
            current: Current::default(),
            occurrences: Vec::new(),
        };
        texts.begin_piece();
        texts
    }

    fn begin_piece(&mut self) {
        for word in self.definition.stop_words.iter() {
            self.stop_words = self.terms.number(word) + 1;
        }
        self.stop_bytes = self.terms.piece_bytes();
        self.stems.clear();
    }

    /// The memory of the current piece that a cut frees.
    pub(super) fn piece_bytes(&self) -> usize {
        self.terms.piece_bytes() - self.stop_bytes + size_of_val(&self.occurrences[..])
    }

    /// Ends the current piece.
    pub(super) fn cut(&mut self, budget: &mut Budget) {
        assert!(self.occurrences.is_empty(), "they name terms of the piece");
        self.terms.cut(budget);
        self.begin_piece();
    }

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

    /// Adds the occurrences in one field.
    fn add_field(
        &mut self,
        field: &Field,
        texts: &[&[u8]],
        language: Algorithm,
        budget: &mut Budget,
    ) {
        let (Type::Text { weight, bit }, false) = (&field.kind, field.is(Flag::NoIndex)) else {
            return;
        };
        let [weight, of_stem] =
            [1.0, STEM_WEIGHT].map(|share| ((share * *weight as f32) as u32).max(1));
        let (mut position, tokenizer) = (self.current.position, self.definition.tokenizer);
        for text in texts {
            let mut add = |word: &[u8]| {
                let term = self.terms.number(word);
                if term < self.stop_words {
                    return;
                }
                position = position.saturating_add(1);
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
                self.end_word(occurrence, budget);
            };
            match text.is_empty() && field.is(Flag::Empty) {
                true => add(b""),
                false => tokenizer.each_word(text, |word, _| add(word)),
            }
            position = position.saturating_add(VALUE_GAP - 1);
        }
    }

    /// Counts a word, and cuts the piece after it if that is due.
    #[inline]
    fn end_word(&mut self, word: Occurrence, budget: &mut Budget) {
        let current = &mut self.current;
        current.words += 1;
        current.position = word.position;
        current.measures.length = current.measures.length.saturating_add(word.weight);
        if current.words.is_multiple_of(PIECE_WORDS) && self.piece_bytes() > budget.piece_bytes {
            self.current.is_divided = true;
            self.add_postings();
            self.cut(budget);
        }
    }

    /// Turns the occurrences into postings.
    fn add_postings(&mut self) {
        let current = &mut self.current;
        self.occurrences
            .sort_unstable_by_key(|it| u64::from(it.term) << 32 | u64::from(it.position));
        for all in self.occurrences.chunk_by(|one, next| one.term == next.term) {
            let frequency = all
                .iter()
                .fold(0u32, |sum, it| sum.saturating_add(it.weight));
            let fields = all.iter().fold(0, |mask, it| mask | 1 << it.bit);
            let positions = all.iter().map(|it| it.position);
            // The join needs the frequencies of a divided document for its peak.
            let is_kept = self.has_frequencies || current.is_divided;
            self.terms.add(
                (all[0].term, current.doc),
                (if is_kept { frequency } else { 1 }, fields),
                positions,
            );
            current.measures.peak = current.measures.peak.max(frequency);
        }
        self.occurrences.clear();
    }

    /// Adds the next document. Its peak is final only after [`finish`](Self::finish).
    pub(super) fn add(&mut self, doc: u32, extract: &Extract<'_>, budget: &mut Budget) -> Measures {
        self.current = Current {
            doc,
            ..Current::default()
        };
        for (field, values) in self.definition.fields.iter().zip(&extract.fields) {
            self.add_field(field, &values.texts, extract.language, budget);
        }
        self.add_postings();
        Measures {
            score: extract.score,
            ..self.current.measures
        }
    }

    /// The dictionary. Completes the `measures` of the documents.
    pub(super) fn finish(self, measures: &mut [Measures], budget: &mut Budget) -> Dictionary {
        let frequencies = Frequencies {
            are_kept: self.has_frequencies,
            on_sum: &mut |doc, sum| {
                let peak = &mut measures[doc as usize].peak;
                *peak = sum.max(*peak);
            },
        };
        self.terms.finish(budget, frequencies)
    }
}
