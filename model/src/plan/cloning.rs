//! Moves each clone to its next phase when it is ready.

use super::Draft;
use crate::{Command, State, rules::cloning::transition};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let environments = state.unsettled_environments();
    let ready = environments.filter(|environment| transition(state, environment).is_some());
    let commands = ready.map(|environment| Command::AdvanceClone(environment.key.clone()));
    draft.commands.extend(commands);
}
