//! The limits of the variables of a release.

use fleet_model::{
    Command, Time,
    cluster::format::FormatLevel,
    command::{Code, VariableChange},
};

use crate::common::{CheckedState, environment};

/// Ten variables of this size reach the limit.
const TENTH: usize = 50 * 1024;

/// Sets a variable whose name and value have `bytes` together.
fn set(name: &str, bytes: usize) -> VariableChange {
    VariableChange {
        set: [(name.into(), "x".repeat(bytes - name.len()).into())].into(),
        ..VariableChange::default()
    }
}

fn unset(name: &str) -> VariableChange {
    VariableChange {
        unset: [name.into()].into(),
        ..VariableChange::default()
    }
}

fn apply(shop: &mut CheckedState, change: VariableChange) -> Result<(), Code> {
    let environment = environment("shop/prod");
    let result = shop.commit(
        Time(1),
        Command::SetVariables {
            environment,
            change,
        },
    );
    result.map(drop).map_err(|rejection| rejection.code)
}

/// Returns a state in which `shop/prod` has `tenths` variables of size [`TENTH`].
fn shop(tenths: usize) -> CheckedState {
    let mut shop = CheckedState::new();
    // Only fleet 0.1.0 has accepted more than the limit.
    if tenths > 10 {
        shop.state.format = FormatLevel::FIRST;
    }
    let name = "shop".to_owned();
    shop.commit(Time(1), Command::CreateApp { name }).unwrap();
    for number in 0..tenths {
        apply(&mut shop, set(&format!("V{number}"), TENTH)).unwrap();
    }
    shop.state.format = FormatLevel::LATEST;
    shop
}

#[test]
fn the_limit_applies_to_the_resulting_release() {
    let mut shop = shop(10);
    let full = shop.state.environments[&environment("shop/prod")]
        .newest_release
        .clone();
    assert_eq!(apply(&mut shop, set("A", 1)), Err(Code::LimitReached));
    assert_eq!(
        apply(&mut shop, set("V0", TENTH + 1)),
        Err(Code::LimitReached)
    );

    let replace = VariableChange {
        replace: true,
        ..set("A", TENTH)
    };
    assert_eq!(apply(&mut shop, replace), Ok(()));
    let based_on_full = VariableChange {
        base: full.map(|id| id.to_string()),
        ..set("A", 1)
    };
    assert_eq!(apply(&mut shop, based_on_full), Err(Code::LimitReached));
}

#[test]
fn the_limit_is_also_checked_before_the_proposal() {
    let shop = shop(10);
    let checked = set("A", 1).check_size(&shop.state, &environment("shop/prod"));
    assert_eq!(checked.unwrap_err().code, Code::LimitReached);
}

#[test]
fn a_release_above_the_limit_can_shrink_but_not_grow() {
    let mut shop = shop(13);

    assert_eq!(apply(&mut shop, set("V0", TENTH)), Ok(()));
    assert_eq!(apply(&mut shop, unset("V0")), Ok(()));
    assert_eq!(apply(&mut shop, set("A", 1)), Err(Code::LimitReached));
}

#[test]
fn reserved_names_are_skipped_unless_that_deletes_all_variables() {
    assert_eq!(set("PORT", 8).skip_reserved().len(), 1);
    let mut change = set("PORT", 8);
    change.replace = true;
    assert!(change.skip_reserved().is_empty());
    change.replace = false;
    change.set.extend(set("A", 2).set);
    assert_eq!(change.skip_reserved(), [("PORT".into(), "is set by fleet")]);
    assert_eq!(change, set("A", 2));
}
