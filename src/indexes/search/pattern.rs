//! Which terms or tags a word of a query stands for.

use super::columns::Lists;
use super::error::Result;
use super::limits::Allowance;
use super::synonyms::Group;
use super::text::STEM;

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
    pub(super) fn matches(&self, term: &[u8]) -> bool {
        match self {
            Pattern::Exact(text) => term == text,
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
        let candidates = match self {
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
        for at in candidates {
            allowance.check(0)?;
            found.extend(self.matches(terms.get(at)).then_some(at));
        }
        Ok(found)
    }
}
