//! Adds, changes and removes image registries.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection};
use crate::{
    State,
    cluster::event,
    cluster::registry::{self, Login, MAX_LOGIN_BYTES, MAX_MIRRORS, MAX_REGISTRIES, Registry},
    state::replay::Old,
};

/// Adds or changes the registry `server`. Settings that are absent or empty stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct RegistryChange {
    #[wire(1)]
    pub server: String,
    #[wire(2)]
    pub login: Option<Login>,
    #[wire(3)]
    pub mirrors: Vec<String>,
    /// Whether plain HTTP is allowed.
    #[wire(4)]
    pub insecure: Option<bool>,
}

pub(super) fn set(
    state: &mut State,
    change: RegistryChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let server = registry::server(&change.server)?;
    let existing = state.registries.get(&server).cloned();
    let limit = |message: String| Err(Rejection::new(Code::LimitReached, message));
    if existing.is_none() && state.registries.len() >= MAX_REGISTRIES {
        return limit(format!("a cluster has at most {MAX_REGISTRIES} registries"));
    }
    if change.mirrors.len() > MAX_MIRRORS {
        return limit(format!("a registry has at most {MAX_MIRRORS} mirrors"));
    }
    let length = |login: &Login| login.username.len() + login.sealed_password.len();
    if change.login.as_ref().map_or(0, length) > MAX_LOGIN_BYTES {
        return limit(format!("a login has at most {MAX_LOGIN_BYTES} bytes"));
    }
    let mirror_name = if state.replays(Old::NO_MIRROR_PATHS) {
        registry::server
    } else {
        registry::mirror
    };
    let mirrors = change.mirrors.iter().map(|mirror| mirror_name(mirror));
    let mirrors = mirrors.collect::<Result<Vec<_>, _>>()?;
    let verb = if existing.is_some() {
        "changed"
    } else {
        "added"
    };
    let old = existing.unwrap_or_default();
    let registry = Registry {
        server: server.clone(),
        login: change.login.or(old.login),
        mirrors: if mirrors.is_empty() {
            old.mirrors
        } else {
            mirrors
        },
        insecure: change.insecure.unwrap_or(old.insecure),
    };
    state.registries.insert(server.clone(), registry);
    let message = format!("registry {server} {verb}");
    state.record(actor, None, server, event::registry::saved(message));
    Ok(Detail::Done)
}

pub(super) fn remove(
    state: &mut State,
    server: &str,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let server = registry::server(server)?;
    if state.registries.remove(&server).is_none() {
        let known = state.registries.keys().map(String::as_str);
        return Err(Rejection::unknown(
            Code::UnknownRegistry,
            "registry",
            &server,
            known,
        ));
    }
    let message = format!("registry {server} removed");
    state.record(actor, None, server, event::registry::removed(message));
    Ok(Detail::Done)
}
