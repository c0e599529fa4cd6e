//! All commands, with their numbers in the log.

use std::{collections::BTreeSet, sync::Arc};

use fleet_wire::Wire;

use super::{
    AccessChange, Advance, AutoscalingChange, BackupResult, BuildReport, CertificateChange,
    ClusterRecovery, ClusterRestore, EnvironmentOptions, GitChange, JobCommand, KeptCommand,
    KeyChange, LoadResult, LogChange, NewBuild, NewSession, NodeChange, Placement, Registration,
    RegistryChange, Report, Rescale, ResourceCommand, Scale, Setting, SnapshotCommand,
    SqlScriptChange, Step, TimerCommand, TrustChange, VariableChange, VolumeCommand,
};
use crate::{
    Time,
    app::autoscaling::Limits,
    cluster::node::{Facts, Lease},
    cluster::{backup::Schedule, format::FormatLevel},
    data::resource::ResourceKey,
    ids::{
        AppName, BuildId, Digest, EnvironmentKey, FrontendId, LoadedKey, NodeId, RolloutId,
        ServiceName, VolumeId,
    },
    rules::cloning::NewClone,
    team::audit,
};

/// A change of the state.
///
/// A `reference` is the text that the user typed. It is resolved against the committed state, so
/// all nodes resolve it in the same way. An `expected_revision` is the log index of the object's
/// last change when the command was planned. If the object has changed since, the command is
/// rejected as stale.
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
    RestoreCluster(ClusterRestore),
    /// The first command of a log that is recovered from a single control node.
    #[wire(201)]
    RecoverCluster(ClusterRecovery),
    /// Ends the pause that follows a restore from a bucket.
    #[wire(220)]
    ResumeCluster,
    /// From the planner: takes the next step for the pending data of this lost volume.
    #[wire(221)]
    AdvancePendingData(VolumeId),
    /// The first step of the [migration](super::migration).
    #[wire(700)]
    RaiseFormatLevel {
        #[wire(1)]
        level: FormatLevel,
        /// It must include every control node.
        #[wire(2)]
        confirmed: BTreeSet<NodeId>,
    },
    /// The second step of the migration: all traffic between nodes goes through their gateways.
    #[wire(3300)]
    MakePrivate,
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
    #[wire(2800)]
    Offsite(Box<super::OffsiteCommand>),
    #[wire(11)]
    RegisterNode(Registration),
    #[wire(160)]
    ChangeNode {
        #[wire(1)]
        node: NodeId,
        #[wire(flatten)]
        change: NodeChange,
    },
    /// From the planner: a worker missed its heartbeats or reconnected, so its `Lease` changes.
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
        expected_revision: u64,
    },
    /// From a worker, when it connects: its version, capacity and capabilities.
    #[wire(15)]
    RecordFacts {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        facts: Facts,
    },
    /// The cluster's CAs, join tokens and node certificates.
    #[wire(140)]
    Trust(Box<TrustChange>),
    /// The TLS certificates of the ingress.
    #[wire(400)]
    Certificate(Box<CertificateChange>),
    /// Whitelists and request limits.
    #[wire(500)]
    Access(Box<AccessChange>),
    /// Adds or removes an SSH key.
    #[wire(1120)]
    Key(KeyChange),
    #[wire(600)]
    SetRegistry(RegistryChange),
    #[wire(601)]
    RemoveRegistry { server: String },
    #[wire(1000)]
    Logs(Box<LogChange>),

    // Users, secrets, the audit log and notifications.
    #[wire(3400)]
    Team(Box<super::TeamChange>),
    #[wire(3401)]
    Token(Box<super::TokenChange>),
    #[wire(3402)]
    Channel(Box<super::ChannelChange>),
    #[wire(3407)]
    Problem(Box<super::ProblemChange>),
    #[wire(3403)]
    Rotate(Box<super::Rotation>),
    /// Records an action that changes nothing else.
    #[wire(3404)]
    Audit(Box<audit::Record>),
    #[wire(3405)]
    PackAudit(audit::Segment),
    /// Creates an app, and makes the user its admin.
    #[wire(3406)]
    CreateOwnApp(#[wire(1)] String, #[wire(2)] Arc<str>),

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
    /// A locked app cannot be deleted.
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
    #[wire(2351)]
    SqlScript(#[wire(1)] AppName, #[wire(flatten)] SqlScriptChange),
    /// Changes a public TCP or UDP port that the ingress forwards to a service.
    #[wire(2250)]
    MoveBalancerPort(super::balancer::MoveBalancerPort),
    #[wire(23)]
    CreateBuild(NewBuild),
    /// Changes an app's Git remote, its branches, or the branch that an environment follows.
    #[wire(1140)]
    Git(#[wire(1)] AppName, #[wire(flatten)] Box<GitChange>),
    /// A control node has stored and verified its copy of a blob.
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
    /// From the planner: assigns a build to a worker.
    #[wire(27)]
    AssignBuild {
        #[wire(1)]
        build: BuildId,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        node: NodeId,
    },
    /// From the planner: a build timed out or lost too many workers.
    #[wire(28)]
    FailBuild {
        #[wire(1)]
        build: BuildId,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        reason: String,
    },
    /// From a worker: its work on a build has ended.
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
    /// Creates an environment from another one, or from snapshots.
    #[wire(2350)]
    CloneEnvironment {
        #[wire(1)]
        clone: Box<NewClone>,
        /// These options override the settings of the source.
        #[wire(2)]
        options: EnvironmentOptions,
    },
    /// Creates a build, an environment or an app from an export.
    #[wire(5700)]
    Import(Box<super::Import>),
    /// From the planner: a phase of cloning has ended.
    #[wire(2352)]
    AdvanceClone(EnvironmentKey),
    #[wire(31)]
    DestroyEnvironment {
        #[wire(1)]
        environment: EnvironmentKey,
    },
    /// Sets the minimum and maximum frontend count for autoscaling.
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
    /// Sets the frontend count of a release (`None`: the active one), for its services that have no
    /// `scale` in the manifest.
    #[wire(33)]
    SetDesired {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        reference: Option<String>,
        #[wire(3)]
        count: u32,
    },
    #[wire(flatten)]
    Set(Setting),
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
    /// Sets the content of a config, a file from the manifest's `configs` that services mount.
    /// `None` unsets it, so that the manifest's value applies again.
    #[wire(2102)]
    SetConfig {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        id: String,
        #[wire(3)]
        content: Option<Arc<str>>,
    },
    #[wire(2100)]
    Volume(VolumeCommand),
    #[wire(2400)]
    Kept(KeptCommand),
    /// Moves volumes and the data of resources to another node.
    #[wire(2500)]
    MoveData(super::MoveCommand),
    #[wire(5500)]
    Protection(Box<super::ProtectionChange>),
    #[wire(2510)]
    Rename(super::Rename),
    #[wire(3600)]
    Domain(Box<super::DomainChange>),
    #[wire(3601)]
    RenameApp(#[wire(1)] AppName, #[wire(2)] String),
    /// Sets the count, CPU and memory of a service manually.
    #[wire(70)]
    Scale(Scale),
    /// Records that a user has accessed a frontend or job, for example with `fleet exec`.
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
    /// A timer starts jobs on a schedule.
    #[wire(1100)]
    Timer(TimerCommand),
    /// Snapshots of resources and volumes, and restores.
    #[wire(2300)]
    Snapshot(Box<SnapshotCommand>),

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
        /// Switches traffic without waiting for the release to be scaled up and healthy.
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
        /// `None`: the active release plus the changes not promoted yet.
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
    #[wire(2511)]
    StartEmpty(
        #[wire(1)] EnvironmentKey,
        #[wire(flatten)] super::StartEmpty,
    ),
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

    #[wire(3800)]
    PromoteWith(#[wire(1)] EnvironmentKey, #[wire(2)] super::Promotion),
    #[wire(3801)]
    Canary(#[wire(1)] EnvironmentKey, #[wire(2)] super::CanaryStep),
    /// From the planner, with the revision of the environment.
    #[wire(3802)]
    Sleep(#[wire(1)] EnvironmentKey, #[wire(2)] u64),
    /// Also restarts the idle time of an environment that is awake.
    #[wire(3803)]
    Wake(EnvironmentKey),
    #[wire(3804)]
    Preview(#[wire(1)] AppName, #[wire(2)] Box<super::PreviewCommand>),
    #[wire(1080)]
    Job(Box<JobCommand>),
    #[wire(2000)]
    Resource(#[wire(1)] ResourceKey, #[wire(flatten)] ResourceCommand),

    // From the planner. An item is ignored if its object has changed since it was planned.
    /// Creates frontends on the chosen nodes.
    #[wire(50)]
    Place(#[wire(1)] Vec<Placement>),
    /// Advances the shutdown of frontends.
    #[wire(51)]
    Step(#[wire(1)] Vec<Step>),
    /// Loading or unloading of a release has ended.
    #[wire(52)]
    SettleLoaded {
        #[wire(1)]
        loaded: LoadedKey,
        #[wire(2)]
        expected_revision: u64,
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
        expected_revision: u64,
        #[wire(flatten)]
        step: Advance,
    },
    /// Removes an environment after `DestroyEnvironment`, once it is empty.
    #[wire(54)]
    RemoveEnvironment {
        #[wire(1)]
        environment: EnvironmentKey,
        #[wire(2)]
        expected_revision: u64,
    },
    /// Moves a frontend to another node, to spread its service more evenly.
    #[wire(161)]
    Move {
        #[wire(1)]
        frontend: FrontendId,
        #[wire(2)]
        expected_revision: u64,
    },
    /// Sets cluster time forward or back. Running timeouts keep their remaining time.
    #[wire(710)]
    SetClock {
        #[wire(1)]
        to: Time,
    },
    /// From a user, unlike its neighbours: limits the rate of `Move`.
    #[wire(162)]
    SetRebalanceRate {
        #[wire(1)]
        per_minute: u32,
    },
    /// Sets the count of an agent service to the number of eligible nodes.
    #[wire(55)]
    Recount {
        #[wire(1)]
        loaded: LoadedKey,
        #[wire(2)]
        expected_revision: u64,
        #[wire(3)]
        service: ServiceName,
        #[wire(4)]
        count: u32,
    },
    #[wire(6000)]
    RecordMemory(#[wire(1)] Vec<super::Measurement>),
    /// Records autoscaling decisions.
    #[wire(301)]
    Rescale(#[wire(1)] Vec<Rescale>),

    // From workers.
    /// The volume directories of a node that the state does not account for.
    #[wire(2512)]
    Found {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        findings: Vec<crate::data::found::Finding>,
    },
    /// Records the phases of a node's frontends and jobs.
    #[wire(60)]
    Observe {
        #[wire(1)]
        node: NodeId,
        #[wire(2)]
        reports: Vec<Report>,
    },
}
