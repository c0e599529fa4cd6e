//! `status`, `top` and `why`.

use fleet_proto::v1::{EnvironmentOverview, ExplainResponse, GetOverviewResponse, Instant};
use serde::Serialize;

use super::problem::{self, ProblemView};
use crate::output::{Plain, ago, rfc3339, to_the_second};

/// The maximum number of problems that the text shows for one environment.
const MAX_PROBLEMS: usize = 3;

const STALE: &str = "\nThe leader has not confirmed this. It may be outdated or incomplete.\n";

#[derive(Debug, Serialize)]
pub(crate) struct OverviewView {
    environments: Vec<EnvironmentRow>,
    problems: Vec<ProblemView>,
    stale: bool,
}

#[derive(Debug, Serialize)]
struct EnvironmentRow {
    app: String,
    environment: String,
    release_id: String,
    release: String,
    ready: u32,
    desired: u32,
    requests_per_second: Option<f64>,
    errors_per_second: Option<f64>,
    deployed: Option<String>,
    deployed_by: String,
    deploying: bool,
    problems: Vec<String>,
    #[serde(skip)]
    deployed_at: Option<Instant>,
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
            deployed: rfc3339(row.deployed.as_ref()),
            deployed_by: row.deployed_by,
            deploying: row.deploying,
            problems: row.problems,
            deployed_at: row.deployed,
        }
    }
}

impl EnvironmentRow {
    fn cells(&self, now_ms: u64) -> Vec<String> {
        let rate = |rate: Option<f64>| rate.map_or(String::new(), |rate| format!("{rate:.1}"));
        let cells = [
            self.app.clone(),
            self.environment.clone(),
            match self.release_id.as_str() {
                "" => String::new(),
                id => super::label(id, &self.release),
            },
            format!("{}/{}", self.ready, self.desired),
            rate(self.requests_per_second),
            rate(self.errors_per_second),
            match self.deploying {
                true => "in progress".to_owned(),
                false => ago(self.deployed_at.as_ref(), now_ms),
            },
            self.deployed_by.clone(),
        ];
        cells.map(or_dash).into()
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
            stale: response.stale,
        }
    }

    pub(crate) fn text(&self, now_ms: u64) -> String {
        let header = [
            "APP", "ENV", "RELEASE", "READY", "REQ/S", "ERR/S", "DEPLOYED", "BY",
        ];
        let mut table = Plain::new(&header);
        let mut problems = Vec::new();
        for row in &self.environments {
            table.row(row.cells(now_ms));
            problems.extend(row.problem_lines());
        }
        let table = match self.environments.is_empty() {
            true => "No apps. Create one with: fleet apps create NAME\n".to_owned(),
            false => table.render(),
        };
        table + &problem::section(&self.problems, &problems) + if self.stale { STALE } else { "" }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ExplanationList {
    explanations: Vec<ExplanationRow>,
    stale: bool,
}

#[derive(Debug, Serialize)]
struct ExplanationRow {
    at: Option<String>,
    current: bool,
    app: String,
    environment: String,
    text: String,
    user: String,
    #[serde(skip)]
    at_text: String,
}

impl ExplanationList {
    pub(crate) fn new(response: ExplainResponse) -> Self {
        let rows = response.explanations.into_iter().map(|row| ExplanationRow {
            at: rfc3339(row.at.as_ref()),
            current: row.current,
            app: row.app,
            environment: row.environment,
            text: row.text,
            user: row.user,
            at_text: to_the_second(row.at.as_ref()),
        });
        Self {
            explanations: rows.collect(),
            stale: response.stale,
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut table = Plain::new(&["WHEN", "WHERE", "BY", "REASON"]);
        for row in &self.explanations {
            let since = if row.current { "since " } else { "" };
            table.row(vec![
                format!("{since}{}", row.at_text),
                match row.app.as_str() {
                    "" => "cluster".to_owned(),
                    app => format!("{app}/{}", row.environment),
                },
                or_dash(row.user.clone()),
                row.text.clone(),
            ]);
        }
        table.render() + if self.stale { STALE } else { "" }
    }
}

fn or_dash(cell: String) -> String {
    if cell.is_empty() {
        "-".to_owned()
    } else {
        cell
    }
}
