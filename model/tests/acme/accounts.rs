//! ACME accounts: registration, eviction and the rate limit.

use std::collections::BTreeSet;

use fleet_model::{
    acme::{MAX_ACCOUNTS, ORDERS_PER_WINDOW, WINDOW},
    command::{AcmeChange, AcmeFailed, Code, NewManaged},
};

use super::world::{CA, World, wish};

#[test]
fn accounts_that_nobody_uses_make_room() {
    let mut world = World::new();
    let from = |name: &str, number: usize| {
        AcmeChange::Manage(NewManaged {
            replace: name == "shop",
            directory: format!("https://ca-{number}.test/").into(),
            ..wish(name, &["shop.test"])
        })
    };
    world.wish("shop", &["shop.test"]);
    for number in 0..2 * MAX_ACCOUNTS {
        world.change(from("shop", number)).unwrap();
    }
    // `shop` already uses one account.
    for number in 1..MAX_ACCOUNTS {
        world
            .change(from(&format!("shop-{number}"), number))
            .unwrap();
    }
    let refused = world.change(from("one-more", 0)).unwrap_err();
    assert_eq!(refused.code, Code::LimitReached);
}

#[test]
fn an_account_begins_no_more_orders_than_an_authority_bears() {
    let mut world = World::new();
    let many = ORDERS_PER_WINDOW + 10;
    for number in 0..many {
        world.wish(&format!("shop-{number}"), &["shop.test"]);
    }
    let first = world.now;
    let mut times = Vec::new();
    while times.len() < usize::try_from(many).unwrap() {
        world.settle();
        let state = &world.checked.state;
        let under_way: Vec<_> = state.orders().map(|(c, _, _)| c.name.clone()).collect();
        if under_way.is_empty() {
            let due = state.managed().filter_map(|(c, _)| state.order_due(c));
            world.now = due.min().unwrap();
            continue;
        }
        for name in under_way {
            world.fulfil(&name, 90);
            times.push(world.now);
        }
    }
    let early = times.iter().filter(|at| at.since(first) < WINDOW).count();
    assert_eq!(early, usize::try_from(ORDERS_PER_WINDOW).unwrap());
}

#[test]
fn an_account_that_is_not_known_is_made_anew() {
    let mut world = World::new();
    world.wish("shop", &["shop.test"]);
    let register = |world: &mut World, assumed| {
        world.change(AcmeChange::Register {
            directory: CA.into(),
            sealed: [9].into(),
            assumed,
        })
    };
    let revision = world.checked.state.accounts[CA].revision;
    register(&mut world, revision).unwrap();
    for stale in [revision, 0] {
        assert_eq!(register(&mut world, stale).unwrap_err().code, Code::Stale);
    }
    world.settle();
    let order = world.order("shop").unwrap().id;
    world
        .change(AcmeChange::Fail(AcmeFailed {
            name: "shop".into(),
            order,
            problem: "accountDoesNotExist".to_owned(),
            not_before: None,
            unknown_account: true,
            refused: BTreeSet::new(),
        }))
        .unwrap();
    assert!(world.checked.state.accounts[CA].sealed.is_none());
    register(&mut world, revision).unwrap();
    // A new host keeps the account.
    let mut anew = wish("shop", &["other.test"]);
    anew.replace = true;
    world.change(AcmeChange::Manage(anew.clone())).unwrap();
    assert!(world.checked.state.accounts[CA].sealed.is_some());
    // A new contact address needs a new account. Its orders restart without counting as failed.
    world.wish("other", &["third.test"]);
    world.settle();
    world.place("other");
    let before = world.order("other").unwrap().id;
    anew.email = Some("others@shop.test".to_owned());
    world.change(AcmeChange::Manage(anew)).unwrap();
    assert!(world.checked.state.accounts[CA].sealed.is_none());
    assert_eq!(world.checked.state.challenge_responses().count(), 0);
    world.settle();
    assert!(world.order("other").unwrap().id > before);
}
