//! SSH keys.

use fleet_model::{Time, command::KeyChange, ssh::SshKey};
use fleet_proto::stored::{self, key_change::Kind};

use super::{DecodeError, Stored, all, all_stored, present};

impl Stored for SshKey {
    type Wire = stored::SshKey;

    fn to_stored(&self) -> Self::Wire {
        stored::SshKey {
            name: self.name.clone(),
            public_key: self.public_key.clone(),
            fingerprint: self.fingerprint.clone(),
            shell: self.shell,
            push: self.push,
            all_environments: self.environments.is_none(),
            environments: all_stored(self.environments.iter().flatten()),
            created: self.created.0,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            name: wire.name,
            public_key: wire.public_key,
            fingerprint: wire.fingerprint,
            shell: wire.shell,
            push: wire.push,
            environments: (!wire.all_environments).then_some(all(wire.environments)?),
            created: Time(wire.created),
        })
    }
}

impl Stored for KeyChange {
    type Wire = stored::KeyChange;

    fn to_stored(&self) -> Self::Wire {
        let kind = match self {
            Self::Add(key) => Kind::Add(key.to_stored()),
            Self::Remove { name } => Kind::Remove(name.clone()),
        };
        stored::KeyChange { kind: Some(kind) }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(match present(wire.kind, "key_change.kind")? {
            Kind::Add(key) => Self::Add(SshKey::from_stored(key)?),
            Kind::Remove(name) => Self::Remove { name },
        })
    }
}
