//! The [`Executor`] of a real node. It runs processes through the [`Runtime`], and fetches
//! artefacts and image layers into their caches.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use fleet_local::clock::BootTime;
use fleet_model::process::assignment::MountSource;
use fleet_model::{
    ids::FrontendId,
    port::{Protocol, TransportPort},
    process::assignment::{Assignment, CheckKind, HealthCheck},
};
use fleet_supervisor::ProcessExit;
use tokio::{
    net::TcpSocket,
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{Executor, PortState, RuntimeEvent, StartResult};
use crate::{
    artefacts::{Artefacts, FetchError, Layers, Replicas},
    error::{RuntimeError, error_chain},
    launch::{Launch, Step},
    logs,
    network::{Attachments, Network},
    probe,
    runtime::Runtime,
};

/// The delay between attempts while the supervisor is down. It restarts within tens of
/// milliseconds.
const RETRY: Duration = Duration::from_millis(200);

/// The time that a frontend still gets between SIGTERM and SIGKILL if its preStop hook has used up
/// the grace period. It never exceeds the configured grace period.
const MIN_GRACE: Duration = Duration::from_secs(2);

pub(crate) struct NodeExecutor {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) artefacts: Artefacts<Replicas>,
    pub(crate) layers: Artefacts<Layers>,
    pub(crate) network: Arc<Network>,
    pub(crate) logs_dir: PathBuf,
}

impl NodeExecutor {
    /// Records the app, environment and release in the log directory of a process, and calls
    /// `start` until its result is not a transient error.
    async fn launch<T, F>(&self, launch: &Launch, start: impl Fn() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, RuntimeError>>,
    {
        logs::label(&self.logs_dir, &launch.assignment);
        let failed = |error: RuntimeError| format!("could not be started: {}", error_chain(&error));
        if matches!(launch.step, None | Some(Step::Init)) {
            self.network
                .prepare(launch.assignment.id)
                .await
                .map_err(failed)?;
        }
        loop {
            match start().await {
                Ok(result) => return Ok(result),
                Err(error) if error.is_transient() => {
                    let (frontend, error) = (launch.assignment.id, error_chain(&error));
                    let step = launch.step.map(tracing::field::display);
                    tracing::warn!(%frontend, step, error, "cannot start the process; retrying");
                }
                Err(error) => return Err(failed(error)),
            }
            sleep(RETRY).await;
        }
    }
}

impl Executor for NodeExecutor {
    fn events(&self) -> mpsc::Receiver<RuntimeEvent> {
        let (sender, events) = mpsc::channel(64);
        let runtime = self.runtime.clone();
        tokio::spawn(async move {
            while !sender.is_closed() {
                if let Err(error) = watch(&runtime, &sender).await {
                    tracing::warn!(error = %error_chain(&error), "cannot watch the processes; retrying");
                    sleep(RETRY).await;
                }
            }
        });
        events
    }

    async fn fetch(&self, assignment: &Assignment) -> Result<(), FetchError> {
        let mut mounts = assignment.mounts.iter();
        if assignment.image.is_none()
            || mounts.any(|it| matches!(it.source, MountSource::Source(_)))
        {
            self.artefacts.ensure_cached(&assignment.artefact).await?;
        }
        // Wait for all layers even if one fails, because an unpacking thread cannot be cancelled.
        let layers = assignment
            .layers()
            .map(|layer| self.layers.ensure_cached(layer));
        futures::future::join_all(layers)
            .await
            .into_iter()
            .collect()
    }

    async fn start(&self, launch: Launch) -> StartResult {
        match self.launch(&launch, || self.runtime.launch(&launch)).await {
            Ok(process) => match (process.exit, process.pid) {
                (None, Some(pid)) => StartResult::Running { pid },
                (exit, _) => StartResult::Exited(exit.unwrap_or_default()),
            },
            Err(reason) => StartResult::Failed(reason),
        }
    }

    async fn run_step(&self, launch: Launch) -> Result<ProcessExit, String> {
        self.launch(&launch, || self.runtime.run_step(&launch))
            .await
    }

    async fn probe(
        &self,
        frontend: &Launch,
        check: &HealthCheck,
        address: &str,
    ) -> Result<(), String> {
        let id = frontend.assignment.id;
        let attempt = || async {
            probe::probe(check, address, &frontend.assignment.check_host).await?;
            match check.kind {
                CheckKind::Command if frontend.image().is_some() => {
                    self.runtime
                        .exec_check(id, &check.argv, check.timeout)
                        .await
                }
                CheckKind::Uptime if frontend.image().is_some() => {
                    self.runtime.wait_for_program(id).await?;
                    sleep(probe::MIN_UPTIME_WITHOUT_CHECK).await;
                    if check.awaits_listener {
                        self.runtime.wait_for_listener(frontend).await;
                    }
                    Ok(())
                }
                CheckKind::Command => self.runtime.run_check(frontend, check).await,
                _ => Ok(()),
            }
        };
        let result = attempt().await;
        // A check fails while the frontend is frozen for a snapshot, so repeat it afterwards.
        if result.is_err() && self.runtime.wait_if_frozen(id).await {
            return attempt().await;
        }
        result
    }

