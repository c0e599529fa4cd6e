//! Public keys for SSH and `git push`, and what each may access.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use fleet_wire::Wire;

use crate::{
    Time,
    ids::{AppName, EnvironmentKey, EnvironmentName},
};

pub const MAX_KEYS: usize = 1_000;
/// The maximum number of environments that one key lists.
pub const MAX_ENVIRONMENTS: usize = 100;

/// The name of an environment's SSH endpoint, and the first label of its host name.
pub const ENDPOINT: &str = "adminssh";

#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct SshKey {
    #[wire(1)]
    pub name: String,
    /// In OpenSSH's format. The API validates it and computes the fingerprint.
    #[wire(2)]
    pub public_key: String,
    #[wire(3)]
    pub fingerprint: String,
    /// May run commands, copy files and forward ports.
    #[wire(4)]
    pub shell: bool,
    /// May push with Git.
    #[wire(5)]
    pub push: bool,
    /// The allowed environments; `None` allows all. A destroyed environment is removed from the
    /// set, and an empty set allows none.
    #[wire(flatten, with = environment_scope)]
    pub environments: Option<BTreeSet<EnvironmentKey>>,
    #[wire(8)]
    pub created: Time,
    /// The key has at most the rights of this user, and is removed with it.
    #[wire(9)]
    pub user: Option<Arc<str>>,
}

/// Field 6 is true if all environments are allowed. Otherwise, field 7 lists the allowed ones.
mod environment_scope {
    use fleet_wire::{Field, Fields, Result, Writer};

    use super::{BTreeSet, EnvironmentKey};

    pub(super) fn write(environments: &Option<BTreeSet<EnvironmentKey>>, out: &mut Writer) {
        match environments {
            None => true.write_field(6, out),
            Some(environments) => environments.write_field(7, out),
        }
    }

    pub(super) fn read(fields: &Fields<'_>) -> Result<Option<BTreeSet<EnvironmentKey>>> {
        Ok((!bool::read_field(6, fields)?).then_some(BTreeSet::read_field(7, fields)?))
    }
}

impl SshKey {
    #[must_use]
    pub fn allows(&self, environment: &EnvironmentKey) -> bool {
        self.environments
            .as_ref()
            .is_none_or(|allowed| allowed.contains(environment))
    }

    #[must_use]
    pub fn may_push(&self, app: &AppName) -> bool {
        let allowed = self.environments.as_ref();
        self.push && allowed.is_none_or(|allowed| allowed.iter().any(|key| key.app == *app))
    }

    #[must_use]
    pub fn has_shell_access(&self, environment: &EnvironmentKey) -> bool {
        self.shell && self.allows(environment)
    }
}

/// Where a session runs. It is parsed from the user name, because SSH transmits no host name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    pub environment: EnvironmentKey,
    /// A service, a frontend, or a job. Empty: the default service.
    pub target: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("this key has been removed")]
    UnknownKey,
    #[error("the user name must be ENV.APP or SERVICE.ENV.APP, for example: ssh prod.shop@HOST")]
    UserName,
    #[error("key {key} has no shell access to {environment}; see: fleet key describe {key}")]
    Restricted {
        key: String,
        environment: EnvironmentKey,
    },
    #[error("there is no environment {0}; the user name is ENV.APP")]
    UnknownEnvironment(EnvironmentKey),
    #[error(
        "the whitelist of {environment} does not allow {client}; see: fleet whitelist allow --help"
    )]
    Whitelist {
        environment: EnvironmentKey,
        client: IpAddr,
    },
}

impl Destination {
    #[must_use]
    pub fn parse(user: &str) -> Option<Self> {
        let mut labels = user.rsplitn(3, '.');
        let app = AppName::parse(labels.next()?).ok()?;
        let name = EnvironmentName::parse(labels.next()?).ok()?;
        Some(Self {
            environment: EnvironmentKey { app, name },
            target: labels.next().unwrap_or_default().to_owned(),
        })
    }
}
