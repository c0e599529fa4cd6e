//! Restarts, drains and promotions must make progress despite lost nodes, unhealthy or slow
//! frontends, and leader changes.

use fleet_model::{
    Command,
    command::{Code, NodeChange, Scale},
    environment::LoadedStatus,
    frontend::{self, Desired, Frontend},
    ids::{FrontendId, NodeId},
    manifest::Service,
    node::{Facts, LOST_AFTER, Lease},
    plan::Observations,
    rollout::{DEADLINE, Phase},
    time::Millis,
};

use crate::common::{Fleet, agent, change, count, drain, prod, report, singleton, web};

fn ids(frontends: &[Frontend]) -> Vec<FrontendId> {
    frontends.iter().map(|frontend| frontend.id).collect()
}

/// A singleton cannot wait for a silent ingress: the service would be down for all other ingresses.
#[test]
fn a_silent_ingress_keeps_no_singleton_away() {
    let silent = |mut service: Service| {
        service.port = None;
        service
    };
    let services = [
        ("job", singleton()),
        ("mail", silent(count(1, |_| {}))),
        ("web", count(2, |_| {})),
    ];
    let mut fleet = Fleet::of(5, &services);
    let empty = (1..=5).find(|n| fleet.left(*n).is_empty()).unwrap();
    fleet.silence(empty);
    fleet.pass(20);
    assert_eq!(fleet.lease(empty), Lease::Lost);
    fleet.promote("bbbb222", &services);
    fleet.pass(60);
    assert_eq!(fleet.active(), "bbbb222");
    assert!(matches!(fleet.phase(), Phase::Complete { .. }));
    let before = ["job", "mail", "web"].map(|service| fleet.healthy(service)[0].id);
    for service in ["job", "mail", "web"] {
        fleet.restart(service);
    }
    fleet.pass(20);
    for (service, before) in ["job", "mail", "web"].into_iter().zip(before) {
        let now = ids(&fleet.healthy(service));
        assert!(!now.is_empty() && !now.contains(&before), "{service}");
        let stays = fleet.checked.state.frontends.contains_key(&before);
        assert_eq!(stays, service == "web", "{service}");
    }
}

#[test]
fn a_promotion_does_not_go_back_to_frontends_that_take_long_to_end() {
    let mut fleet = Fleet::of(2, &[("web", count(2, |_| {}))]);
    fleet.endless = true;
    fleet.promote("bbbb222", &[("web", count(2, |_| {}))]);
    fleet.pass(DEADLINE.0 / 1_000 - 10);
    assert_eq!(*fleet.phase(), Phase::Rolling);
    fleet.pass(60);
    assert_eq!(fleet.active(), "bbbb222");
    assert!(matches!(fleet.phase(), Phase::Complete { .. }));
    fleet.endless = false;
    fleet.rest();
    assert_eq!(fleet.checked.state.loaded.len(), 1);
}

/// If the old frontend must stop first, its grace period extends the deadline.
#[test]
fn a_singleton_may_take_long_to_end() {
    let slow = || {
        count(1, |service| {
            *service = singleton();
            service.termination_grace = Millis::seconds(900);
        })
    };
    let mut fleet = Fleet::of(2, &[("job", slow())]);
    fleet.endless = true;
    fleet.promote("bbbb222", &[("job", slow())]);
    fleet.pass(890);
    fleet.endless = false;
    fleet.pass(60);
    assert_eq!(fleet.active(), "bbbb222");
    assert_eq!(fleet.healthy("job").len(), 1);
}

/// A rollback also waits for new frontends to stop, and for old ones that were already stopping.
#[test]
fn a_reversal_waits_for_frontends_that_take_long_to_end() {
    let slow = |service: &mut Service| service.termination_grace = Millis::seconds(900);
    let job = || {
        let mut service = singleton();
        slow(&mut service);
        service
    };
    let mut fleet = Fleet::of(2, &[("job", job())]);
    fleet.promote("bbbb222", &[("job", job())]);
    while !matches!(fleet.phase(), Phase::Guarding { .. }) {
        fleet.pass(1);
    }
    go_back_slowly(&mut fleet, "job", 1);

    // Only the old frontends are slow here, and the second one is stopping.
    let full = |service: &mut Service| service.deployment.maximum = 100;
    let mut fleet = Fleet::of(3, &[("web", count(3, slow))]);
    let old = ids(&fleet.healthy("web"));
    fleet.promote("bbbb222", &[("web", count(3, full))]);
    while fleet.healthy("web").iter().all(|f| old.contains(&f.id)) {
        fleet.pass(1);
    }
    go_back_slowly(&mut fleet, "web", 3);
}

