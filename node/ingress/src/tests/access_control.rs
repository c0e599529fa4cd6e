//! Allowlists, request limits, and client addresses behind proxies. In the route table, `admitted`
//! is an allowlist and `generation` is the table's version. An `in_flight` limit of 0 means
//! unlimited.

use std::num::NonZeroU32;

use fleet_proto::internal as wire;

use super::control::MockControl;
use super::harness::{HOST, Ingress, Setup, pool, start_ingress, table};
use super::mock_upstream::MockUpstream;
use super::raw_connection::{RawConnection, RawResponse};
use crate::PerIpLimits;

fn networks(texts: &[&str]) -> wire::Admitted {
    wire::Admitted {
        networks: texts.iter().map(|text| (*text).to_owned()).collect(),
    }
}

/// Returns a table in which prod allows only these networks.
fn table_allowing(version: u64, upstreams: &[&MockUpstream], texts: &[&str]) -> wire::RouteTable {
    let mut table = table(version, upstreams);
    table.environments[0].admitted = Some(networks(texts));
    table
}

/// Starts an ingress that treats loopback clients as trusted proxies if `as_trusted_proxy` is set,
/// and otherwise as load balancers that use the PROXY protocol.
async fn start_behind_proxy(
    table: wire::RouteTable,
    as_trusted_proxy: bool,
) -> (MockControl, Ingress) {
    let control = MockControl::start().await;
    let version = table.generation;
    control.send_table(table);
    let loopback = vec!["127.0.0.1".parse().unwrap()];
    let mut setup = Setup::new(&[&control]);
    match as_trusted_proxy {
        true => setup.trusted = loopback,
        false => setup.proxy_protocol_sources = loopback,
    }
    let ingress = setup.start();
    control.wait_until_applied(version).await;
    (control, ingress)
}

