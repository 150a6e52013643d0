//! `HIGHLIGHT` and `SUMMARIZE`. The texts of the reply are read again, so the index needs no offsets.

use std::collections::BTreeSet;
use std::ops::Range;

use frostem::Algorithm;

use super::cell::Cell;
use super::definition::Definition;
use super::document::Form;
use super::error::{Result, at_most};
use super::limits::{Allowance, FIELDS_MAX, PATTERN_BYTES_MAX};
use super::loading::bare;
use super::pattern::Pattern;
use super::query::{Closeness, Kind, Node};
use super::text::{self, STEMMED_BYTES};
use super::words::Words;
use crate::json::answer::Answer;
use crate::json::print;

/// The bytes that count as a word of the context, as in Redis.
const WORD_BYTES: usize = 6;
/// The greatest distance between two matches of a fragment, in words without the stop words.
const DISTANCE_MAX: usize = 8;
/// The words between two checks of the allowance.
const CHECKED_WORDS: usize = 64;

/// The arguments of `SUMMARIZE`.
#[derive(Clone, Copy)]
struct Summary<'a> {
    fragments: usize,
    /// The words of a fragment besides its matches.
    context: usize,
    separator: &'a [u8],
}

/// What happens to the text of a column.
#[derive(Clone, Copy, Default)]
pub(super) struct Style<'a> {
    /// The texts before and after a match.
    tags: Option<[&'a [u8]; 2]>,
    summary: Option<Summary<'a>>,
}

/// The styles of a request, each with its fields. One without any is for all `TEXT` fields.
#[derive(Default)]
pub(super) struct Styles<'a>(Vec<(Vec<&'a [u8]>, Style<'a>)>);

impl<'a> Styles<'a> {
    /// Parses the arguments of `HIGHLIGHT` or `SUMMARIZE`.
    pub(super) fn parse(&mut self, option: &str, words: &mut Words<'a>) -> Result<()> {
        let fields = words.has("FIELDS").then(|| words.counted(option));
        let fields = fields.transpose()?.map_or(&[][..], |it| it.0);
        let mut style = Style::default();
        if option == "HIGHLIGHT" {
            let tags = style.tags.insert([b"<b>", b"</b>"]);
            while let Some(open) = words.after("TAGS")? {
                *tags = [open, words.word("TAGS")?];
            }
        } else {
            style.summary = Some(Summary::parse(words)?);
        }
        self.0
            .push((fields.iter().map(|it| bare(it)).collect(), style));
        let count = self.0.iter().map(|it| it.0.len().max(1)).sum();
        at_most("The number of marked fields", count, 2 * FIELDS_MAX).map(drop)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The fields that it names.
    pub(super) fn names(&self) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter().flat_map(|it| &it.0).copied()
    }

    /// The style of a column with these names. One that names it precedes one for all fields.
    pub(super) fn of(&self, names: &[&[u8]], is_text: bool) -> Option<Style<'a>> {
        let general = self.0.iter().filter(|it| is_text && it.0.is_empty());
        let own = (self.0.iter()).filter(|it| it.0.iter().any(|it| names.contains(it)));
        let styles = general.chain(own).map(|it| it.1);
        styles.reduce(|earlier, later| Style {
            tags: later.tags.or(earlier.tags),
            summary: later.summary.or(earlier.summary),
        })
    }
}

impl<'a> Summary<'a> {
    fn parse(words: &mut Words<'a>) -> Result<Summary<'a>> {
        let mut own = Summary {
            fragments: 3,
            context: 20,
            separator: b"... ",
        };
        loop {
            if words.has("FRAGS") {
                own.fragments = words.number::<u16>("FRAGS")?.into();
            } else if words.has("LEN") {
                own.context = words.number::<u32>("LEN")? as usize;
            } else if let Some(separator) = words.after("SEPARATOR")? {
                own.separator = separator;
            } else {
                return Ok(own);
            }
        }
    }
}

/// A word of a text.
struct Word {
    place: Range<usize>,
    /// The number of the words up to it, without the stop words.
    position: usize,
    /// False for a stop word.
    is_indexed: bool,
    /// If it matches: the number of the query's term.
    term: Option<usize>,
    /// If a phrase of the query begins with it: the position of the last word of that phrase.
    phrase_end: Option<usize>,
}

/// For each word of a phrase, the patterns that it may match. The first one is the word of the query.
type Phrase<'q> = Vec<Vec<&'q Pattern>>;

/// The words of a phrase that a text has had so far.
struct PartialPhrase {
    /// The number of the phrase.
    phrase: usize,
    /// The index of its first word among those of the text.
    first: usize,
    len: usize,
}

/// The phrase of a node, if it is one.
fn phrase_of(node: &Node) -> Option<Phrase<'_>> {
    let Kind::And(words, Closeness::PHRASE) = &node.kind else {
        return None;
    };
    let mut phrase = Phrase::new();
    for word in words {
        let mut patterns = Vec::new();
        for node in word.walk() {
            match &node.kind {
                Kind::Term {
                    tags: None,
                    pattern,
                    ..
                } => patterns.push(pattern),
                Kind::Or(all) if !all.is_empty() => {}
                _ => return None,
            }
        }
        phrase.push(patterns);
    }
    Some(phrase)
}

