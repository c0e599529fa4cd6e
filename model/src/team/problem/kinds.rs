//! The table of the kinds of problems. docs/reference/problems.md has the condition of each.

use crate::{team::topic::Topic, time::Millis};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Advice, or the intent of a user. It is never sent.
    Note,
    /// An app or its data is in danger.
    Warning,
    /// Something fails now.
    Critical,
}

impl Severity {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Of {
    Node,
    Cluster,
    Environment,
}

pub(super) struct Row {
    of: Of,
    name: &'static str,
    severity: Severity,
    delay: Millis,
    pub(super) section: &'static str,
    pub(super) title: &'static str,
    pub(super) remedy: &'static str,
}

macro_rules! kinds {
    ($($of:ident { $($kind:ident $name:literal $severity:ident $delay:literal $section:ident $title:literal $remedy:expr;)+ })+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind { $($($kind,)+)+ }

        impl ProblemKind {
            pub const ALL: &[Self] = &[$($(Self::$kind,)+)+];

            pub(super) fn row(self) -> Row {
                match self {$($(Self::$kind => Row {
                    of: Of::$of,
                    name: $name,
                    severity: Severity::$severity,
                    delay: Millis::seconds($delay),
                    section: $section,
                    title: $title,
                    remedy: $remedy,
                },)+)+}
            }
        }
    };
}

const SERVICE: &str = "a-service-is-down-or-unstable";
const REQUESTS: &str = "requests-fail";
const WAITING: &str = "a-deploy-or-a-service-waits";
const DEPLOY: &str = "the-deploy-is-rolled-back";
const TIMER: &str = "a-timer-fails";
const DATABASE: &str = "a-database-is-down-or-unprotected";
const DATA: &str = "data-is-missing-or-was-found";
const FILES: &str = "files-disappear-after-a-deploy";
const BACKUP: &str = "backups-fail";
const DISK: &str = "a-disk-or-volume-is-full";
const CERTIFICATE: &str = "the-browser-rejects-the-certificate";
const NODE: &str = "a-node-is-down-or-faulty";
const CONTROL: &str = "commands-fail-or-time-out";
const PROTECTION: &str = "the-cluster-is-not-protected";
const DNS: &str = "dns-has-the-address-of-a-dead-node";
const SILENCE: &str = "no-notifications-arrive";

const DESCRIBE: &str = "fleet node describe {subject}";
const CLUSTER: &str = "fleet cluster status";
const LOGS: &str = "fleet logs --since 10m {flags}";
const WHY: &str = "fleet why {flags}";
const RESOURCES: &str = "fleet resources {flags}";
const BUCKET: &str = "fleet cluster backup bucket";

// The number is the delay in seconds. That of a node's problems lets `AgentLost` come first.
kinds! {
    Cluster {
        NoLeader "NO_LEADER" Critical 0 CONTROL "The cluster has no leader" CLUSTER;
    }
    Node {
        NotFollowing "NOT_FOLLOWING" Warning 30 NODE "Node {subject} is unreachable or behind" DESCRIBE;
        NoQuorum "NO_QUORUM" Warning 30 CONTROL "Node {subject} reaches no quorum" CLUSTER;
        StateDiverged "STATE_DIVERGED" Critical 30 NODE "The state of node {subject} differs" DESCRIBE;
        LogDamaged "LOG_DAMAGED" Critical 30 NODE "The log of node {subject} is damaged" DESCRIBE;
        AgentLost "AGENT_LOST" Critical 0 NODE "Node {subject} is lost" DESCRIBE;
        IngressLost "INGRESS_LOST" Critical 30 NODE "The ingress of node {subject} is unreachable" DESCRIBE;
        StartFailed "START_FAILED" Critical 30 NODE "Node {subject} cannot start a process of fleet" DESCRIBE;
        ControlFailed "CONTROL_FAILED" Warning 30 NODE "The control process of node {subject} fails" DESCRIBE;
        IngressFailed "INGRESS_FAILED" Critical 30 NODE "The ingress of node {subject} fails" DESCRIBE;
        RouteFailed "ROUTE_FAILED" Critical 30 NODE "The ingress of node {subject} cannot serve a port" DESCRIBE;
        DiskFull "DISK_FULL" Critical 30 DISK "The disk of node {subject} is full" DESCRIBE;
        ClockOffset "CLOCK_OFFSET" Warning 30 NODE "The clock of node {subject} is wrong" DESCRIBE;
        GatewayLost "GATEWAY_LOST" Critical 30 NODE "The gateway of node {subject} is unreachable" DESCRIBE;
        GatewayFailed "GATEWAY_FAILED" Critical 30 NODE "The gateway of node {subject} fails" DESCRIBE;
        NodeUnreachable "NODE_UNREACHABLE" Critical 30 NODE "Other nodes cannot reach node {subject}" DESCRIBE;
        PortsOpen "PORTS_OPEN" Warning 30 NODE "Node {subject} cannot close the ports of its frontends" DESCRIBE;
        DutyFailed "DUTY_FAILED" Warning 30 NODE "A task of fleet has failed on node {subject}" DESCRIBE;
        Other "OTHER" Warning 30 NODE "Node {subject} reports a problem" DESCRIBE;
    }
    Cluster {
        BackupFailed "BACKUP_FAILED" Warning 0 BACKUP "An off-site backup failed" BUCKET;
        BackupOld "BACKUP_OLD" Warning 600 BACKUP "The last off-site backup is old" BUCKET;
        BackupIncomplete "BACKUP_INCOMPLETE" Warning 0 BACKUP "An off-site backup is incomplete" BUCKET;
        DrillFailed "DRILL_FAILED" Warning 0 BACKUP "A restore drill failed" BUCKET;
        BackupFileFailed "BACKUP_FILE_FAILED" Warning 0 BACKUP "A scheduled backup failed" "fleet cluster backup list";
        ClusterPaused "CLUSTER_PAUSED" Critical 0 DATA "The cluster is paused" CLUSTER;
        DataNotLoaded "DATA_NOT_LOADED" Critical 30 DATA "Restored data is not loaded" CLUSTER;
        CertificateExpiring "CERTIFICATE_EXPIRING" Warning 0 CERTIFICATE "Certificate {subject} expires soon" "fleet cert list";
        CertificateExpired "CERTIFICATE_EXPIRED" Critical 0 CERTIFICATE "Certificate {subject} expires within a day, or has expired" "fleet cert list";
        NotificationFailed "NOTIFICATION_FAILED" Warning 120 SILENCE "Channel {subject} receives no notifications" "fleet notifications";
        HeartbeatFailed "HEARTBEAT_FAILED" Warning 0 SILENCE "The outside monitor receives no heartbeat" "fleet notifications heartbeat";
        Unprotected "UNPROTECTED" Warning 120 PROTECTION "The cluster would not survive the loss of a node" "fleet cluster protect --dry-run";
        DnsFailed "DNS_FAILED" Warning 30 DNS "The address records in DNS cannot be changed" "fleet cluster dns";
        NoChannel "NO_CHANNEL" Note 0 SILENCE "No channel receives problems" "fleet notifications add --help";
        NoHeartbeat "NO_HEARTBEAT" Note 0 SILENCE "The cluster has no heartbeat" "fleet notifications heartbeat --help";
        BackupAdvice "BACKUP_ADVICE" Note 0 BACKUP "The off-site backups can be improved" "fleet cluster backup bucket --help";
        SinglePoint "SINGLE_POINT" Note 0 PROTECTION "The cluster would not survive the loss of a node" "fleet cluster protect --dry-run";
        KeysOnRemovedNode "KEYS_ON_REMOVED_NODE" Note 0 NODE "The keys on a removed control node still work" "fleet cluster key rotate --help";
        LargeCluster "LARGE_CLUSTER" Note 0 CONTROL "The cluster is larger than those that were tested" CLUSTER;
    }
    Environment {
        ResourceLost "RESOURCE_LOST" Critical 10 DATA "{subject} of {scope} is lost with its node" RESOURCES;
        VolumeLost "VOLUME_LOST" Critical 10 DATA "Volume {subject} of {scope} is lost with its node" "fleet volumes {flags}";
        ResourceDown "RESOURCE_DOWN" Critical 25 DATABASE "{subject} of {scope} is down" RESOURCES;
        LoginRefused "LOGIN_REFUSED" Critical 0 DATABASE "{subject} of {scope} refuses its services" WHY;
        Down "DOWN" Critical 30 SERVICE "{subject} of {scope} is down" WHY;
        Overloaded "OVERLOADED" Critical 20 REQUESTS "{subject} of {scope} is overloaded" WHY;
        Errors "ERRORS" Critical 20 REQUESTS "Most requests to {subject} of {scope} fail" LOGS;
        Unstable "UNSTABLE" Warning 45 SERVICE "{subject} of {scope} fails repeatedly" LOGS;
        Unhealthy "UNHEALTHY" Warning 120 SERVICE "Frontends of {subject} of {scope} are not healthy" WHY;
        Blocked "BLOCKED" Warning 120 WAITING "A process of {scope} cannot start or be replaced" WHY;
        NodeAvoided "NODE_AVOIDED" Warning 0 NODE "Frontends of {scope} do not start well on node {subject}" WHY;
        ScalingLimit "SCALING_LIMIT" Warning 300 WAITING "{subject} of {scope} cannot follow its load" WHY;
        ConfigIgnored "CONFIG_IGNORED" Warning 0 SERVICE "{subject} of {scope} runs without its last settings" WHY;
        TimerFailed "TIMER_FAILED" Warning 0 TIMER "Timer {subject} of {scope} failed" "fleet timers {flags}";
        DatabaseUnprotected "DATABASE_UNPROTECTED" Warning 30 DATABASE "{subject} of {scope} is not protected by a standby" RESOURCES;
        ArchiveFailed "ARCHIVE_FAILED" Warning 30 BACKUP "{subject} of {scope} cannot be archived" WHY;
        SnapshotFailed "SNAPSHOT_FAILED" Warning 0 BACKUP "A snapshot of {scope} failed" WHY;
        VolumeFull "VOLUME_FULL" Warning 30 DISK "Volume {subject} of {scope} is running out of space" "fleet volumes {flags}";
        VolumeFound "VOLUME_FOUND" Warning 0 DATA "A node has data of {scope} that is not in use" "fleet kept";
        NewerData "NEWER_DATA" Warning 0 DATA "A node has returned with newer data of {scope}" "fleet kept";
        DataOutsideVolume "DATA_OUTSIDE_VOLUME" Warning 0 FILES "{subject} of {scope} has data outside its volumes" WHY;
        RolloutFailed "ROLLOUT_FAILED" Note 0 DEPLOY "The last rollout of {scope} failed" WHY;
        Maintenance "MAINTENANCE" Note 0 REQUESTS "{scope} is in maintenance" WHY;
    }
}

impl ProblemKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.row().name
    }

    /// A kind of a newer version is `Other`.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let found = Self::ALL.iter().find(|it| it.as_str() == text);
        found.map_or(Self::Other, |it| *it)
    }

    #[must_use]
    pub fn severity(self) -> Severity {
        self.row().severity
    }

    /// How long it must last until it is sent, and until it is critical.
    #[must_use]
    pub fn delay(self) -> Millis {
        self.row().delay
    }

    #[must_use]
    pub fn is_of_node(self) -> bool {
        self.row().of == Of::Node
    }

    #[must_use]
    pub fn is_of_environment(self) -> bool {
        self.row().of == Of::Environment
    }

    /// Channels of the type `development` get those of apps, and `operations` all but timers.
    #[must_use]
    pub fn topics(self) -> &'static [Topic] {
        match self {
            Self::TimerFailed => &[Topic::Development],
            Self::Down
            | Self::Overloaded
            | Self::Errors
            | Self::Unstable
            | Self::Unhealthy
            | Self::ConfigIgnored => &[Topic::Development, Topic::Operations],
            _ => &[Topic::Operations],
        }
    }

    /// Returns the type of its webhooks.
    #[must_use]
    pub fn event_type(self) -> &'static str {
        match self {
            Self::AgentLost => "node.lost",
            Self::NotFollowing | Self::IngressLost => "node.unreachable",
            Self::BackupFailed => "backup.upload_failed",
            Self::BackupIncomplete => "backup.incomplete",
            Self::DrillFailed => "backup.drill_failed",
            Self::BackupFileFailed => "backup.failed",
            Self::CertificateExpiring | Self::CertificateExpired => "certificate.expiring",
            Self::ResourceLost => "resource.lost",
            Self::ResourceDown => "resource.failed",
            Self::TimerFailed => "job.failed",
            Self::DatabaseUnprotected => "resource.unprotected",
            Self::ArchiveFailed => "resource.archive_failed",
            Self::SnapshotFailed => "snapshot.failed",
            _ => "problem.opened",
        }
    }

    /// Returns the kind that `fleet cluster status` shows it as. Scripts rely on what fails its check.
    #[must_use]
    pub fn in_cluster_status(self) -> Option<Self> {
        match self {
            Self::DrillFailed => Some(Self::BackupFailed),
            Self::ArchiveFailed => Some(Self::DatabaseUnprotected),
            Self::NoLeader
            | Self::BackupFailed
            | Self::BackupOld
            | Self::ClusterPaused
            | Self::DataNotLoaded
            | Self::NotificationFailed
            | Self::DnsFailed
            | Self::DatabaseUnprotected
            | Self::SnapshotFailed
            | Self::VolumeFound => Some(self),
            _ => self.is_of_node().then_some(self),
        }
    }

    /// Whether only the leader can detect it.
    #[must_use]
    pub fn needs_leader(self) -> bool {
        matches!(
            self,
            Self::NotFollowing
                | Self::IngressLost
                | Self::RouteFailed
                | Self::ResourceLost
                | Self::ResourceDown
                | Self::Overloaded
                | Self::Errors
                | Self::Blocked
                | Self::VolumeFull
        )
    }

    /// Whether the node fails in one of its roles, so that it must not be shown as ready.
    #[must_use]
    pub fn degrades_node(self) -> bool {
        matches!(
            self,
            Self::NotFollowing
                | Self::NoQuorum
                | Self::StateDiverged
                | Self::LogDamaged
                | Self::IngressLost
        )
    }
}
