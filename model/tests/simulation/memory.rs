//! Small machines: what processes use, the OOM killer, and the checks of the rank.

use std::collections::BTreeMap;

use fleet_model::{
    Command, State,
    app::environment::LoadedStatus,
    command::{Action, Placement},
    ids::{FrontendId, ServiceName},
    placement::{
        self,
        capacity::{self, Requested},
    },
    plan::memory::Report,
    process::frontend::{Frontend, Phase},
    time::Millis,
};

use super::{
    app::GOOD_BUILD,
    commands::Actor,
    flaws::Flaw,
    users::POSTGRES,
    world::{Health, World},
};
use crate::common::environment;

const MIB: u64 = 1 << 20;
const OWN_BYTES: u64 = 100 * MIB;
/// What a resource or a job uses.
const OTHER_BYTES: u64 = 200 * MIB;

pub struct Memory {
    limit_bytes: u64,
    /// The bytes that some frontends have leaked so far.
    leaks: BTreeMap<FrontendId, u64>,
    /// The machine on which no frontend starts.
    pub spoiled: Option<usize>,
}

fn bytes_of(service: &ServiceName) -> u64 {
    MIB * match service.as_str() {
        "web" => 250,
        "jobs" => 150,
        _ => 40,
    }
}

/// Whether the minimum of a production service includes the frontend.
fn is_essential(state: &State, it: &Frontend) -> bool {
    state.rank(&it.loaded, &it.service, it.slot).is_essential()
}

impl World {
    /// Deploys staging too, and leaves the machines a little more than they use.
    pub fn shrink_machines(&mut self) {
        let staging = environment("shop/staging");
        let (name, _) = self.build(&staging, GOOD_BUILD, POSTGRES).unwrap();
        self.promote(staging, name, None);
        self.run_for(Millis::seconds(40));
        let used = (0..self.machines.len()).map(|it| self.usage(it).values().sum::<u64>());
        let limit_bytes = OWN_BYTES + used.max().unwrap() + self.random.between(0, 300) * MIB;
        self.memory = Some(Memory {
            limit_bytes,
            leaks: BTreeMap::new(),
            spoiled: None,
        });
        self.run_for(Millis::seconds(10));
    }

    pub fn leak_memory(&mut self) {
        let mut dice = self.dice();
        let id = dice.any(dice.state.frontends.keys().copied());
        self.memory
            .as_mut()
            .unwrap()
            .leaks
            .extend(id.map(|it| (it, 0)));
    }

    pub fn spoil_node(&mut self) {
        let machine = self.victim();
        let spoiled = &mut self.memory.as_mut().unwrap().spoiled;
        *spoiled = spoiled.xor(Some(machine));
    }

    fn usage(&self, machine: usize) -> BTreeMap<FrontendId, u64> {
        let worker = &self.machines[machine].worker;
        let running = worker.processes.iter().filter(|it| it.1.is_running());
        running
            .map(|(id, _)| {
                let leaked = self.memory.as_ref().and_then(|it| it.leaks.get(id));
                let usual = worker.orders.frontends.get(id).map_or(OTHER_BYTES, |it| {
                    let limit =
                        capacity::request(&worker.orders, &it.loaded, &it.service).memory_bytes;
                    bytes_of(&it.service).min(limit.unwrap_or(u64::MAX))
                });
                (*id, usual + leaked.unwrap_or(&0))
            })
            .collect()
    }

    pub fn measure_memory(&mut self) {
        let Some(memory) = &mut self.memory else {
            return;
        };
        memory.leaks.values_mut().for_each(|it| *it += 30 * MIB);
        let limit_bytes = memory.limit_bytes;
        for (machine, it) in self.machines.iter().enumerate() {
            if it.worker.session.is_some() && self.flaw != Some(Flaw::MemoryIsNotMeasured) {
                let report = Report {
                    limit_bytes,
                    own_bytes: OWN_BYTES,
                    processes: self.usage(machine),
                    ..Report::default()
                };
                self.leader.memory.record(it.node.unwrap(), report);
            }
        }
        for command in self.leader.memory.plan(self.state(), self.clocks.cluster) {
            self.commit(Actor::Leader, command);
        }
    }

    /// Chooses its victim as `oom_badness` in mm/oom_kill.c of Linux does.
    pub fn kill_for_memory(&mut self, machine: usize) {
        let Some(Memory { limit_bytes, .. }) = self.memory else {
            return;
        };
        let (usage, orders) = (self.usage(machine), &self.machines[machine].worker.orders);
        if OWN_BYTES + usage.values().sum::<u64>() <= limit_bytes {
            return;
        }
        let (victim, bytes) = usage
            .iter()
            .max_by_key(|(id, bytes)| {
                let priority = orders
                    .priority(**id)
                    .filter(|_| self.flaw != Some(Flaw::KernelKnowsNoRank));
                *bytes + priority.map_or(0, |it| u64::from(it.oom_score)) * limit_bytes / 1_000
            })
            .unwrap();
        let is_needed = orders
            .frontends
            .get(victim)
            .is_some_and(|it| is_essential(orders, it))
            || orders
                .resource_process(*victim)
                .is_some_and(|(it, _)| !it.temporary && orders.is_production(&it.key.environment));
        let mut frontends = usage.keys().filter_map(|id| orders.frontends.get(id));
        assert!(
            !is_needed
                || *bytes > limit_bytes * 3 / 5
                || frontends.all(|it| orders.is_production(&it.loaded.environment)),
            "the kernel kills production's {victim} among {usage:?}"
        );
        self.machines[machine]
            .worker
            .processes
            .get_mut(victim)
            .unwrap()
            .end(Phase::Failed, Some(137));
        self.stats.oom_kills += 1;
    }

