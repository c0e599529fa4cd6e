//! Invariants of the state. Tests check them after every command.

mod moves;
mod resources;
mod snapshots;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    State,
    app::{environment::LoadedStatus, rollout::Phase, timer::KEPT_SKIPPED},
    build::{BuildStatus, STEP_ATTEMPTS, STEPS_PER_NODE, git::MAX_BRANCHES},
    builtin::{ALLOW_ALL, SELF_SIGNED},
    ids::{FrontendId, LoadedKey, NodeId},
    process::{frontend::Desired, job},
    rules::timers,
    traffic::access::{MAX_RULES, MAX_WHITELISTS, Whitelist},
    traffic::certificate::acme::{MAX_ACCOUNTS, MAX_CONCURRENT_ORDERS, ORDERS_PER_WINDOW},
    traffic::certificate::{MAX_CERTIFICATES, TICKET_KEYS},
};

/// Returns a description of each violated invariant.
#[must_use]
pub fn violations(state: &State) -> Vec<String> {
    let mut problems = Vec::new();
    active_release_is_loaded(state, &mut problems);
    statuses_match_active_release(state, &mut problems);
    frontends_are_consistent(state, &mut problems);
    jobs_are_consistent(state, &mut problems);
    resources::are_consistent(state, &mut problems);
    incarnations_are_unique(state, &mut problems);
    counts_are_in_bounds(state, &mut problems);
    promotion_targets_are_in_bounds(state, &mut problems);
    indexes_match_frontends(state, &mut problems);
    memory_is_bounded(state, &mut problems);
    log_settings_are_valid(state, &mut problems);
    build_steps_are_valid(state, &mut problems);
    timers_have_state(state, &mut problems);
    snapshots::snapshots_are_consistent(state, &mut problems);
    snapshots::restores_are_consistent(state, &mut problems);
    repositories_are_consistent(state, &mut problems);
    trust_is_consistent(state, &mut problems);
    certificates_are_consistent(state, &mut problems);
    whitelists_are_consistent(state, &mut problems);
    ssh_keys_are_consistent(state, &mut problems);
    crate::check::volumes::violations(state, &mut problems);
    moves::violations(state, &mut problems);
    balancer_ports_are_unique(state, &mut problems);
    acme_is_consistent(state, &mut problems);
    offsite_is_consistent(state, &mut problems);
    paused_cluster_runs_no_app(state, &mut problems);
    problems
}

fn paused_cluster_runs_no_app(state: &State, problems: &mut Vec<String>) {
    let runs = || !state.frontends.is_empty() || state.jobs.active().any(|job| job.node.is_some());
    if state.is_paused() && runs() {
        problems.push("the cluster is paused, but has a frontend or a job".to_owned());
    }
}

fn offsite_is_consistent(state: &State, problems: &mut Vec<String>) {
    let has_key = state.backups.sealed_recovery_key.is_some();
    let offsite = state.backups.offsite.as_ref();
    if offsite.is_some_and(|it| !has_key || it.answered() > it.request) {
        problems
            .push("off-site backups lack a key, or answer a request that was not made".to_owned());
    }
}

fn balancer_ports_are_unique(state: &State, problems: &mut Vec<String>) {
    let mut ports = BTreeSet::new();
    let repeated = crate::command::assigned_ports(state).filter(|(_, port)| !ports.insert(*port));
    problems.extend(repeated.map(|(_, port)| format!("two balancers listen on {port}")));
}

/// Job ids are unique, the environment of each job exists, and so do the build and node of each
/// active job. The number of jobs is bounded.
fn jobs_are_consistent(state: &State, problems: &mut Vec<String>) {
    for job in state.jobs.all() {
        if job.id.0 >= state.next_id || state.frontends.contains_key(&job.id) {
            problems.push(format!("job {} has an id that is not unique", job.id));
        }
        if !state.environments.contains_key(&job.spec.environment) {
            problems.push(format!("job {} has no environment", job.id));
        }
    }
    for job in state.jobs.active() {
        let exists = |node| state.nodes.contains_key(&node);
        if job.build(state).is_none() || !job.node.map_or(job.started.is_none(), exists) {
            problems.push(format!("job {} lacks its build or its node", job.id));
        }
    }
    if state.jobs.ended().count() > job::KEPT || state.jobs.active().count() > job::MAX_ACTIVE {
        problems.push("too many jobs".to_owned());
    }
}

