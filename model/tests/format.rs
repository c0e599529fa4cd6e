//! When the format level is raised, and which nodes can join afterwards.

use fleet_model::{
    Command, Rejection, Time,
    cluster::format::FormatLevel,
    command::{Code, format},
    ids::NodeId,
};

use crate::common::{CheckedState, registration};

const NOW: Time = Time(1_000);

fn two_nodes() -> CheckedState {
    let mut cluster = CheckedState::new();
    for node in [registration(1, Some(1)), registration(2, None)] {
        cluster.commit(NOW, Command::RegisterNode(node)).unwrap();
    }
    cluster
}

/// Returns the command that raises the level to 2, given the highest level that node 1, 2, …
/// reports. Version 0.1.0 reports 0, which means level 1.
fn raise(cluster: &CheckedState, reported: &[u32]) -> Result<Command, Rejection> {
    let levels = reported.iter().copied().map(FormatLevel::reported);
    let supported = (1..).map(NodeId).zip(levels).collect();
    format::raise(&cluster.state, FormatLevel::V2, &supported)
}

#[test]
fn every_control_node_must_confirm_the_level() {
    let cluster = two_nodes();
    assert_eq!(
        raise(&cluster, &[2, 0]).unwrap_err().message,
        "this needs format level 2, but control node n2 supports only level 1"
    );
    assert_eq!(
        raise(&cluster, &[2]).unwrap_err().message,
        "this needs format level 2, but control node n2 does not respond"
    );
    assert!(raise(&cluster, &[2, 3]).is_ok());
}

#[test]
fn a_node_that_joins_after_the_check_prevents_the_change() {
    let mut cluster = two_nodes();
    let command = raise(&cluster, &[2, 2]).unwrap();
    let join = Command::RegisterNode(registration(3, None));
    cluster.commit(NOW, join).unwrap();
    assert_eq!(cluster.commit(NOW, command).unwrap_err().code, Code::Stale);
    assert_eq!(cluster.state.format_level(), FormatLevel::V1);
}

#[test]
fn the_level_never_decreases_and_excludes_older_nodes() {
    let mut cluster = two_nodes();
    assert!(format::check_join(&cluster.state, FormatLevel::V1).is_ok());
    for level in [FormatLevel::V2, FormatLevel::V2, FormatLevel::V1] {
        let confirmed = [1, 2].map(NodeId).into();
        let command = Command::RaiseFormatLevel { level, confirmed };
        cluster.commit(NOW, command).unwrap();
        assert_eq!(cluster.state.format_level(), FormatLevel::V2);
        // The log index of the first of these commands.
        assert_eq!(cluster.state.format_since, 3);
    }
    assert!(format::check_join(&cluster.state, FormatLevel::V1).is_err());
    assert!(format::check_join(&cluster.state, FormatLevel::V2).is_ok());
}
