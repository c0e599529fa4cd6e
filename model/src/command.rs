//! Commands: the only way to change the state. `command/` has one file per command family.
//!
//! [`State::apply`] is total: it applies every command or rejects it with a code and a message, and
//! it never panics. The API may reject a request earlier, but only the checks here are
//! authoritative.

mod access;
mod acme;
mod app;
mod apply;
mod backup;
mod base;
mod build;
mod certificate;
mod clock;
mod cluster;
mod domain;
mod environment;
mod frontend;
mod git;
mod history;
mod job;
mod load;
mod logs;
mod node;
mod outcome;
mod promotion;
mod recovery;
mod registry;
mod release;
mod rollout;
mod scale;
mod scaling;
mod session;
mod settings;
mod source;
mod ssh;
mod timer;
mod trust;
mod variables;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub use access::{Change as AccessChange, LimitChange};
pub use acme::{Change as AcmeChange, Failed as AcmeFailed, NewManaged, NewPlaced as PlacedOrder};
pub use backup::BackupResult;
pub use certificate::{Change as CertificateChange, NewCertificate};
pub use environment::EnvironmentOptions;
pub use frontend::{Action, Placement, Report, Step};
pub use git::GitChange;
pub use job::JobCommand;
pub use logs::LogChange;
pub use node::NodeChange;
pub use outcome::{Class, Code, Detail, Outcome, Rejection};
pub use recovery::{RECOVERY_ID_GAP, Recovered, Restored};
pub use registry::RegistryChange;
pub use release::KEPT_RELEASES;
pub use scale::Scale;
pub use scaling::{AutoscalingChange, Rescale, TargetsChange};
pub use session::NewSession;
pub use source::{BuildReport, Built};
pub use ssh::KeyChange;
pub use timer::TimerCommand;
pub use trust::{Change as TrustChange, NewAuthority, NewToken, PresentedToken};
pub use variables::{MAX_VALUE_BYTES, MAX_VARIABLES, SYSTEM_VARIABLES};

use fleet_wire::Wire;

use crate::{
    State, Time,
    backup::Schedule,
    environment::Limits,
    format::FormatLevel,
    ids::{
        AppName, BuildId, Digest, EnvironmentKey, EnvironmentName, FrontendId, LoadedKey, NodeId,
        RequestId, RolloutId, ServiceName,
    },
    image::BuildImage,
    manifest::Manifest,
    node::{Facts, Lease, Role},
    time::Millis,
};

/// A committed command with its log metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: u64,
    /// Stamped by the leader that proposed it.
    pub time: Time,
    /// `None` for system commands, which carry the revision that they assume instead.
    pub request: Option<RequestId>,
    /// The user; `fleet` for system commands.
    pub actor: Arc<str>,
    pub command: Command,
}

