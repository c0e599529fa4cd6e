//! Image registries.

use fleet_model::{
    command::RegistryChange,
    registry::{Login, Registry},
};
use fleet_proto::stored;

use super::{DecodeError, Stored, optional, present};

impl Stored for Registry {
    type Wire = stored::Registry;

    fn to_stored(&self) -> Self::Wire {
        stored::Registry {
            server: self.server.clone(),
            login: self.login.as_ref().map(Login::to_stored),
            mirrors: self.mirrors.clone(),
            insecure: Some(self.insecure),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            server: wire.server,
            login: optional(wire.login)?,
            mirrors: wire.mirrors,
            insecure: present(wire.insecure, "registry.insecure")?,
        })
    }
}

impl Stored for RegistryChange {
    type Wire = stored::Registry;

    fn to_stored(&self) -> Self::Wire {
        stored::Registry {
            server: self.server.clone(),
            login: self.login.as_ref().map(Login::to_stored),
            mirrors: self.mirrors.clone(),
            insecure: self.insecure,
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            server: wire.server,
            login: optional(wire.login)?,
            mirrors: wire.mirrors,
            insecure: wire.insecure,
        })
    }
}

impl Stored for Login {
    type Wire = stored::RegistryLogin;

    fn to_stored(&self) -> Self::Wire {
        stored::RegistryLogin {
            username: self.username.clone(),
            sealed_password: self.sealed_password.to_vec().into(),
        }
    }

    fn from_stored(wire: Self::Wire) -> Result<Self, DecodeError> {
        Ok(Self {
            username: wire.username,
            sealed_password: wire.sealed_password[..].into(),
        })
    }
}
