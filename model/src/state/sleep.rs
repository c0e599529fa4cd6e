//! Which environments and resources sleep, and which environments are previews or rehearsals.

use crate::{State, app::environment::Environment, app::preview::Preview, ids::EnvironmentKey};

impl State {
    /// Returns the environment that `rehearsal` was copied from.
    pub(crate) fn rehearsed_by(&self, rehearsal: &Environment) -> Option<&Environment> {
        self.environments.get(&EnvironmentKey {
            app: rehearsal.key.app.clone(),
            name: rehearsal.rehearsed()?.clone(),
        })
    }

    #[must_use]
    pub fn is_asleep(&self, key: &EnvironmentKey) -> bool {
        self.environments
            .get(key)
            .is_some_and(|it| it.sleep.is_asleep)
    }

    #[must_use]
    pub fn preview(&self, key: &EnvironmentKey) -> Option<&Preview> {
        self.environments.get(key)?.preview.as_ref()
    }

    /// Returns the environments whose data is worth a backup.
    pub(crate) fn permanent_environments(&self) -> impl Iterator<Item = &EnvironmentKey> {
        self.environments
            .values()
            .filter(|it| it.preview.is_none())
            .map(|it| &it.key)
    }

    /// Whether the resources of an environment must not run. Outside previews they never sleep,
    /// because timers, backups and other environments need them.
    #[must_use]
    pub fn resources_sleep(&self, key: &EnvironmentKey) -> bool {
        self.is_asleep(key)
            && self.preview(key).is_some()
            && !self.is_working(key)
            && self.loaded_in(key).all(|(key, it)| {
                self.frontend_count(key) == 0
                    && !(it.status.wants_frontends() && it.desired.values().any(|count| *count > 0))
            })
    }

    /// Whether a rollout, a job or a copy of data is in progress.
    pub(crate) fn is_working(&self, key: &EnvironmentKey) -> bool {
        self.is_rolling(key)
            || self.jobs.active_in(key).next().is_some()
            || self.running_moves_in(key).next().is_some()
            || self.transfers().any(|(_, of, _)| of == key)
    }
}
