//! Creates and destroys builds, and records their replicas. Messages call a build a release too.

use std::{collections::BTreeMap, sync::Arc};

use fleet_wire::Wire;

use super::{
    Code, Detail, Rejection,
    checks::{find_app, find_node, refuse_if_used_by_jobs, writable_environment},
    release, system_actor,
};
use crate::{
    Cause, CauseKind, Remedy, State, Time,
    app::environment::{LoadedStatus, MAX_FRONTENDS},
    build::{Blob, Build, BuildStatus, BuildStep, git::CommitId, image::BuildImage},
    cluster::event::{self, Description},
    ids::{AppName, BuildId, Digest, EnvironmentKey, EnvironmentName, NodeId},
    manifest::{Manifest, Scale},
    maps::retain,
    rules::{copies, reference},
};

/// An uploaded and inspected artefact that becomes a build.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewBuild {
    #[wire(1)]
    pub app: AppName,
    /// The name by which users refer to the build, such as the commit `8ef9d2f`.
    #[wire(2)]
    pub name: String,
    /// A description, such as the commit message.
    #[wire(3)]
    pub message: String,
    #[wire(4)]
    pub digest: Digest,
    #[wire(5)]
    pub size: u64,
    #[wire(6)]
    pub manifest: Arc<Manifest>,
    /// The control node that received the upload.
    #[wire(7)]
    pub stored_on: NodeId,
    /// Creates a release in this environment, with its newest variables.
    #[wire(8)]
    pub environment: Option<EnvironmentName>,
    /// The description of that release. The default is `build NAME MESSAGE`.
    #[wire(9)]
    pub description: Option<String>,
    #[wire(10)]
    pub images: Vec<BuildImage>,
    /// Digest and size of the layers uploaded to `stored_on`. Other builds provide the rest.
    #[wire(11)]
    pub layers: Vec<(Digest, u64)>,
    #[wire(3100)]
    pub commit: Option<CommitId>,
}

pub(super) fn create(
    state: &mut State,
    new: NewBuild,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    find_app(state, &new.app)?;
    check_name(&new.name)?;
    check_counts(&new.manifest)?;
    find_node(state, new.stored_on)?;
    let environment = match new.environment {
        None => None,
        Some(name) => {
            let key = EnvironmentKey {
                app: new.app.clone(),
                name,
            };
            writable_environment(state, &key)?;
            Some(key)
        }
    };
    let id = BuildId::from_index(state.index);
    let default_description = describe(&new.name, &new.message);
    let needs_step = !new.manifest.source_steps().is_empty()
        || new.images.iter().any(|image| image.image.is_none());
    let layers = layers_of(state, &new.images, &new.layers, new.stored_on)?;
    let mut build = Build {
        id: id.clone(),
        app: new.app,
        name: new.name.clone(),
        message: new.message,
        commit: new.commit,
        digest: new.digest,
        size: new.size,
        manifest: new.manifest,
        status: BuildStatus::Running,
        step: needs_step.then(BuildStep::default),
        log: None,
        replicas: imbl::OrdSet::unit(new.stored_on),
        images: new.images,
        layers,
        builder: None,
        created: state.now,
        updated: state.now,
        revision: state.index,
    };
    build.keep_image_volumes();
    let message = format!("release {} created from {} bytes", build.name, build.size);
    let event = event::build::created(&build.id, message);
    state.record_for_app(actor, &build.app, new.name.clone(), event);
    let digest = build.digest.clone();
    state.builds.insert(id.clone(), build);
    complete(state, &id);
    restore_lost_builds(state, &digest, new.stored_on);
    for (layer, _) in &new.layers {
        add_copy(state, layer, new.stored_on);
    }
    let release = environment.map(|key| {
        let variables = state
            .environments
            .get(&key)
            .map(|environment| environment.variables.clone())
            .unwrap_or_default();
        let description = new.description.unwrap_or(default_description);
        release::create(state, &key, Some(id.clone()), variables, description, actor)
    });
    Ok(Detail::Build {
        id,
        name: new.name,
        release,
    })
}

