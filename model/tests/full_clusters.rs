//! Measured memory, ranks, replacements without room, and nodes on which starts fail.

use fleet_model::{
    Command,
    app::rollout,
    cluster::node::{Facts, Lease},
    command::{EnvironmentOptions, LoadResult, Measurement},
    ids::NodeId,
    manifest::Service,
    plan::memory::{Report, Reports},
    process::frontend::{Frontend, Phase},
    time::Millis,
};

use crate::common::{Fleet, count, drain, environment, prod, report};

const MIB: u64 = 1 << 20;

fn web(frontends: u32) -> [(&'static str, Service); 1] {
    [("web", count(frontends, |_| {}))]
}

/// Returns the commands for nodes of `limit` MiB on which each frontend uses `each`.
fn measure(fleet: &mut Fleet, reports: &mut Reports, limit: u64, each: u64) -> Vec<Command> {
    for node in fleet.nodes() {
        let processes = fleet
            .checked
            .state
            .frontends_on(node)
            .map(|it| (it.id, each * MIB))
            .collect();
        reports.record(
            node,
            Report {
                limit_bytes: limit * MIB,
                own_bytes: 0,
                processes,
                ..Report::default()
            },
        );
    }
    let commands = reports.plan(&fleet.checked.state, fleet.now);
    commands.iter().for_each(|it| fleet.commit(it.clone()));
    commands
}

/// Returns the measured size of the service in MiB.
fn size(fleet: &Fleet) -> u64 {
    let releases = fleet.checked.state.loaded.values();
    let sizes = releases.flat_map(|it| it.measured_bytes.values());
    sizes.max().unwrap() / MIB
}

/// Each frontend uses 100 MiB, and counts as 108.
fn measured(nodes: u64, limit: u64, frontends: u32) -> Fleet {
    let mut fleet = Fleet::new(nodes, &web(frontends));
    measure(&mut fleet, &mut Reports::default(), limit, 100);
    fleet
}

/// Returns the fewest healthy and the most live frontends in the next two minutes.
fn extremes(fleet: &mut Fleet) -> (usize, usize) {
    (0..120).fold((usize::MAX, 0), |(healthy, live), _| {
        fleet.advance(1);
        (
            healthy.min(fleet.healthy("web").len()),
            live.max(fleet.frontends_per_node("web").iter().sum()),
        )
    })
}

#[track_caller]
fn failure(fleet: &Fleet) -> &str {
    let rollout::Phase::Failed { reason } = fleet.phase() else {
        panic!("{:?}", fleet.phase())
    };
    reason
}

#[test]
fn use_that_rises_and_falls_is_committed_once() {
    let (mut fleet, mut reports) = (Fleet::new(2, &web(2)), Reports::default());
    let sawtooth = [200, 110, 140, 170].into_iter().cycle().take(1_000);
    assert_eq!(
        sawtooth
            .flat_map(|it| measure(&mut fleet, &mut reports, 2_000, it))
            .count(),
        1
    );
    (0..500).for_each(|_| drop(measure(&mut fleet, &mut reports, 2_000, 100)));
    assert!((100..=125).contains(&size(&fleet)), "{}", size(&fleet));
}

#[test]
fn a_peak_that_ends_with_a_kill_is_forgotten() {
    let mut fleet = Fleet::new(1, &web(1));
    fleet.advance(60);
    let (mut reports, node) = (Reports::default(), fleet.nodes()[0]);
    let id = fleet.checked.state.frontends_on(node).next().unwrap().id;
    let mut size_after = |mib, kills: Option<u64>| {
        let report = Report {
            limit_bytes: 2_000 * MIB,
            own_bytes: 0,
            processes: [(id, mib * MIB)].into(),
            oom_kills: kills.map(|it| (id, it)).into_iter().collect(),
        };
        reports.record(node, report);
        for command in reports.plan(&fleet.checked.state, fleet.now) {
            fleet.commit(command);
        }
        size(&fleet)
    };
    assert_eq!(size_after(1_600, None), 1_700);
    // The memory of the killed process is not yet free.
    assert_eq!(size_after(1_600, Some(1)), 1_700);
    assert_eq!(size_after(100, Some(1)), 108);
    // A later peak counts again.
    assert_eq!(size_after(800, Some(1)), 852);
    assert_eq!(size_after(100, Some(1)), 852);
}

#[test]
fn the_first_measurement_of_a_node_that_is_too_full_stops_nothing() {
    let (mut fleet, mut reports) = (Fleet::new(1, &web(4)), Reports::default());

    assert_ne!(measure(&mut fleet, &mut reports, 200, 100), []);
    assert_eq!(extremes(&mut fleet), (4, 4));
}

#[test]
fn a_deploy_uses_the_room_that_there_is() {
    // The limit, the count, the fewest healthy frontends, and the most that run.
    for (limit, frontends, expected) in [
        (1_000, 4, (4, 8)),
        (550, 4, (4, 5)),
        (450, 4, (3, 4)),
        (410, 4, (2, 4)),
        (150, 1, (1, 2)),
    ] {
        let mut fleet = measured(1, limit, frontends);
        fleet.promote("bbbb222", &web(frontends));
        assert_eq!(extremes(&mut fleet), expected, "{limit} MiB");
        assert_eq!(
            (fleet.active(), fleet.healthy("web").len()),
            ("bbbb222", frontends as usize)
        );
    }
}

#[test]
fn a_canary_gets_the_room_for_its_share() {
    let mut fleet = measured(1, 450, 4);
    fleet.build("bbbb222", &web(4));
    let promotion = fleet_model::command::Promotion {
        reference: Some("bbbb222".to_owned()),
        canary: Some(vec![25]),
        ..Default::default()
    };
    fleet.commit(Command::PromoteWith(prod(), promotion));
    fleet.advance(10);
    assert_eq!(
        fleet.checked.state.rollouts[&prod()]
            .running_canary()
            .unwrap()
            .percent,
        25
    );
    assert_eq!(fleet.frontends_per_node("web"), [4]);
}

#[test]
fn a_full_cluster_restarts_and_rolls_back() {
    let mut fleet = measured(2, 250, 4);
    let before = fleet.healthy("web");
    fleet.restart("web");
    assert_eq!(extremes(&mut fleet), (3, 4));
    assert!(fleet.healthy("web").iter().all(|it| it.id > before[3].id));
    fleet.promote("bbbb222", &web(4));
    fleet.settle();
    fleet.commit(Command::CancelRollout {
        environment: prod(),
    });
    assert_eq!(extremes(&mut fleet), (3, 4));
    assert_eq!((fleet.active(), fleet.healthy("web").len()), ("aaaa111", 4));
}

#[test]
fn a_deploy_does_not_wait_for_a_dead_node_or_the_frontends_that_it_had() {
    let mut fleet = measured(3, 250, 6);
    fleet.silence(2);
    fleet.advance(30);
    let note = fleet_model::status::notes::lack_of_room(&fleet.checked.state, &prod(), "web");
    assert!(note.unwrap().contains("no free room for 2 of the 6"));
    fleet.promote("bbbb222", &web(6));
    assert_eq!(extremes(&mut fleet), (3, 4));
    assert_eq!(fleet.active(), "bbbb222");
}

#[test]
fn a_deploy_without_a_possible_step_fails_at_once_and_stops_nothing() {
    let mut fleet = measured(1, 900, 2);
    let facts = Facts {
        memory_bytes: 1_000 * MIB,
        ..Facts::default()
    };
    fleet.commit(Command::RecordFacts {
        node: fleet.node(1),
        facts,
    });
    let before = fleet.healthy("web");
    fleet.promote(
        "bbbb222",
        &[(
            "web",
            count(2, |it| it.requests.memory_bytes = Some(2_000 * MIB)),
        )],
    );
    fleet.plan();
    assert!(
        failure(&fleet).contains("each needs 2000 MiB, and the emptiest node lacks 1316 MiB"),
        "{}",
        failure(&fleet)
    );
    assert_eq!(fleet.healthy("web"), before);
}

#[test]
fn a_release_that_has_grown_too_much_is_rolled_back() {
    let mut fleet = measured(1, 450, 4);
    fleet.promote("bbbb222", &web(4));
    let key = fleet.checked.state.rollouts[&prod()]
        .incoming_key()
        .unwrap();
    fleet.commit(Command::RecordMemory(vec![Measurement::Service(
        key,
        crate::common::service("web"),
        200 * MIB,
    )]));
    assert_eq!(extremes(&mut fleet).0, 2);
    assert!(failure(&fleet).contains("each needs 200 MiB"));
    assert_eq!(fleet.healthy("web").len(), 4);
}

fn deploy_staging(fleet: &mut Fleet) {
    let staging = environment("shop/staging");
    fleet.commit(Command::CreateEnvironment {
        app: prod().app,
        name: "staging".to_owned(),
        options: EnvironmentOptions::default(),
    });
    fleet.commit(Command::Promote {
        environment: staging,
        reference: Some("aaaa111".to_owned()),
        force: false,
    });
}

#[test]
fn an_estimate_does_not_fail_the_first_deploy_of_staging() {
    let mut fleet = measured(1, 250, 2);
    deploy_staging(&mut fleet);
    fleet.advance(120);
    assert_eq!(fleet.healthy("web").len(), 4);
}

#[test]
fn staging_gives_way_when_a_node_is_lost_and_returns_with_it() {
    let mut fleet = measured(3, 250, 3);
    deploy_staging(&mut fleet);
    let counts = |fleet: &mut Fleet| {
        fleet.advance(120);
        let (own, others): (Vec<Frontend>, _) = fleet
            .healthy("web")
            .into_iter()
            .partition(|it| it.loaded.environment == prod());
        (own.len(), others.len())
    };
    assert_eq!(counts(&mut fleet), (3, 3));
    fleet.silence(3);
    assert_eq!(counts(&mut fleet), (3, 1));
    fleet.reconnect(3);
    assert_eq!(counts(&mut fleet), (3, 3));
    assert_eq!(
        fleet.events_with("it has rank 4 (not production), and web of shop/prod needs its room"),
        1
    );
}

/// Runs for a while in which every start on `node` fails, and returns the number of those.
fn spoil(fleet: &mut Fleet, node: NodeId, seconds: u64) -> usize {
    let mut failures = 0;
    for _ in 0..seconds {
        fleet.plan();
        fleet.now = fleet.now.plus(Millis::seconds(1));
        for it in fleet
            .checked
            .state
            .frontends
            .clone()
            .values()
            .filter(|it| it.is_live())
        {
            let phase = match it.observed.phase {
                _ if !it.holds_slot() => Phase::Stopped,
                Phase::Assigned if it.node == node => Phase::Failed,
                _ => Phase::Healthy,
            };
            failures += usize::from(phase == Phase::Failed);
            fleet.commit(report(it, phase));
        }
    }
    failures
}

#[test]
fn a_bad_node_fails_no_release_and_is_used_again_when_it_has_recovered() {
    let mut fleet = Fleet::new(3, &web(12));
    let bad = fleet.node(3);
    fleet.promote("bbbb222", &web(12));
    // Three at once, and one more attempt after a minute.
    assert_eq!(spoil(&mut fleet, bad, 200), 4);
    assert_eq!(
        (fleet.active(), fleet.frontends_per_node("web")[2]),
        ("bbbb222", 0)
    );
    let problems = crate::common::problems_of_prod(&fleet.checked.state, &[]);
    assert!(
        problems[0].starts_with("web failed to start twice in a row on node n3"),
        "{problems:?}"
    );
    fleet.advance(300);
    assert_eq!(fleet.frontends_per_node("web"), [3, 6, 3]);
    assert!(
        fleet
            .checked
            .state
            .loaded
            .values()
            .all(|it| it.bad_starts.is_empty())
    );
}

#[test]
fn a_full_cluster_makes_room_instead_of_using_a_bad_node() {
    let mut fleet = measured(2, 250, 4);
    fleet.commit(Command::RegisterNode(crate::common::registration(3, None)));
    fleet.advance(1);
    let bad = fleet.node(3);
    fleet.promote("bbbb222", &web(4));
    spoil(&mut fleet, bad, 55);
    assert_eq!(
        (fleet.active(), fleet.frontends_per_node("web")),
        ("bbbb222", vec![2, 2, 0])
    );
}

#[test]
fn a_node_on_which_starts_are_far_slower_is_avoided() {
    let mut fleet = Fleet::new(3, &web(3));
    fleet.promote("bbbb222", &web(3));
    fleet.plan();
    for it in fleet
        .checked
        .state
        .frontends
        .clone()
        .values()
        .filter(|it| !it.healthy())
    {
        let is_slow = it.node == fleet.node(3);
        fleet.commit(report(
            it,
            if is_slow {
                Phase::Starting
            } else {
                Phase::Healthy
            },
        ));
    }
    fleet.now = fleet.now.plus(Millis::seconds(25));
    fleet.advance(40);
    fleet.promote("cccc333", &web(3));
    fleet.advance(40);
    assert_eq!(
        (fleet.active(), fleet.frontends_per_node("web")[2]),
        ("cccc333", 0)
    );
}

/// Commits the lease changes of a node, without a plan between them.
fn change_lease(fleet: &mut Fleet, node: NodeId, leases: &[Lease]) {
    for to in leases {
        let from = fleet.checked.state.nodes[&node].lease;
        fleet.commit(fleet.checked.lease_change(node, from, *to));
    }
}

/// A node is lost, just as a release that waits for its activation becomes healthy.
#[test]
fn a_release_is_not_activated_while_its_frontend_is_displaced() {
    for is_lost in [false, true] {
        let (mut fleet, staging) = (measured(3, 250, 3), environment("shop/staging"));
        fleet.commit(Command::CreateEnvironment {
            app: prod().app,
            name: "staging".to_owned(),
            options: EnvironmentOptions::default(),
        });
        fleet.build("bbbb222", &web(2));
        let reference = "bbbb222".to_owned();
        fleet.commit(Command::Load {
            environment: staging.clone(),
            reference: reference.clone(),
        });
        fleet.commit(Command::Activate {
            environment: staging.clone(),
            reference,
            now: false,
        });
        fleet.plan();
        let all = fleet.checked.state.frontends.values().cloned();
        let new = Vec::from_iter(all.filter(|frontend| frontend.loaded.environment == staging));
        for frontend in &new {
            fleet.commit(report(frontend, Phase::Healthy));
        }
        if is_lost {
            let mut nodes = fleet.nodes().into_iter();
            let other = nodes.find(|node| new.iter().all(|frontend| frontend.node != *node));
            fleet.observations.workers.remove(&other.unwrap());
            change_lease(&mut fleet, other.unwrap(), &[Lease::Suspect, Lease::Lost]);
        }

        let planned = fleet_model::plan::plan(&fleet.checked.state, &fleet.observations, fleet.now);
        let is_displaced = planned.commands.iter().any(|command| {
            matches!(command, Command::Step(steps)
                if steps.iter().any(|step| new.iter().any(|frontend| frontend.id == step.frontend)))
        });
        let is_activated = planned.commands.iter().any(|command| {
            matches!(
                command,
                Command::SettleLoaded {
                    verdict: LoadResult::Running,
                    ..
                }
            )
        });
        assert_eq!(
            (is_displaced, is_activated),
            (is_lost, !is_lost),
            "{planned:?}"
        );
    }
}

/// A lost node returns, just as the node of the replacement is drained.
#[test]
fn a_frontend_that_was_lost_takes_its_slot_back_from_a_draining_node() {
    let mut fleet = measured(2, 150, 1);
    let old = fleet.healthy("web").remove(0);
    let number = if old.node == fleet.node(1) { 1 } else { 2 };
    fleet.silence(number);
    fleet.now = fleet.now.plus(Millis::seconds(20));
    fleet.plan();
    assert_eq!(fleet.lease(number), Lease::Lost);
    let new = fleet
        .checked
        .state
        .frontends
        .values()
        .next_back()
        .unwrap()
        .clone();
    assert!(new.id > old.id && new.slot == old.slot);

    fleet.reconnect(number);
    change_lease(&mut fleet, old.node, &[Lease::Ready]);
    fleet.commit(report(&old, Phase::Healthy));
    fleet.commit(report(&new, Phase::Healthy));
    fleet.commit(drain(new.node, true));
    assert_eq!(extremes(&mut fleet).0, 1);
    assert_eq!(
        Vec::from_iter(fleet.checked.state.frontends.keys()),
        [&old.id]
    );
}
