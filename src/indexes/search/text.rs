//! Stems, letter case, escapes and tags, by the rules of Redis; and accents.

use std::borrow::Cow;

use frostem::{Algorithm, Stemmer};
use unicode_normalization::char::decompose_canonical;

use super::error::{Error, Result};
use super::words::keyword;

/// The stop words of an index that names none.
pub(super) const STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on or such that the \
    their then there these they this to was will with";
/// Precedes a stem among the terms. No word has a control character.
pub(super) const STEM: u8 = 1;
/// The lengths of the words in documents that get a stem.
pub(super) const STEMMED_BYTES: std::ops::RangeInclusive<usize> = 4..=256;
/// The positions between two values of a field.
pub(super) const VALUE_GAP: u32 = 100;

/// The language with a name.
pub(super) fn language(name: &[u8]) -> Result<Algorithm> {
    match keyword(name).to_ascii_lowercase().as_str() {
        name @ ("chinese" | "tagalog") => Err(Error::unsupported(&format!("LANGUAGE {name}"))),
        // Snowball has replaced its Dutch stemmer since.
        "dutch" => Ok(Algorithm::DutchPorter),
        name => Algorithm::from_name(name).map_err(|_| Error::new("ADD_ARGS", "Invalid language")),
    }
}

/// The stem of a word, after [`STEM`].
pub(super) fn stem(language: Algorithm, word: &[u8]) -> Vec<u8> {
    match str::from_utf8(word) {
        Ok(word) if word.len() <= *STEMMED_BYTES.end() => {
            [&[STEM], Stemmer::new(language).stem(word).as_bytes()].concat()
        }
        _ => [&[STEM], word].concat(),
    }
}

/// A text in lower case. Bytes that are not UTF-8 stay.
pub(super) fn lower(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut out = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for letter in chunk.valid().chars().flat_map(char::to_lowercase) {
            out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
        out.extend_from_slice(chunk.invalid());
    }
    out
}

/// Appends a letter in lower case without its accents.
///
/// The marks of Thai, Japanese and the Indian scripts stay, because they are never left out in writing.
pub(super) fn push_unaccented(letter: char, out: &mut Vec<u8>) {
    decompose_canonical(letter, |part| {
        let mut buffer = [0; 4];
        let plain: &str = match part {
            // The accents of Latin, Greek and Cyrillic, and the vowel signs of Hebrew and Arabic.
            '\u{300}'..='\u{36F}' | '\u{5B0}'..='\u{5C2}' | '\u{64B}'..='\u{652}' => "",
            // Unicode does not decompose these letters.
            'æ' => "ae",
            'đ' | 'ð' => "d",
            'ħ' => "h",
            'ı' => "i",
            'ł' => "l",
            'ø' => "o",
            'œ' => "oe",
            _ => part.encode_utf8(&mut buffer),
        };
        out.extend_from_slice(plain.as_bytes());
    });
}

/// A term without its accents. Bytes that are not UTF-8 stay.
pub(super) fn unaccented(term: &[u8]) -> Cow<'_, [u8]> {
    if term.is_ascii() {
        return term.into();
    }
    let mut out = Vec::with_capacity(term.len());
    for chunk in term.utf8_chunks() {
        for letter in chunk.valid().chars() {
            push_unaccented(letter, &mut out);
        }
        out.extend_from_slice(chunk.invalid());
    }
    out.into()
}

/// Whether a backslash before this byte is an escape in a query.
pub(super) fn is_escapable(byte: u8) -> bool {
    byte.is_ascii_punctuation() || byte.is_ascii_whitespace()
}

/// A word of a query without its escapes.
pub(super) fn unescaped(mut text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    while let Some(&byte) = text.split_off_first() {
        let is_escape = byte == b'\\' && text.first().is_some_and(|&it| is_escapable(it));
        out.push(if is_escape { text[0] } else { byte });
        text = &text[usize::from(is_escape)..];
    }
    out
}

/// The tags in a value, also the empty ones.
pub(super) fn tags(value: &[u8], separator: Option<u8>) -> impl Iterator<Item = &[u8]> {
    let pieces = value.split(move |&byte| Some(byte) == separator);
    pieces.map(move |it| {
        if separator.is_some() {
            it.trim_ascii()
        } else {
            it
        }
    })
}
