//! Attaches found volumes, and keeps those that cannot be attached safely.

use super::{Detail, Rejection, checks::find_node, checks::invalid, resource, volume};
use crate::{
    State,
    cluster::{event, node::Node},
    data::found::Finding,
    data::kept::{Doubt, KeptVolume, Reason},
    data::resource::{Definition, Password},
    data::snapshot::Content,
    data::volume::{Attachment, Kind, Volume},
    ids::{AppName, EnvironmentKey, EnvironmentName, NodeId, VolumeId},
    process::replication::Mode,
    rules::found::{self, Verdict},
    state::replay::Old,
};

/// The app for data without a label, if the cluster has several apps or none.
const UNKNOWN_APP: &str = "found";

/// A volume, and for the data of a resource the definition and the password that can open it.
type Description = (Volume, Option<(Definition, Password)>);

pub(super) fn apply(
    state: &mut State,
    node: NodeId,
    findings: Vec<Finding>,
) -> Result<Detail, Rejection> {
    let node = &find_node(state, node)?.clone();
    for finding in &found::undecided(state, node.id, findings) {
        // The list can have a directory twice.
        if !found::needs_decision(state, node.id, finding) {
            continue;
        }
        match found::decide(state, node.id, finding) {
            Verdict::Attach(id) => {
                let volume = state.volumes.get(&id).cloned();
                attach(
                    state,
                    node,
                    finding,
                    volume.ok_or_else(|| Rejection::stale("the volume"))?,
                );
            }
            Verdict::AddToAgent(mut volume) => {
                volume.id = free_id(state, finding);
                volume.name = state
                    .current_source(&volume.environment, &volume.source_name())
                    .name;
                attach(state, node, finding, *volume);
            }
            Verdict::Keep(doubt) => keep(state, node, finding, doubt)?,
        }
    }
    Ok(Detail::Done)
}

/// Returns `volume` with its data in the found directory.
fn placed(state: &State, node: &Node, finding: &Finding, volume: Volume) -> Volume {
    Volume {
        node: Some(node.id),
        node_name: node.name.clone(),
        // The next placement of a user exports it, if this node can do that.
        nfs_directory: None,
        attachment: Some(Attachment {
            from: finding.directory.clone(),
            index: state.index,
        }),
        ..volume
    }
}

fn attach(state: &mut State, node: &Node, finding: &Finding, volume: Volume) {
    let (key, source) = (volume.environment.clone(), volume.source_name());
    if volume.nfs_directory.is_some() {
        // They have mounted it from the removed node.
        volume::stop_users(state, &key, &volume.name, "is on another node");
    }
    if let Some(owner) = found::owner(state, &volume).map(|it| it.key.clone())
        && let Some(resource) = state.resources.get_mut(&owner)
    {
        // The state can be older than the first start, and would then let a deploy empty it.
        resource.has_served = true;
        // A standby whose first copy has not ended cannot be newer, and could not start for a
        // comparison. After a restore of the cluster, the mode is already another one.
        let replication = &resource.replication;
        let is_only_copy = replication.mode == Mode::Alone && replication.standby.address.is_none();
        resource.archives.is_open = false;
        resource::stop(state, &owner, "its data was found");
        if !is_only_copy || state.replays(Old::AWAITS_EMPTY_STANDBY) {
            resource::distrust(state, &owner);
        }
    }
    let volume = placed(state, node, finding, volume);
    state.volumes.insert(volume.id, volume);
    let name = &node.name;
    let message = format!("the data of {source} was found on node {name}, and is in use again");
    state.record_system(&key, &source.name, event::volume::attached(name, message));
}

