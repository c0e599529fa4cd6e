//! Streamed bodies, trailers and upgrades.
//!
//! A mock upstream responds with its id. At `/count` it responds with the number of body bytes and
//! the number of trailers. The status reports of the ingress list an upstream as `busy` while it
//! has requests in flight. The first argument of `table` is the version of the route table.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::harness::{HOST, start_ingress, table, unbuffered_table};
use super::mock_upstream::MockUpstream;

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_is_a_tunnel_and_keeps_its_upstream_busy() {
    let (upstream, next) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client
        .send(format!(
            "GET /upgrade HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Key: abc\r\n\r\n"
        ))
        .await;
    let response = client.response().await;
    assert_eq!(
        (response.status, response.header("upgrade")),
        (101, Some("websocket"))
    );
    assert_eq!(response.header("sec-websocket-accept"), Some("yes"));
    control.send_table(table(2, &[&next]));
    assert_eq!(control.wait_until_applied(2).await.busy, [1]);
    for message in ["\0\n\nnot http", "GET / HTTP/1.1\r\n\r\n"] {
        client.send(message).await;
        assert_eq!(client.read_exact(message.len()).await, message.as_bytes());
    }
    drop(client);
    control.next_status(|status| status.busy.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declined_upgrade_closes_the_connection() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    for protocol in ["websocket", "h2c"] {
        let mut client = ingress.connect().await;
        // The second request must not be parsed, because that would smuggle it.
        client
            .send(format!(
                "GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: upgrade\r\nUpgrade: {protocol}\r\n\
                 \r\nGET /smuggled HTTP/1.1\r\nHost: {HOST}\r\n\r\n"
            ))
            .await;
        let response = client.response().await;
        assert_eq!(
            (response.status, response.header("connection")),
            (200, Some("close"))
        );
        assert!(client.response_or_close().await.is_none());
    }
    let received = upstream.requests();
    assert!(
        received.iter().all(|received| received.line == "GET /"),
        "{received:?}"
    );
    assert_eq!(received[0].headers["upgrade"], "websocket");
    assert!(
        !received[1].headers.contains_key("upgrade"),
        "h2c was passed on"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_upload_is_streamed_with_backpressure() {
    const CHUNK: usize = 64 << 10;
    // Far more than the socket buffers can hold, whatever the kernel's settings.
    const UNBOUNDED: usize = 1 << 30;
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client
        .send(format!(
            "POST /echo HTTP/1.1\r\nHost: {HOST}\r\nTransfer-Encoding: chunked\r\n\r\n"
        ))
        .await;
    let mut chunk = format!("{CHUNK:x}\r\n").into_bytes();
    chunk.resize(chunk.len() + CHUNK, 7u8);
    chunk.extend_from_slice(b"\r\n");
    // The echo is not read, so writing blocks when the socket buffers are full.
    let (mut chunks, mut at) = (0, 0);
    loop {
        let write = tokio::time::timeout(
            Duration::from_millis(500),
            client.stream.write(&chunk[at..]),
        );
        let Ok(count) = write.await else { break };
        at += count.unwrap();
        if at == chunk.len() {
            (chunks, at) = (chunks + 1, 0);
        }
        assert!(
            chunks * CHUNK < UNBOUNDED,
            "the ingress accepted 1 GiB without backpressure"
        );
    }

    // The rest of the upload proceeds once the echo is read.
    let mut rest = chunk[at..].to_vec();
    rest.extend_from_slice(b"0\r\n\r\n");
    let length = CHUNK * (chunks + 1);
    let (mut reader, mut writer) = client.stream.into_split();
    let write_task = tokio::spawn(async move {
        writer.write_all(&rest).await.unwrap();
        writer
    });
    // The echo is chunked, so count only the payload bytes.
    let (mut received, mut part) = (0, vec![0u8; CHUNK]);
    while received < length {
        let count = reader.read(&mut part).await.unwrap();
        assert!(
            count > 0,
            "the echo ended after {received} of {length} bytes"
        );
        received += part[..count].iter().filter(|byte| **byte == 7).count();
    }
    assert_eq!(received, length, "more came back than was sent");
    drop(write_task.await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_and_trailers_are_forwarded() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    for method in ["POST", "GET"] {
        client
            .send(format!(
                "{method} /count HTTP/1.1\r\nHost: {HOST}\r\nTE: trailers\r\nTrailer: x-sum\r\n\
                 Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n3;x=y\r\n...\r\n0\r\nX-Sum: 1\r\n\r\n"
            ))
            .await;
        assert_eq!(client.response().await.text(), "8 1", "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_connection_is_not_reused_after_an_early_response() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(unbuffered_table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    // The upstream responds immediately, and the body is never completed.
    client
        .send(format!(
            "POST / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 100000\r\n\r\nGET /"
        ))
        .await;
    assert_eq!(client.response().await.status, 200);
    drop(client);
    for _ in 0..10 {
        assert_eq!(ingress.get(HOST, "/").await, (200, "1".to_owned()));
    }
    let lines: Vec<_> = upstream
        .requests()
        .into_iter()
        .map(|received| received.line)
        .collect();
    assert_eq!(lines[0], "POST /");
    assert!(lines[1..].iter().all(|line| line == "GET /"), "{lines:?}");
    assert!(
        upstream.connections() >= 2,
        "the connection was reused after an early response"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn expect_100_continue_is_answered_before_the_body() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client
        .send(format!(
            "POST /count HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n"
        ))
        .await;
    let interim = client.read_until(b"\r\n\r\n").await.unwrap();
    assert!(
        interim.starts_with(b"HTTP/1.1 100"),
        "{}",
        String::from_utf8_lossy(&interim)
    );
    client.send("hello").await;
    assert_eq!(client.response().await.text(), "5 0");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_sent_events_arrive_one_by_one() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/events").await;
    let head = client.read_until(b"\r\n\r\n").await.unwrap();
    let head = String::from_utf8(head).unwrap().to_lowercase();
    assert!(head.contains("content-type: text/event-stream"), "{head}");
    // The upstream sends the second event only after the first has arrived.
    assert_eq!(client.chunk().await.unwrap(), b"data: one\n\n");
    upstream.unblock();
    assert_eq!(client.chunk().await.unwrap(), b"data: two\n\n");
    assert_eq!(client.chunk().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_404_keeps_the_connection_open_only_if_the_request_body_is_complete() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    let post = |length| {
        format!("POST / HTTP/1.1\r\nHost: unknown.test\r\nContent-Length: {length}\r\n\r\nhello")
    };
    client.send(post(5)).await;
    let response = client.response().await;
    assert_eq!(
        (response.status, response.header("connection")),
        (404, None)
    );
    client.get(HOST, "/").await;
    assert_eq!(client.response().await.text(), "1");
    // One byte of this body is missing, so the connection cannot be reused.
    client.send(post(6)).await;
    let response = client.response().await;
    assert_eq!(
        (response.status, response.header("connection")),
        (404, Some("close"))
    );
    client.wait_for_close().await;
}