async fn request(client: &mut RawConnection, headers: &str) -> RawResponse {
    client
        .send(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n"))
        .await;
    client.response().await
}

async fn status(client: &mut RawConnection, headers: &str) -> u16 {
    request(client, headers).await.status
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_outside_the_allowlist_gets_403_and_reaches_no_upstream() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) =
        start_ingress(table_allowing(1, &[&upstream], &["192.0.2.0/24"])).await;
    let mut client = ingress.connect().await;
    let refused = request(&mut client, "").await;
    assert_eq!(refused.status, 403);
    assert_eq!(refused.header("cache-control"), Some("no-store"));
    assert_eq!(
        refused.text(),
        format!("403 Forbidden\n{HOST} is not available from your address.\n")
    );
    // Forged headers have no effect.
    let forged =
        "X-Forwarded-For: 192.0.2.7\r\nX-Real-IP: 192.0.2.7\r\nForwarded: for=192.0.2.7\r\n";
    let html = request(&mut client, &format!("{forged}Accept: text/html\r\n")).await;
    assert_eq!(html.status, 403);
    assert!(html.text().starts_with("<!doctype html>"));
    let grpc = request(&mut client, "Content-Type: application/grpc\r\n").await;
    assert_eq!((grpc.status, grpc.header("grpc-status")), (200, Some("7")));
    // The unread body of a rejected request must not be parsed as a request.
    client
        .send(format!(
            "POST / HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 40\r\n\r\n"
        ))
        .await;
    assert_eq!(client.response().await.status, 403);
    let smuggled = format!("GET /smuggled HTTP/1.1\r\nHost: {HOST}\r\n");
    let _ = tokio::io::AsyncWriteExt::write_all(&mut client.stream, smuggled.as_bytes()).await;
    assert!(upstream.requests().is_empty(), "{:?}", upstream.requests());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_allowlist_uses_the_address_from_the_proxy_header() {
    let upstream = MockUpstream::start(1).await;
    let rules = ["192.0.2.0/24", "2001:db8::/32"];
    let (control, ingress) =
        start_behind_proxy(table_allowing(1, &[&upstream], &rules), false).await;
    for (header, expected) in [
        ("PROXY TCP4 192.0.2.7 198.51.100.1 4001 443\r\n", 200),
        ("PROXY TCP4 192.0.3.7 198.51.100.1 4001 443\r\n", 403),
        ("PROXY TCP6 2001:db8::7 2001:db8::1 4001 443\r\n", 200),
        ("PROXY TCP6 2001:db9::7 2001:db8::1 4001 443\r\n", 403),
        ("PROXY TCP6 ::ffff:192.0.2.7 2001:db8::1 4001 443\r\n", 200),
        // The load balancer's own connections have its own address.
        ("PROXY UNKNOWN\r\n", 403),
    ] {
        let mut client = ingress.connect().await;
        client.send(header).await;
        assert_eq!(status(&mut client, "").await, expected, "{header}");
        // `X-Forwarded-For` from an untrusted client is ignored.
        let forged = "X-Forwarded-For: 192.0.2.7\r\n";
        assert_eq!(status(&mut client, forged).await, expected, "{header}");
    }

    // A client must be allowed by both the environment and the service.
    let mut routes = table_allowing(2, &[&upstream], &rules);
    routes.environments[0].pools[0].admitted = vec![networks(&["192.0.2.0/28", "0.0.0.0/1"])];
    control.send_table(routes);
    control.wait_until_applied(2).await;
    for (client, expected) in [("192.0.2.7", 200), ("192.0.2.99", 403), ("10.0.0.1", 403)] {
        let mut connection = ingress.connect().await;
        connection
            .send(format!("PROXY TCP4 {client} 198.51.100.1 4001 443\r\n"))
            .await;
        assert_eq!(status(&mut connection, "").await, expected, "{client}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_allowlist_uses_x_forwarded_for_from_a_trusted_proxy() {
    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) =
        start_behind_proxy(table_allowing(1, &[&upstream], &["192.0.2.0/24"]), true).await;
    // One proxy connection carries the requests of many clients.
    let mut client = ingress.connect().await;
    for (headers, expected) in [
        ("X-Forwarded-For: 192.0.2.7\r\n", 200),
        ("X-Forwarded-For: 198.51.100.7\r\n", 403),
        ("X-Forwarded-For: 192.0.2.7, 198.51.100.7\r\n", 403),
        ("X-Forwarded-For: 198.51.100.7, 192.0.2.8\r\n", 200),
        (
            "X-Forwarded-For: 198.51.100.7\r\nX-Forwarded-For: 192.0.2.9\r\n",
            200,
        ),
        (
            "X-Forwarded-For: 192.0.2.9\r\nX-Forwarded-For: nonsense\r\n",
            403,
        ),
        ("", 403),
    ] {
        assert_eq!(status(&mut client, headers).await, expected, "{headers}");
    }
    let forwarded_for: Vec<_> = upstream
        .requests()
        .iter()
        .map(|received| {
            received.headers["x-forwarded-for"]
                .to_str()
                .unwrap()
                .to_owned()
        })
        .collect();
    assert_eq!(
        forwarded_for,
        [
            "192.0.2.7, 127.0.0.1",
            "192.0.2.8, 127.0.0.1",
            "192.0.2.9, 127.0.0.1"
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn allowlist_changes_apply_to_open_connections() {
    let upstream = MockUpstream::start(1).await;
    let (control, ingress) = start_ingress(table_allowing(1, &[&upstream], &["127.0.0.0/8"])).await;
    let mut client = ingress.connect().await;
    for version in 2..12_u64 {
        assert_eq!(status(&mut client, "").await, 200);
        let base = 2 * version - 3;
        for (new_version, rules, expected) in [
            (base + 1, &["10.0.0.0/8"][..], 403),
            (base + 2, &["10.0.0.0/8", "127.0.0.1/32"][..], 200),
        ] {
            control.send_delta(wire::RouteDelta {
                base_generation: new_version - 1,
                generation: new_version,
                upsert: table_allowing(new_version, &[&upstream], rules).environments,
                ..wire::RouteDelta::default()
            });
            control.wait_until_applied(new_version).await;
            // After the acknowledgement, every request uses the new rules.
            for _ in 0..5 {
                assert_eq!(
                    status(&mut client, "").await,
                    expected,
                    "version {new_version}"
                );
            }
        }
    }
    // An empty allowlist rejects all clients.
    control.send_table(table_allowing(100, &[&upstream], &[]));
    control.wait_until_applied(100).await;
    assert_eq!(status(&mut client, "").await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn allowlists_survive_a_restart_without_the_control_plane() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table_allowing(1, &[&upstream], &["10.0.0.0/8"]));
    let mut setup = Setup::new(&[&control]);
    let ingress = setup.start();
    control.wait_until_applied(1).await;
    assert_eq!(ingress.get(HOST, "/").await.0, 403);
    ingress.kill().await;
    setup.control = Vec::new();
    drop(control);
    let ingress = setup.start();
    assert_eq!(ingress.get(HOST, "/").await.0, 403);
    assert!(upstream.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_are_limited_per_environment() {
    let upstream = MockUpstream::start(1).await;
    let mut routes = table(1, &[&upstream]);
    routes.environments[0].requests = Some(wire::RouteLimit {
        in_flight: 2,
        ..wire::RouteLimit::default()
    });
    let (control, ingress) = start_ingress(routes.clone()).await;
    let mut in_flight = [ingress.connect().await, ingress.connect().await];
    for client in &mut in_flight {
        client.get(HOST, "/blocked").await;
    }
    upstream.wait_for_requests(2).await;
    let mut client = ingress.connect().await;
    let refused = request(&mut client, "").await;
    assert_eq!(
        (refused.status, refused.header("retry-after")),
        (429, Some("1"))
    );
    let grpc = request(&mut client, "Content-Type: application/grpc\r\n").await;
    assert_eq!((grpc.status, grpc.header("grpc-status")), (200, Some("8")));
    // A change of the routes does not reset the count.
    routes.generation = 2;
    routes.environments[0].active_release = "R2".to_owned();
    control.send_table(routes);
    control.wait_until_applied(2).await;
    assert_eq!(status(&mut client, "").await, 429);
    assert_eq!(upstream.requests().len(), 2);
    // A finished response frees a permit, and so does a client that disconnects.
    let [mut connected_client, disconnecting_client] = in_flight;
    drop(disconnecting_client);
    let wait_for_permit = async {
        while status(&mut client, "").await != 200 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(super::harness::TIMEOUT, wait_for_permit)
        .await
        .expect("a free permit");
    upstream.unblock();
    assert_eq!(connected_client.response().await.status, 200);
    assert_eq!(status(&mut client, "").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_address_has_its_own_rate_limit() {
    let upstream = MockUpstream::start(1).await;
    let mut routes = table_allowing(1, &[&upstream], &["192.0.2.0/24", "2001:db8::/32"]);
    routes.environments[0].address_requests = Some(wire::RouteLimit {
        in_flight: 0,
        // Slow enough that a busy test machine hardly affects the result.
        per_second: 1,
        burst: 3,
    });
    let (_control, ingress) = start_behind_proxy(routes, true).await;
    let mut client = ingress.connect().await;
    let mut count_served = async |address: &str, attempts: usize| {
        let mut served = 0;
        for _ in 0..attempts {
            let response = request(&mut client, &format!("X-Forwarded-For: {address}\r\n")).await;
            match response.status {
                200 => served += 1,
                429 => assert!(response.header("retry-after").is_some()),
                other => panic!("{other}"),
            }
        }
        served
    };
    let started_at = std::time::Instant::now();
    let first = count_served("192.0.2.1", 20).await;
    let other = count_served("192.0.2.2", 3).await;
    // An IPv6 /64 counts as one address.
    let ipv6 = count_served("2001:db8::1", 2).await + count_served("2001:db8::2", 18).await;
    let seconds = 1 + usize::try_from(started_at.elapsed().as_secs()).unwrap();
    assert!((3..=3 + seconds).contains(&first), "{first} in {seconds} s");
    assert_eq!(other, 3, "addresses are limited separately");
    assert!((3..=3 + seconds).contains(&ipv6), "{ipv6} in {seconds} s");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_body_size_limit_applies_to_every_framing() {
    let upstream = MockUpstream::start(1).await;
    let mut routes = table(1, &[&upstream]);
    routes.environments[0].body_bytes = 5;
    let (_control, ingress) = start_ingress(routes).await;
    let post = |framing: &str, body: &str| {
        format!("POST /count HTTP/1.1\r\nHost: {HOST}\r\n{framing}\r\n\r\n{body}")
    };
    for (framing, body, status) in [
        ("Content-Length: 5", "12345", 200),
        ("Content-Length: 6", "123456", 413),
        // Rejected before any of the body has arrived.
        ("Content-Length: 6", "", 413),
        ("Transfer-Encoding: chunked", "5\r\n12345\r\n0\r\n\r\n", 200),
        (
            "Transfer-Encoding: chunked",
            "3\r\n123\r\n3\r\n456\r\n0\r\n\r\n",
            413,
        ),
    ] {
        let mut client = ingress.connect().await;
        client.send(post(framing, body)).await;
        let response = client.response().await;
        assert_eq!(response.status, status, "{framing} {body:?}");
    }
    assert_eq!(ingress.get(HOST, "/").await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_limited_per_address() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table(1, &[&upstream]));
    let setup = Setup {
        per_ip: PerIpLimits {
            connections: NonZeroU32::new(2),
            handshakes: None,
        },
        ..Setup::new(&[&control])
    };
    let ingress = setup.start();
    control.wait_until_applied(1).await;
    let mut first = ingress.connect().await;
    let mut second = ingress.connect().await;
    for client in [&mut first, &mut second] {
        assert_eq!(status(client, "").await, 200);
    }
    let mut third = ingress.connect().await;
    third.wait_for_close().await;
    // Open connections keep working, and closing one frees a permit.
    assert_eq!(status(&mut second, "").await, 200);
    drop(first);
    let accepted = async {
        loop {
            let mut client = ingress.connect().await;
            let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n");
            let sent = tokio::io::AsyncWriteExt::write_all(&mut client.stream, request.as_bytes());
            if sent.await.is_ok()
                && let Some(response) = client.response_or_close().await
            {
                assert_eq!(response.status, 200);
                return;
            }
        }
    };
    tokio::time::timeout(super::harness::TIMEOUT, accepted)
        .await
        .expect("a free permit");
}

#[tokio::test(flavor = "multi_thread")]
async fn forbidden_requests_do_not_count_against_limits() {
    let upstream = MockUpstream::start(1).await;
    let mut routes = table_allowing(1, &[&upstream], &["192.0.2.0/24"]);
    routes.environments[0].requests = Some(wire::RouteLimit {
        in_flight: 0,
        per_second: 1,
        burst: 1,
    });
    routes.environments[0].pools = vec![pool("R1", &[&upstream])];
    let (_control, ingress) = start_behind_proxy(routes, true).await;
    let mut client = ingress.connect().await;
    for _ in 0..20 {
        let refused = status(&mut client, "X-Forwarded-For: 198.51.100.7\r\n").await;
        assert_eq!(refused, 403);
    }
    assert_eq!(
        status(&mut client, "X-Forwarded-For: 192.0.2.7\r\n").await,
        200
    );
}
