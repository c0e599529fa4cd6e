//! Whitelists of client networks, and request limits. `model/tests/scripts/whitelists.txt` has a
//! full example.

use fleet_model::{
    Command, Outcome, Rejection, Time,
    command::{AccessChange as Change, Code, EnvironmentOptions, LimitChange},
    network::Network,
    route,
    traffic::access::{ALLOW_ALL, Limit, MAX_LIMIT, MAX_RULES, Rate, RequestLimits},
};

use crate::common::{CheckedState, app, environment, registration};

pub fn cluster() -> CheckedState {
    let mut checked = CheckedState::new();
    let init = Command::InitCluster {
        id: "c1".to_owned(),
        name: "demo".to_owned(),
        domain: "shop.test".to_owned(),
    };
    let create = Command::CreateApp {
        name: "shop".to_owned(),
    };
    let staging = Command::CreateEnvironment {
        app: app("shop"),
        name: "staging".to_owned(),
        options: EnvironmentOptions::default(),
    };
    // Register first, because the id of the first node is the index of its log entry.
    let register = Command::RegisterNode(registration(1, Some(1)));
    for command in [register, init, create, staging] {
        checked.commit(Time(0), command).unwrap();
    }
    checked
}

fn change(checked: &mut CheckedState, change: Change) -> Result<Outcome, Rejection> {
    checked.commit(Time(0), Command::Access(Box::new(change)))
}

fn allow(name: &str, network: &str) -> Change {
    Change::Allow {
        name: name.into(),
        network: network.parse().unwrap(),
    }
}

fn choose(key: &str, name: &str) -> Change {
    Change::Choose {
        environment: environment(key),
        name: name.into(),
    }
}

fn allowed(checked: &CheckedState, key: &str) -> Option<Vec<String>> {
    let routes = route::environment(&checked.state, &environment(key)).unwrap();
    let texts = |networks: Vec<Network>| networks.iter().map(ToString::to_string).collect();
    routes.allowed_networks.map(texts)
}

#[test]
fn an_environment_is_created_with_its_whitelist_or_not_at_all() {
    let mut checked = cluster();
    let create = |whitelist: &str| Command::CreateEnvironment {
        app: app("shop"),
        name: "closed".to_owned(),
        options: EnvironmentOptions {
            protected: true,
            whitelist: whitelist.to_owned(),
            ..EnvironmentOptions::default()
        },
    };
    let rejection = checked.commit(Time(0), create("office")).unwrap_err();
    assert_eq!(rejection.code, Code::UnknownWhitelist);
    let key = environment("shop/closed");
    assert!(!checked.state.environments.contains_key(&key));
    let office = Change::Create {
        name: "office".into(),
    };
    change(&mut checked, office).unwrap();
    checked.commit(Time(0), create("office")).unwrap();
    let settings = &checked.state.environments[&key].settings;
    assert_eq!((&*settings.whitelist, settings.protected), ("office", true));
}

#[test]
fn whitelist_names_and_rule_counts_are_validated() {
    let mut checked = cluster();
    for name in ["", "-a", "../etc", "Office", "a b"] {
        let create = Change::Create { name: name.into() };
        assert_eq!(
            change(&mut checked, create).unwrap_err().code,
            Code::InvalidName
        );
    }
    let create = Change::Create {
        name: "office".into(),
    };
    change(&mut checked, create.clone()).unwrap();
    assert_eq!(
        change(&mut checked, create).unwrap_err().code,
        Code::AlreadyExists
    );
    for number in 0..MAX_RULES {
        change(
            &mut checked,
            allow("office", &format!("10.{number}.0.0/16")),
        )
        .unwrap();
    }
    let again = change(&mut checked, allow("office", "10.0.0.0/16")).unwrap_err();
    assert_eq!(again.code, Code::AlreadyExists);
    let one_more = change(&mut checked, allow("office", "192.0.2.7")).unwrap_err();
    assert_eq!(
        (one_more.code, &*one_more.message),
        (Code::LimitReached, "whitelist office has 50 rules")
    );
    let builtin = change(&mut checked, allow(ALLOW_ALL, "192.0.2.7")).unwrap_err();
    assert_eq!(&*builtin.message, "whitelist allow-all is read-only");
    let unknown = change(&mut checked, allow("ofice", "192.0.2.7")).unwrap_err();
    assert_eq!(
        (unknown.code, &*unknown.candidates),
        (Code::UnknownWhitelist, &["office".to_owned()][..])
    );
}

