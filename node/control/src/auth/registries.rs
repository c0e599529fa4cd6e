//! Registry passwords: encrypted in the state, and decrypted for the worker that builds or pulls an
//! image.

use fleet_local::trust::REGISTRY_PASSWORD_PURPOSE;
use fleet_model::{
    State,
    cluster::registry::{Login, Registry},
    process::assignment::RegistryAccess,
};

use crate::context::Context;

pub(crate) fn encrypt(key: &fleet_trust::ClusterKey, username: String, password: &str) -> Login {
    let sealed_password = key
        .seal(REGISTRY_PASSWORD_PURPOSE, password.as_bytes())
        .into();
    Login {
        username,
        sealed_password,
    }
}

/// Returns all registries with their passwords. A login that cannot be decrypted, as after a
/// restore without the cluster key, is left out. The pull then fails with a hint to add the login.
pub(crate) fn access(context: &Context, state: &State) -> Vec<RegistryAccess> {
    let access = |registry: &Registry| {
        let login = registry.login.as_ref().map(|login| decrypt(context, login));
        let login = login.transpose().unwrap_or_else(|error| {
            tracing::error!(%error, registry.server, "cannot decrypt the password of a registry");
            None
        });
        let (username, password) = login.unwrap_or_default();
        RegistryAccess {
            server: registry.server.clone(),
            username,
            password,
            mirrors: registry.mirrors.clone(),
            insecure: registry.insecure,
        }
    };
    state.registries.values().map(access).collect()
}

fn decrypt(context: &Context, login: &Login) -> anyhow::Result<(String, String)> {
    let key = context.cluster_key();
    let password = key.open(REGISTRY_PASSWORD_PURPOSE, &login.sealed_password)?;
    Ok((login.username.clone(), String::from_utf8(password)?))
}
