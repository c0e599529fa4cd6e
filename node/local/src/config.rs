//! A node's settings (flags, environment, file) and its local state (identity, peers).
//!
//! The agent resolves [`Settings`] once and passes them to the node's other processes as one file,
//! so that all see the same values regardless of their environment. [`Node`] combines the settings
//! and the identity. This module does not use the network.

mod access_log;
mod containers;
mod endpoint;
mod error;
mod file;
mod first_start;
mod flags;
mod identity;
mod ingress_timeouts;
mod location;
mod peers;
mod range;
mod roles;
mod settings;

pub use self::containers::Containers;
pub use access_log::{AccessLogMode, AccessLogModeError};
pub use endpoint::{Endpoint, EndpointError};
pub use error::SettingsError;
pub use first_start::FirstStart;
pub use flags::{Cli, Flags, Process};
pub use fleet_model::network::{Network, NetworkError};
pub use identity::{Identity, IdentityError};
pub use ingress_timeouts::IngressTimeouts;
pub use location::{DataDirLocation, LocationError};
pub use peers::Peers;
pub use range::{Range, RangeError};
pub use roles::{Roles, RolesError};
pub use settings::{RaftTimers, Settings, is_node_name};

use fleet_model::cluster::node::Role;

pub use crate::disk::{has_space, sync_directory, write_atomic};
pub use crate::paths::Paths;
use crate::trust::{Trust, TrustError};

/// A node that belongs to a cluster. The control process and the ingress need this value to start.
#[derive(Clone, Debug)]
pub struct Node {
    pub settings: Settings,
    pub identity: Identity,
    pub trust: Trust,
}

/// The identity of the node cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("this node is not in a cluster yet: run `fleet node init` or `fleet node join`")]
    Uninitialised,
    #[error("could not read the identity of this node")]
    Identity(#[from] IdentityError),
    #[error("could not read the certificate of this node")]
    Trust(#[from] TrustError),
    #[error("could not read the roles of this node")]
    Roles(#[from] RolesError),
}

impl Node {
    /// Reads the identity and the certificate from the data directory. The name and roles in the
    /// identity override those in the settings.
    pub fn load(mut settings: Settings) -> Result<Self, NodeError> {
        let paths = settings.paths();
        let identity = Identity::read(&paths)?.ok_or(NodeError::Uninitialised)?;
        let trust = Trust::load(&paths)?;
        settings.name.clone_from(&identity.name);
        settings.roles = identity.roles.join(",").parse()?;
        Ok(Self {
            settings,
            identity,
            trust,
        })
    }

    /// The known addresses of control nodes, this node's own control process first.
    pub fn control_addresses(&self) -> Vec<Endpoint> {
        let settings = &self.settings;
        let own = settings
            .roles
            .has(Role::Control)
            .then(|| settings.advertise.clone());
        Peers::read(&self.paths()).preferring(own).control
    }

    pub fn paths(&self) -> Paths {
        self.settings.paths()
    }
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
