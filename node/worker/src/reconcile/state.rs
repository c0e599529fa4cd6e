//! The state of the worker. It is pure: it takes the leader's orders, the outcomes of actions and
//! the time, and returns actions. The event loop executes these after it has written the state to
//! the ledger.
//!
//! The runtime's inventory lists the processes that exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fleet_local::clock::Now;
use fleet_model::{
    data::resource::{Password, engine::Engine},
    ids::FrontendId,
    port::TransportPort,
    process::rank::Priority,
    process::{assignment::FrontendStatus, frontend::Phase, replication::Duty},
};
use fleet_supervisor::ProcessExit;
use tokio::time::Instant;

use super::{
    action::{Action, Next},
    frontend::Frontend,
    next::DesiredState,
    ports::ChosenPorts,
    resume::resume,
    shutdown::Tier,
    stage::{Outcome, Stage},
};
use crate::{
    ledger::{LedgerFrontend, WorkerLedger},
    network::Attachments,
    order::{Change, DecodedAssignment, Fence, Order},
    runtime::InventoryState,
};

/// The reported status of each frontend. Cheap to clone.
pub(crate) type StatusMap = Arc<BTreeMap<FrontendId, Arc<FrontendStatus>>>;

#[derive(Debug, Default)]
pub(crate) struct WorkerState {
    /// This node's advertised host, which is part of the reported addresses.
    host: String,
    /// The Raft term and index of the latest applied order.
    applied: Fence,
    frontends: BTreeMap<FrontendId, Frontend>,
    /// Invalid assignments. They are reported as failed and never executed.
    invalid: BTreeMap<FrontendId, Arc<FrontendStatus>>,
    /// Frontends that the runtime has, but that are in neither the ledger nor an order yet.
    unrecorded: BTreeMap<FrontendId, InventoryState>,
    /// Unrecorded frontends that the leader's first complete list of assignments did not include.
    orphans: Vec<FrontendId>,
    /// Frontends that may have received new destinations.
    reassigned: BTreeSet<FrontendId>,
    statuses: BTreeMap<FrontendId, Arc<FrontendStatus>>,
    /// The time until which singletons may run. `None` until the leader acknowledges a heartbeat.
    lease: Option<Instant>,
    dirty: bool,
}

/// An order is older than one that was already applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "order of term {} index {} is stale: term {} index {} was already applied",
    order.term, order.index, applied.term, applied.index
)]
pub(crate) struct StaleOrder {
    pub(crate) order: Fence,
    pub(crate) applied: Fence,
}

/// A running server that has a duty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Database {
    pub(crate) duty: Duty,
    pub(crate) is_mariadb: bool,
    pub(crate) port: u16,
    pub(crate) password: Password,
}

impl WorkerState {
    /// Restores the state from the ledger and the runtime's inventory.
    pub(crate) fn resume(
        host: &str,
        ledger: WorkerLedger,
        mut found: BTreeMap<FrontendId, InventoryState>,
        same_boot: bool,
        now: Now,
    ) -> Self {
        let mut state = Self {
            host: host.to_owned(),
            applied: ledger.applied,
            ..Self::default()
        };
        for entry in ledger.frontends {
            let id = entry.assignment.id;
            let found = found.remove(&id);
            match resume(entry, found, same_boot, now) {
                Ok(frontend) => {
                    state.frontends.insert(frontend.assignment.id, frontend);
                }
                Err(error) => {
                    tracing::error!(%id, %error, "skipping an invalid ledger entry")
                }
            }
        }
        state.unrecorded = found;
        for id in state.frontends.keys().copied().collect::<Vec<_>>() {
            state.refresh(id);
        }
        state.dirty = true;
        state
    }

    pub(crate) fn applied(&self) -> Fence {
        self.applied
    }

    pub(crate) fn autoscaled(&self) -> impl Iterator<Item = FrontendId> {
        self.frontends
            .iter()
            .filter(|(_, it)| !it.assignment.has_fixed_count)
            .map(|(id, _)| *id)
    }

