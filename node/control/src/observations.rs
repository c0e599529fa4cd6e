//! The reports of workers and ingresses, in the leader's memory. They are never committed, and a
//! new leader starts without them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use fleet_model::{
    State, Time,
    ids::{BuildId, LoadedKey, NodeId},
    node::{LOST_AFTER, SUSPECT_AFTER},
    plan::{Answers, IngressFacts, Load},
    scaling::{FrontendTraffic, FrontendUsage, Signals},
};
use tokio::sync::{Notify, watch};

use crate::builds::output::{Output, Outputs};

#[derive(Clone, Default)]
pub(crate) struct ObservationStore {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    reports: Mutex<Reports>,
    /// Notified when a report may change the plan.
    changed: Notify,
    /// Notified when a measurement may change a frontend count.
    measured: Notify,
    /// Changes whenever a build step writes output.
    output_written: watch::Sender<()>,
}

#[derive(Default)]
struct Reports {
    data: Load,
    /// The open worker sessions.
    workers: BTreeMap<NodeId, Incarnation>,
    /// Rejected duplicates of a node, so that each is reported once.
    duplicates: BTreeSet<(NodeId, Incarnation)>,
    /// The ingress processes with an open session.
    connected: BTreeSet<(NodeId, u64)>,
    /// The output of running build steps.
    output: Outputs,
}

/// Identifies one run of the agent on one machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Incarnation {
    pub(crate) boot: String,
    /// A random number that the agent chooses when it starts.
    pub(crate) nonce: u64,
}

/// The error when two machines use the same node identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DuplicateNode {
    /// This duplicate has not been reported before.
    pub(crate) new: bool,
}

impl ObservationStore {
    /// Clears everything. Called when this node becomes the leader.
    pub(crate) fn reset(&self, now: Time) {
        let mut reports = self.lock();
        reports.data = Load {
            since: now,
            signals: Signals::new(now),
            ..Load::default()
        };
        reports.connected.clear();
        reports.workers.clear();
        reports.duplicates.clear();
        reports.output = Outputs::default();
    }

    /// Called after cluster time has changed; see [`Load::restart`]. Sessions stay open.
    pub(crate) fn restart(&self, now: Time) {
        self.lock().data.restart(now);
    }

    pub(crate) fn snapshot(&self) -> Load {
        self.lock().data.clone()
    }

    /// Returns the observations for a plan at `now`. Each new measurement is due in exactly one
    /// such call.
    pub(crate) fn take_for_plan(&self, now: Time) -> Load {
        let mut reports = self.lock();
        let signals = reports.data.signals.look(now);
        Load {
            signals,
            ..reports.data.clone()
        }
    }

    /// Completes if a relevant report has arrived since the previous call returned.
    pub(crate) async fn changed(&self) {
        self.inner.changed.notified().await;
    }

    /// Completes when there is a measurement that no plan has used.
    pub(crate) async fn measured(&self) {
        while !self.lock().data.signals.has_news() {
            self.inner.measured.notified().await;
        }
    }

    /// Records the resource usage of a worker's frontends.
    pub(crate) fn record_usage(
        &self,
        state: &State,
        node: NodeId,
        at: Time,
        usage: &[FrontendUsage],
    ) {
        self.measure(|signals| signals.usage(state, node, at, usage));
    }

    /// Records the traffic that an ingress process has sent to each frontend.
    pub(crate) fn record_traffic(
        &self,
        state: &State,
        (node, process): (NodeId, u64),
        at: Time,
        counts: &[FrontendTraffic],
    ) {
        self.measure(|signals| signals.traffic(state, node, process, at, counts));
    }

    fn measure(&self, record: impl FnOnce(&mut Signals)) {
        let mut reports = self.lock();
        record(&mut reports.data.signals);
        let changed = reports.data.signals.has_news();
        drop(reports);
        if changed {
            self.inner.measured.notify_one();
        }
    }

    /// Drops the measurements of frontends and services that no longer exist.
    pub(crate) fn prune_measurements(&self, state: &State) {
        self.lock().data.signals.forget(state);
    }

