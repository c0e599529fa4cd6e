//! Keeps the managed processes (control, the ingress and the gateway) running with the current
//! settings and binary.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use fleet_model::{cluster::node::Role, status::ProblemKind};
use fleet_network::gateway::LISTENER as GATEWAY_LISTENER;
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;

use super::{
    executable::is_outdated, gateway_port, ingress_ports, proxy::Proxy, upgrade::Upgrades,
};
use fleet_local::config::{Node, write_atomic};
use fleet_local::status::Alarms;
use fleet_supervisor::{
    EventKind, Limits, Phase, ProcessEvent, ProcessId, ProcessInfo, ProcessSpec, Refusal, Restart,
};

/// The time for the control process to transfer Raft leadership and close its log.
const CONTROL_GRACE: Duration = Duration::from_secs(10);

/// The time for a new proxy to start serving. An ingress first receives a route table.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The CPU weight of the managed processes. It is ten times that of a frontend,
/// because all requests pass through the ingress, and a slow Raft leader loses its leadership.
const CPU_WEIGHT: u32 = 10 * Limits::CPU_WEIGHT;

const CONTROL_ID: &str = "control";

/// The delay after a failed request to the supervisor.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct ManagedProcesses {
    supervisor: fleet_supervisor::Client,
    exe: PathBuf,
    /// Serializes changes to the processes.
    change_lock: Mutex<()>,
}

impl ManagedProcesses {
    pub(super) fn new(supervisor: fleet_supervisor::Client, exe: PathBuf) -> Self {
        Self {
            supervisor,
            exe,
            change_lock: Mutex::default(),
        }
    }

