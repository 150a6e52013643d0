//! The leaves of a query besides its [words](super::terms): tags, ranges and vectors. [`grammar`](super::grammar)
//! combines them.

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::error::{Error, Result, at_most, shown};
use super::lexer::{Class, Token, Tokens};
use super::limits::{PATTERN_BYTES_MAX, REQUEST_BYTES_MAX, ROWS_MAX};
use super::options::Options;
use super::pattern::Pattern;
use super::query::{Kind, Node, Probe};
use super::schema::{Flag, Mask};
use super::text::unescaped;
use super::words::number;

pub(super) const NO_EMPTY: &str =
    "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";

pub(super) struct Parser<'a, 'o> {
    pub(super) tokens: Tokens<'a>,
    pub(super) options: &'o Options<'a>,
    /// Whether the query has dialect 1.
    pub(super) is_legacy: bool,
    /// The bytes of the values so far, with each use of a parameter.
    pub(super) bytes: usize,
    /// The terms of phrases and of synonyms so far.
    pub(super) added_terms: usize,
    /// The words of split parameters so far.
    pub(super) split_words: usize,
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

pub(super) fn letters(text: &[u8]) -> Result<Vec<char>> {
    at_most("The length of a pattern", text.len(), PATTERN_BYTES_MAX)?;
    Ok(String::from_utf8_lossy(text).chars().collect())
}

pub(super) fn pattern(token: Token<'_>, text: Vec<u8>) -> Result<Pattern> {
    Ok(match token.stars {
        _ if token.class == Class::Wildcards => Pattern::Wildcards(letters(&text)?),
        [false, false] => Pattern::Exact(text),
        [false, true] => Pattern::Prefix(text),
        [true, false] => Pattern::Suffix(text),
        [true, true] => Pattern::Infix(text),
    })
}

impl<'a> Parser<'a, '_> {
    /// The text of a token, or the value of its parameter.
    pub(super) fn raw(&mut self, token: Token<'a>) -> Result<&'a [u8]> {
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
