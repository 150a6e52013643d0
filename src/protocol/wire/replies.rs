//! Where the replies of a node end: RESP2 and RESP3, without decoding them, and HTTP responses.

use httparse::{EMPTY_HEADER, Status};

/// Longest line before a string or an aggregate, in bytes. Simple strings and errors may be longer.
const LENGTH_BYTES_MAX: usize = 32;
/// Longest head of an HTTP response.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// Headers of an HTTP response.
const HEADERS_MAX: usize = 32;

/// A reply is malformed, so the beginning of the next one is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

/// Whether a reply is an error.
pub fn is_error(reply: &[u8]) -> bool {
    matches!(reply.first(), Some(b'-' | b'!'))
}

/// The first element of an array or a push, if it is a string.
fn first_element(reply: &[u8]) -> Option<&[u8]> {
    let mut lines = reply.split(|&byte| byte == b'\n');
    let is_aggregate = matches!(lines.next()?.first(), Some(b'*' | b'>'));
    (is_aggregate && lines.next()?.starts_with(b"$")).then(|| lines.next())?
}

/// Whether a reply confirms that a subscription has begun or ended.
pub fn is_confirmation(reply: &[u8]) -> bool {
    first_element(reply).is_some_and(|name| name.ends_with(b"subscribe\r"))
}

/// Whether a reply to a subscribed client is a published message.
pub fn is_message(reply: &[u8]) -> bool {
    first_element(reply).is_some_and(|name| name.ends_with(b"message\r"))
}

/// Whether the command at this position has succeeded, according to the reply to its EXEC or the beginning of that.
pub fn has_succeeded(reply: &[u8], at: usize) -> bool {
    let is_array = reply.first() == Some(&b'*') && !reply.starts_with(b"*-");
    let mut rest = &reply[memchr::memchr(b'\n', reply).map_or(reply.len(), |end| end + 1)..];
    for _ in 0..at {
        rest = Replies::default()
            .next(rest)
            .map_or(&[], |(used, _)| &rest[used..]);
    }
    is_array && !is_error(rest)
}

/// Finds the ends of replies in a stream that arrives in pieces.
#[derive(Debug, Default)]
pub struct Replies {
    /// Values that are missing in the present reply; 0: none has begun.
    missing: u64,
    /// Bytes of the present string and its line end that are missing.
    text: u64,
    /// The beginning of the present line, as far as it is needed.
    line: Vec<u8>,
    /// Whether the last reply that has begun is an error.
    is_error: bool,
}

impl Replies {
    /// Whether no reply has begun.
    pub fn is_between(&self) -> bool {
        self.missing == 0
    }

    /// Whether the last reply is an error.
    pub fn is_error(&self) -> bool {
        self.is_error
    }

    /// Reads to the end of the present reply, or of the input. Returns how many bytes that is, and whether the reply is
    /// complete.
    ///
    /// # Errors
    /// A length is malformed.
    pub fn next(&mut self, input: &[u8]) -> Result<(usize, bool), Malformed> {
        let mut at = 0;
        while at < input.len() {
            if self.missing == 0 {
                (self.missing, self.is_error) = (1, matches!(input[at], b'-' | b'!'));
            }
            if self.text > 0 {
                let taken = self.text.min((input.len() - at) as u64);
                at += taken as usize;
                self.text -= taken;
            } else {
                let end = memchr::memchr(b'\n', &input[at..]);
                let piece = &input[at..end.map_or(input.len(), |end| at + end)];
                let free = LENGTH_BYTES_MAX.saturating_sub(self.line.len());
                self.line.extend_from_slice(&piece[..piece.len().min(free)]);
                at += piece.len() + usize::from(end.is_some());
                if end.is_none() {
                    break;
                }
                self.end_line()?;
            }
            if self.text == 0 {
                self.missing -= 1;
                if self.missing == 0 {
                    return Ok((at, true));
                }
            }
        }
        Ok((at, false))
    }

    /// Reads what a line announces. It counts as one value itself.
    fn end_line(&mut self) -> Result<(), Malformed> {
        let per_element = match self.line.first() {
            None => return Err(Malformed),
            Some(b'$' | b'=' | b'!') => 0,
            Some(b'*' | b'~' | b'>') => 1,
            Some(b'%') => 2,
            Some(_) => {
                self.line.clear();
                return Ok(());
            }
        };
        let length = str::from_utf8(&self.line[1..]).map_err(|_| Malformed)?;
        let length: i64 = length.trim_end().parse().map_err(|_| Malformed)?;
        self.line.clear();
        let Ok(length) = u64::try_from(length) else {
            return Ok(());
        };
        match per_element {
            0 => self.text = length + 2,
            _ => {
                self.missing = self
                    .missing
                    .saturating_add(length.saturating_mul(per_element));
            }
        }
        Ok(())
    }
}

/// Finds the ends of HTTP responses. Nodes send no chunks.
#[derive(Debug, Default)]
pub struct Responses {
    /// The beginning of the present head.
    head: Vec<u8>,
    /// Bytes of the body that are missing; `None`: the head is incomplete.
    body: Option<u64>,
    /// Whether the node closes the connection after the last response.
    is_last: bool,
}

impl Responses {
    /// Whether no response has begun.
    pub fn is_between(&self) -> bool {
        self.head.is_empty() && self.body.is_none()
    }

    /// Whether the node closes the connection after the last response.
    pub fn is_last(&self) -> bool {
        self.is_last
    }

