//! Commands that overlap with an activation, and the hints in their rejections.

use fleet_model::{
    Command,
    app::rollout::Phase,
    command::Code,
    status::goal::{Goal, Progress},
};

use crate::common::{Fleet, app, prod, web};

/// `aaaa111` is active, and `bbbb222` is loading and waits to be activated. The goal is what
/// `activate --wait` would wait for.
fn activating() -> (Fleet, Goal) {
    let mut fleet = Fleet::new(2, &[("web", web())]);
    fleet.load("bbbb222", &[("web", web())]);
    fleet.activate("bbbb222").unwrap();
    fleet.plan();
    assert_eq!(
        (fleet.active(), fleet.phase()),
        ("aaaa111", &Phase::Warming)
    );
    let rollout = &fleet.checked.state.rollouts[&prod()];
    let goal = Goal::RolloutComplete(prod(), rollout.id, rollout.incoming.clone());
    (fleet, goal)
}

fn failure_reason(fleet: &Fleet, goal: &Goal) -> String {
    match goal.progress(&fleet.checked.state, &[]) {
        Progress::Failed(reason) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_release_that_is_loading_is_activated_when_it_is_ready() {
    let (mut fleet, goal) = activating();
    let rollouts = fleet.checked.state.rollouts.clone();
    fleet.commit(Command::Load {
        environment: prod(),
        reference: "bbbb222".to_owned(),
    });
    fleet.activate("bbbb222").unwrap();
    assert_eq!(
        fleet.checked.state.rollouts, rollouts,
        "a repeated load and activation join the rollout in progress"
    );
    fleet.settle();
    assert_eq!(fleet.active(), "bbbb222");
    let progress = goal.progress(&fleet.checked.state, &[]);
    assert!(matches!(progress, Progress::Reached(_)), "{progress:?}");
}

#[test]
fn the_activation_fails_if_the_release_fails_to_load() {
    let (mut fleet, goal) = activating();
    fleet.fail_to_start();
    assert_eq!(fleet.active(), "aaaa111");
    assert!(failure_reason(&fleet, &goal).contains("web failed 3 times in a row"));
}

#[test]
fn activating_the_active_release_stops_the_other_activation() {
    let (mut fleet, goal) = activating();
    fleet.activate("aaaa111").unwrap();
    fleet.settle();
    assert_eq!(fleet.active(), "aaaa111");
    assert!(failure_reason(&fleet, &goal).contains("replaced by the activation of"));
    fleet.load("cccc333", &[("web", web())]);
    fleet.activate("cccc333").unwrap();
    assert!(failure_reason(&fleet, &goal).contains("(bbbb222) is not active"));
}

#[test]
fn during_an_activation_the_outgoing_release_can_be_activated_but_not_a_third() {
    let (mut fleet, _) = activating();
    fleet.load("cccc333", &[("web", web())]);
    assert_eq!(
        fleet.activate("cccc333").unwrap_err().code,
        Code::RolloutInProgress
    );
    fleet.settle();
    for name in ["aaaa111", "bbbb222", "aaaa111"] {
        fleet.activate(name).unwrap();
        assert!(matches!(fleet.phase(), Phase::Switching { .. }));
        assert_eq!(fleet.active(), name);
    }
}

#[test]
fn a_running_app_can_be_deleted_once_its_activation_is_cancelled() {
    let (mut fleet, _) = activating();
    let delete = || Command::DeleteApp { app: app("shop") };
    let busy = fleet.checked.commit(fleet.now, delete()).unwrap_err();
    assert!(
        busy.hint
            .unwrap()
            .contains("fleet apps cancel -e prod -a shop")
    );
    fleet.commit(Command::CancelRollout {
        environment: prod(),
    });
    fleet.settle();
    fleet.commit(delete());
    let name = "shop".to_owned();
    let again = fleet.checked.commit(fleet.now, Command::CreateApp { name });
    assert_eq!(again.unwrap_err().code, Code::Destroying);
    fleet.advance(60);
    let state = &fleet.checked.state;
    assert!(state.apps.is_empty() && state.frontends.is_empty() && state.builds.is_empty());
}

#[test]
fn destroying_the_active_build_or_its_environment_is_rejected_with_a_hint() {
    let mut fleet = Fleet::new(1, &[("web", web())]);
    let destroy = Command::DestroyBuild {
        app: app("shop"),
        reference: "aaaa111".to_owned(),
    };
    let mut hint = |command| {
        fleet
            .checked
            .commit(fleet.now, command)
            .unwrap_err()
            .hint
            .unwrap()
    };
    assert_eq!(
        hint(destroy),
        "deploy or activate another release first: fleet deploy -e prod -a shop"
    );
    assert_eq!(
        hint(Command::DestroyEnvironment {
            environment: prod()
        }),
        "delete the whole app: fleet apps delete shop"
    );
}
