//! From a text to its words.

use std::ops::Range;

use caseless::Caseless;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;

use super::text::{is_escapable, lower};

/// The soft hyphen and the joiners: they neither end a word nor belong to its term.
const INVISIBLE: [char; 3] = ['\u{AD}', '\u{200C}', '\u{200D}'];

/// The rules of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tokenizer {
    /// Blanks and the punctuation of ASCII separate words, unless a backslash precedes them. Unlike in Redis, so do
    /// line ends.
    Ascii,
    /// Unicode's word boundaries separate words, and so does all punctuation, such as the apostrophe in `l’été`.
    Unicode,
}

impl Tokenizer {
    /// The term of a word, which is the same in each letter case.
    pub(super) fn fold(self, word: &[u8]) -> Vec<u8> {
        match (self, str::from_utf8(word)) {
            (Tokenizer::Unicode, Ok(word)) if !word.is_ascii() => {
                let visible = word.chars().filter(|it| !INVISIBLE.contains(it));
                String::from_iter(visible.nfd().default_case_fold().nfc()).into()
            }
            _ => lower(word),
        }
    }

    /// Whether a term is one letter of a script without blanks, such as Chinese or Thai. Such a letter does not join
    /// its neighbours, so a word of that script is a phrase of terms.
    pub(super) fn is_single_letter(self, term: &[u8]) -> bool {
        let joins_itself = |term: &str| term.repeat(2).split_word_bounds().nth(1).is_none();
        self == Tokenizer::Unicode && str::from_utf8(term).is_ok_and(|it| !joins_itself(it))
    }

    /// Calls `visit` with the term and the place of each word of a text.
    #[inline]
    pub(super) fn each_word(self, text: &[u8], visit: impl FnMut(&[u8], Range<usize>)) {
        match self {
            Tokenizer::Ascii => each_ascii_word(text, visit),
            Tokenizer::Unicode => each_unicode_word(text, visit),
        }
    }
}

fn each_ascii_word(text: &[u8], mut visit: impl FnMut(&[u8], Range<usize>)) {
    let (mut word, mut is_escaped, mut start) = (Vec::new(), false, 0);
    let mut end = |word: &mut Vec<u8>, at: usize| {
        match word.is_ascii() {
            true if word.is_empty() => {}
            true => visit(word, start..at),
            false => visit(&lower(word), start..at),
        }
        word.clear();
        start = at + 1;
    };
    for (at, &byte) in text.iter().enumerate() {
        match (std::mem::take(&mut is_escaped), byte) {
            (_, b'a'..=b'z' | b'0'..=b'9') => word.push(byte),
            (false, b'\\') => is_escaped = true,
            (false, _) if is_escapable(byte) && byte != b'_' => end(&mut word, at),
            _ if byte.is_ascii_control() => {}
            _ => word.push(byte.to_ascii_lowercase()),
        }
    }
    end(&mut word, text.len());
}

fn begins_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn continues_word(letter: char) -> bool {
    begins_word(letter)
        || !letter.is_ascii() && (is_combining_mark(letter) || INVISIBLE.contains(&letter))
}

fn each_unicode_word(text: &[u8], mut visit: impl FnMut(&[u8], Range<usize>)) {
    let place = |word: &str| {
        let start = word.as_ptr().addr() - text.as_ptr().addr();
        start..start + word.len()
    };
    let mut term = Vec::new();
    for chunk in text.utf8_chunks() {
        for run in chunk.valid().split(|it| !continues_word(it)) {
            if !run.is_ascii() {
                // Such as a variation selector, whose emoji is no word.
                let words = run.split_word_bounds();
                for word in words.filter(|it| it.starts_with(begins_word)) {
                    visit(&Tokenizer::Unicode.fold(word.as_bytes()), place(word));
                }
            } else if !run.is_empty() {
                term.clear();
                term.extend(run.bytes().map(|it| it.to_ascii_lowercase()));
                visit(&term, place(run));
            }
        }
    }
}
