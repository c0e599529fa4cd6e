//! The queue of an overloaded upstream, and the requests that must not be mistaken for one.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};

use super::harness::{HOST, start_ingress, table, unbuffered_table};
use super::mock_upstream::MockUpstream;

#[tokio::test(flavor = "multi_thread")]
async fn the_excess_is_refused_until_a_new_upstream_takes_it() {
    let (busy, new) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(table(1, &[&busy])).await;
    let visit = async || {
        let mut client = ingress.connect().await;
        client.get(HOST, "/work").await;
        client.response().await
    };
    let (mut arrivals, mut visits) = (
        tokio::time::interval(Duration::from_millis(20)),
        FuturesUnordered::new(),
    );
    let refusal = loop {
        tokio::select! {
            _ = arrivals.tick() => visits.push(visit()),
            Some(response) = visits.next() => if response.status != 200 { break response },
        }
    };
    assert_eq!(
        (refusal.status, refusal.header("retry-after")),
        (503, Some("5"))
    );
    assert_eq!(ingress.get(HOST, "/style.css").await.0, 200);
    control.send_table(table(2, &[&busy, &new]));
    visits.extend((0..10).map(|_| visit()));
    visits.count().await;
    assert!(!new.requests().is_empty());
    let mut loads = control.statuses_since(0).into_iter().flat_map(|it| it.load);
    assert!(loads.any(|it| it.waiting > 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_are_slow_by_nature_or_abandoned_never_wait() {
    const EACH: usize = 30;
    let upstream = MockUpstream::start(1).await;
    let (control, ingress) = start_ingress(unbuffered_table(1, &[&upstream])).await;
    let kinds = [
        ("GET /blocked", "", true),
        ("GET /events", "", true),
        (
            "GET /upgrade",
            "Connection: upgrade\r\nUpgrade: websocket\r\n",
            true,
        ),
        ("POST /count", "Content-Length: 100000000\r\n", true),
        ("GET /slow", "", true),
        ("GET /slow", "", false),
    ];
    let (mut clients, mut sent) = (Vec::new(), 0);
    for (line, headers, stays) in kinds {
        for _ in 0..EACH {
            let mut client = ingress.connect().await;
            client
                .send(format!("{line} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n"))
                .await;
            sent += 1;
            upstream.wait_for_requests(sent).await;
            clients.extend(stays.then_some(client));
        }
        for path in ["/slow", "/"] {
            assert_eq!(ingress.get(HOST, path).await.0, 200);
            sent += 1;
        }
    }
    let mut loads = control.statuses_since(0).into_iter().flat_map(|it| it.load);
    assert!(loads.all(|it| it.waiting == 0 && it.refused == 0 && !it.ejected));
}
