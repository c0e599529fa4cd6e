//! A fake executor, through which the worker's reconciler starts, checks and stops frontends. It
//! records its calls. Tests set its behaviour.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use fleet_local::{clock::BootTime, config::Range};
use fleet_model::{
    ids::FrontendId,
    port::TransportPort,
    process::assignment::{Assignment, FrontendStatus, HealthCheck},
    process::frontend::Phase,
};
use fleet_supervisor::ProcessExit;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use crate::{
    artefacts::FetchError,
    assignment::testing::assignment,
    executor::{Executor, PortState, RuntimeEvent, StartResult},
    launch::{Launch, Step},
    ledger::{Ledger, LedgerFrontend},
    order::{Change, DecodedAssignment, Fence, Order},
    reconcile::{Reconciler, WorkerConfig},
    runtime::InventoryState,
};

pub(crate) fn exit(code: i32) -> ProcessExit {
    ProcessExit {
        code: Some(code),
        output: vec!["bye".to_owned()],
        ..ProcessExit::default()
    }
}

/// The processes of a fake node. Like real processes, they survive a restart of the reconciler.
#[derive(Default)]
pub(crate) struct Machine {
    /// The pid of each running frontend.
    pub(crate) running: Mutex<BTreeMap<FrontendId, u32>>,
    pub(crate) ended: Mutex<BTreeMap<FrontendId, ProcessExit>>,
    /// The frontend and the port of each start.
    pub(crate) starts: Mutex<Vec<(FrontendId, Option<u16>)>>,
    pub(crate) unhealthy: Mutex<BTreeSet<FrontendId>>,
    pub(crate) taken_ports: Mutex<BTreeSet<u16>>,
    /// For each start, whether `ledger`, the worker's state file, had already recorded it.
    pub(crate) start_was_in_ledger: Mutex<Vec<bool>>,
    pub(crate) ledger: Mutex<Option<Ledger>>,
    /// The time until which singletons may run.
    pub(crate) lease: watch::Sender<BootTime>,
    /// While this is `Some`, starts never complete and are counted here.
    pub(crate) hanging_starts: watch::Sender<Option<usize>>,
    /// The number of calls to `remove_unused_artefacts`.
    pub(crate) gc_count: watch::Sender<usize>,
    pub(crate) steps: Mutex<Vec<(Step, Launch)>>,
    /// The exits of steps. An unlisted step succeeds, and `None` keeps a step running.
    step_ends: watch::Sender<Vec<(Step, Option<ProcessExit>)>>,
    started_steps: watch::Sender<usize>,
    subscribers: Mutex<Vec<mpsc::Sender<RuntimeEvent>>>,
}

impl Machine {
    /// Makes the process of a frontend exit.
    pub(crate) async fn die(&self, id: FrontendId, exit: ProcessExit) {
        self.running.lock().unwrap().remove(&id);
        self.ended.lock().unwrap().insert(id, exit.clone());
        let listeners = self.subscribers.lock().unwrap().clone();
        for listener in listeners {
            let _ = listener.send(RuntimeEvent::Exited(id, exit.clone())).await;
        }
    }

    /// Makes running and future steps of this kind exit with `exit`.
    pub(crate) fn finish_step(&self, step: Step, exit: ProcessExit) {
        self.step_ends.send_modify(|ends| {
            ends.retain(|(other, _)| *other != step);
            ends.push((step, Some(exit)));
        });
    }

    /// Keeps steps of this kind running.
    pub(crate) fn hold_step(&self, step: Step) {
        self.step_ends.send_modify(|ends| ends.push((step, None)));
    }

    /// Waits until a step of a frontend has been started.
    pub(crate) async fn step_started(&self, step: Step, id: FrontendId) {
        let mut started_steps = self.started_steps.subscribe();
        let was_started = |_: &usize| {
            let steps = self.steps.lock().unwrap();
            steps
                .iter()
                .any(|(s, launch)| (*s, launch.assignment.id) == (step, id))
        };
        started_steps.wait_for(was_started).await.unwrap();
    }

