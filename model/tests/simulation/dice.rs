//! Random choices among the objects that exist, so that histories reach deep states.

use fleet_model::{
    State, Time,
    app::environment::Loaded,
    data::resource::ResourceKey,
    ids::{AppName, Digest, EnvironmentKey, NodeId},
    time::Millis,
};

use super::{clocks::DAY, world::World};
use crate::common::{Random, prod};

pub struct Dice<'a> {
    pub state: &'a State,
    pub random: &'a mut Random,
    /// Cluster time.
    pub now: Time,
    /// Whether the action may cause failures, as a forced command can.
    pub may_harm: bool,
    /// The environment that the action is about.
    pub key: EnvironmentKey,
}

impl World {
    /// Chooses an environment, usually one that has an active release.
    pub fn dice(&mut self) -> Dice<'_> {
        let mut dice = Dice {
            state: &self.checked.state,
            random: &mut self.random,
            now: self.clocks.cluster,
            may_harm: self.setup.has_faults,
            key: prod(),
        };
        let all = || self.checked.state.environments.values();
        let active = dice.any(all().filter(|it| it.active.is_some()));
        let chosen = active
            .filter(|_| dice.roll(4) > 0)
            .or_else(|| dice.any(all()));
        dice.key = chosen.map_or_else(prod, |it| it.key.clone());
        dice
    }
}

impl<'a> Dice<'a> {
    /// Returns a number below `sides`.
    pub fn roll(&mut self, sides: u32) -> u32 {
        self.random.between(0, sides.into()) as u32
    }

    pub fn flip(&mut self) -> bool {
        self.random.one_in(2)
    }

    pub fn any<T>(&mut self, all: impl IntoIterator<Item = T>) -> Option<T> {
        let mut all = Vec::from_iter(all);
        let position = self.random.next().checked_rem(all.len() as u64)?;
        Some(all.swap_remove(position as usize))
    }

    pub fn word<T: From<&'static str>>(&mut self, words: &[&'static str]) -> T {
        (*self.random.pick(words).unwrap()).into()
    }

    pub fn seconds(&mut self, choices: &[u64]) -> Millis {
        Millis::seconds(*self.random.pick(choices).unwrap())
    }

    pub fn in_days(&self, days: u64) -> Time {
        self.now.plus(Millis::seconds(days * DAY))
    }

    /// Returns a digest whose prefix differs from that of all others.
    pub fn digest(&mut self) -> Digest {
        Digest::parse(&format!("{:016x}", self.random.next()).repeat(4)).unwrap()
    }

    pub fn app(&self) -> AppName {
        self.key.app.clone()
    }

    pub fn node(&mut self) -> Option<NodeId> {
        self.any(self.state.nodes.keys().copied())
    }

    /// Returns the name of a build of the app.
    pub fn build(&mut self) -> Option<String> {
        let app = self.app();
        let builds = self.state.builds.values().filter(|it| it.app == app);
        self.any(builds).map(|it| it.name.clone())
    }

    pub fn loaded(&mut self) -> Option<&'a Loaded> {
        let key = self.key.clone();
        let all = self.state.loaded.iter();
        self.any(all.filter(|it| it.0.environment == key).map(|it| it.1))
    }

    pub fn service(&mut self) -> Option<String> {
        let services = self.loaded()?.manifest.services.keys();
        self.any(services).map(ToString::to_string)
    }

    pub fn resource(&mut self) -> Option<ResourceKey> {
        let key = self.key.clone();
        self.any(self.state.visible_resources(&key))
            .map(|it| it.key.clone())
    }

    /// Returns the name of a volume of a service or a resource.
    pub fn volume(&mut self) -> Option<String> {
        let key = self.key.clone();
        self.any(self.state.volumes_of(&key))
            .map(|it| it.name.clone())
    }
}
