//! Which sizes a release declares for volumes, and what the reports of workers change.

use std::collections::BTreeMap;

use crate::{
    Rejection, State,
    app::environment::Loaded,
    data::volume::{
        Kind, Volume,
        size::{Report, Size},
    },
    ids::{EnvironmentKey, NodeId},
    rejection::Code,
};

/// Returns the existing volumes of a release, each with its explicit size in the manifest.
pub(crate) fn declared<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    loaded: &Loaded,
) -> Vec<(&'a Volume, Option<u64>)> {
    let manifest = &loaded.manifest;
    let resources = manifest.built_in_resources(&loaded.variables);
    let of_resources = resources.filter_map(|(name, spec)| {
        let resource = state.declared_resource(key, name)?;
        Some((resource.data(state)?, spec.explicit_storage()))
    });
    let mounted = manifest.services.values().flat_map(|it| it.volumes());
    let mounted: BTreeMap<&str, Kind> = mounted.collect();
    let of_services = mounted
        .into_keys()
        .filter_map(|name| Some((state.named_volume(key, name)?, manifest.volume_size(name))));
    let converted = state.converted(key, manifest).filter_map(|(_, resource)| {
        let bytes = manifest.volume_size(&resource.definition.former_service.as_ref()?.volume)?;
        Some((state.volumes.get(&resource.primary.volume?)?, Some(bytes)))
    });
    of_resources.chain(converted).chain(of_services).collect()
}

/// Returns the volume of a service or resource with this name, or else with this id.
///
/// # Errors
/// If there is none, or a service's volume and a resource have the name.
pub fn find<'a>(
    state: &'a State,
    key: &'a EnvironmentKey,
    name: &str,
) -> Result<&'a Volume, Rejection> {
    let all = || {
        state
            .volumes_of(key)
            .filter(|v| !matches!(v.kind, Kind::Temporary | Kind::Standby))
    };
    let mut named = all().filter(|volume| volume.name == name);
    let Some(first) = named.next() else {
        return all().find(|v| v.id.to_string() == name).ok_or_else(|| {
            let (kind, names) = (format!("volume of {key}"), all().map(|v| v.name.as_str()));
            Rejection::unknown(Code::UnknownVolume, &kind, name, names)
        });
    };
    if named.any(|other| other.kind != first.kind) {
        let message = format!("two volumes of {key} have the name {name}");
        return Err(Rejection::new(Code::InvalidName, message).hint("give its ID: fleet volumes"));
    }
    Ok(first)
}

/// Returns the volume whose size the report of `node` changes, and that new size.
pub(crate) fn changed_by<'a>(
    state: &'a State,
    node: NodeId,
    report: &Report,
) -> Option<(&'a Volume, Size)> {
    let volume = state.volumes.get(&report.volume)?;
    if volume.node != Some(node) {
        return None;
    }
    let has_jobs = report.obstacle.is_some() && state.has_jobs_on(volume);
    let size = Size::after(volume.size.as_ref(), report, has_jobs)?;
    (volume.size.as_ref() != Some(&size)).then_some((volume, size))
}
