//! Loads the data of a cluster that was restored from a bucket, as soon as a worker can take it.

use std::collections::BTreeSet;

use super::{Draft, transfers::MAX_CONCURRENT};
use crate::{
    Command, State, Time,
    cluster::node::{Lease, Role},
    data::{pending::PendingData, resource::Resource},
    placement::Placer,
    process::{assignment::VOLUMES_CAPABILITY, replication::Member},
    rules::{
        pending_data::{self, Step},
        report::Reason,
    },
};

pub(super) fn plan(state: &State, draft: &mut Draft) {
    let all = &state.cluster.pending_data;
    let running = all.values().filter(|data| data.restore.is_some()).count();
    let mut loading = BTreeSet::new();
    for (volume, pending) in all {
        let is_due = match pending_data::next_step(state, *volume) {
            Some(Step::Load(_)) => {
                running + loading.len() < MAX_CONCURRENT
                    && obstacle(state, pending, draft.now).is_none()
                    && loading.insert(&pending.environment)
            }
            step => step.is_some(),
        };
        if is_due {
            draft.commands.push(Command::AdvancePendingData(*volume));
        }
    }
}

/// Returns why no worker can load the data now. A restore that began anyway would use up an attempt.
pub(crate) fn obstacle(state: &State, pending: &PendingData, now: Time) -> Option<String> {
    let mut workers = state.nodes_with(Role::Worker);
    if !workers.any(|node| node.lease == Lease::Ready && node.supports(VOLUMES_CAPABILITY)) {
        return Some("no worker can store volumes".to_owned());
    }
    let resource = state.source_resource(&pending.environment, &pending.source)?;
    let build = state.builds.get(&resource.definition.build);
    if let Some(build) = build.filter(|b| b.copies() == 0 && resource.definition.image.is_some()) {
        return Some(format!("its image is lost with build {}", build.name));
    }
    let without_data = Resource {
        primary: Default::default(),
        ..resource.clone()
    };
    let refusals = Placer::of(state, now)
        .place_instance(&without_data, Member::Primary)
        .err()?;
    let resource = without_data.key.name;
    Some(Reason::NoNodeForResource { resource, refusals }.to_string())
}
