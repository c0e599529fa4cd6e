//! The rule of every public method. A method without a row cannot be called.

use std::convert::Infallible;

use fleet_model::team::Role::{Admin, Deployer, Developer, Viewer};
use fleet_proto::v1;
use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;
use tower::Service as _;

use super::{
    handle::Api,
    rule::Node::{AnyWithoutQuorum, Leader, LeaderEvenIfStale, LeaderIfAny},
    rule::Target::{
        Anyone, App, Cluster, CreateApps, Environment, Named, NewEnvironment, Process, Public,
        Somewhere, Visible, WholeApp,
    },
    rule::{Rule, audited, change, read},
};
use crate::limits::MAX_MESSAGE_BYTES;

type Serve = fn(Api, Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Infallible>>;

pub(super) struct Method {
    /// Such as `Apps.Create`.
    pub(super) name: &'static str,
    pub(super) rule: Rule,
    pub(super) serve: Serve,
}

macro_rules! methods {
    ($($module:ident::$server:ident as $service:ident { $($method:ident: $rule:expr,)+ })+) => {
        &[$($(Method {
            name: concat!(stringify!($service), ".", stringify!($method)),
            rule: $rule,
            serve: |api, request| {
                let server = v1::$module::$server::new(api);
                server.max_decoding_message_size(MAX_MESSAGE_BYTES).call(request)
            },
        },)+)+]
    };
}

pub(super) const METHODS: &[Method] = methods! {
    access_tokens_server::AccessTokensServer as AccessTokens {
        Create: change(Anyone).needs_sign_in(),
        List: read(Anyone),
        Revoke: change(Anyone),
    }
    apps_server::AppsServer as Apps {
        Create: change(CreateApps),
        List: read(Visible),
        Get: read(App(Viewer)),
        Delete: change(WholeApp(Admin)),
        Rename: change(WholeApp(Admin)),
        SetLocked: change(WholeApp(Admin)),
        Cancel: change(Environment(Deployer)),
    }
    audit_server::AuditServer as Audit {
        List: read(Somewhere(Admin)),
    }
    balancers_server::BalancersServer as Balancers {
        List: read(Environment(Viewer)).on(Leader),
        Move: change(Cluster(Admin)),
    }
    blobs_server::BlobsServer as Blobs {
        Upload: read(Somewhere(Deployer)).on(AnyWithoutQuorum),
        Has: read(Somewhere(Deployer)).on(AnyWithoutQuorum),
    }
    builds_server::BuildsServer as Builds {
        Create: change(Environment(Deployer)),
        Check: read(Environment(Deployer)),
        GetManifestFiles: read(Environment(Deployer)),
        List: read(App(Viewer)),
        Get: read(App(Viewer)),
        Logs: read(App(Deployer)).on(LeaderEvenIfStale),
        Destroy: change(WholeApp(Admin)),
    }
    certificates_server::CertificatesServer as Certificates {
        Add: change(Cluster(Admin)),
        List: read(Somewhere(Admin)),
        Get: read(Somewhere(Admin)),
        Remove: change(Cluster(Admin)),
    }
    clones_server::ClonesServer as Clones {
        Create: change(NewEnvironment(Developer)),
    }
    cluster_server::ClusterServer as Cluster {
        GetConfig: read(App(Viewer)),
        SetConfig: change(WholeApp(Admin)),
        Status: read(Cluster(Viewer)).on(AnyWithoutQuorum),
        Backup: audited(Cluster(Admin)),
        SetBackupSchedule: change(Cluster(Admin)),
        ListBackups: read(Cluster(Admin)),
        Upgrade: audited(Cluster(Admin)),
        GetRestoredData: read(Cluster(Admin)),
        Resume: change(Cluster(Admin)),
        GetProtection: read(Cluster(Admin)).on(Leader),
        SetProtection: change(Cluster(Admin)).on(Leader),
        GetDns: read(Cluster(Admin)).on(Leader),
        SetDns: change(Cluster(Admin)).on(Leader),
    }
    configs_server::ConfigsServer as Configs {
        List: read(Environment(Viewer)),
        Get: audited(Environment(Developer)),
        Set: change(Environment(Deployer)),
    }
    dashboard_server::DashboardServer as Dashboard {
        Open: change(Anyone).needs_sign_in(),
        GetNetworks: read(Cluster(Viewer)),
        SetNetworks: change(Cluster(Admin)),
    }
    domains_server::DomainsServer as Domains {
        List: read(Environment(Viewer)),
        Add: change(Environment(Admin)),
        Remove: change(Environment(Admin)),
        GetClusterDomain: read(Visible),
        SetClusterDomain: change(Cluster(Admin)),
    }
    environments_server::EnvironmentsServer as Environments {
        Create: change(NewEnvironment(Developer)),
        List: read(App(Viewer)),
        Describe: read(Environment(Viewer)),
        Destroy: change(Environment(Admin)),
        Load: change(Environment(Deployer)),
        Activate: change(Environment(Deployer)),
        Deactivate: change(Environment(Deployer)),
        Unload: change(Environment(Deployer)),
        Cancel: change(Environment(Deployer)),
        SetAutoscalingLimits: change(Environment(Deployer)),
        SetAutoscalingDesired: change(Environment(Deployer)),
        SetAutoscaling: change(Environment(Deployer)),
        DescribeAutoscaling: read(Environment(Viewer)).on(Leader),
        SetProtected: change(Environment(Admin)),
        SetRecycling: change(Environment(Deployer)),
        SetNfs: change(Environment(Admin)),
        SetMaintenance: change(Environment(Deployer)),
        SetGuard: change(Environment(Deployer)),
        SetSleepAfter: change(Environment(Deployer)),
        SetSignIn: change(Environment(Admin)),
        SetCache: change(Environment(Deployer)),
        FlushCache: change(Environment(Deployer)),
        SetDrain: change(Environment(Deployer)),
        SetCertificate: change(Environment(Admin)),
        SetRedirect: change(Environment(Admin)),
        SetWhitelist: change(Environment(Admin)),
        SetRequestLimits: change(Environment(Admin)),
    }
    events_server::EventsServer as Events {
        List: read(Visible),
        Watch: read(Visible).on(AnyWithoutQuorum),
    }
    exec_server::ExecServer as Exec {
        Session: change(Process(Developer)).on(AnyWithoutQuorum),
        Resolve: read(Process(Developer)),
    }
    exports_server::ExportsServer as Exports {
        CheckApp: read(Environment(Admin)),
        ExportApp: audited(Environment(Admin)),
        ExportBuild: audited(App(Deployer)),
        Import: change(Cluster(Admin)),
    }
    git_server::GitServer as Git {
        Get: read(App(Viewer)).reveals_to(Admin),
        Update: change(WholeApp(Admin)),
    }
    grants_server::GrantsServer as Grants {
        List: read(Visible),
        Set: change(Named(Admin)).needs_sign_in(),
        SetAppCreator: change(Cluster(Admin)).needs_sign_in(),
    }
    kept_server::KeptServer as Kept {
        List: read(Visible),
        Restore: change(Somewhere(Admin)),
        Purge: change(Somewhere(Admin)),
        Read: audited(Somewhere(Admin)),
    }
    keys_server::KeysServer as Keys {
        Add: change(Visible).needs_sign_in(),
        List: read(Visible),
        Describe: read(Visible),
        Remove: change(Visible),
        Host: read(Anyone).on(AnyWithoutQuorum),
    }
    logs_server::LogsServer as Logs {
        ListLogs: read(App(Deployer)),
        ViewLog: read(Environment(Deployer)),
        ReadLogs: read(Environment(Deployer)),
        GetLogSettings: read(Environment(Developer)),
        SetLogSettings: change(Environment(Admin)),
    }
    metrics_server::MetricsServer as Metrics {
        GetService: read(Environment(Viewer)),
        GetNode: read(Cluster(Viewer)),
    }
    nodes_server::NodesServer as Nodes {
        List: read(Cluster(Viewer)).on(Leader),
        Describe: read(Cluster(Viewer)).on(Leader),
        Remove: change(Cluster(Admin)),
        Drain: change(Cluster(Admin)).on(Leader),
        Undrain: change(Cluster(Admin)),
        Promote: change(Cluster(Admin)),
        Demote: change(Cluster(Admin)),
        SetLabels: change(Cluster(Admin)),
        SetMoves: change(Cluster(Admin)),
    }
    notifications_server::NotificationsServer as Notifications {
        Add: change(Named(Admin)).on(Leader),
        List: read(Somewhere(Admin)),
        Remove: change(Somewhere(Admin)),
        Test: read(Somewhere(Admin)).on(Leader),
        Send: change(Cluster(Admin)),
        SetMailServer: change(Cluster(Admin)).on(Leader),
        SetHeartbeat: change(Cluster(Admin)).on(Leader),
    }
    offsite_server::OffsiteServer as Offsite {
        GetBucket: read(Cluster(Admin)),
        SetBucket: change(Cluster(Admin)).needs_sign_in(),
        RemoveBucket: change(Cluster(Admin)),
        RequestBackup: change(Cluster(Admin)),
        WatchBackup: read(Cluster(Admin)).on(Leader),
        BeginDrill: change(Cluster(Admin)),
        ScheduleDrills: change(Cluster(Admin)),
        GetDrills: read(Cluster(Admin)),
        ListBucket: read(Cluster(Admin)),
    }
    overview_server::OverviewServer as Overview {
        GetOverview: read(Visible).on(LeaderIfAny),
        Explain: read(Visible).on(LeaderIfAny),
        ListProblems: read(Visible).on(LeaderIfAny),
        MuteProblem: change(Somewhere(Deployer)).on(Leader),
    }
    previews_server::PreviewsServer as Previews {
        Enable: change(WholeApp(Admin)),
        Disable: change(WholeApp(Admin)),
        List: read(App(Viewer)),
        Create: change(Environment(Deployer)),
        Destroy: change(Environment(Deployer)),
        Reset: change(Environment(Deployer)),
        Visit: audited(Environment(Viewer)),
        Share: audited(Environment(Deployer)),
    }
    processes_server::ProcessesServer as Processes {
        List: read(App(Viewer)),
        Get: read(App(Viewer)),
        Run: change(Environment(Developer)),
        Stop: change(App(Deployer)),
    }
    progress_server::ProgressServer as Progress {
        Wait: read(Visible).on(Leader),
    }
    providers_server::ProvidersServer as Providers {
        Add: change(Cluster(Admin)).needs_sign_in(),
        List: read(Cluster(Admin)),
        Remove: change(Cluster(Admin)).needs_sign_in(),
    }
    registries_server::RegistriesServer as Registries {
        Add: change(Cluster(Admin)),
        List: read(Cluster(Viewer)),
        Remove: change(Cluster(Admin)),
    }
    releases_server::ReleasesServer as Releases {
        List: read(Environment(Viewer)),
        Get: read(Environment(Viewer)).reveals_to(Developer),
        Compare: read(Environment(Viewer)),
        Promote: change(Environment(Deployer)),
        Rollback: change(Environment(Deployer)),
        CreateFrom: change(Environment(Deployer)),
    }
    resources_server::ResourcesServer as Resources {
        List: read(Environment(Viewer)).on(LeaderIfAny),
        Get: read(Environment(Viewer)).reveals_to(Developer).on(LeaderIfAny),
        Rename: change(Environment(Admin)),
        Restart: change(Environment(Deployer)),
        Rotate: change(Environment(Admin)),
        SwitchOver: change(Environment(Admin)),
        Convert: change(Environment(Admin)),
        Upgrade: change(Environment(Admin)),
        Destroy: change(Environment(Admin)),
    }
    rollouts_server::RolloutsServer as Rollouts {
        Plan: read(Environment(Deployer)).on(Leader),
        Rehearse: change(Environment(Deployer)),
        SetCanary: change(Environment(Deployer)),
    }
    secrets_server::SecretsServer as Secrets {
        RotateOperatorToken: change(Cluster(Admin)).needs_sign_in(),
        RotateClusterKey: change(Cluster(Admin)).needs_sign_in(),
        ExportClusterKey: audited(Cluster(Admin)).needs_sign_in(),
    }
    services_server::ServicesServer as Services {
        List: read(Environment(Viewer)),
        Scale: change(Environment(Deployer)),
        Restart: change(Environment(Deployer)),
    }
    sign_in_server::SignInServer as SignIn {
        Describe: read(Public),
        Redeem: change(Public),
        Exchange: change(Public),
    }
    snapshots_server::SnapshotsServer as Snapshots {
        List: read(App(Viewer)),
        Create: change(Environment(Developer)),
        Destroy: change(WholeApp(Admin)),
        Restore: change(App(Admin)),
        CancelRestore: change(Environment(Admin)),
        SetSchedule: change(Environment(Admin)),
    }
    sources_server::SourcesServer as Sources {
        Pack: audited(Environment(Deployer)),
    }
    sql_scripts_server::SqlScriptsServer as SqlScripts {
        Add: change(WholeApp(Admin)),
        List: read(App(Developer)),
        Get: read(App(Developer)),
        Remove: change(WholeApp(Admin)),
    }
    timers_server::TimersServer as Timers {
        List: read(Environment(Viewer)),
        Run: change(Environment(Deployer)),
        History: read(Environment(Viewer)),
    }
    trust_server::TrustServer as Trust {
        CreateToken: change(Cluster(Admin)),
        ListTokens: read(Cluster(Admin)),
        RevokeToken: change(Cluster(Admin)),
        RotateAuthority: change(Cluster(Admin)),
        ListAuthorities: read(Anyone),
    }
    upgrades_server::UpgradesServer as Upgrades {
        NextStep: read(Cluster(Admin)).on(Leader),
        RestartNode: audited(Cluster(Admin)),
    }
    users_server::UsersServer as Users {
        WhoAmI: read(Anyone),
        ListRights: read(Anyone),
        List: read(Somewhere(Admin)),
        Invite: change(Cluster(Admin)).needs_sign_in(),
        AddRobot: change(Cluster(Admin)).needs_sign_in(),
        Remove: change(Cluster(Admin)),
        Unblock: change(Cluster(Admin)).needs_sign_in(),
    }
    variables_server::VariablesServer as Variables {
        List: read(Environment(Viewer)).reveals_to(Developer),
        Set: change(Environment(Deployer)),
        Unset: change(Environment(Deployer)),
        Mask: change(Environment(Deployer)),
        Parse: read(Somewhere(Deployer)),
    }
    volumes_server::VolumesServer as Volumes {
        List: read(Environment(Viewer)).on(Leader),
        Rename: change(Environment(Admin)),
        Destroy: change(Environment(Admin)),
        Resize: change(Environment(Admin)),
        MoveVolume: change(Environment(Admin)).on(Leader),
        CancelMove: change(Environment(Admin)),
    }
    whitelists_server::WhitelistsServer as Whitelists {
        Create: change(Cluster(Admin)),
        List: read(Somewhere(Admin)),
        Get: read(Somewhere(Admin)),
        Allow: change(Cluster(Admin)),
        Revoke: change(Cluster(Admin)),
        Destroy: change(Cluster(Admin)),
    }
};

#[cfg(test)]
mod tests;
