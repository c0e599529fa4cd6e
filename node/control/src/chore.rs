//! What a leader does by itself when the model says that it is due.

use std::{sync::Arc, time::Duration};

use fleet_model::{State, Time};
use tokio::sync::watch;

use super::Context;

/// Rest after something that could not be done or recorded, before it is tried again.
pub(super) const REST: Duration = Duration::from_secs(5);

/// Longest sleep: clocks are set, and machines sleep.
const LOOK: Duration = Duration::from_secs(20);

/// Does it whenever it is due, while this node leads. `due` says when that is next; `act` does it, on a state that
/// a quorum confirms, and answers how long to rest.
pub(super) async fn keep(
    context: Arc<Context>,
    mut stopped: watch::Receiver<bool>,
    due: impl Fn(&State, Time) -> Option<Time>,
    act: impl AsyncFn(&Context, State, Time) -> Duration,
) {
    let mut leadership = context.consensus.leadership();
    let mut state = context.state.clone();
    loop {
        tokio::select! {
            _ = stopped.changed() => return,
            leads = leadership.wait_for(|leadership| leadership.is_self) => {
                if leads.is_err() { return }
            }
        }
        let now = context.now();
        let next = due(&state.borrow_and_update(), now);
        let pause = match next {
            // A leader that was deposed without knowing does nothing.
            Some(at) if at <= now => match context.read(false).await {
                Ok(state) if due(&state, now).is_some_and(|at| at <= now) => {
                    act(&context, state, now).await
                }
                Ok(_) => Duration::ZERO,
                Err(_) => REST,
            },
            Some(at) => Duration::from_millis(at.since(now).0).min(LOOK),
            None => LOOK,
        };
        tokio::select! {
            _ = stopped.changed() => return,
            changed = state.changed(), if pause > REST => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}
