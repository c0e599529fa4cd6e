//! Executes the reconciler's actions on frontends. Each action except `End` is one call to the
//! executor, which manages processes and files, and produces one outcome. The runtime is the layer
//! below the executor. Its processes, and their exit statuses, survive a restart of the agent.

use std::{sync::Arc, time::Duration};

use fleet_model::{
    ids::FrontendId,
    port::TransportPort,
    process::assignment::{Assignment, HealthCheck, RepeatedCheck},
    process::frontend::Phase,
};
use fleet_network::sockets::local_address;
use tokio::{sync::oneshot, time::Instant};

use super::{
    EventLoop,
    action::{Action, ProbeKind, StopReason},
    frontend::Frontend,
    ports::{ChosenPorts, PortError},
    shutdown::Tier,
    stage::Outcome,
};
use crate::{
    artefacts::FetchError,
    executor::{Executor, StartResult},
    launch::{Launch, Step},
};

/// The interval of the garbage collection of artefacts.
const GC_INTERVAL: Duration = Duration::from_secs(60);

impl<E: Executor> EventLoop<E> {
    /// Assigns ports that are not used by another frontend or process. They are chosen before the
    /// ledger is written, so that a restarted agent knows the ports of a running frontend.
    pub(super) fn choose_ports(
        &mut self,
        id: FrontendId,
        is_starting: bool,
    ) -> Result<(), PortError> {
        let Some(frontend) = self.state.frontend(id) else {
            return Ok(());
        };
        let (assignment, mut ports) = (&frontend.assignment, frontend.ports.clone());
        let (range, taken) = (self.config.ports, || self.state.ports_in_use());
        let state = |port| self.executor.port_state(port);
        if is_starting && ports == ChosenPorts::default() {
            ports = ChosenPorts::choose(assignment, range, taken(), state)?;
        }
        let result = ports.add_loopback_ports(assignment, range, taken, state);
        self.state.set_ports(id, ports);
        result
    }

    pub(super) fn fail_start(&mut self, id: FrontendId, reason: String) {
        self.spawn(id, async move |_| Outcome::StartFailed {
            reason: reason.into(),
            exit: None,
        });
    }

    /// Passes the ports and destinations of all frontends to the executor.
    pub(super) fn update_network(&mut self) {
        let reassigned = self.state.take_reassigned();
        for id in &reassigned {
            if let Err(error) = self.choose_ports(*id, false) {
                tracing::error!(frontend = %id, %error, "cannot open a port for a link");
            }
        }
        if self.state.is_dirty() || !reassigned.is_empty() {
            let own = local_address(&self.config.host);
            self.executor.set_attachments(self.state.attachments(own));
        }
    }

