//! What copies and neighbours of a protected environment reach, and the limits of outside services.

use fleet_model::{
    Command, Time,
    app::environment::Previous,
    app::preview::{Reported, Settings, Status},
    build::git::CommitId,
    command::{Code, DomainChange, NewDomain, PreviewCommand, Setting, TeamChange},
    port::Protocol,
    rules::cloning::{NewClone, Origin},
    rules::{allow, permission::copies},
    status::Listener,
    status::domains::{after_adding, limits},
    team::{Grant, Role, Scope, UserKind},
    traffic::certificate::acme::Order,
    traffic::domain::{Action, Domain, Pattern},
};

use crate::common::{Fleet, app, count, environment, prod, service};

/// `prod` is protected and has a wildcard. `staging` is empty.
fn shop() -> Fleet {
    let web = count(1, |it| it.domains = vec!["*.shop.example".into()]);
    let mut fleet = Fleet::new(1, &[("web", web)]);
    fleet.commit(Command::Set(Setting::Protected(prod(), true)));
    fleet.commit(staging_of("shop"));
    fleet
}

fn staging_of(name: &str) -> Command {
    Command::CreateEnvironment {
        app: app(name),
        name: "staging".into(),
        options: Default::default(),
    }
}

#[test]
fn a_copy_calls_what_its_source_calls() {
    let mut fleet = shop();
    fleet.commit(Command::CreateApp {
        name: "billing".into(),
    });
    fleet.commit(staging_of("billing"));
    let mut source = environment("shop/staging").name;
    let settings = Settings {
        template: Some(source.clone()),
        limit: 1,
        memory_bytes: 1 << 30,
        ..Default::default()
    };
    for command in [
        PreviewCommand::Enable(settings),
        PreviewCommand::Create("cart".into()),
    ] {
        fleet.commit(Command::Preview(app("shop"), command.into()));
    }
    for name in (1..=10).map(|number| format!("copy{number}")) {
        let origin = Origin {
            environment: Some(source),
            ..Default::default()
        };
        source = environment(&format!("shop/{name}")).name;
        let clone = Box::new(NewClone {
            app: app("shop"),
            name,
            origin,
            scripts: None,
            base_url: String::new(),
        });
        fleet.commit(Command::CloneEnvironment {
            clone,
            options: Default::default(),
        });
    }
    let mut state = fleet.checked.state.clone();
    let [production, staging] = ["billing/prod", "billing/staging"].map(environment);
    state.environments[&staging].previous = Previous::None;
    // As if it had been created below format level 4.
    state.environments[&environment("shop/cart")]
        .settings
        .copied_from
        .clear();
    for caller in ["shop/staging", "shop/cart", "shop/copy1", "shop/copy10"].map(environment) {
        let reached = |allowed: &[_]| {
            allow::implied_environment(&state, &caller, &staging.app, allowed).cloned()
        };
        assert_eq!(
            reached(&[&production, &staging]).as_ref(),
            Some(&staging),
            "{caller}"
        );
        assert_eq!(reached(&[&production]), None, "{caller}");
    }
}

#[test]
fn a_copy_names_those_who_gain_access() {
    for (role, scope, remedy) in [
        (
            Role::Developer,
            "shop",
            Some("fleet env protected staging on -a shop"),
        ),
        (
            Role::Deployer,
            "*",
            Some("fleet env protected staging on -a shop"),
        ),
        (
            Role::Admin,
            "shop/staging",
            Some("fleet access list shop/staging"),
        ),
        (Role::Viewer, "shop", None),
        (Role::Admin, "shop", None),
        (Role::Developer, "shop/prod", None),
    ] {
        let mut fleet = shop();
        let grant = Some(Grant {
            role,
            scope: Scope::parse(scope).unwrap(),
        });
        fleet.commit(
            TeamChange::AddUser {
                name: "bob".into(),
                kind: UserKind::Robot,
                grant,
                token: None,
            }
            .into(),
        );
        let (state, staging) = (&fleet.checked.state, environment("shop/staging"));
        let warning = copies::warning(state, &prod(), &staging);
        assert_eq!(
            warning.as_ref().and_then(|it| it.rsplit(": ").next()),
            remedy,
            "{role} on {scope}"
        );
        assert_eq!(copies::warning(state, &prod(), &prod()), None);
        assert_eq!(copies::warning(state, &staging, &prod()), None);
    }
}

