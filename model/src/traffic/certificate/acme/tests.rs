use super::*;
use crate::traffic::certificate::IssuedCertificate;

const DAY: u64 = 86_400_000;

fn issued(begins: u64, ends: u64) -> IssuedCertificate {
    IssuedCertificate {
        chain: vec![[1].into()],
        sealed_key: [2].into(),
        common_name: String::new(),
        organization: String::new(),
        names: Vec::new(),
        begins: Time(begins),
        expires: Time(ends),
        chain_expires: None,
    }
}

#[test]
fn renewals_are_spread_within_the_jitter_range() {
    let quarter_days: BTreeSet<u64> = (0..200)
        .map(|number| {
            let at = renewal(&format!("shop-{number}"), &issued(0, 90 * DAY), Time(0)).0;
            assert!((60 * DAY..64 * DAY).contains(&at), "{number}: {at}");
            at / (DAY / 4)
        })
        .collect();
    // The jitter spans 3.75 days, or 15 quarter days, and each of them is used.
    assert_eq!(quarter_days.len(), 15);
    let again = renewal("shop", &issued(0, 90 * DAY), Time(0));
    assert_eq!(again, renewal("shop", &issued(0, 90 * DAY), Time(0)));
}

#[test]
fn renewal_handles_empty_and_extreme_lifetimes() {
    for (begins, ends) in [
        (0, 0),
        (5, 5),
        (9, 3),
        (0, 23),
        (0, u64::MAX),
        (u64::MAX, 0),
    ] {
        let at = renewal("shop", &issued(begins, ends), Time(begins));
        assert!(at >= Time(begins), "{begins} {ends}");
    }
}

#[test]
fn a_certificate_stored_late_in_its_life_is_renewed_after_half_of_its_remaining_time() {
    let late = renewal("shop", &issued(0, 90 * DAY), Time(80 * DAY));
    assert_eq!(late, Time(85 * DAY));
    let after_expiry = renewal("shop", &issued(0, 90 * DAY), Time(99 * DAY));
    assert_eq!(after_expiry, Time(99 * DAY));
}

#[test]
fn retry_delays_increase_up_to_the_maximum() {
    let delay = |failures| AcmeState::retry_at("shop", failures, Time(0)).0;
    let delays: Vec<u64> = (1..=8).map(delay).collect();
    assert!(delays.is_sorted(), "{delays:?}");
    for (delay, expected) in delays.iter().zip(RETRY_DELAYS) {
        assert!(
            (expected.0..=expected.0 * 5 / 4).contains(delay),
            "{delays:?}"
        );
    }
    assert_eq!(delays[5], delays[7]);
    assert_eq!(delay(u32::MAX), delays[7]);
    assert!(
        delays[0] + delays[1] + delays[2]
            >= RETRY_DELAYS[0].0 + RETRY_DELAYS[1].0 + RETRY_DELAYS[2].0
    );
    // Let's Encrypt allows five failed validations per hour, so the fifth attempt must come more
    // than an hour after the first.
    assert!(delays[..3].iter().sum::<u64>() + delays[3] > 3_600_000);
}

#[test]
fn at_the_name_limit_a_new_host_does_not_displace_a_covered_one() {
    let names: BTreeSet<String> = (0..MAX_NAMES).map(|n| format!("m{n}.test")).collect();
    let issued = IssuedCertificate {
        names: names.iter().cloned().collect(),
        ..issued(0, 90)
    };
    let new_hosts = ["a.test".to_owned(), "z.test".to_owned()];
    let all = || names.iter().chain(&new_hosts).collect();
    assert_eq!(names_that_fit(all(), Some(&issued)), names);
    let first = names_that_fit(all(), None);
    assert!(first.len() == MAX_NAMES && first.contains("a.test"));
}
