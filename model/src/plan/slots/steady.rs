//! Skips the releases that need nothing, which in a large cluster are nearly all.

use crate::{State, app::environment::Loaded, ids::LoadedKey};

/// Returns the releases that may need a start or a stop. It reads the releases and their groups side by side,
/// because a lookup for each would take most of the time of a plan.
pub(super) fn other_releases(
    state: &State,
    needs_change: impl Fn(&LoadedKey) -> bool,
) -> impl Iterator<Item = (&LoadedKey, &Loaded)> {
    let moving = state.balance.moving.and_then(|id| state.frontends.get(&id));
    let mut groups = state.groups.iter().peekable();
    state.loaded.iter().filter(move |(key, loaded)| {
        let (mut wanted, mut is_complete) =
            (loaded.desired.iter().filter(|(_, count)| **count > 0), true);
        while let Some(((_, service), group)) = groups.next_if(|((other, _), _)| other <= *key) {
            is_complete &= wanted
                .next()
                .is_some_and(|(name, count)| name == service && group.is_complete(*count));
        }
        !is_complete
            || wanted.next().is_some()
            || state.is_paused()
            || !loaded.status.wants_frontends()
            || !loaded.restarts.is_empty()
            || loaded.manifest.services.values().any(|it| it.agent)
            || moving.is_some_and(|it| it.loaded == **key)
            || needs_change(key)
    })
}
