//! Decides for each service of a new build whether it runs an image, and which one. A service
//! without an image runs as a plain process, outside a container.

mod arguments;
mod containers;
mod counts;
mod resources;

use std::collections::{BTreeMap, BTreeSet};

pub use self::arguments::{declared_arguments, is_public_variable};
use crate::{
    Rejection, State,
    build::BuildStatus,
    build::git::CommitId,
    build::image::{
        BUILDER_CAPABILITY, BuildImage, CONTAINERS_CAPABILITY, Dockerfile, Image, ImageSource,
    },
    cluster::node::{Node, Role},
    ids::{EnvironmentKey, ServiceName},
    manifest::{Build, Manifest, Service, interpolated, variable_names_in},
    process::assignment::PRIVILEGED_CAPABILITY,
    rejection::Code,
};

/// The value of `build.manifest` (the path of the Dockerfile) that makes a service a plain process
/// even if a Dockerfile exists.
const NO_DOCKERFILE: &str = "none";

/// The maximum number of distinct images, so that a build fits in one Raft log entry.
const MAX_IMAGES: usize = 64;

/// The paths in a source archive, in the form that [`source_path`] returns.
pub trait SourceTree {
    fn is_file(&self, path: &str) -> bool;
    fn is_directory(&self, path: &str) -> bool;
}

pub struct BuildInput<'a> {
    /// The environment whose variables fill in `${NAME}` and provide the build secrets.
    pub environment: &'a EnvironmentKey,
    pub manifest: &'a Manifest,
    pub tree: &'a dyn SourceTree,
    pub options: &'a BuildOptions,
}

/// The build options from the command line, and what is known about the source.
#[derive(Clone, Debug, Default)]
pub struct BuildOptions {
    pub args: BTreeMap<String, String>,
    pub no_cache: bool,
    /// Used for all services without an `image` of their own.
    pub source: Option<ImageSource>,
    /// The content of an [`ImageSource::Upload`].
    pub uploaded: Option<Image>,
    pub commit: Option<CommitId>,
    /// The [`declared_arguments`] of each Dockerfile, by its path.
    pub declared: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Default)]
pub struct Selection {
    /// The manifest with the working directories of its plain processes.
    pub manifest: Manifest,
    pub images: Vec<BuildImage>,
    /// All reasons why the build cannot be created.
    pub problems: Vec<Rejection>,
    pub notices: Vec<String>,
}

#[must_use]
pub fn select(state: &State, input: &BuildInput<'_>) -> Selection {
    let mut selector = Selector {
        state,
        input,
        selection: Selection {
            manifest: input.manifest.clone(),
            ..Selection::default()
        },
    };
    for (name, service) in &input.manifest.services {
        for mut problem in selector.add(name, service) {
            problem.message = format!("service {name}: {}", problem.message);
            selector.selection.problems.push(problem);
        }
    }
    selector.add_resources();
    selector.limit_stateful_services();
    selector.keep_pulled_images();
    selector.check_container_options();
    selector.check_images();
    selector.check_public_variables();
    selector.check_privileged();
    selector.selection
}

