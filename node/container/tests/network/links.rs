//! The link proxy, and UDP from a node port into a container.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::thread;

use fleet_container::network::hosts;
use fleet_container::proxy::{LinkFile, Links, Proxy};
use fleet_container::{Port, Ports};
use fleet_model::{
    port::{Protocol, TransportPort},
    process::assignment::Link,
};
use rustix::net::sockopt;

use crate::harness::{DEADLINE, Namespace, assert_connected, isolated};

const FILE: &str = "/run/links";
const TCP: TransportPort = TransportPort::tcp(3000);
const UDP: TransportPort = TransportPort::udp(3000);

#[test]
fn a_link_follows_its_targets_and_keeps_its_connections() {
    isolated(|| {
        let container = Namespace::new();
        let [(first, a), (second, b)] = [listen(), listen()];
        let (_proxy, api) = start(&container, TCP, &[a]);
        let _own = container.run(|| TcpListener::bind(("0.0.0.0", TCP.number)).unwrap());
        let old = connect(&container, api);
        let old_server = first.accept().unwrap().0;

        // Nothing listens on port 9. Round robin tries it for one of the two connections.
        write_links(TCP, &["127.0.0.1:9".parse().unwrap(), b]);
        for _ in 0..2 {
            assert_connected(&connect(&container, api), &second.accept().unwrap().0);
        }
        write_links(TCP, &[a, b]);
        let _both = [connect(&container, api), connect(&container, api)];
        let _accepted = [first.accept().unwrap(), second.accept().unwrap()];

        write_links(TCP, &[]);
        let refused = container.run(|| TcpStream::connect(api)?.read(&mut [0]));
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_connected(&old, &old_server);
    });
}

#[test]
fn an_undeclared_port_of_a_link_does_not_reach_the_calling_container() {
    isolated(|| {
        let container = Namespace::new();
        let (_proxy, api) = start(&container, TCP, &[]);
        container.run(|| {
            let _own = TcpListener::bind("0.0.0.0:4000").unwrap();
            let read = TcpStream::connect((api.ip(), 4000)).and_then(|mut it| it.read(&mut [0]));
            assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
        });
    });
}

#[test]
fn a_link_carries_many_connections_and_large_transfers() {
    isolated(|| {
        let container = Namespace::new();
        let (listener, target) = listen();
        let (_proxy, api) = start(&container, TCP, &[target]);
        let open = |_| (connect(&container, api), listener.accept().unwrap().0);
        let pairs: Vec<_> = (0..200).map(open).collect();
        for (client, server) in &pairs {
            assert_connected(client, server);
        }
        let (client, server) = &pairs[0];
        let data: Vec<u8> = (0..1_u32 << 20).flat_map(u32::to_be_bytes).collect();
        let data = data.repeat(8);
        // The second transfer follows a half-close.
        for (mut from, mut to) in [(client, server), (server, client)] {
            let mut received = Vec::new();
            thread::scope(|scope| {
                scope.spawn(|| {
                    from.write_all(&data).unwrap();
                    from.shutdown(Shutdown::Write).unwrap();
                });
                to.read_to_end(&mut received).unwrap();
            });
            assert!(received == data);
        }
    });
}

#[test]
fn what_a_program_sends_just_before_it_exits_arrives() {
    isolated(|| {
        let container = Namespace::new();
        let (listener, target) = listen();
        let (proxy, api) = start(&container, TCP, &[target]);
        container.run(|| {
            for _ in 0..50 {
                TcpStream::connect(api).unwrap().write_all(b"last").unwrap();
            }
        });
        proxy.finish();
        for _ in 0..50 {
            let server = listener.accept().unwrap().0;
            assert_eq!(io::read_to_string(server).unwrap(), "last");
        }
    });
}