/// There are two CAs during a CA rotation and at most one otherwise. Node certificates belong to
/// existing nodes.
fn trust_is_consistent(state: &State, problems: &mut Vec<String>) {
    let trust = &state.trust;
    let authorities = trust.authorities.len();
    let is_consistent = match (authorities, trust.rotation.is_some()) {
        (0 | 1, rotating) => !rotating,
        (2, rotating) => rotating,
        _ => false,
    };
    if !is_consistent {
        problems.push(format!("{authorities} authorities, {:?}", trust.rotation));
    }
    let unknown = trust
        .node_certificates
        .keys()
        .filter(|node| !state.nodes.contains_key(*node));
    problems.extend(unknown.map(|node| format!("{node} has a certificate but is not a node")));
}

/// Every timer has a cursor, the time up to which its schedule was processed. Without one it would
/// never run.
fn timers_have_state(state: &State, problems: &mut Vec<String>) {
    for key in state.environments.keys() {
        let defined = timers::active_release(state, key).map_or(0, |l| l.manifest.timers.len());
        if timers::active(state, key).count() != defined {
            problems.push(format!("a timer of {key} has no cursor"));
        }
    }
    for (key, timers) in &state.timers {
        if !state.environments.contains_key(key) {
            problems.push(format!("{key} has timers and does not exist"));
        }
        if timers.values().any(|t| t.skipped.len() > KEPT_SKIPPED) {
            problems.push(format!("a timer of {key} keeps too many skipped runs"));
        }
    }
}

/// Environments refer to existing certificates, and no TLS change is newer than the current route
/// version. Certificates and session ticket keys are within their limits.
fn certificates_are_consistent(state: &State, problems: &mut Vec<String>) {
    for environment in state.environments.values() {
        let name = environment.settings.certificate.as_str();
        if !state.certificates.contains_key(name) && name != SELF_SIGNED {
            problems.push(format!(
                "{} has the certificate {name:?}, which does not exist",
                environment.key
            ));
        }
    }
    for certificate in state.certificates.values() {
        if certificate.route_version > state.tls.route_version {
            problems.push(format!(
                "certificate {} changed without a new route version",
                certificate.name
            ));
        }
    }
    let keys = &state.tls.tickets.keys;
    let in_order = keys.is_sorted_by(|a, b| a.id < b.id);
    if !in_order || keys.len() > TICKET_KEYS || state.tls.route_version > state.route_version {
        problems.push(format!("invalid TLS state: {:?}", state.tls));
    }
    if state.certificates.len() > MAX_CERTIFICATES {
        problems.push(format!(
            "there are {} certificates",
            state.certificates.len()
        ));
    }
}

fn log_settings_are_valid(state: &State, problems: &mut Vec<String>) {
    for (key, environment) in &state.environments {
        let violation = environment.settings.logs.violation();
        problems.extend(violation.map(|violation| format!("{key}: {violation}")));
    }
}

/// Environments refer to existing whitelists, the built-in one is unchanged, and all are within
/// their limits.
fn whitelists_are_consistent(state: &State, problems: &mut Vec<String>) {
    for environment in state.environments.values() {
        let name = environment.settings.whitelist.as_str();
        if !state.whitelists.contains_key(name) && name != ALLOW_ALL {
            let key = &environment.key;
            problems.push(format!(
                "{key} has the whitelist {name:?}, which does not exist"
            ));
        }
    }
    let allow_all = state.whitelists.get(ALLOW_ALL);
    if allow_all.is_some_and(|allow_all| *allow_all != Whitelist::allow_all()) {
        problems.push(format!("{ALLOW_ALL} is {allow_all:?}"));
    }
    let oversized = state
        .whitelists
        .values()
        .find(|list| list.rules.len() > MAX_RULES);
    if oversized.is_some() || state.whitelists.len() > MAX_WHITELISTS {
        problems.push(format!("whitelists exceed their limits: {oversized:?}"));
    }
}

/// ACME orders are within their limits and have an account, and no challenge response is newer than
/// the route version of the last TLS change.
fn acme_is_consistent(state: &State, problems: &mut Vec<String>) {
    let orders = state.orders().count();
    if orders > MAX_CONCURRENT_ORDERS || state.acme_accounts.len() > MAX_ACCOUNTS {
        let accounts = state.acme_accounts.len();
        problems.push(format!(
            "{orders} orders are in progress, {accounts} accounts"
        ));
    }
    for (certificate, managed) in state.acme_certificates() {
        let name = &certificate.name;
        if !state.acme_accounts.contains_key(&managed.directory) || **name == *SELF_SIGNED {
            problems.push(format!("certificate {name} has no valid ACME account"));
        }
        let order = managed.order.as_ref();
        let placed = order.and_then(|order| order.placed.as_ref());
        if placed.is_some_and(|placed| placed.route_version > state.tls.route_version) {
            problems.push(format!(
                "the challenges of certificate {name} have no route version"
            ));
        }
    }
    for account in state.acme_accounts.values() {
        let orders = account.orders_in_window;
        if orders > ORDERS_PER_WINDOW {
            problems.push(format!("{orders} orders from {}", account.directory));
        }
    }
}

