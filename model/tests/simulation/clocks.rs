//! The leader's clocks and their faults. [`World::now`] is true time, which only the simulation and
//! its assertions see. The leader keeps cluster time close to its wall clock.

use std::collections::BTreeMap;

use fleet_model::{
    Command, Time,
    ids::FrontendId,
    plan::clock::{Adjustment, adjustment},
    process::frontend::Frontend,
    time::Millis,
};

use super::run::{Faults, World};

const DAY: u64 = 86_400;
/// Added to true time, so that a clock can be years behind.
const EPOCH: Millis = Millis::seconds(20_000 * DAY);
/// By how many seconds a wall clock is wrong.
const ERROR_SECONDS: [u64; 7] = [0, 1, 5, 20, 3_000, 30 * DAY, 3_650 * DAY];

#[derive(Debug)]
pub struct Clocks {
    pub cluster: Time,
    pub wall: Time,
    /// Whether the wall clock may become wrong and the leader's machine may be suspended.
    faulty: bool,
    /// True time at which the leader's machine resumes.
    pub suspended_until: Time,
    /// True time at which each frontend was removed from the route table.
    withdrawn: BTreeMap<FrontendId, Time>,
}

impl Clocks {
    pub fn new(now: Time) -> Self {
        Self {
            cluster: now.plus(EPOCH),
            wall: now.plus(EPOCH),
            faulty: false,
            suspended_until: Time::default(),
            withdrawn: BTreeMap::new(),
        }
    }
}

impl World {
    pub fn break_clocks(&mut self) {
        self.clocks.faulty = true;
    }

    pub fn correct_clocks(&mut self) {
        self.clocks.faulty = false;
        self.clocks.suspended_until = self.now;
        self.clocks.wall = self.now.plus(EPOCH);
    }

    pub fn suspended(&self) -> bool {
        self.now < self.clocks.suspended_until
    }

    pub fn advance_clocks(&mut self, elapsed: Millis) {
        for frontend in self.checked.state.leaving() {
            let at = self.withdrawn_at(frontend);
            self.clocks.withdrawn.insert(frontend.id, at);
        }
        self.now = self.now.plus(elapsed);
        self.clocks.wall = self.clocks.wall.plus(elapsed);
        if self.suspended() {
            return;
        }
        self.clocks.cluster = self.clocks.cluster.plus(elapsed);
        if self.clocks.faulty && self.random.one_in(400) {
            let may_suspend = self.faults == Faults::On && self.leader.leads(self.now);
            if may_suspend && self.random.one_in(4) {
                let span = Millis(self.random.between(1_000, 40_000));
                self.clocks.suspended_until = self.now.plus(span);
                self.disconnect_all();
            } else {
                self.change_wall_clock();
            }
        }
    }

    /// If clocks are faulty, gives the wall clock a new random error, as after a clock step or a
    /// change of leader.
    pub fn change_wall_clock(&mut self) {
        if self.clocks.faulty {
            let error = Millis::seconds(*self.random.pick(&ERROR_SECONDS).unwrap());
            self.clocks.wall = match self.random.one_in(2) {
                true => self.now.plus(EPOCH).plus(error),
                false => self.now.plus(EPOCH).minus(error),
            };
        }
    }

    /// Adjusts cluster time, as the real leader does before a plan. Returns whether it was changed.
    pub fn adjust_clock(&mut self) -> bool {
        let Clocks { cluster, wall, .. } = self.clocks;
        self.clocks.cluster = match adjustment(&self.checked.state, cluster, Some(wall)) {
            None => return false,
            Some(Adjustment::Advance(to)) => to,
            Some(Adjustment::Step(to)) => {
                let step = Command::SetClock { to };
                self.checked.commit(cluster, step).unwrap();
                to
            }
        };
        self.leader.observations.restart(self.clocks.cluster);
        self.stats.clock_steps += 1;
        true
    }

    /// Returns when a frontend was removed from the route table, in true time.
    pub fn withdrawn_at(&self, frontend: &Frontend) -> Time {
        let ago = self.clocks.cluster.since(frontend.desired_since);
        let known = self.clocks.withdrawn.get(&frontend.id).copied();
        known.unwrap_or(self.now.minus(ago))
    }
}
