//! Session affinity.
//!
//! A mock upstream responds with its id.

use fleet_proto::internal as wire;

use super::harness::{HOST, Setup, pool, start_ingress, table};
use super::mock_upstream::MockUpstream;
use super::raw_connection::RawConnection;

fn table_with_affinity(version: u64, upstreams: &[&MockUpstream]) -> wire::RouteTable {
    let mut table = table(version, upstreams);
    table.environments[0].pools = vec![wire::ReleasePool {
        sticky_key: vec![9; 32].into(),
        ..pool("R1", upstreams)
    }];
    table
}

/// Returns the id of the upstream that responded, and the cookie that was set.
async fn request(client: &mut RawConnection, cookie: Option<&str>) -> (String, Option<String>) {
    let cookie = cookie.map_or(String::new(), |cookie| format!("Cookie: a=b; {cookie}\r\n"));
    client
        .send(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{cookie}\r\n"))
        .await;
    let response = client.response().await;
    let set = response.header("set-cookie").map(|set| {
        assert!(set.ends_with("; path=/; httponly; samesite=lax"), "{set}");
        set.split(';').next().unwrap().to_owned()
    });
    (response.text(), set)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_keeps_its_upstream_until_that_is_removed() {
    let upstreams = [
        MockUpstream::start(1).await,
        MockUpstream::start(2).await,
        MockUpstream::start(3).await,
    ];
    let [one, two, three] = &upstreams;
    let (control, ingress) = start_ingress(table_with_affinity(1, &[one, two, three])).await;
    let mut client = ingress.connect().await;
    let (first, cookie) = request(&mut client, None).await;
    let cookie = cookie.expect("a cookie for a new client");
    for _ in 0..30 {
        // The cookie is not set again.
        assert_eq!(
            request(&mut client, Some(&cookie)).await,
            (first.clone(), None)
        );
    }
    // Another ingress with the same table accepts the cookie.
    let other = Setup::new(&[&control]).start();
    while other.get(HOST, "/").await.0 != 200 {
        tokio::task::yield_now().await;
    }
    let mut other_client = other.connect().await;
    assert_eq!(
        request(&mut other_client, Some(&cookie)).await,
        (first.clone(), None)
    );
    other.kill().await;

    // When the upstream is removed, the client is assigned to another one.
    let remaining: Vec<_> = upstreams
        .iter()
        .filter(|upstream| upstream.id.to_string() != first)
        .collect();
    control.send_table(table_with_affinity(2, &remaining));
    control.wait_until_applied(2).await;
    let (second, new_cookie) = request(&mut client, Some(&cookie)).await;
    let new_cookie = new_cookie.expect("a new cookie");
    assert_ne!(second, first);
    for _ in 0..30 {
        assert_eq!(
            request(&mut client, Some(&new_cookie)).await,
            (second.clone(), None)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_is_reassigned_when_its_upstream_dies() {
    let mut upstreams = [MockUpstream::start(1).await, MockUpstream::start(2).await];
    let (_control, ingress) =
        start_ingress(table_with_affinity(1, &[&upstreams[0], &upstreams[1]])).await;
    let mut client = ingress.connect().await;
    let (first, cookie) = request(&mut client, None).await;
    let dead = usize::from(first == "2");
    upstreams[dead].kill().await;
    let (second, new_cookie) = request(&mut client, cookie.as_deref()).await;
    assert_ne!(second, first);
    assert!(new_cookie.is_some());
}