    pub(crate) fn inventory(&self) -> BTreeMap<FrontendId, InventoryState> {
        let steps = self.steps.lock().unwrap();
        let steps_only = steps.iter().map(|(_, launch)| {
            (
                launch.assignment.id,
                InventoryState::OnlyStep { unobserved: false },
            )
        });
        let running = self.running.lock().unwrap();
        let alive = running.iter().map(|(id, pid)| {
            (
                *id,
                InventoryState::Running {
                    pid: *pid,
                    started_unix_ms: 5,
                },
            )
        });
        let ended = self.ended.lock().unwrap();
        let dead = ended
            .iter()
            .map(|(id, exit)| (*id, InventoryState::Exited(exit.clone())));
        steps_only.chain(alive).chain(dead).collect()
    }
}

pub(crate) struct FakeExecutor(pub(super) Arc<Machine>);

impl Executor for FakeExecutor {
    fn events(&self) -> mpsc::Receiver<RuntimeEvent> {
        let (sender, events) = mpsc::channel(16);
        let found = self.0.inventory();
        sender
            .try_send(RuntimeEvent::Inventory {
                listed_at: Instant::now(),
                found,
            })
            .unwrap();
        self.0.subscribers.lock().unwrap().push(sender);
        events
    }

    async fn fetch(&self, _: &Assignment) -> Result<(), FetchError> {
        Ok(())
    }

    async fn start(&self, launch: Launch) -> StartResult {
        let ledger = self.0.ledger.lock().unwrap().clone();
        if let Some(stored) = ledger.and_then(|ledger| ledger.read().unwrap()) {
            let is_recorded = stored.frontends.iter().any(|entry| {
                entry.start_requested
                    && entry.assignment.id == launch.assignment.id
                    && entry.port == launch.port
            });
            self.0.start_was_in_ledger.lock().unwrap().push(is_recorded);
        }
        if self.0.hanging_starts.borrow().is_some() {
            let increment = |count: &mut Option<usize>| *count = count.map(|count| count + 1);
            self.0.hanging_starts.send_modify(increment);
            return std::future::pending().await;
        }
        self.0
            .starts
            .lock()
            .unwrap()
            .push((launch.assignment.id, launch.port));
        let pid = 1000 + u32::try_from(launch.assignment.id.0).unwrap();
        self.0
            .running
            .lock()
            .unwrap()
            .insert(launch.assignment.id, pid);
        StartResult::Running { pid }
    }

    async fn run_step(&self, launch: Launch) -> Result<ProcessExit, String> {
        let step = launch.step.unwrap();
        self.0.steps.lock().unwrap().push((step, launch));
        self.0
            .started_steps
            .send_modify(|started_steps| *started_steps += 1);
        let mut ends = self.0.step_ends.subscribe();
        let end = |ends: &Vec<(Step, Option<ProcessExit>)>| {
            let found = ends.iter().find(|(other, _)| *other == step);
            found.map_or(Some(exit(0)), |(_, end)| end.clone())
        };
        let ended = ends.wait_for(|ends| end(ends).is_some()).await.unwrap();
        Ok(end(&ended).unwrap())
    }

    async fn home_status(&self, _: &Launch, _: &HealthCheck, _: &str) -> Option<u16> {
        None
    }

    async fn probe(&self, _: &Launch, _: &HealthCheck, address: &str) -> Result<(), String> {
        let starts = self.0.starts.lock().unwrap();
        let unhealthy = self.0.unhealthy.lock().unwrap();
        let checked = starts
            .iter()
            .find(|(_, port)| port.is_some_and(|port| address.ends_with(&format!(":{port}"))));
        match checked {
            Some((id, _)) if unhealthy.contains(id) => Err("answered with status 500".to_owned()),
            _ => Ok(()),
        }
    }

    async fn listening_ports(&self, _: &Launch) -> std::collections::BTreeSet<u16> {
        [].into()
    }

    async fn drain(&self, _: &Launch) {}

    async fn stop(
        &self,
        id: FrontendId,
        _: Duration,
        pre_stop: Option<Launch>,
    ) -> Result<ProcessExit, String> {
        if let Some(launch) = pre_stop {
            self.run_step(launch).await?;
        }
        self.0.running.lock().unwrap().remove(&id);
        self.0.ended.lock().unwrap().insert(id, exit(0));
        Ok(exit(0))
    }

    async fn renew(&self, until: BootTime) -> Result<(), String> {
        self.0.lease.send_replace(until);
        Ok(())
    }

    async fn reset(&self, id: FrontendId) -> Result<(), String> {
        self.0.ended.lock().unwrap().remove(&id);
        Ok(())
    }