    /// Records a message of a worker. It wakes the planner only if the worker was unresponsive
    /// before.
    pub(crate) fn record_worker_message(&self, node: NodeId, now: Time) {
        let before = self.lock().data.workers.insert(node, now);
        if before.is_none_or(|before| now.since(before) >= SUSPECT_AFTER) {
            self.inner.changed.notify_one();
        }
    }

    /// Registers a worker session. It is rejected as a duplicate if another incarnation of the node
    /// has a session that is open and responsive. An unresponsive session has lost its connection,
    /// and a closed one means that the agent was restarted.
    pub(crate) fn worker_opened(
        &self,
        node: NodeId,
        incarnation: &Incarnation,
        now: Time,
    ) -> Result<(), DuplicateNode> {
        let mut reports = self.lock();
        let last = reports.data.workers.get(&node).copied();
        // After `restart`, an open session has no heartbeat yet.
        let alive = now.since(last.unwrap_or(reports.data.since)) < SUSPECT_AFTER;
        let other = reports.workers.get(&node);
        if alive && other.is_some_and(|other| other != incarnation) {
            let new = reports.duplicates.insert((node, incarnation.clone()));
            return Err(DuplicateNode { new });
        }
        reports.workers.insert(node, incarnation.clone());
        Ok(())
    }

    pub(crate) fn worker_closed(&self, node: NodeId, incarnation: &Incarnation) {
        let mut reports = self.lock();
        if reports.workers.get(&node) == Some(incarnation) {
            reports.workers.remove(&node);
        }
    }

    /// Returns when this leader last received a message from a worker.
    pub(crate) fn worker_last_seen(&self, node: NodeId) -> Option<Time> {
        self.lock().data.workers.get(&node).copied()
    }

    /// Registers an ingress session. A new process replaces the disconnected processes of its node,
    /// because the supervisor starts an ingress only after one has died or next to a connected one.
    pub(crate) fn ingress_opened(&self, node: NodeId, process: u64, facts: IngressFacts) {
        let mut reports = self.lock();
        let Reports {
            data, connected, ..
        } = &mut *reports;
        let processes = data.ingresses.entry(node).or_default();
        let reconnects = processes.contains_key(&process);
        processes.retain(|other, _| {
            let keep = reconnects || connected.contains(&(node, *other));
            if !keep {
                data.signals.forget_ingress(node, *other);
            }
            keep
        });
        processes.insert(process, facts);
        connected.insert((node, process));
        drop(reports);
        self.inner.changed.notify_one();
    }

    /// Records the status of an ingress process, and drops the processes of its node that have been
    /// disconnected for longer than the lease.
    pub(crate) fn record_ingress_status(&self, node: NodeId, process: u64, facts: IngressFacts) {
        let mut reports = self.lock();
        let Reports {
            data, connected, ..
        } = &mut *reports;
        // The end of an earlier session of the same process can be detected after the next one has
        // begun.
        connected.insert((node, process));
        let processes = data.ingresses.entry(node).or_default();
        let known = processes.len();
        processes.retain(|other, last| {
            let is_connected = connected.contains(&(node, *other));
            let keep = is_connected || facts.heard.since(last.heard) < LOST_AFTER;
            if !keep && *other != process {
                data.signals.forget_ingress(node, *other);
            }
            keep
        });
        let dropped = processes.len() < known;
        let before = processes.insert(process, facts.clone());
        drop(reports);
        let heartbeat_only = before.is_some_and(|before| {
            let unchanged = IngressFacts {
                heard: facts.heard,
                ..before
            };
            unchanged == facts
        });
        if dropped || !heartbeat_only {
            self.inner.changed.notify_one();
        }
    }

    /// Adds an ingress's response counts for loaded releases, and drops the counts of other
    /// releases.
    pub(crate) fn record_responses(
        &self,
        state: &State,
        counts: impl Iterator<Item = (LoadedKey, Answers)>,
        now: Time,
    ) {
        let data = &mut self.lock().data;
        data.responses
            .retain(|key, _| state.loaded.contains_key(key));
        for (key, counts) in counts {
            if data.count_responses(state, key, counts, now) {
                self.inner.changed.notify_one();
            }
        }
    }

