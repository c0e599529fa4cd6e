//! Who may connect to what.

use std::io::ErrorKind;

use fleet_local::trust::testing::TestAuthority;
use fleet_model::{
    cluster::node::Role,
    ids::NodeId,
    port::TransportPort,
    process::assignment::{Destination, Target},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::harness::{Cluster, FRONTEND, Node, assert_connected, read_until_reset, run};
use crate::{
    Address,
    connection::Connection,
    files::Frontend,
    local::{self, Connect},
    protocol::{Request, Verdict},
};

#[test]
fn a_node_without_a_process_of_the_environment_reaches_only_what_it_routes() {
    run(async {
        let mut cluster = Cluster::new(&[Role::Worker, Role::Worker, Role::Ingress]);
        cluster.table.callers.clear();
        cluster.publish();
        let [target, worker, ingress] = &cluster.nodes[..] else {
            unreachable!()
        };
        let frontend = target.listen().await;
        ingress.connect(&frontend).await;
        let port = frontend.1.endpoint.port();
        let any_port = ingress
            .gateway
            .dialer
            .connect_any_port(NodeId(1), FRONTEND, port);
        let (any_port, of_worker) = tokio::join!(any_port, worker.error_of(&frontend.1));
        assert_eq!(
            [any_port.unwrap_err().kind(), of_worker],
            [ErrorKind::PermissionDenied; 2]
        );

        let database = target.publish_port(TransportPort::tcp(port), true);
        assert_eq!(
            ingress.error_of(&database).await,
            ErrorKind::PermissionDenied
        );
    });
}

#[test]
fn a_port_of_another_program_is_refused() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let _frontend = cluster.nodes[1].listen().await;
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Address = other.local_addr().unwrap().to_string().parse().unwrap();
        let address = address.on(2, FRONTEND.0);
        for node in &cluster.nodes {
            assert_eq!(node.error_of(&address).await, ErrorKind::ConnectionRefused);
            let any_port =
                node.gateway
                    .dialer
                    .connect_any_port(NodeId(2), FRONTEND, address.endpoint.port());
            any_port.await.unwrap_err();
        }
    });
}

#[test]
fn a_removed_node_loses_its_streams_and_gets_no_new_one() {
    run(async {
        let mut cluster = Cluster::of_two_workers();
        let frontend = cluster.nodes[1].listen().await;
        let (mut client, mut server) = cluster.nodes[0].connect(&frontend).await;
        cluster.table.nodes.remove(&NodeId(1));
        cluster.nodes[1]
            .gateway
            .change_nodes(|nodes| nodes.merge(2, &cluster.table));
        tokio::join!(read_until_reset(&mut client), read_until_reset(&mut server));
        assert_eq!(
            cluster.nodes[0].error_of(&frontend.1).await,
            ErrorKind::PermissionDenied
        );
    });
}

#[test]
fn both_ends_must_be_the_nodes_that_they_claim_to_be() {
    run(async {
        let mut cluster = Cluster::of_two_workers();
        let address = cluster.member(2).gateway.clone().unwrap();
        let own = cluster.authority.node(1, &["worker"]).credentials();
        let foreign = TestAuthority::new("c1").node(1, &["worker"]).credentials();
        for (credentials, server, is_accepted) in
            [(&own, 2, true), (&own, 3, false), (&foreign, 2, false)]
        {
            let tcp = TcpStream::connect(&address).await.unwrap();
            let session = fleet_trust::gateway::connect(credentials, tcp, server).await;
            assert_eq!(session.is_ok(), is_accepted);
        }
        for (config, expected) in [
            (own.client_config(), Some(Verdict::Connected)),
            (own.anonymous_client_config(), None),
        ] {
            let mut config = (*config).clone();
            config.alpn_protocols = vec![b"fleet-gateway/1".to_vec()];
            let name = "node-2.fleet.internal".try_into().unwrap();
            let mut tls = rustls::ClientConnection::new(config.into(), name).unwrap();
            let mut tcp = std::net::TcpStream::connect(&address).unwrap();
            tls.complete_io(&mut tcp).unwrap();
            tcp.set_nonblocking(true).unwrap();
            let connection = Connection::new((TcpStream::from_std(tcp).unwrap(), tls.into()));
            assert_eq!(
                connection.ask(Request::Ping).await.ok().map(|it| it.1),
                expected
            );
        }
        // Plain text gets at most an alert, and an unknown token nothing.
        for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0; 9]] {
            let (mut tcp, mut reply) = (TcpStream::connect(&address).await.unwrap(), Vec::new());
            tcp.write_all(bytes).await.unwrap();
            let _ = tcp.read_to_end(&mut reply).await;
            assert!(reply.len() <= 7, "{reply:?}");
        }
    });
}

