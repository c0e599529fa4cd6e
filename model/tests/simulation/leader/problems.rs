//! The leader's list of problems, with its two promises: a lasting outage has a problem, and a run
//! without faults has no critical one.

use std::collections::{BTreeMap, BTreeSet};

use fleet_model::{
    State,
    cluster::format::FormatLevel,
    history::visits::Visits,
    ids::EnvironmentKey,
    ids::LoadedKey,
    scaling::ServiceKey,
    status::{
        Problem, ProblemKind, Severity,
        problems::{Observed, Tracker},
    },
};

use crate::simulation::{commands::Actor, world::World};

/// Rounds are counted instead of time, because the simulation skips time.
const LASTING: u32 = 45;

#[derive(Default)]
pub(super) struct Watch {
    tracker: Tracker,
    /// For how many rounds each service that should run has had no healthy frontend.
    outages: BTreeMap<ServiceKey, u32>,
    /// Below level 4, `apply` starts no service on the drained node of its volume, and released
    /// behaviour cannot change. So these environments have a real outage without a fault.
    stranded: BTreeSet<EnvironmentKey>,
}

impl Watch {
    fn note_stranded(&mut self, state: &State) {
        let drained = state
            .nodes
            .values()
            .filter(|it| it.draining && state.format_level() < FormatLevel::V4);
        let volumes = drained
            .flat_map(|it| state.volumes_on(it.id))
            .filter(|it| it.kind.is_of_services());
        self.stranded
            .extend(volumes.map(|it| it.environment.clone()));
        self.stranded
            .retain(|key| self.outages.keys().any(|it| it.0.environment == *key));
    }
}

impl World {
    pub(super) fn watch_problems(&mut self) {
        let (state, leader, now) = (&self.checked.state, &mut self.leader, self.clocks.cluster);
        let observed = Observed {
            nodes: &[],
            is_leader: true,
            waiting: &leader.waiting,
            observations: &leader.observations,
            visits: &Visits::default(),
        };
        let change = leader.watch.tracker.update(state, observed, now);
        let before = std::mem::take(&mut leader.watch.outages);
        for environment in state
            .environments
            .values()
            .filter(|it| !it.destroying && !state.is_paused())
        {
            let Some(release) = environment.active.clone() else {
                continue;
            };
            let key = LoadedKey {
                environment: environment.key.clone(),
                release,
            };
            let loaded = &state.loaded[&key];
            for (name, _) in loaded
                .desired
                .iter()
                .filter(|it| *it.1 > 0 && !loaded.completed.contains(it.0))
            {
                let mut all = state.frontends.values();
                if !all.any(|it| {
                    it.loaded.environment == key.environment && it.service == *name && it.healthy()
                }) {
                    let service = (key.clone(), name.clone());
                    let rounds = before.get(&service).unwrap_or(&0) + 1;
                    leader.watch.outages.insert(service, rounds);
                }
            }
        }
        leader.watch.note_stranded(state);
        let lasting = Vec::from_iter(leader.watch.outages.iter().filter(|it| *it.1 > LASTING));
        if change.is_some() || !lasting.is_empty() {
            let all = leader.watch.tracker.list(state, observed, now);
            for ((key, name), _) in lasting {
                let has_problem = all
                    .iter()
                    .any(|it| it.environment.as_ref() == Some(&key.environment));
                assert!(
                    has_problem,
                    "{name} of {} is down without a problem: {:?}",
                    key.environment, leader.waiting
                );
            }
            let is_stranded = |it: &Problem| {
                it.kind == ProblemKind::Down
                    && it
                        .environment
                        .iter()
                        .any(|key| leader.watch.stranded.contains(key))
            };
            // The chores damage accounts also in a run without faults.
            let critical = all
                .iter()
                .filter(|it| it.kind != ProblemKind::LoginRefused && !is_stranded(it))
                .find(|it| it.environment.is_some() && it.severity == Severity::Critical);
            assert!(
                self.setup.has_faults || critical.is_none(),
                "a false alarm: {critical:?}"
            );
        }
        if let Some(change) = change {
            self.commit(Actor::Leader, change.into());
        }
    }
}
