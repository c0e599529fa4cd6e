use proptest::prelude::*;

use super::*;

fn scan_error(bytes: &[u8]) -> Option<Violation> {
    FramingValidator::default()
        .scan(bytes)
        .err()
        .map(|error| error.violation)
}

/// Returns a POST request with `lines` after the `Host` header.
fn post_request(lines: &str) -> String {
    format!("POST / HTTP/1.1\r\nHost: a\r\n{lines}")
}

#[test]
fn valid_requests_are_accepted() {
    let table = [
        "GET / HTTP/1.1\r\nHost: a\r\n\r\n",
        "\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
        "GET / HTTP/1.0\r\n\r\n",
        "OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
        "GET http://a/ HTTP/1.1\r\nhost:a\r\n\r\n",
        "GET /\u{fc} HTTP/1.1\r\nHost: a\r\nX: \u{fc}\t\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: x\r\n\r\n\x01\x02not http\n\n",
    ];
    for request in table {
        assert_eq!(scan_error(request.as_bytes()), None, "{request:?}");
    }
    let bodies = [
        "Content-Length: 3\r\n\r\n\n\n\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
        "Content-Length: 0\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
        "Transfer-Encoding: Chunked\r\n\r\n3\r\n\n\n\n\r\nA ; x = \"y\\\";\";z\r\n0123456789\r\n0\r\nX: y\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
    ];
    for lines in bodies {
        assert_eq!(
            scan_error(post_request(lines).as_bytes()),
            None,
            "{lines:?}"
        );
    }
}

