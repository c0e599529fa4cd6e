//! Upstreams that are alive, but too busy to accept a connection.
//!
//! The clients of the harness time out sooner than the ingress does at its last upstream, so a
//! test fails if the ingress waits there without need.

use std::net::SocketAddr;

use fleet_network::sockets::FAILOVER_TIMEOUT;
use fleet_proto::internal::backend::Protocol;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::balancer_ports::fixture::{Balancer, backend, reserve_port, with_timeout};
use super::harness::{HOST, start_ingress, table};
use super::mock_upstream::MockUpstream;

/// A listener with a full backlog. Linux ignores further attempts to connect, and clients repeat them.
struct Busy {
    address: SocketAddr,
    listener: TcpListener,
    _queued: TcpStream,
}

impl Busy {
    async fn start() -> Self {
        let listener = reserve_port().listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        Self {
            address,
            listener,
            _queued: TcpStream::connect(address).await.unwrap(),
        }
    }

    /// Checks that the client is still waiting well after the failover timeout. Then accepts the
    /// connection of the ingress.
    async fn accept_late(&self, client: impl Future) -> TcpStream {
        let waited = tokio::time::timeout(3 * FAILOVER_TIMEOUT, client).await;
        assert!(waited.is_err(), "the ingress gave up");
        self.listener.accept().await.unwrap();
        with_timeout(self.listener.accept()).await.unwrap().0
    }
}

#[tokio::test]
async fn a_request_waits_for_its_only_upstream() {
    let (busy, mut upstream) = (Busy::start().await, MockUpstream::start(1).await);
    let target = std::mem::replace(&mut upstream.address, busy.address);
    let (_control, ingress) = start_ingress(table(1, &[&upstream])).await;
    let mut response = std::pin::pin!(ingress.get(HOST, "/"));
    let mut accepted = busy.accept_late(&mut response).await;
    let mut target = TcpStream::connect(target).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut accepted, &mut target).await });
    assert_eq!(response.await, (200, "1".to_owned()));
}

#[tokio::test]
async fn a_connection_of_a_balancer_waits_for_its_only_upstream() {
    let busy = Busy::start().await;
    let balancer = Balancer::new(&[&backend(1, busy.address, Protocol::Tcp)]).await;
    let _ingress = balancer.start().await;
    let mut client = TcpStream::connect(balancer.address).await.unwrap();
    let mut accepted = busy.accept_late(client.read_u8()).await;
    accepted.write_u8(7).await.unwrap();
    assert_eq!(with_timeout(client.read_u8()).await.unwrap(), 7);
}

#[tokio::test]
async fn requests_do_not_wait_while_another_upstream_is_left() {
    let (busy, mut slow) = (Busy::start().await, MockUpstream::start(1).await);
    slow.address = busy.address;
    let other = MockUpstream::start(2).await;
    let (_control, ingress) = start_ingress(table(1, &[&slow, &other])).await;
    let responses = futures::future::join_all((0..20).map(|_| ingress.get(HOST, "/")));
    assert_eq!(responses.await, vec![(200, "2".to_owned()); 20]);
}

#[tokio::test]
async fn a_request_stops_waiting_when_its_upstream_is_replaced() {
    let (busy, mut slow) = (Busy::start().await, MockUpstream::start(1).await);
    slow.address = busy.address;
    let other = MockUpstream::start(2).await;
    let (control, ingress) = start_ingress(table(1, &[&slow])).await;
    let mut client = ingress.connect().await;
    client.get(HOST, "/").await;
    control
        .status(|it| it.load.iter().any(|it| it.in_flight > 0))
        .await;
    control.send_table(table(2, &[&other]));
    assert_eq!(client.response().await.text(), "2");
}