#[test]
fn a_whitelist_change_updates_only_the_routes_of_its_environments() {
    let mut checked = cluster();
    let create = Change::Create {
        name: "office".into(),
    };
    change(&mut checked, create).unwrap();
    assert_eq!(allowed(&checked, "shop/prod"), None);
    change(&mut checked, choose("shop/prod", "office")).unwrap();
    assert_eq!(
        allowed(&checked, "shop/prod"),
        Some(Vec::new()),
        "an empty whitelist denies all clients"
    );
    let before = checked.state.route_changes.clone();
    change(&mut checked, allow("office", "2001:db8::/32")).unwrap();
    change(&mut checked, allow("office", "10.0.0.0/8")).unwrap();
    let expected = ["10.0.0.0/8", "2001:db8::/32"].map(str::to_owned).to_vec();
    assert_eq!(allowed(&checked, "shop/prod"), Some(expected));
    let after = &checked.state.route_changes;
    let (prod, staging) = (environment("shop/prod"), environment("shop/staging"));
    assert!(after[&prod] > before[&prod]);
    assert_eq!(after[&staging], before[&staging]);
    change(&mut checked, choose("shop/prod", ALLOW_ALL)).unwrap();
    assert_eq!(allowed(&checked, "shop/prod"), None);
}

#[test]
fn limits_change_one_by_one_and_have_bounds() {
    let mut checked = cluster();
    let limit = |all: LimitChange, address: LimitChange| Change::Limit {
        environment: environment("shop/prod"),
        all,
        per_address: address,
        max_body_bytes: None,
    };
    let unchanged = LimitChange::default();
    let rate = |per_second, burst| LimitChange {
        rate: Some(Rate { per_second, burst }),
        ..unchanged
    };
    let in_flight = |max| LimitChange {
        in_flight: Some(max),
        ..unchanged
    };
    let limits_of = |checked: &CheckedState| {
        let routes = route::environment(&checked.state, &environment("shop/prod"));
        routes.unwrap().request_limits
    };
    change(&mut checked, limit(in_flight(7), rate(5, 20))).unwrap();
    change(&mut checked, limit(rate(50, 50), unchanged)).unwrap();
    let expected = RequestLimits {
        all: Limit {
            in_flight: Some(7),
            rate: Some(Rate {
                per_second: 50,
                burst: 50,
            }),
        },
        per_address: Limit {
            in_flight: None,
            rate: Some(Rate {
                per_second: 5,
                burst: 20,
            }),
        },
        max_body_bytes: None,
    };
    assert_eq!(limits_of(&checked), expected);
    for bad in [
        in_flight(MAX_LIMIT + 1),
        rate(MAX_LIMIT + 1, 1),
        rate(1, MAX_LIMIT + 1),
        rate(1, 0),
    ] {
        let rejection = change(&mut checked, limit(bad, unchanged)).unwrap_err();
        assert_eq!(rejection.code, Code::InvalidValue, "{bad:?}");
        assert_eq!(limits_of(&checked), expected);
    }
    change(&mut checked, limit(in_flight(0), rate(0, 0))).unwrap();
    change(&mut checked, limit(rate(0, 0), unchanged)).unwrap();
    assert_eq!(limits_of(&checked), RequestLimits::default());
    let events: Vec<_> = checked.state.events.values().rev().take(3).collect();
    assert_eq!(
        events[2].message,
        "requests at most 7 in flight and 50 a second, 50 at once, requests of each address 5 a second, 20 at once"
    );
}

#[test]
fn the_body_size_has_a_separate_limit() {
    let mut checked = cluster();
    let key = environment("shop/prod");
    let limits_of = |checked: &CheckedState| {
        let routes = route::environment(&checked.state, &key);
        routes.unwrap().request_limits.max_body_bytes
    };
    // `None` keeps the limit, and 0 removes it.
    for (body, after) in [(Some(9), Some(9)), (None, Some(9)), (Some(0), None)] {
        let limit = Change::Limit {
            environment: key.clone(),
            all: LimitChange::default(),
            per_address: LimitChange::default(),
            max_body_bytes: body,
        };
        change(&mut checked, limit).unwrap();
        assert_eq!(limits_of(&checked), after, "{body:?}");
    }
    let events: Vec<_> = checked.state.events.values().rev().take(2).collect();
    assert!(
        events[1].message.ends_with(", bodies up to 9 bytes"),
        "{events:?}"
    );
}
