//! Purges the response cache of an environment. A purge is no event, because an app may send one for
//! each edit.

use super::{Code, Detail, Rejection, checks::writable_environment};
use crate::{
    State,
    ids::EnvironmentKey,
    route,
    rules::cache,
    traffic::purge::{MAX_PURGES, Purge},
};

pub(super) fn apply(
    state: &mut State,
    key: &EnvironmentKey,
    purges: Vec<Purge>,
) -> Result<Detail, Rejection> {
    writable_environment(state, key)?;
    if purges.len() > MAX_PURGES {
        let message = format!(
            "a flush takes at most {MAX_PURGES} URLs, prefixes and tags, not {}",
            purges.len()
        );
        return Err(Rejection::new(Code::InvalidValue, message)
            .hint("use a common prefix or tag, or several commands"));
    }
    let routes = route::environment(state, key);
    for purge in &purges {
        if let Purge::Url { host, .. } = purge
            && !host.is_empty()
            && !routes.as_ref().is_some_and(|it| it.has_host(host))
        {
            return Err(Rejection::new(
                Code::InvalidValue,
                format!("{host:?} is not a host of {key}"),
            )
            .hint("give a path that begins with a slash, or one of the hosts in: fleet domains"));
        }
    }
    add(state, key, purges);
    Ok(Detail::Done)
}

/// The cached pages show the data that a restore has replaced.
pub(super) fn after_restore(state: &mut State, key: &EnvironmentKey) {
    if !cache::services(state, key).is_empty() {
        add(state, key, Vec::new());
    }
}

pub(super) fn add(state: &mut State, key: &EnvironmentKey, purges: Vec<Purge>) {
    if let Some(environment) = state.environments.get_mut(key) {
        environment.purges.add(purges);
        state.reroute(key);
    }
}
