//! Request parser: bytes -> arguments.
//!
//! ```text
//! request   = multibulk | inline
//! multibulk = "*" count CRLF { "$" length CRLF bytes CRLF }      sent by client libraries
//! inline    = { blank argument } [CR] LF                         typed by people and scripts
//! ```
//!
//! The parser is *resumable*: the caller passes the same bytes again with more appended, and parsing continues where it
//! stopped. Arguments are ranges of the caller's buffer; only an inline line with quotes is
//! copied.
//!
//! Limits are checked against the announced counts and lengths, before the data arrives. The caller's buffer grows only
//! with received bytes.
//!
//! Deliberately absent: any knowledge of commands.

use std::ops::Range;

use super::{number, quote};
use crate::text::BYTE_ORDER_MARK;

/// Maximum size of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Length of an inline line, and of a header line of a multibulk request.
    pub line_bytes_max: usize,
    /// Number of arguments.
    pub arguments_max: usize,
    /// Length of one argument.
    pub argument_bytes_max: usize,
    /// These are the limits before authentication; the error texts mention it.
    pub unauthenticated: bool,
}

/// The number of arguments that every authenticated connection may send in one request.
const ARGUMENTS_MIN: usize = 1 << 20;

impl Limits {
    /// Limits of an authenticated connection; `argument_bytes_max` comes from the configuration.
    #[inline]
    pub const fn trusted(argument_bytes_max: usize) -> Limits {
        Limits {
            line_bytes_max: 65_536,
            // Their positions take as much memory as the longest argument.
            arguments_max: match argument_bytes_max / size_of::<Range<usize>>() {
                count @ ARGUMENTS_MIN.. => count,
                _ => ARGUMENTS_MIN,
            },
            argument_bytes_max,
            unauthenticated: false,
        }
    }

    /// Limits before authentication, as in Redis: enough for AUTH and HELLO.
    pub const UNAUTHENTICATED: Limits = Limits {
        line_bytes_max: 65_536,
        arguments_max: 10,
        argument_bytes_max: 16_384,
        unauthenticated: true,
    };

    /// The same on a node. A balancer adds the four words of `REPL ONCE` to a request.
    pub fn before_login(is_of_balancer: bool) -> Limits {
        let mut limits = Limits::UNAUTHENTICATED;
        limits.arguments_max += 4 * usize::from(is_of_balancer);
        limits
    }
}

/// Result of [`Parser::next`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// A complete request; its arguments are in [`Parser::args`].
    Request {
        /// Length of the request in bytes.
        consumed: usize,
    },
    /// Input without a request: an empty line, a comment, `*0`, a discarded line.
    Skipped {
        /// Length of the skipped input in bytes.
        consumed: usize,
    },
    /// A Telnet command (RFC 854), as clients send them after Ctrl-C. After DO TIMING-MARK a client discards all output
    /// until it receives the answer (RFC 860).
    Telnet {
        /// Length of the Telnet command in bytes.
        consumed: usize,
        /// The answer to send: WONT for DO TIMING-MARK, otherwise empty.
        refusal: &'static [u8],
    },
    /// The request is incomplete: more bytes are needed.
    Incomplete,
}

/// A malformed request. The connection has to be closed, unless the error is [recoverable](Self::is_recoverable) and
/// the replies are in a line format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolError {
    /// An inline line longer than the limit.
    InlineTooBig,
    /// A quote that is not closed.
    UnbalancedQuotes,
    /// A `*` line longer than the limit.
    CountTooLong,
    /// `*` is not followed by a valid count, or the count exceeds the limit.
    InvalidCount,
    /// The count exceeds the limit before authentication.
    UnauthenticatedCount,
    /// A `$` line longer than the limit.
    LengthTooLong,
    /// `$` is not followed by a valid length, or the length exceeds the limit.
    InvalidLength,
    /// The length exceeds the limit before authentication.
    UnauthenticatedLength,
    /// This byte instead of `$`.
    ExpectedDollar(u8),
    /// An argument is not followed by CR LF.
    ExpectedCrLf,
    /// The first bytes of a TLS handshake.
    Tls,
    /// The input ends within a request.
    Cut,
}