/// Only running builds have a build step, and no worker exceeds its limit of steps.
fn build_steps_are_valid(state: &State, problems: &mut Vec<String>) {
    let mut steps: BTreeMap<NodeId, usize> = BTreeMap::new();
    for build in state.builds.values() {
        let Some(step) = &build.step else { continue };
        if build.status != BuildStatus::Running {
            problems.push(format!("{} has ended but still has a step", build.id));
        }
        if step.attempt > STEP_ATTEMPTS || step.node.is_some() != (step.attempt > 0) {
            problems.push(format!("the step of {} is {step:?}", build.id));
        }
        if let Some(node) = step.node {
            *steps.entry(node).or_default() += 1;
        }
    }

    let too_many = steps.iter().filter(|(_, steps)| **steps > STEPS_PER_NODE);
    problems.extend(too_many.map(|(node, steps)| format!("node {node} runs {steps} build steps")));
}

fn active_release_is_loaded(state: &State, problems: &mut Vec<String>) {
    for environment in state.environments.values() {
        let Some(release) = &environment.active else {
            continue;
        };
        let key = LoadedKey {
            environment: environment.key.clone(),
            release: release.clone(),
        };
        match state.loaded.get(&key).map(|loaded| &loaded.status) {
            Some(LoadedStatus::Active) => {}
            other => problems.push(format!(
                "active {release} of {} is {other:?}",
                environment.key
            )),
        }
    }
}

fn statuses_match_active_release(state: &State, problems: &mut Vec<String>) {
    for (key, loaded) in &state.loaded {
        let environment = state.environments.get(&key.environment);
        let is_active = environment.and_then(|e| e.active.as_ref()) == Some(&key.release);
        if (loaded.status == LoadedStatus::Active) != is_active {
            problems.push(format!(
                "{key:?} is {:?}, active in its environment: {is_active}",
                loaded.status
            ));
        }
        let incoming = state.rollouts.get(&key.environment).is_some_and(|rollout| {
            matches!(rollout.phase, Phase::Warming | Phase::Rolling)
                && rollout.incoming.as_ref() == Some(&key.release)
        });
        let loading = loaded.status == LoadedStatus::Loading;
        if !loading && (loaded.status == LoadedStatus::Activating) != incoming {
            problems.push(format!(
                "{key:?} is {:?}, incoming: {incoming}",
                loaded.status
            ));
        }
        let failures: u32 = loaded.slots.values().map(|slot| slot.failures).sum();
        if failures != loaded.failures {
            let cached = loaded.failures;
            problems.push(format!("{key:?} counts {cached} failures of {failures}"));
        }
        if environment.is_none() {
            problems.push(format!("{key:?} has no environment"));
        }
    }
}

fn frontends_are_consistent(state: &State, problems: &mut Vec<String>) {
    for frontend in state.frontends.values() {
        if !state.loaded.contains_key(&frontend.loaded) {
            problems.push(format!("{} belongs to no loaded release", frontend.name()));
        }
        if !state.nodes.contains_key(&frontend.node) {
            problems.push(format!("{} is on no node", frontend.name()));
        }
        if frontend.id.0 >= state.next_id {
            problems.push(format!(
                "{} has an id that was not assigned yet",
                frontend.name()
            ));
        }
        // A withdrawn frontend was removed from the route table in `route_version`.
        let is_withdrawn_in_future = matches!(frontend.desired, Desired::Withdrawn { route_version }
            if route_version > state.route_version);
        if is_withdrawn_in_future {
            problems.push(format!(
                "{} was withdrawn in a future route version",
                frontend.name()
            ));
        }
    }
}

/// Each incarnation of a slot has at most one frontend. A slot can still have several running
/// frontends after a lost node returns.
fn incarnations_are_unique(state: &State, problems: &mut Vec<String>) {
    let mut incarnations = BTreeSet::new();
    for frontend in state.frontends.values() {
        let slot = (
            &frontend.loaded,
            &frontend.service,
            frontend.slot,
            frontend.incarnation,
        );
        if !incarnations.insert(slot) {
            problems.push(format!("incarnation of {} is not unique", frontend.name()));
        }
    }
}

/// The desired number of frontends of each service is within its bounds.
fn counts_are_in_bounds(state: &State, problems: &mut Vec<String>) {
    for (key, loaded) in &state.loaded {
        let Some(environment) = state.environments.get(&key.environment) else {
            continue;
        };
        let rollout = state.rollouts.get(&key.environment);
        let rolling = rollout.is_some_and(|rollout| rollout.is_promoting(&key.release));
        // A rolling update scales the outgoing release to zero before it unloads it.
        if rolling || !loaded.status.wants_frontends() {
            continue;
        }
        for (service, count) in &loaded.desired {
            let bounds = loaded.bounds(service, &environment.settings);
            if bounds.clamp(*count) != *count {
                problems.push(format!(
                    "{count} of {service} in {key:?} are outside {bounds:?}"
                ));
            }
        }
    }
}

