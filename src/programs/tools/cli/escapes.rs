//! Finds `\u` in the double quotes of inline commands.
//!
//! JSON writes `ë` as `\u00eb`. An inline command has no such escape: as in Redis, the backslash is dropped, and `Zoë`
//! is stored as `Zou00eb` without an error.

/// Why a line with the escape is not sent.
pub(super) const REFUSAL: &str = "\\u in double quotes is not an escape, so \"\\u00eb\" would be stored as u00eb. \
    Write the character itself, or \\\\u for a backslash. `marline load` stores the rows of JSON and CSV files";

/// Whether a single command has `\u` in double quotes.
pub(super) fn has_unicode_escape(line: &[u8]) -> bool {
    line.contains(&b'\\') && UnicodeEscapes::default().find(line).is_some()
}

/// Where a line is in the quoting of inline commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    LineStart,
    Bare,
    InQuotes(u8),
    /// After a backslash in these quotes.
    Escaped(u8),
    /// A comment, which is not sent.
    Comment,
    /// The escape was found, or the input is RESP, whose arguments have no escapes.
    Done,
}

/// Examines the commands of one input.
#[derive(Debug, Default)]
pub(super) struct UnicodeEscapes {
    state: State,
    /// Line breaks that were read.
    lines: u64,
}

impl UnicodeEscapes {
    /// Reads the next bytes. Returns the offset in them of the `u` of the first `\u` of the input.
    pub(super) fn find(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut skipped = 0;
        // Most inputs have no backslash, and only their last line is needed for the next call.
        if self.state != State::Done
            && let Some(end) = memchr::memrchr(b'\n', bytes)
            && !matches!(self.state, State::Escaped(_))
            && memchr::memchr2(b'\\', b'*', &bytes[..end]).is_none()
        {
            self.lines += memchr::memchr_iter(b'\n', bytes).count() as u64;
            self.state = State::LineStart;
            skipped = end + 1;
        }
        for (at, &byte) in bytes.iter().enumerate().skip(skipped) {
            self.state = match (self.state, byte) {
                (State::Done, _) => return None,
                (_, b'\n') => {
                    self.lines += 1;
                    State::LineStart
                }
                (State::LineStart, b'*') => State::Done,
                (State::LineStart, b'#') | (State::Comment, _) => State::Comment,
                (State::LineStart | State::Bare, b'"' | b'\'') => State::InQuotes(byte),
                (State::LineStart | State::Bare, _) => State::Bare,
                (State::Escaped(b'"'), b'u') => {
                    self.state = State::Done;
                    return Some(at);
                }
                (State::InQuotes(quote), b'\\') | (State::Escaped(quote @ b'\''), b'\\') => {
                    State::Escaped(quote)
                }
                (State::InQuotes(quote), _) if byte == quote => State::Bare,
                (State::InQuotes(quote) | State::Escaped(quote), _) => State::InQuotes(quote),
            };
        }
        None
    }

    /// The number of the line that was read last, from 1.
    pub(super) fn line(&self) -> u64 {
        self.lines + 1
    }
}
