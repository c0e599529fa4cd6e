//! One build, from its source to its images and an archive.

mod images;

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, BufWriter, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    sync::Arc,
};

use super::{
    Ended, Failure, Made, Packed, RETRY, Shared, Stage, directory,
    log::{Copy, Follower},
    log_in,
    order::{BuildCommand, BuildOrder, Plan},
};
use crate::{
    artefacts::Source,
    machine::{blocking, chain},
    runtime::{
        self, Limits,
        workshop::{BuildKey, BuildStep, TREE, Workshop},
    },
    supervisor::Exit,
};
use fleet_blobs::{Object, archive, digest};

/// What a build step may use of its worker: as much as a small machine of a build service has.
const LIMITS: Limits = Limits {
    memory_bytes: Some(2 << 30),
    cpu_millicores: Some(2_000),
    pids: None,
};

/// Why an attempt came to nothing.
enum Trouble {
    /// The build is at fault, and stays so.
    Failed(Failure),
    /// This machine, or whoever has the source, is; and may not be a moment later.
    Later(String),
}

/// Sees a build to its end and publishes that. Dropped, it leaves its steps running.
pub(super) async fn make<W: Workshop, S: Source>(shared: Arc<Shared<W, S>>, order: BuildOrder) {
    let key = order.key.clone();
    let publish = |stage| {
        shared.publish.send_modify(|view| {
            view.insert(key.clone(), stage);
        });
    };
    publish(Stage::Running);
    let end = loop {
        match attempt(&shared, &order).await {
            Ok(made) => break Ok(made),
            Err(Trouble::Failed(failure)) => break Err(failure),
            Err(Trouble::Later(reason)) => {
                tracing::warn!(build = %key, reason, "will be tried again");
                tokio::time::sleep(RETRY).await;
            }
        }
    };
    let log = log_in(&directory(&shared.root, &key));
    let log = blocking(move || named(&log)).await;
    if let Err(error) = &log {
        tracing::warn!(build = %key, %error, "the log of a build is lost");
    }
    publish(Stage::Ended(Arc::new(Ended { end, log: log.ok() })));
}

async fn attempt<W: Workshop, S: Source>(
    shared: &Shared<W, S>,
    order: &BuildOrder,
) -> Result<Made, Trouble> {
    let key = &order.key;
    let plan = order
        .plan
        .as_ref()
        .map_err(|reason| failed(reason.clone()))?;
    let directory = directory(&shared.root, key);
    let reserve = fleet_images::space::ensure(&shared.root, plan.source.size_bytes);
    reserve.map_err(|error| failed(chain(&error)))?;
    prepare(shared, key, plan, &directory).await?;
    let log = log_in(&directory);
    let mut copy = blocking(move || Copy::create(&log))
        .await
        .map_err(|error| Trouble::Later(format!("its log cannot be written: {error}")))?;
    // Images come first: a builder runs as root and must not read links that a command has made.
    let mut made = Made::default();
    for number in 0..plan.images.len() {
        copy = images::make(shared, plan, key, number, &mut made, copy).await?;
    }
    for (number, command) in (plan.images.len()..).zip(&plan.commands) {
        copy = run_command(shared, plan, key, number, command, copy).await?;
    }
    if plan.images.is_empty() || !plan.commands.is_empty() {
        let created = plan.created;
        made.artefact = Some(blocking(move || packed(&directory, created)).await?);
    }
    Ok(made)
}

/// Sees to it that the source lies there as no step has touched it, or as the steps left it.
async fn prepare<W: Workshop, S: Source>(
    shared: &Shared<W, S>,
    key: &BuildKey,
    plan: &Plan,
    directory: &Path,
) -> Result<(), Trouble> {
    let begun = shared.workshop.begun().await;
    if begun
        .map_err(|error| Trouble::Later(chain(&error)))?
        .contains(key)
    {
        return Ok(());
    }
    let failed_at = |error: io::Error| Trouble::Later(format!("{}: {error}", directory.display()));
    match tokio::fs::remove_dir_all(directory).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed_at(error)),
        Ok(()) | Err(_) => {}
    }
    // On this thread: a build that is ended meanwhile must not come back with its directory. The
    // steps pass through it and change nothing in it, so that their tree cannot be exchanged.
    let made = std::fs::DirBuilder::new().mode(0o711).create(directory);
    made.map_err(failed_at)?;
    let tree = directory.join(TREE);
    let unpacked = shared.source.unpack(&plan.source, &tree).await;
    unpacked.map_err(|error| match error.hopeless {
        true => failed(error.reason),
        false => Trouble::Later(error.reason),
    })?;
    if plan.commands.is_empty() {
        return Ok(());
    }
    let opened = shared.workshop.open(key, directory).await;
    opened.map_err(|error| Trouble::Later(chain(&error)))
}

