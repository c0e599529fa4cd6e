//! The clap definitions of all commands. In `fleet apps list`, `apps` is the noun and `list` is the
//! verb. The `grammar` module has already rewritten the words to the canonical form: noun, verb,
//! arguments. clap checks options, converts values and writes the help pages.

mod audit;
mod autoscaling;
mod balancer;
mod bucket;
mod certificate;
mod check;
mod cluster;
mod domain;
mod environment;
mod examples;
mod exec;
mod export;
mod git;
mod kept;
mod key;
mod log;
mod metrics;
mod node;
mod notification;
mod off;
mod overview;
mod preview;
mod registry;
mod release;
mod resource;
mod run;
mod service;
mod setting;
mod snapshot;
mod sql;
mod team;
mod test;
mod timer;
mod twins;
mod units;
mod volume;
mod whitelist;

use std::sync::LazyLock;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

pub use audit::AuditArgs;
pub use autoscaling::{AutoscalingVerb, Policy, TargetOptions};
pub use balancer::BalancerVerb;
pub use bucket::{BackupSourceArgs, BucketAccessArgs, BucketArgs};
pub use certificate::{CertificateAdd, CertificateVerb, Challenge, DnsAccess};
pub use check::{CheckArgs, InitArgs};
pub use cluster::{
    BackupArgs, BackupInterval, BackupVerb, CaVerb, ClusterCreateArgs, ClusterDnsArgs,
    ClusterKeyVerb, ClusterRestoreArgs, ClusterVerb, OperatorTokenVerb, ProtectArgs, RecoverFrom,
    admin_name,
};
pub use domain::{DomainAdd, DomainVerb};
pub use environment::{
    CacheVerb, ChangeOptions, CreateArgs, EnvironmentVerb, MaskVerb, SetArgs, UnloadArgs,
    VariableVerb,
};
pub use exec::{CopyArgs, ExecArgs, Forward, ProxyArgs};
pub use export::{AppExport, AppImport, BuildExport, BuildImport};
pub use git::{GitVerb, TrackArgs};
pub use kept::KeptVerb;
pub use key::{KeyAdd, KeyVerb};
pub use log::{LogSettingsArgs, LogTime, LogVerb, LogsArgs, ViewArgs};
pub use metrics::{DashboardVerb, MetricsArgs, ReportMode, ReportVerb};
pub use node::{AddArgs, JoinArgs, LabelsVerb, NodeVerb, Role, TokenVerb};
pub use notification::{ChannelAdd, NotificationVerb};
pub(crate) use off::{is_off, off_flag, takes_any_name};
pub use overview::{ProblemVerb, StatusArgs, TopArgs, WhyArgs};
pub use preview::{PreviewSettings, PreviewVerb};
pub use registry::{RegistryAdd, RegistryVerb};
pub use release::{
    BuildArgs, BuildVerb, CanaryVerb, CheckOptions, CreateFrom, DeployArgs, ImageOptions,
    PromoteArgs, PromoteOptions, PromoteSource, ReleaseCreate, ReleaseVerb, ReleasesVerb,
    SourceArgs,
};
pub use resource::{
    AddResourceArgs, ConvertArgs, DatabaseArgs, DatabaseVerb, ResourceProxyArgs, ResourceVerb,
};
pub use run::RunArgs;
pub use service::{ProcessArgs, ProcessVerb, ScaleArgs, ScaleTarget, ServiceVerb};
pub use setting::SettingArgs;
pub use snapshot::{SnapshotCreate, SnapshotKind, SnapshotRestore, SnapshotVerb};
pub use sql::{SqlArgs, SqlVerb};
pub use team::{
    AccessTokenVerb, AccessVerb, GrantOptions, LoginArgs, NewUser, RobotVerb, SsoAdd, SsoVerb,
    TeamNoun, TrustAdd, TrustVerb, UserVerb,
};
pub use test::TestArgs;
pub use timer::TimerVerb;
pub use twins::TWINS;
pub use volume::{ConfigFileVerb, RenameArgs, SetConfigFile, VolumeVerb};
pub use whitelist::{LimitOptions, Rate, WhitelistVerb};

/// The heading of the global flags. Help pages print it after the command's own flags.
const GLOBAL: &str = "Global options";

