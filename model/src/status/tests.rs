use std::collections::BTreeMap;

use super::{ProblemKind::*, *};
use crate::{
    State,
    cluster::node::{Lease, Node, Role},
    team::problem::{Incident, Key},
};

const EPOCH: u64 = 1_800_000_000_000;

/// A healthy cluster as node 1, the leader, sees it.
struct Cluster {
    state: State,
    view: View,
    /// The reports that the processes send every second. `clock` holds the sender's time at second
    /// 0, and `run` adds the elapsed time.
    reports: BTreeMap<(u64, Source), Report>,
    monitor: Monitor,
    now: Millis,
}

impl Cluster {
    fn new(count: u64) -> Self {
        let ids = || (1..=count).map(NodeId);
        let follower = Follower {
            silent_for: Some(Millis(50)),
            matched: 7,
            entries_behind: 0,
        };
        let report = Report {
            clock: Time(EPOCH),
            ..Report::default()
        };
        let senders = ids().flat_map(|id| [(id.0, Source::Agent), (id.0, Source::Control)]);
        let mut state = State::default();
        state
            .nodes
            .extend(ids().map(|id| (id, Node::for_test(id.0, &[]))));
        Self {
            state,
            view: View {
                local_node: NodeId(1),
                leader: Some(NodeId(1)),
                followers: ids().map(|id| (id, follower)).collect(),
                ingresses: ids().collect(),
                failed_routes: BTreeMap::new(),
                gateways: ids().map(|id| (id, std::sync::Arc::default())).collect(),
            },
            reports: senders.map(|sender| (sender, report.clone())).collect(),
            monitor: Monitor::default(),
            now: Millis(0),
        }
    }

    /// Simulates `seconds` seconds, and returns the problems after the last one.
    fn run(&mut self, seconds: u64) -> Vec<Problem> {
        let mut problems = Vec::new();
        for _ in 0..seconds {
            self.now.0 += 1_000;
            for ((id, source), mut report) in self.reports.clone() {
                report.clock = report.clock.plus(self.now);
                self.monitor.receive(NodeId(id), source, report, self.now);
            }
            problems = self.monitor.problems(&self.state, &self.view, self.now);
        }
        problems
    }

    /// Like `run`, but returns the node and kind of each problem. Node 0 stands for the whole
    /// cluster.
    fn kinds(&mut self, seconds: u64) -> Vec<(u64, ProblemKind)> {
        let kind = |p: Problem| (p.node.map_or(0, |id| id.0), p.kind);
        self.run(seconds).into_iter().map(kind).collect()
    }

    #[track_caller]
    fn expect_one_problem(&mut self, seconds: u64, node: u64, text: &str) -> Problem {
        let mut problems = self.run(seconds);
        assert_eq!(problems.len(), 1, "{problems:?}");
        let problem = problems.remove(0);
        assert_eq!(problem.node, Some(NodeId(node)));
        assert!(problem.detail.contains(text), "{problem:?}");
        problem
    }

    fn stop(&mut self, id: u64, source: Source) {
        self.reports.remove(&(id, source));
        self.monitor.disconnect(NodeId(id), source, self.now);
    }

    fn follower(&mut self, id: u64) -> &mut Follower {
        self.view.followers.get_mut(&NodeId(id)).unwrap()
    }

    fn report(&mut self, id: u64, source: Source) -> &mut Report {
        self.reports.get_mut(&(id, source)).unwrap()
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.state.nodes.get_mut(&NodeId(id)).unwrap()
    }
}

#[test]
fn a_pair_without_a_path_is_named_with_its_port() {
    use crate::cluster::network::{GatewayReport, Path, Probe};
    let mut cluster = Cluster::new(3);
    let report = |cluster: &mut Cluster, from_1_to_3| {
        for from in 1..=3 {
            let probe = |to| Probe {
                address: format!("n{to}:7401"),
                path: if (from, to) == (1, 3) {
                    from_1_to_3
                } else {
                    Some(Path::Direct)
                },
                error: "timed out".into(),
            };
            let probes = (1..=3)
                .filter(|to| *to != from)
                .map(|to| (NodeId(to), probe(to)))
                .collect();
            let report = GatewayReport {
                probes,
                ..GatewayReport::default()
            };
            cluster.view.gateways.insert(NodeId(from), report.into());
        }
    };

    report(&mut cluster, None);
    let text = "n1 cannot connect to its gateway (timed out); open TCP port 7401 of n3";
    assert_eq!(cluster.run(2), []);
    cluster.expect_one_problem(5, 3, text);

    report(&mut cluster, Some(Path::CallBack));
    assert_eq!(cluster.run(1), []);
    assert_eq!(
        network::indirect_paths(&cluster.state, &cluster.view.gateways),
        ["from n1 to n3 by call-back; for a direct path, open TCP port 7401 of n3"]
    );

    cluster.view.gateways.remove(&NodeId(2));
    assert_eq!(cluster.kinds(20), [(2, GatewayLost)]);
}