    async fn clean(&self, id: FrontendId) -> Result<(), String> {
        self.0.ended.lock().unwrap().remove(&id);
        Ok(())
    }

    async fn remove_unused_artefacts(&self, _: &BTreeSet<crate::artefacts::Key>) {
        self.0.gc_count.send_modify(|times| *times += 1);
    }

    fn set_attachments(&self, _: crate::network::Attachments) {}

    fn port_state(&self, port: TransportPort) -> PortState {
        match self.0.taken_ports.lock().unwrap().contains(&port.number) {
            true => PortState::InUse,
            false => PortState::Free,
        }
    }
}

/// The disk and the processes of a worker, which survive restarts of the agent.
pub(crate) struct Node {
    dir: tempfile::TempDir,
    pub(crate) machine: Arc<Machine>,
    pub(crate) boot_id: String,
    pub(crate) shutting_down: bool,
}

impl Node {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Self {
            dir,
            machine: Arc::default(),
            boot_id: "boot-1".to_owned(),
            shutting_down: false,
        };
        *node.machine.ledger.lock().unwrap() = Some(node.ledger());
        node
    }

    pub(crate) fn ledger(&self) -> Ledger {
        Ledger::at(self.dir.path().join("ledger.pb"))
    }

    /// Starts a reconciler, as a new agent does.
    pub(crate) async fn start(&self) -> Reconciler {
        let config = WorkerConfig {
            cluster_id: "c1".to_owned(),
            cluster_name: "main".to_owned(),
            node_id: 1,
            boot_id: self.boot_id.clone(),
            host: "127.0.0.1".to_owned(),
            ports: Range::new(20_000, 20_003),
            shutting_down: self.shutting_down,
        };
        let executor = Arc::new(FakeExecutor(self.machine.clone()));
        Reconciler::start(config, self.ledger(), executor)
            .await
            .unwrap()
            .0
    }
}

/// Returns a message from the leader with the complete list of assignments, in term 3.
pub(crate) fn full(index: u64, assignments: Vec<Assignment>) -> Order {
    let items = assignments
        .into_iter()
        .map(|one| DecodedAssignment::Valid(Box::new(one)))
        .collect();
    order(3, index, Change::Full(items))
}

pub(crate) fn order(term: u64, index: u64, change: Change) -> Order {
    Order {
        fence: Fence { term, index },
        control: Vec::new(),
        change,
    }
}

/// Returns an assignment for frontend `id` with a short health check interval.
pub(crate) fn run(id: u64) -> Assignment {
    let check = HealthCheck {
        interval: Duration::from_millis(10),
        start_deadline: Duration::from_secs(60),
        ..assignment(id).health
    };
    Assignment {
        health: check,
        ..assignment(id)
    }
}

/// Returns the ledger entry of a frontend whose start was requested.
pub(crate) fn entry(assignment: Assignment, phase: Phase) -> LedgerFrontend {
    LedgerFrontend {
        status: FrontendStatus::new(assignment.id, phase),
        assignment,
        gone: false,
        port: None,
        extra_ports: BTreeMap::new(),
        loopback_ports: Vec::new(),
        binding: Default::default(),
        start_requested: true,
        started_unix_ms: 0,
        init_requested: false,
    }
}

/// Waits until a frontend is reported in `phase`.
pub(crate) async fn wait_for_phase(
    reconciler: &Reconciler,
    id: u64,
    phase: Phase,
) -> Arc<FrontendStatus> {
    wait_until(reconciler, |statuses| {
        let status = statuses.get(&FrontendId(id))?;
        (status.phase == phase).then(|| status.clone())
    })
    .await
}

/// Waits until a frontend is no longer reported.
pub(crate) async fn wait_until_removed(reconciler: &Reconciler, id: u64) {
    wait_until(reconciler, |statuses| {
        (!statuses.contains_key(&FrontendId(id))).then_some(())
    })
    .await;
}

async fn wait_until<T>(
    reconciler: &Reconciler,
    pick: impl Fn(&BTreeMap<FrontendId, Arc<FrontendStatus>>) -> Option<T>,
) -> T {
    let mut views = reconciler.view();
    let wait = async {
        loop {
            if let Some(found) = pick(&views.borrow_and_update().statuses) {
                return found;
            }
            views.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait)
        .await
        .expect("never reported")
}
