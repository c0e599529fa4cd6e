//! The certificates that fleet orders for generated hosts, and which certificates count as in use.

use fleet_model::{
    Command,
    command::{AcmeChange, CertificateChange, Code, DomainChange, NewDomain, NewManaged},
    plan::Observations,
    route::{self, DomainRoute, address::prefers_https},
    status::{ProblemKind, domains},
    time::Millis,
    traffic::certificate::acme::{Method, WEEK, WEEKLY_LIMIT},
    traffic::domain::{Action, Domain, Pattern},
};

use super::fixture::{DAY, Fixture, request};
use crate::common::{Fleet, count, problem_of, prod, service, web};

const DASHBOARD: &str = "dashboard.apps.example.org";
const HOST: &str = "web.prod.shop.apps.example.org";

impl Fixture {
    /// An upgraded cluster at the latest level with a deployed app.
    fn deployed(mut fleet: Fleet) -> Self {
        let set = DomainChange::SetClusterDomain("apps.example.org".to_owned());
        for change in [set, DomainChange::ForgetClusterDomain(String::new())] {
            fleet.commit(Command::Domain(Box::new(change)));
        }
        Self {
            checked: fleet.checked,
            now: fleet.now,
            applied_route_versions: [0, 0],
        }
    }

    fn with_web() -> Self {
        Self::deployed(Fleet::new(2, &[("web", web())]))
    }

    fn obtain(&mut self, new: NewManaged) {
        let name = new.name.clone();
        self.change(AcmeChange::Manage(new)).unwrap();
        self.settle();
        self.complete(&name, 90);
        self.settle();
    }

    fn commit(&mut self, change: CertificateChange) -> Option<Code> {
        let command = Command::Certificate(Box::new(change));
        self.checked
            .commit(self.now, command)
            .err()
            .map(|it| it.code)
    }

    fn automatic(&self) -> Vec<String> {
        let all = self.checked.state.acme_certificates();
        Vec::from_iter(
            all.filter(|it| it.1.automatic)
                .map(|it| it.0.name.to_string()),
        )
    }

    fn route(&self) -> Option<DomainRoute> {
        let routes = route::environment(&self.checked.state, &prod()).unwrap();
        routes
            .domains
            .into_iter()
            .find(|it| it.pattern.host == HOST)
    }

    /// Returns whether the URL of `web` has HTTPS, and the warnings of a deploy.
    fn url(&self) -> (bool, String) {
        let state = &self.checked.state;
        let (environment, loaded) = (&state.environments[&prod()], state.loaded.values().next());
        let warnings = domains::of_release(state, environment, &loaded.unwrap().manifest);
        (prefers_https(state, environment, HOST), warnings.concat())
    }
}

#[test]
fn a_generated_host_follows_the_dashboard() {
    let mut fixture = Fixture::with_web();
    fixture.request("dashboard", &[DASHBOARD]);
    fixture.settle();
    assert_eq!(fixture.automatic(), [""; 0]);
    assert_eq!(fixture.url(), (false, String::new()));

    fixture.complete("dashboard", 90);
    fixture.settle();
    assert_eq!(fixture.automatic(), [HOST]);
    assert!(matches!(fixture.url(), (true, it) if it.contains("being ordered")));
    assert_eq!(fixture.route(), None);

    fixture.fail(HOST, None);
    assert!(matches!(fixture.url(), (false, it) if it.contains("no such host")));
    fixture.now = fixture.next_order_at(HOST);
    fixture.settle();
    fixture.complete(HOST, 90);
    assert_eq!(fixture.url(), (true, String::new()));
    let route = fixture.route().unwrap();
    assert_eq!((&*route.certificate, route.requires_https), (HOST, true));

    // The clients of a cluster that an older release has created may follow no redirect.
    fixture.checked.state.format_since = fixture.checked.state.index;
    assert!(!fixture.route().unwrap().requires_https);
}

#[test]
fn nothing_is_ordered_without_proof_that_it_can_be_trusted_and_issued() {
    let dashboard = || request("other", &[DASHBOARD]);
    for new in [
        request("other", &["shop.example.org"]),
        request("other", &[DASHBOARD, HOST]),
        NewManaged {
            method: Method::Dns,
            ..dashboard()
        },
        NewManaged {
            directory: "https://staging.ca.test/dir".into(),
            ..dashboard()
        },
    ] {
        let mut fixture = Fixture::with_web();
        fixture.obtain(new.clone());
        assert_eq!(fixture.automatic(), [""; 0], "{new:?}");
    }
}

