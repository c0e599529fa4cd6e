//! Carrying out what the book decided: each action becomes one call to the world, answered later by
//! one outcome.

use std::sync::Arc;
use std::time::Duration;

use fleet_model::ids::FrontendId;
use tokio::time::Instant;

use super::Shell;
use super::frontend::Frontend;
use super::next::Action;
use super::running::Which;
use super::stage::Outcome;
use crate::assignment::{Assignment, CheckKind, RepeatedCheck};
use crate::hands::{Hands, Started};
use crate::launch::{Launch, Site};
use crate::runtime::Step;

/// Between two looks for artefacts that nobody uses any more.
const COLLECT_EVERY: Duration = Duration::from_secs(60);

impl<H: Hands> Shell<H> {
    /// A port that no frontend of ours has and nobody else listens on. Chosen before the ledger is
    /// written, so that an adopted frontend is found where it listens.
    pub(super) fn choose_port(&mut self, id: FrontendId) {
        let frontend = self.book.frontend(id);
        let wanting =
            frontend.filter(|frontend| frontend.assignment.wants_port && frontend.port.is_none());
        let Some(assignment) = wanting.map(|frontend| &frontend.assignment) else {
            return;
        };
        let taken = self.book.ports_in_use();
        let candidates = self
            .premises
            .ports
            .from_key(id.0)
            .filter_map(|port| port.try_into().ok());
        // A container in the node's network listens on its manifest port there.
        let own = assignment
            .manifest_port
            .filter(|_| assignment.agent && assignment.image.is_some());
        let mut free = own
            .into_iter()
            .chain(candidates)
            .filter(|port| !taken.contains(port));
        if let Some(port) = free.find(|port| self.hands.port_is_free(*port)) {
            self.book.give_port(id, port);
        }
    }

    pub(super) fn carry_out(&mut self, id: FrontendId, action: Action) {
        let Some(frontend) = self.book.frontend(id) else {
            return;
        };
        let assignment = &frontend.assignment;
        match action {
            Action::End(_) => {}
            Action::Fetch => {
                let assignment = assignment.clone();
                self.spawn(id, async move |hands| {
                    match hands.fetch(&assignment).await {
                        Ok(()) => Outcome::Fetched,
                        Err(error) => Outcome::FetchFailed {
                            reason: error.reason,
                            hopeless: error.hopeless,
                        },
                    }
                });
            }
            Action::Revive => self.spawn(id, async move |hands| match hands.revive(id).await {
                Ok(()) => Outcome::Revived,
                Err(reason) => Outcome::NotRevived { reason },
            }),
            Action::Init | Action::Start if assignment.wants_port && frontend.port.is_none() => {
                let reason = format!(
                    "no port in {} is free on this node; widen its setting frontend_ports",
                    self.premises.ports
                );
                self.spawn(id, async move |_| Outcome::NotStarted {
                    reason,
                    exit: None,
                });
            }
            Action::Init => {
                if let Some(launch) = self.step(frontend, Step::Init) {
                    self.spawn(id, async move |hands| {
                        Outcome::InitEnded(hands.run_step(Step::Init, launch).await)
                    });
                }
            }
            Action::PostStart => {
                if let Some(launch) = self.step(frontend, Step::PostStart) {
                    self.spawn(id, async move |hands| {
                        Outcome::PostStarted(hands.run_step(Step::PostStart, launch).await)
                    });
                }
            }
            Action::Start => {
                let launch = self.launch(frontend);
                self.spawn(id, async move |hands| match hands.start(launch).await {
                    Started::Running { pid } => Outcome::Started { pid },
                    Started::Exited(exit) => Outcome::NotStarted {
                        reason: exit.sentence(),
                        exit: Some(exit),
                    },
                    Started::Not(reason) => Outcome::NotStarted { reason, exit: None },
                });
            }
            Action::Probe(which) => {
                let Some((kind, patience)) = asked(assignment, which) else {
                    return;
                };
                let address = frontend.observed(&self.premises.host).address;
                let host = assignment.check_host.clone();
                self.spawn(id, async move |hands| {
                    let result = hands.probe(id, &kind, patience, &address, &host).await;
                    Outcome::Probed(which, result)
                });
            }
            Action::Stop(_) => {
                let grace = assignment.termination_grace;
                // Only of one that runs: before that, there is nothing to take leave of.
                let runs = frontend.observed(&self.premises.host).pid.is_some();
                let before = self.step(frontend, Step::PreStop).filter(|_| runs);
                self.spawn(id, async move |hands| {
                    match hands.stop(id, grace, before).await {
                        Ok(exit) => Outcome::Stopped(exit),
                        Err(reason) => Outcome::NotStopped { reason },
                    }
                });
            }
            Action::Clean => self.spawn(id, async move |hands| match hands.clean(id).await {
                Ok(()) => Outcome::Cleaned,
                Err(reason) => Outcome::NotCleaned { reason },
            }),
        }
    }