    /// Returns the autoscaled frontends that other services may call, each with its port on the node
    /// unless it has a network of its own.
    pub(crate) fn servers(&self) -> BTreeMap<FrontendId, Option<u16>> {
        let all = self
            .frontends
            .iter()
            .filter(|(_, it)| !it.assignment.has_fixed_count && !it.assignment.drain.is_zero());
        all.filter_map(|(id, it)| match it.assignment.has_own_network() {
            true => Some((*id, None)),
            false => Some((*id, Some(it.ports.main?))),
        })
        .collect()
    }

    pub(crate) fn priorities(&self) -> impl Iterator<Item = (FrontendId, Priority)> {
        self.frontends
            .iter()
            .map(|(id, it)| (*id, it.assignment.limits.priority()))
    }

    pub(crate) fn databases(&self) -> BTreeMap<FrontendId, Database> {
        let database = |frontend: &Frontend| {
            let runs = frontend.desired_state() == DesiredState::Run
                && frontend.stage().may_have_process();
            Some(Database {
                duty: frontend.assignment.duty.filter(|_| runs)?,
                is_mariadb: frontend.assignment.command == Some(Engine::Mariadb.command()),
                port: frontend.ports.main?,
                password: Password::of_server(&frontend.assignment.variables)?,
            })
        };
        self.frontends
            .iter()
            .filter_map(|(id, it)| Some((*id, database(it)?)))
            .collect()
    }

    /// Applies an order, unless a later one has been applied.
    pub(crate) fn apply(&mut self, order: Order, now: Now) -> Result<(), StaleOrder> {
        if order.fence < self.applied {
            return Err(StaleOrder {
                order: order.fence,
                applied: self.applied,
            });
        }
        self.dirty |= order.fence != self.applied && order.change != Change::None;
        self.applied = order.fence;
        let index = order.fence.index;
        match order.change {
            Change::None => {}
            Change::Full(items) => {
                let listed: BTreeSet<_> = items.iter().map(DecodedAssignment::id).collect();
                let unlisted = |id: &&FrontendId| !listed.contains(id);
                let known = self.frontends.keys().chain(self.invalid.keys());
                let removals: Vec<_> = known.filter(unlisted).copied().collect();
                self.upsert(items, index, now);
                self.remove(&removals, index);
                self.orphans
                    .extend(std::mem::take(&mut self.unrecorded).into_keys());
            }
            Change::Delta { upserts, removals } => {
                self.upsert(upserts, index, now);
                self.remove(&removals, index);
            }
        }
        Ok(())
    }

    /// Returns at most one action per frontend, and marks these actions as started.
    pub(crate) fn plan(&mut self, now: Now) -> Vec<(FrontendId, Action)> {
        let mut actions = Vec::new();
        for id in self.frontends.keys().copied().collect::<Vec<_>>() {
            let Some(frontend) = self.frontends.get_mut(&id) else {
                continue;
            };
            match frontend.next(self.lease, now) {
                Next::Do(action) => {
                    frontend.begin(&action, now);
                    // A start must be on disk before it is executed. Other actions need not be.
                    self.dirty |= matches!(action, Action::Init | Action::Start);
                    actions.push((id, action));
                }
                Next::Forget => {
                    self.frontends.remove(&id);
                    self.dirty = true;
                }
                Next::Until(_) | Next::Idle => continue,
            }
            self.refresh(id);
        }
        actions
    }

    /// Returns the next time at which [`plan`](Self::plan) has work.
    pub(crate) fn next_wake(&self, now: Now) -> Option<Instant> {
        let wake = |frontend: &Frontend| match frontend.next(self.lease, now) {
            Next::Do(_) | Next::Forget => Some(now.instant),
            Next::Until(at) => Some(at),
            Next::Idle => None,
        };
        self.frontends.values().filter_map(wake).min()
    }

    /// Records the outcome of an action, or a spontaneous exit.
    pub(crate) fn record_outcome(&mut self, id: FrontendId, outcome: Outcome, now: Now) {
        let Some(frontend) = self.frontends.get_mut(&id) else {
            return;
        };
        frontend.record_outcome(outcome, now);
        self.refresh(id);
    }