/// Finds the words that a query searches for.
pub(super) struct Marker<'q> {
    definition: &'q Definition,
    allowance: &'q Allowance<'q>,
    /// Sorted.
    exact: Vec<&'q [u8]>,
    patterns: Vec<&'q Pattern>,
    phrases: Vec<Phrase<'q>>,
    has_stems: bool,
}

impl<'q> Marker<'q> {
    pub(super) fn new(
        definition: &'q Definition,
        root: &'q Node,
        allowance: &'q Allowance<'q>,
    ) -> Marker<'q> {
        let (mut exact, mut patterns, mut phrases) = (BTreeSet::new(), Vec::new(), Vec::new());
        let mut has_stems = false;
        let mut stack = vec![root];
        while let Some(node) = stack.pop() {
            if let Some(phrase) = phrase_of(node) {
                // As in Redis, the words of a phrase are also marked elsewhere. The letters of a Chinese word are not.
                let words = node.children().iter().zip(&phrase);
                let whole =
                    words.filter(|it| !definition.tokenizer.is_single_letter(it.1[0].text()));
                stack.extend(whole.map(|it| it.0));
                phrases.push(phrase);
                continue;
            }
            match &node.kind {
                Kind::Not(_) | Kind::Term { tags: Some(_), .. } => {}
                Kind::Term { pattern, .. } => {
                    has_stems |= pattern.is_stem();
                    match pattern {
                        Pattern::Exact(term) => _ = exact.insert(&term[..]),
                        _ => patterns.push(pattern),
                    }
                }
                _ => stack.extend(node.children()),
            }
        }
        Marker {
            definition,
            allowance,
            exact: exact.into_iter().collect(),
            patterns,
            phrases,
            has_stems,
        }
    }

    /// Whether a pattern matches a word or its stem.
    fn matches(&self, pattern: &Pattern, word: &[u8], stem: Option<&[u8]>) -> bool {
        // One test of a long word may take long. The caller reports the end of the allowance.
        let may_go_on = word.len() <= PATTERN_BYTES_MAX || self.allowance.check(0).is_ok();
        may_go_on && (pattern.matches(word) || stem.is_some_and(|it| pattern.matches(it)))
    }

    /// The number of the term that matches a word.
    fn term(&self, word: &[u8], stem: Option<&[u8]>) -> Option<usize> {
        let find = |term: &[u8]| self.exact.binary_search(&term).ok();
        let of_pattern = || (self.patterns.iter()).position(|it| self.matches(it, word, stem));
        stem.and_then(find)
            .or_else(|| find(word))
            .or_else(|| Some(self.exact.len() + of_pattern()?))
    }

    /// Continues the phrases with the last of the `words`, and marks those that it completes.
    fn continue_phrases(
        &self,
        partial: &mut Vec<PartialPhrase>,
        words: &mut [Word],
        is_match: impl Fn(&Pattern) -> bool,
    ) {
        let last = words.len() - 1;
        partial.extend((0..self.phrases.len()).map(|phrase| PartialPhrase {
            phrase,
            first: last,
            len: 0,
        }));
        partial.retain_mut(|own| {
            let phrase = &self.phrases[own.phrase];
            if !phrase[own.len].iter().any(|it| is_match(it)) {
                return false;
            }
            own.len += 1;
            if own.len < phrase.len() {
                return true;
            }
            words[own.first].phrase_end = Some(words[last].position);
            let term = self.exact.len() + self.patterns.len() + own.phrase;
            for word in words[own.first..].iter_mut().filter(|it| it.is_indexed) {
                word.term = word.term.or(Some(term));
            }
            false
        });
    }

    /// The matches of a text. With `has_context`, or if the query has a phrase, also its other words.
    fn words(
        &self,
        text: &[u8],
        language: Option<Algorithm>,
        has_context: bool,
    ) -> Result<Vec<Word>> {
        let (mut all, mut position, mut count) = (Ok(Vec::new()), 0, 0_usize);
        let mut partial = Vec::new();
        let has_phrases = !self.phrases.is_empty();
        self.definition.tokenizer.each_word(text, |word, place| {
            let Ok(words) = &mut all else {
                return;
            };
            let is_indexed = !self.definition.stop_words.contains(word);
            let is_stemmed = is_indexed && self.has_stems && STEMMED_BYTES.contains(&word.len());
            let stem = (language.filter(|_| is_stemmed)).map(|it| text::stem(it, word));
            let stem = stem.as_deref();
            let term = is_indexed.then(|| self.term(word, stem)).flatten();
            position += usize::from(is_indexed);
            count += 1;
            if has_context || has_phrases || term.is_some() {
                words.push(Word {
                    place,
                    position,
                    is_indexed,
                    term,
                    phrase_end: None,
                });
            }
            if has_phrases && is_indexed {
                self.continue_phrases(&mut partial, words, |it| self.matches(it, word, stem));
            }
            let tests = self.patterns.len() + self.phrases.len() + partial.len();
            let bytes = size_of_val(&words[..]) + size_of_val(&partial[..]);
            if (count.is_multiple_of(CHECKED_WORDS) || tests > CHECKED_WORDS)
                && let Err(error) = self.allowance.check(3 * bytes)
            {
                all = Err(error);
            }
        });
        all
    }

    /// A text in a style. `language`: that of its stems.
    pub(super) fn apply(
        &self,
        text: &[u8],
        style: Style<'_>,
        language: Option<Algorithm>,
    ) -> Result<Vec<u8>> {
        let words = self.words(text, language, style.summary.is_some())?;
        let tags = style.tags.unwrap_or_default();
        let separator = style.summary.map_or(&[][..], |it| it.separator);
        let matches = words.iter().filter(|it| it.term.is_some()).count();
        let added = matches * (tags[0].len() + tags[1].len() + separator.len());
        self.allowance.check(2 * (text.len() + added))?;
        // A JSON value has many texts, which are all marked before it is counted.
        self.allowance.keep(added)?;
        let mut out = Vec::new();
        let Some(summary) = style.summary else {
            put_marked(
                (text, 0..text.len()),
                &words,
                tags,
                &mut out,
                Vec::extend_from_slice,
            );
            return Ok(out);
        };
        if matches == 0 {
            let end = WORD_BYTES * (summary.context * summary.fragments + 1);
            let last = words.iter().take_while(|it| it.place.end < end).last();
            let is_letter = |at: &usize| text.get(*at).is_some_and(|it| it & 0xC0 != 0x80);
            let cut = last.map(|it| it.place.end);
            let cut = cut
                .or_else(|| (0..end.min(text.len())).rfind(is_letter))
                .unwrap_or(0);
            put_squeezed(
                &mut out,
                &text[..if text.len() < end { text.len() } else { cut }],
            );
            return Ok(out);
        }
        for excerpt in excerpts(&words, summary) {
            let place = excerpt[0].place.start..excerpt[excerpt.len() - 1].place.end;
            put_marked((text, place), excerpt, tags, &mut out, put_squeezed);
            out.extend_from_slice(separator);
        }
        Ok(out)
    }
}

