//! The syntax of paths, in Redis's dialect of JSONPath.
//!
//! ```text
//! $.a  $['a',"b"]  $[0,-1]  $[1:9:2]  $.*  $[*]     members, elements, a slice, all children
//! $..a  $..[0]                                      the same in a value and in all its descendants
//! $[?(@.a > 1 && (@.b || $.c =~ "^x"))]             the children that pass a filter
//! .  .a  a.b[0]                                     legacy paths: a reply has one value instead of an array
//! ```
//!
//! Blanks may stand between tokens, but not after the first `$`. In quotes, a backslash escapes that quote or another
//! backslash.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::build;
use super::error::{Error, Result};
use super::parse::parse;

/// The longest path.
pub const PATH_BYTES_MAX: usize = 64 << 10;
/// How deep filters and parentheses nest.
pub const NESTING_MAX: usize = 32;

/// By byte: whether a name without quotes may have it.
const IS_IN_NAME: [bool; 256] = {
    let (mut all, mut byte) = ([true; 256], 0u8);
    while byte.is_ascii() {
        all[byte as usize] = byte.is_ascii_alphanumeric()
            || matches!(
                byte,
                b'_' | b'-' | b':' | b'/' | b'$' | b'#' | b'%' | b'+' | b'^' | b'`' | b'~'
            );
        byte += 1;
    }
    all
};

/// A parsed path.
#[derive(Debug)]
pub struct Path<'a> {
    pub(super) text: &'a [u8],
    pub(super) is_legacy: bool,
    pub(super) segments: Vec<Segment<'a>>,
}