impl ProtocolError {
    /// The error reply, with Redis's text if Redis has this error.
    pub fn text(self) -> String {
        let what = match self {
            ProtocolError::InlineTooBig => "too big inline request",
            ProtocolError::UnbalancedQuotes => "unbalanced quotes in request",
            ProtocolError::CountTooLong => "too big mbulk count string",
            ProtocolError::InvalidCount => "invalid multibulk length",
            ProtocolError::UnauthenticatedCount => "unauthenticated multibulk length",
            ProtocolError::LengthTooLong => "too big bulk count string",
            ProtocolError::InvalidLength => "invalid bulk length",
            ProtocolError::UnauthenticatedLength => "unauthenticated bulk length",
            ProtocolError::ExpectedDollar(got) => {
                return format!("ERR Protocol error: expected '$', got '{}'", printable(got));
            }
            ProtocolError::ExpectedCrLf => "expected CR LF after a bulk string",
            ProtocolError::Tls => "TLS handshake on a plain-text port",
            ProtocolError::Cut => "the last request does not end in a newline and was not executed",
        };
        format!("ERR Protocol error: {what}")
    }

    /// Returns true if the parser can skip to the next line ([`Parser::discard_line`]) and continue.
    pub fn is_recoverable(self) -> bool {
        matches!(
            self,
            ProtocolError::UnbalancedQuotes | ProtocolError::InlineTooBig
        )
    }
}

fn printable(byte: u8) -> char {
    if byte.is_ascii_graphic() || byte == b' ' {
        char::from(byte)
    } else {
        '?'
    }
}

/// The arguments of one request, borrowed. Never empty; argument 0 is the command name.
#[derive(Debug, Clone, Copy)]
pub struct Args<'a> {
    text: &'a [u8],
    ranges: &'a [Range<usize>],
}

impl<'a> Args<'a> {
    /// Arguments that are ranges of `text`.
    pub fn new(text: &'a [u8], ranges: &'a [Range<usize>]) -> Self {
        Args { text, ranges }
    }

    /// Number of arguments, including the command name.
    pub fn len(self) -> usize {
        self.ranges.len()
    }

    /// Returns true if there are no arguments.
    pub fn is_empty(self) -> bool {
        self.ranges.is_empty()
    }

    /// Argument `index`. Panics if out of bounds.
    #[inline]
    pub fn at(self, index: usize) -> &'a [u8] {
        &self.text[self.ranges[index].clone()]
    }

    /// Argument `index`, or `None` if out of bounds.
    pub fn get(self, index: usize) -> Option<&'a [u8]> {
        self.ranges
            .get(index)
            .map(|range| &self.text[range.clone()])
    }

    /// All but the first `count` arguments.
    pub fn skip(self, count: usize) -> Args<'a> {
        Args {
            text: self.text,
            ranges: &self.ranges[count.min(self.ranges.len())..],
        }
    }

    /// The first `count` arguments.
    pub fn take(self, count: usize) -> Args<'a> {
        Args {
            text: self.text,
            ranges: &self.ranges[..count.min(self.ranges.len())],
        }
    }

    /// Iterates over the arguments.
    pub fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone {
        self.ranges
            .iter()
            .map(move |range| &self.text[range.clone()])
    }
}

/// A request that owns its arguments, e.g. a queued command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct OwnedArgs {
    text: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl<'a> FromIterator<&'a [u8]> for OwnedArgs {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(arguments: I) -> Self {
        let mut all = OwnedArgs::default();
        arguments.into_iter().for_each(|it| all.push(it));
        all
    }
}

impl OwnedArgs {
    /// No arguments, with room for `count` that have this length together.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        OwnedArgs {
            text: Vec::with_capacity(bytes),
            ranges: Vec::with_capacity(count),
        }
    }

    /// Copies `args`.
    pub fn copy(args: Args<'_>) -> Self {
        let bytes = args.iter().map(<[u8]>::len).sum();
        let mut owned = OwnedArgs::with_capacity(args.len(), bytes);
        args.iter().for_each(|argument| owned.push(argument));
        owned
    }

    /// Appends an argument.
    pub fn push(&mut self, argument: &[u8]) {
        let start = self.text.len();
        self.text.extend_from_slice(argument);
        self.ranges.push(start..self.text.len());
    }

    /// Removes all arguments.
    pub fn clear(&mut self) {
        self.text.clear();
        self.ranges.clear();
    }

    /// Borrows the arguments.
    #[inline]
    pub fn args(&self) -> Args<'_> {
        Args {
            text: &self.text,
            ranges: &self.ranges,
        }
    }

    /// Memory used by the arguments in bytes.
    pub fn bytes(&self) -> usize {
        self.text.len() + self.ranges.len() * size_of::<Range<usize>>()
    }
}