#[test]
fn a_silent_member_is_reported_with_reason_and_age() {
    let mut cluster = Cluster::new(3);
    cluster.follower(3).silent_for = Some(Millis::seconds(40));
    cluster.expect_one_problem(1, 3, "does not respond to the leader at n3:7400");
    cluster.stop(3, Source::Control);
    cluster.expect_one_problem(1, 3, "its agent runs");
    cluster.stop(3, Source::Agent);
    assert_eq!(
        cluster.expect_one_problem(1, 3, "down").age,
        Millis::seconds(42)
    );
    cluster.node(3).leaving = true;
    assert_eq!(cluster.run(1), []);
}

#[test]
fn short_interruptions_do_not_add_up() {
    let mut cluster = Cluster::new(3);
    for silent in [None, Some(Millis(1)), None] {
        cluster.follower(2).silent_for = silent;
        assert_eq!(cluster.run(4), []);
    }
    assert_eq!(cluster.kinds(2), [(2, NotFollowing)]);
}

#[test]
fn a_responding_member_is_reported_if_far_behind_or_stuck() {
    let mut cluster = Cluster::new(3);
    for (behind, expected) in [(50_000, vec![(2, NotFollowing)]), (30, vec![])] {
        cluster.follower(2).entries_behind = behind;
        for _ in 0..10 {
            cluster.follower(2).matched += 1;
            cluster.run(1);
        }
        assert_eq!(cluster.kinds(1), expected);
    }
    cluster.expect_one_problem(5, 2, "stays at entry 27, 30 behind");
}

#[test]
fn missing_members_are_named_without_a_quorum() {
    let mut cluster = Cluster::new(3);
    cluster.stop(2, Source::Control);
    cluster.view.leader = None;
    assert_eq!(cluster.kinds(6), [(0, NoLeader), (2, NotFollowing)]);
    // A follower may still name a leader that has died.
    cluster.view.leader = Some(NodeId(2));
    cluster.report(1, Source::Control).problems = vec![Problem::new(NodeId(1), NoQuorum, "")];
    assert_eq!(cluster.kinds(6), [(1, NoQuorum), (2, NotFollowing)]);
}

#[test]
fn only_the_leader_reports_on_others_and_problem_ages_survive_an_election() {
    let mut cluster = Cluster::new(4);
    let problem = Problem {
        age: Millis::seconds(900),
        ..Problem::new(NodeId(3), NotFollowing, "relayed")
    };
    cluster.view.leader = Some(NodeId(2));
    cluster.report(2, Source::Agent).problems = vec![problem.clone()];
    assert_eq!(cluster.run(1), []);
    cluster.report(2, Source::Control).problems = vec![problem];
    cluster.expect_one_problem(1, 3, "relayed");
    cluster.view.leader = Some(NodeId(4));
    assert_eq!(cluster.run(2), []);
    cluster.view.leader = Some(NodeId(1));
    cluster.follower(3).silent_for = None;
    assert_eq!(
        cluster.expect_one_problem(1, 3, "respond").age,
        Millis::seconds(903)
    );
}

#[test]
fn the_node_with_the_wrong_clock_is_named() {
    for (count, wrong, offset, text) in [
        (3, 1, 2_999_990, "50 min ahead"),
        (3, 2, -30 * 86_400_000, "30 days behind"),
        (2, 2, -6_000, "6 s behind"),
        (2, 2, 7_200_000, "2 h ahead"),
        (4, 1, i64::MAX, "days ahead"),
    ] {
        let mut cluster = Cluster::new(count);
        cluster.report(wrong, Source::Control).clock = Time(EPOCH.saturating_add_signed(offset));
        cluster.expect_one_problem(6, wrong, text);
        cluster.report(wrong, Source::Control).clock = Time(EPOCH + 4_000);
        assert_eq!(cluster.run(1), []);
    }
}

#[test]
fn lost_agents_and_ingresses_and_full_disks_are_problems() {
    let mut cluster = Cluster::new(3);
    cluster.node(2).lease = Lease::Lost;
    cluster.node(3).roles = [Role::Ingress].into();
    cluster.report(1, Source::Control).disk = Some(Disk {
        free_bytes: 0,
        total_bytes: 1 << 30,
    });
    assert_eq!(cluster.kinds(1), [(1, DiskFull), (2, AgentLost)]);
    cluster.stop(3, Source::Agent);
    cluster.view.ingresses.remove(&NodeId(3));
    assert!(
        cluster
            .kinds(16)
            .ends_with(&[(3, AgentLost), (3, IngressLost)])
    );
}

