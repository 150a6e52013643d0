//! HTTP/1.1 messages (RFC 9112): bytes -> requests, and responses -> bytes.
//!
//! The parser is resumable: it is called again when more input has arrived, and searches no byte twice. It rejects
//! every request whose end two servers could see at different places (*request smuggling*): a body with both a length
//! and chunks, several lengths, other transfer codings, blanks before a colon.
//!
//! Deliberately absent: paths and what they mean.

pub mod site;

use std::fmt::Write;

use httparse::{EMPTY_HEADER, Status as Parsed};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use memchr::memchr;

/// Length of the request line and the headers together. A key has up to 64 KiB, and each byte of it up to three in a
/// path.
pub const HEAD_BYTES_MAX: usize = 256 << 10;
/// Headers of a request.
const HEADERS_MAX: usize = 100;
/// Seconds after which a client may repeat what could not be done.
const RETRY_SECONDS: &str = "1";
/// Length of the line before a chunk, with its extensions.
const CHUNK_LINE_BYTES_MAX: usize = 4096;
/// The headers that may give a write another meaning.
const MODIFIERS: [&str; 12] = [
    "content-encoding",
    "content-range",
    "content-transfer-encoding",
    "content-type",
    "idempotency-key",
    "if-unmodified-since",
    "range",
    "upload-offset",
    "x-http-method",
    "x-http-method-override",
    "x-method-override",
    "x-update-range",
];
/// The response to plain HTTP on a port with TLS.
pub const REQUIRES_TLS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 37\r\n\
    Connection: close\r\n\r\nthis port requires TLS: use https://\n";

/// The reply to a client of the Redis protocol on an HTTP port. The second line stops one that ignores its first error.
pub const NOT_FOR_COMMANDS: &[u8] =
    b"-ERR this port is for HTTP: send commands to the main port, which is 100 lower by default\r\n\
    HTTP/1.1 400 Bad Request\r\n\r\n";

/// Whether a connection begins with a RESP array or a TLS handshake, whose client would wait for a reply in vain.
pub fn is_other_protocol(first_bytes: &[u8]) -> bool {
    matches!(first_bytes.first(), Some(b'*' | 0x16))
}

/// A method that some path knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Returns a resource.
    Get,
    /// The same without the body.
    Head,
    /// Replaces a resource.
    Put,
    /// Creates something, or runs commands.
    Post,
    /// Changes a part of a resource.
    Patch,
    /// Removes a resource.
    Delete,
    /// Asks for the methods of a resource.
    Options,
    /// Any other.
    Other,
}

/// A request. Headers that nobody reads are dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// The path, percent-encoded.
    pub path: String,
    /// What follows the question mark.
    pub query: String,
    /// Known headers.
    pub headers: Headers,
    /// Whether the connection stays open after the response.
    pub keeps_alive: bool,
    /// Whether the version is HTTP/1.0, whose clients must be notified that the connection stays open.
    pub is_old: bool,
    /// The body.
    pub body: Vec<u8>,
}

impl Request {
    /// Whether the client is a browser.
    pub fn accepts_html(&self) -> bool {
        let accept = self.headers.accept.as_deref();
        accept.is_some_and(|accept| accept.contains("text/html"))
    }
}

/// Headers of a request; `None` if it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Headers {
    /// The host that the client believes to talk to.
    pub host: Option<String>,
    /// The site whose page has sent the request.
    pub origin: Option<String>,
    /// Credentials.
    pub authorization: Option<String>,
    /// Media types that the client accepts.
    pub accept: Option<String>,
    /// Versions that the resource must have.
    pub if_match: Option<String>,
    /// Versions that it must not have.
    pub if_none_match: Option<String>,
    /// The value of [`GUARD_HEADER`].
    pub guard: Option<String>,
    /// The headers that may give a write another meaning, with their names in lower case.
    pub modifiers: Vec<(&'static str, String)>,
}

/// The header in which a balancer names the guard of its connection, as in `REPL GUARD`.
pub const GUARD_HEADER: &str = "marline-guard";

/// Why a request is rejected. The connection must be closed: the next request could begin anywhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rejection {
    /// The status of the response.
    pub status: u16,
    /// What is wrong.
    pub reason: &'static str,
}