/// Selects some children of a value.
#[derive(Debug)]
pub(super) enum Segment<'a> {
    Name(Cow<'a, [u8]>),
    Index(i64),
    /// Several names, or several indices.
    Union(Vec<Segment<'a>>),
    Slice {
        start: i64,
        end: i64,
        stride: usize,
    },
    All,
    Filter(Box<Test<'a>>),
    /// The value itself and all its descendants. Another kind of segment follows.
    Descendants,
}

/// The condition of a filter. A comparison holds if it does for any pair of values; `!=` is `Not` of `==`.
#[derive(Debug)]
pub(super) enum Test<'a> {
    Any(Vec<Test<'a>>),
    All(Vec<Test<'a>>),
    Not(Box<Test<'a>>),
    Exists(Term<'a>),
    Holds(Term<'a>, Relation, Term<'a>),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Relation {
    Equal,
    Order(fn(Ordering) -> bool),
    /// With the position of the regular expression, if the path itself has it.
    Matches(Option<usize>),
}

#[derive(Debug)]
pub(super) enum Term<'a> {
    /// A flat value.
    Constant(Vec<u8>),
    FromChild(Vec<Segment<'a>>),
    FromRoot(Vec<Segment<'a>>),
}

impl<'a> Path<'a> {
    /// Parses a path of either syntax.
    ///
    /// # Errors
    /// It is malformed, or exceeds a limit. The error names the position.
    pub fn parse(text: &'a [u8]) -> Result<Path<'a>> {
        if text.len() > PATH_BYTES_MAX {
            return Err(Error::at(
                PATH_BYTES_MAX,
                &format!("a path has at most {PATH_BYTES_MAX} bytes"),
            ));
        }
        if !text.is_ascii() {
            str::from_utf8(text).map_err(|it| Error::at(it.valid_up_to(), "expected UTF-8"))?;
        }
        let is_legacy = !matches!(text, b"$" | [b'$', b'.' | b'[', ..]);
        let at = usize::from(!is_legacy || text == b".");
        let mut parser = Parser {
            text,
            at,
            nesting: 0,
        };
        let segments = parser.segments()?;
        if parser.peek().is_some() || at == 0 && segments.is_empty() {
            return parser.fail("expected '.' or '['");
        }
        Ok(Path {
            text,
            is_legacy,
            segments,
        })
    }
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    /// The open parentheses and filters.
    nesting: usize,
}

impl<'a> Parser<'a> {
    fn fail<T>(&self, reason: &str) -> Result<T> {
        Err(Error::at(self.at, reason))
    }

    fn take_while(&mut self, is_taken: impl Fn(&u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = rest.iter().take_while(|it| is_taken(it)).count();
        self.at += len;
        &rest[..len]
    }

    /// Skips blanks, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        while *self.text.get(self.at)? == b' ' {
            self.at += 1;
        }
        Some(self.text[self.at])
    }

    /// Takes the token if it is the next one.
    #[inline]
    fn accept(&mut self, token: &str) -> bool {
        let is_next = self.peek().is_some() && self.text[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        match self.accept(token) {
            true => Ok(()),
            false => self.fail(&format!("expected '{token}'")),
        }
    }

    /// One item, or several with a separator between them, which `join` combines.
    fn list<T>(
        &mut self,
        separator: &str,
        item: fn(&mut Self) -> Result<T>,
        join: fn(Vec<T>) -> T,
    ) -> Result<T> {
        let first = item(self)?;
        if !self.accept(separator) {
            return Ok(first);
        }
        let mut all = vec![first, item(self)?];
        while self.accept(separator) {
            all.push(item(self)?);
        }
        Ok(join(all))
    }

    /// The first segment needs no dot.
    fn segments(&mut self) -> Result<Vec<Segment<'a>>> {
        let mut segments = Vec::from_iter(self.unquoted());
        while matches!(self.peek(), Some(b'.' | b'[')) {
            match self.accept("..") {
                true => segments.push(Segment::Descendants),
                false => _ = self.accept("."),
            }
            segments.push(match self.unquoted() {
                Some(segment) => segment,
                None if self.accept("[") => self.bracket()?,
                None => return self.fail("expected a name, '*' or '['"),
            });
        }
        Ok(segments)
    }

    #[inline(always)]
    fn unquoted(&mut self) -> Option<Segment<'a>> {
        if self.accept("*") {
            return Some(Segment::All);
        }
        let name = self.take_while(|&it| IS_IN_NAME[usize::from(it)]);
        (!name.is_empty()).then(|| Segment::Name(name.into()))
    }

    fn bracket(&mut self) -> Result<Segment<'a>> {
        let segment = if self.accept("*") {
            Segment::All
        } else if self.accept("?") {
            Segment::Filter(Box::new(self.test()?))
        } else if matches!(self.peek(), Some(b'"' | b'\'')) {
            self.list(",", |it| it.quoted().map(Segment::Name), Segment::Union)?
        } else if self.accept(":") {
            self.slice(0)?
        } else {
            match self.list(",", |it| it.integer().map(Segment::Index), Segment::Union)? {
                Segment::Index(start) if self.accept(":") => self.slice(start)?,
                indices => indices,
            }
        };
        self.expect("]")?;
        Ok(segment)
    }

    /// The rest of a slice, after its first colon.
    fn slice(&mut self, start: i64) -> Result<Segment<'a>> {
        let end = match self.peek() {
            Some(b':' | b']') => i64::MAX,
            _ => self.integer()?,
        };
        let stride = match (self.accept(":"), self.peek()) {
            (false, _) | (true, Some(b']')) => 1,
            (true, Some(b'1'..=b'9')) => self.integer()?.try_into().unwrap_or(usize::MAX),
            (true, _) => return self.fail("expected a positive step"),
        };
        Ok(Segment::Slice { start, end, stride })
    }

    /// An integer, which saturates.
    fn integer(&mut self) -> Result<i64> {
        let sign = if self.accept("-") { -1 } else { 1 };
        let add = |value: i64, digit: &u8| {
            value
                .saturating_mul(10)
                .saturating_add((digit - b'0').into())
        };
        match self.take_while(u8::is_ascii_digit) {
            [] | [b'0', _, ..] => {
                self.fail("expected an index without leading zeros, or a name in quotes")
            }
            digits => Ok(sign * digits.iter().fold(0, add)),
        }
    }

    fn quoted(&mut self) -> Result<Cow<'a, [u8]>> {
        let Some(quote @ (b'"' | b'\'')) = self.peek() else {
            return self.fail("expected a name in quotes");
        };
        self.at += 1;
        let is_plain = |it: &u8| ![quote, b'\\'].contains(it);
        let mut text = Cow::Borrowed(self.take_while(is_plain));
        loop {
            match self.text[self.at..] {
                [] => return self.fail("expected a closing quote"),
                [b'\\', escaped, ..] if !is_plain(&escaped) => text.to_mut().push(escaped),
                [b'\\', ..] => {
                    return self.fail("a backslash escapes only the quote and another backslash");
                }
                _ => break,
            }
            self.at += 2;
            text.to_mut().extend_from_slice(self.take_while(is_plain));
        }
        self.at += 1;
        Ok(text)
    }

    fn test(&mut self) -> Result<Test<'a>> {
        if self.nesting == NESTING_MAX {
            return self.fail(&format!(
                "filters and parentheses nest at most {NESTING_MAX} deep"
            ));
        }
        self.nesting += 1;
        let test = self.list(
            "||",
            |it| it.list("&&", Parser::operand, Test::All),
            Test::Any,
        );
        self.nesting -= 1;
        test
    }

    fn operand(&mut self) -> Result<Test<'a>> {
        if !self.accept("(") {
            return self.comparison();
        }
        let test = self.test()?;
        self.expect(")")?;
        Ok(test)
    }

    fn comparison(&mut self) -> Result<Test<'a>> {
        let left = self.term()?;
        let Some(operator) = ["==", "!=", "=~", "<=", ">=", "<", ">"]
            .into_iter()
            .find(|it| self.accept(it))
        else {
            return Ok(Test::Exists(left));
        };
        let relation = match operator {
            "<=" => Relation::Order(Ordering::is_le),
            ">=" => Relation::Order(Ordering::is_ge),
            "<" => Relation::Order(Ordering::is_lt),
            ">" => Relation::Order(Ordering::is_gt),
            "=~" => Relation::Matches(matches!(self.peek(), Some(b'"' | b'\'')).then_some(self.at)),
            _ => Relation::Equal,
        };
        let test = Test::Holds(left, relation, self.term()?);
        Ok(if operator == "!=" {
            Test::Not(Box::new(test))
        } else {
            test
        })
    }

    fn term(&mut self) -> Result<Term<'a>> {
        if self.accept("@") {
            self.segments().map(Term::FromChild)
        } else if self.accept("$") {
            self.segments().map(Term::FromRoot)
        } else if matches!(self.peek(), Some(b'"' | b'\'')) {
            let text = self.quoted()?;
            Ok(Term::Constant(build::built(|out| {
                build::put_string(out, &text);
            })))
        } else {
            let (at, word) = (
                self.at,
                self.take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(it)),
            );
            let constant = parse(word, None).map(Term::Constant);
            constant.map_err(|_| {
                Error::at(
                    at,
                    "expected '@', '$', a number, a string, true, false or null",
                )
            })
        }
    }
}
