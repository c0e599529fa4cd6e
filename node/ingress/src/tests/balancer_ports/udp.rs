//! Balancers for UDP. The status reports of the ingress list an upstream as `busy` while it has
//! flows.

use std::net::SocketAddr;
use std::time::Duration;

use fleet_proto::internal::{Admitted, backend::Protocol};
use tokio::net::UdpSocket;

use super::fixture::{Balancer, Echo, backend, wait_until, with_timeout};

async fn client(from: &str, to: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind((from, 0)).await.unwrap();
    socket.connect(to).await.unwrap();
    socket
}

/// Sends a datagram, checks its echo, and returns the id that the upstream has appended to it.
async fn exchange(client: &UdpSocket, datagram: &[u8]) -> u8 {
    client.send(datagram).await.unwrap();
    let mut reply = Vec::with_capacity(1 << 16);
    with_timeout(client.recv_buf(&mut reply)).await.unwrap();
    let id = reply.pop().unwrap();
    assert!(reply == datagram);
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_stays_with_one_upstream_and_gets_its_own_replies() {
    let (one, two) = (Echo::udp(1).await, Echo::udp(2).await);
    let balancer = Balancer::new(&[&one.backend, &two.backend]).await;
    let _ingress = balancer.start().await;
    let mut clients = Vec::new();
    for _ in 0..30 {
        let client = client("127.0.0.1", balancer.address).await;
        clients.push((exchange(&client, b"").await, client));
    }
    for (number, (id, client)) in (0..).zip(&clients) {
        assert_eq!(exchange(client, &vec![number; 60_000]).await, *id);
    }
    assert!(
        [1, 2]
            .iter()
            .all(|id| clients.iter().any(|(upstream_id, _)| upstream_id == id))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_comes_from_the_address_that_the_client_used() {
    let echo = Echo::udp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    balancer.listen_on([0, 0, 0, 0]);
    let _ingress = balancer.start().await;
    let second = SocketAddr::from(([127, 0, 0, 2], balancer.address.port()));
    assert_eq!(exchange(&client("127.0.0.1", second).await, b"a").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_moves_to_the_new_upstream_and_gets_the_last_reply_of_the_old_one() {
    let (old, new) = (
        UdpSocket::bind("127.0.0.1:0").await.unwrap(),
        Echo::udp(2).await,
    );
    let mut balancer =
        Balancer::new(&[&backend(1, old.local_addr().unwrap(), Protocol::Udp)]).await;
    let _ingress = balancer.start().await;
    let client = client("127.0.0.1", balancer.address).await;
    client.send(b"slow").await.unwrap();
    let (_, flow) = with_timeout(old.recv_from(&mut [0; 4])).await.unwrap();
    balancer.pool().backends = vec![new.backend.clone()];
    assert_eq!(balancer.apply().await.busy, [1]);
    old.send_to(b"late", flow).await.unwrap();
    let mut reply = [0; 4];
    with_timeout(client.recv(&mut reply)).await.unwrap();
    assert_eq!(&reply, b"late");
    balancer
        .control
        .next_status(|status| status.busy.is_empty())
        .await;
    assert_eq!(exchange(&client, b"a").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_leaves_an_upstream_that_does_not_listen() {
    // `closed` acts as a closed port, because a connected socket refuses datagrams from all other
    // addresses.
    let echo = Echo::udp(2).await;
    let closed = client("127.0.0.1", echo.backend.address.parse().unwrap()).await;
    let dead = backend(1, closed.local_addr().unwrap(), Protocol::Udp);
    let mut balancer = Balancer::new(&[&dead]).await;
    let _ingress = balancer.start().await;
    let client = client("127.0.0.1", balancer.address).await;
    client.send(b"lost").await.unwrap();
    balancer
        .control
        .status(|status| status.load.iter().any(|load| load.connection_errors > 0))
        .await;
    balancer.pool().backends.push(echo.backend.clone());
    balancer.apply().await;
    wait_until(async || {
        client.send(b"a").await.unwrap();
        client.try_recv(&mut [0; 2]).is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_flow_ends_and_datagrams_of_a_forbidden_client_are_dropped() {
    let upstream = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut balancer =
        Balancer::new(&[&backend(1, upstream.local_addr().unwrap(), Protocol::Udp)]).await;
    balancer.setup.timeouts.udp_idle = Duration::from_secs(2);
    balancer.pool().admitted = vec![Admitted {
        networks: vec!["127.0.0.1/32".to_owned()],
    }];
    let _ingress = balancer.start().await;
    for (from, datagram) in [("127.0.0.2", b"n"), ("127.0.0.1", b"y")] {
        client(from, balancer.address)
            .await
            .send(datagram)
            .await
            .unwrap();
    }
    let mut first = [0];
    with_timeout(upstream.recv(&mut first)).await.unwrap();
    assert_eq!(&first, b"y");
    balancer
        .control
        .next_status(|status| status.busy.is_empty())
        .await;
    assert!(upstream.try_recv(&mut first).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn more_clients_than_the_limit_are_all_served() {
    let echo = Echo::udp(1).await;
    let mut balancer = Balancer::new(&[&echo.backend]).await;
    balancer.setup.balancer_options.max_connections = 100;
    let _ingress = balancer.start().await;
    for number in 1..=200 {
        let from = format!("127.0.0.{number}");
        exchange(&client(&from, balancer.address).await, b"a").await;
    }
    // One port gets half of `max_connections`. At that limit, the flows that were idle longest are
    // evicted until seven eighths remain.
    let status = balancer
        .control
        .next_status(|status| status.connections <= 50);
    assert!(status.await.connections > 40);
}
