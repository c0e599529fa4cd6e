//! When a step of an ACME order is repeated after a temporary error. A placed order is one that the
//! ACME server has accepted.

use fleet_model::time::Millis;

use super::fixture::Fixture;

#[test]
fn a_placed_order_is_retried_until_its_deadline_and_an_unplaced_one_only_briefly() {
    let mut fixture = Fixture::new();
    fixture.request("shop", &["shop.test"]);
    fixture.settle();
    let placing = fixture.order("shop").unwrap();
    fixture.place("shop");
    let placed = fixture.order("shop").unwrap();
    // The order, its failures, `Retry-After`, the age of the order, and the delay before the retry
    // (`None`: the order fails). Times are in seconds.
    for (order, failures, retry_after, age, expected) in [
        (&placing, 1, 0, 0, Some(1)),
        (&placing, 4, 0, 0, Some(8)),
        (&placing, 5, 0, 0, None),
        (&placing, 1, 60, 0, Some(60)),
        (&placing, 1, 61, 0, None),
        (&placed, 1, 1_800, 0, Some(1_800)),
        (&placed, 100, 0, 3_000, Some(60)),
        (&placed, 1, 600, 3_000, None),
    ] {
        let now = fixture.now.plus(Millis::seconds(age));
        let delay = order.retry_delay(failures, Millis::seconds(retry_after), now);
        assert_eq!(
            delay,
            expected.map(Millis::seconds),
            "{failures} {retry_after} {age}"
        );
    }
}