const fn reject(status: u16, reason: &'static str) -> Rejection {
    Rejection { status, reason }
}

/// Result of [`Parser::next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// A complete request.
    Request(Box<Request>),
    /// More input is needed.
    Incomplete,
    /// More input is needed, and the client waits for `100 Continue` before it sends that.
    Continue,
}

/// What remains to be read of a request.
#[derive(Debug, Default)]
enum Part {
    /// Request line and headers.
    #[default]
    Head,
    /// So many bytes of the body.
    Length(usize),
    /// The line with the length of the next chunk.
    ChunkLine,
    /// So many bytes of a chunk, and its line end.
    Chunk(usize),
    /// Headers after the last chunk, which are ignored.
    Trailers,
}

/// Parses the requests of a connection.
#[derive(Debug, Default)]
pub struct Parser {
    part: Part,
    /// The input up to here contains no end of the present part.
    searched: usize,
    /// The present request without its body.
    request: Option<Box<Request>>,
    body: Vec<u8>,
    /// Bytes of the body that were [dropped](Self::drop_body).
    dropped: usize,
}

impl Parser {
    /// Parses the beginning of `input`. Returns how many bytes were used; the others must be passed again.
    /// `body_bytes_max`: length of a body.
    ///
    /// # Errors
    /// The request is malformed or too long.
    pub fn next(
        &mut self,
        input: &[u8],
        body_bytes_max: usize,
    ) -> Result<(usize, Progress), Rejection> {
        let mut used = 0;
        loop {
            let rest = &input[used..];
            match self.part {
                Part::Head => {
                    // Empty lines before a request are ignored (RFC 9112, section 2.2).
                    if self.searched == 0 && matches!(rest.first(), Some(b'\r' | b'\n')) {
                        used += 1;
                        continue;
                    }
                    let Some(end) = self.head_end(rest)? else {
                        return Ok((used, Progress::Incomplete));
                    };
                    let (request, body, expects) = parse_head(&rest[..end], body_bytes_max)?;
                    (self.part, self.searched) = (body, 0);
                    self.request = Some(Box::new(request));
                    used += end;
                    if expects && used == input.len() && !matches!(self.part, Part::Length(0)) {
                        return Ok((used, Progress::Continue));
                    }
                }
                Part::Length(0) => return Ok((used, self.complete())),
                Part::Length(left) | Part::Chunk(left @ 1..) if !rest.is_empty() => {
                    let taken = left.min(rest.len());
                    self.body.extend_from_slice(&rest[..taken]);
                    self.part = match self.part {
                        Part::Length(_) => Part::Length(left - taken),
                        _ => Part::Chunk(left - taken),
                    };
                    used += taken;
                }
                Part::Chunk(0) if rest.len() >= 2 => {
                    if !rest.starts_with(b"\r\n") {
                        return Err(reject(400, "a chunk is longer than its announced length"));
                    }
                    (self.part, used) = (Part::ChunkLine, used + 2);
                }
                Part::ChunkLine => {
                    let Some(length) = self.line_length(rest)? else {
                        return Ok((used, Progress::Incomplete));
                    };
                    let chunk = match httparse::parse_chunk_size(&rest[..length]) {
                        Ok(Parsed::Complete((_, chunk))) if rest[0].is_ascii_hexdigit() => chunk,
                        _ => return Err(reject(400, "the length of a chunk is malformed")),
                    };
                    let allowed = body_bytes_max.saturating_sub(self.body.len() + self.dropped);
                    let chunk = usize::try_from(chunk).unwrap_or(usize::MAX);
                    if chunk > allowed {
                        return Err(TOO_LARGE);
                    }
                    self.part = match chunk {
                        0 => Part::Trailers,
                        _ => Part::Chunk(chunk),
                    };
                    used += length;
                }
                Part::Trailers => {
                    let Some(length) = self.line_length(rest)? else {
                        return Ok((used, Progress::Incomplete));
                    };
                    used += length;
                    if is_last_trailer(&rest[..length])? {
                        return Ok((used, self.complete()));
                    }
                }
                Part::Length(_) | Part::Chunk(_) => return Ok((used, Progress::Incomplete)),
            }
        }
    }

