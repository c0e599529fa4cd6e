//! Snapshots of resources and volumes.

use fleet_proto::v1::{Snapshot, SnapshotPart, SnapshotSchedule};
use indicatif::HumanBytes;
use itertools::Itertools as _;
use serde::Serialize;

use super::{List, enum_name, paragraph};
use crate::output::{Table, Time, escape};

/// `snapshot list`.
pub(crate) type SnapshotList = List<SnapshotView>;

#[derive(Debug, Serialize)]
pub(crate) struct SnapshotView {
    name: String,
    app: String,
    environment: String,
    status: String,
    /// The result of verifying the snapshot. `None` unless the snapshot is available.
    verification: Option<String>,
    /// Why the snapshot or its verification failed.
    reason: String,
    size_bytes: u64,
    /// What caused the snapshot: the schedule, a user, or the destruction of its environment.
    #[serde(rename = "type")]
    trigger: String,
    /// The number of nodes that store the snapshot.
    copies: u32,
    created: Time,
    expires: Time,
    parts: Vec<PartView>,
}

/// One resource or volume in a snapshot.
#[derive(Debug, Serialize)]
struct PartView {
    name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    /// The name of the snapshot that contains this part.
    snapshot: String,
    size_bytes: u64,
    taken: Time,
}

#[derive(Debug, Serialize)]
pub(crate) struct ScheduleView {
    enabled: bool,
    time: String,
    /// The number of scheduled snapshots that are kept.
    keep: u32,
}

impl SnapshotList {
    /// Without `wide`, the table has the columns of Anchor Fleet, a platform whose commands fleet
    /// accepts.
    pub(crate) fn text(&self, wide: bool) -> String {
        let contents = |view: &SnapshotView| view.parts.iter().map(|part| &part.name).join(", ");
        let mut out = Table::ruled(&self.0)
            .column("name", |s| &s.name)
            .column("environment", |s| &s.environment)
            .column("status", |s| &s.status)
            // Without a space, so that scripts can split a row into fields.
            .column("size", |s| {
                HumanBytes(s.size_bytes).to_string().replace(' ', "")
            })
            .column("type", |s| &s.trigger)
            .column("created", |s| s.created)
            .column("verification", |s| {
                s.verification.as_deref().unwrap_or_default()
            })
            .only_if(wide)
            .right("copies", |s| s.copies)
            .only_if(wide)
            .column("contents", contents)
            .only_if(wide)
            .column("expires", |s| s.expires)
            .only_if(wide && self.0.iter().any(|s| s.expires.0.is_some()))
            .render();
        if wide {
            out.extend(self.0.iter().map(|s| paragraph(&s.name, &s.reason)));
        }
        out
    }
}

/// Describes what a restore would replace.
pub(crate) fn restore_plan(environment: &str, parts: &[SnapshotPart]) -> String {
    let parts: Vec<_> = parts.iter().map(PartView::from).collect();
    let has_snapshot = parts.iter().any(|part| !part.snapshot.is_empty());
    let (time, limit) = if parts.iter().all(|part| !part.snapshot.is_empty()) {
        ("taken", "the snapshot")
    } else {
        ("time", "this time")
    };
    let table = Table::ruled(&parts)
        .column("name", |part| &part.name)
        .column("type", |part| part.kind)
        .column("snapshot", |part| {
            if part.snapshot.is_empty() {
                "(archive)"
            } else {
                &part.snapshot
            }
        })
        .only_if(has_snapshot)
        .column(time, |part| part.taken)
        .render();
    let environment = escape(environment);
    format!(
        "This replaces data of {environment}. It will lack the writes after {limit}.\n\n{table}\n"
    )
}

impl ScheduleView {
    pub(crate) fn text(&self) -> String {
        match self.enabled {
            true => format!("at {} UTC, keeping {}", escape(&self.time), self.keep),
            false => "OFF".to_owned(),
        }
    }
}

impl From<&Snapshot> for SnapshotView {
    fn from(snapshot: &Snapshot) -> Self {
        let verification = snapshot.verification().as_str_name();
        Self {
            name: snapshot.name.clone(),
            app: snapshot.app.clone(),
            environment: snapshot.environment.clone(),
            status: enum_name(snapshot.status().as_str_name(), "SNAPSHOT_STATUS_"),
            verification: (snapshot.verification != 0)
                .then(|| enum_name(verification, "SNAPSHOT_VERIFICATION_")),
            reason: snapshot.reason.clone(),
            size_bytes: snapshot.size_bytes,
            trigger: enum_name(snapshot.trigger().as_str_name(), "SNAPSHOT_TRIGGER_"),
            copies: snapshot.copies,
            created: Time(snapshot.created),
            expires: Time(snapshot.expires),
            parts: snapshot.parts.iter().map(PartView::from).collect(),
        }
    }
}

impl From<&SnapshotPart> for PartView {
    fn from(part: &SnapshotPart) -> Self {
        Self {
            name: part.name.clone(),
            kind: super::coverage::kind_name(part.r#type()),
            snapshot: part.snapshot.clone(),
            size_bytes: part.size_bytes,
            taken: Time(part.taken),
        }
    }
}

impl From<&SnapshotSchedule> for ScheduleView {
    fn from(schedule: &SnapshotSchedule) -> Self {
        Self {
            enabled: schedule.enabled,
            time: schedule.time.clone(),
            keep: schedule.keep,
        }
    }
}
