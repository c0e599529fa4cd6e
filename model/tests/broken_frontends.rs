//! What fails beside working frontends is replaced. What fails everywhere stays routed and running.

use std::collections::BTreeSet;

use fleet_model::{Command, command::Setting, ids::FrontendId, route};

use crate::common::{Fleet, count, prod};

fn three() -> (Fleet, Vec<FrontendId>) {
    let fleet = Fleet::new(3, &[("web", count(3, |_| {}))]);
    let ids = Vec::from_iter(routed(&fleet));
    (fleet, ids)
}

fn routed(fleet: &Fleet) -> BTreeSet<FrontendId> {
    let routes = route::environment(&fleet.checked.state, &prod()).unwrap();
    routes
        .backends
        .values()
        .flat_map(|it| it.keys().copied())
        .collect()
}

/// Returns how many of the frontends are gone after some seconds.
fn replaced_after(seconds: u64, fleet: &mut Fleet, ids: &[FrontendId]) -> usize {
    fleet.advance(seconds);
    ids.iter()
        .filter(|it| !fleet.checked.state.frontends.contains_key(*it))
        .count()
}

#[test]
fn unhealthy_frontends_are_replaced_one_at_a_time() {
    let (mut fleet, ids) = three();
    fleet.unhealthy.extend(&ids[..2]);
    assert_eq!(replaced_after(25, &mut fleet, &ids), 0);
    assert_eq!(routed(&fleet), [ids[2]].into());
    assert_eq!(replaced_after(55, &mut fleet, &ids), 1);
    assert_eq!(replaced_after(30, &mut fleet, &ids), 2);
    assert_eq!(fleet.healthy("web").len(), 3);
}

#[test]
fn a_check_that_fails_everywhere_changes_nothing() {
    let (mut fleet, ids) = three();
    fleet.unhealthy.extend(&ids);
    assert_eq!(replaced_after(300, &mut fleet, &ids), 0);
    assert_eq!(routed(&fleet).len(), 3);
    fleet.unhealthy.remove(&ids[0]);
    assert_eq!(
        replaced_after(25, &mut fleet, &ids),
        0,
        "the others get time to recover too"
    );
    assert_eq!(routed(&fleet), [ids[0]].into());
}

#[test]
fn a_frontend_whose_requests_fail_is_replaced_unless_all_do_or_a_user_has_declined() {
    for (failing, declines, replaced) in [(1, false, 1), (3, false, 0), (1, true, 0)] {
        let (mut fleet, ids) = three();
        if declines {
            fleet.commit(Command::Set(Setting::Recycling(prod(), false)));
        }
        fleet.failing.extend(&ids[..failing]);
        assert_eq!(replaced_after(30, &mut fleet, &ids), replaced);
        assert_eq!(fleet.healthy("web").len(), 3);
    }
}

#[test]
fn a_frontend_that_hangs_twice_is_withdrawn_even_while_another_is_replaced() {
    for (witnesses, keeps_failing, stays) in [(1, false, true), (1, true, false), (2, false, false)]
    {
        let (mut fleet, ids) = three();
        fleet.slow_stops = true;
        fleet.failing.insert(ids[0]);
        assert_eq!(replaced_after(10, &mut fleet, &ids), 0, "it is stopping");
        assert!(!routed(&fleet).contains(&ids[0]));
        fleet.failing.extend(keeps_failing.then_some(ids[1]));
        fleet.hung = Some((ids[1], witnesses));
        fleet.advance(1);
        assert_eq!(routed(&fleet).contains(&ids[1]), stays);
    }
}
