//! Turns the memory that workers report into the coarse sizes that placement counts.
//!
//! It runs apart from [`plan`](super::plan), because it reads all frontends. A size has a margin and
//! follows a peak that decays slowly, so steady use and garbage collection cause no commit.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;

use super::BATCH_SIZE;
use crate::{
    Command, State, Time,
    cluster::node::NodeMemory,
    command::Measurement,
    ids::{FrontendId, NodeId},
    process::health::STABLE_AFTER,
};

const SERVICE_STEP: u64 = 4 << 20;
/// The number of steps in the memory of a node.
const NODE_STEPS: u64 = 64;
/// A peak loses one part in so many with each report: a fifth in ten minutes.
const DECAY: u64 = 512;

/// What a worker reports every five seconds. All sizes lack the page cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub limit_bytes: u64,
    pub own_bytes: u64,
    pub processes: BTreeMap<FrontendId, u64>,
    /// How many members of each have been killed for lack of memory, if any.
    pub oom_kills: BTreeMap<FrontendId, u64>,
}

/// The last report of each worker, and its peaks.
#[derive(Clone, Debug, Default)]
pub struct Reports(OrdMap<NodeId, Arc<(Report, Report)>>);

impl Reports {
    pub fn record(&mut self, node: NodeId, report: Report) {
        let mut peaks = report.clone();
        if let Some((last, before)) = self.0.get(&node).map(AsRef::as_ref) {
            let raise = |bytes: &mut u64, peak: u64| *bytes = (peak - peak / DECAY).max(*bytes);
            raise(&mut peaks.own_bytes, before.own_bytes);
            for (id, bytes) in &mut peaks.processes {
                // A peak that ends with a kill was a leak, and would take an hour to decay.
                if report.oom_kills.get(id) == before.oom_kills.get(id) {
                    raise(bytes, before.processes.get(id).copied().unwrap_or(0));
                }
            }
            // These lag by one report, because a kill is counted before its memory is free.
            peaks.oom_kills.clone_from(&last.oom_kills);
        }
        self.0.insert(node, Arc::new((report, peaks)));
    }

    #[must_use]
    pub fn last(&self, node: NodeId) -> Option<&Report> {
        self.0.get(&node).map(|it| &it.0)
    }

    /// Returns the commands that update the stored sizes.
    #[must_use]
    pub fn plan(&self, state: &State, now: Time) -> Vec<Command> {
        let all = Vec::from_iter(
            self.of_nodes(state, now)
                .chain(self.of_services(state, now)),
        );
        all.chunks(BATCH_SIZE)
            .map(|it| Command::RecordMemory(it.to_vec()))
            .collect()
    }

    fn peak(&self, node: NodeId, id: FrontendId) -> Option<u64> {
        self.0.get(&node)?.1.processes.get(&id).copied()
    }

    fn of_nodes(&self, state: &State, now: Time) -> impl Iterator<Item = Measurement> {
        let resources = state
            .resource_processes()
            .map(|(it, process)| (process.node, process.id, it.definition.limits));
        let jobs = state
            .jobs
            .active()
            .filter(|it| now.since(it.created) >= STABLE_AFTER);
        let jobs = jobs.filter_map(|it| Some((it.node?, it.id, it.spec.options.requests)));
        let mut undeclared = BTreeMap::<_, u64>::new();
        for (node, id, _) in resources
            .chain(jobs)
            .filter(|it| it.2.memory_bytes.is_none())
        {
            *undeclared.entry(node).or_default() += self.peak(node, id).unwrap_or(0);
        }
        state.nodes.values().filter_map(move |node| {
            let (peaks, stored) = (&self.0.get(&node.id)?.1, node.memory.unwrap_or_default());
            let step = (peaks.limit_bytes / NODE_STEPS).max(1);
            let memory = NodeMemory {
                limit_bytes: peaks.limit_bytes,
                own_bytes: follow(stored.own_bytes, peaks.own_bytes, step),
                undeclared_bytes: follow(
                    stored.undeclared_bytes,
                    undeclared.get(&node.id).copied().unwrap_or(0),
                    step,
                ),
            };
            (memory != stored).then_some(Measurement::Node(node.id, memory))
        })
    }

    /// A size is the mean of the running frontends, so one that leaks counts only while it runs.
    fn of_services(&self, state: &State, now: Time) -> impl Iterator<Item = Measurement> {
        state
            .groups
            .iter()
            .filter_map(move |((key, service), group)| {
                let stored = state
                    .loaded
                    .get(key)?
                    .measured_bytes
                    .get(service)
                    .copied()
                    .unwrap_or(0);
                let (mut sum, mut count, mut is_warm) = (0, 0, true);
                for it in group.ready().filter_map(|id| state.frontends.get(&id)) {
                    if let Some(bytes) = self.peak(it.node, it.id) {
                        (sum, count) = (sum + bytes, count + 1);
                        is_warm &= it.is_stable(now);
                    }
                }
                let bytes = follow(stored, u64::checked_div(sum, count)?, SERVICE_STEP);
                // Programs grow with their first requests.
                (bytes > stored || bytes < stored && is_warm)
                    .then(|| Measurement::Service(key.clone(), service.clone(), bytes))
            })
    }
}

/// Returns `stored` while `used` is below it, by at most a fifth or by two steps.
fn follow(stored: u64, used: u64, step: u64) -> u64 {
    match stored.checked_sub(used) {
        Some(spare) if spare <= (stored / 5).max(2 * step) => stored,
        _ => (used + used / 16).next_multiple_of(step),
    }
}
