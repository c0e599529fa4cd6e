//! Renames an app while it runs.
//!
//! What nodes store by name keeps the first one: see [`Environment::stored_key`].
//!
//! [`Environment::stored_key`]: crate::app::environment::Environment::stored_key

use std::sync::Arc;

use imbl::OrdMap;

use super::{
    Code, Detail, Rejection,
    checks::{
        find_app, refuse_if_paused, refuse_if_rolling, refuse_kept_data, writable_environment,
    },
};
use crate::{
    State,
    base::maps::update,
    build::BuildStatus,
    cluster::event,
    ids::{AppName, EnvironmentKey},
    team::Scope,
    team::problem::Key,
};

const MAX_FORMER_NAMES: usize = 4;

pub(super) fn apply(
    state: &mut State,
    from: &AppName,
    to: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let to = &AppName::parse(to).map_err(|it| Rejection::new(Code::InvalidName, it.to_string()))?;
    check(state, from, to)?;
    release_name(state, to);
    if let Some(mut app) = state.apps.remove(from) {
        app.first_name.get_or_insert(from.clone());
        app.former_names.insert(0, from.clone());
        app.former_names.truncate(MAX_FORMER_NAMES);
        app.renamed = Some(state.now);
        (app.name, app.revision) = (to.clone(), state.index);
        state.apps.insert(to.clone(), app);
    }
    for key in state.environment_keys(from) {
        if let Some(environment) = state.environments.get_mut(&key) {
            environment.stored_app.get_or_insert(from.clone());
        }
        state.reroute(&key);
        state.reroute(&EnvironmentKey {
            app: to.clone(),
            ..key
        });
    }
    let renaming = Renaming { from, to };
    renaming.of_releases(state);
    renaming.of_data(state);
    renaming.of_access(state);
    for key in state.environment_keys(to) {
        super::domains::copy_to_new_hosts(state, &key);
    }
    state.record_for_app(
        actor,
        to,
        to.as_str(),
        event::app::renamed(from, format!("app {from} renamed to {to}")),
    );
    Ok(Detail::Done)
}

/// Ends the use of `name` as a former name, because an app takes it with its hosts.
pub(super) fn release_name(state: &mut State, name: &AppName) {
    let user = state
        .apps
        .values()
        .find(|it| it.former_names.contains(name))
        .map(|it| it.name.clone());
    let Some(app) = user.and_then(|it| state.apps.get_mut(&it)) else {
        return;
    };
    app.former_names.retain(|it| it != name);
    let app = app.name.clone();
    let suffixes: Vec<_> = state
        .cluster_domains()
        .map(|domain| format!(".{name}.{domain}"))
        .collect();
    for key in state.environment_keys(&app) {
        if let Some(environment) = state.environments.get_mut(&key) {
            crate::base::maps::retain(&mut environment.domains, |it, _| {
                !suffixes.iter().any(|suffix| it.host.ends_with(suffix))
            });
        }
        state.reroute(&key);
    }
}

fn check(state: &State, from: &AppName, to: &AppName) -> Result<(), Rejection> {
    find_app(state, from)?;
    refuse_if_paused(state)?;
    if state.apps.contains_key(to) {
        return Err(Rejection::new(
            Code::AlreadyExists,
            format!("app {to} already exists"),
        ));
    }
    let busy = |what| {
        Err(
            Rejection::new(Code::InUse, format!("{from} has {what} in progress"))
                .hint("try again when it has ended"),
        )
    };
    if state
        .builds
        .values()
        .any(|it| it.app == *from && it.status == BuildStatus::Running)
    {
        return busy("a build");
    }
    for environment in state.environments_of(from) {
        let key = &writable_environment(state, &environment.key)?.key;
        refuse_if_rolling(state, key)?;
        if state.running_moves_in(key).next().is_some()
            || state
                .restores
                .values()
                .any(|it| it.environment == *key && it.is_running())
        {
            return busy("a move or restore of data");
        }
    }
    refuse_kept_data(state, to)
        .map_err(|it| it.hint("choose another name, or wait until that data has expired"))?;
    for (key, loaded) in state
        .loaded
        .iter()
        .filter(|(_, it)| it.status.wants_frontends())
    {
        for (_, list) in loaded.manifest.allow_lists() {
            let rests = list
                .iter()
                .filter_map(|it| it.strip_prefix(from.as_str()))
                .filter(|it| it.is_empty() || it.starts_with('/'));
            if let Some(entry) = rests
                .map(|rest| format!("{to}{rest}"))
                .find(|it| !list.contains(it))
            {
                let message = format!(
                    "{} allows connections from {from}, which would then be refused",
                    key.environment
                );
                return Err(Rejection::new(Code::InUse, message)
                    .hint(format!("first add {entry} to its key allow, and deploy it")));
            }
        }
    }
    Ok(())
}

struct Renaming<'a> {
    from: &'a AppName,
    to: &'a AppName,
}