#[test]
fn udp_replies_reach_their_clients_through_a_link() {
    isolated(|| {
        let container = Namespace::new();
        let servers = [udp("127.0.0.1:0"), udp("127.0.0.1:0")];
        let addresses = servers.each_ref().map(|s| s.local_addr().unwrap());
        let (_proxy, api) = start(&container, UDP, &addresses[..1]);
        let clients = container.run(|| [udp("0.0.0.0:3000"), udp("0.0.0.0:0")]);
        assert_replies(&clients, api, &servers[0]);
        write_links(UDP, &addresses[1..]);
        assert_replies(&clients, api, &servers[1]);
    });
}

#[test]
fn udp_replies_reach_their_clients_through_a_node_port() {
    isolated(|| {
        for address in ["0.0.0.0:53", "127.0.0.1:53", "[::1]:53"] {
            let container = Namespace::new();
            let port = |protocol| Port {
                protocol,
                node_port: 20_000,
                inner_port: 53,
                main: false,
            };
            let ports = Ports {
                node_host: "127.0.0.2".to_owned(),
                socket_dir: "/run/ports".into(),
                any_port_socket: None,
                all: vec![port(Protocol::Tcp), port(Protocol::Udp)],
            };
            let proxy = Proxy::for_ports(container.pid(), &ports, false).unwrap();
            let server = container.run(|| udp(address));
            let clients = [udp("127.0.0.1:0"), udp("127.0.0.1:0")];
            assert_replies(&clients, "127.0.0.2:20000".parse().unwrap(), &server);
            proxy.finish();
        }
    });
}

/// Writes the proxy's file of links. The one under test is `api` at `port`; the others have no
/// targets.
fn write_links(port: TransportPort, targets: &[SocketAddr]) {
    let link = |host: &str, port, targets: &[SocketAddr]| Link {
        hosts: vec![host.to_owned(), format!("{host}.local")],
        port,
        targets: targets.iter().map(ToString::to_string).collect(),
    };
    let links = vec![
        link("other", port, &[]),
        link("api", TransportPort::tcp(80), &[]),
        link("api", port, targets),
    ];
    let file = LinkFile {
        links,
        ..LinkFile::default()
    };
    fleet_network::files::write(Path::new(FILE), &file).unwrap();
}

/// Returns the proxy, and the address of the link in the container.
fn start(container: &Namespace, port: TransportPort, to: &[SocketAddr]) -> (Proxy, SocketAddr) {
    write_links(port, to);
    let links = Links::open(FILE.into());
    let hosts = hosts("web", None, &links.hosts());
    let mut lines = hosts.lines();
    let ip = lines.find_map(|line| line.strip_suffix(" api.local"));
    let proxy = Proxy::for_links(container.pid(), links, "/run/hosts".into(), false).unwrap();
    let address = SocketAddr::new(ip.unwrap().parse().unwrap(), port.number);
    (proxy, address)
}

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    sockopt::set_socket_timeout(&listener, sockopt::Timeout::Recv, Some(DEADLINE)).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn connect(container: &Namespace, address: SocketAddr) -> TcpStream {
    let stream = container.run(|| TcpStream::connect(address).unwrap());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream
}

fn udp(address: &str) -> UdpSocket {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket
}

/// Sends an empty and a large datagram, and echoes them in the reverse order.
fn assert_replies(clients: &[UdpSocket; 2], address: SocketAddr, server: &UdpSocket) {
    let (sizes, mut buffer) = ([0, 60_000], vec![0; 65_536]);
    let mut requests = Vec::new();
    for (client, size) in clients.iter().zip(sizes) {
        client.send_to(&buffer[..size], address).unwrap();
        requests.push(server.recv_from(&mut buffer).unwrap());
    }
    for (size, from) in requests.into_iter().rev() {
        server.send_to(&buffer[..size], from).unwrap();
    }
    for (client, size) in clients.iter().zip(sizes) {
        assert_eq!(client.recv_from(&mut buffer).unwrap(), (size, address));
    }
}
