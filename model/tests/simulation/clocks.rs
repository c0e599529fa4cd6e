//! The leader's clocks and their faults. The leader keeps cluster time close to its wall clock.

use std::collections::BTreeMap;

use fleet_model::{
    Command, Time,
    ids::FrontendId,
    plan::clock::{Adjustment, adjustment},
    process::frontend::Frontend,
    scaling::Signals,
    time::Millis,
};

use super::{commands::Actor, world::World};

pub const DAY: u64 = 86_400;
/// Added to true time, so that a clock can be years behind.
const EPOCH: Millis = Millis::seconds(20_000 * DAY);
/// By how many seconds a wall clock is wrong.
const ERROR_SECONDS: [u64; 7] = [0, 1, 5, 20, 3_000, 30 * DAY, 3_650 * DAY];

pub struct Clocks {
    pub cluster: Time,
    pub wall: Time,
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
            suspended_until: Time::default(),
            withdrawn: BTreeMap::new(),
        }
    }
}

impl World {
    pub fn correct_clocks(&mut self) {
        self.clocks.suspended_until = self.now;
        self.clocks.wall = self.now.plus(EPOCH);
    }

    pub fn advance_clocks(&mut self, elapsed: Millis) {
        let leaving = self.state().leaving();
        self.clocks.withdrawn = leaving.map(|it| (it.id, self.withdrawn_at(it))).collect();
        self.now = self.now.plus(elapsed);
        self.clocks.wall = self.clocks.wall.plus(elapsed);
        if self.clocks.suspended_until <= self.now {
            self.clocks.cluster = self.clocks.cluster.plus(elapsed);
        }
    }

    pub fn step_wall_clock(&mut self) {
        let error = Millis::seconds(*self.random.pick(&ERROR_SECONDS).unwrap());
        self.clocks.wall = match self.random.one_in(2) {
            true => self.now.plus(EPOCH).plus(error),
            false => self.now.plus(EPOCH).minus(error),
        };
    }

    pub fn suspend_leader(&mut self) {
        if self.leads() {
            self.clocks.suspended_until = self.after(1_000, 40_000);
            self.disconnect_all();
        }
    }

    /// Adjusts cluster time, as the real leader does before a plan. Returns whether it was changed.
    pub fn adjust_clock(&mut self) -> bool {
        let Clocks { cluster, wall, .. } = self.clocks;
        self.clocks.cluster = match adjustment(self.state(), cluster, Some(wall)) {
            None => return false,
            Some(Adjustment::Advance(to)) => to,
            Some(Adjustment::Step(to)) => {
                let step = Command::SetClock { to };
                self.commit(Actor::Leader, step).unwrap();
                to
            }
        };
        self.leader.observations.restart(self.clocks.cluster);
        self.leader.signals = Signals::new(self.clocks.cluster);
        true
    }

    /// Returns when a frontend was removed from the route table, in true time.
    pub fn withdrawn_at(&self, frontend: &Frontend) -> Time {
        let ago = self.clocks.cluster.since(frontend.desired_since);
        let known = self.clocks.withdrawn.get(&frontend.id).copied();
        known.unwrap_or(self.now.minus(ago))
    }
}