type Mark<'m> = &'m dyn Fn(&[u8]) -> Result<Vec<u8>>;

fn mark_strings(answer: &mut Answer, mark: Mark<'_>) -> Result<()> {
    match answer {
        Answer::Bulk(text) => *text = mark(text)?,
        Answer::Array(all) => all.iter_mut().try_for_each(|it| mark_strings(it, mark))?,
        Answer::Map(all) => {
            (all.iter_mut().skip(1).step_by(2)).try_for_each(|it| mark_strings(it, mark))?;
        }
        _ => {}
    }
    Ok(())
}

/// A marked value in the form of a reply. The matches of a path were loaded in [`Form::Expanded`].
pub(super) fn marked(value: Cell, form: Form, mark: Mark<'_>) -> Result<Cell> {
    let mut both = match value {
        Cell::Text(text) => return mark(&text).map(Cell::Text),
        Cell::Matches(both) => both,
        other => return Ok(other),
    };
    if let (Form::First, Answer::Array(all)) = (form, &mut both.1) {
        both.1 = std::mem::take(all)
            .into_iter()
            .next()
            .unwrap_or(Answer::Nil);
    }
    mark_strings(&mut both.1, mark)?;
    if form != Form::Expanded && !matches!(both.1, Answer::Bulk(_) | Answer::Nil) {
        both.1 = Answer::Bulk(json_text(&both.1));
    }
    Ok(Cell::Matches(both))
}