    pub(super) fn execute(&mut self, id: FrontendId, action: Action) {
        let Some(frontend) = self.state.frontend(id) else {
            return;
        };
        let assignment = &frontend.assignment;
        match action {
            Action::End(_) => {}
            Action::Fetch => {
                let assignment = assignment.clone();
                self.spawn(id, async move |executor| {
                    match executor.fetch(&assignment).await {
                        Ok(()) => Outcome::Fetched,
                        Err(error) => Outcome::FetchFailed(error),
                    }
                });
            }
            Action::Reset => self.spawn(id, async move |executor| match executor.reset(id).await {
                Ok(()) => Outcome::ResetDone,
                Err(reason) => Outcome::ResetFailed { reason },
            }),
            Action::Init => {
                if let Some(launch) = self.step_launch(frontend, Step::Init) {
                    self.spawn(id, async move |executor| {
                        Outcome::InitEnded(executor.run_step(launch).await)
                    });
                }
            }
            Action::PostStart => {
                if let Some(launch) = self.step_launch(frontend, Step::PostStart) {
                    self.spawn(id, async move |executor| {
                        Outcome::PostStarted(executor.run_step(launch).await)
                    });
                }
            }
            Action::Start => {
                let launch = self.launch(frontend, None);
                self.spawn(id, async move |executor| {
                    match executor.start(launch).await {
                        StartResult::Running { pid } => Outcome::Started { pid },
                        StartResult::Exited(exit) => Outcome::StartFailed {
                            reason: exit.cause(),
                            exit: Some(exit),
                        },
                        StartResult::Failed(reason) => Outcome::StartFailed {
                            reason: reason.into(),
                            exit: None,
                        },
                    }
                });
            }
            Action::Probe(ProbeKind::Listener) => {
                let launch = self.launch(frontend, None);
                self.spawn(id, async move |executor| {
                    Outcome::Listed(executor.listening_ports(&launch).await)
                });
            }
            Action::Probe(kind) => {
                let Some(check) = check(assignment, kind) else {
                    return;
                };
                let own = local_address(&self.config.host);
                let mut status = frontend.status(&frontend.ports.binding.host(own));
                let home_timeout = frontend.home_page_due(&check, Instant::now());
                let address = match check.port.map(TransportPort::tcp) {
                    Some(port) => status.ports.remove(&port).unwrap_or_default(),
                    None => status.address,
                };
                let launch = self.launch(frontend, None);
                let lists_ports = (kind, status.phase) == (ProbeKind::Health, Phase::Starting)
                    && status.listens.is_some()
                    && !assignment.wants_port;
                self.spawn(id, async move |executor| {
                    let result = executor.probe(&launch, &check, &address).await;
                    if result.is_err() || kind != ProbeKind::Health {
                        return Outcome::Probed(kind, result);
                    }
                    let outcome = if lists_ports {
                        Outcome::Passed(executor.listening_ports(&launch).await)
                    } else if let Some(timeout) = home_timeout {
                        let check = HealthCheck { timeout, ..check };
                        Outcome::Answered(executor.home_status(&launch, &check, &address).await)
                    } else {
                        Outcome::Probed(kind, result)
                    };
                    executor.passed(&launch);
                    outcome
                });
            }
            Action::Stop(reason) => {
                let grace = assignment.termination_grace.max(assignment.long_grace);
                let pre_stop = self.pre_stop(frontend);
                let drains = reason == StopReason::Requested && !assignment.drain.is_zero();
                let called = drains.then(|| self.running(id)).flatten();
                self.spawn(id, async move |executor| {
                    if let Some(frontend) = called {
                        executor.drain(&frontend).await;
                    }
                    match executor.stop(id, grace, pre_stop).await {
                        Ok(exit) => Outcome::Stopped(exit),
                        Err(reason) => Outcome::StopFailed { reason },
                    }
                });
            }
            Action::Clean => self.spawn(id, async move |executor| match executor.clean(id).await {
                Ok(()) => Outcome::Cleaned,
                Err(reason) => Outcome::CleanFailed { reason },
            }),
        }
    }

    /// Stops the frontends of one tier for a shutdown of the node, and replies when all are gone.
    pub(super) fn stop_tier(&mut self, tier: Tier, reply: oneshot::Sender<()>) {
        let ids = self.state.begin_shutdown(tier);
        let frontends = ids.into_iter().filter_map(|id| self.state.frontend(id));
        let stops = frontends.map(|frontend| {
            let (id, grace) = (
                frontend.assignment.id,
                frontend.assignment.termination_grace,
            );
            let (executor, pre_stop) = (self.executor.clone(), self.pre_stop(frontend));
            async move {
                // No retry, because the shutdown of the supervisor stops all remaining processes.
                if let Err(reason) = executor.stop(id, grace, pre_stop).await {
                    tracing::warn!(frontend = %id, reason, "cannot stop the frontend");
                }
            }
        });
        let stops = futures::future::join_all(stops);
        self.tasks.spawn(async move {
            stops.await;
            let _ = reply.send(());
        });
    }

    /// Returns the preStop hook, which runs only if the main process is running.
    fn pre_stop(&self, frontend: &Frontend) -> Option<Launch> {
        frontend.status(&self.config.host).pid?;
        self.step_launch(frontend, Step::PreStop)
    }