#[test]
fn only_the_urls_of_services_take_half_of_the_weekly_limit() {
    let names = Vec::from_iter((0..WEEKLY_LIMIT / 2 + 2).map(|it| format!("s{it}")));
    let public = || count(1, |_| {});
    let mut services = Vec::from_iter(names.iter().map(|it| (it.as_str(), public())));
    services[0].1.internal = true;
    services[1].1.domains = ["shop.example.org".to_owned()].into();
    let mut fixture = Fixture::deployed(Fleet::new(2, &services));
    fixture.request("dashboard", &[DASHBOARD]);
    fixture.settle();
    fixture.complete("dashboard", 90);
    let order_all = |fixture: &mut Fixture| {
        while fixture.commit(CertificateChange::UpdateAutomatic).is_none() {}
        fixture.automatic().len()
    };
    // That of the dashboard counts too.
    assert_eq!(order_all(&mut fixture), WEEKLY_LIMIT / 2 - 1);
    assert!(fixture.url().1.contains("weekly limit"));
    fixture.now = fixture.now.plus(WEEK);
    assert_eq!(order_all(&mut fixture), names.len() - 2);
}

#[test]
fn a_certificate_stays_for_as_long_as_its_host_and_for_a_week() {
    let mut fleet = Fleet::new(2, &[("web", web())]);
    let mut fixture = Fixture::deployed(fleet.clone());
    fixture.obtain(request("dashboard", &[DASHBOARD]));
    fixture.complete(HOST, 90);
    let remove = || CertificateChange::Remove { name: HOST.into() };
    assert_eq!(fixture.commit(remove()), Some(Code::InUse));

    let mut plain = Fixture {
        checked: fixture.checked.clone(),
        ..fixture
    };
    let (environment, on) = (prod(), false);
    assert_eq!(
        plain.commit(CertificateChange::Redirect { environment, on }),
        None
    );
    assert_eq!(plain.commit(remove()), None);
    plain.settle();
    assert_eq!(plain.automatic(), [""; 0]);

    fleet.checked = fixture.checked;
    fleet.commit(Command::Deactivate {
        environment: prod(),
    });
    fleet.settle();
    let (environment, reference) = (prod(), "aaaa111".to_owned());
    fleet.commit(Command::Unload {
        environment,
        reference,
    });
    fleet.settle();
    assert!(fleet.checked.state.loaded.is_empty());
    assert!(fleet.checked.state.certificates.contains_key(HOST));
    fleet.now = fleet.now.plus(WEEK);
    fleet.settle();
    assert!(!fleet.checked.state.certificates.contains_key(HOST));
}

#[test]
fn the_expiry_of_every_served_certificate_is_critical() {
    for (host, is_served) in [
        (DASHBOARD, true),
        (HOST, true),
        ("shop.example.org", true),
        ("unused.example.org", false),
    ] {
        let mut fixture = Fixture::with_web();
        let added = NewDomain {
            environment: prod(),
            pattern: Pattern::parse("shop.example.org").unwrap(),
            domain: Domain {
                action: Action::Forward {
                    service: service("web"),
                    strip: false,
                },
                headers: [].into(),
                compress: false,
            },
            moves: false,
            orders_certificate: false,
            checked: [].into(),
        };
        let add = Command::Domain(Box::new(DomainChange::Add(added)));
        fixture.checked.commit(fixture.now, add).unwrap();
        fixture.obtain(request("old", &[host]));
        fixture.now = fixture.now.plus(Millis(91 * DAY));
        fixture.settle();
        fixture.fail("old", None);
        fixture.settle();
        let (state, observations) = (&fixture.checked.state, Observations::default());
        let problem = |kind| problem_of(state, &observations, kind).is_some();
        assert_eq!(
            problem(ProblemKind::CertificateExpired),
            is_served,
            "{host}"
        );
        assert_eq!(
            problem(ProblemKind::CertificateExpiring),
            !is_served,
            "{host}"
        );
    }
}