/// Deploy web apps on your own machines.
#[derive(Debug, Parser)]
#[command(
    name = "fleet",
    version,
    disable_help_subcommand = true,
    after_help = "Environments and variables share the noun env: fleet env list (environments), \
                  fleet env (variables).\nExit codes: 0 done, 1 failed, 2 usage, 3 refused by a \
                  rule, 4 not found, 5 unreachable, 6 timed out (outcome unknown)."
)]
pub struct Cli {
    #[command(flatten)]
    pub globals: Globals,
    #[command(subcommand)]
    pub noun: Noun,
}

/// Flags of every command, anywhere on the line.
#[derive(Debug, Clone, Args)]
pub struct Globals {
    /// App; default: FLEET_APP, fleet.yml's, this directory's name, the context's, or the only one
    #[arg(short, long, global = true, help_heading = GLOBAL, value_name = "APP")]
    pub app: Option<String>,
    /// Context (cluster); default: FLEET_CONTEXT, or the current context
    #[arg(short, long, global = true, help_heading = GLOBAL, value_name = "CONTEXT")]
    pub rack: Option<String>,
    /// Environment; default: see config default-env (ps, events, log list: all)
    #[arg(short, long, global = true, help_heading = GLOBAL, value_name = "ENV")]
    pub env: Option<String>,
    /// Output format; wide has all columns, also in a pipe
    #[arg(
        short,
        long,
        global = true, help_heading = GLOBAL,
        value_enum,
        default_value = "text",
        hide_default_value = true
    )]
    pub output: Format,
    /// Confirm, and ask no questions
    #[arg(short = 'y', long = "yes", visible_alias = "no-confirm", global = true, help_heading = GLOBAL)]
    pub no_confirm: bool,
    /// Wait until the change is complete; on a terminal, this is the default
    #[arg(short, long, global = true, help_heading = GLOBAL)]
    pub wait: bool,
    /// Return once the change has begun, unless the command needs its result
    #[arg(long, global = true, help_heading = GLOBAL)]
    pub no_wait: bool,
    /// Read from the connected node without contacting the leader
    #[arg(long, global = true, help_heading = GLOBAL)]
    pub stale: bool,
    /// Give up after this time: seconds, or 500ms, 90s, 10m, 1h
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "TIME", value_parser = units::timeout)]
    pub timeout: Option<std::time::Duration>,
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Text,
    // Text with all columns, as on a terminal.
    Wide,
    Json,
}

