//! The load reports to the control plane. They are part of the status that the ingress sends as its
//! heartbeat. `sent` counts the requests sent since the previous status, and `requests` counts the
//! responses.

use std::time::{Duration, Instant};

use fleet_proto::internal as wire;

use super::harness::{HOST, start_ingress, table};
use super::mock_upstream::MockUpstream;

/// The delay that a busy test machine may add to two heartbeats.
const SLACK_SECONDS: u64 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_request_in_flight_is_in_every_status() {
    let upstream = MockUpstream::start(1).await;
    let (control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/blocked").await;
    upstream.wait_for_requests(1).await;
    let busy = |status: &wire::IngressStatus| {
        upstream_load(status).is_some_and(|load| load.in_flight == 1)
    };
    let first = control.next_status(busy).await;
    let started_at = Instant::now();
    for _ in 0..2 {
        let status = control.next_status(busy).await;
        assert_eq!(upstream_load(&status).map(|load| load.requests), Some(0));
    }
    let statuses = control.statuses_since(first.sequence);
    assert!(statuses.iter().all(busy), "a status lacks the request");
    assert!(
        started_at.elapsed() < Duration::from_secs(2 + SLACK_SECONDS),
        "{statuses:?}"
    );

    // One request was sent, and it has no response yet.
    let all = control.statuses_since(0);
    let reported = |count: fn(&wire::FrontendLoad) -> u64| {
        all.iter().filter_map(upstream_load).map(count).sum::<u64>()
    };
    assert_eq!(
        (reported(|load| load.sent), reported(|load| load.requests)),
        (1, 0)
    );

    drop(client);
    let idle = control
        .next_status(|status| upstream_load(status).is_none())
        .await;
    assert_eq!(idle.load, [], "an idle upstream is omitted");
}

#[tokio::test(flavor = "multi_thread")]
async fn load_during_a_control_plane_outage_is_reported_afterwards() {
    let upstream = MockUpstream::start(1).await;
    let (control, ingress) = start_ingress(table(1, &[&upstream])).await;
    // A status that is in transit when the connection to the leader breaks is lost, which leaves a
    // gap in the sequence numbers. In that case, the test repeats the outage of the control plane.
    for term in 2..20 {
        let before = control.next_status(|_| true).await;
        control.become_follower(None);
        for _ in 0..5 {
            assert_eq!(ingress.get(HOST, "/").await.0, 200);
        }
        control.become_leader(term);
        let after = control.next_status(|_| true).await;
        let reported = control.statuses_since(before.sequence);
        let reported = reported.iter().filter(|s| s.sequence <= after.sequence);
        let requests = |s: &wire::IngressStatus| upstream_load(s).map_or(0, |load| load.requests);
        let reported: Vec<u64> = reported.map(requests).collect();
        if reported.len() as u64 == after.sequence - before.sequence {
            assert_eq!(reported.iter().sum::<u64>(), 5);
            return;
        }
    }
    panic!("a status was lost in every outage");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_no_upstream_answers_is_reported_for_its_service() {
    let mut routes = table(1, &[]);
    routes.environments[0].settings = Some(wire::RouteSettings {
        hold_ms: 1,
        response_timeout_ms: 5_000,
    });
    let (control, ingress) = start_ingress(routes).await;
    let before = control.next_status(|_| true).await;
    assert_eq!(ingress.get(HOST, "/").await.0, 503);
    // The next statuses can have been taken before the request.
    for _ in 0..3 {
        control.next_status(|_| true).await;
    }
    let statuses = control.statuses_since(before.sequence);
    let reported = statuses.iter().flat_map(|it| &it.unanswered);
    assert_eq!(
        Vec::from_iter(reported.map(|it| (it.service.as_str(), it.count))),
        [("www", 1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quick_page_that_hangs_until_its_visitor_leaves_is_unanswered() {
    let upstream = MockUpstream::start(1).await;
    let (control, ingress) = start_ingress(table(1, &[&upstream])).await;
    upstream.unblock();
    for _ in 0..10 {
        assert_eq!(ingress.get(HOST, "/blocked").await.0, 200);
    }
    upstream.block();
    let mut clients = Vec::new();
    for path in ["/blocked", "/blocked?long-poll"] {
        let mut client = ingress.connect().await;
        client.get(HOST, path).await;
        clients.push(client);
    }
    upstream.wait_for_requests(12).await;
    let overdue = Instant::now() + Duration::from_secs(4);
    control.next_status(|_| Instant::now() > overdue).await;
    drop(clients);
    control.next_status(|it| upstream_load(it).is_none()).await;
    control.next_status(|_| true).await;
    let statuses = control.statuses_since(0);
    let reported = statuses.iter().flat_map(|it| &it.unanswered);
    assert_eq!(reported.map(|it| it.count).sum::<u64>(), 1);
}

fn upstream_load(status: &wire::IngressStatus) -> Option<&wire::FrontendLoad> {
    status.load.iter().find(|load| load.frontend_id == 1)
}
