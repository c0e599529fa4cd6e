//! The steps of `build`, `deploy` and `release create` before they create a build: pack the source,
//! check it with the cluster, and upload the parts that the cluster lacks.

mod files;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

use fleet_package::{self as package, Image, Inputs, Package, Report, Revision, Source};
use fleet_proto::v1::builds_client::BuildsClient;
use fleet_proto::v1::{
    BuildOptions, BuildProblem, CheckBuildRequest, CheckBuildResponse, CreateBuildRequest,
    GetManifestFilesResponse, UploadedImage, build_options,
};
use itertools::Itertools as _;

use self::variables::Import;
use super::pending::{self, Base, Change};
use super::upload::{self, StepOutput, blocking};
use super::{promotion, same_project};
use crate::args::ImageOptions;
use crate::connection::request_id;
use crate::exit::Exit;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// The inputs of a build.
pub(super) struct BuildSource {
    pub(super) source: Source,
    /// The commit that describes the source.
    pub(super) revision: Option<Revision>,
    pub(super) manifest: Vec<String>,
    pub(super) options: ImageOptions,
    /// The environment that gets a release of the build.
    pub(super) environment: Option<String>,
    pub(super) purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Build,
    /// The release is promoted next. With `asks`, the user must confirm what it removes.
    Deploy {
        asks: bool,
    },
    /// The environment must stay as it is.
    DryRun,
}

impl BuildSource {
    /// Returns the directory whose content replaces what an environment runs.
    fn directory(&self) -> Option<&Path> {
        match &self.source {
            Source::Directory(path) if self.environment.is_some() => Some(path),
            _ => None,
        }
    }
}

pub(super) struct UploadedSource {
    /// The request. Its name and message are derived from the image, the commit or the digest of
    /// the source, and its description is empty.
    pub(super) request: CreateBuildRequest,
    /// With `-o json`, the warnings and notes for the result. Otherwise they are printed already.
    pub(super) notices: Vec<String>,
    /// The pending changes before a deploy.
    pub(super) base: Option<Base>,
    /// The names of the variables that were imported, as text.
    pub(super) imported: Option<String>,
    /// The text of the manifest. For a Compose file, that is its translation.
    pub(super) manifest: String,
}

/// What the environment and the user's answers contribute to a build.
struct Choices {
    /// The source, or the repository around it if the app needs that.
    root: Source,
    options: package::Options,
    /// An error is reported together with the problems of the source.
    remembered: Result<Option<GetManifestFilesResponse>>,
    import: Import,
}

/// A packed source that passed all checks.
struct CheckedSource {
    request: CreateBuildRequest,
    package: Package,
    image: Option<Image>,
    response: CheckBuildResponse,
    manifest: String,
}

pub(super) async fn upload(
    session: &mut Session,
    build: BuildSource,
    steps: StepOutput,
) -> Result<UploadedSource> {
    let mut report = Report::default();
    let mut choices = choose(session, &build, &mut report).await?;
    let is_deploy = matches!(build.purpose, Purpose::Deploy { .. });
    let asks = build.purpose == Purpose::Deploy { asks: true };
    let begin_task = |session: &mut Session| {
        if steps == StepOutput::Task {
            session.console.begin_task("Building");
        }
    };
    begin_task(session);
    steps.begin(session, "Packaging source... ")?;
    let checked = Box::pin(pack_and_check(session, build, &choices, &mut report)).await;
    steps.end(session, &checked, "")?;
    let mut notices = print_report(session, std::mem::take(&mut report));
    let checked = checked?;
    // Only now is the app known, because the manifest can name it.
    let base = if is_deploy {
        pending::before(session, Change::Build).await?
    } else {
        None
    };
    if asks && !checked.response.removals.is_empty() {
        promotion::confirm_removals(session, &checked.response.removals)?;
        begin_task(session);
    }
    if let Some(Image::Local { archive, .. }) = &checked.image {
        upload::layers(session, archive, &checked.response.missing_layers, steps).await?;
    }
    upload::package(session, &checked.package, steps).await?;
    // Last, so that a refused deploy changes nothing.
    choices.import.apply(session, &mut report).await?;
    notices.extend(print_report(session, report));
    Ok(UploadedSource {
        request: checked.request,
        notices,
        base,
        imported: choices.import.names(),
        manifest: checked.manifest,
    })
}

