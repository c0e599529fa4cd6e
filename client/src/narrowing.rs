//! Refuses `-a` and `-e` where a command would grant, change or destroy more than they name.
//!
//! Both flags are global, and scripts pass them everywhere, so a command that only reads or adds
//! something unused accepts them. `FLEET_APP` and the directory are defaults, and narrow nothing.

use self::Reach::{App, Cluster, Selected};
use crate::args::{
    AccessTokenVerb, AccessVerb, AppExport, AppImport, AppVerb, BackupVerb, BuildVerb, CaVerb,
    CertificateVerb, ClusterVerb, ConfigVerb, DashboardVerb, GitVerb, Globals, KeyVerb, NodeVerb,
    NotificationVerb, Noun, PreviewVerb, RegistryVerb, ReleaseVerb, RobotVerb, SqlVerb, SsoVerb,
    TeamNoun, TokenVerb, TrustVerb, UserVerb, WhitelistVerb,
};
use crate::failure::{Failure, Result};

/// What a command affects, with the narrower command if there is one.
enum Reach {
    /// At most what the flags select.
    Selected,
    App(Option<&'static str>),
    Cluster(Option<&'static str>),
}

pub(crate) fn check(noun: &Noun, flags: &Globals) -> Result {
    refuse_second_name(noun, flags)?;
    let app = flags.app.as_ref().filter(|it| *it != "*");
    let (flag, whole, narrower) = match (reach(noun, flags), app, &flags.env) {
        (App(narrower), _, Some(name)) => (format!("-e {name}"), "app", narrower),
        (Cluster(narrower), _, Some(name)) => (format!("-e {name}"), "cluster", narrower),
        (Cluster(narrower), Some(name), None) => (format!("-a {name}"), "cluster", narrower),
        _ => return Ok(()),
    };
    let message =
        format!("this command applies to the whole {whole}, and {flag} does not limit it");
    let omit = format!("for the whole {whole}, omit {flag}");
    Err(Failure::usage(message).hint(match narrower {
        Some(command) => format!("you may mean: fleet {command}; {omit}"),
        None => omit,
    }))
}

/// Refuses a flag that contradicts the name in an argument.
fn refuse_second_name(noun: &Noun, flags: &Globals) -> Result {
    let (name, kind, flag, value) = match noun {
        Noun::Apps(
            AppVerb::Delete { name, .. }
            | AppVerb::Rename { name, .. }
            | AppVerb::Cancel { name: Some(name) }
            | AppVerb::Lock { name: Some(name) }
            | AppVerb::Unlock { name: Some(name) }
            | AppVerb::Export(AppExport {
                name: Some(name), ..
            })
            | AppVerb::Import(AppImport {
                name: Some(name), ..
            }),
        ) => (name, "apps", "-a", &flags.app),
        Noun::Preview(
            PreviewVerb::Destroy { name }
            | PreviewVerb::Reset { name }
            | PreviewVerb::Share { name, .. },
        ) => (name, "environments", "-e", &flags.env),
        _ => return Ok(()),
    };
    match value.as_ref().filter(|it| *it != name) {
        Some(other) => Err(Failure::usage(format!(
            "two {kind} are named: {name} and {flag} {other}"
        ))),
        None => Ok(()),
    }
}

/// It lists every noun, so that a new one does not compile without a decision.
#[rustfmt::skip]
fn reach(noun: &Noun, flags: &Globals) -> Reach {
    match noun {
        Noun::Apps(AppVerb::Delete { .. }) => App(Some("env destroy ENV -a APP")),
        Noun::Apps(AppVerb::Lock { .. } | AppVerb::Unlock { .. }) => App(Some("env protected ENV on|off -a APP")),
        Noun::Apps(AppVerb::Rename { .. }) => App(None),
        Noun::Release(ReleaseVerb::Destroy { .. }) | Noun::Builds(BuildVerb::Destroy { .. }) => {
            App(Some("env unload ENV RELEASE"))
        }
        Noun::Preview(PreviewVerb::Enable(_)) => App(Some("preview enable --template ENV")),
        Noun::Preview(PreviewVerb::Disable) => App(Some("preview destroy NAME")),
        Noun::Config(verb) => of_config(verb),

        Noun::Key(KeyVerb::Add(key)) if flags.env.is_none() && key.environments.is_empty() => {
            Cluster(Some("key add NAME --environments APP/ENV,APP/ENV"))
        }
        Noun::Cert(CertificateVerb::Add(certificate)) if !certificate.replace => Selected,
        Noun::Cert(CertificateVerb::Add(_) | CertificateVerb::Remove { .. }) => Cluster(Some("env cert ENV CERT")),
        Noun::Whitelist(WhitelistVerb::Allow { .. } | WhitelistVerb::Revoke { .. } | WhitelistVerb::Destroy { .. }) => {
            Cluster(Some("env whitelist ENV WHITELIST"))
        }
        Noun::Dashboard(DashboardVerb::Allow { networks }) if !networks.is_empty() => Cluster(None),
        Noun::Registries(RegistryVerb::List)
        | Noun::Notifications(
            NotificationVerb::List | NotificationVerb::Add(_) | NotificationVerb::Test { .. }
            | NotificationVerb::Heartbeat { url: None },
        )
        | Noun::Node(
            NodeVerb::List | NodeVerb::Describe { .. } | NodeVerb::Status | NodeVerb::Disk
            | NodeVerb::Token(TokenVerb::List),
        ) => Selected,
        Noun::Cluster(verb) if is_harmless(verb) => Selected,
        Noun::Key(KeyVerb::Remove { .. }) | Noun::Registries(_) | Noun::Notifications(_) | Noun::Node(_)
        | Noun::Cluster(_) => Cluster(None),
        Noun::Team(noun) => of_team(noun),

        Noun::Apps(_) | Noun::Attach { .. } | Noun::Audit(_) | Noun::Balancers(_) | Noun::Build(_) | Noun::Builds(_)
        | Noun::Canary(_) | Noun::Cert(_) | Noun::Check(_) | Noun::Completion { .. } | Noun::Configs
        | Noun::Context(_) | Noun::Cp(_) | Noun::Dashboard(_) | Noun::Database(_) | Noun::Deploy(_)
        | Noun::Domains(_) | Noun::Envs(_) | Noun::Events(_) | Noun::Exec(_) | Noun::Init(_) | Noun::Kept(_)
        | Noun::Key(_) | Noun::Log(_) | Noun::Logs(_) | Noun::Metrics(_) | Noun::Plan(_) | Noun::Preview(_)
        | Noun::Problems(_) | Noun::Promote(_) | Noun::Proxy(_) | Noun::Ps(_) | Noun::Release(_) | Noun::Releases(_)
        | Noun::Report(_) | Noun::Resources(_) | Noun::Restart { .. } | Noun::Run(_) | Noun::Scale(_)
        | Noun::Services(_) | Noun::Snapshot(_) | Noun::Status(_) | Noun::Timers(_) | Noun::Top(_) | Noun::Vars(_)
        | Noun::Test(_) | Noun::Version | Noun::Volumes(_) | Noun::Whitelist(_) | Noun::Why(_) => Selected,
    }
}

fn of_config(verb: &ConfigVerb) -> Reach {
    match verb {
        ConfigVerb::Git(GitVerb::Repo { url: Some(_), .. } | GitVerb::Repo { unset: true, .. }) => {
            App(Some("env track ENV"))
        }
        ConfigVerb::Git(
            GitVerb::Publickey { rotate: true } | GitVerb::Webhook { rotate: true },
        ) => App(None),
        ConfigVerb::Sql(sql)
            if matches!(sql.verb, Some(SqlVerb::Add { .. } | SqlVerb::Remove { .. })) =>
        {
            App(Some("env create ENV --sql-scripts NAME"))
        }
        _ => Selected,
    }
}

fn of_team(noun: &TeamNoun) -> Reach {
    match noun {
        TeamNoun::User(UserVerb::Remove { .. })
        | TeamNoun::Robot(RobotVerb::Remove { .. })
        | TeamNoun::Trust(TrustVerb::Remove { .. }) => {
            Cluster(Some("access revoke NAME APP[/ENV]"))
        }
        TeamNoun::User(UserVerb::Unblock { .. })
        | TeamNoun::Access(
            AccessVerb::Grant {
                create_apps: true, ..
            }
            | AccessVerb::Revoke {
                create_apps: true, ..
            },
        )
        | TeamNoun::Token(AccessTokenVerb::Revoke { .. })
        | TeamNoun::Sso(SsoVerb::Add(_) | SsoVerb::Remove { .. }) => Cluster(None),
        _ => Selected,
    }
}

fn is_harmless(verb: &ClusterVerb) -> bool {
    match verb {
        ClusterVerb::Status { .. } | ClusterVerb::Ca(CaVerb::Show) => true,
        ClusterVerb::Domain { name, .. } => name.is_none(),
        ClusterVerb::Protect(options) => options.dry_run,
        ClusterVerb::Dns(options) => options.dns.is_none() && !options.off,
        ClusterVerb::Backup(options) => matches!(
            options.verb,
            Some(
                BackupVerb::List { .. }
                    | BackupVerb::Verify { .. }
                    | BackupVerb::Now { .. }
                    | BackupVerb::Drill { every: None, .. }
                    | BackupVerb::Schedule { every: None, .. }
            )
        ),
        _ => false,
    }
}