#[test]
fn an_agent_that_stopped_before_the_monitor_started_is_lost() {
    let mut cluster = Cluster::new(3);
    cluster.node(3).roles = [Role::Control].into();
    cluster.stop(3, Source::Agent);
    assert_eq!(cluster.kinds(130), [], "it may not know of this node yet");
    assert_eq!(cluster.kinds(10), [(3, AgentLost)]);
}

#[test]
fn an_agent_that_is_known_to_be_lost_stays_so_for_a_new_monitor() {
    let mut cluster = Cluster::new(3);
    cluster.node(3).roles = [Role::Control].into();
    cluster.stop(3, Source::Agent);
    let key = Key::new(AgentLost, None, &cluster.node(3).name);
    let incident = Incident {
        since: Time(EPOCH),
        sequence: 1,
        ended: None,
        recurs: false,
    };
    cluster.state.team_mut().incidents.insert(key, incident);
    assert_eq!(cluster.kinds(17), [(3, AgentLost)]);
}

#[test]
fn a_report_expires_but_is_not_dropped_when_an_older_stream_ends() {
    let (mut monitor, id) = (Monitor::default(), NodeId(1));
    monitor.receive(id, Source::Agent, Report::default(), Millis(500));
    monitor.disconnect(id, Source::Agent, Millis(100));
    let clock = |now| monitor.node_report(id, Millis(now)).map(|r| r.clock);
    assert_eq!(clock(9_500), Some(Time(9_000)));
    assert_eq!(clock(10_500), None);
}

#[test]
fn a_cluster_above_the_supported_size_gets_a_note() {
    let mut cluster = Cluster::new(1_001);
    let notes = Vec::from_iter(supported::notes(&cluster.state));
    assert!(
        matches!(&notes[..], [it] if it.contains("1001 workers")),
        "{notes:?}"
    );
    cluster.node(1).roles = [Role::Control].into();
    assert_eq!(supported::notes(&cluster.state).count(), 0);
}

#[test]
fn an_unknown_kind_parses_as_other() {
    assert_eq!(ProblemKind::parse("FROM_A_NEWER_VERSION"), Other);
}

impl Cluster {
    /// Returns the next step of a cluster upgrade. `restarted` is the node of the previous step.
    fn upgrade_step(&self, restarted: Option<u64>) -> UpgradeStep {
        // This problem does not delay an upgrade.
        let snapshot = Problem::new(NodeId(1), ProblemKind::SnapshotFailed, "no space");
        let view = UpgradeView {
            leader: NodeId(1),
            report: &|id, source| self.reports.get(&(id.0, source)).cloned(),
            has_ingress: &|id| self.view.ingresses.contains(&id),
            problems: &[snapshot],
        };
        view.next(&self.state, restarted.map(NodeId))
    }

    fn set_upgrade(&mut self, id: u64, upgrade: Upgrade) {
        self.report(id, Source::Agent).upgrade = upgrade;
    }
}

#[test]
fn nodes_are_upgraded_one_at_a_time_and_the_leader_last() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.upgrade_step(None), UpgradeStep::Done);
    (1..=3).for_each(|id| cluster.set_upgrade(id, Upgrade::Installed("2".into())));
    let mut restarted = None;
    for id in [2, 3, 1] {
        let restart = UpgradeStep::Restart(NodeId(id), "2".into());
        assert_eq!(cluster.upgrade_step(restarted), restart);
        restarted = Some(id);
        let waits =
            |cluster: &Cluster| matches!(cluster.upgrade_step(restarted), UpgradeStep::Wait(_));
        assert!(waits(&cluster), "for the restart");
        cluster.set_upgrade(id, Upgrade::InProgress);
        assert!(waits(&cluster), "for the processes");
        cluster.set_upgrade(id, Upgrade::Complete);
        let behind = Problem::new(NodeId(id), ProblemKind::NoQuorum, "behind");
        cluster.report(id, Source::Control).problems.push(behind);
        assert!(waits(&cluster), "for the log");
        cluster.report(id, Source::Control).problems.clear();
    }
    assert_eq!(cluster.upgrade_step(restarted), UpgradeStep::Done);
}

#[test]
fn no_node_is_upgraded_while_another_is_down_or_has_a_broken_program() {
    let mut cluster = Cluster::new(3);
    cluster.set_upgrade(2, Upgrade::Installed("2".into()));
    cluster.stop(3, Source::Control);
    let step = cluster.upgrade_step(None);
    assert!(
        matches!(&step, UpgradeStep::Wait(why) if why.contains("does not report")),
        "{step:?}"
    );
    cluster.set_upgrade(3, Upgrade::Failed("cannot run".into()));
    assert!(matches!(cluster.upgrade_step(None), UpgradeStep::Stop(_)));
}
