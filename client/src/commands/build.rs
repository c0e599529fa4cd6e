//! `build` and `deploy` create a build and a release from a directory. `deploy` also promotes the
//! release, so that it replaces the active one.

use std::path::Path;

use fleet_package::{Revision, Source};
use fleet_proto::v1::CreateBuildRequest;

use super::first_deploy;

use super::promotion;
use super::receipt::print_notices;
use super::source::{self, BuildSource, Purpose, UploadedSource};
use super::trial;
use super::upload::StepOutput;
use crate::args::{BuildArgs, DeployArgs, SourceArgs};
use crate::args::{CheckOptions, PromoteArgs, PromoteOptions, PromoteSource};
use crate::failure::{Failure, Result};
use crate::progress;
use crate::session::Session;
use crate::view::CreatedBuildView;

pub(super) async fn build(session: &mut Session, options: BuildArgs) -> Result {
    session.console.id_only = options.id;
    let uploaded = upload(session, options.source, None, StepOutput::Stdout).await?;
    let imported = uploaded.imported.clone();
    let view = create(session, uploaded, StepOutput::Stdout).await;
    let view = view.map_err(|it| with_import_hint(it, imported))?;
    session.console.print_json(&view)
}

pub(super) async fn deploy(session: &mut Session, options: DeployArgs) -> Result {
    let DeployArgs {
        build: BuildArgs { source, id },
        promote,
        checks,
        verbose,
    } = options;
    session.console.id_only = id;
    let steps = if verbose {
        StepOutput::Stdout
    } else {
        StepOutput::Task
    };
    let mut uploaded = upload(session, source.clone(), Some(&checks), steps).await;
    if trial::asks(session, &checks)
        && let Err(refusal) = uploaded
    {
        uploaded = match first_deploy::offer(session, &source, refusal).await {
            Ok(()) => upload(session, source, Some(&checks), steps).await,
            Err(failure) => Err(failure),
        };
    }
    let uploaded = promotion::with_live_release_hint(session, uploaded).await?;
    let imported = uploaded.imported.clone();
    let result = create_and_promote(session, uploaded, promote, checks, steps).await;
    result.map_err(|it| with_import_hint(it, imported))
}

/// The build needs the imported variables, so a failure from then on leaves them set.
fn with_import_hint(failure: Failure, imported: Option<String>) -> Failure {
    let Some(names) = imported else {
        return failure;
    };
    let note = format!("the imported values of {names} stay set for the next release");
    let hint = Vec::from_iter([note].into_iter().chain(failure.hint.clone())).join("; ");
    failure.hint(hint)
}

async fn create_and_promote(
    session: &mut Session,
    mut uploaded: UploadedSource,
    options: PromoteOptions,
    checks: CheckOptions,
    steps: StepOutput,
) -> Result {
    let (dry_run, rehearse, verbose) =
        (checks.dry_run, checks.rehearse, steps == StepOutput::Stdout);
    let base = uploaded.base.take();
    let view = create(session, uploaded, steps).await;
    let mut view = promotion::with_live_release_hint(session, view).await?;
    let release = if dry_run || rehearse {
        &view.build_id
    } else {
        &view.release_id
    };
    let args = PromoteArgs {
        source: PromoteSource {
            release: Some(release.clone()),
            from: None,
        },
        options,
        checks,
    };
    let Some(promotion) = trial::run(session, args, base, verbose).await? else {
        return Ok(());
    };
    if rehearse {
        view.release_id.clone_from(&promotion.release_id);
        session.console.id(&view.release_id)?;
    }
    view.promotion = Some(promotion);
    session.console.print_json(&view)
}

/// Packs, checks and uploads the directory. Only a deploy has `checks`.
pub(super) async fn upload(
    session: &mut Session,
    options: SourceArgs,
    checks: Option<&CheckOptions>,
    steps: StepOutput,
) -> Result<UploadedSource> {
    let directory = session.invocation.directory.join(&options.dir);
    if !directory.is_dir() {
        let message = format!("{} is not a directory", options.dir);
        return Err(Failure::not_found("UNKNOWN_SOURCE", message)
            .hint("for a git object or an archive: fleet release create OBJECT|FILE"));
    }
    let dry_run = checks.is_some_and(|it| it.dry_run);
    let build = BuildSource {
        revision: find_commit(session, &directory),
        source: Source::Directory(directory),
        manifest: options.manifest,
        options: options.image,
        environment: Some(session.environment()),
        purpose: match checks {
            None => Purpose::Build,
            Some(_) if dry_run => Purpose::DryRun,
            Some(checks) => Purpose::Deploy {
                asks: trial::asks(session, checks),
            },
        },
    };
    let mut uploaded = source::upload(session, build, steps).await?;
    uploaded.request = CreateBuildRequest {
        // A release would become the base of the next change of variables, even if its trial fails.
        no_release: dry_run || checks.is_some_and(|it| it.rehearse),
        dry_run,
        ..with_description(uploaded.request, options.description)
    };
    Ok(uploaded)
}

/// Builds the source, and prints the ids of the build and the release.
pub(super) async fn create(
    session: &mut Session,
    uploaded: UploadedSource,
    steps: StepOutput,
) -> Result<CreatedBuildView> {
    let (no_release, verbose) = (uploaded.request.no_release, steps == StepOutput::Stdout);
    steps.begin(session, "Starting build... ")?;
    let response = session.create_build(uploaded.request).await;
    steps.end(session, &response, "")?;
    let mut response = response?;
    let receipt = response.receipt.get_or_insert_default();
    receipt.notices.extend(uploaded.notices);
    print_notices(session, receipt);
    if let Some(target) = receipt.wait.clone() {
        // Wait for the build: its release may be promoted only once enough nodes store the built
        // files to survive the loss of a machine.
        progress::log(session, target, verbose).await?;
    }
    session.console.end_task("OK");
    let view = CreatedBuildView::from(&response);
    let console = &mut session.console;
    console.line(&format!("Build: {}", view.build_id))?;
    if !no_release {
        console.release_id(&view.release_id)?;
    }
    Ok(view)
}

/// Returns the commit that describes a directory. Packing does not need git, so an error from git
/// is only a note.
fn find_commit(session: &mut Session, directory: &Path) -> Option<Revision> {
    Revision::at(directory).unwrap_or_else(|error| {
        if !session.console.is_json() {
            let note = format!("note: the build is not linked to a commit: {error}");
            session.console.eprintln(&note);
            if let Some(hint) = error.hint {
                session.console.eprintln(&format!("hint: {hint}"));
            }
        }
        None
    })
}

/// Sets the description from the user's `text`, or else from `request.message`, which is the
/// subject of the commit or the name of the image. `text` also replaces that message.
fn with_description(mut request: CreateBuildRequest, text: Option<String>) -> CreateBuildRequest {
    let description = match (&text, request.commit.as_str(), request.message.as_str()) {
        (Some(text), ..) => format!("build {text}"),
        (None, "", "") => String::new(),
        (None, "", image) => format!("build {image}"),
        // Shorten the hash to 12 digits, like Convox, a platform whose commands fleet accepts.
        (None, commit, subject) => format!("build {commit:.12} {subject}"),
    };
    request.description = Some(description);
    request.message = text.unwrap_or(request.message);
    request
}