#[derive(Debug, Subcommand)]
pub enum Noun {
    /// Show all apps and environments, and current problems
    Status(StatusArgs),
    /// List what stops an app or endangers its data, with commands that help
    #[command(subcommand)]
    Problems(ProblemVerb),
    /// Show the status and keep it up to date
    Top(TopArgs),
    /// Show the reasons for the state of an app, a frontend or a node
    Why(WhyArgs),
    /// Open the dashboard in a browser, signed in
    #[command(subcommand)]
    Dashboard(DashboardVerb),
    /// Draw the traffic, CPU and memory of the last 35 days
    Metrics(MetricsArgs),
    /// Report what runs, and since when
    #[command(subcommand)]
    Report(ReportVerb),
    /// Write a fleet.yml and a Dockerfile for an app, or show what its Compose file becomes
    Init(InitArgs),
    /// Check an app's manifest and files, without a cluster or a build
    Check(CheckArgs),
    /// Build a directory and run the tests of its services in a copy of the environment
    Test(TestArgs),
    /// Manage apps
    #[command(subcommand)]
    Apps(AppVerb),
    /// Aliases of build and builds, which name a build by its commit
    #[command(subcommand)]
    Release(ReleaseVerb),
    /// Build a directory and create a release
    Build(BuildArgs),
    /// Show or remove builds, and print their logs
    #[command(subcommand)]
    Builds(BuildVerb),
    /// Build a directory and roll it out, as a zero-downtime deploy
    Deploy(DeployArgs),
    /// Roll out a release, or the build that runs in another environment
    Promote(PromoteArgs),
    /// Show what a promotion would change, and what the loss of a node or zone would stop
    Plan(PromoteSource),
    /// Show, pause, resume or complete a canary
    #[command(subcommand)]
    Canary(CanaryVerb),
    /// Manage temporary environments for pull requests
    #[command(subcommand)]
    Preview(PreviewVerb),
    /// Manage the releases of an environment (builds with variables)
    #[command(subcommand)]
    Releases(ReleasesVerb),
    /// Manage logins and mirrors for image registries
    #[command(subcommand)]
    Registries(RegistryVerb),
    /// Environments (typed as: env)
    #[command(subcommand, hide = true)]
    Envs(EnvironmentVerb),
    /// Variables (typed as: env)
    #[command(subcommand, hide = true)]
    Vars(VariableVerb),
    /// Manage snapshots of databases and volumes
    #[command(subcommand)]
    Snapshot(SnapshotVerb),
    /// Manage TLS certificates
    #[command(subcommand)]
    Cert(CertificateVerb),
    /// Manage lists of allowed client addresses
    #[command(subcommand)]
    Whitelist(WhitelistVerb),
    /// Manage public keys for SSH and git push
    #[command(subcommand)]
    Key(KeyVerb),
    /// Show or change the settings of the cluster, and the files of configMounts
    #[command(subcommand)]
    Config(ConfigVerb),
    /// List the files of configMounts; config get and config set read and change them
    Configs,
    /// Show or change the counts of services
    Scale(ScaleArgs),
    /// Replace the frontends of one service or of all services gradually
    #[command(
        after_help = "On a terminal, it asks before a restart of all services includes a database."
    )]
    Restart {
        /// Default: all services
        service: Option<String>,
    },
    /// Manage cron jobs: commands that run on a schedule
    #[command(subcommand)]
    Timers(TimerVerb),
    /// List, move or destroy the persistent directories of an environment
    #[command(subcommand)]
    Volumes(VolumeVerb),
    /// List, bring back or purge destroyed and replaced data
    #[command(subcommand)]
    Kept(KeptVerb),
    /// List or restart services
    #[command(subcommand)]
    Services(ServiceVerb),
    /// List or move the TCP and UDP ports of services
    #[command(subcommand)]
    Balancers(BalancerVerb),
    /// Manage the hosts, paths and redirects of an environment
    #[command(subcommand)]
    Domains(DomainVerb),
    /// Manage the databases and caches of an environment
    #[command(subcommand)]
    Resources(ResourceVerb),
    /// Aliases of resources console, export and restart, for the SQL database
    #[command(subcommand)]
    Database(DatabaseVerb),
    /// Run a command or a shell in a running frontend
    Exec(ExecArgs),
    /// Copy files from or to a frontend, or from a kept volume
    Cp(CopyArgs),
    /// Forward local ports to a service, a frontend, or an address that they can reach
    Proxy(ProxyArgs),
    /// List frontends (running instances of services) and jobs
    Ps(ProcessArgs),
    /// Run a one-off command as a job, with the code and variables of a service
    Run(RunArgs),
    /// Connect to a running job
    Attach {
        /// Its ID in fleet ps
        job: String,
    },
    /// Show the event history
    Events(EventArgs),
    /// Print the output of frontends, jobs and builds
    Logs(LogsArgs),
    /// List and view log groups
    #[command(subcommand)]
    Log(LogVerb),
    #[command(flatten)]
    Team(TeamNoun),
    /// Show who has changed or accessed what
    Audit(AuditArgs),
    /// Send alerts to chat, e-mail or webhooks
    #[command(subcommand)]
    Notifications(NotificationVerb),
    /// Manage the machines of the cluster
    #[command(subcommand)]
    Node(NodeVerb),
    /// Check, back up, restore or upgrade the cluster
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// Manage connections to clusters
    #[command(subcommand)]
    Context(ContextVerb),
    /// Print this program's version
    Version,
    /// Print a completion script for a shell
    Completion {
        /// bash, zsh, fish, elvish or powershell
        shell: clap_complete::Shell,
    },
}

#[derive(Debug, Subcommand)]
pub enum AppVerb {
    /// List all apps
    List,
    /// Create an app and its environment prod
    Create {
        /// Default: the name of this directory
        name: Option<String>,
    },
    /// Delete an app and its environments
    Delete {
        name: String,
        /// Take no final snapshots of its resources and volumes
        #[arg(long)]
        no_snapshot: bool,
    },
    /// Show one app
    Info { name: Option<String> },
    /// Cancel the current rollout and roll back
    Cancel { name: Option<String> },
    /// Follow the current rollout, or show how the last one ended
    Wait { name: Option<String> },
    /// Prevent the deletion of an app
    Lock { name: Option<String> },
    /// Allow deleting an app
    Unlock { name: Option<String> },
    /// Rename an app without stopping it
    Rename {
        /// The current name
        name: String,
        /// The new name
        new_name: String,
    },
    /// Write the build, variables, settings and data of an environment to one stream
    Export(AppExport),
    /// Create an app from an export, and start it
    Import(AppImport),
}

