//! FT.SPELLCHECK: for each word of a query that no document has, the similar words that some have.

use std::collections::{BTreeMap, BTreeSet};

use super::error::{Error, Result, shown};
use super::grammar;
use super::limits::PATTERN_BYTES_MAX;
use super::options::Options;
use super::part::Part;
use super::pattern::Pattern;
use super::query::Kind;
use super::ranking::Search;
use super::results::{bulk, map};
use super::schema::Mask;
use super::synonyms::Set;
use super::words::{Words, keyword};
use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded};
use crate::json::answer::Answer::{self, Array, Double, Map, Simple};

const EDITS_MAX: usize = 4;
/// About the bytes of a suggestion in its map and in the reply, besides its text.
const SUGGESTION_BYTES: usize = 256;

/// Its arguments, besides the [`Options`].
pub(super) struct Spelling<'a> {
    query: &'a [u8],
    edits: usize,
    /// The dictionaries with further suggestions.
    included: Vec<&'a [u8]>,
    /// Those with words that are right.
    excluded: Vec<&'a [u8]>,
}

/// A word of the query.
struct Word<'q> {
    term: &'q [u8],
    fields: Mask,
    /// `None` if it is too long to have suggestions.
    similar: Option<Pattern>,
}

/// What the documents of some shards have, for the words by their positions.
#[derive(Default)]
struct Findings {
    documents: u64,
    known: BTreeSet<usize>,
    /// With the number of their documents.
    suggestions: BTreeMap<(usize, Key), usize>,
}
encoded!(struct Findings { documents, known, suggestions });

impl Findings {
    fn add(&mut self, suggestion: (usize, Key), documents: usize) {
        let sum = self.suggestions.entry(suggestion).or_default();
        *sum = sum.saturating_add(documents);
    }

    fn merge(&mut self, other: Findings) -> Result<()> {
        self.documents = self.documents.saturating_add(other.documents);
        self.known.extend(other.known);
        (other.suggestions.into_iter()).for_each(|it| self.add(it.0, it.1));
        Ok(())
    }

    fn of(search: Search<'_>, words: &[Word<'_>]) -> Result<Findings> {
        let mut own = Findings {
            documents: search.parts.iter().map(|it| it.indexed.0).sum(),
            ..Findings::default()
        };
        for (at, word) in words.iter().enumerate() {
            search.allowance.check(0)?;
            let has_word = |part: &Part| {
                let term = part.segment.text.terms.find(word.term);
                term.is_some_and(|it| part.living(part.segment.text.docs.get(it)) > 0)
            };
            if search.parts.iter().any(has_word) {
                own.known.insert(at);
                continue;
            }
            for (part, similar) in search.parts.iter().zip(word.similar.iter().cycle()) {
                let text = &part.segment.text;
                for term in similar.find(&text.terms, search.allowance)? {
                    let (count, term) = (documents(part, term, word.fields), text.terms.get(term));
                    if count > 0 && !term.is_empty() {
                        search.allowance.keep(SUGGESTION_BYTES + term.len())?;
                        own.add((at, term.into()), count);
                    }
                }
            }
        }
        Ok(own)
    }
}

/// The number of the living documents that have a term in some fields.
fn documents(part: &Part, term: usize, fields: Mask) -> usize {
    let mut postings = part.segment.text.postings(term);
    let docs = postings.docs.iter().enumerate();
    docs.filter(|&(at, &doc)| !part.dead.contains(doc) && postings.frequency(at, fields).is_some())
        .count()
}

