//! The checks of a manifest and of the paths that it names, before a build is created. A cluster
//! runs them with its state, and `fleet check` without one.

use std::collections::BTreeSet;

use fleet_model::{
    Rejection, State,
    build::image::ImageSource,
    builtin::DEFAULT_ENVIRONMENT,
    command::Code,
    ids::{AppName, EnvironmentKey, EnvironmentName},
    manifest::{Manifest, Service, Variables, variable_names_in},
    rules::images::{BuildInput, BuildOptions, Selection, SourceTree, select},
};

use super::{Report, add_crontab};

const MANIFEST_HINT: &str = "see docs/reference/manifest.md";

/// The Dockerfiles and build directories that a manifest names and that its source has.
pub struct Paths<'a> {
    pub files: &'a [String],
    pub directories: &'a [String],
}

impl SourceTree for Paths<'_> {
    fn is_file(&self, path: &str) -> bool {
        self.files.iter().any(|file| file == path)
    }

    fn is_directory(&self, path: &str) -> bool {
        let prefix = format!("{path}/");
        let mut all = self.files.iter().chain(self.directories);
        self.directories.iter().any(|name| name == path) || all.any(|p| p.starts_with(&prefix))
    }
}

/// What is known about a source without a cluster.
#[derive(Debug, Default)]
pub struct Findings {
    /// The name of each service, and what it runs.
    pub services: Vec<(String, String)>,
    /// The variables that must be set before a deploy.
    pub variables: Vec<String>,
    pub problems: Vec<Rejection>,
    pub warnings: Vec<String>,
    pub notes: Vec<String>,
}

impl Report {
    /// Returns the errors of the manifest at `path`, in the order of its lines.
    #[must_use]
    pub fn problems(&self, path: &str) -> Vec<Rejection> {
        let mut errors: Vec<_> = self.errors.iter().collect();
        errors.sort_by_key(|error| (error.at.line, error.at.column));
        let problem = |error| Rejection::new(Code::InvalidValue, format!("{path}: {error}"));
        let mut problems: Vec<_> = errors.into_iter().map(problem).collect();
        if let Some(last) = problems.last_mut() {
            last.hint = Some(MANIFEST_HINT.to_owned());
        }
        problems
    }

    /// Selects the images of the services that can be checked before the source is uploaded.
    #[must_use]
    pub fn select(
        &self,
        state: &State,
        environment: &EnvironmentKey,
        paths: &Paths<'_>,
        options: &BuildOptions,
    ) -> Selection {
        // Skip services whose `command`, `image` or `build` failed to parse, or whose build path
        // contains variables, because they would get misleading errors. Skip none if
        // `options.source` supplies an image in place of their builds.
        let mut manifest = self.manifest.clone();
        manifest.services.retain(|name, service| {
            let is_dropped = |key| self.is_key_dropped(name, key);
            options.source.is_some()
                || !(has_variable_paths(service)
                    || ["command", "image", "build"].into_iter().any(is_dropped))
        });
        if manifest.services.is_empty() {
            return Selection::default();
        }
        let input = BuildInput {
            environment,
            manifest: &manifest,
            tree: paths,
            options,
        };
        select_valid(state, &input)
    }

    /// Returns the manifest without the parts that would cause follow-up errors in a release.
    /// Health checks need `port`, and the defaults in `environment` can satisfy required variables.
    #[must_use]
    pub fn checkable_manifest(&self) -> Manifest {
        let mut manifest = self.manifest.clone();
        let of_services = manifest.services.values_mut().map(|it| &mut it.environment);
        let declared = of_services
            .chain([&mut manifest.environment])
            .flat_map(|it| &mut it.variables);
        for variable in declared.filter(|it| self.generated.contains_key(&it.name)) {
            variable.default = Some(String::new());
            manifest
                .defaults
                .insert(variable.name.clone(), "generated".into());
        }
        let services = &mut manifest.services;
        services.retain(|name, _| !self.is_key_dropped(name, "environment"));
        for (name, service) in services {
            if self.is_key_dropped(name, "port") {
                (service.liveness, service.startup) = (None, None);
            }
        }
        manifest
    }

    /// Returns the features that would prevent the start of a release.
    #[must_use]
    pub fn unsupported(&self) -> Vec<Rejection> {
        let messages = self.checkable_manifest().all_unsupported().into_iter();
        let problem = |message| Rejection::new(Code::Unsupported, message).hint(MANIFEST_HINT);
        messages.map(problem).collect()
    }

