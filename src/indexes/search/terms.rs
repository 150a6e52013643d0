//! The words of a query, with their stems and synonyms; its phrases and patterns.

use super::clauses::{NO_EMPTY, Parser, letters, pattern};
use super::error::{Error, Result, at_most};
use super::lexer::{Class, Token};
use super::limits::{SPLIT_WORDS_MAX, TOKENS_MAX};
use super::options::Expander;
use super::pattern::Pattern;
use super::query::{Closeness, Kind, Node};
use super::schema::{Flag, Mask};
use super::text::{self, unescaped};
use super::tokenizer::Tokenizer;
use super::words::keyword;

const EDITS_MAX: usize = 3;

/// The attribute `$words`: which words of a parameter a document needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Splitting {
    All,
    Any,
    /// All, while the user types the last one.
    Prefix,
}

impl Splitting {
    pub(super) fn named(name: &[u8]) -> Option<Splitting> {
        match keyword(name).as_str() {
            "ALL" => Some(Splitting::All),
            "ANY" => Some(Splitting::Any),
            "PREFIX" => Some(Splitting::Prefix),
            _ => None,
        }
    }
}

fn phrase(all: Vec<Node>) -> Option<Node> {
    Node::joined(all, |all| Kind::And(all, Closeness::PHRASE))
}

