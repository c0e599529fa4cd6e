//! The keys of a manifest that reach beyond its app.
//!
//! An admin of the cluster allows them for an app by building it once. Others can then build it
//! with the same ones.

use std::collections::BTreeSet;

use crate::{
    Rejection, State,
    ids::AppName,
    manifest::{Manifest, MetricSource, Storage},
    rejection::Code,
};

/// # Errors
/// If `manifest` has a privilege that neither a running build of the app nor its newest one has.
pub fn check(state: &State, app: &AppName, manifest: &Manifest) -> Result<(), Rejection> {
    let builds = state.builds_newest_first(app);
    let loaded = state
        .loaded
        .keys()
        .filter(|key| key.environment.app == *app);
    let running = loaded.filter_map(|key| {
        state
            .builds
            .get(state.releases.get(&key.release)?.build.as_ref()?)
    });
    let allowed = running
        .chain(builds.first().copied())
        .flat_map(|build| of(&build.manifest))
        .collect();
    let new = Vec::from_iter(&of(manifest) - &allowed).join(", ");
    if new.is_empty() {
        return Ok(());
    }
    let message = format!("adding {new} to the manifest needs the role admin on *");
    Err(
        Rejection::new(Code::PermissionDenied, message).hint(format!(
            "an admin of the cluster allows it by building this code once: fleet build -a {app}"
        )),
    )
}

fn of(manifest: &Manifest) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for service in manifest.services.values() {
        let flags = [
            (service.runtime.privileged, "privileged"),
            (
                service.runtime.security.unconfined,
                "an unconfined seccomp profile",
            ),
            (service.agent, "agent"),
        ];
        found.extend(
            flags
                .iter()
                .filter(|(on, _)| *on)
                .map(|(_, name)| (*name).to_owned()),
        );
        // A control node requests it.
        if let Some(MetricSource::Url(url)) = service.external_metric.as_ref().map(|it| &it.source)
            && !url.starts_with('/')
        {
            found.insert(format!("the metric URL {url}"));
        }
        for mount in &service.runtime.mounts {
            if let Storage::Host(path) = &mount.storage {
                let mode = if mount.read_only {
                    "read-only"
                } else {
                    "writable"
                };
                found.insert(format!("the {mode} host path {path}"));
            }
        }
    }
    found
}