    pub(crate) fn append_output(&self, chunk: Output) {
        self.lock().output.append(chunk);
        self.inner.output_written.send_replace(());
    }

    /// Returns the output of a running build step from `offset` on, and the offset of its first
    /// byte.
    pub(crate) fn read_output(&self, build: &BuildId, offset: u64) -> (u64, Bytes) {
        self.lock().output.read(build, offset)
    }

    /// Returns a receiver that changes whenever a build step writes output.
    pub(crate) fn output_changes(&self) -> watch::Receiver<()> {
        self.inner.output_written.subscribe()
    }

    /// Drops the output of builds that are no longer running.
    pub(crate) fn prune_output(&self, is_running: impl Fn(&BuildId) -> bool) {
        self.lock().output.retain(is_running);
    }

    /// Records the end of an ingress session. A process that stopped with no requests in flight is
    /// dropped. Otherwise its last status stays until its lease expires or a new process of the
    /// node connects. An already known process does not replace it: an ingress that is being
    /// replaced keeps serving, and may have lost only its connection.
    pub(crate) fn ingress_closed(&self, node: NodeId, process: u64, clean_exit: bool) {
        let mut reports = self.lock();
        reports.connected.remove(&(node, process));
        let data = &mut reports.data;
        if let Some(processes) = data.ingresses.get_mut(&node).filter(|_| clean_exit) {
            processes.remove(&process);
            data.signals.forget_ingress(node, process);
        }
        drop(reports);
        self.inner.changed.notify_one();
    }

