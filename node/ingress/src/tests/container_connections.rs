//! Direct connections to containers on the same node. A container's port proxy, which forwards a
//! port of the node into the container, passes the ingress a socket that is connected inside the
//! container. The mock port proxy connects to a different upstream than the route table does, so
//! the response shows which path a request took.

use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};

use fleet_proto::internal::backend::Protocol;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tokio::net::{TcpStream, UnixListener};
use tokio_util::task::AbortOnDropHandle;

use super::control::MockControl;
use super::harness::{HOST, Setup, table};
use super::mock_upstream::MockUpstream;

const OVER_TCP: u64 = 1;
const DIRECT: u64 = 2;

#[derive(Clone, Copy, Debug)]
enum PortProxy {
    /// Sends a socket, with this protocol version. The ingress supports only version 1.
    Replies {
        version: u8,
    },
    Closes,
    Killed,
}

#[tokio::test]
async fn only_local_containers_with_a_working_port_proxy_are_reached_directly() {
    use PortProxy::{Closes, Killed, Replies};
    use Protocol::{Http1, Http2};
    let (local, working_proxy) = ("127.0.0.1", Replies { version: 1 });
    let cases = [
        (local, local, Http1, working_proxy, DIRECT),
        (local, local, Http2, working_proxy, DIRECT),
        ("localhost", "localhost", Http1, working_proxy, DIRECT),
        (local, local, Http1, Replies { version: 2 }, OVER_TCP),
        (local, local, Http1, Closes, OVER_TCP),
        (local, local, Http1, Killed, OVER_TCP),
    ];
    for case @ (node_host, upstream_host, protocol, proxy, expected) in cases {
        let tcp_upstream = MockUpstream::with_protocol(OVER_TCP, protocol).await;
        let container_upstream = MockUpstream::with_protocol(DIRECT, protocol).await;
        let port = tcp_upstream.address.port();
        let mut routes = table(1, &[&tcp_upstream]);
        routes.environments[0].pools[0].backends[0].address = format!("{upstream_host}:{port}");
        let control = MockControl::start().await;
        control.send_table(routes);
        let mut setup = Setup::new(&[&control]);
        setup.node_host = node_host;

        std::fs::create_dir_all(setup.port_sockets()).unwrap();
        let directory = std::fs::File::open(setup.port_sockets()).unwrap();
        let path = format!("/proc/self/fd/{}/{port}", directory.as_raw_fd());
        let proxy_future = serve(
            UnixListener::bind(path).unwrap(),
            proxy,
            container_upstream.address,
        );
        let _proxy = AbortOnDropHandle::new(tokio::spawn(proxy_future));

        let ingress = setup.start();
        control.wait_until_applied(1).await;
        let response = ingress.get(HOST, "/").await;
        assert_eq!(response, (200, expected.to_string()), "{case:?}");
    }
}

/// Such routes are in the table that an ingress of 0.2.0 has stored.
#[tokio::test]
async fn a_frontend_on_another_host_is_not_reached_without_its_node() {
    let upstream = MockUpstream::with_protocol(OVER_TCP, Protocol::Http1).await;
    let control = MockControl::start().await;
    control.send_table(table(1, &[&upstream]));
    let mut setup = Setup::new(&[&control]);
    setup.node_host = "127.0.0.2";
    let ingress = setup.start();
    control.wait_until_applied(1).await;
    assert_eq!(ingress.get(HOST, "/").await.0, 503);
}

async fn serve(listener: UnixListener, proxy: PortProxy, target: SocketAddr) {
    if let PortProxy::Killed = proxy {
        return;
    }
    while let Ok((client, _)) = listener.accept().await {
        if let PortProxy::Replies { version } = proxy {
            let stream = TcpStream::connect(target).await.unwrap();
            let descriptors = [stream.as_fd()];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
            let flags = SendFlags::empty();
            sendmsg(&client, &[IoSlice::new(&[version])], &mut control, flags).unwrap();
        }
    }
}