/// A path relative to the root of the source, without `.` and `..`; the root itself is empty.
/// `None` if the path leaves the source.
#[must_use]
pub fn source_path(path: &str) -> Option<String> {
    if path.starts_with('/') {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

struct Selector<'a> {
    state: &'a State,
    input: &'a BuildInput<'a>,
    selection: Selection,
}

impl Selector<'_> {
    /// Adds the images of the service and of its `initContainer` to the selection, and returns the
    /// problems found.
    fn add(&mut self, name: &ServiceName, service: &Service) -> Vec<Rejection> {
        let mut problems = Vec::new();
        if let Some(reference) = &service.runtime.init_image {
            match self.reference(reference) {
                Ok(source) => _ = self.image(source).init_steps.insert(name.clone()),
                Err(problem) => problems.push(problem),
            }
        }
        let source = match (&service.image, &self.input.options.source) {
            (Some(reference), _) => self.reference(reference),
            (None, Some(source)) => Ok(source.clone()),
            (None, None) => {
                let Some(dockerfile) = self.dockerfile(name, service).transpose() else {
                    problems.extend(service.runtime.entrypoint.iter().map(|_| {
                        let message = "it has an entrypoint, but no image";
                        invalid(
                            message.into(),
                            "put the entrypoint at the start of its command",
                        )
                    }));
                    return problems;
                };
                let secrets = service.build.iter().flat_map(|build| &build.secrets);
                let required = self.require(secrets.map(String::as_str), "build.secrets");
                problems.extend(required.err());
                dockerfile.map(ImageSource::Dockerfile)
            }
        };
        match source {
            Ok(source) => _ = self.image(source).services.insert(name.clone()),
            Err(problem) => problems.push(problem),
        }
        let security = service.runtime.security_error.clone();
        problems.extend(security.map(|error| invalid(error, "see docs/reference/containers.md")));
        problems
    }

    /// The image with this source, added if it is new.
    fn image(&mut self, source: ImageSource) -> &mut BuildImage {
        let images = &mut self.selection.images;
        let found = images.iter().position(|image| image.source == source);
        let position = found.unwrap_or_else(|| {
            let uploaded = self.input.options.uploaded.clone();
            images.push(BuildImage {
                image: uploaded.filter(|_| matches!(source, ImageSource::Upload { .. })),
                source,
                services: BTreeSet::new(),
                init_steps: BTreeSet::new(),
                resources: BTreeSet::new(),
            });
            images.len() - 1
        });
        &mut images[position]
    }

    /// Returns the registry image that `template` names once its `${NAME}` variables are filled in.
    fn reference(&self, template: &str) -> Result<ImageSource, Rejection> {
        self.require(variable_names_in(template), &format!("image {template}"))?;
        let reference = self.interpolate(template);
        Ok(ImageSource::Registry { reference })
    }

    /// Returns the Dockerfile of the service, or `None` for a plain process.
    fn dockerfile(
        &mut self,
        name: &ServiceName,
        service: &Service,
    ) -> Result<Option<Dockerfile>, Rejection> {
        let default = Build::default();
        let build = service.build.as_ref().unwrap_or(&default);
        let plain = |why: &str| match service.command {
            _ if service.runtime.container.docker_defaults => Err(invalid(
                why.into(),
                "correct `build`, and check that Git does not ignore the Dockerfile",
            )),
            Some(_) => Ok(None),
            None => Err(
                Rejection::new(Code::Unsupported, format!("it has no command, and {why}"))
                    .hint("add a Dockerfile, or set `image` or `command` in the manifest"),
            ),
        };
        // Do not check that the directory of a build command exists: an earlier command may create
        // it.
        if build.command.is_some() {
            return plain("build.command makes it a plain process");
        }
        if service.command.is_some() && self.predates_images(name, service) {
            let file = source_path(&format!("{}/{}", build.path, build.manifest));
            if let Some(file) = file.filter(|file| self.input.tree.is_file(file)) {
                self.selection.notices.push(format!(
                    "service {name} stays a plain process; to build {file}, set build.manifest to ./{}", build.manifest
                ));
            }
            return Ok(None);
        }
        let context = self.context(build)?;
        if let Some(service) = self.selection.manifest.services.get_mut(name) {
            service.runtime.directory = Some(context.clone());
        }
        if build.manifest == NO_DOCKERFILE {
            return plain("build.manifest is none");
        }
        let file = format!("./{context}/{}", self.interpolate(&build.manifest));
        let file = source_path(&file).ok_or_else(|| outside("build.manifest", &build.manifest))?;
        if !self.input.tree.is_file(&file) {
            let missing = format!("the source has no file {file}");
            return match build.manifest == default.manifest {
                true => plain(&missing),
                false => Err(invalid(missing, "build.manifest is relative to build.path")),
            };
        }
        let (args, variables) = self.arguments(service, build, &file);
        Ok(Some(Dockerfile {
            context,
            file,
            args,
            variables,
            secrets: build.secrets.clone(),
            environment: self.input.environment.name.clone(),
            target: build
                .target
                .as_deref()
                .map(|target| self.interpolate(target)),
            no_cache: self.input.options.no_cache,
        }))
    }

    fn context(&self, build: &Build) -> Result<String, Rejection> {
        let path = source_path(&self.interpolate(&build.path));
        let path = path.ok_or_else(|| outside("build.path", &build.path))?;
        if path.is_empty() || self.input.tree.is_directory(&path) {
            return Ok(path);
        }
        Err(invalid(
            format!("the build directory {path} is not in the source"),
            "correct `build` in the manifest, and check .gitignore and .dockerignore",
        ))
    }

    /// Whether the service must stay a plain process. Version 0.1.0 ran every service that way, in
    /// the root of the source, and recorded no directory. An upgrade keeps this behaviour until the
    /// service's `build` changes.
    fn predates_images(&self, name: &ServiceName, service: &Service) -> bool {
        let builds = self.state.builds_newest_first(&self.input.environment.app);
        let last = builds
            .into_iter()
            .filter(|build| build.status == BuildStatus::Complete)
            .find_map(|build| Some((build, build.manifest.services.get(name)?)));
        last.is_some_and(|(build, before)| {
            build.image_of(name).is_none()
                && before.runtime.directory.is_none()
                && before.build == service.build
        })
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let environment = self.state.environments.get(self.input.environment)?;
        environment.variables.get(name).map(|value| &**value)
    }

    fn interpolate(&self, text: &str) -> String {
        // The result is shown, as the name of an image or a path.
        let environment = self.state.environments.get(self.input.environment);
        interpolated(text, |name| {
            match environment.is_some_and(|it| it.write_only.contains(name)) {
                true => Some(super::write_only::PLACEHOLDER),
                false => self.variable(name),
            }
        })
    }

    fn require<'n>(
        &self,
        names: impl Iterator<Item = &'n str>,
        needed_by: &str,
    ) -> Result<(), Rejection> {
        let missing: Vec<_> = names.filter(|name| self.variable(name).is_none()).collect();
        let Some(first) = missing.first() else {
            return Ok(());
        };
        let EnvironmentKey { app, name } = self.input.environment;
        let message = format!(
            "{needed_by} needs variables that are not set: {}",
            missing.join(", ")
        );
        Err(Rejection::new(Code::MissingVariables, message)
            .hint(format!("fleet env set {first}=VALUE -a {app} -e {name}")))
    }

    fn check_privileged(&mut self) {
        let selection = &mut self.selection;
        let mut workers = self.state.nodes_with(Role::Worker);
        // A worker that has only just joined has not reported its capabilities (`facts`) yet, so it
        // counts as allowing privileged services.
        let is_allowed = self.state.nodes.is_empty()
            || workers.any(|node| node.facts.is_none() || node.supports(PRIVILEGED_CAPABILITY));
        let services = selection.manifest.services.iter_mut();
        for (name, service) in services.filter(|(_, service)| service.runtime.privileged) {
            if !selection
                .images
                .iter()
                .any(|image| image.services.contains(name))
            {
                service.runtime.privileged = false;
                let notice =
                    format!("service {name}: privileged has no effect without a container");
                selection.notices.push(notice);
            } else if !is_allowed {
                let message = format!("service {name} is privileged, but no worker allows that");
                selection.problems.push(Rejection::new(Code::Unsupported, message).hint(
                    "set allow_privileged = true in the settings of a worker and restart its fleetd, \
                     or add only the needed capabilities with securityContext",
                ));
            }
        }
    }

    fn check_images(&mut self) {
        let Selection {
            images,
            problems,
            notices,
            ..
        } = &mut self.selection;
        if images.len() > MAX_IMAGES {
            let message = format!(
                "the build has {} images; the limit is {MAX_IMAGES}",
                images.len()
            );
            problems.push(invalid(
                message,
                "split the app, or share images between services",
            ));
        }
        if let Some(requested) = &self.input.options.source
            && images.iter().all(|image| image.source != *requested)
        {
            let message = format!("no service would run {requested}: each has its own `image`");
            problems.push(invalid(
                message,
                "remove `image` from a service, or omit --image",
            ));
        }
        let builds = images
            .iter()
            .any(|image| image.source.required_capability() == BUILDER_CAPABILITY);
        if !builds && !self.input.options.args.is_empty() {
            notices
                .push("--build-args has no effect: no service is built from a Dockerfile".into());
        }
        problems.extend(check_workers(self.state, images));
    }
}

