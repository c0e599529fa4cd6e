//! Streams and datagrams behave as they would without a tunnel.

use std::{collections::BTreeSet, io::ErrorKind};

use fleet_local::signals::Command;
use fleet_model::port::TransportPort;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UdpSocket,
};

use super::harness::{Cluster, assert_connected, read_until_reset, run};

#[test]
fn a_large_echo_arrives_complete_after_a_half_close() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let (client, mut server) = cluster.nodes[0]
            .connect(&cluster.nodes[1].listen().await)
            .await;
        let data: Vec<u8> = (0..1_u32 << 23).flat_map(u32::to_be_bytes).collect();
        let ((mut reader, mut writer), mut received) = (tokio::io::split(client), Vec::new());
        let send = async {
            writer.write_all(&data).await?;
            writer.shutdown().await
        };
        let echo = async {
            let (mut from, mut to) = server.split();
            tokio::io::copy(&mut from, &mut to).await?;
            to.write_all(b"bye").await?;
            to.shutdown().await
        };
        tokio::try_join!(send, echo, reader.read_to_end(&mut received)).unwrap();
        assert!(received.strip_suffix(b"bye") == Some(&data[..]));
    });
}

#[test]
fn streams_share_a_few_connections_whichever_side_closes() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let (frontend, mut connections) = (cluster.nodes[1].listen().await, BTreeSet::new());
        for round in 0..200 {
            let (mut client, mut server) = cluster.nodes[0].connect(&frontend).await;
            connections.insert(client.tcp().local_addr().unwrap());
            assert_connected(&mut client, &mut server).await;
            if round % 2 == 0 {
                drop(server);
                assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
            } else {
                drop(client);
                assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
                // The next stream on that connection must not receive this.
                server.write_all(b"late").await.unwrap();
            }
        }
        assert!(connections.len() < 40, "{}", connections.len());
    });
}

#[test]
fn a_reset_follows_the_last_data_in_both_directions() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let frontend = cluster.nodes[1].listen().await;
        let (mut client, mut server) = cluster.nodes[0].connect(&frontend).await;
        server.write_all(b"rejected").await.unwrap();
        server.set_zero_linger().unwrap();
        drop(server);
        assert_eq!(read_until_reset(&mut client).await, b"rejected");

        let (mut client, mut server) = cluster.nodes[0].connect(&frontend).await;
        client.write_all(b"part").await.unwrap();
        client.reset_when_dropped(true);
        drop(client);
        assert_eq!(read_until_reset(&mut server).await, b"part");

        drop(frontend.0);
        assert_eq!(
            cluster.nodes[0].error_of(&frontend.1).await,
            ErrorKind::ConnectionRefused
        );
    });
}

#[test]
fn a_replaced_gateway_exits_after_its_last_stream() {
    run(async {
        let mut cluster = Cluster::of_two_workers();
        let frontend = cluster.nodes[1].listen().await;
        let (mut client, mut server) = cluster.nodes[0].connect(&frontend).await;
        drop(cluster.nodes[0].connect(&frontend).await);
        let new = cluster.nodes[1].successor().await;
        let mut old = std::mem::replace(&mut cluster.nodes[1], new);
        cluster.publish();
        old.commands.send_replace(Command::Retire);
        for _ in 0..20 {
            let (mut new_client, mut new_server) = cluster.nodes[0].connect(&frontend).await;
            assert_connected(&mut new_client, &mut new_server).await;
            assert_connected(&mut client, &mut server).await;
        }
        assert!(!old.task.is_finished());
        drop((client, server));
        (&mut old.task).await.unwrap();
    });
}

#[test]
fn each_flow_gets_its_own_replies_until_the_port_closes() {
    run(async {
        let cluster = Cluster::of_two_workers();
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = TransportPort::udp(server.local_addr().unwrap().port());
        let address = cluster.nodes[1].publish_port(port, false);
        let (mut flows, mut buffer) = (Vec::new(), vec![1; 1 << 16]);
        for size in [0, 1, 65_507] {
            let flow = cluster.nodes[0]
                .gateway
                .dialer
                .connect_udp(&address)
                .await
                .unwrap();
            assert!(flow.send(&buffer[..size]).unwrap());
            let (received, from) = server.recv_from(&mut buffer).await.unwrap();
            assert_eq!(received, size);
            flows.push((flow, size, from));
        }
        for (flow, size, from) in flows.iter().rev() {
            server.send_to(&buffer[..*size], from).await.unwrap();
            flow.receive(|reply| assert_eq!(reply.len(), *size))
                .await
                .unwrap();
        }
        drop(server);
        let (flow, ..) = &flows[0];
        flow.send(b"lost").unwrap();
        assert_eq!(
            flow.receive(|_| ()).await.unwrap_err().kind(),
            ErrorKind::ConnectionRefused
        );
    });
}