async fn choose(
    session: &mut Session,
    build: &BuildSource,
    report: &mut Report,
) -> Result<Choices> {
    let mut options = package::Options {
        manifests: build.manifest.clone(),
        manifest_only: build.options.image.is_some(),
        ..package::Options::default()
    };
    let remembered = files::remembered(session, build).await;
    if let Ok(Some(it)) = &remembered {
        options.manifests.clone_from(&it.files);
        report.notes.push(format!(
            "{}/{} is deployed from {}; to change that: --manifest PATH",
            it.app,
            it.environment,
            it.files.join(", ")
        ));
    }
    let root;
    (root, options.manifests) = package::locate(&build.source, &options.manifests);
    let (choice, mut import) = (build.options.import_env, Import::default());
    if let Some(local) = package::local_variables(&root, &options) {
        if remembered.clone()?.is_none() {
            session.use_manifest("fleet.yml", "", build.directory());
        }
        let dry_run = build.purpose == Purpose::DryRun;
        let prepared = variables::prepare(session, local, choice, dry_run, report).await?;
        (import, options.variables) = (prepared.0, Some(prepared.1));
    } else if choice == Some(true) {
        let files = options.manifests.iter();
        let files = files
            .map(|file| format!(", and found none in {file}"))
            .join("");
        return Err(
            Failure::usage(format!("--import-env needs a Compose file{files}"))
                .hint("import a file with: fleet env set < .env"),
        );
    }
    Ok(Choices {
        root,
        options,
        remembered,
        import,
    })
}

async fn pack_and_check(
    session: &mut Session,
    build: BuildSource,
    choices: &Choices,
    report: &mut Report,
) -> Result<CheckedSource> {
    let options = choices.options.clone();
    let (mut request, image) = new_request(session, &build, &options.manifests).await?;
    let (ambiguity, directory) = (
        build.source.ambiguity(),
        build.directory().map(Path::to_owned),
    );
    let root = choices.root.clone();
    let revision = revision(build.revision, &build.source, &root);
    let packed = blocking(move || Ok(package::pack(&root, &options)?)).await?;
    report.notes.extend(packed.report.notes);
    report
        .warnings
        .extend(packed.report.warnings.into_iter().chain(ambiguity));

    let (inputs, deploy) = (packed.inputs.as_ref(), build.purpose != Purpose::Build);
    let response = async {
        request.app = files::app(
            session,
            choices.remembered.clone()?,
            inputs,
            directory.as_deref(),
        )
        .await?;
        check(session, &request, inputs, &choices.import, deploy).await
    }
    .await;
    let check_error = response.as_ref().err().cloned();
    let mut response = response.unwrap_or_default();
    let cluster_problems = response.problems.drain(..).map(failure);
    let local_problems = packed.report.problems.into_iter().map(Failure::from);
    let problems: Vec<_> = cluster_problems
        .chain(local_problems)
        .chain(check_error)
        .collect();
    let Some(package) = packed.package.filter(|_| problems.is_empty()) else {
        return Err(Failure::combine(&problems));
    };
    if let Some((directory, inputs)) = directory.zip(inputs) {
        let warning = same_project::check(session, &request.app, &directory, inputs).await?;
        report.warnings.extend(warning);
        // The variables of a Compose file are imported instead.
        if choices.options.variables.is_none() {
            let note = variables::left_behind(session, &directory, &packed.files, &inputs.manifest);
            report.notes.extend(note.await);
        }
    }
    set_build_metadata(&mut request, &package, image.as_ref(), revision);
    Ok(CheckedSource {
        request,
        package,
        image,
        response,
        manifest: packed.inputs.map(|it| it.manifest).unwrap_or_default(),
    })
}

/// If the repository around a directory is packed, the commit describes it only if that has no changes
/// either.
fn revision(found: Option<Revision>, named: &Source, root: &Source) -> Option<Revision> {
    match (named, root) {
        (Source::Directory(named), Source::Directory(root)) if named != root => {
            Revision::at(root).ok()?
        }
        _ => found,
    }
}