/// A change of the state.
///
/// A `reference` is the text that the user typed. It is resolved against the committed state, so
/// all nodes resolve it in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Command {
    // Cluster and nodes.
    #[wire(10)]
    InitCluster {
        #[wire(1)]
        id: String,
        #[wire(2)]
        name: String,
        #[wire(3)]
        domain: String,
    },
    /// The first command of a log that is restored from a backup.
    #[wire(200)]
    RestoreCluster(Restored),
    /// The first command of a log that is recovered from a single control node.
    #[wire(201)]
    RecoverCluster(Recovered),
    #[wire(700)]
    RaiseFormatLevel {
        #[wire(1)]
        level: FormatLevel,
        /// The control nodes that confirmed that they support it.
        #[wire(2)]
        confirmed: BTreeSet<NodeId>,
    },
    /// `None` disables scheduled backups.
    #[wire(202)]
    SetBackupSchedule {
        #[wire(1)]
        schedule: Option<Schedule>,
    },
    /// From the leader: the result of a scheduled backup.
    #[wire(203)]
    RecordBackup {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        at: Time,
        #[wire(flatten)]
        result: BackupResult,
    },
    #[wire(11)]
    RegisterNode(Registration),
    #[wire(160)]
    ChangeNode {
        #[wire(1)]
        node: NodeId,
        #[wire(flatten)]
        change: NodeChange,
    },
    /// From the planner: a lease expired, or a worker reconnected.
    #[wire(14)]
    MarkNode {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        from: Lease,
        #[wire(3)]
        to: Lease,
        /// The node revision that the plan assumed.
        #[wire(80)]
        assumed: u64,
    },
    /// From a worker, when it connects.
    #[wire(15)]
    RecordFacts {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        facts: Facts,
    },
    /// Authorities, join tokens and node certificates. Large commands are boxed.
    #[wire(140)]
    Trust(Box<TrustChange>),
    /// The TLS certificates of the ingress.
    #[wire(400)]
    Certificate(Box<CertificateChange>),
    /// Whitelists and request limits.
    #[wire(500)]
    Access(Box<AccessChange>),
    #[wire(1120)]
    Key(KeyChange),
    #[wire(600)]
    SetRegistry(RegistryChange),
    #[wire(601)]
    RemoveRegistry { server: String },
    #[wire(1000)]
    Logs(Box<LogChange>),

    // Apps, builds.
    #[wire(20)]
    CreateApp {
        #[wire(1)]
        name: String,
    },
    #[wire(21)]
    DeleteApp {
        #[wire(1)]
        app: AppName,
    },
    #[wire(26)]
    SetLocked {
        #[wire(1)]
        app: AppName,
        #[wire(2)]
        on: bool,
    },
    #[wire(22)]
    SetDefaultEnvironment {
        #[wire(1)]
        environment: EnvironmentKey,
    },
    #[wire(23)]
    CreateBuild(NewBuild),
    #[wire(1140)]
    Git(#[wire(1)] AppName, #[wire(flatten)] Box<GitChange>),
    /// A control node verified its copy.
    #[wire(24)]
    RecordCopy {
        #[wire(1)]
        digest: Digest,
        #[wire(2)]
        node: NodeId,
    },
    #[wire(25)]
    DestroyBuild {
        #[wire(1)]
        app: AppName,
        #[wire(2)]
        reference: String,
    },
    /// From the planner: assigns a build step to a worker.
    #[wire(27)]
    AssignBuild {
        #[wire(1)]
        build: BuildId,
        #[wire(2)]
        assumed: u64,
        #[wire(3)]
        node: NodeId,
    },
    /// From the planner: a build step timed out or lost too many workers.
    #[wire(28)]
    FailBuild {
        #[wire(1)]
        build: BuildId,
        #[wire(2)]
        assumed: u64,
        #[wire(3)]
        reason: String,
    },
    /// From a worker: the step of a build has ended.
    #[wire(29)]
    ReportBuild(BuildReport),

    // Environments.
    #[wire(30)]
    CreateEnvironment {
        #[wire(1)]
        app: AppName,
        #[wire(2)]
        name: String,
        #[wire(flatten)]
        options: EnvironmentOptions,
    },
    #[wire(31)]
    DestroyEnvironment {
        #[wire(1)]
        environment: EnvironmentKey,
    },
    #[wire(32)]
    SetLimits {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        limits: Limits,
    },
    #[wire(300)]
    SetAutoscaling {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(flatten)]
        change: AutoscalingChange,
    },
    #[wire(33)]
    SetDesired {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        reference: Option<String>,
        #[wire(3)]
        count: u32,
    },
    #[wire(34)]
    SetProtected {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        on: bool,
    },
    #[wire(35)]
    SetRecycling {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        on: bool,
    },
    #[wire(36)]
    SetMaintenance {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        on: bool,
    },
    #[wire(38)]
    SetGuard {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        guard: Millis,
    },
    #[wire(37)]
    SetVariables {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(flatten)]
        change: VariableChange,
    },
    /// Selects the variables whose values are hidden on a terminal.
    #[wire(39)]
    SetMasked {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        set: BTreeSet<Arc<str>>,
        #[wire(3)]
        unset: BTreeSet<Arc<str>>,
    },
    /// Sets the count and resources of a service manually.
    #[wire(70)]
    Scale(Scale),
    #[wire(1060)]
    RecordSession(NewSession),
    /// Replaces every frontend of the active release, or of one service of it.
    #[wire(71)]
    Restart {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        service: Option<String>,
    },
    #[wire(1100)]
    Timer(TimerCommand),

    // Releases in environments.
    #[wire(40)]
    Load {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        reference: String,
    },
    #[wire(41)]
    Activate {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        reference: String,
        #[wire(3)]
        now: bool,
    },
    #[wire(42)]
    Deactivate {
        #[wire(1)]
        environment: EnvironmentKey,
    },
    #[wire(43)]
    Unload {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        reference: String,
    },

    /// Replaces the frontends of the active release with those of another in a rolling update.
    #[wire(44)]
    Promote {
        #[wire(1)]
        environment: EnvironmentKey,
        /// `None`: the active release with the pending changes.
        #[wire(2)]
        reference: Option<String>,
        /// If the release is already active, restarts its frontends.
        #[wire(3)]
        force: bool,
    },
    /// Promotes a copy of an earlier release.
    #[wire(45)]
    Rollback {
        #[wire(1)]
        environment: EnvironmentKey,
        /// `None`: the last one that was active and healthy.
        #[wire(2)]
        reference: Option<String>,
    },
    /// Creates a release with the build of one release and the variables of another.
    #[wire(46)]
    CreateFrom {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        build_from: String,
        #[wire(3)]
        variables_from: String,
    },
    #[wire(47)]
    CancelRollout {
        #[wire(1)]
        environment: EnvironmentKey,
    },

    #[wire(1080)]
    Job(Box<JobCommand>),

    // From the planner; each item carries the revision it assumed.
    #[wire(50)]
    Place(#[wire(1)] Vec<Placement>),
    #[wire(51)]
    Step(#[wire(1)] Vec<Step>),
    #[wire(52)]
    SettleLoaded {
        #[wire(1)]
        loaded: LoadedKey,
        #[wire(2)]
        assumed: u64,
        #[wire(flatten)]
        verdict: LoadResult,
    },
    #[wire(53)]
    AdvanceRollout {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        rollout: RolloutId,
        #[wire(3)]
        assumed: u64,
        #[wire(flatten)]
        step: Advance,
    },
    #[wire(54)]
    RemoveEnvironment {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        assumed: u64,
    },
    /// Moves a frontend to rebalance its service.
    #[wire(161)]
    Move {
        #[wire(1)]
        frontend: FrontendId,
        #[wire(2)]
        assumed: u64,
    },
    /// Steps cluster time. Running timeouts keep their remaining time.
    #[wire(710)]
    SetClock {
        #[wire(1)]
        to: Time,
    },
    /// Sets the rate limit of rebalancing.
    #[wire(162)]
    SetRebalanceRate {
        #[wire(1)]
        per_minute: u32,
    },
    /// Sets the count of an agent service to the number of nodes that it can run on.
    #[wire(55)]
    Recount {
        #[wire(1)]
        loaded: LoadedKey,
        #[wire(2)]
        assumed: u64,
        #[wire(3)]
        service: ServiceName,
        #[wire(4)]
        count: u32,
    },
    /// Records autoscaling decisions.
    #[wire(301)]
    Rescale(#[wire(1)] Vec<Rescale>),

    // From workers.
    #[wire(60)]
    Observe {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        reports: Vec<Report>,
    },
}

/// A node that requests to join.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct Registration {
    #[wire(1)]
    pub name: String,
    #[wire(2)]
    pub address: String,
    #[wire(3)]
    pub roles: BTreeSet<Role>,
    #[wire(4)]
    pub labels: BTreeMap<String, String>,
    #[wire(5)]
    pub architecture: String,
    /// Set only by the first node, which needs its id before the log exists.
    #[wire(6)]
    pub id: Option<NodeId>,
}

/// An uploaded and inspected artefact that becomes a build.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct NewBuild {
    #[wire(1)]
    pub app: AppName,
    #[wire(2)]
    pub name: String,
    #[wire(3)]
    pub message: String,
    #[wire(4)]
    pub digest: Digest,
    #[wire(5)]
    pub size: u64,
    #[wire(6)]
    pub manifest: Arc<Manifest>,
    /// The control node that received the upload.
    #[wire(7)]
    pub replica: NodeId,
    /// Creates a release in this environment, with its newest variables.
    #[wire(8)]
    pub environment: Option<EnvironmentName>,
    /// The description of that release. The default is `build NAME MESSAGE`.
    #[wire(9)]
    pub description: Option<String>,
    #[wire(10)]
    pub images: Vec<BuildImage>,
    /// Digest and size of the layers uploaded to `replica`. Other builds provide the rest.
    #[wire(11)]
    pub layers: Vec<(Digest, u64)>,
}