/// The target counts of a promotion are within bounds and include what autoscaling added.
fn promotion_targets_are_in_bounds(state: &State, problems: &mut Vec<String>) {
    for rollout in state.rollouts.values().filter(|r| !r.phase.has_ended()) {
        let Some(roll) = rollout.rolling_update() else {
            continue;
        };
        let environment = state.environments.get(&rollout.environment);
        let sides = [
            (
                rollout.incoming_key(),
                &roll.targets,
                &roll.autoscaled.targets,
            ),
            (
                rollout.outgoing_key(),
                &roll.outgoing,
                &roll.autoscaled.outgoing,
            ),
        ];
        for (key, counts, autoscaled) in sides {
            let loaded = key.and_then(|key| state.loaded.get(&key));
            let (Some(environment), Some(loaded)) = (environment, loaded) else {
                continue;
            };
            for (service, count) in counts {
                let bounds = loaded.bounds(service, &environment.settings);
                let autoscaled = autoscaled.get(service).copied().unwrap_or(0);
                if bounds.clamp(*count) != *count || autoscaled > *count {
                    problems.push(format!(
                        "{} targets {count} of {service}, {autoscaled} of them autoscaled, within {bounds:?}",
                        rollout.id
                    ));
                }
            }
        }
    }
}

fn indexes_match_frontends(state: &State, problems: &mut Vec<String>) {
    let by_loaded: BTreeSet<FrontendId> = state.by_loaded.values().flatten().copied().collect();
    let by_node: BTreeSet<FrontendId> = state.by_node.values().flatten().copied().collect();
    let all: BTreeSet<FrontendId> = state.frontends.keys().copied().collect();
    if by_loaded != all || by_node != all {
        problems.push("an index of frontends disagrees with the frontends".to_owned());
    }
    let mut recomputed = State::default();
    for frontend in state.frontends.values() {
        recomputed.put_frontend(frontend.clone());
    }
    // `groups` summarises the frontends of each service of a loaded release. `leaving` lists those
    // that are removed from the route table or stopping.
    if recomputed.groups != state.groups || recomputed.leaving != state.leaving {
        problems.push("the groups disagree with the frontends".to_owned());
    }
    if !state.is_cache_correct() {
        problems.push("the cache disagrees with the state".to_owned());
    }
}

/// Collections that grow over time are bounded.
fn memory_is_bounded(state: &State, problems: &mut Vec<String>) {
    if state.events.len() > crate::cluster::event::KEPT {
        problems.push(format!("{} events are kept", state.events.len()));
    }
    if state.cached_responses.len() > crate::state::MAX_CACHED_RESPONSES
        || state.cached_responses.len() != state.request_order.len()
    {
        problems.push(format!(
            "{} responses are cached",
            state.cached_responses.len()
        ));
    }
    let histories = state.loaded.values().flat_map(|loaded| &loaded.scaling);
    let oversized = histories
        .filter(|(_, history)| history.decisions.len() > crate::app::autoscaling::KEPT_DECISIONS);
    problems.extend(oversized.map(|(service, history)| {
        let count = history.decisions.len();
        format!("{count} decisions about {service} are kept")
    }));
}

/// Git repositories belong to existing apps. Each tracker, which makes an environment follow the
/// pushes to a branch, matches the settings of that environment. The other branches are limited in
/// number.
fn repositories_are_consistent(state: &State, problems: &mut Vec<String>) {
    for (app, repository) in &state.repositories {
        if !state.apps.contains_key(app) {
            problems.push(format!("the deleted app {app} has a repository"));
        }
        if repository.untracked().count() > MAX_BRANCHES {
            problems.push(format!("{app} has too many branches"));
        }
        for (name, tracker) in &repository.trackers {
            let environment = state.environments_of(app).find(|e| e.key.name == *name);
            if environment.is_none_or(|e| e.settings.tracked_branches != [tracker.branch.as_str()])
            {
                problems.push(format!("{app}/{name} does not list its tracked branch"));
            }
        }
    }
}

/// Key names are unique, and the environments that a key allows exist.
fn ssh_keys_are_consistent(state: &State, problems: &mut Vec<String>) {
    let mut names = BTreeSet::new();
    for key in state.ssh_keys.values() {
        if !names.insert(&key.name) {
            problems.push(format!("two keys are named {}", key.name));
        }
        for environment in key.environments.iter().flatten() {
            if !state.environments.contains_key(environment) {
                problems.push(format!("key {} allows the unknown {environment}", key.name));
            }
        }
    }
}
