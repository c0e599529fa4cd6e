//! Resources: the databases and caches of an environment (docs/reference/data.md).
//!
//! A resource belongs to its environment, not to a release. It is created when a release or job
//! that declares it starts, and is removed only on request or with the environment. Each instance is
//! tied to one node by its volume, so it cannot run twice. Its process therefore needs no lease, and
//! keeps running without a quorum.

pub mod archive;
pub mod conversion;
pub mod credentials;
mod definition;
pub mod engine;
pub mod replication;
pub mod wal;

use std::{collections::BTreeMap, fmt, sync::Arc};

use fleet_wire::{Wire, text_value, with};

pub use crate::ids::ResourceName;
use crate::{
    Time,
    ids::{BuildId, EnvironmentKey, FrontendId, NodeId, VolumeId},
    manifest::Compute,
    process::{
        frontend::{Observed, Phase},
        health::{Failure, back_off},
    },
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
    #[wire(20, with = with::omit_default)]
    pub replication: replication::Replication,
    #[wire(21, with = with::omit_default)]
    pub archives: archive::Archives,
    /// Its processes admit no clients, because a major upgrade copies the data.
    #[wire(22)]
    pub is_sealed: bool,
    /// The log index at which `password` replaced another one, or 0. A server sets the password at its
    /// first start with each value. Other starts leave it, because the user may have changed it for a reason.
    #[wire(23)]
    pub rotation: u64,
    /// The leader must generate another password.
    #[wire(24)]
    pub is_rotating: bool,
    #[wire(25, with = with::omit_default)]
    pub damage: Damage,
}

/// What administrative SQL has done to a server that still runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Damage {
    /// It refuses the credentials that its services get.
    #[wire(1)]
    pub refuses_login: bool,
    /// It did not start with the last changes of `ALTER SYSTEM`, and runs without them.
    #[wire(2)]
    pub lacks_settings: bool,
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
    /// `options.durable` of PostgreSQL, or the effect of the cluster's protection.
    #[wire(11)]
    pub durable: bool,
    /// `options.cache`.
    #[wire(12)]
    pub cache: bool,
    /// The type `valkey` is the engine, and not a custom type of that name.
    #[wire(13)]
    pub is_valkey: bool,
    /// The version of the server, if the configuration of its image has it.
    #[wire(14)]
    pub image_version: Option<String>,
    /// Whether the C library of its image is musl, if the configuration shows that.
    #[wire(15)]
    pub uses_musl: Option<bool>,
    #[wire(30)]
    pub former_service: Option<Box<conversion::FormerService>>,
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
    /// The definition that it runs, if its durable resource has another one by now.
    #[wire(6)]
    pub outdated: Option<Box<Definition>>,
}

/// The generated password of a resource. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(Arc<str>);

text_value!(Password, |password| password.0, |text| Some(Self(
    text.into()
)));

impl Password {
    /// Reads it from the [variables](engine::Engine::variables) of a server.
    #[must_use]
    pub fn of_server(variables: &BTreeMap<String, String>) -> Option<Self> {
        Some(Self(variables.get("FLEET_PASSWORD")?.as_str().into()))
    }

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

impl From<&str> for Password {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

impl ResourceKey {
    pub(crate) fn new(environment: &EnvironmentKey, name: ResourceName) -> Self {
        let environment = environment.clone();
        Self { environment, name }
    }
}

impl Resource {
    pub(crate) fn needs_password(&self) -> bool {
        self.password.0.is_empty()
    }

    /// Whether its server asks for a password that fleet sets.
    pub(crate) fn has_password(&self) -> bool {
        let engine = self.definition.engine();
        !self.definition.no_password && engine.is_some_and(|it| it != engine::Engine::Memcached)
    }

    /// Returns the password that its server asks for, which is empty if it asks for none.
    #[must_use]
    pub fn required_password(&self) -> &str {
        match self.definition.no_password {
            true => "",
            false => self.password.as_str(),
        }
    }

    /// Returns the [healthy process](Instance::healthy_process) of the primary, if clients can use it.
    #[must_use]
    pub fn healthy_process(&self) -> Option<&Process> {
        self.primary
            .healthy_process()
            .filter(|_| self.replication.mode.serves())
    }

    /// The name of its processes in place of a service name, in `ps` and in the logs. It is also
    /// its host name in containers.
    #[must_use]
    pub fn service_name(&self) -> String {
        self.key.name.host()
    }

    /// The name of one of its processes in `ps`, `exec` and `proxy`.
    #[must_use]
    pub fn name_of(&self, process: &Process) -> String {
        format!("{}-{}", self.service_name(), process.id)
    }

    /// The name of the primary's process.
    #[must_use]
    pub fn process_name(&self) -> Option<String> {
        Some(self.name_of(self.primary.process.as_ref()?))
    }
}

impl Instance {
    /// Returns its process if that passes its readiness check and is not being stopped.
    #[must_use]
    pub fn healthy_process(&self) -> Option<&Process> {
        self.process
            .as_ref()
            .filter(|p| p.stop_reason.is_none() && p.observed.phase == Phase::Healthy)
    }

    /// Whether its process keeps running with an earlier definition.
    pub(crate) fn is_outdated(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|it| it.outdated.is_some() && it.stop_reason.is_none())
    }

    /// Returns the end of the backoff after its last failure.
    pub(crate) fn backs_off_until(&self) -> Option<Time> {
        let failure = self.last_failure.as_ref().filter(|_| self.failures > 0)?;
        Some(failure.at.plus(back_off(self.failures)))
    }

    /// Stops the process, if there is one. The planner then starts a new one, with the count of
    /// failures reset.
    pub(crate) fn stop(&mut self, reason: &str) {
        if let Some(process) = &mut self.process {
            process.stop_reason.get_or_insert_with(|| reason.to_owned());
        }
        self.failures = 0;
    }
}
