//! What the leader assigns to a worker, and what the worker reports back.
//!
//! These types are sent on the stream between the two (`fleet/internal/worker.proto`) and are
//! stored in the worker's state file. They are derived from the replicated state but are not part
//! of it.

mod build;
mod check;
mod mount;
mod network;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use fleet_wire::{Wire, with};

pub use self::build::{BuildCommand, BuildOrder, ImageInput, ImageOrder, RegistryAccess};
pub use self::check::{CheckKind, HealthCheck, HomePage, RepeatedCheck};
pub use self::mount::{Mount, MountSource, PRIVILEGED_CAPABILITY, VOLUMES_CAPABILITY};
pub use self::network::{
    Destination, FixedPort, Link, LocalVariable, MAX_DESTINATIONS, ProcessVariables, Target,
    neighbors,
};
use crate::{
    Cause, Time,
    ids::{Digest, FrontendId},
    manifest::{Compute, Run, SecurityContext},
    port::{NodePorts, TransportPort},
    process::frontend::{Exit, ListeningPorts, Phase},
    process::job::Terminal,
    process::rank::Priority,
};

/// Everything that a worker needs to run one frontend, job or resource.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Assignment {
    #[wire(1)]
    pub id: FrontendId,
    #[wire(2)]
    pub app: String,
    #[wire(3)]
    pub environment: String,
    /// Separates its logs from those of a deleted environment with the same name.
    #[wire(1020)]
    pub environment_created_unix_ms: u64,
    /// The name under which its logs are stored. If empty, the name of the service is used.
    #[wire(1021)]
    pub log_group: String,
    #[wire(4)]
    pub release_id: String,
    #[wire(5)]
    pub release_name: String,
    #[wire(17)]
    pub build_id: String,
    #[wire(18)]
    pub build_description: String,
    #[wire(6)]
    pub service: String,
    /// Its slot in the service.
    #[wire(7)]
    pub slot: u32,
    /// Increases with every frontend that is placed in the slot.
    #[wire(8)]
    pub incarnation: u32,
    #[wire(9)]
    pub desired: Desired,
    /// `None` unless it is a job.
    #[wire(1080)]
    pub job: Option<AssignedJob>,
    #[wire(10)]
    pub artefact: Artefact,
    /// `None` only with an image, whose CMD then applies.
    #[wire(11)]
    pub command: Option<Run>,
    /// `None` for a plain process, which runs from the artefact.
    #[wire(25)]
    pub image: Option<AssignedImage>,
    /// The image for `init_step`. `None`: the same image as the main process, if it has one.
    #[wire(26)]
    pub init_image: Option<AssignedImage>,
    /// The working directory of a plain process, relative to the artefact.
    #[wire(28)]
    pub directory: String,
    /// A container gets an init process as PID 1.
    #[wire(29)]
    pub init: bool,
    #[wire(30, with = with::or_default)]
    pub security: SecurityContext,
    #[wire(2150)]
    pub mounts: Vec<Mount>,
    /// The container has all capabilities and devices of the node, and no user namespace.
    #[wire(2151)]
    pub privileged: bool,
    /// The number of GPUs that the container gets for itself.
    #[wire(2152)]
    pub gpus: u32,
    /// The main port, as the manifest declares it.
    #[wire(27, with = with::zero_is_none)]
    pub manifest_port: Option<u16>,
    /// The port of the node through which `manifest_port` is reached. `None`: any free port.
    #[wire(2200)]
    pub fixed_port: Option<FixedPort>,
    /// The ports besides `manifest_port` that are reachable through a port of the node.
    #[wire(2201)]
    pub ports: BTreeSet<TransportPort>,
    /// The services and resources that it may connect to. Unlike the rest of an assignment, they
    /// may change while the frontend runs.
    #[wire(3300)]
    pub destinations: Vec<Destination>,
    /// For a process in the node's network: the variables that lead to one of `destinations`.
    #[wire(3301)]
    pub local_variables: BTreeMap<String, LocalVariable>,
    /// Further host names under which a container reaches itself.
    #[wire(3302)]
    pub aliases: Vec<String>,
    /// No other machine connects to its ports, and it connects to other nodes only with TLS.
    #[wire(3303)]
    pub private: bool,
    /// The environment variables of the release. The worker adds its own, such as `PORT`.
    #[wire(12)]
    pub variables: BTreeMap<String, String>,
    /// The process listens on a port, which the worker passes in `PORT`.
    #[wire(13)]
    pub wants_port: bool,
    #[wire(14, with = with::or_default)]
    pub health: HealthCheck,
    /// The `Host` of HTTP and gRPC checks. Empty: the frontend's address.
    #[wire(1700)]
    pub check_host: String,
    /// The time between SIGTERM and SIGKILL.
    #[wire(15)]
    pub termination_grace: Duration,
    /// How long a requested stop first waits for the connections of other services to end.
    #[wire(5100)]
    pub drain: Duration,
    /// If longer, replaces `termination_grace` in a requested stop. It can be withdrawn during that.
    #[wire(5101)]
    pub long_grace: Duration,
    #[wire(16, with = with::or_default)]
    pub limits: Limits,
    /// Runs to completion before the command starts.
    #[wire(19)]
    pub init_step: Option<Run>,
    /// Runs as soon as the command has started.
    #[wire(20)]
    pub post_start: Option<Run>,
    /// Runs before SIGTERM, within the grace period.
    #[wire(21)]
    pub pre_stop: Option<Run>,
    /// A frontend that fails this check is stopped.
    #[wire(22)]
    pub liveness: Option<RepeatedCheck>,
    /// All other checks wait until this one has passed.
    #[wire(23)]
    pub startup: Option<RepeatedCheck>,
    /// The service runs one frontend per node. The frontend uses the node's network.
    #[wire(24)]
    pub agent: bool,
    /// At most one instance may exist, so the worker stops it when the leader no longer confirms
    /// the node's heartbeats.
    #[wire(80)]
    pub singleton: bool,
    /// It writes to the source of a mirror, and runs under the same lease. This can change while it runs.
    #[wire(5500)]
    pub is_fenced: bool,
    /// The command is final, and the program gets no variables besides `variables`.
    #[wire(3600)]
    pub exact: bool,
    /// Empty for the default, `SERVICE-ID`.
    #[wire(3601)]
    pub hostname: String,
    /// Addresses for `/etc/hosts`, by name.
    #[wire(3602)]
    pub extra_hosts: BTreeMap<String, String>,
    /// The node refuses to start it beside another frontend of its service and environment.
    #[wire(3603)]
    pub stateful: bool,
    /// The name of a renamed app. `app` stays, because the node keeps logs and user ids by it.
    #[wire(3604)]
    pub renamed_app: Option<String>,
    /// `None` unless it is a server of a durable database.
    #[wire(3700)]
    pub duty: Option<super::replication::Duty>,
    /// The autoscaler does not read its usage, so the worker can measure that less often.
    #[wire(3900)]
    pub has_fixed_count: bool,
}

