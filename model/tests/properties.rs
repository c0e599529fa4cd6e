//! Random sequences of moves: user commands, current and stale plans of the leader's scheduler,
//! worker reports, node failures and retries. [`crate::common::CheckedState`] checks the invariants
//! after every command.

mod access;
mod certificates;
mod extreme_values;
mod moves;
mod recovery;
mod rolling;

use proptest::prelude::*;

use self::moves::Run;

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
            run.execute(next_move);
        }
        run.checked.replay();
    }
}
