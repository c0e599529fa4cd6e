//! Selects what an export of a build or an environment has (docs/reference/backups.md).

use std::collections::BTreeSet;

use crate::{
    Rejection, State,
    app::{
        environment::{Environment, Settings},
        release::{Release, differing},
    },
    build::{Build, BuildStatus, image::BuildImage, image::ImageSource},
    builtin::SELF_SIGNED,
    command::{Import, ImportedEnvironment, NewBuild},
    data::{
        resource::Password,
        snapshot::{Content, Part, Snapshot},
        volume::Kind,
    },
    ids::{BuildId, EnvironmentKey, LoadedKey, NodeId, VolumeId},
    manifest::{Completion, Variables},
    rejection::Code,
    rules::{
        cloning::Inheritance,
        reference,
        write_only::{Mask, PLACEHOLDER},
    },
};

/// An export without its blobs.
#[derive(Clone, Debug)]
pub struct Export {
    pub import: Import,
    /// Its own build, and the earlier builds from which it has the image of a stateful service.
    pub builds: BTreeSet<BuildId>,
    /// What the exporting user must know, one sentence each.
    pub warnings: Vec<String>,
    /// What the importing user must set up again, such as `domain example.org`.
    pub omitted: Vec<String>,
    /// Why an import must not start the app.
    pub hold: Option<String>,
}

/// The snapshot that has the data of an export.
#[derive(Clone, Copy, Debug)]
pub enum Data<'a> {
    /// It will be taken next. The export has no data, and serves only as a check.
    Planned,
    /// The environment must have no data.
    None,
    Snapshot(&'a str),
}

/// # Errors
/// If the build is not complete.
pub fn of_build(build: &Build) -> Result<Export, Rejection> {
    Ok(Export {
        import: Import {
            build: new_build(build, Vec::new(), &Variables::new())?,
            environment: None,
        },
        builds: [build.id.clone()].into(),
        warnings: Vec::new(),
        omitted: Vec::new(),
        hold: None,
    })
}

/// Exports the active release, or else the one that was active last, or else the newest.
///
/// # Errors
/// If there is no such release with a complete build, or if some data would be missing.
pub fn of_environment(
    state: &State,
    key: &EnvironmentKey,
    data: Data<'_>,
    with_write_only: bool,
) -> Result<Export, Rejection> {
    let environment = reference::environment(state, key)?;
    let (release, build) = release(state, environment)?;
    let snapshot = snapshot(state, key, data)?;
    let parts = snapshot.map_or(&[][..], |it| &it.parts);
    let mut variables = release.variables.clone();
    let mut withheld = Vec::new();
    for name in environment.write_only.iter().filter(|_| !with_write_only) {
        withheld.extend(variables.remove(name).map(|_| name.to_string()));
    }
    let is_running =
        state.loaded_in(key).next().is_some() || state.jobs.active_in(key).next().is_some();
    let workers = workers(build).join(", ");
    let hold = if !withheld.is_empty() {
        let names = withheld.join(", ");
        Some(format!("the export lacks the write-only variables {names}"))
    } else {
        (is_running && !workers.is_empty()).then(|| {
            format!("{key} was running when it was exported, so these could run twice: {workers}")
        })
    };
    let mut warnings = Vec::from_iter(later_writes(state, key, is_running, (release, snapshot)));
    warnings.extend(gaps(state, environment, release, &withheld));
    let scripts = state.apps.get(&key.app).into_iter();
    let scripts = scripts.flat_map(|app| app.sql_scripts.values().cloned());
    let mut data = Vec::from_iter(parts.iter().cloned().map(without_location));
    if !with_write_only {
        let mask = Mask::of(state, key);
        data.iter_mut().for_each(|it| withhold_password(it, &mask));
    }
    let kept = kept_images(state, release, parts);
    let built = kept
        .iter()
        .filter(|it| matches!(it.0.source, ImageSource::Dockerfile(_)));
    let builds = built
        .map(|it| &it.1.id)
        .chain([&build.id])
        .cloned()
        .collect();
    let import = Import {
        build: new_build(build, kept, &variables)?,
        environment: Some(ImportedEnvironment {
            write_only: environment.write_only.clone(),
            masked_variables: environment.masked_variables.clone(),
            variables,
            settings: settings(state, environment),
            former_names: environment.former_names.clone(),
            sql_scripts: scripts.collect(),
            data,
        }),
    };
    Ok(Export {
        import,
        builds,
        warnings,
        omitted: omitted(state, environment),
        hold,
    })
}

