//! The status reports that the agent sends to the control plane. They include the error of a
//! crashed managed process, which cannot report it itself.

use std::time::Duration;

use fleet_local::{
    config::Node,
    status::{self, Alarms},
};
use fleet_model::status::{ProblemKind, Report, Source};
use fleet_supervisor::{EventKind, ExitStatus, ProcessEvent};

use crate::{last_error, listeners, proxy::Proxy, upgrade::Upgrades};

/// A restarted process has recovered once it has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Sends status reports until the future is dropped.
pub(super) async fn publish(node: &Node, alarms: &Alarms, upgrades: &Upgrades) {
    let next = || {
        let listeners = listeners::public(&node.settings).unwrap_or_default();
        let has_ipv6 = listeners
            .iter()
            .any(|it| it.purpose == "HTTP" && it.address.starts_with('['));
        let mut public_addresses = node.settings.public_addresses();
        public_addresses.retain(|it| it.is_ipv4() || has_ipv6);
        let report = Report {
            public_addresses,
            upgrade: upgrades.state(),
            load: crate::load::measure(),
            listeners: listeners.into(),
            ..status::report(node, alarms)
        };
        (report, node.control_addresses())
    };
    let restart = upgrades.restart.clone();
    status::publish(&node.trust, Source::Agent, next, restart).await;
}

/// Raises an alarm when the supervisor restarts control, the ingress or the gateway.
pub(super) fn record(alarms: &Alarms, event: &ProcessEvent) {
    let (EventKind::Restarting, Some(exit)) = (event.kind, &event.process.exit) else {
        return;
    };
    let (kind, name) = match event.process.id.as_str() {
        "control" => (ProblemKind::ControlFailed, "control"),
        _ if Proxy::GATEWAY.number(&event.process).is_some() => {
            (ProblemKind::GatewayFailed, "gateway")
        }
        _ => (ProblemKind::IngressFailed, "ingress"),
    };
    let cause = match exit.status() {
        _ if exit.out_of_memory => None,
        // After SIGKILL, the last lines of output are unrelated to the cause.
        ExitStatus::Signal(libc::SIGKILL) => None,
        _ => last_error::find(&exit.output),
    };
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    let detail = format!("{name} process {exit}{cause}");
    alarms.raise_for(kind, detail, event.restart_in + STABLE_AFTER);
}
