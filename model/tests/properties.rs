//! Random sequences of moves: user commands, current and stale plans of the leader's scheduler,
//! worker reports, node failures and retries. [`crate::common::CheckedState`] checks the invariants
//! after every command.

mod access;
mod certificates;
mod extreme_values;
mod moves;
mod recovery;
mod rolling;

use fleet_model::{
    Command, State,
    app::{autoscaling::Limits, rollout::Phase},
    cluster::format::FormatLevel,
};
use proptest::prelude::*;

use self::moves::{Move, Run};

/// Below format level 3, a failed activation restores counts that newer limits exclude. A replay
/// of those logs must keep doing that.
fn meets_released_fault(state: &State, next: &Move) -> bool {
    state.format < FormatLevel::V3
        && matches!(
            next,
            Move::Command(Command::SetLimits { .. })
                | Move::CommandWithId(_, Command::SetLimits { .. })
        )
        && state.rollouts.values().any(|it| it.phase == Phase::Warming)
}

#[test]
fn a_failed_activation_keeps_limits_that_were_set_meanwhile() {
    let mut checked = Run::new().checked;
    checked.raise_format_level(checked.state.now);
    let (key, name) = (crate::common::prod, || "037205f".to_owned());
    for command in [
        Command::Load {
            environment: key(),
            reference: name(),
        },
        Command::Activate {
            environment: key(),
            reference: name(),
            now: false,
        },
        Command::SetLimits {
            environment: key(),
            limits: Limits { min: 3, max: 3 },
        },
        Command::CancelRollout { environment: key() },
    ] {
        checked.commit(checked.state.now, command).unwrap();
    }
    assert!(
        checked
            .state
            .loaded_in(&key())
            .all(|(_, it)| it.desired.values().any(|count| *count == 3))
    );
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 4_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_order_of_commands_breaks_an_invariant(
        moves in proptest::collection::vec(moves::any_move(), 1..80),
        // The number of the move before which the state is upgraded to the latest data format.
        upgrade in proptest::option::weighted(0.7, 0..10_usize),
    ) {
        let mut run = Run::new();
        for (number, next_move) in moves.into_iter().enumerate() {
            if upgrade == Some(number) {
                run.checked.raise_format_level(run.checked.state.now);
            }
            if !meets_released_fault(&run.checked.state, &next_move) {
                run.execute(next_move);
            }
        }
        run.checked.replay();
    }
}
