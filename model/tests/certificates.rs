//! Ingress certificates: validation, assignment to environments, and expiry warnings.

use std::sync::Arc;

use fleet_model::{
    Command, Outcome, Rejection, Time,
    command::{CertificateChange as Change, Code, NewCertificate},
    plan::Observations,
    route,
    traffic::certificate::{IssuedCertificate, MAX_CHAIN_BYTES, SELF_SIGNED, TICKET_PERIOD},
};

use crate::common::{CheckedState, environment, registration};

const DAY: u64 = 86_400_000;

/// A cluster with an app, at the beginning of day 100.
fn cluster() -> CheckedState {
    let mut checked = CheckedState::new();
    let commands = [
        Command::InitCluster {
            id: "c1".to_owned(),
            name: "demo".to_owned(),
            domain: "shop.test".to_owned(),
        },
        Command::RegisterNode(registration(1, Some(1))),
        Command::CreateApp {
            name: "shop".to_owned(),
        },
    ];
    // Register first, so that node 1 has the index of its log entry as its id, like any later node.
    let [init, register, create] = commands;
    checked.commit(Time(100 * DAY), register).unwrap();
    for command in [init, create] {
        checked.commit(Time(100 * DAY), command).unwrap();
    }
    checked
}

fn change(checked: &mut CheckedState, day: u64, change: Change) -> Result<Outcome, Rejection> {
    checked.commit(Time(day * DAY), Command::Certificate(Box::new(change)))
}

/// Returns a certificate with this validity. The times are in days.
fn issued(begins: u64, expires: u64, chain_expires: Option<u64>) -> IssuedCertificate {
    IssuedCertificate {
        chain: vec![[1, 2, 3].into()],
        sealed_key: [4, 5].into(),
        common_name: "shop".to_owned(),
        organization: String::new(),
        names: vec!["*.prod.shop.shop.test".to_owned()],
        begins: Time(begins * DAY),
        expires: Time(expires * DAY),
        chain_expires: chain_expires.map(|day| Time(day * DAY)),
    }
}

fn new_certificate(name: &str, issued: IssuedCertificate) -> NewCertificate {
    NewCertificate {
        name: name.into(),
        issued,
        replace: false,
        force: false,
    }
}

fn add(name: &str) -> Change {
    Change::Add(new_certificate(name, issued(50, 190, None)))
}

fn choose(name: &str) -> Change {
    Change::Choose {
        environment: environment("shop/prod"),
        name: name.into(),
    }
}

fn certificate_and_redirect(checked: &CheckedState) -> (String, bool) {
    let routes = route::environment(&checked.state, &environment("shop/prod")).unwrap();
    (routes.certificate, routes.redirect)
}

#[test]
fn a_certificate_outside_its_validity_is_rejected_unless_forced() {
    let cases = [
        (
            issued(50, 99, None),
            "the certificate block expired a day ago",
        ),
        (issued(50, 100, None), "the certificate block expired today"),
        (
            issued(103, 190, None),
            "the certificate block becomes valid in 3 days",
        ),
        (
            issued(50, 190, Some(90)),
            "the chain block holds a certificate that expired 10 days ago",
        ),
    ];
    for (issued, message) in cases {
        let mut checked = cluster();
        let mut upload = new_certificate("shop", issued);
        let rejection = change(&mut checked, 100, Change::Add(upload.clone())).unwrap_err();
        assert_eq!(
            (rejection.code, &*rejection.message),
            (Code::InvalidValue, message)
        );
        upload.force = true;
        change(&mut checked, 100, Change::Add(upload)).unwrap();
    }
}

#[test]
fn a_bad_name_an_oversized_chain_or_no_host_is_rejected() {
    let mut checked = cluster();
    let too_long = "a".repeat(64);
    for name in ["", "-a", "../etc", "Shop", "a b", &too_long, SELF_SIGNED] {
        let rejection = change(&mut checked, 100, add(name)).unwrap_err();
        assert_eq!(rejection.code, Code::InvalidName, "{name:?}");
    }
    let mut large = issued(50, 190, None);
    large.chain.push(Arc::from(vec![0; MAX_CHAIN_BYTES]));
    let rejection =
        change(&mut checked, 100, Change::Add(new_certificate("a", large))).unwrap_err();
    assert_eq!(rejection.code, Code::InvalidValue, "{rejection}");
    let mut nameless = issued(50, 190, None);
    nameless.names.clear();
    let rejection = change(
        &mut checked,
        100,
        Change::Add(new_certificate("a", nameless)),
    )
    .unwrap_err();
    assert_eq!(rejection.message, "the certificate block names no host");
}

#[test]
fn a_certificate_is_replaced_only_when_asked_to() {
    let mut checked = cluster();
    change(&mut checked, 100, add("shop")).unwrap();
    let first = checked.state.certificates["shop"].clone();
    let rejection = change(&mut checked, 101, add("shop")).unwrap_err();
    assert_eq!(rejection.code, Code::AlreadyExists);
    let mut again = new_certificate("shop", issued(60, 400, None));
    again.replace = true;
    change(&mut checked, 101, Change::Add(again)).unwrap();
    let second = &checked.state.certificates["shop"];
    assert_eq!(
        (second.created, second.uploaded),
        (first.created, Time(101 * DAY))
    );
    assert!(second.route_version > first.route_version);
    assert_eq!(checked.state.tls.route_version, second.route_version);
}

