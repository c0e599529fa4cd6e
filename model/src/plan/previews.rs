//! Gives the commits of pull requests to their previews, and removes the previews that have ended.

use super::Draft;
use crate::{Command, State, command::PreviewCommand, rules::previews};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    for environment in state.unsettled_environments() {
        let key = &environment.key;
        match previews::end(state, environment) {
            Some((at, _)) if at <= draft.now => draft.commands.push(Command::Preview(
                key.app.clone(),
                PreviewCommand::Expire(key.name.clone()).into(),
            )),
            Some((at, _)) => draft.wake(at),
            None => {}
        }
    }
    for app in state.apps_with_previews() {
        let name = &app.name;
        // Newest first, and one at a time, because each can take the last free place.
        let mut pulls = app.previews.iter().flat_map(|it| it.pulls.iter().rev());
        let next = pulls.find(|(number, pull)| previews::can_start(state, name, **number, pull));
        draft.commands.extend(next.map(|(number, _)| {
            Command::Preview(name.clone(), PreviewCommand::Start(*number).into())
        }));
    }
}
