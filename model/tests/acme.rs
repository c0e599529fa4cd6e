//! ACME certificates: when they are ordered and validated, and the backoff after failures.

mod accounts;
mod renewal_info;
mod retries;
mod world;

use std::collections::BTreeSet;

use fleet_model::{
    Command, Time,
    acme::{MAX_CONCURRENT_ORDERS, MAX_RETRY_AFTER, ORDER_TIMEOUT, Progress, RETRY_DELAYS},
    certificate::SELF_SIGNED,
    command::{AcmeChange, CertificateChange, Code, NewManaged},
    ids::NodeId,
    plan::{Observations, plan},
    route,
    time::Millis,
};

use self::world::{CA, DAY, World, issued, wish};
use crate::common::environment;

#[test]
fn the_authority_looks_when_every_live_ingress_has_the_answers() {
    let mut world = World::new();
    world.wish("shop", &["shop.test", "www.shop.test"]);
    world.settle();
    assert_eq!(world.progress("shop"), Progress::Placing);
    world.place("shop");
    let placed = world.order("shop").unwrap().placed.unwrap();
    assert_eq!(placed.route_version, world.checked.state.tls.route_version);
    assert_eq!(world.checked.state.challenge_responses().count(), 2);
    for applied in [
        [0, 0],
        [placed.route_version, placed.route_version - 1],
        [0, placed.route_version],
    ] {
        world.applied = applied;
        world.settle();
        assert_eq!(
            world.progress("shop"),
            Progress::PublishingChallenges,
            "{applied:?}"
        );
        let early = world.issue("shop", 90).unwrap_err();
        assert_eq!(early.code, Code::Stale);
    }
    // A new leader has no reports from ingresses yet, so it waits.
    let fresh = Observations {
        since: world.now,
        ..Observations::default()
    };
    let planned = plan(&world.checked.state, &fresh, world.now);
    assert!(planned.commands.is_empty() && planned.next_wake.is_some());
    world.confirm();
    assert_eq!(world.progress("shop"), Progress::Validating);
    world.issue("shop", 90).unwrap();
    assert_eq!(
        world.last_event(),
        "certificate shop issued: it ends in 90 days"
    );
    assert_eq!(world.checked.state.challenge_responses().count(), 0);
}

#[test]
fn a_silent_ingress_is_not_waited_for() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    world.settle();
    world.place("shop");
    let mut load = world.load();
    let silent = load.ingresses.get_mut(&NodeId(1)).unwrap();
    silent.get_mut(&1).unwrap().applied = world.checked.state.route_version;
    load.ingresses.remove(&NodeId(2));
    for facts in load.ingresses.values_mut().flat_map(|all| all.values_mut()) {
        facts.last_seen = world.now.plus(Millis::seconds(60));
    }
    world.now = world.now.plus(Millis::seconds(60));
    load.workers
        .values_mut()
        .for_each(|heard| *heard = world.now);
    world.checked.settle(&load, world.now);
    assert_eq!(world.progress("shop"), Progress::Validating);
}

#[test]
fn renewal_begins_between_two_thirds_of_life_and_a_24th_later() {
    let mut world = World::new();
    let names: Vec<String> = (0..4).map(|n| format!("shop-{n}")).collect();
    for name in &names {
        world.wish(name, &["shop.test"]);
    }
    world.settle();
    let begin = world.now;
    for name in &names {
        world.fulfil(name, 90);
    }
    let mut seen = BTreeSet::new();
    for name in &names {
        let due = world.due(name);
        let (from, to) = (begin.plus(Millis(60 * DAY)), begin.plus(Millis(64 * DAY)));
        assert!((from..to).contains(&due), "{name}: {due:?}");
        seen.insert(due);
    }
    assert_eq!(seen.len(), names.len(), "they are renewed together");
    // The planner wakes for the first renewal and begins only that one.
    let first = *seen.first().unwrap();
    assert!(world.settle().is_some_and(|wake| wake <= first));
    world.now = Time(first.0 - 1);
    world.settle();
    assert_eq!(world.checked.state.orders().count(), 0);
    world.now = first;
    world.settle();
    let under_way: Vec<_> = world
        .checked
        .state
        .orders()
        .map(|(c, _, _)| c.name.clone())
        .collect();
    assert_eq!(under_way.len(), 1);
    world.fulfil(&under_way[0], 90);
    assert!(
        world
            .last_event()
            .starts_with(&format!("certificate {} renewed", under_way[0]))
    );
}

#[test]
fn failures_are_followed_by_ever_longer_rests() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    let mut rests = Vec::new();
    for _ in 0..8 {
        world.settle();
        let begun = world.now;
        world.fail("shop", None);
        world.settle();
        assert!(world.order("shop").is_none(), "ordered again at once");
        world.now = world.due("shop");
        rests.push(world.now.since(begun).0);
    }
    for (at, rest) in rests.iter().enumerate() {
        let least = RETRY_DELAYS[at.min(RETRY_DELAYS.len() - 1)].0;
        assert!((least..=least * 5 / 4).contains(rest), "{rests:?}");
    }
    // A success resets the failures.
    world.settle();
    world.fulfil("shop", 90);
    let managed = world.checked.state.certificates["shop"]
        .managed
        .clone()
        .unwrap();
    assert_eq!((managed.failures, &*managed.problem), (0, ""));
}