    /// Returns the last status of a node's ingress and whether it is connected.
    pub(crate) fn ingress_facts(&self, node: NodeId) -> Option<(IngressFacts, bool)> {
        let reports = self.lock();
        let processes = reports.data.ingresses.get(&node)?;
        let (process, facts) = processes.iter().max_by_key(|(_, facts)| facts.heard)?;
        let connected = reports.connected.contains(&(node, *process));
        Some((facts.clone(), connected))
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        // Each write leaves the data consistent, so a poisoned lock is safe to use.
        self.inner
            .reports
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use fleet_model::{
        environment::{Environment, Previous, Settings},
        ids::{EnvironmentName, FrontendId, ServiceName},
    };
    use futures::FutureExt as _;

    use super::*;
    use crate::assignments::tests::state;

    fn facts(applied: u64) -> IngressFacts {
        IngressFacts {
            applied,
            ..IngressFacts::default()
        }
    }

    #[test]
    fn a_dead_ingress_is_dropped_when_its_successor_connects() {
        let observations = ObservationStore::default();
        let node = NodeId(1);
        observations.ingress_opened(node, 7, facts(3));
        observations.ingress_closed(node, 7, false);
        assert_eq!(
            observations.snapshot().ingresses[&node].len(),
            1,
            "it may still be running"
        );
        observations.ingress_opened(node, 8, facts(0));
        let processes: Vec<u64> = observations.snapshot().ingresses[&node]
            .keys()
            .copied()
            .collect();
        assert_eq!(processes, [8]);
    }

    #[test]
    fn a_duplicate_node_is_distinguished_from_a_restart() {
        let observations = ObservationStore::default();
        let node = NodeId(1);
        let incarnation_of = |boot: &str, nonce| Incarnation {
            boot: boot.to_owned(),
            nonce,
        };
        let (own, copy) = (incarnation_of("a", 1), incarnation_of("b", 2));
        let open = |incarnation: &Incarnation, at| {
            let opened = observations.worker_opened(node, incarnation, Time(at));
            if opened.is_ok() {
                observations.record_worker_message(node, Time(at));
            }
            opened
        };
        assert_eq!(open(&own, 1_000), Ok(()));
        assert_eq!(open(&own, 1_100), Ok(()), "it connected again");
        assert_eq!(open(&copy, 1_200), Err(DuplicateNode { new: true }));
        observations.restart(Time(1_250));
        assert_eq!(open(&copy, 1_300), Err(DuplicateNode { new: false }));
        assert_eq!(
            open(&incarnation_of("a", 3), 1_400),
            Err(DuplicateNode { new: true })
        );
        observations.worker_closed(node, &own);
        let next = incarnation_of("a", 4);
        assert_eq!(open(&next, 1_500), Ok(()), "the agent was restarted");
        assert_eq!(open(&copy, 4_500), Ok(()), "the first is unresponsive");
        observations.worker_closed(node, &next);
        assert_eq!(open(&next, 4_600), Err(DuplicateNode { new: true }));
    }

    #[test]
    fn both_processes_of_a_replacement_are_waited_for() {
        let observations = ObservationStore::default();
        let node = NodeId(1);
        observations.ingress_opened(node, 7, facts(3));
        observations.ingress_opened(node, 8, facts(3));
        let waited_for = || -> Vec<u64> {
            let data = observations.snapshot();
            data.ingresses[&node].keys().copied().collect()
        };
        assert_eq!(waited_for(), [7, 8]);
        observations.ingress_closed(node, 7, false);
        assert_eq!(waited_for(), [7, 8], "it may reconnect");
        observations.ingress_opened(node, 7, facts(3));
        observations.ingress_closed(node, 7, true);
        assert_eq!(waited_for(), [8]);
    }

    #[test]
    fn an_ingress_killed_during_a_replacement_expires() {
        let observations = ObservationStore::default();
        let node = NodeId(1);
        let at = |ms| IngressFacts {
            heard: Time(ms),
            ..facts(3)
        };
        observations.ingress_opened(node, 7, at(1_000));
        observations.ingress_opened(node, 8, at(1_000));
        observations.ingress_closed(node, 7, false);
        let lost = 1_000 + LOST_AFTER.0;
        for (now, left) in [(lost - 1, 2), (lost, 1), (lost + 60_000, 1)] {
            observations.record_ingress_status(node, 8, at(now));
            assert_eq!(
                observations.snapshot().ingresses[&node].len(),
                left,
                "{now}"
            );
        }
    }

    /// Adds an environment to [`state`], so that the service `plain` is autoscaled.
    fn enable_autoscaling(state: &mut State) {
        let (key, mut loaded) = state
            .loaded
            .iter()
            .next()
            .map(|(k, l)| (k.clone(), l.clone()))
            .unwrap();
        loaded
            .desired
            .insert(ServiceName::parse("plain").unwrap(), 1);
        let environment = Environment {
            key: key.environment.clone(),
            created: Time(0),
            updated: Time(0),
            active: None,
            previous: Previous::Never,
            variables: imbl::OrdMap::new(),
            newest: None,
            settings: Settings::initial(&EnvironmentName::parse("prod").unwrap()),
            masked: imbl::OrdSet::new(),
            destroying: false,
            revision: 1,
        };
        state
            .environments
            .insert(key.environment.clone(), environment);
        state.loaded.insert(key, loaded);
    }

    #[test]
    fn only_measurements_of_autoscaled_services_wake_the_planner() {
        let observations = ObservationStore::default();
        observations.reset(Time(0));
        let reading = |at: u64| FrontendUsage {
            frontend: FrontendId(1),
            sampled: Time(at),
            cpu_usec: at,
            memory_bytes: 1,
            processes: 1,
        };
        let wakes = || observations.measured().now_or_never().is_some();
        let mut state = state("plain");
        observations.record_usage(&state, NodeId(1), Time(1_000), &[reading(1_000)]);
        assert!(!wakes(), "no service is autoscaled");

        enable_autoscaling(&mut state);
        observations.record_usage(&state, NodeId(2), Time(1_500), &[reading(1_500)]);
        assert!(!wakes(), "it runs on another node");
        observations.record_usage(&state, NodeId(1), Time(2_000), &[reading(2_000)]);
        assert!(wakes());
        let due = |data: &Load| data.signals.due().count();
        assert_eq!(
            due(&observations.snapshot()),
            0,
            "reading does not consume measurements"
        );
        assert_eq!(due(&observations.take_for_plan(Time(2_000))), 1);
        assert!(!wakes(), "the measurement was consumed");

        observations.reset(Time(3_000));
        assert!(
            observations.snapshot().signals.is_empty(),
            "a new leader starts without measurements"
        );
    }
}
