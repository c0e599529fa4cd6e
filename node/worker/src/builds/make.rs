//! Runs one build: unpacks its source, builds its images, runs its commands and packs the resulting
//! tree into an archive, the artefact. A build with only images has no artefact. A step builds one
//! image or runs one command.

mod images;

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, BufWriter, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    sync::Arc,
};

use fleet_blobs::{Object, archive, digest};
use fleet_model::process::assignment::{BuildCommand, BuildOrder, Limits};
use fleet_supervisor::{ProcessExit, disk::ignore_absent};

use super::{
    BlobFile, BuildResult, Failure, Output, RETRY, Shared, Stage, directory,
    log::{BuildLog, Follower},
    log_path,
    order::AssignedBuild,
};
use crate::{
    artefacts::Source,
    build_runtime::{BuildKey, BuildRuntime, BuildStep, SOURCE_TREE_DIR},
    error::{RuntimeError, blocking, error_chain},
};

/// The limits of a command, comparable to a small machine of a hosted build service.
const LIMITS: Limits = Limits {
    memory_bytes: Some(2 << 30),
    cpu_millicores: Some(2_000),
    pids: None,
    open_files: None,
    cpu_weight: None,
    oom_score: 0,
};

enum AttemptError {
    /// The build failed, and a retry would fail too.
    Failed(Failure),
    /// A transient problem of this node, or of a node that stores the source.
    Transient(String),
}

/// Runs a build to completion and publishes its result. If the future is dropped, the steps keep
/// running.
pub(super) async fn make<R: BuildRuntime, S: Source>(
    shared: Arc<Shared<R, S>>,
    build: AssignedBuild,
) {
    let key = build.key.clone();
    let publish = |stage| {
        shared.publish.send_modify(|view| {
            view.insert(key.clone(), stage);
        });
    };
    publish(Stage::Running);
    let end = loop {
        match attempt(&shared, &build).await {
            Ok(output) => break Ok(output),
            Err(AttemptError::Failed(failure)) => break Err(failure),
            Err(AttemptError::Transient(reason)) => {
                tracing::warn!(build = %key, reason, "retrying");
                tokio::time::sleep(RETRY).await;
            }
        }
    };
    let log = log_path(&directory(&shared.root, &key));
    let log = blocking(move || with_digest(&log)).await;
    if let Err(error) = &log {
        tracing::warn!(build = %key, %error, "cannot read the build log");
    }
    publish(Stage::Ended(Arc::new(BuildResult { end, log: log.ok() })));
}

async fn attempt<R: BuildRuntime, S: Source>(
    shared: &Shared<R, S>,
    build: &AssignedBuild,
) -> Result<Output, AttemptError> {
    let key = &build.key;
    let order = build
        .order
        .as_ref()
        .map_err(|reason| failed(reason.clone()))?;
    let directory = directory(&shared.root, key);
    let space_check = fleet_images::space::ensure(&shared.root, order.source.size_bytes);
    space_check.map_err(|error| failed(error_chain(&error)))?;
    prepare(shared, key, order, &directory).await?;
    let log = log_path(&directory);
    let mut build_log = blocking(move || BuildLog::create(&log))
        .await
        .map_err(log_failed)?;
    // Images come first: the image builder runs as root and must not follow symlinks that a build
    // command has created.
    let mut output = Output::default();
    for number in 0..order.images.len() {
        build_log = images::make(shared, order, key, number, &mut output, build_log).await?;
    }
    for (number, command) in (order.images.len()..).zip(&order.commands) {
        build_log = run_command(shared, order, key, number, command, build_log).await?;
    }
    if order.images.is_empty() || !order.commands.is_empty() {
        let created = order.created.0 / 1_000;
        output.artefact = Some(blocking(move || pack(&directory, created)).await?);
    }
    Ok(output)
}

/// Unpacks the source, unless a step of this build has already been started.
async fn prepare<R: BuildRuntime, S: Source>(
    shared: &Shared<R, S>,
    key: &BuildKey,
    order: &BuildOrder,
    directory: &Path,
) -> Result<(), AttemptError> {
    let started = shared.runtime.started().await.map_err(runtime_failed)?;
    if started.contains(key) {
        return Ok(());
    }
    let directory_error =
        |error: io::Error| AttemptError::Transient(format!("{}: {error}", directory.display()));
    ignore_absent(tokio::fs::remove_dir_all(directory).await).map_err(directory_error)?;
    // Create the directory synchronously: a background thread could recreate it after a cancelled
    // build was removed. Steps can traverse the directory but not change it, so they cannot replace
    // their tree with a link.
    let created = std::fs::DirBuilder::new().mode(0o711).create(directory);
    created.map_err(directory_error)?;
    let tree = directory.join(SOURCE_TREE_DIR);
    let unpacked = shared.source.unpack(&order.source, &tree).await;
    unpacked.map_err(|error| match error.permanent {
        true => failed(error.reason),
        false => AttemptError::Transient(error.reason),
    })?;
    if order.commands.is_empty() {
        return Ok(());
    }
    // Makes the user that runs the steps the owner of the tree.
    let opened = shared.runtime.open(key, directory).await;
    opened.map_err(runtime_failed)
}

