//! The Prometheus metrics of the control process. docs/reference/metrics.md describes them.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use fleet_metrics::{Family, Kind, Page, Process};
use fleet_model::{
    State,
    process::frontend::Phase,
    status::{Problem, problems::merged},
};
use fleet_raft::Leadership;

use crate::context::Context;

const TERM: Family = Family::new(
    Kind::Gauge,
    "fleet_control_raft_term",
    &[],
    "current Raft term of this node",
);
const LEADER: Family = Family::new(
    Kind::Gauge,
    "fleet_control_raft_leader",
    &[],
    "1 if this node is the leader, else 0",
);
const APPLIED: Family = Family::new(
    Kind::Gauge,
    "fleet_control_applied_index",
    &[],
    "index of the last log entry that this node has applied",
);
const SNAPSHOT: Family = Family::new(
    Kind::Gauge,
    "fleet_control_snapshot_index",
    &[],
    "last log index in this node's latest snapshot",
);
const FSYNCS: Family = Family::new(
    Kind::Counter,
    "fleet_control_log_fsyncs_total",
    &[],
    "number of times that the log was synced to disk",
);
const SENT: Family = Family::new(
    Kind::Counter,
    "fleet_control_artefact_sent_bytes_total",
    &[],
    "bytes of artefacts and image layers that this node has sent to other nodes",
);
const ROUTE_VERSION: Family = Family::new(
    Kind::Gauge,
    "fleet_control_route_generation",
    &[],
    "route version in the state of this node",
);
const FRONTENDS: Family = Family::new(
    Kind::Gauge,
    "fleet_control_frontends",
    &["state"],
    "frontends of the cluster by their last reported state, as applied on this node",
);
const BACKUP_TIME: Family = Family::new(
    Kind::Gauge,
    "fleet_control_offsite_backup_timestamp_seconds",
    &[],
    "time of the state in the last off-site backup; 0 without one",
);
const BACKUP_BYTES: Family = Family::new(
    Kind::Gauge,
    "fleet_control_offsite_backup_bytes",
    &[],
    "size of the last off-site backup with its images and snapshots",
);
const BACKUP_COMPLETE: Family = Family::new(
    Kind::Gauge,
    "fleet_control_offsite_backup_complete",
    &[],
    "1 if the last off-site backup lacks nothing, else 0",
);
const BACKUP_FAILURES: Family = Family::new(
    Kind::Gauge,
    "fleet_control_offsite_backup_failures",
    &[],
    "attempts that have failed since the last off-site backup",
);
const PROBLEM: Family = Family::new(
    Kind::Gauge,
    "fleet_problem",
    &["kind", "severity", "app", "environment", "subject"],
    "1 for each current problem, as far as this node knows it",
);
const PROBLEMS_CPU: Family = Family::new(
    Kind::Counter,
    "fleet_control_problems_cpu_seconds_total",
    &[],
    "CPU time of the periodic evaluation of the list of problems",
);

const PHASES: [Phase; 9] = [
    Phase::Assigned,
    Phase::Fetching,
    Phase::Starting,
    Phase::Healthy,
    Phase::Unhealthy,
    Phase::Stopping,
    Phase::Stopped,
    Phase::Failed,
    Phase::Lost,
];

/// The values that are not in the state.
#[derive(Clone, Debug, Default)]
struct LocalMetrics {
    leadership: Leadership,
    applied: u64,
    snapshot: Option<u64>,
    fsyncs: u64,
    sent_bytes: u64,
    problems: Vec<Problem>,
    problems_micros: u64,
}

/// Returns the metrics address of the control process: the port after the metrics port of the
/// ingress.
pub(crate) fn address(ingress: SocketAddr) -> SocketAddr {
    let mut address = ingress;
    // Never saturates, because the settings reject port 65535 for the ingress's metrics.
    address.set_port(ingress.port().saturating_add(1));
    address
}

/// Serves the metrics until dropped. Returns at once if no address is configured.
pub(crate) async fn run(context: Arc<Context>) {
    let Some(ingress) = context.node.settings.metrics_listen else {
        return;
    };
    let process = Process::start();
    let alarms = context.alarms.clone();
    let page = move || {
        let (consensus, state) = (&context.consensus, context.local_state());
        // A borrow lasts until the end of its statement. The list borrows the leadership again, which
        // would never return if a writer had begun to wait in between.
        let leadership = consensus.leadership().borrow().clone();
        let applied = *consensus.applied().borrow();
        let values = LocalMetrics {
            leadership,
            applied,
            snapshot: consensus.snapshot_index(),
            fsyncs: consensus.counters().fsyncs,
            sent_bytes: context
                .blobs
                .sent_bytes()
                .load(std::sync::atomic::Ordering::Relaxed),
            problems_micros: (context.monitor.tracker_micros)
                .load(std::sync::atomic::Ordering::Relaxed),
            problems: merged(super::problems::list(&context, &state)),
        };
        page(&values, &state, &process)
    };
    fleet_metrics::serve(address(ingress), page, move || alarms.reasons_not_ready()).await;
}

