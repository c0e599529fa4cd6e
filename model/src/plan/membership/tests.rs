//! Tests the choice of voters, and that membership changes converge.

use proptest::prelude::*;

use super::*;
use crate::Time;

fn node(id: u64, zone: &str) -> Node {
    match zone {
        "" => Node::for_test(id, &[]),
        zone => Node::for_test(id, &[("zone", zone)]),
    }
}

/// A cluster whose members initially all respond and have caught up.
struct Cluster {
    state: State,
    membership: Membership,
}

impl Cluster {
    fn new(zones: &[&str]) -> Self {
        let nodes = (1..).zip(zones).map(|(id, zone)| node(id, zone));
        let state = State {
            nodes: nodes.map(|node| (node.id, node)).collect(),
            ..State::default()
        };
        let membership = Membership {
            leader: Some(NodeId(1)),
            voters: [NodeId(1)].into(),
            ..Membership::default()
        };
        let mut cluster = Self { state, membership };
        cluster.settle();
        cluster
    }

    fn change(&mut self, id: u64, change: impl FnOnce(&mut Node)) -> &mut Self {
        change(self.state.nodes.get_mut(&NodeId(id)).unwrap());
        self
    }

    /// Applies changes until none is due, and returns them as text.
    fn settle(&mut self) -> Vec<String> {
        let mut changes = Vec::new();
        for _ in 0..40 {
            let Some(change) = next(&self.state, &self.membership) else {
                return changes;
            };
            changes.push(format!("{change:?}"));
            self.apply(change);
        }
        panic!("the changes do not converge: {changes:#?}");
    }

    fn apply(&mut self, change: Change) {
        let members = &mut self.membership;
        match change {
            Change::AddLearner { node, .. } => {
                members.learners.insert(node);
                members.entries_behind.entry(node).or_insert(0);
            }
            Change::SetVoters(voters) => {
                let leader = members.leader.unwrap();
                assert!(voters.contains(&leader), "the leader removes itself");
                let all: BTreeSet<NodeId> =
                    members.voters.union(&members.learners).copied().collect();
                assert!(voters.is_subset(&all), "{voters:?} of {all:?}");
                members.learners = all.difference(&voters).copied().collect();
                for id in &all {
                    members.entries_behind.entry(*id).or_insert(0);
                }
                members.voters = voters;
                members.joint = false;
            }
            Change::TransferLeadership(successor) => {
                assert!(members.voters.contains(&successor));
                members.entries_behind.insert(members.leader.unwrap(), 0);
                members.leader = Some(successor);
            }
            Change::Remove(node) => {
                members.learners.remove(&node);
            }
        }
    }

    fn voters(&self) -> Vec<u64> {
        self.membership.voters.iter().map(|id| id.0).collect()
    }
}

#[test]
fn the_number_of_voters_is_one_three_or_five() {
    let voters = [1, 2, 3, 4, 5, 6, 9].map(|count| Cluster::new(&vec![""; count]).voters().len());
    assert_eq!(voters, [1, 1, 3, 3, 5, 5, 5]);
}

#[test]
fn voters_are_spread_over_zones_before_ids_break_ties() {
    let spread = Cluster::new(&["a", "a", "a", "b", "c"]);
    assert_eq!(spread.voters(), [1, 2, 3, 4, 5]);
    let spread = Cluster::new(&["a", "a", "b", "c"]);
    assert_eq!(spread.voters(), [1, 3, 4]);
    // Without labels, each node counts as its own zone.
    assert_eq!(Cluster::new(&["", "", "", ""]).voters(), [1, 2, 3]);
}

#[test]
fn a_departing_leader_transfers_leadership_first() {
    for depart in [
        (|node: &mut Node| node.draining = true) as fn(&mut Node),
        |node| node.leaving = true,
        |node| node.vote = Vote::Never,
    ] {
        let mut cluster = Cluster::new(&[""; 4]);
        let changes = cluster.change(1, depart).settle();
        assert_eq!(changes[0], "TransferLeadership(NodeId(2))");
        assert_eq!(cluster.membership.leader, Some(NodeId(2)));
    }
}

#[test]
fn a_node_leaves_while_another_is_drained() {
    let mut cluster = Cluster::new(&[""; 3]);
    cluster.change(2, |node| node.draining = true).settle();
    cluster.change(1, |node| node.draining = true).settle();
    cluster.change(1, |node| node.leaving = true).settle();
    assert_eq!(cluster.voters(), [3]);
}

#[test]
fn a_learner_replaces_a_voter_that_leaves() {
    let mut cluster = Cluster::new(&[""; 4]);
    let changes = cluster.change(2, |node| node.leaving = true).settle();
    assert_eq!(
        changes,
        [
            "SetVoters({NodeId(1), NodeId(3), NodeId(4)})",
            "Remove(NodeId(2))"
        ]
    );
}

#[test]
fn a_voter_stays_while_its_replacement_catches_up() {
    let mut cluster = Cluster::new(&[""; 4]);
    cluster
        .membership
        .entries_behind
        .insert(NodeId(4), MAX_LEARNER_LAG + 1);
    let changes = cluster.change(2, |node| node.leaving = true).settle();
    assert_eq!(changes, Vec::<String>::new());
    cluster
        .membership
        .entries_behind
        .insert(NodeId(4), MAX_LEARNER_LAG);
    cluster.settle();
    assert_eq!(cluster.voters(), [1, 3, 4]);
}

