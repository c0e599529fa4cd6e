//! The leader's list of problems, with its two promises: a lasting outage has a problem, and a run
//! without faults has no critical one.

use std::collections::BTreeMap;

use fleet_model::{
    history::visits::Visits,
    ids::LoadedKey,
    scaling::ServiceKey,
    status::{
        ProblemKind, Severity,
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
            // The chores damage accounts also in a run without faults.
            let critical = all
                .iter()
                .filter(|it| it.kind != ProblemKind::LoginRefused)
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
