//! Formats the output of the commands in the test scripts of this directory.

use fleet_model::{
    Outcome, Rejection, State,
    app::environment::Previous,
    ids::{EnvironmentKey, LoadedKey, ReleaseId},
    network::Network,
    rollout::warm_up,
    route,
    rules::report::Waiting,
};

pub fn result(result: &Result<Outcome, Rejection>) -> Vec<String> {
    match result {
        Ok(outcome) => vec![format!("{:?}", outcome.detail)],
        Err(rejection) => {
            let mut lines = vec![format!(
                "{}: {}",
                rejection.code.as_str(),
                rejection.message
            )];
            lines.extend(rejection.hint.iter().map(|hint| format!("hint: {hint}")));
            if !rejection.candidates.is_empty() {
                lines.push(format!("candidates: {}", rejection.candidates.join(", ")));
            }
            lines
        }
    }
}

pub fn waiting(waiting: &[Waiting]) -> Vec<String> {
    let lines = waiting.iter().map(|wait| format!("waits: {}", wait.reason));
    lines.collect()
}

pub fn describe(state: &State, key: &EnvironmentKey) -> Vec<String> {
    let Some(environment) = state.environments.get(key) else {
        return vec!["there is none".to_owned()];
    };
    let name = |release: &ReleaseId| {
        let key = LoadedKey {
            environment: key.clone(),
            release: release.clone(),
        };
        state
            .loaded
            .get(&key)
            .map_or("?".to_owned(), |loaded| loaded.name.clone())
    };
    // "never": no release was ever active. "none": the active release is the first one.
    let previous = match &environment.previous {
        Previous::Never => "never".to_owned(),
        Previous::None => "none".to_owned(),
        Previous::Release(release) => name(release),
    };
    let active = environment.active.as_ref().map_or("none".to_owned(), name);
    let mut lines = vec![format!("active {active}, previous {previous}")];
    for (key, loaded) in state.loaded_in(key) {
        let progress = warm_up::of(state, key);
        lines.push(format!(
            "{:<10} {:<12} {} of {} healthy",
            loaded.name,
            loaded.status.as_str(),
            progress.healthy,
            progress.wanted
        ));
    }
    lines
}

pub fn routes(state: &State, key: &EnvironmentKey) -> Vec<String> {
    let Some(routes) = route::environment(state, key) else {
        return vec!["there are none".to_owned()];
    };
    let name = |release: &ReleaseId| {
        let key = LoadedKey {
            environment: key.clone(),
            release: release.clone(),
        };
        state
            .loaded
            .get(&key)
            .map_or("?".to_owned(), |loaded| loaded.name.clone())
    };
    let mut lines = vec![format!("route version {}", state.route_version)];
    let format_networks = |networks: &[Network]| {
        let networks: Vec<_> = networks.iter().map(ToString::to_string).collect();
        match networks.is_empty() {
            true => "no client".to_owned(),
            false => networks.join(" "),
        }
    };
    lines.extend(
        routes
            .allowed_networks
            .as_deref()
            .map(|all| format!("allows {}", format_networks(all))),
    );
    for (host, target) in &routes.hosts {
        // A target without a release prints as "both": the old and the new release of a rollout
        // share its traffic.
        let backends: Vec<_> = routes.backends[target]
            .keys()
            .map(ToString::to_string)
            .collect();
        lines.push(format!(
            "{host} -> {} [{}]",
            target.release.as_ref().map_or("both".to_owned(), name),
            backends.join(" ")
        ));
        for networks in &routes.options[target].whitelists {
            lines.push(format!("  and allows {}", format_networks(networks)));
        }
    }
    lines
}
