//! Moves each frontend from its current state to its desired state, one action at a time.
//!
//! [`WorkerState`] makes all decisions, as a pure function of the leader's orders, the outcomes of
//! actions and the time. This file has the loop around it. The loop writes the state to the ledger
//! before it executes actions, acknowledges orders and publishes statuses. If the agent is killed
//! at any point, it therefore finds in the ledger everything that it may have done.
//!
//! While the ledger cannot be written, nothing is started. Stop actions still run, because a
//! frontend might be filling the disk. Orders are still accepted, because they renew the lease. If
//! the disk is full, health checks and reports continue too, and new frontends fail.
//!
//! The executor performs actions through the runtime, which is a client of the supervisor.
//!
//! Invariants:
//! - Each frontend has at most one executor call in flight (a health check may overlap a stop).
//! - A frontend is not started while a process with its id may be running.
//! - This loop stops no frontend because the control plane is unreachable. Singletons do stop in
//!   that case: the supervisor stops them when their lease expires.

mod action;
mod end;
mod execute;
mod frontend;
mod listeners;
mod next;
mod ports;
mod resume;
mod running;
mod shutdown;
mod stage;
mod state;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::Duration;

use fleet_model::ids::FrontendId;
use fleet_model::process::rank::Priority;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::action::Action;
use self::shutdown::Tier;
use self::stage::Outcome;
pub(crate) use self::state::{Database, StaleOrder, StatusMap, WorkerState};
use super::error::blocking;
use super::executor::{Executor, RuntimeEvent};
use super::launch::Launch;
use super::ledger::{self, Ledger, LedgerError, WorkerLedger};
use super::order::{Fence, Order};
use fleet_local::clock::{self, BootTime};
use fleet_local::config::Range;

/// The identity and the settings of this worker.
#[derive(Clone, Debug)]
pub(crate) struct WorkerConfig {
    pub(crate) cluster_id: String,
    pub(crate) cluster_name: String,
    pub(crate) node_id: u64,
    pub(crate) boot_id: String,
    /// The host at which the frontends of this node are reachable.
    pub(crate) host: String,
    pub(crate) ports: Range,
    /// The worker runs in `fleetd stop`. It takes no action except [`Reconciler::stop_frontends`].
    pub(crate) shutting_down: bool,
}

/// A handle to the event loop, which ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Reconciler {
    requests: mpsc::Sender<Request>,
    /// The end of the singleton lease, as last confirmed by the leader.
    confirmed: Arc<watch::Sender<BootTime>>,
    view: watch::Receiver<View>,
}

/// The latest published state.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// The Raft term and index of the latest applied order.
    pub(crate) applied: Fence,
    pub(crate) statuses: StatusMap,
    pub(crate) autoscaled: Arc<[FrontendId]>,
    pub(crate) servers: Arc<std::collections::BTreeMap<FrontendId, Option<u16>>>,
    pub(crate) priorities: Arc<[(FrontendId, Priority)]>,
    pub(crate) databases: std::collections::BTreeMap<FrontendId, Database>,
}

impl View {
    fn from_state(state: &WorkerState) -> Self {
        Self {
            applied: state.applied(),
            statuses: state.statuses(),
            autoscaled: state.autoscaled().collect(),
            servers: state.servers().into(),
            priorities: state.priorities().collect(),
            databases: state.databases(),
        }
    }
}

/// Why an order was not applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error(transparent)]
    StaleOrder(#[from] StaleOrder),
    #[error("the reconciler has ended")]
    Ended,
}

/// The delay between attempts to write the ledger or to remove an orphan.
const WRITE_RETRY: Duration = Duration::from_secs(1);

/// The grace period for stopping an orphan: a frontend that has a process but no assignment, and
/// therefore no configured grace period.
const ORPHAN_GRACE: Duration = Duration::from_secs(30);

impl Reconciler {
    /// Reads the ledger, takes over the frontends that are still running and starts the event loop.
    /// Waits until the runtime is available.
    pub(crate) async fn start<E: Executor>(
        config: WorkerConfig,
        ledger: Ledger,
        executor: Arc<E>,
    ) -> Result<(Self, tokio::task::JoinHandle<()>), LedgerError> {
        let stored = load_ledger(&ledger, &config)?;
        let mut events = executor.events();
        let found = loop {
            match events.recv().await {
                Some(RuntimeEvent::Inventory { found, .. }) => break found,
                Some(RuntimeEvent::Exited(..)) => {}
                None => std::future::pending().await,
            }
        };
        let same_boot = stored.boot_id == config.boot_id;
        let state = WorkerState::resume(&config.host, stored, found, same_boot, clock::now());
        let (request_sender, requests) = mpsc::channel(16);
        let (outcome_sender, outcomes) = mpsc::channel(256);
        // Publish immediately, so that the first session does not report an empty worker.
        let (publish, view) = watch::channel(View::from_state(&state));
        let (confirmed, confirmations) = watch::channel(BootTime::default());
        let (renewal_sender, renewed) = mpsc::channel(1);
        let event_loop = EventLoop {
            state,
            config,
            ledger,
            executor,
            tasks: JoinSet::new(),
            outcome_sender,
            pending: Vec::new(),
            unacknowledged: Vec::new(),
            publish,
            next_gc_at: Instant::now(),
            renewal_sender,
        };
        let inbox = Inbox {
            requests,
            outcomes,
            events,
            confirmations,
            renewed,
        };
        let task = tokio::spawn(event_loop.run(inbox));
        let reconciler = Self {
            requests: request_sender,
            confirmed: Arc::new(confirmed),
            view,
        };
        Ok((reconciler, task))
    }