fn json_text(answer: &Answer) -> Vec<u8> {
    let joined = |all: Vec<Vec<u8>>, [open, close]: [u8; 2]| {
        [&[open], &all.join(&b',')[..], &[close]].concat()
    };
    let member = |pair: &[Answer]| Vec::from_iter(pair.iter().map(json_text)).join(&b':');
    match answer {
        Answer::Bulk(text) => print::quoted(text),
        Answer::Array(all) => joined(all.iter().map(json_text).collect(), *b"[]"),
        Answer::Map(all) => joined(all.chunks(2).map(member).collect(), *b"{}"),
        Answer::Integer(value) => value.to_string().into(),
        Answer::Double(value) => value.to_string().into(),
        _ => b"null".into(),
    }
}

/// Appends a part of a text, with tags around the matches among its words.
fn put_marked(
    (text, mut rest): (&[u8], Range<usize>),
    words: &[Word],
    [open, close]: [&[u8]; 2],
    out: &mut Vec<u8>,
    put: fn(&mut Vec<u8>, &[u8]),
) {
    for Word { place, .. } in words.iter().filter(|it| it.term.is_some()) {
        put(out, &text[rest.start..place.start]);
        for piece in [open, &text[place.clone()], close] {
            out.extend_from_slice(piece);
        }
        rest.start = place.end;
    }
    put(out, &text[rest]);
}

/// Appends a text with one blank in place of each run of white space.
fn put_squeezed(out: &mut Vec<u8>, text: &[u8]) {
    for run in text.chunk_by(|one, next| one.is_ascii_whitespace() == next.is_ascii_whitespace()) {
        out.extend_from_slice(if run[0].is_ascii_whitespace() {
            b" "
        } else {
            run
        });
    }
}

/// The number of the different phrases, and of the different terms, that the words of a fragment match.
fn rank(words: &[Word], fragment: &[usize]) -> (usize, usize) {
    let own = || fragment.iter().map(|&at| &words[at]);
    let end = words[fragment[fragment.len() - 1]].position;
    let phrases = own().filter(|word| word.phrase_end.is_some_and(|it| it <= end));
    let phrases = BTreeSet::from_iter(phrases.map(|it| it.term));
    let terms = BTreeSet::from_iter(own().map(|it| it.term));
    (phrases.len(), terms.len())
}

/// The fragments with the highest [`rank`] in their order, each with its context.
fn excerpts<'w>(words: &'w [Word], summary: Summary<'_>) -> Vec<&'w [Word]> {
    let matches = Vec::from_iter((0..words.len()).filter(|&at| words[at].term.is_some()));
    let are_near =
        |&one: &usize, &next: &usize| words[next].position - words[one].position <= DISTANCE_MAX;
    let mut fragments = Vec::new();
    for mut run in matches.chunk_by(are_near) {
        while let Some(&first) = run.first() {
            let limit = words[first].position + summary.context.max(DISTANCE_MAX);
            // A phrase that begins before the limit is not cut.
            let within = (run.iter().map(|&at| &words[at])).take_while(|it| it.position <= limit);
            let end = within
                .filter_map(|it| it.phrase_end)
                .fold(limit, usize::max);
            fragments.extend(run.split_off(..run.partition_point(|&at| words[at].position <= end)));
        }
    }
    fragments.sort_by_cached_key(|it| std::cmp::Reverse(rank(words, it)));
    fragments.truncate(summary.fragments);
    fragments.sort_by_key(|it| it[0]);
    let (mut all, mut taken) = (Vec::new(), 0);
    for (number, fragment) in fragments.iter().enumerate() {
        let (first, last) = (fragment[0], fragment[fragment.len() - 1]);
        let others = words[last].position - words[first].position + 1 - fragment.len();
        let bytes = summary.context.saturating_sub(others) / 2 * WORD_BYTES;
        let start = words.partition_point(|it| it.place.start + bytes <= words[first].place.start);
        let end = words.partition_point(|it| it.place.end <= words[last].place.end + bytes);
        let end = end.min(fragments.get(number + 1).map_or(words.len(), |it| it[0]));
        all.push(&words[start.clamp(taken, first)..end]);
        taken = end;
    }
    all
}
