//! Balancers for TCP: public ports whose connections the ingress forwards to a service. The status
//! reports of the ingress list an upstream as `busy` while it has open connections.
//!
//! An `Echo` upstream returns what it receives, and then its id when the client closes its side.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use fleet_proto::internal::{Admitted, RouteLimit, backend::Protocol};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{Balancer, Echo, backend, reserve_port, wait_until, with_timeout};
use crate::tests::observability::{Metrics, ObservedIngress};

/// Returns a connection that has reached its upstream.
async fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_u8(7).await?;
    assert_eq!(with_timeout(stream.read_u8()).await?, 7);
    Ok(stream)
}

/// Closes the client's side, and returns the id of the upstream.
async fn finish(mut stream: TcpStream) -> io::Result<u8> {
    stream.shutdown().await?;
    let mut rest = Vec::new();
    with_timeout(stream.read_to_end(&mut rest)).await?;
    assert_eq!(rest.len(), 1);
    Ok(rest[0])
}

async fn upstream_id(address: SocketAddr) -> Option<u8> {
    finish(open(address).await.ok()?).await.ok()
}

async fn assert_reset(mut stream: TcpStream) {
    let error = with_timeout(stream.read_u8()).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test(flavor = "multi_thread")]
async fn more_data_than_the_buffers_hold_arrives_in_order() {
    let echo = Echo::tcp(1).await;
    let balancer = Balancer::new(&[&echo.backend]).await;
    let _ingress = balancer.start().await;
    let (mut read, mut write) = open(balancer.address).await.unwrap().into_split();
    let sent: Vec<u8> = (0..4_000_000_u32).flat_map(u32::to_be_bytes).collect();
    let mut received = Vec::new();
    let send = async {
        write.write_all(&sent).await?;
        write.shutdown().await
    };
    with_timeout(async { tokio::try_join!(send, read.read_to_end(&mut received)) })
        .await
        .unwrap();
    assert_eq!(received.pop(), Some(1));
    assert!(received == sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_can_send_after_the_upstream_has_closed_its_side_and_sees_its_reset() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let upstream = backend(1, listener.local_addr().unwrap(), Protocol::Tcp);
    let balancer = Balancer::new(&[&upstream]).await;
    let _ingress = balancer.start().await;
    let connect = async || {
        let client = TcpStream::connect(balancer.address).await.unwrap();
        (client, with_timeout(listener.accept()).await.unwrap().0)
    };
    let (mut client, mut server) = connect().await;
    server.shutdown().await.unwrap();
    assert_eq!(with_timeout(client.read(&mut [0])).await.unwrap(), 0);
    client.write_u8(7).await.unwrap();
    assert_eq!(with_timeout(server.read_u8()).await.unwrap(), 7);

    let (client, server) = connect().await;
    rustix::net::sockopt::set_socket_linger(&server, Some(Duration::ZERO)).unwrap();
    drop(server);
    assert_reset(client).await;
}

// With one thread, the ingress finds the request, the response and the reset at the same time.
#[tokio::test]
async fn a_response_arrives_although_the_upstream_resets_while_the_client_sends() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let upstream = backend(1, listener.local_addr().unwrap(), Protocol::Tcp);
    let balancer = Balancer::new(&[&upstream]).await;
    let _ingress = balancer.start().await;
    for _ in 0..30 {
        let mut client = TcpStream::connect(balancer.address).await.unwrap();
        let mut server = with_timeout(listener.accept()).await.unwrap().0;
        client.write_u8(1).await.unwrap();
        with_timeout(server.read_u8()).await.unwrap();
        client.write_u8(2).await.unwrap();
        server.write_u8(3).await.unwrap();
        rustix::net::sockopt::set_socket_linger(&server, Some(Duration::ZERO)).unwrap();
        drop(server);
        assert_eq!(with_timeout(client.read_u8()).await.unwrap(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_goes_to_another_upstream() {
    let (closed, echo) = (reserve_port(), Echo::tcp(2).await);
    let dead = backend(1, closed.local_addr().unwrap(), Protocol::Tcp);
    let balancer = Balancer::new(&[&dead, &echo.backend]).await;
    let _ingress = balancer.start().await;
    for _ in 0..40 {
        assert_eq!(upstream_id(balancer.address).await, Some(2));
    }
    let failed = |status: &fleet_proto::internal::IngressStatus| {
        status
            .load
            .iter()
            .any(|load| load.frontend_id == 1 && load.connection_errors > 0)
    };
    balancer.control.status(failed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_connection_counts_as_in_flight_and_keeps_its_upstream_busy() {
    let (old, new) = (Echo::tcp(1).await, Echo::tcp(2).await);
    let mut balancer = Balancer::new(&[&old.backend]).await;
    let _ingress = balancer.start().await;
    let stream = open(balancer.address).await.unwrap();
    balancer.pool().backends = vec![new.backend.clone()];
    let status = balancer.apply().await;
    assert_eq!((status.busy, status.load[0].in_flight), (vec![1], 1));
    assert_eq!(upstream_id(balancer.address).await, Some(2));
    assert_eq!(finish(stream).await.unwrap(), 1);
    balancer
        .control
        .next_status(|status| status.busy.is_empty())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_lost_its_route_is_reset_after_the_drain_time() {
    let echo = Echo::tcp(1).await;
    let changes: [fn(&mut Balancer); 3] = [
        |balancer| balancer.pool().backends.clear(),
        |balancer| balancer.routes.maintenance = true,
        |balancer| balancer.routes.balancers.clear(),
    ];
    for change in changes {
        let mut balancer = Balancer::new(&[&echo.backend]).await;
        balancer.pool().drain_ms = Some(100);
        let _ingress = balancer.start().await;
        let stream = open(balancer.address).await.unwrap();
        change(&mut balancer);
        balancer.apply().await;
        assert_reset(stream).await;
        assert_eq!(upstream_id(balancer.address).await, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_is_reset() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = backend(1, listener.local_addr().unwrap(), Protocol::Tcp);
    let mut balancer = Balancer::new(&[&silent]).await;
    balancer.setup.timeouts.tcp_idle = Duration::from_millis(500);
    let _ingress = balancer.start().await;
    assert_reset(TcpStream::connect(balancer.address).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn allowlists_and_limits_apply_to_the_address_in_the_proxy_header() {
    let echo = Echo::tcp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    let networks = |network: &str| Admitted {
        networks: vec![network.to_owned()],
    };
    balancer.setup.proxy_protocol_sources = vec!["127.0.0.1".parse().unwrap()];
    balancer.routes.admitted = Some(networks("192.0.2.0/25"));
    balancer.pool().admitted = vec![networks("192.0.2.64/26"), networks("192.0.2.0/24")];
    balancer.routes.address_requests = Some(RouteLimit {
        in_flight: 1,
        ..RouteLimit::default()
    });
    let _ingress = balancer.start().await;
    let open_from = async |client: &str| {
        let mut stream = TcpStream::connect(balancer.address).await?;
        stream
            .write_all(format!("PROXY TCP4 {client} 192.0.2.200 1 2\r\nx").as_bytes())
            .await?;
        assert_eq!(with_timeout(stream.read_u8()).await?, b'x');
        io::Result::Ok(stream)
    };
    let _first = open_from("192.0.2.64").await.unwrap();
    for refused in ["192.0.2.64", "192.0.2.1", "192.0.2.129"] {
        open_from(refused).await.expect_err(refused);
    }
    open_from("192.0.2.65").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_reported_until_it_is_free() {
    let echo = Echo::tcp(1).await;
    let balancer = Balancer::new(&[&echo.backend]).await;
    let other = TcpListener::bind(balancer.address).await.unwrap();
    let _ingress = balancer.start().await;
    let status = balancer
        .control
        .status(|status| !status.listen_errors.is_empty())
        .await;
    assert_eq!(status.listen_errors[0].message, "another program uses it");
    drop(other);
    wait_until(async || upstream_id(balancer.address).await == Some(1)).await;
    balancer
        .control
        .next_status(|status| status.listen_errors.is_empty())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_that_the_node_reserves_is_not_bound() {
    let echo = Echo::tcp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    let port = u32::from(balancer.address.port());
    balancer.setup.balancer_options.reserved_tcp = vec![(port..=port, "api_listen")];
    let _ingress = balancer.start().await;
    let status = balancer
        .control
        .status(|status| !status.listen_errors.is_empty())
        .await;
    assert_eq!(
        status.listen_errors[0].message,
        "the node uses it for api_listen"
    );
    TcpListener::bind(balancer.address).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_ingress_refuses_no_connection_and_lets_open_ones_finish() {
    let echo = Echo::tcp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    balancer.setup.drain = Duration::from_millis(10);
    let mut serving = balancer.start().await;
    let replace = async {
        for _ in 0..3 {
            let stream = open(balancer.address).await.unwrap();
            let old = std::mem::replace(&mut serving, balancer.start().await);
            old.retire();
            balancer.control.next_status(|status| status.stopping).await;
            assert_eq!(finish(stream).await.unwrap(), 1);
            assert_eq!(old.wait_until_stopped().await.aborted, 0);
        }
    };
    let connect = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(2));
        loop {
            ticks.tick().await;
            assert_eq!(upstream_id(balancer.address).await, Some(1));
        }
    };
    tokio::select! {
        () = replace => {}
        () = connect => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_above_the_limit_waits_for_another_to_end() {
    let echo = Echo::tcp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    // One port may use half of this limit, so only one connection is accepted.
    balancer.setup.balancer_options.max_connections = 2;
    let _ingress = balancer.start().await;
    let first = open(balancer.address).await.unwrap();
    let second = TcpStream::connect(balancer.address).await.unwrap();
    // Earlier reports may still be queued.
    balancer.control.next_status(|it| it.connections > 0).await;
    for _ in 0..2 {
        assert_eq!(balancer.control.next_status(|_| true).await.connections, 1);
    }
    assert_eq!(
        (finish(first).await.unwrap(), finish(second).await.unwrap()),
        (1, 1)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_cannot_take_the_last_connections_of_a_port() {
    fleet_local::descriptors::raise_limit();
    let echo = Echo::tcp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    // The port gets 320, of which 40 are the reserve.
    balancer.setup.balancer_options.max_connections = 640;
    let _ingress = balancer.start().await;
    let mut held = Vec::new();
    while let Ok(stream) = open(balancer.address).await {
        held.push(stream);
    }
    // The slot for the next connection may be taken before or after one is assigned.
    assert!((311..=312).contains(&held.len()), "{}", held.len());
    let other = tokio::net::TcpSocket::new_v4().unwrap();
    other.bind(([127, 0, 0, 2], 0).into()).unwrap();
    held.push(other.connect(balancer.address).await.unwrap());
    for stream in held {
        assert_eq!(finish(stream).await.unwrap(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_and_bytes_are_counted() {
    let echo = Echo::tcp(1).await;
    let balancer = Balancer::new(&[&echo.backend]).await;
    let (_control, observed) = ObservedIngress::start(balancer.table()).await;
    let value = |metrics: &Metrics, name: &str| {
        metrics[&format!("fleet_balancer_{name}")].sum(&[("balancer", "echo")])
    };
    observed
        .metrics(|metrics| value(metrics, "listening") == 1.0)
        .await;
    let _open = open(balancer.address).await.unwrap();
    upstream_id(balancer.address).await.unwrap();
    let names = [
        "connections_total",
        "connections_open",
        "received_bytes_total",
        "sent_bytes_total",
    ];
    observed
        .metrics(|metrics| names.map(|name| value(metrics, name)) == [2.0, 1.0, 2.0, 3.0])
        .await;
}
