//! The tokens of a query. As in Redis, punctuation that forms no token separates like a blank.

use super::error::{Error, Result, at_most, shown};
use super::limits::TOKENS_MAX;
use super::text::is_escapable;

const SIGNS: [&str; 15] = [
    "=>", "|", "(", ")", "{", "}", "[", "]", ":", ";", "-", "~", "*", "%", "\"",
];
/// These are signs only after a field.
pub(super) const COMPARISONS: [&str; 6] = ["==", "!=", "<=", ">=", "<", ">"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Word,
    Number,
    /// `$name`.
    Parameter,
    Quoted,
    /// `w'pattern'`.
    Wildcards,
    /// `@name`.
    Field,
    Sign,
    End,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) class: Class,
    /// With its escapes, and without quotes, stars, `@` and `$`.
    pub(super) text: &'a [u8],
    /// Whether a star precedes it, and whether one follows.
    pub(super) stars: [bool; 2],
    at: usize,
}

impl Token<'_> {
    pub(super) fn is(self, sign: &str) -> bool {
        self.class == Class::Sign && self.text == sign.as_bytes()
    }

    /// Whether it is a single value without stars.
    pub(super) fn is_value(self) -> bool {
        use Class::{Number, Parameter, Quoted, Word};
        matches!(self.class, Word | Number | Parameter | Quoted) && self.stars == [false; 2]
    }

    pub(super) fn error(self, reason: &str) -> Error {
        Error::syntax(format_args!(
            "{reason} at offset {} near {}",
            self.at,
            shown(self.text)
        ))
    }

    pub(super) fn unexpected(self) -> Error {
        self.error("Syntax error")
    }
}

/// The length of the word with which a text begins.
pub(super) fn word_len(text: &[u8]) -> usize {
    let mut len = 0;
    loop {
        len += match text[len..] {
            [b'\\', next, ..] if is_escapable(next) => 2,
            [byte, ..] if byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii() => 1,
            _ => return len,
        };
    }
}

/// The same for a number, with its sign.
pub(super) fn number_len(text: &[u8]) -> usize {
    let after = |at: usize, signs: &[u8]| {
        at + usize::from(text.get(at).is_some_and(|it| signs.contains(it)))
    };
    let digits = |at: usize| {
        at + text[at..]
            .iter()
            .take_while(|it| it.is_ascii_digit())
            .count()
    };
    let start = after(0, b"+-");
    if text
        .get(start..start + 3)
        .is_some_and(|it| it.eq_ignore_ascii_case(b"inf"))
        && word_len(&text[start..]) == 3
    {
        return start + 3;
    }
    let end = digits(after(digits(start), b"."));
    let exponent = after(after(end, b"eE"), b"+-");
    match text[start..end].iter().any(u8::is_ascii_digit) {
        true if after(end, b"eE") > end && digits(exponent) > exponent => digits(exponent),
        true => end,
        false => 0,
    }
}

/// The same for a text in quotes, with them.
pub(super) fn quoted_len(text: &[u8]) -> Option<usize> {
    let (quote, mut at) = (text.first().filter(|it| b"\"'".contains(it))?, 1);
    while text.get(at)? != quote {
        at += 1 + usize::from(text[at] == b'\\');
    }
    Some(at + 1)
}

/// The class, the text and the length of the value with which a text begins.
fn value(text: &[u8], is_legacy: bool) -> Option<(Class, &[u8], usize)> {
    let (word, number) = (word_len(text), number_len(text));
    Some(match text {
        [b'\'', ..] if is_legacy => return None,
        [b'w', rest @ ..] if !is_legacy && let Some(len) = quoted_len(rest) => {
            (Class::Wildcards, &rest[1..len - 1], len + 1)
        }
        [b'$', rest @ ..] if let len @ 1.. = word_len(rest) => {
            (Class::Parameter, &rest[..len], len + 1)
        }
        _ if word > number => (Class::Word, &text[..word], word),
        _ if number > 0 => (Class::Number, &text[..number], number),
        _ => quoted_len(text).map(|len| (Class::Quoted, &text[1..len - 1], len))?,
    })
}

/// The tokens that are left.
pub(super) struct Tokens<'a> {
    /// The last one first.
    rest: Vec<Token<'a>>,
    end: Token<'a>,
}

impl<'a> Tokens<'a> {
    /// `is_legacy`: the query has dialect 1, in which `'` is no quote.
    pub(super) fn of(query: &'a [u8], is_legacy: bool) -> Result<Tokens<'a>> {
        let (mut all, mut at) = (Vec::<Token<'a>>::new(), 0);
        while let rest @ [first, others @ ..] = &query[at..] {
            let follows_field = all.last().is_some_and(|it| it.class == Class::Field);
            let mut signs = SIGNS
                .iter()
                .chain(COMPARISONS.iter().filter(|_| follows_field));
            let mut stars = [false; 2];
            let (class, text, len) = if let Some((class, text, len)) =
                value(if *first == b'*' { others } else { rest }, is_legacy)
            {
                let len = len + usize::from(*first == b'*');
                stars = [*first == b'*', rest.get(len) == Some(&b'*')];
                (class, text, len + usize::from(stars[1]))
            } else if *first == b'@'
                && let len @ 1.. = word_len(others)
            {
                (Class::Field, &others[..len], len + 1)
            } else if let Some(sign) = signs.find(|it| rest.starts_with(it.as_bytes())) {
                (Class::Sign, sign.as_bytes(), sign.len())
            } else {
                at += 1;
                continue;
            };
            at_most(
                "The number of words and signs in a query",
                all.len() + 1,
                TOKENS_MAX,
            )?;
            all.push(Token {
                class,
                text,
                stars,
                at,
            });
            at += len;
        }
        let text = all.last().map_or(query, |it| it.text);
        all.reverse();
        Ok(Tokens {
            rest: all,
            end: Token {
                class: Class::End,
                text,
                stars: [false; 2],
                at,
            },
        })
    }

    /// The token after so many others.
    pub(super) fn peek(&self, skipped: usize) -> Token<'a> {
        self.rest
            .iter()
            .nth_back(skipped)
            .copied()
            .unwrap_or(self.end)
    }

    pub(super) fn take(&mut self) -> Token<'a> {
        self.rest.pop().unwrap_or(self.end)
    }

    /// Takes the next token if it is this sign.
    pub(super) fn has(&mut self, sign: &str) -> bool {
        self.rest.pop_if(|it| it.is(sign)).is_some()
    }

    pub(super) fn has_keyword(&mut self, keyword: &str) -> bool {
        self.rest
            .pop_if(|it| {
                it.class == Class::Word && it.text.eq_ignore_ascii_case(keyword.as_bytes())
            })
            .is_some()
    }

    pub(super) fn expect(&mut self, sign: &str) -> Result<()> {
        self.has(sign)
            .then_some(())
            .ok_or_else(|| self.peek(0).unexpected())
    }

    /// Takes the next token, which must have this class.
    pub(super) fn of_class(&mut self, class: Class) -> Result<Token<'a>> {
        let token = self.take();
        if token.class == class {
            Ok(token)
        } else {
            Err(token.unexpected())
        }
    }
}
