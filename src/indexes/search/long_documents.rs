//! The memory for the build of a long document, which is counted from its words.
//!
//! A long document is built alone, and [cut](super::postings::building) after each [`PIECE_WORDS`] words. The leader
//! refuses a write whose count does not fit. Each replica counts again, and reserves that memory for the build. If it
//! cannot, the document is *left out* until it can. Meanwhile the queries of its index fail, and name its key.

use std::hash::{DefaultHasher, Hasher};

use super::build_bound::{BUILD_COPIES, build_bytes};
use super::cold::Opened;
use super::definition::Definition;
use super::document::Document;
use super::extraction::{Extractor, Values};
use super::limits::{LONG_BYTES, VALUE_BYTES_MAX};
use super::postings::building::PIECE_TERM_BYTES;
use super::schema::{Field, Flag, Type};
use super::text::{self, STEMMED_BYTES};

/// The words or tags of a document after which a piece may be cut.
pub(super) const PIECE_WORDS: usize = 16 << 10;

/// No count exceeds so many times the [bound](build_bytes) for short documents.
const BOUND_FACTOR: usize = 4;
/// Above this [bound](build_bytes), the leader tests a document against the limits. The values of a FLOAT64 vector have
/// twice the bytes of their bound.
const UNTESTED_BOUND_MAX: usize = BUILD_COPIES * (VALUE_BYTES_MAX / 2);
/// The most bytes of a term and its first posting in a run, besides its text.
const RUN_TERM_BYTES: usize = 32;
/// The bytes of a further position.
const POSITION_BYTES: usize = 2;
/// The bytes of an occurrence that waits for the end of its piece.
const OCCURRENCE_BYTES: usize = 16;
/// The copies of a word on its way into a piece.
const WORD_COPIES: usize = 4;
/// Slots of the table that recognises the repeated words of a piece.
const SEEN_SLOTS: usize = 2 * PIECE_WORDS;

/// The bytes that the build of a long document takes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Need {
    /// For the values and the largest piece.
    pub(super) working: usize,
    /// For the runs and their join.
    pub(super) reserved: usize,
    /// Whether its values exceed a limit, so that no memory suffices.
    pub is_oversized: bool,
}

impl Need {
    /// The most bytes during the build.
    pub fn total(self) -> usize {
        self.working + self.reserved
    }

    /// The most bytes that stay after it, when its runs are freed.
    pub fn kept(self) -> usize {
        self.reserved / 2
    }
}

/// Counts the words of one dictionary.
struct Counter {
    /// Hashes of words of the current piece. A word whose hash was replaced counts as new again.
    seen: Vec<u64>,
    /// Whether it counts the words of texts, and not tags.
    has_positions: bool,
    words: usize,
    piece_bytes: usize,
    piece_bytes_max: usize,
    reserved: usize,
}

impl Counter {
    fn new(has_positions: bool) -> Counter {
        Counter {
            has_positions,
            seen: vec![0; SEEN_SLOTS],
            words: 0,
            piece_bytes: 0,
            piece_bytes_max: 0,
            reserved: 0,
        }
    }

    /// Counts a word that gives so many terms.
    fn add(&mut self, word: &[u8], terms: usize) {
        let mut hasher = DefaultHasher::new();
        hasher.write(word);
        // A word of an earlier piece has another hash.
        hasher.write_usize(terms + 2 * (self.words / PIECE_WORDS));
        let hash = hasher.finish();
        if std::mem::replace(&mut self.seen[hash as usize % SEEN_SLOTS], hash) != hash {
            self.reserved += 2 * terms * (RUN_TERM_BYTES + word.len());
            self.piece_bytes += terms * (PIECE_TERM_BYTES + WORD_COPIES * word.len());
        }
        if self.has_positions {
            // The join copies the positions of a term once more.
            self.reserved += 3 * terms * POSITION_BYTES;
            self.piece_bytes += terms * (2 * OCCURRENCE_BYTES + 2 * POSITION_BYTES);
        }
        self.piece_bytes_max = self.piece_bytes_max.max(self.piece_bytes);
        self.words += 1;
        if self.words.is_multiple_of(PIECE_WORDS) {
            self.piece_bytes = 0;
            crate::pulse::tick(PIECE_WORDS);
        }
    }