/// Returns the layers of `images` with their replicas. The `new` ones are on `replica`; the others
/// must belong to an existing build.
pub(super) fn layers_of(
    state: &State,
    images: &[BuildImage],
    new: &[(Digest, u64)],
    replica: NodeId,
) -> Result<Vec<Blob>, Rejection> {
    if images.is_empty() {
        return Ok(Vec::new());
    }
    let mut layers = BTreeMap::new();
    let stored = copies::layers(state);
    for digest in images
        .iter()
        .flat_map(|image| &image.image)
        .flat_map(|image| &image.layers)
    {
        let received = new.iter().find(|(name, _)| name == digest);
        let layer = match (stored.get(digest), received) {
            (Some(layer), _) => Blob::clone(layer),
            (None, Some((_, size))) => Blob {
                digest: digest.clone(),
                size: *size,
                replicas: imbl::OrdSet::unit(replica),
            },
            (None, None) => {
                let message = format!("layer {digest} is no longer in the cluster; build again");
                return Err(Rejection::new(Code::InvalidValue, message));
            }
        };
        layers.insert(digest, layer);
    }
    Ok(layers.into_values().collect())
}

/// Returns a description such as `build 0a1b2c3d4e my commit message`.
pub(super) fn describe(name: &str, message: &str) -> String {
    format!("build {name} {message}").trim_end().to_owned()
}

/// Completes the builds that have enough replicas after control nodes were removed.
pub(super) fn complete_all(state: &mut State) {
    for id in state.builds.clone().keys() {
        complete(state, id);
    }
}

/// Marks a running build as complete once no worker has to work on it and enough nodes store it.
pub(super) fn complete(state: &mut State, id: &BuildId) {
    let Some(build) = state.builds.get(id) else {
        return;
    };
    if build.status == BuildStatus::Running
        && build.step.is_none()
        && build.copies() >= copies::required_replicas(state)
    {
        let event = event::build::available(id, format!("release {} is available", build.name));
        change(state, id, event, |build, _| {
            build.status = BuildStatus::Complete;
        });
    }
}

/// Applies `edit`, which also gets the current time, updates the build's revision, and records
/// `event`.
pub(super) fn change(
    state: &mut State,
    id: &BuildId,
    event: Description,
    edit: impl FnOnce(&mut Build, Time),
) {
    let Some(build) = state.builds.get_mut(id) else {
        return;
    };
    edit(build, state.now);
    build.updated = state.now;
    build.revision = state.index;
    let (app, name) = (build.app.clone(), build.name.clone());
    state.record_for_app(&system_actor(), &app, name, event);
}

pub(super) fn mark_failed(build: &mut Build, reason: Cause) {
    build.step = None;
    build.status = BuildStatus::Failed { reason };
}

/// Restores the builds that failed because no node had this blob any more. They then wait for more
/// replicas.
fn restore_lost_builds(state: &mut State, digest: &Digest, replica: NodeId) {
    let lost = |build: &&Build| {
        build.content().any(|(part, ..)| part == digest)
            && build.pending_images().next().is_none()
            && matches!(&build.status, BuildStatus::Failed { reason } if reason.kind == CauseKind::LostArtefact)
    };
    let ids: Vec<_> = state
        .builds
        .values()
        .filter(lost)
        .map(|b| b.id.clone())
        .collect();
    for id in &ids {
        if let Some(build) = state.builds.get_mut(id) {
            add_replica(build, digest, replica);
            if build.copies() > 0 {
                build.status = BuildStatus::Running;
            }
            build.revision = state.index;
        }
        complete(state, id);
    }
}

pub(super) fn record_copy(
    state: &mut State,
    digest: &Digest,
    node: NodeId,
) -> Result<Detail, Rejection> {
    find_node(state, node)?;
    super::snapshot::lifecycle::add_copy(state, digest, node);
    Ok(Detail::Batch {
        applied: add_copy(state, digest, node),
        stale: 0,
    })
}

/// Records a replica in every build that has the blob, and returns the number of these builds.
pub(super) fn add_copy(state: &mut State, digest: &Digest, node: NodeId) -> u32 {
    let ids: Vec<_> = state
        .builds
        .values()
        .filter(|build| build.blobs().any(|(blob, ..)| blob == digest))
        .map(|build| build.id.clone())
        .collect();
    restore_lost_builds(state, digest, node);
    for id in &ids {
        if let Some(build) = state.builds.get_mut(id) {
            add_replica(build, digest, node);
            build.revision = state.index;
        }
        complete(state, id);
    }
    ids.len() as u32
}

