//! What a backup contains and lacks, and how old its data is.

use std::collections::BTreeSet;

use fleet_proto::v1::{BackupCoverage, CoveredData, SnapshotType};
use serde::Serialize;

use super::{bullets_below, non_empty};
use crate::output::{Table, Time};

/// The number of items that a warning names.
const NAMED_GAPS: usize = 5;

#[derive(Debug, Serialize)]
pub(crate) struct CoverageView {
    complete: bool,
    data: Vec<DataView>,
    /// The builds whose archive or images are not in the backup.
    missing_builds: Vec<String>,
}

/// A database or volume, and the snapshot that has its data.
#[derive(Debug, Serialize)]
pub(super) struct DataView {
    app: String,
    environment: String,
    #[serde(rename = "type")]
    kind: &'static str,
    name: String,
    /// `None` if the backup has no snapshot of it.
    pub(super) snapshot: Option<String>,
    taken: Time,
    verified: bool,
    /// The snapshot is from the first deploy.
    initial: bool,
    /// Its archive has all commits before this time.
    #[serde(skip_serializing_if = "is_absent")]
    archived_until: Time,
}

fn is_absent(time: &Time) -> bool {
    time.0.is_none()
}

pub(super) fn kind_name(kind: SnapshotType) -> &'static str {
    match kind {
        SnapshotType::Database => "database",
        SnapshotType::Volume => "volume",
        SnapshotType::Unspecified => "unknown",
    }
}

impl From<&CoveredData> for DataView {
    fn from(data: &CoveredData) -> Self {
        Self {
            app: data.app.clone(),
            environment: data.environment.clone(),
            kind: kind_name(data.r#type()),
            archived_until: Time(data.archived_until),
            name: data.name.clone(),
            snapshot: non_empty(&data.snapshot),
            taken: Time(data.taken),
            verified: data.verified,
            initial: data.initial,
        }
    }
}

impl DataView {
    /// As in `database main of shop/prod`.
    pub(super) fn label(&self) -> String {
        let (kind, name) = (self.kind, &self.name);
        format!("{kind} {name} of {}/{}", self.app, self.environment)
    }

    /// The options that select its environment.
    pub(super) fn flags(&self) -> String {
        format!("-e {} -a {}", self.environment, self.app)
    }

    /// Whether the archive is newer than the snapshot.
    pub(super) fn is_archived(&self) -> bool {
        let millis = |time: Time| time.0.map(|it| it.unix_ms);
        millis(self.archived_until) > millis(self.taken)
    }

    fn newest(&self) -> Time {
        if self.is_archived() {
            self.archived_until
        } else {
            self.taken
        }
    }

    fn age(&self, now_ms: u64) -> String {
        let age = self.newest().ago(now_ms);
        match self.initial && !self.is_archived() {
            true => format!("{age}, at its first deploy: probably empty"),
            false => age,
        }
    }
}

/// Returns a table with the age of each row's data.
pub(super) fn data_table<'a, R>(
    rows: &'a [R],
    data: fn(&R) -> &DataView,
    now_ms: u64,
) -> Table<'a, R> {
    Table::ruled(rows)
        .column("data", |row| data(row).label())
        .column("snapshot", |row| match data(row).is_archived() {
            true => "(archive)",
            false => data(row).snapshot.as_deref().unwrap_or("none"),
        })
        .column("taken", |row| data(row).newest())
        .column("age", |row| data(row).age(now_ms))
}

impl From<&BackupCoverage> for CoverageView {
    fn from(coverage: &BackupCoverage) -> Self {
        let has_all_data = coverage
            .data
            .iter()
            .all(|it| !it.snapshot.is_empty() || it.archived_until.is_some());
        Self {
            complete: has_all_data && coverage.missing_builds.is_empty(),
            data: coverage.data.iter().map(DataView::from).collect(),
            missing_builds: coverage.missing_builds.clone(),
        }
    }
}

impl CoverageView {
    /// Lists the data and the missing builds, each after an empty line.
    pub(crate) fn text(&self, now_ms: u64) -> String {
        let heading = "\nBuilds without their files or images:\n";
        self.data_text(now_ms) + &bullets_below(heading, &self.missing_builds)
    }

    pub(super) fn data_text(&self, now_ms: u64) -> String {
        data_table(&self.data, |data| data, now_ms).render_below("\n")
    }

    /// Names what the backup lacks, for a warning. Returns `None` if it is complete.
    pub(crate) fn gaps(&self) -> Option<String> {
        let data = self
            .data
            .iter()
            .filter(|it| it.snapshot.is_none() && !it.is_archived());
        let builds = self.missing_builds.iter();
        let builds = builds.map(|build| format!("build {build}"));
        let mut gaps: Vec<_> = data.map(DataView::label).chain(builds).collect();
        if gaps.len() > NAMED_GAPS {
            let more = gaps.drain(NAMED_GAPS..).count();
            gaps.push(format!("and {more} more"));
        }
        (!gaps.is_empty()).then(|| gaps.join(", "))
    }

    /// Returns the commands that load the data which has a snapshot.
    pub(super) fn restore_commands(&self) -> Vec<String> {
        let saved = self.data.iter().filter(|data| data.snapshot.is_some());
        let commands = saved.map(|data| format!("fleet snapshot restore --lost {}", data.flags()));
        Vec::from_iter(commands.collect::<BTreeSet<_>>())
    }
}