/// Position within the current request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    /// Before its first byte.
    #[default]
    Start,
    /// In an inline line; the first `scanned` bytes contain no newline.
    Inline { scanned: usize },
    /// In a line to be discarded.
    Discard,
    /// In the `*` line.
    Count,
    /// In the `$` line at `at`; `left` arguments are missing.
    Length { at: usize, left: usize },
    /// In the argument of `len` bytes at `at`; `left` arguments are missing, including this one.
    Bytes { at: usize, len: usize, left: usize },
}

/// Resumable parser of one connection.
#[derive(Debug, Default)]
pub struct Parser {
    state: State,
    ranges: Vec<Range<usize>>,
    /// The unquoted arguments of an inline line with quotes.
    unquoted: Vec<u8>,
    /// `ranges` refer to `unquoted` instead of the caller's buffer.
    is_unquoted: bool,
}

impl Parser {
    /// The memory that it takes for the positions and the unquoted texts of arguments, in bytes.
    pub fn memory(&self) -> usize {
        self.ranges.capacity() * size_of::<Range<usize>>() + self.unquoted.capacity()
    }

    /// Returns true between two requests.
    #[inline]
    pub fn is_at_start(&self) -> bool {
        self.state == State::Start
    }

    /// Parses the request at the beginning of `bytes`. With `comments`, lines that begin with `#` are skipped.
    ///
    /// # Errors
    /// The input is malformed or exceeds a limit. The next call starts a new request.
    #[inline]
    pub fn next(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        comments: bool,
    ) -> Result<Progress, ProtocolError> {
        if self.is_at_start() {
            self.ranges.clear();
            self.is_unquoted = false;
            if let Some(consumed) = parse_short(bytes, limits, |_, range| self.ranges.push(range)) {
                return Ok(Progress::Request { consumed });
            }
        }
        self.resume(bytes, limits, comments)
    }

    fn resume(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        comments: bool,
    ) -> Result<Progress, ProtocolError> {
        let progress = self.step(bytes, limits, comments);
        if !matches!(progress, Ok(Progress::Incomplete)) && self.state != State::Discard {
            self.state = State::Start;
        }
        progress
    }

    /// The arguments of the request that [`Parser::next`] has just returned; `bytes` is the same input.
    #[inline]
    pub fn args<'a>(&'a self, bytes: &'a [u8]) -> Args<'a> {
        Args {
            text: if self.is_unquoted {
                &self.unquoted
            } else {
                bytes
            },
            ranges: &self.ranges,
        }
    }

    /// The length that the incomplete request has at least, as far as it has announced that.
    pub fn announced_bytes(&self) -> usize {
        match self.state {
            State::Bytes { at, len, .. } => at + len + 2,
            _ => 0,
        }
    }

    /// Discards all input up to and including the next newline.
    pub fn discard_line(&mut self) {
        self.state = State::Discard;
    }

    fn step(
        &mut self,
        bytes: &[u8],
        limits: &Limits,
        comments: bool,
    ) -> Result<Progress, ProtocolError> {
        if self.state == State::Start {
            match bytes {
                [] => return Ok(Progress::Incomplete),
                [b'*', ..] => {
                    self.state = State::Count;
                    self.ranges.clear();
                    self.is_unquoted = false;
                }
                [0x16] => return Ok(Progress::Incomplete),
                [0x16, 0x03, ..] => return Err(ProtocolError::Tls),
                [IAC, ..] => return Ok(telnet(bytes)),
                _ => self.state = State::Inline { scanned: 0 },
            }
        }
        match self.state {
            State::Inline { scanned } => self.inline(bytes, scanned, limits, comments),
            State::Discard => Ok(self.discard(bytes)),
            _ => self.multibulk(bytes, limits),
        }
    }

    fn discard(&mut self, bytes: &[u8]) -> Progress {
        let newline = memchr::memchr(b'\n', bytes);
        if newline.is_some() {
            self.state = State::Start;
        }
        match newline.map_or(bytes.len(), |newline| newline + 1) {
            0 => Progress::Incomplete,
            consumed => Progress::Skipped { consumed },
        }
    }