#[derive(Debug, Subcommand)]
pub enum ConfigVerb {
    /// Show all settings
    Show,
    /// Show or set the default environment
    DefaultEnv { environment: Option<String> },
    // The cluster refuses a new `domain` with an explanation.
    /// Show the base domain that node init set
    Domain { domain: Option<String> },
    /// Manage the SQL scripts that run in new clones of environments
    Sql(SqlArgs),
    #[command(flatten)]
    Git(GitVerb),
    #[command(flatten)]
    File(ConfigFileVerb),
}

#[derive(Debug, Args)]
pub struct EventArgs {
    /// Keep printing new events
    #[arg(short, long)]
    pub follow: bool,
    /// Number of events
    #[arg(long, default_value_t = 50, value_name = "N")]
    pub limit: u32,
    /// Only events of this release
    #[arg(long, value_name = "RELEASE")]
    pub release: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum ContextVerb {
    /// List the known clusters
    List,
    /// Add or replace a context; its token comes from --token-file, FLEET_TOKEN, or --local
    Add {
        name: String,
        /// host:port of a control node; repeat for several
        #[arg(
            long = "address",
            value_name = "HOST:PORT",
            required_unless_present = "local"
        )]
        addresses: Vec<String>,
        /// Fingerprint of the cluster's CA, as printed by fleet node init
        #[arg(
            long = "ca-fingerprint",
            value_name = "FINGERPRINT",
            required_unless_present = "local"
        )]
        ca_fingerprints: Vec<String>,
        /// File with the token, - for standard input
        #[arg(long, value_name = "FILE")]
        token_file: Option<String>,
        /// Read the addresses and credentials from the daemon of this machine
        #[arg(long, conflicts_with_all = ["addresses", "ca_fingerprints", "token_file"])]
        local: bool,
    },
    /// Set the current context
    Use { name: String },
    /// Remove a context
    Remove { name: String },
}

/// The canonical commands, without examples. The grammar looks up verbs and options in it.
pub(crate) static COMMANDS: LazyLock<clap::Command> = LazyLock::new(Cli::command);

/// Returns the command tree, including `env` in the form that users type.
#[must_use]
pub fn tree() -> clap::Command {
    let env_command = clap::Command::new("env")
        .about("Environments (env VERB ENV, env ENV VERB) and their variables (env set)")
        .after_help(
            "Without a verb: the variables of the default environment, or of -e ENV.\n\
             With a name alone: fleet env ENV describes it.",
        );
    let variables = VariableVerb::augment_subcommands(clap::Command::new("vars"));
    let variables = variables
        .get_subcommands()
        .filter(|verb| verb.get_name() != "list")
        .cloned();
    let env_command = EnvironmentVerb::augment_subcommands(env_command).subcommands(variables);
    let root = COMMANDS.clone();
    // The grammar rewrites `fleet rollback` to `releases rollback`. This copy of the verb only
    // serves help and completion.
    let releases = root.find_subcommand("releases");
    let rollback = releases.and_then(|releases| releases.find_subcommand("rollback"));
    let rollback = rollback.map(|verb| {
        let order = releases.map_or(0, clap::Command::get_display_order);
        verb.clone().display_order(order)
    });
    let root = root.subcommand(env_command).subcommands(rollback);
    examples::add(twins::mark(off::show_as_word(root)))
}

/// Parses canonical words (without the program's name).
///
/// # Errors
/// clap's own error, which also carries help and version pages.
pub fn parse(words: &[String]) -> Result<Cli, clap::Error> {
    let argv = std::iter::once("fleet").chain(words.iter().map(String::as_str));
    let matches = tree().try_get_matches_from(argv)?;
    let cli = Cli::from_arg_matches(&matches)?;
    if let Noun::Scale(options) = &cli.noun {
        options.validate()?;
    }
    Ok(cli)
}

#[cfg(test)]
mod tests;
