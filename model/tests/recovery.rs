//! Restores and recoveries: their effect on nodes, frontends and builds. Also the backup schedule.

use fleet_model::{
    Command, Time,
    build::BuildStatus,
    cluster::{backup::Schedule, node::Role},
    command::{BackupResult, ClusterRecovery, ClusterRestore, Code, RECOVERY_ID_GAP, Report},
    ids::{FrontendId, NodeId},
    plan::{Observations, plan},
    process::frontend::Phase,
    state::Origin,
    time::Millis,
};

use crate::common::{CheckedState, build_of, digest, environment, registration};

/// The nodes n1, n2 and n3 (ids 1, 3 and 4) have all roles; n4 (id 5) is only a worker. One build
/// has replicas on n1 and n3, and placed frontends; another has a replica only on n1.
fn cluster() -> CheckedState {
    let mut checked = CheckedState::new();
    let only_worker = {
        let mut requested = registration(4, None);
        requested.roles = [Role::Worker].into();
        requested
    };
    for command in [
        Command::InitCluster {
            id: "c1".to_owned(),
            name: "demo".to_owned(),
            domain: "localhost".to_owned(),
        },
        Command::RegisterNode(registration(1, Some(1))),
        Command::RegisterNode(registration(2, None)),
        Command::RegisterNode(registration(3, None)),
        Command::RegisterNode(only_worker),
        Command::CreateApp {
            name: "shop".to_owned(),
        },
        build_of("aaaa111", 1),
        Command::RecordCopy {
            digest: digest(1),
            node: NodeId(4),
        },
        build_of("bbbb222", 2),
        Command::Load {
            environment: environment("shop/prod"),
            reference: "aaaa111".to_owned(),
        },
    ] {
        checked.commit(Time(10), command).unwrap();
    }
    let observations = Observations {
        workers: checked
            .state
            .nodes
            .keys()
            .map(|id| (*id, Time(10)))
            .collect(),
        ..Observations::default()
    };
    checked.settle(&observations, Time(10));
    checked
}

fn status(checked: &CheckedState, name: &str) -> BuildStatus {
    let mut builds = checked.state.builds.values();
    builds
        .find(|build| build.name == name)
        .unwrap()
        .status
        .clone()
}

fn restored(log_epoch: u64) -> Command {
    Command::RestoreCluster(ClusterRestore {
        id: "c2".to_owned(),
        log_epoch,
        taken: Time(10),
        first_node: registration(9, Some(11)),
        artefacts: [digest(1)].into(),
        from_bucket: false,
        with_archives: false,
    })
}

#[test]
fn a_restored_cluster_has_one_node_and_places_all_frontends_again() {
    let mut checked = cluster();
    let frontends = checked.state.frontends.len();
    assert!(frontends > 0);
    checked.commit(Time(20), restored(1)).unwrap();
    let state = &checked.state;
    assert_eq!(
        (state.cluster.id.as_str(), state.cluster.log_epoch),
        ("c2", 1)
    );
    let origin = state.cluster.origin.clone().unwrap();
    assert_eq!(
        origin,
        Origin {
            earlier: Vec::new(),
            cluster: "c1".to_owned(),
            index: state.index,
            taken: Time(10)
        }
    );
    assert_eq!(
        state.nodes.keys().copied().collect::<Vec<_>>(),
        [NodeId(11)]
    );
    assert!(state.frontends.is_empty());
    // The backup has only one of the two artefacts.
    assert_eq!(status(&checked, "aaaa111"), BuildStatus::Complete);
    assert!(matches!(
        status(&checked, "bbbb222"),
        BuildStatus::Failed { .. }
    ));
    let observations = Observations {
        workers: [(NodeId(11), Time(20))].into(),
        ..Observations::default()
    };
    checked.settle(&observations, Time(20));
    assert_eq!(checked.state.frontends.len(), frontends);
    let lowest_id = checked.state.frontends.keys().min().unwrap();
    assert!(lowest_id.0 > frontends as u64, "ids are not reused");
    // The command may be repeated after a crash, and is then rejected.
    assert_eq!(
        checked.commit(Time(21), restored(1)).unwrap_err().code,
        Code::Stale
    );
    checked.replay();
}

#[test]
fn an_upload_of_the_same_content_brings_a_lost_build_back() {
    let mut checked = cluster();
    checked.commit(Time(20), restored(1)).unwrap();
    let Command::CreateBuild(mut again) = build_of("cccc333", 2) else {
        unreachable!();
    };
    again.stored_on = NodeId(11);
    checked
        .commit(Time(21), Command::CreateBuild(again))
        .unwrap();
    assert_eq!(status(&checked, "bbbb222"), BuildStatus::Complete);
}