impl<'a> Parser<'a, '_> {
    fn term(&self, fields: Mask, pattern: Pattern) -> Node {
        let pattern = match self.options.ignores_accents {
            true => pattern.with_any_accents(),
            false => pattern,
        };
        Kind::Term {
            tags: None,
            fields,
            pattern,
        }
        .into()
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        self.options.drops_stop_words && self.options.definition.stop_words.contains(word)
    }

    fn count_added(&mut self, terms: usize) -> Result<()> {
        let what = "The number of words in phrases";
        self.added_terms = at_most(what, self.added_terms + terms, TOKENS_MAX)?;
        Ok(())
    }

    /// The terms of a text that pass a test, up to one more than the limit.
    fn terms(&self, text: &[u8], test: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        (self.options.definition.tokenizer).each_word(text, |word, _| {
            if all.len() <= TOKENS_MAX && test(word) {
                all.push(word.to_vec());
            }
        });
        all
    }

    /// The terms of a user's text, up to one more than the limit. Terms without a separator between them, such as the
    /// letters of a Chinese or Thai word, are in one run.
    fn runs(&self, text: &[u8]) -> Vec<Vec<Vec<u8>>> {
        let mut all: Vec<Vec<Vec<u8>>> = Vec::new();
        let (mut count, mut previous_end) = (0, 0);
        (self.options.definition.tokenizer).each_word(text, |word, place| {
            match all.last_mut() {
                _ if count > SPLIT_WORDS_MAX => return,
                Some(run) if place.start == previous_end => run.push(word.to_vec()),
                _ => all.push(vec![word.to_vec()]),
            }
            count += 1;
            previous_end = place.end;
        });
        all
    }

    /// A word, a phrase or a pattern in some text fields; `None` for a stop word.
    pub(super) fn text(&mut self, fields: Mask) -> Result<Option<Node>> {
        if let edits @ 1.. = (0..EDITS_MAX).take_while(|_| self.tokens.has("%")).count() {
            let word = letters(&self.options.definition.tokenizer.fold(&self.value()?))?;
            (0..edits).try_for_each(|_| self.tokens.expect("%"))?;
            return Ok(Some(self.term(fields, Pattern::Fuzzy(word, edits))));
        }
        let token = self.tokens.take();
        self.word(token, fields)
    }

    /// The same for a token that is taken.
    pub(super) fn word(&mut self, token: Token<'a>, fields: Mask) -> Result<Option<Node>> {
        let (definition, text) = (self.options.definition, unescaped(self.raw(token)?));
        let word = definition.tokenizer.fold(&text);
        Ok(Some(match token.class {
            Class::Quoted if token.is_value() && !word.is_empty() => {
                let all = self.terms(token.text, |it| !self.is_stop_word(it));
                phrase(self.exact(fields, all)?).unwrap_or_else(Node::nothing)
            }
            class
                if class != Class::Wildcards
                    && definition.tokenizer == Tokenizer::Unicode
                    && !text.is_empty() =>
            {
                return self.unicode_word(token, fields, &text);
            }
            _ if !token.is_value() => self.term(fields, pattern(token, word)?),
            _ if word.is_empty()
                && fields != Mask::MAX
                && fields & definition.mask(|it| it.is(Flag::Empty)) == 0 =>
            {
                return Err(Error::syntax(NO_EMPTY));
            }
            Class::Word if self.is_stop_word(&word) => return Ok(None),
            _ => self.expanded(fields, word)?,
        }))
    }

    fn exact(&mut self, fields: Mask, terms: Vec<Vec<u8>>) -> Result<Vec<Node>> {
        self.count_added(terms.len())?;
        let all = terms
            .into_iter()
            .map(|it| self.term(fields, Pattern::Exact(it)));
        Ok(all.collect())
    }

    /// A token may have several words, as `l’été` has. They are a phrase, and its stars belong to the outer ones.
    fn unicode_word(
        &mut self,
        token: Token<'_>,
        fields: Mask,
        text: &[u8],
    ) -> Result<Option<Node>> {
        let words = self.terms(text, |_| true);
        let (count, mut all) = (words.len(), Vec::new());
        self.count_added(count.saturating_sub(1))?;
        for (at, word) in words.into_iter().enumerate() {
            let mut own = token;
            own.stars = [token.stars[0] && at == 0, token.stars[1] && at + 1 == count];
            match own.is_value() {
                true if self.is_stop_word(&word) => {}
                true => all.push(self.expanded(fields, word)?),
                false => all.push(self.term(fields, pattern(own, word)?)),
            }
        }
        // A user's text must not remove its condition from the query.
        Ok(phrase(all).or_else(|| (token.class == Class::Parameter).then(Node::nothing)))
    }

    /// The words of a parameter. No character has a meaning in it, and without a word it matches nothing.
    pub(super) fn split(
        &mut self,
        token: Token<'a>,
        fields: Mask,
        splitting: Splitting,
    ) -> Result<Node> {
        let text = self.raw(token)?;
        let runs = self.runs(text);
        let mut words_left: usize = runs.iter().map(Vec::len).sum();
        let count = self.split_words + words_left;
        self.split_words = at_most("The number of words in parameters", count, SPLIT_WORDS_MAX)?;
        let is_typing = splitting == Splitting::Prefix && !text.ends_with(b" ");
        let has_only_stop_words = runs.iter().flatten().all(|it| self.is_stop_word(it));
        let mut all = Vec::new();
        for run in runs {
            let mut parts = Vec::new();
            for word in run {
                words_left -= 1;
                let is_indexed = !self.is_stop_word(&word);
                let mut ways = Vec::new();
                if is_indexed {
                    ways.push(self.expanded(fields, word.clone())?);
                }
                // Beside other words, a stop word is probably complete.
                if is_typing && words_left == 0 && (is_indexed || has_only_stop_words) {
                    ways.push(self.term(fields, Pattern::Prefix(word)));
                }
                parts.extend(Node::joined(ways, Kind::Or));
            }
            all.extend(phrase(parts));
        }
        let node = Node::joined(all, |all| match splitting {
            Splitting::Any => Kind::Or(all),
            Splitting::All | Splitting::Prefix => Kind::And(all, self.options.closeness),
        });
        Ok(node.unwrap_or_else(Node::nothing))
    }

    /// A word, its synonyms, the words with its stem, and that stem.
    fn expanded(&mut self, fields: Mask, word: Vec<u8>) -> Result<Node> {
        let (definition, Some(language)) = (self.options.definition, self.options.language) else {
            return Ok(self.term(fields, Pattern::Exact(word)));
        };
        let expander = self.options.expander;
        let groups = (definition.synonyms.of(&word)).filter(|_| expander != Expander::Stems);
        let mut all = Vec::from_iter(groups.map(|it| self.term(fields, Pattern::Synonyms(it))));
        self.count_added(all.len())?;
        let stemmed = match fields {
            Mask::MAX => fields,
            _ => fields & definition.mask(|it| !it.is(Flag::NoStem)),
        };
        if stemmed != 0 && expander != Expander::Synonyms {
            let stem = text::stem(language, &word);
            let bare = (stem[1..] != word).then(|| stem[1..].to_vec());
            let stems = [stem].into_iter().chain(bare);
            all.extend(stems.map(|it| self.term(stemmed, Pattern::Exact(it))));
        }
        all.insert(0, self.term(fields, Pattern::Exact(word)));
        Ok(Node::joined(all, Kind::Or).expect("it has the word"))
    }
}
