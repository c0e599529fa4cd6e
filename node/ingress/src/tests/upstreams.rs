//! Unusual behaviour of upstream servers that the ingress must handle.

use fleet_proto::internal::backend::Protocol;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::harness::{HOST, TIMEOUT, start_ingress};
use super::http2::manual_upstream;
use super::http2_frames::{
    DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, RST_STREAM, SETTINGS, frame, read_frame,
};
use super::raw_connection::RawConnection;

#[tokio::test(flavor = "multi_thread")]
async fn repeated_lengths_and_spaces_before_colons_are_normalised() {
    let (listener, routes) = manual_upstream(Protocol::Http1).await;
    let (_control, ingress) = start_ingress(routes).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/").await;
    let mut upstream = RawConnection::accept(&listener).await;
    for rest in [
        "Content-Length: 5, 5\r\n\r\nhello",
        "Content-Length\t: 5\r\n\r\nhello",
        "Transfer-Encoding : chunked\r\n\r\n5\r\nhello\r\n0\r\nSum : 1\r\n\r\n",
    ] {
        upstream.read_until(b"\r\n\r\n").await.unwrap();
        let response = format!("HTTP/1.1 200 OK\r\nName : value\r\n{rest}");
        upstream.send(response).await;
        let response = client.response().await;
        assert_eq!(response.header("name"), Some("value"), "{rest}");
        assert_eq!(response.text(), "hello");
        client.get(HOST, "/").await;
    }
}

pub(super) const EARLY_HINTS: &str =
    "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n";
pub(super) const FINAL_RESPONSE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

#[tokio::test(flavor = "multi_thread")]
async fn early_hints_reach_http_1_1_clients_but_not_http_1_0_clients() {
    // Cover both HTTP/1.1 implementations: the ingress's own serves the request without `TE`, and
    // hyper the one with `TE`.
    for extra_header in ["", "TE: trailers\r\n"] {
        let (listener, routes) = manual_upstream(Protocol::Http1).await;
        let (_control, ingress) = start_ingress(routes).await;
        let mut client = ingress.connect().await;
        client
            .send(format!(
                "GET / HTTP/1.1\r\nHost: {HOST}\r\n{extra_header}\r\n"
            ))
            .await;
        let mut upstream = RawConnection::accept(&listener).await;
        upstream.send(EARLY_HINTS).await;
        let hints = client.response().await;
        assert_eq!(hints.status, 103);
        assert_eq!(hints.header("link"), Some("</a.css>; rel=preload"));
        upstream.send([EARLY_HINTS, FINAL_RESPONSE].concat()).await;
        assert_eq!(client.response().await.status, 103);
        assert_eq!(client.response().await.text(), "ok");

        upstream.read_until(b"\r\n\r\n").await.unwrap();
        client
            .send(format!("GET / HTTP/1.0\r\nHost: {HOST}\r\n\r\n"))
            .await;
        upstream.read_until(b"\r\n\r\n").await.unwrap();
        upstream.send([EARLY_HINTS, FINAL_RESPONSE].concat()).await;
        assert_eq!(client.response().await.status, 200);
    }
}

async fn accept_http2(listener: &TcpListener) -> TcpStream {
    let accepted = tokio::time::timeout(TIMEOUT, listener.accept()).await;
    let (mut upstream, _) = accepted.expect("a connection").unwrap();
    upstream.read_exact(&mut [0; 24]).await.unwrap();
    let settings = frame(SETTINGS, 0, 0, &[]);
    upstream.write_all(&settings).await.unwrap();
    upstream
}

/// Returns the stream id and payload of the next DATA frame.
async fn read_data_frame(upstream: &mut TcpStream) -> (u32, Vec<u8>) {
    loop {
        if let (DATA, stream, payload) = read_frame(upstream).await {
            return (stream, payload);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_is_sent_again_only_if_the_upstream_has_not_processed_it() {
    let refused_stream = frame(RST_STREAM, 0, 1, &7u32.to_be_bytes());
    let goaway = frame(GOAWAY, 0, 0, &[0; 8]);
    let internal_error = frame(RST_STREAM, 0, 1, &2u32.to_be_bytes());
    for (refusal, retry_stream_id) in [
        (refused_stream, Some(3)),
        (goaway, Some(1)),
        (internal_error, None),
    ] {
        let (listener, routes) = manual_upstream(Protocol::Http2).await;
        let (_control, ingress) = start_ingress(routes).await;
        let mut client = ingress.connect().await;
        let head = format!("POST / HTTP/1.1\r\nHost: {HOST}\r\nTransfer-Encoding: chunked\r\n");
        client.send(head + "\r\n3\r\none\r\n").await;
        let mut upstream = accept_http2(&listener).await;
        assert_eq!(read_data_frame(&mut upstream).await, (1, b"one".to_vec()));
        upstream.write_all(&refusal).await.unwrap();
        let Some(stream) = retry_stream_id else {
            assert_eq!(client.response().await.status, 502);
            continue;
        };
        if stream == 1 {
            upstream = accept_http2(&listener).await;
        }
        assert_eq!(
            read_data_frame(&mut upstream).await,
            (stream, b"one".to_vec())
        );
        client.send("3\r\ntwo\r\n0\r\n\r\n").await;
        assert_eq!(
            read_data_frame(&mut upstream).await,
            (stream, b"two".to_vec())
        );
        // 0x88 is `:status 200` in HPACK's static table.
        let response = frame(HEADERS, END_HEADERS | END_STREAM, stream, &[0x88]);
        upstream.write_all(&response).await.unwrap();
        assert_eq!(client.response().await.status, 200);
    }
}
