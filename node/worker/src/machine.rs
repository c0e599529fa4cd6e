//! The [`Hands`] of a real worker: a runtime for processes, a cache for artefacts, sockets for
//! checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fleet_model::ids::{Digest, FrontendId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::artefacts::{Artefacts, Holders, Layers};
use super::assignment::{self, Assignment, CheckKind};
use super::hands::{FetchError, Hands, Sighting, Started};
use super::launch::Launch;
use super::runtime::{self, FrontendKey, FrontendSpec, Program, Runtime, Step};
use super::supervisor::{Exit, Found};
use super::{logs, probe};
use fleet_local::clock::BootTime;

/// Between attempts while the runtime is away: a holder that is started anew is back within tens
/// of milliseconds.
const RUNTIME_RETRY: Duration = Duration::from_millis(200);

/// Between SIGTERM and SIGKILL whatever a step before has used up, unless the grace is shorter.
const LAST_GRACE: Duration = Duration::from_secs(2);

pub(crate) struct Machine<R> {
    runtime: Arc<R>,
    artefacts: Artefacts<Holders>,
    layers: Artefacts<Layers>,
    logs_dir: PathBuf,
}

impl<R: Runtime> Machine<R> {
    pub(crate) fn new(
        runtime: Arc<R>,
        artefacts: Artefacts<Holders>,
        layers: Artefacts<Layers>,
        logs_dir: PathBuf,
    ) -> Self {
        Self {
            runtime,
            artefacts,
            layers,
            logs_dir,
        }
    }

    pub(crate) fn spec(&self, launch: Launch) -> FrontendSpec {
        let assignment = &launch.assignment;
        FrontendSpec {
            id: key(assignment.id),
            program: self.program(&launch),
            env: launch.environment,
            port: launch.port,
            manifest_port: assignment.manifest_port,
            limits: runtime::Limits {
                memory_bytes: assignment.limits.memory_bytes,
                cpu_millicores: assignment.limits.cpu_millicores,
                pids: assignment.limits.pids,
            },
            termination_grace: assignment.termination_grace,
            singleton: assignment.singleton,
            job: assignment.job.map(|job| job.session),
        }
    }

    fn program(&self, launch: &Launch) -> Program {
        let assignment = &launch.assignment;
        let literal = assignment.job.is_some_and(|job| job.literal);
        let command = launch.command.clone().map(|command| match command {
            assignment::Command::Words(words) if literal => runtime::Command::Literal(words),
            command => command.into(),
        });
        let Some(image) = &launch.image else {
            let code = self.artefacts.directory(&assignment.artefact.digest);
            return Program::Process {
                directory: code.join(&assignment.directory).components().collect(),
                code,
                // An assignment without an image has a command. The runtime refuses an empty one.
                command: command.unwrap_or(runtime::Command::Words(Vec::new())),
            };
        };
        let layers = image.config.layers.iter();
        Program::Container(Box::new(runtime::Container {
            layers: layers.map(|layer| self.layers.directory(layer)).collect(),
            config: image.config.clone(),
            command,
            init: assignment.init,
            host_network: assignment.agent,
            security: assignment.security.clone(),
            // A host name has at most 63 bytes.
            hostname: format!("{:.42}-{}", assignment.service, assignment.id.0),
            node_host: launch.host.clone(),
        }))
    }

    async fn launch(&self, spec: &FrontendSpec) -> Result<runtime::Running, runtime::Error> {
        let prepared = self.runtime.prepare(spec.clone()).await?;
        self.runtime.start(prepared).await
    }
}

impl<R: Runtime> Hands for Machine<R> {
    fn sightings(&self) -> mpsc::Receiver<Sighting> {
        let (tell, sightings) = mpsc::channel(64);
        tokio::spawn(watch(self.runtime.clone(), tell));
        sightings
    }

    async fn fetch(&self, assignment: &Assignment) -> Result<(), FetchError> {
        if assignment.image.is_none() {
            self.artefacts.provide(&assignment.artefact).await?;
        }
        // All run to their end, because an unpacking thread cannot be cancelled.
        let layers = assignment.layers().map(|layer| self.layers.provide(layer));
        futures::future::join_all(layers)
            .await
            .into_iter()
            .collect()
    }

    async fn start(&self, launch: Launch) -> Started {
        logs::label(&self.logs_dir, &launch.assignment);
        let spec = self.spec(launch);
        loop {
            match self.launch(&spec).await {
                Ok(runtime::Running {
                    exit: Some(exit), ..
                }) => return Started::Exited(exit.into()),
                Ok(runtime::Running { pid: Some(pid), .. }) => return Started::Running { pid },
                Ok(_) => return Started::Exited(Exit::default()),
                Err(error) if error.is_transient() => {
                    tracing::warn!(frontend = %spec.id, error = %chain(&error), "could not start; will be tried again");
                    sleep(RUNTIME_RETRY).await;
                }
                Err(error) => {
                    return Started::Not(format!("could not be started: {}", chain(&error)));
                }
            }
        }
    }

    async fn run_step(&self, step: Step, launch: Launch) -> Result<Exit, String> {
        logs::label(&self.logs_dir, &launch.assignment);
        let spec = self.spec(launch);
        loop {
            match self.runtime.run_step(step, spec.clone()).await {
                Ok(exit) => return Ok(exit.into()),
                Err(error) if error.is_transient() => {
                    tracing::warn!(frontend = %spec.id, %step, error = %chain(&error), "could not run a step; will be tried again");
                    sleep(RUNTIME_RETRY).await;
                }
                Err(error) => return Err(format!("could not be started: {}", chain(&error))),
            }
        }
    }

