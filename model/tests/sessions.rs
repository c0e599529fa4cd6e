//! Interactive sessions, such as `fleet exec`: which process a session uses, and how it is
//! recorded.

use fleet_model::{
    Command, Detail,
    command::{Code, NewSession},
    process::frontend::Phase,
    rules::session,
};

use crate::common::{Fleet, count, environment, prod, report};

fn fleet() -> Fleet {
    let without_port = count(1, |service| service.port = None);
    let services = [
        ("account", without_port.clone()),
        ("admin", without_port),
        ("web", count(2, |_| ())),
    ];
    // Two nodes, with these services in `shop/prod`.
    Fleet::new(2, &services)
}

fn resolve(fleet: &Fleet, key: &str, name: &str) -> Result<String, Code> {
    let key = environment(key);
    let process = session::resolve(&fleet.checked.state, &key, name);
    process
        .map(session::Process::name)
        .map_err(|error| error.code)
}

#[test]
fn a_service_resolves_to_a_frontend_of_the_active_release_preferably_a_healthy_one() {
    let mut fleet = fleet();
    let (web, admin) = (fleet.healthy("web"), fleet.healthy("admin"));
    fleet.build("bbbb222", &[("web", count(1, |_| ()))]);
    fleet.commit(Command::Load {
        environment: prod(),
        reference: "bbbb222".to_owned(),
    });
    fleet.settle();
    // Without a name, the service `admin` is preferred.
    assert_eq!(resolve(&fleet, "shop/prod", ""), Ok(admin[0].name()));
    assert_eq!(resolve(&fleet, "shop/prod", "web"), Ok(web[0].name()));
    fleet.commit(report(&web[0], Phase::Unhealthy));
    assert_eq!(resolve(&fleet, "shop/prod", "web"), Ok(web[1].name()));
    fleet.commit(report(&web[1], Phase::Failed));
    assert_eq!(resolve(&fleet, "shop/prod", "web"), Ok(web[0].name()));
    fleet.commit(report(&web[0], Phase::Failed));
    assert_eq!(resolve(&fleet, "shop/prod", "web"), Err(Code::NotReady));
}

#[test]
fn a_frontend_name_is_found_only_in_its_own_app() {
    let mut fleet = fleet();
    fleet.commit(Command::CreateApp {
        name: "blog".to_owned(),
    });
    let name = fleet.healthy("web")[1].name();
    assert_eq!(resolve(&fleet, "shop/prod", &name), Ok(name.clone()));
    assert_eq!(
        resolve(&fleet, "blog/prod", &name),
        Err(Code::UnknownService)
    );
    let (state, blog) = (&fleet.checked.state, environment("blog/prod"));
    assert!(session::forward(state, &blog, "", &name, 80).is_err());
    assert_eq!(session::environment_for(state, blog.clone(), &name), blog);
    assert_eq!(
        session::environment_for(state, environment("shop/qa"), &name),
        prod()
    );
}

#[test]
fn the_port_of_the_manifest_is_forwarded_to_the_assigned_port() {
    let (fleet, key) = (fleet(), prod());
    let (web, admin) = (&fleet.healthy("web")[0], &fleet.healthy("admin")[0]);
    let declared = crate::common::web().port.unwrap().number;
    let assigned = web.observed.address.as_deref().unwrap();
    // The requested service, host and port; then the frontend that connects, and its destination.
    for (through_service, host, port, from, to) in [
        ("", "web", declared, web, assigned),
        ("", "localhost", declared, web, assigned),
        ("", "web", 9, web, "localhost:9"),
        ("", "db.test", 9, admin, "db.test:9"),
        (
            "web",
            "db.test",
            declared,
            web,
            &format!("db.test:{declared}"),
        ),
    ] {
        let forward =
            session::forward(&fleet.checked.state, &key, through_service, host, port).unwrap();
        assert_eq!(forward.from.id(), from.id);
        assert_eq!(format!("{}:{}", forward.host, forward.port), to);
    }
}

#[test]
fn a_retry_keeps_its_frontend_and_records_no_second_event() {
    let mut fleet = fleet();
    let web = fleet.healthy("web");
    for frontend in &web {
        let command = Command::RecordSession(NewSession {
            process: frontend.id,
            action: "exec \x1b[2J".to_owned(),
        });
        let outcome = fleet
            .checked
            .request(fleet.now, Some("id"), command)
            .unwrap();
        assert_eq!(outcome.detail, Detail::Session(web[0].id));
    }
    assert_eq!(fleet.events_with(": exec ?[2J"), 1);
}
