//! Whether the cluster survives the loss of any one node, and what `fleet cluster protect` does for that.

use std::collections::BTreeSet;

use super::{Problem, ProblemKind, durability, losses, written};
use crate::{
    State,
    cluster::node::Lease,
    data::{
        mirror::{Mirror, Phase},
        moves::Space,
        resource::Resource,
        volume::{Kind, Volume},
    },
    ids::{EnvironmentKey, VolumeId},
    placement::{Placer, moves::VolumeGroup},
    process::{health::START_ATTEMPTS, replication::Member},
    rules::report::list_refusals,
    rules::timers,
    text,
};

/// The second copy that the policy gives to a resource, or to volumes that must be on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecondCopy {
    pub environment: EnvironmentKey,
    /// Such as `resource main`.
    pub data: String,
    pub volumes: Vec<VolumeId>,
    /// A synchronous standby. Otherwise it is a mirror.
    pub is_standby: bool,
    /// The memory limit of a standby.
    pub memory_bytes: Option<u64>,
    /// The node that has it or would get it, if there is one.
    pub node: Option<String>,
    pub gap: Option<Gap>,
}

/// A reason why the cluster would not survive the loss of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub text: String,
    /// fleet closes it by itself.
    pub is_pending: bool,
}

impl Gap {
    fn pending(text: impl Into<String>) -> Self {
        Self {
            is_pending: true,
            ..Self::lasting(text)
        }
    }

    fn lasting(text: impl Into<String>) -> Self {
        let (text, is_pending) = (text.into(), false);
        Self { text, is_pending }
    }
}

/// Returns the second copies, as they are or as they would be with the policy.
#[must_use]
pub fn copies(state: &State, space: &Space) -> Vec<SecondCopy> {
    let mut state = state.clone();
    state.cluster.is_protected = true;
    let (state, mut seen) = (&state, BTreeSet::new());
    let covered = state.volumes.values();
    let covered = covered.filter(|it| it.node.is_some() && state.protects(&it.environment));
    Vec::from_iter(covered.filter_map(|volume| {
        let owner = state.resource_with_volume(volume);
        let is_exempt = match owner {
            Some(it) => !it.is_durable() && state.refuses_copy(it),
            None => !matches!(volume.kind, Kind::Local | Kind::Shared),
        };
        (!is_exempt && !seen.contains(&volume.id)).then_some(())?;
        let group = VolumeGroup::of(state, volume);
        seen.extend(group.volumes.iter().map(|it| it.id));
        let owner = owner.filter(|it| it.definition.can_replicate());
        let (node, gap) = match (owner, state.mirror_of(volume.id)) {
            (Some(resource), None) => of_standby(state, resource),
            (_, Some(mirror)) => (
                mirror.node(state).map(|it| it.name.clone()),
                of_mirror(state, mirror),
            ),
            (None, None) => of_missing_mirror(state, &group, space),
        };
        Some(SecondCopy {
            environment: volume.environment.clone(),
            data: group.to_string(),
            volumes: group.volumes.iter().map(|it| it.id).collect(),
            is_standby: owner.is_some(),
            memory_bytes: owner.and_then(|it| it.definition.limits.memory_bytes),
            node,
            gap,
        })
    }))
}

fn of_standby(state: &State, resource: &Resource) -> (Option<String>, Option<Gap>) {
    let (replication, standby) = (&resource.replication, &resource.replication.standby);
    let placed = || Placer::of(state, state.now).place_instance(resource, Member::Standby);
    let node = standby.data_node(state).or_else(|| placed().ok());
    let node = node.and_then(|id| state.nodes.get(&id));
    let gap = durability::of_standby(state, resource).map(|text| Gap {
        text,
        is_pending: node.is_some_and(|it| it.lease != Lease::Lost)
            && replication.obstacle.is_none()
            && resource.outage(state).is_none()
            && resource.instances().all(|it| it.failures < START_ATTEMPTS),
    });
    (node.map(|it| it.name.clone()), gap)
}

/// Returns why a mirror would not take over now.
#[must_use]
pub fn of_mirror(state: &State, mirror: &Mirror) -> Option<Gap> {
    let node = mirror.node(state)?;
    let name = &node.name;
    Some(match (mirror.phase, &mirror.failure) {
        _ if node.lease == Lease::Lost => {
            Gap::lasting(format!("node {name} with its mirror is lost"))
        }
        (_, Some(failure)) => Gap::lasting(format!(
            "its mirror on node {name} is not current: {failure}"
        )),
        (Phase::Current, _) if mirror.is_unconfirmed => Gap::pending(format!(
            "it is being compared with its mirror on node {name}"
        )),
        (Phase::Current, _) => return None,
        (Phase::Closing { .. }, _) => {
            Gap::pending(format!("its mirror on node {name} is being opened"))
        }
        _ => Gap::pending(format!("it is being copied to node {name}")),
    })
}