fn release<'a>(
    state: &'a State,
    environment: &Environment,
) -> Result<(&'a Release, &'a Build), Rejection> {
    let key = &environment.key;
    if environment.cloning.is_some() {
        let message = format!("environment {} does not have its data", key.name);
        return Err(Rejection::new(Code::NotReady, message)
            .hint(format!("fleet env describe {} -a {}", key.name, key.app)));
    }
    let last = state.last_deactivated(key).map(|release| &release.id);
    let id = (environment.active.as_ref())
        .or(last)
        .or(environment.newest_release.as_ref());
    let found = id.and_then(|id| {
        let release = state.releases.get(id)?;
        Some((release, state.builds.get(release.build.as_ref()?)?))
    });
    found.ok_or_else(|| {
        Rejection::new(Code::NothingActive, format!("{key} has no build to export"))
            .hint(format!("deploy one: fleet deploy {}", key.flags()))
    })
}

fn snapshot<'a>(
    state: &'a State,
    key: &EnvironmentKey,
    data: Data<'_>,
) -> Result<Option<&'a Snapshot>, Rejection> {
    let list = format!("list them: fleet snapshot list {}", key.flags());
    let snapshot = match data {
        Data::Snapshot(name) => Some(state.snapshot_named(&key.app, name)?),
        Data::Planned | Data::None => None,
    };
    if let Some(it) = snapshot.filter(|it| it.environment != *key || !it.is_usable()) {
        let message = format!("{} is not an available snapshot of {key}", it.name);
        return Err(Rejection::new(Code::NoData, message).hint(list));
    }
    for source in state.snapshot_sources(key) {
        let message = match (state.source_outage(&source), data) {
            _ if snapshot.is_some_and(|it| it.part(&source.name).is_some()) => continue,
            (None, Data::Planned) => continue,
            (None, _) => format!("the export would lack {}", source.name),
            (Some(outage), _) => outage,
        };
        return Err(Rejection::new(Code::NoData, message).hint(format!(
            "add --snapshot SNAPSHOT with one that has all data; {list}"
        )));
    }
    Ok(snapshot)
}

/// The ids of nodes and volumes would name others in the importing cluster. No object has the id 0.
fn without_location(mut part: Part) -> Part {
    (part.source.node, part.source.volume) = (NodeId(0), VolumeId(0));
    if let Some(data) = &mut part.data {
        data.blob.replicas.clear();
    }
    part
}

/// The password of a converted database can come from a write-only variable.
fn withhold_password(part: &mut Part, mask: &Mask<'_>) {
    if let Content::Dump(definition) = &mut part.source.content
        && let Some(former) = &mut definition.former_service
    {
        former.password.take_if(|it| mask.covers(it.as_str()));
    }
}

/// Returns the images of earlier builds that resources and stateful services still run, each with
/// its build. Their data may not work with what the same tag named later.
fn kept_images<'a>(
    state: &'a State,
    release: &Release,
    parts: &[Part],
) -> Vec<(BuildImage, &'a Build)> {
    let entry = |source, image, services| BuildImage {
        source,
        services,
        init_steps: BTreeSet::new(),
        resources: BTreeSet::new(),
        image: Some(image),
    };
    let own = release.build.as_ref().and_then(|id| state.builds.get(id));
    let of_resources = parts.iter().filter_map(|part| {
        let definition = part.source.content.definition()?;
        let (reference, image) = (definition.image.clone()?, definition.image(state)?);
        let build = state.builds.get(&definition.build)?;
        (own?.pulled_image(&reference) != Some(image)).then(|| {
            let source = ImageSource::Registry { reference };
            (entry(source, image.clone(), BTreeSet::new()), build)
        })
    });
    let loaded = state.loaded.get(&LoadedKey {
        environment: release.environment.clone(),
        release: release.id.clone(),
    });
    let kept = loaded.into_iter().flat_map(|it| &it.kept_images);
    let of_services = kept.filter_map(|(service, id)| {
        let build = state.builds.get(id)?;
        let mut images = build.images.iter();
        let found = images.find(|it| it.services.contains(service))?.clone();
        let services = [service.clone()].into();
        Some((entry(found.source, found.image?, services), build))
    });
    of_resources.chain(of_services).collect()
}

/// The `kept` images come first, because the first match is used. The build's record of its
/// variables keeps only the values that are also in `variables`.
fn new_build(
    build: &Build,
    kept: Vec<(BuildImage, &Build)>,
    variables: &Variables,
) -> Result<NewBuild, Rejection> {
    let problem = match &build.status {
        BuildStatus::Complete => None,
        BuildStatus::Running => Some("has not ended"),
        BuildStatus::Failed { .. } => Some("has failed"),
    };
    if let Some(problem) = problem {
        let message = format!("build {} {problem}", build.name);
        return Err(Rejection::new(Code::NotReady, message)
            .hint(format!("fleet builds info {} -a {}", build.id, build.app)));
    }
    let (mut images, mut layers) = (Vec::new(), BTreeSet::new());
    let own = build.images.iter().map(|it| (it.clone(), build));
    for (mut entry, owner) in kept.into_iter().chain(own) {
        if let ImageSource::Dockerfile(dockerfile) = &mut entry.source {
            dockerfile.args.clear();
            dockerfile.variables.retain(|name, used| {
                let now = variables.get(name.as_str());
                if !used.is_empty() && now.is_some_and(|now| **now != **used) {
                    PLACEHOLDER.clone_into(used);
                }
                now.is_some()
            });
        }
        let digests = entry.image.iter().flat_map(|image| &image.layers);
        let blobs = digests.filter_map(|digest| owner.layer(digest));
        layers.extend(blobs.map(|blob| (blob.digest.clone(), blob.size)));
        images.push(entry);
    }
    Ok(NewBuild {
        app: build.app.clone(),
        name: build.name.clone(),
        message: build.message.clone(),
        digest: build.digest.clone(),
        size: build.size,
        manifest: build.manifest.clone(),
        stored_on: NodeId(0),
        environment: None,
        description: None,
        images,
        layers: layers.into_iter().collect(),
        commit: build.commit.clone(),
    })
}