    /// Applies an order. On return the order is in the ledger, unless the ledger cannot be written.
    pub(crate) async fn apply(&self, order: Order) -> Result<(), ApplyError> {
        let response = self.call(|reply| Request::Apply(order, reply)).await;
        Ok(response.ok_or(ApplyError::Ended)??)
    }

    /// Extends the singleton lease after the leader has confirmed it. Call it only after
    /// [`apply`](Self::apply) has returned for all earlier orders.
    pub(crate) fn extend_lease(&self, until: BootTime) {
        self.confirmed.send_replace(until);
    }

    /// Returns the end of the lease of singletons.
    pub(crate) fn lease(&self) -> BootTime {
        *self.confirmed.borrow()
    }

    /// Returns how a frontend was started, if it is running.
    pub(crate) async fn running(&self, id: FrontendId) -> Option<Launch> {
        self.call(|reply| Request::Running(id, reply)).await?
    }

    /// Stops all frontends for a shutdown of the node, one [`Tier`] after the other. The next agent
    /// starts them again.
    pub(crate) async fn stop_frontends(&self) {
        for tier in Tier::ALL {
            // If the event loop has ended, its task reports that.
            self.call(|reply| Request::StopTier(tier, reply)).await;
        }
    }

    pub(crate) fn view(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    /// Returns `None` if the event loop has ended.
    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.requests.send(request(reply)).await.ok()?;
        response.await.ok()
    }
}

/// Returns the ledger of this node, or an empty one. A damaged ledger does not stop the worker:
/// running frontends are then reported as failed and replaced.
fn load_ledger(ledger: &Ledger, config: &WorkerConfig) -> Result<WorkerLedger, LedgerError> {
    match ledger.read() {
        Ok(Some(stored))
            if stored.cluster_id == config.cluster_id && stored.node_id == config.node_id =>
        {
            Ok(stored)
        }
        Ok(Some(stored)) => {
            tracing::warn!(
                cluster = stored.cluster_id,
                node = stored.node_id,
                "the worker ledger belongs to another node and is ignored"
            );
            Ok(WorkerLedger::default())
        }
        Ok(None) => Ok(WorkerLedger::default()),
        Err(error @ LedgerError::Damaged { .. }) => {
            let aside = ledger.set_aside().map_err(|source| LedgerError::Write {
                path: ledger.path().to_owned(),
                source,
            })?;
            tracing::error!(%error, aside = %aside.display(), "starting with an empty ledger");
            Ok(WorkerLedger::default())
        }
        Err(error) => Err(error),
    }
}

/// A call of a [`Reconciler`], with the channel for its result.
enum Request {
    Apply(Order, Reply),
    Running(FrontendId, oneshot::Sender<Option<Launch>>),
    StopTier(Tier, oneshot::Sender<()>),
}

type Reply = oneshot::Sender<Result<(), StaleOrder>>;

struct EventLoop<E> {
    state: WorkerState,
    config: WorkerConfig,
    ledger: Ledger,
    executor: Arc<E>,
    tasks: JoinSet<()>,
    outcome_sender: mpsc::Sender<(FrontendId, Outcome)>,
    /// Actions that are executed after the state has been written.
    pending: Vec<(FrontendId, Action)>,
    /// Orders that are acknowledged after the next attempt to write the state.
    unacknowledged: Vec<Reply>,
    publish: watch::Sender<View>,
    /// When the cached code (artefacts) that no frontend uses is next deleted.
    next_gc_at: Instant,
    /// Reports the lease renewals that the runtime has accepted.
    renewal_sender: mpsc::Sender<BootTime>,
}

/// The inputs of the event loop.
struct Inbox {
    requests: mpsc::Receiver<Request>,
    outcomes: mpsc::Receiver<(FrontendId, Outcome)>,
    events: mpsc::Receiver<RuntimeEvent>,
    confirmations: watch::Receiver<BootTime>,
    renewed: mpsc::Receiver<BootTime>,
}

