//! Random sequences of moves: user commands, current and stale plans of the leader's scheduler,
//! worker reports, node failures and retries. [`crate::common::CheckedState`] checks the invariants
//! after every command.

mod access;
mod certificates;
mod extreme_values;
mod moves;
mod recovery;
mod rolling;

use fleet_model::{Command, app::autoscaling::Limits};
use proptest::prelude::*;

use self::moves::Run;

#[test]
fn a_failed_activation_keeps_limits_that_were_set_meanwhile() {
    let mut checked = Run::new().checked;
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
    ) {
        let mut run = Run::new();
        for next_move in moves {
            run.execute(next_move);
        }
        run.checked.replay();
    }
}
