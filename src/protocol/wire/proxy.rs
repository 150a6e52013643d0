//! The header with which a proxy names its client: HAProxy's PROXY protocol, versions 1 and 2.
//!
//! ```text
//!   PROXY TCP4 10.0.0.7 10.0.0.1 51324 9000 CRLF             PROXY UNKNOWN CRLF: the proxy's own address counts
//!   signature | version, command | family, transport | length u16 | source, destination, their ports | extensions
//! ```
//!
//! Source: "The PROXY protocol", sections 2.1 and 2.2.

use std::net::{IpAddr, SocketAddr};

const TEXT: &[u8] = b"PROXY ";
/// Longest header of version 1, with its line end.
const TEXT_BYTES_MAX: usize = 107;
const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Version 2 with the command for the proxy's own connections, and with that for its clients.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;
/// The families with addresses of the internet.
const IPV4: u8 = 1;
const IPV6: u8 = 2;

/// What an input begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// More input is needed.
    Incomplete,
    /// No valid header.
    Absent,
    /// A header of this length, and its client if it names one.
    Found(usize, Option<SocketAddr>),
}

/// Examines the beginning of a connection.
pub fn parse(input: &[u8]) -> Header {
    let may_begin = |prefix: &[u8]| input.iter().zip(prefix).all(|(a, b)| a == b);
    match () {
        () if may_begin(TEXT) => parse_text(input),
        () if may_begin(SIGNATURE) => parse_binary(input).unwrap_or(Header::Incomplete),
        () => Header::Absent,
    }
}

/// The length of the header at the beginning of a connection, which is 0 without one; `None`: more input is needed.
pub fn length(input: &[u8]) -> Option<usize> {
    match parse(input) {
        Header::Incomplete => None,
        Header::Absent => Some(0),
        Header::Found(length, _) => Some(length),
    }
}

fn parse_text(input: &[u8]) -> Header {
    let head = &input[..input.len().min(TEXT_BYTES_MAX)];
    // An option of telnet must be answered at once.
    let Some(end) = head.iter().position(|&it| it == b'\n' || !it.is_ascii()) else {
        return match head.len() {
            TEXT_BYTES_MAX => Header::Absent,
            _ => Header::Incomplete,
        };
    };
    let client = || {
        let text = str::from_utf8(&head[..=end]).ok()?.strip_suffix("\r\n")?;
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["PROXY", "UNKNOWN", ..] => Some(None),
            ["PROXY", "TCP4" | "TCP6", client, _, port, _] => Some(Some(SocketAddr::new(
                client.parse().ok()?,
                port.parse().ok()?,
            ))),
            _ => None,
        }
    };
    client().map_or(Header::Absent, |client| Header::Found(end + 1, client))
}

/// `None`: more input is needed.
fn parse_binary(input: &[u8]) -> Option<Header> {
    let (&[command, family, high, low], rest) =
        input.get(SIGNATURE.len()..)?.split_first_chunk()?;
    if !matches!(command, LOCAL | PROXY) {
        return Some(Header::Absent);
    }
    let body = rest.get(..u16::from_be_bytes([high, low]).into())?;
    let client = match (command, family >> 4) {
        (PROXY, IPV4) => source::<4>(body).map(Some),
        (PROXY, IPV6) => source::<16>(body).map(Some),
        _ => Some(None),
    };
    let length = input.len() - rest.len() + body.len();
    Some(client.map_or(Header::Absent, |client| Header::Found(length, client)))
}

/// The source among two addresses of `N` bytes and their ports.
fn source<const N: usize>(body: &[u8]) -> Option<SocketAddr>
where
    IpAddr: From<[u8; N]>,
{
    let &[high, low, _, _] = body.get(2 * N..)?.first_chunk()?;
    let ip = IpAddr::from(*body.first_chunk::<N>()?);
    Some(SocketAddr::new(ip, u16::from_be_bytes([high, low])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_headers_are_incomplete_up_to_their_last_byte() {
        let v6 = [&[0xfd; 16][..], &[0; 16], &[0, 7, 0, 9]].concat();
        let with_extension = [10, 0, 0, 7, 10, 0, 0, 1, 1, 0, 0, 9, 4, 0, 1, 0];
        for (start, body, client) in [
            ([PROXY, 0x11], &with_extension[..], Some("10.0.0.7:256")),
            (
                [PROXY, 0x21],
                &v6,
                Some("[fdfd:fdfd:fdfd:fdfd:fdfd:fdfd:fdfd:fdfd]:7"),
            ),
            ([LOCAL, 0x11], &with_extension, None),
            ([PROXY, 0x31], &[0; 216], None),
            ([LOCAL, 0], &[], None),
        ] {
            let header = [SIGNATURE, &start, &[0, body.len() as u8], body].concat();
            assert!((0..header.len()).all(|end| parse(&header[..end]) == Header::Incomplete));
            let found = Header::Found(header.len(), client.map(|it| it.parse().unwrap()));
            assert_eq!(parse(&[&header, &b"PING"[..]].concat()), found);
        }
        for rest in [&[0x31, 0x11, 0, 0][..], &[PROXY, 0x11, 0, 1, 0]] {
            assert_eq!(parse(&[SIGNATURE, rest].concat()), Header::Absent);
        }
    }
}
