//! The git deploy key and the webhook secret of an app. They are derived from the cluster key. They
//! are therefore equal on all control nodes, and no Raft log entry or backup contains them.

use fleet_model::{State, ids::AppName, rules::reference::unknown_app};
use fleet_ssh::KeyPair;
use fleet_trust::{ClusterKey, hex};
use tonic::Status;

use crate::errors::rejected;

pub(crate) struct Credentials {
    key_seed: [u8; 32],
    pub(crate) webhook_secret: String,
}

impl Credentials {
    pub(crate) fn derive(key: &ClusterKey, state: &State, app: &AppName) -> Result<Self, Status> {
        let unknown = || rejected(unknown_app(state, app.as_str()));
        // The creation time is included, so that an app recreated under an old name gets new
        // credentials.
        let record = state.apps.get(app).ok_or_else(unknown)?;
        let (name, created) = (record.stored_name(), record.created.0);
        let derive =
            |what, version| key.derive(&format!("fleet git {what} {name} {created} {version}"));
        let repository = state.repository(app);
        Ok(Self {
            key_seed: derive("deploy key", repository.key_version),
            webhook_secret: hex(&derive("webhook secret", repository.secret_version)),
        })
    }

    pub(crate) fn deploy_key(&self) -> KeyPair {
        KeyPair::from_seed(&self.key_seed)
    }
}
