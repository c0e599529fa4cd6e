//! `cluster backup drill`.

use fleet_proto::v1::{DrilledData, Drills};
use jiff::SignedDuration;
use serde::Serialize;

use super::{coverage::kind_name, non_empty, paragraph};
use crate::output::{Table, Time};

#[derive(Debug, Serialize)]
pub(crate) struct DrillsView {
    every_ms: Option<u64>,
    began: Time,
    running: bool,
    failure: Option<String>,
    /// The start and the duration of the last drill that has passed.
    passed: Time,
    passed_in_ms: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    data: Vec<DataRow>,
}

#[derive(Debug, Serialize)]
struct DataRow {
    app: String,
    environment: String,
    #[serde(rename = "type")]
    kind: &'static str,
    name: String,
    done: bool,
    snapshot: Option<String>,
    until: Time,
    took_ms: u64,
    failure: Option<String>,
}

impl From<&Drills> for DrillsView {
    fn from(drills: &Drills) -> Self {
        let row = |it: &DrilledData| DataRow {
            app: it.app.clone(),
            environment: it.environment.clone(),
            kind: kind_name(it.r#type()),
            name: it.name.clone(),
            done: it.done,
            snapshot: non_empty(&it.snapshot),
            until: Time(it.until),
            took_ms: it.took_ms,
            failure: non_empty(&it.failure),
        };
        Self {
            every_ms: drills.every_ms,
            began: Time(drills.began),
            running: drills.running,
            failure: non_empty(&drills.failure),
            passed: Time(drills.passed),
            passed_in_ms: drills.passed.map(|_| drills.passed_in_ms),
            data: drills.data.iter().map(row).collect(),
        }
    }
}

impl DataRow {
    fn label(&self) -> String {
        format!(
            "{} {} of {}/{}",
            self.kind, self.name, self.app, self.environment
        )
    }
}

impl DrillsView {
    /// One line, for `fleet status` too.
    pub(crate) fn summary(&self, now_ms: u64) -> String {
        let last = match self.passed_in_ms {
            Some(took) => format!(
                "last passed {}, in {}",
                self.passed.ago(now_ms),
                seconds(took)
            ),
            None => "none has passed yet".to_owned(),
        };
        match (self.running, self.every_ms) {
            (true, _) => format!("{last}; one is running"),
            (false, Some(every)) => format!("{last}; scheduled every {}", seconds(every)),
            (false, None) => format!("{last}; to run one: fleet cluster backup drill"),
        }
    }

    pub(crate) fn progress(&self) -> Option<String> {
        let (current, done) = (
            self.data.iter().find(|it| !it.done)?,
            self.data.iter().filter(|it| it.done),
        );
        Some(format!(
            "{} ({} of {})",
            current.label(),
            done.count() + 1,
            self.data.len()
        ))
    }

    pub(crate) fn text(&self) -> String {
        let done = Vec::from_iter(self.data.iter().filter(|it| it.done));
        if done.is_empty() {
            return "No drill has restored any data. Run one: fleet cluster backup drill\n"
                .to_owned();
        }
        let table = Table::ruled(&done)
            .column("data", |it| it.label())
            .column("from", |it| match (&it.snapshot, it.until.0) {
                (Some(snapshot), _) => snapshot.as_str(),
                (None, Some(_)) => "archive",
                (None, None) => "none",
            })
            .column("writes until", |it| it.until)
            .column("took", |it| seconds(it.took_ms))
            .column(
                "result",
                |it| if it.failure.is_some() { "FAILED" } else { "OK" },
            );
        let failures = done
            .iter()
            .filter_map(|it| Some(paragraph(&it.label(), it.failure.as_ref()?)));
        table.render() + &String::from_iter(failures)
    }
}

fn seconds(millis: u64) -> String {
    let seconds = i64::try_from(millis.div_ceil(1_000)).unwrap_or(i64::MAX);
    format!("{:#}", SignedDuration::from_secs(seconds))
}