    fn add_field(&mut self, field: &Field, values: &Values<'_>, definition: &Definition) {
        for value in &values.texts {
            match field.kind {
                Type::Tag { separator } => {
                    text::tags(value, separator).for_each(|it| self.add(it, 1));
                }
                _ => definition.tokenizer.each_word(value, |word, _| {
                    let is_stemmed = !field.is(Flag::NoStem) && STEMMED_BYTES.contains(&word.len());
                    if !definition.stop_words.contains(word) {
                        self.add(word, 1 + usize::from(is_stemmed));
                    }
                }),
            }
        }
    }

    fn add_to(&self, need: &mut Need) {
        need.working += self.piece_bytes_max;
        need.reserved += self.reserved;
    }
}

/// Whether a document with this [bound](build_bytes) is long.
pub(super) fn is_long(bound: usize) -> bool {
    bound > BUILD_COPIES * LONG_BYTES
}

/// Whether the leader extracts the values of a hot document before the commit, and refuses it if they exceed a limit.
/// For all other documents, that would slow down ordinary writes.
pub(super) fn is_tested_before_commit(
    definition: &Definition,
    key: &[u8],
    document: &dyn Document,
) -> bool {
    document.bytes() > LONG_BYTES && build_bytes(definition, key, document) > UNTESTED_BOUND_MAX
}

/// Counts the memory for the build of a document. `fits` tests whether so many bytes may be allocated for the count.
pub(super) fn count(
    definition: &Definition,
    key: &[u8],
    document: &dyn Document,
    fits: &dyn Fn(usize) -> bool,
) -> Need {
    let extractor = Extractor::new(definition);
    let sizes = extractor.sizes(document);
    let mut need = Need {
        working: sizes.memory,
        ..Need::default()
    };
    // A text is read word by word, and may be a single word.
    let counting = sizes.memory + WORD_COPIES * sizes.longest_text;
    if !fits(counting) {
        need.working = counting;
        return need;
    }
    let extract = match extractor.extract(key, document) {
        Ok(extract) => extract,
        Err(exclusion) => {
            need.is_oversized = exclusion.is_some_and(|(_, error)| error.is_beyond_limit());
            return need;
        }
    };
    let mut of_texts = Counter::new(true);
    let fields = definition.fields.iter().zip(&extract.fields);
    for (field, values) in fields.filter(|it| !it.0.is(Flag::NoIndex) && !it.1.texts.is_empty()) {
        if let Type::Tag { .. } = field.kind {
            let mut of_tags = Counter::new(false);
            of_tags.add_field(field, values, definition);
            of_tags.add_to(&mut need);
        } else {
            of_texts.add_field(field, values, definition);
        }
    }
    of_texts.add_to(&mut need);
    need
}

/// What the build of a document takes if it is long; otherwise nothing. Its words are counted, in at most `room` bytes,
/// only if a quick estimate exceeds `estimate_max`. A cold one is read first; if that fails, so does its build.
pub fn need(
    definition: &Definition,
    key: &[u8],
    document: &dyn Document,
    room: usize,
    estimate_max: usize,
) -> Need {
    // Only the count finds an oversized document.
    let estimate_max = estimate_max.min(BOUND_FACTOR * UNTESTED_BOUND_MAX);
    // The bound of a cold document counts a value once, although several fields may index it.
    let may_estimate = document.cold().is_none();
    match build_bytes(definition, key, document) {
        bound if !is_long(bound) => Need::default(),
        bound if may_estimate && BOUND_FACTOR * bound <= estimate_max => Need {
            reserved: BOUND_FACTOR * bound,
            ..Need::default()
        },
        _ => match Opened::of(key, document) {
            Ok(Opened::Hot(hot)) => count(definition, key, hot, &|bytes| bytes <= room),
            Ok(Opened::Read(read)) => need(definition, key, &*read, room, estimate_max),
            Err(_) => Need::default(),
        },
    }
}