#[test]
fn a_manifest_takes_no_host_from_a_protected_wildcard() {
    let mut fleet = shop();
    let promote = |build: &str| Command::Promote {
        environment: environment("shop/staging"),
        reference: Some(build.into()),
        force: false,
    };
    for build in ["bbbb222", "cccc333"] {
        fleet.build(
            build,
            &[(
                "web",
                count(1, |it| it.domains = vec!["pay.shop.example".into()]),
            )],
        );
    }
    let refusal = fleet
        .checked
        .commit(fleet.now, promote("bbbb222"))
        .unwrap_err();
    assert_eq!(refusal.code, Code::Protected);
    // A host that it had before the protection stays.
    for (is_protected, build) in [(false, "bbbb222"), (true, "cccc333")] {
        fleet.commit(Command::Set(Setting::Protected(prod(), is_protected)));
        fleet.commit(promote(build));
        fleet.settle();
        fleet.advance(60);
    }
}

#[test]
fn an_order_leaves_out_the_hosts_of_its_wildcards() {
    let names = ["*.a.test", "a.test", "www.a.test", "www.b.a.test"]
        .map(String::from)
        .into();
    let order = Order {
        id: 1,
        began: Time(0),
        names,
        placed: None,
    };
    assert_eq!(
        Vec::from_iter(order.identifiers()),
        ["*.a.test", "a.test", "www.b.a.test"]
    );
}

#[test]
fn many_certificates_for_one_registered_domain_cause_a_warning() {
    let mut fleet = shop();
    let mut add = |host: &str| {
        let (before, pattern) = (fleet.checked.state.clone(), Pattern::parse(host).unwrap());
        let action = Action::Forward {
            service: service("web"),
            strip: false,
        };
        let new = NewDomain {
            environment: prod(),
            pattern: pattern.clone(),
            domain: Domain {
                action,
                headers: Default::default(),
                compress: false,
            },
            moves: false,
            orders_certificate: true,
            checked: Default::default(),
        };
        fleet.commit(Command::Domain(DomainChange::Add(new).into()));
        after_adding(&before, &fleet.checked.state, &prod(), &pattern, true).concat()
    };
    let first =
        (1..50).find(|it| add(&format!("c{it}.example.co.uk")).contains("'*.example.co.uk'"));
    assert_eq!(first, Some(40));
    assert!(!add("www.other.co.uk").contains("within a week"));
}

#[test]
fn records_that_visitors_cannot_use_cause_a_warning() {
    let mut state = fleet_model::State::default();
    state.cluster.domain = "example.net".into();
    for (name, expected) in [
        ("www.example.org", false),
        ("*.example.org", false),
        ("*.apps.example.org", true),
        ("*.example.net", true),
    ] {
        assert_eq!(
            limits::proxy_warning(&state, name).is_some(),
            expected,
            "{name}"
        );
    }
    for (address, sockets, expected) in [
        ("2001:db8::1", "0.0.0.0:80", true),
        ("2001:db8::1", "0.0.0.0:80 [::]:80", false),
        ("2606:4700::1", "0.0.0.0:80", false),
        ("192.0.2.1", "0.0.0.0:80", false),
    ] {
        let listeners = Vec::from_iter(sockets.split(' ').map(|it| Listener {
            address: it.into(),
            protocol: Protocol::Tcp,
            purpose: "HTTP".into(),
        }));
        let warning = limits::ipv6_warning(
            "a.test",
            &[address.parse().unwrap()].into(),
            "a",
            &listeners,
        );
        assert_eq!(warning.is_some(), expected, "{address} at {sockets}");
    }
}

#[test]
fn a_pending_status_ends_when_its_commit_gets_no_result() {
    let [old, new] = ["a", "b"].map(|it| CommitId::parse(&it.repeat(40)).unwrap());
    for (status, commit, next, expected) in [
        (Status::Deploying, &old, Status::Removed, true),
        (Status::Deploying, &new, Status::Deploying, true),
        (Status::Deploying, &old, Status::Ready, false),
        (Status::Ready, &old, Status::Removed, false),
    ] {
        let reported = Reported {
            commit: old.clone(),
            status,
            comment: 0,
        };
        assert_eq!(
            reported.stays_pending(commit, next),
            expected,
            "{status:?}, {next:?}"
        );
    }
}