#[test]
fn an_unreachable_voter_is_removed_only_if_a_learner_replaces_it() {
    let unreachable = |node: &mut Node| node.unreachable_since = Some(Time(1));
    let mut with_learner = Cluster::new(&[""; 4]);
    with_learner.change(2, unreachable).settle();
    assert_eq!(with_learner.voters(), [1, 3, 4]);
    for count in [3, 5] {
        let mut without_learner = Cluster::new(&vec![""; count]);
        let before = without_learner.voters();
        assert_eq!(
            without_learner.change(2, unreachable).settle(),
            Vec::<String>::new()
        );
        assert_eq!(
            without_learner.voters(),
            before,
            "a dead voter still counts"
        );
    }
}

#[test]
fn a_member_is_unreachable_after_ten_minutes_and_reachable_on_its_next_response() {
    let mut cluster = Cluster::new(&[""; 3]);
    let unreachable = |on| {
        vec![Command::ChangeNode {
            node: NodeId(2),
            change: NodeChange::Unreachable(on),
        }]
    };
    let silent = |cluster: &mut Cluster, span| {
        cluster.membership.silent_for.insert(NodeId(2), span);
        reachability_changes(&cluster.state, &cluster.membership)
    };
    assert_eq!(silent(&mut cluster, Millis(UNREACHABLE_AFTER.0 - 1)), []);
    assert_eq!(silent(&mut cluster, UNREACHABLE_AFTER), unreachable(true));
    cluster.change(2, |node| node.unreachable_since = Some(Time(1)));
    assert_eq!(silent(&mut cluster, UNREACHABLE_AFTER), []);
    assert_eq!(silent(&mut cluster, Millis(200)), unreachable(false));
}

/// `fleet node promote` sets `Vote::Always`, and `fleet node demote` sets `Vote::Never`.
#[test]
fn promote_and_demote_override_the_automatic_choice_of_voters() {
    let mut cluster = Cluster::new(&[""; 4]);
    cluster.change(4, |node| node.vote = Vote::Always).settle();
    assert_eq!(cluster.voters(), [1, 2, 4]);
    cluster.change(2, |node| node.vote = Vote::Never).settle();
    assert_eq!(cluster.voters(), [1, 3, 4]);
}

#[test]
fn joint_consensus_is_completed() {
    let mut cluster = Cluster::new(&[""; 4]);
    cluster.membership.joint = true;
    cluster.membership.voters.insert(NodeId(4));
    cluster.membership.learners.clear();
    let changes = cluster.settle();
    assert_eq!(changes, ["SetVoters({NodeId(1), NodeId(2), NodeId(3)})"]);
}

/// Generates the zone, the vote setting, whether the node is draining, leaving and unreachable, and
/// how many log entries it is behind.
fn any_node() -> impl Strategy<Value = (u8, u8, bool, bool, bool, u64)> {
    let rarely = || proptest::bool::weighted(0.2);
    (0..4_u8, 0..6_u8, rarely(), rarely(), rarely(), 0..200_u64)
}

proptest! {
    /// For any node settings and failures, the changes converge to a non-empty set of voters. If
    /// it shrinks, then not below the target size for the eligible nodes.
    #[test]
    fn membership_changes_converge(nodes in proptest::collection::vec(any_node(), 1..9)) {
        let mut cluster = Cluster::new(&vec![""; nodes.len()]);
        for (id, (zone, vote, draining, leaving, unreachable, behind)) in (1..).zip(nodes) {
            cluster.change(id, |node| {
                node.labels = [("zone".to_owned(), zone.to_string())].into();
                node.vote = match vote {
                    0 => Vote::Always,
                    1 => Vote::Never,
                    _ => Vote::Automatic,
                };
                node.draining = draining || leaving;
                node.leaving = leaving;
                node.unreachable_since = unreachable.then_some(Time(1));
            });
            if unreachable {
                cluster.membership.silent_for.insert(NodeId(id), UNREACHABLE_AFTER);
            } else {
                cluster.membership.entries_behind.insert(NodeId(id), behind);
            }
        }
        let before = cluster.voters().len();
        cluster.settle();
        let after = cluster.voters().len();
        prop_assert!(after > 0);
        let responds = |id: &NodeId| cluster.membership.responds(*id);
        let eligible = members(&cluster.state).filter(|n| n.vote != Vote::Never && responds(&n.id)).count();
        prop_assert!(after >= target(eligible).min(before), "{after} of {eligible} eligible, {before} before");
    }
}

/// `address_change` takes a node, its new address, and its address in the Raft membership, if it is
/// a member. It returns the command that updates the replicated state.
#[test]
fn the_address_of_a_member_changes_in_the_membership_first() {
    let (node, new) = (node(1, ""), "10.0.9.9:7400");
    assert_eq!(address_change(&node, &node.address, None), None);
    assert_eq!(address_change(&node, new, Some(&node.address)), None);
    assert!(address_change(&node, new, Some(new)).is_some());
    assert!(address_change(&node, new, None).is_some());
}