    /// The same as [`Replies::next`] for a response, which has no body if it answers HEAD.
    ///
    /// # Errors
    /// The response is malformed.
    pub fn next(&mut self, input: &[u8], is_head: bool) -> Result<(usize, bool), Malformed> {
        let mut used = 0;
        if self.body.is_none() {
            let before = self.head.len();
            self.head.extend_from_slice(input);
            let from = before.saturating_sub(3);
            let end = memchr::memmem::find(&self.head[from..], b"\r\n\r\n");
            let Some(end) = end.map(|at| from + at + 4) else {
                return match self.head.len() {
                    ..=HEAD_BYTES_MAX => Ok((input.len(), false)),
                    _ => Err(Malformed),
                };
            };
            used = end - before;
            let head = std::mem::take(&mut self.head);
            self.body = self.read_head(&head[..end], is_head)?;
        }
        match self.body {
            // An informational response precedes the final one.
            None => Ok((used, false)),
            Some(missing) => {
                let taken = missing.min((input.len() - used) as u64);
                let is_complete = taken == missing;
                self.body = (!is_complete).then_some(missing - taken);
                Ok((used + taken as usize, is_complete))
            }
        }
    }

    /// The length of the body; `None`: another response follows.
    fn read_head(&mut self, head: &[u8], is_head: bool) -> Result<Option<u64>, Malformed> {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        let Ok(Status::Complete(_)) = response.parse(head) else {
            return Err(Malformed);
        };
        let find = |name: &str| {
            let mut headers = response.headers.iter();
            let found = headers.find(|header| header.name.eq_ignore_ascii_case(name));
            found.and_then(|header| str::from_utf8(header.value).ok())
        };
        self.is_last = find("connection").is_some_and(|it| it.eq_ignore_ascii_case("close"));
        match response.code.unwrap_or_default() {
            100..200 => Ok(None),
            204 | 304 => Ok(Some(0)),
            _ if is_head => Ok(Some(0)),
            _ => {
                let length = find("content-length").and_then(|length| length.parse().ok());
                // Without a length, the body ends with the connection.
                length
                    .or(self.is_last.then_some(u64::MAX))
                    .map(Some)
                    .ok_or(Malformed)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_end_where_they_end_in_pieces_of_any_size() {
        let replies: [&[u8]; 11] = [
            b"+OK\r\n",
            b"-ERR a long text with more than 32 characters in it\r\n",
            b"$5\r\na\r\nb\n\r\n",
            b"$-1\r\n",
            b"_\r\n",
            b"*0\r\n",
            b"*-1\r\n",
            b"*3\r\n:1\r\n*2\r\n$0\r\n\r\n+a\r\n#t\r\n",
            b"%2\r\n+a\r\n,1.5\r\n+b\r\n~1\r\n:2\r\n",
            b"=7\r\ntxt:a\r\n\r\n",
            b"$1\r\nx\r\n",
        ];
        let stream = replies.concat();
        for piece in 1..stream.len() {
            let (mut scanner, mut lengths, mut length) = (Replies::default(), Vec::new(), 0);
            let mut errors = 0;
            for mut input in stream.chunks(piece) {
                while !input.is_empty() {
                    let (used, is_complete) = scanner.next(input).unwrap();
                    length += used;
                    input = &input[used..];
                    if is_complete {
                        lengths.push(std::mem::take(&mut length));
                        errors += usize::from(scanner.is_error());
                    }
                }
            }
            assert_eq!(lengths, replies.map(<[u8]>::len), "{piece}");
            assert_eq!(errors, 1);
            assert!(scanner.is_between());
        }
        for malformed in [&b"$x\r\n"[..], b"\n", b"*1x\r\n"] {
            assert_eq!(Replies::default().next(malformed), Err(Malformed));
        }
    }

    #[test]
    fn responses_end_where_they_end_in_pieces_of_any_size() {
        let responses: [(&[u8], bool, bool); 5] = [
            (
                b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\na\r\n\r\n",
                false,
                false,
            ),
            (b"HTTP/1.1 204 No Content\r\nDate: x\r\n\r\n", false, false),
            (
                b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n",
                true,
                false,
            ),
            (
                b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 404 Not Found\r\nContent-Length: 1\r\n\r\nx",
                false,
                false,
            ),
            (
                b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
                false,
                true,
            ),
        ];
        let stream = responses.map(|(text, ..)| text).concat();
        for piece in 1..stream.len() {
            let (mut scanner, mut lengths, mut length) = (Responses::default(), Vec::new(), 0);
            for mut input in stream.chunks(piece) {
                while !input.is_empty() {
                    let (_, is_head, is_last) = responses[lengths.len()];
                    let (used, is_complete) = scanner.next(input, is_head).unwrap();
                    length += used;
                    input = &input[used..];
                    if is_complete {
                        lengths.push(std::mem::take(&mut length));
                        assert_eq!(scanner.is_last(), is_last);
                    }
                }
            }
            assert_eq!(lengths, responses.map(|(text, ..)| text.len()), "{piece}");
            assert!(scanner.is_between());
        }
        for malformed in ["HTTP/1.1 200 OK\r\n\r\n", "GET / HTTP/1.1\r\n\r\n"] {
            let result = Responses::default().next(malformed.as_bytes(), false);
            assert_eq!(result, Err(Malformed), "{malformed}");
        }
    }
}
