//! Startup without the control plane, and graceful shutdown.
//!
//! A mock upstream responds with its id; for `/blocked`, only after `unblock`. The status reports
//! of the ingress list an upstream as `busy` while it has requests in flight.

use std::fs::File;
use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::net::TcpStream;

use super::control::MockControl;
use super::harness::{HOST, Setup, TIMEOUT, table};
use super::mock_upstream::MockUpstream;
use super::raw_connection::RawConnection;

#[tokio::test(flavor = "multi_thread")]
async fn without_the_control_plane_the_stored_table_is_used_unless_it_is_damaged() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table(7, &[&upstream]));
    let setup = Setup::new(&[&control]);
    let first = setup.start();
    control.wait_until_applied(7).await;
    drop(control);
    // Losing the control plane does not affect clients.
    assert_eq!(first.get(HOST, "/").await, (200, "1".to_owned()));
    first.kill().await;

    let second = setup.start();
    assert_eq!(second.get(HOST, "/").await, (200, "1".to_owned()));
    // The ingress may respond before it reports that it is ready.
    let ready = async {
        while !second.ready.load(Ordering::SeqCst) {
            tokio::task::yield_now().await;
        }
    };
    let ready = tokio::time::timeout(TIMEOUT, ready).await;
    ready.expect("the ingress did not report readiness");
    second.kill().await;

    // A damaged table file is ignored.
    let third = setup.start();
    let path = third.table.clone();
    third.kill().await;
    let mut bytes = std::fs::read(&path).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let fourth = setup.start();
    let (status, body) = fourth.get(HOST, "/").await;
    assert_eq!(
        (status, body.contains("has not received its routes yet")),
        (503, true),
        "{body}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_prefers_a_new_table_to_the_stored_one() {
    let (old, new) = (MockUpstream::start(1).await, MockUpstream::start(2).await);
    let control = MockControl::start().await;
    control.send_table(table(1, &[&old]));
    let setup = Setup::new(&[&control]);
    let first = setup.start();
    control.wait_until_applied(1).await;
    first.kill().await;
    // Set the table without sending it. The session of the killed ingress is still open in this
    // process, and would store the table.
    control.set_table(table(2, &[&new]));
    // The connection waits in the backlog until the new table has arrived.
    let second = setup.start();
    assert_eq!(second.get(HOST, "/").await, (200, "2".to_owned()));
    let hello = control.hello(1).await;
    assert_eq!(hello.applied_generation, 1);
    assert!(!hello.table_digest.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_lets_requests_in_flight_finish() {
    let upstream = MockUpstream::start(1).await;
    let (control, ingress) = super::harness::start_ingress(table(1, &[&upstream])).await;
    let (mut busy, mut idle) = (ingress.connect().await, ingress.connect().await);
    idle.get(HOST, "/").await;
    assert_eq!(idle.response().await.header("connection"), None);
    busy.get(HOST, "/blocked").await;
    upstream.wait_for_requests(2).await;

    ingress.stop();
    control.status(|status| status.stopping).await;
    // A connection that was idle at the stop gets one more response, with `Connection: close`.
    idle.get(HOST, "/").await;
    let response = idle.response().await;
    assert_eq!(
        (response.status, response.header("connection")),
        (200, Some("close"))
    );
    idle.wait_for_close().await;
    assert!(
        TcpStream::connect(ingress.address).await.is_err(),
        "still accepts"
    );

    upstream.unblock();
    let response = busy.response().await;
    assert_eq!(
        (response.status, response.header("connection")),
        (200, Some("close"))
    );
    assert_eq!(ingress.wait_until_stopped().await.aborted, 0);
    // The final report shows that no upstream is busy.
    control
        .status(|it| it.stopping && it.connections == 0 && it.busy.is_empty())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_refuses_connections_only_if_the_whole_node_stops() {
    let upstream = MockUpstream::start(1).await;
    let control = MockControl::start().await;
    control.send_table(table(1, &[&upstream]));
    let setup = Setup::new(&[&control]);
    // The socket of the supervisor. A port that the kernel has chosen would change after a shutdown.
    let address = TcpListener::bind("127.0.80.1:0").unwrap().local_addr();
    let socket = TcpListener::bind(address.unwrap()).unwrap();
    for node_stops in [true, false] {
        let lock = File::create(setup.directory.path().join("stop.lock")).unwrap();
        node_stops.then(|| lock.lock().unwrap());
        let ingress = setup.start_on(socket.try_clone().unwrap());
        while !ingress.ready.load(Ordering::SeqCst) {
            tokio::task::yield_now().await;
        }
        assert_eq!(ingress.get(HOST, "/").await.0, 200);
        let address = ingress.address;
        ingress.stop();
        // Each visitor is served or refused, and none is reset.
        while node_stops && let Ok(stream) = TcpStream::connect(address).await {
            let mut visitor = RawConnection::new(stream);
            visitor.get(HOST, "/").await;
            assert_eq!(visitor.response().await.status, 200);
        }
        ingress.wait_until_stopped().await;
        assert_eq!(TcpStream::connect(address).await.is_err(), node_stops);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_ingress_aborts_a_blocked_request_after_a_stop_or_its_timeout() {
    for stopped_early in [true, false] {
        let upstream = MockUpstream::start(1).await;
        let control = MockControl::start().await;
        control.send_table(table(1, &[&upstream]));
        let mut setup = Setup::new(&[&control]);
        setup.drain = Duration::from_secs(8);
        setup.retire_timeout = match stopped_early {
            true => Duration::from_secs(3_600),
            false => Duration::from_secs(1),
        };
        let ingress = setup.start();
        control.wait_until_applied(1).await;
        let (mut busy, mut idle) = (ingress.connect().await, ingress.connect().await);
        idle.get(HOST, "/").await;
        assert_eq!(idle.response().await.status, 200);
        busy.get(HOST, "/blocked").await;
        upstream.wait_for_requests(2).await;
        // Tells the ingress that another process has taken over. Requests may then continue for
        // `drain` plus `retire_timeout`, or only for `drain` if a stop follows.
        ingress.retire();
        // The idle connection is closed before that time is up, and the busy one when it is.
        idle.wait_for_close().await;
        if stopped_early {
            ingress.stop();
        }
        assert_eq!(ingress.wait_until_stopped().await.aborted, 1);
        busy.wait_for_close().await;
        // A periodic report can fall between the end of the connection and the release of its
        // upstream. The leader needs a report with both.
        control
            .status(|it| it.stopping && it.connections == 0 && it.busy.is_empty())
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_sends_a_graceful_goaway_to_an_http_2_client() {
    use bytes::Bytes;
    use http_body_util::{BodyExt as _, Empty};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    let upstream = MockUpstream::start(1).await;
    let (_control, ingress) = super::harness::start_ingress(table(1, &[&upstream])).await;
    let RawConnection { stream, .. } = ingress.connect().await;
    let http2 = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = http2
        .handshake::<_, Empty<Bytes>>(TokioIo::new(stream))
        .await
        .unwrap();
    let connection_task = tokio::spawn(connection);
    let request = |path: &str| {
        http::Request::get(format!("http://{HOST}{path}"))
            .body(Empty::<Bytes>::new())
            .unwrap()
    };
    let blocked = tokio::spawn(sender.send_request(request("/blocked")));
    upstream.wait_for_requests(1).await;
    ingress.stop();
    // After GOAWAY, new requests fail and the running one finishes.
    let refused = async { while sender.send_request(request("/")).await.is_ok() {} };
    tokio::time::timeout(TIMEOUT, refused)
        .await
        .expect("GOAWAY");
    upstream.unblock();
    let response = blocked.await.unwrap().unwrap();
    assert_eq!(
        response.into_body().collect().await.unwrap().to_bytes(),
        "1"
    );
    connection_task.await.unwrap().unwrap();
    assert_eq!(ingress.wait_until_stopped().await.aborted, 0);
}