#[test]
fn a_host_that_leads_elsewhere_does_not_take_the_certificate_from_its_neighbours() {
    let mut world = World::new();
    let both = ["shop.test", "www.shop.test"];
    world.wish("shop", &both);
    world.settle();
    world.fulfil("shop", 90);
    let names = |world: &World| world.order("shop").unwrap().names;
    let go_on = |world: &mut World| {
        world.now = world.due("shop");
        world.settle();
    };

    // One host fails validation at the renewal. The failure may be temporary, so the other host is
    // ordered alone only when the certificate is about to expire.
    let ends = world.now.plus(Millis(90 * DAY));
    go_on(&mut world);
    while names(&world).len() == 2 {
        assert!(ends.since(world.now).0 > 10 * DAY);
        world.refuse("shop", &["www.shop.test"], None);
        go_on(&mut world);
    }
    assert!(ends.since(world.now).0 > 9 * DAY);
    assert_eq!(names(&world), ["shop.test".to_owned()].into());
    world.fulfil("shop", 90);
    assert_eq!(
        world.last_event(),
        "certificate shop renewed without www.shop.test: it ends in 90 days"
    );

    // The failed host is retried with backoff.
    let renewed = world.now;
    for _ in 0..2 {
        go_on(&mut world);
        assert!(world.now.since(renewed) >= RETRY_DELAYS[0]);
        assert_eq!(names(&world), both.map(str::to_owned).into());
        world.refuse("shop", &["www.shop.test"], None);
    }
    // The failed host does not block a new one.
    let three = ["new.shop.test", "shop.test", "www.shop.test"];
    let domains = three.map(str::to_owned).into();
    let wider = NewManaged {
        replace: true,
        domains,
        ..wish("shop", &[])
    };
    world.change(AcmeChange::Manage(wider)).unwrap();
    world.settle();
    world.refuse("shop", &["www.shop.test"], None);
    go_on(&mut world);
    assert_eq!(names(&world).len(), 2);
    world.fulfil("shop", 90);
    // A successful validation clears the failures.
    go_on(&mut world);
    world.fulfil("shop", 90);
    let managed = world.checked.state.certificates["shop"].managed.clone();
    let managed = managed.unwrap();
    assert_eq!((managed.failures, managed.refused.len()), (0, 0));
    assert!(world.due("shop").since(world.now) >= Millis(60 * DAY));
}

#[test]
fn what_the_authority_asks_for_is_heeded_but_not_for_ever() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    world.settle();
    let asked = world.now.plus(Millis::seconds(50 * 3_600));
    world.fail("shop", Some(asked));
    assert_eq!(world.due("shop"), asked);
    assert_eq!(
        world.last_event(),
        "certificate shop was not issued: dns: no such host; the next attempt is in 50 h"
    );
    world.now = asked;
    world.settle();
    world.fail("shop", Some(Time(u64::MAX)));
    assert_eq!(world.due("shop"), world.now.plus(MAX_RETRY_AFTER));
}

#[test]
fn asking_anew_forgets_failures_and_keeps_the_content() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    world.settle();
    world.fulfil("shop", 90);
    let refused = world
        .change(AcmeChange::Manage(wish("shop", &[])))
        .unwrap_err();
    assert_eq!(refused.code, Code::AlreadyExists);
    let wider = NewManaged {
        replace: true,
        ..wish("shop", &["shop.test", "www.shop.test"])
    };
    world.change(AcmeChange::Manage(wider.clone())).unwrap();
    assert!(world.checked.state.certificates["shop"].issued.is_some());
    // The new host makes an order due immediately.
    world.settle();
    world.fail("shop", None);
    assert!(world.due("shop") > world.now);
    world.change(AcmeChange::Manage(wider)).unwrap();
    world.settle();
    assert_eq!(world.progress("shop"), Progress::Placing);
}

#[test]
fn what_another_authority_gave_is_replaced_at_once() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    world.settle();
    world.fulfil("shop", 90);
    let from = |directory: &str| {
        AcmeChange::Manage(NewManaged {
            replace: true,
            directory: directory.into(),
            ..wish("shop", &["shop.test"])
        })
    };
    // The same directory causes no new order.
    world.change(from(CA)).unwrap();
    world.settle();
    assert!(world.due("shop") >= world.now.plus(Millis(60 * DAY)));
    // Switch to another directory, with a repeated request.
    let other = "https://other.test/dir";
    world.change(from(other)).unwrap();
    world.change(from(other)).unwrap();
    world.settle();
    world.fulfil("shop", 90);
    world.settle();
    assert!(world.due("shop") >= world.now.plus(Millis(60 * DAY)));
}

