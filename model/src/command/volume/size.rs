//! Changes the sizes of volumes, and applies what workers report about them.

use std::sync::Arc;

use super::stop_users;
use crate::{
    State,
    app::environment::Loaded,
    cluster::event,
    command::{Code, Rejection, checks::writable_environment, resource},
    data::{
        resource::ResourceKey,
        volume::{
            Kind, Volume,
            size::{self, Limit, Quantity, Report, Size},
        },
    },
    ids::{EnvironmentKey, NodeId, VolumeId},
    process::replication::Member,
    rules::sizes,
};

/// Requests the sizes in the manifest of a release that is about to start. One that is unchanged
/// is no new request, so that a growth that has failed does not restart the users at each deploy.
pub(in crate::command) fn declare(state: &mut State, key: &EnvironmentKey, loaded: &Loaded) {
    let declared = sizes::declared(state, key, loaded).into_iter();
    let changed =
        declared.filter(|(volume, bytes)| volume.size.as_ref().map(|s| s.bytes) != *bytes);
    let changed: Vec<_> = changed.map(|(volume, bytes)| (volume.id, bytes)).collect();
    for (id, bytes) in changed {
        let size = state.volumes.get(&id).and_then(|v| v.size.as_ref());
        let is_kept = |size: &Size| size.minimum() == size.bytes && bytes < Some(size.bytes);
        if !size.is_some_and(is_kept) {
            state.request_size(id, bytes);
        }
    }
}

pub(super) fn resize(
    state: &mut State,
    key: &EnvironmentKey,
    name: &str,
    bytes: u64,
    actor: &Arc<str>,
) -> Result<(), Rejection> {
    writable_environment(state, key)?;
    let volume = sizes::find(state, key, name)?.clone();
    let name = &volume.name;
    let invalid = |message: String| Rejection::new(Code::InvalidValue, message);
    let bytes = size::checked(bytes).map_err(|rule| invalid(format!("a volume needs {rule}")))?;
    if matches!(volume.kind, Kind::Shared | Kind::PerNode) {
        let message = format!("volume {name} is shared or belongs to an agent, so it has no size");
        return Err(Rejection::new(Code::Unsupported, message));
    }
    let minimum = volume.size.as_ref().map_or(0, Size::minimum);
    if bytes < minimum {
        let minimum = Quantity(minimum);
        let message = format!("volume {name} has {minimum}, and volumes never shrink");
        return Err(invalid(message).hint("copy the data to a new, smaller volume or resource"));
    }
    state.request_size(volume.id, Some(bytes));
    let message = format!("volume {name} is set to {}", Quantity(bytes));
    let event = event::volume::size_requested(bytes, message);
    state.record(actor, Some(key), name, event);
    Ok(())
}

pub(super) fn observe(state: &mut State, node: NodeId, report: &Report) -> Result<(), Rejection> {
    let stale = || Rejection::stale(format_args!("volume {}", report.volume));
    let (before, size) = sizes::changed_by(state, node, report).ok_or_else(stale)?;
    let after = Volume {
        size: Some(size.clone()),
        ..before.clone()
    };
    let before = state.volumes.insert(after.id, after.clone());
    let before = before.and_then(|volume| volume.size);
    let (key, name) = (&after.environment, &after.name);
    let enforced_before = before.as_ref().and_then(Size::enforced_bytes);
    if let Some((old, new)) = enforced_before.zip(size.enforced_bytes())
        && old < new
    {
        let message = format!("volume {name} has grown to {}", Quantity(new));
        state.record_system(key, name, event::volume::grown(new, message));
        // A database that has failed on the full volume need not wait for its back-off.
        if let Some((owner, member)) = owner(state, after.id).filter(|it| is_waiting(state, it)) {
            resource::stop_member(state, &owner, member, "its volume has grown");
        }
    }
    let is_absent = |size: &Size| matches!(size.limit, Limit::Absent { .. });
    let is_news = before.is_none_or(|before| {
        before.growth() != size.growth() || is_absent(&before) != is_absent(&size)
    });
    if let Some(shortfall) = size.shortfall().filter(|_| is_news) {
        let event = event::volume::size_unmet(size.bytes, format!("volume {name} {shortfall}"));
        state.record_system(key, name, event);
    }
    if is_news && after.is_growing_offline() {
        match owner(state, after.id) {
            Some((owner, member)) => {
                resource::stop_member(state, &owner, member, "its volume is growing")
            }
            None if after.kind.is_of_services() => stop_users(state, key, name, "is growing"),
            None => {}
        }
    }
    Ok(())
}

fn owner(state: &State, id: VolumeId) -> Option<(ResourceKey, Member)> {
    state
        .resources
        .values()
        .find_map(|it| Some((it.key.clone(), it.member_with(id)?)))
}

fn is_waiting(state: &State, (key, member): &(ResourceKey, Member)) -> bool {
    let resource = state.resources.get(key);
    resource.is_some_and(|resource| resource.instance(*member).process.is_none())
}