impl<'a> Spelling<'a> {
    pub(super) fn parse(options: &mut Options<'a>, mut words: Words<'a>) -> Result<Spelling<'a>> {
        let mut own = Spelling {
            query: words.word("FT.SPELLCHECK")?,
            edits: 1,
            included: Vec::new(),
            excluded: Vec::new(),
        };
        options.language = None;
        while let Some(word) = words.take() {
            match keyword(word).as_str() {
                option @ "DISTANCE" => own.edits = words.within(option, 1..=EDITS_MAX)?,
                option @ "TERMS" => match words.one_of(option, &["INCLUDE", "EXCLUDE"])? {
                    "INCLUDE" => own.included.push(words.word(option)?),
                    _ => own.excluded.push(words.word(option)?),
                },
                "DIALECT" | "PARAMS" | "TIMEOUT" | "ALLOWPARTIAL" => {
                    options.parse(word, &mut words)?;
                }
                _ => return Err(Error::unknown(word)),
            }
        }
        Ok(own)
    }

    /// The names of its dictionaries.
    pub(super) fn dictionaries(&self) -> impl Iterator<Item = &'a [u8]> {
        self.included.iter().chain(&self.excluded).copied()
    }

    pub(super) fn run(&self, search: Search<'a>) -> Result<Answer> {
        let (options, mut seen) = (search.options, BTreeSet::new());
        let query = grammar::parse(self.query, options)?;
        let words = query.root.walk().filter_map(|node| match &node.kind {
            &Kind::Term {
                tags: None,
                fields,
                pattern: Pattern::Exact(ref term),
            } if !term.is_empty() && seen.insert(term) => {
                let letters = || String::from_utf8_lossy(term).chars().collect();
                let is_short = term.len() <= PATTERN_BYTES_MAX;
                let similar = is_short.then(|| Pattern::Fuzzy(letters(), self.edits));
                Some(Word {
                    term,
                    fields,
                    similar,
                })
            }
            _ => None,
        });
        let words = Vec::from_iter(words);
        let own = Findings::of(search, &words)?;
        let mut all = search.exchange.collect(own, Findings::merge)?;
        self.consult(search, &words, &mut all)?;
        Ok(reply(&words, &all, options.is_resp3))
    }

    /// Adds what the dictionaries have. Only the coordinator has them.
    fn consult(&self, search: Search<'_>, words: &[Word<'_>], all: &mut Findings) -> Result<()> {
        let (options, allowance) = (search.options, search.allowance);
        let tokenizer = options.definition.tokenizer;
        let open = |names: &[&[u8]]| -> Result<Vec<&Set>> {
            let sets = names.iter().map(|name| {
                let error = || Error(format!("Dict does not exist: {}", shown(name)).into());
                options.dictionaries.get(name).ok_or_else(error)
            });
            sets.collect()
        };
        let (included, excluded) = (open(&self.included)?, open(&self.excluded)?);
        let positions = BTreeMap::from_iter(words.iter().map(|it| it.term).zip(0..));
        for entry in excluded.into_iter().flatten() {
            allowance.check(0)?;
            all.known.extend(positions.get(&tokenizer.fold(entry)[..]));
        }
        let unknown = Vec::from_iter((0..words.len()).filter(|it| !all.known.contains(it)));
        for entry in included.into_iter().flatten() {
            allowance.check(0)?;
            let term = tokenizer.fold(entry);
            for &at in &unknown {
                allowance.check(0)?;
                if (words[at].similar.as_ref()).is_some_and(|it| it.matches(&term))
                    && !all.suggestions.contains_key(&(at, term[..].into()))
                {
                    allowance.keep(SUGGESTION_BYTES + entry.len())?;
                    all.add((at, entry[..].into()), 0);
                }
            }
        }
        Ok(())
    }
}

/// The unknown words, each with its suggestions. The score of one is the share of the documents that have it.
fn reply(words: &[Word<'_>], all: &Findings, is_resp3: bool) -> Answer {
    let unknown = (0..words.len()).filter(|it| !all.known.contains(it));
    let entries = unknown.map(|at| {
        let range = (at, Key::default())..(at + 1, Key::default());
        let mut own = Vec::from_iter(all.suggestions.range(range));
        own.sort_by_key(|it| std::cmp::Reverse(it.1));
        let suggestions = own.into_iter().map(|((_, term), &count)| {
            let score = Double(count as f64 / all.documents.max(1) as f64);
            match is_resp3 {
                true => Map(vec![bulk(term), score]),
                false => Array(vec![score, bulk(term)]),
            }
        });
        (bulk(words[at].term), Array(suggestions.collect()))
    });
    match is_resp3 {
        true => map([("results", Map(entries.flat_map(<[_; 2]>::from).collect()))]),
        false => Array(Vec::from_iter(
            entries.map(|(word, list)| Array(vec![Simple("TERM"), word, list])),
        )),
    }
}
