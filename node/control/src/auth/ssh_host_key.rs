//! The key with which all nodes identify themselves to SSH clients.

use fleet_ssh::KeyPair;
use tonic::Status;

use crate::context::Context;

/// Returns the SSH host key. It is derived from the cluster key, which a CA rotation does not
/// change.
pub(crate) fn host_key(context: &Context) -> Result<KeyPair, Status> {
    let key = context
        .cluster_key()
        .map_err(|error| Status::internal(format!("cannot derive the SSH host key: {error}")))?;
    Ok(KeyPair::from_seed(&key.derive("fleet ssh host key")))
}