#[test]
fn invalid_requests_are_rejected() {
    let table = [
        ("GET / HTTP/1.1\nHost: a\r\n\r\n", Violation::BareLf),
        ("GET / HTTP/1.1\r\nHost: a\n\r\n", Violation::BareLf),
        ("GET / HTTP/1.1\r\nHost: a\r\n\n", Violation::BareLf),
        ("\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", Violation::BareLf),
        ("GET / HTTP/1.1\r\nHost: a\rb\r\n\r\n", Violation::Value),
        (
            "GET / HTTP/1.1\r\nHost: a\r\nX: a\0b\r\n\r\n",
            Violation::Value,
        ),
        ("GET  / HTTP/1.1\r\nHost: a\r\n\r\n", Violation::RequestLine),
        ("GET / HTTP/1.1 \r\nHost: a\r\n\r\n", Violation::RequestLine),
        (
            "GET /\t/ HTTP/1.1\r\nHost: a\r\n\r\n",
            Violation::RequestLine,
        ),
        ("GET / HTTP/1.2\r\nHost: a\r\n\r\n", Violation::RequestLine),
        ("GET / http/1.1\r\nHost: a\r\n\r\n", Violation::RequestLine),
        ("GET / HTTP/2.0\r\nHost: a\r\n\r\n", Violation::RequestLine),
        ("GET /\r\nHost: a\r\n\r\n", Violation::RequestLine),
        (
            "GET /a#b HTTP/1.1\r\nHost: a\r\n\r\n",
            Violation::RequestLine,
        ),
        ("G(T / HTTP/1.1\r\nHost: a\r\n\r\n", Violation::RequestLine),
        (
            "\r\n\r\n\r\n\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n",
            Violation::RequestLine,
        ),
        ("GET / HTTP/1.1\r\n\r\n", Violation::Host),
        ("GET / HTTP/1.1\r\nHost:\r\n\r\n", Violation::Host),
        (
            "GET / HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n",
            Violation::Host,
        ),
        (
            "GET / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n",
            Violation::Encoding,
        ),
    ];
    for (request, violation) in table {
        assert_eq!(
            scan_error(request.as_bytes()),
            Some(violation),
            "{request:?}"
        );
    }
    let after_host = [
        ("X : a\r\n\r\n", Violation::Name),
        (": a\r\n\r\n", Violation::Name),
        ("X\r\n\r\n", Violation::Name),
        ("X: a\r\n b\r\n\r\n", Violation::Folded),
        ("X: a\x0bb\r\n\r\n", Violation::Value),
        (
            "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n",
            Violation::Encoding,
        ),
        (
            "Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n",
            Violation::Encoding,
        ),
        (
            "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n",
            Violation::Encoding,
        ),
        (
            "Transfer-Encoding: gzip, chunked\r\n\r\n",
            Violation::Encoding,
        ),
        ("Transfer-Encoding: xchunked\r\n\r\n", Violation::Encoding),
        ("Transfer-Encoding:\x0bchunked\r\n\r\n", Violation::Value),
        ("Transfer-Encoding: identity\r\n\r\n", Violation::Encoding),
        ("Transfer-Encoding:\r\n\r\n", Violation::Encoding),
        (
            "Content-Length: 3\r\nContent-Length: 3\r\n\r\n",
            Violation::Length,
        ),
        ("Content-Length: 5, 5\r\n\r\n", Violation::Length),
        ("Content-Length: +5\r\n\r\n", Violation::Length),
        ("Content-Length: -1\r\n\r\n", Violation::Length),
        ("Content-Length: 0x5\r\n\r\n", Violation::Length),
        ("Content-Length: 005\r\n\r\n", Violation::Length),
        ("Content-Length: 00\r\n\r\n", Violation::Length),
        (
            "Content-Length: 99999999999999999999\r\n\r\n",
            Violation::Length,
        ),
        ("Content-Length:\r\n\r\n", Violation::Length),
    ];
    for (lines, violation) in after_host {
        assert_eq!(
            scan_error(post_request(lines).as_bytes()),
            Some(violation),
            "{lines:?}"
        );
    }
    let chunks = [
        ("0x5\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        (" 5\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("-5\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5;ext\nhello\r\n0\r\n\r\n", Violation::BareLf),
        ("5\nhello\r\n0\r\n\r\n", Violation::BareLf),
        ("5;\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5 \r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5;a=\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5;a=\"b\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5;a=\"b\"c\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5;[a]\r\nhello\r\n0\r\n\r\n", Violation::Chunk),
        ("5\r\nhelloX\r\n0\r\n\r\n", Violation::Chunk),
        ("5\r\nhello\n0\r\n\r\n", Violation::BareLf),
        ("10000000000000000\r\n", Violation::Chunk),
        ("0\r\nContent-Length: 3\r\n\r\n", Violation::Trailer),
        (
            "0\r\nTransfer-Encoding: chunked\r\n\r\n",
            Violation::Trailer,
        ),
        ("0\r\nhost: b\r\n\r\n", Violation::Trailer),
        ("0\r\nAuthorization: b\r\n\r\n", Violation::Trailer),
        ("0\r\nX-Forwarded-For: b\r\n\r\n", Violation::Trailer),
    ];
    for (chunk, violation) in chunks {
        let request = post_request(&format!("Transfer-Encoding: chunked\r\n\r\n{chunk}"));
        assert_eq!(scan_error(request.as_bytes()), Some(violation), "{chunk:?}");
    }
}

#[test]
fn an_endless_line_or_head_is_rejected() {
    let mut validator = FramingValidator::default();
    let endless = vec![b'a'; 1 << 12];
    let error = (0..64).find_map(|_| validator.scan(&endless).err());
    assert_eq!(error.map(|error| error.violation), Some(Violation::TooLong));

    let mut validator = FramingValidator::default();
    validator
        .scan(post_request("").as_bytes())
        .expect("a valid prefix");
    let error = (0..1 << 20).find_map(|_| validator.scan(b"X: yyyyyyyy\r\n").err());
    assert_eq!(error.map(|error| error.violation), Some(Violation::TooLong));
}

#[test]
fn the_head_limit_applies_to_each_request_separately() {
    let mut validator = FramingValidator::default();
    let request = post_request("Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX: y\r\n\r\n");
    for _ in 0..10_000 {
        validator.scan(request.as_bytes()).expect("a good request");
    }
}

proptest! {
    /// The result does not depend on how the bytes are split into reads.
    #[test]
    fn split_input_gives_the_same_result(
        parts in proptest::collection::vec(prop_oneof![
            Just("GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
            Just("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello"),
            Just("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"),
            Just("5\r\nhello\r\n"),
            Just("0\r\n\r\n"),
            Just("X: y\r\n"),
            Just("\r\n"),
            Just("\n"),
            Just("Content-Length: 1\r\n"),
        ], 0..8),
        cuts in proptest::collection::vec(1usize..9, 1..200),
    ) {
        let bytes = parts.concat().into_bytes();
        let whole = scan_error(&bytes);
        let mut validator = FramingValidator::default();
        let (mut at, mut cuts) = (0, cuts.iter().cycle());
        let mut pieces = None;
        while at < bytes.len() && pieces.is_none() {
            let end = bytes.len().min(at + cuts.next().expect("endless"));
            pieces = validator.scan(&bytes[at..end]).err().map(|error| error.violation);
            at = end;
        }
        prop_assert_eq!(whole, pieces);
    }
}