fn check_workers(state: &State, images: &[BuildImage]) -> Vec<Rejection> {
    let workers: Vec<&Node> = state.nodes_with(Role::Worker).collect();
    // A worker that has only just joined has not reported its capabilities yet. The build waits for
    // it. `fleet check` has no cluster, and so a state without nodes.
    if images.is_empty()
        || state.nodes.is_empty()
        || workers.iter().any(|node| node.facts.is_none())
    {
        return Vec::new();
    }
    let missing_capability = |capability: &str, action: &str, alternative: &str| {
        if workers.iter().any(|node| node.supports(capability)) {
            return None;
        }
        let cause = workers.iter().find_map(|node| {
            Some(format!(
                " ({}: {})",
                node.name,
                node.capability(capability)?.detail
            ))
        });
        let message = format!("no worker can {action}{}", cause.unwrap_or_default());
        Some(Rejection::new(Code::Unsupported, message).hint(format!(
            "fleet node describe NODE shows what a worker lacks{alternative}"
        )))
    };
    let mut problems = Vec::new();
    if images
        .iter()
        .any(|image| image.source.required_capability() == BUILDER_CAPABILITY)
    {
        problems.extend(missing_capability(
            BUILDER_CAPABILITY,
            "build a Dockerfile",
            "",
        ));
    }
    let only_resources =
        |image: &BuildImage| image.services.is_empty() && image.init_steps.is_empty();
    // Resources, such as databases, can also run without containers, from the Debian packages that
    // are installed on a node.
    let alternative = match images.iter().all(only_resources) {
        true => "; or run resources from packages: see docs/reference/data.md",
        false => "",
    };
    problems.extend(missing_capability(
        CONTAINERS_CAPABILITY,
        "run containers",
        alternative,
    ));
    for image in images.iter().filter_map(|image| image.image.as_ref()) {
        if !workers.iter().any(|node| image.matches_architecture(node)) {
            problems.push(invalid(
                format!(
                    "the image is for {}, and no worker has that architecture",
                    image.architecture
                ),
                "build it for the workers: docker build --platform linux/ARCHITECTURE",
            ));
        }
    }
    problems
}

fn outside(key: &str, path: &str) -> Rejection {
    invalid(
        format!("{key} {path:?} is outside the source"),
        "move the manifest to a directory that contains everything the build needs",
    )
}

fn invalid(message: String, hint: &str) -> Rejection {
    Rejection::new(Code::InvalidValue, message).hint(hint)
}