    /// Executes pending stops when the ledger cannot be written. This is safe because the runtime
    /// keeps exit statuses for the next agent. Drops the other pending actions of these frontends.
    pub(super) fn execute_stops(&mut self) {
        let (stops, mut others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|(_, action)| matches!(action, Action::Stop(_)));
        others.retain(|(id, _)| stops.iter().all(|(stopped, _)| stopped != id));
        self.pending = others;
        for (id, action) in stops {
            self.execute(id, action);
        }
    }

    /// Keeps working while the disk is too full to write the ledger: fails new frontends, checks
    /// running ones and reports both, so that the control plane can replace the failed ones.
    ///
    /// After a restart, the outdated ledger may start a frontend that was reported as ended. The
    /// next message from the leader stops it, and a singleton does not start before that message.
    pub(super) fn continue_on_full_disk(&mut self, reason: &str) {
        for (id, action) in std::mem::take(&mut self.pending) {
            match action {
                Action::Fetch => {
                    let error = FetchError {
                        reason: reason.to_owned(),
                        permanent: true,
                    };
                    self.spawn(id, async move |_| Outcome::FetchFailed(error));
                }
                Action::Probe(_) => self.execute(id, action),
                _ => self.pending.push((id, action)),
            }
        }
        let statuses = self.state.statuses();
        self.publish.send_modify(|view| view.statuses = statuses);
    }

    /// Returns the settings with which a frontend was launched, if its main process is running.
    pub(super) fn running(&self, id: FrontendId) -> Option<Launch> {
        let frontend = self.state.frontend(id)?;
        let pid = frontend.status(&self.config.host).pid;
        pid.map(|_| self.launch(frontend, None))
    }

    fn launch(&self, frontend: &Frontend, step: Option<Step>) -> Launch {
        Launch {
            assignment: frontend.ports.resolve(&frontend.assignment),
            step,
            cluster_name: self.config.cluster_name.clone(),
            host: self.config.host.clone(),
            port: frontend.ports.main,
            extra_ports: frontend.ports.extra.clone(),
        }
    }

    /// Returns the launch of an init command or a hook, if the frontend has it.
    fn step_launch(&self, frontend: &Frontend, step: Step) -> Option<Launch> {
        Some(self.launch(frontend, Some(step))).filter(|launch| launch.command().is_some())
    }

    fn spawn<F>(&mut self, id: FrontendId, call: impl FnOnce(Arc<E>) -> F)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let outcomes = self.outcome_sender.clone();
        let call = call(self.executor.clone());
        self.tasks.spawn(async move {
            let outcome = call.await;
            if let Outcome::StopFailed { reason }
            | Outcome::FetchFailed(FetchError {
                reason,
                permanent: false,
            })
            | Outcome::CleanFailed { reason }
            | Outcome::ResetFailed { reason } = &outcome
            {
                tracing::warn!(frontend = %id, reason, "retrying");
            }
            // If the event loop has ended, the next agent recovers from the runtime.
            let _ = outcomes.send((id, outcome)).await;
        });
    }

    /// Removes unused artefacts, at most once per interval. It is called for each message from the
    /// leader, which sends one each second. It is not called on a timer, because before the first
    /// message the state may not include everything that runs.
    pub(super) fn remove_unused_artefacts(&mut self) {
        let now = Instant::now();
        if now < self.next_gc_at {
            return;
        }
        self.next_gc_at = now + GC_INTERVAL;
        let (executor, in_use) = (self.executor.clone(), self.state.artefacts_in_use());
        self.tasks
            .spawn(async move { executor.remove_unused_artefacts(&in_use).await });
    }
}

fn check(assignment: &Assignment, kind: ProbeKind) -> Option<HealthCheck> {
    let repeated = |check: &RepeatedCheck| HealthCheck {
        kind: check.kind,
        path: check.path.clone(),
        port: check.port,
        tls: check.tls,
        timeout: check.timeout,
        ..HealthCheck::default()
    };
    match kind {
        ProbeKind::Health => Some(assignment.health.clone()),
        ProbeKind::Startup => assignment.startup.as_ref().map(repeated),
        ProbeKind::Liveness => assignment.liveness.as_ref().map(repeated),
        ProbeKind::Listener => None,
    }
}
