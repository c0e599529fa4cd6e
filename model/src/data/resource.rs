//! Resources: the databases and caches of an environment (docs/reference/data.md).
//!
//! A resource belongs to its environment, not to a release. It is created when a release or job
//! that declares it starts, and is removed only on request or with the environment. Its volume ties
//! it to one node, so a second instance cannot start elsewhere. Its process therefore needs no
//! lease, and keeps running without a quorum.

pub mod credentials;
mod definition;
pub mod engine;

use std::{collections::BTreeMap, fmt, sync::Arc};

use fleet_wire::{Wire, text_value, with};

pub use crate::ids::ResourceName;
use crate::{
    Time,
    ids::{BuildId, EnvironmentKey, FrontendId, NodeId, VolumeId},
    manifest::Compute,
    process::frontend::{Observed, Phase},
    process::health::Failure,
};

/// The maximum number of resources of an environment, including those that no release declares.
pub const MAX_PER_ENVIRONMENT: usize = 50;

/// A resource of an environment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Wire)]
pub struct ResourceKey {
    #[wire(1)]
    pub environment: EnvironmentKey,
    #[wire(2)]
    pub name: ResourceName,
}

/// A server, such as a database or cache, that fleet runs for an environment.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Resource {
    #[wire(1)]
    pub key: ResourceKey,
    #[wire(2)]
    pub created: Time,
    #[wire(3)]
    pub definition: Definition,
    /// The newest build that has declared it. Older ones do not change `definition`.
    #[wire(13)]
    pub declared_by: BuildId,
    /// The last definition that worked. It applies again if a changed one fails to start.
    #[wire(14)]
    pub fallback: Option<Definition>,
    /// It has been ready with its current volume, so the volume may contain user data.
    #[wire(15)]
    pub has_served: bool,
    /// Empty until the leader has generated it.
    #[wire(4)]
    pub password: Password,
    /// The instance to which clients connect.
    #[wire(flatten)]
    pub primary: Instance,
    /// It exists only to load a snapshot of the data, for a restore or to verify that the snapshot
    /// can be restored. Services and the API do not see it.
    #[wire(11)]
    pub temporary: bool,
    /// Log index of the last change.
    #[wire(12)]
    pub revision: u64,
}

/// One server of a resource, with its data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct Instance {
    /// Its data. `None` if its type keeps none; it can then move to another node.
    #[wire(5)]
    pub volume: Option<VolumeId>,
    /// The node of its last placement.
    #[wire(6)]
    pub node: Option<NodeId>,
    /// Its port on `node`. The first process there chooses it, and later ones keep it.
    #[wire(7)]
    pub port: Option<u16>,
    /// The `host:port` at which it was last ready.
    #[wire(16)]
    pub address: Option<String>,
    /// `None` before the first placement, and between the end of a process and the next one.
    #[wire(8)]
    pub process: Option<Process>,
    /// The number of consecutive failures of its processes.
    #[wire(9)]
    pub failures: u32,
    #[wire(10)]
    pub last_failure: Option<Failure>,
}

/// What a resource runs: an entry of `resources` with its variables and image resolved.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Definition {
    /// `type` in the manifest, such as `postgres`. With an image, it can be any word.
    #[wire(1)]
    pub kind: String,
    /// `options.version`, if the manifest has one and no `image`.
    #[wire(2)]
    pub version: Option<String>,
    /// The reference of its image. `None` runs the server program that is installed on the node,
    /// without a container.
    #[wire(3)]
    pub image: Option<String>,
    /// The build that contains the image. It is kept as long as a definition refers to it.
    #[wire(4)]
    pub build: BuildId,
    /// `options.storage`.
    #[wire(5)]
    pub storage_bytes: u64,
    /// `options.cpu` and `options.mem`, which are both requests and limits.
    #[wire(6, with = with::omit_default)]
    pub limits: Compute,
    /// The port to which containers connect.
    #[wire(7)]
    pub port: u16,
    /// `options.path`: the data directory in the image of a custom type.
    #[wire(8)]
    pub path: Option<String>,
    /// `options.settings`.
    #[wire(9)]
    pub settings: BTreeMap<String, String>,
    /// `options.password` is `false`.
    #[wire(10)]
    pub no_password: bool,
}

/// The server process of a resource. Its node receives it in the same form as a frontend, so it has
/// a frontend id.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Process {
    #[wire(1)]
    pub id: FrontendId,
    #[wire(2)]
    pub node: NodeId,
    #[wire(5)]
    pub placed_at: Time,
    /// Why it is being stopped. The next process starts when it has ended.
    #[wire(3, unhashed)]
    pub stop_reason: Option<String>,
    /// Its phase is never [`Phase::Lost`]; the liveness status of the node shows whether the node
    /// is lost.
    #[wire(4)]
    pub observed: Observed,
}

/// The generated password of a resource. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(Arc<str>);

text_value!(Password, |password| password.0, |text| Some(Self(
    text.into()
)));

impl Password {
    /// Returns hexadecimal digits, which need no quoting in URLs, SQL or configuration files.
    #[must_use]
    pub fn from_random(bytes: [u8; 16]) -> Self {
        Self(format!("{:032x}", u128::from_be_bytes(bytes)).into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl Resource {
    pub(crate) fn needs_password(&self) -> bool {
        self.password.0.is_empty()
    }

    /// Returns the password that its server asks for, which is empty if it asks for none.
    #[must_use]
    pub fn required_password(&self) -> &str {
        match self.definition.no_password {
            true => "",
            false => self.password.as_str(),
        }
    }

    /// Returns its process if that passes its readiness check and is not being stopped.
    #[must_use]
    pub fn healthy_process(&self) -> Option<&Process> {
        let process = self.primary.process.as_ref();
        process.filter(|p| p.stop_reason.is_none() && p.observed.phase == Phase::Healthy)
    }

    /// The name of its processes in place of a service name, in `ps` and in the logs. It is also
    /// its host name in containers.
    #[must_use]
    pub fn service_name(&self) -> String {
        self.key.name.host()
    }

    /// The name of its process in `ps`, `exec` and `proxy`.
    #[must_use]
    pub fn process_name(&self) -> Option<String> {
        let process = self.primary.process.as_ref()?;
        Some(format!("{}-{}", self.service_name(), process.id))
    }
}
