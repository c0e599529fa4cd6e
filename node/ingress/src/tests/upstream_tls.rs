//! TLS to upstreams.
//!
//! A mock upstream responds with its id. At `/count` it responds with the number of body bytes and
//! the number of trailers.

use fleet_proto::internal::backend::Protocol;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::harness::{HOST, start_ingress, table};
use super::http2::manual_upstream;
use super::mock_upstream::MockUpstream;
use super::tls::certificates::TestCertificate;

#[tokio::test(flavor = "multi_thread")]
async fn connections_to_a_self_signed_upstream_are_reused() {
    for protocol in [Protocol::Http1Tls, Protocol::Http2Tls] {
        let upstream = MockUpstream::with_protocol(1, protocol).await;
        let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
        let mut client = ingress.connect().await;
        let body = "x".repeat(1 << 20);
        for _ in 0..10 {
            let length = body.len();
            client
                .send(format!(
                    "POST /count HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {length}\r\n\r\n{body}"
                ))
                .await;
            assert_eq!(client.response().await.text(), format!("{length} 0"));
            client.get(HOST, "/large").await;
            assert_eq!(client.response().await.body.len(), 32 << 10);
        }
        // Not exactly 1: a request can arrive before the previous one has freed its connection.
        assert!(upstream.connections() < 10, "{protocol:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_is_relayed() {
    let upstream = MockUpstream::with_protocol(1, Protocol::Http1Tls).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client.send(format!("GET /upgrade HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")).await;
    assert_eq!(client.response().await.status, 101);
    let frame = [0x81, 0x82, 0, 0, 0, 0, b'h', b'i'];
    client.send(frame).await;
    assert_eq!(client.read_exact(frame.len()).await, frame);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_handshake_is_retried_at_another_upstream() {
    let mut plain = MockUpstream::start(1).await;
    // The route table announces TLS, but this upstream speaks plain HTTP.
    plain.protocol = Protocol::Http1Tls;
    let secure = MockUpstream::with_protocol(2, Protocol::Http1Tls).await;
    let (_control, ingress) = start_ingress(table(1, &[&plain, &secure])).await;
    while plain.connections() == 0 {
        assert_eq!(ingress.get(HOST, "/").await, (200, "2".to_owned()));
    }
    assert!(plain.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_can_end_without_close_notify() {
    let (listener, table) = manual_upstream(Protocol::Http1Tls).await;
    let (_control, ingress) = start_ingress(table).await;
    let serve = async {
        let acceptor = TestCertificate::new(&["unrelated.test"]).acceptor("http/1.1");
        let mut tls = acceptor
            .accept(listener.accept().await.unwrap().0)
            .await
            .unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(tls.read_u8().await.unwrap());
        }
        tls.write_all(b"HTTP/1.0 200 OK\r\n\r\nall").await.unwrap();
        tls.flush().await.unwrap();
    };
    let (response, ()) = tokio::join!(ingress.get(HOST, "/"), serve);
    assert_eq!(response, (200, "all".to_owned()));
}
