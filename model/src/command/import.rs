//! Imports a build or an environment that another cluster has exported (docs/reference/backups.md).
//!
//! An imported environment is a clone whose snapshot is already stored.

use std::{collections::BTreeMap, sync::Arc};

use fleet_wire::Wire;
use imbl::{OrdMap, OrdSet};

use super::{
    Code, Detail, NewBuild, Rejection, SqlScriptChange, app, build, checks::invalid, cloning,
    environment, snapshot::lifecycle, sql_script, status,
};
use crate::{
    State,
    app::environment::Settings,
    build::image::{Image, ImageSource},
    builtin::DEFAULT_ENVIRONMENT,
    cluster::node::Node,
    cluster::node::Role,
    data::{
        cloning::{ClonePhase, Cloning},
        snapshot::{Content, Filter, Part, Snapshot, SourceName, Status, Transfer, Trigger},
        sql_script::SqlScript,
    },
    ids::{BuildId, Digest, EnvironmentKey, EnvironmentName, NodeId, SnapshotId},
    manifest::Variables,
    rules::{copies, restores},
    state::replay::Old,
};

/// What an export has besides its blobs. The importing cluster sets `app`, `environment` and
/// `stored_on` of the build, and all blobs must be on that node.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Import {
    /// It has all its images, and its archive is the output of its build commands.
    #[wire(1)]
    pub build: NewBuild,
    /// If set, the environment of `build` is created. If `build` names none, the app is created.
    #[wire(2)]
    pub environment: Option<ImportedEnvironment>,
}

/// The parts of an environment that do not depend on its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ImportedEnvironment {
    #[wire(1)]
    pub variables: Variables,
    #[wire(2)]
    pub masked_variables: OrdSet<Arc<str>>,
    #[wire(3)]
    pub write_only: OrdSet<Arc<str>>,
    #[wire(4)]
    pub settings: Settings,
    #[wire(5)]
    pub former_names: OrdMap<SourceName, String>,
    /// Those of its app. They are imported only with a new app, and do not run.
    #[wire(6)]
    pub sql_scripts: Vec<SqlScript>,
    /// The parts of a snapshot, without nodes and volumes.
    #[wire(7)]
    pub data: Vec<Part>,
}

impl Import {
    /// Returns the archive, the layers and the parts of the snapshot, with their sizes.
    #[must_use]
    pub fn blobs(&self) -> BTreeMap<&Digest, u64> {
        let layers = self.build.layers.iter();
        let parts = self.environment.iter().flat_map(|it| &it.data);
        let parts = parts.flat_map(|part| &part.data);
        std::iter::once((&self.build.digest, self.build.size))
            .chain(layers.map(|(digest, size)| (digest, *size)))
            .chain(parts.map(|data| (&data.blob.digest, data.blob.size)))
            .collect()
    }
}

pub(super) fn apply(
    state: &mut State,
    import: Import,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let mut new = import.build;
    for entry in &new.images {
        check_image(state, entry.image.as_ref(), &entry.source.to_string())?;
    }
    let (mut data, node) = (None, new.stored_on);
    if let Some(imported) = import.environment {
        let key = create_environment(state, &new, &imported.sql_scripts, actor)?;
        configure(state, &key, &imported)?;
        new.environment = Some(key.name.clone());
        data = Some((key, imported.data)).filter(|(_, parts)| !parts.is_empty());
    }
    if !state.replays(Old::BUILDS_IGNORE_ENVIRONMENTS) {
        assign_to_target(&mut new);
    }
    let detail = build::create(state, new, actor)?;
    let id = BuildId::from_index(state.index);
    if let Some(build) = state.builds.get_mut(&id) {
        // Its build commands have run in the other cluster.
        build.step = None;
    }
    build::complete(state, &id);
    if let Some((key, parts)) = data {
        load_data(state, &key, parts, &id, node)?;
    }
    Ok(detail)
}

/// The name of the exported environment can be that of another one here, with other deployers.
fn assign_to_target(new: &mut NewBuild) {
    let Some(target) = &new.environment else {
        return;
    };
    for image in &mut new.images {
        if let ImageSource::Dockerfile(dockerfile) = &mut image.source {
            dockerfile.environment.clone_from(target);
        }
    }
}

