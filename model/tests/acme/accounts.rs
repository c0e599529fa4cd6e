//! ACME accounts: registration, eviction and the rate limit.

use std::collections::BTreeSet;

use fleet_model::{
    command::{AcmeChange, AcmeFailed, Code, NewManaged},
    traffic::certificate::acme::{MAX_ACCOUNTS, ORDERS_PER_WINDOW, WINDOW},
};

use super::fixture::{CA, Fixture, request};

#[test]
fn at_the_limit_only_unused_accounts_are_evicted() {
    let mut fixture = Fixture::new();
    let manage = |name: &str, number: usize| {
        AcmeChange::Manage(NewManaged {
            replace: name == "shop",
            directory: format!("https://ca-{number}.test/").into(),
            ..request(name, &["shop.test"])
        })
    };
    fixture.request("shop", &["shop.test"]);
    for number in 0..2 * MAX_ACCOUNTS {
        fixture.change(manage("shop", number)).unwrap();
    }
    // `shop` already uses one account.
    for number in 1..MAX_ACCOUNTS {
        fixture
            .change(manage(&format!("shop-{number}"), number))
            .unwrap();
    }
    let refused = fixture.change(manage("one-more", 0)).unwrap_err();
    assert_eq!(refused.code, Code::LimitReached);
}

#[test]
fn an_account_respects_the_rate_limit_for_orders() {
    let mut fixture = Fixture::new();
    let order_count = ORDERS_PER_WINDOW + 10;
    for number in 0..order_count {
        fixture.request(&format!("shop-{number}"), &["shop.test"]);
    }
    let first = fixture.now;
    let mut times = Vec::new();
    while times.len() < usize::try_from(order_count).unwrap() {
        fixture.settle();
        let state = &fixture.checked.state;
        let in_progress: Vec<_> = state.orders().map(|(c, _, _)| c.name.clone()).collect();
        if in_progress.is_empty() {
            let due = state
                .acme_certificates()
                .filter_map(|(c, _)| state.order_due(c));
            fixture.now = due.min().unwrap();
            continue;
        }
        for name in in_progress {
            fixture.complete(&name, 90);
            times.push(fixture.now);
        }
    }
    let orders_in_first_window = times.iter().filter(|at| at.since(first) < WINDOW).count();
    assert_eq!(
        orders_in_first_window,
        usize::try_from(ORDERS_PER_WINDOW).unwrap()
    );
}

#[test]
fn credentials_are_dropped_if_the_ca_does_not_know_them_or_the_email_changes() {
    let mut fixture = Fixture::new();
    fixture.request("shop", &["shop.test"]);
    let register = |fixture: &mut Fixture, expected_revision| {
        fixture.change(AcmeChange::Register {
            directory: CA.into(),
            sealed: [9].into(),
            expected_revision,
        })
    };
    let revision = fixture.checked.state.acme_accounts[CA].revision;
    register(&mut fixture, revision).unwrap();
    for stale in [revision, 0] {
        assert_eq!(register(&mut fixture, stale).unwrap_err().code, Code::Stale);
    }
    fixture.settle();
    let order = fixture.order("shop").unwrap().id;
    fixture
        .change(AcmeChange::Fail(AcmeFailed {
            name: "shop".into(),
            order,
            problem: "accountDoesNotExist".to_owned(),
            not_before: None,
            unknown_account: true,
            failed_hosts: BTreeSet::new(),
        }))
        .unwrap();
    assert!(
        fixture.checked.state.acme_accounts[CA]
            .sealed_credentials
            .is_none()
    );
    register(&mut fixture, revision).unwrap();
    // Changing the certificate's host names keeps the account.
    let mut changed = request("shop", &["other.test"]);
    changed.replace = true;
    fixture.change(AcmeChange::Manage(changed.clone())).unwrap();
    assert!(
        fixture.checked.state.acme_accounts[CA]
            .sealed_credentials
            .is_some()
    );
    // A new contact address needs a new account. The orders of the old account restart.
    fixture.request("other", &["third.test"]);
    fixture.settle();
    fixture.place("other");
    let before = fixture.order("other").unwrap().id;
    changed.email = Some("others@shop.test".to_owned());
    fixture.change(AcmeChange::Manage(changed)).unwrap();
    assert!(
        fixture.checked.state.acme_accounts[CA]
            .sealed_credentials
            .is_none()
    );
    assert_eq!(fixture.checked.state.challenge_responses().count(), 0);
    fixture.settle();
    assert!(fixture.order("other").unwrap().id > before);
}