    /// Runs the checks of a first deploy that need no cluster. `crontabs` has the names and
    /// contents of the source's crontabs. A problem that a variable can solve is only a note.
    #[must_use]
    pub fn findings(
        &self,
        path: &str,
        paths: &Paths<'_>,
        crontabs: &[(&str, Vec<u8>)],
    ) -> Findings {
        let warnings = self.warnings.iter();
        let mut manifest = self.checkable_manifest();
        let variables = manifest.missing_variables(&Variables::new()).into_iter();
        let mut findings = Findings {
            variables: variables.collect(),
            problems: self.problems(path),
            warnings: warnings.map(|one| format!("{path}: {one}")).collect(),
            ..Findings::default()
        };
        let mut unset = BTreeSet::new();
        for (name, service) in &manifest.services {
            // Resources and links have no value before a deploy.
            let all = manifest.origins(name, &Variables::new(), true);
            let names = manifest
                .program(service, &Variables::new())
                .unset
                .into_iter();
            unset.extend(names.filter(|it| all.get(it).is_none_or(|it| it.value.is_some())));
        }
        unset.retain(|it| !findings.variables.contains(it));
        for (file, bytes) in crontabs {
            let warnings = add_crontab(&mut manifest, file, bytes);
            findings.warnings.extend(warnings);
        }
        let options = BuildOptions::default();
        let selection = any_environment()
            .map(|environment| self.select(&State::default(), &environment, paths, &options))
            .unwrap_or_default();
        for (name, service) in &self.manifest.services {
            let mut images = selection.images.iter();
            let image = images.find(|image| image.services.contains(name));
            let runs = match (&service.image, image) {
                (Some(reference), _) => format!("the image {reference}"),
                (None, Some(image)) => format!("an image built from {}", image.source),
                (None, None) if has_variable_paths(service) => "a build that variables name".into(),
                (None, None) => "a plain process".to_owned(),
            };
            findings.services.push((name.to_string(), runs));
        }
        findings.notes = selection.notices;
        if !unset.is_empty() {
            let names = Vec::from_iter(unset).join(", ");
            findings
                .notes
                .push(format!("empty unless they are set or imported: {names}"));
        }
        let resources = selection.manifest.resources.iter();
        let in_cloud = resources.filter(|(_, it)| it.cloud_engine().is_some());
        let of_cloud = Vec::from_iter(in_cloud.filter_map(|(name, it)| it.check_type(name).err()));
        for problem in selection.problems {
            let hint = problem.hint.as_deref().unwrap_or_default();
            match problem.code {
                Code::MissingVariables => {
                    let note = problem.message.replace(" that are not set", "");
                    findings.notes.push(note);
                }
                // A database outside the cluster works once its URL is set.
                _ if of_cloud.contains(&problem) => {
                    findings.notes.push(format!("{}; {hint}", problem.message));
                }
                _ => findings.problems.push(problem),
            }
        }
        findings.problems.extend(self.unsupported());
        findings
    }
}

/// Returns a key for the checks without a cluster, whose results do not depend on its names.
fn any_environment() -> Option<EnvironmentKey> {
    Some(EnvironmentKey {
        app: AppName::parse("app").ok()?,
        name: EnvironmentName::parse(DEFAULT_ENVIRONMENT).ok()?,
    })
}

/// Selects the images, and adds malformed image references to the problems. `select` cannot check
/// the references, because `fleet_model` does not know their syntax.
#[must_use]
pub fn select_valid(state: &State, input: &BuildInput<'_>) -> Selection {
    let mut selection = select(state, input);
    for image in &selection.images {
        if let ImageSource::Registry { reference } = &image.source
            && let Err(error) = fleet_images::check_reference(reference)
        {
            let message = format!("service {}: {error}", image.service_labels().join(", "));
            let problem = Rejection::new(Code::InvalidValue, message);
            selection
                .problems
                .push(problem.hint("correct the name of the image"));
        }
    }
    selection
}

/// Returns whether the path of a build's directory or Dockerfile (`build.manifest`) contains
/// variables. The client cannot resolve such a path, so `Builds.Create` checks it later, in the
/// archive.
fn has_variable_paths(service: &Service) -> bool {
    let builds = service.build.iter();
    let mut names = builds
        .flat_map(|build| variable_names_in(&build.path).chain(variable_names_in(&build.manifest)));
    names.next().is_some()
}