    /// Whether no request has begun.
    pub fn is_at_start(&self) -> bool {
        matches!(self.part, Part::Head) && self.searched == 0
    }

    /// The head of the present request, and the bytes that its body has at least.
    pub fn head(&self) -> Option<(&Request, usize)> {
        let announced = match self.part {
            Part::Length(left) | Part::Chunk(left) => left,
            Part::Head | Part::ChunkLine | Part::Trailers => 0,
        };
        Some((self.request.as_deref()?, self.body.len() + announced))
    }

    /// The bytes of the body that have arrived.
    pub fn body_bytes(&self) -> usize {
        self.body.len()
    }

    /// Drops them.
    pub fn drop_body(&mut self) {
        self.dropped += self.body.len();
        self.body.clear();
    }

    fn complete(&mut self) -> Progress {
        (self.part, self.dropped) = (Part::Head, 0);
        let body = std::mem::take(&mut self.body);
        let request = self.request.take();
        request.map_or(Progress::Incomplete, |request| {
            Progress::Request(Box::new(Request { body, ..*request }))
        })
    }

    /// The length of the head, with the empty line at its end.
    fn head_end(&mut self, input: &[u8]) -> Result<Option<usize>, Rejection> {
        while let Some(at) = memchr(b'\n', &input[self.searched..]) {
            let end = self.searched + at + 1;
            let after = match input[end..] {
                [b'\n', ..] => Some(end + 1),
                [b'\r', b'\n', ..] => Some(end + 2),
                // The end may arrive later.
                [] | [b'\r'] => return within(end, None),
                _ => None,
            };
            if after.is_some() {
                return within(end, after);
            }
            self.searched = end;
        }
        self.searched = input.len();
        within(input.len(), None)
    }

    /// The length of a line, with its end.
    fn line_length(&mut self, input: &[u8]) -> Result<Option<usize>, Rejection> {
        let found = memchr(b'\n', &input[self.searched..]).map(|at| self.searched + at + 1);
        self.searched = match found {
            Some(_) => 0,
            None => input.len(),
        };
        match found.unwrap_or(input.len()) {
            ..=CHUNK_LINE_BYTES_MAX => Ok(found),
            _ => Err(reject(400, "a line of a chunked body is too long")),
        }
    }
}

/// Whether a line after the last chunk ends the request. Servers disagree about a line without CR.
fn is_last_trailer(line: &[u8]) -> Result<bool, Rejection> {
    let text = line.strip_suffix(b"\r\n");
    let text = text.ok_or(reject(
        400,
        "a line of a chunked body does not end with CR LF",
    ))?;
    Ok(text.is_empty())
}

/// `end`, unless the head is too long already.
fn within(length: usize, end: Option<usize>) -> Result<Option<usize>, Rejection> {
    match length {
        ..=HEAD_BYTES_MAX => Ok(end),
        _ => Err(reject(431, "the path and the headers are too long")),
    }
}

const TOO_LARGE: Rejection = reject(413, "the body is too long");
const TWO_LENGTHS: Rejection = reject(400, "the length of the body is ambiguous");

/// What the headers say about the end of a request, and about the connection.
#[derive(Debug, Default)]
struct Framing {
    length: Option<usize>,
    is_chunked: bool,
    /// The client waits before it sends the body.
    expects_continue: bool,
    /// `Connection` has the option `keep-alive`.
    asks_to_keep: bool,
    /// `Connection` has the option `close`.
    asks_to_close: bool,
}

