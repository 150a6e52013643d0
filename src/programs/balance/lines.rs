//! Replies after `HELLO LINE` and `HELLO JSON`. The node encodes them, and the balancer finds their ends.
//!
//! ```text
//!   *2\r\n…          a first line with CR: RESP, as are the marks between the replies
//!   *2 a b\n         a first line without CR: one reply in a line format
//!   \na\nb\n\n       an empty first line: a text, up to the next empty line
//!   \xff\xfc\x06     the answer to telnet's timing mark
//! ```
//!
//! So each reply shows its own framing, and a pipeline may change the format at any point. The exceptions depend on the
//! request: see [`Expected`].

use memchr::{memchr, memchr2, memmem};
use serde_json::Value;

use crate::wire::replies::{self, Malformed, Replies};
use crate::wire::reply::{self, ReplyFormat};

/// Telnet's DO TIMING-MARK. A node answers it after all earlier requests, also in a transaction and without a login.
pub const TIMING_MARK: &[u8] = b"\xff\xfd\x06";
/// That answer, WONT TIMING-MARK.
pub const TIMING_ANSWER: &[u8] = b"\xff\xfc\x06";
/// The first byte of both. It is no part of any UTF-8 text.
const IAC: u8 = 0xff;

/// The beginnings of push messages in JSON.
const JSON_MESSAGES: [&[u8]; 4] = [
    b"[\"message\",",
    b"[\"pmessage\",",
    b"[\"smessage\",",
    b"[\"invalidate\",",
];

/// The beginnings of push messages in the line format.
const LINE_MESSAGES: [&[u8]; 4] = [
    b">3 message ",
    b">4 pmessage ",
    b">3 smessage ",
    b">2 invalidate ",
];

/// What the end of a reply depends on besides its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Expected {
    /// Nothing.
    #[default]
    Any,
    /// It is a response to HTTP's HEAD, without a body.
    Head,
    /// It is that of a script, which returns no text. An empty line is an empty status.
    Script,
    /// It is that of SQL, whose text may contain empty lines, and be followed by an error. It ends before the answer to
    /// a [`TIMING_MARK`] that follows the request.
    Rows,
}

/// The position within a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Between,
    FirstLine,
    Resp,
    Text { is_at_line_start: bool },
    Rows,
    Telnet { missing: usize },
}

/// Finds the ends of replies of all formats in a stream that arrives in pieces.
#[derive(Debug)]
pub struct Lines {
    /// It reads a first line too, until the format is known.
    resp: Replies,
    state: State,
}

impl Lines {
    /// Continues a stream that has had only RESP so far.
    pub fn after(resp: Replies) -> Lines {
        let state = match resp.is_between() {
            true => State::Between,
            false => State::Resp,
        };
        Lines { resp, state }
    }

    /// Whether `input` begins with the text of [`Expected::Rows`].
    pub fn begins_rows(&self, input: &[u8], expected: Expected) -> bool {
        self.state == State::Between && expected == Expected::Rows && input.starts_with(b"\n")
    }

    /// See [`Replies::next`].
    ///
    /// # Errors
    /// A length in RESP is malformed.
    pub fn next(&mut self, input: &[u8], expected: Expected) -> Result<(usize, bool), Malformed> {
        if self.state == State::Between {
            self.state = match (input.first(), expected) {
                (None, _) => return Ok((0, false)),
                (Some(b'\n'), Expected::Rows) => State::Rows,
                (Some(b'\n'), Expected::Any) => State::Text {
                    is_at_line_start: false,
                },
                (Some(&IAC), _) => State::Telnet {
                    missing: TIMING_ANSWER.len(),
                },
                _ => State::FirstLine,
            };
        }
        let end = self.find_end(input)?;
        if end.is_some() {
            self.state = State::Between;
        }
        Ok((end.unwrap_or(input.len()), end.is_some()))
    }

    /// The length of the rest of the present reply, if it ends within `input`.
    fn find_end(&mut self, input: &[u8]) -> Result<Option<usize>, Malformed> {
        if self.state == State::FirstLine {
            match memchr2(b'\r', b'\n', input) {
                Some(at) if input[at] == b'\n' => {
                    if !self.resp.is_between() {
                        self.resp = Replies::default();
                    }
                    return Ok(Some(at + 1));
                }
                Some(_) => self.state = State::Resp,
                None => {}
            }
        }
        Ok(match &mut self.state {
            State::Between => unreachable!("a reply has begun"),
            State::FirstLine | State::Resp => {
                let (used, is_complete) = self.resp.next(input)?;
                is_complete.then_some(used)
            }
            State::Text {
                is_at_line_start: true,
            } if input.starts_with(b"\n") => Some(1),
            State::Text { is_at_line_start } => {
                *is_at_line_start = input.last().map_or(*is_at_line_start, |&it| it == b'\n');
                memmem::find(input, b"\n\n").map(|at| at + 2)
            }
            State::Rows => memchr(IAC, input),
            State::Telnet { missing } if *missing <= input.len() => Some(*missing),
            State::Telnet { missing } => {
                *missing -= input.len();
                None
            }
        })
    }
}

/// Whether a format has one line for each reply.
#[inline]
pub fn is_line_format(format: ReplyFormat) -> bool {
    matches!(format, ReplyFormat::Line | ReplyFormat::Json)
}

/// Whether a reply of any format is an error. In a line format, a negative number begins like one.
#[inline]
pub fn is_error(reply: &[u8]) -> bool {
    match reply {
        [b'-', b'0'..=b'9', ..] => reply.ends_with(b"\r\n"),
        b"-inf\n" => false,
        _ => reply::is_error(reply),
    }
}

