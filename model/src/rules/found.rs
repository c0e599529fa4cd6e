//! Decides whether a [found](crate::data::found) directory is the data of a volume.
//!
//! An id alone proves nothing: a restored cluster assigns again the ids that its origin assigned
//! after the backup, and the origin may have replaced the volume since.

use std::cmp::Reverse;

use crate::{
    State,
    data::found::{Finding, Label},
    data::kept::{Doubt, Reason},
    data::resource::Resource,
    data::volume::{Directory, Kind, Volume},
    ids::{NodeId, VolumeId},
};

/// Returns the labels of the volumes of a node, including the kept ones.
pub fn labels(state: &State, node: NodeId) -> impl Iterator<Item = Label> {
    let cluster_created = state.cluster.created;
    let in_use = state.volumes_on(node).map(move |volume| {
        let owner = owner(state, volume);
        let mut volume = volume.clone();
        if owner.is_some_and(|resource| resource.temporary) {
            volume.kind = Kind::Temporary;
        }
        Label {
            cluster_created,
            volume,
            resource: owner.map(|it| (it.definition.clone(), it.password.clone())),
            kept: None,
        }
    });
    in_use.chain(state.kept_volumes_on(node).map(move |kept| Label {
        cluster_created,
        volume: kept.volume.clone(),
        resource: kept.resource.clone(),
        kept: Some(kept.reason),
    }))
}

/// Returns the resource whose data a volume is.
pub(crate) fn owner<'a>(state: &'a State, volume: &Volume) -> Option<&'a Resource> {
    let name = crate::ids::ResourceName::parse(&volume.name).ok()?;
    let resource = state.declared_resource(&volume.environment, &name)?;
    resource.member_with(volume.id).map(|_| resource)
}

/// Returns those of a worker's directories that need a decision, in the order for it: the newest
/// data comes first, because it casts doubt on older data. Directories of this cluster precede all
/// others, which may need their ids.
#[must_use]
pub fn undecided(state: &State, node: NodeId, mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.retain(|finding| needs_decision(state, node, finding));
    findings.sort_by_key(
        |Finding {
             directory, label, ..
         }| {
            let volume = label.as_ref().map(|label| &label.volume);
            Reverse((
                directory.cluster == state.cluster.id,
                volume.map(|volume| volume.created),
                directory.id,
                volume.map(Volume::attached_at),
            ))
        },
    );
    findings
}

/// Whether a directory belongs to this cluster or a related one, and is not on record for `node`.
pub(crate) fn needs_decision(state: &State, node: NodeId, finding: &Finding) -> bool {
    let directory = &finding.directory;
    let is_own = directory.cluster == state.cluster.id;
    let kept = state.kept_volumes_on(node).map(|kept| &kept.volume);
    let is_recorded = state.volumes_on(node).chain(kept).any(|volume| {
        let attachment = volume.attachment.as_ref();
        is_own && volume.id == directory.id || attachment.is_some_and(|it| it.from == *directory)
    });
    let is_being_deleted = is_own && state.discarded_volumes.get(&directory.id) == Some(&node);
    let label = finding.label.as_ref();
    let is_related = is_in_lineage(state, directory)
        || label.is_some_and(|label| label.cluster_created == state.cluster.created);
    let mut bases = state
        .mirrors
        .values()
        .filter(|it| it.node(state).is_some_and(|it| it.id == node))
        .flat_map(|it| it.bases.values());
    let is_base = is_own && bases.any(|id| *id == directory.id);
    is_related && !is_recorded && !is_being_deleted && !is_base
}

/// Whether a directory is of this cluster, or of one that it descends from.
fn is_in_lineage(state: &State, directory: &Directory) -> bool {
    let mut origins = state.cluster.origins();
    directory.cluster == state.cluster.id || origins.any(|it| it.cluster == directory.cluster)
}

/// Whether the directory was written as `volume`, and not as another volume with the same id.
pub(crate) fn is_same_volume(state: &State, volume: &Volume, finding: &Finding) -> bool {
    let Directory { cluster, id } = &finding.directory;
    let mut origins = state.cluster.origins();
    *id == volume.id
        && match &finding.label {
            Some(Label { volume: it, .. }) => {
                // The app may have been renamed since.
                (it.id, it.created, &it.environment.name)
                    == (*id, volume.created, &volume.environment.name)
            }
            None => {
                *cluster == state.cluster.id
                    || origins.any(|it| it.cluster == *cluster && volume.created <= it.taken)
            }
        }
}

