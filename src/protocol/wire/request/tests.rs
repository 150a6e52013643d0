//! The request parser: segmentation, malformed input, limits and Telnet commands.

use super::*;

const LIMITS: Limits = Limits::trusted(512 << 20);

/// All requests in `input`, passed to the parser in pieces of `piece` bytes, up to the first error.
fn requests(input: &[u8], piece: usize) -> Vec<Result<Vec<Vec<u8>>, ProtocolError>> {
    let (mut parser, mut found) = (Parser::default(), Vec::new());
    let (mut start, mut end) = (0, 0);
    while end < input.len() {
        end = (end + piece).min(input.len());
        loop {
            match parser.next(&input[start..end], &LIMITS, true) {
                Ok(Progress::Incomplete) => break,
                Ok(Progress::Skipped { consumed } | Progress::Telnet { consumed, .. }) => {
                    start += consumed;
                }
                Ok(Progress::Request { consumed }) => {
                    let args = parser.args(&input[start..end]);
                    found.push(Ok(args.iter().map(<[u8]>::to_vec).collect()));
                    start += consumed;
                }
                Err(error) => {
                    found.push(Err(error));
                    return found;
                }
            }
        }
    }
    found
}

fn command(args: &[&[u8]]) -> Result<Vec<Vec<u8>>, ProtocolError> {
    Ok(args.iter().map(|arg| arg.to_vec()).collect())
}

#[test]
fn requests_are_the_same_for_every_segmentation() {
    let input = b"PING\r\n\r\n*2\r\n$4\r\nECHO\r\n$12\r\na\r\nb \"c\" \x00de\r\n*0\r\n# a comment\nset k 'v w'\n*-1\r\n*1\r\n$0\r\n\r\nGET a\n";
    let want = vec![
        command(&[b"PING"]),
        command(&[b"ECHO", b"a\r\nb \"c\" \x00de"]),
        command(&[b"set", b"k", b"v w"]),
        command(&[b""]),
        command(&[b"GET", b"a"]),
    ];
    for piece in 1..=input.len() {
        assert_eq!(requests(input, piece), want, "in pieces of {piece}");
    }
}

#[test]
fn malformed_requests_return_the_matching_error() {
    let cases: [(&[u8], ProtocolError); 11] = [
        (b"SET k \"v\n", ProtocolError::UnbalancedQuotes),
        (b"*x\r\n", ProtocolError::InvalidCount),
        (b"*2147483648\r\n", ProtocolError::InvalidCount),
        (b"*33554433\r\n", ProtocolError::InvalidCount),
        (b"*1\r\n$-1\r\n", ProtocolError::InvalidLength),
        (b"*1\r\n$99999999999\r\n", ProtocolError::InvalidLength),
        (b"*1\r\n$\r\n", ProtocolError::InvalidLength),
        (b"*1\r\n:1\r\n", ProtocolError::ExpectedDollar(b':')),
        (b"*1\r\n\r\nx", ProtocolError::ExpectedDollar(b'\r')),
        (b"*1\r\n$2\r\nabcd", ProtocolError::ExpectedCrLf),
        (b"\x16\x03\x01\x02\x00\x01", ProtocolError::Tls),
    ];
    for (input, error) in cases {
        assert_eq!(
            requests(input, input.len()),
            [Err(error)],
            "{:?}",
            input.escape_ascii().to_string()
        );
    }
}

#[test]
fn a_tls_handshake_is_detected_in_every_segmentation() {
    for piece in 1..6 {
        let found = requests(b"\x16\x03\x01\x02\x00\x01", piece);
        assert_eq!(found, [Err(ProtocolError::Tls)], "in pieces of {piece}");
    }
    assert_eq!(requests(b"\x16\n", 1), [command(&[b"\x16"])]);
}

#[test]
fn lines_longer_than_the_limit_are_rejected() {
    let long = vec![b'a'; LIMITS.line_bytes_max + 1];
    assert_eq!(requests(&long, 4096), [Err(ProtocolError::InlineTooBig)]);
    let count = [b"*".as_slice(), &vec![b'1'; LIMITS.line_bytes_max + 9]].concat();
    assert_eq!(requests(&count, 4096), [Err(ProtocolError::CountTooLong)]);
    let length = [
        b"*1\r\n$".as_slice(),
        &vec![b'1'; LIMITS.line_bytes_max + 9],
    ]
    .concat();
    assert_eq!(requests(&length, 4096), [Err(ProtocolError::LengthTooLong)]);
    // One byte too long: the result does not depend on whether the line end has arrived.
    let just = [&count[..LIMITS.line_bytes_max + 1], b"\r\n"].concat();
    for piece in [just.len() - 2, just.len()] {
        assert_eq!(requests(&just, piece), [Err(ProtocolError::CountTooLong)]);
    }
}

#[test]
fn limits_are_lower_before_authentication() {
    let mut parser = Parser::default();
    assert_eq!(
        parser.next(b"*11\r\n", &Limits::UNAUTHENTICATED, false),
        Err(ProtocolError::UnauthenticatedCount)
    );
    assert_eq!(
        parser.next(b"*1\r\n$16385\r\n", &Limits::UNAUTHENTICATED, false),
        Err(ProtocolError::UnauthenticatedLength)
    );
}

#[test]
fn telnet_commands_are_skipped() {
    let ctrl_c = b"\xff\xf4\xff\xfd\x06PING\r\n";
    for piece in 1..=ctrl_c.len() {
        assert_eq!(
            requests(ctrl_c, piece),
            [command(&[b"PING"])],
            "in pieces of {piece}"
        );
    }
    let refusal = b"\xff\xfc\x06".as_slice();
    let next = Parser::default().next(&ctrl_c[2..], &LIMITS, false);
    assert_eq!(
        next,
        Ok(Progress::Telnet {
            consumed: 3,
            refusal
        })
    );
}

#[test]
fn fast_paths_check_the_limits() {
    let limits = Limits {
        line_bytes_max: 24,
        arguments_max: 4,
        argument_bytes_max: 12,
        unauthenticated: false,
    };
    let parse = |input: &[u8]| Parser::default().next(input, &limits, false);
    assert_eq!(
        parse(b"*5\r\n$1\r\na\r\n"),
        Err(ProtocolError::InvalidCount)
    );
    assert_eq!(parse(b"*1\r\n$13\r\n"), Err(ProtocolError::InvalidLength));
    assert_eq!(parse(b"*1\r\n$12\r\n"), Ok(Progress::Incomplete));
}

#[test]
fn a_discarded_line_is_skipped_in_every_segmentation() {
    let mut parser = Parser::default();
    parser.discard_line();
    assert_eq!(
        parser.next(b"rubbish", &LIMITS, false),
        Ok(Progress::Skipped { consumed: 7 }),
        "input is discarded before the line end arrives"
    );
    assert!(!parser.is_at_start());
    assert_eq!(
        parser.next(b"bish\nPING\n", &LIMITS, false),
        Ok(Progress::Skipped { consumed: 5 })
    );
    assert_eq!(
        parser.next(b"PING\n", &LIMITS, false),
        Ok(Progress::Request { consumed: 5 })
    );
}