/// A change of an environment's variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Wire)]
pub struct VariableChange {
    #[wire(2)]
    pub set: BTreeMap<Arc<str>, Arc<str>>,
    #[wire(3)]
    pub unset: BTreeSet<Arc<str>>,
    /// Starts from an empty set instead of the existing variables.
    #[wire(4)]
    pub replace: bool,
    /// The release to start from. The default is the active one with the pending changes.
    #[wire(5)]
    pub base: Option<String>,
}

/// The result of loading or unloading a release.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum LoadResult {
    /// Loading succeeded.
    #[wire(3)]
    Running,
    /// Loading failed.
    #[wire(4)]
    Failed { reason: String },
    /// Unloading is complete.
    #[wire(5)]
    Gone,
}

/// A step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Advance {
    /// The incoming release is warm: make it active.
    #[wire(4)]
    Switch,
    /// Every live ingress confirmed the route version.
    #[wire(5)]
    Confirmed,
    /// The last requests to the outgoing release ended.
    #[wire(6)]
    Drained,
    #[wire(7)]
    Fail { reason: String },
    /// Promotion: change the counts as far as the committed state allows.
    #[wire(8)]
    Roll,
    /// Promotion: the incoming release has replaced the outgoing one.
    #[wire(9)]
    Settle,
    /// Promotion: the guard period has ended.
    #[wire(10)]
    Guarded,
    #[wire(11)]
    Revert { reason: String },
    /// Promotion: the outgoing release is restored.
    #[wire(12)]
    Reverted,
}

/// Returns the actor of system commands.
#[must_use]
pub fn system_actor() -> Arc<str> {
    "fleet".into()
}

/// Returns the builds of an app, newest first.
pub(crate) fn builds_newest_first<'a>(
    state: &'a State,
    app: &'a AppName,
) -> Vec<&'a crate::build::Build> {
    let mut builds: Vec<_> = state
        .builds
        .values()
        .filter(|build| build.app == *app)
        .collect();
    builds.sort_by(|a, b| (b.created, b.revision, &b.id).cmp(&(a.created, a.revision, &a.id)));
    builds
}