    fn inline(
        &mut self,
        bytes: &[u8],
        scanned: usize,
        limits: &Limits,
        comments: bool,
    ) -> Result<Progress, ProtocolError> {
        let Some(newline) = memchr::memchr(b'\n', &bytes[scanned..]) else {
            if bytes.len() > limits.line_bytes_max {
                return Err(ProtocolError::InlineTooBig);
            }
            self.state = State::Inline {
                scanned: bytes.len(),
            };
            return Ok(Progress::Incomplete);
        };
        let end = scanned + newline;
        if end > limits.line_bytes_max {
            return Err(ProtocolError::InlineTooBig);
        }
        let line = bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]);
        if line.starts_with(BYTE_ORDER_MARK) {
            let consumed = BYTE_ORDER_MARK.len();
            return Ok(Progress::Skipped { consumed });
        }
        let consumed = end + 1;
        if comments && line.trim_ascii_start().first() == Some(&b'#') {
            return Ok(Progress::Skipped { consumed });
        }
        self.split(line)?;
        match self.ranges.is_empty() {
            true => Ok(Progress::Skipped { consumed }),
            false => Ok(Progress::Request { consumed }),
        }
    }

    fn split(&mut self, line: &[u8]) -> Result<(), ProtocolError> {
        self.is_unquoted = memchr::memchr2(b'"', b'\'', line).is_some();
        if self.is_unquoted {
            return quote::split_command(line, &mut self.unquoted, &mut self.ranges)
                .map_err(|quote::Unbalanced| ProtocolError::UnbalancedQuotes);
        }
        self.ranges.clear();
        let mut start = None;
        for (at, &byte) in line.iter().enumerate() {
            match (quote::is_blank(byte), start) {
                (false, None) => start = Some(at),
                (true, Some(first)) => {
                    self.ranges.push(first..at);
                    start = None;
                }
                _ => {}
            }
        }
        self.ranges.extend(start.map(|first| first..line.len()));
        Ok(())
    }

    /// Adds the argument of `len` bytes at `at`, if it is complete. Returns the position after its line.
    #[inline]
    fn take_argument(
        &mut self,
        bytes: &[u8],
        at: usize,
        len: usize,
    ) -> Result<Option<usize>, ProtocolError> {
        let end = at + len;
        match bytes.get(end..end + 2) {
            None => Ok(None),
            Some(b"\r\n") => {
                self.ranges.push(at..end);
                Ok(Some(end + 2))
            }
            Some(_) => Err(ProtocolError::ExpectedCrLf),
        }
    }

    fn multibulk(&mut self, bytes: &[u8], limits: &Limits) -> Result<Progress, ProtocolError> {
        loop {
            match self.state {
                State::Count => match parse_count(bytes, limits)? {
                    None => return Ok(Progress::Incomplete),
                    Some((0, consumed)) => return Ok(Progress::Skipped { consumed }),
                    Some((left, at)) => self.state = State::Length { at, left },
                },
                State::Length { mut at, mut left } => loop {
                    let Some((len, begin)) = parse_length(bytes, at, limits)? else {
                        self.state = State::Length { at, left };
                        return Ok(Progress::Incomplete);
                    };
                    let Some(end) = self.take_argument(bytes, begin, len)? else {
                        self.state = State::Bytes {
                            at: begin,
                            len,
                            left,
                        };
                        return Ok(Progress::Incomplete);
                    };
                    (at, left) = (end, left - 1);
                    if left == 0 {
                        return Ok(Progress::Request { consumed: end });
                    }
                },
                State::Bytes { at, len, left } => match self.take_argument(bytes, at, len)? {
                    None => return Ok(Progress::Incomplete),
                    Some(consumed) if left == 1 => return Ok(Progress::Request { consumed }),
                    Some(at) => self.state = State::Length { at, left: left - 1 },
                },
                State::Start | State::Inline { .. } | State::Discard => {
                    unreachable!("not multibulk")
                }
            }
        }
    }
}

/// The count in a `*` line, and the offset of the next line.
fn parse_count(bytes: &[u8], limits: &Limits) -> Result<Option<(usize, usize)>, ProtocolError> {
    let Some((line, end)) = header(bytes, 0, limits, ProtocolError::CountTooLong)? else {
        return Ok(None);
    };
    let count = number::parse_i64(&line[1..])
        .filter(|&count| count <= i64::from(i32::MAX))
        .ok_or(ProtocolError::InvalidCount)?;
    let count = usize::try_from(count).unwrap_or(0);
    match count > limits.arguments_max {
        true if limits.unauthenticated => Err(ProtocolError::UnauthenticatedCount),
        true => Err(ProtocolError::InvalidCount),
        false => Ok(Some((count, end))),
    }
}

/// Whether `rest`, which the parser has left when the input ends, is the beginning of a typed request.
pub fn is_cut(rest: &[u8], comments: bool) -> bool {
    match rest.trim_ascii_start().first() {
        None | Some(&IAC | b'*') => false,
        Some(b'#') => !comments,
        Some(_) => true,
    }
}

