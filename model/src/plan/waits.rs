//! Reports what a rollout is waiting for.

use super::{Draft, ingress::Ingresses};
use crate::{
    report::{Reason, Waiting},
    rollout::Rollout,
};

/// Whether every live ingress has confirmed `route_version`. If not, reports the missing ones.
pub(super) fn confirmed(
    rollout: &Rollout,
    route_version: u64,
    ingresses: &Ingresses<'_>,
    draft: &mut Draft,
) -> bool {
    let nodes = ingresses.unconfirmed(route_version);
    if nodes.is_empty() {
        return true;
    }
    if let Some(at) = ingresses.next_change() {
        draft.wake(at);
    }
    wait(
        rollout,
        Reason::Unconfirmed {
            route_version,
            nodes,
        },
        draft,
    );
    false
}

pub(super) fn wait(rollout: &Rollout, reason: Reason, draft: &mut Draft) {
    draft.waiting.push(Waiting {
        environment: Some(rollout.environment.clone()),
        release: rollout.incoming.clone(),
        since: rollout.since,
        reason,
    });
}