impl Assignment {
    /// Whether it may run only while the leader confirms the node's heartbeats.
    #[must_use]
    pub fn needs_lease(&self) -> bool {
        self.singleton || self.is_fenced
    }

    /// Returns an assignment to run `artefact`, with all other fields empty.
    #[must_use]
    pub fn new(id: FrontendId, artefact: Artefact) -> Self {
        Self {
            id,
            app: String::new(),
            environment: String::new(),
            environment_created_unix_ms: 0,
            log_group: String::new(),
            release_id: String::new(),
            release_name: String::new(),
            build_id: String::new(),
            build_description: String::new(),
            service: String::new(),
            slot: 0,
            incarnation: 0,
            desired: Desired::Run,
            job: None,
            artefact,
            command: None,
            image: None,
            init_image: None,
            directory: String::new(),
            init: false,
            security: SecurityContext::default(),
            mounts: Vec::new(),
            privileged: false,
            gpus: 0,
            manifest_port: None,
            fixed_port: None,
            ports: BTreeSet::new(),
            destinations: Vec::new(),
            local_variables: BTreeMap::new(),
            aliases: Vec::new(),
            private: false,
            variables: BTreeMap::new(),
            wants_port: false,
            health: HealthCheck::default(),
            check_host: String::new(),
            termination_grace: Duration::ZERO,
            drain: Duration::ZERO,
            long_grace: Duration::ZERO,
            limits: Limits::default(),
            init_step: None,
            post_start: None,
            pre_stop: None,
            liveness: None,
            startup: None,
            agent: false,
            singleton: false,
            exact: false,
            renamed_app: None,
            hostname: String::new(),
            extra_hosts: BTreeMap::new(),
            stateful: false,
            duty: None,
            has_fixed_count: false,
            is_fenced: false,
        }
    }

    /// Returns the layers of both images.
    pub fn layers(&self) -> impl Iterator<Item = &Artefact> {
        let images = self.image.iter().chain(&self.init_image);
        images.flat_map(|image| &image.layers)
    }

    /// Returns the port on which a container listens in its own network namespace.
    #[must_use]
    pub fn container_port(&self) -> Option<u16> {
        self.manifest_port.filter(|_| self.has_own_network())
    }

    #[must_use]
    pub fn has_own_network(&self) -> bool {
        self.image.is_some() && !self.agent
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Wire)]
pub enum Desired {
    #[wire(1)]
    Run,
    #[wire(2)]
    Stop,
}

