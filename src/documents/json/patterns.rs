//! The regular expressions of filters. A search takes at most the number of states times the length of the text, and
//! is paid for in advance.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{Config, WhichCaptures};

use super::budget::Budget;
use super::error::{Error, Result};

const PATTERN_BYTES_MAX: usize = 1 << 10;
const COMPILED_BYTES_MAX: usize = 1 << 20;
const TOO_LARGE: Error =
    Error::Rejected("a regular expression has at most 1024 bytes, and 1 MiB when it is compiled");
/// The cost of parsing one byte of a pattern: two may name a class with hundreds of ranges.
const PARSING_COST: usize = 256;
/// The cost of adding the other case to a class, which may have a million characters.
const FOLDING_COST: usize = 1 << 18;
/// States that advance by one byte for one unit. Few states of a class are active at a time.
const UNIT_STATES: usize = 4;

type Matcher = Box<(PikeVM, Cache)>;

/// The patterns that one path has compiled. An invalid one has no matcher.
#[derive(Default)]
pub(super) struct Patterns<'a>(BTreeMap<&'a [u8], Option<Matcher>>);

impl<'a> Patterns<'a> {
    /// Whether a part of the text matches; `None` if the pattern is invalid.
    pub(super) fn matches(
        &mut self,
        budget: &Budget,
        pattern: &'a [u8],
        text: &[u8],
    ) -> Result<Option<bool>> {
        budget.spend_bytes(pattern.len())?;
        let compiled = match self.0.entry(pattern) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(compile(budget, pattern)?),
        };
        let Some((matcher, cache)) = compiled.as_deref_mut() else {
            return Ok(None);
        };
        budget.spend(
            matcher
                .get_nfa()
                .states()
                .len()
                .saturating_mul(text.len() + 1)
                / UNIT_STATES,
        )?;
        Ok(Some(matcher.is_match(cache, text)))
    }
}

/// An upper bound of the classes, and of the operations on them, that ignore case.
fn folded_classes(pattern: &[u8]) -> usize {
    let has_flag = |rest: &[u8]| {
        rest.iter()
            .take_while(|it| b"imsRUux".contains(it))
            .any(|&it| it == b'i')
    };
    let ignores_case = pattern.split(|&it| it == b'?').skip(1).any(has_flag);
    let is_class = |it: &&[u8]| matches!(*it, [b'[', _] | br"\p" | br"\P" | b"&&" | b"--" | b"~~");
    usize::from(ignores_case) * pattern.windows(2).filter(is_class).count()
}

fn compile(budget: &Budget, pattern: &[u8]) -> Result<Option<Matcher>> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(TOO_LARGE);
    }
    budget.spend(pattern.len() * PARSING_COST + folded_classes(pattern) * FOLDING_COST)?;
    let config = Config::new()
        .nfa_size_limit(Some(COMPILED_BYTES_MAX))
        .which_captures(WhichCaptures::Implicit);
    match PikeVM::builder()
        .thompson(config)
        .build(&String::from_utf8_lossy(pattern))
    {
        Ok(matcher) => {
            budget.spend(matcher.get_nfa().memory_usage())?;
            let cache = matcher.create_cache();
            Ok(Some(Box::new((matcher, cache))))
        }
        Err(error) if error.size_limit().is_some() => Err(TOO_LARGE),
        Err(_) => Ok(None),
    }
}