    async fn probe(
        &self,
        id: FrontendId,
        kind: &CheckKind,
        patience: Duration,
        address: &str,
        host: &str,
    ) -> Result<(), String> {
        probe::probe(kind, patience, address, host).await?;
        match kind {
            CheckKind::Command { argv, .. } => {
                self.runtime.exec_check(key(id), argv, patience).await
            }
            _ => Ok(()),
        }
    }

    async fn stop(
        &self,
        id: FrontendId,
        grace: Duration,
        before: Option<Launch>,
    ) -> Result<Exit, String> {
        let began = Instant::now();
        if let Some(launch) = before {
            let step = self.run_step(Step::PreStop, launch);
            let ended = tokio::time::timeout(grace, step).await;
            // Whatever it came to, the frontend is to end.
            let problem = match ended {
                Ok(Ok(exit)) => exit.problem(),
                Ok(Err(reason)) => Some(reason),
                Err(_) => Some("took the whole termination grace".to_owned()),
            };
            if let Some(problem) = problem {
                tracing::warn!(frontend = %id, "{}: {problem}", Step::PreStop);
            }
        }
        let left = grace.saturating_sub(began.elapsed());
        let grace = left.max(LAST_GRACE.min(grace));
        match self.runtime.stop(key(id), grace).await {
            Ok(exit) => Ok(exit.into()),
            // Nothing of it runs, which is all that was asked for.
            Err(runtime::Error::Unknown(_)) => Ok(Exit::default()),
            Err(error) => Err(chain(&error)),
        }
    }

    async fn renew(&self, until: BootTime) -> Result<(), String> {
        let renewed = self.runtime.renew(until).await;
        renewed.map_err(|error| chain(&error))
    }

    async fn revive(&self, id: FrontendId) -> Result<(), String> {
        let revived = self.runtime.revive(key(id)).await;
        revived.map_err(|error| chain(&error))
    }

    async fn clean(&self, id: FrontendId) -> Result<(), String> {
        self.runtime
            .remove(key(id))
            .await
            .map_err(|error| chain(&error))
    }

    async fn collect(&self, in_use: &BTreeSet<Digest>) {
        if let Err(error) = self.artefacts.collect(in_use, SystemTime::now()).await {
            tracing::warn!(%error, "could not remove unused artefacts");
        }
        if let Err(error) = self.layers.collect(in_use, SystemTime::now()).await {
            tracing::warn!(%error, "could not remove unused layers");
        }
    }

    fn port_is_free(&self, port: u16) -> bool {
        // As most applications do: on every address.
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
    }
}

/// Subscribes, then takes stock, so that no exit falls in between; anew whenever the stream ends.
async fn watch<R: Runtime>(runtime: Arc<R>, tell: mpsc::Sender<Sighting>) {
    while !tell.is_closed() {
        if let Err(error) = watch_once(runtime.as_ref(), &tell).await {
            tracing::warn!(error = %chain(&error), "lost sight of the runtime");
            sleep(RUNTIME_RETRY).await;
        }
    }
}

async fn watch_once<R: Runtime>(
    runtime: &R,
    tell: &mpsc::Sender<Sighting>,
) -> Result<(), runtime::Error> {
    let mut exits = runtime.exits().await?;
    let asked_at = Instant::now();
    let found = runtime.adopt().await?.into_iter().map(|running| {
        let started_unix_ms = running.started_at.map(unix_ms).unwrap_or_default();
        let found = match (running.exit, running.pid) {
            (exit, _) if running.only_step => Found::OnlyStep {
                unseen: exit.is_some_and(|exit| Exit::from(exit).unseen()),
            },
            (Some(exit), _) => Found::Exited(exit.into()),
            (None, Some(pid)) => Found::Running {
                pid,
                started_unix_ms,
            },
            (None, None) => Found::Exited(Exit::default()),
        };
        (FrontendId(running.id.0), found)
    });
    let found: BTreeMap<_, _> = found.collect();
    // Closed means that the supervisor has ended, and with it this task.
    let mut open = tell
        .send(Sighting::Inventory { asked_at, found })
        .await
        .is_ok();
    while open {
        let Some(exited) = exits.recv().await else {
            break;
        };
        let sighting = Sighting::Exited(FrontendId(exited.id.0), exited.exit.into());
        open = tell.send(sighting).await.is_ok();
    }
    Ok(())
}

impl From<assignment::Command> for runtime::Command {
    fn from(command: assignment::Command) -> Self {
        match command {
            assignment::Command::Line(line) => Self::Line(line),
            assignment::Command::Words(words) => Self::Words(words),
        }
    }
}

impl From<runtime::Exit> for Exit {
    fn from(exit: runtime::Exit) -> Self {
        let (code, signal) = match exit.status {
            runtime::ExitStatus::Code(code) => (Some(code), None),
            runtime::ExitStatus::Signal(signal) => (None, Some(signal)),
            runtime::ExitStatus::Unknown => (None, None),
        };
        Self {
            code,
            signal,
            out_of_memory: exit.out_of_memory,
            tenure_over: exit.tenure_over,
            last_lines: exit.last_lines,
        }
    }
}

fn key(id: FrontendId) -> FrontendKey {
    FrontendKey(id.0)
}

fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// An error with all its causes, on one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |line, cause| format!("{line}: {cause}"))
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Cancelled: the agent is ending.
        Err(_) => std::future::pending().await,
    }
}
