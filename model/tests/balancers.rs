//! The ports and routes of balancers.

use std::sync::Arc;

use fleet_model::{
    Command,
    command::{EnvironmentOptions, MoveBalancerPort},
    ids::{BalancerName, EnvironmentKey, FrontendId, NodeId},
    manifest::{Balancer, Manifest},
    port::TransportPort,
    process::frontend::Desired,
    route::{self, BalancerRoute},
    time::Millis,
};

use crate::common::{Fleet, app, count, environment, manifest, prod, service};

/// A manifest with an internal service (one without a public host name), and one balancer that
/// forwards `ports` to the service's main port.
fn with_ports(ports: &[u16], whitelist: &[&str]) -> Arc<Manifest> {
    let web = count(2, |service| service.internal = true);
    let target = web.port.as_ref().unwrap().number;
    let balancer = Balancer {
        service: service("web"),
        ports: ports
            .iter()
            .map(|port| (TransportPort::tcp(*port), target))
            .collect(),
        whitelist: whitelist.iter().map(ToString::to_string).collect(),
    };
    Arc::new(Manifest {
        balancers: [(BalancerName::parse("main").unwrap(), balancer)].into(),
        ..Manifest::clone(&manifest(&[("web", web)]))
    })
}

fn promote(fleet: &mut Fleet, environment: &EnvironmentKey, build: &str) {
    fleet.commit(Command::Promote {
        environment: environment.clone(),
        reference: Some(build.to_owned()),
        force: false,
    });
    fleet.settle();
}

fn deploy(fleet: &mut Fleet, build: &str, ports: &[u16]) {
    fleet.build_manifest(build, with_ports(ports, &[]));
    promote(fleet, &prod(), build);
    fleet.advance(60);
}

/// `prod` runs the build `bbbb222` with these ports, and `qa` is empty.
fn cluster(ports: &[u16]) -> (Fleet, EnvironmentKey) {
    let mut fleet = Fleet::new(2, &[("web", count(2, |_| ()))]);
    deploy(&mut fleet, "bbbb222", ports);
    fleet.commit(Command::CreateEnvironment {
        app: app("shop"),
        name: "qa".to_owned(),
        options: EnvironmentOptions::default(),
    });
    (fleet, environment("shop/qa"))
}

fn listening(fleet: &Fleet, key: &EnvironmentKey) -> Vec<u16> {
    let routes = route::environment(&fleet.checked.state, key).unwrap();
    routes.balancers.keys().map(|port| port.number).collect()
}

fn route(fleet: &Fleet, port: u16) -> BalancerRoute {
    let routes = route::environment(&fleet.checked.state, &prod()).unwrap();
    routes.balancers[&TransportPort::tcp(port)].clone()
}

fn backends(fleet: &Fleet) -> Vec<FrontendId> {
    route(fleet, 5000).backends.into_keys().collect()
}

fn move_port(key: &EnvironmentKey, from: u16, to: u16) -> Command {
    Command::MoveBalancerPort(MoveBalancerPort {
        environment: key.clone(),
        from: TransportPort::tcp(from),
        to,
    })
}

#[test]
fn a_second_environment_gets_another_port_and_keeps_it() {
    let (mut fleet, qa) = cluster(&[5000]);
    promote(&mut fleet, &qa, "bbbb222");
    let substitute = listening(&fleet, &qa);
    assert!(
        matches!(substitute[..], [30_000..=32_767]),
        "{substitute:?}"
    );
    assert_eq!(listening(&fleet, &prod()), [5000]);
    assert_eq!(fleet.events_with("used by environment prod of shop"), 1);

    deploy(&mut fleet, "cccc333", &[5001]);
    assert_eq!(listening(&fleet, &prod()), [5001]);
    fleet.build_manifest("dddd444", with_ports(&[5000], &[]));
    promote(&mut fleet, &qa, "dddd444");
    fleet.advance(60);
    assert_eq!(listening(&fleet, &qa), substitute);
    // The deploy of prod has freed the port.
    fleet.commit(move_port(&qa, substitute[0], 5000));
    assert_eq!(listening(&fleet, &qa), [5000]);
}

#[test]
fn ports_that_fleet_itself_uses_are_substituted() {
    let (fleet, _) = cluster(&[443, 7400, 20_000]);
    let ports = listening(&fleet, &prod());
    assert!(
        ports.len() == 3 && ports.iter().all(|port| *port >= 30_000),
        "{ports:?}"
    );
}

#[test]
fn moving_an_unknown_port_or_to_a_used_or_invalid_one_is_refused() {
    let (mut fleet, _) = cluster(&[5000, 5001]);
    for (from, to, expected) in [
        (5000, 5001, "used by environment prod"),
        (5000, 7400, "used by the API"),
        (5000, 0, "from 1 to 65535"),
        (5002, 5003, "no balancer of prod listens on port 5002/tcp"),
    ] {
        let result = fleet
            .checked
            .commit(fleet.now, move_port(&prod(), from, to));
        let message = result.unwrap_err().message;
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_loaded_release_gets_no_connections_until_it_is_activated() {
    let (mut fleet, _) = cluster(&[5000]);
    let active = backends(&fleet);
    fleet.build_manifest("cccc333", with_ports(&[5000, 5001], &["10.0.0.0/8"]));
    fleet.commit(Command::Load {
        environment: prod(),
        reference: "cccc333".to_owned(),
    });
    fleet.settle();
    assert_eq!((backends(&fleet), active.len()), (active, 2));
    assert!(route(&fleet, 5000).whitelists.is_empty() && route(&fleet, 5001).backends.is_empty());
    fleet.activate("cccc333").unwrap();
    fleet.settle();
    assert_eq!(route(&fleet, 5001).backends.len(), 2);
    assert_eq!(route(&fleet, 5000).whitelists.len(), 1);
}

#[test]
fn the_old_frontends_get_the_traffic_back_when_a_promoted_release_fails() {
    let (mut fleet, _) = cluster(&[5000]);
    let old = backends(&fleet);
    fleet.build_manifest("cccc333", with_ports(&[5000], &[]));
    promote(&mut fleet, &prod(), "cccc333");
    let new = backends(&fleet);
    assert!(
        new.len() == 2 && new.iter().all(|id| !old.contains(id)),
        "{new:?}"
    );
    let incoming = fleet.checked.state.rollouts[&prod()].incoming.clone();
    fleet.crash_one(&incoming.unwrap());
    fleet.plan();
    assert_eq!(backends(&fleet), old);
}

#[test]
fn a_frontend_stays_up_for_an_ingress_that_may_still_connect_to_it() {
    let (mut fleet, _) = cluster(&[5000]);
    let on_first = |fleet: &Fleet| {
        fleet
            .checked
            .state
            .frontends_on(NodeId(1))
            .next()
            .cloned()
            .unwrap()
    };
    let old = on_first(&fleet).id;
    // Node 2 stops responding for 16 s and is declared lost, but its ingress may still use the old
    // route table.
    fleet.silence(2);
    fleet.now = fleet.now.plus(Millis::seconds(16));
    fleet.settle();
    fleet.restart("web");
    fleet.advance(10);
    // `Withdrawn`: removed from the route table, but not stopped.
    let old = fleet.checked.state.frontends.get(&old).map(|f| f.desired);
    assert!(matches!(old, Some(Desired::Withdrawn { .. })), "{old:?}");
}
