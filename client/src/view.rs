//! The output of commands. A view is built from an API message and is printed as JSON or as text,
//! so both have the same content. Scripts rely on the field names.

mod app;
mod autoscaling;
mod backup;
mod build;
mod certificate;
mod cluster;
mod config;
mod description;
mod disk;
mod environment;
mod event;
mod key;
mod local;
mod log;
mod masking;
mod node;
mod overview;
mod problem;
mod process;
mod promotion;
mod registry;
mod release;
mod service;
mod timer;
mod token;
mod variables;
mod whitelist;

#[cfg(test)]
mod golden;

pub(crate) use app::{AppList, AppView};
pub(crate) use autoscaling::AutoscalingView;
pub(crate) use backup::{BackupList, BackupView, RecoveredView, RestoredView};
pub(crate) use build::{BuildList, BuildLogView, BuildView, BuiltView};
pub(crate) use certificate::{CertificateList, CertificateView};
pub(crate) use cluster::ClusterView;
pub(crate) use config::ConfigView;
pub(crate) use description::DescriptionView;
pub(crate) use disk::DiskUsageView;
pub(crate) use environment::EnvironmentList;
pub(crate) use event::EventView;
pub(crate) use key::{HostKey, KeyList, KeyView};
pub(crate) use local::{FoundedView, JoinedView, LocalView};
pub(crate) use log::{LogLineView, LogList, LogSettingsView, OutputLine};
pub(crate) use masking::Masking;
pub(crate) use node::{NodeDescriptionView, NodeList};
pub(crate) use overview::{ExplanationList, OverviewView};
pub(crate) use process::{ProcessList, ProcessView};
pub(crate) use promotion::PromotionView;
pub(crate) use registry::{AddedRegistries, RegistryList};
pub(crate) use release::{CreatedReleaseView, ReleaseList, ReleaseView};
pub(crate) use service::ServiceList;
pub(crate) use timer::{TimerList, TimerRunList};
pub(crate) use token::{CreatedTokenView, TokenList};
pub(crate) use variables::{VariableChangeView, VariablesView};
pub(crate) use whitelist::{WhitelistList, WhitelistView};

/// Returns the API name of an enum value without its prefix, or `UNKNOWN` for a value that only a
/// newer cluster knows.
fn word<E: TryFrom<i32>>(value: i32, prefix: &str, name: impl Fn(&E) -> &'static str) -> String {
    let full = E::try_from(value).map_or("UNKNOWN", |known| name(&known));
    match full.strip_prefix(prefix) {
        Some("UNSPECIFIED") | None => "UNKNOWN".to_owned(),
        Some(word) => word.to_owned(),
    }
}

/// Returns the id and git name of a release, as in `RBCDEFGHIJK (8ef9d2f)`. Either may be empty.
pub(crate) fn label(id: &str, name: &str) -> String {
    match (id, name) {
        ("", one) | (one, "") => one.to_owned(),
        _ if id == name => id.to_owned(),
        _ => format!("{id} ({name})"),
    }
}

/// Returns both names of a release for a wide table, and otherwise `narrow`, which scripts expect.
fn release_cell(id: &str, name: &str, wide: bool, narrow: &str) -> String {
    if wide {
        label(id, name)
    } else {
        narrow.to_owned()
    }
}

fn on_off(on: bool) -> &'static str {
    if on { "ON" } else { "OFF" }
}

fn left<const N: usize>(names: [&'static str; N]) -> [(&'static str, crate::output::Align); N] {
    names.map(|name| (name, crate::output::Align::Left))
}
