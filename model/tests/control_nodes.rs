//! Control nodes that fail, leave or are removed: the effect on the copies of blobs (the stored
//! files of builds) and on the Raft voters.

use std::collections::BTreeSet;

use fleet_model::{
    Command, Rejection, Time,
    build::BuildStatus,
    cluster::node::Lease,
    command::NodeChange,
    ids::{Digest, NodeId},
    plan::membership::{self, Change, Membership},
    rules::copies::{self, FETCH_TIMEOUT, MissingCopies},
    time::Millis,
};

use crate::common::{CheckedState, build_of, change, digest, registration, removal};

const NOW: Time = Time(1_000);

/// Ready nodes with all roles, and an app.
fn cluster(nodes: u64) -> (CheckedState, Vec<NodeId>) {
    let mut checked = CheckedState::new();
    for number in 1..=nodes {
        let node = registration(number, (number == 1).then_some(1));
        checked.commit(NOW, Command::RegisterNode(node)).unwrap();
    }
    let name = "shop".to_owned();
    checked.commit(NOW, Command::CreateApp { name }).unwrap();
    let nodes: Vec<NodeId> = checked.state.nodes.keys().copied().collect();
    for node in &nodes {
        change_lease(&mut checked, *node, Lease::New, Lease::Ready);
    }
    (checked, nodes)
}

fn change_lease(checked: &mut CheckedState, node: NodeId, from: Lease, to: Lease) {
    let mark = checked.lease_change(node, from, to);
    checked.commit(NOW, mark).unwrap();
}

fn record_copy(checked: &mut CheckedState, digest: Digest, node: NodeId) {
    let command = Command::RecordCopy { digest, node };
    checked.commit(NOW, command).unwrap();
}

fn expect_rejection(checked: &mut CheckedState, command: Command) -> Rejection {
    checked.commit(NOW, command).unwrap_err()
}

#[test]
fn a_node_with_the_only_copy_stays_until_there_is_another() {
    let (mut checked, nodes) = cluster(3);
    checked.commit(NOW, build_of("aaaa111", 1)).unwrap();
    checked.commit(NOW, build_of("bbbb222", 2)).unwrap();
    let leave = change(nodes[0], NodeChange::Leave);
    checked.commit(NOW, leave).unwrap();
    record_copy(&mut checked, digest(2), nodes[1]);
    let only: Vec<_> = copies::only_on(&checked.state, nodes[0]).collect();
    assert_eq!(only, ["release aaaa111"]);
    let refusal = expect_rejection(&mut checked, removal(nodes[0]));
    assert_eq!(
        refusal.message,
        "node n1 has the only copy of release aaaa111"
    );
    record_copy(&mut checked, digest(1), nodes[2]);
    checked.commit(NOW, removal(nodes[0])).unwrap();
}

#[test]
fn a_node_with_the_only_copy_can_be_removed_if_lost_or_forced() {
    for force in [false, true] {
        let (mut checked, nodes) = cluster(3);
        checked.commit(NOW, build_of("aaaa111", 1)).unwrap();
        if !force {
            change_lease(&mut checked, nodes[0], Lease::Ready, Lease::Suspect);
            change_lease(&mut checked, nodes[0], Lease::Suspect, Lease::Lost);
        }
        let remove = change(nodes[0], NodeChange::Remove { force });
        checked.commit(NOW, remove).unwrap();
    }
}

#[test]
fn the_only_voter_transfers_its_vote_and_leaves() {
    let (mut checked, nodes) = cluster(2);
    let (first, second) = (nodes[0], nodes[1]);
    let leave = change(first, NodeChange::Leave);
    checked.commit(NOW, leave).unwrap();
    let mut members = Membership {
        leader: Some(first),
        voters: [first].into(),
        learners: [second].into(),
        entries_behind: [(first, 0), (second, 0)].into(),
        ..Membership::default()
    };
    let both = BTreeSet::from([first, second]);
    let next_change = membership::next(&checked.state, &members);
    assert_eq!(next_change, Some(Change::SetVoters(both.clone())));

    (members.voters, members.learners) = (both, BTreeSet::new());
    let next_change = membership::next(&checked.state, &members);
    assert_eq!(next_change, Some(Change::TransferLeadership(second)));

    members.leader = Some(second);
    let next_change = membership::next(&checked.state, &members);
    assert_eq!(next_change, Some(Change::SetVoters([second].into())));

    (members.voters, members.learners) = ([second].into(), [first].into());
    let next_change = membership::next(&checked.state, &members);
    assert_eq!(next_change, Some(Change::Remove(first)));
}

