//! Connections between two containers. No gateway runs, so only a short path can carry them.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::time::Duration;

use fleet_container::Ports;
use fleet_container::network::attach;
use fleet_container::proxy::{GatewayLinks, LinkFile, Links, Neighbor, Proxy};
use fleet_model::ids::FrontendId;
use rustix::net::sockopt;

use crate::harness::{
    AUTOMATIC_RANGE, DEADLINE, Namespace, assert_connected, isolated, isolated_cases, sh,
    wait_until, wait_until_no_container_is_left,
};

/// The address of the first host name.
const DB: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 76, 0, 1), 5432);

struct Container {
    name: &'static str,
    address: Ipv4Addr,
    listener: TcpListener,
    _proxies: [Proxy; 2],
    network: Namespace,
}

impl Container {
    fn start(name: &'static str, short_paths: bool) -> Self {
        let network = Namespace::new();
        let address = attach(&AUTOMATIC_RANGE, network.pid()).unwrap();
        network.sh("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter");
        let listener = network.run(|| TcpListener::bind(("::", DB.port())).unwrap());
        sockopt::set_socket_timeout(&listener, sockopt::Timeout::Recv, Some(DEADLINE)).unwrap();
        let ports = Ports {
            node_host: "127.0.0.1".to_owned(),
            socket_dir: "/run/ports".into(),
            any_port_socket: Some(Path::new("/run/ports").join(name)),
            all: Vec::new(),
        };
        let links = Links::open(Path::new("/run").join(name));
        let proxies = [
            Proxy::for_ports(network.pid(), &ports, short_paths),
            Proxy::for_links(network.pid(), links, "/dev/null".into(), short_paths),
        ];
        Self {
            name,
            address,
            listener,
            _proxies: proxies.map(Result::unwrap),
            network,
        }
    }

    /// Returns both ends.
    fn call(&self, server: &Self) -> [TcpStream; 2] {
        let client = self.network.run(|| TcpStream::connect(DB).unwrap());
        let ends = [client, server.listener.accept().unwrap().0];
        for end in &ends {
            end.set_read_timeout(Some(DEADLINE)).unwrap();
        }
        assert_connected(&ends[0], &ends[1]);
        ends
    }

    fn link_to(&self, server: &Self) {
        write_links(self.name, "db", Some(server.name), false);
        let rule = format!("dnat to {}\n", server.address);
        wait_until("the path is used", || {
            self.network.sh("nft list ruleset").contains(&rule)
        });
    }

    fn paths(&self) -> usize {
        self.network
            .sh("ip -brief link show type veth")
            .lines()
            .count()
            - 1
    }
}

fn write_links(caller: &str, destination: &str, server: Option<&str>, fails_over: bool) {
    write(caller, links(destination, server, fails_over));
}

fn links(destination: &str, server: Option<&str>, fails_over: bool) -> GatewayLinks {
    GatewayLinks {
        socket: "/run/gateway".into(),
        caller: FrontendId(1),
        hosts: vec![(destination.to_owned(), destination.to_owned())],
        neighbors: Vec::from_iter(server.map(|name| Neighbor {
            destination: destination.to_owned(),
            keeper: Path::new("/run/ports").join(name),
            fails_over,
        })),
        switching: Vec::new(),
    }
}

fn write(caller: &str, links: GatewayLinks) {
    let file = LinkFile {
        gateway: Some(links),
        ..LinkFile::default()
    };
    file.write(&Path::new("/run").join(caller)).unwrap();
}

/// Returns a server and its caller.
fn pair(fails_over: bool) -> [Container; 2] {
    write_links("web", "db", Some("db"), fails_over);
    ["db", "web"].map(|name| Container::start(name, true))
}

fn wait_for_reset(mut stream: &TcpStream) {
    wait_until("a write fails", || stream.write(b"x").is_err());
}

#[test]
fn a_connection_outlasts_its_target_and_the_firewall_of_the_node() {
    isolated(|| {
        let ([old, web], new) = (pair(false), Container::start("new", true));
        let first = web.call(&old);
        assert!(
            !first[1]
                .peer_addr()
                .unwrap()
                .ip()
                .to_canonical()
                .is_loopback()
        );
        sh("nft flush ruleset; echo 0 >/proc/sys/net/ipv4/ip_forward");
        web.link_to(&new);
        new.link_to(&web);
        for [client, server] in [web.call(&new), new.call(&web), first] {
            assert_connected(&client, &server);
        }
        wait_until("the unused path is removed", || old.paths() == 0);
        drop((old, web, new));
        wait_until_no_container_is_left();
    });
}

