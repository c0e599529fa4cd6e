//! The choice of a path, and the change from plain text to TLS.

use std::io::ErrorKind;

use fleet_model::{
    cluster::{
        network::{Member, NodeTable, Path, Privacy},
        node::Role,
    },
    ids::NodeId,
};

use super::harness::{CLOSED, Cluster, FRONTEND, assert_connected, run};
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
fn an_open_cluster_uses_tls_after_a_probe_and_never_falls_back() {
    run(async {
        let mut cluster = Cluster::new(&[Role::Worker; 2]);
        cluster.table.privacy = Privacy::Open;
        cluster.member(1).gateway = Some(CLOSED.into());
        let real = cluster.member(2).gateway.replace(CLOSED.into());
        cluster.publish();
        let (listener, private) = cluster.nodes[1].listen().await;
        let frontend = (listener, private.clone().on(2, FRONTEND.0, false));
        assert!(matches!(
            cluster.nodes[0].connect(&frontend).await.0,
            Stream::Tcp(_)
        ));
        assert_eq!(
            cluster.nodes[0].error_of(&private).await,
            ErrorKind::ConnectionRefused
        );

        cluster.member(2).gateway = real;
        cluster.publish();
        cluster.nodes[0].wait_for_path(2, Some(Path::Direct)).await;
        let open = cluster.nodes[0].connect(&frontend).await;
        assert!(matches!(open.0, Stream::Tunnel(_)));

        cluster.member(2).gateway = Some(CLOSED.into());
        cluster.publish();
        cluster.nodes[0].wait_for_path(2, None).await;
        assert_eq!(
            cluster.nodes[0].error_of(&frontend.1).await,
            ErrorKind::ConnectionRefused
        );

        // Only a downgrade, which the control nodes report, leads back.
        cluster.member(2).serves_frontends = false;
        cluster.publish();
        assert!(matches!(
            cluster.nodes[0].connect(&frontend).await.0,
            Stream::Tcp(_)
        ));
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
