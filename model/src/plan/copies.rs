//! Reports builds that wait for replicas of their blobs.

use super::Draft;
use crate::{
    State,
    rules::{copies::required_replicas, report::Reason},
};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    for build in state.running_builds().filter(|it| it.step.is_none()) {
        let reason = Reason::Copies {
            have: build.copies() as u32,
            want: required_replicas(state) as u32,
        };
        draft.wait_in(None, build.created, reason);
    }
}
