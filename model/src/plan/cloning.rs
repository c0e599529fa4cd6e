//! Moves clones to their next phase.

use super::Draft;
use crate::{Command, State, cloning::transition};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let environments = state.environments.values();
    let due = environments.filter(|environment| transition(state, environment).is_some());
    let commands = due.map(|environment| Command::AdvanceClone(environment.key.clone()));
    draft.commands.extend(commands);
}