/// Telnet's "interpret as command" byte. No request begins with it.
const IAC: u8 = 255;

/// Parses the Telnet command at the beginning of `bytes`.
fn telnet(bytes: &[u8]) -> Progress {
    const WILL: u8 = 251;
    const DO: u8 = 253;
    const DONT: u8 = 254;
    const TIMING_MARK: u8 = 6;
    let (consumed, refusal): (usize, &[u8]) = match *bytes {
        [_, DO, TIMING_MARK, ..] => (3, b"\xff\xfc\x06"),
        [_, WILL..=DONT, _, ..] => (3, b""),
        [] | [_] | [_, WILL..=DONT] => return Progress::Incomplete,
        [_, _, ..] => (2, b""),
    };
    Progress::Telnet { consumed, refusal }
}

/// Parses what nearly every request is: a complete one with up to nine arguments of less than 1,000 bytes. Passes the
/// number and the range of each argument to `found`, and returns the length of the request.
#[inline]
pub fn parse_short(
    bytes: &[u8],
    limits: &Limits,
    mut found: impl FnMut(usize, Range<usize>),
) -> Option<usize> {
    let [b'*', count @ b'1'..=b'9', b'\r', b'\n', ref rest @ ..] = *bytes else {
        return None;
    };
    let (count, mut rest) = (usize::from(count - b'0'), rest);
    if count > limits.arguments_max {
        return None;
    }
    for number in 0..count {
        let (len, text) = short_length(rest, limits)?;
        let at = bytes.len() - text.len();
        rest = text.get(len..)?.strip_prefix(b"\r\n")?;
        found(number, at..at + len);
    }
    Some(bytes.len() - rest.len())
}

/// The length in the `$` line that begins `bytes`, if it is valid and has up to three digits, and the bytes after it.
#[inline(always)]
fn short_length<'b>(bytes: &'b [u8], limits: &Limits) -> Option<(usize, &'b [u8])> {
    let value = |digit: u8| usize::from(digit - b'0');
    let (len, rest) = match *bytes {
        [b'$', a @ b'0'..=b'9', b'\r', b'\n', ref rest @ ..] => (value(a), rest),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', ref rest @ ..] => match *rest {
            [b'\r', b'\n', ref rest @ ..] => (value(a) * 10 + value(b), rest),
            [c @ b'0'..=b'9', b'\r', b'\n', ref rest @ ..] => {
                (value(a) * 100 + value(b) * 10 + value(c), rest)
            }
            _ => return None,
        },
        _ => return None,
    };
    (len <= limits.argument_bytes_max).then_some((len, rest))
}

/// The length in the `$` line at `at`, and the offset of the next line.
fn parse_length(
    bytes: &[u8],
    at: usize,
    limits: &Limits,
) -> Result<Option<(usize, usize)>, ProtocolError> {
    if let Some((len, rest)) = short_length(bytes.get(at..).unwrap_or_default(), limits) {
        return Ok(Some((len, bytes.len() - rest.len())));
    }
    let Some((line, end)) = header(bytes, at, limits, ProtocolError::LengthTooLong)? else {
        return Ok(None);
    };
    if line.first() != Some(&b'$') {
        return Err(ProtocolError::ExpectedDollar(
            line.first().copied().unwrap_or(b'\r'),
        ));
    }
    let length = number::parse_i64(&line[1..]).and_then(|length| usize::try_from(length).ok());
    match length {
        Some(length) if length <= limits.argument_bytes_max => Ok(Some((length, end))),
        Some(_) if limits.unauthenticated => Err(ProtocolError::UnauthenticatedLength),
        _ => Err(ProtocolError::InvalidLength),
    }
}

/// The line at `at` without its CR LF, and the offset of the next line. Headers are short, so searching from the
/// beginning again costs less than storing the position.
fn header<'a>(
    bytes: &'a [u8],
    at: usize,
    limits: &Limits,
    too_long: ProtocolError,
) -> Result<Option<(&'a [u8], usize)>, ProtocolError> {
    let rest = &bytes[at.min(bytes.len())..];
    let window = &rest[..rest.len().min(limits.line_bytes_max + 1)];
    match memchr::memchr(b'\r', window) {
        Some(end) if end + 1 < rest.len() => Ok(Some((&rest[..end], at + end + 2))),
        Some(_) => Ok(None),
        None if rest.len() > limits.line_bytes_max => Err(too_long),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests;
