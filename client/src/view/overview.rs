//! The output of `fleet status`, `fleet top` and `fleet why`.

use fleet_proto::v1::{EnvironmentOverview, ExplainResponse, GetOverviewResponse};
use serde::Serialize;

use super::{
    DrillsView,
    problem::{self, ProblemView, STALE_NOTE},
    replication::ReplicationView,
};
use crate::output::{Table, Time, escape};

/// The maximum number of problems that the text shows for one environment.
const MAX_PROBLEMS: usize = 3;

#[derive(Debug, Serialize)]
pub(crate) struct OverviewView {
    environments: Vec<EnvironmentRow>,
    problems: Vec<ProblemView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drills: Option<DrillsView>,
    #[serde(skip_serializing_if = "String::is_empty")]
    protection: String,
    stale: bool,
}

#[derive(Debug, Serialize)]
struct EnvironmentRow {
    app: String,
    environment: String,
    release_id: String,
    /// The name of the active release. It and `release_id` are empty if no release is active.
    release: String,
    /// The number of ready frontends, of the active release and of a deploy in progress.
    ready: u32,
    desired: u32,
    requests_per_second: Option<f64>,
    errors_per_second: Option<f64>,
    deployed: Time,
    deployed_by: String,
    deploying: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    asleep: bool,
    problems: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    databases: Vec<ReplicationView>,
}

impl From<EnvironmentOverview> for EnvironmentRow {
    fn from(row: EnvironmentOverview) -> Self {
        Self {
            app: row.app,
            environment: row.environment,
            release_id: row.release_id,
            release: row.release,
            ready: row.ready,
            desired: row.desired,
            requests_per_second: row.requests_per_second,
            errors_per_second: row.errors_per_second,
            deployed: Time(row.deployed),
            deployed_by: row.deployed_by,
            deploying: row.deploying,
            asleep: row.asleep,
            problems: row.problems,
            databases: row.databases.into_iter().map(Into::into).collect(),
        }
    }
}

impl EnvironmentRow {
    fn release(&self) -> String {
        match self.release_id.as_str() {
            "" => String::new(),
            id => super::release_label(id, &self.release),
        }
    }

    fn last_deploy(&self, now_ms: u64) -> String {
        match self.deploying {
            true => "in progress".to_owned(),
            false => self.deployed.ago(now_ms),
        }
    }

    fn problem_lines(&self) -> Vec<String> {
        let Self {
            app, environment, ..
        } = self;
        let more = self.problems.len().saturating_sub(MAX_PROBLEMS);
        let more = (more > 0).then(|| format!("{more} more: fleet why {app} -e {environment}"));
        let shown = self.problems.iter().take(MAX_PROBLEMS).chain(&more);
        shown
            .map(|text| format!("{app}/{environment}: {text}"))
            .collect()
    }
}

impl OverviewView {
    pub(crate) fn new(response: GetOverviewResponse) -> Self {
        Self {
            environments: response.environments.into_iter().map(Into::into).collect(),
            problems: response.problems.iter().map(Into::into).collect(),
            notes: response.notes,
            drills: response.drills.as_ref().map(Into::into),
            protection: response.protection,
            stale: response.stale,
        }
    }

    pub(crate) fn has_problems(&self) -> bool {
        !self.problems.is_empty() || self.environments.iter().any(|it| !it.problems.is_empty())
    }

    pub(crate) fn text(&self, now_ms: u64) -> String {
        let rows = &self.environments;
        let rate = |rate: Option<f64>| rate.map_or("-".to_owned(), |rate| format!("{rate:.1}"));
        let table = Table::plain(rows)
            .column("APP", |row| or_dash(&row.app))
            .column("ENV", |row| or_dash(&row.environment))
            .column("RELEASE", |row| or_dash(&row.release()))
            .column("READY", |row| match row.asleep && row.desired == 0 {
                true => "asleep".to_owned(),
                false => format!("{}/{}", row.ready, row.desired),
            })
            .column("REQ/S", |row| rate(row.requests_per_second))
            .column("ERR/S", |row| rate(row.errors_per_second))
            .column("DEPLOYED", |row| or_dash(&row.last_deploy(now_ms)))
            .column("BY", |row| or_dash(&row.deployed_by));
        let problems: Vec<_> = rows.iter().flat_map(|row| row.problem_lines()).collect();
        let table = match rows.is_empty() {
            true => "No apps. Create one with: fleet apps create NAME\n".to_owned(),
            false => table.render(),
        };
        let databases = rows.iter().flat_map(|row| {
            row.databases
                .iter()
                .map(|it| (format!("{}/{}", row.app, row.environment), it))
        });
        let drills = self
            .drills
            .iter()
            .map(|it| format!("\nRestore drills: {}\n", it.summary(now_ms)));
        let protection = (!self.protection.is_empty())
            .then(|| format!("\nProtection: {}\n", escape(&self.protection)));
        table
            + &ReplicationView::table(&Vec::from_iter(databases), now_ms)
            + &String::from_iter(drills)
            + &String::from_iter(protection)
            + &problem::section(&self.problems, &problems)
            + if self.stale { STALE_NOTE } else { "" }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ExplanationList {
    explanations: Vec<ExplanationRow>,
    stale: bool,
}

#[derive(Debug, Serialize)]
struct ExplanationRow {
    at: Time,
    /// Whether the condition has held since `at` and still does.
    current: bool,
    app: String,
    environment: String,
    text: String,
    user: String,
}

impl ExplanationList {
    pub(crate) fn new(response: ExplainResponse) -> Self {
        let rows = response.explanations.into_iter().map(|row| ExplanationRow {
            at: Time(row.at),
            current: row.current,
            app: row.app,
            environment: row.environment,
            text: row.text,
            user: row.user,
        });
        Self {
            explanations: rows.collect(),
            stale: response.stale,
        }
    }

    pub(crate) fn text(&self) -> String {
        let table = Table::plain(&self.explanations)
            .column("WHEN", |row| {
                let since = if row.current { "since " } else { "" };
                format!("{since}{}", row.at.to_the_second())
            })
            .column("WHERE", |row| match row.app.as_str() {
                "" => "cluster".to_owned(),
                app => format!("{app}/{}", row.environment),
            })
            .column("BY", |row| or_dash(&row.user))
            .column("REASON", |row| super::one_line(&row.text));
        table.render() + if self.stale { STALE_NOTE } else { "" }
    }
}

pub(super) fn or_dash(cell: &str) -> String {
    if cell.is_empty() { "-" } else { cell }.to_owned()
}