/// Cancels the rollout, and checks that there are never more than `count` frontends and finally
/// exactly that many.
fn go_back_slowly(fleet: &mut Fleet, service: &str, count: usize) {
    fleet.endless = true;
    fleet.commit(Command::CancelRollout {
        environment: prod(),
    });
    for _ in 0..890 {
        fleet.pass(1);
        let there = fleet.spread(service);
        assert!(there.iter().sum::<usize>() <= count, "{there:?}");
    }
    fleet.endless = false;
    fleet.pass(60);
    assert!(matches!(fleet.phase(), Phase::Failed { .. }));
    assert_eq!(fleet.active(), "aaaa111");
    assert_eq!(fleet.healthy(service).len(), count);
}

/// Recycling is off by default, so only a restart or a drain replaces an unhealthy frontend.
#[test]
fn an_unhealthy_frontend_holds_up_neither_restart_nor_drain() {
    let mut fleet = Fleet::of(3, &[("web", count(3, |_| {}))]);
    let before = fleet.healthy("web");
    fleet.sick.insert(before[2].id);
    fleet.pass(3);
    assert_eq!(fleet.healthy("web").len(), 2);
    fleet.restart("web");
    for _ in 0..30 {
        fleet.pass(1);
        assert!(fleet.healthy("web").len() >= 2);
    }
    let after = fleet.healthy("web");
    assert_eq!(after.len(), 3);
    assert!(after.iter().all(|f| f.id > before[2].id), "{after:#?}");

    let sick = after.iter().find(|f| f.node != NodeId(1)).unwrap();
    fleet.sick.insert(sick.id);
    fleet.pass(3);
    for node in [NodeId(1), sick.node] {
        fleet.commit(drain(node, true));
        fleet.pass(20);
        let left = fleet.checked.state.frontends_on(node).count();
        assert_eq!(left, 0, "on {node}");
        fleet.commit(drain(node, false));
    }
    assert_eq!(fleet.healthy("web").len(), 3);
}

/// A backoff of one second is no reason to run below the count.
#[test]
fn a_replaced_frontend_stays_while_a_crashed_one_rests() {
    let mut fleet = Fleet::of(4, &[("web", count(3, |_| {}))]);
    let before = fleet.healthy("web");
    fleet.commit(drain(before[0].node, true));
    fleet.look();
    let newest = fleet.checked.state.frontends.values().next_back().cloned();
    fleet.commit(report(&before[1], frontend::Phase::Failed));
    fleet.look();
    fleet.commit(report(&newest.unwrap(), frontend::Phase::Healthy));
    fleet.look();
    assert_eq!(fleet.healthy("web").len(), 3);
    fleet.pass(10);
    assert_eq!(fleet.healthy("web").len(), 3);
    let left = fleet.checked.state.frontends_on(before[0].node).count();
    assert_eq!(left, 0);
}

