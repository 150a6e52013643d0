//! A reader of the arguments of a command.

use std::str::FromStr;

use super::error::{Error, Result};

/// No keyword is longer.
const KEYWORD_BYTES_MAX: usize = 32;

/// The arguments that are left.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(pub(super) &'a [&'a [u8]]);

/// A word in upper case; empty if it cannot be a keyword.
pub(super) fn keyword(word: &[u8]) -> String {
    let short = Some(word).filter(|it| it.len() <= KEYWORD_BYTES_MAX);
    String::from_utf8_lossy(short.unwrap_or_default()).to_ascii_uppercase()
}

/// The number in a word, unless that is NaN.
pub(super) fn number<T: FromStr + PartialOrd>(word: &[u8]) -> Option<T> {
    let value: T = str::from_utf8(word).ok()?.parse().ok()?;
    value.partial_cmp(&value).map(|_| value)
}

/// The error of an option's argument.
pub(super) fn bad(option: &str, reason: &str) -> Error {
    Error::arguments(format_args!("Bad arguments for {option}: {reason}"))
}

fn missing(option: &str) -> Error {
    bad(option, "Expected an argument, but none provided")
}

impl<'a> Words<'a> {
    pub(super) fn take(&mut self) -> Option<&'a [u8]> {
        self.0.split_off_first().copied()
    }

    /// Takes the next word if it is this keyword.
    pub(super) fn has(&mut self, keyword: &str) -> bool {
        self.0
            .first()
            .is_some_and(|it| it.eq_ignore_ascii_case(keyword.as_bytes()))
            && self.take().is_some()
    }

    pub(super) fn word(&mut self, option: &str) -> Result<&'a [u8]> {
        self.take().ok_or_else(|| missing(option))
    }

    /// The word after a keyword, if that is next.
    pub(super) fn after(&mut self, keyword: &str) -> Result<Option<&'a [u8]>> {
        self.has(keyword).then(|| self.word(keyword)).transpose()
    }

    pub(super) fn number<T: FromStr + PartialOrd>(&mut self, option: &str) -> Result<T> {
        number(self.word(option)?)
            .ok_or_else(|| bad(option, "Could not convert argument to expected type"))
    }

    pub(super) fn within<T: FromStr + PartialOrd>(
        &mut self,
        option: &str,
        range: impl std::ops::RangeBounds<T>,
    ) -> Result<T> {
        let value = Some(self.number(option)?).filter(move |it| range.contains(it));
        value.ok_or_else(|| bad(option, "Value is outside acceptable bounds"))
    }

    /// The next word, which must be one of these keywords.
    pub(super) fn one_of(&mut self, option: &str, names: &[&'static str]) -> Result<&'static str> {
        let word = self.word(option)?;
        let found = names
            .iter()
            .find(|it| word.eq_ignore_ascii_case(it.as_bytes()));
        found
            .copied()
            .ok_or_else(|| bad(option, "Unknown argument"))
    }

    /// A number, and so many words.
    pub(super) fn counted(&mut self, option: &str) -> Result<Words<'a>> {
        let count: usize = self.number(option)?;
        self.0
            .split_off(..count)
            .map(Words)
            .ok_or_else(|| missing(option))
    }

    /// Checks that no word is left.
    pub(super) fn end(self) -> Result<()> {
        self.0.first().map_or(Ok(()), |it| Err(Error::unknown(it)))
    }
}