    async fn home_status(
        &self,
        frontend: &Launch,
        check: &HealthCheck,
        address: &str,
    ) -> Option<u16> {
        probe::home_status(check, address, &frontend.assignment.check_host).await
    }

    fn passed(&self, frontend: &Launch) {
        if let Err(error) = self.runtime.layers.ready(&frontend.assignment) {
            tracing::debug!(%error, "cannot label the layer of a container");
        }
    }

    async fn listening_ports(&self, frontend: &Launch) -> std::collections::BTreeSet<u16> {
        let ports = self.runtime.listening_ports(frontend).await;
        ports.unwrap_or_default()
    }

    async fn drain(&self, frontend: &Launch) {
        self.runtime.drain(frontend).await;
    }

    async fn stop(
        &self,
        id: FrontendId,
        grace: Duration,
        pre_stop: Option<Launch>,
    ) -> Result<ProcessExit, String> {
        let stop_start = Instant::now();
        if let Some(launch) = pre_stop {
            // The frontend is stopped even if the hook fails.
            let problem = match tokio::time::timeout(grace, self.run_step(launch)).await {
                Ok(Ok(exit)) => exit.problem(),
                Ok(Err(reason)) => Some(reason),
                Err(_) => Some("did not exit within the termination grace period".to_owned()),
            };
            if let Some(problem) = problem {
                tracing::warn!(frontend = %id, "{}: {problem}", Step::PreStop);
            }
        }
        let remaining_grace = grace.saturating_sub(stop_start.elapsed());
        match self
            .runtime
            .stop(id, remaining_grace.max(MIN_GRACE.min(grace)))
            .await
        {
            // A frontend without a process counts as stopped.
            Err(RuntimeError::UnknownFrontend(_)) => Ok(ProcessExit::default()),
            result => result.map_err(|error| error_chain(&error)),
        }
    }

    async fn renew(&self, until: BootTime) -> Result<(), String> {
        self.runtime
            .renew_lease(until)
            .await
            .map_err(|e| error_chain(&e))
    }

    fn has_fences(&self) -> bool {
        self.runtime.fences.borrow().needs_renewal()
    }

    async fn reset(&self, id: FrontendId) -> Result<(), String> {
        self.runtime.reset(id).await.map_err(|e| error_chain(&e))
    }

    async fn clean(&self, id: FrontendId) -> Result<(), String> {
        self.runtime.remove(id).await.map_err(|e| error_chain(&e))
    }

    async fn remove_unused_artefacts(&self, in_use: &BTreeSet<crate::artefacts::Key>) {
        if let Err(error) = self
            .artefacts
            .remove_unused(in_use, SystemTime::now())
            .await
        {
            tracing::warn!(%error, "could not remove unused artefacts");
        }
        if let Err(error) = self.layers.remove_unused(in_use, SystemTime::now()).await {
            tracing::warn!(%error, "could not remove unused layers");
        }
    }

    fn set_attachments(&self, attachments: Attachments) {
        self.network.set(attachments);
    }

    fn port_state(&self, port: TransportPort) -> PortState {
        port_state(port)
    }
}

fn port_state(port: TransportPort) -> PortState {
    // Test the wildcard address, because most applications bind it.
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port.number));
    let bind_without_reuse = || TcpSocket::new_v4()?.bind(address);
    match port.protocol {
        Protocol::Udp if UdpSocket::bind(address).is_ok() => PortState::Free,
        Protocol::Tcp if bind_without_reuse().is_ok() => PortState::Free,
        // The standard library sets SO_REUSEADDR. If only that bind succeeds, the port has no
        // listener but still has connections of an earlier one.
        Protocol::Tcp if TcpListener::bind(address).is_ok() => PortState::Closing,
        _ => PortState::InUse,
    }
}

/// Sends a list of all frontends and then an event for each frontend that exits, until the
/// subscription or the receiver ends.
async fn watch(runtime: &Runtime, events: &mpsc::Sender<RuntimeEvent>) -> Result<(), RuntimeError> {
    // Subscribe first, so that no exit is missed.
    let mut exits = runtime.exits().await?;
    let listed_at = Instant::now();
    let found = runtime.inventory().await?;
    let mut event = RuntimeEvent::Inventory { listed_at, found };
    while events.send(event).await.is_ok()
        && let Some((id, exit)) = exits.recv().await
    {
        event = RuntimeEvent::Exited(id, exit);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, net::TcpStream};

    use super::*;

    #[test]
    fn a_port_with_a_connection_of_an_earlier_listener_is_not_free() -> std::io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let state = || port_state(TransportPort::tcp(address.port()));
        assert_eq!(state(), PortState::InUse);
        // The side that closes first stays in TIME_WAIT.
        let mut client = TcpStream::connect(address)?;
        drop(listener.accept()?);
        assert_eq!(client.read(&mut [0])?, 0);
        // A child process of a concurrent test may have inherited the listener. Unlike closing,
        // `shutdown` stops that copy too.
        rustix::net::shutdown(&listener, rustix::net::Shutdown::Read)?;
        drop((client, listener));
        assert_eq!(state(), PortState::Closing);
        Ok(())
    }
}