#[test]
fn a_lost_node_holds_up_no_release_with_agents() {
    let services = [("agent", agent()), ("web", count(2, |_| {}))];
    let mut fleet = Fleet::of(3, &services);
    let before = ids(&fleet.healthy("agent"));
    fleet.silence(1);
    fleet.pass(30);
    assert_eq!(fleet.lease(1), Lease::Lost);
    fleet.back(1);
    fleet.pass(60);
    assert_eq!(ids(&fleet.healthy("agent")), before, "they run on");

    fleet.silence(1);
    fleet.pass(30);
    fleet.promote("bbbb222", &services);
    fleet.pass(60);
    assert_eq!(fleet.active(), "bbbb222");
    assert_eq!(fleet.healthy("agent").len(), 2);
    fleet.build("cccc333", &services);
    fleet.commit(Command::Load {
        environment: prod(),
        reference: "cccc333".to_owned(),
    });
    fleet.pass(20);
    let loaded = fleet.checked.state.loaded.values();
    let status = loaded.filter(|l| l.name == "cccc333").map(|l| &l.status);
    assert_eq!(status.collect::<Vec<_>>(), [&LoadedStatus::Running]);
    // The node gets its agents when it returns.
    fleet.back(1);
    fleet.pass(60);
    assert_eq!(fleet.healthy("agent").len(), 6);
}

/// The lost node is the only one that matches the agent's selector.
#[test]
fn agents_whose_nodes_are_all_lost_come_later() {
    let pinned = |service: &mut Service| {
        service.node_selector = [("zone".to_owned(), "there".to_owned())].into();
    };
    let mut only = agent();
    pinned(&mut only);
    let services = [("agent", only), ("web", count(2, |_| {}))];
    let mut fleet = Fleet::of(3, &services);
    assert!(fleet.healthy("agent").is_empty());
    let label = NodeChange::SetLabels {
        set: [("zone".to_owned(), "there".to_owned())].into(),
        unset: [].into(),
    };
    fleet.commit(change(fleet.node(3), label));
    fleet.pass(5);
    assert_eq!(fleet.healthy("agent").len(), 1);
    fleet.silence(3);
    fleet.pass(30);
    fleet.promote("bbbb222", &services);
    fleet.pass(60);
    assert_eq!(fleet.active(), "bbbb222");
    fleet.back(3);
    fleet.pass(60);
    let agents = fleet.healthy("agent");
    let state = &fleet.checked.state;
    assert_eq!(agents.len(), 1);
    assert_eq!(state.loaded[&agents[0].loaded].name, "bbbb222");
}

/// Bounds of 100 to 150 % allow a surge for two frontends, but not for one.
#[test]
fn there_is_a_way_back_to_fewer() {
    let tight = |service: &mut Service| {
        service.deployment.minimum = 100;
        service.deployment.maximum = 150;
    };
    let mut fleet = Fleet::of(3, &[("web", count(1, tight))]);
    fleet.promote("bbbb222", &[("web", count(2, tight))]);
    while !matches!(fleet.phase(), Phase::Guarding { .. }) {
        fleet.pass(1);
    }
    fleet.commit(Command::CancelRollout {
        environment: prod(),
    });
    for _ in 0..60 {
        fleet.pass(1);
        assert!(!fleet.healthy("web").is_empty(), "an outage");
    }
    assert!(matches!(fleet.phase(), Phase::Failed { .. }));
    assert_eq!(fleet.active(), "aaaa111");
    assert_eq!(fleet.healthy("web").len(), 1);
}

#[test]
fn agents_are_restarted_one_after_another() {
    let mut fleet = Fleet::of(3, &[("agent", agent())]);
    let before = ids(&fleet.healthy("agent"));
    fleet.restart("agent");
    for _ in 0..30 {
        fleet.look();
        assert!(fleet.healthy("agent").len() >= 2);
        fleet.pass(1);
    }
    let after = ids(&fleet.healthy("agent"));
    assert_eq!(after.len(), 3);
    assert!(after.iter().all(|id| !before.contains(id)));
}

/// The other agents keep running while the first one crashes or its replacement fails to start.
#[test]
fn a_restarted_agent_that_fails_lets_no_other_stop() {
    let mut fleet = Fleet::of(3, &[("agent", agent())]);
    let before = fleet.healthy("agent");
    fleet.restart("agent");
    // No ingress has confirmed the withdrawal yet.
    fleet.checked.settle(&fleet.load, fleet.now);
    fleet.commit(report(&before[0], frontend::Phase::Failed));
    fleet.checked.settle(&fleet.load, fleet.now);
    assert_eq!(fleet.healthy("agent").len(), 2);
    for _ in 0..3 {
        let newest = loop {
            fleet.look();
            let frontends = &fleet.checked.state.frontends;
            let newest = frontends.values().next_back().cloned().unwrap();
            if newest.id > before[2].id {
                break newest;
            }
            fleet.now = fleet.now.plus(Millis::seconds(1));
        };
        fleet.commit(report(&newest, frontend::Phase::Failed));
        fleet.look();
        assert_eq!(fleet.healthy("agent").len(), 2);
    }
    fleet.pass(30);
    let after = fleet.healthy("agent");
    assert!(after.len() == 3 && after.iter().all(|f| f.id > before[2].id));
}

