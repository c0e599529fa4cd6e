//! The output of commands. A view is built from an API message and is printed as JSON or as text.
//! Scripts rely on the field names.

mod access;
mod app;
mod audit;
mod autoscaling;
mod backup;
mod balancer;
mod bucket_restore;
mod build;
mod certificate;
mod channel;
mod check;
mod cluster;
mod config;
mod coverage;
mod data_move;
mod description;
mod disk;
mod domain;
mod drill;
mod environment;
mod event;
mod hosts;
mod kept;
mod key;
mod local;
mod log;
mod masking;
mod metrics;
mod node;
mod offsite;
mod overview;
mod plan;
mod preview;
mod problem;
mod process;
mod promotion;
mod protection;
mod registry;
mod release;
mod replication;
mod resource;
mod service;
mod service_variables;
mod snapshot;
mod snapshot_summary;
mod sql_script;
mod timer;
mod token;
mod usage;
mod user;
mod variables;
mod volume;
mod volume_size;
mod whitelist;

#[cfg(test)]
mod golden;

pub(crate) use access::{AccessTokenList, AccessView, IdentityView};
pub(crate) use app::{AppList, AppView};
pub(crate) use audit::AuditList;
pub(crate) use autoscaling::AutoscalingView;
pub(crate) use backup::{BackupList, BackupView, RecoveredView, RestoredView};
pub(crate) use balancer::BalancerList;
pub(crate) use bucket_restore::BucketRestoreView;
pub(crate) use build::{BuildList, BuildLogView, BuildView, CreatedBuildView};
pub(crate) use certificate::{CertificateList, CertificateView};
pub(crate) use channel::ChannelList;
pub(crate) use check::CheckView;
pub(crate) use cluster::ClusterView;
pub(crate) use config::ConfigView;
pub(crate) use coverage::CoverageView;
pub(crate) use description::DescriptionView;
pub(crate) use disk::DiskUsageView;
pub(crate) use domain::{DomainList, DomainView};
pub(crate) use drill::DrillsView;
pub(crate) use environment::EnvironmentList;
pub(crate) use event::EventView;
pub(crate) use hosts::{CreatedClusterView, HostsView};
pub(crate) use kept::{KeptFiles, KeptList};
pub(crate) use key::{HostKey, KeyList, KeyView};
pub(crate) use local::{InitView, JoinedView, LocalView};
pub(crate) use log::{LogLineView, LogList, LogSettingsView, OutputLine};
pub(crate) use masking::Masking;
pub(crate) use metrics::MetricsList;
pub(crate) use node::{NodeDescriptionView, NodeList};
pub(crate) use offsite::{BucketBackupList, BucketView, OffsiteBackupView};
pub(crate) use overview::{ExplanationList, OverviewView};
pub(crate) use plan::{PlanView, Rehearsal};
pub(crate) use preview::PreviewList;
pub(crate) use problem::ProblemList;
pub(crate) use process::{ProcessList, ProcessView};
pub(crate) use promotion::PromotionView;
pub(crate) use protection::{DnsView, ProtectionView};
pub(crate) use registry::{AddedRegistries, RegistryList};
pub(crate) use release::{CreatedReleaseView, ReleaseList, ReleaseView};
pub(crate) use resource::{ResourceList, ResourceView};
pub(crate) use service::ServiceList;
pub(crate) use service_variables::ServiceVariablesView;
pub(crate) use snapshot::{ScheduleView, SnapshotList, restore_plan};
pub(crate) use sql_script::{SqlScriptList, SqlScriptView};
pub(crate) use timer::{TimerList, TimerRunList};
pub(crate) use token::{CreatedTokenView, TokenList};
pub(crate) use usage::UsageView;
pub(crate) use user::{ProviderList, UserList};
pub(crate) use variables::{VariableChangeView, VariablesView};
pub(crate) use volume::{ConfigFileList, VolumeList};
pub(crate) use whitelist::{WhitelistList, WhitelistView};

/// A JSON array of views. Each kind of list defines its own table.
#[derive(Debug, serde::Serialize)]
#[serde(transparent)]
pub(crate) struct List<V>(Vec<V>);

impl<V> List<V> {
    pub(crate) fn new<'a, M>(messages: &'a [M]) -> Self
    where
        V: From<&'a M>,
    {
        Self(messages.iter().map(V::from).collect())
    }
}

/// Strips the prefix from the API name of an enum value. A value that only a newer cluster knows is
/// decoded as `UNSPECIFIED`, and shown as `UNKNOWN`.
fn enum_name(name: &str, prefix: &str) -> String {
    match name.strip_prefix(prefix) {
        Some("UNSPECIFIED") | None => "UNKNOWN".to_owned(),
        Some(name) => name.to_owned(),
    }
}

fn role_names(roles: &[i32]) -> Vec<String> {
    let name = |&role: &i32| {
        let role = fleet_proto::v1::NodeRole::try_from(role).unwrap_or_default();
        enum_name(role.as_str_name(), "NODE_ROLE_").to_lowercase()
    };
    roles.iter().map(name).collect()
}

/// Returns the id and commit name of a release, as in `RBCDEFGHIJK (8ef9d2f)`. Either may be empty.
pub(crate) fn release_label(id: &str, name: &str) -> String {
    match (id, name) {
        ("", only) | (only, "") => only.to_owned(),
        _ if id == name => id.to_owned(),
        _ => format!("{id} ({name})"),
    }
}

/// Returns the id and commit name of a release for a wide table. Otherwise returns `narrow`, the
/// one value that scripts expect.
fn release_cell(id: &str, name: &str, wide: bool, narrow: &str) -> String {
    if wide {
        release_label(id, name)
    } else {
        narrow.to_owned()
    }
}

/// Returns escaped, indented text below a title, or nothing if the text is empty.
fn paragraph(title: &str, text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    let lines = crate::output::escape_lines(text);
    format!(
        "\n{}:\n  {}\n",
        crate::output::escape(title),
        lines.join("\n  ")
    )
}

/// Returns each item escaped, as ` - item`. Its further lines, such as the last output of a process,
/// are indented.
fn bullets(items: &[impl AsRef<str>]) -> String {
    let line = |item: &str| {
        let lines: Vec<_> = item.lines().map(crate::output::escape).collect();
        format!(" - {}\n", lines.join("\n   "))
    };
    items.iter().map(|item| line(item.as_ref())).collect()
}

/// Returns `heading` and the [`bullets`], or nothing if there are no items.
fn bullets_below(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    format!("{heading}{}", bullets(items))
}

/// Joins the lines of a reason that ends with the last output of a process, for a list that has one
/// line for each item.
fn one_line(text: &str) -> String {
    let text = text.replacen(":\n  ", ": ", 1);
    text.replace("\n  ", " | ")
}

/// Converts a string of the API, in which empty means absent.
fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

fn on_off(on: bool) -> &'static str {
    if on { "ON" } else { "OFF" }
}

/// Formats an optional cell.
fn or_empty(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}