fn check_image(state: &State, image: Option<&Image>, source: &str) -> Result<(), Rejection> {
    let Some(image) = image else {
        let message = format!("the export lacks the image of {source}");
        return Err(Rejection::new(Code::InvalidValue, message));
    };
    // A worker that has just joined has not reported its architecture yet.
    let is_unknown = |it: &Node| it.facts.is_none() && !state.replays(Old::IMPORTS_NEED_FACTS);
    if state
        .nodes_with(Role::Worker)
        .any(|it| image.runs_on(it) || is_unknown(it))
    {
        return Ok(());
    }
    let architecture = &image.architecture;
    let message = format!("no worker can run the image of {source}, which is for {architecture}");
    Err(Rejection::new(Code::Unsupported, message).hint(format!(
        "add a worker that runs containers for {architecture}; see fleet node list"
    )))
}

fn create_environment(
    state: &mut State,
    new: &NewBuild,
    scripts: &[SqlScript],
    actor: &Arc<str>,
) -> Result<EnvironmentKey, Rejection> {
    let app = &new.app;
    if let Some(name) = &new.environment {
        return environment::add(state, app, name.as_str(), actor).map_err(|it| match it.code {
            Code::UnknownApp => it.hint("to create the app, import without -e"),
            _ => it,
        });
    }
    let key = EnvironmentKey {
        app: app.clone(),
        name: EnvironmentName::parse(DEFAULT_ENVIRONMENT).map_err(invalid)?,
    };
    let existing = state.environments.get(&key);
    if existing.is_some_and(|it| it.clone_failure().is_some()) {
        return environment::add(state, app, DEFAULT_ENVIRONMENT, actor);
    }
    app::create(state, app.as_str(), actor).map_err(|it| match it.code {
        Code::AlreadyExists => it.hint(format!(
            "choose another name: fleet apps import NAME; or add an environment: \
             fleet apps import {app} -e ENV"
        )),
        _ => it,
    })?;
    for script in scripts {
        sql_script::change(state, app, SqlScriptChange::Save(script.clone()), actor)?;
    }
    Ok(key)
}

fn configure(
    state: &mut State,
    key: &EnvironmentKey,
    imported: &ImportedEnvironment,
) -> Result<(), Rejection> {
    // The default would open a private app to everyone.
    let whitelist = &imported.settings.whitelist;
    if !state.whitelists.contains_key(whitelist.as_str()) {
        let message = format!("the app needs the whitelist {whitelist}, which this cluster lacks");
        return Err(
            Rejection::new(Code::UnknownWhitelist, message).hint(format!(
                "create it, and allow its networks: fleet whitelist create {whitelist}"
            )),
        );
    }
    let environment = status::edit_environment(state, key)?;
    environment.settings = imported.settings.clone();
    environment.variables = imported.variables.clone();
    environment.masked_variables = imported.masked_variables.clone();
    environment.write_only = imported.write_only.clone();
    environment.former_names = imported.former_names.clone();
    Ok(())
}

/// Adds a snapshot whose parts are stored on `node`, and lets the environment wait for it.
fn load_data(
    state: &mut State,
    key: &EnvironmentKey,
    mut parts: Vec<Part>,
    build: &BuildId,
    node: NodeId,
) -> Result<(), Rejection> {
    for Part { source, data } in &mut parts {
        if let Content::Dump(it) | Content::ResourceFiles(it, _) = &mut source.content {
            it.build = build.clone();
        }
        let Some(data) = data else {
            let message = format!("the export lacks the data of {}", source.name);
            return Err(Rejection::new(Code::InvalidValue, message));
        };
        let known = copies::size_and_replicas(state, &data.blob.digest);
        data.blob.replicas = known.map_or_else(OrdSet::new, |(_, replicas)| replicas.clone());
    }
    let id = SnapshotId(state.take_id());
    let snapshot = Snapshot {
        id,
        name: lifecycle::generated_name(state, key, Trigger::Manual)?,
        environment: key.clone(),
        trigger: Trigger::Manual,
        created: state.now,
        parts,
        status: Status::Creating(Transfer::new(state.now, state.index)),
        orphaned: None,
        kept_until: None,
    };
    state.snapshots.insert(id, snapshot.clone());
    for blob in snapshot.blobs() {
        lifecycle::add_copy(state, &blob.digest, node);
    }
    let cloning = Cloning {
        own_snapshot: Some(id),
        phase: ClonePhase::Waiting {
            items: restores::matching(&snapshot, &Filter::default()),
            scripts: Vec::new(),
        },
    };
    cloning::set_cloning(state, key, Some(cloning));
    Ok(())
}
