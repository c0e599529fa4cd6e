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
pub use anew::{Recovered, Restored, SKIPPED};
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
pub use trust::{Change as TrustChange, NewAuthority, NewToken, Presented};
pub use variables::{LONGEST_VALUE, MOST_VARIABLES, SYSTEM};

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
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    // Cluster and nodes.
    InitCluster {
        id: String,
        name: String,
        domain: String,
    },
    /// The first command of a log that begins with a backup.
    RestoreCluster(Restored),
    /// The first command of a log that goes on with one control node of many.
    RecoverCluster(Recovered),
    RaiseFormatLevel {
        level: FormatLevel,
        /// The control nodes that confirmed that they support it.
        confirmed: BTreeSet<NodeId>,
    },
    /// `None`: no backups by schedule.
    SetBackupSchedule {
        schedule: Option<Schedule>,
    },
    /// From the leader: what became of the backup that was due.
    RecordBackup {
        node: NodeId,
        at: Time,
        result: BackupResult,
    },
    RegisterNode(Registration),
    ChangeNode {
        node: NodeId,
        change: NodeChange,
    },
    /// From the planner: a lease ran out, or a worker was heard again.
    MarkNode {
        node: NodeId,
        from: Lease,
        to: Lease,
        /// Revision of the node this was planned for.
        assumed: u64,
    },
    /// From a worker's hello.
    RecordFacts {
        node: NodeId,
        facts: Facts,
    },
    /// Authorities, join tokens, certificates. Boxed: most commands are much smaller.
    Trust(Box<TrustChange>),
    /// Certificates that clients of the ingress see, and who has which. Boxed likewise.
    Certificate(Box<CertificateChange>),
    /// Whitelists, who has which, and limits of requests. Boxed likewise.
    Access(Box<AccessChange>),
    Key(KeyChange),
    SetRegistry(RegistryChange),
    RemoveRegistry {
        server: String,
    },
    Logs(Box<LogChange>),

    // Apps, builds.
    CreateApp {
        name: String,
    },
    DeleteApp {
        app: AppName,
    },
    SetLocked {
        app: AppName,
        on: bool,
    },
    SetDefaultEnvironment {
        app: AppName,
        environment: EnvironmentName,
    },
    CreateBuild(NewBuild),
    Git(AppName, Box<GitChange>),
    /// A control node verified its copy.
    RecordCopy {
        digest: Digest,
        node: NodeId,
    },
    DestroyBuild {
        app: AppName,
        reference: String,
    },
    /// From the planner: a worker shall run the step of a build.
    AssignBuild {
        build: BuildId,
        assumed: u64,
        node: NodeId,
    },
    /// From the planner: the step of a build will not end any more.
    FailBuild {
        build: BuildId,
        assumed: u64,
        reason: String,
    },
    /// From a worker: the step of a build has ended.
    ReportBuild(BuildReport),

    // Environments.
    CreateEnvironment {
        app: AppName,
        name: String,
        wishes: EnvironmentOptions,
    },
    DestroyEnvironment {
        environment: EnvironmentKey,
    },
    SetLimits {
        environment: EnvironmentKey,
        limits: Limits,
    },
    /// How counts follow the load.
    SetAutoscaling {
        environment: EnvironmentKey,
        change: AutoscalingChange,
    },
    SetDesired {
        environment: EnvironmentKey,
        reference: Option<String>,
        count: u32,
    },
    SetProtected {
        environment: EnvironmentKey,
        on: bool,
    },
    SetRecycling {
        environment: EnvironmentKey,
        on: bool,
    },
    SetMaintenance {
        environment: EnvironmentKey,
        on: bool,
    },
    SetGuard {
        environment: EnvironmentKey,
        guard: Millis,
    },
    SetVariables {
        environment: EnvironmentKey,
        change: VariableChange,
    },
    /// Whose values are shown on a terminal; nothing else changes.
    SetMasked {
        environment: EnvironmentKey,
        set: BTreeSet<Arc<str>>,
        unset: BTreeSet<Arc<str>>,
    },
    /// Counts and sizes of a service, by hand.
    Scale(Scale),
    RecordSession(NewSession),
    /// Replaces every frontend of the active release, or of one service of it.
    Restart {
        environment: EnvironmentKey,
        service: Option<String>,
    },
    Timer(TimerCommand),

    // Releases in environments.
    Load {
        environment: EnvironmentKey,
        reference: String,
    },
    Activate {
        environment: EnvironmentKey,
        reference: String,
        now: bool,
    },
    Deactivate {
        environment: EnvironmentKey,
    },
    Unload {
        environment: EnvironmentKey,
        reference: String,
    },

    /// Rolls the frontends of the active release over to those of another.
    Promote {
        environment: EnvironmentKey,
        /// `None`: the active release with the pending changes.
        reference: Option<String>,
        /// The active release too: its frontends are replaced.
        force: bool,
    },
    /// Promotes a copy of an earlier release.
    Rollback {
        environment: EnvironmentKey,
        /// `None`: the last one that was active and healthy.
        reference: Option<String>,
    },
    /// A release with the build of one and the variables of another.
    CreateFrom {
        environment: EnvironmentKey,
        build_from: String,
        variables_from: String,
    },
    CancelRollout {
        environment: EnvironmentKey,
    },

    Job(Box<JobCommand>),

    // From the planner; each item carries the revision it assumed.
    Place(Vec<Placement>),
    Step(Vec<Step>),
    SettleLoaded {
        loaded: LoadedKey,
        assumed: u64,
        verdict: Verdict,
    },
    AdvanceRollout {
        environment: EnvironmentKey,
        rollout: RolloutId,
        assumed: u64,
        step: Advance,
    },
    RemoveEnvironment {
        environment: EnvironmentKey,
        assumed: u64,
    },
    /// A frontend shall be replaced where it spreads better.
    Move {
        frontend: FrontendId,
        assumed: u64,
    },
    /// Steps cluster time. Running timeouts keep their remaining time.
    SetClock {
        to: Time,
    },
    /// How many frontends may move a minute only to spread better.
    SetMoves {
        per_minute: u32,
    },
    /// Nodes came or went: an agent service has as many frontends as nodes to run on.
    Recount {
        loaded: LoadedKey,
        assumed: u64,
        service: ServiceName,
        count: u32,
    },
    /// The load asks for other counts, or the reason why they stay is another.
    Rescale(Vec<Rescale>),

    // From workers.
    Observe {
        node: NodeId,
        reports: Vec<Report>,
    },
}

