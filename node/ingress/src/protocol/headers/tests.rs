use super::*;
use crate::protocol::forwarded_headers::{Client, ForwardedHeaders};

type Lines<'a> = &'a [(&'a str, &'a str)];

fn map(lines: Lines<'_>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in lines {
        let name = HeaderName::try_from(*name).expect("a name");
        headers.append(name, HeaderValue::try_from(*value).expect("a value"));
    }
    headers
}

/// Returns the headers that an upstream gets for a request with these headers. A request without a
/// valid id gets the id 0xabc.
fn forwarded(lines: &[(&str, &str)]) -> HeaderMap {
    let mut headers = map(lines);
    let address = "[::ffff:192.0.2.7]:999".parse().expect("an address");
    let client = Client::new(address, 8080, "http");
    let id = (!filter_for_upstream(&mut headers)).then_some(0xabc);
    let host = HeaderValue::from_static("www.test:8080");
    ForwardedHeaders::new(&client, &host, id).add_to(&mut headers);
    headers
}

/// The headers that the ingress adds to every request.
const ADDED: [(&str, &str); 6] = [
    ("host", "www.test:8080"),
    ("x-forwarded-for", "192.0.2.7"),
    ("x-forwarded-proto", "http"),
    ("x-forwarded-host", "www.test:8080"),
    ("x-forwarded-port", "8080"),
    ("x-request-id", "00000000000000000000000000000abc"),
];

#[test]
fn request_headers_are_filtered() {
    let table: &[(&str, Lines<'_>, Lines<'_>)] = &[
        ("nothing", &[], &[]),
        (
            "forged",
            &[
                ("x-forwarded-for", "10.0.0.1"),
                ("x-forwarded-for", "10.0.0.2"),
                ("forwarded", "for=10.0.0.1"),
                ("x-real-ip", "10.0.0.1"),
                ("x_forwarded_for", "10.0.0.1"),
                ("proxy", "http://evil"),
                ("x-forwarded-prefix", "//evil"),
            ],
            &[],
        ),
        (
            "a length with a leading zero",
            &[("content-length", "010")],
            &[("content-length", "10")],
        ),
        ("an empty length", &[("content-length", "")], &[]),
        (
            "a repeated length",
            &[("content-length", "5"), ("content-length", "5")],
            &[("content-length", "5")],
        ),
        (
            "hop by hop",
            &[
                ("connection", "keep-alive, x-mine"),
                ("x-mine", "1"),
                ("keep-alive", "timeout=5"),
                ("te", "gzip"),
                ("transfer-encoding", "chunked"),
                ("upgrade", "websocket"),
                ("proxy-connection", "keep-alive"),
                ("accept", "*/*"),
            ],
            &[("accept", "*/*")],
        ),
        (
            "protected headers listed in Connection",
            &[
                (
                    "connection",
                    "x-forwarded-for, host, authorization, cookie, content-length",
                ),
                ("connection", "x-request-id, traceparent"),
                ("authorization", "Bearer 1"),
                ("cookie", "a=1"),
                ("content-length", "3"),
                ("traceparent", "00-1-2-00"),
            ],
            &[
                ("authorization", "Bearer 1"),
                ("cookie", "a=1"),
                ("content-length", "3"),
                ("traceparent", "00-1-2-00"),
            ],
        ),
        (
            "trailers",
            &[("te", "gzip, trailers")],
            &[("te", "trailers")],
        ),
        (
            "separate cookie fields",
            &[("cookie", "a=1"), ("cookie", "b=2")],
            &[("cookie", "a=1; b=2")],
        ),
    ];
    for (case, received, expected_lines) in table {
        let expected: Vec<_> = ADDED.iter().chain(*expected_lines).copied().collect();
        assert_eq!(forwarded(received), map(&expected), "{case}");
    }
}

#[test]
fn a_valid_request_id_from_the_client_is_kept() {
    let id = |received: &str| {
        let headers = forwarded(&[("x-request-id", received)]);
        headers[X_REQUEST_ID].to_str().expect("ascii").to_owned()
    };
    assert_eq!(id("from-outside-1"), "from-outside-1");
    for invalid in ["", "two words", &"a".repeat(129)] {
        assert_eq!(id(invalid), ADDED[5].1);
    }
    let two = forwarded(&[("x-request-id", "one"), ("x-request-id", "two words")]);
    assert_eq!(two, map(&ADDED), "two ids are ambiguous");
}

#[test]
fn response_headers_are_filtered() {
    let mut headers = map(&[
        ("connection", "close, x-mine"),
        ("x-mine", "1"),
        ("transfer-encoding", "chunked"),
        ("content-length", "3"),
        ("keep-alive", "timeout=5"),
        ("set-cookie", "a=1"),
        ("set-cookie", "b=2"),
    ]);
    filter_for_client(&mut headers);
    assert_eq!(
        headers,
        map(&[("set-cookie", "a=1"), ("set-cookie", "b=2")])
    );
}

#[test]
fn only_well_formed_upgrades_to_other_protocols_are_accepted() {
    let table: &[(&[(&str, &str)], bool)] = &[
        (&[("connection", "Upgrade"), ("upgrade", "websocket")], true),
        (
            &[
                ("connection", "keep-alive, upgrade"),
                ("upgrade", "my-protocol/2"),
            ],
            true,
        ),
        (&[("upgrade", "websocket")], false),
        (&[("connection", "upgrade")], false),
        (&[("connection", "upgrade"), ("upgrade", "h2c")], false),
        (
            &[("connection", "upgrade"), ("upgrade", "websocket, H2C")],
            false,
        ),
        (&[("connection", "upgrade"), ("upgrade", "HTTP/2.0")], false),
        (
            &[
                ("connection", "upgrade"),
                ("upgrade", "a"),
                ("upgrade", "b"),
            ],
            false,
        ),
    ];
    for (received, expected) in table {
        assert_eq!(
            requested_upgrade(&map(received)).is_some(),
            *expected,
            "{received:?}"
        );
    }
}