/// Returns the request with what is known before packing, and the image of `--image`.
async fn new_request(
    session: &mut Session,
    build: &BuildSource,
    manifests: &[String],
) -> Result<(CreateBuildRequest, Option<Image>)> {
    let args = build_arguments(session, &build.options)?;
    let (word, directory) = (
        build.options.image.clone(),
        session.invocation.directory.clone(),
    );
    let image = blocking(move || {
        Ok(word
            .map(|word| Image::find(&word, &directory))
            .transpose()?)
    })
    .await?;
    let mut request = CreateBuildRequest {
        request_id: request_id(),
        environment: build.environment.clone(),
        manifest_files: manifests.to_vec(),
        options: Some(BuildOptions {
            args,
            no_cache: build.options.no_cache,
            image: image.as_ref().map(image_option),
        }),
        ..CreateBuildRequest::default()
    };
    // Only an archive is uploaded unchanged. For other sources, packing stores the manifest under a
    // default name.
    if matches!(build.source, Source::Archive(_)) && image.is_none() {
        request.manifest_path = build.manifest.first().cloned().unwrap_or_default();
    }
    Ok((request, image))
}

fn failure(problem: BuildProblem) -> Failure {
    // `refusal` is a reason code. It is set if the source is valid but the cluster would refuse to
    // promote its release.
    let failure = match problem.refusal.as_str() {
        "" => Failure::invalid(problem.message),
        reason => Failure::new(Exit::Refused, reason, problem.message),
    };
    Failure {
        hint: Some(problem.hint).filter(|hint| !hint.is_empty()),
        ..failure
    }
}

/// Calls `Builds.Check`. `inputs` is `None` if no manifest could be read, and the call is then
/// skipped.
async fn check(
    session: &mut Session,
    request: &CreateBuildRequest,
    inputs: Option<&Inputs>,
    import: &Import,
    deploy: bool,
) -> Result<CheckBuildResponse> {
    let Some(inputs) = inputs else {
        return Ok(CheckBuildResponse::default());
    };
    let check = CheckBuildRequest {
        app: request.app.clone(),
        environment: request.environment.clone().unwrap_or_default(),
        manifest_path: inputs.manifest_path.clone(),
        manifest: inputs.manifest.clone(),
        files: inputs.dockerfiles.clone(),
        directories: inputs.contexts.clone(),
        options: request.options.clone(),
        deploy,
        variables: import.variables.clone(),
    };
    session.read(BuildsClient::check, check).await
}

fn set_build_metadata(
    request: &mut CreateBuildRequest,
    package: &Package,
    image: Option<&Image>,
    revision: Option<Revision>,
) {
    request.sha256.clone_from(&package.sha256);
    if let Some(image) = image {
        request.name = image.fingerprint(package)[..7].to_owned();
        request.message = image.name().to_owned();
    } else if let Some(revision) = revision {
        request.name = revision.name;
        request.commit = revision.hash;
        request.message = revision.subject;
    } else {
        request.name = package.sha256[..7].to_owned();
    }
}

/// Parses `--build-args`. As with Docker, a name without a value takes it from this process's
/// environment.
fn build_arguments(session: &Session, options: &ImageOptions) -> Result<BTreeMap<String, String>> {
    let parse = |text: &String| {
        let inherited = || {
            Some((
                text.as_str(),
                session.invocation.variables.get(text)?.as_str(),
            ))
        };
        match text.split_once('=').or_else(inherited) {
            Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
            _ => Err(Failure::usage(format!("invalid build argument \"{text}\""))
                .hint("write NAME=VALUE, or the NAME of an exported variable")),
        }
    };
    options.build_args.iter().map(parse).collect()
}

fn image_option(image: &Image) -> build_options::Image {
    match image {
        Image::Reference(reference) => build_options::Image::Reference(reference.clone()),
        Image::Local { name, archive } => build_options::Image::Uploaded(UploadedImage {
            name: name.clone(),
            config: archive.raw_config().to_vec().into(),
        }),
    }
}

/// Prints warnings and notes, or returns them if the output is JSON.
fn print_report(session: &mut Session, report: Report) -> Vec<String> {
    if session.console.is_json() {
        return [report.warnings, report.notes].concat();
    }
    session.console.warnings(&report.warnings);
    session.console.notes(&report.notes);
    Vec::new()
}