/// A node that asks to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub name: String,
    pub address: String,
    pub roles: BTreeSet<Role>,
    pub labels: BTreeMap<String, String>,
    pub architecture: String,
    /// Only for the node that makes the cluster, which needs its id before there is a log.
    pub id: Option<NodeId>,
}

/// An uploaded and inspected artefact that becomes a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewBuild {
    pub app: AppName,
    pub name: String,
    pub message: String,
    pub digest: Digest,
    pub size: u64,
    pub manifest: Arc<Manifest>,
    /// The control node that took the upload.
    pub holder: NodeId,
    /// Makes a release of it there, with the variables that are newest there.
    pub environment: Option<EnvironmentName>,
    /// What the release says of itself; else `build`, the name and the message.
    pub description: Option<String>,
    pub images: Vec<BuildImage>,
    /// Digest and size of the uploaded layers on `holder`. Other builds provide the rest.
    pub layers: Vec<(Digest, u64)>,
}

/// A change of an environment's variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VariableChange {
    pub set: BTreeMap<Arc<str>, Arc<str>>,
    pub unset: BTreeSet<Arc<str>>,
    /// Begins with no variables at all instead of those there are.
    pub replace: bool,
    /// The release to begin with; else the active one with the pending changes.
    pub base: Option<String>,
}

/// What became of a loaded release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// LOADING ended well.
    Running,
    /// LOADING ended badly.
    Failed { reason: String },
    /// UNLOADING ended: forget it.
    Gone,
}

/// A step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Advance {
    /// Warm enough: move the pointer.
    Switch,
    /// Every live ingress confirmed the generation.
    Confirmed,
    /// The last requests ended.
    Drained,
    Fail {
        reason: String,
    },
    /// Of a promotion: the next frontends, as the committed state allows.
    Roll,
    /// Every frontend is of the incoming release.
    Settle,
    /// The time of watching is over.
    Guarded,
    Revert {
        reason: String,
    },
    /// The outgoing release is back.
    Reverted,
}

/// The actor of what the cluster does by itself.
#[must_use]
pub fn itself() -> Arc<str> {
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