#[test]
fn a_process_reaches_its_destinations_until_they_are_withdrawn() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let (caller, (listener, address)) = (&cluster.nodes[0], cluster.nodes[1].listen().await);
        let target = |address: &str| Target {
            node: NodeId(2),
            frontend: FRONTEND,
            addresses: [(TransportPort::tcp(80), address.to_owned())].into(),
        };
        let destinations = vec![Destination {
            fails_over: false,
            open_ports: None,
            switching_from: None,
            hosts: vec!["api".into()],
            ports: [TransportPort::tcp(80)].into(),
            targets: vec![target(super::harness::CLOSED), target(&address.to_string())],
        }];
        caller.set_frontend(Frontend {
            destinations,
            ..Frontend::default()
        });
        read_until_reset(&mut link(caller, "admin").await).await;
        let mut open = Vec::new();
        for _ in 0..2 {
            let mut pair = (
                link(caller, "api").await,
                listener.accept().await.unwrap().0,
            );
            assert_connected(&mut pair.0, &mut pair.1).await;
            open.extend([pair.0, pair.1]);
        }
        caller.set_frontend(Frontend::default());
        for stream in &mut open {
            read_until_reset(stream).await;
        }
    });
}

#[test]
fn a_switchover_keeps_open_connections_and_holds_new_ones() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let (caller, (listener, address)) = (&cluster.nodes[0], cluster.nodes[1].listen().await);
        let port = TransportPort::tcp(80);
        let primary = Target {
            node: NodeId(2),
            frontend: FRONTEND,
            addresses: [(port, address.to_string())].into(),
        };
        let set = |targets: &[Target], switching_from| {
            caller.set_frontend(Frontend {
                destinations: vec![Destination {
                    hosts: vec!["db".into()],
                    ports: [port].into(),
                    targets: targets.to_vec(),
                    fails_over: true,
                    open_ports: None,
                    switching_from,
                }],
                ..Frontend::default()
            });
        };
        let primary = [primary];
        set(&primary, None);
        let mut old = (link(caller, "db").await, listener.accept().await.unwrap().0);
        assert_connected(&mut old.0, &mut old.1).await;
        set(&[], Some(FRONTEND));
        let mut held = link(caller, "db").await;
        assert_connected(&mut old.0, &mut old.1).await;
        set(&[], None);
        read_until_reset(&mut old.0).await;
        set(&primary, None);
        assert_connected(&mut held, &mut listener.accept().await.unwrap().0).await;
    });
}

/// Passes a connection to the gateway as a keeper does, and returns the program's end.
async fn link(node: &Node, destination: &str) -> TcpStream {
    let keeper = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let program = TcpStream::connect(keeper.local_addr().unwrap())
        .await
        .unwrap();
    let connect = Connect {
        caller: FRONTEND,
        destination: destination.into(),
        port: 80,
    };
    let (socket, accepted) = (
        node.gateway.dialer.paths.gateway_socket(),
        keeper.accept().await.unwrap().0,
    );
    local::pass(&socket, connect, &accepted).await.unwrap();
    program
}

#[test]
fn silent_strangers_displace_neither_a_new_connection_nor_an_open_one() {
    fleet_local::descriptors::raise_limit();
    run(async {
        let cluster = Cluster::of_two_workers();
        let frontend = cluster.nodes[1].listen().await;
        let (mut client, mut server) = cluster.nodes[0].connect(&frontend).await;
        let gateway = cluster.table.nodes[&NodeId(2)].gateway.as_ref().unwrap();
        // The table names no host, so the other node counts as a stranger too, as behind a new NAT.
        let mut strangers = Vec::new();
        for _ in 0..1_100 {
            strangers.push(TcpStream::connect(gateway).await.unwrap());
        }
        let (mut new_client, mut new_server) = cluster.nodes[0].connect(&frontend).await;
        assert_connected(&mut new_client, &mut new_server).await;
        assert_connected(&mut client, &mut server).await;
    });
}
