//! The link proxy, and UDP from a node port into a container.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::UnixListener;
use std::path::Path;

use fleet_container::network::hosts;
use fleet_container::proxy::{GatewayLinks, LinkFile, Links, Proxy};
use fleet_container::{Port, Ports};
use fleet_model::{
    ids::FrontendId,
    port::{Protocol, TransportPort},
    process::assignment::Link,
};
use fleet_network::{local::Connect, unix_socket};
use fleet_wire::Wire;
use rustix::net::sockopt;

use crate::harness::{DEADLINE, Namespace, assert_connected, isolated};

const FILE: &str = "/run/links";
const GATEWAY: &str = "/run/gateway";
const CALLER: FrontendId = FrontendId(7);
const UDP: TransportPort = TransportPort::udp(3000);

#[test]
fn the_gateway_gets_the_connections_to_every_port_of_a_link() {
    isolated(|| {
        let (container, gateway) = (Namespace::new(), Gateway::listen());
        let (_proxy, api) = start(&container, &[]);
        for port in [3000, 4000] {
            let _own = container.run(|| TcpListener::bind(("0.0.0.0", port)).unwrap());
            let client = connect(&container, SocketAddr::new(api.ip(), port));
            assert_connected(&client, &gateway.accept(port));
        }
    });
}

#[test]
fn a_connection_to_a_removed_link_is_reset() {
    isolated(|| {
        let container = Namespace::new();
        let (_proxy, api) = start(&container, &[]);
        LinkFile::default().write(Path::new(FILE)).unwrap();
        let refused = container.run(|| TcpStream::connect(api)?.read(&mut [0]));
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn what_a_program_sends_just_before_it_exits_arrives() {
    isolated(|| {
        let (container, gateway) = (Namespace::new(), Gateway::listen());
        let (proxy, api) = start(&container, &[]);
        container.run(|| {
            for _ in 0..50 {
                TcpStream::connect(api).unwrap().write_all(b"last").unwrap();
            }
        });
        std::thread::scope(|scope| {
            scope.spawn(|| proxy.finish());
            for _ in 0..50 {
                assert_eq!(
                    io::read_to_string(gateway.accept(api.port())).unwrap(),
                    "last"
                );
            }
        });
    });
}

#[test]
fn udp_replies_reach_their_clients_through_a_link() {
    isolated(|| {
        let container = Namespace::new();
        let servers = [udp("127.0.0.1:0"), udp("127.0.0.1:0")];
        let addresses = servers.each_ref().map(|s| s.local_addr().unwrap());
        let (_proxy, api) = start(&container, &addresses[..1]);
        let clients = container.run(|| [udp("0.0.0.0:3000"), udp("0.0.0.0:0")]);
        assert_replies(&clients, api, &servers[0]);
        write_links(&addresses[1..]);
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

/// Writes the proxy's file of links. The one under test is `api`, with `targets` for UDP.
fn write_links(targets: &[SocketAddr]) {
    let link = |host: &str, targets: &[SocketAddr]| Link {
        hosts: vec![host.to_owned(), format!("{host}.local")],
        port: UDP,
        targets: targets.iter().map(ToString::to_string).collect(),
    };
    let hosts = [("other", "other"), ("api", "api"), ("api.local", "api")];
    let file = LinkFile {
        links: vec![link("other", &[]), link("api", targets)],
        gateway: Some(GatewayLinks {
            socket: GATEWAY.into(),
            caller: CALLER,
            hosts: hosts.map(|(host, name)| (host.into(), name.into())).into(),
            neighbors: Vec::new(),
            switching: Vec::new(),
        }),
        ..LinkFile::default()
    };
    fleet_network::files::write(Path::new(FILE), &file).unwrap();
}

/// Returns the proxy, and the address of the link in the container.
fn start(container: &Namespace, udp_targets: &[SocketAddr]) -> (Proxy, SocketAddr) {
    write_links(udp_targets);
    let links = Links::open(FILE.into());
    let hosts = hosts("web", None, &links.hosts());
    let mut lines = hosts.lines();
    let ip = lines.find_map(|line| line.strip_suffix(" api.local"));
    let proxy = Proxy::for_links(container.pid(), links, "/run/hosts".into(), false).unwrap();
    let address = SocketAddr::new(ip.unwrap().parse().unwrap(), UDP.number);
    (proxy, address)
}

/// Takes over connections from the keeper, as the gateway does.
struct Gateway(UnixListener);

#[derive(Wire)]
struct Request {
    #[wire(1)]
    link: Connect,
}

impl Gateway {
    fn listen() -> Self {
        let listener = UnixListener::bind(GATEWAY).unwrap();
        sockopt::set_socket_timeout(&listener, sockopt::Timeout::Recv, Some(DEADLINE)).unwrap();
        Self(listener)
    }

    /// Returns the next connection, which must be for this port of `api`.
    fn accept(&self, port: u16) -> TcpStream {
        let (mut keeper, mut message) = (self.0.accept().unwrap().0, [0; 256]);
        let (length, [socket, _]) = unix_socket::receive(&keeper, &mut message).unwrap();
        let link = Request::decode(&message[..length]).unwrap().link;
        assert_eq!(
            (link.caller, &*link.destination, link.port),
            (CALLER, "api", port)
        );
        keeper.write_all(&[1]).unwrap();
        let stream = TcpStream::from(socket.unwrap());
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream
    }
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
