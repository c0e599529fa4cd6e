//! The steps of `build`, `deploy` and `release create` before they create a build: pack the source,
//! check it with the cluster, and upload the parts that the cluster lacks.

mod variables;

use std::collections::BTreeMap;

use fleet_package::{self as package, Image, Inputs, Package, Report, Revision, Source};
use fleet_proto::v1::builds_client::BuildsClient;
use fleet_proto::v1::{
    BuildOptions, BuildProblem, CheckBuildRequest, CheckBuildResponse, CreateBuildRequest,
    UploadedImage, build_options,
};

use super::same_project;
use super::upload::{self, StepOutput, blocking};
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
    /// Whether that release is promoted next.
    pub(super) deploy: bool,
    /// The environment must stay as it is.
    pub(super) dry_run: bool,
}

pub(super) struct UploadedSource {
    /// The request. Its name and message are derived from the image, the commit or the digest of
    /// the source, and its description is empty.
    pub(super) request: CreateBuildRequest,
    /// With `-o json`, the warnings and notes for the result. Otherwise they are printed already.
    pub(super) notices: Vec<String>,
}

/// A packed source that passed all checks.
struct CheckedSource {
    request: CreateBuildRequest,
    package: Package,
    image: Option<Image>,
    missing_layers: Vec<String>,
}

pub(super) async fn upload(
    session: &mut Session,
    build: BuildSource,
    steps: StepOutput,
) -> Result<UploadedSource> {
    let mut report = Report::default();
    let mut options = package::Options {
        manifests: build.manifest.clone(),
        manifest_only: build.options.image.is_some(),
        variables: None,
    };
    if let Some(local) = package::local_variables(&build.source, &options) {
        let directory = match &build.source {
            Source::Directory(path) if build.environment.is_some() => Some(path.as_path()),
            _ => None,
        };
        session.use_manifest("fleet.yml", "", directory);
        options.variables = Some(
            variables::import(
                session,
                local,
                build.options.import_env,
                build.dry_run,
                &mut report,
            )
            .await?,
        );
    } else if build.options.import_env == Some(true) {
        return Err(Failure::usage("--import-env needs a Compose file")
            .hint("import a file with: fleet env set < .env"));
    }
    if steps == StepOutput::Task {
        session.console.begin_task("Building");
    }
    steps.begin(session, "Packaging source... ")?;
    let checked = Box::pin(pack_and_check(session, build, options, &mut report)).await;
    steps.end(session, &checked, "")?;
    let notices = print_report(session, report);
    let checked = checked?;
    if let Some(Image::Local { archive, .. }) = &checked.image {
        upload::layers(session, archive, &checked.missing_layers, steps).await?;
    }
    upload::package(session, &checked.package, steps).await?;
    let request = checked.request;
    Ok(UploadedSource { request, notices })
}

async fn pack_and_check(
    session: &mut Session,
    build: BuildSource,
    options: package::Options,
    report: &mut Report,
) -> Result<CheckedSource> {
    let args = build_arguments(session, &build.options)?;
    let (word, directory) = (build.options.image, session.invocation.directory.clone());
    let image = blocking(move || {
        Ok(word
            .map(|word| Image::find(&word, &directory))
            .transpose()?)
    })
    .await?;
    let mut request = CreateBuildRequest {
        request_id: request_id(),
        environment: build.environment,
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
    let ambiguity = build.source.ambiguity();
    let directory = match &build.source {
        // `release create` has no environment, and replaces nothing.
        Source::Directory(path) if request.environment.is_some() => Some(path.clone()),
        _ => None,
    };
    let packed = blocking(move || Ok(package::pack(&build.source, &options)?)).await?;
    let imported = std::mem::replace(report, packed.report).notes;
    report.notes.extend(imported);
    report.warnings.extend(ambiguity);

    if let Some(inputs) = &packed.inputs {
        session.use_manifest(
            &inputs.manifest_path,
            &inputs.manifest,
            directory.as_deref(),
        );
    }
    let response = check(session, &mut request, packed.inputs.as_ref(), build.deploy).await;
    let check_error = response.as_ref().err().cloned();
    let response = response.unwrap_or_default();
    let cluster_problems = response.problems.into_iter().map(failure);
    let local_problems = report.problems.drain(..).map(Failure::from);
    let problems: Vec<_> = cluster_problems
        .chain(local_problems)
        .chain(check_error)
        .collect();
    let Some(package) = packed.package.filter(|_| problems.is_empty()) else {
        return Err(Failure::combine(&problems));
    };
    if let Some((directory, inputs)) = directory.zip(packed.inputs) {
        let warning = same_project::check(session, &request.app, &directory, &inputs).await?;
        report.warnings.extend(warning);
    }
    set_build_metadata(&mut request, &package, image.as_ref(), build.revision);
    Ok(CheckedSource {
        request,
        package,
        image,
        missing_layers: response.missing_layers,
    })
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

/// Sets the app of the request and calls `Builds.Check`. `inputs` is `None` if no manifest could be
/// read, and the call is then skipped.
async fn check(
    session: &mut Session,
    request: &mut CreateBuildRequest,
    inputs: Option<&Inputs>,
    deploy: bool,
) -> Result<CheckBuildResponse> {
    request.app = session.app().await?;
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
    };
    let response = session.read(BuildsClient::check, check).await;
    if !response
        .as_ref()
        .is_err_and(|e| e.reason == "UNIMPLEMENTED")
    {
        return response;
    }
    // An older cluster, which lacks `Builds.Check`, would ignore these options and build something
    // else.
    let needs_support =
        |options: &BuildOptions| options.image.is_some() || !options.args.is_empty();
    if request.options.as_ref().is_some_and(needs_support) {
        let message = "this cluster does not support --image and --build-args";
        return Err(Failure::failed(message).hint("upgrade fleetd on its nodes"));
    }
    Ok(CheckBuildResponse::default())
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
    for (label, texts) in [("warning", report.warnings), ("note", report.notes)] {
        for text in texts {
            session.console.eprintln(&format!("{label}: {text}"));
        }
    }
    Vec::new()
}
