//! The choice of a path.

use std::io::ErrorKind;

use fleet_model::{
    cluster::{
        network::{Member, NodeTable, Path},
        node::Role,
    },
    ids::NodeId,
};

use super::harness::{CLOSED, Cluster, assert_connected, run};
use crate::{Stream, files::Nodes};

#[test]
fn nodes_that_accept_no_connection_call_back_or_meet_at_a_control_node() {
    run(async {
        let mut cluster = Cluster::new(&[Role::Control, Role::Worker, Role::Worker]);
        for id in [2, 3] {
            cluster.member(id).gateway = Some(CLOSED.into());
        }
        cluster.publish();
        let frontend = cluster.nodes[2].listen().await;
        for (node, path) in cluster
            .nodes
            .iter()
            .zip([Path::CallBack, Path::Relay(NodeId(1))])
        {
            node.wait_for_path(3, Some(path)).await;
            let (mut client, mut server) = node.connect(&frontend).await;
            assert_connected(&mut client, &mut server).await;
        }
    });
}

#[test]
fn a_node_without_a_path_is_never_reached_in_plain_text() {
    run(async {
        let mut cluster = Cluster::of_two_workers();
        let frontend = cluster.nodes[1].listen().await;
        cluster.nodes[0].wait_for_path(2, Some(Path::Direct)).await;
        let (stream, _server) = cluster.nodes[0].connect(&frontend).await;
        assert!(matches!(stream, Stream::Tunnel(_)));

        for id in [1, 2] {
            cluster.member(id).gateway = Some(CLOSED.into());
        }
        cluster.publish();
        cluster.nodes[0].wait_for_path(2, None).await;
        assert_eq!(
            cluster.nodes[0].error_of(&frontend.1).await,
            ErrorKind::ConnectionRefused
        );
    });
}

#[test]
fn an_older_table_adds_addresses_but_no_members() {
    let table = |ids: &[u64], gateway: Option<&str>, source: &str| {
        let member = Member {
            gateway: gateway.map(Into::into),
            sources: vec![source.into()],
            ..Member::default()
        };
        let nodes = ids.iter().map(|id| (NodeId(*id), member.clone())).collect();
        NodeTable {
            nodes,
            ..NodeTable::default()
        }
    };
    let mut nodes = Nodes::default();
    assert!(nodes.merge(5, &table(&[1], None, "a")));
    assert!(nodes.merge(4, &table(&[1, 2], Some("one:7401"), "b")));
    assert!(!nodes.merge(6, &table(&[1], None, "a")));
    assert_eq!(
        [1, 2].map(|id| nodes.gateway(NodeId(id))),
        [Some("one:7401"), None]
    );
    assert_eq!(nodes.table.nodes[&NodeId(1)].sources, ["a", "b"]);
}