fn of_missing_mirror(
    state: &State,
    group: &VolumeGroup<'_>,
    space: &Space,
) -> (Option<String>, Option<Gap>) {
    let volume: &Volume = group.volumes[0];
    let text = if let Some(outage) = state.volume_outage(volume) {
        format!("it {outage}")
    } else if group.resource.is_none() && !state.wants_mirror(volume) {
        "a volume that is exported with NFS cannot have a mirror".to_owned()
    } else {
        match group.choose_mirror(state, None, space) {
            Ok(node) if group.resource.is_none_or(|it| it.failure(state).is_none()) => {
                let gap = Gap::pending("it has no mirror yet");
                return (Some(node.name.clone()), Some(gap));
            }
            Ok(_) => "it does not start".to_owned(),
            Err(refusals) if refusals.is_empty() => "its mirror needs a second worker".to_owned(),
            Err(refusals) => format!("no node can take its mirror ({})", list_refusals(&refusals)),
        }
    };
    (None, Some(Gap::lasting(text)))
}

/// Returns what keeps the cluster from surviving any one node, the lasting reasons first.
#[must_use]
pub fn gaps(state: &State, space: &Space) -> Vec<Gap> {
    gaps_with(state, space, &losses::Known::default())
}

fn gaps_with(state: &State, space: &Space, losses: &losses::Known) -> Vec<Gap> {
    let mut all = Vec::from_iter(durability::of_quorum(state).map(Gap::lasting));
    let rebooting = state.nodes.values().filter(|it| it.is_rebooting());
    all.extend(rebooting.map(|it| Gap::pending(format!("node {} is rebooting", it.name))));
    all.extend(copies(state, space).into_iter().filter_map(|it| {
        let Gap { text, is_pending } = it.gap?;
        let text = format!("{} of {}: {text}", it.data, it.environment);
        Some(Gap { text, is_pending })
    }));
    // Until then, the losses would only repeat these.
    if all.is_empty() {
        for loss in losses.of_nodes(state).iter() {
            let lasting = loss.effects.iter();
            let lasting = lasting.filter(|it| !it.is_temporary && !it.is_accepted);
            all.extend(lasting.map(|it| Gap::lasting(it.describe(loss))));
        }
        all.extend(state.environments.keys().filter_map(|key| {
            let build = state
                .builds
                .get(&timers::active_release(state, key)?.build)?;
            (build.copies() == 1 && state.protects(key))
                .then(|| Gap::pending(format!("the build of {key} is on only one node")))
        }));
    }
    all.extend(written::unreplicated(state).map(Gap::lasting));
    all.sort_by_key(|it| it.is_pending);
    all
}

/// Describes a protected cluster in one line.
#[must_use]
pub fn summary(state: &State, gaps: &[Gap]) -> String {
    let resources = state.resources.values();
    let mut exempt = resources.filter(|it| it.primary.volume.is_some() && state.refuses_copy(it));
    match gaps {
        [] if exempt.any(|it| state.protects(&it.key.environment)) => {
            "the cluster survives any one node, except for resources with durable: false".to_owned()
        }
        [] => "the cluster survives any one node".to_owned(),
        [first, rest @ ..] => format!(
            "the cluster would not survive the loss of a node: {}",
            text::and_more(&first.text, rest.len())
        ),
    }
}

/// Returns what else a team needs on the day on which it loses a node.
#[must_use]
pub fn advice(state: &State) -> Vec<String> {
    let all = [
        (
            state.cluster.dns.is_none(),
            "visitors are still sent to a dead node, unless a load balancer checks the nodes; see fleet cluster dns --help",
        ),
        (
            state.team.channels.is_empty(),
            "no channel gets an alert about a failover; see fleet notifications add --help",
        ),
        (
            state.backups.offsite.is_none(),
            "a second copy is no backup, because it repeats each mistake; see fleet cluster backup bucket --help",
        ),
    ];
    all.into_iter()
        .filter(|it| it.0)
        .map(|it| it.1.to_owned())
        .collect()
}

pub(super) fn problem(
    state: &State,
    space: impl FnOnce() -> Space,
    losses: &losses::Known,
) -> Option<Problem> {
    let gaps = state
        .cluster
        .is_protected
        .then(|| gaps_with(state, &space(), losses))?;
    let is_planned = gaps.first()?.is_pending || state.nodes.values().any(|it| it.draining);
    let problem = Problem::of_cluster(ProblemKind::Unprotected, summary(state, &gaps));
    Some(problem.noted_if(is_planned))
}
