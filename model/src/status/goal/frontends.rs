//! The progress of scaling, restarting and unloading.
//!
//! A frontend on a lost node stays in the state until the node returns or is removed, which may
//! never happen.

use std::collections::BTreeSet;

use super::{Goal, Progress};
use crate::{
    State, cluster::node::Lease, ids::LoadedKey, process::frontend::Frontend, rollout::warm_up,
};

fn lost_node<'a>(state: &'a State, frontend: &Frontend) -> Option<&'a str> {
    let node = state.nodes.get(&frontend.node)?;
    (node.lease == Lease::Lost).then_some(&node.name)
}

fn reachable<'a>(state: &'a State, key: &'a LoadedKey) -> impl Iterator<Item = &'a Frontend> {
    state
        .frontends_of(key)
        .filter(|it| lost_node(state, it).is_none())
}

pub(super) fn count(state: &State, key: &LoadedKey) -> Progress {
    let Some(loaded) = state.loaded.get(key) else {
        return Progress::Failed("the release was unloaded".to_owned());
    };
    let desired: u32 = loaded.desired.values().sum();
    let existing = reachable(state, key).count()..=state.frontends_of(key).count();
    let progress = warm_up::of(state, key);
    if progress.is_warm() && existing.contains(&(desired as usize)) {
        return Progress::Reached(format!(
            "{desired} frontends of {} are healthy",
            state.release_label(&key.release)
        ));
    }
    Progress::pending("scaling", progress.healthy, desired)
}

/// Returns the progress while frontends from before a restart still exist.
#[must_use]
pub fn restarting(state: &State, key: &LoadedKey) -> Option<Progress> {
    let loaded = state.loaded.get(key)?;
    let outdated = |it: &&Frontend| {
        let since = loaded.restarts.get(&it.service);
        since.is_some_and(|since| it.placed_at < *since)
    };
    let remaining = reachable(state, key).filter(outdated).count() as u32;
    let total: u32 = loaded.desired.values().sum();
    (remaining > 0).then(|| Progress::pending("restarting", total.saturating_sub(remaining), total))
}

/// Returns a sentence for each lost node, if only their frontends keep a release or an environment
/// from being removed.
#[must_use]
pub fn awaited_nodes(state: &State, goal: &Goal) -> Option<Vec<String>> {
    let releases = match goal {
        Goal::Unloaded(key) => vec![key],
        // The environments of an app are deleted together.
        Goal::Gone(key) => state
            .environments_of(&key.app)
            .filter(|it| it.key == *key || state.is_deleting(&key.app))
            .flat_map(|it| state.loaded_in(&it.key))
            .map(|(key, _)| key)
            .collect(),
        _ => return None,
    };
    let frontends = releases.into_iter().flat_map(|key| state.frontends_of(key));
    let names: BTreeSet<_> = frontends
        .map(|it| lost_node(state, it))
        .collect::<Option<_>>()?;
    let sentence = |name| {
        format!(
            "waiting for the lost node {name} to stop its frontends; if it will not return: fleet node remove {name}"
        )
    };
    (!names.is_empty()).then(|| names.into_iter().map(sentence).collect())
}
