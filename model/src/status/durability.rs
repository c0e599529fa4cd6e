//! Explains why a durable database would not survive the loss of a node.

use super::{Problem, ProblemKind};
use crate::{
    State, Time,
    app::environment::Loaded,
    cluster::node::{Lease, Role},
    data::resource::Resource,
    ids::EnvironmentKey,
    placement::Placer,
    process::{
        health::START_ATTEMPTS,
        replication::{Member, Mode},
    },
    rules::report::list_refusals,
};

/// Returns why a durable resource is not protected, or `None` if it is.
#[must_use]
pub fn exposure(state: &State, resource: &Resource) -> Option<String> {
    if !resource.is_durable() {
        return None;
    }
    let reasons = [of_standby(state, resource), of_quorum(state)];
    reasons
        .into_iter()
        .flatten()
        .reduce(|first, second| format!("{first}; {second}"))
}

/// What planned work waits for while a database has no standby in sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    pub reason: String,
    /// The standby does not get in sync without the user.
    pub has_failed: bool,
}

pub(crate) fn repair(state: &State, resource: &Resource) -> Option<Repair> {
    let (replication, standby) = (&resource.replication, &resource.replication.standby);
    replication.exposed_by?;
    let has_no_node = || {
        Placer::of(state, state.now)
            .place_instance(resource, Member::Standby)
            .is_err()
    };
    Some(Repair {
        reason: of_standby(state, resource)?,
        has_failed: replication.obstacle.is_some()
            || standby.failures >= START_ATTEMPTS
            || resource.outage(state).is_some()
            || standby.volume.is_none() && has_no_node(),
    })
}

pub(super) fn of_standby(state: &State, resource: &Resource) -> Option<String> {
    let (replication, standby) = (&resource.replication, &resource.replication.standby);
    if let Some(obstacle) = &replication.obstacle {
        return Some(obstacle.clone());
    }
    if !resource.definition.can_replicate() {
        return Some(format!(
            "a standby needs PostgreSQL 13 or newer; see fleet resources upgrade {}",
            resource.key.name
        ));
    }
    if standby.volume.is_none()
        && let Err(refusals) =
            Placer::of(state, state.now).place_instance(resource, Member::Standby)
    {
        return Some(match state.nodes_with(Role::Worker).count() {
            1 => "its standby needs a second worker".to_owned(),
            _ => format!(
                "no node can take its standby ({})",
                list_refusals(&refusals)
            ),
        });
    }
    let (name, node) = (standby.node_name(state), standby.data_node(state));
    if node.is_some_and(|id| {
        state
            .nodes
            .get(&id)
            .is_none_or(|it| it.lease != Lease::Ready)
    }) {
        return Some(format!("node {name} with its standby does not respond"));
    }
    match (standby.reason(state), replication.mode) {
        (Some(_), _) if standby.address.is_none() && standby.failures == 0 => {
            Some("its data is being copied to a standby".to_owned())
        }
        (Some(reason), _) => Some(format!("its standby {reason}")),
        _ if !resource.is_ready(state) => Some("its primary is not running".to_owned()),
        (None, Mode::InSync) => None,
        (None, _) => Some(format!("its standby on node {name} is not in sync yet")),
    }
}

/// Both a fail-over and the release of the primary are commands, which need a quorum.
pub(super) fn of_quorum(state: &State) -> Option<String> {
    let up = state
        .possible_voters()
        .filter(|it| it.lease != Lease::Lost && it.unreachable_since.is_none())
        .count();
    (up < 3).then(|| {
        format!(
            "a failover needs 3 control nodes that respond, and there {}",
            match up {
                1 => "is only 1".to_owned(),
                _ => format!("are {up}"),
            }
        )
    })
}

fn unprotected(state: &State, resource: &Resource) -> Option<String> {
    Some(format!(
        "is not highly available: {}",
        exposure(state, resource)?
    ))
}

fn unarchived(resource: &Resource) -> Option<String> {
    Some(format!(
        "cannot be archived in the bucket: {}",
        resource.archives.failure()?
    ))
}

/// Describes the damage, each as the rest of a sentence that begins with the name of the resource.
#[must_use]
pub fn damage(resource: &Resource) -> [Option<String>; 2] {
    let (name, flags) = (&resource.key.name, resource.key.environment.flags());
    [
        resource.damage.refuses_login.then(|| {
            format!(
                "refuses the credentials of its services, because its account was changed; \
                 to repair it with a new password: fleet resources rotate {name} {flags}"
            )
        }),
        resource.damage.lacks_settings.then(|| {
            format!(
                "did not start with the last changes of ALTER SYSTEM, and runs without them; they are in \
                 $FLEET_MOUNT_RESOURCE/failed.conf until: fleet resources restart {name} {flags}"
            )
        }),
    ]
}

pub(super) fn problems(state: &State, resource: &Resource) -> Vec<Problem> {
    let [login, settings] = damage(resource);
    let all = [
        (
            ProblemKind::DatabaseUnprotected,
            unprotected(state, resource),
        ),
        (ProblemKind::ArchiveFailed, unarchived(resource)),
        (ProblemKind::LoginRefused, login),
        (ProblemKind::ConfigIgnored, settings),
    ];
    let key = &resource.key;
    Vec::from_iter(all.into_iter().filter_map(|(kind, detail)| {
        let detail = format!("resource {} {}", key.name, detail?);
        let is_planned =
            kind == ProblemKind::DatabaseUnprotected && is_being_protected(state, resource);
        Some(
            Problem::of(&key.environment, &resource.service_name(), kind, detail)
                .noted_if(is_planned),
        )
    }))
}

/// Whether it lacks a standby only because of a deploy or other planned work that goes well.
fn is_being_protected(state: &State, resource: &Resource) -> bool {
    let (replication, standby) = (&resource.replication, &resource.replication.standby);
    let is_first = replication.avoided.is_none() && replication.complete_until == Time(0);
    let is_planned = is_first
        || replication.exposed_by.is_some()
        || resource.instances().any(|it| it.is_outdated())
        || state.is_rolling(&resource.key.environment);
    is_planned
        && standby.volume.is_some()
        && standby.failures == 0
        && replication.obstacle.is_none()
        && resource.instances().all(|it| it.outage(state).is_none())
        && of_quorum(state).is_none()
}

/// Returns the warnings at the end of a deploy, for each resource that asks to be durable.
#[must_use]
pub fn warnings(state: &State, key: &EnvironmentKey, loaded: &Loaded) -> Vec<String> {
    let resources = loaded.manifest.built_in_resources(&loaded.variables);
    resources
        .filter_map(|(name, spec)| {
            let resource = state.declared_resource(key, name)?;
            let problem = match spec.is_durable() {
                None => "is not highly available: options.durable is neither true nor false".to_owned(),
                Some(true) if !resource.definition.is_postgres() && !state.protects(key) => {
                    "is not highly available: only PostgreSQL gets a standby from durable; for other data, run fleet cluster protect".to_owned()
                }
                _ => unprotected(state, resource)?,
            };
            Some(format!(
                "resource {name} {problem}; see fleet resources info {name}"
            ))
        })
        .collect()
}