    /// What is done although it is not in the ledger: the runtime remembers how these have ended, whatever the next
    /// agent reads there. Anything else that was to be done for them would come too late.
    pub(super) fn carry_out_stops(&mut self) {
        let (stops, mut others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|(_, action)| matches!(action, Action::Stop(_)));
        others.retain(|(id, _)| stops.iter().all(|(stopped, _)| stopped != id));
        self.pending = others;
        for (id, action) in stops {
            self.carry_out(id, action);
        }
    }

    /// Fails new frontends, checks running ones and reports both, so that control replaces them.
    ///
    /// After a restart, the outdated ledger may start a frontend that was reported as ended. The next
    /// order stops it, and a singleton does not start before that order.
    pub(super) fn continue_on_full_disk(&mut self, reason: &str) {
        for (id, action) in std::mem::take(&mut self.pending) {
            match action {
                Action::Fetch => {
                    let reason = reason.to_owned();
                    self.spawn(id, async move |_| Outcome::FetchFailed {
                        reason,
                        hopeless: true,
                    });
                }
                Action::Probe(_) => self.carry_out(id, action),
                _ => self.pending.push((id, action)),
            }
        }
        let census = self.book.census();
        self.publish.send_modify(|view| view.census = census);
    }

    pub(super) fn running(&self, id: FrontendId) -> Option<Launch> {
        let frontend = self.book.frontend(id)?;
        let pid = frontend.observed(&self.premises.host).pid;
        pid.map(|_| self.launch(frontend))
    }

    fn launch(&self, frontend: &Frontend) -> Launch {
        let site = Site {
            rack: &self.premises.cluster_name,
            host: &self.premises.host,
            port: frontend.port,
        };
        Launch::new(&frontend.assignment, site)
    }

    /// A step of a frontend that has one.
    fn step(&self, frontend: &Frontend, step: Step) -> Option<Launch> {
        let assignment = &frontend.assignment;
        let command = match step {
            Step::Init => &assignment.init_step,
            Step::PostStart => &assignment.post_start,
            Step::PreStop => &assignment.pre_stop,
        };
        let command = command.as_ref()?;
        Some(self.launch(frontend).step(step, command))
    }

    fn spawn<F>(&mut self, id: FrontendId, act: impl FnOnce(Arc<H>) -> F)
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let outcomes = self.outcomes_in.clone();
        let act = act(self.hands.clone());
        self.tasks.spawn(async move {
            let outcome = act.await;
            if let Outcome::NotStopped { reason }
            | Outcome::FetchFailed {
                reason,
                hopeless: false,
            }
            | Outcome::NotCleaned { reason }
            | Outcome::NotRevived { reason } = &outcome
            {
                tracing::warn!(frontend = %id, reason, "will be tried again");
            }
            // The supervisor may have ended; the next one finds out for itself.
            let _ = outcomes.send((id, outcome)).await;
        });
    }

    /// Now and then lets go of unused artefacts. To be called with every order, and control sends one each second:
    /// without any, the book may not know of all that runs.
    pub(super) fn collect(&mut self) {
        let now = Instant::now();
        if now < self.collect_at {
            return;
        }
        self.collect_at = now + COLLECT_EVERY;
        let (hands, in_use) = (self.hands.clone(), self.book.artefacts_in_use());
        self.tasks
            .spawn(async move { hands.collect(&in_use).await });
    }
}

/// What a check asks, and how long it waits.
fn asked(assignment: &Assignment, which: Which) -> Option<(CheckKind, Duration)> {
    let repeated = |check: &RepeatedCheck| (check.kind.clone(), check.timeout);
    match which {
        Which::Health => Some((assignment.health.kind.clone(), assignment.health.timeout)),
        Which::Startup => assignment.startup.as_ref().map(repeated),
        Which::Liveness => assignment.liveness.as_ref().map(repeated),
    }
}
