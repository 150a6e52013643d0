//! The leaves of a query: words, tags, ranges and vectors. [`grammar`](super::grammar) combines them.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::error::{Error, Result, at_most, shown};
use super::lexer::{Class, Token, Tokens};
use super::limits::{PATTERN_BYTES_MAX, REQUEST_BYTES_MAX, ROWS_MAX, TOKENS_MAX};
use super::options::Options;
use super::pattern::Pattern;
use super::query::{Closeness, Kind, Node, Probe};
use super::schema::{Flag, Mask};
use super::text::{self, lower, unescaped};
use super::words::number;

const NO_EMPTY: &str =
    "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";
const EDITS_MAX: usize = 3;

pub(super) struct Parser<'a, 'o> {
    pub(super) tokens: Tokens<'a>,
    pub(super) options: &'o Options<'a>,
    /// Whether the query has dialect 1.
    pub(super) is_legacy: bool,
    /// The bytes of the values so far, with each use of a parameter.
    pub(super) bytes: usize,
    /// The words in phrases so far.
    pub(super) phrase_words: usize,
}

/// A bound such as `5`, `(5` or `-inf`.
pub(super) fn bound(text: &[u8]) -> Result<Bound<f64>> {
    let bound = text
        .strip_prefix(b"(")
        .map_or(number(text).map(Included), |it| number(it).map(Excluded));
    bound.ok_or_else(|| {
        Error::new(
            "NUMERIC_VALUE_INVALID",
            format_args!("Invalid numeric value ({})", shown(text)),
        )
    })
}

fn letters(text: &[u8]) -> Result<Vec<char>> {
    at_most("The length of a pattern", text.len(), PATTERN_BYTES_MAX)?;
    Ok(String::from_utf8_lossy(text).chars().collect())
}

fn pattern(token: Token<'_>, text: Vec<u8>) -> Result<Pattern> {
    Ok(match token.stars {
        _ if token.class == Class::Wildcards => Pattern::Wildcards(letters(&text)?),
        [false, false] => Pattern::Exact(text),
        [false, true] => Pattern::Prefix(text),
        [true, false] => Pattern::Suffix(text),
        [true, true] => Pattern::Infix(text),
    })
}

fn term(fields: Mask, pattern: Pattern) -> Node {
    Kind::Term {
        tags: None,
        fields,
        pattern,
    }
    .into()
}

