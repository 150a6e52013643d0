//! The cold values that commands have read lately. The next read of one loads it.
//!
//! This reaches further back than the cache. Otherwise a set of values that exceeds the cache, and is read in a cycle,
//! would stay on disk although it fits the memory.

use crate::disk::values::name::ValueId;

/// All ids are forgotten when their values have so many times the bytes of the cache.
const CACHE_FACTOR: usize = 8;
/// What a value counts at least. So at most one bit in 16 is set.
const VALUE_BYTES_MIN: usize = 256;
/// Bytes of the cache for each word of bits.
const CACHE_BYTES_PER_WORD: usize = 128;
const WORDS_MIN: usize = 64;

/// A bit for each id, modulo their number. So a value may be loaded by its first read.
#[derive(Default)]
pub(super) struct ReadIds {
    words: Vec<u64>,
    /// The bytes of the values whose bits are set.
    bytes: usize,
}

impl ReadIds {
    /// The index of the word of an id, and its bit there.
    fn place(&self, id: ValueId) -> Option<(usize, u64)> {
        let word = (id / 64).checked_rem(self.words.len() as u64)?;
        Some((word as usize, 1 << (id % 64)))
    }

    pub(super) fn contains(&self, id: ValueId) -> bool {
        (self.place(id)).is_some_and(|(word, bit)| self.words[word] & bit != 0)
    }

    /// Notes the read of a value with so many bytes, from a cache with `cache_bytes`.
    pub(super) fn add(&mut self, id: ValueId, bytes: usize, cache_bytes: usize) {
        if self.contains(id) {
            return;
        }
        let words = (cache_bytes / CACHE_BYTES_PER_WORD).max(WORDS_MIN);
        if self.bytes >= cache_bytes.saturating_mul(CACHE_FACTOR) || self.words.len() < words / 2 {
            (self.words, self.bytes) = (vec![0; words], 0);
        }
        let (word, bit) = self.place(id).expect("there are words");
        self.words[word] |= bit;
        self.bytes += bytes.max(VALUE_BYTES_MIN);
    }
}
