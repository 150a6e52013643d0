//! The dictionaries of a database: named lists of words for [FT.SPELLCHECK](super::spelling).

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::error::{Result, at_most};
use super::limits::{DICTIONARY_WORDS_MAX, PATTERN_BYTES_MAX};
use super::synonyms::Set;
use crate::wire::rdb::index::dictionary_commands;
use crate::wire::request::OwnedArgs;

/// About the bytes of a word, besides its text, and those of a dictionary.
pub(super) const WORD_BYTES: usize = 112;
const DICTIONARY_BYTES: usize = 512;

/// All of them. None is empty. A clone takes constant time.
#[derive(Clone, Default)]
pub struct Dictionaries {
    all: RedBlackTreeMapSync<Arc<[u8]>, Set>,
    /// The number of their words.
    pub(super) words: usize,
    text_bytes: usize,
}

impl Dictionaries {
    pub(super) fn get(&self, name: &[u8]) -> Option<&Set> {
        self.all.get(name)
    }

    /// The sorted words of a dictionary.
    pub fn words(&self, name: &[u8]) -> impl Iterator<Item = &[u8]> {
        self.get(name).into_iter().flatten().map(|it| &it[..])
    }

    /// The names.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.all.keys().map(|it| &it[..])
    }

    /// About the bytes of their memory.
    pub(super) fn bytes(&self) -> usize {
        self.text_bytes + WORD_BYTES * self.words + DICTIONARY_BYTES * self.all.size()
    }

    /// FT.DICTADD.
    pub(super) fn with(mut self, name: &[u8], words: &[&[u8]]) -> Result<Dictionaries> {
        at_most("The length of a name", name.len(), PATTERN_BYTES_MAX)?;
        let mut own = self.get(name).cloned().unwrap_or_default();
        // As in Redis, the empty text is no word.
        for &word in words.iter().filter(|it| !it.is_empty()) {
            crate::pulse::tick(1);
            at_most("The length of a word", word.len(), PATTERN_BYTES_MAX)?;
            if !own.contains(word) {
                own.insert_mut(word.into());
                (self.words, self.text_bytes) = (self.words + 1, self.text_bytes + word.len());
            }
            let what = "The number of words in dictionaries";
            at_most(what, self.words, DICTIONARY_WORDS_MAX)?;
        }
        Ok(self.replaced(name, own))
    }

    /// FT.DICTDEL.
    pub(super) fn without(mut self, name: &[u8], words: &[&[u8]]) -> Dictionaries {
        let mut own = self.get(name).cloned().unwrap_or_default();
        for &word in words {
            crate::pulse::tick(1);
            if own.remove_mut(word) {
                (self.words, self.text_bytes) = (self.words - 1, self.text_bytes - word.len());
            }
        }
        self.replaced(name, own)
    }

    fn replaced(mut self, name: &[u8], words: Set) -> Dictionaries {
        match words.is_empty() {
            true => _ = self.all.remove_mut(name),
            false => self.all.insert_mut(name.into(), words),
        }
        self
    }

    /// The commands that create them.
    pub fn commands(&self) -> impl Iterator<Item = OwnedArgs> {
        let of_one = |name| dictionary_commands(name, &Vec::from_iter(self.words(name)));
        self.names().flat_map(of_one)
    }
}
