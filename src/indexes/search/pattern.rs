//! Which terms or tags a word of a query stands for.

use super::columns::Lists;
use super::error::Result;
use super::limits::Allowance;
use super::synonyms::Group;
use super::text::{STEM, push_unaccented, unaccented};

#[derive(Debug, Clone)]
pub(super) enum Pattern {
    Exact(Vec<u8>),
    /// Any word of a group.
    Synonyms(Group),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `*` is any text, and `?` any character.
    Wildcards(Vec<char>),
    /// With at most so many inserted, removed or replaced characters.
    Fuzzy(Vec<char>, usize),
    /// The terms that match a pattern after their accents are removed. That pattern has none.
    Unaccented(Box<Pattern>),
}

/// Whether the Levenshtein distance is at most `edits`.
fn is_near(word: &[char], term: &str, edits: usize) -> bool {
    let mut letters = term.chars();
    match (word, letters.next()) {
        ([first, rest @ ..], Some(letter)) if *first == letter => {
            is_near(rest, letters.as_str(), edits)
        }
        ([_, rest @ ..], Some(_)) => {
            let ways = [
                (rest, letters.as_str()),
                (rest, term),
                (word, letters.as_str()),
            ];
            edits > 0 && ways.iter().any(|it| is_near(it.0, it.1, edits - 1))
        }
        _ => word.len() <= edits && term.chars().nth(edits).is_none(),
    }
}

fn fits(mut pattern: &[char], term: &str) -> bool {
    // After a mismatch, the last star takes one more character.
    let (mut letters, mut star) = (term.chars(), None);
    loop {
        match pattern.split_off_first() {
            Some('*') => star = Some((pattern, letters.clone())),
            Some(&sign) if letters.next().is_some_and(|it| sign == '?' || sign == it) => {}
            None if letters.as_str().is_empty() => return true,
            _ => match star.as_mut().and_then(|it| it.1.next().map(|_| it.clone())) {
                Some(again) => (pattern, letters) = again,
                None => return false,
            },
        }
    }
}

impl Pattern {
    /// The pattern that matches the same terms with any accents.
    pub(super) fn with_any_accents(mut self) -> Pattern {
        match &mut self {
            Pattern::Synonyms(_) | Pattern::Unaccented(_) => return self,
            Pattern::Exact(text)
            | Pattern::Prefix(text)
            | Pattern::Suffix(text)
            | Pattern::Infix(text) => {
                *text = unaccented(text).into_owned();
            }
            Pattern::Wildcards(letters) | Pattern::Fuzzy(letters, _) => {
                let text = String::from_iter(letters.iter());
                let plain = unaccented(text.as_bytes());
                *letters = String::from_utf8_lossy(&plain).chars().collect();
            }
        }
        Pattern::Unaccented(Box::new(self))
    }

    /// The text that its terms contain; empty if there is no such text.
    pub(super) fn text(&self) -> &[u8] {
        match self {
            Pattern::Exact(text)
            | Pattern::Prefix(text)
            | Pattern::Suffix(text)
            | Pattern::Infix(text) => text,
            Pattern::Unaccented(plain) => plain.text(),
            Pattern::Synonyms(_) | Pattern::Wildcards(_) | Pattern::Fuzzy(..) => &[],
        }
    }

    /// Whether it matches a stem instead of a word.
    pub(super) fn is_stem(&self) -> bool {
        self.text().first() == Some(&STEM)
    }

    /// The shortest prefix of a term with which no match begins, if the pattern is a word or a prefix with any accents.
    fn mismatch<'t>(&self, term: &'t [u8]) -> Option<&'t [u8]> {
        let Pattern::Unaccented(plain) = self else {
            return None;
        };
        let (mut rest, is_prefix) = match &**plain {
            Pattern::Exact(text) => (&text[..], false),
            Pattern::Prefix(text) => (&text[..], true),
            _ => return None,
        };
        let mut plain_letter = Vec::new();
        for (at, letter) in term.utf8_chunks().next()?.valid().char_indices() {
            plain_letter.clear();
            push_unaccented(letter, &mut plain_letter);
            match rest.strip_prefix(&plain_letter[..]) {
                Some(after) => rest = after,
                None if is_prefix && plain_letter.starts_with(rest) => break,
                None => return Some(&term[..at + letter.len_utf8()]),
            }
        }
        None
    }

    pub(super) fn matches(&self, term: &[u8]) -> bool {
        match self {
            Pattern::Exact(text) => term == text,
            Pattern::Unaccented(plain) => plain.matches(&unaccented(term)),
            _ if term.first() == Some(&STEM) => false,
            Pattern::Synonyms(group) => group.terms.contains(term),
            Pattern::Prefix(text) => term.starts_with(text),
            Pattern::Suffix(text) => term.ends_with(text),
            Pattern::Infix(text) => {
                term.len() >= text.len() && memchr::memmem::find(term, text).is_some()
            }
            Pattern::Wildcards(pattern) => fits(pattern, &String::from_utf8_lossy(term)),
            Pattern::Fuzzy(word, edits) => is_near(word, &String::from_utf8_lossy(term), *edits),
        }
    }

    /// The positions of its matches among sorted terms.
    pub(super) fn find(&self, terms: &Lists<u8>, allowance: &Allowance<'_>) -> Result<Vec<usize>> {
        let mut candidates = match self {
            Pattern::Exact(text) => return Ok(Vec::from_iter(terms.find(text))),
            Pattern::Synonyms(group) => {
                allowance.check(0)?;
                let found = group.terms.iter().filter_map(|it| terms.find(it));
                return Ok(found.collect());
            }
            Pattern::Prefix(text) => terms.with_prefix(text),
            _ => 0..terms.count(),
        };
        let mut found = Vec::new();
        while let Some(at) = candidates.next() {
            allowance.check(0)?;
            let term = terms.get(at);
            match self.mismatch(term) {
                // Without these jumps, each word of a query would read the whole dictionary.
                Some(prefix) => candidates.start = terms.with_prefix(prefix).end,
                None => found.extend(self.matches(term).then_some(at)),
            }
        }
        Ok(found)
    }
}
