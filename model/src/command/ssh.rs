//! Adds and removes SSH keys.

use std::sync::Arc;

use fleet_wire::Wire;

use super::{Code, Detail, Rejection};
use crate::{
    State,
    cluster::event,
    cluster::ssh::{MAX_ENVIRONMENTS, MAX_KEYS, SshKey},
    ids::EnvironmentKey,
    maps::update,
    rules::reference,
};

const MAX_NAME_BYTES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum KeyChange {
    /// `created` is set when the command is applied.
    #[wire(1)]
    Add(SshKey),
    #[wire(2)]
    Remove { name: String },
}

pub(super) fn apply(
    state: &mut State,
    change: KeyChange,
    actor: &Arc<str>,
) -> Result<Detail, Rejection> {
    let (event, key) = match change {
        KeyChange::Add(mut key) => {
            validate(state, &key)?;
            key.created = state.now;
            state.ssh_keys.insert(key.fingerprint.clone(), key.clone());
            let message = format!("key {} added ({})", key.name, key.fingerprint);
            (event::key::added(&key.fingerprint, message), key)
        }
        KeyChange::Remove { name } => {
            let key = state.ssh_key_named(&name)?.clone();
            state.ssh_keys.remove(&key.fingerprint);
            let message = format!("key {} removed ({})", key.name, key.fingerprint);
            (event::key::removed(&key.fingerprint, message), key)
        }
    };
    state.record(actor, None, key.name, event);
    Ok(Detail::Done)
}

fn validate(state: &State, key: &SshKey) -> Result<(), Rejection> {
    let name = &key.name;
    if name.len() > MAX_NAME_BYTES
        || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._@+-".contains(c))
    {
        let hint = format!(
            "use up to {MAX_NAME_BYTES} letters, digits and . _ @ + -, starting with a letter or digit"
        );
        return Err(Rejection::new(Code::InvalidName, "invalid key name").hint(hint));
    }
    key.user
        .iter()
        .try_for_each(|user| state.user(user).map(drop))?;
    let conflicts = |other: &&SshKey| other.name == *name || other.fingerprint == key.fingerprint;
    if let Some(other) = state.ssh_keys.values().find(conflicts) {
        let message = if other.name == *name {
            format!("key {name} already exists")
        } else {
            format!("this key already exists as {}", other.name)
        };
        let hint = format!("to replace it, first run: fleet key remove {}", other.name);
        return Err(Rejection::new(Code::AlreadyExists, message).hint(hint));
    }
    let limit = |message: String| Err(Rejection::new(Code::LimitReached, message));
    if state.ssh_keys.len() >= MAX_KEYS {
        return limit(format!("a cluster has at most {MAX_KEYS} keys"));
    }
    if key.environments.iter().flatten().count() > MAX_ENVIRONMENTS {
        return limit(format!(
            "a key lists at most {MAX_ENVIRONMENTS} environments"
        ));
    }
    for environment in key.environments.iter().flatten() {
        reference::environment(state, environment)?;
    }
    Ok(())
}

/// Removes a destroyed environment from all keys, so that a later one with the same name does not
/// inherit the access.
pub(super) fn forget_environment(state: &mut State, environment: &EnvironmentKey) {
    update(&mut state.ssh_keys, |key| {
        if let Some(allowed) = &mut key.environments {
            allowed.remove(environment);
        }
    });
}
