//! Skips the releases that need nothing, which in a large cluster are nearly all.

use std::collections::BTreeSet;

use crate::{State, app::environment::Loaded, ids::LoadedKey};

/// Returns the releases that may need a start or a stop, in order. Those in `affected` need one for a reason
/// outside of them.
pub(super) fn other_releases<'a>(
    state: &'a State,
    mut affected: BTreeSet<&'a LoadedKey>,
) -> Vec<(&'a LoadedKey, &'a Loaded)> {
    if state.is_paused() {
        return state.loaded.iter().collect();
    }
    let moving = state.balance.moving.and_then(|id| state.frontends.get(&id));
    affected.extend(moving.map(|it| &it.loaded));
    let unsteady = (state.unsettled_releases())
        .filter(|(key, loaded)| !affected.contains(key) && !state.is_steady(key, loaded));
    let affected = (affected.iter()).filter_map(|key| state.loaded.get_key_value(*key));
    let mut all = Vec::from_iter(unsteady.chain(affected));
    all.sort_by_key(|(key, _)| *key);
    all
}
