//! Tests of HTTP messages.

use super::*;

/// Parses all requests of `input`, which arrives in pieces of `piece` bytes.
fn parse(input: &[u8], piece: usize) -> Result<Vec<Request>, Rejection> {
    let (mut parser, mut waiting, mut found) = (Parser::default(), Vec::new(), Vec::new());
    for part in input.chunks(piece) {
        waiting.extend_from_slice(part);
        loop {
            let (used, progress) = parser.next(&waiting, 1000)?;
            waiting.drain(..used);
            match progress {
                Progress::Request(request) => found.push(*request),
                Progress::Incomplete | Progress::Continue => break,
            }
        }
    }
    Ok(found)
}

#[test]
fn requests_are_parsed_in_pieces_of_any_size() {
    let input = b"\r\nPUT /v1/kv/a%20b?ttl=5 HTTP/1.1\r\nHost: a:1\r\nContent-Length: 5\r\nIf-Match: \"x\"\r\n\r\nhello\
        GET / HTTP/1.1\nHost: a\n\nPOST http://a/x HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n\
        3;name=value\r\nabc\r\nA\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n\
        GET /old HTTP/1.0\r\n\r\nGET /last HTTP/1.1\r\nHost: a\r\nConnection: Close\r\n\r\n";
    for piece in [1, 2, 7, 100, 1000] {
        let requests = parse(input, piece).unwrap();
        let [put, get, post, old, last] = &requests[..] else {
            panic!("{requests:?}");
        };
        assert_eq!(
            (put.method, put.path.as_str()),
            (Method::Put, "/v1/kv/a%20b")
        );
        assert_eq!(
            (put.query.as_str(), &put.body[..]),
            ("ttl=5", &b"hello"[..])
        );
        assert_eq!(put.headers.if_match.as_deref(), Some("\"x\""));
        assert_eq!((get.method, get.keeps_alive), (Method::Get, true));
        assert_eq!(
            (post.path.as_str(), &post.body[..]),
            ("/x", &b"abc0123456789"[..])
        );
        assert_eq!((old.path.as_str(), old.keeps_alive), ("/old", false));
        assert_eq!((last.path.as_str(), last.keeps_alive), ("/last", false));
    }
}

#[test]
fn ambiguous_and_malformed_requests_are_rejected() {
    let long = format!("a: {}\r\n", "x".repeat(HEAD_BYTES_MAX));
    let many = "a: b\r\n".repeat(HEADERS_MAX);
    for (headers, status) in [
        ("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n", 400),
        ("Content-Length: 5\r\nContent-Length: 5\r\n", 400),
        ("Content-Length: 5, 5\r\n", 400),
        ("Content-Length: +5\r\n", 400),
        ("Content-Length: -5\r\n", 400),
        ("Content-Length:\r\n", 400),
        ("Content-Length: 1001\r\n", 413),
        ("Content-Length: 99999999999999999999999\r\n", 413),
        ("Transfer-Encoding: gzip, chunked\r\n", 501),
        ("Transfer-Encoding: identity\r\n", 400),
        (
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
            400,
        ),
        ("Transfer-Encoding : chunked\r\n", 400),
        (" Content-Length: 5\r\n", 400),
        ("Host: b\r\n", 400),
        ("a\r\n", 400),
        (&long, 431),
        (&many, 431),
    ] {
        let request = format!("POST / HTTP/1.1\r\nHost: a\r\n{headers}\r\n0\r\n\r\n");
        let shown = &headers[..headers.len().min(80)];
        for piece in [11, request.len()] {
            let error = parse(request.as_bytes(), piece).expect_err(shown);
            assert_eq!(error.status, status, "{shown}");
        }
    }
    for (request, status) in [
        ("GET / HTTP/1.1\r\n\r\n", 400),
        ("GET / HTTP/2.0\r\n\r\n", 505),
        ("GET /\r\n\r\n", 400),
        ("\u{1}\n\n", 400),
        ("GET /a b HTTP/1.1\r\nHost: a\r\n\r\n", 505),
    ] {
        assert_eq!(
            parse(request.as_bytes(), 1000).expect_err(request).status,
            status,
            "{request}"
        );
    }
    for chunks in [
        "3\r\nabcd\r\n",
        "x\r\n",
        "3\nabc\r\n",
        "ffffffffffffffffff\r\n",
        "3E8\r\n",
    ] {
        let request = format!(
            "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n{chunks}"
        );
        assert!(parse(request.as_bytes(), 1000).is_err(), "{chunks}");
    }
}

#[test]
fn a_client_that_waits_is_asked_for_the_body() {
    let head = b"PUT /a HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n";
    let mut parser = Parser::default();
    assert_eq!(parser.next(head, 10), Ok((head.len(), Progress::Continue)));
    assert!(!parser.is_at_start());
    let (used, progress) = parser.next(b"abcGET", 10).unwrap();
    assert!(matches!(progress, Progress::Request(request) if used == 3 && request.body == b"abc"));
}

#[test]
fn percent_encoding_is_decoded() {
    assert_eq!(percent_decoded("a%2Fb%00%ff+").unwrap(), b"a/b\0\xff+");
    for text in ["%", "%1", "%g0", "%+1"] {
        assert_eq!(percent_decoded(text), None, "{text}");
    }
    assert!(pairs("a=1&b=x=y&c").eq([("a", "1"), ("b", "x=y"), ("c", "")]));
}

#[test]
fn the_head_of_a_response_has_its_length() {
    let response = Response::new(404, "text/plain", "no").with("Retry-After", "1");
    assert_eq!(
        response.head("D", false),
        "HTTP/1.1 404 Not Found\r\nDate: D\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\
         X-Content-Type-Options: nosniff\r\nRetry-After: 1\r\nConnection: close\r\n\r\n"
    );
    let empty = Response::new(204, "", "").head("D", true);
    assert_eq!(empty, "HTTP/1.1 204 No Content\r\nDate: D\r\n\r\n");
}
