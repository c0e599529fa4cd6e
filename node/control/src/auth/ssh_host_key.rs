//! The key with which all nodes identify themselves to SSH clients.

use fleet_ssh::KeyPair;
use fleet_trust::ClusterKey;

pub(crate) fn host_key(key: &ClusterKey) -> KeyPair {
    KeyPair::from_seed(&key.derive("fleet ssh host key"))
}