fn add_replica(build: &mut Build, digest: &Digest, node: NodeId) {
    for (_, replicas) in build.replicas_mut().filter(|(blob, _)| *blob == digest) {
        replicas.insert(node);
    }
}

pub(super) fn destroy(
    state: &mut State,
    app: &AppName,
    requested: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    find_app(state, app)?;
    let build = reference::only_build(state, app, requested)?.clone();
    refuse_if_loaded(state, &build)?;
    let jobs = state.jobs.active();
    let users = jobs.filter(|job| job.build(state).is_some_and(|used| used.id == build.id));
    refuse_if_used_by_jobs(users, "release")?;
    if let Some((_, user)) = state
        .builds_with_needed_images()
        .find(|(id, _)| **id == build.id)
    {
        let message = format!("{user} needs the software in release {}", build.name);
        return Err(Rejection::new(Code::InUse, message)
            .hint("the release is deleted automatically when nothing needs it"));
    }
    for key in &state.environment_keys(app) {
        super::base::remove_build(state, key, &build.id);
    }
    state.builds.remove(&build.id);
    // The releases of the destroyed build can never be loaded again. The newest release of each
    // environment stays, because it is the base for the next change of variables.
    let newest_releases: Vec<_> = state
        .environments_of(app)
        .filter_map(|e| e.newest_release.clone())
        .collect();
    retain(&mut state.releases, |id, release| {
        release.build.as_ref() != Some(&build.id) || newest_releases.contains(id)
    });
    let message = format!("release {} destroyed", build.name);
    let event = event::build::destroyed(&build.id, message);
    state.record_for_app(actor, &build.app, build.name.clone(), event);
    Ok(Detail::Build {
        id: build.id,
        name: build.name,
        release: None,
    })
}

fn refuse_if_loaded(state: &State, build: &Build) -> Result<(), Rejection> {
    let mut users = state.loaded.iter().filter(|(_, l)| l.build == build.id);
    let active = users
        .clone()
        .find(|(_, loaded)| loaded.status == LoadedStatus::Active);
    let Some((key, loaded)) = active.or_else(|| users.next()) else {
        return Ok(());
    };
    let (app, name) = (&build.app, &key.environment.name);
    let label = state.release_label(&key.release);
    let in_use = |what| {
        let message = format!("release {label} is {what} in environment {name}");
        Rejection::new(Code::InUse, message)
    };
    Err(match loaded.status {
        LoadedStatus::Active => in_use("active").hint(format!(
            "deploy or activate another release first: fleet deploy -e {name} -a {app}"
        )),
        LoadedStatus::Unloading => {
            in_use("being unloaded").hint("try again when its frontends have stopped")
        }
        _ => {
            let unload = Remedy::Unload(key.environment.clone(), loaded.release.to_string());
            in_use("loaded").remedy("unload it first", unload)
        }
    })
}

/// Checks that the number of frontends of each service is within its bounds, and that the maximum
/// is at most [`MAX_FRONTENDS`].
fn check_counts(manifest: &Manifest) -> Result<(), Rejection> {
    for (name, service) in &manifest.services {
        let Some(Scale { count, min, max }) = service.scale else {
            continue;
        };
        if min > count || count > max || max > MAX_FRONTENDS {
            return Err(Rejection::new(
                Code::InvalidValue,
                format!("service {name} is scaled to {count} within {min} to {max}"),
            )
            .hint(format!(
                "min <= count <= max <= {MAX_FRONTENDS} in the manifest's services.{name}.scale"
            )));
        }
    }
    Ok(())
}

/// Checks the name of a build, which becomes part of host names.
fn check_name(name: &str) -> Result<(), Rejection> {
    let valid = (1..=40).contains(&name.len())
        && name
            .bytes()
            .all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !name.starts_with('-')
        && !name.ends_with('-')
        && !matches!(name, "active" | "previous");
    if valid {
        return Ok(());
    }
    Err(Rejection::new(
        Code::InvalidName,
        format!("{name:?} is not a valid release name"),
    )
    .hint("lowercase letters, digits and dashes, 40 at most, as in 8ef9d2f"))
}