#[test]
fn a_certificate_for_other_hosts_is_not_taken() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    world.settle();
    world.place("shop");
    world.confirm();
    let order = world.order("shop").unwrap().id;
    let issued = issued(world.now, 90, &["other.test".to_owned()].into());
    let refused = world.change(AcmeChange::Issue {
        name: "shop".into(),
        order,
        issued,
    });
    assert_eq!(
        refused.unwrap_err().message,
        "the authority gave a certificate that is not for shop.test"
    );
}

#[test]
fn few_orders_are_under_way_at_once_and_none_twice() {
    let mut world = World::new();
    let names: Vec<String> = (0..9).map(|n| format!("shop-{n}")).collect();
    for name in &names {
        world.wish(name, &["shop.test"]);
    }
    let mut begun = Vec::new();
    while begun.len() < names.len() {
        world.settle();
        let orders = world.checked.state.orders();
        let under_way: Vec<_> = orders
            .map(|(c, _, order)| (c.name.clone(), order.id))
            .collect();
        assert!((1..=MAX_CONCURRENT_ORDERS).contains(&under_way.len()));
        let (name, _) = under_way[0].clone();
        let again = world.change(AcmeChange::Begin { name: name.clone() });
        assert_eq!(again.unwrap_err().code, Code::Stale);
        world.fulfil(&name, 90);
        begun.push(name);
    }
    begun.sort();
    assert_eq!(begun.iter().map(|name| &**name).collect::<Vec<_>>(), names);
}

#[test]
fn an_order_that_does_not_end_is_given_up() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    world.settle();
    world.place("shop");
    let ends = world.now.plus(ORDER_TIMEOUT);
    world.now = Time(ends.0 - 1);
    world.settle();
    assert_eq!(world.progress("shop"), Progress::PublishingChallenges);
    world.now = ends;
    world.settle();
    assert!(
        world
            .last_event()
            .contains("did not end the order in an hour")
    );
    assert_eq!(world.checked.state.challenge_responses().count(), 0);
    assert!(world.due("shop") > ends);
}

#[test]
fn wishes_that_no_authority_could_fulfil_are_refused() {
    let mut world = World::new();
    let many: Vec<String> = (0..101).map(|n| format!("h{n}.shop.test")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let with = |change: fn(&mut NewManaged)| {
        let mut new = wish("shop", &["shop.test"]);
        change(&mut new);
        new
    };
    let cases = [
        (wish("shop", &["*.shop.test"]), "*.shop.test is a wildcard"),
        (wish("shop", &["shop"]), "\"shop\" must be a host name"),
        (
            wish("shop", &["-a.test"]),
            "\"-a.test\" must be a host name",
        ),
        (
            wish("shop", &many),
            "a certificate is for at most 100 hosts",
        ),
        (wish(SELF_SIGNED, &[]), "self-signed is the cluster's own"),
        (
            with(|new| new.directory = "http://ca.test".into()),
            "the directory \"http://ca.test\" is no address",
        ),
        (
            with(|new| new.email = Some("ops".to_owned())),
            "\"ops\" is no address of a mailbox",
        ),
        (
            with(|new| new.roots = Some(vec![vec![0; 40_000].into()])),
            "the directory's authorities have 40000 bytes",
        ),
    ];
    for (new, sentence) in cases {
        let refused = world.change(AcmeChange::Manage(new)).unwrap_err();
        assert!(refused.message.starts_with(sentence), "{refused}");
    }
    assert!(world.checked.state.accounts.is_empty());
}

#[test]
fn its_environment_shows_the_clusters_own_until_it_is_there() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    let choose = CertificateChange::Choose {
        environment: environment("shop/prod"),
        name: "shop".into(),
    };
    let choose = Command::Certificate(Box::new(choose));
    world.checked.commit(world.now, choose).unwrap();
    let shown = |world: &World| {
        let routes = route::environment(&world.checked.state, &environment("shop/prod"));
        let routes = routes.unwrap();
        (routes.certificate, routes.redirect)
    };
    assert_eq!(shown(&world), (SELF_SIGNED.to_owned(), false));
    world.settle();
    world.fulfil("shop", 90);
    assert_eq!(shown(&world), ("shop".to_owned(), true));
}

#[test]
fn a_clock_that_was_ahead_delays_neither_renewal_nor_warnings() {
    let mut world = World::new();
    let real = world.now;
    world.now = real.plus(Millis(89 * DAY));
    world.wish("shop", &["shop.test"]);
    world.settle();
    world.place("shop");
    world.confirm();
    let order = world.order("shop").unwrap();
    let issue = AcmeChange::Issue {
        name: "shop".into(),
        order: order.id,
        issued: issued(real, 90, &order.names),
    };
    world.change(issue).unwrap();
    let warn = CertificateChange::Warn {
        name: "shop".into(),
        days: 1,
        assumed: world.checked.state.certificates["shop"].route_version,
    };
    for command in [
        Command::Certificate(Box::new(warn)),
        Command::SetClock { to: real },
    ] {
        world.checked.commit(world.now, command).unwrap();
    }
    assert!((60..64).contains(&(world.due("shop").since(real).0 / DAY)));
    assert_eq!(world.checked.state.certificates["shop"].warned, None);
}