impl Renaming<'_> {
    fn name(&self, name: &mut AppName) {
        if name == self.from {
            name.clone_from(self.to);
        }
    }

    fn key(&self, key: &EnvironmentKey) -> EnvironmentKey {
        let mut key = key.clone();
        self.name(&mut key.app);
        key
    }

    fn scope(&self, scope: &mut Scope) {
        scope.app.iter_mut().for_each(|it| self.name(it));
    }

    fn keys<K: Ord + Clone, V: Clone>(
        &self,
        map: &mut OrdMap<K, V>,
        app: fn(&mut K) -> &mut AppName,
    ) {
        for mut key in map.clone().keys().cloned() {
            if app(&mut key) == self.from
                && let Some(value) = map.remove(&key)
            {
                self.name(app(&mut key));
                map.insert(key, value);
            }
        }
    }

    fn values<K: Ord + Clone, V: Clone>(
        &self,
        map: &mut OrdMap<K, V>,
        app: fn(&mut V) -> &mut AppName,
    ) {
        update(map, |it| self.name(app(it)));
    }

    fn of_releases(&self, state: &mut State) {
        self.keys(&mut state.repositories, |it| it);
        self.values(&mut state.builds, |it| &mut it.app);
        self.values(&mut state.releases, |it| &mut it.environment.app);
        self.keys(&mut state.environments, |it| &mut it.app);
        self.values(&mut state.environments, |it| &mut it.key.app);
        self.keys(&mut state.loaded, |it| &mut it.environment.app);
        self.keys(&mut state.timers, |it| &mut it.app);
        self.keys(&mut state.rollouts, |it| &mut it.app);
        self.values(&mut state.rollouts, |it| &mut it.environment.app);
        for mut frontend in state
            .frontends
            .clone()
            .values()
            .filter(|it| it.loaded.environment.app == *self.from)
            .cloned()
        {
            state.remove_frontend(frontend.id);
            self.name(&mut frontend.loaded.environment.app);
            state.put_frontend(frontend);
        }
        for mut job in state
            .jobs
            .clone()
            .all()
            .filter(|it| it.spec.environment.app == *self.from)
            .cloned()
        {
            self.name(&mut job.spec.environment.app);
            state.jobs.put(job);
        }
        update(&mut state.events, |it| {
            let it = Arc::make_mut(it);
            // The events of a deleted app with the new name are not for the members of this one.
            if it.app_name() == Some(self.to) {
                (it.app, it.environment) = (None, None);
            }
            it.environment
                .iter_mut()
                .map(|it| &mut it.app)
                .chain(&mut it.app)
                .for_each(|it| self.name(it))
        });
    }

    fn of_data(&self, state: &mut State) {
        self.keys(&mut state.resources, |it| &mut it.environment.app);
        self.values(&mut state.resources, |it| &mut it.key.environment.app);
        self.values(&mut state.volumes, |it| &mut it.environment.app);
        self.values(&mut state.kept_volumes, |it| &mut it.volume.environment.app);
        self.values(&mut state.snapshots, |it| &mut it.environment.app);
        self.keys(&mut state.snapshot_histories, |it| &mut it.app);
        self.values(&mut state.restores, |it| &mut it.environment.app);
        self.values(&mut state.moves, |it| &mut it.environment.app);
        self.values(&mut state.cluster.pending_data, |it| {
            &mut it.environment.app
        });
        if let Some(offsite) = &mut state.backups.offsite {
            offsite.queued = offsite.queued.iter().map(|it| self.key(it)).collect();
        }
    }

    fn of_access(&self, state: &mut State) {
        update(&mut state.ssh_keys, |it| {
            it.environments = it
                .environments
                .as_ref()
                .map(|all| all.iter().map(|it| self.key(it)).collect())
        });
        let team = state.team_mut();
        update(&mut team.grants, |it| {
            let all = std::mem::take(&mut it.list).into_iter();
            it.list = all
                .map(|mut grant| {
                    self.scope(&mut grant.scope);
                    grant
                })
                .collect();
        });
        update(&mut team.tokens, |it| {
            Arc::make_mut(it)
                .limit
                .iter_mut()
                .for_each(|it| self.scope(&mut it.scope))
        });
        update(&mut team.channels, |it| {
            let channel = Arc::make_mut(it);
            self.scope(&mut channel.scope);
            let open =
                std::mem::take(&mut channel.progress.open)
                    .into_iter()
                    .map(|(key, mut problem)| {
                        let before = format!(" {}", problem.scope);
                        self.scope(&mut problem.scope);
                        (
                            key.replacen(&before, &format!(" {}", problem.scope), 1),
                            problem,
                        )
                    });
            channel.progress.open = open.collect();
            channel.progress.told = self.problems(std::mem::take(&mut channel.progress.told));
        });
        team.incidents = self.problems(std::mem::take(&mut team.incidents));
        team.mutes = self.problems(std::mem::take(&mut team.mutes));
    }

    fn problems<V, M: IntoIterator<Item = (Key, V)> + FromIterator<(Key, V)>>(&self, all: M) -> M {
        M::from_iter(all.into_iter().map(|(mut key, value)| {
            key.environment = key.environment.map(|it| self.key(&it));
            (key, value)
        }))
    }
}