async fn run_command<W: Workshop, S: Source>(
    shared: &Shared<W, S>,
    plan: &Plan,
    key: &BuildKey,
    number: usize,
    command: &BuildCommand,
    mut copy: Copy,
) -> Result<Copy, Trouble> {
    copy.heading(&format!("{}: {}", command.service, command.command))
        .map_err(log_failed)?;
    let process = shared.workshop.run(BuildStep {
        key: key.clone(),
        number,
        directory: directory(&shared.root, key),
        path: command.path.clone(),
        command: command.command.clone().into(),
        env: environment(plan, key, command),
        limits: LIMITS,
    });
    let name = format!("build step of {}", command.service);
    let (copy, exit) = run(shared, key, number, &name, process, copy).await?;
    match exit.problem() {
        None => Ok(copy),
        Some(problem) => Err(Trouble::Failed(Failure {
            reason: format!("{name} {problem}"),
            last_lines: exit.last_lines,
        })),
    }
}

/// Waits for one process of a build, and copies its output to the log meanwhile.
async fn run<W: Workshop, S: Source>(
    shared: &Shared<W, S>,
    key: &BuildKey,
    number: usize,
    name: &str,
    process: impl Future<Output = Result<runtime::Exit, runtime::Error>>,
    copy: Copy,
) -> Result<(Copy, Exit), Trouble> {
    let following = Follower::new(shared.workshop.log(key, number)).follow(copy);
    let exit = process.await;
    let copy = following.end().await.map_err(log_failed)?;
    let exit = Exit::from(exit.map_err(|error| match error.is_transient() {
        true => Trouble::Later(chain(&error)),
        false => failed(format!("{name} could not be started: {}", chain(&error))),
    })?);
    if is_unseen(&exit) {
        // Its result cannot be trusted, so the whole build starts again.
        let closed = shared.workshop.close(key).await;
        closed.map_err(|error| Trouble::Later(chain(&error)))?;
        return Err(Trouble::Later(
            "the exit status of its step is unknown".to_owned(),
        ));
    }
    Ok((copy, exit))
}

fn log_failed(error: io::Error) -> Trouble {
    Trouble::Later(format!("its log: {error}"))
}

/// Ended while no holder was there, as when the machine went down.
fn is_unseen(exit: &Exit) -> bool {
    (exit.code, exit.signal, exit.out_of_memory) == (None, None, false)
}

/// The arguments of the manifest and the system variables, which win. Never a variable of a
/// release: an artefact is public to all environments.
fn environment(plan: &Plan, key: &BuildKey, command: &BuildCommand) -> BTreeMap<String, String> {
    let mut environment = command.arguments.clone();
    let system = [("APP", plan.app.as_str()), ("BUILD", key.build.as_str())];
    environment.extend(system.map(|(name, value)| (name.to_owned(), value.to_owned())));
    environment
}

/// Packs what the steps left and looks at it as at any archive that comes from outside.
fn packed(directory: &Path, created: u64) -> Result<Packed, Trouble> {
    let file = directory.join("artefact.tar");
    let later = |error: io::Error| Trouble::Later(format!("{}: {error}", file.display()));
    let mut out = BufWriter::new(File::create(&file).map_err(later)?);
    let packed = archive::pack(&directory.join(TREE), created, &mut out);
    packed.map_err(|error| {
        failed(format!(
            "what the build step left cannot be packed: {error}"
        ))
    })?;
    out.flush().map_err(later)?;
    let packed = BufReader::new(File::open(&file).map_err(later)?);
    archive::inspect(packed, &archive::Limits::default()).map_err(|error| {
        failed(format!(
            "what the build step left is refused: {}",
            chain(&error)
        ))
    })?;
    named(&file).map_err(later)
}

/// A file under the name of its content.
fn named(file: &Path) -> io::Result<Packed> {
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
    Ok(Packed {
        object: Object {
            digest: hasher.finish(),
            size,
        },
        file: file.to_owned(),
    })
}

fn failed(reason: String) -> Trouble {
    Trouble::Failed(Failure {
        reason,
        last_lines: Vec::new(),
    })
}