impl<E: Executor> EventLoop<E> {
    async fn run(mut self, mut inbox: Inbox) {
        loop {
            let wake = self.step().await;
            tokio::select! {
                request = inbox.requests.recv() => match request {
                    Some(Request::Apply(order, reply)) => self.apply(order, reply),
                    Some(Request::Running(id, reply)) => drop(reply.send(self.running(id))),
                    Some(Request::StopTier(tier, reply)) => self.stop_tier(tier, reply),
                    None => return,
                },
                Some((id, outcome)) = inbox.outcomes.recv() => {
                    self.state.record_outcome(id, outcome, clock::now());
                    // Batch all available outcomes into one write.
                    while let Ok((id, outcome)) = inbox.outcomes.try_recv() {
                        self.state.record_outcome(id, outcome, clock::now());
                    }
                }
                Some(event) = inbox.events.recv() => self.handle_event(event),
                Ok(()) = inbox.confirmations.changed() => {
                    let until = *inbox.confirmations.borrow_and_update();
                    self.renew(until);
                }
                Some(until) = inbox.renewed.recv() => {
                    let remaining_ms = until.0.saturating_sub(BootTime::now().0);
                    self.state.record_lease(Instant::now() + Duration::from_millis(remaining_ms));
                }
                Some(_) = self.tasks.join_next() => {}
                () = sleep_until(wake) => {}
            }
        }
    }

    fn apply(&mut self, order: Order, reply_channel: Reply) {
        match self.state.apply(order, clock::now()) {
            Ok(()) => {
                self.unacknowledged.push(reply_channel);
                self.remove_unused_artefacts();
            }
            // The session may have ended.
            Err(refused) => drop(reply_channel.send(Err(refused))),
        }
        for orphan in self.state.take_orphans() {
            tracing::warn!(frontend = %orphan, "stopping a frontend that has no assignment");
            self.tasks
                .spawn(remove_orphan(self.executor.clone(), orphan));
        }
    }

    /// Passes the renewed lease to the runtime, which enforces it even if the agent dies. The state
    /// records the lease only after the runtime has accepted it.
    fn renew(&mut self, until: BootTime) {
        if !self.state.has_singletons() && !self.executor.has_fences() {
            return;
        }
        let (executor, renewed) = (self.executor.clone(), self.renewal_sender.clone());
        self.tasks.spawn(async move {
            match executor.renew(until).await {
                // The event loop may have ended.
                Ok(()) => drop(renewed.send(until).await),
                // The next confirmation from the leader, in a second, retries the renewal.
                Err(reason) => tracing::warn!(reason, "cannot renew the singleton lease"),
            }
        });
    }

    fn handle_event(&mut self, event: RuntimeEvent) {
        let now = clock::now();
        match event {
            RuntimeEvent::Exited(id, exit) => {
                self.state.record_outcome(id, Outcome::Exited(exit), now)
            }
            RuntimeEvent::Inventory { listed_at, found } => {
                self.state.reconcile(&found, listed_at, now)
            }
        }
    }

    /// Plans actions, writes the ledger, executes the actions and publishes the state. Returns the
    /// time of the next wake-up.
    async fn step(&mut self) -> Option<Instant> {
        let now = clock::now();
        let actions = match self.config.shutting_down {
            true => Vec::new(),
            false => self.state.plan(now),
        };
        for (id, action) in actions {
            // The init command also needs the ports and the links.
            if matches!(action, Action::Init | Action::Start)
                && let Err(error) = self.choose_ports(id, true)
            {
                self.fail_start(id, error.to_string());
                continue;
            }
            self.pending.push((id, action));
        }
        self.update_network();
        let written = self.persist().await;
        for reply_channel in self.unacknowledged.drain(..) {
            // If the session has ended, the next one repeats the order.
            let _ = reply_channel.send(Ok(()));
        }
        if let Err(error) = written {
            tracing::error!(%error, "nothing is started until the ledger can be written");
            self.execute_stops();
            if error.is_disk_full() {
                self.continue_on_full_disk(&format!("disk is full: {error}"));
            }
            return Some(Instant::now() + WRITE_RETRY);
        }
        for (id, action) in std::mem::take(&mut self.pending) {
            self.execute(id, action);
        }
        let wake = self.state.next_wake(clock::now());
        wake.filter(|_| !self.config.shutting_down)
    }

    /// Writes the ledger and publishes the state, if the state has changed.
    async fn persist(&mut self) -> Result<(), LedgerError> {
        if self.state.is_dirty() {
            self.write().await?;
            self.state.clear_dirty();
            self.publish.send_replace(View::from_state(&self.state));
        }
        Ok(())
    }

    async fn write(&self) -> Result<(), LedgerError> {
        let (applied, frontends) = self.state.to_stored();
        let stored = WorkerLedger {
            version: ledger::VERSION,
            cluster_id: self.config.cluster_id.clone(),
            node_id: self.config.node_id,
            // Without a boot id, the next agent treats the stop of the node like a reboot.
            boot_id: match self.config.shutting_down {
                true => String::new(),
                false => self.config.boot_id.clone(),
            },
            applied,
            frontends,
        };
        let ledger = self.ledger.clone();
        blocking(move || ledger.write(&stored)).await
    }
}

async fn remove_orphan<E: Executor>(executor: Arc<E>, id: FrontendId) {
    loop {
        let removed = match executor.stop(id, ORPHAN_GRACE, None).await {
            Ok(_) => executor.clean(id).await,
            Err(reason) => Err(reason),
        };
        match removed {
            Ok(()) => return,
            Err(reason) => tracing::warn!(frontend = %id, reason, "retrying"),
        }
        tokio::time::sleep(WRITE_RETRY).await;
    }
}

async fn sleep_until(wake: Option<Instant>) {
    match wake {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