impl<'a> Parser<'a, '_> {
    /// The text of a token, or the value of its parameter.
    fn raw(&mut self, token: Token<'a>) -> Result<&'a [u8]> {
        let text = match (token.class, token.text) {
            (Class::Parameter, name) | (Class::Wildcards, [b'$', name @ ..]) => {
                self.options.parameter(name)?
            }
            (Class::Field | Class::Sign | Class::End, _) => return Err(token.unexpected()),
            (_, text) => text,
        };
        self.bytes = at_most(
            "The length of a query with its parameters",
            self.bytes + text.len(),
            REQUEST_BYTES_MAX,
        )?;
        Ok(text)
    }

    pub(super) fn value(&mut self) -> Result<Vec<u8>> {
        let token = self.tokens.take();
        if token.is_value() {
            self.raw(token).map(unescaped)
        } else {
            Err(token.unexpected())
        }
    }

    fn bound(&mut self) -> Result<Bound<f64>> {
        let (is_excluded, sign) = (
            self.tokens.has("("),
            if self.tokens.has("-") { -1.0 } else { 1.0 },
        );
        let token = self.tokens.peek(0);
        match bound(&self.value()?).map(|it| it.map(|value| sign * value)) {
            Ok(Included(value)) if is_excluded => Ok(Excluded(value)),
            Err(_) if token.class != Class::Parameter => Err(token.unexpected()),
            bound => bound,
        }
    }

    fn number(&mut self) -> Result<f64> {
        match (self.tokens.peek(0), self.bound()?) {
            (_, Included(value)) => Ok(value),
            (token, _) => Err(token.unexpected()),
        }
    }

    /// The position of a field that must have this type.
    fn typed(&self, token: Token<'_>, kind: &str) -> Result<usize> {
        match self.options.definition.field(&unescaped(token.text)) {
            Some((at, field)) if field.kind.name() == kind => Ok(at),
            Some(_) => Err(token.error(&format!("Expected a {kind} field"))),
            None => Err(token.error("Unknown field")),
        }
    }

    /// The same; `None` if it matches nothing. In dialect 1, a wrong field is no error.
    pub(super) fn indexed(&self, token: Token<'_>, kind: &str) -> Result<Option<usize>> {
        match self.typed(token, kind) {
            Err(_) if self.is_legacy => Ok(None),
            at => Ok(Some(at?).filter(|&at| !self.options.definition.fields[at].is(Flag::NoIndex))),
        }
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        self.options.drops_stop_words && self.options.definition.stop_words.contains(word)
    }

    /// A word, a phrase or a pattern in some text fields; `None` for a stop word.
    pub(super) fn text(&mut self, fields: Mask) -> Result<Option<Node>> {
        if let edits @ 1.. = (0..EDITS_MAX).take_while(|_| self.tokens.has("%")).count() {
            let word = letters(&lower(&self.value()?))?;
            (0..edits).try_for_each(|_| self.tokens.expect("%"))?;
            return Ok(Some(term(fields, Pattern::Fuzzy(word, edits))));
        }
        let (token, definition) = (self.tokens.take(), self.options.definition);
        let word = lower(&unescaped(self.raw(token)?));
        Ok(Some(match token.class {
            _ if !token.is_value() => term(fields, pattern(token, word)?),
            _ if word.is_empty()
                && fields != Mask::MAX
                && fields & definition.mask(|it| it.is(Flag::Empty)) == 0 =>
            {
                return Err(Error::syntax(NO_EMPTY));
            }
            Class::Quoted if !word.is_empty() => self.phrase(fields, token.text)?,
            Class::Word if self.is_stop_word(&word) => return Ok(None),
            _ => self.stemmed(fields, word),
        }))
    }

    /// A word, the words with its stem, and that stem.
    fn stemmed(&self, fields: Mask, word: Vec<u8>) -> Node {
        let stemmed = match fields {
            Mask::MAX => fields,
            _ => fields & self.options.definition.mask(|it| !it.is(Flag::NoStem)),
        };
        let Some(language) = self.options.language.filter(|_| stemmed != 0) else {
            return term(fields, Pattern::Exact(word));
        };
        let stem = text::stem(language, &word);
        let bare = (stem[1..] != word).then(|| (stemmed, stem[1..].to_vec()));
        let all = [(fields, word), (stemmed, stem)].into_iter().chain(bare);
        Kind::Or(
            all.map(|(fields, text)| term(fields, Pattern::Exact(text)))
                .collect(),
        )
        .into()
    }

    fn phrase(&mut self, fields: Mask, text: &[u8]) -> Result<Node> {
        let mut words = Vec::new();
        text::each_word(text, |word| {
            if !self.is_stop_word(word) && words.len() <= TOKENS_MAX {
                words.push(term(fields, Pattern::Exact(word.to_vec())));
            }
        });
        self.phrase_words = at_most(
            "The number of words in phrases",
            self.phrase_words + words.len(),
            TOKENS_MAX,
        )?;
        let closeness = Closeness {
            slop: Some(0),
            is_ordered: true,
        };
        Ok(Node::joined(words, |all| Kind::And(all, closeness)).unwrap_or_else(Node::nothing))
    }

    /// The tags after `{`.
    pub(super) fn tags(&mut self, field: Token<'_>) -> Result<Node> {
        let (tags, mut all) = (self.indexed(field, "TAG")?, Vec::new());
        loop {
            let token = self.tokens.take();
            let mut text = unescaped(self.raw(token)?);
            while token.is_value() && self.tokens.peek(0).is_value() {
                text.push(b' ');
                text.extend(self.value()?);
            }
            if let Some(field) = tags.map(|at| &self.options.definition.fields[at]) {
                if text.is_empty() && !field.is(Flag::Empty) {
                    return Err(Error::syntax(NO_EMPTY));
                }
                let pattern = pattern(token, field.tag(&text))?;
                all.push(
                    Kind::Term {
                        tags,
                        fields: Mask::MAX,
                        pattern,
                    }
                    .into(),
                );
            }
            if !self.tokens.has("|") {
                self.tokens.expect("}")?;
                return Ok(Node::joined(all, Kind::Or).unwrap_or_else(Node::nothing));
            }
        }
    }

    /// A range of numbers, places or vectors after `[`.
    pub(super) fn range(&mut self, field: Token<'_>) -> Result<Node> {
        let node = if self.tokens.has_keyword("VECTOR_RANGE") {
            let (token, radius, mut probe) =
                (self.tokens.peek(0), self.number()?, self.probe(field)?);
            probe.radius = Some(radius)
                .filter(|&it| it >= 0.0)
                .ok_or_else(|| token.error("Negative radius"))?;
            Some(Kind::Similar(Box::new(probe)).into())
        } else {
            let low = self.bound()?;
            let high = if self.tokens.peek(0).is("]") {
                low
            } else {
                self.bound()?
            };
            match (low, high) {
                (Included(longitude), Included(latitude)) if !self.tokens.peek(0).is("]") => {
                    let (circle, unit) = ([longitude, latitude, self.number()?], self.value()?);
                    self.indexed(field, "GEO")?
                        .map(|at| Node::near(at, circle, &unit))
                        .transpose()?
                }
                bounds => self
                    .indexed(field, "NUMERIC")?
                    .map(|at| Kind::Range(at, bounds).into()),
            }
        };
        self.tokens
            .expect("]")
            .and(Ok(node.unwrap_or_else(Node::nothing)))
    }

    /// The number after a field and a sign such as `<=`.
    pub(super) fn comparison(&mut self, field: Token<'_>, sign: &str) -> Result<Node> {
        let value = self.number()?;
        let bounds = match sign {
            "<" => (Unbounded, Excluded(value)),
            "<=" => (Unbounded, Included(value)),
            ">" => (Excluded(value), Unbounded),
            ">=" => (Included(value), Unbounded),
            _ => (Included(value), Included(value)),
        };
        let range = self
            .indexed(field, "NUMERIC")?
            .map_or_else(Node::nothing, |at| Kind::Range(at, bounds).into());
        Ok(if sign == "!=" {
            Kind::Not(Box::new(range)).into()
        } else {
            range
        })
    }

    /// The argument of `ismissing`.
    pub(super) fn missing(&mut self) -> Result<Node> {
        self.tokens.expect("(")?;
        let token = self.tokens.of_class(Class::Field)?;
        self.tokens.expect(")")?;
        match self.options.definition.field(&unescaped(token.text)) {
            Some((at, field)) if field.is(Flag::Missing) => Ok(Kind::Missing(at).into()),
            Some(_) => {
                Err(token.error("'ismissing' requires defining the field with 'INDEXMISSING'"))
            }
            None => Err(token.error("Unknown field")),
        }
    }

    fn probe(&mut self, field: Token<'_>) -> Result<Probe> {
        let token = self.tokens.of_class(Class::Parameter)?;
        Probe::new(
            self.options.definition,
            self.typed(field, "VECTOR")?,
            self.raw(token)?,
        )
    }

    /// `[KNN …]`.
    pub(super) fn nearest(&mut self) -> Result<(usize, Probe)> {
        self.tokens.expect("[")?;
        if !self.tokens.has_keyword("KNN") {
            return Err(self
                .tokens
                .peek(0)
                .error("Syntax error: Expecting Vector Similarity command"));
        }
        let token = self.tokens.peek(0);
        let count = at_most(
            "KNN",
            number(&self.value()?).ok_or_else(|| token.unexpected())?,
            ROWS_MAX,
        )?;
        let field = self.tokens.of_class(Class::Field)?;
        let mut probe = self.probe(field)?;
        probe.name = Some([b"__", &unescaped(field.text)[..], b"_score"].concat());
        while !self.tokens.has("]") {
            match self.tokens.has_keyword("AS") {
                true => probe.name = Some(self.value()?),
                false => probe
                    .hints
                    .set(self.tokens.of_class(Class::Word)?.text, &self.value()?)?,
            }
        }
        Ok((count, probe))
    }
}
