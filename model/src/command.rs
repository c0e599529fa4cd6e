//! Commands: the only way to change the state. One file per command family under `command/`.
//!
//! [`State::apply`] is total: every command is applied or rejected with a code and a sentence, it
//! never panics, and it decides alone. The API may refuse early; what counts is decided here.

mod access;
mod acme;
mod anew;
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
pub use anew::{RECOVERY_ID_GAP, Recovered, Restored};
pub use backup::BackupResult;
pub use certificate::{Change as CertificateChange, NewCertificate};
pub use environment::EnvironmentOptions;
pub use frontend::{Action, Placement, Report, Step};
pub use git::GitChange;
pub use job::JobCommand;
pub use logs::LogChange;
pub use node::NodeChange;
pub use outcome::{Class, Code, Detail, Outcome, Rejection};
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

/// A committed command with what the log knows of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: u64,
    /// Stamped by the leader that proposed it.
    pub time: Time,
    /// `None` for the cluster's own commands, which carry what they assumed instead.
    pub request: Option<RequestId>,
    /// Who asked; `fleet` for the cluster itself.
    pub actor: Arc<str>,
    pub command: Command,
}

/// Everything that can be asked of the state.
///
/// References (`reference`) are as typed, and resolved here against the committed state, so that
/// two nodes can never understand the same command differently.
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
    /// The first command of a log that begins with a backup.
    #[wire(200)]
    RestoreCluster(Restored),
    /// The first command of a log that goes on with one control node of many.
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
    /// `None`: no backups by schedule.
    #[wire(202)]
    SetBackupSchedule {
        #[wire(1)]
        schedule: Option<Schedule>,
    },
    /// From the leader: what became of the backup that was due.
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
    /// From the planner: a lease ran out, or a worker was heard again.
    #[wire(14)]
    MarkNode {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        from: Lease,
        #[wire(3)]
        to: Lease,
        /// Revision of the node this was planned for.
        #[wire(80)]
        assumed: u64,
    },
    /// From a worker's hello.
    #[wire(15)]
    RecordFacts {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        facts: Facts,
    },
    /// Authorities, join tokens, certificates. Boxed: most commands are much smaller.
    #[wire(140)]
    Trust(Box<TrustChange>),
    /// Certificates that clients of the ingress see, and who has which. Boxed likewise.
    #[wire(400)]
    Certificate(Box<CertificateChange>),
    /// Whitelists, who has which, and limits of requests. Boxed likewise.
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
    /// From the planner: a worker shall run the step of a build.
    #[wire(27)]
    AssignBuild {
        #[wire(1)]
        build: BuildId,
        #[wire(2)]
        assumed: u64,
        #[wire(3)]
        node: NodeId,
    },
    /// From the planner: the step of a build will not end any more.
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
    /// How counts follow the load.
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
    /// Whose values are shown on a terminal; nothing else changes.
    #[wire(39)]
    SetMasked {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        set: BTreeSet<Arc<str>>,
        #[wire(3)]
        unset: BTreeSet<Arc<str>>,
    },
    /// Counts and sizes of a service, by hand.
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

    /// Rolls the frontends of the active release over to those of another.
    #[wire(44)]
    Promote {
        #[wire(1)]
        environment: EnvironmentKey,
        /// `None`: the active release with the pending changes.
        #[wire(2)]
        reference: Option<String>,
        /// The active release too: its frontends are replaced.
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
    /// A release with the build of one and the variables of another.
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
    /// A frontend shall be replaced where it spreads better.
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
    /// How many frontends may move a minute only to spread better.
    #[wire(162)]
    SetRebalanceRate {
        #[wire(1)]
        per_minute: u32,
    },
    /// Nodes came or went: an agent service has as many frontends as nodes to run on.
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
    /// The load asks for other counts, or the reason why they stay is another.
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

/// A node that asks to join.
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
    /// Only for the node that makes the cluster, which needs its id before there is a log.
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
    /// The control node that took the upload.
    #[wire(7)]
    pub replica: NodeId,
    /// Makes a release of it there, with the variables that are newest there.
    #[wire(8)]
    pub environment: Option<EnvironmentName>,
    /// What the release says of itself; else `build`, the name and the message.
    #[wire(9)]
    pub description: Option<String>,
    #[wire(10)]
    pub images: Vec<BuildImage>,
    /// Digest and size of the uploaded layers on `holder`. Other builds provide the rest.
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
    /// Begins with no variables at all instead of those there are.
    #[wire(4)]
    pub replace: bool,
    /// The release to begin with; else the active one with the pending changes.
    #[wire(5)]
    pub base: Option<String>,
}

/// What became of a loaded release.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum LoadResult {
    /// LOADING ended well.
    #[wire(3)]
    Running,
    /// LOADING ended badly.
    #[wire(4)]
    Failed { reason: String },
    /// UNLOADING ended: forget it.
    #[wire(5)]
    Gone,
}

/// A step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub enum Advance {
    /// Warm enough: move the pointer.
    #[wire(4)]
    Switch,
    /// Every live ingress confirmed the generation.
    #[wire(5)]
    Confirmed,
    /// The last requests ended.
    #[wire(6)]
    Drained,
    #[wire(7)]
    Fail { reason: String },
    /// Of a promotion: the next frontends, as the committed state allows.
    #[wire(8)]
    Roll,
    /// Every frontend is of the incoming release.
    #[wire(9)]
    Settle,
    /// The time of watching is over.
    #[wire(10)]
    Guarded,
    #[wire(11)]
    Revert { reason: String },
    /// The outgoing release is back.
    #[wire(12)]
    Reverted,
}

/// The actor of what the cluster does by itself.
#[must_use]
pub fn system_actor() -> Arc<str> {
    "fleet".into()
}

/// Which builds an app has, newest first.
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