#[test]
fn choosing_an_uploaded_certificate_enables_the_https_redirect_and_blocks_its_removal() {
    let mut checked = cluster();
    assert_eq!(
        certificate_and_redirect(&checked),
        (SELF_SIGNED.to_owned(), false)
    );
    let unknown = change(&mut checked, 100, choose("shpo")).unwrap_err();
    assert_eq!(unknown.code, Code::UnknownCertificate);
    change(&mut checked, 100, add("shop")).unwrap();
    change(&mut checked, 100, choose("shop")).unwrap();
    assert_eq!(
        certificate_and_redirect(&checked),
        ("shop".to_owned(), true)
    );
    let redirect = |on| Change::Redirect {
        environment: environment("shop/prod"),
        on,
    };
    change(&mut checked, 100, redirect(false)).unwrap();
    assert_eq!(
        certificate_and_redirect(&checked),
        ("shop".to_owned(), false)
    );
    change(&mut checked, 100, redirect(true)).unwrap();
    let used = change(
        &mut checked,
        100,
        Change::Remove {
            name: "shop".into(),
        },
    )
    .unwrap_err();
    assert_eq!(
        (used.code, &*used.message),
        (Code::InUse, "certificate shop serves shop/prod")
    );
    change(&mut checked, 100, choose(SELF_SIGNED)).unwrap();
    assert_eq!(
        certificate_and_redirect(&checked),
        (SELF_SIGNED.to_owned(), false)
    );
    let before = checked.state.tls.route_version;
    change(
        &mut checked,
        100,
        Change::Remove {
            name: "shop".into(),
        },
    )
    .unwrap();
    assert!(
        checked.state.tls.route_version > before,
        "the removal must be sent to the ingresses"
    );
    for name in [SELF_SIGNED, "shop"] {
        assert!(change(&mut checked, 100, Change::Remove { name: name.into() }).is_err());
    }
}

#[test]
fn each_expiry_warning_is_recorded_once() {
    let mut checked = cluster();
    change(&mut checked, 100, add("shop")).unwrap();
    change(&mut checked, 100, choose("shop")).unwrap();
    let mut warnings = Vec::new();
    let mut day = 100;
    while day < 200 {
        let first_event = checked.state.next_event;
        let planned = checked.settle(&Observations::default(), Time(day * DAY));
        let events = checked.state.events.range(first_event..);
        warnings.extend(events.map(|(_, event)| (day, event.message.clone())));
        // Skip to the day for which the planner asks to run again. No warning may be missed that
        // way.
        let wake = planned.next_wake.map_or(200, |at| at.0 / DAY);
        day = wake.max(day + 1);
    }
    let of_certificate = |(day, text): &(u64, String)| {
        text.starts_with("certificate")
            .then(|| (*day, text.clone()))
    };
    let warnings: Vec<_> = warnings.iter().filter_map(of_certificate).collect();
    let expected = [
        (
            160,
            "certificate shop: it expires in 30 days; it serves shop/prod",
        ),
        (
            183,
            "certificate shop: it expires in 7 days; it serves shop/prod",
        ),
        (
            189,
            "certificate shop: it expires in a day; it serves shop/prod",
        ),
        (190, "certificate shop: it has expired; it serves shop/prod"),
    ];
    assert_eq!(warnings, expected.map(|(day, text)| (day, text.to_owned())));
    // New content resets the warnings.
    let mut again = new_certificate("shop", issued(190, 195, None));
    again.replace = true;
    change(&mut checked, 190, Change::Add(again)).unwrap();
    checked.settle(&Observations::default(), Time(190 * DAY));
    assert_eq!(
        checked.state.certificates["shop"].last_warning_days,
        Some(7)
    );
}

#[test]
fn ticket_keys_rotate_and_the_oldest_is_removed() {
    let mut checked = cluster();
    let ticket = |byte: u8, expected_version| Change::Ticket {
        sealed: [byte].into(),
        expected_newest_key_id: expected_version,
    };
    let mut newest = 0;
    for byte in 1..=4 {
        let outcome = change(&mut checked, 100, ticket(byte, newest)).unwrap();
        // A second leader that proposes the same rotation of the TLS ticket key is rejected as
        // stale.
        let late = change(&mut checked, 100, ticket(99, newest)).unwrap_err();
        assert_eq!(late.code, Code::Stale);
        newest = outcome.index;
    }
    let tickets = &checked.state.tls.tickets;
    // The kept keys are the previous, the current and the next one, which is distributed before it
    // is used.
    let bytes: Vec<u8> = tickets.keys.iter().map(|key| key.sealed[0]).collect();
    assert_eq!(
        (bytes.as_slice(), tickets.current().unwrap().sealed[0]),
        (&[2, 3, 4][..], 3)
    );
    assert_eq!(
        tickets.next_rotation_at(),
        Time(100 * DAY).plus(TICKET_PERIOD)
    );
}

#[test]
fn the_self_signed_certificate_must_match_the_domain_and_becomes_due_for_renewal() {
    let mut checked = cluster();
    let due = |checked: &CheckedState, day: u64| checked.state.self_signed_due(Time(day * DAY));
    assert!(due(&checked, 100));
    let self_signed = |domain: &str, expected_version| Change::SelfSigned {
        domain: domain.to_owned(),
        issued: IssuedCertificate {
            names: vec![domain.to_owned(), format!("*.{domain}")],
            ..issued(100, 400, None)
        },
        expected_route_version: expected_version,
    };
    for (domain, expected_version) in [("other.test", 0), ("shop.test", 7)] {
        let stale = change(&mut checked, 100, self_signed(domain, expected_version)).unwrap_err();
        assert_eq!(stale.code, Code::Stale);
    }
    change(&mut checked, 100, self_signed("shop.test", 0)).unwrap();
    assert!(!due(&checked, 299) && due(&checked, 300));
}