/// Returns what a clone inherits, and the protection. The importing cluster sets the secret of the
/// sign-in, so that the tokens of one cluster do not work in the other.
fn settings(state: &State, environment: &Environment) -> Settings {
    let own = &environment.settings;
    Settings {
        protected: own.protected,
        sign_in: own.sign_in.as_ref().map(|_| Password::default()),
        copied_from: Vec::new(),
        ..Inheritance::of(state, environment).settings(&environment.key.name)
    }
}

/// Returns the timers, and the services that work without receiving requests.
fn workers(build: &Build) -> Vec<String> {
    let manifest = &build.manifest;
    let services = manifest.services.iter().filter(|(name, it)| {
        it.port.is_none()
            && it.ports.is_empty()
            && it.runtime.lifetime.completion != Completion::Required
            && !manifest.is_server(name)
    });
    let services = services.map(|(name, _)| format!("service {name}"));
    let timers = manifest.timers.keys().map(|name| format!("timer {name}"));
    services.chain(timers).collect()
}

fn later_writes(
    state: &State,
    key: &EnvironmentKey,
    is_running: bool,
    (release, snapshot): (&Release, Option<&Snapshot>),
) -> Option<String> {
    if let Some(it) = snapshot.filter(|it| is_running || Some(it.created) < release.deactivated) {
        let (name, time) = (&it.name, it.created.utc());
        return Some(format!(
            "the export lacks the writes since snapshot {name} of {time}"
        ));
    }
    let EnvironmentKey { app, name } = key;
    (is_running && !state.snapshot_sources(key).is_empty()).then(|| {
        format!(
            "{key} is running, so the export lacks the writes from now on; to move the app, stop \
             it first: fleet env {name} unload active --wait -a {app}"
        )
    })
}

/// Describes what the user may expect in the export, but does not get.
fn gaps(
    state: &State,
    environment: &Environment,
    release: &Release,
    withheld: &[String],
) -> Vec<String> {
    let key = &environment.key;
    let pending = differing(&environment.variables, &release.variables);
    let others = state.environments_of(&key.app);
    let others = others.filter(|it| it.key != *key && it.preview.is_none());
    let per_node = state.volumes_of(key).filter(|it| it.kind == Kind::PerNode);
    let lists: [(BTreeSet<String>, &str); 4] = [
        (
            withheld.iter().cloned().collect(),
            "write-only variables, which only an admin of the cluster exports",
        ),
        (
            pending.map(ToString::to_string).collect(),
            "changes of variables that are not promoted",
        ),
        (
            per_node.map(|it| it.name.clone()).collect(),
            "volumes of agent services",
        ),
        (
            others.map(|it| it.key.name.to_string()).collect(),
            "other environments, which -e ENV selects",
        ),
    ];
    let lists = lists.into_iter().filter(|(names, _)| !names.is_empty());
    lists
        .map(|(names, what)| {
            let names = Vec::from_iter(names).join(", ");
            format!("the export lacks the {what}: {names}")
        })
        .collect()
}

fn omitted(state: &State, environment: &Environment) -> Vec<String> {
    let settings = &environment.settings;
    let domains = environment.domains.keys().map(|it| format!("domain {it}"));
    let certificate = Some(&settings.certificate).filter(|it| *it != SELF_SIGNED);
    let branches = settings.tracked_branches.iter();
    let collectors = settings.logs.syslog.iter().chain(&settings.logs.otlp);
    let app = state.apps.get(&environment.key.app);
    let previews = app.and_then(|it| it.previews.as_ref());
    let remote = state.repository(&environment.key.app).remote;
    domains
        .chain(certificate.map(|it| format!("certificate {it}")))
        .chain(remote.map(|_| "the Git repository".to_owned()))
        .chain(branches.map(|it| format!("tracking of branch {it}")))
        .chain(previews.map(|_| "previews".to_owned()))
        .chain(collectors.map(|it| format!("log collector {}", it.url)))
        .collect()
}
