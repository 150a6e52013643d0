//! The limits of definitions and queries. Beyond them, a command fails: no reply is cut short.

use std::cell::Cell;

use super::error::{QUERY_TOO_LARGE, Result, TIMEOUT};

/// The indexes of a database, and its aliases.
pub const INDEXES_MAX: usize = 10_000;
/// A document is long if it has more bytes, and so have its indexed values.
pub const LONG_BYTES: usize = 256 << 10;
/// The bytes of the values that an index takes from one document.
pub const VALUE_BYTES_MAX: usize = 64 << 20;
/// The fields of an index, its prefixes, and the columns of a reply.
pub const FIELDS_MAX: usize = 1_024;
/// Its fields with text.
pub const TEXT_FIELDS_MAX: usize = 128;
/// The elements of a vector.
pub const DIMENSIONS_MAX: usize = 32_768;
/// The bytes of a definition, or of an expression.
pub const DEFINITION_BYTES_MAX: usize = 1 << 20;
/// The bytes of the arguments of a query.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The words and signs of a query.
pub const TOKENS_MAX: usize = 100_000;
/// How deep a query or an expression nests, and the steps of an aggregation.
pub const DEPTH_MAX: usize = 256;
/// The bytes of a fuzzy term, a pattern with wildcards, a synonym, or a word of a dictionary.
pub const PATTERN_BYTES_MAX: usize = 256;
/// The words in all groups of synonyms of an index.
pub const SYNONYMS_MAX: usize = 100_000;
/// The groups of one word.
pub const GROUPS_MAX: usize = 64;
/// The words in all dictionaries of a database.
pub const DICTIONARY_WORDS_MAX: usize = 1_000_000;
/// The words into which a query splits its parameters.
pub const SPLIT_WORDS_MAX: usize = 1_024;
/// The terms of a query with scores, with all that its prefixes and patterns match.
pub const EXPANSIONS_MAX: usize = 100_000;
/// The rows of a reply or of a cursor.
pub const ROWS_MAX: usize = 1_000_000;
/// The bytes of a text that an expression computes.
pub const COMPUTED_BYTES_MAX: usize = 16 << 20;

/// The time of a query. A leader does not notice if the client of another node leaves.
pub const TIMEOUT_MS_MAX: u64 = 300_000;

/// About the memory for the syntax of a command with these words, if that exceeds what any thread may take unasked.
/// The allowance does not count it, so only one such command should run at a time.
pub fn wide_syntax_bytes<'w>(words: impl Iterator<Item = &'w [u8]>) -> Option<usize> {
    /// The memory of a word or a sign, with its node and its statistics.
    const TOKEN_BYTES: usize = 256;
    const PLAIN_TOKENS_MAX: usize = 8_000;
    // A sign or a blank may precede each word.
    let chunks = words.flat_map(|it| it.chunks(128));
    let signs: usize = chunks.map(|it| usize::from(count_signs(it))).sum();
    let tokens = TOKENS_MAX.min(2 * signs);
    (tokens > PLAIN_TOKENS_MAX).then_some(tokens * TOKEN_BYTES)
}

/// The signs and blanks among at most 255 bytes. It has no branch: the bytes of a vector are unpredictable.
fn count_signs(bytes: &[u8]) -> u8 {
    let is_sign = |&byte: &u8| {
        let is_within = |first: u8, last: u8| byte.wrapping_sub(first) <= last - first;
        let is_alphanumeric = is_within(b'0', b'9') | is_within(b'A', b'Z') | is_within(b'a', b'z');
        is_within(b'\t', b'\r') | is_within(b' ', b'~') & !is_alphanumeric
    };
    bytes.iter().map(|it| u8::from(is_sign(it))).sum()
}

/// The time and the memory that a query has left.
pub struct Allowance<'a> {
    is_stopped: &'a dyn Fn() -> bool,
    bytes: Cell<usize>,
}

impl<'a> Allowance<'a> {
    /// So many bytes, until a cheap function returns true.
    pub fn new(bytes: usize, is_stopped: &'a dyn Fn() -> bool) -> Allowance<'a> {
        Allowance {
            is_stopped,
            bytes: Cell::new(bytes),
        }
    }

    /// Checks that the query may continue, with so many bytes that it frees soon.
    pub(super) fn check(&self, bytes: usize) -> Result<()> {
        crate::pulse::tick(crate::pulse::INTERVAL / 4);
        match (self.is_stopped)() {
            true => Err(TIMEOUT),
            false if bytes <= self.bytes.get() => Ok(()),
            false => Err(QUERY_TOO_LARGE),
        }
    }

    /// The same for bytes that it keeps.
    pub(super) fn keep(&self, bytes: usize) -> Result<()> {
        self.check(bytes)?;
        self.bytes.update(|left| left - bytes);
        Ok(())
    }
}