impl Framing {
    /// Reads a header. `is_old`: the version is HTTP/1.0.
    fn read(&mut self, name: &str, value: &str, is_old: bool) -> Result<(), Rejection> {
        match name {
            "content-length" => {
                let is_number = !value.is_empty() && value.bytes().all(|it| it.is_ascii_digit());
                if self.length.is_some() || !is_number {
                    return Err(TWO_LENGTHS);
                }
                self.length = Some(value.parse().unwrap_or(usize::MAX));
            }
            "transfer-encoding" if !value.eq_ignore_ascii_case("chunked") => {
                // Unless the last coding is chunked, the body has no known end (RFC 9112, section 6.3).
                let last = value.rsplit(',').next().unwrap_or_default().trim_ascii();
                let status = if last.eq_ignore_ascii_case("chunked") {
                    501
                } else {
                    400
                };
                return Err(reject(status, "the transfer coding must be chunked"));
            }
            "transfer-encoding" if self.is_chunked || is_old => return Err(TWO_LENGTHS),
            "transfer-encoding" => self.is_chunked = true,
            "expect" => {
                self.expects_continue = value.eq_ignore_ascii_case("100-continue") && !is_old;
            }
            "connection" => {
                for option in value.split(',').map(str::trim_ascii) {
                    self.asks_to_keep |= option.eq_ignore_ascii_case("keep-alive");
                    self.asks_to_close |= option.eq_ignore_ascii_case("close");
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// What follows the head.
    fn body(&self, body_bytes_max: usize) -> Result<Part, Rejection> {
        match (self.length, self.is_chunked) {
            (Some(_), true) => Err(TWO_LENGTHS),
            (Some(length), _) if length > body_bytes_max => Err(TOO_LARGE),
            (Some(length), _) => Ok(Part::Length(length)),
            (None, true) => Ok(Part::ChunkLine),
            (None, false) => Ok(Part::Length(0)),
        }
    }
}

impl Headers {
    /// Keeps a header if it is known.
    fn read(&mut self, name: &str, value: &str) -> Result<(), Rejection> {
        let place = match name {
            "host" => &mut self.host,
            "origin" => &mut self.origin,
            "authorization" => &mut self.authorization,
            "accept" => &mut self.accept,
            GUARD_HEADER => &mut self.guard,
            "if-match" => &mut self.if_match,
            "if-none-match" => &mut self.if_none_match,
            _ => {
                let known = MODIFIERS.iter().find(|it| **it == name);
                self.modifiers
                    .extend(known.map(|&name| (name, value.to_owned())));
                return Ok(());
            }
        };
        match place {
            None => *place = Some(value.to_owned()),
            // A list may have several lines (RFC 9110, section 5.3).
            Some(list) if matches!(name, "accept" | "if-match" | "if-none-match") => {
                list.extend([", ", value]);
            }
            Some(_) => return Err(reject(400, "a header is repeated")),
        }
        Ok(())
    }
}

/// Parses request line and headers. Returns the request without its body, what follows, and whether the client waits
/// before it sends the body.
fn parse_head(head: &[u8], body_bytes_max: usize) -> Result<(Request, Part, bool), Rejection> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut headers);
    match parsed.parse(head) {
        Ok(Parsed::Complete(_)) => {}
        Err(httparse::Error::TooManyHeaders) => {
            return Err(reject(431, "there are too many headers"));
        }
        Err(httparse::Error::Version) => {
            return Err(reject(505, "the version must be HTTP/1.0 or HTTP/1.1"));
        }
        Ok(Parsed::Partial) | Err(_) => return Err(reject(400, "the request is malformed")),
    }
    let is_old = parsed.version == Some(0);
    let mut known = Headers::default();
    let mut framing = Framing::default();
    for header in parsed.headers.iter() {
        // A value may contain any bytes above 127 (RFC 9110, section 5.5).
        let value = &*String::from_utf8_lossy(header.value.trim_ascii());
        let name = header.name.to_ascii_lowercase();
        known.read(&name, value)?;
        framing.read(&name, value, is_old)?;
    }
    if known.host.is_none() && !is_old {
        return Err(reject(400, "the header Host is missing"));
    }
    let part = framing.body(body_bytes_max)?;
    let target = parsed.path.unwrap_or_default();
    let target = match absolute_target(target) {
        Some((host, rest)) => {
            known.host = Some(host.to_owned());
            rest
        }
        None => target,
    };
    if !known.host.as_deref().is_none_or(is_host) {
        return Err(reject(400, "the host is malformed"));
    }
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let request = Request {
        method: method(parsed.method.unwrap_or_default()),
        path: if path.is_empty() { "/" } else { path }.to_owned(),
        query: query.to_owned(),
        headers: known,
        keeps_alive: !framing.asks_to_close && (framing.asks_to_keep || !is_old),
        is_old,
        body: Vec::new(),
    };
    Ok((request, part, framing.expects_continue))
}

/// The host and the rest of a whole address, as proxies send it. Its host replaces the header `Host` (RFC 9112, section
/// 3.2.2).
fn absolute_target(target: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = target.split_once("://")?;
    let is_http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    is_http.then(|| rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len())))
}