async fn run_command<R: BuildRuntime, S: Source>(
    shared: &Shared<R, S>,
    order: &BuildOrder,
    key: &BuildKey,
    number: usize,
    command: &BuildCommand,
    mut build_log: BuildLog,
) -> Result<BuildLog, AttemptError> {
    build_log
        .heading(&format!("{}: {}", command.service, command.command))
        .map_err(log_failed)?;
    let process = shared.runtime.run(BuildStep {
        key: key.clone(),
        number,
        directory: directory(&shared.root, key),
        path: command.path.clone().into(),
        command: command.command.clone(),
        env: environment(order, key, command),
        limits: LIMITS,
    });
    let name = format!("build step of {}", command.service);
    let (build_log, exit) = run(shared, key, number, &name, process, build_log).await?;
    match exit.problem() {
        None => Ok(build_log),
        Some(problem) => Err(AttemptError::Failed(Failure {
            reason: format!("{name} {problem}"),
            last_lines: exit.output,
        })),
    }
}

/// Waits for one process of a build, and copies its output to the log meanwhile. `number` is its
/// position among the processes of the build: first the images, then the commands.
async fn run<R: BuildRuntime, S: Source>(
    shared: &Shared<R, S>,
    key: &BuildKey,
    number: usize,
    name: &str,
    process: impl Future<Output = Result<ProcessExit, RuntimeError>>,
    build_log: BuildLog,
) -> Result<(BuildLog, ProcessExit), AttemptError> {
    let follower_task = Follower::new(shared.runtime.log(key, number)).follow(build_log);
    let exit = process.await;
    let build_log = follower_task.end().await.map_err(log_failed)?;
    let exit = exit.map_err(|error| match error.is_transient() {
        true => runtime_failed(error),
        false => failed(format!(
            "{name} could not be started: {}",
            error_chain(&error)
        )),
    })?;
    if exit.is_unobserved() {
        // The step's exit status is unknown, so the whole build starts again.
        shared.runtime.close(key).await.map_err(runtime_failed)?;
        return Err(AttemptError::Transient(
            "the exit status of its step is unknown".to_owned(),
        ));
    }
    Ok((build_log, exit))
}

fn runtime_failed(error: RuntimeError) -> AttemptError {
    AttemptError::Transient(error_chain(&error))
}

fn log_failed(error: io::Error) -> AttemptError {
    AttemptError::Transient(format!("cannot write the build log: {error}"))
}

/// Returns the environment of a command: the build arguments from the manifest, overridden
/// by `APP` and `BUILD`. The variables of a release are excluded, because all environments of the
/// app share an artefact.
fn environment(
    order: &BuildOrder,
    key: &BuildKey,
    command: &BuildCommand,
) -> BTreeMap<String, String> {
    let mut environment = command.arguments.clone();
    let system = [("APP", order.app.as_str()), ("BUILD", key.build.as_str())];
    environment.extend(system.map(|(name, value)| (name.to_owned(), value.to_owned())));
    environment
}

/// Packs the build tree and validates the archive like an uploaded one. `created` is the build's
/// creation time, in seconds since the epoch.
fn pack(directory: &Path, created: u64) -> Result<BlobFile, AttemptError> {
    let file = directory.join("artefact.tar");
    let transient =
        |error: io::Error| AttemptError::Transient(format!("{}: {error}", file.display()));
    let mut out = BufWriter::new(File::create(&file).map_err(transient)?);
    let result = archive::pack(&directory.join(SOURCE_TREE_DIR), created, &mut out);
    result.map_err(|error| failed(format!("cannot pack the output of the build step: {error}")))?;
    out.flush().map_err(transient)?;
    let archive = BufReader::new(File::open(&file).map_err(transient)?);
    archive::inspect(archive, &archive::Limits::default()).map_err(|error| {
        failed(format!(
            "the output of the build step is invalid: {}",
            error_chain(&error)
        ))
    })?;
    with_digest(&file).map_err(transient)
}

fn with_digest(file: &Path) -> io::Result<BlobFile> {
    let mut hasher = digest::Hasher::default();
    let mut content = File::open(file)?;
    let mut buffer = vec![0; 256 << 10];
    let mut size = 0;
    loop {
        match io::Read::read(&mut content, &mut buffer)? {
            0 => break,
            read => {
                hasher.update(&buffer[..read]);
                size += read as u64;
            }
        }
    }
    Ok(BlobFile {
        object: Object {
            digest: hasher.finish(),
            size,
        },
        file: file.to_owned(),
    })
}

fn failed(reason: String) -> AttemptError {
    AttemptError::Failed(Failure {
        reason,
        last_lines: Vec::new(),
    })
}