    /// Compares the state with the runtime's inventory at `listed_at`. A started frontend that is
    /// missing from it has exited with an unknown status.
    pub(crate) fn reconcile(
        &mut self,
        found: &BTreeMap<FrontendId, InventoryState>,
        listed_at: Instant,
        now: Now,
    ) {
        let mut ended = Vec::new();
        for (id, frontend) in &self.frontends {
            match (frontend.stage(), found.get(id)) {
                // A pending start gets its own outcome, and may be newer than the inventory.
                (Stage::Starting { .. } | Stage::Initialising { .. }, _) => {}
                (_, Some(InventoryState::Running { .. })) => {}
                (_, Some(InventoryState::Exited(exit))) => ended.push((*id, exit.clone())),
                // A step of the frontend still has to be stopped.
                (Stage::Stopping { .. }, Some(InventoryState::OnlyStep { .. })) => {}
                (stage, Some(InventoryState::OnlyStep { .. }) | None) => {
                    // When this agent started or adopted the process.
                    let since = stage.running().map(|running| running.since.instant);
                    if stage.start_requested() && since.is_none_or(|since| since < listed_at) {
                        ended.push((*id, ProcessExit::default()));
                    }
                }
            }
        }
        for (id, exit) in ended {
            self.record_outcome(id, Outcome::Exited(exit), now);
        }
    }

    /// Returns the frontends of `tier` that may have a process, and takes them out of routing.
    pub(crate) fn begin_shutdown(&mut self, tier: Tier) -> Vec<FrontendId> {
        let mut ids = Vec::new();
        for (id, frontend) in &mut self.frontends {
            if Tier::of(&frontend.assignment) == tier && frontend.stage().may_have_process() {
                frontend.begin_shutdown();
                ids.push(*id);
            }
        }
        ids.iter().for_each(|id| self.refresh(*id));
        ids
    }

    /// Extends the time until which singletons may run, after the runtime has accepted that time.
    pub(crate) fn record_lease(&mut self, until: Instant) {
        self.lease = self.lease.max(Some(until));
    }

    /// Returns whether any singleton has not ended yet.
    pub(crate) fn has_singletons(&self) -> bool {
        let ended = |frontend: &Frontend| frontend.stage().end().is_some();
        self.frontends
            .values()
            .any(|frontend| frontend.assignment.needs_lease() && !ended(frontend))
    }

    /// Returns the frontends that have a process but no assignment. Each is returned once.
    pub(crate) fn take_orphans(&mut self) -> Vec<FrontendId> {
        std::mem::take(&mut self.orphans)
    }

    pub(crate) fn set_ports(&mut self, id: FrontendId, ports: ChosenPorts) {
        if let Some(frontend) = self.frontends.get_mut(&id) {
            self.dirty |= frontend.ports != ports;
            frontend.ports = ports;
            self.refresh(id);
        }
    }

    /// Ports of frontends that have not ended.
    pub(crate) fn ports_in_use(&self) -> BTreeSet<TransportPort> {
        let live = self
            .frontends
            .values()
            .filter(|frontend| frontend.stage().end().is_none());
        live.flat_map(|frontend| frontend.ports.all()).collect()
    }

    /// Returns the running frontends that may have new destinations since the last call.
    pub(crate) fn take_reassigned(&mut self) -> BTreeSet<FrontendId> {
        let mut ids = std::mem::take(&mut self.reassigned);
        ids.retain(|id| {
            self.frontend(*id)
                .is_some_and(|it| it.stage().may_have_process())
        });
        ids
    }

    /// `own` is the address of this machine.
    pub(crate) fn attachments(&self, own: std::net::IpAddr) -> Attachments {
        let live = self
            .frontends
            .iter()
            .filter(|(_, it)| it.stage().end().is_none());
        live.map(|(id, it)| (*id, it.ports.attachment(&it.assignment, own)))
            .collect()
    }