#[test]
fn what_has_to_stop_first_stops_only_if_the_next_one_has_a_place() {
    // It requests the whole node, so its replacement fits only after it has stopped.
    let pinned = count(1, |service| {
        *service = singleton();
        service.requests.cpu_millicores = Some(1_000);
        service.node_selector = [("zone".to_owned(), "z1".to_owned())].into();
    });
    let mut fleet = Fleet::of(2, &[("job", pinned)]);
    let facts = Facts {
        cpu_millicores: 1_000,
        ..Facts::default()
    };
    let node = NodeId(1);
    fleet.commit(Command::RecordFacts { node, facts });
    let first = ids(&fleet.healthy("job"));
    fleet.restart("job");
    fleet.pass(10);
    let second = ids(&fleet.healthy("job"));
    assert!(second.len() == 1 && second != first);

    let zone = |name: &str| NodeChange::SetLabels {
        set: [("zone".to_owned(), name.to_owned())].into(),
        unset: [].into(),
    };
    fleet.commit(change(node, zone("z3")));
    fleet.restart("job");
    fleet.pass(10);
    assert_eq!(ids(&fleet.healthy("job")), second);
    let said = fleet.checked.settle(&fleet.load, fleet.now).waiting;
    assert_eq!(
        said[0].reason.to_string(),
        "job-2 is not restarted, for no node could take the next one: 2 lack labels it must have"
    );
    fleet.commit(change(node, zone("z1")));
    fleet.pass(10);
    let third = ids(&fleet.healthy("job"));
    assert!(third.len() == 1 && third != second);
}

#[test]
fn agents_have_no_count_to_set() {
    let mut everywhere = agent();
    everywhere.scale = None;
    let mut fleet = Fleet::of(3, &[("agent", everywhere), ("web", web())]);
    let before = ids(&fleet.healthy("agent"));
    fleet.commit(Command::SetDesired {
        environment: prod(),
        reference: None,
        count: 4,
    });
    fleet.pass(5);
    assert_eq!(fleet.healthy("web").len(), 4);
    fleet.commit(Command::SetDesired {
        environment: prod(),
        reference: None,
        count: 2,
    });
    fleet.pass(5);
    assert_eq!(ids(&fleet.healthy("agent")), before);
    let scale = Scale {
        environment: prod(),
        service: "agent".to_owned(),
        count: Some(1),
        min: None,
        max: None,
        cpu_millicores: None,
        memory_bytes: None,
    };
    let refused = fleet.checked.commit(fleet.now, Command::Scale(scale));
    let refused = refused.unwrap_err();
    assert_eq!(refused.code, Code::InvalidValue);
    assert!(refused.to_string().starts_with("agent is an agent: "));
}

/// A node has two ingress processes while one is replaced, and the old one may report last. Until
/// every process must have reported, a frontend without known requests may still be busy.
#[test]
fn a_new_leader_does_not_take_a_frontend_for_idle_that_it_has_not_heard_of() {
    let mut fleet = Fleet::of(2, &[("web", count(1, |_| {}))]);
    let before = fleet.healthy("web")[0].id;
    fleet.load = Observations {
        since: fleet.now,
        ..Observations::default()
    };
    fleet.restart("web");
    fleet.pass(LOST_AFTER.0 / 1_000 - 1);
    let desired = fleet.checked.state.frontends[&before].desired;
    assert!(matches!(desired, Desired::Withdrawn { .. }), "{desired:?}");
    fleet.pass(3);
    assert!(!fleet.checked.state.frontends.contains_key(&before));
}
