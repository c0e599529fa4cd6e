//! The format level that each command needs, and when the level of a cluster may be raised.

use std::collections::BTreeMap;

use crate::{
    Command, Rejection, State,
    cluster::format::FormatLevel,
    cluster::node::Role,
    command::{AcmeChange, BuildStepResult, CertificateChange, NodeChange},
    ids::NodeId,
    manifest::{Manifest, RuntimeOptions, Service},
    rejection::Code,
};

impl Command {
    /// Returns the lowest level that can encode this command with all its fields.
    #[must_use]
    pub fn format_level(&self) -> FormatLevel {
        match self {
            Self::RaiseFormatLevel { level, .. } => *level,
            Self::Set(setting) => setting.format_level(),
            Self::CreateBuild(build) if build.images.is_empty() && build.layers.is_empty() => {
                build.manifest.format_level()
            }
            Self::Certificate(change)
                if matches!(
                    **change,
                    CertificateChange::Acme(AcmeChange::SetRenewalWindow { .. })
                ) =>
            {
                FormatLevel::V2
            }
            Self::Observe { reports, .. } if reports.iter().any(|r| !r.ports.is_empty()) => {
                FormatLevel::V2
            }
            Self::ReportBuild(report)
                if report.end == BuildStepResult::Images
                    || !report.images.is_empty()
                    || !report.layers.is_empty() =>
            {
                FormatLevel::V2
            }
            Self::ChangeNode {
                change: NodeChange::Address(_),
                ..
            }
            | Self::CreateBuild(_)
            | Self::Logs(_)
            | Self::SetRegistry(_)
            | Self::RemoveRegistry { .. }
            | Self::Resource(..)
            | Self::Job(_)
            | Self::Volume(_)
            | Self::SetConfig { .. }
            | Self::Snapshot(_)
            | Self::Key(_)
            | Self::MoveBalancerPort(_)
            | Self::Timer(_)
            | Self::RecordSession(_)
            | Self::Git(..)
            | Self::SqlScript(..)
            | Self::CloneEnvironment { .. }
            | Self::AdvanceClone(_)
            | Self::SetClock { .. } => FormatLevel::V2,
            _ => FormatLevel::V1,
        }
    }
}

/// The command that raises the cluster to `level`. `supported` has the highest supported level of
/// each control node that responded.
///
/// # Errors
/// If a control node did not respond or does not support the level.
pub fn raise(
    state: &State,
    level: FormatLevel,
    supported: &BTreeMap<NodeId, FormatLevel>,
) -> Result<Command, Rejection> {
    for node in state.nodes_with(Role::Control) {
        let name = &node.name;
        let (problem, hint) = match supported.get(&node.id) {
            Some(highest) if *highest >= level => continue,
            Some(highest) => (
                format!("supports only level {highest}"),
                "upgrade fleetd on all nodes first; `fleet node list` shows their versions".into(),
            ),
            None => (
                "does not respond".to_owned(),
                format!("start it, or remove it: fleet node remove {name}"),
            ),
        };
        let message = format!("this needs format level {level}, but control node {name} {problem}");
        return Err(Rejection::new(Code::Unsupported, message).hint(hint));
    }
    let confirmed = supported.keys().copied().collect();
    Ok(Command::RaiseFormatLevel { level, confirmed })
}

/// Checks that a node that supports levels up to `supported` can join with the control role.
///
/// # Errors
/// If the cluster is at a higher level.
pub fn check_join(state: &State, supported: FormatLevel) -> Result<(), Rejection> {
    let level = state.format_level();
    if supported >= level {
        return Ok(());
    }
    let message = format!(
        "the cluster is at format level {level}, but this fleetd supports only level {supported}: \
         upgrade it, then join again"
    );
    Err(Rejection::new(Code::Unsupported, message))
}

impl Manifest {
    pub(crate) fn format_level(&self) -> FormatLevel {
        let needs_v2 = |service: &Service| {
            let mut build = service.build.iter();
            service.runtime != RuntimeOptions::default()
                || !service.ports.is_empty()
                || !service.links.is_empty()
                || service.check_ports().next().is_some()
                || service.external_metric.is_some()
                || service.requests.gpus.is_some()
                || !service.numbers.is_empty()
                || build.any(|build| build.target.is_some() || !build.secrets.is_empty())
        };
        if !self.timers.is_empty()
            || self.release.is_some()
            || !self.resources.is_empty()
            || !self.balancers.is_empty()
            || self.services.values().any(needs_v2)
        {
            FormatLevel::V2
        } else {
            FormatLevel::V1
        }
    }
}