pub(crate) enum Verdict {
    /// It is the data of this volume.
    Attach(VolumeId),
    /// It is this volume of an agent service. The state forgets those with their node.
    AddToAgent(Box<Volume>),
    Keep(Doubt),
}

pub(crate) fn decide(state: &State, node: NodeId, finding: &Finding) -> Verdict {
    let label = finding.label.as_ref();
    let listed = state.volumes.get(&finding.directory.id);
    let listed = listed.filter(|volume| is_same_volume(state, volume, finding));
    let doubt = match (listed, label) {
        _ if finding.is_label_damaged => Doubt::Unlabelled,
        (_, Some(label)) if label.kept.is_some_and(|it| it != Reason::Found) => Doubt::Superseded,
        (Some(volume), _) => match doubt_about(state, volume, finding) {
            Some(doubt) => doubt,
            None => return Verdict::Attach(volume.id),
        },
        (None, None) => Doubt::Unlabelled,
        (None, Some(label)) if label.volume.kind == Kind::Temporary => Doubt::Incomplete,
        (None, Some(label)) if is_awaited_by_agent(state, node, label) => {
            return Verdict::AddToAgent(Box::new(label.volume.clone()));
        }
        (None, Some(_)) => Doubt::Unlisted,
    };
    Verdict::Keep(doubt)
}

/// Returns why a directory that was written as `volume` may not be its present data.
fn doubt_about(state: &State, volume: &Volume, finding: &Finding) -> Option<Doubt> {
    let (label, owner) = (finding.label.as_ref(), owner(state, volume));
    if volume.kind == Kind::Temporary || owner.is_some_and(|resource| resource.temporary) {
        return Some(Doubt::Incomplete);
    }
    // A lost node can return, so it keeps its volumes until it is removed.
    if volume.node.is_some_and(|it| state.nodes.contains_key(&it)) {
        return Some(Doubt::Duplicate);
    }
    // Another cluster that was restored from the same backup may have used the data. That is its
    // continuation only as long as this cluster has not continued from another copy.
    let origin = state.cluster.origin.as_ref();
    let is_unused_since_restore = origin.is_some_and(|it| volume.attached_at() < it.index);
    let is_outdated = label.map_or(0, |label| label.volume.attached_at()) < volume.attached_at()
        || label.is_some_and(|label| label.kept.is_some())
        || !is_in_lineage(state, &finding.directory) && !is_unused_since_restore
        || has_successor(state, volume, label);
    if is_outdated {
        return Some(Doubt::Outdated);
    }
    let resource = owner?;
    let can_open = match label.and_then(|label| label.resource.as_ref()) {
        Some((definition, password)) => {
            resource.password == *password && resource.definition.can_open_data_of(definition)
        }
        None => !resource.needs_password(),
    };
    (!can_open).then_some(Doubt::Incompatible)
}

/// Whether newer data was found under the name of `volume`. That happens if the volume was replaced
/// while its node was away, so that its own label is outdated.
fn has_successor(state: &State, volume: &Volume, label: Option<&Label>) -> bool {
    let names = [volume, label.map_or(volume, |label| &label.volume)].map(Volume::source_name);
    state.kept_volumes_of(&volume.environment).any(|kept| {
        let other = &kept.volume;
        let id = other.attachment.as_ref().map_or(other.id, |it| it.from.id);
        kept.doubt == Some(Doubt::Unlisted)
            && names.contains(&other.source_name())
            && (other.created, id) > (volume.created, volume.id)
    })
}

fn is_awaited_by_agent(state: &State, node: NodeId, label: &Label) -> bool {
    let (volume, key) = (&label.volume, &label.volume.environment);
    let environment = state.environments.get(key);
    let kept = state.kept_volumes.get(&volume.id);
    (volume.kind, label.kept) == (Kind::PerNode, None)
        && environment.is_some_and(|it| it.created <= volume.created && !it.destroying)
        && state.agent_volume(key, &volume.name, node).is_none()
        && kept.is_none_or(|kept| kept.volume.created != volume.created)
}