    /// Checks a command of the planner.
    pub fn check_use_of_memory(&mut self, command: &Command) {
        match command {
            Command::Place(all) => all.iter().for_each(|it| self.check_room(it)),
            Command::Step(steps) => {
                for step in steps {
                    if matches!(&step.action, Action::Withdraw { why } | Action::Stop { why } if why.ends_with("needs its room"))
                    {
                        let it = &self.state().frontends[&step.frontend];
                        assert!(!is_essential(self.state(), it), "{it:?} is displaced");
                        self.stats.displacements += 1;
                    }
                }
            }
            _ => {}
        }
    }

    /// A further frontend of a service that has run for a while goes only where it really fits.
    fn check_room(&self, it: &Placement) {
        let (state, Some(memory)) = (self.state(), &self.memory) else {
            return;
        };
        let (key, loaded) = (&it.loaded, &state.loaded[&it.loaded]);
        let is_known = |it: &&Frontend| {
            it.healthy()
                && it.is_stable(state.now)
                && capacity::request(state, &it.loaded, &it.service)
                    .memory_bytes
                    .is_none()
        };
        let is_optional = !state.rank(key, &it.service, it.slot).is_essential()
            && !state.is_rolling(&key.environment)
            && loaded.restarts.is_empty()
            && !loaded.manifest.services[&it.service].agent
            && state
                .frontends_of(key)
                .filter(is_known)
                .any(|other| other.service == it.service && !state.nodes[&other.node].draining);
        let used: u64 = state
            .frontends_on(it.node)
            .filter(is_known)
            .map(|it| bytes_of(&it.service))
            .sum();
        assert!(
            !is_optional || OWN_BYTES + used + bytes_of(&it.service) <= memory.limit_bytes,
            "its node has no memory for {it:?}"
        );
    }

    /// After the loss of a machine, production lacks its minimum only where no lower rank is in the
    /// way, and displacements end. The operator then adds memory, so that everything can converge.
    pub fn check_rank_and_add_memory(&mut self) {
        let Some(memory) = &mut self.memory else {
            return;
        };
        (memory.leaks, memory.spoiled) = Default::default();
        self.run_for(Millis::seconds(20));
        let machine = self.victim();
        self.set_health(machine, Health::Off, self.now.plus(Millis::seconds(450)));
        self.run_for(Millis::seconds(300));
        let (before, is_rolling) = (
            self.stats.displacements,
            self.state()
                .rollouts
                .values()
                .any(|it| !it.phase.has_ended()),
        );
        assert!(
            self.run_until(Millis::seconds(70), |it| it.outranked().is_none()),
            "{:?} waits for a lower rank: {:?}",
            self.outranked(),
            self.leader.waiting
        );
        self.run_for(Millis::seconds(130));
        assert!(
            is_rolling || self.stats.displacements <= before + 1,
            "frontends keep displacing each other"
        );
        self.memory.as_mut().unwrap().limit_bytes = 64 << 30;
        // A new leader has no peaks, whose decay would change the converged state.
        self.elect();
        self.run_for(Millis::seconds(70));
    }

    /// Returns a service below its minimum that would fit on a node without the other environments.
    fn outranked(&self) -> Option<ServiceName> {
        let mut state = self.state().clone();
        let is_production = |it: &Frontend| self.state().is_production(&it.loaded.environment);
        state.now = self.clocks.cluster;
        self.leader.waiting.iter().find_map(|waiting| {
            let fleet_model::rules::report::Reason::NoNode { service, .. } = &waiting.reason else {
                return None;
            };
            let environment = waiting
                .environment
                .as_ref()
                .filter(|it| !state.is_rolling(it))?;
            let (key, loaded) = state.loaded_in(environment).find(|it| {
                it.1.status == LoadedStatus::Active
                    && Some(&it.0.release) == waiting.release.as_ref()
            })?;
            let running = state.group(key, service).map_or(0, |it| it.live_wanted());
            let bytes = capacity::expected_bytes(&state, key, service)?;
            let has_room = state.nodes.values().any(|node| {
                let others = state
                    .frontends_on(node.id)
                    .filter(|it| it.is_live() && !is_production(it));
                let freed: u64 = others
                    .filter_map(|it| capacity::expected_bytes(&state, &it.loaded, &it.service))
                    .sum();
                let needed = Requested::on(&state, node.id).expected_bytes(node) - freed + bytes;
                placement::admits(&state, key, service, node.id)
                    && node.memory.is_some_and(|it| needed <= it.offered_bytes())
            });
            (has_room && running < loaded.desired[service].min(state.essential_count(key, service)))
                .then(|| service.clone())
        })
    }
}