#[test]
fn voters_stay_while_a_departing_leader_has_no_successor() {
    let (mut checked, nodes) = cluster(3);
    let leave = change(nodes[0], NodeChange::Leave);
    checked.commit(NOW, leave).unwrap();
    // The other voters are far behind.
    let members = Membership {
        leader: Some(nodes[0]),
        voters: nodes.iter().copied().collect(),
        entries_behind: nodes.iter().map(|node| (*node, 5_000)).collect(),
        ..Membership::default()
    };
    assert_eq!(membership::next(&checked.state, &members), None);
}

#[test]
fn one_of_two_control_nodes_cannot_be_removed_unless_it_is_lost() {
    let (mut checked, nodes) = cluster(2);
    for force in [false, true] {
        let remove = change(nodes[0], NodeChange::Remove { force });
        let refusal = expect_rejection(&mut checked, remove);
        let message = "node n1 may be the only one that votes";
        assert_eq!(refusal.message, message);
    }
    change_lease(&mut checked, nodes[1], Lease::Ready, Lease::Suspect);
    change_lease(&mut checked, nodes[1], Lease::Suspect, Lease::Lost);
    checked.commit(NOW, removal(nodes[1])).unwrap();

    let (mut checked, nodes) = cluster(3);
    checked.commit(NOW, removal(nodes[0])).unwrap();
}

#[test]
fn builds_become_available_while_one_of_three_nodes_is_lost() {
    let (mut checked, nodes) = cluster(3);
    change_lease(&mut checked, nodes[2], Lease::Ready, Lease::Suspect);
    change_lease(&mut checked, nodes[2], Lease::Suspect, Lease::Lost);
    for number in 1..=8 {
        // Vary the digest prefix, which selects the preferred replica.
        let blob = Digest::parse(&format!("{number:07x}{:057x}", 0)).unwrap();
        let Command::CreateBuild(mut build) = build_of(&format!("aaaa{number}"), number) else {
            panic!("no build");
        };
        build.digest = blob.clone();
        checked.commit(NOW, Command::CreateBuild(build)).unwrap();
        let due = copies::to_fetch(&checked.state, nodes[1]);
        assert!(due.contains(&blob), "no node fetches {blob}");
        record_copy(&mut checked, blob, nodes[1]);
    }
    let mut builds = checked.state.builds.values();
    assert!(builds.all(|build| build.status == BuildStatus::Complete));
}

#[test]
fn other_nodes_fetch_a_blob_if_the_preferred_node_times_out() {
    let (mut checked, nodes) = cluster(3);
    checked.commit(NOW, build_of("aaaa111", 1)).unwrap();
    let state = &checked.state;
    let (preferred, other): (Vec<NodeId>, Vec<NodeId>) = nodes[1..]
        .iter()
        .partition(|node| !copies::to_fetch(state, **node).is_empty());
    assert_eq!((preferred.len(), other.len()), (1, 1));
    let mut missing_copies = MissingCopies::default();
    let mut due = |state, now| missing_copies.blobs_to_fetch(state, other[0], &[].into(), now);
    assert_eq!(due(state, NOW), [].into());
    assert_eq!(due(state, NOW.plus(Millis(FETCH_TIMEOUT.0 - 1))), [].into());
    assert_eq!(due(state, NOW.plus(FETCH_TIMEOUT)), [digest(1)].into());

    // The preferred node has fetched it by now.
    record_copy(&mut checked, digest(1), preferred[0]);
    let later = NOW.plus(FETCH_TIMEOUT);
    assert_eq!(
        missing_copies.blobs_to_fetch(&checked.state, other[0], &[].into(), later),
        [].into()
    );
    assert!(missing_copies.is_empty());
    assert_eq!(
        copies::stored_on(&checked.state, preferred[0]),
        [digest(1)].into()
    );
    assert_eq!(copies::stored_on(&checked.state, other[0]), [].into());
}
