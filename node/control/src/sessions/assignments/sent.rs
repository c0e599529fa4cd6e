//! Tracks what was sent to a worker, so that an assignment is sent again only when it changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use fleet_local::compat;
use fleet_model::{
    State,
    ids::{FrontendId, NodeId},
    process::{assignment::Assignment, frontend::LONG_GRACE, rank::Priority, replication::Duty},
    route::link::{self, Connections, LinkGroup},
    rules::allow::Export,
    state::dependencies::Dependencies,
};
use fleet_proto::internal::{AssignmentDelta, FullAssignments, worker_order::Order};
use fleet_wire::Wire as _;

use super::{Instruction, assignment};
use crate::context::dispatch::Version;

/// `None` before the first message.
#[derive(Debug, Default)]
pub(crate) struct SentAssignments(Option<BTreeMap<FrontendId, Changeable>>);

/// The parts of an assignment that change while its process runs.
#[derive(Debug, PartialEq, Eq)]
struct Changeable {
    instruction: Instruction,
    has_fixed_count: bool,
    has_long_grace: bool,
    is_fenced: bool,
    priority: Priority,
    duty: Option<Duty>,
    connections: Arc<Connections>,
}

impl SentAssignments {
    /// Returns the order for those of the `outdated` processes that have changed. The first call must
    /// name all processes of the node, because its order is a complete list.
    pub(crate) fn update(
        &mut self,
        version: &Version,
        node: NodeId,
        outdated: BTreeSet<FrontendId>,
    ) -> Option<Order> {
        let (is_first, sent) = (self.0.is_none(), self.0.get_or_insert_default());
        let (mut delta, mut groups) = (AssignmentDelta::default(), BTreeMap::new());
        for id in outdated {
            match Changeable::of(version, node, id, &mut groups) {
                None => delta.removals.extend(sent.remove(&id).map(|_| id.0)),
                Some(current) if sent.get(&id) == Some(&current) => {}
                Some(current) => {
                    delta.upserts.extend(
                        assignment(version, id).map(|it| current.complete(it).encode().into()),
                    );
                    sent.insert(id, current);
                }
            }
        }
        match is_first {
            true => Some(Order::Full(FullAssignments {
                assignments: delta.upserts,
            })),
            false => (delta != AssignmentDelta::default()).then_some(Order::Delta(delta)),
        }
    }
}

impl Changeable {
    /// Returns `None` unless the process is assigned to `node`. `groups` caches the connections.
    fn of(
        Version { state, exports, .. }: &Version,
        node: NodeId,
        id: FrontendId,
        groups: &mut BTreeMap<LinkGroup, Arc<Connections>>,
    ) -> Option<Self> {
        let priority = state.priority(id)?;
        if let Some((resource, process)) = state.resource_process(id) {
            let duty = resource.duty(process);
            let destinations = Vec::from_iter(duty.map(|it| link::upstream(resource, it.member)));
            return (process.node == node).then(|| Self {
                instruction: Instruction::for_resource(process),
                has_fixed_count: true,
                has_long_grace: false,
                is_fenced: state.is_fenced(id),
                priority,
                duty,
                connections: Arc::new(Connections {
                    destinations,
                    ..Connections::default()
                }),
            });
        }
        let group = link_group(state, id).filter(|it| it.node == node)?;
        Some(Self {
            instruction: match state.frontends.get(&id) {
                Some(frontend) => Instruction::for_frontend(frontend),
                None => Instruction::for_job(state.jobs.get(id).filter(|it| it.end.is_none())?),
            },
            has_fixed_count: group.are_jobs || !state.is_autoscaled(&group.release, &group.service),
            has_long_grace: state.frontends.get(&id).is_some_and(|it| it.has_long_grace),
            is_fenced: state.is_fenced(id),
            priority,
            duty: None,
            connections: groups
                .entry(group)
                .or_insert_with_key(|group| {
                    connections(state, exports, group, id)
                        .unwrap_or_default()
                        .into()
                })
                .clone(),
        })
    }

    fn complete(&self, rest: Assignment) -> Assignment {
        Assignment {
            destinations: self.connections.destinations.clone(),
            aliases: self.connections.aliases.clone(),
            private: compat::PRIVATE,
            duty: self.duty,
            limits: rest.limits.with_priority(self.priority),
            is_fenced: self.is_fenced,
            has_fixed_count: self.has_fixed_count,
            long_grace: match self.has_long_grace {
                true => LONG_GRACE.into(),
                false => Duration::ZERO,
            },
            ..rest
        }
    }
}

fn link_group(state: &State, id: FrontendId) -> Option<LinkGroup> {
    Some(match state.frontends.get(&id) {
        Some(frontend) => LinkGroup {
            release: frontend.loaded.clone(),
            service: frontend.service.clone(),
            node: frontend.node,
            are_jobs: false,
        },
        None => {
            let job = state.jobs.get(id)?;
            LinkGroup {
                release: job.release_key(),
                service: job.spec.service.clone(),
                node: job.node?,
                are_jobs: true,
            }
        }
    })
}

/// Returns the connections of `group`, to which the frontend or job `id` belongs.
fn connections(
    state: &State,
    exports: &[Export],
    group: &LinkGroup,
    id: FrontendId,
) -> Option<Connections> {
    let (build, manifest, variables) = match state.loaded.get(&group.release) {
        Some(loaded) => {
            let build = state.builds.get(&loaded.build)?;
            (build, loaded.manifest.clone(), &loaded.variables)
        }
        None => {
            let job = state.jobs.get(id)?;
            let variables = &state.releases.get(&job.release)?.variables;
            (job.build(state)?, job.manifest(state)?, variables)
        }
    };
    let release = Dependencies {
        environment: &group.release.environment,
        manifest: &manifest,
        variables,
    };
    Some(group.connections(state, exports, build, release))
}

#[cfg(test)]
mod tests;
