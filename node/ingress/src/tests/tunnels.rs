//! Tunnels are closed when their host is routed elsewhere or the ingress stops.
//!
//! The status reports of the ingress list an upstream as `busy` while it has requests in flight.

use std::time::{Duration, Instant};

use fleet_proto::internal as wire;

use super::control::MockControl;
use super::harness::{HOST, Ingress, Setup, environment, pool, start_ingress, table};
use super::mock_upstream::MockUpstream;
use super::raw_connection::RawConnection;

/// A close frame with code 1001.
const GOING_AWAY: &[u8] = &[0x88, 2, 3, 0xe9];
/// The drain time: how long a tunnel stays open after its host is routed elsewhere or the ingress
/// begins to stop. It is long enough for an echo to complete on a busy machine.
const DRAIN: Duration = Duration::from_secs(4);

/// Returns a table with the drain time `DRAIN`.
fn with_drain_timeout(version: u64, upstream: &MockUpstream) -> wire::RouteTable {
    let mut table = table(version, &[upstream]);
    for pool in &mut table.environments[0].pools {
        pool.drain_ms = u32::try_from(DRAIN.as_millis()).ok();
    }
    table
}

async fn upgrade(ingress: &Ingress, protocol: &str) -> RawConnection {
    upgrade_at(ingress, HOST, protocol).await
}

async fn upgrade_at(ingress: &Ingress, host: &str, protocol: &str) -> RawConnection {
    let mut client = ingress.connect().await;
    client
        .send(format!(
            "GET /upgrade HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\n\
             Upgrade: {protocol}\r\n\r\n"
        ))
        .await;
    assert_eq!(client.response().await.status, 101);
    assert_echo(&mut client).await;
    client
}

/// Sends a masked frame and expects its echo.
async fn assert_echo(client: &mut RawConnection) {
    let frame = [0x81, 0x85, 0, 0, 0, 0, b'h', b'e', b'l', b'l', b'o'];
    client.send(frame).await;
    assert_eq!(client.read_exact(frame.len()).await, frame);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_gets_a_close_frame_after_the_drain_time() {
    let (upstream, next) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(with_drain_timeout(1, &upstream)).await;
    let mut client = upgrade(&ingress, "websocket").await;
    let switched_at = Instant::now();
    control.send_table(with_drain_timeout(2, &next));
    assert_eq!(control.wait_until_applied(2).await.busy, [1]);
    assert_echo(&mut client).await;
    assert_eq!(client.read_exact(GOING_AWAY.len()).await, GOING_AWAY);
    assert!(
        switched_at.elapsed() >= DRAIN,
        "{:?}",
        switched_at.elapsed()
    );
    client.wait_for_close().await;
    // The upstream can now be stopped.
    control.next_status(|status| status.busy.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_closes_when_another_environment_overrides_its_wildcard() {
    let (upstream, next) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(with_drain_timeout(1, &upstream)).await;
    let (overridden_host, unchanged_host) = (format!("a.{HOST}"), format!("b.{HOST}"));
    let mut client = upgrade_at(&ingress, &overridden_host, "websocket").await;
    let mut other_client = upgrade_at(&ingress, &unchanged_host, "websocket").await;
    let mut table = with_drain_timeout(2, &upstream);
    let hosts = [(overridden_host.as_str(), "R1")];
    let other = environment("other", &hosts, vec![pool("R1", &[&next])]);
    table.environments.push(other);
    control.send_table(table);
    assert_eq!(client.read_exact(GOING_AWAY.len()).await, GOING_AWAY);
    client.wait_for_close().await;
    assert_echo(&mut other_client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tunnel_of_an_unknown_protocol_closes_without_a_frame() {
    let (upstream, next) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(with_drain_timeout(1, &upstream)).await;
    let mut client = upgrade(&ingress, "something").await;
    control.send_table(with_drain_timeout(2, &next));
    assert_eq!(
        client.read_until(&[0x88]).await,
        None,
        "a WebSocket close frame was sent"
    );
    control.next_status(|status| status.busy.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_stays_open_while_its_upstream_is_routed() {
    let (upstream, next) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let (control, ingress) = start_ingress(with_drain_timeout(1, &upstream)).await;
    let mut client = upgrade(&ingress, "websocket").await;
    // Add an upstream, enable maintenance (which affects only new requests), and revert both.
    let mut two_upstreams = table(2, &[&upstream, &next]);
    two_upstreams.environments[0].pools[0].drain_ms =
        with_drain_timeout(2, &next).environments[0].pools[0].drain_ms;
    let mut in_maintenance = two_upstreams.clone();
    (
        in_maintenance.generation,
        in_maintenance.environments[0].maintenance,
    ) = (3, true);
    for table in [
        two_upstreams,
        in_maintenance,
        with_drain_timeout(4, &upstream),
    ] {
        let version = table.generation;
        control.send_table(table);
        control.wait_until_applied(version).await;
    }
    let since = Instant::now();
    while since.elapsed() < 2 * DRAIN {
        assert_echo(&mut client).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_process_closes_websockets_at_its_deadline() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table(1, &[&upstream]));
    let mut setup = Setup::new(&[&control]);
    setup.drain = DRAIN;
    let ingress = setup.start();
    control.wait_until_applied(1).await;
    let mut client = upgrade(&ingress, "websocket").await;
    let stopped_at = Instant::now();
    ingress.stop();
    control.status(|status| status.stopping).await;
    assert_echo(&mut client).await;
    assert_eq!(client.read_exact(GOING_AWAY.len()).await, GOING_AWAY);
    assert!(stopped_at.elapsed() >= DRAIN, "{:?}", stopped_at.elapsed());
    client.wait_for_close().await;
    drop(client);
    assert_eq!(ingress.wait_until_stopped().await.aborted, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_can_outlast_websockets_in_a_replaced_process() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table(1, &[&upstream]));
    let mut setup = Setup::new(&[&control]);
    setup.drain = Duration::from_millis(200);
    let ingress = setup.start();
    control.wait_until_applied(1).await;
    let mut socket = upgrade(&ingress, "websocket").await;
    let mut busy = ingress.connect().await;
    busy.get(HOST, "/blocked").await;
    upstream.wait_for_requests(2).await;
    // Signals that a new ingress process has taken over.
    ingress.retire();
    assert_eq!(socket.read_exact(GOING_AWAY.len()).await, GOING_AWAY);
    socket.wait_for_close().await;
    upstream.unblock();
    assert_eq!(busy.response().await.status, 200);
    assert_eq!(ingress.wait_until_stopped().await.aborted, 0);
}
