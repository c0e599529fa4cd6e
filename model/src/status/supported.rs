//! The largest cluster that `./dev bench scale` measures. fleet accepts a larger one, but says so.

use crate::{State, cluster::node::Role};

const WORKERS: usize = 1_000;
const FRONTENDS: usize = 100_000;
const APPS: usize = 2_000;

/// Returns a note for each size that the cluster exceeds.
pub(super) fn notes(state: &State) -> impl Iterator<Item = String> {
    let sizes = [
        ("workers", state.nodes_with(Role::Worker).count(), WORKERS),
        ("frontends", state.frontends.len(), FRONTENDS),
        ("apps", state.apps.len(), APPS),
    ];
    let exceeded = sizes.into_iter().filter(|(_, count, limit)| count > limit);
    exceeded.map(|(name, count, limit)| {
        format!(
            "the cluster has {count} {name}, and fleet is tested with {limit}; recovery from \
             failures gets slower, so deploy further apps to another cluster"
        )
    })
}
