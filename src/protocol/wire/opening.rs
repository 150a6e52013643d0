//! The first bytes of a connection: an optional header of a proxy, then HTTP or commands.
//!
//! ```text
//!   PROXY TCP4 10.0.0.7 10.0.0.1 51324 9000      the client's address (HAProxy's PROXY protocol)
//!   GET /v1/greeting HTTP/1.1                    HTTP
//!   GET /v1/greeting                             a command
//! ```
//!
//! Only an incomplete line is held back, which no parser could have acted on.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::http::HEAD_BYTES_MAX;
use super::proxy::{self, Header};

/// What a proxy is sent before its connection is closed on purpose, as by CLIENT KILL.
pub const KILLED: &[u8] =
    b"-UNKNOWN the client was killed: a command without a reply may have been executed\r\n";
/// The message, in RESP3, that a subscriber in a line format gets after a gap. Other subscribers are disconnected.
pub const MISSED: &[u8] = b">2\r\n$6\r\nmissed\r\n$27\r\nmessages may have been lost\r\n";
/// The beginning of the message that a balancer is sent when one of its commands waits for an element.
const WAITING: &str = ">2\r\n+waiting\r\n:";
const METHODS: [&[u8]; 7] = [
    b"GET ",
    b"HEAD ",
    b"POST ",
    b"PUT ",
    b"DELETE ",
    b"OPTIONS ",
    b"PATCH ",
];
/// The first bytes of a request target: a path, `*`, or a whole address.
const TARGETS: [&[u8]; 4] = [b"/", b"*", b"http://", b"https://"];
/// Telnet's escape byte, which begins an option that must be answered at once.
const IAC: u8 = 0xff;

/// What a connection begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// More input is needed.
    Incomplete,
    /// The header of a proxy, with the address of its client if it names one. Another opening follows.
    Proxy(Option<SocketAddr>),
    /// A request of HTTP.
    Http,
    /// Anything else.
    Other,
}

/// Finds what a connection begins with.
#[derive(Debug)]
pub struct Opening {
    /// The input so far, without the header of a proxy.
    pub bytes: Vec<u8>,
    /// The input up to here contains no line end.
    searched: usize,
    accepts_proxy: bool,
    accepts_http: bool,
}

impl Opening {
    /// For a port that accepts the header of a proxy, HTTP among commands, or both.
    pub fn new(accepts_proxy: bool, accepts_http: bool) -> Opening {
        Opening {
            bytes: Vec::new(),
            searched: 0,
            accepts_proxy,
            accepts_http,
        }
    }

    /// Examines [`bytes`](Self::bytes), and removes the header of a proxy from them.
    pub fn find(&mut self) -> Found {
        if self.accepts_proxy {
            match proxy::parse(&self.bytes) {
                Header::Incomplete => return Found::Incomplete,
                Header::Absent => self.accepts_proxy = false,
                Header::Found(length, client) => {
                    self.bytes.drain(..length);
                    self.accepts_proxy = false;
                    return Found::Proxy(client);
                }
            }
        }
        let input = &self.bytes[..];
        if !(self.accepts_http && may_be_request(input)) {
            return Found::Other;
        }
        let end = memchr::memchr2(b'\n', IAC, &input[self.searched..]);
        let Some(length) = end.map(|at| self.searched + at + 1) else {
            self.searched = input.len();
            return match input.len() {
                // The parser of HTTP reports the limit.
                HEAD_BYTES_MAX.. => Found::Http,
                _ => Found::Incomplete,
            };
        };
        let version = input[..length]
            .trim_ascii_end()
            .split(|&byte| byte == b' ')
            .nth(2);
        match version.is_some_and(|version| version.starts_with(b"HTTP/")) {
            true => Found::Http,
            false => Found::Other,
        }
    }
}

/// Whether `input` begins with `prefix`, or may do so when more has arrived.
fn may_begin(input: &[u8], prefix: &[u8]) -> bool {
    input.iter().zip(prefix).all(|(a, b)| a == b)
}

fn may_be_request(input: &[u8]) -> bool {
    let mut methods = METHODS.iter().filter(|method| may_begin(input, method));
    methods.any(|method| {
        let target = input.get(method.len()..).unwrap_or_default();
        TARGETS.iter().any(|prefix| may_begin(target, prefix))
    })
}

/// The header that names a client, or none. The address that it has connected to is left unspecified.
pub fn proxy_header(client: Option<SocketAddr>) -> String {
    let Some(client) = client else {
        return "PROXY UNKNOWN\r\n".to_owned();
    };
    let (ip, port) = (client.ip().to_canonical(), client.port());
    match ip {
        IpAddr::V4(_) => format!("PROXY TCP4 {ip} {} {port} 0\r\n", Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => format!("PROXY TCP6 {ip} {} {port} 0\r\n", Ipv6Addr::UNSPECIFIED),
    }
}

/// The message that the command with this number waits for an element.
pub fn waiting(number: u64) -> String {
    format!("{WAITING}{number}\r\n")
}

/// The number in such a message.
pub fn waiting_number(reply: &[u8]) -> Option<u64> {
    super::number::parse_u64(reply.strip_prefix(WAITING.as_bytes())?.trim_ascii_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Everything that is found in an input that arrives in pieces of this length.
    fn found(input: &[u8], piece: usize) -> Vec<Found> {
        let (mut opening, mut all) = (Opening::new(true, true), Vec::new());
        for part in input.chunks(piece) {
            opening.bytes.extend_from_slice(part);
            loop {
                match opening.find() {
                    Found::Incomplete => break,
                    found @ Found::Proxy(_) => all.push(found),
                    found => return [all, vec![found]].concat(),
                }
            }
        }
        all
    }

    #[test]
    fn openings_are_found_in_pieces_of_any_size() {
        use Found::{Http, Other, Proxy};
        let client = "[fd00::7]:51324".parse().ok();
        let header = proxy_header(client);
        for (input, expected) in [
            ("GET /a HTTP/1.1\r\n".to_owned(), vec![Http]),
            ("OPTIONS * HTTP/1.0\n".to_owned(), vec![Http]),
            ("GET /a\r\nGET /a HTTP/1.1\r\n".to_owned(), vec![Other]),
            ("GET a".to_owned(), vec![Other]),
            ("*".to_owned(), vec![Other]),
            ("GET /a HTTP/1.1".to_owned(), vec![]),
            ("PROXY TCP4 a b 1 2\r\n".to_owned(), vec![Other]),
            (format!("PROXY {}", "x".repeat(107)), vec![Other]),
            (
                format!("{header}PUT /a HTTP/1.1\r\n"),
                vec![Proxy(client), Http],
            ),
            (
                format!("{header}\r\nPUT /a HTTP/1.1\r\n"),
                vec![Proxy(client), Other],
            ),
            (
                format!("{}{header}", proxy_header(None)),
                vec![Proxy(None), Other],
            ),
        ] {
            for piece in [1, 3, 1000] {
                assert_eq!(found(input.as_bytes(), piece), expected, "{input:?}");
            }
        }
    }
}