    /// Keeps the processes of `node` running. They continue to run when this future is dropped.
    pub(super) async fn keep_running(
        &self,
        node: &Node,
        alarms: &Alarms,
        upgrades: &Upgrades,
    ) -> anyhow::Result<()> {
        loop {
            // Subscribe before checking the processes, so that no event is missed. The stream ends
            // when the supervisor exits, and the next request starts a new supervisor.
            match self.supervisor.events().await {
                Ok(mut events) => {
                    let record_events = async {
                        while let Some(event) = events.recv().await {
                            log_event(&event);
                            super::status::record(alarms, &event);
                        }
                    };
                    if let Err(error) = self.ensure(node).await {
                        tracing::error!("cannot start the managed processes: {error:#}");
                        alarms.raise(ProblemKind::StartFailed, format!("{error:#}"));
                        // Keep recording events while waiting, because other processes can fail
                        // too.
                        let _ = tokio::join!(
                            tokio::time::timeout(RETRY, record_events),
                            tokio::time::sleep(RETRY)
                        );
                        continue;
                    }
                    alarms.clear(ProblemKind::StartFailed);
                    upgrades.processes_are_current();
                    record_events.await;
                    tracing::warn!("lost the connection to the supervisor; reconnecting");
                }
                Err(error) => {
                    tracing::error!(%error, "cannot reach the supervisor");
                    alarms.raise(
                        ProblemKind::StartFailed,
                        format!("cannot reach the supervisor: {error}"),
                    );
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    /// Starts missing processes and replaces outdated ones: the gateway, control, the ingress.
    pub(super) async fn ensure(&self, node: &Node) -> anyhow::Result<()> {
        if gateway_port::overlaps_last(&node.settings) {
            self.stop_gateways().await?;
        }
        let _lock = self.change_lock.lock().await;
        let settings = node.settings.to_toml();
        write_atomic(
            &node.paths().effective_settings(),
            settings.as_bytes(),
            0o600,
        )
        .context("failed writing the settings for the managed processes")?;
        // The other two are needed even more if this fails.
        let gateway = self.ensure_gateway(node).await;
        if node.settings.roles.has(Role::Control) {
            self.ensure_control(node)
                .await
                .context("failed starting control")?;
        }
        if node.settings.roles.has(Role::Ingress) {
            let ports = ingress_ports::open(&self.supervisor, &node.settings).await?;
            self.ensure_proxy(Proxy::INGRESS, |number| {
                self.ingress_spec(node, &ports, number)
            })
            .await
            .context("failed starting the ingress")?;
            ingress_ports::close_others(&self.supervisor, &ports).await;
        }
        if node.settings.roles.has(Role::Control) {
            // Control exits without the key, and only its own log would have the reason.
            fleet_local::trust::read_cluster_key(&node.paths()).context("control cannot start")?;
        }
        gateway.context("failed starting the gateway")
    }

    /// Starts a new ingress on the same sockets and lets the old one finish its requests. Returns
    /// the new one once it is ready.
    pub(super) async fn replace_ingress(&self, node: &Node) -> anyhow::Result<ProcessInfo> {
        let _lock = self.change_lock.lock().await;
        let ports = ingress_ports::open(&self.supervisor, &node.settings).await?;
        let processes = self.supervisor.list().await?;
        let next = self.ingress_spec(node, &ports, Proxy::INGRESS.next_number(&processes))?;
        let started = match Proxy::INGRESS.serving(&processes) {
            Some(old) => self.supervisor.replace(&old.id, next).await,
            None => self.start_proxy(Proxy::INGRESS, next, &processes).await,
        };
        let started =
            started.context("the new ingress did not become ready; the old one keeps serving")?;
        self.forget_exited().await;
        ingress_ports::close_others(&self.supervisor, &ports).await;
        Ok(started)
    }

    /// Stops control and the ingress, when the node leaves its cluster.
    pub(super) async fn stop_all(&self) -> Result<(), fleet_supervisor::Error> {
        let grace = |it: &ProcessInfo| control_grace(it).or(Proxy::INGRESS.grace_of(it));
        self.stop(grace).await
    }

    /// Stops the gateways, and closes their port.
    pub(super) async fn stop_gateways(&self) -> Result<(), fleet_supervisor::Error> {
        self.stop(|it| Proxy::GATEWAY.grace_of(it)).await?;
        self.supervisor.close_listener(GATEWAY_LISTENER).await
    }

    /// Stops the control process without restarting it, so that the caller can open its Raft log.
    pub(super) async fn stop_control(&self) -> Result<(), fleet_supervisor::Error> {
        self.stop(control_grace).await
    }

    /// Stops and forgets the processes for which `grace` returns a time.
    async fn stop(
        &self,
        grace: fn(&ProcessInfo) -> Option<Duration>,
    ) -> Result<(), fleet_supervisor::Error> {
        let _lock = self.change_lock.lock().await;
        let processes = self.supervisor.list().await?;
        let stops = processes.iter().filter_map(|process| {
            let grace = grace(process)?;
            Some(async move {
                self.supervisor.stop(&process.id, grace).await?;
                self.supervisor.forget(&process.id).await
            })
        });
        // Stop them concurrently, because replaced proxies may still have requests.
        futures::future::try_join_all(stops).await.map(drop)
    }

    /// Returns control and the live proxies.
    pub(super) async fn list(&self) -> Result<Vec<ProcessInfo>, fleet_supervisor::Error> {
        let processes = self.supervisor.list().await?;
        let is_listed = |process: &ProcessInfo| {
            process.id.as_str() == CONTROL_ID || (Proxy::is_any(process) && process.is_alive())
        };
        let mut listed: Vec<_> = processes.into_iter().filter(is_listed).collect();
        // Scripts from before gateways may select the other processes by position.
        listed.sort_by_key(|it| Proxy::GATEWAY.number(it));
        Ok(listed)
    }

    async fn ensure_control(&self, node: &Node) -> anyhow::Result<()> {
        let spec = self.spec(node, CONTROL_ID, "control", CONTROL_GRACE)?;
        if !self.start_and_check_current(spec.clone()).await? {
            tracing::info!("restarting control because its binary, libraries or settings changed");
            self.supervisor.stop(&spec.id, CONTROL_GRACE).await?;
            self.supervisor.forget(&spec.id).await?;
            self.supervisor.start(spec).await?;
        }
        Ok(())
    }

    async fn ensure_gateway(&self, node: &Node) -> anyhow::Result<()> {
        let address = gateway_port::listen(&self.supervisor, &node.settings).await?;
        let spec = |number| {
            let mut spec = self.proxy_spec(node, Proxy::GATEWAY, number)?;
            spec.listeners = vec![GATEWAY_LISTENER.to_owned()];
            // This only makes the spec change with the address.
            spec.env
                .insert("FLEETD_ADDRESS".to_owned(), address.to_string());
            Ok(spec)
        };
        self.ensure_proxy(Proxy::GATEWAY, spec).await
    }

    /// `spec` returns the process with a number.
    async fn ensure_proxy(
        &self,
        proxy: Proxy,
        spec: impl Fn(u64) -> anyhow::Result<ProcessSpec>,
    ) -> anyhow::Result<()> {
        let processes = self.supervisor.list().await?;
        let next = spec(proxy.next_number(&processes))?;
        let Some(old) = proxy.serving(&processes) else {
            self.start_proxy(proxy, next, &processes).await?;
            self.forget_exited().await;
            return Ok(());
        };
        let current_spec = spec(proxy.number(old).unwrap_or_default())?;
        if !self.start_and_check_current(current_spec).await? {
            let name = proxy.name;
            tracing::info!(
                "replacing the {name} because its binary, libraries or settings changed"
            );
            self.supervisor.replace(&old.id, next).await?;
        }
        Ok(())
    }

    /// Starts a proxy while none is serving. One that has just crashed is stopped, because the
    /// supervisor would restart it beside the new one.
    async fn start_proxy(
        &self,
        proxy: Proxy,
        spec: ProcessSpec,
        processes: &[ProcessInfo],
    ) -> Result<ProcessInfo, fleet_supervisor::Error> {
        let crashed = processes.iter().filter(|it| it.phase == Phase::Clearing);
        let stops =
            crashed.filter_map(|it| Some(self.supervisor.stop(&it.id, proxy.grace_of(it)?)));
        let stops = futures::future::try_join_all(stops);
        Ok(tokio::try_join!(stops, self.supervisor.start(spec))?.1)
    }

    /// Starts a process unless it is running. Returns whether the process has this spec and runs
    /// the same binary as the agent, with current libraries.
    async fn start_and_check_current(
        &self,
        spec: ProcessSpec,
    ) -> Result<bool, fleet_supervisor::Error> {
        match self.supervisor.start(spec).await {
            Ok(process) => Ok(!is_outdated(process.pid).await),
            Err(error) if error.refusal() == Some(Refusal::Conflict) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes the records of exited proxies. A failure is retried on the next call.
    async fn forget_exited(&self) {
        let processes = self.supervisor.list().await.unwrap_or_default();
        for exited in processes
            .iter()
            .filter(|process| Proxy::is_any(process) && !process.is_alive())
        {
            let _ = self.supervisor.forget(&exited.id).await;
        }
    }

    fn ingress_spec(
        &self,
        node: &Node,
        ports: &[String],
        number: u64,
    ) -> anyhow::Result<ProcessSpec> {
        let mut spec = self.proxy_spec(node, Proxy::INGRESS, number)?;
        spec.listeners = ports.to_vec();
        Ok(spec)
    }

    fn proxy_spec(&self, node: &Node, proxy: Proxy, number: u64) -> anyhow::Result<ProcessSpec> {
        let id = format!("{}-{number}", proxy.name);
        let mut spec = self.spec(node, &id, proxy.name, proxy.grace)?;
        spec.notify = true;
        spec.ready_within = READY_TIMEOUT;
        spec.retire_grace = Some(proxy.retire_grace);
        Ok(spec)
    }

    /// `id` is the supervisor's name for the process, `process` is the subcommand of `fleetd`, and
    /// `grace` is the time between SIGTERM and SIGKILL.
    fn spec(
        &self,
        node: &Node,
        id: &str,
        process: &str,
        grace: Duration,
    ) -> anyhow::Result<ProcessSpec> {
        let paths = node.paths();
        let settings = paths.effective_settings();
        let argv = [
            self.exe.as_os_str(),
            process.as_ref(),
            "--config".as_ref(),
            settings.as_os_str(),
        ];
        let argv = argv.map(|word| word.to_string_lossy().into_owned());
        let mut spec = ProcessSpec::new(ProcessId::parse(id)?, argv.to_vec());
        spec.env = environment(&node.settings.to_toml());
        spec.cwd = std::path::absolute(paths.root())?;
        spec.restart = Restart::Always;
        spec.limits.cpu_weight = Some(CPU_WEIGHT);
        spec.stop_grace = grace;
        Ok(spec)
    }
}

/// Returns the environment of a managed process. The version and the settings digest are included
/// only so that the spec changes when they do, which replaces the process.
fn environment(settings: &str) -> BTreeMap<String, String> {
    let mut digest = format!("{:x}", Sha256::digest(settings.as_bytes()));
    digest.truncate(16);
    let mut environment = BTreeMap::from([
        ("PATH".to_owned(), "/usr/local/bin:/usr/bin:/bin".to_owned()),
        (
            "FLEETD_VERSION".to_owned(),
            fleet_local::version::get().to_owned(),
        ),
        ("FLEETD_SETTINGS".to_owned(), digest),
    ]);
    for name in [
        "FLEETD_LOG",
        "RUST_BACKTRACE",
        "CREDENTIALS_DIRECTORY",
        "SSL_CERT_FILE",
        "SSL_CERT_DIR",
    ] {
        if let Ok(value) = std::env::var(name) {
            environment.insert(name.to_owned(), value);
        }
    }
    environment
}

/// Stops the ingresses, which finish their requests, and closes the public ports. Errors are only
/// logged, because the shutdown of the supervisor follows.
pub(super) async fn drain_ingresses(supervisor: &fleet_supervisor::Client) {
    let drain = async {
        let processes = supervisor.list().await?;
        let stops = processes
            .iter()
            .filter_map(|it| Some(supervisor.stop(&it.id, Proxy::INGRESS.grace_of(it)?)));
        futures::future::try_join_all(stops).await?;
        // Otherwise new clients would wait until the frontends have stopped.
        ingress_ports::close_others(supervisor, &[]).await;
        Ok::<_, fleet_supervisor::Error>(())
    };
    if let Err(error) = drain.await {
        tracing::warn!(%error, "cannot drain the ingress");
    }
}

fn control_grace(process: &ProcessInfo) -> Option<Duration> {
    (process.id.as_str() == CONTROL_ID).then_some(CONTROL_GRACE)
}

fn log_event(event: &ProcessEvent) {
    let id = event.process.id.as_str();
    if id != CONTROL_ID && !Proxy::is_any(&event.process) {
        return;
    }
    let (process, pid) = (id, event.process.pid);
    match event.kind {
        EventKind::Started => tracing::info!(process, pid, "started"),
        EventKind::Ready => tracing::debug!(process, pid, "ready"),
        EventKind::Exited => tracing::info!(process, "exited"),
        EventKind::Restarting => {
            let exit = event.process.exit.as_ref().map(ToString::to_string);
            tracing::warn!(
                process,
                exit,
                pause = ?event.restart_in,
                "exited unexpectedly; restarting"
            );
        }
    }
}