/// Whether a reply of any format is the integer 0, or an array that ends in it.
pub fn ends_in_zero(reply: &[u8]) -> bool {
    let value = reply.trim_ascii_end();
    let value = value.strip_suffix(b"]").unwrap_or(value);
    matches!(value, [b'0'] | [.., b':' | b' ' | b',', b'0'])
}

/// Whether a reply in a line format begins as a published message or an invalidation does. Another reply can do so too.
pub fn resembles_message(reply: &[u8], format: ReplyFormat) -> bool {
    if format == ReplyFormat::Json {
        return JSON_MESSAGES.iter().any(|it| reply.starts_with(it));
    }
    LINE_MESSAGES.iter().any(|it| reply.starts_with(it))
}

/// Whether the setting at this position has succeeded, according to the reply to its EXEC. `None`: the reply is
/// missing or incomplete, or the status of a script has made it ambiguous.
pub fn has_succeeded(reply: &[u8], format: ReplyFormat, at: usize) -> Option<bool> {
    match format {
        ReplyFormat::Resp2 | ReplyFormat::Resp3 => Some(replies::has_succeeded(reply, at)),
        ReplyFormat::Line | ReplyFormat::Json if reply.is_empty() => None,
        ReplyFormat::Line if reply.starts_with(b"*") => {
            let elements = first_words(reply.strip_suffix(b"\n")?)?;
            Some(!elements.get(at)?.starts_with(b"\"-"))
        }
        ReplyFormat::Json if reply.starts_with(b"[") => {
            let elements: Vec<Value> = serde_json::from_slice(reply).ok()?;
            Some(elements.get(at)?.get("error").is_none())
        }
        ReplyFormat::Line | ReplyFormat::Json => Some(false),
    }
}

/// The first word of each element of an array in the line format; `None` if the words do not match the lengths.
fn first_words(line: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let mut words = line.split(|&byte| {
        is_quoted ^= byte == b'"' && !is_escaped;
        is_escaped = is_quoted && byte == b'\\' && !is_escaped;
        byte == b' ' && !is_quoted
    });
    let length = |word: &[u8]| -> Option<usize> {
        str::from_utf8(word.strip_prefix(b"*")?).ok()?.parse().ok()
    };
    let mut elements = Vec::new();
    for _ in 0..length(words.next()?)? {
        let first = words.next()?;
        elements.push(first);
        let mut missing = length(first).unwrap_or(0);
        while missing > 0 {
            missing = (missing - 1).checked_add(length(words.next()?).unwrap_or(0))?;
        }
    }
    words.next().is_none().then_some(elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_of_all_formats_end_where_they_end_in_pieces_of_any_size() {
        use Expected::{Any, Rows, Script};
        let replies: [(&[u8], Expected); 16] = [
            (b"$5\r\na\n\nb\n\r\n", Any),
            (b"$5\n", Any),
            (b"*2 a \"b c\"\n", Any),
            (b"*2\r\n:1\r\n*0\r\n", Any),
            (b"\n# Keyspace\ndb0\n\n", Any),
            (b"\n\n", Any),
            (b">2\r\n+outcome\r\n+u\r\n", Script),
            (b"\n", Script),
            (b"\nx\n\n", Any),
            (b"[\"a reply of more than thirty-two bytes\"]\n", Any),
            (b"+a status of more than thirty-two bytes\r\n", Any),
            (b"\na,b\n\"\n\n*2\r\n\",1\n\n-ERR late\n", Rows),
            (TIMING_ANSWER, Any),
            (b"-ERR early\n", Rows),
            (TIMING_ANSWER, Any),
            (b"1\n", Any),
        ];
        let stream = replies.map(|(text, _)| text).concat();
        for piece in 1..=stream.len() {
            let mut scanner = Lines::after(Replies::default());
            let (mut lengths, mut length) = (Vec::new(), 0);
            for mut input in stream.chunks(piece) {
                while !input.is_empty() {
                    let (used, is_complete) =
                        scanner.next(input, replies[lengths.len()].1).unwrap();
                    assert!(is_complete || used == input.len());
                    length += used;
                    input = &input[used..];
                    if is_complete {
                        lengths.push(std::mem::take(&mut length));
                    }
                }
            }
            assert_eq!(lengths, replies.map(|(text, _)| text.len()), "{piece}");
        }
    }

    #[test]
    fn a_negative_number_is_no_error() {
        for reply in ["-5\n", "-0.5\n", "-inf\n", ":-5\r\n", "\"-ERR\"\n"] {
            assert!(!is_error(reply.as_bytes()), "{reply}");
        }
        for reply in ["-5\r\n", "-ERR no\n", "{\"error\":\"ERR no\"}\n"] {
            assert!(is_error(reply.as_bytes()), "{reply}");
        }
    }

    #[test]
    fn the_result_of_a_setting_is_found_after_nested_and_quoted_elements() {
        let line = "*4 *2 \"*2\" *1 \"a\\\" \\\\\" OK \"-ERR no\" OK\n";
        let json = "[[\"*2\",[\"a\"]],\"OK\",{\"error\":\"ERR no\"},\"OK\"]\n";
        for (reply, format) in [(line, ReplyFormat::Line), (json, ReplyFormat::Json)] {
            let results = [1, 2, 3].map(|at| has_succeeded(reply.as_bytes(), format, at));
            assert_eq!(results, [Some(true), Some(false), Some(true)], "{reply}");
        }
        assert_eq!(has_succeeded(b"(nil)\n", ReplyFormat::Line, 0), Some(false));
        assert_eq!(has_succeeded(b"*2 *1 OK\n", ReplyFormat::Line, 1), None);
    }
}