fn keep(state: &mut State, node: &Node, finding: &Finding, doubt: Doubt) -> Result<(), Rejection> {
    let (mut volume, resource) = describe(state, finding)?;
    if matches!(volume.kind, Kind::Temporary | Kind::Standby) {
        volume.kind = resource.as_ref().map_or(Kind::Local, |_| Kind::Resource);
    }
    let (key, source) = (volume.environment.clone(), volume.source_name());
    let source = state.current_source(&key, &source);
    let recorded = state.kept_volumes.get(&finding.directory.id);
    let recorded = recorded.filter(|kept| {
        let has_node = kept
            .volume
            .node
            .is_some_and(|it| state.nodes.contains_key(&it));
        !has_node && found::is_same_volume(state, &kept.volume, finding)
    });
    let has_later_writes = recorded.is_some_and(|it| it.was_away && it.snapshot_taken.is_some());
    let was_standby = recorded.is_some_and(|it| it.reason == Reason::Standby);
    volume.id = match recorded {
        Some(kept) => kept.volume.id,
        None => free_id(state, finding),
    };
    volume.name.clone_from(&source.name);
    let volume = placed(state, node, finding, volume);
    // Data that was given up expires as usual, unless it may be the best that is left.
    let given_up = match doubt {
        _ if has_later_writes || state.is_data_lost(&key, &source) => None,
        _ if was_standby => Some(Reason::Standby),
        Doubt::Superseded => finding.label.as_ref().and_then(|label| label.kept),
        Doubt::Incomplete => Some(Reason::Replaced),
        _ => None,
    };
    let kept = KeptVolume {
        was_away: false,
        doubt: given_up.is_none().then_some(doubt),
        ..state.new_kept(volume, resource, given_up.unwrap_or(Reason::Found))
    };
    let message = kept.found_problem().unwrap_or_else(|| {
        let (name, until) = (&node.name, kept.until.utc());
        format!("old data of {source} was found on node {name}, and is kept until {until}")
    });
    let event = event::kept::found(kept.volume.id, &node.name, message);
    state.record_system(&key, &source.name, event);
    state.kept_volumes.insert(kept.volume.id, kept);
    Ok(())
}

/// Returns the id of the directory if this cluster has assigned it and no longer uses it, and
/// otherwise a new one.
fn free_id(state: &mut State, finding: &Finding) -> VolumeId {
    let id = finding.directory.id;
    let is_taken = state.volumes.contains_key(&id)
        || state.discarded_volumes.contains_key(&id)
        || state.kept_with_id(id.0).is_ok();
    if finding.directory.cluster == state.cluster.id && id.0 < state.next_id && !is_taken {
        return id;
    }
    VolumeId(state.take_id())
}

/// Returns what the label or the state knows of a directory, or else invents a name for it.
fn describe(state: &State, finding: &Finding) -> Result<Description, Rejection> {
    if let Some(label) = &finding.label {
        return Ok((label.volume.clone(), label.resource.clone()));
    }
    let id = finding.directory.id;
    let in_use = state.volumes.get(&id).map(|volume| {
        let owner = found::owner(state, volume);
        let resource = owner.map(|it| (it.definition.clone(), it.password.clone()));
        (volume.clone(), resource)
    });
    let kept = state.kept_volumes.get(&id);
    let kept = kept.map(|kept| (kept.volume.clone(), kept.resource.clone()));
    let mut known = in_use.into_iter().chain(kept).chain(in_snapshot(state, id));
    if let Some(known) = known.find(|(it, _)| found::is_same_volume(state, it, finding)) {
        return Ok(known);
    }
    let mut apps = state.apps.values();
    let key = match (apps.next(), apps.next()) {
        (Some(only), None) => EnvironmentKey {
            app: only.name.clone(),
            name: only.default_environment.clone(),
        },
        _ => EnvironmentKey {
            app: AppName::parse(UNKNOWN_APP).map_err(invalid)?,
            name: EnvironmentName::parse(crate::builtin::DEFAULT_ENVIRONMENT).map_err(invalid)?,
        },
    };
    let name = format!("found-{id}");
    Ok((Volume::new(id, &key, &name, Kind::Local, state.now), None))
}

/// Describes a volume that only a snapshot remembers, because a restore has replaced it. A restore
/// does not change the password of a resource.
fn in_snapshot(state: &State, id: VolumeId) -> Option<Description> {
    state.snapshots.values().find_map(|snapshot| {
        let mut sources = snapshot.parts.iter().map(|part| &part.source);
        let (source, key) = (sources.find(|it| it.volume == id)?, &snapshot.environment);
        let (kind, resource) = match &source.content {
            Content::VolumeFiles(kind) => (*kind, None),
            Content::ResourceFiles(definition, password) => {
                (Kind::Resource, Some((definition.clone(), password.clone())))
            }
            Content::Dump(definition) => {
                let password = state.source_resource(key, &source.name)?.password.clone();
                (Kind::Resource, Some((definition.clone(), password)))
            }
        };
        let volume = Volume::new(id, key, &source.name.name, kind, snapshot.created);
        Some((volume, resource))
    })
}
