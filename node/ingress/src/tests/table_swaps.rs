//! Replacing the route table while requests are in flight.
//!
//! A mock upstream responds with its id. The status reports of the ingress list an upstream as
//! `busy` while it has requests in flight, and an environment as `outdated` while requests still
//! use its earlier routes. `hold_ms`, the hold timeout, is how long a request waits for an
//! available upstream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fleet_proto::internal as wire;

use super::harness::{HOST, start_ingress, table};
use super::mock_upstream::MockUpstream;

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_upstream_is_busy_until_its_last_request_ends() {
    let (old, new) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(table(1, &[&old])).await;
    let mut blocked = ingress.connect().await;
    blocked.get(HOST, "/blocked").await;
    old.wait_for_requests(1).await;

    control.send_table(table(2, &[&new]));
    let status = control.wait_until_applied(2).await;
    assert_eq!(status.busy, [1]);
    let outdated = wire::OldestRoutes {
        app: "shop".to_owned(),
        environment: "prod".to_owned(),
        oldest_generation: 1,
    };
    assert_eq!(status.outdated, [outdated]);

    for _ in 0..20 {
        assert_eq!(ingress.get(HOST, "/").await, (200, "2".to_owned()));
    }
    old.unblock();
    assert_eq!(blocked.response().await.text(), "1");
    let idle = |status: &wire::IngressStatus| status.busy.is_empty() && status.outdated.is_empty();
    control.next_status(idle).await;
    assert_eq!(
        old.requests().len(),
        1,
        "a request arrived after the acknowledgement"
    );
    assert_eq!(new.requests().len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_environment_is_not_reported_as_outdated() {
    let (upstream, other) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut blocked = ingress.connect().await;
    blocked.get(HOST, "/blocked").await;
    upstream.wait_for_requests(1).await;
    let mut two_environments = table(2, &[&upstream]);
    two_environments
        .environments
        .push(super::harness::environment(
            "stage",
            &[("www.stage.shop.test", "R1")],
            vec![super::harness::pool("R1", &[&other])],
        ));
    control.send_table(two_environments);
    let status = control.wait_until_applied(2).await;
    assert_eq!((status.busy, status.outdated), (vec![1], vec![]));
    upstream.unblock();
    assert_eq!(blocked.response().await.status, 200);
}

/// While tables change continuously, no request fails. A request that starts after a version is
/// acknowledged never reaches an upstream that this version has removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn swaps_under_load_fail_no_request_and_take_effect_when_acknowledged() {
    const SWAPS: u64 = 150;
    let upstreams = [MockUpstream::start(0).await, MockUpstream::start(1).await];
    // Version v routes only to upstream v % 2.
    let table_at = |version: u64| table(version, &[&upstreams[(version % 2) as usize]]);
    let (control, ingress) = start_ingress(table_at(2)).await;
    // The latest acknowledged version, and the newest one that may be in use.
    let version_range = Arc::new((AtomicU64::new(2), AtomicU64::new(2)));
    let done = Arc::new(AtomicBool::new(false));
    let clients = (0..6).map(|client| {
        let (version_range, done) = (Arc::clone(&version_range), Arc::clone(&done));
        let address = ingress.address;
        tokio::spawn(async move {
            let mut requests = 0u64;
            let mut raw = super::raw_connection::RawConnection::connect(address).await;
            while !done.load(Ordering::SeqCst) {
                if client % 2 == 0 {
                    raw = super::raw_connection::RawConnection::connect(address).await;
                }
                let acknowledged = version_range.0.load(Ordering::SeqCst);
                raw.get(HOST, "/").await;
                let response = raw.response().await;
                let newest = version_range.1.load(Ordering::SeqCst);
                assert_eq!(response.status, 200);
                let id: u64 = response.text().parse().unwrap();
                if acknowledged == newest {
                    assert_eq!(id, newest % 2, "a removed upstream responded");
                }
                requests += 1;
            }
            requests
        })
    });
    let clients: Vec<_> = clients.collect();
    for version in 3..3 + SWAPS {
        version_range.1.store(version, Ordering::SeqCst);
        control.send_table(table_at(version));
        control.wait_until_applied(version).await;
        version_range.0.store(version, Ordering::SeqCst);
        let (status, id) = ingress.get(HOST, "/").await;
        assert_eq!((status, id), (200, (version % 2).to_string()));
    }
    done.store(true, Ordering::SeqCst);
    for client in clients {
        assert!(client.await.unwrap() > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_an_empty_pool_succeeds_once_a_table_adds_an_upstream() {
    let upstream = MockUpstream::start(1).await;
    let mut routes = table(1, &[]);
    routes.environments[0].settings = Some(wire::RouteSettings {
        hold_ms: 20_000,
        response_timeout_ms: 0,
    });
    let (control, ingress) = start_ingress(routes).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/").await;
    // The request succeeds whether it arrives before or after the table.
    control.send_table(table(2, &[&upstream]));
    assert_eq!(client.response().await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_pool_gives_503_after_the_hold_timeout() {
    let mut routes = table(1, &[]);
    routes.environments[0].settings = Some(wire::RouteSettings {
        hold_ms: 50,
        response_timeout_ms: 0,
    });
    let (_control, ingress) = start_ingress(routes).await;
    let started_at = std::time::Instant::now();
    let mut client = ingress.connect().await;
    client
        .send(format!(
            "GET / HTTP/1.1\r\nHost: {HOST}\r\nAccept: text/html\r\n\r\n"
        ))
        .await;
    let response = client.response().await;
    assert_eq!(
        (response.status, response.header("retry-after")),
        (503, Some("1"))
    );
    assert!(started_at.elapsed() >= Duration::from_millis(50));
    assert!(
        response
            .text()
            .contains(&format!("<p>{HOST} is temporarily unavailable.</p>"))
    );
    // The connection is still usable.
    client.get("other.test", "/").await;
    assert_eq!(client.response().await.status, 404);
}