/// Whether a text has only the characters of a host and a port (RFC 3986, section 3.2.2).
fn is_host(text: &str) -> bool {
    let is_valid =
        |byte: u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(&byte);
    text.bytes().all(is_valid)
}

fn method(name: &str) -> Method {
    match name {
        "GET" => Method::Get,
        "HEAD" => Method::Head,
        "PUT" => Method::Put,
        "POST" => Method::Post,
        "PATCH" => Method::Patch,
        "DELETE" => Method::Delete,
        "OPTIONS" => Method::Options,
        _ => Method::Other,
    }
}

/// Decodes `%20`. Returns `None` if a percent sign is not followed by two hexadecimal digits.
pub fn percent_decoded(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => {
                let mut digit = || char::from(bytes.next()?).to_digit(16);
                (digit()? * 16 + digit()?) as u8
            }
            _ => byte,
        });
    }
    Some(decoded)
}

/// The names and the encoded values of a query.
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.split('&');
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// The name of a status.
pub fn title(status: u16) -> &'static str {
    match status {
        100 => "Continue",
        200 => "OK",
        204 => "No Content",
        304 => "Not Modified",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        412 => "Precondition Failed",
        413 => "Content Too Large",
        415 => "Unsupported Media Type",
        421 => "Misdirected Request",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        505 => "HTTP Version Not Supported",
        507 => "Insufficient Storage",
        _ => "Internal Server Error",
    }
}

/// A time as RFC 9110 writes it.
pub fn date(unix_ms: u64) -> String {
    let time = Timestamp::from_millisecond(unix_ms.cast_signed()).unwrap_or_default();
    let text = DateTimePrinter::new().timestamp_to_rfc9110_string(&time);
    text.unwrap_or_default()
}

/// An error as RFC 9457 describes it.
pub fn problem(status: u16, detail: &str) -> Response {
    let body = serde_json::json!({ "title": title(status), "status": status, "detail": detail });
    let response = Response::new(status, "application/problem+json", format!("{body}\n"));
    match status {
        // Chromium reads only one challenge from a line.
        401 => response
            .with(
                "WWW-Authenticate",
                "Basic realm=\"marline\", charset=\"UTF-8\"",
            )
            .with("WWW-Authenticate", "Bearer realm=\"marline\""),
        429 | 503 => response.with("Retry-After", RETRY_SECONDS),
        _ => response,
    }
}

/// A response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// The media type of the body.
    pub content_type: &'static str,
    /// Further headers.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// A response without further headers.
    pub fn new(status: u16, content_type: &'static str, body: impl Into<Vec<u8>>) -> Response {
        Response {
            status,
            content_type,
            headers: Vec::new(),
            body: body.into(),
        }
    }

    /// The same with another header. `value` contains no line end.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Response {
        self.headers.push((name, value.into()));
        self
    }

    /// The same for a client of HTTP/1.0 if `is_kept`: it expects the connection to be closed otherwise.
    #[must_use]
    pub fn with_keep_alive(self, is_kept: bool) -> Response {
        match is_kept {
            true => self.with("Connection", "keep-alive"),
            false => self,
        }
    }

    /// Status line and headers. `date`: the present time as RFC 9110 writes it.
    pub fn head(&self, date: &str, keeps_alive: bool) -> String {
        let Response {
            status,
            content_type,
            headers,
            body,
        } = self;
        let mut head = format!("HTTP/1.1 {status} {}\r\nDate: {date}\r\n", title(*status));
        // A status without a body has no length either (RFC 9110, section 8.6).
        if !matches!(status, 204 | 304) {
            let _ = write!(
                head,
                "Content-Type: {content_type}\r\nContent-Length: {}\r\nX-Content-Type-Options: nosniff\r\n",
                body.len()
            );
        }
        for (name, value) in headers {
            let _ = write!(head, "{name}: {value}\r\n");
        }
        if !keeps_alive {
            head.push_str("Connection: close\r\n");
        }
        head.push_str("\r\n");
        head
    }
}

#[cfg(test)]
mod tests;