#[test]
fn a_recovery_keeps_the_frontends_of_the_survivor_and_of_worker_only_nodes() {
    let mut checked = cluster();
    let retained: Vec<FrontendId> = checked
        .state
        .frontends
        .values()
        .filter(|frontend| matches!(frontend.node.0, 4 | 5))
        .map(|frontend| frontend.id)
        .collect();
    let survivor = checked
        .state
        .nodes
        .values()
        .find(|node| node.name == "n3")
        .unwrap()
        .id;
    let recover = Command::RecoverCluster(ClusterRecovery {
        log_epoch: 1,
        survivor,
    });
    checked.commit(Time(20), recover.clone()).unwrap();
    let state = &checked.state;
    assert_eq!(
        (state.cluster.id.as_str(), state.cluster.log_epoch),
        ("c1", 1)
    );
    // Frontend ids, route versions and incarnations (the number of frontends ever placed in a slot,
    // one position of a service) jump ahead, because the lost nodes may have assigned higher ones
    // than the survivor knows.
    assert!(state.next_id > RECOVERY_ID_GAP && state.route_version > RECOVERY_ID_GAP);
    let slots = state
        .loaded
        .values()
        .flat_map(|loaded| loaded.slots.values());
    assert!(slots.map(|slot| slot.incarnation).min() > Some(RECOVERY_ID_GAP));
    let names: Vec<_> = state
        .nodes
        .values()
        .map(|node| node.name.as_str())
        .collect();
    assert_eq!(names, ["n3", "n4"]);
    assert!(retained.iter().all(|id| state.frontends.contains_key(id)));
    // The survivor has the last replica of one build. The other build had its only replica on a
    // removed node.
    assert!(!matches!(
        status(&checked, "aaaa111"),
        BuildStatus::Failed { .. }
    ));
    assert!(matches!(
        status(&checked, "bbbb222"),
        BuildStatus::Failed { .. }
    ));
    assert_eq!(
        checked.commit(Time(21), recover).unwrap_err().code,
        Code::Stale
    );
    let unknown = Command::RecoverCluster(ClusterRecovery {
        log_epoch: 2,
        survivor: NodeId(1),
    });
    assert_eq!(
        checked.commit(Time(22), unknown).unwrap_err().code,
        Code::UnknownNode
    );
    // Reports of a removed worker are ignored.
    let report = Command::Observe {
        node: NodeId(1),
        reports: vec![Report {
            frontend: FrontendId(1),
            phase: Phase::Healthy,
            address: None,
            ports: [].into(),
            listens: None,
            home_status: None,
            pid: None,
            reason: Default::default(),
            exit: None,
        }],
    };
    let before = checked.state.frontends.clone();
    let _ = checked.commit(Time(23), report);
    assert_eq!(checked.state.frontends, before);
    // The plan does not refer to a removed node.
    let next = plan(&checked.state, &Observations::default(), Time(24));
    assert!(!format!("{:?}", next.commands).contains("NodeId(1)"));
}

#[test]
fn backups_follow_their_schedule_and_retention() {
    let mut checked = cluster();
    let set = |every, keep, directory: Option<&str>| Command::SetBackupSchedule {
        schedule: Some(Schedule {
            every: Millis::seconds(every),
            keep,
            directory: directory.map(str::to_owned),
        }),
    };
    let taken = |at, node| Command::RecordBackup {
        node: NodeId(node),
        at: Time(at),
        result: BackupResult::Taken {
            index: at,
            path: format!("/b/{at}"),
            bytes: 1,
            hash: "ab".to_owned(),
        },
    };
    let without_schedule = checked.commit(Time(20), taken(20, 1)).unwrap_err();
    assert_eq!(without_schedule.code, Code::Stale);
    for (bad, why) in [
        (set(59, 1, None), "too often"),
        (set(40_000_000, 1, None), "too rarely"),
        (set(60, 0, None), "none kept"),
        (set(60, 1, Some("backups")), "relative"),
    ] {
        let rejection = checked.commit(Time(20), bad).unwrap_err();
        assert_eq!(rejection.code, Code::InvalidValue, "{why}");
    }
    checked.commit(Time(20), set(60, 2, None)).unwrap();
    for (at, node) in [(100, 1), (200, 1), (300, 1), (400, 3)] {
        checked.commit(Time(at), taken(at, node)).unwrap();
    }
    let retained: Vec<_> = checked
        .state
        .backups
        .retained
        .iter()
        .map(|t| t.at.0)
        .collect();
    assert_eq!(retained, [200, 300, 400], "two backups are kept per node");
    assert_eq!(checked.state.backups.next_backup_at(), Some(Time(60_400)));
    let late = checked.commit(Time(401), taken(400, 1)).unwrap_err();
    assert_eq!(
        late.code,
        Code::Stale,
        "a second leader must not record the same backup again"
    );
    checked.commit(Time(402), set(60, 2, None)).unwrap();
    assert_eq!(
        checked.state.backups.next_backup_at(),
        Some(Time(0)),
        "a new schedule is due immediately"
    );
    let off = Command::SetBackupSchedule { schedule: None };
    checked.commit(Time(402), off).unwrap();
    assert_eq!(checked.state.backups.next_backup_at(), None);
}