#[test]
fn a_fail_over_and_a_withdrawn_permission_reset_both_ends() {
    isolated_cases(&[("db", true), ("other", false)], |&(left, fails_over)| {
        let [db, web] = pair(fails_over);
        let ends = web.call(&db);
        write_links("web", left, None, false);
        let errors = ends.map(|mut it| it.read(&mut [0]).unwrap_err().kind());
        assert_eq!(
            errors,
            [ErrorKind::ConnectionReset, ErrorKind::ConnectionAborted]
        );
        wait_until("the path is removed", || db.paths() == 0);
        web.link_to(&db);
        web.call(&db);
    });
}

#[test]
fn a_connection_stays_until_the_end_of_a_switchover() {
    isolated(|| {
        let [db, web] = pair(true);
        let ends = web.call(&db);
        let switching = GatewayLinks {
            switching: vec!["db".to_owned()],
            ..links("db", None, true)
        };
        write("web", switching);
        wait_until("new connections go to the gateway", || {
            let rule = format!("dnat to {}\n", db.address);
            !web.network.sh("nft list ruleset").contains(&rule)
        });
        assert_connected(&ends[0], &ends[1]);
        write_links("web", "db", None, true);
        wait_for_reset(&ends[0]);
    });
}

#[test]
fn the_last_output_of_either_container_arrives_and_later_writes_fail() {
    isolated_cases(&[true, false], |&is_server| {
        let mut containers = pair(false);
        let mut ends = containers[1].call(&containers[0]);
        if is_server {
            ends.reverse()
        } else {
            containers.reverse()
        }
        let ([ended, other], [mut sender, receiver]) = (containers, ends);
        sender.set_nonblocking(true).unwrap();
        let writes = std::iter::from_fn(|| sender.write(&vec![0; 1 << 20]).ok());
        let sent: usize = writes.take(1_000).sum();
        assert!(sent < 100 << 20, "the sender is not held back");
        drop((sender, ended));
        if is_server {
            wait_until("the end is noticed", || {
                !other
                    .network
                    .sh("nft list table fleet_paths")
                    .contains("dnat to")
            });
        }
        assert_eq!(
            io::copy(&mut &receiver, &mut io::sink()).unwrap(),
            sent as u64
        );
        wait_until("the path is removed", || other.paths() == 0);
        wait_for_reset(&receiver);
    });
}

#[test]
fn nothing_else_passes_along_a_path() {
    isolated(|| {
        let [db, web] = pair(false);
        let source = web.call(&db)[1].peer_addr().unwrap().ip().to_canonical();
        let addresses = [source, web.address.into()];
        for (from, to, addresses) in [
            (&db, &web, &addresses[..]),
            (&web, &db, &[db.address.into()]),
        ] {
            let device = from.network.sh("ls /proc/sys/net/ipv4/conf | grep -e -");
            assert_eq!(
                from.network
                    .sh(&format!("ip -oneline address show {device}")),
                ""
            );
            let receiver = to.network.run(|| UdpSocket::bind("0.0.0.0:9").unwrap());
            to.network
                .sh("echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter");
            from.network.run(|| {
                for address in addresses {
                    // A program has the same effect with `SO_BINDTODEVICE`.
                    sh(&format!("ip route replace {address} dev {device}"));
                    let _ = UdpSocket::bind("0.0.0.0:0")
                        .unwrap()
                        .send_to(b"x", SocketAddr::new(*address, 9));
                }
            });
            web.call(&db);
            receiver
                .set_read_timeout(Some(Duration::from_millis(100)))
                .unwrap();
            assert!(receiver.recv(&mut [0]).is_err(), "{} was reached", to.name);
        }
    });
}

#[test]
fn both_containers_must_accept_a_path() {
    isolated_cases(&[true, false], |&server_accepts| {
        write_links("web", "db", Some("db"), false);
        let _db = Container::start("db", server_accepts);
        assert_eq!(Container::start("web", !server_accepts).paths(), 0);
    });
}