fn page(local: &LocalMetrics, state: &State, process: &Process) -> String {
    let mut page = Page::new();
    page.write_unlabelled(&TERM, local.leadership.term);
    page.write_unlabelled(&LEADER, u64::from(local.leadership.is_self));
    page.write_unlabelled(&APPLIED, local.applied);
    page.write_unlabelled(&SNAPSHOT, local.snapshot.unwrap_or_default());
    page.write_unlabelled(&FSYNCS, local.fsyncs);
    page.write_unlabelled(&SENT, local.sent_bytes);
    page.write_unlabelled(&ROUTE_VERSION, state.route_version);
    let mut counts = BTreeMap::from(PHASES.map(|phase| (phase, 0_u64)));
    counts.extend(state.frontends_per_phase());
    let mut frontends = page.family(&FRONTENDS);
    for (phase, count) in counts {
        frontends.add(&[&phase.to_string()], count);
    }
    let offsite = state.backups.offsite.as_ref();
    let last = offsite.and_then(|offsite| offsite.last.as_ref());
    let is_complete = last.is_some_and(|last| last.gaps.is_none() && last.missing_blobs == 0);
    let failure = offsite.and_then(|offsite| offsite.failure.as_ref());
    page.write_unlabelled(
        &BACKUP_TIME,
        last.map_or(0, |last| last.attempt.at.0 / 1_000),
    );
    page.write_unlabelled(&BACKUP_BYTES, last.map_or(0, |last| last.total_bytes));
    page.write_unlabelled(&BACKUP_COMPLETE, u64::from(is_complete));
    page.write_unlabelled(
        &BACKUP_FAILURES,
        failure.map_or(0, |it| u64::from(it.count)),
    );
    page.write_unlabelled(&PROBLEMS_CPU, local.problems_micros as f64 / 1e6);
    let mut problems = page.family(&PROBLEM);
    for it in &local.problems {
        let (app, environment) = it
            .environment
            .as_ref()
            .map_or(("", ""), |key| (key.app.as_str(), key.name.as_str()));
        problems.add(
            &[
                it.kind.as_str(),
                it.severity.as_str(),
                app,
                environment,
                &it.subject,
            ],
            1_u64,
        );
    }
    process.write(&mut page);
    page.into_text()
}

#[cfg(test)]
mod tests {
    use fleet_metrics::PROCESS;

    use super::*;

    /// The metrics of the control process, without those that every process has.
    const CONTROL: [Family; 14] = [
        TERM,
        LEADER,
        APPLIED,
        SNAPSHOT,
        FSYNCS,
        SENT,
        ROUTE_VERSION,
        FRONTENDS,
        BACKUP_TIME,
        BACKUP_BYTES,
        BACKUP_COMPLETE,
        BACKUP_FAILURES,
        PROBLEM,
        PROBLEMS_CPU,
    ];

    #[test]
    fn every_kind_of_problem_is_in_the_gauge_and_in_both_kinds_of_status() {
        use fleet_model::status::{ProblemKind, problems::Sections};
        let (app, name) = (
            fleet_model::ids::AppName::parse("shop").unwrap(),
            fleet_model::ids::EnvironmentName::parse("prod").unwrap(),
        );
        let key = fleet_model::ids::EnvironmentKey { app, name };
        for &kind in ProblemKind::ALL {
            let problems = vec![Problem {
                environment: kind.is_of_environment().then(|| key.clone()),
                ..Problem::of_cluster(kind, "the detail")
            }];
            let of_cluster = Sections::of(&problems);
            let status = of_cluster.clone().for_overview(true);
            let is_shown =
                |it: &Sections<'_>| !it.of_cluster.is_empty() || it.notes == ["the detail"];
            match kind.is_of_environment() {
                true => assert_eq!(status.rows[&key], ["the detail"]),
                false => assert!(is_shown(&status) && is_shown(&of_cluster), "{kind:?}"),
            }
            let values = LocalMetrics {
                problems,
                ..LocalMetrics::default()
            };
            let text = page(&values, &State::default(), &Process::start());
            let series = format!("fleet_problem{{kind=\"{}\"", kind.as_str());
            assert!(
                text.lines()
                    .any(|it| it.starts_with(&series) && it.ends_with(" 1")),
                "{series}"
            );
        }
    }

    #[test]
    fn every_family_is_shown_and_documented() {
        let text = page(
            &LocalMetrics {
                problems: vec![Problem::of_cluster(
                    fleet_model::status::ProblemKind::NoLeader,
                    "",
                )],
                ..LocalMetrics::default()
            },
            &State::default(),
            &Process::start(),
        );
        let read = fleet_metrics::read(&text).unwrap();
        let path = "../../docs/reference/metrics.md";
        let manual = std::fs::read_to_string(path).unwrap();
        let expected =
            fleet_metrics::replace_docs_table(&manual, "## Control metrics", &read).unwrap();
        match std::env::var_os("UPDATE_DOCS") {
            Some(_) => std::fs::write(path, expected).unwrap(),
            None => assert!(
                manual == expected,
                "{path} is outdated: run this test with UPDATE_DOCS=1"
            ),
        }
        let families = CONTROL.iter().chain(&PROCESS);
        let mut names: Vec<_> = families.map(|family| family.name).collect();
        names.sort_unstable();
        assert_eq!(read.keys().collect::<Vec<_>>(), names);
        let states = read[FRONTENDS.name].samples.len();
        assert_eq!(
            states,
            PHASES.len(),
            "states without frontends are listed too"
        );
    }
}
