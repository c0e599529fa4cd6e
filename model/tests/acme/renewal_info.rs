//! Renewal windows that the ACME server suggests.

use std::ops::Range;

use fleet_model::{
    Time,
    command::{AcmeChange, Code},
    time::Millis,
    traffic::certificate::acme::renewal_info::{RenewalWindow, query_interval},
};

use super::fixture::{DAY, Fixture};

/// A certificate for 90 days, issued on day 1,000.
fn issued() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.request("shop", &["shop.test"]);
    fixture.settle();
    fixture.complete("shop", 90);
    fixture
}

fn suggestion(fixture: &Fixture, days: Range<u64>) -> AcmeChange {
    AcmeChange::SetRenewalWindow {
        name: "shop".into(),
        route_version: fixture.checked.state.certificates["shop"].route_version,
        window: RenewalWindow {
            start: Time(days.start * DAY),
            end: Time(days.end * DAY),
        },
        explanation: "https://ca.test/incident".to_owned(),
    }
}

#[test]
fn renewal_follows_the_window_but_is_neither_immediate_nor_after_expiry() {
    let mut fixture = issued();
    for (days, expected) in [
        (1_010..1_012, 1_010 * DAY..=1_012 * DAY),
        (1_070..1_072, 1_070 * DAY..=1_072 * DAY),
        (1..2, 1_000 * DAY + DAY / 24..=1_000 * DAY + DAY / 24),
        (2_000..2_001, 1_080 * DAY..=1_080 * DAY),
    ] {
        fixture.change(suggestion(&fixture, days)).unwrap();
        let due = fixture.next_order_at("shop").0;
        assert!(expected.contains(&due), "{due} is not in {expected:?}");
    }
    assert!(fixture.last_event().ends_with("https://ca.test/incident"));
    let empty = fixture.change(suggestion(&fixture, 5..5));
    assert_eq!(empty.unwrap_err().code, Code::InvalidValue);
}

#[test]
fn a_window_does_not_apply_to_the_next_certificate() {
    let mut fixture = issued();
    let past = suggestion(&fixture, 1..2);
    fixture.change(past.clone()).unwrap();
    fixture.now = Time(1_001 * DAY);
    fixture.settle();
    fixture.complete("shop", 90);
    assert_eq!(fixture.change(past).unwrap_err().code, Code::Stale);
    assert!(fixture.next_order_at("shop") >= Time(1_061 * DAY));
}

#[test]
fn only_unexpired_certificates_are_queried() {
    let queried = |day| {
        let state = issued().checked.state;
        state.needs_renewal_info(Time(day * DAY)).count()
    };
    assert_eq!(queried(1_089), 1);
    assert_eq!(queried(1_090), 0);
}

#[test]
fn queries_follow_retry_after_and_run_at_least_twice_a_day() {
    // The number of consecutive failures, `Retry-After` in seconds (0 if absent), and the expected
    // interval in seconds.
    for (failures, retry_after, expected) in [
        (0, 0, 21_600),
        (0, 1, 60),
        (0, 3_600, 3_600),
        (0, 1_000_000, 43_200),
        (1, 0, 60),
        (1, 300, 300),
        (4, 0, 480),
        (5, 10, 21_600),
    ] {
        let interval = query_interval(failures, Millis::seconds(retry_after));
        assert_eq!(
            interval,
            Millis::seconds(expected),
            "{failures} {retry_after}"
        );
    }
}
