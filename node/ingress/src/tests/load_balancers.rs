//! Load balancers in front of the ingress: health checks and idle connections.

use std::time::Duration;

use super::control::MockControl;
use super::harness::{HOST, Ingress, Setup, TIMEOUT, start_ingress, table};
use super::mock_upstream::MockUpstream;
use crate::protocol::HEALTH_PATH;

#[tokio::test(flavor = "multi_thread")]
async fn the_health_check_is_answered_for_any_host() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    for request in [
        format!("OPTIONS {HEALTH_PATH} HTTP/1.0\r\n\r\n"),
        format!("GET {HEALTH_PATH} HTTP/1.1\r\n\r\n"),
        format!("GET {HEALTH_PATH} HTTP/1.1\r\nHost:\r\n\r\n"),
        format!("GET {HEALTH_PATH}?a HTTP/1.1\r\nHost: 10.0.0.1:80\r\n\r\n"),
        format!("GET {HEALTH_PATH} HTTP/1.1\r\nHost: {HOST}\r\n\r\n"),
    ] {
        let mut client = ingress.connect().await;
        client.send(&request).await;
        let response = client.response().await;
        assert_eq!(
            (response.status, &*response.text()),
            (200, "ready\n"),
            "{request}"
        );
    }
    let mut client = ingress.connect().await;
    client
        .send(format!("POST {HEALTH_PATH} HTTP/1.1\r\n\r\n"))
        .await;
    assert_eq!(client.response().await.status, 400);
    assert_eq!(upstream.requests().len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingress_without_routes_is_not_ready() {
    let ingress = Setup::new(&[]).start();
    let expected = (503, "no route table\n".to_owned());
    assert_eq!(ingress.get("a", HEALTH_PATH).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_ingress_fails_checks_and_still_serves() {
    let (control, upstream) = (MockControl::start().await, MockUpstream::start(1).await);
    let mut setup = Setup::new(&[&control]);
    setup.timeouts.stop_delay = TIMEOUT;
    let ingress = setup.serve(&control, table(1, &[&upstream])).await;
    assert_eq!(ingress.get("a", HEALTH_PATH).await.0, 200);
    ingress.stop();
    let wait_for_failed_check = async { while ingress.get("a", HEALTH_PATH).await.0 != 503 {} };
    tokio::time::timeout(TIMEOUT, wait_for_failed_check)
        .await
        .unwrap();
    assert_eq!(ingress.get(HOST, "/").await.0, 200);
    ingress.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_ingress_passes_checks_on_open_connections() {
    let (_control, ingress) = start_ingress(table(1, &[])).await;
    let mut client = ingress.connect().await;
    client.get("a", HEALTH_PATH).await;
    client.response().await;
    ingress.retire();
    loop {
        client.get("a", HEALTH_PATH).await;
        let response = client.response().await;
        assert_eq!(response.status, 200);
        if response.header("connection") == Some("close") {
            break;
        }
    }
}

async fn with_short_idle_timeout(upstream: &MockUpstream, trusted: &str) -> (MockControl, Ingress) {
    let control = MockControl::start().await;
    let mut setup = Setup::new(&[&control]);
    setup.timeouts.idle = Duration::from_secs(1);
    setup.trusted = vec![trusted.parse().unwrap()];
    let ingress = setup.serve(&control, table(1, &[upstream])).await;
    (control, ingress)
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_of_trusted_proxies_stay_open_longer() {
    let upstream = MockUpstream::start(1).await;
    let (_control, trusting_ingress) = with_short_idle_timeout(&upstream, "127.0.0.1").await;
    let (_control, other) = with_short_idle_timeout(&upstream, "192.0.2.1").await;
    let mut proxy = trusting_ingress.connect().await;
    for _ in 0..2 {
        proxy.get(HOST, "/").await;
        assert_eq!(proxy.response().await.status, 200);
        let mut client = other.connect().await;
        client.get(HOST, "/").await;
        assert_eq!(client.response().await.status, 200);
        client.wait_for_close().await;
    }
}
