//! Reports builds that wait for replicas of their blobs.

use super::Draft;
use crate::{
    State,
    rules::{
        copies::required_replicas,
        report::{Reason, Waiting},
    },
};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    for build in state.running_builds().filter(|it| it.step.is_none()) {
        draft.waiting.push(Waiting {
            environment: None,
            release: None,
            since: build.created,
            reason: Reason::Copies {
                have: build.copies() as u32,
                want: required_replicas(state) as u32,
            },
        });
    }
}