/// The settings that only jobs have. A job starts at most once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct AssignedJob {
    /// Whether the leader has committed that the job starts on this node. Until then the leader
    /// can move the job to another node.
    #[wire(1)]
    pub may_start: bool,
    /// A client is waiting for the output.
    #[wire(2)]
    pub attached: bool,
    /// `None` if the job uses pipes instead of a terminal.
    #[wire(3)]
    pub terminal: Option<Terminal>,
    /// `${NAME}` in the words of the command is not replaced.
    #[wire(4)]
    pub literal: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct AssignedImage {
    /// The OCI configuration as JSON. It defines the order of the layers.
    #[wire(1)]
    pub config: Arc<str>,
    #[wire(2)]
    pub layers: Vec<Artefact>,
}

/// A blob and where to download it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Artefact {
    #[wire(1)]
    pub digest: Digest,
    #[wire(2)]
    pub size_bytes: u64,
    /// The API addresses of the control nodes to try, in order.
    #[wire(3)]
    pub replicas: Vec<String>,
    /// The modification time of the unpacked files, unless the archive has times of its own.
    #[wire(4)]
    pub modified: Option<Time>,
}

/// The limits of a process tree. Memory and CPU are unlimited if they are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Wire)]
pub struct Limits {
    #[wire(1, with = with::zero_is_none)]
    pub memory_bytes: Option<u64>,
    #[wire(2, with = with::zero_is_none)]
    pub cpu_millicores: Option<u32>,
    /// Processes and threads. The worker applies a default.
    #[wire(3, with = with::zero_is_none)]
    pub pids: Option<u32>,
    /// RLIMIT_NOFILE of each process. The worker sets it.
    #[wire(4, with = with::zero_is_none)]
    pub open_files: Option<u32>,
    /// The share of contended CPU time, from 1 to 10,000. `None` is [`Self::CPU_WEIGHT`].
    #[wire(5, with = with::zero_is_none)]
    pub cpu_weight: Option<u32>,
    /// `oom_score_adj` of each process.
    #[wire(6, with = with::omit_default)]
    pub oom_score: u16,
}

impl Limits {
    /// The kernel's default weight.
    pub const CPU_WEIGHT: u32 = super::rank::USUAL_CPU_WEIGHT;

    #[must_use]
    pub fn priority(&self) -> Priority {
        Priority {
            oom_score: self.oom_score,
            cpu_weight: self.cpu_weight.unwrap_or(Self::CPU_WEIGHT),
        }
    }

    #[must_use]
    pub fn with_priority(self, it: Priority) -> Self {
        Self {
            oom_score: it.oom_score,
            cpu_weight: Some(it.cpu_weight),
            ..self
        }
    }
}

impl From<Compute> for Limits {
    fn from(resources: Compute) -> Self {
        Self {
            memory_bytes: resources.memory_bytes,
            cpu_millicores: resources.cpu_millicores,
            ..Self::default()
        }
    }
}

/// The state of a frontend or job, as its worker reports it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct FrontendStatus {
    #[wire(1)]
    pub id: FrontendId,
    #[wire(2)]
    pub incarnation: u32,
    /// Never [`Phase::Lost`], which only the leader sets.
    #[wire(3)]
    pub phase: Phase,
    /// `host:port`, or empty if the frontend has no port.
    #[wire(4)]
    pub address: String,
    /// The `host:port` address on the node for each of [`Assignment::ports`].
    #[wire(2200)]
    pub ports: NodePorts,
    #[wire(5, with = with::zero_is_none)]
    pub pid: Option<u32>,
    /// When the phase began, by the node's clock.
    #[wire(6)]
    pub since_unix_ms: u64,
    /// How the process ended. The output in it has at most 20 lines and 8 KiB.
    #[wire(7)]
    pub exit: Option<Exit>,
    /// Why the frontend is in this phase. May be empty.
    #[wire(8)]
    pub reason: Cause,
    /// The Raft log index of the leader's last message that mentioned the frontend.
    #[wire(9)]
    pub based_on_index: u64,
    #[wire(10)]
    pub listens: Option<ListeningPorts>,
    /// The HTTP status of `/`.
    #[wire(11)]
    pub home_status: Option<u16>,
}

impl FrontendStatus {
    /// Returns a status with all other fields empty.
    #[must_use]
    pub fn new(id: FrontendId, phase: Phase) -> Self {
        Self {
            id,
            incarnation: 0,
            phase,
            address: String::new(),
            ports: NodePorts::new(),
            pid: None,
            since_unix_ms: 0,
            exit: None,
            reason: Cause::default(),
            based_on_index: 0,
            listens: None,
            home_status: None,
        }
    }
}
