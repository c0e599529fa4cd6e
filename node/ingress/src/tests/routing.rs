//! Routing by host, and the headers that upstreams get.
//!
//! A mock upstream responds with its id. The number that `table` and `wait_until_applied` take is
//! the version of the route table.

use bytes::Bytes;
use http::{Request, Version};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::control::MockControl;
use super::harness::{HOST, Setup, environment, pool, start_ingress, table};
use super::mock_upstream::{MockUpstream, RecordedRequest};

#[tokio::test(flavor = "multi_thread")]
async fn hosts_are_routed_to_their_release() {
    let (active_upstream, inactive_upstream) =
        (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let mut in_maintenance = environment("staging", &[("www.staging.shop.test", "R1")], Vec::new());
    in_maintenance.pools.push(pool("R1", &[]));
    in_maintenance.maintenance = true;
    let mut table = table(1, &[&active_upstream]);
    table.environments[0]
        .pools
        .push(pool("R2", &[&inactive_upstream]));
    let mut inactive_host = table.environments[0].hosts[0].clone();
    inactive_host.host = "www.8ef9d2f.prod.shop.test".to_owned();
    inactive_host.release = "R2".to_owned();
    table.environments[0].hosts.push(inactive_host);
    table.environments.push(in_maintenance);
    let (_control, ingress) = start_ingress(table).await;

    let cases = [
        (HOST, 200, "1"),
        ("WWW.Prod.Shop.Test:8080", 200, "1"),
        ("de.www.prod.shop.test", 200, "1"),
        ("a.b.www.prod.shop.test.", 200, "1"),
        ("www.8ef9d2f.prod.shop.test", 200, "2"),
        (
            "prod.shop.test",
            404,
            "No app is configured for prod.shop.test.",
        ),
        ("www.0000000.prod.shop.test", 404, "No app is configured"),
        (
            "www.staging.shop.test",
            503,
            "www.staging.shop.test is down for maintenance.",
        ),
    ];
    for (host, expected_status, expected) in cases {
        let (actual_status, body) = ingress.get(host, "/").await;
        assert_eq!(actual_status, expected_status, "{host}: {body}");
        assert!(body.contains(expected), "{host}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_and_upstream_connections_are_reused() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    for _ in 0..50 {
        client.get(HOST, "/").await;
        assert_eq!(client.response().await.status, 200);
    }
    // A response can reach the client before its upstream connection is available for reuse.
    assert!(
        upstream.connections() <= 3,
        "{} connections",
        upstream.connections()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_headers_are_set_and_forged_ones_removed() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client
        .send(format!(
            "GET http://{HOST}:80/a%20b?c HTTP/1.1\r\nHost: {HOST}:80\r\n\
             X-Forwarded-For: 10.9.8.7\r\nX_Forwarded_For: 10.9.8.7\r\nForwarded: for=10.9.8.7\r\n\
             Connection: x-forwarded-for, host, x-mine, keep-alive\r\nX-Mine: 1\r\n\
             Traceparent: 00-1-2-00\r\n\r\n"
        ))
        .await;
    assert_eq!(client.response().await.status, 200);
    let received = upstream.requests().remove(0);
    assert_eq!(received.line, "GET /a%20b?c");
    let header = |name: &str| {
        let values: Vec<_> = received
            .headers
            .get_all(name)
            .iter()
            .map(|v| v.to_str().unwrap())
            .collect();
        values.join("|")
    };
    assert_eq!(header("host"), format!("{HOST}:80"));
    assert_eq!(header("x-forwarded-for"), "127.0.0.1");
    assert_eq!(header("x-forwarded-proto"), "http");
    assert_eq!(header("x-forwarded-host"), format!("{HOST}:80"));
    assert_eq!(
        header("x-forwarded-port"),
        ingress.address.port().to_string()
    );
    assert_eq!(header("x-request-id").len(), 32);
    assert_eq!(header("traceparent"), "00-1-2-00");
    for removed in ["x_forwarded_for", "forwarded", "x-mine", "connection"] {
        assert_eq!(header(removed), "", "{removed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn head_requests_and_http_1_0_requests_are_served() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client
        .send(format!("HEAD / HTTP/1.1\r\nHost: {HOST}\r\n\r\n"))
        .await;
    let head = client.read_until(b"\r\n\r\n").await.unwrap();
    let head = String::from_utf8(head).unwrap().to_lowercase();
    assert!(
        head.starts_with("http/1.1 200") && head.contains("content-length: 1"),
        "{head}"
    );
    // No body follows, so the next bytes are the next response.
    client.get(HOST, "/").await;
    assert_eq!(client.response().await.text(), "1");

    let mut client = ingress.connect().await;
    client
        .send(format!("GET / HTTP/1.0\r\nHost: {HOST}\r\n\r\n"))
        .await;
    let response = client.response().await;
    assert_eq!(
        (response.status, response.header("transfer-encoding")),
        (200, None)
    );
    client.wait_for_close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_http_2_requests_share_one_client_connection() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let stream = ingress.connect().await.stream;
    let http2 = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (sender, connection) = http2
        .handshake::<_, Empty<Bytes>>(TokioIo::new(stream))
        .await
        .unwrap();
    let connection_task = tokio::spawn(connection);
    let requests = (0..20).map(|number| {
        let mut sender = sender.clone();
        async move {
            let request = Request::get(format!("http://{HOST}/{number}"))
                .header("cookie", "a=1")
                .header("cookie", "b=2")
                .body(Empty::new())
                .unwrap();
            let response = sender.send_request(request).await.unwrap();
            assert_eq!(
                (response.status().as_u16(), response.version()),
                (200, Version::HTTP_2)
            );
            let body = response.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(body, "1");
        }
    });
    futures::future::join_all(requests).await;
    let received = upstream.requests();
    assert_eq!(received.len(), 20);
    assert!(
        received
            .iter()
            .all(|received| received.headers["cookie"] == "a=1; b=2")
    );
    assert!(
        received
            .iter()
            .all(|received| received.headers["host"] == HOST)
    );

    let request = Request::get("http://other.test/")
        .body(Empty::new())
        .unwrap();
    assert_eq!(
        sender.clone().send_request(request).await.unwrap().status(),
        404
    );
    connection_task.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_protocol_header_sets_the_forwarded_address() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table(1, &[&upstream]));
    let ingress = Setup {
        proxy_protocol_sources: vec!["127.0.0.1".parse().unwrap()],
        ..Setup::new(&[&control])
    }
    .start();
    control.wait_until_applied(1).await;
    let mut client = ingress.connect().await;
    client
        .send("PROXY TCP4 192.0.2.7 198.51.100.1 4001 443\r\n")
        .await;
    for _ in 0..2 {
        client.get(HOST, "/").await;
        assert_eq!(client.response().await.text(), "1");
    }
    let forwarded = |received: &RecordedRequest| {
        let header = |name: &str| received.headers[name].to_str().unwrap().to_owned();
        (header("x-forwarded-for"), header("x-forwarded-port"))
    };
    let expected = ("192.0.2.7".to_owned(), "443".to_owned());
    assert!(
        upstream
            .requests()
            .iter()
            .all(|received| forwarded(received) == expected)
    );

    // A connection without the PROXY header is closed.
    let mut without_header = ingress.connect().await;
    without_header.get(HOST, "/").await;
    assert!(without_header.response_or_close().await.is_none());
    assert_eq!(upstream.requests().len(), 2);
}