    /// Returns the artefacts and image layers of frontends that are running or may still start.
    pub(crate) fn artefacts_in_use(&self) -> BTreeSet<crate::artefacts::Key> {
        let active = self.frontends.values().filter(|frontend| {
            frontend.desired_state() == DesiredState::Run || frontend.stage().may_have_process()
        });
        active
            .map(|frontend| &frontend.assignment)
            .flat_map(|assignment| assignment.layers().chain([&assignment.artefact]))
            .map(crate::artefacts::Key::of)
            .collect()
    }

    pub(crate) fn frontend(&self, id: FrontendId) -> Option<&Frontend> {
        self.frontends.get(&id)
    }

    pub(crate) fn statuses(&self) -> StatusMap {
        let invalid = self
            .invalid
            .iter()
            .map(|(id, status)| (*id, status.clone()));
        Arc::new(self.statuses.clone().into_iter().chain(invalid).collect())
    }

    /// Returns whether the state must be written to the ledger before any action is executed or any
    /// status is published.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    pub(crate) fn clear_dirty(&mut self) {
        self.dirty = false;
    }

    pub(crate) fn to_stored(&self) -> (Fence, Vec<LedgerFrontend>) {
        let entries = self.frontends.values().map(|frontend| LedgerFrontend {
            assignment: frontend.assignment.clone(),
            status: frontend.status(&self.host),
            gone: frontend.desired_state() == DesiredState::Gone,
            port: frontend.ports.main,
            extra_ports: frontend.ports.extra.clone(),
            loopback_ports: frontend.ports.loopback.clone(),
            binding: Some(frontend.ports.binding),
            start_requested: frontend.stage().start_requested(),
            init_requested: frontend.stage().init_requested(),
            started_unix_ms: frontend.started_unix_ms(),
        });
        (self.applied, entries.collect())
    }

    fn upsert(&mut self, items: Vec<DecodedAssignment>, index: u64, now: Now) {
        for item in items {
            let id = item.id();
            match item {
                DecodedAssignment::Valid(assignment) => {
                    self.invalid.remove(&id);
                    match self.frontends.get_mut(&id) {
                        Some(frontend) => {
                            if !assignment.destinations.is_empty() {
                                self.reassigned.insert(id);
                            }
                            frontend.reassign(*assignment, index, now);
                            frontend.confirm_assignment(now);
                        }
                        None => {
                            let frontend = Frontend::accept(*assignment, index, now);
                            let frontend = match self.unrecorded.remove(&id) {
                                Some(found) => frontend.found_unrecorded(found, now),
                                None => frontend,
                            };
                            self.frontends.insert(id, frontend);
                        }
                    }
                    self.refresh(id);
                }
                // An invalid assignment does not stop an existing frontend.
                DecodedAssignment::Invalid { .. } if self.frontends.contains_key(&id) => {}
                DecodedAssignment::Invalid {
                    incarnation,
                    reason,
                    ..
                } => {
                    let status = FrontendStatus {
                        incarnation,
                        since_unix_ms: now.unix_ms,
                        reason: reason.into(),
                        based_on_index: index,
                        ..FrontendStatus::new(id, Phase::Failed)
                    };
                    self.invalid.insert(id, Arc::new(status));
                }
            }
        }
    }

    fn remove(&mut self, removals: &[FrontendId], index: u64) {
        for id in removals {
            self.invalid.remove(id);
            if let Some(frontend) = self.frontends.get_mut(id) {
                frontend.remove(index);
                self.refresh(*id);
            }
        }
    }

    fn refresh(&mut self, id: FrontendId) {
        let status = self
            .frontends
            .get(&id)
            .map(|frontend| frontend.status(&self.host));
        let known = self.statuses.get(&id).map(Arc::as_ref);
        if status.as_ref() == known {
            return;
        }
        self.dirty = true;
        match status {
            Some(status) => self.statuses.insert(id, Arc::new(status)),
            None => self.statuses.remove(&id),
        };
    }
}
