//! Gives the commits of pull requests to their previews, and removes the previews that have ended.

use super::Draft;
use crate::{Command, State, command::PreviewCommand, rules::previews};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    for environment in state.unsettled_environments() {
        let key = &environment.key;
        if previews::end(state, environment).is_some_and(|(at, _)| draft.has_come(at)) {
            let expire = PreviewCommand::Expire(key.name.clone()).into();
            draft
                .commands
                .push(Command::Preview(key.app.clone(), expire));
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
